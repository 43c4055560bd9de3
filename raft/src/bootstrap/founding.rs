//! Bootstrap: founders with empty data directories agree on a new cluster.
//!
//! Every founder is given the same list of founders and may start at any time.
//! 1. A founder with an empty data directory generates its incarnation, saves it, and asks all other founders
//!    ([`FoundAsk::Probe`]) until they answer. A founder refuses if it was given another list, or belongs to a
//!    cluster that the asking founder is not a member of. The asking founder then gives up.
//! 2. When all others have answered that they are blank, the founder with the lowest id generates the identity
//!    of the cluster and saves it, with the list of founders and their incarnations. From here on the identity
//!    of the cluster is decided.
//! 3. The lowest founder sends the identity to the others ([`FoundAsk::Commit`]) until each has saved it.
//! 4. The lowest founder writes the first log entry, the membership, and asks for votes.
//!
//! Each step ends with a durable record ([`OwnerRecord`]) and can be repeated: a founder that crashes
//! continues where its record says. Only the lowest founder ever writes the first entry, and only after all
//! founders have saved the identity. A founder whose data directory was emptied in between is therefore
//! recognised by its incarnation. It never counts as if it still knew its votes and acknowledgements.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;

use crate::bootstrap::data_dir::{DataDir, Founding, list, refused};
use crate::bootstrap::joining::join;
use crate::bootstrap::waits::{Waits, round_pause};
use crate::codec::{Identity, OwnerRecord};
use crate::config::{Bootstrap, ClusterConfig, ReplicaConfig};
use crate::error::StartError;
use crate::rpc::message::{FoundAnswer, FoundAsk, JoinAsk};
use crate::rpc::{AskError, Strangers};
use crate::types::Member;

/// Limit on the wait for one founder's answer.
const ASK_DURATION_MAX: Duration = Duration::from_secs(2);

/// Bootstraps or joins a cluster, however long that takes, and returns this node's identity in it.
///
/// # Errors
/// [`StartError::Identity`] if this node can never become a member; [`StartError::Store`].
pub(crate) async fn identity_in_cluster(
    data_dir: &DataDir,
    config: &ReplicaConfig,
    cluster: &ClusterConfig,
    asks: &Strangers,
) -> Result<Identity, StartError> {
    let mut waits = Waits::begin();
    if let Some(identity) = data_dir.identity() {
        return Ok(identity);
    }
    match (&cluster.bootstrap, &data_dir.founding) {
        (Bootstrap::Join { seeds, learner }, _) => {
            let OwnerRecord::Blank { incarnation } = data_dir.record() else {
                return Err(refused(
                    "the data directory changed while this node was starting",
                ));
            };
            let ask = JoinAsk {
                cluster_name: config.cluster_name.clone(),
                node_id: config.node_id,
                incarnation,
                peer_addr: cluster.peer_addr.clone(),
                learner: *learner,
            };
            join(data_dir, &ask, seeds, asks, &mut waits).await
        }
        (Bootstrap::Found { .. }, Some(founding)) => {
            found(data_dir, founding, asks, &mut waits).await
        }
        (Bootstrap::Found { .. }, None) => Err(refused("this node has no list of founders")),
        (Bootstrap::Done, _) => Err(refused(
            "the data directory has no cluster yet; bootstrap one with --initial-cluster, or join \
             one with --join",
        )),
    }
}

/// Runs steps 1 and 2 of the bootstrap. Returns when this node has saved the identity of its cluster.
async fn found(
    data_dir: &DataDir,
    founding: &Founding,
    asks: &Strangers,
    waits: &mut Waits,
) -> Result<Identity, StartError> {
    let mut changed = data_dir.changed.subscribe();
    loop {
        changed.mark_unchanged();
        let incarnation = match data_dir.record() {
            OwnerRecord::Blank { incarnation } => incarnation,
            OwnerRecord::Founder { identity, .. }
            | OwnerRecord::Member(identity)
            | OwnerRecord::Removed { identity, .. } => return Ok(identity),
        };
        let blank = tokio::select! {
            blank = probe_all(founding, incarnation, asks, waits) => blank?,
            // The lowest founder has sent the identity meanwhile.
            _ = changed.changed() => continue,
        };
        if let Some(mut members) = blank
            && founding.leads()
        {
            let my_addr = founding.founders[&founding.node_id].clone();
            members.insert(founding.node_id, founder(my_addr, incarnation));
            let identity = founding.identity(crate::cluster_id::random(), incarnation);
            tracing::info!(
                cluster_id = %format_args!("{:032x}", identity.cluster_id),
                founders = list(&founding.founders),
                "bootstrapping a cluster"
            );
            let record = OwnerRecord::Founder {
                identity,
                founders: members,
            };
            let mut now = data_dir.record.lock();
            if matches!(&*now, OwnerRecord::Blank { .. }) {
                data_dir.keep(&mut now, record)?;
            }
            continue;
        }
        let _ = tokio::time::timeout(round_pause(), changed.changed()).await;
    }
}

