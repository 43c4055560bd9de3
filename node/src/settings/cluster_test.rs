//! The settings of a cluster: accepted, or refused with the value and the way out.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use super::super::config::{NodeConfig, ReadMode};
use super::super::tests::run;
use super::*;

fn accepted(words: &[&str]) -> NodeConfig {
    let accepted = run(words, &[]).map(|(config, _)| config);
    accepted.unwrap_or_else(|mistakes| panic!("{words:?}: {mistakes:#?}"))
}

fn notices(words: &[&str]) -> Vec<String> {
    run(words, &[]).expect("it is accepted").1
}

fn peers(words: &[&str]) -> PeerConfig {
    accepted(words).cluster.peers.expect("a node of a cluster")
}

/// One mistake that begins with the option and says all of `parts`.
fn refused(words: &[&str], option: &str, parts: &[&str]) {
    let mistakes = run(words, &[]).expect_err("it is wrong");
    assert_eq!(mistakes.len(), 1, "{words:?}: {mistakes:#?}");
    let mistake = &mistakes[0];
    assert!(mistake.starts_with(&format!("{option}: ")), "{mistake}");
    for part in parts {
        assert!(mistake.contains(part), "{part} is missing in: {mistake}");
    }
}

const THREE: &str = "1=10.0.0.1:9092,2=10.0.0.2:9092,3=10.0.0.3:9092";

#[test]
fn a_founder_finds_its_own_address_in_the_list() {
    let config = accepted(&[
        "--initial-cluster",
        " 1=a:1 , 2=b , 7=[::1]:3 ",
        "--node-id=2",
        "-n",
        "b",
        "-s",
        "rocksdb:d",
        "--insecure-peers",
    ]);
    assert_eq!(config.cluster.node_id, Some(2));
    let peers = config.cluster.peers.unwrap();
    assert_eq!(peers.addr.as_deref(), Some("b:9092"));
    let founders = [(1, "a:1"), (2, "b:9092"), (7, "[::1]:3")];
    let founders = founders.map(|(id, addr)| (id, addr.to_owned())).into();
    assert_eq!(peers.bootstrap, Bootstrap::Found { founders });
    assert!(peers.keys.is_empty());
}

#[test]
fn a_joining_node_needs_only_the_address_of_a_member() {
    let config = accepted(&["--join", "a:1,b,a:1", "--learner", "--insecure-peers"]);
    assert_eq!(config.cluster.node_id, None);
    let joining = config.cluster.peers.unwrap();
    assert_eq!(joining.addr, None);
    assert_eq!(
        joining.bootstrap,
        Bootstrap::Join {
            seeds: vec!["a:1".to_owned(), "b:9092".to_owned()],
            learner: true
        }
    );
    // A list that all nodes are given holds this one, too.
    let words = ["--join", "a:1,b:1", "--peer-addr", "b:1", "-s", "rocksdb:d"];
    assert_eq!(
        peers(&[&words[..], &["--insecure-peers"]].concat()).bootstrap,
        Bootstrap::Join {
            seeds: vec!["a:1".to_owned()],
            learner: false
        }
    );
}

#[test]
fn the_settings_come_from_every_source() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("hearth.toml");
    std::fs::write(
        &file,
        "join = ['a:1', 'b:2']\nlearner = true\npeer-addr = 'c:3'\nreads = 'stale'\nheartbeat-interval = 50\ninsecure-peers = true\n",
    )
    .unwrap();
    let (config, _) = run(
        &["--reads", "available", "--config", file.to_str().unwrap()],
        &[
            ("HEARTH_PEER_ADDR", "d:4"),
            ("HEARTH_ELECTION_TIMEOUT", "300-600"),
        ],
    )
    .unwrap();
    assert_eq!(config.clients.reads, ReadMode::Available);
    let millis = Duration::from_millis;
    assert_eq!(config.cluster.heartbeat_interval, millis(50));
    assert_eq!(config.cluster.election_timeout, (millis(300), millis(600)));
    let peers = config.cluster.peers.unwrap();
    assert_eq!(peers.addr.as_deref(), Some("d:4"));
    let seeds = ["a:1", "b:2"].map(str::to_owned).into();
    let learner = true;
    assert_eq!(peers.bootstrap, Bootstrap::Join { seeds, learner });
    assert!(run(&[], &[("HEARTH_LEARNER", "maybe")]).is_err());
}

