//! A cluster of real processes, with the operations of an operator: start, stop, add and remove nodes, and ask
//! them for their status.

mod status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_cli::Address;

use crate::error::{Result, RigError};
use crate::net::Net;
use crate::node::{self, Node, Settings};
use crate::programs;
use crate::run::Run;

pub use status::{SameState, summary};

/// Limit on the time that a node or a cluster may take to start, stop or recover on a loaded machine. Beyond it, it
/// counts as hung.
pub const RECOVERY_TIMEOUT: Duration = hearth_test_support::PATIENCE;

/// The result of a run of `nsctl`.
#[derive(Debug, Clone)]
pub struct Ran {
    /// The exit code.
    pub code: Option<i32>,
    /// Standard output.
    pub printed: String,
    /// Standard error.
    pub errors: String,
}

/// The nodes of one run. Each has a place in the run, a number from 1 on, which determines its addresses.
#[derive(Debug)]
pub struct Cluster {
    // This field is dropped first, so that the processes of the nodes end before the run is cleaned up.
    nodes: BTreeMap<u64, Node>,
    net: Option<Arc<Net>>,
    run: Arc<Run>,
    settings: Settings,
}

impl Cluster {
    /// Creates a cluster without nodes, on a network of its own or on loopback addresses.
    pub fn new(run: Arc<Run>, net: Option<Net>, settings: Settings) -> Self {
        Self {
            nodes: BTreeMap::new(),
            net: net.map(Arc::new),
            run,
            settings,
        }
    }

    /// Begins a run, and bootstraps `size` nodes on loopback addresses.
    ///
    /// # Errors
    /// See [`Run::begin`] and [`Self::found_with`].
    pub async fn found(name: &str, size: u64, settings: Settings) -> Result<Self> {
        let mut cluster = Self::new(Run::begin(name)?, None, settings);
        cluster.found_with(size).await?;
        Ok(cluster)
    }

    /// Begins a run, and bootstraps `size` nodes on a network of their own, which has room for `spare` more nodes.
    ///
    /// # Errors
    /// See [`Run::begin`], [`Net::build`] and [`Self::found_with`].
    pub async fn found_on_net(
        name: &str,
        size: u64,
        spare: u64,
        settings: Settings,
    ) -> Result<Self> {
        let run = Run::begin(name)?;
        let net = Net::build(&run, size + spare)?;
        let mut cluster = Self::new(run, Some(net), settings);
        cluster.found_with(size).await?;
        Ok(cluster)
    }

    /// Starts the nodes 1 to `size` with `--initial-cluster`, and waits until each serves.
    ///
    /// # Errors
    /// See [`Node::start`] and [`Node::wait_until_it_serves`].
    pub async fn found_with(&mut self, size: u64) -> Result<()> {
        self.found_with_each(size, |_, _| {}).await
    }

