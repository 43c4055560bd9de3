//! The output of `cluster verify`: how each host differs, the cluster's health status, and the steps that remain.

use std::time::Duration;

use hearth_admin::findings::{Finding, Kind, Severity};
use hearth_cli::{ClusterStatus, Health};
use serde_json::{Value as Json, json};

use super::contract::LeftUndone;
use super::manual_steps::{ManualStep, ManualSteps};
use super::update_report::UpdateReport;
use crate::nsctl::exit_code::{EXIT_CONFLICT, EXIT_DENIED};
use crate::nsctl::failure::Failure;
use crate::nsctl::health_status::{self, PROBE_TIMEOUT, line};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::setup::observe::founder::has_outgrown_founder;
use crate::nsctl::setup::observe::members::{MemberComparison, Problems};
use crate::nsctl::setup::observe::record::PULL_HINT;
use crate::nsctl::setup::plan::actions::{Action, Actions};
use crate::nsctl::setup::render::update::RenderedCluster;
use crate::nsctl::setup::shell::cluster_command;
use crate::nsctl::setup::spec::cluster_dir::ClusterDir;
use crate::nsctl::setup::spec::files::{ADMIN, CLUSTER_KEY};

/// The time within which a node notices a file that was just copied.
pub(crate) const RELOAD_TIMEOUT: Duration = Duration::from_secs(6);

/// The longest wait for probes, and for members that are not ready.
pub(crate) const VERIFY_TIMEOUT: Duration = PROBE_TIMEOUT.saturating_mul(2);

/// The result of one comparison of all hosts.
#[derive(Default)]
pub(crate) struct VerifyReport {
    hosts: Vec<Problems>,
    pub(crate) warnings: Vec<String>,
    /// The sentence that says that this copy of the directory is behind the hosts. Its steps would then undo somebody's change.
    pub(crate) behind_warning: Option<String>,
    steps: ManualSteps,
    /// The alarm about a floating address that only `apply` has found taken. JSON has it as a warning, because `health` lacks it.
    taken_address_alarm: Option<String>,
    /// A sentence that takes the place of the steps.
    last_line: Option<String>,
    /// The health status of the node that was asked.
    health: Option<Health>,
    /// The findings of that status, as they are printed.
    findings: Vec<Finding>,
    /// True if a problem may go away by itself: a node may not have noticed a copied file yet, or may be starting.
    may_be_transient: bool,
    /// True if a member is not ready, as during an election or after a stall of its host.
    is_unsettled: bool,
    /// The exit code of the error, if no node could be asked.
    failure_code: Option<u8>,
}

impl VerifyReport {
    /// Returns a report if the directories are not what `cluster update` would write. `rendered` has what it would change.
    pub(crate) fn of_outdated_directories(rendered: &RenderedCluster) -> Option<Self> {
        let mut report = Self::default();
        for dir in &rendered.dirs {
            if dir.is_new {
                report.add_problem(&dir.host.name, "has no directory yet".to_owned());
            } else if !dir.changes.is_empty() {
                report.add_problem(&dir.host.name, out_of_date(&dir.changes));
            }
        }
        if !rendered.admin_changes.is_empty() {
            report.add_problem(ADMIN, out_of_date(&rendered.admin_changes));
        }
        if report.hosts.is_empty() {
            return None;
        }
        let update = ManualStep::new(
            "Write the directories, and follow the steps that this prints:",
            cluster_command("update", &rendered.root),
        );
        report.steps = ManualSteps {
            steps: vec![update],
            ..UpdateReport::new(rendered).steps()
        };
        Some(report)
    }

    /// Returns the report if no node has told the status of the cluster.
    pub(crate) fn of_failure(cluster: &ClusterDir, failure: &Failure) -> Self {
        let mut report = Self::without_answer(cluster, failure.exit_code());
        let line = failure.line();
        let reason = line.trim_prefix("Error: ");
        let hint = failure.hint();
        report.warnings = vec![
            format!("no voter answers the administrator: {reason}; {hint}"),
            "after a change of client TLS or of the HMAC key, a node answers only once it has its files and was restarted"
                .to_owned(),
        ];
        report
    }

    /// Returns the report if a node does not accept the key in the administrator's directory.
    pub(crate) fn of_refused_key(cluster: &ClusterDir) -> Self {
        let mut report = Self::without_answer(cluster, EXIT_DENIED);
        report.warnings.push(format!(
            "the nodes have another key than {ADMIN}/{CLUSTER_KEY}. If it was rotated from another copy, get the current copy of \
             the directory, as by `git pull`. If you have replaced it here, put the earlier one back, and use `nsctl cluster rotate-key`"
        ));
        report
    }

