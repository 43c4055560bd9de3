//! The `cluster verify` command: compares each running member with its directory, and prints the steps that remain.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use hearth_admin::findings::{Finding, Kind};
use hearth_cli::{Cluster, ClusterStatus, Health, MemberStatus};
use serde_json::{Value as Json, json};

use crate::nsctl::exit_code::EXIT_CONFLICT;
use crate::nsctl::failure::Failure;
use crate::nsctl::floating;
use crate::nsctl::health_status::{self, PROBE_TIMEOUT, findings, is_ready, key, line, poll};
use crate::nsctl::members::label;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::Session;
use crate::nsctl::setup::execute::host_commands::{Target, cluster_command};
use crate::nsctl::setup::execute::manual_steps::{Changed, Rollout, Step};
use crate::nsctl::setup::observe::comparison::{Comparison, has_outside_key, hmac_problem};
use crate::nsctl::setup::observe::record::{CATCH_UP, Record, last_run};
use crate::nsctl::setup::observe::views::{AdminClient, take};
use crate::nsctl::setup::plan::actions::{Action, Keepalived, Observed, Process};
use crate::nsctl::setup::render::contents::{open_secrets, read_bytes};
use crate::nsctl::setup::render::keepalived::{KEEPALIVED, digest_in};
use crate::nsctl::setup::render::update::Lab;
use crate::nsctl::setup::spec::host::{ADMIN, Node};

const EXAMPLES: &str = r#"Examples:
  nsctl cluster verify lab    the last step of every change

Compares the settings, access rules, keys and certificates that each member runs with its directory in DIR, and the directories with DIR/admin. Names each host that needs a copy or a restart, or does not answer, and prints the steps that remain. Changes nothing. It reaches the cluster through DIR/admin/nsctl.toml, and gives the nodes a few seconds to notice their files. It ends with the verdict of `cluster health`, and waits up to 30 s for its trials, and for members that are not ready.

Exit codes: 0 every member runs what DIR has, 4 a host differs or does not answer, or a trial has not passed, 5 no node was reached, 6 denied.

JSON: {"verified": false, "nodes": [{"host": "alpha", "verified": false, "problems": ["needs a copy of access.toml"]}, ..], "warnings": [], "health": {..}}"#;

/// The time in which a node notices a file that was just copied.
pub(crate) const RELOAD_TIMEOUT: Duration = Duration::from_secs(6);

/// The longest wait for probes, and for members that are not ready.
const TIMEOUT: Duration = PROBE_TIMEOUT.saturating_mul(2);

const AFTER_A_CHANGE: &str = "after a change of client TLS or of the HMAC key, a node answers only once it has its files and was restarted";

/// Check that the nodes run what is in their directories
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Verify {
    /// The directory that `cluster init` wrote
    dir: PathBuf,
}

impl Verify {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        Self::compare(&self.dir, session).await
    }

    pub(crate) async fn compare(out: &Path, session: &Session) -> Result<Outcome, Failure> {
        let lab = Lab::read(out)?;
        let pending = lab.pending(out)?;
        let record = Record::read(out)?;
        if let Some(mut report) = Report::of_unwritten(out, &pending) {
            let views = AdminClient::new(out)?.ask().await;
            report.behind = record.unknown(views.members().filter_map(last_run));
            report.warnings.extend(open_secrets(out, &lab.hosts));
            return Ok(report.outcome(EXIT_CONFLICT));
        }
        let request = async |waited| {
            let work = async |cluster: &mut Cluster<'_>| {
                let health = health_status::ask(cluster, TIMEOUT.saturating_sub(waited)).await?;
                let status = cluster.status().await?;
                let mut report = Report::of_running(out, &lab, &status, health);
                report.behind = record.unknown(status.members.iter().filter_map(last_run));
                Ok(report)
            };
            let (report, exit_code) = match session.on_cluster_as_admin(work).await {
                Ok(report) => (report, EXIT_CONFLICT),
                Err(failure) => (Report::of_silent(&lab, &failure), failure.exit_code()),
            };
            let timeout = match report.is_verified() {
                true if report.is_unsettled => TIMEOUT,
                // What has just been mended may not have been probed again.
                false if report.findings.iter().any(Finding::is_failed_probe) => RELOAD_TIMEOUT,
                false if report.findings.iter().any(Finding::is_pending) => TIMEOUT,
                false if report.may_pass => RELOAD_TIMEOUT,
                _ => Duration::ZERO,
            };
            ((report, exit_code), timeout)
        };
        let (mut report, exit_code) = poll(request).await;
        report.warnings.extend(pending.warnings);
        Ok(report.outcome(exit_code))
    }
}

