//! Puts together what `cluster apply` knows about the whole cluster: the inspections of all hosts, and the voters' views.

use std::collections::BTreeMap;

use hearth_cli::MemberStatus;

use super::facts::HostFacts;
use super::inspection::{Inspection, membership, off_or_misconfigured};
use super::record::{Record, last_run};
use super::state::{HostState, Process};
use super::task_results::TaskResults;
use super::views::{View, Views};
use crate::nsctl::failure::Failure;
use crate::nsctl::setup::render::expected_files::ExpectedFiles;
use crate::nsctl::setup::render::update::RenderedCluster;
use crate::nsctl::setup::spec::host::Host;

/// All observations of one run.
pub(crate) struct Survey<'a> {
    pub(crate) views: &'a Views,
    /// The hosts that stay in the cluster, and that Ansible has inspected.
    pub(crate) inspections: Vec<Inspection<'a>>,
    /// The hosts that stay, and that it has not inspected.
    pub(crate) skipped: Vec<Skipped<'a>>,
    /// The hosts that were taken out of `cluster.toml`. They count only while a voter answers, and `--limit` includes them.
    pub(crate) leaving: Vec<Leaving<'a>>,
    /// The states of the inspected hosts, and then those of the leaving ones.
    pub(crate) states: Vec<HostState>,
    pub(crate) address_use: AddressUse,
    /// The sentence that says that this copy of the cluster's directory is behind the hosts, if it is.
    pub(crate) behind_warning: Option<String>,
}

/// Why a host was not inspected.
pub(crate) struct Skipped<'a> {
    pub(crate) host: &'a Host,
    pub(crate) reason: SkipReason,
}

pub(crate) enum SkipReason {
    /// Ansible's `--limit` leaves it out.
    Limit,
    /// ssh gets no answer, with this error.
    SwitchedOff(String),
    /// Ansible has failed in another way, with this error.
    Failed(String),
}

/// What is left of a host that was taken out of `cluster.toml`.
pub(crate) struct Leaving<'a> {
    pub(crate) host: &'a Host,
    /// Its node, if that is still a member.
    pub(crate) member: Option<&'a MemberStatus>,
    /// True if Ansible has reached the machine and found that node there, so that the playbook can stop its services.
    pub(crate) can_stop_services: bool,
}

/// Who has the floating address that the cluster is to use.
pub(crate) enum AddressUse {
    /// A member or nobody has it, or the cluster has no floating address.
    Available,
    /// A machine outside the cluster has it. `current` is the floating address that the cluster holds instead, if any.
    Taken { current: Option<String> },
    /// The router answers ARP for it, so it is unknown whether a machine has it.
    Unknown,
}

/// A host that the administrator's machine, or another host, cannot connect to.
pub(crate) struct Unreachable {
    pub(crate) text: String,
    /// True if a node that starts from nothing would need one of those connections.
    pub(crate) blocks_new_node: bool,
}

impl<'a> Survey<'a> {
    /// `results` has no entry for a host that `--limit` leaves out. `has_program` is true if `--program` was given.
    pub(crate) fn new(
        rendered: &'a RenderedCluster,
        results: &BTreeMap<String, TaskResults>,
        views: &'a Views,
        record: &Record,
        has_program: bool,
    ) -> Result<Self, Failure> {
        let mut survey = Self {
            views,
            inspections: Vec::new(),
            skipped: Vec::new(),
            leaving: Vec::new(),
            states: Vec::new(),
            address_use: AddressUse::Available,
            behind_warning: None,
        };
        for dir in &rendered.dirs {
            let host = &dir.host;
            let Some(results) = results.get(&host.name) else {
                survey.skip(host, SkipReason::Limit);
                continue;
            };
            match results.facts() {
                Ok(facts) => {
                    let inspection = Inspection {
                        dir,
                        expected: ExpectedFiles::of(rendered, dir)?,
                        facts,
                        views,
                    };
                    survey.states.push(inspection.state(has_program));
                    survey.inspections.push(inspection);
                }
                Err(error) if results.seems_switched_off() => {
                    survey.skip(host, SkipReason::SwitchedOff(error));
                }
                Err(error) => survey.skip(host, SkipReason::Failed(error)),
            }
        }
        for host in &rendered.removed {
            if let Some(view) = views.best()
                && let Some(results) = results.get(&host.name)
            {
                survey.add_leaving(host, results, view);
            }
        }
        survey.address_use = survey.find_address_use();
        survey.behind_warning = record.behind_warning(survey.last_runs());
        Ok(survey)
    }

    /// Returns the floating address that the inspected hosts are to have.
    pub(crate) fn floating_address(&self) -> Option<&str> {
        let mut dirs = self.inspections.iter().map(|inspection| inspection.dir);
        dirs.find_map(|dir| dir.floating_address())
    }

