//! A cluster of real nodes as its clients see it, also while some of the nodes are down.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::io;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support;
use crate::support::client::{Client, Entry};
use crate::support::cluster::{Cluster, item, until};
use crate::support::{Server, hearthd};
use hearth_test_support::{reserved_addr, reserved_addrs, reserved_port};
use hearth_wire::Value;
use rustix::process::Signal;

fn entry(uri: &str) -> Entry {
    Entry {
        uri: uri.to_owned(),
        tags: BTreeSet::new(),
    }
}

#[test]
fn what_is_registered_at_one_node_is_found_at_all_others_at_once() {
    let cluster = Cluster::found(3);
    let mut clients: Vec<Client> = cluster.ids().iter().map(|&id| cluster.client(id)).collect();
    for number in 0..150 {
        let name = format!("name.{number}");
        let uri = format!("PYRO:object_{number}@host:1");
        clients[number % 3].register(&name, &entry(&uri)).unwrap();
        for reader in [1, 2] {
            let found = clients[(number + reader) % 3].lookup(&name).unwrap();
            assert_eq!(found, uri);
        }
    }
    for client in &mut clients {
        assert_eq!(client.count().unwrap(), Value::Int(151));
    }
}

#[test]
#[ignore = "slow"]
fn a_leader_that_is_stopped_hands_over_first() {
    let mut cluster = Cluster::found(3);
    let leader = cluster.leader(1);
    let others: Vec<u64> = cluster
        .ids()
        .into_iter()
        .filter(|&id| id != leader)
        .collect();
    let mut client = cluster.client(others[0]);
    client.register("before", &entry("PYRO:o@h:1")).unwrap();
    // The stopping leader waits up to five seconds for a client that does not read its replies, which exceed
    // the buffers of the socket. Another node must lead before that wait begins.
    let mut slow = cluster.client(leader);
    for number in 0..20 {
        let uri = format!("PYRO:{}@h:1", "o".repeat(100_000));
        slow.register(&format!("long.{number}"), &entry(&uri))
            .unwrap();
    }
    for _ in 0..8 {
        slow.send("list").unwrap();
    }
    slow.wait_for_bytes().unwrap();
    let stopping = cluster.take(leader);
    let port = stopping.port();
    stopping.signal(Signal::TERM);
    // No client of the other nodes sees an error, during the stop or after it.
    let has_stopped = Arc::new(AtomicBool::new(false));
    let ended = Arc::clone(&has_stopped);
    let writes = std::thread::spawn(move || {
        let mut count = 0;
        let mut longest = Duration::ZERO;
        let mut after_its_end = 0;
        while after_its_end < 50 {
            let began = Instant::now();
            client
                .register(&format!("during.{count}"), &entry("PYRO:o@h:1"))
                .unwrap();
            longest = longest.max(began.elapsed());
            count += 1;
            after_its_end += usize::from(ended.load(Ordering::Relaxed));
        }
        (count, longest)
    });
    until("its port closes, with which the wait begins", || {
        std::net::TcpStream::connect(("127.0.0.1", port)).is_err()
    });
    assert!(others.iter().any(|&id| cluster.leader(id) != leader));
    let (status, printed, log) = stopping.wait();
    drop(slow);
    has_stopped.store(true, Ordering::Relaxed);
    let (count, longest) = writes.join().unwrap();
    assert_eq!(status.code(), Some(0), "{log}");
    assert_eq!(printed.last().unwrap(), "NS shut down.");
    assert!(log.contains("did not finish in time"), "{log}");
    assert!(others.contains(&cluster.leader(others[0])));
    println!("{count} registrations meanwhile, the longest took {longest:?}");
    let found = cluster.client(others[1]).count().unwrap();
    assert_eq!(found, Value::Int(count + 22));
}