#[test]
fn a_list_of_founders_is_checked() {
    let list = "--initial-cluster";
    for (text, parts) in [
        ("", &["ID=HOST:PORT"][..]),
        ("a:1,2=b:2", &["'a:1'", "for all of them, or for none"]),
        ("a,,b", &["''", "alpha,beta,gamma"]),
        ("1,2,3", &["'1'", "alpha,beta,gamma"]),
        ("a,b,A.:9092", &["nodes 1 and 3"]),
        ("a b", &["not a name"]),
        ("1=a:1,", &["''"]),
        ("0=a:1", &["'0=a:1'", "expected 1 to"]),
        ("x=a:1", &["'x=a:1'"]),
        ("9007199254740993=a:1", &["expected 1 to 9007199254740992"]),
        ("1=a:1,1=b:1", &["duplicate node id 1"]),
        ("1=a:1,2=a:1", &["nodes 1 and 2", "a:1"]),
        ("1=a,2=a:9092", &["nodes 1 and 2"]),
        ("1=a:0", &["1 to 65535"]),
        ("1=a:65536", &["1 to 65535"]),
        ("1=:5", &["host is missing"]),
        ("1=::1:5", &["too many colons", "[IPV6]:PORT"]),
        ("1=[::1:5", &["brackets"]),
        ("1=[::1]5", &["bracket"]),
        ("1=0.0.0.0:5", &["all interfaces"]),
        ("1=PYRO:x@h:1", &["Pyro URI"]),
        ("1=a b:5", &["not a name"]),
        (
            "1=a,2=b,3=c,4=d,5=e,6=f,7=g,8=h,9=i,10=j",
            &["10", "at most 9"],
        ),
    ] {
        refused(&[list, text, "--node-id", "1"], list, parts);
    }
}

