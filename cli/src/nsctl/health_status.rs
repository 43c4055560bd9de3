//! Asks a node for its verdict on the cluster, and puts it into words. `nsctl` judges nothing itself.

use std::time::{Duration, Instant};

use hearth_cli::{ClientError, Cluster, Health};
use serde::Deserialize;
use tokio::task::JoinSet;

/// The longest wait for trials. A node takes up to 12 s to find that a connection fails, or that an address has no holder.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// The time that the nodes take to learn from each other of a client that has arrived.
const NEWS_DURATION: Duration = Duration::from_secs(4);

/// The longest wait for a connection to an address that the voters do not reach.
const VISIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of such addresses: those of nine voters, and the floating one.
const VISIT_COUNT_MAX: usize = 10;

/// Time between two questions.
const ASK_INTERVAL: Duration = Duration::from_millis(250);

/// What the trials have added to a verdict. It is empty from a node before 0.6.0.
#[derive(Debug, Default)]
pub(crate) struct Trials {
    pub(crate) failed: Vec<String>,
    pub(crate) not_known: Vec<String>,
    /// True if a machine that is no member answers at the floating address.
    pub(crate) is_address_taken: bool,
    unreached: Vec<String>,
}

impl Trials {
    pub(crate) fn of(health: &Health) -> Self {
        let texts = |key| {
            let texts = health.more.get(key).map(Vec::deserialize);
            texts.and_then(Result::ok).unwrap_or_default()
        };
        Self {
            failed: texts("failed_trials"),
            not_known: texts("not_known"),
            is_address_taken: health
                .more
                .get("address_taken")
                .is_some_and(|it| it == true),
            unreached: texts("unreached"),
        }
    }

    /// Returns a line for each trial that has no result yet.
    pub(crate) fn open_lines(&self) -> impl Iterator<Item = String> {
        self.not_known
            .iter()
            .map(|it| format!("not known yet: {it}"))
    }
}

/// Returns the node's verdict, and waits until `deadline` while a good one is not certain.
///
/// A firewall may admit the clients and not the voters. So this connects to the addresses that the voters do not reach, and
/// asks again if it arrives.
pub(crate) async fn ask(
    cluster: &mut Cluster<'_>,
    deadline: Instant,
) -> Result<Health, ClientError> {
    let mut arrived: Option<Instant> = None;
    loop {
        let health = cluster.health().await?;
        let trials = Trials::of(&health);
        if Instant::now() >= deadline {
            return Ok(health);
        }
        let is_open = visit(trials.unreached).await;
        arrived = arrived.or(is_open.then(Instant::now));
        // A voter's alarm about an address outlasts the trouble by a round.
        let is_news_due =
            (is_open || !health.healthy) && arrived.is_some_and(|it| it.elapsed() < NEWS_DURATION);
        let is_certain = !health.healthy || trials.not_known.is_empty();
        if is_certain && !is_news_due {
            return Ok(health);
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}

/// Connects to each `HOST:PORT`, and sends nothing. Returns true if it has arrived at another machine.
async fn visit(addresses: Vec<String>) -> bool {
    let visit = async |address: String| {
        let (host, port) = hearth_net::split(&address).ok()?;
        let found = hearth_cli::resolve_host(host, port).await.ok()?;
        let stream = hearth_net::connect(found, VISIT_TIMEOUT).await.ok()?;
        Some(stream.local_addr().ok()?.ip() != stream.peer_addr().ok()?.ip())
    };
    let visits = addresses.into_iter().take(VISIT_COUNT_MAX);
    let visits = visits.map(|it| tokio::time::timeout(VISIT_TIMEOUT, visit(it)));
    JoinSet::from_iter(visits)
        .join_all()
        .await
        .contains(&Ok(Some(true)))
}

/// Says how many more voters may fail. `None` if the node is of a version that does not tell.
pub(crate) fn spares_text(health: &Health) -> Option<String> {
    let count = |key: &str| health.more.get(key)?.as_u64();
    let (voters, ready) = (count("voters")?, count("voters_ready")?);
    let outlook = match count("may_fail")? {
        _ if ready <= voters / 2 => "that is not a majority".to_owned(),
        0 => "none may fail".to_owned(),
        count => format!("{count} may fail"),
    };
    Some(format!("voters ready: {ready} of {voters}; {outlook}"))
}

/// Returns true if the node that was asked and all voters are ready, as far as its version tells.
pub(crate) fn are_voters_ready(health: &Health) -> bool {
    health.ready != Some(false) && health.more.get("voters_ready") == health.more.get("voters")
}

/// Returns the reasons for a bad verdict that are not among its alarms, which a node lists last.
pub(crate) fn other_reasons(health: &Health) -> Option<&str> {
    let reason = health.reason.as_deref()?;
    let end = health.alarms.iter().filter_map(|it| reason.find(it)).min();
    let others = reason.get(..end.unwrap_or(reason.len()))?;
    Some(others.trim_end_matches("; ")).filter(|it| !it.is_empty())
}

/// Returns the verdict in one line, without its reasons.
pub(crate) fn headline(health: &Health) -> String {
    let word = if health.healthy {
        "healthy"
    } else {
        "not healthy"
    };
    spares_text(health).map_or(word.to_owned(), |it| format!("{word}; {it}"))
}
