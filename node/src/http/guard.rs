//! Protection of the HTTP server against pages of other servers, and recognition of clients by a bearer token.
//!
//! A browser runs scripts of strangers inside the network of its user. Such a script can send requests to this server,
//! and reads the answers if its page pretends to come from here. Both are visible: the request names the page's server
//! in `Origin`, and in `Host` the name that was made to point here. Requests with foreign names are refused.

use std::net::{IpAddr, Ipv6Addr};

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};

use super::problem::Problem;
use crate::credentials::tokens::Tokens;

/// The policy for all answers but the page: a browser that shows one loads and runs nothing.
const NOTHING: &str = "default-src 'none'; frame-ancestors 'none'";

/// The beginning of credentials that are a bearer token.
const BEARER: &[u8] = b"Bearer ";

/// The names of this server, and its bearer tokens.
#[derive(Debug)]
pub(super) struct Guard {
    /// Names by which clients reach this server.
    own_names: Vec<String>,
    /// The names of `--http-host`, which may be those of a proxy at another port.
    proxy_names: Vec<String>,
    tokens: Tokens,
}

/// The token of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Token {
    Missing,
    Right,
    Wrong,
}

impl Guard {
    /// Creates the guard of a server with these names and tokens.
    pub(super) fn new(own_names: Vec<String>, proxy_names: Vec<String>, tokens: Tokens) -> Self {
        Self {
            own_names,
            proxy_names,
            tokens,
        }
    }

