//! The owner of a data directory: the record of the cluster and the node that it belongs to, and the answers that it
//! gives to other founders.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use hearth_storage::{LogHome, StoreError};

use crate::codec::{self, Identity, OwnerRecord};
use crate::config::{Bootstrap, ClusterConfig, ReplicaConfig, StorageLocation};
use crate::error::StartError;
use crate::rpc::message::{FoundAnswer, FoundAsk};
use crate::store::roster::Roster;
use crate::types::{IN_MEMORY, Member};

const NOT_A_FOUNDER: &str = "the node at this address was not started as a founder; give all founders the same --initial-cluster";

/// The record of the cluster and node that own this data directory. It is read and written here, and its
/// contents are the answers to other founders.
#[derive(Debug)]
pub(crate) struct DataDir {
    log: LogHome,
    roster: Arc<Roster>,
    /// The bootstrap that this node was configured for, if its data directory is blank.
    pub(super) founding: Option<Founding>,
    pub(super) record: Mutex<OwnerRecord>,
    pub(super) changed: watch::Sender<()>,
}

/// The part of a founder's configuration that bootstrap needs.
#[derive(Debug, Clone)]
pub(super) struct Founding {
    cluster_name: String,
    pub(super) node_id: u64,
    pub(super) founders: BTreeMap<u64, String>,
}

impl DataDir {
    /// Reads the record in `log` and checks it against the configuration. A new data directory gets a record.
    ///
    /// # Errors
    /// [`StartError::Identity`] if the data directory belongs to another cluster or node, or if the
    /// configuration is contradictory; [`StartError::Removed`] if the cluster has removed this node;
    /// [`StartError::Store`].
    pub(crate) fn open(
        log: LogHome,
        config: &ReplicaConfig,
        roster: Arc<Roster>,
    ) -> Result<Self, StartError> {
        let record = match log.identity()? {
            Some(bytes) => codec::decode_owner(&bytes).map_err(StoreError::from)?,
            None => {
                if log.last_index().is_some() || log.last_purged()?.is_some() {
                    return Err(refused("the data directory has a log but no owner record"));
                }
                OwnerRecord::Blank { incarnation: 0 }
            }
        };
        check(&record, config)?;
        let founding = match (&record, &config.cluster) {
            (OwnerRecord::Blank { .. }, Some(cluster)) => Founding::of(config, cluster)?,
            // A node with a cluster no longer needs its list of founders.
            _ => None,
        };
        let data_dir = Self {
            log,
            roster,
            founding,
            record: Mutex::new(record.clone()),
            changed: watch::Sender::new(()),
        };
        if let Some(better) = completed(record, config) {
            data_dir.keep(&mut data_dir.record.lock(), better)?;
        }
        Ok(data_dir)
    }

    /// Returns the record.
    pub(crate) fn record(&self) -> OwnerRecord {
        self.record.lock().clone()
    }

    /// Returns the identity of this node in its cluster. `None` if it has no cluster yet.
    pub(crate) fn identity(&self) -> Option<Identity> {
        self.record.lock().identity().cloned()
    }

    /// Records that the cluster exists, and drops the list of its founders, which is no longer needed.
    ///
    /// # Errors
    /// [`StoreError`].
    pub(crate) fn settle(&self) -> Result<(), StoreError> {
        let mut record = self.record.lock();
        if let OwnerRecord::Founder { identity, .. } = &*record {
            let settled = OwnerRecord::Member(identity.clone());
            self.keep(&mut record, settled)?;
        }
        Ok(())
    }

    /// Records, for every later start, that the cluster has removed this node.
    ///
    /// # Errors
    /// [`StoreError`].
    pub(crate) fn set_removed(&self, reason: &str) -> Result<(), StoreError> {
        let mut record = self.record.lock();
        if let OwnerRecord::Founder { identity, .. } | OwnerRecord::Member(identity) = &*record {
            let removed = OwnerRecord::Removed {
                identity: identity.clone(),
                reason: reason.to_owned(),
            };
            self.keep(&mut record, removed)?;
        }
        Ok(())
    }

    /// Answers another founder. Blocks on the disk if there is a record to save.
    pub(crate) fn answer(&self, ask: FoundAsk) -> FoundAnswer {
        let answer = match ask {
            FoundAsk::Probe {
                from,
                incarnation,
                founders,
            } => self.answer_probe(from, incarnation, founders),
            FoundAsk::Commit {
                cluster_id,
                members,
            } => self.answer_commit(cluster_id, members.into_iter().collect()),
        };
        answer.unwrap_or_else(FoundAnswer::Refused)
    }

