//! The origin of a request that a proxy has forwarded.
//!
//! Each proxy appends the address that it has seen to a list, whose beginning the client can write. So the list is read
//! from its end, and only as long as each address is that of a trusted proxy.

use std::net::{IpAddr, SocketAddr};

use axum::http::HeaderMap;
use ipnet::IpNet;

use super::problem::Problem;

/// The headers in which a trusted proxy may name its client.
const NAMING: [&str; 3] = ["x-forwarded-for", "forwarded", "x-real-ip"];

/// Further headers that only proxies add, besides all that begin with `x-forwarded`.
const OTHERS: [&str; 11] = [
    "via",
    "forwarded-for",
    "client-ip",
    "x-client-ip",
    "true-client-ip",
    "x-cluster-client-ip",
    "x-original-forwarded-for",
    "x-envoy-external-address",
    "cf-connecting-ip",
    "fastly-client-ip",
    "cdn-loop",
];

/// Where a request comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Origin {
    /// From the other end of its connection.
    Direct,
    /// From this address, as trusted proxies say.
    Behind(IpAddr),
    /// From anywhere. The text says why that is not known, for the client.
    Unknown(String),
}

/// Finds the origin of a request with these headers on a connection from `peer`.
///
/// # Errors
/// [`Problem`] if the headers of a trusted proxy contradict each other: it has written one and passed the other on.
pub(super) fn origin(
    peer: IpAddr,
    headers: &HeaderMap,
    proxies: &[IpNet],
) -> Result<Origin, Problem> {
    let mut names = headers.keys().map(|name| name.as_str());
    let is_sign = |name: &&str| {
        name.starts_with("x-forwarded") || NAMING.contains(name) || OTHERS.contains(name)
    };
    let Some(sign) = names.find(is_sign) else {
        return Ok(Origin::Direct);
    };
    let peer = peer.to_canonical();
    let is_trusted = |address: IpAddr| proxies.iter().any(|proxy| proxy.contains(&address));
    if !is_trusted(peer) {
        return Ok(Origin::Unknown(format!(
            "the request was forwarded (header {sign}), and --http-trusted-proxy does not name {peer}"
        )));
    }
    let follow = |name: &str| {
        let mut client = peer;
        for hop in hops(headers, name) {
            if !is_trusted(client) {
                break;
            }
            // The loopback address of a proxy on another machine is not that of this one.
            client = hop.map(|hop| {
                if hop.is_loopback() && !client.is_loopback() {
                    client
                } else {
                    hop
                }
            })?;
        }
        Some(client)
    };
    let given = NAMING
        .into_iter()
        .filter(|name| headers.contains_key(*name));
    let mut found: Vec<_> = given.map(|name| (name, follow(name))).collect();
    // In a chain of proxies, a header with room for one address names the proxy before.
    let is_proxy = |(_, client): &(_, Option<IpAddr>)| client.is_some_and(is_trusted);
    if !found.iter().all(is_proxy) {
        found.retain(|named| !is_proxy(named));
    }
    if let Some([(one, _), (other, _)]) = found.windows(2).find(|pair| pair[0].1 != pair[1].1) {
        return Err(Problem::invalid(format!(
            "the headers {one} and {other} name different clients; the proxy must set or remove both"
        )));
    }
    Ok(match found.first() {
        Some((_, Some(client))) => Origin::Behind(*client),
        _ => Origin::Unknown(format!(
            "the request was forwarded (header {sign}), and the proxy {peer} has not given its client's IP address in \
             X-Forwarded-For"
        )),
    })
}

/// Returns the addresses in all headers with this name, the last one first. `None` stands for one that cannot be read.
fn hops(headers: &HeaderMap, name: &str) -> Vec<Option<IpAddr>> {
    let mut hops = Vec::new();
    for line in headers.get_all(name).iter().rev() {
        let line = String::from_utf8_lossy(line.as_bytes());
        let read = if name == "forwarded" {
            forwarded_for
        } else {
            address
        };
        hops.extend(from_the_end(&line, ',').map(read));
    }
    hops
}

/// Splits at each `separator` outside of quotes, from the end: a quote that the client has left open changes nothing
/// behind it.
fn from_the_end(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    text.rsplit(move |character| {
        is_quoted ^= character == '"';
        character == separator && !is_quoted
    })
}

/// Reads the parameter `for` of an element of `Forwarded` (RFC 7239).
fn forwarded_for(element: &str) -> Option<IpAddr> {
    let pairs = from_the_end(element, ';').filter_map(|pair| pair.split_once('='));
    let mut values = pairs.filter(|(key, _)| key.trim().eq_ignore_ascii_case("for"));
    let (_, value) = values.next()?;
    // An escaped quote would hide where the element begins.
    let is_clear = values.next().is_none() && !element.contains('\\');
    address(value.trim().trim_matches('"')).filter(|_| is_clear)
}

/// Reads an IP address, which may have brackets and a port.
fn address(text: &str) -> Option<IpAddr> {
    let text = text.trim();
    let with_port = text.parse().map(|address: SocketAddr| address.ip());
    let address = with_port.or_else(|_| text.trim_matches(['[', ']']).parse());
    address.ok().map(|address| address.to_canonical())
}
