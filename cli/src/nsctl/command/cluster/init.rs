//! The `cluster init` command: writes the files with which the nodes of a cluster start. It contacts no server.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::SystemTime;

use clap::Args;

use crate::nsctl::certificates::{Authority, Pair};
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::error_line;
use crate::nsctl::session::Session;
use crate::nsctl::setup::execute::init_steps::Steps;
use crate::nsctl::setup::render::contents;
use crate::nsctl::setup::render::contents::Shared;
use crate::nsctl::setup::render::peer_tls::Peers;
use crate::nsctl::setup::render::transaction::{check_free, check_offline};
use crate::nsctl::setup::render::validation::Checked;
use crate::nsctl::setup::render::{keepalived, settings, transaction as directory};
use crate::nsctl::setup::spec::cluster_file::{ClientTls, HealthCheck, PLAN, Plan, Reads};
use crate::nsctl::setup::spec::host::{ADMIN, Host, Node, invalid};
use crate::nsctl::setup::spec::hosts::Hosts;

const EXAMPLES: &str = "\
Examples:
  nsctl cluster init alpha beta gamma --out lab
  nsctl cluster init alpha beta gamma --out lab --data-dir /var/lib/hearth
                                               for the Debian package, without `apply`
  nsctl cluster init alpha beta gamma --out lab --floating-address 10.1.0.100
                                               unchanged programs outlive any node
  nsctl cluster init localhost:9090 localhost:9190 localhost:9290 --out lab
  nsctl cluster init --add delta --out lab     one more node, which joins
  nsctl cluster init --add pc --learner --local --out lab
                                               a node for the programs of one machine

Contacts no server and overwrites no file. Writes DIR/HOST for each node, with its settings, the cluster key and a \
certificate, and DIR/admin with the CA and a configuration file for nsctl. Then prints the remaining steps, which `nsctl cluster apply DIR` makes for you.

Each node with a disk saves a daily snapshot, and keeps an audit log of who changed what.

PORT is the port for clients, 9090 by default. Peers use PORT+2 and the web page PORT+3, or the next ports that no \
other node on that host has. If a host has several nodes, their directories are named HOST-PORT.

JSON: {\"nodes\": [{\"host\": \"alpha\", \"directory\": \"lab/alpha\", \"config\": \"lab/alpha/hearthd.toml\", \
\"address\": \"alpha:9090\", \"peer_addr\": \"alpha:9092\", \"page\": \"http://alpha:9093/\", \"learner\": false}, ..], \
\"admin_config\": \"lab/admin/nsctl.toml\", \"client_tls\": false, \"valid_until\": \"2029-03-25\", \
\"floating_address\": null, \"tolerated_failures\": 1}; with --add, tolerated_failures is null.";

/// Write the settings, keys and certificates for a new cluster, or for one more node
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Init {
    /// The hosts of the nodes, by the names or IP addresses at which other machines reach them
    #[arg(
        value_name = "HOST[:PORT]",
        value_delimiter = ',',
        required_unless_present = "add"
    )]
    hosts: Vec<Host>,

    /// Directory for the new directories
    #[arg(long, value_name = "DIR")]
    out: PathBuf,

    /// Require TLS of clients and browsers, too. Nodes always use it with each other
    #[arg(long)]
    client_tls: bool,

    /// Hide the names of dead daemons from tag queries [default: off]
    ///
    /// tcp connects to each daemon, which ends one with TLS that runs its own event loop. pyro also shakes hands, which
    /// runs the daemon's validateHandshake and clientDisconnect, and hides a daemon while it is too busy to respond
    #[arg(long, value_name = "CHECK")]
    health_check: Option<HealthCheck>,

    /// How the nodes answer lookups [default: linearizable]
    #[arg(long, value_name = "MODE")]
    reads: Option<Reads>,

    /// Directory for data, snapshots and the audit log on each host [default: the node's own directory]
    #[arg(long, value_name = "PATH", value_parser = data_dir)]
    data_dir: Option<String>,

    /// An unused address of the voters' subnet, which keepalived moves to a node that serves
    ///
    /// Pyro programs that use this address, or find it by broadcast, outlive any one node. Each voter's directory gets a
    /// keepalived.conf
    #[arg(long, value_name = "IP", value_parser = hearth_net::floating_address)]
    floating_address: Option<IpAddr>,

    /// The voters' interface in that subnet; with --add, that of the new voter [default: eth0]
    #[arg(long, value_name = "NAME", value_parser = hearth_net::interface_name, conflicts_with = "learner")]
    floating_interface: Option<String>,

    /// Write the directory of one more node, which joins the cluster in DIR
    #[arg(long, value_name = "HOST[:PORT]", conflicts_with = "hosts")]
    add: Option<Host>,

    /// With --add: the node does not vote
    #[arg(long, requires = "add", conflicts_with = "hosts")]
    learner: bool,

    /// With --learner: the node needs no disk, and serves only the programs of its own machine
    #[arg(long, requires = "learner", conflicts_with_all = ["hosts", "data_dir"])]
    local: bool,
}

