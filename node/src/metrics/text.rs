//! The text of a scrape, in the format of Prometheus.
//!
//! A metric is described even while it has no value, so that `docs/reference/metrics.md` can be compared with this text.

use std::fmt;
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

use hearth_raft::{ReplicaMetrics, Role};
use hearth_storage::Histogram;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, EncodeLabelValue, NoLabelSet,
    prometheus_text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::Metrics;
use crate::platform::{ProcessNumbers, process_numbers};

/// Number of bytes that most scrapes do not exceed.
const TEXT_LEN: usize = 32 << 10;

/// Returns the metrics of a node.
pub(super) fn render(metrics: &Metrics, replica: &hearth_raft::Replica) -> String {
    encode(Scrape {
        metrics: metrics.clone(),
        replica: replica.metrics(),
        lease_count: replica.lease_count(),
        expired_lease_count: replica.expired_lease_count(),
        leader_timeout: replica.leader_timeout().map(|time| time.as_secs_f64()),
        syncs: replica.sync_durations(),
        sent_snapshots: replica.sent_snapshot_durations(),
        process: process_numbers(),
    })
}

pub(super) fn encode(numbers: impl Collector) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(numbers));
    let mut text = String::with_capacity(TEXT_LEN);
    if let Err(error) = prometheus_text::encode(&mut text, &registry) {
        // A string takes everything that is written to it.
        tracing::error!(%error, "cannot write the metrics");
    }
    text
}

/// The numbers of a node that has no replica yet.
#[derive(Debug)]
pub(super) struct Starting(pub(super) Metrics, pub(super) Option<ProcessNumbers>);

impl Collector for Starting {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut out = Writer(encoder);
        readiness(&mut out, false)?;
        certificates(&mut out, &self.0)?;
        Scrape::process(self.1.as_ref(), &mut out)
    }
}

fn readiness(out: &mut Writer<'_>, is_ready: bool) -> fmt::Result {
    out.gauges(
        "hearth_build_info",
        "Always 1; the version of the program is a label",
        [([("version", env!("CARGO_PKG_VERSION"))], 1_u64)],
    )?;
    out.gauge(
        "hearth_ready",
        "1 if the node reaches a majority, has caught up and has a working disk, otherwise 0",
        Some(u64::from(is_ready)),
    )
}

fn certificates(out: &mut Writer<'_>, metrics: &Metrics) -> fmt::Result {
    let all = metrics.certificates.get().into_iter().flatten();
    out.gauges(
        "hearth_certificate_expiry_timestamp_seconds",
        "Time since unix epoch at which the node's certificate for clients or peers expires, or its CA if that is earlier",
        all.filter_map(|tls| {
            let since = tls.expiry()?.duration_since(UNIX_EPOCH).unwrap_or_default();
            let side = if tls.is_for_peers() { "peers" } else { "clients" };
            Some(([("use", side)], since.as_secs()))
        }),
    )
}

/// The numbers of one scrape.
#[derive(Debug)]
struct Scrape {
    metrics: Metrics,
    replica: ReplicaMetrics,
    lease_count: u64,
    expired_lease_count: u64,
    /// In seconds.
    leader_timeout: Option<f64>,
    syncs: Histogram,
    sent_snapshots: Histogram,
    process: Option<ProcessNumbers>,
}

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut out = Writer(encoder);
        self.clients(&mut out)?;
        self.discovery_and_autoclean(&mut out)?;
        self.liveness(&mut out)?;
        self.raft(&mut out)?;
        self.writes_and_reads(&mut out)?;
        self.storage(&mut out)?;
        Self::process(self.process.as_ref(), &mut out)
    }
}

