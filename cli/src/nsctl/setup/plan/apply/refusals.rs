//! The reasons for changing no host that need a look at the whole cluster. `checks.rs` has those of one host alone.

use std::path::Path;

use crate::nsctl::floating;
use crate::nsctl::setup::execute::host_commands::cluster_command;
use crate::nsctl::setup::observe::comparison::has_outside_key;
use crate::nsctl::setup::observe::inspection::Host;
use crate::nsctl::setup::observe::views::Views;
use crate::nsctl::setup::plan::actions::Action;
use crate::nsctl::setup::plan::apply::Work;
use crate::nsctl::setup::plan::host_checks as checks;
use crate::nsctl::setup::render::update::Draft;

impl Work {
    pub(crate) fn check(
        &mut self,
        out: &Path,
        draft: &Draft,
        hosts: &[Host<'_>],
        views: &Views,
        rejoins: bool,
    ) {
        self.check_address(hosts, views);
        let has_key = hosts.iter().any(Host::has_key)
            || views.members().any(has_outside_key)
            || draft.rollout.hosts.iter().any(|it| it.target.has_hmac_key);
        let apply = cluster_command("apply", out);
        for (index, host) in hosts.iter().enumerate() {
            let is_first = host.is_empty() || !host.facts.service.is_enabled;
            let twin = (hosts[..index].iter()).find(|it| it.facts.machine == host.facts.machine);
            let obstacle = (twin.map(|it| &it.node().name))
                .map(|it| format!("it is the same machine as {it}. List each host once"))
                .or_else(|| checks::obstacle(out, &host.wanted, &host.facts))
                .or_else(|| other_node(draft, host))
                .or_else(|| self.lost_data(&apply, host, rejoins))
                .or_else(|| second_founding(&apply, host, hosts))
                .or_else(|| (has_key && is_first && !host.has_key()).then(|| NO_KEY.to_owned()));
            let line = |text| format!("{}: {text}", host.node().name);
            self.refusals.extend(obstacle.map(line));
            // A cluster that exists may need this very change to mend its network.
            match host.unreachable(hosts) {
                Some((text, true)) => self.refusals.push(text),
                other => self.rollout.warnings.extend(other.map(|it| it.0)),
            }
        }
        let is_off = |it: &Host<'_>| !it.facts.keepalived.service.is_active;
        let starts = self.rollout.turn(Action::StartKeepalived).next().is_some();
        if starts && (hosts.iter()).any(|it| it.wanted.keepalived.is_some() && is_off(it)) {
            self.rollout.warnings.push(UNTRIED_VRRP.to_owned());
        }
        if views.all.is_empty() && self.refusals.is_empty() {
            self.check_silence(hosts, &views.errors.join("; "));
        }
    }

    /// Finds a machine that is no member, and has the floating address. A cluster that has another one then keeps it.
    fn check_address(&mut self, hosts: &[Host<'_>], views: &Views) {
        let Some(address) = hosts.iter().find_map(|it| it.wanted.floating_address()) else {
            return;
        };
        let statuses = views.all.iter().map(|it| &it.status);
        let holders = statuses.flat_map(floating::members).filter(|it| it.1.held);
        let held = Vec::from_iter(holders.map(|(_, it)| it.address.to_string()));
        if held.iter().any(|it| it == address) || hosts.iter().any(|it| it.facts.has_address) {
            return;
        }
        self.rollout.is_address_taken = hosts.iter().any(|it| it.facts.address_answers);
        match (self.rollout.is_address_taken, held.first()) {
            (true, Some(old)) => self.refusals.push(format!(
                "another machine answers at {address}, so the cluster cannot move there from {old}. Take the address from that \
                 machine, or choose another"
            )),
            (true, None) => self.rollout.warnings.push("another machine answers at the floating address, so keepalived is not started. Take the address from that machine, and run the command again".to_owned()),
            _ if hosts.iter().any(|it| it.facts.router_answers) => self.rollout.warnings.push(format!(
                "the router answers ARP for {address}, so nothing tells whether that address is free"
            )),
            _ => {}
        }
    }

    /// Finds a member whose host has lost its data. It can only return as a new member.
    fn lost_data(&mut self, apply: &str, host: &Host<'_>, rejoins: bool) -> Option<String> {
        let is_empty = host.wanted.data_dir().is_some() && !host.facts.has_data;
        let member = host.member().filter(|it| is_empty && !it.reachable)?;
        if rejoins {
            let why = "has lost its data, and joins anew after its removal";
            self.ask_to_remove(host.node(), member, why);
            self.lost.extend(member.peer_addr.clone());
            return None;
        }
        Some(format!(
            "it is node {} of the cluster, and has no data. If its disk is only not mounted, mount it. If the data is lost, run `{apply} --rejoin`",
            member.id
        ))
    }

    /// Refuses what cannot end well while no voter answers.
    fn check_silence(&mut self, hosts: &[Host<'_>], errors: &str) {
        let has = |action| self.rollout.turn(action).next().is_some();
        let voters = || hosts.iter().filter(|it| !it.node().is_learner);
        let runs = |it: &Host<'_>| it.facts.service.is_active && it.is_installed();
        let starts_voter = voters().any(|it| !it.is_new() && !runs(it));
        if voters().next().is_some() && voters().all(|it| it.is_new() && it.is_empty()) {
            self.refusals.push(format!(
                "these voters have no data, and no cluster answers that they could join: {errors}. If the cluster has never run and its \
                 founders have changed, run `nsctl cluster init` again, into a new directory. Otherwise see docs/guides/lost-nodes.md"
            ));
        } else if !starts_voter && (has(Action::Restart) || hosts.iter().any(Host::is_new)) {
            self.refusals.push(format!(
                "no voter answers the administrator, so nothing tells whether a node may be restarted or has joined: {errors}. Let \
                 this machine reach the voters' ports for clients, with their HMAC key if they have one; or stop all nodes first"
            ));
        }
        if has(Action::Copy) {
            let text =
                "no voter answers the administrator, so nothing checks the nodes after a copy";
            self.rollout.warnings.push(text.to_owned());
        }
    }
}

const UNTRIED_VRRP: &str = "only keepalived can try VRRP (IP protocol 112). Unless the firewalls pass it, each voter takes the floating address";

const NO_KEY: &str = "other nodes have an HMAC key, and this one would serve clients without it. Put key = \"THE-KEY\" under \
                      [settings] in cluster.toml, or first give this host the others' drop-in for hearthd.service";

/// Finds a founder without data that would form a new cluster beside the one that the other nodes have.
fn second_founding(apply: &str, host: &Host<'_>, hosts: &[Host<'_>]) -> Option<String> {
    let founders = host.wanted.settings.founders();
    let is_empty = |addr: &String| {
        (hosts.iter()).any(|it| it.node().peer_addr() == *addr && !it.facts.has_data)
    };
    let exists = !host.views.all.is_empty() || hosts.iter().any(|it| it.facts.has_data);
    (exists && !founders.is_empty() && founders.iter().all(is_empty)).then(|| {
        format!(
            "it has no data, and would form a second cluster beside that of the other nodes. If its disk is only not mounted, mount \
             it. If the data is lost, start the other voters, and run `{apply} --rejoin`. If the cluster has never served, empty the \
             others' data directories"
        )
    })
}

/// Finds a host that runs another node of this cluster, as after a mistake in DNS or a new name in the plan.
fn other_node(draft: &Draft, host: &Host<'_>) -> Option<String> {
    let (addr, mut nodes) = (host.facts.peer_addr.as_ref()?, draft.rollout.nodes());
    let other = nodes.find(|it| it.host.eq_ignore_ascii_case(hearth_net::host_of(addr)))?;
    let text = format!(
        "it runs the node {addr}. If only the host's name has changed, stop that node first"
    );
    let runs = host.facts.service.pid > 0 && host.is_installed();
    (runs && other.name != host.node().name).then_some(text)
}
