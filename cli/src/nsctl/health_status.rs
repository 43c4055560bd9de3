//! Asks a node for the health status of the cluster, and puts it into words.
//!
//! The node decides what is healthy, and this module only shows that. But the commands that change a cluster also count
//! majorities themselves, to decide whether a voter may stop.

use std::time::{Duration, Instant};

use hearth_admin::findings::Finding;
use hearth_admin::findings::Severity::{Error, Pending, Warning};
use hearth_cli::{ClientError, Cluster, Health};
use tokio::task::JoinSet;

/// The longest wait for probes. A node takes up to 12 s to find that a connection fails, or that an address has no holder.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// The time that the nodes take to learn from each other that a client has connected.
const PROPAGATION_DELAY: Duration = Duration::from_secs(4);

/// The longest wait for a connection to an address that the voters do not reach.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of such addresses: those of nine voters, and the floating one.
const CONNECT_COUNT_MAX: usize = 10;

/// Time between two requests.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Returns true if a probe has no result yet.
pub(crate) fn is_pending(health: &Health) -> bool {
    health.findings.iter().any(Finding::is_pending)
}

/// Returns a finding as a line. `prefix` stands before an error or a warning.
pub(crate) fn line(finding: &Finding, prefix: &str) -> String {
    match finding.severity {
        Pending => format!("not known yet: {}", finding.text),
        Error | Warning => format!("{prefix}{}", finding.text),
    }
}

/// Repeats `request`, and returns its last result.
///
/// `request` gets the time since the first call. It returns a result, and the time from the first call until which to retry.
/// `Duration::ZERO` accepts the result.
pub(crate) async fn poll<T>(mut request: impl AsyncFnMut(Duration) -> (T, Duration)) -> T {
    let began = Instant::now();
    loop {
        let (result, timeout) = request(began.elapsed()).await;
        if began.elapsed() >= timeout {
            return result;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the node's health status. While that is healthy but has pending probes, asks again for up to `timeout`.
///
/// A firewall may admit the clients and not the voters. So this also connects to the addresses that the voters do not reach.
/// The nodes count that as a client's connection, which outweighs their failed probes.
pub(crate) async fn ask(
    cluster: &mut Cluster<'_>,
    timeout: Duration,
) -> Result<Health, ClientError> {
    let mut first_connected_at: Option<Instant> = None;
    let request = async |waited| {
        let health = match cluster.health().await {
            Ok(health) if waited < timeout => health,
            last_result => return (last_result, Duration::ZERO),
        };
        let has_connected = connect_to_any(health.unreached.clone()).await;
        if has_connected && first_connected_at.is_none() {
            first_connected_at = Some(Instant::now());
        }
        // Give the nodes time to learn of the connection. Go on while the cluster is not healthy, even if no address is
        // unreached any longer: a voter clears its alarm about the floating address only at its next poll.
        let is_propagating = first_connected_at.is_some_and(|at| at.elapsed() < PROPAGATION_DELAY);
        let may_improve = is_propagating && (has_connected || !health.healthy);
        let is_uncertain = health.healthy && is_pending(&health);
        let retry_until = if may_improve || is_uncertain {
            timeout
        } else {
            Duration::ZERO
        };
        (Ok(health), retry_until)
    };
    poll(request).await
}

/// Connects to each `HOST:PORT` at once, and sends nothing. Returns true if any connection has reached another machine.
async fn connect_to_any(addresses: Vec<String>) -> bool {
    let mut attempts = JoinSet::new();
    for address in addresses.into_iter().take(CONNECT_COUNT_MAX) {
        attempts.spawn(tokio::time::timeout(CONNECT_TIMEOUT, is_remote(address)));
    }
    let results = attempts.join_all().await;
    results.contains(&Ok(Some(true)))
}

/// Connects to `HOST:PORT`, and returns whether that is another machine. `None` if the connection fails.
async fn is_remote(address: String) -> Option<bool> {
    let (host, port) = hearth_net::split(&address).ok()?;
    let resolved = hearth_cli::resolve_host(host, port).await.ok()?;
    let stream = hearth_net::connect(resolved, CONNECT_TIMEOUT).await.ok()?;
    let local_ip = stream.local_addr().ok()?.ip();
    let peer_ip = stream.peer_addr().ok()?.ip();
    Some(local_ip != peer_ip)
}

/// Says how many more voters may fail.
pub(crate) fn spares_text(health: &Health) -> String {
    let (voters, ready) = (health.voters, health.voters_ready);
    let outlook = match health.may_fail {
        _ if ready <= voters / 2 => "that is not a majority".to_owned(),
        0 => "none may fail".to_owned(),
        count => format!("{count} may fail"),
    };
    format!("voters ready: {ready} of {voters}; {outlook}")
}

/// Returns the health status in one line, without its reasons.
pub(crate) fn headline(health: &Health) -> String {
    let word = if health.healthy {
        "healthy"
    } else {
        "not healthy"
    };
    format!("{word}; {}", spares_text(health))
}