impl Scrape {
    fn clients(&self, out: &mut Writer<'_>) -> fmt::Result {
        let numbers = &self.metrics;
        let front = numbers.front();
        readiness(out, self.replica.is_ready)?;
        certificates(out, numbers)?;
        out.gauge(
            "hearth_names",
            "Registered names, without the name server's own",
            self.replica.name_count,
        )?;
        out.counters(
            "hearth_requests",
            "Calls and HTTP requests; a method that does not exist counts as other, and the method of an HTTP request \
             is its route",
            numbers.calls.counts(),
        )?;
        out.histograms(
            "hearth_request_duration_seconds",
            "Time from the arrival of a call until its reply is ready to be sent, for groups of methods",
            numbers
                .calls
                .durations()
                .map(|(group, counts)| ([("group", group)], counts)),
        )?;
        out.counter(
            "hearth_batched_calls",
            "Calls that arrived in batches; a batch is one request",
            numbers.batched_calls.get(),
        )?;
        out.counter(
            "hearth_limited_calls",
            "Calls and batches that were refused because their address exceeded --limit-calls",
            numbers.limited_calls.get(),
        )?;
        out.gauge(
            "hearth_connections",
            "Clients that are connected",
            Some(front.connection_count),
        )?;
        out.counter(
            "hearth_connections_accepted",
            "Connections of clients that were accepted",
            numbers.accepted.get(),
        )?;
        out.counters(
            "hearth_connections_refused",
            "Clients that were refused",
            labelled("reason", numbers.refused.all()),
        )?;
        out.counters(
            "hearth_connections_dropped",
            "Connections that the node closed: to admit a new client, after a client's error, or after a bug",
            labelled("reason", numbers.dropped.all()),
        )
    }

    fn discovery_and_autoclean(&self, out: &mut Writer<'_>) -> fmt::Result {
        let numbers = &self.metrics;
        out.counters(
            "hearth_broadcasts",
            "Datagrams received on the broadcast port, by result",
            labelled("result", numbers.broadcasts.all()),
        )?;
        out.counters(
            "hearth_autoclean_checks",
            "Addresses that autoclean has checked",
            labelled("result", numbers.checks.all()),
        )?;
        out.counter(
            "hearth_autoclean_removals",
            "Names that autoclean has removed",
            numbers.autocleaned.get(),
        )?;
        out.gauge(
            "hearth_autoclean_guard_active",
            "1 while the guard keeps names because most checks fail, otherwise 0",
            Some(u64::from(numbers.is_guarded.load(Ordering::Relaxed))),
        )?;
        let verdict = *numbers.verdict.lock();
        out.gauge(
            "hearth_cluster_healthy",
            "1 if nsctl cluster health would call the cluster healthy at this node, otherwise 0; only voters report this metric",
            verdict.map(|(is_healthy, _)| u64::from(is_healthy)),
        )?;
        out.gauge(
            "hearth_cluster_may_fail",
            "Number of further voters that may fail, as nsctl cluster health tells it; only voters report this metric",
            verdict.map(|(_, count)| count as u64),
        )?;
        let floating = *numbers.floating.lock();
        out.gauges(
            "hearth_floating_address_held",
            "1 while this machine holds the floating address, otherwise 0; only nodes with that setting have this",
            floating.map(|(address, is_held)| ([("address", address.to_string())], u64::from(is_held))),
        )?;
        let differing = numbers.differing.lock().clone().into_iter();
        out.gauges(
            "hearth_member_differs",
            "1 for each host whose access rules, client TLS or keys differ from the other members'; only voters report this metric",
            differing.map(|(setting, host)| ([("host", host), ("setting", setting.to_owned())], 1_u64)),
        )?;
        let alarms = self.replica.alarm_counts.iter();
        out.gauges(
            "hearth_alarms",
            "Number of alarms by source; nsctl cluster health prints them",
            alarms.map(|&(source, count)| ([("source", source)], count)),
        )
    }

    fn liveness(&self, out: &mut Writer<'_>) -> fmt::Result {
        let numbers = &self.metrics;
        let census = numbers.census.lock().clone();
        out.gauges(
            "hearth_health_names",
            "Names by their health; only the leader has this",
            census
                .counts
                .into_iter()
                .map(|(state, count)| ([("state", state)], count)),
        )?;
        out.gauges("hearth_health_unhealthy_since_seconds", "Time since unix epoch at which a name turned unhealthy, for a limited number of names; \
             only the leader has this", census.unhealthy.into_iter().map(|(name, since)| ([("name", name)], since)))?;
        out.gauge(
            "hearth_health_unhealthy_daemons",
            "Daemons that are unhealthy",
            Some(numbers.unhealthy_daemons.get()),
        )?;
        out.counters(
            "hearth_health_checks",
            "Health checks that this node has run, for itself or for the leader",
            labelled("result", numbers.health_checks.all()),
        )?;
        out.counters("hearth_health_transitions", "Changes in the health of daemons and objects that this node has recorded as the leader", labelled("state", numbers.transitions.all()))?;
        out.gauge(
            "hearth_leases",
            "Leases in the cluster",
            Some(self.lease_count),
        )?;
        out.counter(
            "hearth_lease_expiries",
            "Leases whose expiry this node has applied",
            self.expired_lease_count,
        )?;
        out.gauge(
            "hearth_watchers",
            "Open Pyro watches and HTTP event streams on this node",
            Some(numbers.watchers().get()),
        )?;
        out.gauge(
            "hearth_waits",
            "Calls and HTTP requests that wait for a name on this node",
            Some(numbers.waits().get()),
        )
    }

