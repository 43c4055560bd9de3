//! The status of a cluster as its nodes report it, and waiting for a status.

use std::collections::BTreeSet;
use std::time::Duration;

use hearth_cli::{Address, CLUSTER, ClusterStatus, ConnectOptions, Connection, MemberStatus};

use super::{Cluster, RECOVERY_TIMEOUT, until};
use crate::error::{Result, RigError};
use crate::node;

/// Limit on the time of a request for the status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// A state that several nodes have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SameState {
    /// The applied index of all nodes.
    pub applied: u64,
    /// The hash of their state.
    pub hash: String,
    /// The number of nodes.
    pub nodes: usize,
}

/// Formats a status as one line.
pub fn summary(status: &ClusterStatus) -> String {
    let members: Vec<String> = status
        .members
        .iter()
        .map(|m| {
            format!(
                "{}: {} applied {:?} lag {:?} hash {:.8} names {:?} ready {:?} {}{}",
                m.id,
                m.role.map_or("unreachable".into(), |role| role.to_string()),
                m.last_applied,
                m.lag,
                m.state_hash.as_deref().unwrap_or("?"),
                m.name_count,
                m.ready,
                m.alarms.join("; "),
                m.error.as_deref().unwrap_or_default()
            )
        })
        .collect();
    format!(
        "node {:?} in term {} with leader {:?}; {}",
        status.answered_by,
        status.term,
        status.leader,
        members.join(", ")
    )
}

impl Cluster {
    /// Returns the status of all members as the node at a place reports it.
    ///
    /// # Errors
    /// [`RigError::Node`] if the node does not answer.
    pub async fn status_at(&self, number: u64) -> Result<ClusterStatus> {
        let (host, port) = node::place(&self.run, self.net.as_deref(), number);
        let options = ConnectOptions {
            timeout: Some(STATUS_TIMEOUT),
            ..ConnectOptions::default()
        };
        let asked = async {
            let address = Address::tcp(host, port);
            let mut connection = Connection::connect(&address, CLUSTER, &options).await?;
            hearth_cli::Cluster::on(&mut connection).status().await
        };
        asked.await.map_err(|source| RigError::Node {
            what: format!("the status from node {number}"),
            source: Box::new(source),
        })
    }

    /// Returns the status as [`Self::status_at`] does, with the error as text for [`until`].
    async fn try_status(&self, number: u64) -> std::result::Result<ClusterStatus, String> {
        let status = self.status_at(number).await;
        status.map_err(|error| error.to_string())
    }

    /// Returns the place of the node that reports itself as the leader, in the highest term if there are several.
    ///
    /// # Errors
    /// [`RigError::Timeout`] if no node does within `timeout`.
    pub async fn leader_within(&mut self, timeout: Duration) -> Result<u64> {
        let running = self.running();
        let this = &*self;
        until("a leader", timeout, || async {
            // The term and the place.
            let mut best: Option<(u64, u64)> = None;
            let mut seen = Vec::new();
            for &number in &running {
                match this.status_at(number).await {
                    Ok(status) => {
                        seen.push(summary(&status));
                        let leads = status.leader.is_some() && status.leader == status.answered_by;
                        if leads {
                            best = best.max(Some((status.term, number)));
                        }
                    }
                    Err(error) => seen.push(error.to_string()),
                }
            }
            best.map(|(_, place)| place).ok_or_else(|| seen.join("\n"))
        })
        .await
    }

    /// Returns the place of the leader, within [`RECOVERY_TIMEOUT`].
    ///
    /// # Errors
    /// See [`Self::leader_within`].
    pub async fn leader(&mut self) -> Result<u64> {
        self.leader_within(RECOVERY_TIMEOUT).await
    }

    /// Returns the node id of the node at a place. It is the number of the place for a founder; a node that joined
    /// has the id that the cluster assigned.
    ///
    /// # Errors
    /// [`RigError::Node`] if the node does not answer, [`RigError::Unreadable`] if its answer has no id.
    pub async fn id_at(&self, number: u64) -> Result<u64> {
        let status = self.status_at(number).await?;
        status.answered_by.ok_or_else(|| RigError::Unreadable {
            what: format!("the status from node {number}"),
            reason: "the id of the node is missing".into(),
            text: summary(&status),
        })
    }

