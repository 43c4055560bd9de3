//! The host names of servers.

use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use hearth_net::{Policy, Resolver};

/// A slow answer is used again for a while, so that a command waits for it once.
static RESOLVER: LazyLock<Resolver> = LazyLock::new(|| {
    Resolver::new(Policy {
        reuse_slow: Duration::from_secs(30),
        ..Policy::default()
    })
});

/// Returns the addresses of `host`, in the order of the system's resolver. It has no timeout. A caller that limits the
/// time of connecting can call it first, so that a slow resolver does not use that time up.
///
/// # Errors
/// The error of the resolver.
pub async fn resolve_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    // To callers, `NotFound` means a missing socket file.
    RESOLVER.resolve(host, port).await.map_err(io::Error::other)
}

/// The error of a host name that the resolver has not answered in this time.
#[derive(Debug, thiserror::Error)]
#[error("the host name was not resolved within {0:?}; check the DNS servers in /etc/resolv.conf")]
pub(crate) struct Unresolved(pub(crate) Duration);

/// Returns true if Pyro takes `host` for this machine, which decides where it looks.
pub(super) fn is_this_machine(host: &str) -> bool {
    host == "localhost" || host == "::1" || host.starts_with("127.")
}
