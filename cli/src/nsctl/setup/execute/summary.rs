//! The plan of `cluster apply` as a person reads it: one line for each host, and then the warnings.

use crate::nsctl::setup::observe::inspection::Inspection;
use crate::nsctl::setup::observe::record::last_run;
use crate::nsctl::setup::observe::state::{HostState, Keepalived};
use crate::nsctl::setup::observe::survey::{Leaving, SkipReason, Skipped, Survey};
use crate::nsctl::setup::plan::actions::{Action, Actions};
use crate::nsctl::setup::plan::apply::{ApplyPlan, LostMember};
use crate::nsctl::setup::spec::files::ADMIN;

pub(super) fn lines(plan: &ApplyPlan<'_>) -> Vec<String> {
    let mut lines = Vec::new();
    for (inspection, state) in plan.hosts() {
        lines.extend(host_lines(plan, inspection, state));
    }
    for change in &plan.rendered.admin_changes {
        lines.push(format!("{ADMIN}: {change}"));
    }
    for skipped in &plan.survey.skipped {
        lines.extend(skipped_line(plan.survey, skipped));
    }
    for leaving in &plan.survey.leaving {
        lines.extend(leaving_lines(plan, leaving));
    }
    for LostMember { host, member } in &plan.lost_members {
        lines.push(format!(
            "{}: has lost its data; node {} will be removed, and the host will join anew",
            host.name, member.id
        ));
    }
    for warning in warnings(plan) {
        lines.push(format!("warning: {warning}"));
    }
    lines
}

fn warnings(plan: &ApplyPlan<'_>) -> Vec<String> {
    let mut warnings = plan.rendered.warnings.clone();
    warnings.extend_from_slice(&plan.rendered.result_warnings);
    warnings.extend_from_slice(&plan.warnings);
    warnings.extend(plan.actions.pause_warning(plan.rendered.voter_count()));
    // These come last, because the question that follows refers to them.
    warnings.extend_from_slice(&plan.unknown_changes);
    warnings
}

fn host_lines(plan: &ApplyPlan<'_>, inspection: &Inspection<'_>, state: &HostState) -> Vec<String> {
    let facts = &inspection.facts;
    let mut needs = needs(&plan.actions, inspection, state);
    if needs.is_empty() {
        needs.push("no change".to_owned());
    }
    let mut lines = vec![format!("{}: needs {}", state.host.name, needs.join("; "))];

    let program = facts.program_to_install();
    if program.is_some_and(|program| !program.is_package) && facts.service.is_of_package {
        let text = "  warning: this replaces a file of the Debian package, whose next upgrade replaces it again";
        lines.push(text.to_owned());
    }
    if state.keepalived == Keepalived::Unmanaged {
        let text = "  warning: /etc/keepalived/keepalived.conf has more than Hearth's lines, so keepalived is left as it is";
        lines.push(text.to_owned());
    }
    // The rendered cluster's changes are relative to the host's directory. Show them only if the host has had what that directory had.
    if inspection.is_installed() && plan.survey.behind_warning.is_none() {
        let changes = inspection.dir.setting_changes();
        lines.extend(changes.map(|change| format!("  {change}")));
    }
    lines
}

/// Returns the phrases that follow "needs" in a host's line.
fn needs(actions: &Actions, inspection: &Inspection<'_>, state: &HostState) -> Vec<String> {
    let host = &state.host;
    let facts = &inspection.facts;
    let mut needs: Vec<String> = Vec::new();

    if let Some(new) = facts.program_to_install() {
        needs.push(match &facts.installed {
            Some(old) => format!("{} in place of {}", new.version, old.version),
            None => new.version.clone(),
        });
    }
    if actions.starts_or_restarts(host) && facts.has_earlier_unit {
        needs.push("a new hearthd.service".into());
    }
    if !state.outdated_files.is_empty() {
        needs.push(format!("a copy of {}", state.outdated_files.join(", ")));
    }

    if actions.restarts(host) {
        let reasons = state.restart_reasons.iter().map(ToString::to_string);
        let reasons: Vec<String> = reasons.collect();
        needs.push(format!("a restart for {}", reasons.join(", ")));
    } else if actions.needs(host, Action::Start) && facts.service.has_process() {
        needs.push("a restart".into());
    } else if actions.needs(host, Action::Start) {
        needs.push("a start".into());
    } else if actions.needs(host, Action::AwaitStart) {
        needs.push("to find its cluster".into());
    } else if actions.needs(host, Action::Copy) && (facts.was_interrupted || facts.is_unchecked) {
        needs.push("the check after its last change".into());
    }
    if !facts.service.is_enabled && !actions.starts_or_restarts(host) {
        needs.push("its service enabled".into());
    }

    if inspection.lacks_keepalived() {
        needs.push("keepalived installed".into());
    }
    if actions.gives_keepalived_conf(host) {
        needs.push("keepalived to run its file".into());
    }
    if actions.needs(host, Action::StopKeepalived) {
        needs.push("keepalived stopped".into());
    }
    needs
}

fn skipped_line(survey: &Survey<'_>, skipped: &Skipped<'_>) -> Option<String> {
    let name = &skipped.host.name;
    match &skipped.reason {
        SkipReason::Limit if survey.views.members().find_map(last_run).is_some() => {
            Some(format!("{name}: left out by --limit"))
        }
        SkipReason::Limit => Some(format!(
            "{name}: left out by --limit; no node tells the last change, so this copy may be behind that host"
        )),
        SkipReason::SwitchedOff(error) => Some(format!(
            "{name}: left out, because it is switched off; run the command again when it is on: {error}"
        )),
        // Such a host has caused a refusal, so there is no plan.
        SkipReason::Failed(_) => None,
    }
}

fn leaving_lines(plan: &ApplyPlan<'_>, leaving: &Leaving<'_>) -> Vec<String> {
    let name = &leaving.host.name;
    let dir = plan.rendered.root.join(name);
    let dir = dir.display();
    let mut lines = Vec::new();
    if let Some(member) = leaving.member {
        let id = member.id;
        lines.push(format!(
            "{name}: will be removed from the cluster, as node {id}"
        ));
    }
    lines.push(if leaving.can_stop_services {
        format!("{name}: is not in cluster.toml; its services will end, and its files stay. When this command has succeeded, delete {dir}")
    } else {
        format!(
            "{name}: is not in cluster.toml. If it returns, disable hearthd and keepalived there. When this command has succeeded, delete {dir}"
        )
    });
    lines
}
