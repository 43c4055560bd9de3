//! Tests of the files that `nsctl cluster update` writes. `tests/scenarios/cluster_init/by_hand.md` applies them to running nodes.

#![allow(clippy::unwrap_used)]

use std::fs;

use serde_json::{Value as Json, json};

use crate::cluster_init::Out;
use crate::support::{Finished, nsctl, run};

const PLAN: &str = "admin/cluster.toml";

/// What release 0.5.0 wrote for the host `b` and the floating address 192.0.2.9.
const EARLIER_KEEPALIVED: &str = include_str!("../support/keepalived-0.5.0.conf");

impl Out {
    pub(crate) fn lab() -> Self {
        let out = Self::new();
        out.json(&["a", "b", "c"]);
        out
    }

    /// Returns a cluster whose voters have the `keepalived.conf` of release 0.5.0, with these VRRP ids.
    fn earlier(ids: [u8; 3]) -> Self {
        let out = Self::new();
        out.json(&["a", "b", "c", "--floating-address", "192.0.2.9"]);
        for (host, id) in ["a", "b", "c"].into_iter().zip(ids) {
            let file = format!("{host}/keepalived.conf");
            fs::write(out.path(&file), EARLIER_KEEPALIVED).unwrap();
            out.edit(&file, "router_id 204\n", &format!("router_id {id}\n"));
        }
        out
    }

    /// Returns true if these hosts have today's `keepalived.conf`, with this VRRP id.
    fn has_id(&self, hosts: &str, id: u8) -> bool {
        hosts.split(' ').all(|host| {
            let conf = self.read(&format!("{host}/keepalived.conf"));
            conf.contains(&format!("router_id {id}\n")) && conf.contains("Hearth-Keepalived: ")
        })
    }