#[test]
fn a_founder_selects_itself_in_the_list() {
    let words = [
        "--initial-cluster",
        THREE,
        "-n",
        "h",
        "-s",
        "rocksdb:d",
        "--insecure-peers",
    ];
    let with = |more: &[&'static str]| [&words[..], more].concat();
    // No machine has these addresses, which are reserved for documentation.
    let elsewhere = [
        "-n",
        "0.0.0.0",
        "--initial-cluster",
        "203.0.113.1,203.0.113.2",
    ];
    refused(
        &with(&elsewhere),
        "--initial-cluster",
        &["none of", "--node-id", "1, 2"],
    );
    let on_one_host = [
        "--initial-cluster",
        "1=localhost:1,2=[::1]:2,3=127.0.0.1:3",
        "-s",
        "rocksdb:d",
    ];
    refused(&on_one_host, "--initial-cluster", &["--node-id"]);
    refused(
        &with(&["--node-id", "4"]),
        "--node-id",
        &["node 4 is not in", "1, 2, 3"],
    );
    refused(&with(&["--node-id", "zwei"]), "--node-id", &["'zwei'"]);
    refused(
        &with(&["--node-id", "2", "--peer-addr", "10.0.0.9:9092"]),
        "--peer-addr",
        &["10.0.0.9:9092", "node 2", "10.0.0.2:9092"],
    );
    accepted(&with(&["--node-id", "2", "--peer-addr", "10.0.0.2"]));
    refused(
        &with(&["--peer-addr", "10.0.0.2:7"]),
        "--peer-addr",
        &["10.0.0.2:7 is not in", "10.0.0.2:9092"],
    );
    for own in [["--peer-addr", "10.0.0.2"], ["-n", "10.0.0.2"]] {
        assert_eq!(peers(&with(&own)).addr.as_deref(), Some("10.0.0.2:9092"));
    }
}

#[test]
fn options_that_do_not_go_together_are_refused() {
    let refused = |words: &[&'static str], option: &str, parts: &[&str]| {
        let more = ["--insecure-peers", "-s", "rocksdb:d"];
        refused(&[words, &more].concat(), option, parts);
    };
    refused(
        &["--join", "a:1", "--initial-cluster", "1=h:1", "--node-id=1"],
        "--join",
        &["--initial-cluster"],
    );
    refused(&["--learner"], "--learner", &["--join"]);
    let founder = ["--initial-cluster", "1=h:1", "--node-id=1", "--learner"];
    refused(&founder, "--learner", &["founders"]);
    refused(&["--peer-addr", "a:1"], "--peer-addr", &["--join"]);
    refused(
        &["--join", "a:1", "--peer-addr", "a:1"],
        "--join",
        &["only the address of this node itself"],
    );
    refused(&["--join", ""], "--join", &["host is missing"]);
    refused(
        &["--join", "a:1", "-u", "/tmp/s"],
        "-u/--unixsocket",
        &["--host"],
    );
    let ports = ["--join", "a:1", "-n", "h", "-p", "9092", "--peer-addr"];
    refused(
        &[&ports[..], &["h"]].concat(),
        "--peer-addr",
        &["9092", "--port"],
    );
    let apart = ["g", "--insecure-peers", "--learner"];
    accepted(&[&ports[..], &apart].concat());
}

#[test]
fn a_voter_among_others_has_a_disk() {
    let two = ["--initial-cluster", "1=[::1]:1,2=[::1]:2", "--node-id=1"];
    refused(&two, "-s/--storage", &["in memory", "use rocksdb:DIR"]);
    let explicit = [&two[..], &["-s", "memory"]].concat();
    refused(&explicit, "-s/--storage", &["in memory"]);
    let joins = ["--join", "127.0.0.1:1"];
    refused(
        &joins,
        "-s/--storage",
        &["in memory", "rocksdb:DIR", "--learner"],
    );
    accepted(&[&joins[..], &["--learner"]].concat());
    accepted(&["--initial-cluster", "1=[::1]:1", "--node-id=1"]);
    accepted(&[&two[..], &["-s", "rocksdb:d"]].concat());
}

#[test]
fn the_keys_are_read_from_their_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    let file = path.to_str().unwrap();
    let words = ["--join", "a:1", "--learner", "--cluster-key-file", file];
    let option = "--cluster-key-file";
    let private = |mode| {
        std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).unwrap();
    };
    refused(&words, option, &["cannot read", file]);
    std::fs::write(&path, " \n").unwrap();
    private(0o600);
    refused(&words, option, &[file, "is empty", "openssl"]);
    std::fs::write(&path, vec![b'x'; 5000]).unwrap();
    refused(&words, option, &["4096"]);
    std::fs::write(&path, "0123456789abcdef\n".repeat(9)).unwrap();
    refused(&words, option, &[file, "9 keys", "at most 8"]);

    std::fs::write(
        &path,
        "0123456789abcdef0123456789abcdef\n another 0123456789\r\n",
    )
    .unwrap();
    refused(&[option, file], option, &["--join"]);
    assert!(notices(&words).is_empty(), "{:?}", notices(&words));
    let peers = peers(&words);
    assert!(!format!("{peers:?}").contains("abcdef"));
    let expected: [&[u8]; 2] = [b"0123456789abcdef0123456789abcdef", b"another 0123456789"];
    assert_eq!(peers.keys, ClusterKeys::new(expected.map(<[u8]>::to_vec)));
    assert_eq!(peers.key_file.as_deref(), Some(file));
    for mode in [0o640, 0o604, 0o620, 0o610] {
        private(mode);
        let shown = format!("mode {mode:04o}");
        refused(&words, option, &[file, &shown, "chmod 600"]);
    }
    private(0o400);
    accepted(&words);
    private(0o600);
    std::fs::write(&path, "short").unwrap();
    let notices = notices(&words);
    assert!(notices[0].contains("5 bytes"), "{notices:?}");
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(&path, Some(4711), None).unwrap();
        refused(&words, option, &[file, "user 4711", "sudo -u", "chown 0"]);
    }
}

