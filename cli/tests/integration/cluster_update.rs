//! Tests of the files that `nsctl cluster update` writes. `docs/changing.md` applies them to running nodes.

#![allow(clippy::unwrap_used)]

use std::fs;

use serde_json::{Value as Json, json};

use crate::cluster_init::Out;
use crate::support::{Finished, nsctl, run};

const PLAN: &str = "admin/cluster.toml";

impl Out {
    fn lab() -> Self {
        let out = Self::new();
        out.json(&["a", "b", "c"]);
        out
    }

    fn update(&self, words: &[&str]) -> Finished {
        let dir = self.path("");
        run(
            &nsctl(),
            &[&["cluster", "update", dir.to_str().unwrap()], words].concat(),
            &[],
            "",
        )
    }

    /// Updates, checks that a second run changes nothing, and returns what applies each host's changes.
    #[track_caller]
    fn applied(&self) -> String {
        let told: Json = serde_json::from_str(&self.update(&["-o", "json"]).done()).unwrap();
        let after = self.all();
        self.update(&[]).done();
        assert!(self.all() == after);
        let nodes = told["nodes"].as_array().unwrap().iter();
        Vec::from_iter(nodes.map(|it| it["applied_by"].as_str().unwrap())).join(" ")
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    #[track_caller]
    fn edit(&self, file: &str, old: &str, new: &str) {
        assert!(self.read(file).contains(old));
        fs::write(self.path(file), self.read(file).replacen(old, new, 1)).unwrap();
    }

    fn append(&self, file: &str, text: &str) {
        fs::write(self.path(file), self.read(file) + text).unwrap();
    }
}

#[test]
fn choices_come_and_go_and_a_persons_lines_stay() {
    let out = Out::lab();
    out.append("b/hearthd.toml", "# ours\nlog-level   = 'debug' # loud\n");
    fs::write(out.path("b/names"), "data").unwrap();
    let (before, plan, own) = (out.all(), out.read(PLAN), out.read("b/hearthd.toml"));
    assert_eq!(out.applied(), "nothing nothing nothing");
    assert!(out.all() == before);

    out.edit(PLAN, "false", "true");
    out.edit(PLAN, "linearizable", "available");
    out.append(PLAN, "reads = 'stale'\n[settings]\nautoclean = 30\n");
    let before = out.all();
    assert!(
        out.update(&["--dry-run"])
            .done()
            .contains("first go to client-tls")
    );
    assert!(out.all() == before);
    assert_eq!(out.applied(), "restart restart restart");
    out.json(&["--add", "d"]);
    for (host, reads) in [("b", "available"), ("c", "stale"), ("d", "available")] {
        let file = out.toml(&format!("{host}/hearthd.toml"));
        assert_eq!(
            json!([file["reads"], file["tls"], file["autoclean"]]),
            json!([reads, "required", 30])
        );
    }
    assert_eq!(out.toml("admin/nsctl.toml")["tls-ca"], "ca.pem");

    fs::write(out.path(PLAN), plan.replace("false", "'off'")).unwrap();
    out.applied();
    assert_eq!(
        [out.read("b/hearthd.toml"), out.read("b/names")],
        [own, "data".into()]
    );
    assert_eq!(out.toml("admin/nsctl.toml")["tls-ca"], Json::Null);

    out.append("a/hearthd.toml", "reads = 'stale'\n");
    assert!(
        out.update(&[])
            .done()
            .contains("a/hearthd.toml keeps your own")
    );
    assert_eq!(out.toml("a/hearthd.toml")["reads"], "stale");
}

#[test]
fn hosts_are_adopted_added_replaced_and_removed() {
    let out = Out::lab();
    out.json(&["--add", "l", "--learner"]);
    out.append(PLAN, "[[voter]]\nhost = 'd:7000'");
    assert_eq!(out.applied(), "nothing nothing nothing start next-start");
    assert_eq!(out.toml(PLAN)["learner"][0]["host"], "l");
    out.edit(
        "a/hearthd.toml",
        "initial-cluster",
        "# a remark\ninitial-cluster",
    );
    out.edit(PLAN, "\"c\"", "\"e\"");
    out.edit(PLAN, "\"l\"", "\"m\"");
    let planned = out.update(&["--dry-run"]).done();
    assert!(
        planned.contains("If it has never been started"),
        "{planned}"
    );
    assert_eq!(
        out.applied(),
        "next-start next-start start next-start start"
    );
    let printed = out.update(&[]).done();
    assert!(
        printed.contains("remove c:9092") && printed.contains("remove l:9092"),
        "{printed}"
    );
    assert_eq!(
        out.toml("admin/nsctl.toml")["endpoints"],
        json!(["a:9090", "b:9090", "e:9090", "d:7000"])
    );
    assert_eq!(
        out.toml("a/hearthd.toml")["join"],
        json!(["b:9092", "e:9092", "d:7002"])
    );
    assert!(out.read("a/hearthd.toml").contains("# a remark\n"));
    assert!(
        !(out.read("a/hearthd.toml") + &out.read("e/hearthd.toml")).contains("initial-cluster")
    );
    assert!(out.path("c/node.pem").exists());
}

#[test]
fn a_mistake_changes_nothing() {
    for (file, old, new, reason) in [
        (PLAN, "false", "'maybe'", "\"optional\""),
        (PLAN, "reads", "raeds", "raeds"),
        (PLAN, "\"c\"", "\"../c\"", "invalid host"),
        (PLAN, "\"c\"", "\"B\"", "used twice"),
        (PLAN, "\"c\"", "\"localhost\"", "loopback"),
        (
            PLAN,
            "[[founder]]",
            "[settings]\nstorage = 'memory'\n[[founder]]",
            "'storage'",
        ),
        ("admin/access.toml", "anyone", "everybody!", "everybody!"),
        ("c/hearthd.toml", "port =", "port", "invalid TOML"),
        (
            "c/hearthd.toml",
            "port =",
            "tls-cert = 'node.pem'\nport =",
            "c/hearthd.toml has TLS",
        ),
        ("c/access.toml", "", "", "c/access.toml"),
    ] {
        let out = Out::lab();
        out.append("admin/access.toml", "# changed\n");
        out.edit(file, old, new);
        if old.is_empty() {
            fs::remove_file(out.path(file)).unwrap();
            fs::create_dir(out.path(file)).unwrap();
        }
        let (before, told) = (out.all(), out.update(&[]));
        assert!(
            told.code != Some(0) && told.stderr.contains(reason),
            "{reason}: {told:?}"
        );
        assert!(out.all() == before, "{reason}");
        if new.contains("tls-cert") {
            out.assert_refused(&["--add", "d"], 1, reason);
        }
    }
}

#[test]
fn it_warns_of_rules_and_keys_that_lock_someone_out() {
    let out = Out::lab();
    let key = out.read("a/cluster.key");
    out.edit("admin/access.toml", ", \"admin\"", "");
    fs::write(out.path("admin/cluster.key"), "another key\n").unwrap();
    let printed = out.update(&[]).done();
    assert!(
        printed.contains("lock you out") && printed.contains("rotate-key"),
        "{printed}"
    );
    assert_eq!(
        [out.read("c/cluster.key"), out.read("admin/cluster.key.old")],
        ["another key\n".into(), key]
    );
}
