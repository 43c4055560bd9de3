//! Activates newer rules of the registry once the members support them.
//!
//! A member with an older program applies the log by older rules and cannot read the commands that need the
//! newer ones; see [`hearth_storage::rules`]. The leader therefore waits until all voters, and all learners that run,
//! speak a protocol that is new enough. Then it proposes the change like any other command. Every node applies the
//! entries after that log entry by the newer rules, whenever it applies them. From then on a program without these
//! rules can no longer join or catch up.
//!
//! The rules of a [`Feature`] are left to the first command that needs them, on whichever node: few
//! clusters do, and all others can still go back to an earlier version. A client waits for that command, so it needs
//! only a majority of the voters, and no running member that is older.
//!
//! Leases work without [`TOKEN_RULES`], so no command waits for those. The first one that finds no member to be older
//! brings them in.

use std::time::Duration;

use hearth_storage::{
    Command, EDIT_RULES, LEASE_RULES, OWNER_RULES, RULES, Registry, StoreError, TOKEN_RULES,
};
use tokio::time::{Instant, sleep};

use crate::error::WriteError;
use crate::node::Node;
use crate::rpc::LinkState;
use crate::rpc::handshake::{PROTOCOL, PROTOCOL_LEASES};
use crate::write::Writer;

/// The rules that the leader proposes by itself, and the first protocol version whose programs support them.
const USUAL_RULES: u32 = 2;
const USUAL_PROTOCOL: u32 = 3;

/// Something that needs more than the usual rules.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Feature {
    pub(crate) rules: u32,
    /// The first protocol version whose programs support these rules.
    protocol: u32,
    /// What becomes possible, for operators.
    what: &'static str,
}

const OWNERS: Feature = Feature {
    rules: OWNER_RULES,
    protocol: 4,
    what: "names can have owners (write:own)",
};

const EDITS: Feature = Feature {
    rules: EDIT_RULES,
    protocol: 5,
    what: "writes can have conditions (if_revision, If-Match, If-None-Match)",
};

const LEASES: Feature = Feature {
    rules: LEASE_RULES,
    protocol: PROTOCOL_LEASES,
    what: "names can have leases",
};

const MARKS: Feature = Feature {
    what: "the health of names can be recorded (--health-check)",
    ..LEASES
};

/// The first protocol version whose programs support [`TOKEN_RULES`].
const TOKEN_PROTOCOL: u32 = 7;

const _: () = assert!(RULES == TOKEN_RULES && PROTOCOL >= TOKEN_PROTOCOL);

impl Feature {
    /// Returns the feature that a command needs, if any.
    pub(crate) fn of(command: &Command) -> Option<Self> {
        match command {
            Command::Edit(edit) if edit.lease().is_some() => Some(LEASES),
            Command::Edit(_) => Some(EDITS),
            Command::Lease(_) => Some(LEASES),
            Command::MarkHealth(_) => Some(MARKS),
            _ => command.needs_owners().then_some(OWNERS),
        }
    }
}

/// Interval at which a node checks whether all members support newer rules.
const INTERVAL: Duration = Duration::from_millis(250);

/// Timeout of one proposal, after which the leader checks again.
const WRITE_DURATION_MAX: Duration = Duration::from_secs(5);

/// The longest time that a command which needs newer rules waits for the first connections.
const CONNECT_DURATION_MAX: Duration = Duration::from_secs(2);

/// Proposes the usual rules once every member supports them.
pub(crate) struct RulesKeeper {
    pub(crate) node: Node,
    pub(crate) registry: Registry,
    pub(crate) writer: Writer,
}

