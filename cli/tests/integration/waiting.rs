//! Tests of `nsctl wait`, `watch` and `history`.

use std::io::{BufRead, BufReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hearth_test_support::reserved_port;
use hearth_wire::{Call, Dialect, Exception, Frame, Limits, MessageType, Serializer, Value};
use rustix::process::Signal;
use serde_json::{Value as Json, json};

use crate::support::fake::{Reaction, healthy, reply, serve};
use crate::support::node::{Node, Running, assert_fails, at, wait_until};
use crate::support::{Python, RealServer};

const URI: &str = "PYRO:o@h:1";

/// Returns a line of `watch` without its revision.
fn change(line: &str) -> &str {
    line.split_once(' ').expect("a revision").1
}

#[test]
#[ignore = "slow"]
fn a_wait_begins_before_the_server_and_outlasts_its_restart() {
    let port = reserved_port();
    let address = format!("127.0.0.1:{port}");
    let nobody = format!("127.0.0.1:{}", reserved_port());
    let never_up = std::thread::spawn(move || at(&nobody, &["wait", "a", "--timeout", "5"], ""));
    let waiting = Running::start(&address, &["-o", "json", "wait", "a", "--timeout", "0"]);
    waiting.says("Trying again");
    let node = Node::spawn(port, &[]);
    let own = node.done(&["wait", "Pyro.NameServer", "--timeout", "60"]);
    assert!(own.starts_with("PYRO:Pyro.NameServer@"), "{own}");
    let absent = node.nsctl(&["wait", "a", "--timeout", "0.3"]);
    assert_fails(&absent, 124, " within 0.3 s");
    drop(node);
    let node = Node::spawn(port, &[]);
    node.wait_until_ready();
    node.done(&["register", "a", URI, "--meta", "t"]);
    let found = waiting.finish();
    assert_eq!(found.code, Some(0), "{found:?}");
    let found: Json = serde_json::from_str(&found.stdout).expect("JSON");
    assert_eq!(found["revision"], node.json(&["get", "a"])["revision"]);
    assert_eq!(node.done(&["wait", "a"]), node.done(&["lookup", "a"]));
    assert_fails(&never_up.join().expect("no panic"), 5, "connection refused");
}

/// Waits for URIs at a server without names.
fn assert_waits_for_uris(address: &str) {
    let nsctl = |arguments: &[&str]| at(address, arguments, "");
    let waits = ["PYRONAME:cam 1", "PYROMETA:cam, dome", "PYROMETA:a name"];
    let waits = waits.map(|uri| Running::start(address, &["wait", uri, "--timeout", "0"]));
    for waiting in &waits {
        waiting.says("Waiting for");
    }
    nsctl(&["register", "cam 0", "PYRO:one_tag@h:1", "--meta", "cam"]).done();
    let both_tags = ["--meta", "cam", "--meta", "dome"];
    nsctl(&[&["register", "cam 1", URI], &both_tags[..]].concat()).done();
    nsctl(&["register", "PYROMETA:a name", URI]).done();
    for waiting in waits {
        assert_eq!(waiting.line(), URI);
        assert_eq!(waiting.finish().code, Some(0));
    }
    let found = nsctl(&["-o", "json", "wait", "PYROMETA:dome"]).done();
    let found: Json = serde_json::from_str(&found).expect("JSON");
    assert_eq!(found["name"], "cam 1");

    let located = "PYRONAME:cam@neptune";
    let refused = nsctl(&["wait", located, "--timeout", "0"]);
    assert_fails(&refused, 2, "it has a location");
    for name in [located, "PYRONAME:cam 1", "PYROMETA:dome", "PYROMETA:"] {
        nsctl(&["register", name, "PYRO:spelled@h:1"]).done();
        assert_eq!(nsctl(&["wait", name]).done(), "PYRO:spelled@h:1\n");
    }
    let absent = nsctl(&["wait", "PYROMETA:fan", "--timeout", "0.3"]);
    assert_fails(&absent, 124, " within 0.3 s");
}

#[test]
fn a_wait_takes_uris_and_finds_names_that_are_spelled_like_them() {
    let port = reserved_port();
    let node = Node::spawn(port, &[]);
    node.wait_until_ready();
    assert_waits_for_uris(&format!("127.0.0.1:{port}"));
    let server = RealServer::start(&Python::find(), "pyro5-ns");
    assert_waits_for_uris(&format!("127.0.0.1:{}", server.port()));
}

#[test]
fn a_server_of_pyro_is_polled_and_lacks_the_rest() {
    let python = Python::find();
    let server = RealServer::start(&python, "pyro4-ns");
    let address = format!("127.0.0.1:{}", server.port());
    let waiting = Running::start(&address, &["wait", "a", "--timeout", "60"]);
    assert_fails(
        &at(&address, &["wait", "a", "--timeout", "0.3"], ""),
        124,
        "timed out",
    );
    for arguments in NEW_COMMANDS {
        assert_fails(&at(&address, arguments, ""), 1, "requires hearthd");
    }
    assert_eq!(at(&address, &["count"], "").done(), "1\n");
    at(&address, &["register", "a", URI], "").done();
    assert_eq!(waiting.line(), URI);
    assert_eq!(waiting.finish().code, Some(0));
}

const NEW_COMMANDS: [&[&str]; 9] = [
    &["get", "a"],
    &["watch"],
    &["history", "a"],
    &["lease", "grant", "5"],
    &["lease", "keep-alive", "x"],
    &["register", "a", URI, "--lease", "x"],
    &["register", "a", URI, "--unique"],
    &["remove", "a", "--if-revision", "1.0"],
    &["list", "--health", "unhealthy"],
];

fn dict<const N: usize>(items: [(&str, Value); N]) -> Value {
    Value::Dict(items.map(|(key, value)| (key.into(), value)).into())
}

fn empty_page() -> Value {
    dict([
        ("revision", "1.0".into()),
        ("total", Value::Int(0)),
        ("total_is_exact", Value::Bool(true)),
        ("registered", Value::Int(0)),
        ("names", Value::List(vec![])),
    ])
}

fn raise(frame: &Frame, exception: Exception) -> Frame {
    let mut raised = reply(
        frame,
        MessageType::Result,
        &Value::Exception(Box::new(exception)),
    );
    raised.flags.exception = true;
    raised
}

/// Returns the call in a message as Python would print it, or an empty text for a handshake.
fn call_in(frame: &Frame) -> String {
    if frame.kind != MessageType::Invoke {
        return String::new();
    }
    let dialect = Dialect::new(frame.family, Serializer::Serpent);
    let (call, _) = Call::decode(dialect, &frame.payload, &Limits::default()).expect("a call");
    let parts = [&call.method, &call.args, &call.kwargs].map(hearth_wire::repr::text);
    parts.concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_hearth_is_named_as_the_cause() {
    let address = serve("127.0.0.1", |frame| match call_in(frame) {
        call if call.is_empty() => healthy(frame, &Value::None),
        _ => Reaction::Send(raise(
            frame,
            Exception::builtin("AttributeError", "no such method"),
        )),
    });
    let address = address.await.to_string();
    for arguments in NEW_COMMANDS {
        let failed = at(&address, arguments, "");
        assert_fails(&failed, 1, "is an older version of Hearth, without ");
        assert_fails(&failed, 1, "upgrade hearthd to 0.8.0 first");
    }
}

#[test]
fn a_watch_prints_each_change_on_one_harmless_line() {
    let node = Node::start(&[]);
    node.done(&["register", "lab.before", URI]);
    let since = node.json(&["get", "lab.before"])["revision"].clone();
    let watch = Running::start(&node.address, &["watch", "lab."]);
    watch.says("Watching");
    let odd = "lab.\u{1b}[2J\n\u{9b}";
    node.done(&["register", "other", URI]);
    node.done(&["register", odd, URI, "--meta", "a", "--meta", "b"]);
    assert_eq!(
        change(&watch.line()),
        r"register lab.\u{1b}[2J\n\u{9b} PYRO:o@h:1 a,b"
    );
    node.done(&["setmeta", odd]);
    assert_eq!(
        change(&watch.line()),
        r"metadata lab.\u{1b}[2J\n\u{9b} PYRO:o@h:1"
    );
    node.done(&["remove", odd]);
    assert!(change(&watch.line()).starts_with("remove lab."));
    watch.process.signal(Signal::INT);
    assert_eq!(watch.finish().done(), "");

    let since = since.as_str().expect("a revision");
    let lines = node.done(&[
        "-o", "json", "watch", "lab.", "--since", since, "--count", "3",
    ]);
    assert!(!lines.contains(['\u{1b}', '\u{9b}']), "{lines:?}");
    let parse = |line| serde_json::from_str::<Json>(line).expect("JSON");
    let newest_first: Vec<Json> = lines.lines().rev().map(parse).collect();
    assert_eq!(newest_first[0]["name"], odd);
    let mut history = node.json(&["history", odd]);
    for change in history.as_array_mut().expect("a list") {
        let time = change
            .as_object_mut()
            .and_then(|it| it.remove("changed_at"));
        assert!(time.is_some_and(|it| it.is_string()));
    }
    assert_eq!(history, json!(newest_first));
    let last = node.done(&["history", odd, "--count", "1"]);
    assert!(
        last.lines().count() == 3 && last.contains(" remove ") && last.contains("nsctl undo"),
        "{last}"
    );
    assert_eq!(node.json(&["history", "never"]), json!([]));
    assert_fails(&node.nsctl(&["watch", "--since", "soon"]), 1, "soon");
}

#[test]
fn a_watch_ends_when_its_reader_does_although_nothing_changes() {
    let node = Node::start(&[]);
    let mut watch = Running::spawn(&node.address, &["watch"]);
    let errors = BufReader::new(watch.0.stderr.take().expect("a pipe"));
    let mut errors = errors.lines().map_while(Result::ok);
    assert!(errors.any(|line| line.contains("Watching")));
    drop(watch.0.stdout.take());
    assert_eq!(watch.exit_code(), Some(0));
    assert_eq!(errors.next(), None);
}

#[test]
#[ignore = "slow"]
fn a_watch_reports_a_reset_and_says_where_it_gave_up() {
    let port = reserved_port();
    let node = Node::spawn(port, &[]);
    node.wait_until_ready();
    let patient = Running::start(&node.address, &["watch", "--timeout", "0"]);
    let hasty = Running::start(&node.address, &["watch", "--timeout", "6"]);
    patient.says("Watching");
    hasty.says("Watching");
    node.done(&["register", "a", URI]);
    let line = patient.line();
    assert_eq!(hasty.line(), line);
    drop(node);
    let revision = line.split(' ').next().expect("a revision");
    assert_fails(
        &hasty.finish(),
        5,
        &format!("continue with --since {revision}\n"),
    );
    // A node in memory comes back with another registry.
    let node = Node::spawn(port, &[]);
    assert_eq!(change(&patient.line()), "reset");
    patient.says("list the names again");
    node.done(&["register", "b", URI]);
    assert_eq!(change(&patient.line()), "register b PYRO:o@h:1");
}

/// The stream of the first connection stalls after one item, as behind a firewall that has forgotten it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_stream_that_stalls_is_opened_again_behind_the_changes_of_other_names() {
    let item = |revision: &str, event: &str, name: &str| {
        dict([
            ("revision", revision.into()),
            ("event", event.into()),
            ("name", name.into()),
            ("uri", URI.into()),
            ("metadata", Value::List(vec![])),
        ])
    };
    let opened = Arc::new(AtomicUsize::new(0));
    let (count, reads) = (opened.clone(), AtomicUsize::new(0));
    let address = serve("127.0.0.1", move |frame| match call_in(frame) {
        call if call.starts_with("watch") => {
            count.fetch_add(1, Ordering::SeqCst);
            let mut stream = raise(frame, Exception::value_error("an iterator"));
            stream.flags.item_stream_result = true;
            let id = if call.contains("'2.0'") {
                "alive"
            } else {
                "dead"
            };
            stream.annotations.insert(*b"STRM", id.into());
            Reaction::Send(stream)
        }
        call if call.contains("'dead'") => match reads.fetch_add(1, Ordering::SeqCst) {
            0 => healthy(frame, &item("2.0", "progress", "")),
            _ => Reaction::Silence,
        },
        call if call.contains("'alive'") => healthy(frame, &item("3.0", "register", "lab.a")),
        _ => healthy(frame, &empty_page()),
    });
    let arguments = ["watch", "lab.", "--count", "1", "--timeout", "7"];
    let watch = Running::start(&address.await.to_string(), &arguments);
    assert_eq!(watch.finish().stdout, "3.0 register lab.a PYRO:o@h:1\n");
    assert_eq!(opened.load(Ordering::SeqCst), 2);
}

#[test]
#[ignore = "slow"]
fn watch_wait_and_keep_alive_go_on_when_a_node_hangs_and_when_one_dies() {
    let folder = tempfile::tempdir().expect("a folder");
    let peers = [1, 2, 3].map(|id| format!("{id}=127.0.0.1:{}", reserved_port()));
    let start = |id: &str| {
        let storage = format!("rocksdb:{}", folder.path().join(id).display());
        let options = [
            "-s",
            &storage,
            "--node-id",
            id,
            "--initial-cluster",
            &peers.join(","),
        ];
        Node::spawn(reserved_port(), &options)
    };
    let [first, second, third] = ["1", "2", "3"].map(start);
    let nodes = [&first, &second, &third];
    nodes.iter().for_each(|node| node.wait_until_ready());
    let endpoints = nodes.map(|node| node.address.as_str()).join(",");
    let register = |name: &str| {
        let try_once = || matches!(third.nsctl(&["register", name, URI]).code, Some(0 | 4));
        wait_until("the name is registered", try_once);
    };
    let lease = third.done(&["lease", "grant", "18"]);
    third.done(&["register", "held", URI, "--lease", lease.trim()]);
    // A command rightly leaves a node that is slow at its start.
    let at_first = |arguments: &[&str], text: &str| {
        let mut last = None;
        wait_until("it begins at the first node", || {
            let running = last.insert(Running::start(&endpoints, arguments));
            running.says(text).contains(&first.address)
        });
        last.expect("a process")
    };
    let keeper = at_first(&["lease", "keep-alive", lease.trim()], "Renewed at ");
    let waiting = Running::start(&endpoints, &["wait", "n.2", "--timeout", "0"]);
    let watch = at_first(&["watch", "n."], "Watching at ");
    register("n.1");
    assert_eq!(change(&watch.line()), "register n.1 PYRO:o@h:1");

    first.process.signal(Signal::STOP);
    register("n.2");
    register("n.3");
    assert_eq!(change(&watch.line()), "register n.2 PYRO:o@h:1");
    assert_eq!(change(&watch.line()), "register n.3 PYRO:o@h:1");
    assert_eq!(waiting.line(), URI);
    wait_until("another node renews", || {
        !keeper.says("Renewed").contains(&first.address)
    });

    first.process.signal(Signal::CONT);
    drop(second);
    register("n.4");
    assert_eq!(change(&watch.line()), "register n.4 PYRO:o@h:1");
    watch.process.signal(Signal::TERM);
    let rest = watch.finish();
    assert_eq!((rest.code, rest.stdout.as_str()), (Some(0), ""));
    assert_eq!(third.json(&["get", "held"])["lease"], lease.trim());
}
