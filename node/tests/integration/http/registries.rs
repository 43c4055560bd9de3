//! Readers of changes whose registry is replaced, or whose node is cut off.

use hearth_test_support::reserved_addr;
use serde_json::json;

use super::client::{Events, Request, get, put};
use super::{URI, server, server_at};
use crate::support::client::Client;
use crate::support::cluster::{Cluster, item, until};
use crate::support::{Server, hearthd};

fn ask(server: &Server, method: &str, args: Vec<hearth_wire::Value>) -> hearth_wire::Value {
    let mut client = Client::connect(server.port()).unwrap();
    client
        .call_object("Hearth.Registry", method, args, vec![])
        .unwrap()
}

fn stream(http: &str) -> Request {
    Request::new(http, "GET", "/api/v1/events")
}

/// Returns the `run` of a node, which is the same however a client asks for it.
fn run_of(server: &Server, http: &str) -> String {
    let (_, hello) = Events::open(&stream(http));
    let run = hello.data["run"].as_str().unwrap();
    assert_eq!(get(http, "/api/v1/names").json()["run"], run);
    for method in ["find", "events"] {
        assert_eq!(
            item(&ask(server, method, vec![]), "run").as_str(),
            Some(run)
        );
    }
    run.to_owned()
}

#[test]
fn the_run_changes_with_the_registry_and_not_with_the_process() {
    let folder = tempfile::tempdir().unwrap();
    let run = |name: &str| {
        let storage = format!("rocksdb:{}", folder.path().join(name).display());
        let (server, http) = server(&["-s", &storage]);
        run_of(&server, &http)
    };
    let first = run("first");
    assert_eq!(run("first"), first);
    assert_ne!(run("second"), first);
}

#[test]
#[ignore = "slow"]
fn a_stream_ends_on_a_node_without_a_majority_unless_its_reads_may_be_stale() {
    let http: [&'static str; 2] = [(); 2].map(|()| &*reserved_addr().leak());
    let mut cluster = Cluster::found(1);
    cluster.join(2, &["--http", http[0], "--call-timeout", "5"]);
    cluster.join(3, &["--http", http[1], "--reads", "stale"]);
    let [(strict, _), (mut stale, _)] = http.map(|http| Events::open(&stream(http)));

    cluster.take(1).kill();
    strict.wait_for_end();
    assert_eq!(stream(http[0]).send().status, 503);
    Events::open(&stream(http[1]));

    cluster.start(1, &[]);
    until("a registration", || {
        put(http[1], "back", &json!({"uri": URI})).status < 300
    });
    assert_eq!(stale.next().data["name"], "back");
    until("a stream", || {
        Request::new(http[0], "HEAD", "/api/v1/events")
            .send()
            .status
            == 200
    });
    assert_eq!(
        run_of(cluster.node(2), http[0]),
        run_of(cluster.node(3), http[1])
    );
}

/// Registers `count` names, and returns the revision of the last one.
fn register(http: &str, prefix: &str, count: usize) -> String {
    let mut revision = String::new();
    for number in 0..count {
        let record = put(http, &format!("{prefix}.{number}"), &json!({"uri": URI})).json();
        record["revision"]
            .as_str()
            .unwrap()
            .clone_into(&mut revision);
    }
    assert!(
        revision.parse::<hearth_storage::Revision>().is_ok(),
        "{revision}"
    );
    assert_eq!(get(http, "/api/v1/names").json()["revision"], revision);
    revision
}

/// Lets the registry grow beyond the one that gave out `old`, and checks that each kind of reader must list anew.
fn assert_reset(server: &Server, http: &str, old: &str) {
    register(http, "new", 20);
    let since = Request::new(http, "GET", &format!("/api/v1/events?since={old}"));
    let mut streams = [since, stream(http).header("Last-Event-ID", old)].map(|request| {
        let (mut events, _) = Events::open(&request);
        assert_eq!(events.next().kind, "reset");
        events
    });
    let changes = ask(server, "events", vec![old.into()]);
    assert_eq!(*item(&changes, "reset"), hearth_wire::Value::Bool(true));

    let later = register(http, "later", 1);
    for events in &mut streams {
        assert_eq!(events.next().id, later);
    }
    let changes = ask(server, "events", vec![item(&changes, "revision").clone()]);
    assert_eq!(*item(&changes, "reset"), hearth_wire::Value::Bool(false));
    assert_eq!(item(&changes, "revision").as_str(), Some(&*later));
}

#[test]
#[ignore = "slow"]
fn a_revision_from_before_a_start_without_a_data_directory_gets_a_reset() {
    let folder = tempfile::tempdir().unwrap();
    let file = |kind: &str| format!("{kind}:{}", folder.path().join(kind).display());
    for storage in ["memory".to_owned(), file("sql"), file("dbm")] {
        let (first, http) = server(&["-s", &storage]);
        let old = register(&http, "old", 5);
        first.stop();
        assert_reset(&server_at(&http, &["-s", &storage]), &http, &old);
    }
}

#[test]
#[ignore = "slow"]
fn a_revision_from_before_a_restore_gets_a_reset() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let [lost, restored] = ["lost", "restored"].map(|name| format!("rocksdb:{}", path(name)));
    let (first, http) = server(&[
        "-s",
        &lost,
        "--snapshot-dir",
        &path("saved"),
        "--snapshot-every",
        "10s",
    ]);
    let mut snapshot = None;
    until("a snapshot", || {
        let files = std::fs::read_dir(path("saved")).into_iter().flatten();
        let mut files = files.map(|file| file.unwrap().path().display().to_string());
        snapshot = files.find(|file| file.contains("/hearth-"));
        snapshot.is_some()
    });
    let old = register(&http, "old", 5);
    first.stop();
    let restore = hearthd(&["restore", &snapshot.unwrap(), "-s", &restored])
        .output()
        .unwrap();
    assert!(restore.status.success(), "{restore:?}");
    assert_reset(&server_at(&http, &["-s", &restored]), &http, &old);
}

#[test]
#[ignore = "slow"]
fn a_revision_holds_on_every_node_and_gets_a_reset_after_a_recovery() {
    let http: [&'static str; 2] = [(); 2].map(|()| &*reserved_addr().leak());
    let mut cluster = Cluster::found_with(3, |id| match http.get(id as usize - 1) {
        Some(http) => vec!["--http", http],
        None => Vec::new(),
    });
    let seen = register(http[1], "seen", 1);
    let next = register(http[1], "next", 1);
    let (mut events, _) = Events::open(&stream(http[0]).header("Last-Event-ID", &seen));
    assert_eq!(events.next().id, next);

    // The survivor lacks the last changes.
    cluster.take(1).stop();
    let old = register(http[1], "old", 10);
    cluster.take(2).kill();
    cluster.take(3).kill();
    let command = cluster.command(1);
    let mut words = command.get_args().filter_map(|word| word.to_str());
    let storage = words.find(|word| word.starts_with("rocksdb:")).unwrap();
    let recover = hearthd(&["recover", "--force-new-cluster", "--yes", "-s", storage])
        .output()
        .unwrap();
    assert!(recover.status.success(), "{recover:?}");
    cluster.start(1, &["--http", http[0]]);
    assert_reset(cluster.node(1), http[0], &old);
    assert_eq!(old.find('.'), Some(16), "founders have a range, too");
}