#[test]
fn a_node_that_waits_for_the_others_serves_nobody_and_stops_when_told() {
    let addrs = reserved_addrs(3);
    let founders = support::cluster::founders(&addrs);
    let client_port = reserved_port().to_string();
    let folder = tempfile::tempdir().unwrap();
    let storage = format!("rocksdb:{}", folder.path().display());
    let args = |more: &[&str]| {
        let mut command = hearthd(&["-n", "127.0.0.1", "-p", &client_port, "--node-id", "2"]);
        command.args(["-s", &storage]);
        command
            .args(["--initial-cluster", &founders])
            .args(more)
            .args(["--log-level", "info"]);
        command
    };
    let mut server = Server::spawn(args(&[]));
    // It listens for the other nodes, which is as far as it can get alone.
    until("it listens for peers", || {
        TcpStream::connect(&addrs[1]).is_ok()
    });
    until("it says so", || server.log_so_far().contains("waiting for"));
    let refused = TcpStream::connect(("127.0.0.1", client_port.parse().unwrap()));
    assert_eq!(
        refused.unwrap_err().kind(),
        io::ErrorKind::ConnectionRefused
    );
    assert!(!server.has_ended());
    let (status, printed, log) = server.stop();
    assert_eq!(status.code(), Some(0), "{log}");
    assert!(printed.is_empty(), "{printed:?}");
    assert!(log.contains("stopped during the start"), "{log}");
    assert!(log.contains("waiting for"), "{log}");
}

#[test]
#[ignore = "slow"]
fn a_founder_that_waits_long_warns_once_and_names_the_others() {
    let addrs = reserved_addrs(3);
    let founders = support::cluster::founders(&addrs);
    let folder = tempfile::tempdir().unwrap();
    let storage = format!("rocksdb:{}", folder.path().join("data").display());
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--node-id", "1"]);
    command.args(["-s", &storage, "--initial-cluster", &founders]);
    let server = Server::spawn(command);
    let warning = "WARN hearth_raft::bootstrap::waits: this node does not serve yet";
    until("it warns", || server.log_so_far().contains(warning));
    let (_, _, log) = server.stop();
    assert_eq!(log.matches(warning).count(), 1, "{log}");
    for (addr, id) in addrs[1..].iter().zip(2..) {
        let reason = format!("founder {id} at {addr}: Connection refused");
        assert!(log.contains(&reason), "{log}");
    }
}

#[test]
fn an_emptied_sole_founder_founds_no_second_registry() {
    let folder = tempfile::tempdir().unwrap();
    let [founder_addr, joiner_addr] = [reserved_addr(), reserved_addr()];
    let node = |name: &str, options: &[&str]| {
        let storage = format!("rocksdb:{}", folder.path().join(name).display());
        let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "-s", &storage]);
        command.args(options);
        command
    };
    let founding = ["--node-id", "1", "--initial-cluster", &founder_addr];
    let continuing = ["--peer-addr", &founder_addr];
    let ask = |server: &Server, method, args| {
        let mut client = Client::connect(server.port()).unwrap();
        client.call_object("Hearth.Cluster", method, args, vec![])
    };

    // The list of one and a second voter never come together.
    let founder = Server::run(node("founder", &founding));
    let joining = ["--join", &founder_addr, "--peer-addr", &joiner_addr];
    let joiner = Server::run(node("joiner", &joining));
    let way_out = format!("restart it with --peer-addr {founder_addr} in place of");
    until("the promotion is refused", || {
        let answer = ask(&founder, "promote", vec![Value::Int(2)])
            .unwrap_err()
            .to_string();
        assert!(!answer.contains("already a voter"), "{answer}");
        answer.contains(&way_out)
    });
    until("the health status names the way out", || {
        let health = ask(&founder, "health", vec![]).unwrap();
        format!("{:?}", item(&health, "alarms"))
            .contains("--peer-addr in place of --initial-cluster")
    });
    founder.stop();
    let founder = Server::run(node("founder", &continuing));
    until("the second node votes", || {
        *item(&ask(&founder, "health", vec![]).unwrap(), "voters_ready") == Value::Int(2)
    });
    // With two voters, an acknowledged write shows that the founder has stored the new membership.
    let mut client = Client::connect(founder.port()).unwrap();
    client.register("a", &entry("PYRO:o@h:1")).unwrap();
    founder.stop();

    // A cluster that has grown under an earlier release has both, and starts.
    let (_, _, log) = Server::run(node("founder", &founding)).stop();
    let advice = format!("by --peer-addr {founder_addr} --join {joiner_addr}: ");
    assert!(log.contains(&advice), "{log}");
    joiner.stop();
    let dir = folder.path().join("founder");
    std::fs::remove_dir_all(&dir).unwrap();
    for options in [&founding[..], &continuing] {
        let mut emptied = Server::spawn(node("founder", options));
        until("it exits", || emptied.has_ended());
        let (status, _, log) = emptied.wait();
        assert!(!status.success() && log.contains("--join"), "{log}");
        assert!(!dir.exists());
    }
    std::fs::remove_file(dir.with_extension("has-voters")).unwrap();
    Server::run(node("founder", &founding));
}

