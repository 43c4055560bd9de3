//! Tests of the files that `nsctl cluster init` writes. `docs/guides/set-up-a-cluster.md` and the pages in
//! `tests/scenarios/cluster_init` start nodes with them.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use serde_json::{Value as Json, json};
use tempfile::TempDir;

use crate::support::{Finished, nsctl, run};

/// A directory `lab` that does not exist yet.
pub(crate) struct Out(TempDir);

impl Out {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.0.path().join("lab").join(file)
    }

    fn init(&self, words: &[&str]) -> Finished {
        let out = self.0.path().join("lab");
        let start = ["cluster", "init", "--out", out.to_str().unwrap()];
        // Neither a file that does not exist yet nor a bad variable matters here.
        let variables = [("NSCTL_CONFIG", "/no/such"), ("PYRO_NS_PORT", "x")];
        run(&nsctl(), &[&start, words].concat(), &variables, "")
    }

    pub(crate) fn json(&self, words: &[&str]) -> Json {
        serde_json::from_str(&self.init(&[words, &["-o", "json"]].concat()).done()).unwrap()
    }

    pub(crate) fn toml(&self, file: &str) -> Json {
        toml::from_str(&fs::read_to_string(self.path(file)).unwrap()).unwrap()
    }

    /// Returns everything in and beside `lab`, with the contents of files.
    pub(crate) fn all(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        fn below(dir: &Path, all: &mut BTreeMap<PathBuf, Vec<u8>>) {
            for entry in fs::read_dir(dir).into_iter().flatten() {
                let path = entry.unwrap().path();
                below(&path, all);
                all.insert(path.clone(), fs::read(path).unwrap_or_default());
            }
        }
        let mut all = BTreeMap::new();
        below(self.0.path(), &mut all);
        all
    }

    #[track_caller]
    pub(crate) fn assert_refused(&self, words: &[&str], code: i32, reason: &str) {
        let (before, told) = (self.all(), self.init(words));
        assert_eq!(told.code, Some(code), "{words:?} {told:?}");
        assert!(told.stderr.contains(reason), "{words:?} {told:?}");
        assert!(self.all() == before, "{words:?} has changed files");
    }
}

#[test]
fn each_host_gets_the_shared_secrets_and_only_the_admin_the_key_of_the_ca() {
    let (out, other) = (Out::new(), Out::new());
    let told = out.json(&["alpha,beta", "gamma"]);
    let beta = json!({
        "host": "beta", "directory": out.path("beta"), "config": out.path("beta/hearthd.toml"),
        "address": "beta:9090", "peer_addr": "beta:9092", "page": "http://beta:9093/", "learner": false,
    });
    assert_eq!(told["nodes"][1], beta);
    assert_eq!(told["admin_config"], json!(out.path("admin/nsctl.toml")));
    let of_node = "access.toml ca.pem cluster.key hearthd.toml node-key.pem node.pem";
    let of_admin = "access.toml ca-key.pem ca.pem cluster.key cluster.toml nsctl.toml";
    let read = |file: &str| fs::read(out.path(file)).unwrap();
    let mode = |file: &str| fs::metadata(out.path(file)).unwrap().permissions().mode();
    for (dir, files) in [("alpha", of_node), ("gamma", of_node), ("admin", of_admin)] {
        assert_eq!(fs::read_dir(out.path(dir)).unwrap().count(), 6);
        assert_eq!(mode(dir) & 0o777, 0o700);
        for file in files.split(' ') {
            let forbidden = if file.contains("key") { 0o177 } else { 0o133 };
            assert_eq!(mode(&format!("{dir}/{file}")) & forbidden, 0, "{file}");
        }
        assert_eq!(
            read(&format!("{dir}/cluster.key")),
            read("beta/cluster.key")
        );
    }
    assert!(out.path(".gitignore").exists());
    assert_eq!(fs::read_dir(out.path("")).unwrap().count(), 5);
    assert_ne!(read("alpha/node-key.pem"), read("beta/node-key.pem"));
    other.json(&["alpha"]);
    assert_ne!(
        read("alpha/cluster.key"),
        fs::read(other.path("alpha/cluster.key")).unwrap()
    );
    let endpoints = ["alpha:9090", "beta:9090", "gamma:9090"];
    let expected = json!({"endpoints": endpoints, "cluster-key-file": "cluster.key"});
    assert_eq!(out.toml("admin/nsctl.toml"), expected);
}

