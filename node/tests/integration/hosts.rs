//! The addresses that a node listens on when the hosts file has two addresses for a name: Pyro4 and Pyro5
//! programs must both find it. Each test has a hosts file of its own, in a mount namespace, which requires
//! root. The scenes of `hosts/networks.py` have networks of their own too.

#![allow(clippy::unwrap_used)]

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::support::cluster::{founders, until};
use crate::support::{Server, hearthd, hearthd_by, python};
use hearth_test_support::reserved_addrs;
use hearth_test_support::skipped;

const BOTH: &str = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n";

/// A shell script that starts a program with `$HOSTS` as its hosts file.
const OWN_HOSTS: &str =
    "exec unshare -m sh -c 'mount --bind \"$HOSTS\" /etc/hosts && exec \"$@\"' sh \"$@\"";

const FIND: &str = "
import Pyro4, Pyro5.api
for locate in (Pyro4.locateNS, Pyro5.api.locate_ns):
    with locate(broadcast=False) as ns:
        print(ns.count())
";

/// Returns the Python of the real clients. `None`, with a message, if the tests cannot run here.
fn namespaces() -> Option<String> {
    let python = python();
    let has_namespaces = Command::new("unshare")
        .args(["-m", "true"])
        .output()
        .is_ok_and(|output| output.status.success());
    if !has_namespaces {
        skipped("a hosts file of its own takes root and unshare");
    } else if std::net::TcpListener::bind("[::1]:0").is_err() {
        skipped("this machine has no IPv6");
    } else {
        return Some(python);
    }
    None
}

/// Starts a `hearthd` with `hosts` as its hosts file.
fn start(hosts: &Path, args: &[&str], variables: &[(&str, &str)]) -> Server {
    let mut command = hearthd_by(OWN_HOSTS, args);
    command.env("HOSTS", hosts).envs(variables.iter().copied());
    Server::run(command)
}

/// Returns the output of real clients that have the same hosts file as `server`.
fn find(python: &str, server: &Server, variables: &[(&str, &str)]) -> String {
    let output = Command::new("nsenter")
        .args(["-m", "-t", &server.id().to_string(), python, "-c", FIND])
        .env("PYRO_NS_PORT", server.port().to_string())
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    let last = text.lines().last().unwrap_or_default().to_owned();
    String::from_utf8(output.stdout).unwrap() + &last
}

#[test]
fn a_name_that_leads_only_here_is_reported_with_the_way_out() {
    if namespaces().is_none() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let hosts = dir.path().join("hosts");
    std::fs::write(&hosts, "127.0.0.1 localhost\n127.0.1.1 neptune\n").unwrap();
    let (_, _, log) = start(&hosts, &["-n", "neptune", "-p", "0"], &[]).stop();
    assert!(log.contains("other machines cannot reach"), "{log}");
    assert!(
        log.contains("set host (-n) to this machine's IP address"),
        "{log}"
    );
}

#[test]
fn programs_of_both_families_find_a_server_on_a_name_with_two_addresses() {
    let Some(python) = namespaces() else { return };
    let dir = tempfile::tempdir().unwrap();
    let hosts = dir.path().join("hosts");
    // In the last case a resolver returns 127.0.0.1 only if it is asked for IPv4.
    for (text, printed) in [
        (BOTH, "127.0.0.1"),
        ("::1 localhost\n127.0.0.1 localhost\n", "127.0.0.1"),
        ("127.0.0.1 localhost\n", "127.0.0.1"),
        ("::1 localhost\n", "127.0.0.1"),
    ] {
        std::fs::write(&hosts, text).unwrap();
        let server = start(&hosts, &["-p", "0"], &[]);
        assert_eq!(find(&python, &server, &[]), "1\n1\n", "{text}");
        let uri = format!("URI = PYRO:Pyro.NameServer@localhost:{}", server.port());
        assert!(server.printed.contains(&uri), "{:?}", server.printed);
        let running = format!("NS running on localhost:{} ({printed})", server.port());
        assert!(server.printed.contains(&running), "{:?}", server.printed);
        let (status, _, log) = server.stop();
        assert!(status.success());
        assert_eq!(log, "", "a normal start is quiet");
    }
}