impl RulesKeeper {
    /// Runs until the usual rules are in force on this node.
    pub(crate) async fn run(self) {
        let mut explained = false;
        loop {
            match self.step().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    // The store also reports its failure to the replica, which stops the node.
                    tracing::error!(%error, "cannot read the version of the registry's rules");
                    return;
                }
            }
            let missing = holds_back(&peers_of(&self.node), USUAL_PROTOCOL);
            let outdated = missing.filter(|peer| peer.protocol > 0 && self.node.leads());
            if let (false, Some(Peer { id, protocol, .. })) = (explained, outdated) {
                explained = true;
                tracing::info!(
                    node = id,
                    protocol,
                    "keeping the earlier registry rules until every member runs this version"
                );
            }
            sleep(INTERVAL).await;
        }
    }

    /// Proposes the usual rules if this node leads and every member supports them. Returns true if they are in
    /// force.
    ///
    /// # Errors
    /// [`StoreError`].
    pub(crate) async fn step(&self) -> Result<bool, StoreError> {
        if self.registry.rules()? >= USUAL_RULES {
            return Ok(true);
        }
        if !self.node.leads() || holds_back(&peers_of(&self.node), USUAL_PROTOCOL).is_some() {
            return Ok(false);
        }
        let command = Command::UseRules { rules: USUAL_RULES };
        let deadline = Instant::now() + WRITE_DURATION_MAX;
        match self.writer.write(command, deadline).await {
            Ok(_) => tracing::debug!(rules = USUAL_RULES, "newer registry rules are in force"),
            Err(error) => tracing::debug!(%error, "newer registry rules are not in force yet"),
        }
        Ok(self.registry.rules()? >= USUAL_RULES)
    }
}

/// Puts the rules of a feature in force, for the first command that needs them.
///
/// # Errors
/// [`WriteError`]: also if a member runs an earlier version.
pub(crate) async fn allow(
    Feature {
        rules,
        protocol,
        what,
    }: Feature,
    node: &Node,
    writer: &Writer,
    deadline: Instant,
) -> Result<(), WriteError> {
    let patience = deadline.min(Instant::now() + CONNECT_DURATION_MAX);
    loop {
        let peers = reached_peers_of(node);
        if let Some(Peer { id, .. }) = runs_older(&peers, protocol) {
            let version = if protocol > OWNERS.protocol {
                "0.3.0"
            } else {
                "0.2.0"
            };
            return Err(WriteError::NotProposed(format!(
                "{what} only if every node runs version {version} or later, and node {id} runs an earlier one; upgrade it, or \
                 remove it from the cluster"
            )));
        }
        let is_settled = Instant::now() >= patience || peers.iter().all(|peer| peer.runs.is_some());
        if is_settled && has_majority(&peers, protocol) {
            break;
        }
        if Instant::now() + INTERVAL >= deadline {
            return Err(WriteError::NoQuorum(format!(
                "before {what}, this node needs a connection to a majority of the voters"
            )));
        }
        sleep(INTERVAL).await;
    }
    let command = Command::UseRules { rules };
    writer.write(command, deadline).await?;
    let news = format!(
        "{what} from now on; earlier versions can no longer join this cluster or open its data"
    );
    // Only an operator who has upgraded loses a way back.
    match node.began_registry {
        true => tracing::info!("{news}"),
        false => tracing::warn!("{news}"),
    }
    Ok(())
}

/// Puts [`TOKEN_RULES`] in force if the members are ready for them.
///
/// # Errors
/// [`WriteError`].
pub(crate) async fn offer_tokens(
    node: &Node,
    writer: &Writer,
    deadline: Instant,
) -> Result<(), WriteError> {
    let timeout = deadline.min(Instant::now() + CONNECT_DURATION_MAX);
    loop {
        match are_ready(&reached_peers_of(node), TOKEN_PROTOCOL) {
            Some(true) => break,
            None if Instant::now() + INTERVAL < timeout => sleep(INTERVAL).await,
            _ => return Ok(()),
        }
    }
    writer
        .write(Command::UseRules { rules: TOKEN_RULES }, deadline)
        .await?;
    tracing::info!(rules = TOKEN_RULES, "newer registry rules are in force");
    Ok(())
}

/// Returns true if a majority speaks this protocol version, and no member was older when it was last connected. `None`
/// while the first connections may still decide that.
fn are_ready(peers: &[Peer], protocol_min: u32) -> Option<bool> {
    if peers
        .iter()
        .any(|it| (1..protocol_min).contains(&it.protocol))
    {
        return Some(false);
    }
    let is_settled = peers.iter().all(|peer| peer.runs.is_some());
    is_settled.then(|| has_majority(peers, protocol_min))
}