    fn raft(&self, out: &mut Writer<'_>) -> fmt::Result {
        let (replica, status) = (&self.replica, &self.replica.status);
        let roles = [Role::Leader, Role::Follower, Role::Candidate, Role::Learner];
        out.gauges(
            "hearth_raft_role",
            "1 for the current role of this node, 0 for the others",
            roles.map(|role| {
                let is_present = u64::from(role == replica.role);
                ([("role", role.to_string())], is_present)
            }),
        )?;
        out.gauge(
            "hearth_raft_has_leader",
            "1 if this node knows a leader, otherwise 0",
            Some(u64::from(status.leader.is_some())),
        )?;
        out.counter(
            "hearth_raft_leader_changes",
            "Times that this node learned of a leader",
            replica.leader_change_count,
        )?;
        out.gauge(
            "hearth_raft_leader_timeout_seconds",
            "Time without a sign of life from the leader after which this node asks for a new leader",
            self.leader_timeout,
        )?;
        out.gauge(
            "hearth_raft_term",
            "The current Raft term",
            Some(status.term),
        )?;
        out.gauge(
            "hearth_raft_last_log_index",
            "Index of the last entry in the log of this node",
            Some(status.last_log_index),
        )?;
        out.gauge(
            "hearth_raft_committed_index",
            "Index of the last entry that this node knows as committed",
            Some(replica.committed_index),
        )?;
        out.gauge(
            "hearth_raft_applied_index",
            "Index of the last entry that this node has applied",
            Some(status.last_applied),
        )?;
        out.gauge(
            "hearth_raft_log_entries",
            "Entries in the log of this node",
            Some(replica.log_entry_count),
        )?;
        let lags = replica.lags.iter();
        out.gauges(
            "hearth_raft_peer_lag_entries",
            "Log entries that a member is not known to have; only the leader has this",
            lags.map(|&(id, lag)| ([("node", id.to_string())], lag)),
        )
    }

    fn writes_and_reads(&self, out: &mut Writer<'_>) -> fmt::Result {
        let replica = &self.replica;
        out.counter(
            "hearth_commands_applied",
            "Changes that this node has applied, whichever node their clients talked to",
            replica.status.command_count,
        )?;
        out.counters(
            "hearth_proposals",
            "Log entries with changes of this node's clients: proposed here as the leader, or forwarded to it",
            [
                ([("route", "local")], replica.local_proposal_count),
                ([("route", "forwarded")], replica.forwarded_proposal_count),
            ],
        )?;
        let failed = &replica.failed_writes;
        out.counters(
            "hearth_failed_writes",
            "Writes of this node that ended with an error",
            [
                ([("reason", "not_proposed")], failed.not_proposed),
                ([("reason", "no_quorum")], failed.no_quorum),
                ([("reason", "disk_full")], failed.disk_full),
                ([("reason", "outcome_unknown")], failed.unknown),
            ],
        )?;
        out.counters(
            "hearth_read_confirmations",
            "Reads for which this node asked a majority whether it is up to date; a single node need not ask",
            [
                ([("result", "confirmed")], replica.confirmed_read_count),
                ([("result", "failed")], replica.failed_read_count),
            ],
        )?;
        out.counter(
            "hearth_unconfirmed_reads",
            "Reads that were answered from this node's own copy because no majority was reached (--reads available)",
            self.metrics.front().unconfirmed_read_count,
        )
    }

