//! The hints for a string that is not a URI.

use hearth_cli::NS_PORT;
use hearth_wire::Uri;
use hearth_wire::uri::UriError;

const OBJECT_FORM: &str = "a URI has the form PYRO:OBJECT_ID@HOST:PORT";

/// Returns the hint for `register NAME URI`, or `None` if the URI is valid.
pub(super) fn for_register(name: &str, text: &str) -> Option<String> {
    let error = Uri::parse(text, NS_PORT).err()?;
    if is_uri(name) {
        return Some("the name comes first: nsctl register NAME URI".to_owned());
    }
    Some(match corrected(text, &error) {
        Some(uri) => {
            format!("{OBJECT_FORM}, here {uri}; the object's daemon.register() returns it")
        }
        None => format!("{OBJECT_FORM}; the object's daemon.register() returns it"),
    })
}

/// Returns the hint for `resolve URI` with an invalid URI.
pub(super) fn for_resolve(text: &str) -> String {
    let forms = "expected PYRONAME:NAME, PYROMETA:TAG,TAG or PYRO:OBJECT_ID@HOST:PORT";
    let uri = format!("PYRONAME:{text}");
    match !text.contains(':') && is_uri(&uri) {
        true => format!("{forms}, here {uri}"),
        false => forms.to_owned(),
    }
}

/// Completes a URI that lacks a part. A part that cannot be known appears in capital letters.
fn corrected(text: &str, error: &UriError) -> Option<String> {
    let text = text.trim();
    if is_uri(text) {
        return Some(text.to_owned());
    }
    let rest = match text.split_once(':') {
        Some((scheme, rest)) if rest.starts_with("//") || scheme.eq_ignore_ascii_case("pyro") => {
            rest.trim_start_matches('/')
        }
        _ => text,
    };
    if matches!(error, UriError::Port(_)) && !rest.contains(':') {
        return Some(format!("PYRO:{rest}:PORT"));
    }
    let uri = match rest.contains('@') {
        true => format!("PYRO:{rest}"),
        false => format!("PYRO:OBJECT_ID@{rest}"),
    };
    is_uri(&uri).then_some(uri)
}

fn is_uri(text: &str) -> bool {
    Uri::parse(text, NS_PORT).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completes_what_can_be_completed() {
        for (text, expected) in [
            ("bench:4000", Some("PYRO:OBJECT_ID@bench:4000")),
            ("PYRO:bench:4000", Some("PYRO:OBJECT_ID@bench:4000")),
            ("tcp://bench:4000", Some("PYRO:OBJECT_ID@bench:4000")),
            ("[::1]:4000", Some("PYRO:OBJECT_ID@[::1]:4000")),
            ("lamp@bench:4000", Some("PYRO:lamp@bench:4000")),
            (" PYRO:lamp@bench:4000", Some("PYRO:lamp@bench:4000")),
            ("PYRO:lamp@bench", Some("PYRO:lamp@bench:PORT")),
            ("PYRO:lamp@bench:http", None),
            ("bench", None),
            ("", None),
        ] {
            let error = Uri::parse(text, NS_PORT).expect_err(text);
            assert_eq!(corrected(text, &error).as_deref(), expected, "{text}");
        }
    }
}