#[test]
fn a_dead_member_has_one_reason() {
    let mut cluster = Cluster::found(3);
    cluster.take(3).kill();
    until("the reason is the refused connection alone", || {
        let health = cluster.ask(1, "health", vec![]).unwrap();
        let mut reasons = item(&health, "reason")
            .as_str()
            .unwrap_or_default()
            .split("; ");
        reasons.any(|reason| reason == "node 3 (127.0.0.1) does not answer: connection refused")
    });
}

#[test]
fn a_node_that_restarts_alone_says_that_it_waits_for_a_majority() {
    let mut cluster = Cluster::found(3);
    for id in cluster.ids() {
        cluster.take(id).kill();
    }
    cluster.spawn(1, &["--log-level", "info"]);
    let line = format!(
        "waiting for a majority, 2 of 3 voters; it cannot reach voter 2 at {}: connection refused; voter 3 at",
        cluster.addrs[1]
    );
    until("it says so", || {
        cluster.node(1).log_so_far().contains(&line)
    });
}

#[test]
#[ignore = "slow"]
fn the_default_log_says_when_the_majority_is_lost_and_when_it_is_back() {
    let mut cluster = Cluster::found(3);
    cluster.take(2).kill();
    cluster.take(3).kill();
    let log_after_loss = |cluster: &Cluster| {
        let log = cluster.node(1).log_so_far();
        let (_, rest) = log.rsplit_once("this node has lost its majority")?;
        Some(rest.to_owned())
    };
    until("it logs the loss", || log_after_loss(&cluster).is_some());
    cluster.start(2, &[]);
    until("it logs the return", || {
        log_after_loss(&cluster).is_some_and(|rest| rest.contains("the majority is back"))
    });
}

#[test]
#[ignore = "slow"]
fn a_learner_in_memory_returns_without_a_warning() {
    let cluster = Cluster::found(1);
    let join = cluster.addrs[0].clone();
    let peer_addr = reserved_addr();
    let start = || {
        let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--learner"]);
        command.args(["--join", &join, "--peer-addr", &peer_addr]);
        Server::run(command)
    };
    start().kill();
    // It receives the log with the membership of its earlier life.
    let (_, _, log) = start().stop();
    assert_eq!(log, "");
}

#[test]
fn only_the_caller_warns_of_another_node_at_a_members_address() {
    let cluster = Cluster::found(1);
    let join = cluster.addrs[0].clone();
    let port = reserved_port();
    let start = |host: &str| {
        let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--learner"]);
        command.args(["--join", &join, "--peer-addr", &format!("{host}:{port}")]);
        command.args(["--log-level", "warn,hearth_raft::rpc::turn_away=info"]);
        Server::run(command)
    };
    start("127.0.0.1").kill();
    // Under another spelling of the address it does not replace node 2, so the leader keeps calling it in that node's place.
    let successor = start("localhost");
    let reason = "expected node 2 at this address, found node 3";
    let line_of = |node: &Server| {
        until("it logs the reason", || node.log_so_far().contains(reason));
        let log = node.log_so_far();
        let line = log.lines().find(|line| line.contains(reason));
        line.unwrap().to_owned()
    };
    let (caller, called) = (line_of(cluster.node(1)), line_of(&successor));
    assert!(caller.contains(" WARN "), "{caller}");
    assert!(called.contains(" INFO "), "{called}");
}

