//! The repair of unspecified addresses, and the report of loopback addresses.

use hearth_test_support::reserved_addrs;
use serde_json::{Value, json};

use super::http::listed;
use super::server;
use crate::http::client::{Request, get, put};
use crate::support::client::Client;
use crate::support::cluster::{Cluster, until};

const TRUST: [&str; 2] = ["--http-trusted-proxy", "127.0.0.1"];

/// Registers a URI as a proxy does for `client`, and returns the record.
fn forward(http: &str, client: &str, name: &str, uri: &str) -> Value {
    let request = Request::new(http, "PUT", &format!("/api/v1/names/{name}"));
    let request = request.header("X-Forwarded-For", client);
    request.json(&json!({"uri": uri})).send().json()
}

#[test]
fn only_an_address_that_is_known_and_only_with_the_option_repairs_a_uri() {
    let (_server, http) = server(&["--repair-addresses", TRUST[0], TRUST[1]]);
    for (client, uri, expected) in [
        ("192.0.2.7", "PYRO:o@0.0.0.0:1", "PYRO:o@192.0.2.7:1"),
        ("::ffff:192.0.2.7", "PYRO:o@[::]:1", "PYRO:o@192.0.2.7:1"),
        ("2001:db8::7", "PYRO:o@:1", "PYRO:o@[2001:db8::7]:1"),
        ("2001:db8::7", "PYRO:o@0.0.0.0:1", "PYRO:o@0.0.0.0:1"),
        ("::1", "PYRO:o@0.0.0.0:1", "PYRO:o@127.0.0.1:1"),
        ("192.0.2.7", "PYRO:o@localhost:1", "PYRO:o@localhost:1"),
        ("192.0.2.7", "PYRONAME:o@0.0.0.0", "PYRONAME:o@0.0.0.0"),
        ("unknown", "PYRO:o@0.0.0.0:1", "PYRO:o@0.0.0.0:1"),
    ] {
        assert_eq!(
            forward(&http, client, "a", uri)["uri"],
            expected,
            "{client}"
        );
    }
    for options in [&["--repair-addresses"][..], &TRUST] {
        let (_server, http) = server(options);
        let uri = "PYRO:o@0.0.0.0:1";
        assert_eq!(forward(&http, "192.0.2.7", "a", uri)["uri"], uri);
    }
}

#[test]
#[ignore = "slow"]
fn every_node_reports_a_loopback_uri_from_another_machine_also_after_a_restart() {
    let https: &[String] = reserved_addrs(2).leak();
    let options = |id: u64| vec!["--http", &*https[id as usize - 1], TRUST[0], TRUST[1]];
    let mut cluster = Cluster::found_with(2, options);
    let (first, second) = (&https[0], &https[1]);
    let uri = "PYRO:o@localhost:4000";
    for name in ["far", "far.mended", "far.moved", "far.removed"] {
        forward(first, "192.0.2.7", name, uri);
    }
    forward(first, "192.0.2.7", "far.mended", "PYRO:o@192.0.2.7:4000");
    put(first, "far.moved", &json!({"uri": uri}));
    put(first, "near", &json!({"uri": uri}));
    let mut client = Client::connect(cluster.node(2).port()).unwrap();
    client.remove("far.removed").unwrap();
    client
        .set_metadata("far", &["x".to_owned()].into())
        .unwrap();
    assert_eq!(listed(first, "loopback=true"), ["far"]);
    // A node does not wait long for the notes of another.
    let mut page = Value::Null;
    until("the other node has the notes", || {
        page = get(second, "/api/v1/names?loopback=true").json();
        page["total"] != 0
    });
    assert_eq!(page["total"], 1);
    assert_eq!(page["names"][0]["name"], "far");
    assert_eq!(page["names"][0]["registered_from"], "192.0.2.7");

    for number in 0..100 {
        forward(second, "192.0.2.8", &format!("many.{number}"), uri);
    }
    let (_, _, log) = cluster.take(2).stop();
    let line_count = log.matches("registers a loopback URI").count();
    assert!((1..50).contains(&line_count), "{log}");
    cluster.start(2, &options(2));
    let is_reported = |http| listed(http, "loopback=true&prefix=many.0") == ["many.0"];
    until("the note is back", || {
        is_reported(first) && is_reported(second)
    });
}