/// What this node knows of the program of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Peer {
    id: u64,
    votes: bool,
    /// True if it is connected. `None` during the first attempt.
    runs: Option<bool>,
    /// The protocol version of its last connection; 0 if there was none.
    protocol: u32,
}

/// Returns all members, and on a learner starts the links to the other learners, which tell their versions.
fn reached_peers_of(node: &Node) -> Vec<Peer> {
    let peers = peers_of(node);
    for peer in &peers {
        node.peers.need_link(peer.id);
    }
    peers
}

/// Returns all members, including this node.
fn peers_of(node: &Node) -> Vec<Peer> {
    let metrics = node.metrics();
    let membership = metrics.membership_config.membership();
    let peer = |(&id, _)| {
        let (runs, protocol) = match node.link(id) {
            _ if id == node.id() => (Some(true), PROTOCOL),
            None | Some(LinkState::Connecting) => (None, 0),
            Some(link) => (Some(link == LinkState::Up), node.peers.protocol(id)),
        };
        Peer {
            id,
            votes: membership.voter_ids().any(|voter| voter == id),
            runs,
            protocol,
        }
    };
    membership.nodes().map(peer).collect()
}

/// Returns a member that is not known to speak this protocol version, and is not a learner that is away.
fn holds_back(peers: &[Peer], protocol_min: u32) -> Option<Peer> {
    let mut peers = peers.iter().copied();
    peers.find(|peer| peer.protocol < protocol_min && (peer.votes || peer.runs != Some(false)))
}

/// Returns a member that is connected, and does not speak this protocol version.
fn runs_older(peers: &[Peer], protocol_min: u32) -> Option<Peer> {
    let mut peers = peers.iter().copied();
    peers.find(|peer| peer.protocol < protocol_min && peer.runs == Some(true))
}

/// Returns true if a majority of the voters is known to speak this protocol version.
fn has_majority(peers: &[Peer], protocol_min: u32) -> bool {
    let voters = peers.iter().filter(|peer| peer.votes);
    let able = voters.clone().filter(|peer| peer.protocol >= protocol_min);
    able.count() > voters.count() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(id: u64, votes: bool, runs: Option<bool>, protocol: u32) -> Peer {
        Peer {
            id,
            votes,
            runs,
            protocol,
        }
    }

    #[test]
    fn the_usual_rules_wait_for_all_but_learners_that_are_away() {
        let waits = |other| holds_back(&[peer(1, true, Some(true), 3), other], 3).is_some();
        assert!(!waits(peer(2, true, Some(false), PROTOCOL)));
        assert!(waits(peer(2, true, Some(false), 0)));
        assert!(waits(peer(2, false, Some(true), 2)));
        assert!(waits(peer(2, false, None, 0)));
        assert!(!waits(peer(2, false, Some(false), 2)));
    }

    #[test]
    fn tokens_wait_for_an_older_member_even_while_it_restarts() {
        let new = |id| peer(id, true, Some(true), 7);
        let with = |runs, protocol| are_ready(&[new(1), new(2), peer(3, true, runs, protocol)], 7);
        assert_eq!(with(Some(true), 6), Some(false));
        assert_eq!(with(Some(false), 6), Some(false));
        assert_eq!(with(None, 0), None);
        assert_eq!(with(Some(false), 0), Some(true));
        assert_eq!(
            are_ready(&[new(1), peer(2, true, Some(false), 0)], 7),
            Some(false)
        );
    }

    #[test]
    fn owners_need_a_majority_and_no_older_member_that_runs() {
        let mut peers = [
            peer(1, true, Some(true), 4),
            peer(2, true, Some(false), 0),
            peer(3, true, Some(false), 3),
            peer(4, false, Some(true), 4),
        ];
        assert!(!has_majority(&peers, 4));
        peers[1] = peer(2, true, Some(true), 4);
        assert!(has_majority(&peers, 4));
        assert_eq!(runs_older(&peers, 4), None);
        peers[3].protocol = 3;
        assert_eq!(runs_older(&peers, 4), Some(peers[3]));
    }
}