    fn without_answer(cluster: &ClusterDir, exit_code: u8) -> Self {
        let mut report = Self {
            may_be_transient: true,
            failure_code: Some(exit_code),
            ..Self::default()
        };
        for host in &cluster.hosts.all {
            report.add_problem(&host.name, "could not be asked".to_owned());
        }
        report
    }

    /// Returns the report about the running members in `status`. `left_undone` is what a run of `apply` has just left undone.
    pub(crate) fn of_members(
        cluster: &ClusterDir,
        status: &ClusterStatus,
        health: Health,
        left_undone: &LeftUndone,
    ) -> Self {
        let root = &cluster.root;
        // Starting keepalived while another machine has the floating address would take it from a server that programs use.
        let is_address_taken = left_undone.taken_address.is_some() || health.address_taken;
        let comparison = MemberComparison::new(cluster, status, is_address_taken);
        let actions = Actions::new(comparison.states, is_address_taken);

        let mut warnings = Vec::new();
        if has_outgrown_founder(cluster, [status]) {
            let update = cluster_command("update", root);
            warnings.push(format!(
                "the founder still has initial-cluster, which a cluster with more voters must not keep; run `{update}`"
            ));
        }
        warnings.extend(comparison.warnings);
        let mut members = status.members.iter();
        if actions.restarts_a_voter() && members.any(|member| member.voter && !member.reachable) {
            let warning = "first start the voters that do not answer: until then, each restart may leave the cluster without a majority";
            warnings.push(warning.to_owned());
        }

        // The nodes miss a machine that has the address and drops their connections. Only `apply` finds that one, by ARP.
        let has_holder = status.floating_addresses().any(|floating| floating.held);
        if actions.has(Action::StartKeepalived) && !has_holder {
            let warning = "no member has the floating address. Before you start keepalived by hand, make sure that no other machine \
                           has it; `nsctl cluster apply` checks that";
            warnings.push(warning.to_owned());
        }

        let mut steps = ManualSteps::new(root, &comparison.dirs, &actions);
        steps.steps.push(ManualStep::verify(root));
        let findings = health.findings.clone();
        Self {
            hosts: comparison.problems,
            warnings,
            steps,
            may_be_transient: comparison.may_be_transient,
            is_unsettled: is_unsettled(status, &findings),
            health: Some(health),
            findings,
            ..Self::default()
        }
    }

    /// Returns for how long after its start `verify` should compare again, because this report may still improve.
    pub(crate) fn retry_timeout(&self) -> Duration {
        if self.is_verified() {
            return if self.is_unsettled {
                VERIFY_TIMEOUT
            } else {
                Duration::ZERO
            };
        }
        if self.findings.iter().any(Finding::is_failed_probe) {
            // The fault may just have been repaired, and not probed again yet.
            RELOAD_TIMEOUT
        } else if self.findings.iter().any(Finding::is_pending) {
            VERIFY_TIMEOUT
        } else if self.may_be_transient {
            RELOAD_TIMEOUT
        } else {
            Duration::ZERO
        }
    }

    /// Replaces the advice that would be wrong after a run of `apply` that has knowingly left something undone.
    ///
    /// It says "this command", and names none, because the person must repeat the options too, such as `--program`.
    pub(crate) fn explain_left_undone(&mut self, left_undone: &LeftUndone) {
        if let Some(address) = &left_undone.taken_address {
            self.explain_taken_address(address);
            return;
        }
        // These are the left-out hosts that still have a problem. If no step has a command for them, their nodes are down.
        let mut names = Vec::new();
        for host in &self.hosts {
            if left_undone.left_out.contains(&host.name) && !host.texts.is_empty() {
                names.push(host.name.as_str());
            }
        }
        if !names.is_empty() && !self.steps.have_host_commands {
            self.steps = ManualSteps::default();
            self.last_line = Some(format!(
                "This run has left out {}. When that can be reached, run this command again, without any --limit.",
                names.join(", ")
            ));
        }
    }

    /// Says nothing that leads to starting keepalived, because two machines would then have the floating `address`.
    fn explain_taken_address(&mut self, address: &str) {
        self.steps = ManualSteps::default();
        let is_about_address =
            |finding: &Finding| matches!(finding.kind, Kind::FloatingAddress | Kind::AddressTaken);
        self.findings.retain(|finding| !is_about_address(finding));
        let text = format!(
            "another machine answers at the floating address {address}, so keepalived is not started. First take the address from \
             that machine, or choose another, and then run this command again; docs/guides/move-from-pyro.md says how to take over from \
             a name server"
        );
        self.taken_address_alarm = Some(text.clone());
        self.findings.push(Finding {
            kind: Kind::AddressTaken,
            node: None,
            severity: Severity::Error,
            text,
        });
    }

