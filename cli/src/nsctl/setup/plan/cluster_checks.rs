//! The checks before any change that need to know the whole cluster. `host_checks.rs` has those that need only one host.

use super::actions::{Action, Actions};
use super::host_checks;
use crate::nsctl::failure::UPGRADE_HINT;
use crate::nsctl::setup::observe::comparison::has_external_hmac_key;
use crate::nsctl::setup::observe::founder::withholds_votes;
use crate::nsctl::setup::observe::inspection::Inspection;
use crate::nsctl::setup::observe::survey::{
    AddressUse, SkipReason, Skipped, Survey, cluster_exists,
};
use crate::nsctl::setup::render::host_dir::HostDir;
use crate::nsctl::setup::render::update::RenderedCluster;
use crate::nsctl::setup::shell::cluster_command;
use crate::nsctl::setup::spec::files::CLUSTER_TOML;

/// The result of the checks. Each text has the cause and the next step.
#[derive(Default)]
pub(super) struct Findings {
    /// The reasons for changing no host.
    pub(super) refusals: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Runs all checks. `rejoin` is true if `--rejoin` was given.
pub(super) fn check(
    rendered: &RenderedCluster,
    survey: &Survey<'_>,
    actions: &Actions,
    rejoin: bool,
) -> Findings {
    let mut findings = Findings::default();
    if let Some(cause) = &survey.views.too_old {
        // A voter that was restarted with this release could not rejoin.
        findings.refusals.push(format!("{cause}; {UPGRADE_HINT}"));
        return findings;
    }
    findings.check_skipped_hosts(survey);
    findings.check_floating_address(survey);
    findings.check_leaving_founder(survey);
    for inspection in &survey.inspections {
        if let Some(text) = first_obstacle(rendered, survey, inspection, rejoin) {
            let name = &inspection.host().name;
            findings.refusals.push(format!("{name}: {text}"));
        }
        findings.check_connections(survey, inspection);
    }
    if survey.views.all.is_empty() && findings.refusals.is_empty() {
        findings.check_without_voters(survey, actions);
    }
    findings
}

impl Findings {
    fn check_skipped_hosts(&mut self, survey: &Survey<'_>) {
        for Skipped { host, reason } in &survey.skipped {
            let name = &host.name;
            match reason {
                SkipReason::Limit => {}
                // Learners are often workstations, so one that is switched off must not hold up the others.
                SkipReason::SwitchedOff(_) if host.is_learner => {}
                SkipReason::SwitchedOff(error) => self.refusals.push(format!(
                    "{name}: {error}. If it is lost, replace it in {CLUSTER_TOML}. To change only the other hosts, add -- --limit '!{name}'"
                )),
                SkipReason::Failed(error) => self.refusals.push(format!("{name}: {error}")),
            }
        }
    }

    /// Refuses to remove a sole founder whose successors cannot get their votes.
    fn check_leaving_founder(&mut self, survey: &Survey<'_>) {
        let Some(view) = survey.views.best() else {
            return;
        };
        for left in &survey.leaving {
            if left
                .member
                .is_some_and(|member| withholds_votes(&view.status, member))
            {
                self.refusals.push(format!(
                    "{}: no other node gets a vote until this founder has been restarted. Keep it in {CLUSTER_TOML} for one run \
                     beside the new voters, and take it out afterwards",
                    left.host.name
                ));
            }
        }
    }

    fn check_floating_address(&mut self, survey: &Survey<'_>) {
        let address = survey.floating_address().unwrap_or_default();
        match &survey.address_use {
            AddressUse::Available => {}
            // Refuse, because the nodes would give up an address that works for one that they cannot get.
            AddressUse::Taken { current: Some(old) } => self.refusals.push(format!(
                "another machine answers at {address}, so the cluster cannot move there from {old}. Take the address from that \
                 machine, or choose another"
            )),
            // Only warn, because this is how a new cluster prepares to take over the address of an old server.
            AddressUse::Taken { current: None } => self.warnings.push(
                "another machine answers at the floating address, so keepalived is not started. Take the address from that \
                 machine, and run the command again"
                    .to_owned(),
            ),
            AddressUse::Unknown => self.warnings.push(format!(
                "the router answers ARP for {address}, so nothing tells whether that address is free"
            )),
        }
    }

    fn check_connections(&mut self, survey: &Survey<'_>, inspection: &Inspection<'_>) {
        let Some(unreachable) = survey.unreachable(inspection) else {
            return;
        };
        // Between existing nodes, only warn: the cluster may need this very change to repair its network.
        if unreachable.blocks_new_node {
            self.refusals.push(unreachable.text);
        } else {
            self.warnings.push(unreachable.text);
        }
    }

