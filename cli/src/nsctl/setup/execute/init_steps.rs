//! The output of `cluster init`: what was written, and the commands that remain to be run.

use std::path::Path;

use hearth_cli::Address;
use serde_json::json;

use super::host_commands::{self as commands, WITHOUT_PACKAGE_NOTE};
use super::manual_steps::apply_offer;
use crate::nsctl::certificates::date;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::platform::{check_apply, set_variables};
use crate::nsctl::setup::render::host_dir::HostDir;
use crate::nsctl::setup::render::new_cluster::{NewDirs, data_dir_on_host};
use crate::nsctl::setup::shell::{cluster_command, quote, quote_path};
use crate::nsctl::setup::spec::choices::{HealthCheck, Reads};
use crate::nsctl::setup::spec::cluster_file::ClusterSpec;
use crate::nsctl::setup::spec::files::{ADMIN, CA_PEM, HEARTHD_TOML, NSCTL_TOML};
use crate::nsctl::setup::spec::host::{BROADCAST_PORT, DEFAULT_PORT, Host};
use crate::nsctl::setup::spec::service_paths::SERVICE_DATA_DIR;

/// The output about some new hosts, while it is put together.
pub(crate) struct InitSteps<'a> {
    root: &'a Path,
    spec: &'a ClusterSpec,
    dirs: &'a [HostDir],
    /// The date on which the certificates expire.
    valid_until: String,
    lines: Vec<String>,
    step_count: usize,
}

impl<'a> InitSteps<'a> {
    /// Begins with one line for each host's directory that was `written`.
    pub(crate) fn new(root: &'a Path, spec: &'a ClusterSpec, written: &'a NewDirs) -> Self {
        let mut steps = Self {
            root,
            spec,
            dirs: &written.hosts,
            valid_until: date(written.valid_until),
            lines: Vec::new(),
            step_count: 0,
        };
        for host in steps.hosts() {
            steps.say(format!(
                "Wrote {}: clients at {}, peers at {}, web page at {}",
                root.join(&host.name).display(),
                host.client_addr(),
                host.peer_addr(),
                steps.page_url(host)
            ));
        }
        steps
    }

    /// Returns the output for the founders of a new cluster.
    pub(crate) fn of_new_cluster(mut self) -> Outcome {
        let admin = self.root.join(ADMIN);
        self.say(format!(
            "Wrote {}: keep it, and keep it secret. It has the cluster key and the key of the CA.",
            admin.display()
        ));
        self.say(format!("The certificates expire on {}.", self.valid_until));
        let count = self.dirs.len();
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
        if count > 1 && !self.has_one_node_per_machine() {
            self.say("Nodes on one machine fail together.");
        }
        self.explain_reads();
        self.explain_health_checks();
        self.copy_and_start();
        self.start_keepalived();
        self.step("Check the cluster. It forms when all nodes have started:");
        self.command(cluster_command("verify", self.root));
        self.explain_discovery();
        self.explain_failover();
        if self.has_one_node_per_machine() && check_apply(std::env::consts::OS).is_ok() {
            let apply = cluster_command("apply", self.root);
            self.paragraph(format!("Next, run `{apply}`, which makes all steps."));
        }
        self.outcome(Some(tolerated))
    }

