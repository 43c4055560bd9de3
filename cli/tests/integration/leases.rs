//! Tests of leases and conditional changes in `nsctl`, and of leased names in exports and imports.

use rustix::process::Signal;
use serde_json::{Value as Json, json};

use crate::support::node::{Node, Running, assert_fails, at, wait_until};

const URI: &str = "PYRO:o@h:1";

fn text(value: &Json) -> &str {
    value.as_str().expect("a string")
}

#[test]
fn a_change_with_another_revision_is_a_conflict() {
    let node = Node::start(&[]);
    assert_fails(&node.nsctl(&["get", "a"]), 3, "unknown name: a");
    let first = node.json(&["register", "a", URI, "--if-revision", "0.0", "--meta", "t"]);
    assert_eq!(
        (&first["registered"], &first["metadata"]),
        (&json!(true), &json!(["t"]))
    );
    let first = text(&first["revision"]);
    let shown = node.done(&["get", "a"]);
    assert!(
        shown.contains(&format!("\nrevision    {first}\n")),
        "{shown}"
    );
    let second = node.json(&["register", "a", "PYRO:o@h:2", "--if-revision", first]);
    for stale in ["0.0", first] {
        let register = node.nsctl(&["register", "a", URI, "--if-revision", stale]);
        assert_fails(&register, 4, "conflict: ");
        assert_fails(
            &node.nsctl(&["remove", "a", "--if-revision", stale]),
            4,
            "nsctl get",
        );
    }
    // A shell variable that is not set must not drop the condition.
    assert_fails(
        &node.nsctl(&["remove", "a", "--if-revision", ""]),
        2,
        "--if-revision",
    );
    assert_eq!(node.done(&["lookup", "a"]), "PYRO:o@h:2\n");
    let remove = ["remove", "a", "--if-revision", text(&second["revision"])];
    assert_eq!(node.done(&remove), "Removed a\n");
    assert_eq!(node.nsctl(&remove).code, Some(3));
}

#[test]
fn names_end_with_their_lease() {
    let node = Node::start(&[]);
    assert_fails(&node.nsctl(&["lease", "grant", "1"]), 1, "604800");
    let lease = node.done(&["lease", "grant", "600"]);
    let lease = lease.trim();
    node.done(&["register", "a", URI]);
    assert_fails(
        &node.nsctl(&["register", "a", URI, "--lease", lease]),
        4,
        "--replace",
    );
    node.done(&["register", "a", URI, "--lease", lease, "--replace"]);
    assert_eq!(node.json(&["get", "a"])["lease"], lease);
    let unique = ["register", "w.", URI, "--unique", "--lease", lease];
    let names = [node.done(&unique), node.done(&unique)];
    assert!(
        names[0].starts_with("Registered w.") && names[0] != names[1],
        "{names:?}"
    );
    assert_fails(
        &node.nsctl(&["register", "w.", URI, "--unique", "--replace"]),
        2,
        "--unique",
    );
    assert_eq!(
        node.json(&["lease", "renew", lease]),
        json!({"lease": lease, "seconds": 600.0})
    );
    assert_eq!(
        node.done(&["lease", "revoke", lease]),
        "Revoked; 3 names removed\n"
    );
    for arguments in [
        &["lease", "renew", lease][..],
        &["lease", "keep-alive", lease],
        &["register", "a", URI, "--lease", lease],
    ] {
        assert_fails(&node.nsctl(arguments), 3, "unknown lease: ");
    }
    assert_eq!(node.done(&["count"]), "1\n");
    let address = node.address.clone();
    drop(node);
    assert_fails(
        &at(&address, &["lease", "keep-alive", lease], ""),
        5,
        "connection refused",
    );
}

#[test]
#[ignore = "slow"]
fn a_lease_lives_as_long_as_it_is_kept_alive() {
    let node = Node::start(&[]);
    let lease = node.done(&["lease", "grant", "9"]);
    let keeper = Running::start(&node.address, &["lease", "keep-alive", lease.trim()]);
    node.done(&["register", "a", URI, "--lease", lease.trim()]);
    // These take longer than the lease.
    for _ in 0..5 {
        keeper.says("Renewed");
    }
    node.done(&["lookup", "a"]);
    keeper.process.signal(Signal::INT);
    let ended = keeper.finish();
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), ""));
    wait_until("the lease expires", || {
        node.nsctl(&["get", "a"]).code == Some(3)
    });
}

#[test]
#[ignore = "slow"]
fn no_copy_makes_a_leased_name_permanent() {
    let (source, target) = (Node::start(&[]), Node::start(&[]));
    let lease = source.done(&["lease", "grant", "600"]);
    for name in ["leased", "detached"] {
        source.done(&["register", name, URI, "--lease", lease.trim()]);
    }
    source.done(&["register", "detached", URI, "--replace"]);
    let lasting = "{\"name\":\"detached\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[]}\n";
    let export = source.nsctl(&["export"]);
    assert_eq!(export.stdout, lasting);
    assert!(
        export.stderr.starts_with("note: 1 leased name left out"),
        "{export:?}"
    );

    let folder = tempfile::tempdir().expect("a folder");
    let snapshot = folder.path().join("snapshot").display().to_string();
    source.done(&["snapshot", "save", &snapshot]);
    let records = ["leased", "detached"].map(|name| source.json(&["get", name]).to_string());
    for (from, input) in [
        (format!("pyro5://{}", source.address), String::new()),
        (snapshot, String::new()),
        ("-".to_owned(), source.done(&["-o", "json", "list"])),
        ("-".to_owned(), records.join("\n")),
    ] {
        assert_eq!(
            at(&target.address, &["import", &from], &input).done(),
            "1 added, 0 equal, 0 overwritten, 0 skipped, 0 refused, 1 leased name left out\n",
            "{from} {input}"
        );
        assert_eq!(target.done(&["export"]), lasting);
        target.done(&["remove", "detached"]);
    }
    let inventory = at(
        &target.address,
        &["import", "-"],
        "name,uri,lease\na,PYRO:o@h:1,2031\n",
    );
    assert!(inventory.stdout.starts_with("1 added"), "{inventory:?}");
    assert!(
        inventory.stderr.contains("'lease' is ignored"),
        "{inventory:?}"
    );
}

#[test]
fn an_import_neither_waits_for_free_names_nor_gives_them_its_own_address() {
    let node = Node::start(&["--lookup-wait", "50", "--repair-addresses"]);
    let line =
        |name| format!("{{\"name\":\"{name}\",\"uri\":\"PYRO:o@0.0.0.0:1\",\"metadata\":[]}}\n");
    let import = |options: &[&str], names: &str| {
        let arguments = [&["--timeout", "120", "import", "-"], options].concat();
        at(
            &node.address,
            &arguments,
            &names.chars().map(line).collect::<String>(),
        )
        .done()
    };
    assert!(import(&["--dry-run"], "ab").contains(": 2 added"));
    assert!(import(&[], "a").starts_with("1 added"));
    assert!(import(&[], "ab").starts_with("1 added, 1 equal"));
    assert!(import(&["--serializer", "marshal"], "abc").starts_with("1 added, 2 equal"));
    assert_eq!(
        node.done(&["export"]),
        "abc".chars().map(line).collect::<String>()
    );
}
