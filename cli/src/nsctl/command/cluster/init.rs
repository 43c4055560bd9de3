//! The `cluster init` command: writes the files with which the nodes of a cluster start. It contacts no server.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;

use crate::nsctl::failure::{Failure, invalid};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::error_line;
use crate::nsctl::session::{Place, Session};
use crate::nsctl::setup::execute::init_steps::InitSteps;
use crate::nsctl::setup::render::new_cluster::{NewDirs, check_before_adding};
use crate::nsctl::setup::spec::choices::{ClientTls, HealthCheck, Reads};
use crate::nsctl::setup::spec::cluster_file::ClusterSpec;
use crate::nsctl::setup::spec::files::{ADMIN, CLUSTER_TOML};
use crate::nsctl::setup::spec::floating::check_floating_address;
use crate::nsctl::setup::spec::host::{Host, HostAndPort};
use crate::nsctl::setup::spec::hosts::Hosts;
use crate::nsctl::setup::spec::new_host;
use crate::nsctl::setup::spec::permissions::close_to_others;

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
    hosts: Vec<HostAndPort>,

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
    #[arg(long, value_name = "PATH", value_parser = parse_data_dir)]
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
    add: Option<HostAndPort>,

    /// With --add: the node does not vote
    #[arg(long, requires = "add", conflicts_with = "hosts")]
    learner: bool,

    /// With --learner: the node needs no disk, and serves only the programs of its own machine
    #[arg(long, requires = "learner", conflicts_with_all = ["hosts", "data_dir"])]
    local: bool,
}

impl Init {
    pub(crate) fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        check_no_server_named(session)?;
        match &self.add {
            Some(given) => self.add_host(given),
            None => self.create_cluster(),
        }
    }

    fn create_cluster(&self) -> Result<Outcome, Failure> {
        let spec = ClusterSpec {
            client_tls: self.client_tls.then_some(ClientTls::Required),
            data_dir: self.data_dir.clone(),
            floating_address: self.floating_address,
            floating_interface: self.floating_interface.clone(),
            health_check: Some(self.health_check.unwrap_or(HealthCheck::Off)),
            reads: self.reads,
            ..ClusterSpec::default()
        };
        let founders = new_host::founders(&self.hosts)?;
        self.check_floating_options(&spec, &founders)?;
        let dirs = NewDirs::for_cluster(&self.out, &spec, &founders)?;
        dirs.write(&self.out)?;
        Ok(InitSteps::new(&self.out, &spec, &dirs).of_new_cluster())
    }

    fn add_host(&self, given: &HostAndPort) -> Result<Outcome, Failure> {
        let root = &self.out;
        close_to_others(root);
        let mut spec = ClusterSpec::read(root)?;
        self.check_options_match(&spec)?;
        if self.data_dir.is_some() {
            spec.data_dir.clone_from(&self.data_dir);
        }
        let hosts = Hosts::read_skipping_unreadable(root, &spec)?;
        for failure in &hosts.unreadable {
            if let Failure::Explained { reason, .. } = failure {
                error_line(&format!(
                    "warning: the new node may not join through this one: {reason}"
                ));
            }
        }
        check_before_adding(root, &spec, &hosts, self.learner)?;

        let known = [hosts.all.as_slice(), hosts.removed.as_slice()].concat();
        let mut host = new_host::joining(given, self.learner, &known)?;
        host.is_local_learner = self.local;
        // If `cluster.toml` lists the host already, the interface of that entry is the default.
        let listed = hosts.all.iter().find(|other| other.has_same_address(&host));
        let listed_interface = listed.and_then(|listed| listed.interface.clone());
        host.interface = self.floating_interface.clone().or(listed_interface);

        let mut all = hosts.all.clone();
        all.push(host.clone());
        self.check_floating_options(&spec, &all)?;
        let dirs = NewDirs::for_added_host(root, &spec, &hosts, &host)?;
        for warning in &dirs.warnings {
            error_line(&format!("warning: {warning}"));
        }
        dirs.write(root)?;
        let is_replacement = known.iter().any(|other| other.has_same_address(&host));
        Ok(InitSteps::new(root, &spec, &dirs).of_added_host(is_replacement))
    }

    /// With `--add`, refuses an option for the whole cluster that contradicts `cluster.toml`.
    fn check_options_match(&self, spec: &ClusterSpec) -> Result<(), Failure> {
        let health_check = spec.health_check_or_default();
        let reads = spec.reads.unwrap_or_default();
        let reason = if self.client_tls && !spec.requires_tls() {
            "--client-tls: this cluster was set up without it".to_owned()
        } else if self.health_check.is_some_and(|given| given != health_check) {
            format!("--health-check: this cluster has {health_check}")
        } else if self.floating_address.is_some() && self.floating_address != spec.floating_address
        {
            let address = spec.floating_address.map(|address| address.to_string());
            let address = address.unwrap_or("none".to_owned());
            format!("--floating-address: this cluster has {address}")
        } else if self.reads.is_some_and(|given| given != reads) {
            format!("--reads: this cluster has {reads}")
        } else {
            return Ok(());
        };
        let hint = format!(
            "leave out the option, or set its key in {} and run `nsctl cluster update`",
            self.out.join(ADMIN).join(CLUSTER_TOML).display()
        );
        Err(invalid(reason, &hint))
    }

    fn check_floating_options(&self, spec: &ClusterSpec, hosts: &[Host]) -> Result<(), Failure> {
        if self.floating_interface.is_some() && spec.floating_address.is_none() {
            return Err(invalid(
                "--floating-interface has no effect without a floating address",
                "leave it out, or give the cluster a floating address",
            ));
        }
        check_floating_address(spec, hosts).map_err(|mistake| invalid(mistake.reason, mistake.hint))
    }
}

/// Refuses the options that name a server, for a command that works on files.
pub(super) fn check_no_server_named(session: &Session) -> Result<(), Failure> {
    if let Place::Pyro { host, port } = &session.place
        && (host.is_some() || port.is_some())
    {
        return Err(invalid(
            "-n, -p and -u have no effect here, because this command contacts no server",
            "give each node as HOST:PORT",
        ));
    }
    Ok(())
}

fn parse_data_dir(text: &str) -> Result<String, &'static str> {
    let is_malformed = text.is_empty() || text.trim() != text || text.contains(char::is_control);
    if is_malformed || text.starts_with('~') {
        return Err(
            "expected an absolute path, or one relative to the node's directory; ~ is not expanded",
        );
    }
    Ok(text.to_owned())
}