    pub(crate) fn update(&self, words: &[&str]) -> Finished {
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

    #[track_caller]
    fn refuses(&self, reason: &str) {
        let told = self.update(&[]);
        assert!(
            told.code == Some(1) && told.stderr.contains(reason),
            "{}",
            told.stderr
        );
    }

    pub(crate) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    #[track_caller]
    pub(crate) fn edit(&self, file: &str, old: &str, new: &str) {
        assert!(self.read(file).contains(old));
        fs::write(self.path(file), self.read(file).replacen(old, new, 1)).unwrap();
    }

    pub(crate) fn append(&self, file: &str, text: &str) {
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
        [own + "tls = \"off\"\n", "data".into()]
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
#[ignore = "slow"]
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

/// Returns the hosts that a node's certificate covers.
fn covered(out: &Out, host: &str) -> Vec<String> {
    let file = out.path(&format!("{host}/node.pem"));
    let mut all = hearth_cli::tls::Certificate::read(&file).unwrap();
    all.remove(0).host_names
}

#[test]
#[ignore = "slow"]
fn a_floating_address_comes_and_goes_and_reaches_only_voters() {
    let out = Out::lab();
    out.json(&["--add", "pc", "--learner"]);
    out.applied();
    let (plan, key) = (out.read(PLAN), out.read("a/node-key.pem"));
    out.edit(
        PLAN,
        "client-tls",
        "floating-address = '192.0.2.9'\nclient-tls",
    );
    out.edit(PLAN, "host = \"b\"", "host = \"b\"\ninterface = 'enp3s0'");
    assert_eq!(out.applied(), "restart restart restart nothing");
    out.json(&["--add", "d", "--floating-interface", "bond0"]);
    assert_eq!(out.applied(), "nothing nothing nothing next-start nothing");
    for (rank, (host, interface)) in [
        ("a", "eth0"),
        ("b", "enp3s0"),
        ("c", "eth0"),
        ("d", "bond0"),
    ]
    .into_iter()
    .enumerate()
    {
        let (file, conf) = (
            out.toml(&format!("{host}/hearthd.toml")),
            out.read(&format!("{host}/keepalived.conf")),
        );
        assert_eq!(
            json!([file["floating-address"], file["floating-interface"]]),
            json!(["192.0.2.9", interface])
        );
        for line in [
            format!("interface {interface}\n"),
            format!("/dev/tcp/{host}/9093 "),
            format!("down_timer_adverts {}\n", 6 + rank),
        ] {
            assert!(conf.contains(&line), "{line}\n{conf}");
        }
        let hosts = covered(&out, host);
        assert!(
            hosts[0] == host && hosts.contains(&"192.0.2.9".to_owned()),
            "{hosts:?}"
        );
    }
    assert_eq!(out.read("a/node-key.pem"), key);
    assert!(!out.path("pc/keepalived.conf").exists());

    fs::write(out.path(PLAN), plan).unwrap();
    let steps = out.update(&[]).done();
    assert!(
        steps.contains("ssh -t a sudo systemctl disable --now keepalived\n"),
        "{steps}"
    );
    assert!(!out.read("a/hearthd.toml").contains("floating"));
}

#[test]
#[ignore = "slow"]
fn edits_of_keepalived_conf_stay_until_its_settings_change() {
    let out = Out::new();
    out.json(&["a", "b", "c", "--floating-address", "192.0.2.9"]);
    insta::assert_snapshot!("keepalived", out.read("b/keepalived.conf"));
    out.edit("a/keepalived.conf", "advert_int 0.05", "advert_int 0.2");
    let edited = out.read("a/keepalived.conf");
    assert_eq!(out.applied(), "nothing nothing nothing");
    assert_eq!(out.read("a/keepalived.conf"), edited);
    let steps = out.update(&[]).done();
    assert!(
        steps.contains("a/keepalived.conf was edited, and stays"),
        "{steps}"
    );

    out.edit(PLAN, "192.0.2.9", "192.0.2.10");
    let steps = out.update(&[]).done();
    assert!(
        steps.contains("a/keepalived.conf was edited")
            && steps.contains("use the floating address 192.0.2.9 fail"),
        "{steps}"
    );
    assert_eq!(out.read("a/keepalived.conf.old"), edited);
    assert!(
        out.read("a/keepalived.conf").contains("192.0.2.10/32")
            && !out.path("b/keepalived.conf.old").exists()
    );
}

#[test]
#[ignore = "slow"]
fn an_earlier_keepalived_conf_is_replaced_unless_it_was_edited() {
    let out = Out::earlier([204; 3]);
    out.edit("c/keepalived.conf", "/dev/tcp/b/", "/dev/tcp/127.0.0.1/");
    let edited = out.read("c/keepalived.conf");
    let steps = out.update(&["--dry-run"]).done();
    assert!(steps.contains("a: changed; keepalived needs"), "{steps}");
    assert_eq!(out.applied(), "reload reload nothing");
    assert!(out.has_id("a b", 204) && !out.read(PLAN).contains("vrrp-id"));
    assert_eq!(out.read("c/keepalived.conf"), edited);
    let steps = out.update(&[]).done();
    assert!(
        steps.contains("c/keepalived.conf was edited, and stays"),
        "{steps}"
    );

    fs::remove_file(out.path("c/keepalived.conf")).unwrap();
    assert_eq!(out.applied(), "nothing nothing reload");
    assert!(out.has_id("c", 204) && !out.path("a/keepalived.conf.old").exists());
}

#[test]
#[ignore = "slow"]
fn an_edited_vrrp_id_moves_into_the_plan_and_reaches_every_voter() {
    // The last voter came after the edit.
    let out = Out::earlier([7, 7, 204]);
    out.edit("b/keepalived.conf", "advert_int 0.05", "advert_int 0.2");
    let edited = out.read("b/keepalived.conf");
    out.json(&["--add", "d"]);
    assert!(out.has_id("d", 7));
    let steps = out.update(&[]).done();
    assert!(steps.contains("vrrp-id = 7 added, from a/"), "{steps}");
    let plan = out.toml(PLAN);
    assert_eq!(
        json!([plan["vrrp-id"], plan["voter"][0]["host"]]),
        json!([7, "d"])
    );
    assert!(out.has_id("a c d", 7) && !out.path("a/keepalived.conf.old").exists());
    assert_eq!(out.read("b/keepalived.conf"), edited);

    out.edit(PLAN, "vrrp-id = 7", "vrrp-id = 255");
    assert_eq!(out.applied(), "reload reload reload reload");
    assert!(out.has_id("a b c d", 255));
    assert_eq!(out.read("b/keepalived.conf.old"), edited);

    // The plan decides, but not silently.
    out.edit("a/keepalived.conf", "router_id 255", "router_id 9");
    let steps = out.update(&[]).done();
    assert!(
        steps.contains("set the id with vrrp-id") && out.has_id("a", 255),
        "{steps}"
    );
    out.edit(PLAN, "vrrp-id = 255", "");
    assert_eq!(out.applied(), "reload reload reload reload");
    assert!(out.has_id("a b c d", 204));
}

#[test]
#[ignore = "slow"]
fn vrrp_ids_that_differ_or_are_out_of_range_are_refused() {
    let out = Out::earlier([7, 9, 7]);
    let (before, plan) = (out.all(), out.read(PLAN));
    out.refuses("7 in a/keepalived.conf, 9 in b/keepalived.conf");
    assert!(out.all() == before);
    for id in ["0", "256", "-1", "'7'"] {
        fs::write(out.path(PLAN), format!("vrrp-id = {id}\n{plan}")).unwrap();
        out.refuses("expected a number from 1 to 255");
    }
    out.edit(PLAN, "'7'", "7");
    assert_eq!(out.applied(), "reload reload reload");
    assert!(out.has_id("a b c", 7));
}

#[test]
#[ignore = "slow"]
fn unicast_needs_an_address_for_each_voter() {
    let out = Out::earlier([204; 3]);
    out.edit("b/keepalived.conf", "advert_int 0.05", "advert_int 0.2");
    out.edit(PLAN, "\"a\"", "'a'\nvrrp-address = '192.0.2.1'");
    out.edit(PLAN, "\"b\"", "'b'\nvrrp-address = '192.0.2.2'");
    out.refuses("c has no vrrp-address");
    let plan = out.read(PLAN);
    let give = |address: &str| {
        let entry = format!("'c'\nvrrp-address = '{address}'");
        fs::write(out.path(PLAN), plan.replace("\"c\"", &entry)).unwrap();
    };
    for (address, reason) in [
        ("c", "expected the host's own IP address"),
        ("fd00::3", "differ in their IP version"),
        ("192.0.2.9", "is the floating address"),
        ("192.0.2.2", "also that of another voter"),
    ] {
        give(address);
        out.refuses(reason);
    }
    give("192.0.2.3");
    assert_eq!(out.applied(), "reload reload reload");
    let words = Vec::from_iter(
        out.read("b/keepalived.conf")
            .split_whitespace()
            .map(str::to_owned),
    );
    assert!(
        words
            .join(" ")
            .contains("unicast_src_ip 192.0.2.2 unicast_peer { 192.0.2.1 192.0.2.3 }")
    );

    // An edited file must return to multicast with the others.
    out.edit("b/keepalived.conf", "advert_int 0.05", "advert_int 0.2");
    let plan = out.read(PLAN).replace("vrrp-address", "# vrrp-address");
    fs::write(out.path(PLAN), plan).unwrap();
    assert_eq!(out.applied(), "reload reload reload");
    assert!(!out.read("b/keepalived.conf").contains("unicast"));
}

#[test]
fn a_certificate_of_another_ca_is_not_replaced() {
    let out = Out::new();
    out.json(&["alpha", "b", "c"]);
    let foreign = include_str!("../../../libs/tls/tests/data/self_signed.pem");
    out.append("admin/ca.pem", foreign);
    fs::write(out.path("alpha/node.pem"), foreign).unwrap();
    fs::remove_file(out.path("alpha/node-key.pem")).unwrap();
    let (before, told) = (out.all(), out.update(&["--renew-certificates"]));
    assert!(
        told.stderr.contains("alpha/node.pem cannot be renewed"),
        "{told:?}"
    );
    assert!(out.all() == before);
    out.edit(
        PLAN,
        "client-tls",
        "floating-address = '192.0.2.9'\nclient-tls",
    );
    let steps = out.update(&[]).done();
    assert!(
        steps.contains("alpha/node.pem cannot be made to cover 192.0.2.9"),
        "{steps}"
    );
    assert_eq!(out.read("alpha/node.pem"), foreign);
}

#[test]
fn a_renewal_changes_only_the_certificates() {
    let out = Out::lab();
    let (before, hosts) = (out.all(), covered(&out, "b"));
    out.update(&["--renew-certificates"]).done();
    for (path, content) in out.all() {
        assert_eq!(
            content != before[&path],
            path.ends_with("node.pem"),
            "{path:?}"
        );
    }
    assert_eq!(covered(&out, "b"), hosts);
}

#[test]
#[ignore = "slow"]
fn the_steps_name_single_files_and_follow_each_hosts_own_data_directory() {
    let out = Out::lab();
    out.json(&[
        "--add",
        "[fd00::7]",
        "--learner",
        "--data-dir",
        "/var/lib/hearth",
    ]);
    out.append(PLAN, "[settings]\nhttp-token-file = \"-it's\"\n");
    fs::write(out.path("a/-it's"), "token").unwrap();
    fs::create_dir(out.path("a/names")).unwrap();
    let printed = out
        .update(&[])
        .done()
        .replace(out.path("").to_str().unwrap(), "lab/");
    insta::assert_snapshot!("steps", printed);
}

#[test]
fn if_no_voter_stays_both_ways_are_named_and_no_host_is_touched() {
    let out = Out::new();
    out.json(&["192.0.2.1", "--floating-address", "198.51.100.9"]);
    out.edit(PLAN, "192.0.2.1", "198.51.100.1");
    let printed = out.update(&[]).done();
    let (_, steps) = printed.split_once("\n1. ").unwrap();
    assert!(
        steps.contains("one host at a time") && steps.contains("docs/guides/lost-nodes.md"),
        "{printed}"
    );
    let commands = Vec::from_iter(steps.lines().filter_map(|it| it.strip_prefix("     ")));
    assert!(
        matches!(commands[..], [only] if only.starts_with("nsctl cluster verify ")),
        "{printed}"
    );
}

#[test]
#[ignore = "slow"]
fn a_directory_with_an_invalid_host_is_ignored() {
    for host in ["d;id", "-oProxyCommand=id", "d e", "d\nid"] {
        let out = Out::lab();
        out.json(&["--add", "d"]);
        out.edit(
            "d/hearthd.toml",
            "\"d:9092\"",
            &format!("{:?}", format!("{host}:9092")),
        );
        fs::rename(out.path("d"), out.path(host)).unwrap();
        let (before, printed) = (out.all(), out.update(&[]).done());
        let warning = format!("warning: {host:?} is ignored");
        assert!(printed.contains(&warning), "{printed}");
        assert!(!printed.replace(&warning, "").contains(host), "{printed}");
        assert!(out.all() == before);
    }
}

#[test]
#[ignore = "slow"]
fn it_warns_if_the_voters_that_stay_are_no_majority() {
    let out = Out::lab();
    out.edit(PLAN, "\"c\"", "\"d\"");
    assert!(!out.update(&["--dry-run"]).done().contains("voters stay"));
    out.edit(PLAN, "\"b\"", "\"e\"");
    assert!(out.update(&[]).done().contains("only 1 of 3 voters stay"));
}

#[test]
#[ignore = "slow"]
fn a_plan_whose_address_cannot_float_changes_nothing() {
    for (old, new, expected) in [
        (
            "192.0.2.9",
            "192.0.2.9/24",
            "without a port or a prefix length",
        ),
        (
            "192.0.2.9",
            "192.0.2.1",
            "is the address of the node 192.0.2.1",
        ),
        ("\"eth0\"", "\"eth0 }\"", "invalid interface"),
        ("port = 9090", "port = 9190", "their ports differ"),
        (
            "port = 9090",
            "port = 9090\nlocal = true",
            "a voter needs a disk",
        ),
        (
            "[[founder]]",
            "[settings]\nfloating-address = '192.0.2.7'\n[[founder]]",
            "belongs at the top",
        ),
    ] {
        let out = Out::new();
        out.json(&["192.0.2.1", "b", "c", "--floating-address", "192.0.2.9"]);
        out.edit(PLAN, old, new);
        let (before, finished) = (out.all(), out.update(&[]));
        assert!(
            finished.code == Some(1) && finished.stderr.contains(expected),
            "{finished:?}"
        );
        assert!(out.all() == before);
    }
}

#[test]
#[ignore = "slow"]
fn a_local_learner_stays_one() {
    let out = Out::lab();
    let told = out.json(&["--add", "pc", "--learner", "--local"]);
    assert_eq!(told["nodes"][0]["address"], "localhost:9090");
    out.append(PLAN, "[[learner]]\nhost = '192.0.2.7'\nlocal = true\n");
    out.applied();
    assert_eq!(out.read(PLAN).matches("local = true").count(), 2);
    for host in ["pc", "192.0.2.7"] {
        let file = out.toml(&format!("{host}/hearthd.toml"));
        assert_eq!(
            json!([file["host"], file["learner"]]),
            json!(["localhost", true])
        );
        assert!(file.get("storage").or(file.get("snapshot-dir")).is_none());
    }
    out.edit(PLAN, "local = true", "local = false");
    assert!(out.update(&[]).stderr.contains("cannot change between"));
}

#[test]
fn options_about_the_floating_address_must_fit_the_cluster() {
    let (new, old) = (Out::new(), Out::lab());
    for (out, words, reason) in [
        (&new, "a --floating-address ns", "expected an IP address"),
        (&new, "a --floating-interface eth1", "has no effect without"),
        (
            &new,
            "localhost --floating-address 192.0.2.9",
            "a loopback address",
        ),
        (
            &new,
            "a a:9190 --floating-address 192.0.2.9",
            "their ports differ",
        ),
        (
            &old,
            "--add d --floating-address 192.0.2.9",
            "this cluster has none",
        ),
        (&old, "--add d --local", "--learner"),
    ] {
        out.assert_refused(&Vec::from_iter(words.split(' ')), 2, reason);
    }
}

#[test]
fn a_choice_that_has_left_the_plan_is_said_to_stay() {
    let out = Out::lab();
    out.edit(PLAN, "linearizable", "stale");
    assert!(!out.update(&[]).done().contains("keeps"));
    out.edit(PLAN, "reads = \"stale\"\nhealth-check = \"off\"\n", "");
    let told = out.update(&[]).done();
    assert!(told.contains("c keeps reads = \"stale\""), "{told}");
    assert!(told.contains("c keeps health-check = \"off\""), "{told}");
}

#[test]
fn a_port_that_has_left_the_plan_is_said_to_stay() {
    for (key, usual) in [("port", 9090), ("peer-port", 9092), ("http-port", 9093)] {
        let out = Out::lab();
        let (line, own) = (format!("\n{key} = {usual}"), format!("\n{key} = 7000"));
        out.edit(PLAN, &line, "");
        assert!(!out.update(&[]).done().contains("keeps"));
        out.edit(PLAN, "host = \"a\"", &format!("host = \"a\"{own}"));
        assert!(!out.update(&[]).done().contains("keeps"));
        out.edit(PLAN, &own, "");
        let told = out.update(&[]).done();
        assert!(told.contains(&format!("a keeps {key} = 7000")), "{told}");
    }
}

#[test]
fn init_ends_with_the_next_command() {
    let dir = Out::new();
    let dir = dir.path("");
    let words = ["cluster", "init", "a", "--out", dir.to_str().unwrap()];
    let told = run(&nsctl(), &words, &[], "").done();
    assert!(
        told.lines().last().unwrap().contains("nsctl cluster apply"),
        "{told}"
    );
}

#[test]
fn all_nodes_but_local_learners_can_listen_at_all_addresses_and_go_back() {
    let out = Out::lab();
    out.json(&["--add", "pc", "--learner", "--local"]);
    out.update(&[]).done();
    let before = out.read("a/hearthd.toml");
    let table = "[settings]\nhost = '0.0.0.0'\n";
    fs::write(out.path(PLAN), out.read(PLAN) + table).unwrap();
    assert_eq!(out.applied(), "restart restart restart nothing");
    out.json(&["--add", "d"]);
    out.json(&["--add", "laptop", "--learner", "--local"]);
    out.update(&[]).done();
    let hosts = ["a", "d", "pc", "laptop"];
    let listens_at = || hosts.map(|host| out.toml(&format!("{host}/hearthd.toml"))["host"].clone());
    assert_eq!(
        listens_at(),
        ["0.0.0.0", "0.0.0.0", "localhost", "localhost"]
    );

    out.edit(PLAN, table, "");
    out.update(&[]).done();
    assert_eq!(listens_at(), ["a", "d", "localhost", "localhost"]);
    assert_eq!(out.read("a/hearthd.toml"), before);
}

#[test]
#[ignore = "slow"]
fn a_key_that_all_hosts_cannot_share_is_refused_with_a_place_that_takes_it() {
    let out = Out::lab();
    let plan = out.read(PLAN);
    for (line, way_out) in [
        ("host = 'a'", "write \"0.0.0.0\""),
        ("host = '::1'", "write \"0.0.0.0\""),
        ("host = 7", "write \"0.0.0.0\""),
        ("reads = 'stale'", "it belongs at the top of this file\n"),
        ("tls = 'off'", "set client-tls at the top"),
        ("port = 9190", "in the entry of each host"),
        ("http = 9193", "set http-port in the entry"),
        ("storage = 'memory'", "set data-dir at the top"),
        ("join = ['a']", "follows from the entries"),
    ] {
        fs::write(out.path(PLAN), format!("{plan}[settings]\n{line}\n")).unwrap();
        out.refuses(way_out);
    }
}

#[test]
fn a_protection_that_is_deleted_from_the_plan_is_written_as_off() {
    let out = Out::lab();
    out.edit(PLAN, "false", "true");
    let plan = out.read(PLAN);
    out.append(PLAN, "[settings]\nkey = 'a'\ntls-client-ca = 'ca.pem'\n");
    out.update(&[]).done();
    fs::write(out.path(PLAN), plan).unwrap();
    assert_eq!(out.applied(), "restart restart restart");
    let file = out.toml("a/hearthd.toml");
    assert_eq!([&file["key"], &file["tls-client-ca"]], ["", "off"]);
}

#[test]
fn rules_that_a_node_would_refuse_are_not_distributed() {
    let out = Out::lab();
    let rules = out.read("admin/access.toml");
    let put_first = |rule: &str| {
        let text = format!("[[rule]]\n{rule}\n{rules}");
        fs::write(out.path("admin/access.toml"), text).unwrap();
    };
    put_first("who = 'anyone'\nmay_not = 'write:dome.*'");
    out.refuses("remove the star");
    put_first("who = 'cert:guest'\nmay_not = 'write'");
    out.refuses("a, b, c: access.toml: line 1: may_not stops no client");
    assert_eq!(out.read("a/access.toml"), rules);

    put_first("who = '10.1.9.0/24'\nmay = 'read'\nwithout_key = true");
    let doubt = "unless its service has PYRO_HMAC_KEY";
    assert!(out.update(&[]).done().contains(doubt));
    out.append(PLAN, "[settings]\nkey = 'a'\n");
    assert!(!out.update(&[]).done().contains(doubt));
}

#[test]
fn listening_at_all_addresses_leaves_keepalived_alone_and_warns_of_optional_tls() {
    let table = "[settings]\nhost = '0.0.0.0'\n";
    let out = Out::new();
    out.json(&["a", "b", "c", "--floating-address", "192.0.2.9"]);
    let before = out.read("a/keepalived.conf");
    fs::write(out.path(PLAN), out.read(PLAN) + table).unwrap();
    assert!(!out.update(&[]).done().contains("Give keepalived"));
    assert_eq!(out.read("a/keepalived.conf"), before);

    let out = Out::lab();
    fs::write(out.path(PLAN), out.read(PLAN) + table).unwrap();
    assert!(!out.update(&[]).done().contains("warning"));
    out.edit(PLAN, "client-tls = false", "client-tls = 'optional'");
    assert!(out.update(&[]).done().contains("need PYRO_NS_HOST"));
}