/// The result of one comparison of all hosts.
#[derive(Default)]
struct Report {
    /// Each host with its problems.
    hosts: Vec<(String, Vec<String>)>,
    warnings: Vec<String>,
    /// Why this copy of the directory is behind the hosts. Its steps would then undo a change.
    behind: Option<String>,
    shortcut: Vec<String>,
    steps: Vec<Step>,
    /// True if a problem may go away by itself: a node notices a copied file, or has just been started.
    may_pass: bool,
    /// True if a member is not ready, as during an election or after a stall of its host.
    is_unsettled: bool,
    /// The health status of the node that was asked, and its findings.
    health: Option<Health>,
    findings: Vec<Finding>,
}

impl Report {
    /// Returns the report if the directories are not what `cluster update` would write.
    fn of_unwritten(out: &Path, pending: &Rollout) -> Option<Self> {
        let differs = |it: &&Changed| !it.changes.is_empty() || pending.needs(it, Action::Start);
        let changed = pending.hosts.iter().filter(differs);
        let changed = changed.map(|it| (it.target.node.name.as_str(), it.changes.join(", ")));
        let admin = (!pending.admin.is_empty()).then(|| (ADMIN, pending.admin.join(", ")));
        let host = |(name, changes): (&str, String)| {
            let problem = match changes.is_empty() {
                true => "has no directory yet".to_owned(),
                false => format!("its directory is out of date: {changes}"),
            };
            (name.to_owned(), vec![problem])
        };
        let step = Step::new(
            "Write the directories, and follow the steps that this prints:",
            [cluster_command("update", out)],
        );
        let report = Self {
            hosts: changed.chain(admin).map(host).collect(),
            shortcut: pending.shortcut(out),
            steps: vec![step],
            ..Self::default()
        };
        (!report.is_verified()).then_some(report)
    }

    /// Returns the report if no node has told the status of the cluster.
    fn of_silent(lab: &Lab, failure: &Failure) -> Self {
        let host = |node: &Node| (node.name.clone(), vec!["could not be asked".to_owned()]);
        let (reason, hint) = (failure.line(), failure.hint());
        let reason = reason.strip_prefix("Error: ").unwrap_or(&reason);
        Self {
            hosts: lab.hosts.nodes().map(host).collect(),
            warnings: vec![
                format!("no voter answers the administrator: {reason}; {hint}"),
                AFTER_A_CHANGE.to_owned(),
            ],
            may_pass: true,
            ..Self::default()
        }
    }

    fn of_running(out: &Path, lab: &Lab, status: &ClusterStatus, health: Health) -> Self {
        let (mut report, mut rollout) = (Self::default(), Rollout::default());
        report.findings = findings(&health);
        // A learner that is switched off is not worth a wait.
        let mut awaited = status.members.iter().filter(|it| it.reachable || it.voter);
        let was_unready =
            |it: &Finding| it.kind == Kind::NotReady || it.is_error() && !it.is_alarm();
        report.is_unsettled = !awaited.all(is_ready) || report.findings.iter().any(was_unready);
        // To start keepalived now would take the address from a server that programs use.
        let is_address_free = key(&health, "address_taken") != Some(true);
        report.health = Some(health);
        if lab.has_outgrown_founder(status) {
            let update = cluster_command("update", out);
            report.warnings.push(format!(
                "the founder would form a second cluster if it lost its data; run `{update}`"
            ));
        }
        // A key that all directories have is compared with the other settings.
        let may_lack_key = lab.hosts.differ_in_key() || status.members.iter().any(has_outside_key);
        let mut unmatched = Vec::from_iter(&status.members);
        for (node, settings) in lab.hosts.written() {
            let (mut found, mut observed) = (Comparison::default(), Observed::default());
            let dir = out.join(&node.name);
            if let Some(member) = take(&mut unmatched, node) {
                found = Comparison::with_directory(member, node, &dir, settings, status);
                if let Some(problem) = keepalived_problem(status, member, &dir)
                    && !found.pending.iter().any(|it| it == "floating-address")
                    && is_address_free
                {
                    found.problems.push(problem.to_owned());
                    observed.keepalived = Keepalived::Off;
                }
                if may_lack_key {
                    found.problems.extend(hmac_problem(status, member));
                }
            } else {
                let text = "is not a member: it does not run, or its log says why it cannot join";
                found.problems.push(text.to_owned());
                observed.process = Process::Absent;
            }
            observed.uncopied.extend(found.uncopied.clone());
            observed.pending.clone_from(&found.pending);
            rollout.add(Target::read(out, node, settings), Vec::new(), observed);
            report.add(&node.name, found);
        }
        for node in &lab.hosts.removed {
            if take(&mut unmatched, node).is_some() {
                let problem = "is not in cluster.toml, but still a member".to_owned();
                report.hosts.push((node.name.clone(), vec![problem]));
                rollout.removed.push((node.clone(), Observed::default()));
            }
        }
        for member in unmatched {
            let mut found = Comparison::with_admin(member, &out.join(ADMIN), status);
            found.problems.extend(hmac_problem(status, member));
            if member.voter {
                found.problems.push("votes, but is not in cluster.toml: list it there, or run `nsctl cluster remove`".to_owned());
            } else if found.is_same() {
                found.warnings.push(
                    "it has no directory, so only its rules and keys were compared".to_owned(),
                );
            }
            report.add(&label(member), found);
        }
        let restarts_voter = rollout.turn(Action::Restart).any(|it| !it.is_learner);
        if restarts_voter && status.members.iter().any(|it| it.voter && !it.reachable) {
            let warning = "first start the voters that do not answer: until then, each restart may leave the cluster without a majority";
            report.warnings.push(warning.to_owned());
        }
        report.shortcut = rollout.shortcut(out);
        report.steps = rollout.steps(out);
        report.steps.push(Step::verify(out));
        report
    }