    /// Returns the output for one added host. `is_replacement` is true if an earlier host had its address.
    pub(crate) fn of_added_host(mut self, is_replacement: bool) -> Outcome {
        let host = &self.dirs[0].host;
        self.say(format!("The certificate expires on {}.", self.valid_until));
        if is_replacement {
            self.step("Remove the earlier node at this address, if it is still a member:");
            self.command(commands::remove_member(self.root, host));
            if !host.is_local_learner {
                self.say(format!(
                    "   If {} still has that node's data in {}, move it away.",
                    host.hostname,
                    data_dir_on_host(self.spec, host).display()
                ));
            }
        } else if !host.is_learner {
            self.step("If a node is dead, remove it. The new node gets no vote while a voter is unreachable:");
            self.command(commands::nsctl_as_admin(self.root, "cluster remove HOST"));
        }
        self.copy_and_start();
        self.start_keepalived();
        self.step(&format!(
            "Add \"{}\" to the endpoints and hosts in {}, and follow any steps that this prints:",
            Address::tcp(&host.hostname, host.port),
            self.root.join(ADMIN).display()
        ));
        self.command(cluster_command("update", self.root));
        self.step("Check that it has joined:");
        self.command(cluster_command("verify", self.root));
        if host.is_local_learner {
            self.paragraph(format!(
                "Programs on {} use this node as long as PYRO_NS_HOST is not set there.",
                host.hostname
            ));
        } else if host.is_learner && self.spec.floating_address.is_none() {
            self.paragraph(format!(
                "Programs on other machines may find this learner by broadcast, and then depend on {}. --local prevents that.",
                host.hostname
            ));
        }
        self.outcome(None)
    }

    /// Says what a read mode other than the default gives up.
    fn explain_reads(&mut self) {
        let reads = self.spec.reads.unwrap_or_default();
        let meaning = match reads {
            Reads::Linearizable => return,
            Reads::Available => {
                "Without a majority, lookups go on from the node's own copy, which may be old."
            }
            Reads::Stale => {
                "Lookups need no majority: they always come from the node's own copy, which may be old."
            }
        };
        self.say(format!("Reads: {reads} (--reads). {meaning}"));
    }

    /// Says what the chosen health check does to daemons, because it can harm some.
    fn explain_health_checks(&mut self) {
        let check = self.spec.health_check_or_default();
        let effect = match check {
            HealthCheck::Off => return,
            HealthCheck::Tcp => {
                "They connect to each daemon, which ends a daemon with TLS that runs its own event loop."
            }
            HealthCheck::Pyro => {
                "They run each daemon's validateHandshake and clientDisconnect, and also hide a daemon that is busy."
            }
        };
        self.say(format!("Health checks: {check} (--health-check). {effect}"));
    }

    fn copy_and_start(&mut self) {
        let root = self.root;
        if self.hosts().all(Host::is_loopback) {
            self.step("Start each node, in a terminal of its own:");
            for host in self.hosts() {
                self.command(commands::run_hearthd(root, host));
            }
            return;
        }
        if self.has_one_node_per_machine() {
            self.lines.extend(apply_offer(root));
        }
        self.step("Copy each directory to its host:");
        for host in self.hosts() {
            self.command(commands::copy_new_dir(root, host));
        }
        self.say("   If a copy loses the file modes, as from a zip file, run chmod -R go= on it.");

        if self.dirs.iter().all(HostDir::can_run_as_service) {
            self.step("With the Debian package, install the files, and start each node:");
            for dir in self.dirs {
                self.command(commands::install_files(dir));
                self.command(commands::start_service(&dir.host));
            }
            self.say(format!("   {WITHOUT_PACKAGE_NOTE}"));
            return;
        }
        self.step("Start each node on its host:");
        for host in self.hosts() {
            self.command(commands::run_hearthd(root, host));
        }
        if self.has_one_node_per_machine() {
            self.say(format!(
                "   For the service of the Debian package, write the directories with --data-dir {SERVICE_DATA_DIR}."
            ));
        }
    }

    fn start_keepalived(&mut self) {
        let first = &self.dirs[0].host;
        let Some(address) = self.spec.floating_address_of(first) else {
            return;
        };
        let interface = self.spec.interface_of(first);
        self.step(&format!(
            "Install keepalived on each host (sudo apt install keepalived), and let it move {address} on {interface}:"
        ));
        for host in self.hosts() {
            self.command(commands::start_keepalived(host));
        }
        self.say("   If a host uses keepalived already, merge the two files. Firewalls must pass VRRP (IP protocol 112).");
    }