    fn storage(&self, out: &mut Writer<'_>) -> fmt::Result {
        let (replica, engine) = (&self.replica, &self.replica.engine);
        out.histograms(
            "hearth_log_sync_duration_seconds",
            "Time from an append to the log until the disk has it",
            [(NONE, self.syncs)],
        )?;
        out.histograms(
            "hearth_snapshot_send_duration_seconds",
            "Duration of the snapshots that this node has sent to other members",
            [(NONE, self.sent_snapshots)],
        )?;
        out.counter(
            "hearth_snapshots_installed",
            "Snapshots of other members that this node has installed",
            replica.status.install_count,
        )?;
        out.gauge(
            "hearth_disk_free_bytes",
            "Free bytes on the disk with the data; absent in memory",
            replica.status.disk_free,
        )?;
        out.gauge(
            "hearth_storage_memtable_bytes",
            "Size of the memtables in bytes",
            engine.map(|engine| engine.memtable_len),
        )?;
        out.gauge(
            "hearth_storage_pending_compaction_bytes",
            "Estimated bytes that compaction has to rewrite",
            engine.map(|engine| engine.compaction_len),
        )?;
        out.gauge(
            "hearth_storage_cache_bytes",
            "Bytes in use in the caches of entries and blocks",
            engine.map(|engine| engine.cache_len),
        )?;
        out.gauge(
            "hearth_storage_live_bytes",
            "Estimated bytes of live data in the tables",
            engine.map(|engine| engine.live_len),
        )?;
        out.gauge(
            "hearth_storage_write_stall",
            "1 while the storage slows writers down because it does not keep up, otherwise 0",
            engine.map(|engine| u64::from(engine.slows_writers)),
        )
    }

    fn process(process: Option<&ProcessNumbers>, out: &mut Writer<'_>) -> fmt::Result {
        out.counters(
            "process_cpu_seconds",
            "Total user and system CPU time spent in seconds",
            process.map(|process| (NONE, process.cpu_seconds)),
        )?;
        out.gauge(
            "process_open_fds",
            "Number of open file descriptors",
            process.and_then(|process| process.open_file_count),
        )?;
        out.gauge(
            "process_max_fds",
            "Maximum number of open file descriptors",
            process.and_then(|process| process.open_file_count_max),
        )?;
        out.gauge(
            "process_virtual_memory_bytes",
            "Virtual memory size in bytes",
            process.map(|process| process.virtual_len),
        )?;
        out.gauge(
            "process_resident_memory_bytes",
            "Resident memory size in bytes",
            process.map(|process| process.resident_len),
        )?;
        out.gauge(
            "process_start_time_seconds",
            "Start time of the process since unix epoch in seconds",
            process.and_then(|process| process.start_time),
        )
    }
}

/// The labels of a metric without labels.
const NONE: [(&str, &str); 0] = [];

type Labels<T, const N: usize> = [(&'static str, T); N];

fn labelled(
    label: &'static str,
    counts: impl Iterator<Item = (&'static str, u64)>,
) -> impl Iterator<Item = (Labels<&'static str, 1>, u64)> {
    counts.map(move |(text, count)| ([(label, text)], count))
}

/// Writes metrics one after the other.
struct Writer<'a>(DescriptorEncoder<'a>);

impl Writer<'_> {
    fn gauge(
        &mut self,
        name: &str,
        help: &str,
        value: Option<impl EncodeGaugeValue>,
    ) -> fmt::Result {
        self.gauges(name, help, value.map(|value| (NONE, value)))
    }

    fn gauges<T: EncodeLabelValue, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<T, N>, impl EncodeGaugeValue)>,
    ) -> fmt::Result {
        let mut metric = self
            .0
            .encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (labels, value) in series {
            metric.encode_family(&labels)?.encode_gauge(&value)?;
        }
        Ok(())
    }

    /// Writes a counter. `_total` is appended to the name.
    fn counter(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.counters(name, help, [(NONE, value)])
    }

    fn counters<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<&'static str, N>, impl EncodeCounterValue)>,
    ) -> fmt::Result {
        let mut metric = self
            .0
            .encode_descriptor(name, help, None, MetricType::Counter)?;
        for (labels, value) in series {
            metric
                .encode_family(&labels)?
                .encode_counter::<NoLabelSet, _, u64>(&value, None)?;
        }
        Ok(())
    }

    fn histograms<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<&'static str, N>, Histogram)>,
    ) -> fmt::Result {
        let mut metric = self
            .0
            .encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (labels, counts) in series {
            let buckets: Vec<(f64, u64)> = counts
                .buckets()
                .map(|(bound, count)| {
                    (
                        bound.map_or(f64::INFINITY, |bound| bound.as_secs_f64()),
                        count,
                    )
                })
                .collect();
            let count = buckets.iter().map(|(_, count)| count).sum();
            metric
                .encode_family(&labels)?
                .encode_histogram::<NoLabelSet>(
                    counts.sum().as_secs_f64(),
                    count,
                    &buckets,
                    None,
                )?;
        }
        Ok(())
    }
}
