//! The end of a start: waits until this node has all acknowledged writes, and a session.

use super::{Core, Services};
use crate::bootstrap::data_dir::DataDir;
use crate::bootstrap::founding::commit_founding;
use crate::bootstrap::waits::Waits;
use crate::error::{ReadError, StartError, WriteError};
use crate::leader::tracker::Leadership;
use crate::node::Node;
use crate::read::Reads;
use crate::rpc::{LinkState, Strangers};
use crate::store::Raft;
use hearth_storage::{Command, START_RULES};
use std::time::Duration;
use tokio::time::Instant;

/// The time after which a start that still waits logs what it waits for.
const PATIENCE: Duration = Duration::from_secs(1);

/// The longest time that a start waits for its rules of the registry.
const RULES_TIMEOUT: Duration = Duration::from_secs(5);

impl Services {
    /// Puts [`START_RULES`] in force. No member needs to be asked, because each release that
    /// speaks this one's protocol has them. Newer ones must wait until all members have their release.
    pub(crate) async fn use_rules(&self, deadline: Instant) -> Result<(), WriteError> {
        let (command, mut claim) = (Command::UseRules { rules: START_RULES }, self.disk.claim());
        self.disk
            .admits_within(&command, &mut claim)
            .map_err(WriteError::DiskFull)?;
        self.writer.write(command, deadline).await.map(drop)
    }
}

/// Catches up and opens the node's session. Gives up if there is no majority for `majority_wait`.
pub(super) async fn take_part(
    core: &Core,
    services: &Services,
    majority_wait: Option<Duration>,
) -> Result<(), StartError> {
    let node = &core.node;
    let has_majority = tokio::select! {
        result = recover(node, services) => result.map(|()| true)?,
        () = no_majority(&core.leadership, majority_wait) => false,
        // The node keeps running, so that it can tell its clients and its operator why it does not serve.
        _ = services.divergence.0.wait() => return Ok(()),
    };
    if has_majority && core.registry.rules()? < START_RULES {
        // If this fails, as on a full disk, the first write that needs the rules tries again.
        let deadline = Instant::now() + RULES_TIMEOUT;
        if let Err(error) = services.use_rules(deadline).await {
            tracing::debug!(%error, "the usual rules of the registry are not in force yet");
        }
    }
    Ok(())
}

/// Writes the first entry of the log if this node has to.
pub(super) async fn found_cluster(
    data_dir: &DataDir,
    raft: &Raft,
    asks: &Strangers,
) -> Result<(), StartError> {
    let fail = |error: String| StartError::Raft(error);
    let initialized = raft.is_initialized().await;
    if !initialized.map_err(|error| fail(error.to_string()))? {
        let Some(founders) = commit_founding(data_dir, asks).await? else {
            return Ok(());
        };
        raft.initialize(founders)
            .await
            .map_err(|error| fail(error.to_string()))?;
    }
    data_dir.settle().map_err(StartError::Store)
}

/// Waits until this node has applied all state that may have been visible to clients before, and opens its
/// session.
async fn recover(node: &Node, services: &Services) -> Result<(), StartError> {
    let fail = |error: String| StartError::Raft(error);
    let voters: Vec<u64> = node.raft.voter_ids().collect();
    if voters == [node.id()] {
        // No other node can win the election, so there is no need to wait for an election timeout.
        let elected = node.raft.trigger().elect(false).await;
        elected.map_err(|error| fail(error.to_string()))?;
        services.fast_path.opened().await;
    } else {
        catch_up(node, &services.reads).await?;
    }
    let mut waits = Waits::begin();
    loop {
        match tokio::time::timeout(PATIENCE, services.writer.session()).await {
            Ok(Some(_)) => return Ok(()),
            Ok(None) => return Err(fail("it stopped while it was starting".to_owned())),
            Err(_) => waits.say(&["the leader to open this node's session"]),
        }
    }
}

/// Resolves when there has been no majority for `wait`. Never resolves if `wait` is `None`.
async fn no_majority(leadership: &Leadership, wait: Option<Duration>) {
    let Some(wait) = wait else {
        return std::future::pending().await;
    };
    tokio::time::sleep(wait).await;
    // A node that only lags behind continues to wait.
    while !leadership.is_cut_off() {
        tokio::time::sleep(PATIENCE).await;
    }
    tracing::warn!(
        "no majority answers: serving the state of this node, which after a power failure may be \
         older than the state that it served before"
    );
}

/// Waits until this node has applied every write that any node had acknowledged when the start began. The
/// leader's current read index covers everything that this node has lost or missed.
async fn catch_up(node: &Node, reads: &Reads) -> Result<(), StartError> {
    let mut waits = Waits::begin();
    loop {
        // A read takes up to three round trips, which on a slow network is longer than the patience.
        let factor = if node.leader().is_some() { 5 } else { 1 };
        match reads.barrier(PATIENCE * factor).await {
            Ok(()) => return Ok(()),
            Err(ReadError::NoQuorum(reason)) => {
                waits.say(&[what_it_waits_for(node, &reason)]);
            }
            Err(ReadError::Stopping(reason)) => return Err(StartError::Raft(reason)),
        }
    }
}

/// Says what a start waits for, after a read has failed with `read_error`.
fn what_it_waits_for(node: &Node, read_error: &str) -> String {
    let metrics = node.metrics();
    let membership = metrics.membership_config.membership();
    let unreachable: Vec<String> = membership
        .voter_ids()
        .filter(|&id| id != node.id())
        .filter_map(|id| {
            let addr = &membership.get_node(&id)?.peer_addr;
            let state = node.link(id)?;
            (state != LinkState::Up).then(|| format!("voter {id} at {addr}: {state}"))
        })
        .collect();
    let voter_count = membership.voter_ids().count();
    let majority = voter_count / 2 + 1;
    // Raft remembers the leader from before the restart. Without a majority, other voters would do as well as that one.
    if !unreachable.is_empty() && voter_count - unreachable.len() < majority {
        let unreachable = unreachable.join("; ");
        return format!(
            "a majority, {majority} of {voter_count} voters; it cannot reach {unreachable}"
        );
    }
    match metrics.current_leader {
        Some(leader) => format!("node {leader}, the leader: {read_error}"),
        None if unreachable.is_empty() => "a leader to be elected".to_owned(),
        None => format!(
            "a leader to be elected; it cannot reach {}",
            unreachable.join("; ")
        ),
    }
}