    /// Starts the node at a place, and waits until it serves and reports a healthy cluster.
    ///
    /// # Errors
    /// The node does not start, or one of the two waits exceeds `timeout`.
    pub async fn bring_back(&mut self, number: u64, timeout: Duration) -> Result<()> {
        self.node(number).start()?;
        self.node(number).wait_until_it_serves(timeout).await?;
        self.wait_until_healthy(number, timeout).await.map(drop)
    }

    /// Waits until the node at a place reports that all members are reachable and ready.
    ///
    /// # Errors
    /// [`RigError::Timeout`] if it does not within `timeout`.
    pub async fn wait_until_healthy(
        &self,
        number: u64,
        timeout: Duration,
    ) -> Result<ClusterStatus> {
        until("a healthy cluster", timeout, || async {
            let status = self.try_status(number).await?;
            let mut members = status.members.iter();
            let all_serve = members.all(|m| m.reachable && m.ready);
            if status.leader.is_some() && all_serve {
                Ok(status)
            } else {
                Err(summary(&status))
            }
        })
        .await
    }

    /// Waits until all members have applied the same index, and compares their states. No client may write
    /// meanwhile.
    ///
    /// # Errors
    /// [`RigError::Timeout`] if the indexes still differ after `timeout`, [`RigError::Diverged`] if the states do.
    pub async fn same_state(&self, number: u64, timeout: Duration) -> Result<SameState> {
        let caught_up = || async {
            let status = self.try_status(number).await?;
            let applied: BTreeSet<_> = status.members.iter().map(|m| m.last_applied).collect();
            match applied.first() {
                Some(&Some(index)) if applied.len() == 1 => Ok((index, status)),
                _ => Err(summary(&status)),
            }
        };
        let (applied, status) = until("equal applied indexes", timeout, caught_up).await?;
        // A node reports its index and its hash from one view of its state.
        let hashes: BTreeSet<_> = status.members.iter().map(|m| &m.state_hash).collect();
        match hashes.first() {
            Some(Some(hash)) if hashes.len() == 1 => Ok(SameState {
                applied,
                hash: hash.clone(),
                nodes: status.members.len(),
            }),
            _ => Err(RigError::Diverged(summary(&status))),
        }
    }

    /// Returns the member at a place from a status.
    pub fn member_at<'a>(&self, status: &'a ClusterStatus, place: u64) -> Option<&'a MemberStatus> {
        let address = self.peer_addr_of(place);
        let mut members = status.members.iter();
        members.find(|member| member.peer_addr.as_deref() == Some(&*address))
    }

    /// Waits until another node reports the member at a place, or its absence, as `is_expected` demands. Returns
    /// that member.
    ///
    /// # Errors
    /// [`RigError::Timeout`] if no node does within [`RECOVERY_TIMEOUT`].
    pub async fn wait_for_member(
        &self,
        place: u64,
        is_expected: impl Fn(Option<&MemberStatus>) -> bool,
    ) -> Result<Option<MemberStatus>> {
        let what = format!("the membership of the node at place {place}");
        until(&what, RECOVERY_TIMEOUT, || async {
            let mut seen = String::new();
            for other in self.numbers().into_iter().filter(|&other| other != place) {
                match self.try_status(other).await {
                    Ok(status) => {
                        let member = self.member_at(&status, place);
                        if is_expected(member) {
                            return Ok(member.cloned());
                        }
                        seen = summary(&status);
                    }
                    Err(error) => seen = error,
                }
            }
            Err(seen)
        })
        .await
    }

    /// Removes the node at a place from the cluster. Returns its node id, or `None` if it is not a member.
    ///
    /// # Errors
    /// [`RigError::Timeout`] if the other nodes have not removed it within [`RECOVERY_TIMEOUT`].
    pub async fn remove_member(&mut self, place: u64) -> Result<Option<u64>> {
        let Some(member) = self.wait_for_member(place, |_| true).await? else {
            return Ok(None);
        };
        let id = member.id.to_string();
        let args = ["--yes", "cluster", "remove", &id];
        let mut running = self.running().into_iter();
        let asked = running.find(|&node| node != place).unwrap_or(place);
        let this = &*self;
        until("the removal of a member", RECOVERY_TIMEOUT, || async {
            let ran = this.nsctl(asked, &args).await;
            let ran = ran.map_err(|error| error.to_string())?;
            // An earlier attempt may have removed it without an answer.
            let is_gone = ran.code == Some(0) || ran.errors.contains("unknown member");
            is_gone.then_some(()).ok_or(ran.errors)
        })
        .await?;
        self.wait_for_member(place, |member| member.is_none())
            .await?;
        Ok(Some(member.id))
    }
}
