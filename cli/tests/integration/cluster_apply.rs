//! Tests of `nsctl cluster apply` that need no host. `tests/scenarios/apply` has those with Ansible.

#![allow(clippy::unwrap_used)]

use std::fs;

use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};

use crate::cluster_init::Out;
use crate::support::{Finished, Python, RealServer, nsctl, run};

const HOSTS: [&str; 3] = ["a.invalid", "b.invalid", "c.invalid"];

fn lab() -> Out {
    let out = Out::new();
    out.json(&[&HOSTS[..], &["--floating-address", "192.0.2.9"]].concat());
    out
}

/// Runs a command on a machine without Ansible.
fn cluster(out: &Out, command: &str, words: &[&str], input: &str) -> Finished {
    let dir = out.path("");
    let words = [&["cluster", command, dir.to_str().unwrap()], words].concat();
    run(&nsctl(), &words, &[("PATH", "/nowhere")], input)
}

/// Asks for the plan of a dry run, as the playbook does. The hosts are bare, but for the `facts` of the first.
fn plan(out: &Out, facts: &Json) -> Finished {
    plan_after(out, facts, |_| {})
}

/// Lets `change` edit Ansible's results for the first host.
fn plan_after(out: &Out, facts: &Json, change: impl Fn(&mut Json)) -> Finished {
    let visit = |host: &str| {
        let mut all = json!({"machine": host, "interfaces": ["lo", "eth0"], "installed": {"digest": "00", "version": "hearthd 0.6.0"}});
        if host == HOSTS[0] {
            all.as_object_mut()
                .unwrap()
                .extend(facts.as_object().unwrap().clone());
        }
        json!({"login": {"rc": 0}, "inspection": {"rc": 0, "stdout": all.to_string()}, "trial": {"skipped": true}})
    };
    let mut visits = Json::from_iter(HOSTS.map(|host| (host, visit(host))));
    change(&mut visits[HOSTS[0]]);
    let choices = json!({
        "visits": visits, "is_dry": true, "has_program": false, "rejoin": false, "renew_certificates": false,
    });
    cluster(
        out,
        "playbook-step",
        &["-o", "json"],
        &json!({"plan": choices}).to_string(),
    )
}

#[test]
fn a_mistake_on_this_machine_changes_nothing() {
    let out = lab();
    let (before, text) = (out.all(), out.path("admin/ca.pem"));
    for (command, words, code, reason) in [
        ("apply", &[][..], 1, "sudo apt install ansible-core"),
        (
            "rotate-key",
            &["--apply"],
            1,
            "sudo apt install ansible-core",
        ),
        (
            "apply",
            &["--program", "/nowhere"],
            2,
            "/nowhere: No such file",
        ),
        (
            "apply",
            &["--program", text.to_str().unwrap()],
            2,
            "neither a program for Linux nor a Debian package",
        ),
        (
            "apply",
            &["--endpoints", "a.invalid"],
            2,
            "--endpoints has no effect here",
        ),
        ("rotate-key", &["--", "-K"], 2, "--apply"),
        (
            "wait",
            &["d"],
            2,
            "name one of these: a.invalid, b.invalid, c.invalid",
        ),
        (
            "wait",
            &["a.invalid", "--may-stop", "--timeout", "0.1"],
            4,
            "a.invalid must not be stopped: no other voter answers",
        ),
    ] {
        let told = cluster(&out, command, words, "");
        assert!(
            told.code == Some(code) && told.stderr.contains(reason),
            "{words:?}: {}",
            told.stderr
        );
    }
    assert!(out.all() == before);

    let plan = out.read("admin/cluster.toml");
    fs::write(
        out.path("admin/cluster.toml"),
        plan + "[settings]\nnobc = true\n[settings]\n",
    )
    .unwrap();
    let told = cluster(&out, "apply", &[], "").stderr;
    assert!(
        told.contains("duplicate key \"settings\"; keep the first"),
        "{told}"
    );
}

