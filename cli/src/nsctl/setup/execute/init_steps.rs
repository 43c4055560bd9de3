//! The output of `cluster init`: what was written, and the commands that remain to be run.

use std::path::Path;
use std::time::SystemTime;

use hearth_cli::Address;
use serde_json::{Value as Json, json};

use crate::nsctl::certificates::date;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::platform::{check_apply, set_variables};
use crate::nsctl::setup::execute::host_commands::{
    Target, WITHOUT_PACKAGE, cluster_command, nsctl, offer_apply, path_word, word,
};
use crate::nsctl::setup::render::contents::CA;
use crate::nsctl::setup::spec::cluster_file::{NSCTL, PACKAGE_DATA_DIR, Plan, Reads, SETTINGS};
use crate::nsctl::setup::spec::host::{ADMIN, BROADCAST_PORT, CLIENT_PORT, Node};

/// The output about some new nodes, while it is put together.
pub(crate) struct Steps<'a> {
    out: &'a Path,
    plan: &'a Plan,
    targets: &'a [Target],
    valid_until: String,
    lines: Vec<String>,
    step_count: usize,
}

impl<'a> Steps<'a> {
    pub(crate) fn new(
        out: &'a Path,
        plan: &'a Plan,
        targets: &'a [Target],
        valid_until: SystemTime,
    ) -> Self {
        let mut steps = Self {
            out,
            plan,
            targets,
            valid_until: date(valid_until),
            lines: Vec::new(),
            step_count: 0,
        };
        for node in steps.nodes() {
            let (dir, page) = (out.join(&node.name), steps.page(node));
            let (dir, clients, peers) = (dir.display(), node.address(), node.peer_addr());
            steps.say(format!(
                "Wrote {dir}: clients at {clients}, peers at {peers}, web page at {page}"
            ));
        }
        steps
    }

    pub(crate) fn of_new_cluster(mut self) -> Outcome {
        let admin = self.out.join(ADMIN);
        self.say(format!(
            "Wrote {}: keep it, and keep it secret. It has the cluster key and the key of the CA.",
            admin.display()
        ));
        self.say(format!("The certificates expire on {}.", self.valid_until));
        let count = self.targets.len();
        let tolerated = count.saturating_sub(1) / 2;
        self.say(match count {
            1 => "A single node tolerates no failure. --add HOST adds nodes later.".to_owned(),
            2 => "2 nodes tolerate no failure: both must run. Use 3 nodes to tolerate one.".to_owned(),
            _ if count.is_multiple_of(2) => format!(
                "{tolerated} of the {count} nodes may fail, no more than with {}. Use an odd number.",
                count - 1
            ),
            _ => format!("{tolerated} of the {count} nodes may fail."),
        });
        if count > 1 && self.nodes().any(Node::has_neighbours) {
            self.say("Nodes on one machine fail together.");
        }
        self.reads();
        self.health_checks();
        self.copy_and_start();
        self.start_keepalived();
        self.step("Check the cluster. It forms when all nodes have started:");
        self.command(cluster_command("verify", self.out));
        self.clients();
        self.failover();
        if !self.nodes().any(Node::has_neighbours) && check_apply(std::env::consts::OS).is_ok() {
            let apply = cluster_command("apply", self.out);
            self.paragraph(format!("Next, run `{apply}`, which makes all steps."));
        }
        self.outcome(Some(tolerated))
    }