    pub(crate) fn outcome(mut self) -> Outcome {
        if let Some(behind) = &self.behind_warning {
            self.warnings.push(format!("{behind}; {PULL_HINT}"));
        }
        let exit_code = if self.is_verified() {
            0
        } else {
            self.failure_code.unwrap_or(EXIT_CONFLICT)
        };
        Outcome::Report {
            lines: self.lines(),
            json: self.json(),
            exit_code,
        }
    }

    fn add_problem(&mut self, name: &str, text: String) {
        self.hosts.push(Problems {
            name: name.to_owned(),
            texts: vec![text],
        });
    }

    /// Returns true if no host differs, and all probes have passed. Other alarms do not count, such as a certificate that expires soon.
    fn is_verified(&self) -> bool {
        let has_not_passed = |finding: &Finding| finding.is_failed_probe() || finding.is_pending();
        let hosts_match = self.hosts.iter().all(|host| host.texts.is_empty());
        hosts_match && !self.findings.iter().any(has_not_passed)
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for Problems { name, texts } in &self.hosts {
            if texts.is_empty() {
                lines.push(format!("{name}: up to date"));
            } else {
                lines.push(format!("{name}: {}", texts.join("; ")));
            }
        }
        for warning in &self.warnings {
            lines.push(format!("warning: {warning}"));
        }
        lines.extend(self.health_lines());
        if !self.is_verified() && self.behind_warning.is_none() {
            lines.extend(self.steps.lines());
            if let Some(line) = &self.last_line {
                lines.push(String::new());
                lines.push(line.clone());
            }
        }
        lines
    }

    fn health_lines(&self) -> Vec<String> {
        let Some(health) = &self.health else {
            return Vec::new();
        };
        let mut lines = vec![String::new(), health_status::headline(health)];
        for finding in &self.findings {
            let prefix = if finding.is_alarm() {
                "alarm: "
            } else {
                "reason: "
            };
            lines.push(line(finding, prefix));
        }
        lines
    }

    fn json(&self) -> Json {
        let mut nodes = Vec::new();
        for Problems { name, texts } in &self.hosts {
            nodes.push(json!({"host": name, "verified": texts.is_empty(), "problems": texts}));
        }
        let warnings = self.warnings.iter().chain(&self.taken_address_alarm);
        json!({
            "verified": self.is_verified(),
            "nodes": nodes,
            "warnings": warnings.collect::<Vec<_>>(),
            "health": self.health,
        })
    }
}

fn out_of_date(changes: &[impl ToString]) -> String {
    let changes: Vec<String> = changes.iter().map(ToString::to_string).collect();
    format!("its directory is out of date: {}", changes.join(", "))
}

/// Returns true if a member is not ready, or was not when the health status was computed.
fn is_unsettled(status: &ClusterStatus, findings: &[Finding]) -> bool {
    // Do not wait for a learner that does not answer, because it may be switched off.
    let members = status.members.iter();
    let mut awaited = members.filter(|member| member.reachable || member.voter);
    let means_not_ready = |finding: &Finding| {
        finding.kind == Kind::NotReady || finding.is_error() && !finding.is_alarm()
    };
    !awaited.all(|member| member.ready) || findings.iter().any(means_not_ready)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_health_status_lists_each_reason_once() {
        let cases: [(&[_], &[&str]); 3] = [
            (
                &[("not_serving", "error", "no leader")],
                &["reason: no leader"],
            ),
            (&[("alarm", "error", "full; act")], &["alarm: full; act"]),
            (
                &[
                    ("not_serving", "error", "late"),
                    ("other", "warning", "a note"),
                ],
                &["reason: late", "alarm: a note"],
            ),
        ];
        for (findings, lines) in cases {
            let finding = |(kind, severity, text): &(&str, &str, &str)| {
                serde_json::from_value(json!({"kind": kind, "severity": severity, "text": text}))
                    .unwrap()
            };
            let report = VerifyReport {
                findings: findings.iter().map(finding).collect(),
                health: Some(Health::default()),
                ..VerifyReport::default()
            };
            let expected = [
                &[
                    "",
                    "not healthy; voters ready: 0 of 0; that is not a majority",
                ],
                lines,
            ]
            .concat();
            assert_eq!(report.health_lines(), expected);
        }
    }
}
