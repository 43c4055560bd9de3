//! The programs of a machine keep their names, whatever becomes of its node, and get those of no other machine.
//!
//! Each address of the loopback network stands for a machine here. `tests/scenarios/networks` has a machine that moves.

use std::path::Path;
use std::time::Instant;

use hearth_raft::{Replica, ReplicaConfig, StorageLocation};
use hearth_storage::{Command, IfTaken, Reply};
use hearth_test_support::reserved_addr;
use hearth_wire::Value;
use tempfile::TempDir;

use super::visitor::register;
use super::{URI, private_file};
use crate::support::client::Client;
use crate::support::cluster::{TIMING, until};
use crate::support::{PATIENCE, Server, hearthd};

struct Lab {
    folder: TempDir,
    rules: String,
}

impl Lab {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let rules = "[[rule]]\nwho = 'anyone'\nmay = ['read', 'write:own']\n";
        let rules = private_file(folder.path(), "access", rules);
        Self { folder, rules }
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn storage(&self, name: &str) -> String {
        format!("rocksdb:{}", self.path(name))
    }

    fn start(&self, options: &[&str]) -> Server {
        let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--access", &self.rules]);
        command.args(TIMING).args(options);
        Server::run(command)
    }

    fn member(&self, peer: &str, options: &[&str]) -> Server {
        self.start(&[&["--insecure-peers", "--peer-addr", peer], options].concat())
    }

    fn founder(&self, peer: &str, directory: &str) -> Server {
        let (storage, founders) = (self.storage(directory), format!("1={peer}"));
        let options = [
            "-s",
            &storage,
            "--node-id",
            "1",
            "--initial-cluster",
            &founders,
        ];
        self.member(peer, &options)
    }

    /// Saves a snapshot of the stopped node in the directory `from`, and restores it in `to`.
    fn restore(&self, from: &str, options: &[&str], to: &str) {
        let (storage, saved) = (self.storage(from), self.path("snapshots"));
        let server = self.start(&[&["-s", &storage, "--snapshot-dir", &saved], options].concat());
        let mut found = None;
        until("a snapshot", || {
            let files = std::fs::read_dir(Path::new(&saved)).into_iter().flatten();
            let mut paths = files.map(|file| file.unwrap().path().display().to_string());
            found = paths.find(|path| path.contains("/hearth-") && path.ends_with(".snapshot"));
            found.is_some()
        });
        server.stop();
        let snapshot = found.unwrap();
        let restored = hearthd(&["restore", &snapshot, "-s", &self.storage(to)]).output();
        assert!(restored.as_ref().unwrap().status.success(), "{restored:?}");
    }
}

/// Returns a peer address on the machine 127.0.0.`host`.
fn machine(host: u8) -> String {
    let reserved = reserved_addr();
    let (_, port) = reserved.rsplit_once(':').unwrap();
    format!("127.0.0.{host}:{port}")
}

/// Returns true if a program at the node's localhost may register `name`.
fn may_register(server: &Server, name: &str) -> bool {
    let Err(error) = register(&mut Client::connect(server.port()).unwrap(), name) else {
        return true;
    };
    assert!(error.to_string().contains("denied: "), "{error}");
    false
}