    /// `is_replacement` is true if an earlier node had the address of this one.
    pub(crate) fn of_added_node(mut self, is_replacement: bool) -> Outcome {
        let node = &self.targets[0].node;
        self.say(format!("The certificate expires on {}.", self.valid_until));
        if is_replacement {
            self.step("Remove the earlier node at this address, if it is still a member:");
            self.nsctl(&format!("cluster remove {}", word(node.peer_addr())));
            let storage = Path::new(&node.name).join(self.plan.storage(node));
            let (host, storage) = (&node.host, storage.display());
            if !node.serves_itself_only {
                self.say(format!(
                    "   If {host} still has that node's data in {storage}, move it away."
                ));
            }
        } else if !node.is_learner {
            self.step("If a node is dead, remove it. The new node gets no vote while a voter is unreachable:");
            self.nsctl("cluster remove HOST");
        }
        self.copy_and_start();
        self.start_keepalived();
        self.step(&format!(
            "Add \"{}\" to the endpoints and hosts in {}, and follow any steps that this prints:",
            Address::tcp(&node.host, node.port),
            self.out.join(ADMIN).display()
        ));
        self.command(cluster_command("update", self.out));
        self.step("Check that it has joined:");
        self.command(cluster_command("verify", self.out));
        if node.serves_itself_only {
            self.paragraph(format!(
                "Programs on {} use this node as long as PYRO_NS_HOST is not set there.",
                node.host
            ));
        } else if node.is_learner && self.plan.floating_address.is_none() {
            self.paragraph(format!(
                "Programs on other machines may find this learner by broadcast, and then depend on {}. --local prevents that.",
                node.host
            ));
        }
        self.outcome(None)
    }

    /// Says what happens to lookups without a majority.
    fn reads(&mut self) {
        let reads = self.plan.reads.unwrap_or_default();
        let meaning = match reads {
            Reads::Linearizable => {
                "Lookups are always current, and fail without a majority; with available, they go on from the node's own copy."
            }
            Reads::Available => {
                "Without a majority, lookups go on from the node's own copy, which may be old."
            }
            Reads::Stale => {
                "Lookups need no majority: they always come from the node's own copy, which may be old."
            }
        };
        self.say(format!("Reads: {reads} (--reads). {meaning}"));
    }

    /// Says what health checks do to daemons.
    fn health_checks(&mut self) {
        let check = self.plan.check();
        self.say(format!(
            "Health checks: {check} (--health-check). They hide the names of dead daemons from tag queries."
        ));
        self.say("  tcp connects to each daemon. That ends a daemon with TLS that runs its own event loop.");
        self.say("  pyro runs each daemon's validateHandshake and clientDisconnect, and also hides a busy one.");
    }

    fn copy_and_start(&mut self) {
        let (targets, out) = (self.targets, self.out);
        if self.nodes().all(Node::is_local) {
            self.step("Start each node, in a terminal of its own:");
            return targets.iter().for_each(|it| self.command(it.hearthd(out)));
        }
        if !self.nodes().any(Node::has_neighbours) {
            self.lines.extend(offer_apply(out));
        }
        self.step("Copy each directory to its host:");
        targets.iter().for_each(|it| self.command(it.copy_new(out)));
        self.say("   If a copy loses the file modes, as from a zip file, run chmod -R go= on it.");
        if targets.iter().all(|it| it.fits_package) {
            self.step("With the Debian package, install the files, and start each node:");
            for target in targets {
                self.command(target.install());
                self.command(target.start_service());
            }
            return self.say(format!("   {WITHOUT_PACKAGE}"));
        }
        self.step("Start each node on its host:");
        targets.iter().for_each(|it| self.command(it.hearthd(out)));
        if !self.nodes().any(Node::has_neighbours) {
            self.say(format!(
                "   For the service of the Debian package, write the directories with --data-dir {PACKAGE_DATA_DIR}."
            ));
        }
    }

    fn start_keepalived(&mut self) {
        let Some((address, interface)) =
            self.nodes().next().and_then(|it| self.plan.floating_of(it))
        else {
            return;
        };
        self.step(&format!(
            "Install keepalived on each host (sudo apt install keepalived), and let it move {address} on {interface}:"
        ));
        for command in self.targets.iter().map(Target::start_keepalived) {
            self.command(command);
        }
        self.say("   If a host uses keepalived already, merge the two files. Firewalls must pass VRRP (IP protocol 112).");
    }

