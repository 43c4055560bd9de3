//! The address of a daemon, and the targets under which the marks of daemons and objects are stored.
//!
//! The target of a daemon is its location, as in a URI. That of an object is the location, a line break, and the object
//! id; a URI has no line break in either.

use std::fmt;
use std::path::Path;

use hearth_wire::Uri;
use hearth_wire::uri::{Location, Target};
use serde::{Deserialize, Serialize};

/// Maximum length of a host name in bytes, as in DNS.
const HOST_LEN_MAX: usize = 253;

/// Maximum length of a unix socket's path in bytes: kernels take no longer one.
const PATH_LEN_MAX: usize = 107;

/// The address of a daemon.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Address {
    /// A host in lower case, and a port.
    Tcp(String, u16),
    Unix(String),
}

impl Address {
    /// Returns the address at which the object of `uri` listens, and its object id. `None` if the URI does not tell it.
    pub(crate) fn of(uri: &str) -> Option<(Self, String)> {
        // Only the URIs of names and tags have a default port.
        let uri = Uri::parse(uri, 0).ok()?;
        let Target::Object(object) = uri.target else {
            return None;
        };
        let address = match uri.location? {
            Location::Tcp { mut host, port } if is_host(&host) => {
                host.make_ascii_lowercase();
                Self::Tcp(host, u16::try_from(port).ok().filter(|port| *port != 0)?)
            }
            // The working directory of the object's process is unknown.
            Location::Unix(path)
                if Path::new(&path).is_absolute() && path.len() <= PATH_LEN_MAX =>
            {
                Self::Unix(path)
            }
            _ => return None,
        };
        Some((address, object))
    }
}

/// Writes the location, which is the target of the daemon.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp(host, port) => write!(f, "{host}:{port}"),
            Self::Unix(path) => write!(f, "./u:{path}"),
        }
    }
}

/// Returns the target of an object in the daemon at `location`.
pub(crate) fn object_target(location: &str, object: &str) -> String {
    format!("{location}\n{object}")
}

/// Splits a target into the location and, if it is that of an object, the object id.
pub(crate) fn split_target(target: &str) -> (&str, Option<&str>) {
    match target.split_once('\n') {
        Some((location, object)) => (location, Some(object)),
        None => (target, None),
    }
}

/// Returns true if `text` can be the name or address of a host.
fn is_host(text: &str) -> bool {
    let is_odd = |char: char| char.is_whitespace() || char.is_control();
    !text.is_empty() && text.len() <= HOST_LEN_MAX && !text.contains(is_odd)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_can_be_tried_are() {
        for (uri, location) in [
            ("PYRO:o@host:4000", Some("host:4000")),
            ("pyro:o@Host:04000", Some("host:4000")),
            ("PYRO:o@[::1]:4000", Some("[::1]:4000")),
            ("PYRO:o@host:70000", None),
            ("PYRO:o@host:-1", None),
            ("PYRO:o@host:0", None),
            ("PYRO:o@:4000", None),
            ("PYRO:o@a\0b:4000", None),
            ("PYRO:o@./u:/run/o", Some("./u:/run/o")),
            ("PYRO:o@./u:/run/o\nx", None),
            ("PYRO:o@./u:o.sock", None),
            ("PYRONAME:other", None),
            ("PYRONAME:other@host:9090", None),
            ("PYROMETA:a,b", None),
            ("nonsense", None),
            (
                &format!("PYRO:o@{}:4000", "h".repeat(HOST_LEN_MAX + 1)),
                None,
            ),
            (&format!("PYRO:o@./u:/{}", "p".repeat(PATH_LEN_MAX)), None),
        ] {
            let found = Address::of(uri).map(|(address, _)| address.to_string());
            assert_eq!(found.as_deref(), location, "{uri}");
        }
    }
}