#[test]
fn ports_and_directories_follow_from_the_hosts() {
    for (hosts, expected) in [
        (
            "a.lab.example. 10.1.0.7:19090 [FD00:0::7]:80 fd00::8 admin",
            "a.lab.example a.lab.example:9092 9093, 10.1.0.7 10.1.0.7:19092 19093, fd00::7 [fd00::7]:82 83, \
             fd00::8 [fd00::8]:9092 9093, admin-9090 admin:9092 9093",
        ),
        (
            "a:7000 a:7001 A:7002",
            "a-7000 a:7003 7004, a-7001 a:7005 7006, A-7002 A:7007 7008",
        ),
        (
            "localhost:7000 127.0.0.1:7002 127.0.0.2:7000",
            "localhost localhost:7003 7004, 127.0.0.1 127.0.0.1:7005 7006, 127.0.0.2 127.0.0.2:7002 7003",
        ),
    ] {
        let out = Out::new();
        let told = out.json(&hosts.split(' ').collect::<Vec<_>>());
        let nodes = told["nodes"].as_array().unwrap().iter().map(|node| {
            let dir = node["directory"]
                .as_str()
                .unwrap()
                .rsplit('/')
                .next()
                .unwrap();
            let file = out.toml(&format!("{dir}/hearthd.toml"));
            format!(
                "{dir} {} {}",
                file["peer-addr"].as_str().unwrap(),
                file["http"]
            )
        });
        assert_eq!(nodes.collect::<Vec<_>>().join(", "), expected);
    }
}

#[test]
#[ignore = "slow"]
fn it_says_how_many_nodes_may_fail() {
    let hosts = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
    for (count, sentence) in [
        (1, "A single node tolerates no failure."),
        (2, "2 nodes tolerate no failure"),
        (4, "1 of the 4 nodes may fail, no more than with 3."),
        (9, "4 of the 9 nodes may fail."),
    ] {
        let printed = Out::new().init(&hosts[..count]).done();
        assert!(printed.contains(sentence), "{printed}");
    }
    assert_eq!(Out::new().json(&hosts[..5])["tolerated_failures"], 2);
}

#[test]
fn invalid_arguments_write_nothing() {
    let out = Out::new();
    for host in [
        "",
        ".",
        "..",
        "../a",
        "a/b",
        "/a",
        "a b",
        "a\"b",
        "a\nb",
        "*.a.b",
        "-a",
        "bücher",
        "10.0.0.256",
        "9090",
        ":9090",
        "a:0",
        "a:",
        "a:65536",
        "[::1",
        "./u:a",
        "1=a:9092",
        "a,",
        "fe80::1%eth0",
    ] {
        out.assert_refused(
            &["--", "b", host],
            2,
            "expected a host name or an IP address",
        );
    }
    for (words, reason) in [
        ("0.0.0.0", "cannot connect to this address"),
        ("a b A:9090", "two nodes have the address A:9090"),
        ("localhost 127.0.0.1", "two nodes have the address"),
        ("a localhost", "cannot reach a loopback address"),
        ("a:65533", "leaves no ports up to 65535"),
        ("a:1 a:5 a-5", "two nodes would get the directory a-5"),
        ("a b c d e f g h i j", "10 hosts, but at most 9"),
        ("a --data-dir ~/data", "~ is not expanded"),
        ("a -p 19090", "give each node as HOST:PORT"),
        ("a --learner", "--learner"),
        ("a --add b", "--add"),
    ] {
        out.assert_refused(&words.split(' ').collect::<Vec<_>>(), 2, reason);
    }
    out.assert_refused(&["--add", "a"], 1, "cluster.toml");
}

#[test]
fn nothing_is_overwritten() {
    let out = Out::new();
    fs::create_dir(out.path("")).unwrap();
    symlink("nowhere", out.path("c")).unwrap();
    out.assert_refused(&["a", "b", "c"], 4, "lab/c exists");
    out.init(&["a", "b"]).done();
    out.assert_refused(&["x", "y"], 4, "lab/admin exists");
    out.assert_refused(&["--add", "b"], 4, "move its directory away");
    let mut before = out.all();
    out.init(&["--add", "d"]).done();
    // The directory had another file, so git is told of each host.
    before
        .get_mut(&out.path(".gitignore"))
        .unwrap()
        .extend(b"/d/\n");
    let mut after = out.all();
    after.retain(|path, _| !path.starts_with(out.path("d")));
    assert!(after == before);
}