    /// Says how unchanged programs outlive a node.
    fn failover(&mut self) {
        if self.nodes().any(Node::is_local) {
            return;
        }
        self.say("");
        match self.plan.floating_address {
            Some(address) => {
                self.say(format!(
                    "Programs that find the cluster by broadcast, or that name {address}, outlive any one node."
                ));
                self.say("Calls can fail while the address moves. Where no lookup may fail, run one of these on its machine:");
            }
            None => {
                self.say("An unchanged program stays with the node that it first found, and fails while that node is away.");
                self.say("If the nodes share a subnet, give them a floating address, which needs nothing on the clients' machines:");
                self.say("  use --floating-address IP, or set floating-address in cluster.toml and run `nsctl cluster apply`.");
                self.say("In a cloud, across subnets, or where no lookup may fail, run one of these on each client machine:");
            }
        }
        let endpoints: Vec<String> = self.nodes().map(Node::address).collect();
        self.say("  the proxy, which needs no key:");
        self.command(format!("hearth-ns proxy {}", word(endpoints.join(","))));
        self.say("  or a learner, which holds the cluster key, and also hides failures from TLS clients:");
        self.command(format!(
            "nsctl cluster init --add HOST --learner --local --out {}",
            path_word(self.out)
        ));
    }

    /// Says how Pyro clients reach the cluster.
    fn clients(&mut self) {
        let Some(first) = self.nodes().next() else {
            return;
        };
        let answers = |node: &Node| !node.is_local() && !node.host.contains(':');
        let is_default = |node: &Node| node.host == "localhost" && node.port == CLIENT_PORT;
        self.say("");
        if self.nodes().any(answers) {
            self.say(format!(
                "Pyro clients in the same subnet find the cluster by broadcast (UDP port {BROADCAST_PORT})."
            ));
        } else if self.nodes().any(is_default) {
            self.say("Pyro clients on this machine find the cluster at localhost.");
        } else {
            self.say("Pyro clients cannot find these addresses by broadcast. They need:");
            let floating = self.plan.floating_address.map(|it| it.to_string());
            self.command(set_variables(&[
                ("PYRO_NS_HOST", floating.as_ref().unwrap_or(&first.host)),
                ("PYRO_NS_PORT", &first.port.to_string()),
            ]));
        }
        if self.plan.requires_tls() {
            let admin = self.out.join(ADMIN);
            self.say(format!(
                "For TLS they need a copy of {}, and:",
                admin.join(CA).display()
            ));
            self.command(set_variables(&[
                ("PYRO_SSL", "1"),
                ("PYRO_SSL_CACERTS", CA),
            ]));
            self.say("A client that serves objects also needs a certificate for its own host:");
            self.command(format!("nsctl certs node HOST --dir {}", path_word(&admin)));
            self.command(set_variables(&[
                ("PYRO_SSL_SERVERCERT", "HOST.pem"),
                ("PYRO_SSL_SERVERKEY", "HOST-key.pem"),
            ]));
        }
    }

    fn outcome(self, tolerated_failures: Option<usize>) -> Outcome {
        let node = |node: &Node| {
            let dir = self.out.join(&node.name);
            json!({
                "host": node.host,
                "directory": dir.to_string_lossy(),
                "config": dir.join(SETTINGS).to_string_lossy(),
                "address": node.address(),
                "peer_addr": node.peer_addr(),
                "page": self.page(node),
                "learner": node.is_learner,
            })
        };
        let json = json!({
            "nodes": self.nodes().map(node).collect::<Json>(),
            "admin_config": self.out.join(ADMIN).join(NSCTL).to_string_lossy(),
            "client_tls": self.plan.requires_tls(),
            "valid_until": self.valid_until,
            "floating_address": self.plan.floating_address,
            "tolerated_failures": tolerated_failures,
        });
        Outcome::report(self.lines, json)
    }

    fn nodes(&self) -> impl Iterator<Item = &'a Node> + use<'a> {
        self.targets.iter().map(|it| &it.node)
    }

    fn page(&self, node: &Node) -> String {
        let secure = if self.plan.requires_tls() { "s" } else { "" };
        let address = Address::tcp(node.client_host(), node.http_port);
        format!("http{secure}://{address}/")
    }

    fn paragraph(&mut self, line: String) {
        self.lines.extend([String::new(), line]);
    }

    fn say(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
    }

    fn step(&mut self, text: &str) {
        self.step_count += 1;
        self.paragraph(format!("{}. {text}", self.step_count));
    }

    fn command(&mut self, command: impl AsRef<str>) {
        self.say(format!("     {}", command.as_ref()));
    }

    fn nsctl(&mut self, words: &str) {
        self.command(nsctl(self.out, words));
    }
}
