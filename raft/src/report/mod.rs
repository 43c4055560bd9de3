//! The status report of this node, and the cluster status that it gathers from all members.

mod hashes;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::watch;

use hearth_storage::{Registry, StoreError, Summary};

use crate::codec;
use crate::conditions::{Condition, Conditions};
use crate::disk_space::Disk;
use crate::divergence::Divergence;
use crate::leader::tracker::Leadership;
use crate::membership::lag;
use crate::node::Node;
use crate::replication::reversions::Reversions;
use crate::report::hashes::{Held, divergences};
use crate::rpc::CallError;
use crate::rpc::message::{Level, Report};
use crate::status::{ClusterStatus, MemberInfo, MemberStatus, NodeReport, Role};
use crate::store::snapshot;
use crate::store::sole_voter::FastPath;
use crate::store::syncs::Syncs;
use crate::types::{APPEND_DURATION_MAX, TypeConfig};

/// Interval at which a leader compares the states of all members.
const COMPARE_INTERVAL: Duration = Duration::from_secs(20);

/// Limit on the wait for each member's report.
const REPORT_DURATION_MAX: Duration = Duration::from_secs(2);

/// The end of an alarm about two registries.
pub(crate) const CHOOSE_A_REGISTRY: &str = "programs that reach different nodes do not find each other. Keep the \
     registry that still accepts writes, or choose one; stop the nodes of the other, empty their data directories, and \
     start them with --join";

/// Returns the alarm about a node of another cluster of the same name that calls this one.
pub(crate) fn namesake_alarm(from: IpAddr) -> String {
    format!(
        "a node at {from} calls with the key and the name of this cluster, and belongs to another registry; \
         {CHOOSE_A_REGISTRY}"
    )
}

/// The cluster's status, and the conditions of the members that have answered.
pub(crate) type Survey = (ClusterStatus, BTreeMap<u64, Conditions>);

/// Reports on this node, and asks the other members for their reports.
pub(crate) struct Reporter {
    pub(crate) node: Node,
    pub(crate) ns_addr: String,
    pub(crate) registry: Registry,
    pub(crate) disk: Arc<Disk>,
    pub(crate) syncs: Arc<Syncs>,
    pub(crate) divergence: Divergence,
    pub(crate) reversions: Reversions,
    /// The reason why this node accepts neither writes nor new members, if there is one; see `bootstrap::named`.
    pub(crate) fence: watch::Sender<Option<String>>,
    /// The conditions that the start and the program around the replica have set, one bit for each.
    pub(crate) flags: AtomicU32,
    /// The alarms that tasks and the program around the replica have set, by their source.
    pub(crate) raised: Mutex<BTreeMap<&'static str, Vec<String>>>,
    pub(crate) fast_path: Arc<FastPath>,
    pub(crate) leadership: Leadership,
}

