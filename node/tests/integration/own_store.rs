//! Name servers with a store of the embedding program: that of the example, and one that implements all of `Store`.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

#[path = "../../examples/own_store.rs"]
#[allow(dead_code, unreachable_pub, reason = "it is a program of its own")]
mod example;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::support::client::{Client, Entry};
use hearth_node::config::{Bind, CustomStore, NodeConfig, StorageLocation};
use hearth_node::{RunningNs, start_ns};
use hearth_storage::conformance::Opened;
use hearth_storage::store::memory::MemoryStore;
use hearth_storage::{FileStore, conformance_suite};

fn in_a_text_file() -> Opened {
    let dir = tempfile::tempdir().unwrap();
    let file = example::TextFile::open(&dir.path().join("names.jsonl")).unwrap();
    Opened::with_guard(Arc::new(FileStore::open(Box::new(file)).unwrap()), dir)
}

conformance_suite!(text_file, super::in_a_text_file);

fn entry(uri: &str) -> Entry {
    Entry {
        uri: uri.to_owned(),
        tags: BTreeSet::from(["t".to_owned()]),
    }
}

/// Checks that the server has the names `before`, and registers another one.
async fn add(ns: &RunningNs, before: &'static [&'static str], name: &'static str) {
    let (_, port) = ns.uri().rsplit_once(':').unwrap();
    let port = port.parse().unwrap();
    let work = move || {
        let mut client = Client::connect(port).unwrap();
        let found: Vec<_> = client.with_tag("t").unwrap().into_keys().collect();
        assert_eq!(found, before);
        client.register(name, &entry("PYRO:o@h:1")).unwrap();
    };
    tokio::task::spawn_blocking(work).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_keeps_its_names_in_a_text_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("names.jsonl");
    let ns = example::start(&file, 0).await.unwrap();
    add(&ns, &[], "b").await;
    add(&ns, &["b"], "a").await;
    let text = std::fs::read_to_string(&file).unwrap();
    let line =
        |name| format!("{{\"name\":\"{name}\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[\"t\"]}}\n");
    assert_eq!(text, line("b") + &line("a"));
    ns.shutdown().await;
    let ns = example::start(&file, 0).await.unwrap();
    let banner = "Persistent store contains 3 existing registrations.".to_owned();
    assert!(ns.announcement().contains(&banner));
    add(&ns, &["a", "b"], "c").await;
    ns.shutdown().await;
}

/// Such a store also holds the records of the replica, which began its log anew.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_continues_with_all_that_a_store_has() {
    let store = MemoryStore::default();
    let mut config = NodeConfig::default();
    config.listen.bind = Bind::tcp("localhost", 0);
    config.storage.location = StorageLocation::Custom(CustomStore::new(store));
    let steps: [(&[&str], &str); 4] = [
        (&[], "a"),
        (&["a"], "b"),
        (&["a", "b"], "c"),
        (&["a", "b", "c"], "d"),
    ];
    for (before, name) in steps {
        let ns = start_ns(config.clone()).await.unwrap();
        add(&ns, before, name).await;
        ns.shutdown().await;
    }
}