    /// Refuses what cannot succeed while no voter answers the administrator.
    fn check_without_voters(&mut self, survey: &Survey<'_>, actions: &Actions) {
        let errors = survey.views.error_text();
        let has_voters = survey.voters().next().is_some();
        let all_would_join = survey
            .voters()
            .all(|voter| voter.is_joining() && voter.is_blank());
        // A founder, or a voter with data, may bring the cluster back when it starts. The gates then have somebody to ask.
        let starts_voter = survey.voters().any(|voter| {
            let is_running = voter.facts.service.is_active && voter.is_installed();
            !is_running && !voter.is_joining()
        });
        let needs_gates =
            actions.has(Action::Restart) || survey.inspections.iter().any(Inspection::is_joining);

        if has_voters && all_would_join {
            self.refusals.push(format!(
                "these voters have no data, and no cluster answers that they could join: {errors}. If the cluster has never run and its \
                 founders have changed, run `nsctl cluster init` again, into a new directory. Otherwise see docs/guides/lost-nodes.md"
            ));
        } else if needs_gates && !starts_voter {
            self.refusals.push(format!(
                "no voter answers the administrator, so nothing tells whether a node may be restarted or has joined: {errors}. Let \
                 this machine reach the voters' ports for clients, with their HMAC key if they have one; or stop all nodes first"
            ));
        }
        if actions.has(Action::Copy) {
            let text =
                "no voter answers the administrator, so nothing checks the nodes after a copy";
            self.warnings.push(text.to_owned());
        }
    }
}

/// Returns the first reason why a host must not be changed. The later ones may only follow from it.
fn first_obstacle(
    rendered: &RenderedCluster,
    survey: &Survey<'_>,
    inspection: &Inspection<'_>,
    rejoin: bool,
) -> Option<String> {
    let apply = cluster_command("apply", &rendered.root);
    listed_twice(survey, inspection)
        .or_else(|| host_checks::first_obstacle(&rendered.root, inspection))
        .or_else(|| runs_another_node(rendered, inspection))
        .or_else(|| lost_data(inspection, rejoin, &apply))
        .or_else(|| would_form_second_cluster(survey, inspection, &apply))
        .or_else(|| lacks_hmac_key(rendered, survey, inspection))
}

/// Finds an earlier host in `cluster.toml` whose name leads to the same machine.
fn listed_twice(survey: &Survey<'_>, inspection: &Inspection<'_>) -> Option<String> {
    let mut all = survey.inspections.iter();
    let first = all.find(|other| other.facts.machine == inspection.facts.machine)?;
    let first_name = &first.host().name;
    let is_duplicate = *first_name != inspection.host().name;
    is_duplicate.then(|| format!("it is the same machine as {first_name}. List each host once"))
}

/// Finds a host that runs the node of another host of this cluster, as after a mistake in DNS or a renaming in `cluster.toml`.
fn runs_another_node(rendered: &RenderedCluster, inspection: &Inspection<'_>) -> Option<String> {
    if !inspection.facts.service.has_process() || !inspection.is_installed() {
        return None;
    }
    let peer_addr = inspection.facts.peer_addr.as_ref()?;
    let hostname = hearth_net::host_of(peer_addr);
    let staying = rendered.dirs.iter().map(|dir| &dir.host);
    let mut hosts = staying.chain(&rendered.removed);
    let owner = hosts.find(|host| host.hostname.eq_ignore_ascii_case(hostname))?;
    if owner.name == inspection.host().name {
        return None;
    }
    Some(format!(
        "it runs the node {peer_addr}. If only the host's name has changed, stop that node first"
    ))
}

/// Refuses a member whose data is gone, unless `rejoin` confirms that it is lost and not just on a disk that is not mounted.
fn lost_data(inspection: &Inspection<'_>, rejoin: bool, apply: &str) -> Option<String> {
    let member = inspection.member_without_data()?;
    if rejoin {
        return None;
    }
    Some(format!(
        "it is node {} of the cluster, and has no data. If its disk is only not mounted, mount it. If the data is lost, run `{apply} --rejoin`",
        member.id
    ))
}

/// Finds a founder that would form a new cluster, because no founder has data, although other nodes have the existing one.
fn would_form_second_cluster(
    survey: &Survey<'_>,
    inspection: &Inspection<'_>,
    apply: &str,
) -> Option<String> {
    let all = || survey.inspections.iter();
    let has_no_data = |peer_addr: &String| {
        all().any(|other| other.host().peer_addr() == *peer_addr && !other.facts.has_data)
    };
    let founders = inspection.dir.settings.founders();
    let would_form = !founders.is_empty() && founders.iter().all(has_no_data);
    let exists = cluster_exists(survey.views, all().map(|other| &other.facts));
    (would_form && exists).then(|| {
        format!(
            "it has no data, and would form a second cluster beside that of the other nodes. If its disk is only not mounted, mount \
             it. If the data is lost, start the other voters, and run `{apply} --rejoin`. If the cluster has never served, empty the \
             others' data directories"
        )
    })
}

/// Finds a node that is about to serve for the first time, and would admit the clients that the others' HMAC key keeps out.
fn lacks_hmac_key(
    rendered: &RenderedCluster,
    survey: &Survey<'_>,
    inspection: &Inspection<'_>,
) -> Option<String> {
    let is_first_start = inspection.is_blank() || !inspection.facts.service.is_enabled;
    if !is_first_start || inspection.will_have_hmac_key() {
        return None;
    }
    // The nodes' reports and the directories also cover the hosts that were not inspected.
    let mut inspections = survey.inspections.iter();
    let others_have_key = inspections.any(Inspection::will_have_hmac_key)
        || survey.views.members().any(has_external_hmac_key)
        || rendered.dirs.iter().any(HostDir::has_hmac_key);
    let text = "other nodes have an HMAC key, and this one would serve clients without it. Put key = \"THE-KEY\" under \
                [settings] in cluster.toml, or first give this host the others' drop-in for hearthd.service";
    others_have_key.then(|| text.to_owned())
}
