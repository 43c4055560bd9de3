//! Metrics of a running node, and the log of slow calls.

#![allow(clippy::unwrap_used)]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use hearth_test_support::reserved_addr;
use hearth_wire::{Family, Value};
use rustix::process::Signal;

use crate::support::client::Client;
use crate::support::cluster::{Cluster, until};
use crate::support::load::entry;
use crate::support::{PATIENCE, Server, hearthd, start_node};

/// Returns the body of `GET /metrics`.
fn scrape(addr: &str) -> String {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let request = format!("GET /metrics HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    let head = head.to_ascii_lowercase();
    assert!(head.contains("content-type: text/plain"), "{head}");
    body.to_owned()
}

/// Returns the sum of the series of a metric that have all of these labels.
fn sum(text: &str, metric: &str, labels: &[(&str, &str)]) -> f64 {
    let series = text.lines().filter_map(|line| {
        let (series, value) = line.rsplit_once(' ')?;
        let rest = series.strip_prefix(metric)?;
        let is_it = rest.is_empty() || rest.starts_with('{');
        let has = |(label, value): &(&str, &str)| rest.contains(&format!("{label}=\"{value}\""));
        (is_it && labels.iter().all(has)).then(|| value.parse::<f64>().unwrap())
    });
    series.sum()
}

#[test]
fn calls_of_each_kind_are_counted() {
    let addr = &reserved_addr();
    let server = start_node(&["-n", "127.0.0.1", "-p", "0", "--http", addr]);
    let before = scrape(addr);
    let mut client = Client::connect(server.port()).unwrap();
    for name in ["a", "b", "c"] {
        client.register(name, &entry(name)).unwrap();
    }
    client.lookup("a").unwrap();
    client.lookup("b").unwrap();
    client.lookup("hostile \"name\"\n} 1").unwrap_err();
    client.list().unwrap();
    client.count().unwrap();
    client.remove("c").unwrap();
    client.call("no_such_method", vec![], vec![]).unwrap_err();
    client
        .call_object("Hearth.Cluster", "status", vec![], vec![])
        .unwrap();
    client.send_batch("lookup", vec!["a".into()], 5).unwrap();
    client.wait_for_bytes().unwrap();
    let mut old = Client::connect_as(Family::Pyro4, server.port()).unwrap();
    old.lookup("a").unwrap();

    let now = scrape(addr);
    let calls = |labels: &[(&str, &str)]| {
        let count = |text: &str| sum(text, "hearth_requests_total", labels);
        count(&now) - count(&before)
    };
    for (method, result, count) in [
        ("register", "ok", 3.0),
        ("lookup", "ok", 3.0),
        ("lookup", "error", 1.0),
        ("list", "ok", 1.0),
        ("count", "ok", 1.0),
        ("remove", "ok", 1.0),
        ("other", "error", 1.0),
        ("cluster", "ok", 1.0),
        ("batch", "ok", 1.0),
    ] {
        let labels = [("method", method), ("result", result)];
        assert_eq!(calls(&labels), count, "{method} {result}\n{now}");
    }
    let old_lookups = [("method", "lookup"), ("protocol", "pyro4")];
    assert_eq!(calls(&old_lookups), 1.0, "{now}");
    for (metric, value) in [
        ("hearth_names", 2.0),
        ("hearth_connections", 2.0),
        ("hearth_connections_accepted_total", 2.0),
        ("hearth_batched_calls_total", 5.0),
        ("hearth_request_duration_seconds_count", 13.0),
        ("hearth_raft_has_leader", 1.0),
        ("hearth_ready", 1.0),
    ] {
        assert_eq!(sum(&now, metric, &[]), value, "{metric}\n{now}");
    }
    assert!(sum(&now, "process_resident_memory_bytes", &[]) > 1e6);
    assert!(!now.contains("hostile"), "{now}");
}

#[test]
fn a_client_that_is_refused_is_counted() {
    let addr = &reserved_addr();
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--http", addr]);
    command.args(["--limit-connections", "1"]);
    let server = Server::run(command);
    until("a client is refused", || {
        drop(Client::connect(server.port()));
        let refused = [("reason", "rate")];
        sum(&scrape(addr), "hearth_connections_refused_total", &refused) > 0.0
    });
}

#[test]
fn slow_calls_are_logged_with_their_name() {
    let options = ["-n", "127.0.0.1", "-p", "0", "--log-slow", "0.000001"];
    let server = start_node(&options);
    let mut client = Client::connect(server.port()).unwrap();
    client.lookup("sensor\nforged").unwrap_err();
    let secret = Value::from("secret proof");
    let authorized = client.call_object("Hearth.Cluster", "authorize", vec![secret], vec![]);
    authorized.unwrap_err();
    until("both calls are logged", || {
        let log = server.log_so_far();
        log.contains("Hearth.Cluster.authorize") && log.contains("Pyro.NameServer.lookup")
    });
    let log = server.log_so_far();
    let slow = |line: &&str| line.contains("slow call") && line.contains("lookup");
    let line = log.lines().find(slow).unwrap();
    for part in [r#"name="sensor\nforged""#, "peer=127.0.0.1:", "duration="] {
        assert!(line.contains(part), "{part}: {line}");
    }
    assert!(!log.contains("secret proof"), "{log}");
}

#[test]
#[ignore = "slow"]
fn a_resumed_node_is_ready_only_with_what_it_has_missed() {
    let addr = &reserved_addr();
    let mut cluster = Cluster::found(1);
    cluster.join(2, &["--http", addr]);
    let gauge = |metric| sum(&scrape(addr), metric, &[]);
    until("it is ready", || gauge("hearth_ready") == 1.0);
    cluster.node(2).pause();
    // Heartbeats gather in its socket, until the leader closes the connection.
    std::thread::sleep(Duration::from_secs(4));
    let mut client = cluster.client(1);
    client.register("missed", &entry("missed")).unwrap();
    // Only these heartbeats reach it.
    cluster.node(1).pause();
    cluster.node(2).signal(Signal::CONT);
    let is_ready = || {
        let is_ready = gauge("hearth_ready") == 1.0;
        assert!(
            !is_ready || gauge("hearth_names") == 1.0,
            "it lacks the name"
        );
        is_ready
    };
    for _ in 0..10 {
        is_ready();
        std::thread::sleep(Duration::from_millis(50));
    }
    cluster.node(1).signal(Signal::CONT);
    until("it is ready again", is_ready);
}
