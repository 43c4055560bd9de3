//! Tests of the health of names in `nsctl`.

use std::net::TcpListener;

use hearth_test_support::reserved_port;
use serde_json::{Value as Json, json};

use crate::support::node::{Node, wait_until};

fn names(list: &Json) -> Vec<&str> {
    let entries = list.as_array().expect("a list").iter();
    entries.filter_map(|entry| entry["name"].as_str()).collect()
}

#[test]
fn an_unhealthy_name_is_shown_and_never_lost() {
    let node = Node::start(&["--health-check", "tcp", "--health-interval", "0.5"]);
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    let ports = listeners
        .each_ref()
        .map(|it| it.local_addr().expect("an address").port());
    // A queue that is full of checks would make them unhealthy.
    for listener in listeners {
        std::thread::spawn(move || listener.incoming().for_each(drop));
    }
    for (name, port) in [
        ("w.a", ports[0]),
        ("w.b", ports[1]),
        ("w.dead", reserved_port()),
    ] {
        node.done(&[
            "register",
            name,
            &format!("PYRO:o@127.0.0.1:{port}"),
            "--meta",
            "w",
        ]);
    }
    let with = |health| node.json(&["list", "--health", health]);
    wait_until("all names are checked", || {
        names(&with("unhealthy")) == ["w.dead"] && names(&with("healthy")) == ["w.a", "w.b"]
    });
    let record = node.json(&["get", "w.dead"]);
    let since = record["health_since"].as_str().expect("a time");
    assert_eq!(
        with("unhealthy")[0]["health_reason"],
        record["health_reason"]
    );

    let table = node.done(&["-o", "table", "listmatching", "w.d"]);
    let rows: Vec<Vec<&str>> = table
        .lines()
        .map(|it| it.split_whitespace().collect())
        .collect();
    assert_eq!(rows[0], ["NAME", "URI", "METADATA", "HEALTH", "SINCE"]);
    assert_eq!(rows[1][3..], ["unhealthy", since]);
    assert!(!node.done(&["list"]).contains("healthy"));

    assert_eq!(names(&node.json(&["yplookup_all", "w"])), ["w.a", "w.b"]);
    assert_eq!(
        names(&node.json(&["list", "--meta", "w"])),
        ["w.a", "w.b", "w.dead"]
    );
    assert!(node.done(&["list", "--meta", "w"]).contains("w.dead --> "));
    // More tags than a page of records allows.
    let tags: Vec<String> = (0..200).map(|number| format!("tag{number}")).collect();
    let mut query = vec!["yplookup_any", "w"];
    query.extend(tags.iter().map(String::as_str));
    let found = node.json(&query);
    assert_eq!(names(&found), ["w.a", "w.b"]);
    assert_eq!(found[0]["health"], "healthy");
    assert_eq!(node.done(&["export"]).lines().count(), 3);

    let view = node.done(&["top", "--once", "health:unhealthy"]);
    let row = view.lines().find(|line| line.starts_with("  w."));
    let is_shown = row.is_some_and(|row| row.contains("w.dead") && row.contains(" unhealthy "));
    assert!(is_shown && view.contains("1 unhealthy daemon"), "{view}");
    assert_eq!(
        node.json(&["top", "--once"])["names"]["names"][0]["health"],
        json!("healthy")
    );
}
