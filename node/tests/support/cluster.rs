//! A cluster of `hearthd` processes on this host.

use std::collections::BTreeMap;
use std::time::Instant;

use hearth_test_support::{reserved_addr, reserved_addrs};
use hearth_wire::Value;
use tempfile::TempDir;

use super::client::Client;
use super::{PATIENCE, Server, hearthd};

/// Timeouts that are short enough for quick tests and long enough for slow hosts.
pub const TIMING: [&str; 4] = [
    "--election-timeout",
    "600-1200",
    "--heartbeat-interval",
    "100",
];

/// Returns the value of `--initial-cluster`: `1=ADDR,2=ADDR,…`.
pub fn founders(addrs: &[String]) -> String {
    let founders: Vec<String> = addrs
        .iter()
        .zip(1..)
        .map(|(addr, id)| format!("{id}={addr}"))
        .collect();
    founders.join(",")
}

/// A cluster: founders with the node ids from 1 up, each with its own data directory, and joined
/// nodes.
pub struct Cluster {
    folder: TempDir,
    pub addrs: Vec<String>,
    nodes: BTreeMap<u64, Server>,
}

impl Cluster {
    /// Bootstraps a cluster of `count` nodes and waits until all of them serve.
    pub fn found(count: usize) -> Self {
        Self::found_with(count, |_| Vec::new())
    }

    /// Bootstraps a cluster of `count` nodes with additional options for each node, and waits until
    /// all of them serve.
    pub fn found_with(count: usize, options: impl Fn(u64) -> Vec<&'static str>) -> Self {
        let mut cluster = Self {
            folder: tempfile::tempdir().expect("a folder can be made"),
            addrs: reserved_addrs(count),
            nodes: BTreeMap::new(),
        };
        // Starts the last node first: founders may start in any order.
        for id in cluster.ids().into_iter().rev() {
            cluster.spawn(id, &options(id));
        }
        for node in cluster.nodes.values_mut() {
            node.wait_for_uri();
        }
        cluster
    }

    pub fn ids(&self) -> Vec<u64> {
        (1..).take(self.addrs.len()).collect()
    }

    /// Starts or restarts a founder without waiting.
    pub fn spawn(&mut self, id: u64, options: &[&str]) {
        let mut command = self.command(id);
        command.args(options);
        self.nodes.insert(id, Server::spawn(command));
    }

    /// Restarts a founder and waits until it serves.
    pub fn start(&mut self, id: u64, options: &[&str]) {
        self.spawn(id, options);
        self.node_mut(id).wait_for_uri();
    }

    /// Adds a node that was started by other means.
    pub fn put(&mut self, id: u64, node: Server) {
        self.nodes.insert(id, node);
    }

    /// Returns the command that starts a founder.
    pub fn command(&self, id: u64) -> std::process::Command {
        let storage = format!(
            "rocksdb:{}",
            self.folder.path().join(id.to_string()).display()
        );
        let mut command = hearthd(&TIMING);
        command
            .args(["-n", "127.0.0.1", "-p", "0", "-s", &storage])
            .args(["--node-id", &id.to_string()])
            .args(["--initial-cluster", &founders(&self.addrs)]);
        command
    }

    /// Starts another node, which joins as a learner without a disk, and waits until it serves.
    pub fn join(&mut self, id: u64, options: &[&str]) {
        let mut command = hearthd(&TIMING);
        command
            .args(["-n", "127.0.0.1", "-p", "0", "--learner"])
            .args(["--node-id", &id.to_string()])
            .args(["--join", &self.addrs.join(",")])
            .args(["--peer-addr", &reserved_addr()])
            .args(options);
        self.nodes.insert(id, Server::run(command));
    }

    pub fn node(&self, id: u64) -> &Server {
        &self.nodes[&id]
    }

    pub fn node_mut(&mut self, id: u64) -> &mut Server {
        self.nodes.get_mut(&id).expect("it was started")
    }

    /// Removes a node from this struct and returns it, to be stopped or waited for.
    pub fn take(&mut self, id: u64) -> Server {
        self.nodes.remove(&id).expect("it was started")
    }

    pub fn client(&self, id: u64) -> Client {
        Client::connect(self.node(id).port()).expect("it answers")
    }

    /// Calls a method of `Hearth.Cluster` on a node.
    pub fn ask(&self, id: u64, method: &str, args: Vec<Value>) -> std::io::Result<Value> {
        self.client(id)
            .call_object("Hearth.Cluster", method, args, vec![])
    }

    /// Returns the node id of the leader that node `asked` knows. Waits until it knows one.
    pub fn leader(&self, asked: u64) -> u64 {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let status = self.ask(asked, "status", vec![]).expect("it answers");
            if let Value::Int(leader) = item(&status, "leader") {
                return leader.unsigned_abs();
            }
            assert!(Instant::now() < deadline, "no leader: {status:?}");
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }
}

/// Returns the value of a key of a dict.
pub fn item<'a>(value: &'a Value, key: &str) -> &'a Value {
    let Value::Dict(items) = value else {
        panic!("no dict: {value:?}");
    };
    let found = items.iter().find(|(name, _)| name.as_str() == Some(key));
    &found.unwrap_or_else(|| panic!("no {key} in {items:?}")).1
}

/// Waits until `condition` returns true.
#[track_caller]
pub fn until(what: &str, condition: impl FnMut() -> bool) {
    hearth_test_support::wait_until(PATIENCE, what, condition);
}