impl Reporter {
    /// Returns the report on this node. Reads a little from the disk.
    ///
    /// # Errors
    /// [`StoreError`].
    pub(crate) fn report(&self) -> Result<Report, StoreError> {
        let metrics = self.node.metrics();
        let (last_applied, summary) = applied(&self.registry)?;
        let conditions = self.conditions();
        let report = NodeReport {
            id: self.node.id(),
            ns_addr: self.ns_addr.clone(),
            role: role(&metrics),
            leader: metrics.current_leader,
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0).max(last_applied),
            last_applied,
            state_hash: format!("{:032x}", summary.hash.0),
            name_count: summary.entry_count,
            snapshot_index: metrics.snapshot.map(|id| id.index),
            purged_index: metrics.purged.map(|id| id.index),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            disk_free: self.disk.free(),
            alarms: self.alarms().into_values().flatten().collect(),
            ready: conditions.serves_clients(false),
        };
        Ok((report, conditions))
    }

    /// Returns this node's conditions, from local knowledge only. Never waits for the disk.
    pub(crate) fn conditions(&self) -> Conditions {
        use Condition as C;
        let (applied, has_ended) = {
            let metrics = self.node.raft.metrics();
            let metrics = metrics.borrow_watched();
            let applied = metrics.last_applied.map_or(0, |id| id.index);
            (applied, metrics.running_state.is_err())
        };
        let (needs_others, level) = (!self.fast_path.is_open(), self.disk.level());
        let is_set = |it: C| self.flags.load(Ordering::Acquire) >> it as u32 & 1 == 1;
        // A write to the log may wait for two syncs.
        let is_hung = self.syncs.stall() >= 2 * APPEND_DURATION_MAX;
        let is_behind = || self.disk.is_stalled() || self.leadership.is_behind(applied);
        let is_cut_off = || has_ended || self.leadership.is_cut_off();
        Conditions::of([
            (C::Diverged, self.divergence.0.initialized()),
            (C::ClusterIdMismatch, self.fence.borrow().is_some()),
            (C::DiskHung, is_hung || is_set(C::DiskHung)),
            (C::DiskFull, level == Level::Full),
            (C::Starting, is_set(C::Starting)),
            (C::Stopping, is_set(C::Stopping)),
            (C::CutOff, needs_others && is_cut_off()),
            (C::Behind, needs_others && is_behind()),
            (C::DiskNearlyFull, level == Level::Low),
        ])
    }

    /// Sets or clears [`Condition::Starting`], [`Condition::Stopping`] or [`Condition::DiskHung`].
    pub(crate) fn set_condition(&self, condition: Condition, holds: bool) {
        let bit = 1 << condition as u32;
        match holds {
            true => self.flags.fetch_or(bit, Ordering::AcqRel),
            false => self.flags.fetch_and(!bit, Ordering::AcqRel),
        };
    }

    /// Replaces the alarms of `source`.
    pub(crate) fn raise(&self, source: &'static str, alarms: Vec<String>) {
        self.raised.lock().insert(source, alarms);
    }

    /// Returns the number of this node's alarms by their source.
    pub(crate) fn alarm_counts(&self) -> Vec<(&'static str, u64)> {
        let all = self.alarms().into_iter();
        all.map(|(source, alarms)| (source, alarms.len() as u64))
            .collect()
    }

    /// Returns this node's alarms by their source.
    fn alarms(&self) -> BTreeMap<&'static str, Vec<String>> {
        let mut all = self.raised.lock().clone();
        all.insert("disk", self.disk.alarms());
        let diverged = self.divergence.check().err();
        all.entry("divergence").or_default().extend(diverged);
        let callers = self.node.peers.callers();
        let namesakes = callers.namesakes().into_iter().map(namesake_alarm);
        all.entry("registry").or_default().extend(namesakes);
        let twins = callers.twins().into_iter().map(|(id, addresses)| {
            let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            format!(
                "node {id} runs twice, at {}: one has a copy of the other's data directory. Stop the copy; to add it as \
                 a node, empty its directory and start it with --join and without --node-id",
                addresses.join(" and at ")
            )
        });
        let voters: Vec<u64> = self.node.raft.voter_ids().collect();
        let reversions = self.reversions.alarms(|id| voters.contains(&id));
        all.insert("members", twins.chain(reversions).collect());
        all
    }

    /// Returns the cluster's identity as 32 hexadecimal digits.
    pub(crate) fn cluster_id(&self) -> String {
        format!("{:032x}", self.node.me.cluster_id)
    }

    /// Returns all members according to this node's log.
    pub(crate) fn members(&self) -> Vec<MemberInfo> {
        members(&self.node.metrics())
    }

    /// Asks all members for their reports at once, each within `timeout`, and returns the cluster's status.
    pub(crate) async fn cluster_status(&self, timeout: Duration) -> Survey {
        let metrics = self.node.metrics();
        let infos = members(&metrics);
        let answers = join_all(infos.iter().map(|it| self.report_of(it.id, timeout))).await;
        let own = |(report, conditions): &Report| (report.id, conditions.clone());
        let conditions = answers.iter().flatten().map(own).collect();
        let reports = answers.into_iter().map(|answer| Ok(answer?.0));
        let reports = Vec::from_iter(infos.into_iter().zip(reports));
        let leader = metrics.current_leader;
        let leader_last = reports.iter().find_map(|(member, report)| {
            let is_leader = Some(member.id) == leader;
            is_leader.then(|| report.as_ref().ok().map(|report| report.last_log_index))?
        });
        let alarms = divergences(reports.iter().filter_map(|(member, report)| {
            let report = report.as_ref().ok()?;
            Some(Held {
                node_id: member.id,
                program: &report.version,
                index: report.last_applied,
                hash: &report.state_hash,
            })
        }));
        let status = |(member, report): (MemberInfo, Result<NodeReport, String>)| {
            let (report, unreachable) = match report {
                Ok(report) => (Some(report), None),
                Err(reason) => (None, Some(reason)),
            };
            let behind = || Some(leader_last?.saturating_sub(report.as_ref()?.last_log_index));
            MemberStatus {
                lag: lag(&metrics, member.id).or_else(behind),
                member,
                report,
                unreachable,
            }
        };
        let status = ClusterStatus {
            cluster_name: self.node.me.cluster_name.clone(),
            cluster_id: self.cluster_id(),
            answered_by: self.node.id(),
            leader,
            term: metrics.current_term,
            members: reports.into_iter().map(status).collect(),
            alarms,
        };
        (status, conditions)
    }

    /// Finds a divergence that the log ids hide, because one node has led in the same term in both histories: at the same
    /// index, the leader and a majority have another state than this node.
    pub(crate) async fn compare_with_majority(&self) -> Option<()> {
        let report = async |id| Some(self.report_of(id, REPORT_DURATION_MAX).await.ok()?.0);
        let leader = self.node.leader().filter(|_| !self.leadership.is_cut_off());
        let (theirs, own) = (report(leader?).await?, self.report().ok()?.0);
        let is_level = (own.last_applied, own.version) == (theirs.last_applied, theirs.version);
        if is_level && own.state_hash != theirs.state_hash {
            // The other voters may learn of the last commit only with the next heartbeat.
            tokio::time::sleep(self.leadership.timeout()).await;
            let voters = join_all(self.node.raft.voter_ids().map(report)).await;
            let hashes = voters.iter().flatten().map(|it| &it.state_hash);
            if hashes.filter(|it| **it == theirs.state_hash).count() > voters.len() / 2 {
                self.divergence.record(own.last_applied, theirs.id);
            }
        }
        Some(())
    }

    /// Returns the report of one member, or the reason why there is none.
    pub(crate) async fn report_of(&self, id: u64, timeout: Duration) -> Result<Report, String> {
        if id == self.node.id() {
            return self.report().map_err(|error| error.to_string());
        }
        let timeout = self.node.peers.reach(id, timeout).await;
        let report = self.node.report_of(id, timeout).await;
        report.map_err(CallError::into_reason)
    }
}

