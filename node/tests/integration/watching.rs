//! `wait`, `watch`, `history` and `--lookup-wait` with real Pyro4 and Pyro5 proxies. The cases are in
//! `watching/clients.py`.

#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use hearth_test_support::reserved_port;

use crate::support::authority::Authority;
use crate::support::cluster::Cluster;
use crate::support::{Server, hearthd, python};

/// A node, and the port of its metrics.
struct Node(Server, u16);

impl Node {
    fn start(options: &[&str], variables: &[(&str, &str)]) -> Self {
        let http = reserved_port();
        let mut command = hearthd(&["-n", "localhost", "-p", "0", "-x"]);
        command.args(["--http", &format!("127.0.0.1:{http}")]);
        command.args(options).envs(variables.iter().copied());
        Self(Server::run(command), http)
    }

    fn argument(&self) -> String {
        argument(&self.0, self.1)
    }

    fn run(&self, case: &str) {
        run(case, &[self.argument()], &[]);
    }
}

fn argument(server: &Server, http: u16) -> String {
    format!("{}:{http}:{}", server.port(), server.id())
}

/// Runs a case.
fn run(case: &str, arguments: &[String], variables: &[(&str, &str)]) {
    let python = python();
    let script =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/watching/clients.py");
    let mut command = Command::new(python);
    command.args(["-W", "ignore"]).arg(script).arg(case);
    command.args(arguments).envs(variables.iter().copied());
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{case}: {errors}");
}

#[test]
fn streams_and_histories_have_the_events_in_every_serializer_without_http() {
    let mut command = hearthd(&["-n", "localhost", "-p", "0", "-x"]);
    let accepted = "serpent,json,marshal,msgpack,pickle";
    command.env("PYRO_SERIALIZERS_ACCEPTED", accepted);
    run("changes", &[argument(&Server::run(command), 0)], &[]);
}

#[test]
fn streams_are_signed_and_encrypted_like_other_calls() {
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    let files = lab.issue("server", Duration::from_secs(365 * 24 * 3600));
    let tls = ["--tls-cert", &files.certificate, "--tls-key", &files.key];
    let mut command = hearthd(&["-n", "localhost", "-p", "0", "-x", "-k", "secret"]);
    command.args(tls);
    let variables = [
        ("KEY", "secret"),
        ("PYRO_SSL", "1"),
        ("PYRO_SSL_CACERTS", &lab.file),
    ];
    run("signed", &[argument(&Server::run(command), 0)], &variables);
}

#[test]
fn arguments_batches_and_oneway_calls_get_clear_answers() {
    Node::start(&[], &[]).run("arguments");
}

#[test]
fn a_wait_gets_its_name_even_if_it_is_removed_at_once() {
    Node::start(&[], &[]).run("waits");
}

#[test]
fn lookups_wait_for_unknown_names_and_end_with_pyros_error() {
    Node::start(&["--lookup-wait", "60"], &[]).run("lookups");
    Node::start(&["--lookup-wait", "0.2"], &[]).run("short_lookups");
}

#[test]
fn a_client_that_hangs_up_frees_its_wait_and_its_streams() {
    Node::start(&[], &[]).run("hang_up");
}

#[test]
fn a_stream_belongs_to_its_client_and_loses_no_item_in_silence() {
    Node::start(&[], &[]).run("streams");
}

#[test]
#[ignore = "slow"]
fn thousands_of_streams_are_small_and_have_limits() {
    let accepted = [("PYRO_SERIALIZERS_ACCEPTED", "serpent,marshal")];
    Node::start(&[], &accepted).run("many");
}

#[test]
#[ignore = "slow"]
fn a_slow_watcher_loses_nothing_and_gets_a_reset_for_what_is_gone() {
    Node::start(&[], &[]).run("resets");
}

#[test]
#[ignore = "slow"]
fn timeouts_and_the_limit_on_calls_do_not_cut_waits_and_streams() {
    let options = ["--call-timeout", "5", "--limit-calls", "20"];
    Node::start(&options, &[("PYRO_COMMTIMEOUT", "5")]).run("timeouts");
}

#[test]
fn waits_and_streams_end_when_the_right_to_read_is_withdrawn() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "[[rule]]\nwho = 'anyone'\nmay = 'read'\n").unwrap();
    let path = file.path().to_str().unwrap();
    let node = Node::start(&["--access", path, "--lookup-wait", "60"], &[]);
    run("rules", &[node.argument(), path.to_owned()], &[]);
}

#[test]
fn waits_and_streams_do_not_delay_a_shutdown() {
    let node = Node::start(&["--lookup-wait", "60"], &[]);
    run("stop", &[node.argument()], &[]);
    let (status, _, log) = node.0.wait();
    assert!(status.success() && !log.contains("did not finish"), "{log}");
}

#[test]
fn a_watch_resumes_on_any_node_and_ends_without_a_majority() {
    let http = [(); 3].map(|()| reserved_port());
    let cluster = Cluster::found_with(3, |id| {
        let address = format!("127.0.0.1:{}", http[id as usize - 1]).leak();
        let reads = if id == 3 { "stale" } else { "linearizable" };
        vec!["--http", address, "--reads", reads, "--lookup-wait", "60"]
    });
    let nodes = [1, 2, 3].map(|id| argument(cluster.node(id), http[id as usize - 1]));
    run("cluster", &nodes, &[]);
}