    fn answer_probe(
        &self,
        from: u64,
        theirs: u128,
        founders: Vec<(u64, String)>,
    ) -> Result<FoundAnswer, String> {
        let record = self.record.lock();
        let (identity, known) = match &*record {
            OwnerRecord::Blank { incarnation } => {
                let founding = self.founding.as_ref().ok_or(NOT_A_FOUNDER)?;
                if let Err(reason) = founding.compare(from, founders.into_iter().collect()) {
                    // The founder that asks gives up, and this one keeps waiting for it, so both must report
                    // the mismatch.
                    tracing::error!("{reason}");
                    return Err(reason);
                }
                return Ok(FoundAnswer::Blank {
                    incarnation: *incarnation,
                });
            }
            OwnerRecord::Founder { identity, founders } => (identity, Some(founders)),
            OwnerRecord::Member(identity) => (identity, None),
            OwnerRecord::Removed { reason, .. } => return Err(reason.clone()),
        };
        let noted = FoundAnswer::Noted {
            cluster_id: identity.cluster_id,
            incarnation: identity.incarnation,
        };
        let members = self.roster.members();
        // The founders are the only known members until the first log entry is applied.
        if let (true, Some(known)) = (members.is_empty(), known) {
            return match known.get(&from) {
                Some(member) if member.incarnation == theirs => Ok(noted),
                Some(_) => Err(Self::half_founded(from)),
                None => Err(Self::not_a_member(from, identity)),
            };
        }
        match self.roster.rejection(from, theirs) {
            Some(turned) => Err(turned.to_string()),
            None if members.contains_key(&from) => Ok(noted),
            None => Err(Self::not_a_member(from, identity)),
        }
    }

    fn answer_commit(
        &self,
        cluster_id: u128,
        members: BTreeMap<u64, Member>,
    ) -> Result<FoundAnswer, String> {
        let mut record = self.record.lock();
        let incarnation = match &*record {
            OwnerRecord::Founder { identity, .. } | OwnerRecord::Member(identity) => {
                return if identity.cluster_id == cluster_id {
                    Ok(FoundAnswer::Noted {
                        cluster_id,
                        incarnation: identity.incarnation,
                    })
                } else {
                    Err(format!(
                        "node {} already belongs to the cluster {:032x}, not {cluster_id:032x}; \
                         empty the data directories of all founders and start them again",
                        identity.node_id, identity.cluster_id
                    ))
                };
            }
            OwnerRecord::Removed { reason, .. } => return Err(reason.clone()),
            OwnerRecord::Blank { incarnation } => *incarnation,
        };
        let founding = self.founding.as_ref().ok_or(NOT_A_FOUNDER)?;
        let lowest = members.first_key_value().map_or(0, |(&id, _)| id);
        let addr = |(&id, member): (&u64, &Member)| (id, member.peer_addr.clone());
        founding.compare(lowest, members.iter().map(addr).collect())?;
        let me = founding.node_id;
        if members.get(&me).map(|member| member.incarnation) != Some(incarnation) {
            return Err(Self::half_founded(me));
        }
        let noted = OwnerRecord::Founder {
            identity: founding.identity(cluster_id, incarnation),
            founders: members,
        };
        self.keep(&mut record, noted)
            .map_err(|error| format!("node {me} cannot record its cluster: {error}"))?;
        Ok(FoundAnswer::Noted {
            cluster_id,
            incarnation,
        })
    }

    fn half_founded(id: u64) -> String {
        format!(
            "node {id} returned with another data directory during the bootstrap; empty the data \
             directories of all founders and start them again"
        )
    }

    fn not_a_member(id: u64, identity: &Identity) -> String {
        format!(
            "the cluster {:?} already exists, and node {id} is not a member; start it with --join",
            identity.cluster_name
        )
    }

    pub(super) fn keep(
        &self,
        held: &mut OwnerRecord,
        record: OwnerRecord,
    ) -> Result<(), StoreError> {
        self.log.save_identity(&codec::encode_owner(&record))?;
        *held = record;
        self.changed.send_replace(());
        Ok(())
    }
}

impl Founding {
    pub(super) fn probe(&self, incarnation: u128) -> FoundAsk {
        let founders = self.founders.iter();
        FoundAsk::Probe {
            from: self.node_id,
            incarnation,
            founders: founders.map(|(&id, addr)| (id, addr.clone())).collect(),
        }
    }

    fn of(config: &ReplicaConfig, cluster: &ClusterConfig) -> Result<Option<Self>, StartError> {
        let Bootstrap::Found { founders } = &cluster.bootstrap else {
            return Ok(None);
        };
        let here = || {
            let here = founders
                .iter()
                .find(|(_, addr)| **addr == cluster.peer_addr);
            here.map(|(&id, _)| id)
        };
        let node_id = config.node_id.or_else(here);
        let Some(node_id) = node_id.filter(|id| founders.get(id) == Some(&cluster.peer_addr))
        else {
            return Err(refused(&format!(
                "the list of founders, {}, does not contain this node ({} at {})",
                list(founders),
                match config.node_id {
                    Some(id) => id.to_string(),
                    None => "no node id".to_owned(),
                },
                cluster.peer_addr
            )));
        };
        Ok(Some(Self {
            cluster_name: config.cluster_name.clone(),
            node_id,
            founders: founders.clone(),
        }))
    }