impl Init {
    pub(crate) fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        check_offline(session)?;
        match &self.add {
            Some(host) => self.add(host, SystemTime::now()),
            None => self.found(SystemTime::now()),
        }
    }

    fn found(&self, now: SystemTime) -> Result<Outcome, Failure> {
        let plan = Plan {
            client_tls: self.client_tls.then_some(ClientTls::Required),
            data_dir: self.data_dir.clone(),
            floating_address: self.floating_address,
            floating_interface: self.floating_interface.clone(),
            health_check: self.health_check.or(Some(HealthCheck::Off)),
            reads: self.reads,
            ..Plan::default()
        };
        let nodes = &Node::founders(&self.hosts)?;
        self.check_floating(&plan, &Vec::from_iter(nodes))?;
        for name in nodes.iter().map(|node| node.name.as_str()).chain([ADMIN]) {
            let hint = "no file is overwritten: use another --out for a new cluster, or --add HOST for one more node";
            check_free(&self.out.join(name), hint)?;
        }
        let ca = Authority::create(&dns_lookup::get_hostname().unwrap_or_default(), now)?;
        let (authority, shared) = (Authority::of(&ca)?, Shared::new(&ca));
        let mut directories = vec![contents::of_admin(&plan, nodes, &shared, &ca)];
        let (mut valid_until, mut targets, mut checked) = (now, Vec::new(), Checked::default());
        for (rank, node) in nodes.iter().enumerate() {
            let made = authority.issue(&node.subject(plan.floating_address)?, now)?;
            let founders = nodes.iter().map(Node::peer_addr).collect();
            let settings = settings::new(&plan, node, "initial-cluster", founders)?;
            let (directory, target) =
                contents::of_node(&plan, node, rank, &settings, &shared, &made)?;
            checked.add_settings(&target, None, &settings);
            targets.push(target);
            directories.push(directory);
            valid_until = made.not_after;
        }
        checked.finish()?;
        directory::write_all(&self.out, &directories)?;
        Ok(Steps::new(&self.out, &plan, &targets, valid_until).of_new_cluster())
    }

    fn add(&self, host: &Host, now: SystemTime) -> Result<Outcome, Failure> {
        let admin = self.out.join(ADMIN);
        let mut plan = Plan::read(&admin)?;
        let tls = "--client-tls: this cluster was set up without it".to_owned();
        let (reads, address) = (plan.reads.unwrap_or_default(), plan.floating_address);
        let conflict = (self.client_tls && !plan.requires_tls())
            .then_some(tls)
            .or(differs("health-check", self.health_check, plan.check()))
            .or(differs("floating-address", self.floating_address, address))
            .or(differs("reads", self.reads, reads));
        if let Some(reason) = conflict {
            let hint = format!(
                "leave out the option, or set its key in {} and run `nsctl cluster update`",
                admin.join(PLAN).display()
            );
            return Err(invalid(reason, &hint));
        }
        plan.data_dir = self.data_dir.clone().or(plan.data_dir);
        let hosts = Hosts::read(&self.out, &plan)?;
        for failure in &hosts.unreadable {
            if let Failure::Explained { reason, .. } = failure {
                error_line(&format!(
                    "warning: the new node may not join through this one: {reason}"
                ));
            }
        }
        settings::check_tls(&plan, &hosts)?;
        plan.edited_vrrp_ids = keepalived::edits::edited_ids(&self.out, &plan, &hosts);
        if !self.learner {
            keepalived::check_ids(&plan)?;
        }
        let others: Vec<Node> = hosts.nodes().chain(&hosts.removed).cloned().collect();
        let mut node = Node::added(host, self.learner, &others)?;
        node.serves_itself_only = self.local;
        // A host that is listed already keeps the interface of its entry.
        let listed = hosts.nodes().find(|it| it.is_at(&node));
        node.interface = self
            .floating_interface
            .clone()
            .or(listed.and_then(|it| it.interface.clone()));
        self.check_floating(&plan, &Vec::from_iter(hosts.nodes().chain([&node])))?;
        let hint = "no file is overwritten: to replace that node, move its directory away and run this again";
        check_free(&self.out.join(&node.name), hint)?;
        let is_replacement = others.iter().any(|other| other.is_at(&node));
        let seeds = hosts.seeds(&node);
        if seeds.is_empty() {
            return Err(invalid(
                format!(
                    "this cluster has no other voter through which {} could join",
                    node.host
                ),
                "docs/guides/backup-and-restore.md describes how to restore a cluster that has lost its only node",
            ));
        }
        let shared = Shared::read(&admin)?;
        let authority = Authority::read(&Pair::of_authority(&admin), now)?;
        let made = authority.issue(&node.subject(plan.floating_address)?, now)?;
        let settings = settings::new(&plan, &node, "join", seeds)?;
        let (directory, target) =
            contents::of_node(&plan, &node, hosts.rank(&node), &settings, &shared, &made)?;
        let mut checked = Checked::default();
        checked.add_settings(&target, None, &settings);
        let mut peers = Peers::left_alone(&self.out, &hosts);
        peers.add(&node, None, &settings, Some(&made));
        let open = Vec::from_iter(contents::open_secrets(&self.out, &hosts));
        for warning in [checked.finish()?, peers.finish()?, open].concat() {
            error_line(&format!("warning: {warning}"));
        }
        directory::write_all(&self.out, &[directory])?;
        Ok(Steps::new(&self.out, &plan, &[target], made.not_after).of_added_node(is_replacement))
    }

    fn check_floating(&self, plan: &Plan, nodes: &[&Node]) -> Result<(), Failure> {
        if self.floating_interface.is_some() && plan.floating_address.is_none() {
            let hint = "leave it out, or give the cluster a floating address";
            return Err(invalid(
                "--floating-interface has no effect without a floating address",
                hint,
            ));
        }
        keepalived::check(plan, nodes).map_err(|(reason, hint)| invalid(reason, hint))
    }
}

/// Describes an option that contradicts the plan.
fn differs<T: ToString>(name: &str, given: Option<T>, has: impl Into<Option<T>>) -> Option<String> {
    let has = has.into().map_or("none".to_owned(), |it| it.to_string());
    (given?.to_string() != has).then(|| format!("--{name}: this cluster has {has}"))
}

fn data_dir(text: &str) -> Result<String, &'static str> {
    let is_odd = text.is_empty() || text.trim() != text || text.contains(char::is_control);
    if is_odd || text.starts_with('~') {
        return Err(
            "expected an absolute path, or one relative to the node's directory; ~ is not expanded",
        );
    }
    Ok(text.to_owned())
}