/// Returns the index that was applied last and the summary of the state at that index. Both come from one view,
/// so that the hash belongs to the index.
///
/// # Errors
/// [`StoreError`].
pub(crate) fn applied(registry: &Registry) -> Result<(u64, Summary), StoreError> {
    let view = registry.snapshot()?;
    let header = view.header();
    let index = match header.meta.get(snapshot::LAST_APPLIED) {
        Some(bytes) => codec::decode_log_id(bytes)?.index,
        None => 0,
    };
    Ok((index, header.summary))
}

/// Returns the members according to this node's log.
fn members(metrics: &RaftMetrics<TypeConfig>) -> Vec<MemberInfo> {
    let membership = metrics.membership_config.membership();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let member = |(&id, member): (&u64, &crate::types::Member)| {
        let voter = voters.contains(&id);
        MemberInfo {
            id,
            peer_addr: member.peer_addr.clone(),
            voter,
            promotes_itself: member.promotes_itself && !voter,
        }
    };
    membership.nodes().map(member).collect()
}

/// Returns the present role of a node.
pub(crate) fn role(metrics: &RaftMetrics<TypeConfig>) -> Role {
    match metrics.state {
        ServerState::Leader => Role::Leader,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner | ServerState::Shutdown => Role::Learner,
    }
}

/// Compares the states of all members periodically while this node leads, and otherwise its own. Never returns.
pub(crate) async fn watch_divergence(reporter: Arc<Reporter>) {
    loop {
        tokio::time::sleep(COMPARE_INTERVAL).await;
        if !reporter.node.leads() {
            reporter.raise("divergence", Vec::new());
            reporter.compare_with_majority().await;
            continue;
        }
        let (status, _) = reporter.cluster_status(REPORT_DURATION_MAX).await;
        for alarm in &status.alarms {
            tracing::error!("nodes differ: {alarm}");
        }
        // The findings stay until all members have been seen with the same state.
        if !status.alarms.is_empty() || are_at_one_index(&status) {
            reporter.raise("divergence", status.alarms);
        }
    }
}

fn are_at_one_index(status: &ClusterStatus) -> bool {
    let mut indexes = status.members.iter().map(|member| {
        let report = member.report.as_ref();
        report.map(|report| report.last_applied)
    });
    let first = indexes.next().flatten();
    first.is_some() && indexes.all(|index| index == first)
}
