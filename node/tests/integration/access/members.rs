//! What the members of a cluster admit: only the cluster key as an administrator, and no client that the voters refuse.

use std::time::Duration;

use hearth_test_support::reserved_addrs;
use hearth_wire::{Family, Value};
use tempfile::TempDir;

use super::visitor::{Secret, Visitor, cluster_id, register};
use super::{CLUSTER_KEY, HMAC_KEY, Node, Plan, private_file};
use crate::support::Server;
use crate::support::authority::Authority;
use crate::support::cluster::{TIMING, founders, until};

const READ_ONLY: &str = "[[rule]]\nwho = 'anyone'\nmay = 'read'\n";
const NAME: &str = "/api/v1/names/lamp";
const CLOSED: &str = "this node serves only the cluster key, because it lacks the ";

/// The peer addresses and the data of a cluster whose nodes have a cluster key. The last address is a learner's.
struct Site {
    folder: TempDir,
    addrs: Vec<String>,
}

impl Site {
    fn new(voter_count: usize) -> Self {
        Self {
            folder: tempfile::tempdir().unwrap(),
            addrs: reserved_addrs(voter_count + 1),
        }
    }

    fn member(&self, id: usize) -> Plan {
        let storage = format!("rocksdb:{}/{id}", self.folder.path().display());
        let plan = Plan::new().file("--cluster-key-file", CLUSTER_KEY);
        let plan = plan.options(&TIMING).options(&["-s", &storage]);
        let (learner, voters) = self.addrs.split_last().unwrap();
        if id > voters.len() {
            return plan.options(&["--learner", "--join", &voters[0], "--peer-addr", learner]);
        }
        let id = id.to_string();
        plan.options(&["--node-id", &id, "--initial-cluster", &founders(voters)])
    }

    /// Starts three voters at once.
    fn start_all(&self, options: &[&str]) -> [Node; 3] {
        let mut nodes = [1, 2, 3].map(|id| {
            let plan = self.member(id).options(options);
            Node {
                server: Server::spawn(plan.command),
                folder: plan.folder,
                http: plan.http,
            }
        });
        for node in &mut nodes {
            node.server.wait_for_uri();
        }
        nodes
    }
}

fn is_ready(node: &Node) -> bool {
    Visitor::default().http(node, "GET", "/readyz").0 == 200
}

/// Asserts that a client without the cluster key gets nothing but the reason, in which `missing` follows [`CLOSED`].
#[track_caller]
fn assert_closed(node: &Node, missing: &str) {
    let (stranger, reason) = (Visitor::default(), format!("{CLOSED}{missing}"));
    for family in [Family::Pyro4, Family::Pyro5] {
        let mut client = stranger.pyro(node, family).unwrap();
        let by_pattern = vec![Value::None, Value::None, ".*p".into()];
        for (result, start) in [
            (client.remove("lamp"), "nothing was changed: "),
            (
                client.call("remove", by_pattern, vec![]),
                "nothing was changed: ",
            ),
            (
                client.call_object(
                    "Hearth.Registry",
                    "grant_lease",
                    vec![Value::Int(9)],
                    vec![],
                ),
                "nothing was changed: ",
            ),
            (client.count(), "cannot answer: "),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(&format!("{start}{reason}")), "{error}");
        }
    }
    for (method, target) in [
        ("DELETE", NAME),
        ("GET", NAME),
        ("GET", "/metrics"),
        ("GET", "/readyz"),
    ] {
        let (status, body) = stranger.http(node, method, target);
        assert!(
            status == 503 && body.contains(&reason),
            "{target}: {status} {body}"
        );
    }
}

#[test]
fn with_a_cluster_key_neither_localhost_nor_the_hmac_key_administers() {
    for secret in [Secret::None, Secret::Right] {
        let site = Site::new(1);
        let plan = site.member(1);
        let node = if secret == Secret::Right {
            plan.hmac_key()
        } else {
            plan
        }
        .start();
        let mut visitor = Visitor::with(secret);
        let mut client = visitor.pyro(&node, Family::Pyro4).unwrap();
        for method in ["add", "snapshot_begin"] {
            let result = client.call_object("Hearth.Cluster", method, vec![], vec![]);
            let error = result.unwrap_err().to_string();
            assert!(
                error.contains("denied: ") && error.contains("--cluster-key-file"),
                "{error}"
            );
        }
        register(&mut client, "lamp").unwrap();
        visitor.cluster_id = Some(cluster_id(&mut client));
        let mut client = visitor.pyro(&node, Family::Pyro4).unwrap();
        let added = client.call_object("Hearth.Cluster", "add", vec![], vec![]);
        assert_eq!(added.unwrap(), Value::Int(2));
    }
}