    pub(crate) const fn is_address_taken(&self) -> bool {
        matches!(self.address_use, AddressUse::Taken { .. })
    }

    /// Returns the inspections of the voters.
    pub(crate) fn voters(&self) -> impl Iterator<Item = &Inspection<'a>> {
        let inspections = self.inspections.iter();
        inspections.filter(|inspection| !inspection.host().is_learner)
    }

    /// Reports the machines that cannot connect to the host of `target`, if there are any.
    pub(crate) fn unreachable(&self, target: &Inspection<'_>) -> Option<Unreachable> {
        // A new node needs the voters and the other new nodes, but no learner that is a member already.
        let depends_on = |one: &Inspection<'_>, other: &Inspection<'_>| {
            one.is_blank() && (other.is_blank() || !other.host().is_learner)
        };
        let host = target.host();
        let mut failures = Vec::new();
        let mut blocks_new_node = false;
        if let Some(error) = &target.facts.connect_error_of_admin {
            failures.push(format!("this machine at {}: {error}", host.client_addr()));
            blocks_new_node |= target.is_blank();
        }
        for source in &self.inspections {
            if let Some(error) = source.facts.connect_errors.get(&host.name) {
                let name = &source.host().name;
                failures.push(format!("{name} at {}: {error}", host.peer_addr()));
                blocks_new_node |= depends_on(target, source) || depends_on(source, target);
            }
        }
        if failures.is_empty() {
            return None;
        }
        let text = format!(
            "{} cannot be reached from {}. {}",
            host.name,
            failures.join("; nor from "),
            host.firewall_hint()
        );
        Some(Unreachable {
            text,
            blocks_new_node,
        })
    }

    fn skip(&mut self, host: &'a Host, reason: SkipReason) {
        self.skipped.push(Skipped { host, reason });
    }

    /// Adds a host that was taken out of `cluster.toml`. Such a host is often dead, so a failed inspection is no error.
    fn add_leaving(&mut self, host: &'a Host, results: &TaskResults, view: &'a View) {
        // Touch the machine only if it has this very node. Its name may lead to another machine by now, or to a renamed host.
        let own_facts = results.facts().ok().filter(|facts| {
            let staying = || self.inspections.iter();
            facts.peer_addr == Some(host.peer_addr())
                && staying().any(|other| other.is_of_this_cluster(facts))
                && !staying().any(|other| other.facts.machine == facts.machine)
        });
        let can_stop_services = own_facts.is_some();
        let facts = own_facts.unwrap_or_default();
        let member = view.members_at(&host.peer_addr()).next();

        let mut state = HostState::removed(host);
        if !facts.service.is_enabled && !facts.service.has_process() {
            state.process = Process::NotRunning;
        }
        state.keepalived = off_or_misconfigured(&facts.keepalived);
        state.membership = membership(view, member);
        self.states.push(state);
        self.leaving.push(Leaving {
            host,
            member,
            can_stop_services,
        });
    }

    fn find_address_use(&self) -> AddressUse {
        let Some(wanted) = self.floating_address() else {
            return AddressUse::Available;
        };
        let held: Vec<String> = self
            .views
            .all
            .iter()
            .flat_map(|view| view.status.floating_addresses())
            .filter(|floating| floating.held)
            .map(|floating| floating.address.to_string())
            .collect();
        let all_facts = || self.inspections.iter().map(|inspection| &inspection.facts);
        let member_has_it = held.iter().any(|address| address == wanted);
        if member_has_it || all_facts().any(|facts| facts.has_address) {
            AddressUse::Available
        } else if all_facts().any(|facts| facts.address_answers) {
            let current = held.into_iter().next();
            AddressUse::Taken { current }
        } else if all_facts().any(|facts| facts.router_answers) {
            AddressUse::Unknown
        } else {
            AddressUse::Available
        }
    }

    /// Returns the lines of the last runs of `apply`, as the hosts and the nodes report them.
    fn last_runs(&self) -> impl Iterator<Item = String> {
        // Ignore the record of a host whose keys were deleted, because nothing of that run is left to be replaced.
        let on_hosts = self
            .inspections
            .iter()
            .filter(|inspection| !inspection.facts.keys.is_empty())
            .filter_map(|inspection| inspection.facts.last_run.clone());
        on_hosts.chain(self.views.members().filter_map(last_run))
    }
}

/// Returns true if the cluster has been formed: a voter answers, or a host has data.
pub(crate) fn cluster_exists<'a>(
    views: &Views,
    mut hosts: impl Iterator<Item = &'a HostFacts>,
) -> bool {
    !views.all.is_empty() || hosts.any(|facts| facts.has_data)
}
