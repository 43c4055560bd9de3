//! Turns the plan of `cluster apply` into the playbook's groups and variables.

use std::collections::BTreeMap;

use super::contract::{Groups, HostChange, LeftUndone, PlanResponse, ProgramKind};
use super::summary;
use crate::nsctl::setup::observe::inspection::Inspection;
use crate::nsctl::setup::observe::state::{HostState, Keepalived, Membership};
use crate::nsctl::setup::observe::survey::Survey;
use crate::nsctl::setup::observe::views::View;
use crate::nsctl::setup::plan::actions::Action;
use crate::nsctl::setup::plan::apply::ApplyPlan;
use crate::nsctl::setup::spec::files::{ACCESS_TOML, CLUSTER_KEY, HEARTHD_TOML};
use crate::nsctl::setup::spec::host::Host;

/// Returns the response without `run` and `holder`, so that it changes nothing until the caller has added these.
pub(crate) fn plan_response(plan: &ApplyPlan<'_>) -> PlanResponse {
    let mut changes = BTreeMap::new();
    for (inspection, state) in plan.hosts() {
        let host = inspection.host();
        // Do not even lock a learner that needs nothing, so that a fault of its own, such as a full disk, holds nobody up.
        if !host.is_learner || plan.actions.touches(host) {
            changes.insert(host.name.clone(), host_change(plan, inspection, state));
        }
    }
    let names_with = |action| -> Vec<String> {
        let hosts = plan.actions.hosts_with(action);
        hosts.map(|host| host.name.clone()).collect()
    };
    let groups = Groups {
        locked: changes.keys().cloned().collect(),
        copy: names_with(Action::Copy),
        start: [names_with(Action::Start), names_with(Action::AwaitStart)].concat(),
        repair: names_with(Action::Repair),
        disable_service: names_with(Action::DisableService),
        start_keepalived: names_with(Action::StartKeepalived),
        restart: names_with(Action::Restart),
        stop_keepalived: names_with(Action::StopKeepalived),
    };
    let lost = plan.lost_members.iter();
    let left = plan.actions.hosts_with(Action::Remove);
    PlanResponse {
        groups,
        changes,
        members_without_data: lost
            .filter_map(|lost| lost.member.peer_addr.clone())
            .collect(),
        removed_members: left.map(Host::peer_addr).collect(),
        behind_warning: plan.survey.behind_warning.clone(),
        keeps_replaced: plan.replaces_unknown(),
        run: None,
        holder: None,
        lines: summary::lines(plan),
    }
}

/// Returns what the plan leaves undone.
pub(crate) fn left_undone(survey: &Survey<'_>) -> LeftUndone {
    let address = survey.floating_address().map(str::to_owned);
    let skipped = survey.skipped.iter();
    LeftUndone {
        taken_address: address.filter(|_| survey.is_address_taken()),
        left_out: skipped.map(|skipped| skipped.host.name.clone()).collect(),
    }
}

fn host_change(plan: &ApplyPlan<'_>, inspection: &Inspection<'_>, state: &HostState) -> HostChange {
    let host = inspection.host();
    let facts = &inspection.facts;
    let restarts = plan.actions.starts_or_restarts(host);
    let installs = facts.program_to_install().map(|program| {
        if program.is_package {
            ProgramKind::Package
        } else {
            ProgramKind::File
        }
    });
    let is_keepalived_settled = matches!(
        state.keepalived,
        Keepalived::Current | Keepalived::Unmanaged
    );
    HostChange {
        files: state.outdated_files.clone(),
        digests: final_digests(plan, inspection),
        installs,
        starts_or_restarts: restarts,
        lacks_keepalived: inspection.lacks_keepalived(),
        tests_keepalived: inspection.dir.has_keepalived && !is_keepalived_settled,
        reloads_keepalived: plan.actions.needs(host, Action::ReloadKeepalived),
        new_addr: inspection.is_joining().then(|| host.peer_addr()),
        can_roll_back: can_roll_back(inspection, state, restarts),
        drops_backup: !state.outdated_files.is_empty() && inspection.serves_with_its_files(),
        gate: gate_options(plan, inspection, state),
    }
}

/// Returns the digests of the files that the host has after the run.
fn final_digests(plan: &ApplyPlan<'_>, inspection: &Inspection<'_>) -> Vec<String> {
    let mut digests: Vec<String> = inspection.expected.digests.values().cloned().collect();
    if plan.actions.gives_keepalived_conf(inspection.host()) {
        digests.extend(inspection.expected.keepalived_digest());
    } else {
        digests.extend(inspection.facts.keepalived.digest.clone());
    }
    digests
}

/// Returns true if the host has earlier files with which its node has worked, and the change could break that node.
fn can_roll_back(inspection: &Inspection<'_>, state: &HostState, restarts: bool) -> bool {
    let facts = &inspection.facts;
    if inspection.is_joining() {
        return false;
    }
    // An interrupted run has left its backup on the host.
    if facts.was_interrupted {
        return true;
    }
    // The package's example `hearthd.toml` is nothing to return to, unless a server runs with it.
    let has_used_settings = facts.files.contains_key(HEARTHD_TOML)
        && (inspection.is_installed() || facts.service.has_process());
    let could_break = !state.outdated_files.is_empty() || restarts && facts.service.is_active;
    has_used_settings && could_break
}

/// Returns the options of `cluster wait` after the host's change, or `None` if that gate could not tell anything.
fn gate_options(
    plan: &ApplyPlan<'_>,
    inspection: &Inspection<'_>,
    state: &HostState,
) -> Option<Vec<String>> {
    let host = inspection.host();
    let view = plan.survey.views.best();
    // A node that does not serve before a mere copy will not serve after it either, so the gate would blame the copy.
    let serves = state.membership >= Membership::Redundant && view.is_some_and(View::has_majority);
    if plan.actions.needs(host, Action::Copy) && !serves && !inspection.is_joining() {
        return None;
    }

    let could_fail = view.map_or(0, View::confirmed_spare_voters);
    let mut options = vec![format!("--could-fail={could_fail}")];
    // Without a restart, the node's connections stay open, and only a new probe tests a new certificate or CA.
    let is_for_tls =
        |name: &String| ![HEARTHD_TOML, ACCESS_TOML, CLUSTER_KEY].contains(&name.as_str());
    if !plan.actions.starts_or_restarts(host) && state.outdated_files.iter().any(is_for_tls) {
        options.push("--reprobe".to_owned());
    }
    if inspection.is_joining() {
        options.push("--joins".to_owned());
    }
    // If the gate fails, a failed connection is the likely cause: first one to this host, otherwise one to any other.
    let mut candidates = [inspection].into_iter().chain(&plan.survey.inspections);
    if let Some(unreachable) = candidates.find_map(|other| plan.survey.unreachable(other)) {
        options.push(format!("--suspect={}", unreachable.text));
    }
    Some(options)
}
