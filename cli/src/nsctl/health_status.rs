//! Asks a node for the health of the cluster, and puts it into words. `nsctl` judges nothing itself.

use std::time::{Duration, Instant};

use hearth_admin::findings::Severity::{Error, Pending, Warning};
use hearth_admin::findings::{Finding, Kind};
use hearth_cli::{ClientError, Cluster, Health, MemberStatus};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

/// The longest wait for probes. A node takes up to 12 s to find that a connection fails, or that an address has no holder.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// The time that the nodes take to learn from each other of a client that has arrived.
const NEWS_DURATION: Duration = Duration::from_secs(4);

/// The longest wait for a connection to an address that the voters do not reach.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of such addresses: those of nine voters, and the floating one.
const CONNECT_COUNT_MAX: usize = 10;

/// Time between two requests.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Returns a key of the answer. `None` from a release that does not have it.
pub(crate) fn key<T: DeserializeOwned>(health: &Health, key: &str) -> Option<T> {
    T::deserialize(health.more.get(key)?).ok()
}

/// Returns the findings, errors first.
pub(crate) fn findings(health: &Health) -> Vec<Finding> {
    key(health, "findings").unwrap_or_else(|| of_earlier_release(health))
}

/// Takes the sentences of a release before 0.7.0 apart. Its reason ends with those alarms that are errors.
fn of_earlier_release(health: &Health) -> Vec<Finding> {
    let texts = |name| key::<Vec<String>>(health, name).unwrap_or_default();
    let (reason, mut all) = (health.reason.as_deref().unwrap_or_default(), Vec::new());
    let mut add = |kind, severity, text: &str| {
        let (node, text) = (None, text.to_owned());
        all.push(Finding {
            kind,
            node,
            severity,
            text,
        });
    };
    let end = health.alarms.iter().filter_map(|it| reason.find(it)).min();
    match reason[..end.unwrap_or(reason.len())].trim_end_matches("; ") {
        "" => {}
        text if text.starts_with("no majority") => add(Kind::NoMajority, Error, text),
        text => add(Kind::NotServing, Error, text),
    }
    for text in &health.alarms {
        let is_error = !health.healthy && (reason.is_empty() || reason.contains(text));
        // Any probe may have been that of a connection.
        match texts("failed_trials").iter().any(|it| text.ends_with(it)) {
            true => add(Kind::Connection, Error, text),
            false => add(Kind::Other, if is_error { Error } else { Warning }, text),
        }
    }
    for text in texts("not_known") {
        add(Kind::Connection, Pending, &text);
    }
    all
}

/// Returns true if the member has said that it is ready.
pub(crate) fn is_ready(member: &MemberStatus) -> bool {
    member.reachable && member.ready != Some(false)
}

/// Returns true if a probe has no result yet.
pub(crate) fn is_pending(health: &Health) -> bool {
    findings(health).iter().any(Finding::is_pending)
}

/// Returns a finding as a line. `prefix` stands before one that is known.
pub(crate) fn line(finding: &Finding, prefix: &str) -> String {
    match finding.severity {
        Pending => format!("not known yet: {}", finding.text),
        Error | Warning => format!("{prefix}{}", finding.text),
    }
}

/// Waits for a cluster. `request` gets the time since the first one. It returns a result, and the timeout for a better one.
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

/// Returns the node's health status, and waits up to `timeout` while a good one is not certain.
///
/// A firewall may admit the clients and not the voters. So this connects to the addresses that the voters do not reach, and
/// asks again if it arrives.
pub(crate) async fn ask(
    cluster: &mut Cluster<'_>,
    timeout: Duration,
) -> Result<Health, ClientError> {
    let mut arrived: Option<Instant> = None;
    let request = async |waited| {
        let health = match cluster.health().await {
            Ok(health) if waited < timeout => health,
            last => return (last, Duration::ZERO),
        };
        let is_open = probe(key(&health, "unreached").unwrap_or_default()).await;
        arrived = arrived.or(is_open.then(Instant::now));
        // A voter's alarm about an address outlasts the trouble by a round.
        let is_news_due =
            (is_open || !health.healthy) && arrived.is_some_and(|it| it.elapsed() < NEWS_DURATION);
        let waits = is_news_due || health.healthy && is_pending(&health);
        (Ok(health), if waits { timeout } else { Duration::ZERO })
    };
    poll(request).await
}

/// Connects to each `HOST:PORT`, and sends nothing. Returns true if it has arrived at another machine.
async fn probe(addresses: Vec<String>) -> bool {
    let probe = async |address: String| {
        let (host, port) = hearth_net::split(&address).ok()?;
        let found = hearth_cli::resolve_host(host, port).await.ok()?;
        let stream = hearth_net::connect(found, CONNECT_TIMEOUT).await.ok()?;
        Some(stream.local_addr().ok()?.ip() != stream.peer_addr().ok()?.ip())
    };
    let probes = addresses.into_iter().take(CONNECT_COUNT_MAX);
    let probes = probes.map(|it| tokio::time::timeout(CONNECT_TIMEOUT, probe(it)));
    JoinSet::from_iter(probes)
        .join_all()
        .await
        .contains(&Ok(Some(true)))
}

/// Says how many more voters may fail. `None` if the node is of a version that does not tell.
pub(crate) fn spares_text(health: &Health) -> Option<String> {
    let count = |name| key::<u64>(health, name);
    let (voters, ready) = (count("voters")?, count("voters_ready")?);
    let outlook = match count("may_fail")? {
        _ if ready <= voters / 2 => "that is not a majority".to_owned(),
        0 => "none may fail".to_owned(),
        count => format!("{count} may fail"),
    };
    Some(format!("voters ready: {ready} of {voters}; {outlook}"))
}

/// Returns the health status in one line, without its reasons.
pub(crate) fn headline(health: &Health) -> String {
    let word = if health.healthy {
        "healthy"
    } else {
        "not healthy"
    };
    spares_text(health).map_or(word.to_owned(), |it| format!("{word}; {it}"))
}
