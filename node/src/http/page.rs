//! The web page, and the policy by which a browser runs its script and no other.

use std::sync::LazyLock;

use axum::body::Body;
use axum::http::{HeaderValue, Response, header};
use sha2::{Digest, Sha256};

/// The modules of the script. The last one starts the page.
const MODULES: [&str; 16] = [
    include_str!("page/text.js"),
    include_str!("page/commands.js"),
    include_str!("page/requests.js"),
    include_str!("page/view.js"),
    include_str!("page/search.js"),
    include_str!("page/list.js"),
    include_str!("page/health.js"),
    include_str!("page/down.js"),
    include_str!("page/loopback.js"),
    include_str!("page/history.js"),
    include_str!("page/changes.js"),
    include_str!("page/nodes.js"),
    include_str!("page/connection.js"),
    include_str!("page/paint.js"),
    include_str!("page/details.js"),
    include_str!("page/input.js"),
];

/// The page, with its style and its script inside, so that it takes one request.
static PAGE: LazyLock<String> = LazyLock::new(|| {
    let style = format!("<style>\n{}</style>", include_str!("page/style.css"));
    let script = format!("<script>\n{}</script>", joined(&MODULES));
    include_str!("page/index.html")
        .replacen("<script></script>", &script, 1)
        .replacen("<style></style>", &style, 1)
});

/// The policy of the page: its own script and style, identified by their hashes, and requests to this server.
static POLICY: LazyLock<Option<HeaderValue>> = LazyLock::new(|| {
    let policy = format!(
        "default-src 'none'; script-src {}; style-src {}; connect-src 'self'; img-src 'self' data:; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'",
        sources(&PAGE, "script"),
        sources(&PAGE, "style")
    );
    HeaderValue::from_str(&policy).ok()
});

/// The web page, which keeps its state in the query of its address
#[utoipa::path(get, path = "/", security(()),
    responses((status = 200, description = "The page", body = String, content_type = "text/html"), (status = 403)))]
pub(super) async fn get_page() -> Response<Body> {
    let mut response = Response::new(Body::from(PAGE.as_str()));
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/html; charset=utf-8"),
    );
    // After an upgrade the browser must not show the page of the earlier version.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if let Some(policy) = POLICY.clone() {
        headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    }
    response
}

/// Joins modules into one script. Each of their imports has one line, and their names at the top level all differ.
fn joined(modules: &[&str]) -> String {
    let lines = modules.iter().flat_map(|it| it.split_inclusive('\n'));
    let lines = lines.filter(|line| !line.starts_with("import "));
    let mut script = String::from("\"use strict\";\n");
    script.extend(lines.map(|line| line.trim_prefix("export ")));
    script
}

/// Returns the sources of a policy that allow the content of each element with this tag, or `'none'`.
fn sources(page: &str, tag: &str) -> String {
    let (start, end) = (format!("<{tag}"), format!("</{tag}>"));
    let mut sources = Vec::new();
    let mut rest = page;
    while let Some((_, element)) = rest.split_once(&start) {
        let Some((content, after)) = element
            .split_once('>')
            .and_then(|(_, content)| content.split_once(&end))
        else {
            break;
        };
        sources.push(format!("'sha256-{}'", base64(&Sha256::digest(content))));
        rest = after;
    }
    if sources.is_empty() {
        return "'none'".to_owned();
    }
    sources.join(" ")
}

/// Encodes bytes as base64 with padding.
fn base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::new();
    for chunk in bytes.chunks(3) {
        let mut three = [0; 4];
        three[1..=chunk.len()].copy_from_slice(chunk);
        let bits = u32::from_be_bytes(three);
        for place in 0..4 {
            let digit = DIGITS[(bits >> (18 - 6 * place)) as usize % 64];
            text.push(if place <= chunk.len() {
                char::from(digit)
            } else {
                '='
            });
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_is_that_of_the_standard() {
        for (bytes, text) in [
            ("", ""),
            ("f", "Zg=="),
            ("fo", "Zm8="),
            ("foo", "Zm9v"),
            ("foobar", "Zm9vYmFy"),
        ] {
            assert_eq!(base64(bytes.as_bytes()), text);
        }
        assert_eq!(base64(&[0xFB, 0xFF, 0xFE]), "+//+");
    }

    #[test]
    fn the_policy_names_each_script_by_its_hash() {
        // printf 'alert(1)' | openssl dgst -sha256 -binary | base64
        let hash = "'sha256-bhHHL3z2vDgxUt0W3dWQOrprscmda2Y5pLsLg4GF+pI='";
        let page = "<p>x</p><script>alert(1)</script><script type=module>alert(1)</script>";
        assert_eq!(sources(page, "script"), format!("{hash} {hash}"));
        assert_eq!(sources(page, "style"), "'none'");
    }

    #[test]
    fn the_page_obeys_its_policy() {
        assert!(POLICY.is_some());
        // A browser ignores these, because no hash allows them.
        for forbidden in [
            " style=\"",
            " onclick=",
            " onload=",
            " src=\"http",
            "@import",
        ] {
            assert!(!PAGE.contains(forbidden), "{forbidden}");
        }
    }
}