#[test]
fn an_added_node_takes_the_choices_and_the_current_files_of_the_cluster() {
    let out = Out::new();
    let data_dir = "/srv/a \"b\" \\c";
    out.json(&["a:7000", "b", "--client-tls", "--data-dir", data_dir]);
    assert_eq!(out.toml("admin/nsctl.toml")["tls-ca"], "ca.pem");
    fs::write(out.path("admin/cluster.key"), "new\nold\n").unwrap();
    fs::write(out.path("admin/access.toml"), "# changed").unwrap();
    fs::remove_dir_all(out.path("a")).unwrap();
    let printed = out.init(&["--add", "c"]).done();
    assert!(
        printed.contains("Add \"c:9090\" to the endpoints"),
        "{printed}"
    );
    assert_eq!(fs::read(out.path("c/cluster.key")).unwrap(), b"new\nold\n");
    assert_eq!(fs::read(out.path("c/access.toml")).unwrap(), b"# changed");
    let file = out.toml("c/hearthd.toml");
    assert_eq!(file["storage"], format!("rocksdb:{data_dir}/names-c"));
    assert_eq!(file["tls-cert"], "node.pem");
    assert_eq!(file["join"], json!(["a:7002", "b:9092"]));

    let printed = out.init(&["--add", "l", "--learner", "--data-dir", "/var/lib/hearth"]);
    assert!(
        printed
            .done()
            .contains("ssh -t l 'cd l && sudo install -m 600 -o hearth hearthd.toml access.toml node.pem node-key.pem cluster.key ca.pem /etc/hearth/'")
    );
    let file = out.toml("l/hearthd.toml");
    assert_eq!(file["health-check"], "off");
    assert_eq!(file["storage"], "rocksdb:/var/lib/hearth/names");
    assert_eq!(file["learner"], true);

    // It replaces the node on that host, and joins through voters only.
    out.json(&["--add", "a"]);
    let file = out.toml("a/hearthd.toml");
    assert_eq!(file["port"], 7000);
    assert_eq!(file["join"], json!(["b:9092", "c:9092"]));

    out.assert_refused(&["--add", "c:9093"], 2, "another node uses c:9093");
    out.assert_refused(&["--add", "localhost"], 2, "loopback");
    fs::remove_file(out.path("admin/ca-key.pem")).unwrap();
    out.assert_refused(&["--add", "d"], 1, "ca-key.pem");

    let plain = Out::new();
    plain.json(&["a"]);
    plain.assert_refused(&["--add", "b", "--client-tls"], 2, "set up without it");
    fs::remove_dir_all(plain.path("a")).unwrap();
    plain.assert_refused(&["--add", "a"], 2, "no other voter");
}

#[test]
#[ignore = "slow"]
fn health_checks_are_off_unless_asked_for_and_an_added_node_has_those_of_its_cluster() {
    let out = Out::new();
    let printed = out.init(&["a"]).done();
    assert!(
        !printed.contains("Health checks") && !printed.contains("Reads"),
        "{printed}"
    );
    for (check, effect) in [("tcp", "own event loop"), ("pyro", "clientDisconnect")] {
        let printed = Out::new().init(&["a", "--health-check", check]).done();
        assert!(printed.contains(effect), "{printed}");
    }
    assert_eq!(out.toml("a/hearthd.toml")["health-check"], "off");
    out.assert_refused(&["--add", "b", "--health-check", "tcp"], 2, "has off");

    let out = Out::new();
    out.json(&["a", "--health-check", "tcp"]);
    out.json(&["--add", "b"]);
    for file in ["a/hearthd.toml", "b/hearthd.toml"] {
        assert_eq!(out.toml(file)["health-check"], "tcp");
    }
    // c15e71a wrote no such line, and gave each node `pyro`.
    let plan = out.path("admin/cluster.toml");
    let text = fs::read_to_string(&plan).unwrap();
    fs::write(plan, text.replace("health-check = \"tcp\"\n", "")).unwrap();
    out.json(&["--add", "c"]);
    assert_eq!(out.toml("c/hearthd.toml")["health-check"], "pyro");
}
