//! Asks `/readyz` whether a node runs behind a closed Pyro port.
//!
//! A node opens its Pyro port only when it can serve, and its HTTP port at once. `/readyz` answers in the clear and
//! without a key, also if the node has TLS or access rules.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::time::timeout;

/// The distance from the Pyro port to the HTTP port in the settings that `cluster init` writes, as from 9090 to 9093.
const HTTP_PORT_OFFSET: u16 = 3;

/// The reason why a running node keeps its Pyro port closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Waiting {
    /// It has started, and has not reached a majority of its cluster yet.
    ForMajority,
    /// It opens its storage, stops or restarts.
    StartingOrStopping,
}

/// Returns what the node with this Pyro port waits for, if one at any of the `ips` says so within `limit`.
pub(super) async fn ask(ips: &[IpAddr], pyro_port: u16, limit: Duration) -> Option<Waiting> {
    let http_port = pyro_port.checked_add(HTTP_PORT_OFFSET)?;
    let addresses = ips.iter().map(|ip| SocketAddr::new(*ip, http_port));
    // Another program may have the port at one address, and the node at the next.
    let attempt = |address| async move { ask_at(address).await.ok_or(()) };
    let first_answer = hearth_net::first_success(addresses.collect(), attempt);
    timeout(limit, first_answer).await.ok()?.ok()
}

async fn ask_at(address: SocketAddr) -> Option<Waiting> {
    let stream = hearth_net::platform::connect(address).await.ok()?;
    let (status, body) = hearth_net::ask_readiness(stream).await.ok()?;
    parse(status, &body)
}

/// Recognises a node that has not opened its Pyro port by its exact words, because other programs have a `/readyz` too.
fn parse(status: u16, body: &str) -> Option<Waiting> {
    if status != 503 {
        return None;
    }
    let reason = body.strip_prefix("not ready\nthis node ")?;
    let is_starting = reason.starts_with("starts: ");
    if is_starting && reason.contains("majority") {
        return Some(Waiting::ForMajority);
    }
    let is_stopping = reason.starts_with("is stopping");
    (is_starting || is_stopping).then_some(Waiting::StartingOrStopping)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn only_a_node_with_a_closed_pyro_port_counts_as_waiting() {
        let voter = "not ready\nthis node starts: it opens its storage, and waits for a majority of its cluster";
        let joiner = "not ready\nthis node starts: it joins its cluster, which needs a majority";
        let single = "not ready\nthis node starts: it opens its storage";
        let stopping = "not ready\nthis node is stopping or restarting";
        for (status, body, expected) in [
            (503, voter, Some(Waiting::ForMajority)),
            (503, joiner, Some(Waiting::ForMajority)),
            (503, single, Some(Waiting::StartingOrStopping)),
            (503, stopping, Some(Waiting::StartingOrStopping)),
            (200, "ready\nwrites: a majority is reachable", None),
            (503, "not ready\nwrites: no majority is reachable", None),
            (503, "not ready", None),
            (200, voter, None),
        ] {
            assert_eq!(parse(status, body), expected, "{status} {body}");
        }
    }

    /// Returns a listener, and the Pyro port whose HTTP port it has.
    async fn http_port() -> (TcpListener, u16) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        (listener, port - HTTP_PORT_OFFSET)
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_never_answers_is_given_up() {
        let (_listener, port) = http_port().await;
        let limit = Duration::from_secs(3);
        assert_eq!(ask(&[[127, 0, 0, 1].into()], port, limit).await, None);
    }

    #[tokio::test]
    async fn a_long_response_is_not_read_to_its_end() {
        let (listener, port) = http_port().await;
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a client");
            let response = format!("HTTP/1.0 503 X\r\n\r\n{}", "x".repeat(20_000));
            stream.write_all(response.as_bytes()).await.expect("room");
            // The connection stays open, so only the limit ends the reading.
            std::future::pending::<()>().await;
        });
        let ips = [[127, 0, 0, 1].into()];
        let asking = ask(&ips, port, Duration::MAX);
        let answer = timeout(hearth_test_support::PATIENCE, asking).await;
        assert_eq!(answer, Ok(None));
        server.abort();
    }
}