#[test]
#[ignore = "slow"]
fn programs_keep_their_names_when_their_learner_starts_again() {
    let lab = Lab::new();
    let (alpha, beta, gamma) = (machine(2), machine(3), machine(4));
    let voter = lab.founder(&alpha, "alpha");
    let join = ["--learner", "--join", &alpha];
    let learner = lab.member(&beta, &join);
    for name in ["lamp", "lab.1", "lab.2", "fan"] {
        assert!(may_register(&learner, name));
    }
    learner.stop();

    let other = lab.member(&gamma, &join);
    assert!(!may_register(&other, "lamp") && !may_register(&voter, "lamp"));
    assert!(may_register(&other, "lab.other"));
    let learner = lab.member(&beta, &join);
    assert!(may_register(&learner, "lamp") && may_register(&learner, "lab.3"));
    assert!(!may_register(&learner, "lab.other"));
    let mut client = Client::connect(learner.port()).unwrap();
    let tags = ["tag".to_owned()].into();
    client.set_metadata("lamp", &tags).unwrap();
    assert_eq!(client.remove("fan").unwrap(), Value::Int(1));
    client
        .send_batch("register", vec!["lamp".into(), URI.into()], 2)
        .unwrap();
    let results = client.receive().unwrap();
    assert_eq!(results, Value::List(vec![Value::None, Value::None]));
    // These are from before and after the restart.
    let by_prefix = client.call("remove", vec![Value::None, "lab.".into()], vec![]);
    assert_eq!(by_prefix.unwrap(), Value::Int(3));
    let left = client.list().unwrap();
    assert_eq!(Vec::from_iter(left.keys()), ["lab.other", "lamp"]);
}

#[test]
#[ignore = "slow"]
fn after_a_restore_names_belong_to_the_machines_that_registered_them() {
    let lab = Lab::new();
    let (alpha, beta) = (machine(2), machine(3));
    let first = lab.founder(&alpha, "old");
    let second = lab.member(&beta, &["--learner", "--join", &alpha]);
    assert!(may_register(&first, "of.alpha") && may_register(&second, "of.beta"));
    second.stop();
    first.stop();

    // Now beta is node 1.
    lab.restore("old", &["--insecure-peers", "--peer-addr", &alpha], "new");
    let first = lab.member(&beta, &["-s", &lab.storage("new")]);
    assert!(!may_register(&first, "of.alpha") && may_register(&first, "of.beta"));
    let second = lab.member(&alpha, &["--learner", "--join", &beta]);
    assert!(may_register(&second, "of.alpha") && !may_register(&second, "of.beta"));
}

#[test]
#[ignore = "slow"]
fn names_stay_with_a_node_that_was_alone_when_it_grows_or_is_restored() {
    let lab = Lab::new();
    let storage = lab.storage("alone");
    let alone = lab.start(&["-s", &storage]);
    assert!(may_register(&alone, "lamp"));
    alone.stop();
    lab.restore("alone", &[], "restored");
    assert!(may_register(
        &lab.start(&["-s", &lab.storage("restored")]),
        "lamp"
    ));

    let alpha = machine(2);
    let grown = lab.member(&alpha, &["-s", &storage]);
    let learner = lab.member(&machine(3), &["--learner", "--join", &alpha]);
    assert!(may_register(&grown, "lamp") && !may_register(&learner, "lamp"));
}

#[test]
fn names_that_an_earlier_release_stored_stay_with_the_programs_of_their_node() {
    let lab = Lab::new();
    let stored = async {
        let replica = Replica::start(ReplicaConfig {
            node_id: Some(1),
            cluster_name: hearth_node::config::NodeConfig::default().cluster.name,
            storage: StorageLocation::Rocks(lab.path("data").into()),
            cluster: None,
        });
        let replica = replica.await.unwrap();
        for (name, node) in [("lab.1", 1), ("lab.2", 1), ("lab.other", 12)] {
            let command = Command::RegisterOwn {
                name: name.to_owned(),
                uri: URI.to_owned(),
                tags: [].into(),
                if_taken: IfTaken::Replace,
                owner: format!("127.0.0.1@{node}"),
            };
            let reply = replica.write(command, Instant::now() + PATIENCE).await;
            assert_eq!(reply.unwrap(), Reply::Done);
        }
        replica.shutdown().await;
    };
    tokio::runtime::Runtime::new().unwrap().block_on(stored);

    let server = lab.start(&["-s", &lab.storage("data")]);
    assert!(may_register(&server, "lab.1") && may_register(&server, "lab.3"));
    assert!(!may_register(&server, "lab.other"));
    let mut client = Client::connect(server.port()).unwrap();
    let all = vec![Value::None, Value::None, ".*".into()];
    assert_eq!(client.call("remove", all, vec![]).unwrap(), Value::Int(3));
}