    /// Checks that the request is for this server and comes from no page of another one.
    ///
    /// # Errors
    /// [`Problem`] with the name that is foreign.
    pub(super) fn check_source(&self, request: &Parts) -> Result<(), Problem> {
        let host = only(&request.headers, &header::HOST)?
            .ok_or_else(|| Problem::invalid("the header Host is missing"))?;
        let target = request.uri.authority().map(|authority| authority.as_str());
        for named in [Some(host), target].into_iter().flatten() {
            if !self.is_own(named) {
                return Err(Problem::new(
                    StatusCode::FORBIDDEN,
                    format!(
                        "this server is not known as {:?}; use its address, or start it with --http-host NAME",
                        beginning(named)
                    ),
                ));
            }
        }
        match only(&request.headers, &header::ORIGIN)? {
            Some(origin) if !self.is_own_page(origin, host) => Err(Problem::new(
                StatusCode::FORBIDDEN,
                format!(
                    "cross-origin request from {:?} denied; if this is your proxy, add it with --http-host",
                    beginning(origin)
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Returns true if `authority`, which may have a port, is an address or a name of this server.
    fn is_own(&self, authority: &str) -> bool {
        let Some(host) = host_of(authority) else {
            return false;
        };
        let mut names = self.own_names.iter().chain(&self.proxy_names);
        host.parse::<IpAddr>().is_ok()
            || host.eq_ignore_ascii_case("localhost")
            || names.any(|name| name.eq_ignore_ascii_case(host))
    }

    /// Returns true if a page of `origin` comes from this server, which the request calls `host`.
    fn is_own_page(&self, origin: &str, host: &str) -> bool {
        let origin = origin
            .strip_prefix("http://")
            .or_else(|| origin.strip_prefix("https://"));
        let Some(authority) = origin else {
            return false;
        };
        let mut proxies = self.proxy_names.iter();
        authority.eq_ignore_ascii_case(host)
            || proxies.any(|name| name.eq_ignore_ascii_case(authority))
    }

    /// Returns true if this server has a bearer token.
    pub(super) fn has_token(&self) -> bool {
        !self.tokens.is_empty()
    }

    /// Examines the bearer token of a request. Other kinds of credentials are for a proxy before this server.
    pub(super) fn token(&self, headers: &HeaderMap) -> Token {
        let credentials = headers
            .get(header::AUTHORIZATION)
            .map(HeaderValue::as_bytes);
        let Some((scheme, token)) =
            credentials.and_then(|text| text.split_at_checked(BEARER.len()))
        else {
            return Token::Missing;
        };
        if !scheme.eq_ignore_ascii_case(BEARER) {
            return Token::Missing;
        }
        let is_right = self.tokens.contain(token.trim_ascii());
        if is_right { Token::Right } else { Token::Wrong }
    }
}

/// Adds the headers that keep a browser from doing anything with an answer that is not meant. An answer that has one of
/// them already keeps its own.
pub(super) fn protect(headers: &mut HeaderMap) {
    let all: [(HeaderName, &str); 5] = [
        (header::CONTENT_SECURITY_POLICY, NOTHING),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
        (
            HeaderName::from_static("cross-origin-resource-policy"),
            "same-origin",
        ),
    ];
    for (name, value) in all {
        headers
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
}

/// Returns the value of a header that is given once at most.
fn only<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, Problem> {
    let mut values = headers.get_all(name).iter();
    let value = values.next().map(HeaderValue::to_str).transpose();
    match (value, values.next()) {
        (Ok(value), None) => Ok(value),
        _ => Err(Problem::invalid(format!("invalid header {name}"))),
    }
}

/// Returns the host of `host`, `host:port` or `[address]:port`.
fn host_of(authority: &str) -> Option<&str> {
    let (host, port) = match authority.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']')?;
            host.parse::<Ipv6Addr>().ok()?;
            (host, port)
        }
        None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
    };
    let is_port = port.is_empty()
        || port
            .strip_prefix(':')
            .is_some_and(|port| port.bytes().all(|byte| byte.is_ascii_digit()));
    // A name may end in a dot, which says that it is complete.
    is_port.then(|| host.trim_suffix('.'))
}

/// Returns the beginning of a text from a client, for the client itself.
fn beginning(text: &str) -> String {
    text.chars().take(100).collect()
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    fn guard() -> Guard {
        let names = |name: &str| vec![name.to_owned()];
        Guard::new(
            names("alpha.lab"),
            names("names.example"),
            Tokens::fixed(vec![b"se cret".to_vec()]),
        )
    }

    fn is_accepted(headers: &[(&str, &str)]) -> bool {
        let mut request = Request::get("/api/v1/names");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (parts, ()) = request.body(()).expect("valid").into_parts();
        guard().check_source(&parts).is_ok()
    }

    #[test]
    fn only_its_own_names_reach_the_server() {
        for host in [
            "localhost",
            "LOCALHOST:9093",
            "127.0.0.1:9093",
            "[fd00::1]:9093",
            "[::1]",
            "Alpha.Lab:9093",
            "alpha.lab.",
            "names.example",
        ] {
            assert!(is_accepted(&[("host", host)]), "{host}");
        }
        for host in [
            "evil.example",
            "evil.example:9093",
            "localhost.evil.example",
            "localhost:9093@evil.example",
            "evil.example@localhost",
            "[evil.example]",
            "[::1]evil.example",
            "",
        ] {
            assert!(!is_accepted(&[("host", host)]), "{host}");
        }
        assert!(!is_accepted(&[]));
        assert!(!is_accepted(&[
            ("host", "localhost"),
            ("host", "evil.example")
        ]));
    }

    #[test]
    fn pages_of_other_servers_are_refused() {
        let from = |origin| is_accepted(&[("host", "alpha.lab:9093"), ("origin", origin)]);
        for origin in [
            "http://alpha.lab:9093",
            "https://ALPHA.lab:9093",
            "https://names.example",
        ] {
            assert!(from(origin), "{origin}");
        }
        for origin in [
            "http://evil.example",
            "http://alpha.lab",
            "http://alpha.lab:80",
            "http://localhost:9093",
            "https://names.example:8443",
            "null",
            "",
        ] {
            assert!(!from(origin), "{origin}");
        }
    }

    #[test]
    fn a_token_is_right_as_a_whole() {
        let token = |value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, HeaderValue::from_static(value));
            guard().token(&headers)
        };
        assert_eq!(token("Bearer se cret"), Token::Right);
        assert_eq!(token("bearer  se cret "), Token::Right);
        for wrong in ["Bearer ", "Bearer se cre", "Bearer se crett"] {
            assert_eq!(token(wrong), Token::Wrong, "{wrong}");
        }
        assert_eq!(token("Basic c2UgY3JldA=="), Token::Missing);
        assert_eq!(guard().token(&HeaderMap::new()), Token::Missing);
    }
}
