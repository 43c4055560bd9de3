//! Messages to the service manager, as systemd receives them.

#![allow(clippy::unwrap_used)]

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use crate::support::client::Client;
use crate::support::cluster::{Cluster, founders};
use crate::support::load::entry;
use crate::support::{PATIENCE, Server, hearthd};
use hearth_test_support::reserved_addrs;
use hearth_wire::Value;
use rustix::process::Signal;

/// Receives messages until one contains `text`, and returns it.
fn wait_for(socket: &UnixDatagram, text: &str) -> String {
    let mut buffer = [0; 4096];
    let began = Instant::now();
    loop {
        // The messages of the watchdog keep the socket from timing out.
        assert!(began.elapsed() < PATIENCE, "no message with {text}");
        let len = socket.recv(&mut buffer);
        let len = len.unwrap_or_else(|error| panic!("no message with {text}: {error}"));
        let message = String::from_utf8_lossy(&buffer[..len]).into_owned();
        if message.contains(text) {
            return message;
        }
        assert!(!message.contains("STOPPING=1"), "no message with {text}");
    }
}

/// Makes the test the service manager of `command`, with a socket in `dir`.
fn manage(command: &mut Command, dir: &Path) -> UnixDatagram {
    let path = dir.join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    command.env("NOTIFY_SOCKET", &path);
    socket
}

#[test]
fn systemd_learns_of_readiness_reloads_health_and_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0"]);
    let socket = manage(&mut command, dir.path());
    command
        .env("WATCHDOG_USEC", "200000")
        .env_remove("WATCHDOG_PID");
    let server = Server::run(command);

    wait_for(&socket, "STATUS=starting");
    wait_for(&socket, "READY=1");
    wait_for(&socket, "STATUS=node 1: leader, 0 names");
    let mut client = Client::connect(server.port()).unwrap();
    client.register("a", &entry("a")).unwrap();
    wait_for(&socket, "STATUS=node 1: leader, 1 name\n");
    for _ in 0..3 {
        wait_for(&socket, "WATCHDOG=1");
    }
    server.signal(Signal::HUP);
    let reloading = wait_for(&socket, "RELOADING=1");
    assert!(reloading.contains("\nMONOTONIC_USEC="), "{reloading}");
    wait_for(&socket, "READY=1");
    server.signal(Signal::TERM);
    wait_for(&socket, "STOPPING=1");
    let (status, _, log) = server.wait();
    assert!(status.success(), "{log}");
}

#[test]
fn the_status_of_a_waiting_founder_names_the_others() {
    for option in ["--node-id", "--peer-addr"] {
        let (dir, addrs) = (tempfile::tempdir().unwrap(), reserved_addrs(3));
        let value = if option == "--node-id" {
            "2".to_owned()
        } else {
            addrs[1].to_string()
        };
        let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", option, &value]);
        command.args(["--initial-cluster", &founders(&addrs)]);
        command.args(["-s", &format!("rocksdb:{}/data", dir.path().display())]);
        let socket = manage(&mut command, dir.path());
        let _server = Server::spawn(command);
        let status = wait_for(&socket, "STATUS=starting");
        let others = format!("all other founders: {}, {}\n", addrs[0], addrs[2]);
        assert!(status.contains(&others), "{status}");
    }
}

#[test]
fn the_last_status_of_a_removed_node_says_so() {
    let (dir, mut cluster) = (tempfile::tempdir().unwrap(), Cluster::found(3));
    cluster.take(3).stop();
    let mut command = cluster.command(3);
    let socket = manage(&mut command, dir.path());
    let removed = Server::run(command);
    wait_for(&socket, "READY=1");
    cluster.ask(1, "remove", vec![Value::Int(3)]).unwrap();
    // The wait for another message fails at this one.
    let mut status = wait_for(&socket, "STOPPING=1");
    if !status.contains("STATUS=stopped") {
        status = wait_for(&socket, "STATUS=stopped");
    }
    assert!(status.contains("removed"), "{status}");
    assert_eq!(removed.wait().0.code(), Some(3));
}

#[test]
fn a_manager_at_an_abstract_socket_learns_of_readiness() {
    let name = format!("hearth-notify-{}", std::process::id());
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0"]);
    command.env("NOTIFY_SOCKET", format!("@{name}"));
    let _server = Server::run(command);
    wait_for(&socket, "READY=1");
}

#[test]
fn a_manager_that_cannot_be_reached_is_named_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0"]);
    command.env("NOTIFY_SOCKET", dir.path().join("missing"));
    let server = Server::run(command);
    server.signal(Signal::TERM);
    let (status, _, log) = server.wait();
    assert!(status.success(), "{log}");
    assert_eq!(log.matches("NOTIFY_SOCKET").count(), 1, "{log}");
}