#[test]
fn a_learner_without_the_rules_serves_only_the_cluster_key() {
    let site = Site::new(1);
    let voter = site.member(1).rules(READ_ONLY).start();
    let learner = site.member(2).start();
    assert_closed(
        &learner,
        "access rules of its cluster's voters. Restart it with their --access; ",
    );
    let mut reader = Visitor::default().pyro(&voter, Family::Pyro5).unwrap();
    let administrator = Visitor {
        cluster_id: Some(cluster_id(&mut reader)),
        ..Visitor::default()
    };
    register(
        &mut administrator.pyro(&learner, Family::Pyro5).unwrap(),
        "lamp",
    )
    .unwrap();
    let (_, status) = Visitor::default().http(&voter, "GET", "/api/v1/cluster");
    assert!(status.contains(CLOSED), "{status}");
    learner.server.stop();
    assert!(is_ready(&site.member(2).rules(READ_ONLY).start()));
}

#[test]
#[ignore = "slow"]
fn a_learner_misses_each_protection_unless_it_is_written_as_off() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let own = authority.issue("node", Duration::from_secs(365 * 24 * 3600));
    let tls = ["--tls-cert", &own.certificate, "--tls-key", &own.key];
    let mutual = [&tls[..], &["--tls-client-ca", &authority.file]].concat();
    let rules = private_file(folder.path(), "rules", READ_ONLY);
    for (on, missing, off) in [
        (&["--access", &rules][..], "access rules of", "--access=off"),
        (&["-k", HMAC_KEY], "HMAC key of", "--key="),
        (&tls, "TLS of", "--tls=off"),
        (
            &mutual,
            "TLS and CA for client certificates of",
            "--tls=off",
        ),
    ] {
        let site = Site::new(1);
        let _voter = site.member(1).options(on).start();
        let learner = site.member(2).start();
        assert_closed(&learner, missing);
        learner.server.stop();
        assert!(is_ready(&site.member(2).options(&[off]).start()), "{off}");
    }
    let site = Site::new(1);
    let _voter = site.member(1).options(&mutual).start();
    let learner = site.member(2).options(&tls).start();
    assert!(!is_ready(&learner));
    learner.server.stop();
    let learner = site
        .member(2)
        .options(&tls)
        .options(&["--tls-client-ca=off"]);
    assert!(is_ready(&learner.start()));
}

#[test]
#[ignore = "slow"]
fn a_learner_that_starts_cut_off_admits_no_more_than_before() {
    let site = Site::new(1);
    let learner = || site.member(2).options(&["--reads", "stale"]).start();
    let stranger = Visitor::default();
    let voter = site.member(1).start();
    assert_eq!(stranger.http(&voter, "PUT", NAME).0, 201);
    learner().server.kill();
    voter.server.stop();

    // The voter may have got rules meanwhile, so no change may wait here for its return.
    let alone = learner();
    assert_eq!(stranger.http(&alone, "GET", NAME).0, 200);
    let (status, body) = stranger.http(&alone, "DELETE", NAME);
    assert!(status == 503 && body.contains("cannot tell"), "{body}");
    let voter = site.member(1).rules(READ_ONLY).start();
    until("it has heard from the voter", || {
        let (status, body) = stranger.http(&alone, "DELETE", NAME);
        assert_eq!(status, 503, "{body}");
        body.contains(CLOSED)
    });
    alone.server.stop();
    voter.server.stop();
    assert_closed(&learner(), "access rules");

    // Nor does a directory of 0.8.0 know the voters' protections.
    std::fs::remove_file(site.folder.path().join("2/rocksdb/hearth-protections")).unwrap();
    let upgraded = learner();
    let (status, body) = stranger.http(&upgraded, "GET", NAME);
    assert!(status == 503 && body.contains("cannot tell"), "{body}");
    let _voter = site.member(1).start();
    until("it serves", || {
        stranger.http(&upgraded, "DELETE", NAME).0 == 204
    });
}

#[test]
#[ignore = "slow"]
fn the_last_voter_without_rules_closes_and_a_whole_cluster_starts_by_itself() {
    let site = Site::new(3);
    let [one, two, three] = site.start_all(&[]);
    assert!([&one, &two, &three].into_iter().all(is_ready));
    one.server.stop();
    let one = site.member(1).rules(READ_ONLY).start();
    two.server.stop();
    let two = site.member(2).rules(READ_ONLY).start();
    until("the third closes", || !is_ready(&three));
    assert_closed(&three, "access rules");
    for node in [one, two, three] {
        node.server.stop();
    }
    for node in &site.start_all(&[]) {
        until("it takes changes", || {
            Visitor::default().http(node, "PUT", NAME).0 < 300
        });
    }
}