#[test]
fn bare_hosts_start_together_and_keepalived_waits_for_a_free_address() {
    let out = lab();
    let groups = |facts: Json| {
        serde_json::from_str::<Json>(&plan(&out, &facts).done()).unwrap()["groups"].take()
    };
    let free = groups(json!({}));
    assert_eq!(
        [&free["hearth_start"], &free["hearth_floating"]],
        [&json!(HOSTS); 2]
    );
    let taken = groups(json!({"address_answers": true}));
    assert_eq!(
        [&taken["hearth_start"], &taken["hearth_floating"]],
        [&json!(HOSTS), &json!([])]
    );
    let merged = groups(json!({"keepalived": {"digest": "00", "may_be_merged": true}}));
    assert_eq!(merged["hearth_floating"], json!(HOSTS[1..]));
}

#[test]
#[ignore = "slow"]
fn an_unfit_host_is_refused_with_the_way_out() {
    let out = lab();
    for (facts, reason) in [
        (
            json!({"systemd_error": "not booted"}),
            "a.invalid: systemd does not run there",
        ),
        (
            json!({"listeners": [{"port": 9090, "pid": 7, "name": "prometheus"}]}),
            "prometheus (process 7) listens at port 9090",
        ),
        (
            json!({"listeners": [{"port": 9092, "pid": 7, "name": "hearthd"}]}),
            "sudo mv -T ITS-DIRECTORY/names /var/lib/hearth/names",
        ),
        (
            json!({"subnet_interfaces": ["ens18"]}),
            "cannot be on eth0 there. Set floating-interface",
        ),
        (json!({"keys": ["00"]}), "a node of another cluster"),
        (json!({"keys": ["00"]}), "Rebuild a lost directory"),
        (
            json!({"listeners": [{"port": 9090, "pid": 1, "name": "systemd"}]}),
            "systemctl list-sockets",
        ),
        (
            json!({"unit_has_key": true}),
            "b.invalid: other nodes have an HMAC key",
        ),
        (json!({"lock": "9 elsewhere/1/1"}), "its lock ends in 9 s"),
        (json!({"installed": null}), "`make dist`"),
        (json!({"has_data": true}), "names, of its own"),
        (json!({"service": {"is_masked": true}}), "systemctl unmask"),
        (
            json!({"service": {"is_loaded": true, "command": "hearthd -n a"}}),
            "correct its ExecStart",
        ),
        (json!({"installed": null}), "--program FILE"),
        (
            json!({"machine": "b.invalid"}),
            "b.invalid: it is the same machine as a.invalid",
        ),
    ] {
        let told = plan(&out, &facts);
        assert!(
            told.code == Some(4) && told.stderr.contains(reason),
            "{facts}: {}",
            told.stderr
        );
    }
    out.edit(
        "a.invalid/hearthd.toml",
        "rocksdb:names",
        "rocksdb:/srv/names",
    );
    assert!(plan(&out, &json!({})).stderr.contains("ReadWritePaths"));
    plan(&out, &json!({"service": {"writable": ["/srv"]}})).done();
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_is_too_old_is_refused_before_a_voter_is_restarted() {
    let old = RealServer::start_script(&Python::find(), "cluster_double.py", &["pyro5", "old"]);
    let out = Out::new();
    out.json(&[&format!("127.0.0.1:{}", old.port())]);
    // The key that the double accepts.
    for dir in ["admin", "127.0.0.1"] {
        fs::write(out.path(&format!("{dir}/cluster.key")), "the second key\n").unwrap();
    }
    let facts = json!({"machine": "a", "installed": {"digest": "00", "version": "hearthd 0.6.0"}});
    let visit = json!({"login": {"rc": 0}, "inspection": {"rc": 0, "stdout": facts.to_string()}, "trial": {"skipped": true}});
    let choices = json!({
        "visits": {"127.0.0.1": visit}, "is_dry": true, "has_program": false, "rejoin": false, "renew_certificates": false,
    });
    let told = cluster(
        &out,
        "playbook-step",
        &["-o", "json"],
        &json!({"plan": choices}).to_string(),
    );
    assert_eq!(told.code, Some(4), "{told:?}");
    assert!(told.stderr.contains("to 0.8.0 first"), "{told:?}");
}

#[test]
fn founders_that_have_changed_before_their_first_start_are_refused() {
    let out = lab();
    out.edit("admin/cluster.toml", "peer-port = 9092", "peer-port = 9095");
    let told = plan(&out, &json!({})).stderr;
    assert!(told.contains("run `nsctl cluster init` again"), "{told}");
}

#[test]
#[ignore = "slow"]
fn an_empty_founder_forms_no_second_cluster() {
    let out = Out::new();
    out.json(&[HOSTS[1]]);
    for host in [HOSTS[0], HOSTS[2]] {
        out.json(&["--add", host]);
    }
    plan(&out, &json!({})).done();
    let key = Sha256::digest(out.read("admin/cluster.key").trim());
    let key = String::from_iter(key.iter().map(|byte| format!("{byte:02x}")));
    let told = plan(&out, &json!({"has_data": true, "keys": [key]})).stderr;
    assert!(
        told.contains("b.invalid: it has no data, and would form a second cluster"),
        "{told}"
    );
    let told = plan(&out, &json!({"service": {"pid": 7}, "keys": [key]})).stderr;
    assert!(
        told.contains("a.invalid: its server runs, but has no data"),
        "{told}"
    );
}

#[test]
#[ignore = "slow"]
fn an_error_of_ansible_is_passed_on_with_a_hint_only_where_its_cause_is_known() {
    let out = lab();
    for (step, key, error, hint) in [
        (
            "inspection",
            "msg",
            "Timeout (12s) waiting for privilege escalation prompt:",
            ". With sudo-rs",
        ),
        (
            "inspection",
            "msg",
            "Timed out waiting for become success or become password prompt.",
            ". With sudo-rs",
        ),
        ("inspection", "msg", "Missing sudo password", ". Add -- -K"),
        ("inspection", "msg", "Incorrect sudo password", "\n"),
        (
            "inspection",
            "module_stdout",
            "SyntaxError: future feature annotations is not defined",
            ". Install Python 3.9",
        ),
        (
            "trial",
            "msg",
            "Source /home/a/.ansible/tmp/ansible-tmp-1/source not found",
            ". Set remote_tmp",
        ),
        ("trial", "msg", "Destination /var/cache not writable", "\n"),
        (
            "login",
            "msg",
            "connect to host a.invalid port 22: Connection refused",
            ". If sshd has another port",
        ),
    ] {
        let told = plan_after(&out, &json!({}), |visit| visit[step] = json!({key: error})).stderr;
        assert!(told.contains(&format!("({error}){hint}")), "{told}");
    }
}

#[test]
#[ignore = "slow"]
fn a_host_that_is_left_out_and_tells_no_record_may_be_ahead() {
    let visits = json!({"plan": {"is_dry": true, "rejoin": false, "renew_certificates": false}});
    let words = ["-o", "json"];
    let told = cluster(&lab(), "playbook-step", &words, &visits.to_string()).done();
    assert!(told.contains("this copy may be behind that host"), "{told}");
}

#[test]
#[ignore = "slow"]
fn a_stored_record_is_understood_also_after_a_merge() {
    let out = lab();
    let stored = include_str!("../support/applied-0.7.0.txt");
    let key = hearth_text::hex(&Sha256::digest(out.read("admin/cluster.key").trim()));
    let is_behind = |run: &str| {
        plan(&out, &json!({"last_run": run, "keys": [key]}))
            .done()
            .contains("is behind")
    };
    assert!(stored.lines().all(is_behind));
    let emptied = plan(&out, &json!({"last_run": stored.lines().next()})).done();
    assert!(!emptied.contains("is behind"), "{emptied}");
    let merged = format!(
        "\u{feff}<<<<<<< HEAD\r\n{}",
        stored.replace('\n', "\r\n=======\r\n")
    );
    fs::write(out.path("admin/applied.txt"), merged).unwrap();
    assert!(!stored.lines().any(is_behind));
    assert!(is_behind(
        "2020-01-01T00:00:00Z root@neptune 0000000000000000"
    ));
}

#[test]
fn founders_that_join_a_restored_node_get_no_warning_about_a_cluster_that_never_ran() {
    let out = lab();
    let spec = out
        .read("admin/cluster.toml")
        .replace("[[founder]]", "[[voter]]");
    fs::write(out.path("admin/cluster.toml"), spec).unwrap();
    assert!(
        out.update(&["--dry-run"])
            .done()
            .contains("never been started")
    );
    let key = hearth_text::hex(&Sha256::digest(out.read("admin/cluster.key").trim()));
    let told = plan(&out, &json!({"has_data": true, "keys": [key]})).done();
    assert!(!told.contains("never been started"), "{told}");
}