    fn add(&mut self, name: &str, found: Comparison) {
        self.may_pass |= !found.uncopied.is_empty() || !found.problems.is_empty();
        let named = |warning| format!("{name}: {warning}");
        self.warnings.extend(found.warnings.iter().map(named));
        self.hosts.push((name.to_owned(), found.texts()));
    }

    fn is_verified(&self) -> bool {
        self.hosts.iter().all(|(_, problems)| problems.is_empty())
            && !(self.findings.iter()).any(|it| it.is_failed_probe() || it.is_pending())
    }

    /// Returns the verdict. Other alarms than those of trials are no differences, such as a certificate that expires next month.
    fn health_lines(&self) -> Vec<String> {
        let Some(health) = &self.health else {
            return Vec::new();
        };
        let prefix = |it: &Finding| if it.is_alarm() { "alarm: " } else { "reason: " };
        let mut lines = vec![String::new(), health_status::headline(health)];
        lines.extend(findings(health).iter().map(|it| line(it, prefix(it))));
        lines
    }

    /// `exit_code` applies unless all hosts are verified.
    fn outcome(mut self, exit_code: u8) -> Outcome {
        (self.warnings).extend(self.behind.iter().map(|it| format!("{it}; {CATCH_UP}")));
        let is_verified = self.is_verified();
        let host = |(host, problems): &(String, Vec<String>)| json!({"host": host, "verified": problems.is_empty(), "problems": problems});
        let json = json!({"verified": is_verified, "nodes": self.hosts.iter().map(host).collect::<Json>(), "warnings": self.warnings, "health": self.health});
        let mut lines = Vec::new();
        for (host, problems) in &self.hosts {
            lines.push(match problems.is_empty() {
                true => format!("{host}: up to date"),
                false => format!("{host}: {}", problems.join("; ")),
            });
        }
        lines.extend(self.warnings.iter().map(|it| format!("warning: {it}")));
        lines.extend(self.health_lines());
        if !is_verified && self.behind.is_none() {
            lines.extend(self.shortcut);
            lines.extend(Step::lines(self.steps));
        }
        Outcome::Report {
            lines,
            json,
            exit_code: if is_verified { 0 } else { exit_code },
        }
    }
}

/// Reports a voter that keepalived does not check, or checks with another file than the one in `dir`.
fn keepalived_problem(
    status: &ClusterStatus,
    member: &MemberStatus,
    dir: &Path,
) -> Option<&'static str> {
    let (_, floating) = floating::members(status).find(|(it, _)| it.id == member.id)?;
    if !floating.checked {
        return Some("keepalived does not check it, so the floating address cannot move there");
    }
    let file = read_bytes(&dir.join(KEEPALIVED)).ok()?;
    let is_same = floating::file_digest(member)?
        == digest_in(&String::from_utf8_lossy(&file)).unwrap_or_default();
    (!is_same).then_some("keepalived does not run the keepalived.conf of its directory")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_verdict_has_each_reason_once() {
        let cases: [(&str, &[&str], &[&str]); 4] = [
            ("no leader", &[], &["reason: no leader"]),
            ("full; act", &["full; act"], &["alarm: full; act"]),
            ("late", &["a note"], &["reason: late", "alarm: a note"]),
            (
                "late; gone; full; old",
                &["full", "old"],
                &["reason: late; gone", "alarm: full", "alarm: old"],
            ),
        ];
        for (reason, alarms, lines) in cases {
            let health = json!({"healthy": false, "reason": reason, "alarms": alarms});
            let report = Report {
                health: serde_json::from_value(health).ok(),
                ..Report::default()
            };
            let expected = [&["", "not healthy"], lines].concat();
            assert_eq!(report.health_lines(), expected);
        }
    }
}