/// Asks founders (id, address) once and at the same time. Returns the answers, and appends the founders that have
/// not answered to `waiting`.
///
/// # Errors
/// [`StartError::Identity`] if one of them refuses.
async fn ask_founders(
    founders: impl Iterator<Item = (u64, &String)>,
    ask: &FoundAsk,
    asks: &Strangers,
    waiting: &mut Vec<String>,
) -> Result<Vec<(u64, String, FoundAnswer)>, StartError> {
    let answers = join_all(founders.map(|(id, addr)| async move {
        let answer = asks.call(addr, ask.clone(), ASK_DURATION_MAX).await;
        (id, addr.clone(), answer)
    }));
    let mut given = Vec::new();
    for (id, addr, answer) in answers.await {
        match answer {
            Ok(FoundAnswer::Refused(reason)) | Err(AskError::Rejected(reason)) => {
                return Err(StartError::Identity(format!(
                    "founder {id} at {addr} refuses: {reason}"
                )));
            }
            Ok(answer) => given.push((id, addr, answer)),
            Err(AskError::Unreachable(reason)) => {
                waiting.push(format!("founder {id} at {addr}: {reason}"));
            }
        }
    }
    Ok(given)
}

/// Probes all other founders once. Returns them if all are blank, and `None` if any of them is not ready.
///
/// # Errors
/// [`StartError::Identity`] if one of them refuses.
async fn probe_all(
    founding: &Founding,
    incarnation: u128,
    asks: &Strangers,
    waits: &mut Waits,
) -> Result<Option<BTreeMap<u64, Member>>, StartError> {
    let mut waiting = Vec::new();
    let probe = founding.probe(incarnation);
    let answers = ask_founders(founding.others(), &probe, asks, &mut waiting).await?;
    let mut members = BTreeMap::new();
    for (id, addr, answer) in answers {
        if let FoundAnswer::Blank { incarnation } = answer {
            members.insert(id, founder(addr, incarnation));
        } else {
            // That founder counts on this node, which the lowest founder will inform of the cluster.
            waiting.push(format!(
                "founder {id} at {addr}: it knows its cluster, but this node has not been told yet"
            ));
        }
    }
    if !waiting.is_empty() {
        waits.say(&waiting);
        return Ok(None);
    }
    if !founding.leads()
        && let Some((id, addr)) = founding.founders.first_key_value()
    {
        waits.say(&[format!("founder {id} at {addr}, which creates the cluster")]);
    }
    Ok(Some(members))
}

fn founder(peer_addr: String, incarnation: u128) -> Member {
    Member {
        peer_addr,
        incarnation,
        promotes_itself: false,
    }
}

/// Runs step 3 of the bootstrap. On the lowest founder this returns the members for step 4 when all founders
/// have saved the identity. On all other nodes it returns `None` at once.
///
/// # Errors
/// [`StartError::Identity`] if one of the founders refuses.
pub(crate) async fn commit_founding(
    data_dir: &DataDir,
    asks: &Strangers,
) -> Result<Option<BTreeMap<u64, Member>>, StartError> {
    let OwnerRecord::Founder { identity, founders } = data_dir.record() else {
        return Ok(None);
    };
    let (lowest, me) = (founders.first_key_value(), identity.node_id);
    if lowest.map(|(&id, _)| id) != Some(me) {
        return Ok(None);
    }
    let commit = FoundAsk::Commit {
        cluster_id: identity.cluster_id,
        members: founders.clone().into_iter().collect(),
    };
    let mut left = founders.clone();
    left.remove(&me);
    let mut waits = Waits::begin();
    loop {
        let mut waiting = Vec::new();
        let others = left.iter().map(|(&id, member)| (id, &member.peer_addr));
        let answers = ask_founders(others, &commit, asks, &mut waiting).await?;
        for (id, addr, answer) in answers {
            match answer {
                FoundAnswer::Noted { cluster_id, .. } if cluster_id == identity.cluster_id => {
                    left.remove(&id);
                }
                _ => waiting.push(format!("founder {id} at {addr}: invalid answer")),
            }
        }
        if left.is_empty() {
            return Ok(Some(founders));
        }
        waits.say(&waiting);
        tokio::time::sleep(round_pause()).await;
    }
}

#[cfg(test)]
#[path = "founding_test.rs"]
mod tests;
