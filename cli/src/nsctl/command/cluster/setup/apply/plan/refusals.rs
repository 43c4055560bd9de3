//! The reasons for changing no host that need a look at the whole cluster. `checks.rs` has those of one host alone.

use super::super::super::rollout::Applied;
use super::super::super::target::cluster_command;
use super::super::super::update::Draft;
use super::super::facts::{Facts, Wanted};
use super::{Seen, Work};
use crate::nsctl::floating;

impl Work<'_> {
    /// Returns true if a machine that is no member answers at the floating address. A cluster that has one then keeps it.
    pub(super) fn is_address_taken(&mut self, seen: &[Seen<'_>]) -> bool {
        let Some(address) = seen.iter().find_map(|it| it.0.floating_address()) else {
            return false;
        };
        let members = self
            .views
            .all
            .iter()
            .flat_map(|it| floating::members(&it.status));
        let held = Vec::from_iter(
            members
                .filter(|(_, it)| it.held)
                .map(|(_, it)| it.address.to_string()),
        );
        let is_held = held.iter().any(|it| it == address) || seen.iter().any(|it| it.1.has_address);
        let is_taken = !is_held && seen.iter().any(|it| it.1.address_answers);
        if let Some(old) = held.first().filter(|_| is_taken) {
            self.refusals.push(format!(
                "another machine answers at {address}, so the cluster cannot move there from {old}. Take the address from that \
                 machine, or choose another"
            ));
        }
        is_taken
    }

    /// Finds a founder without data that would form a new cluster beside the one that the other nodes have.
    pub(super) fn second_founding(&self, wanted: &Wanted, seen: &[Seen<'_>]) -> Option<String> {
        let founders = wanted.founders();
        let is_founder = |it: &&Seen<'_>| founders.contains(&it.0.target.node.peer_addr().as_str());
        let with_data = || seen.iter().filter(|it| it.1.has_data);
        let are_all_empty = !founders.is_empty()
            && seen
                .iter()
                .filter(is_founder)
                .filter(|it| !it.1.has_data)
                .count()
                == founders.len();
        (are_all_empty && (self.view().is_some() || with_data().next().is_some())).then(|| {
            format!(
                "it has no data, and would form a second cluster beside that of the other nodes. If its disk is only not mounted, mount \
                 it. If the data is lost, start the other voters, and run `{} --rejoin`. If the cluster has never served, empty the \
                 others' data directories",
                cluster_command("apply", self.out)
            )
        })
    }

    /// Finds a host that runs another node of this cluster, as after a mistake in DNS or a new name in the plan.
    pub(super) fn other_node(
        &self,
        draft: &Draft,
        wanted: &Wanted,
        facts: &Facts,
    ) -> Option<String> {
        let addr = facts
            .peer_addr
            .as_deref()
            .filter(|_| facts.service.pid > 0 && wanted.is_installed(facts))?;
        let mut nodes = draft
            .rollout
            .hosts
            .iter()
            .map(|it| &it.target.node)
            .chain(&draft.rollout.removed);
        let other = nodes.find(|it| it.host.eq_ignore_ascii_case(hearth_net::host_of(addr)))?;
        (other.name != wanted.target.node.name).then(|| {
            format!(
                "it runs the node {addr}. If only the host's name has changed, stop that node first"
            )
        })
    }

    /// Finds a member whose host has lost its data. It can only return as a new member.
    pub(super) fn lost_data(&mut self, wanted: &Wanted, facts: &Facts) -> Option<String> {
        let is_empty = wanted.data_dir().is_some() && !facts.has_data;
        let member = self
            .member(&wanted.target.node)
            .filter(|it| is_empty && !it.reachable)?;
        let addr = member.peer_addr.clone()?;
        if self.choices.extras.rejoin && self.choices.may_remove.contains(&addr) {
            self.lines.push(format!(
                "{}: has lost its data; the member is removed, and joins anew",
                wanted.target.node.name
            ));
            self.lost.push(addr);
            return None;
        }
        Some(format!(
            "it is node {} of the cluster, and has no data. If its disk is only not mounted, mount it. If the data is lost, run `{} --rejoin`",
            member.id,
            cluster_command("apply", self.out)
        ))
    }

    /// Refuses what cannot end well while no voter answers.
    pub(super) fn check_silence(&mut self, voters: &[&Seen<'_>]) {
        let starts_voter = self
            .rollout
            .targets(Applied::Start)
            .any(|it| !it.node.is_learner);
        if self.rollout.targets(Applied::Restart).next().is_some() && !starts_voter {
            self.refusals.push(format!(
                "no voter answers the administrator, so nothing tells whether a node may be restarted: {}. Let this machine reach \
                 the voters' ports for clients, or stop all nodes first",
                self.views.errors.join("; ")
            ));
        }
        if self.rollout.targets(Applied::Reload).next().is_some() {
            self.lines.push("warning: no voter answers the administrator, so nothing checks the nodes after a copy".to_owned());
        }
        let only_joins = |(wanted, facts, _): &&(Wanted, Facts, _)| {
            !facts.has_data && wanted.settings.get("join").is_some()
        };
        if !voters.is_empty() && voters.iter().all(only_joins) {
            self.refusals.push(format!(
                "these voters have no data, and no cluster answers that they could join: {}. If the cluster has never run and its \
                 founders have changed, run `nsctl cluster init` again, into a new directory. Otherwise see docs/guides/lost-nodes.md",
                self.views.errors.join("; ")
            ));
        }
    }
}
