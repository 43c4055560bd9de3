//! Readers of changes whose registry is replaced, or whose node is cut off.

use hearth_ports::reserved_addr;
use serde_json::json;

use super::client::{Events, Request, get, put};
use super::{URI, server, server_at};
use crate::support::Server;
use crate::support::client::Client;
use crate::support::cluster::{Cluster, item, until};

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
fn a_stream_ends_on_a_node_without_a_majority_unless_its_reads_may_be_stale() {
    let http: [&'static str; 2] = [(); 2].map(|()| &*reserved_addr().leak());
    let mut cluster = Cluster::found(1);
    cluster.join(2, &["--http", http[0], "--call-timeout", "1"]);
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