#[test]
fn a_cluster_that_others_reach_has_a_key() {
    let disk = ["-s", "rocksdb:d", "-n", "h"];
    for (words, option) in [
        (
            &["--initial-cluster", THREE, "--node-id=1"][..],
            "--initial-cluster",
        ),
        (
            &["--initial-cluster", "1=a:1", "--node-id=1"],
            "--initial-cluster",
        ),
        (&["--join", "a:1"], "--join"),
        (&["--join", "a:1", "--learner"], "--join"),
        (
            &["--join", "127.0.0.1:1", "--peer-addr", "10.0.0.1:1"],
            "--join",
        ),
    ] {
        let words = [words, &disk].concat();
        let way_out = ["--cluster-key-file", "chmod 600", "--insecure-peers"];
        refused(&words, option, &way_out);
        let notices = notices(&[&words[..], &["--insecure-peers"]].concat());
        assert!(
            notices.iter().any(|notice| notice.contains("anyone")),
            "{notices:?}"
        );
    }
    for words in [
        &[
            "--initial-cluster",
            "1=127.0.0.1:1,2=localhost:2,3=[::1]:3",
            "--node-id=1",
        ][..],
        &["--join", "127.0.0.1:1"],
        &["--join", "a:1", "--peer-addr", "localhost:1"],
    ] {
        accepted(&[words, &disk].concat());
    }
    let mistakes = run(&["--join", "a:1", "--reads=fast"], &[]).unwrap_err();
    assert_eq!(mistakes.len(), 3, "{mistakes:#?}");
}

#[test]
fn risks_are_reported() {
    let founder = ["-s", "rocksdb:d", "--node-id=1", "--initial-cluster"];
    let risky = [&founder[..], &["1=a:1,2=b:1", "--insecure-peers"]].concat();
    let risky = notices(&risky);
    assert_eq!(risky.len(), 3, "{risky:#?}");
    for (notice, part) in risky
        .iter()
        .zip(["odd number", "--cluster-key-file", "-n/--host"])
    {
        assert!(notice.contains(part), "{part} is missing in: {notice}");
    }
    // On one machine there is no risk.
    let local = "1=127.0.0.1:1,2=localhost:2,3=[::1]:3";
    let quiet = [&founder[..], &[local]].concat();
    assert!(notices(&quiet).is_empty(), "{:?}", notices(&quiet));
    let learner = notices(&["--join", "127.0.0.1:1", "--learner"]);
    assert!(learner.is_empty(), "{learner:?}");
}

#[test]
fn a_given_election_timeout_is_fixed_even_if_it_equals_the_default() {
    for (arguments, is_fixed) in [
        (&[][..], false),
        (&["--election-timeout", "auto"], false),
        (&["--election-timeout", "1000-2000"], true),
    ] {
        let cluster = accepted(arguments).cluster;
        let seconds = Duration::from_secs;
        assert_eq!(cluster.election_timeout, (seconds(1), seconds(2)));
        assert_eq!(cluster.has_fixed_timeout, is_fixed, "{arguments:?}");
    }
}

#[test]
fn timing_is_checked() {
    let election = "--election-timeout";
    let heartbeat = "--heartbeat-interval";
    for (text, parts) in [
        ("1000", &["MIN-MAX", "1000-2000"][..]),
        ("2000-1000", &["less than the maximum"]),
        ("500-500", &["less than the maximum"]),
        ("a-b", &["'a'", "milliseconds"]),
        ("-5", &["milliseconds"]),
        ("1000-70000", &["60000"]),
        ("250-400", &["100 ms", "250 ms", "begin at 300", heartbeat]),
    ] {
        refused(&[election, text], election, parts);
    }
    for (text, parts) in [
        ("0", &["at least 10"][..]),
        ("x", &["'x'"]),
        ("99999999999", &["at most 333"]),
        ("400", &["400 ms", "at most 333", election]),
    ] {
        refused(&[heartbeat, text], heartbeat, parts);
    }
    let both = [election, "1000-1", heartbeat, "400"];
    refused(&both, election, &["less than"]);
    let config = accepted(&[election, "300ms-400ms", heartbeat, "100ms"]);
    assert_eq!(
        config.cluster.election_timeout.0,
        Duration::from_millis(300)
    );
}

#[test]
fn the_table_has_the_limits_of_raft() {
    assert_eq!(checked::NODE_ID_MAX, hearth_raft::NODE_ID_MAX);
    assert_eq!(checked::VOTER_COUNT_MAX, hearth_raft::VOTER_COUNT_MAX);
    assert_eq!(checked::PEER_ADDR_LEN_MAX, hearth_raft::PEER_ADDR_LEN_MAX);
    let tuning = hearth_raft::Tuning::default();
    assert_eq!(checked::ELECTION_TIMEOUT_AUTO, tuning.election_timeout);
}
