//! `--initial-cluster` without ids, on one machine. `tests/scenarios/networks` has it with host names.

#![allow(clippy::unwrap_used)]

use std::path::Path;

use crate::support::client::Client;
use crate::support::cluster::{TIMING, founders, item, until};
use crate::support::{Server, hearthd};
use hearth_test_support::reserved_addrs;
use hearth_wire::Value;

fn spawn(dir: &Path, data: usize, list: &str, own: &[&str]) -> Server {
    let mut command = hearthd(&TIMING);
    command
        .args(["-p", "0", "--initial-cluster", list])
        .args(own);
    command.args(["-s", &format!("rocksdb:{}/{data}", dir.display())]);
    Server::spawn(command)
}

/// Waits for the nodes. Returns the node id and the cluster id of each, and stops them.
fn identities(mut nodes: Vec<Server>) -> Vec<(Value, Value)> {
    let identity = |node: &mut Server| {
        node.wait_for_uri();
        let mut client = Client::connect(node.port()).unwrap();
        let status = client.call_object("Hearth.Cluster", "status", vec![], vec![]);
        let status = status.unwrap();
        let item = |key| item(&status, key).clone();
        (item("answered_by"), item("cluster_id"))
    };
    nodes.iter_mut().map(identity).collect()
}

#[test]
fn both_forms_found_one_cluster_and_a_restart_keeps_its_ids_whatever_the_list_says() {
    let (dir, addrs) = (tempfile::tempdir().unwrap(), reserved_addrs(3));
    let (dir, plain) = (dir.path(), addrs.join(","));
    let founded = identities(vec![
        spawn(dir, 0, &plain, &["--peer-addr", &addrs[0]]),
        spawn(dir, 1, &plain, &["--node-id", "2"]),
        spawn(dir, 2, &founders(&addrs), &["--peer-addr", &addrs[2]]),
    ]);
    let expected = [1, 2, 3].map(|id| (Value::Int(id), founded[0].1.clone()));
    assert_eq!(founded, expected);

    let reversed = format!("{},{},{}", addrs[2], addrs[1], addrs[0]);
    let restarted = identities(vec![
        spawn(dir, 0, &reversed, &["--peer-addr", &addrs[0]]),
        // All three entries are on this machine, so only the data directory can tell.
        spawn(dir, 1, &plain, &[]),
        spawn(dir, 2, &founders(&addrs), &["--node-id", "3"]),
    ]);
    assert_eq!(restarted, expected);
}

#[test]
fn lists_in_different_orders_found_nothing_until_they_agree() {
    let (dir, addrs) = (tempfile::tempdir().unwrap(), reserved_addrs(3));
    let start =
        |own: usize, list: &str| spawn(dir.path(), own, list, &["--peer-addr", &addrs[own]]);
    // Each node is the first in its own list.
    let rotated = |own: usize| [&addrs[own..], &addrs[..own]].concat().join(",");
    let mut nodes: Vec<Server> = (0..3).map(|own| start(own, &rotated(own))).collect();
    until("all but one have exited", || {
        let ended = nodes.iter_mut().map(Server::has_ended);
        ended.filter(|has_ended| *has_ended).count() >= 2
    });
    for mut node in nodes {
        assert!(!node.has_printed_uri());
        if node.has_ended() {
            let (status, _, log) = node.wait();
            assert_eq!(status.code(), Some(1), "{log}");
            assert!(log.contains("the same --initial-cluster"), "{log}");
        }
    }
    let founded = identities((0..3).map(|own| start(own, &rotated(0))).collect());
    let expected = [1, 2, 3].map(|id| (Value::Int(id), founded[0].1.clone()));
    assert_eq!(founded, expected);
}