#[test]
fn ports_in_use_are_named_before_anything_is_waited_for() {
    let addrs = reserved_addrs(3);
    let founders = support::cluster::founders(&addrs);
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken_port = taken.local_addr().unwrap().port().to_string();
    let folder = tempfile::tempdir().unwrap();
    let storage = format!("rocksdb:{}", folder.path().display());
    let run = |port: &str| {
        let mut command = hearthd(&["-n", "127.0.0.1", "-p", port, "--node-id", "1"]);
        command.args(["-s", &storage]);
        let output = command
            .args(["--initial-cluster", &founders])
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8(output.stderr).unwrap()
    };
    let text = run(&taken_port);
    assert!(
        text.contains(&format!("127.0.0.1:{taken_port} is in use")),
        "{text}"
    );
    assert!(text.contains("--port"), "{text}");
    let _peer = TcpListener::bind(&addrs[0]).unwrap();
    let text = run("0");
    assert!(text.contains(&format!("{} is in use", addrs[0])), "{text}");
    assert!(text.contains("--peer-addr"), "{text}");
}

#[test]
fn a_removed_node_ends_with_its_own_exit_code() {
    let mut cluster = Cluster::found(3);
    let leader = cluster.leader(1);
    let removed = cluster.ids().into_iter().find(|&id| id != leader).unwrap();
    let asked = cluster.ids().into_iter().find(|&id| id != removed).unwrap();
    let id = Value::Int(i64::try_from(removed).unwrap());
    cluster.ask(asked, "remove", vec![id]).unwrap();
    // The removed node stops by itself, and a restart does not help.
    let ended = cluster.take(removed).wait();
    let started_again = Server::spawn(cluster.command(removed)).wait();
    for (status, printed, log) in [ended, started_again] {
        assert_eq!(status.code(), Some(3), "{printed:?} {log}");
        assert!(
            log.contains(&format!("node {removed} was removed")),
            "{log}"
        );
        assert_ne!(printed.last().map(String::as_str), Some("NS shut down."));
    }
    let members = cluster.ask(asked, "members", vec![]).unwrap();
    let Value::List(members) = members else {
        panic!("{members:?}");
    };
    assert_eq!(members.len(), 2);
}

#[test]
fn each_mode_of_reading_does_what_it_says_when_the_majority_is_gone() {
    let mut cluster = Cluster::found(1);
    let modes = [(2, "linearizable"), (3, "available"), (4, "stale")];
    for (id, mode) in modes {
        // A read at the available node that waited for this timeout would hang.
        let timeout = if mode == "available" { "3600" } else { "12" };
        cluster.join(id, &["--reads", mode, "--call-timeout", timeout]);
    }
    let mut clients = modes.map(|(id, _)| cluster.client(id));
    for (number, writer) in [0, 1, 2].into_iter().enumerate() {
        let name = format!("name.{number}");
        clients[writer]
            .register(&name, &entry("PYRO:o@h:1"))
            .unwrap();
        clients[0].lookup(&name).unwrap();
        clients[1].lookup(&name).unwrap();
        // A stale read may see the write later.
        until("the stale copy has it, too", || {
            clients[2].lookup(&name).is_ok()
        });
    }
    cluster.take(1).kill();
    let [linearizable, available, stale] = &mut clients;
    // Every read of these two nodes is answered, before and after the loss is noticed.
    until("the loss is noticed", || {
        available.lookup("name.0").unwrap();
        stale.lookup("name.0").unwrap();
        *item(&cluster.ask(3, "health", vec![]).unwrap(), "ready") == Value::Bool(false)
    });
    for _ in 0..20 {
        available.lookup("name.1").unwrap();
        available.list().unwrap();
        stale.lookup("name.1").unwrap();
        stale.list().unwrap();
    }

    let health = cluster.ask(3, "health", vec![]).unwrap();
    assert_eq!(*item(&health, "healthy"), Value::Bool(false));
    let Value::List(alarms) = item(&health, "alarms") else {
        panic!("{health:?}");
    };
    let told = alarms.iter().filter_map(Value::as_str);
    assert!(
        told.into_iter().any(|alarm| alarm.contains("own copy")),
        "{alarms:?}"
    );

    // Both calls take until their deadline, so they run at the same time.
    let began = Instant::now();
    let after_the_timeout = |error: String| {
        // The default is ten seconds.
        assert!(began.elapsed() >= Duration::from_secs(12), "{error}");
        error
    };
    let (read, write) = std::thread::scope(|scope| {
        let read = scope
            .spawn(|| after_the_timeout(linearizable.lookup("name.0").unwrap_err().to_string()));
        let write = stale.register("more", &entry("PYRO:o@h:1"));
        let write = after_the_timeout(write.unwrap_err().to_string());
        (read.join().unwrap(), write)
    });
    assert!(read.contains("NamingError"), "{read}");
    assert!(read.contains("\"no quorum: "), "{read}");
    assert!(write.contains("NamingError"), "{write}");
    let knows = write.contains("\"no quorum: ") || write.contains("\"outcome unknown: ");
    assert!(knows, "{write}");

    // Once the majority is back, all modes work as before.
    cluster.start(1, &[]);
    linearizable.lookup("name.0").unwrap();
    available.register("later", &entry("PYRO:o@h:1")).unwrap();
    linearizable.lookup("later").unwrap();
    until("all is well at the available one", || {
        available.lookup("later").unwrap();
        *item(&cluster.ask(3, "health", vec![]).unwrap(), "healthy") == Value::Bool(true)
            && cluster.node(3).log_so_far().contains("a majority again")
    });
    let (_, _, log) = cluster.take(3).stop();
    assert!(log.contains("answered from its own copy"), "{log}");
    assert!(log.contains("a majority again"), "{log}");
}