#[test]
fn under_the_name_of_an_original_its_own_address_is_printed() {
    let Some(python) = namespaces() else { return };
    let dir = tempfile::tempdir().unwrap();
    let hosts = dir.path().join("hosts");
    std::fs::write(&hosts, BOTH).unwrap();
    let script = format!("shift; set -- \"$PROGRAM\" \"$@\"; {OWN_HOSTS}");
    for name in ["pyro4-ns", "pyro5-ns"] {
        let ours = dir.path().join(name);
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_hearthd"), &ours).unwrap();
        let original = Path::new(&python).with_file_name(name);
        let [expected, found] = [original, ours].map(|program| {
            let mut command = hearthd_by(&script, &["-p", "0"]);
            command
                .env("HOSTS", &hosts)
                .env("PROGRAM", program)
                .env("PYTHONUNBUFFERED", "1");
            let server = Server::run(command);
            let port = server.port().to_string();
            server.printed.join("\n").replace(&port, "PORT")
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn a_preferred_ip_version_and_an_address_are_kept_to() {
    let Some(python) = namespaces() else { return };
    let dir = tempfile::tempdir().unwrap();
    let hosts = dir.path().join("hosts");
    std::fs::write(&hosts, BOTH).unwrap();
    let reached = |args: &[&str], version: Option<&str>| {
        let variables: Vec<_> = version
            .map(|version| ("PYRO_PREFER_IP_VERSION", version))
            .into_iter()
            .collect();
        let server = start(&hosts, args, &variables);
        let port = server.port();
        ["127.0.0.1", "::1"].map(|host| std::net::TcpStream::connect((host, port)).is_ok())
    };
    assert_eq!(reached(&["-p", "0"], Some("4")), [true, false]);
    assert_eq!(reached(&["-p", "0"], Some("6")), [false, true]);
    assert_eq!(reached(&["-p", "0"], Some("0")), [true, true]);
    assert_eq!(
        reached(&["-p", "0", "-n", "127.0.0.1"], None),
        [true, false]
    );
    assert_eq!(reached(&["-p", "0", "-n", "::1"], None), [false, true]);
    let server = start(&hosts, &["-p", "0"], &[("PYRO_PREFER_IP_VERSION", "4")]);
    let variables = [("PYRO_PREFER_IP_VERSION", "4")];
    assert_eq!(find(&python, &server, &variables), "1\n1\n");
}

#[test]
#[ignore = "slow"]
fn a_learner_on_the_same_machine_is_found_by_both() {
    let Some(python) = namespaces() else { return };
    let dir = tempfile::tempdir().unwrap();
    let hosts = dir.path().join("hosts");
    std::fs::write(&hosts, BOTH).unwrap();
    let addrs = reserved_addrs(2);
    let founders = founders(&addrs[..1]);
    let voter = ["-p", "0", "--node-id", "1", "--initial-cluster", &founders];
    let _voter = start(&hosts, &voter, &[]);
    let learner = [
        "-p",
        "0",
        "--learner",
        "--join",
        &addrs[0],
        "--peer-addr",
        &addrs[1],
    ];
    let learner = start(&hosts, &learner, &[]);
    assert_eq!(find(&python, &learner, &[]), "1\n1\n");
}

#[test]
fn other_nodes_reach_the_name_that_debian_has_as_127_0_1_1() {
    let has_namespaces = Command::new("unshare").args(["-m", "true"]).output();
    if !has_namespaces.is_ok_and(|output| output.status.success()) {
        return skipped("a hosts file of its own takes root and unshare");
    }
    let dir = tempfile::tempdir().unwrap();
    let (hosts, key) = (dir.path().join("hosts"), dir.path().join("key"));
    std::fs::write(&hosts, "127.0.0.1 localhost\n127.0.1.1 alpha\n").unwrap();
    std::fs::write(&key, "the key of the cluster\n").unwrap();
    std::fs::set_permissions(&key, PermissionsExt::from_mode(0o600)).unwrap();
    let key = key.to_str().unwrap();
    // The other two nodes do not run; this one listens for them nevertheless.
    let addrs = reserved_addrs(3);
    let port = addrs[0].rsplit_once(':').unwrap().1;
    let list = format!("1=alpha:{port},2={},3={}", addrs[1], addrs[2]);
    let storage = format!("rocksdb:{}", dir.path().join("data").display());
    let mut command = hearthd_by(
        OWN_HOSTS,
        &[
            "-n",
            "127.0.0.1",
            "-p",
            "0",
            "-s",
            &storage,
            "--node-id",
            "1",
        ],
    );
    command
        .args(["--initial-cluster", &list, "--cluster-key-file", key])
        .env("HOSTS", &hosts);
    let server = Server::spawn(command);
    until("it is reached at another address than 127.0.1.1", || {
        std::net::TcpStream::connect(("127.0.0.1", port.parse().unwrap())).is_ok()
    });
    let (_, _, log) = server.stop();
    let line = log.lines().find(|line| line.contains("on all interfaces"));
    let line = line.unwrap_or_else(|| panic!("it does not say so: {log}"));
    assert!(
        line.contains("127.0.1.1") && line.contains("/etc/hosts"),
        "{line}"
    );
}

/// Runs a scene of `hosts/networks.py` in namespaces of its own, with certificates for the hosts that it has.
fn run_scene(scene: &str) {
    let Some(python) = namespaces() else { return };
    // All processes of the script end with it.
    let unshared = |program: &str| {
        let mut command = Command::new("unshare");
        command.args([
            "--mount",
            "--net",
            "--uts",
            "--pid",
            "--fork",
            "--kill-child",
            program,
        ]);
        command
    };
    let pair = "ip link add one type veth peer name two";
    let possible = unshared("sh").args(["-ec", pair]).output();
    if !possible.is_ok_and(|output| output.status.success()) {
        return skipped("no network namespaces can be made and connected here");
    }
    let dir = tempfile::tempdir().unwrap();
    let mut trusted = String::new();
    for host in ["alpha", "beta", "stranger"] {
        let made = rcgen::generate_simple_self_signed([host, "localhost"].map(str::to_owned));
        let made = made.unwrap();
        trusted += &made.cert.pem();
        let text = made.cert.pem() + &made.signing_key.serialize_pem();
        std::fs::write(dir.path().join(format!("{host}.pem")), text).unwrap();
    }
    std::fs::write(dir.path().join("ca.pem"), trusted).unwrap();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration");
    let output = unshared(&python)
        .arg(folder.join("hosts/networks.py"))
        .arg(hearthd(&[]).get_program())
        .arg(scene)
        .current_dir(dir.path())
        .env("PYTHONPATH", folder.join("autoclean"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}{errors}");
    assert!(text.contains("all is well"), "{text}{errors}");
}

#[test]
#[ignore = "slow"]
fn a_cluster_forms_and_grows_while_names_are_slow_to_resolve() {
    run_scene("slow_names");
}

#[test]
fn all_interfaces_are_ipv4_and_ipv6() {
    run_scene("both_versions");
}

#[test]
#[ignore = "slow"]
fn a_cluster_with_the_hosts_file_of_debian_serves_other_machines() {
    run_scene("debian");
}

#[test]
#[ignore = "slow"]
fn a_machine_with_a_new_address_keeps_its_names_and_its_copy_gets_none() {
    run_scene("owners");
}

#[test]
#[ignore = "slow"]
fn a_named_node_serves_localhost_too_without_more_rights() {
    run_scene("localhost");
}

#[test]
#[ignore = "slow"]
fn a_joining_node_announces_what_its_certificate_covers_or_refuses() {
    run_scene("certificates");
}

#[test]
#[ignore = "slow"]
fn a_learner_follows_a_change_of_its_address() {
    run_scene("new_address");
}

#[test]
#[ignore = "slow"]
fn a_node_follows_its_name_to_a_new_address() {
    run_scene("new_address_of_name");
}

#[test]
#[ignore = "slow"]
fn a_node_follows_its_name_also_with_ip_nonlocal_bind() {
    run_scene("new_address_where_any_can_be_bound");
}

#[test]
fn a_page_on_all_interfaces_opens_under_the_name_of_the_machine() {
    run_scene("own_name");
}

#[test]
#[ignore = "slow"]
fn founders_find_their_entries_and_restart_while_no_name_resolves() {
    run_scene("founders_by_name");
}

#[test]
#[ignore = "slow"]
fn a_cluster_forms_where_ipv6_is_dropped_in_silence() {
    run_scene("silent_ipv6");
}
