//! An operator's ordinary mistakes with the nodes of a cluster, and what `health` says about them.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use hearth_test_support::{reserved_addr, reserved_port};
use hearth_wire::Value;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::client::{Client, Entry};
use crate::support::cluster::{TIMING, founders, item, until};
use crate::support::{Server, hearthd};

/// A machine with a data directory and two ports.
struct Machine {
    folder: TempDir,
    port: u16,
    peer: String,
}

impl Machine {
    fn new() -> Self {
        Self {
            folder: tempfile::tempdir().unwrap(),
            port: reserved_port(),
            peer: reserved_addr(),
        }
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn storage(&self) -> String {
        format!("rocksdb:{}", self.data().display())
    }

    fn command(&self, options: &[&str]) -> Command {
        let mut command = hearthd(&["-n", "127.0.0.1", "-p", &self.port.to_string()]);
        command.args(options);
        command
    }

    fn alone(&self) -> Server {
        Server::run(self.command(&["-s", &self.storage()]))
    }

    /// Starts a node with a disk, without waiting.
    fn node(&self, options: &[&str]) -> Server {
        let mut command = self.command(&["-s", &self.storage(), "--peer-addr", &self.peer]);
        command.args(TIMING).args(options);
        Server::spawn(command)
    }

    fn serving(&self, options: &[&str]) -> Server {
        let mut server = self.node(options);
        server.wait_for_uri();
        server
    }

    fn learner(&self, seed: &Self) -> Server {
        let mut command = self.command(&["--learner", "--join", &seed.peer]);
        command.args(["--peer-addr", &self.peer]).args(TIMING);
        Server::run(command)
    }

    fn register(&self, name: &str) -> std::io::Result<()> {
        let entry = Entry {
            uri: "PYRO:o@h:1".to_owned(),
            tags: BTreeSet::new(),
        };
        Client::connect(self.port)?.register(name, &entry)
    }

    fn has(&self, name: &str) -> bool {
        Client::connect(self.port).is_ok_and(|mut client| client.lookup(name).is_ok())
    }

    fn ask(&self, method: &str, args: Vec<Value>) -> Value {
        let mut client = Client::connect(self.port).unwrap();
        let answer = client.call_object("Hearth.Cluster", method, args, vec![]);
        answer.unwrap()
    }

    fn members(&self) -> Vec<Value> {
        match self.ask("members", vec![]) {
            Value::List(members) => members,
            other => panic!("{other:?}"),
        }
    }

    /// Returns why the node is not healthy; empty if it is.
    fn ailment(&self) -> String {
        let health = self.ask("health", vec![]);
        let reason = item(&health, "reason").as_str().unwrap().to_owned();
        assert_eq!(*item(&health, "healthy"), Value::Bool(reason.is_empty()));
        reason
    }

    fn until_healthy(&self, voter_count: usize) {
        until("it is healthy", || {
            let is_voter = |it: &&Value| *item(it, "voter") == Value::Bool(true);
            self.members().iter().filter(is_voter).count() == voter_count
                && self.ailment().is_empty()
        });
    }

    fn empty(&self) {
        std::fs::remove_dir_all(self.data()).unwrap();
    }

    fn copy_from(&self, other: &Self) {
        let _ = std::fs::remove_dir_all(self.data());
        let mut copy = Command::new("cp");
        copy.arg("-a").args([other.data(), self.data()]);
        assert!(copy.status().unwrap().success());
    }

    /// Makes the directory of a voter that has stopped a new cluster.
    fn recover(&self) {
        let args = ["recover", "--force-new-cluster", "--yes", "-s"];
        let output = hearthd(&args).arg(self.storage()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

/// Founders, with the node ids from 1 up.
struct Founders {
    machines: Vec<Machine>,
    list: String,
}

impl Founders {
    fn new(count: usize) -> Self {
        let machines: Vec<Machine> = (0..count).map(|_| Machine::new()).collect();
        let addrs: Vec<String> = machines.iter().map(|it| it.peer.clone()).collect();
        let list = founders(&addrs);
        Self { machines, list }
    }

    fn node(&self, index: usize) -> Server {
        let id = (index + 1).to_string();
        self.machines[index].node(&["--node-id", &id, "--initial-cluster", &self.list])
    }

    fn start(&self) -> Vec<Server> {
        let mut servers: Vec<Server> = (0..self.machines.len()).map(|i| self.node(i)).collect();
        servers.iter_mut().for_each(Server::wait_for_uri);
        self.machines[0].until_healthy(servers.len());
        servers
    }

    /// Starts a sole founder, and restarts it without its list, so that other nodes may get votes.
    fn start_to_grow(&self) -> Vec<Server> {
        self.start().remove(0).stop();
        vec![self.machines[0].serving(&[])]
    }

    /// Returns the indexes of the leader and of a follower.
    fn leader_and_follower(&self) -> (usize, usize) {
        let Value::Int(id) = *item(&self.machines[0].ask("status", vec![]), "leader") else {
            panic!("no leader");
        };
        (id as usize - 1, id as usize % self.machines.len())
    }
}

/// Returns the log of a node that must exit with code 1.
fn refusal(server: Server) -> String {
    let (status, _, log) = server.wait();
    assert_eq!(status.code(), Some(1), "{log}");
    log
}

#[test]
#[ignore = "slow"]
fn directories_that_never_held_a_name_found_and_join_as_asked() {
    let (cluster, late) = (Founders::new(2), Machine::new());
    for machine in cluster.machines.iter().chain([&late]) {
        machine.alone().stop();
    }
    late.alone().kill();
    let _servers = cluster.start();
    cluster.machines[0].register("lamp").unwrap();
    let join = ["--join", &cluster.machines[1].peer];
    let server = late.serving(&join);
    assert!(cluster.machines[1].has("lamp") && late.has("lamp"));
    late.until_healthy(3);
    // It is a member now, and stays the same one.
    server.stop();
    let _server = late.serving(&join);
    late.until_healthy(3);
}

#[test]
fn a_directory_with_names_of_its_own_does_not_start_for_another_cluster() {
    let cluster = Founders::new(2);
    let machine = &cluster.machines[0];
    let server = machine.alone();
    machine.register("lamp").unwrap();
    server.kill();
    let join = || machine.node(&["--join", &cluster.machines[1].peer]);
    for (log, option) in [
        (refusal(cluster.node(0)), "--initial-cluster"),
        (refusal(join()), "--join"),
    ] {
        let problem = format!("ran alone, and {option} asks for another one");
        assert!(
            log.contains(&problem) && log.contains("hearthd dump"),
            "{log}"
        );
    }
    // The first of the two ways out.
    let _server = machine.serving(&[]);
    let _joined = cluster.machines[1].serving(&["--join", &machine.peer]);
    assert!(cluster.machines[1].has("lamp"));
    machine.until_healthy(2);
}

#[test]
#[ignore = "slow"]
fn two_registries_whose_settings_name_each_other_are_not_healthy_and_take_no_writes() {
    let cluster = Founders::new(2);
    let [alpha, beta] = &cluster.machines[..] else {
        unreachable!()
    };
    let servers = cluster.start();
    alpha.register("lamp").unwrap();
    servers.into_iter().for_each(Server::kill);
    alpha.recover();
    beta.recover();
    // Nobody answers at the other address, so its old command line is no mistake.
    let mut first = cluster.node(0);
    first.wait_for_uri();
    alpha.until_healthy(1);
    let mut second = cluster.node(1);
    second.wait_for_uri();
    for (machine, other) in [(alpha, beta), (beta, alpha)] {
        let named = format!("--initial-cluster names {}", other.peer);
        until("it names the other", || machine.ailment().contains(&named));
        until("it refuses writes", || {
            let result = machine.register("dome");
            result.is_err_and(|error| error.to_string().contains("another registry"))
        });
        assert!(machine.has("lamp"));
    }
    second.stop();
    beta.empty();
    let _second = beta.serving(&["--join", &alpha.peer]);
    alpha.until_healthy(2);
    beta.register("dome").unwrap();
}

#[test]
#[ignore = "slow"]
fn a_fenced_node_renews_no_lease_and_takes_no_write_from_its_learner() {
    let (cluster, gamma) = (Founders::new(2), Machine::new());
    let [alpha, beta] = &cluster.machines[..] else {
        unreachable!()
    };
    cluster.start().into_iter().for_each(Server::kill);
    alpha.recover();
    beta.recover();
    let mut first = cluster.node(0);
    first.wait_for_uri();
    let mut learner = gamma.command(&["--learner", "--join", &alpha.peer]);
    learner.args(["--peer-addr", &gamma.peer, "--call-timeout", "2"]);
    let _learner = Server::run(learner);
    let call = |machine: &Machine, method, argument: &Value| {
        let mut client = Client::connect(machine.port)?;
        client.call_object("Hearth.Registry", method, vec![argument.clone()], vec![])
    };
    let lease = call(alpha, "grant_lease", &Value::Int(600)).unwrap();
    until("it renews", || call(&gamma, "renew_lease", &lease).is_ok());

    let _second = cluster.node(1);
    let is_fenced = |error: std::io::Error| error.to_string().contains("another registry");
    until("it refuses writes", || {
        alpha.register("probe").is_err_and(is_fenced)
    });
    std::thread::scope(|scope| {
        for machine in [alpha, &gamma] {
            let (call, lease) = (&call, &lease);
            scope.spawn(move || assert!(is_fenced(machine.register("dome").unwrap_err())));
            scope.spawn(move || {
                assert!(is_fenced(call(machine, "renew_lease", lease).unwrap_err()))
            });
        }
    });
    assert!(!alpha.has("dome"));
}

#[test]
fn a_node_that_was_left_behind_is_an_alarm_and_does_not_stop_the_recovered_one() {
    let cluster = Founders::new(2);
    let alpha = &cluster.machines[0];
    cluster.start().into_iter().for_each(Server::kill);
    alpha.recover();
    let _stale = cluster.node(1);
    let mut recovered = cluster.node(0);
    recovered.wait_for_uri();
    until("it names the other", || {
        alpha.ailment().contains("--initial-cluster names")
    });
    alpha.register("lamp").unwrap();
}

#[test]
fn a_node_that_is_recovered_beside_its_working_cluster_takes_no_writes() {
    let cluster = Founders::new(3);
    let mut servers = cluster.start();
    let (leader, index) = cluster.leader_and_follower();
    let (leader, follower) = (&cluster.machines[leader], &cluster.machines[index]);
    servers.remove(index).stop();
    follower.recover();
    // Its settings name no other node.
    let _recovered = follower.serving(&[]);
    until("it refuses writes", || {
        let result = follower.register("lamp");
        result.is_err_and(|error| error.to_string().contains("another registry"))
    });
    leader.register("dome").unwrap();
    assert!(
        leader
            .ailment()
            .contains("another cluster of the same name")
    );
}

#[test]
#[ignore = "slow"]
fn a_founder_whose_directory_was_emptied_notices_the_members_that_call_it() {
    let (cluster, beta) = (Founders::new(1), Machine::new());
    let alpha = &cluster.machines[0];
    let mut servers = cluster.start_to_grow();
    let _joined = beta.serving(&["--join", &alpha.peer]);
    alpha.until_healthy(2);
    servers.remove(0).kill();
    alpha.empty();
    let mut emptied = cluster.node(0);
    emptied.wait_for_uri();
    alpha.register("lamp").unwrap_err();
    assert!(alpha.ailment().contains("a node at 127.0.0.1 calls"));
}

#[test]
#[ignore = "slow"]
fn a_sole_founder_serves_nobody_while_the_handshakes_of_its_callers_time_out() {
    use std::time::{Duration, Instant};
    let cluster = Founders::new(1);
    let (peer, began) = (cluster.machines[0].peer.clone(), Instant::now());
    // Returns the time up to which it has called without a long gap, which a busy machine may cause.
    let caller = std::thread::spawn(move || {
        let mut last = began;
        while began.elapsed() < Duration::from_secs(5) {
            drop(std::net::TcpStream::connect(&peer));
            let now = Instant::now();
            if now - last > Duration::from_secs(1) {
                break;
            }
            last = now;
            std::thread::sleep(Duration::from_millis(100));
        }
        last
    });
    let mut founder = cluster.node(0);
    founder.wait_for_uri();
    assert!(Instant::now() > caller.join().unwrap());
    cluster.machines[0].register("lamp").unwrap();
}

#[test]
fn fencing_tokens_grow_when_the_operator_returns_to_an_older_registry() {
    let (old, empty) = (Machine::new(), Machine::new());
    let tokens = [&old, &empty, &old].map(|machine| {
        let _server = machine.alone();
        let mut client = Client::connect(machine.port).unwrap();
        let mut call = |method, args| {
            client
                .call_object("Hearth.Registry", method, args, vec![])
                .unwrap()
        };
        let lease = call("grant_lease", vec![Value::Int(600)]);
        let record = call(
            "register",
            vec!["dome".into(), "PYRO:o@h:1".into(), Value::None, lease],
        );
        let token = item(&record, "token");
        assert_eq!(item(&call("get", vec!["dome".into()]), "token"), token);
        token.as_str().unwrap().parse::<i64>().unwrap()
    });
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[test]
#[ignore = "slow"]
fn a_voter_that_has_gone_back_in_time_is_an_alarm_and_catches_up() {
    let (cluster, copy) = (Founders::new(3), Machine::new());
    let mut servers = cluster.start();
    let (leader, index) = cluster.leader_and_follower();
    let (leader, follower) = (&cluster.machines[leader], &cluster.machines[index]);
    servers.remove(index).stop();
    copy.copy_from(follower);
    let mut server = cluster.node(index);
    server.wait_for_uri();
    for number in 0..20 {
        follower.register(&format!("name.{number}")).unwrap();
    }
    leader.until_healthy(3);
    server.stop();
    follower.copy_from(&copy);
    let mut server = cluster.node(index);
    server.wait_for_uri();
    assert!(follower.has("name.19"));
    let id = index + 1;
    for machine in &cluster.machines {
        let reason = machine.ailment();
        assert!(
            reason.contains(&format!("node {id} has gone back in time")),
            "{reason}"
        );
        assert!(
            reason.contains(&format!("nsctl cluster remove {id}")),
            "{reason}"
        );
    }
    leader.ask("remove", vec![Value::Int(id as i64)]);
    leader.until_healthy(2);
}

#[test]
#[ignore = "slow"]
fn a_copy_does_not_take_the_place_of_a_member_that_runs() {
    let (cluster, clone) = (Founders::new(3), Machine::new());
    let mut servers = cluster.start();
    let (leader, index) = cluster.leader_and_follower();
    let (leader, original) = (&cluster.machines[leader], &cluster.machines[index]);
    servers.remove(index).stop();
    clone.copy_from(original);
    let mut server = cluster.node(index);
    server.wait_for_uri();
    let join = ["--join", &leader.peer];
    let log = refusal(clone.node(&join));
    let id = index + 1;
    assert!(
        log.contains(&format!("node {id} already runs at {}", original.peer)),
        "{log}"
    );
    leader.until_healthy(3);

    // A move, after which the old service starts again.
    server.stop();
    clone.copy_from(original);
    let _moved = clone.serving(&join);
    leader.until_healthy(3);
    let left_behind = cluster.node(index);
    until("it is an alarm", || {
        leader.ailment().contains(&format!("node {id} runs twice"))
    });
    let log = refusal(left_behind);
    assert!(
        log.contains(&format!("node {id} already runs at {}", clone.peer)),
        "{log}"
    );
    leader.until_healthy(3);
    clone.register("lamp").unwrap();
}

#[test]
#[ignore = "slow"]
fn a_copy_does_not_take_the_place_of_a_member_that_is_slow() {
    let (cluster, clone) = (Founders::new(3), Machine::new());
    let mut servers = cluster.start();
    let (leader, index) = cluster.leader_and_follower();
    let (leader, original) = (&cluster.machines[leader], &cluster.machines[index]);
    servers.remove(index).stop();
    clone.copy_from(original);
    let mut server = cluster.node(index);
    server.wait_for_uri();
    server.pause();
    let copy = clone.node(&["--join", &leader.peer]);
    // Longer than members wait for each other's handshake and report.
    std::thread::sleep(Duration::from_secs(8));
    server.signal(Signal::CONT);
    let log = refusal(copy);
    let id = index + 1;
    assert!(
        log.contains(&format!("node {id} already runs at {}", original.peer)),
        "{log}"
    );
    leader.until_healthy(3);
}

#[test]
#[ignore = "slow"]
fn another_name_for_the_same_address_is_no_copy() {
    let (cluster, mut beta) = (Founders::new(1), Machine::new());
    let _servers = cluster.start_to_grow();
    let join = ["--join", &cluster.machines[0].peer];
    let server = beta.serving(&join);
    beta.until_healthy(2);
    server.stop();
    beta.peer = beta.peer.replace("127.0.0.1", "localhost");
    let _server = beta.serving(&join);
    until("the cluster has the new name", || {
        format!("{:?}", beta.members()).contains(&beta.peer)
    });
}

#[test]
#[ignore = "slow"]
fn a_learner_in_memory_follows_its_cluster_through_a_recovery() {
    let (cluster, laptop) = (Founders::new(2), Machine::new());
    let alpha = &cluster.machines[0];
    let servers = cluster.start();
    let mut learner = laptop.learner(alpha);
    laptop.register("lamp").unwrap();
    servers.into_iter().for_each(Server::kill);
    alpha.recover();
    let _server = alpha.serving(&[]);
    alpha.register("dome").unwrap();
    until("the learner has the new name", || laptop.has("dome"));
    assert!(laptop.has("lamp") && !learner.has_ended());
    alpha.until_healthy(1);
}

#[test]
fn a_learner_in_memory_leaves_when_it_stops_and_one_with_a_disk_stays() {
    let (cluster, laptop, desktop) = (Founders::new(1), Machine::new(), Machine::new());
    let alpha = &cluster.machines[0];
    let _servers = cluster.start();
    let (status, _, log) = laptop.learner(alpha).stop();
    assert!(status.success() && !log.contains("ERROR"), "{log}");
    until("it has left", || alpha.members().len() == 1);
    let join = ["--join", &alpha.peer, "--learner"];
    desktop.serving(&join).stop();
    let _server = desktop.serving(&join);
    assert_eq!(alpha.members().len(), 2);
}

#[test]
#[ignore = "slow"]
fn a_learner_that_was_removed_while_it_slept_joins_again() {
    let (cluster, laptop) = (Founders::new(1), Machine::new());
    let alpha = &cluster.machines[0];
    let _servers = cluster.start();
    let learner = laptop.learner(alpha);
    learner.pause();
    alpha.ask("remove", vec![Value::Int(2)]);
    alpha.register("lamp").unwrap();
    // Longer than any node takes to learn of a removal that an operator means for it.
    std::thread::sleep(std::time::Duration::from_secs(11));
    learner.signal(Signal::CONT);
    until("it serves again", || laptop.has("lamp"));
    assert_eq!(alpha.members().len(), 2);
}

#[test]
#[ignore = "slow"]
fn the_first_name_with_an_owner_needs_neither_a_learner_nor_all_voters() {
    let (cluster, laptop) = (Founders::new(3), Machine::new());
    let servers = cluster.start();
    laptop.learner(&cluster.machines[0]).kill();
    servers.into_iter().for_each(Server::kill);
    let rules = laptop.folder.path().join("rules.toml");
    let text = "[[rule]]\nwho = 'anyone'\nmay = ['read', 'write:own']\n";
    std::fs::write(&rules, text).unwrap();
    let two = &cluster.machines[..2];
    let start = |machine: &Machine| machine.node(&["--access", rules.to_str().unwrap()]);
    let mut servers: Vec<Server> = two.iter().map(start).collect();
    servers.iter_mut().for_each(Server::wait_for_uri);
    two[1].register("lamp").unwrap();
}