    /// Checks that another founder was given the same list.
    ///
    /// # Errors
    /// The difference, for operators.
    pub(super) fn compare(&self, other: u64, theirs: BTreeMap<u64, String>) -> Result<(), String> {
        if theirs == self.founders {
            return Ok(());
        }
        Err(format!(
            "founder {} was given the list {}, and founder {other} the list {}; give all founders \
             the same --initial-cluster, in the same order",
            self.node_id,
            list(&self.founders),
            list(&theirs)
        ))
    }

    pub(super) fn identity(&self, cluster_id: u128, incarnation: u128) -> Identity {
        Identity {
            cluster_id,
            cluster_name: self.cluster_name.clone(),
            node_id: self.node_id,
            incarnation,
        }
    }

    pub(super) fn leads(&self) -> bool {
        self.founders.first_key_value().map(|(&id, _)| id) == Some(self.node_id)
    }

    pub(super) fn others(&self) -> impl Iterator<Item = (u64, &String)> {
        let me = self.node_id;
        let others = self.founders.iter().map(|(&id, addr)| (id, addr));
        others.filter(move |&(id, _)| id != me)
    }
}

pub(super) fn list(founders: &BTreeMap<u64, String>) -> String {
    let items: Vec<String> = founders
        .iter()
        .map(|(id, addr)| format!("{id}={addr}"))
        .collect();
    items.join(",")
}

pub(super) fn refused(reason: &str) -> StartError {
    StartError::Identity(reason.to_owned())
}

/// Checks that a data directory with this record may be used as configured.
///
/// # Errors
/// [`StartError::Removed`], [`StartError::Identity`].
fn check(record: &OwnerRecord, config: &ReplicaConfig) -> Result<(), StartError> {
    let identity = match record {
        OwnerRecord::Blank { .. } => return Ok(()),
        OwnerRecord::Removed { reason, .. } => return Err(StartError::Removed(reason.clone())),
        OwnerRecord::Founder { identity, .. } | OwnerRecord::Member(identity) => identity,
    };
    if identity.cluster_name != config.cluster_name {
        let stored = hearth_text::escaped(&identity.cluster_name);
        let given = hearth_text::escaped(&config.cluster_name);
        return Err(StartError::Identity(format!(
            "the data directory belongs to the cluster \"{stored}\", but this node was started for \"{given}\"; start it with \
             --cluster-name \"{stored}\", or on an empty directory"
        )));
    }
    match config.node_id {
        Some(node_id) if node_id != identity.node_id => Err(StartError::Identity(format!(
            "the data directory belongs to node {}, but this node was started as {node_id}; start it with \
             --node-id {0}, or on an empty directory. hearthd dump saves the names of this one",
            identity.node_id
        ))),
        _ => Ok(()),
    }
}

/// Returns the record that replaces `record` if that lacks values that this node can generate. `None` if it is
/// complete.
fn completed(record: OwnerRecord, config: &ReplicaConfig) -> Option<OwnerRecord> {
    match record {
        // A single node is a cluster of its own.
        OwnerRecord::Blank { .. } if config.cluster.is_none() => {
            Some(sole_founder(new_identity(config)))
        }
        OwnerRecord::Blank { incarnation: 0 } => Some(OwnerRecord::Blank {
            incarnation: match config.storage {
                StorageLocation::Memory => IN_MEMORY | u128::from(rand::random::<u64>()),
                _ => random_incarnation(),
            },
        }),
        // Builds for a single node wrote no incarnation, and may have stopped before the first log entry was
        // written.
        OwnerRecord::Member(identity) if identity.incarnation == 0 => {
            Some(sole_founder(Identity {
                incarnation: random_incarnation(),
                ..identity
            }))
        }
        _ => None,
    }
}

/// Returns the identity of a single node in a new cluster of its own.
pub(super) fn new_identity(config: &ReplicaConfig) -> Identity {
    Identity {
        cluster_id: crate::cluster_id::random(),
        cluster_name: config.cluster_name.clone(),
        node_id: config.node_id.unwrap_or(1),
        incarnation: random_incarnation(),
    }
}

fn sole_founder(identity: Identity) -> OwnerRecord {
    let member = Member {
        incarnation: identity.incarnation,
        ..Member::default()
    };
    OwnerRecord::Founder {
        founders: [(identity.node_id, member)].into(),
        identity,
    }
}

/// Returns a random incarnation. It is never 0, which stands for none.
fn random_incarnation() -> u128 {
    rand::random_range(1..=u128::MAX)
}