    /// Does the same as [`Self::found_with`], but calls `change` with the number and the settings of each node
    /// before the node starts.
    ///
    /// # Errors
    /// See [`Self::found_with`].
    pub async fn found_with_each(
        &mut self,
        size: u64,
        change: impl Fn(u64, &mut Settings),
    ) -> Result<()> {
        let founders: Vec<String> = (1..=size)
            .map(|number| format!("{number}={}", self.peer_addr_of(number)))
            .collect();
        let founders = founders.join(",");
        for number in 1..=size {
            let identity = options(&[
                ("--node-id", &number.to_string()),
                ("--peer-addr", &self.peer_addr_of(number)),
                ("--initial-cluster", &founders),
            ]);
            let node = self.add(number, identity)?;
            change(number, &mut node.settings);
            node.start()?;
        }
        for number in 1..=size {
            let node = self.node(number);
            node.wait_until_it_serves(RECOVERY_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Creates a node that joins through the existing nodes once it is started. Without `id` the cluster assigns
    /// a node id.
    ///
    /// # Errors
    /// See [`Node::new`].
    pub fn add_joining(
        &mut self,
        number: u64,
        id: Option<u64>,
        learner: bool,
    ) -> Result<&mut Node> {
        let seeds: Vec<String> = self.nodes.values().map(Node::peer_addr).collect();
        let mut identity = options(&[
            ("--peer-addr", &self.peer_addr_of(number)),
            ("--join", &seeds.join(",")),
        ]);
        if let Some(id) = id {
            identity.extend(options(&[("--node-id", &id.to_string())]));
        }
        if learner {
            identity.push("--learner".into());
        }
        self.add(number, identity)
    }

    /// Adds a node as [`Self::add_joining`] does, starts it, and waits until it serves. Returns the time since its
    /// start.
    ///
    /// # Errors
    /// See [`Self::add_joining`], [`Node::start`] and [`Node::wait_until_it_serves`].
    pub async fn join(&mut self, number: u64, id: Option<u64>, learner: bool) -> Result<Duration> {
        let node = self.add_joining(number, id, learner)?;
        node.start()?;
        node.wait_until_it_serves(RECOVERY_TIMEOUT).await
    }

    /// Creates a node with the options `identity`, which give it its node id, its addresses and its cluster. Does
    /// not start it.
    ///
    /// # Errors
    /// See [`Node::new`].
    pub fn add(&mut self, number: u64, identity: Vec<String>) -> Result<&mut Node> {
        let node = Node::new(
            &self.run,
            self.net.as_ref(),
            number,
            self.settings.clone(),
            identity,
        )?;
        self.nodes.insert(number, node);
        Ok(self.node(number))
    }

    /// Takes the node at a place out of the cluster. Its process ends when it is dropped.
    pub fn take(&mut self, number: u64) -> Option<Node> {
        self.nodes.remove(&number)
    }

    /// Returns the node at a place.
    ///
    /// # Panics
    /// If there is none, which is a mistake of the test.
    pub fn node(&mut self, number: u64) -> &mut Node {
        self.nodes
            .get_mut(&number)
            .unwrap_or_else(|| panic!("the test has no node {number}"))
    }

    /// Returns all nodes, in the order of their places.
    pub fn nodes(&mut self) -> impl Iterator<Item = &mut Node> {
        self.nodes.values_mut()
    }

    /// Returns the places of all nodes, in order.
    pub fn numbers(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    /// Returns the places of the nodes whose processes exist, in order.
    pub fn running(&mut self) -> Vec<u64> {
        self.nodes
            .iter_mut()
            .filter_map(|(&number, node)| node.is_running().then_some(number))
            .collect()
    }

    /// Kills the nodes at these places with SIGKILL, at the same time.
    pub fn kill(&mut self, numbers: &[u64]) {
        // All signals are sent before the first exit is waited for.
        for &number in numbers {
            self.node(number).signal_kill();
        }
        for &number in numbers {
            self.node(number).kill();
        }
    }

    /// Starts those of the nodes at these places that do not run. Tries all of them, even if one fails to start.
    ///
    /// # Errors
    /// The first error; see [`Node::start`].
    pub fn start(&mut self, numbers: &[u64]) -> Result<()> {
        let mut first = Ok(());
        for &number in numbers {
            let node = self.node(number);
            if !node.is_running() {
                first = first.and(node.start());
            }
        }
        first
    }

    /// Returns the client addresses of all nodes, with their places, in order.
    pub fn endpoints(&self) -> Vec<(u64, Address)> {
        self.nodes
            .iter()
            .map(|(&number, node)| (number, node.address()))
            .collect()
    }

    /// Returns the endpoints, beginning with that of node `first`.
    pub fn endpoints_from(&self, first: u64) -> Vec<(u64, Address)> {
        let mut endpoints = self.endpoints();
        let at = endpoints
            .iter()
            .position(|&(number, _)| number == first)
            .unwrap_or(0);
        endpoints.rotate_left(at);
        endpoints
    }

    /// Returns the network of the run, if it has one.
    pub fn net(&self) -> Option<&Net> {
        self.net.as_deref()
    }

    /// Returns a shared handle of the network of the run, if it has one.
    pub fn shared_net(&self) -> Option<Arc<Net>> {
        self.net.clone()
    }

    /// Returns the run.
    pub fn run(&self) -> &Arc<Run> {
        &self.run
    }

    /// Returns the settings of nodes that are created from now on.
    pub fn settings(&mut self) -> &mut Settings {
        &mut self.settings
    }

    /// Returns the peer address of a place.
    pub fn peer_addr_of(&self, number: u64) -> String {
        node::peer_addr(&self.run, self.net.as_deref(), number)
    }

    /// Runs `nsctl` against the node at a place.
    ///
    /// # Errors
    /// [`RigError::System`] if `nsctl` cannot be started.
    pub async fn nsctl(&self, number: u64, args: &[&str]) -> Result<Ran> {
        let (host, port) = node::place(&self.run, self.net.as_deref(), number);
        let mut command = std::process::Command::new(self.settings.programs.join("nsctl"));
        programs::clear_environment(&mut command);
        command
            .env("NSCTL_CLUSTER_KEY_FILE", node::key_file(&self.run))
            .args(["-n", &host, "-p", &port.to_string()])
            .args(args);
        let text = format!("{command:?}");
        let output = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .output()
            .await
            .map_err(RigError::system(text))?;
        Ok(Ran {
            code: output.status.code(),
            printed: String::from_utf8_lossy(&output.stdout).into_owned(),
            errors: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }
}

/// Converts options and their values to the words of a command line.
pub fn options(pairs: &[(&str, &str)]) -> Vec<String> {
    pairs
        .iter()
        .flat_map(|&(name, value)| [name.to_owned(), value.to_owned()])
        .collect()
}

/// Calls `look` repeatedly until it succeeds. The error of `look` describes the current state.
///
/// # Errors
/// [`RigError::Timeout`] after `timeout`, with the last error of `look`.
pub async fn until<T, F: Future<Output = std::result::Result<T, String>>>(
    what: &str,
    timeout: Duration,
    mut look: impl FnMut() -> F,
) -> Result<T> {
    let begin = Instant::now();
    loop {
        match look().await {
            Ok(found) => return Ok(found),
            Err(seen) if begin.elapsed() > timeout => {
                return Err(RigError::Timeout {
                    what: what.to_owned(),
                    timeout,
                    seen,
                });
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}