    /// Says how unchanged programs outlive a node.
    fn explain_failover(&mut self) {
        if self.hosts().any(Host::is_loopback) {
            return;
        }
        self.say("");
        match self.spec.floating_address {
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
        let endpoints: Vec<String> = self.hosts().map(Host::client_addr).collect();
        self.say("  the proxy, which needs no key:");
        self.command(format!("hearth-ns proxy {}", quote(endpoints.join(","))));
        self.say("  or a learner, which holds the cluster key, and also hides failures from TLS clients:");
        self.command(format!(
            "nsctl cluster init --add HOST --learner --local --out {}",
            quote_path(self.root)
        ));
    }

    /// Says how Pyro clients reach the cluster.
    fn explain_discovery(&mut self) {
        let first = &self.dirs[0].host;
        // IPv6 has no broadcasts.
        let answers_broadcasts = |host: &Host| !host.is_loopback() && !host.hostname.contains(':');
        let is_default = |host: &Host| host.hostname == "localhost" && host.port == DEFAULT_PORT;
        self.say("");
        if self.hosts().any(answers_broadcasts) {
            self.say(format!(
                "Pyro clients in the same subnet find the cluster by broadcast (UDP port {BROADCAST_PORT})."
            ));
        } else if self.hosts().any(is_default) {
            self.say("Pyro clients on this machine find the cluster at localhost.");
        } else {
            self.say("Pyro clients cannot find these addresses by broadcast. They need:");
            let floating = self.spec.floating_address.map(|ip| ip.to_string());
            self.command(set_variables(&[
                ("PYRO_NS_HOST", floating.as_ref().unwrap_or(&first.hostname)),
                ("PYRO_NS_PORT", &first.port.to_string()),
            ]));
        }
        if self.spec.requires_tls() {
            let admin = self.root.join(ADMIN);
            self.say(format!(
                "For TLS they need a copy of {}, and:",
                admin.join(CA_PEM).display()
            ));
            self.command(set_variables(&[
                ("PYRO_SSL", "1"),
                ("PYRO_SSL_CACERTS", CA_PEM),
            ]));
            self.say("A client that serves objects also needs a certificate for its own host:");
            self.command(format!(
                "nsctl certs node HOST --dir {}",
                quote_path(&admin)
            ));
            self.command(set_variables(&[
                ("PYRO_SSL_SERVERCERT", "HOST.pem"),
                ("PYRO_SSL_SERVERKEY", "HOST-key.pem"),
            ]));
        }
    }

    fn outcome(self, tolerated_failures: Option<usize>) -> Outcome {
        let mut nodes = Vec::new();
        for host in self.hosts() {
            let dir = self.root.join(&host.name);
            nodes.push(json!({
                "host": host.hostname,
                "directory": dir.to_string_lossy(),
                "config": dir.join(HEARTHD_TOML).to_string_lossy(),
                "address": host.client_addr(),
                "peer_addr": host.peer_addr(),
                "page": self.page_url(host),
                "learner": host.is_learner,
            }));
        }
        let json = json!({
            "nodes": nodes,
            "admin_config": self.root.join(ADMIN).join(NSCTL_TOML).to_string_lossy(),
            "client_tls": self.spec.requires_tls(),
            "valid_until": self.valid_until,
            "floating_address": self.spec.floating_address,
            "tolerated_failures": tolerated_failures,
        });
        Outcome::report(self.lines, json)
    }

    fn hosts(&self) -> impl Iterator<Item = &'a Host> + use<'a> {
        self.dirs.iter().map(|dir| &dir.host)
    }

    /// Returns true if no two nodes share a machine, which `cluster apply` needs.
    fn has_one_node_per_machine(&self) -> bool {
        !self.hosts().any(Host::may_share_machine)
    }

    fn page_url(&self, host: &Host) -> String {
        let secure = if self.spec.requires_tls() { "s" } else { "" };
        let address = Address::tcp(host.client_hostname(), host.http_port);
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
}