/// Returns the reply of a node's broadcast responder, `None` if it is silent.
fn broadcast(server: &Server) -> Option<String> {
    let line = server
        .printed
        .iter()
        .find_map(|line| line.strip_prefix("Broadcast server running on "))
        .unwrap();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket
        .set_read_timeout(Some(Duration::from_millis(300)))
        .unwrap();
    socket.send_to(b"GET_NSURI", line).unwrap();
    let mut reply = [0; 200];
    let (len, _) = socket.recv_from(&mut reply).ok()?;
    Some(String::from_utf8_lossy(&reply[..len]).into_owned())
}

#[test]
fn a_node_answers_broadcasts_with_its_own_address_while_it_can_serve() {
    const OPEN: [&str; 6] = ["-n", "0.0.0.0", "--bchost", "127.0.0.1", "--bcport", "0"];
    let mut cluster = Cluster::found_with(3, |_| OPEN.to_vec());
    for id in cluster.ids() {
        let node = cluster.node(id);
        let uri = format!("PYRO:Pyro.NameServer@127.0.0.1:{}", node.port());
        until("it answers with its own address", || {
            broadcast(node).as_deref() == Some(uri.as_str())
        });
    }
    // First one node is stopped and two run, then one node is alone.
    cluster.take(3).kill();
    until("two of three answer", || {
        [1, 2]
            .iter()
            .all(|&id| broadcast(cluster.node(id)).is_some())
    });
    cluster.take(2).kill();
    until("one of three is silent", || {
        broadcast(cluster.node(1)).is_none()
    });
    for _ in 0..5 {
        assert_eq!(broadcast(cluster.node(1)), None);
    }
    cluster.start(2, &OPEN);
    until("two of three answer again", || {
        [1, 2]
            .iter()
            .all(|&id| broadcast(cluster.node(id)).is_some())
    });
}

#[test]
#[ignore = "slow"]
fn a_pyro_address_that_is_given_to_join_is_told() {
    let cluster = Cluster::found(1);
    let pyro_addr = format!("127.0.0.1:{}", cluster.node(1).port());
    let peer_addr = reserved_addr();
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--learner"]);
    command
        .args(["--join", &pyro_addr, "--peer-addr", &peer_addr])
        .args(["--log-level", "info"]);
    let mut joiner = Server::spawn(command);
    until("it listens for peers", || {
        TcpStream::connect(&peer_addr).is_ok()
    });
    // The node retries: a second attempt shows that the first one failed.
    let mut seen = String::new();
    until("it says what is wrong", || {
        if joiner.has_ended() {
            return true;
        }
        seen = joiner.log_so_far();
        seen.contains("speaks Pyro")
    });
    let (_, _, log) = joiner.stop();
    assert!(
        log.contains("each other at the port of --peer-addr"),
        "{log}"
    );
}
