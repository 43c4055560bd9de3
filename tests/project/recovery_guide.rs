//! Tests of `docs/guides/lost-nodes.md` and `docs/guides/backup-and-restore.md`: the commands of each case run as
//! they are written, after the failure that the case is about.
//!
//! The three hosts are three addresses in a network namespace, each with its own `/var/lib` and `/etc/hearth`. No
//! systemd runs there: `systemctl` starts and stops the command of the package's unit.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;

use hearth_jepsen_tests::programs;

/// Returns the text of a file of the repository.
fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

/// Returns the `console case` blocks of each section, as scripts that use the functions of [`STAGE`].
///
/// Each line of a block is `HOST$ COMMAND`. The commands of a block that is marked `fails` must not exit with 0.
fn guide() -> BTreeMap<String, Vec<String>> {
    let text = read("docs/guides/lost-nodes.md") + &read("docs/guides/backup-and-restore.md");
    let mut sections: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut section = "";
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if let Some(title) = line.strip_prefix("## ") {
            section = title;
        } else if let Some(info) = line.strip_prefix("```console case") {
            let run = match info {
                "" => "on",
                " fails" => "fails on",
                other => panic!("a case is marked {other:?}"),
            };
            let mut script = String::new();
            for line in lines.by_ref().take_while(|line| *line != "```") {
                let (host, command) = line.split_once("$ ").expect("a prompt names the host");
                match command {
                    "systemctl start hearthd" => writeln!(script, "start {host}"),
                    "systemctl stop hearthd" => writeln!(script, "stop {host}"),
                    command if command.starts_with("nsctl cluster apply lab --rejoin") => {
                        writeln!(script, "rejoin")
                    }
                    command => writeln!(script, "{run} {host} {}", quoted(command)),
                }
                .unwrap();
            }
            sections.entry(section.to_owned()).or_default().push(script);
        }
    }
    sections
}

/// Returns all blocks of a section as one script.
fn steps(section: &str) -> String {
    guide()[section].concat()
}

/// The shell script that sets up the hosts and defines the functions of the cases.
const STAGE: &str = r#"
set -eu
ip link set lo up
mount -t tmpfs tmpfs /run
mkdir -p /run/etc/hearth
for file in passwd group nsswitch.conf ld.so.cache; do cp -a /etc/$file /run/etc/ 2>/dev/null || true; done
mount --bind /run/etc /etc
printf '127.0.0.1 localhost\n10.9.0.1 alpha\n10.9.0.2 beta\n10.9.0.3 gamma\n' > /etc/hosts
for number in 1 2 3; do ip address add 10.9.0.$number/32 dev lo; done
for host in alpha beta gamma admin; do mkdir -p /run/$host/hearth /run/etc-$host; done
mkdir /run/home
cd /run/home

# Runs commands on a host, in place of this shell; its /var/lib and /etc/hearth are its own.
become() {
    exec unshare -m sh -c 'mount --bind /run/$1 /var/lib && mount --bind /run/etc-$1 /etc/hearth && exec sh -eu -c "$2"' sh "$1" "$2"
}

on() {
    (become "$1" "$2")
}

# Starts a node on a host; its process has the number that is kept.
begin() {
    (become "$1" "exec $SERVICE") > /run/$1.log 2>&1 &
    echo $! > /run/$1.pid
}

start() {
    begin "$1"
    answers "$1"
}

answers() {
    for i in $(seq 1200); do
        if nsctl -n "$1" --timeout 5 ping > /dev/null 2>&1; then return; fi
        sleep 0.2
    done
    echo "$1 does not answer:"; cat /run/$1.log; exit 1
}

# Ends a node at once.
crash() {
    kill -9 "$(cat /run/$1.pid)"; wait "$(cat /run/$1.pid)" || true
}

stop() {
    if kill "$(cat /run/$1.pid)" 2> /dev/null; then wait "$(cat /run/$1.pid)"; fi
}

# Waits until this holds.
until_true() {
    for i in $(seq 1200); do
        if sh -c "$1" > /run/last 2>&1; then return; fi
        sleep 0.2
    done
    echo "never: $1"; cat /run/last; exit 1
}

fails() {
    if "$@"; then echo "this should fail: $*"; exit 1; fi
}

voters() {
    until_true "[ \$(nsctl -n $1 -o json cluster members | grep -o '\"voter\": *true' | wc -l) -eq $2 ]"
}

# Waits until the cluster has this many voters and no alarm.
healthy() {
    voters alpha $1
    until_true "nsctl --config lab/admin/nsctl.toml cluster health"
}

founders() {
    nsctl cluster init alpha beta gamma --out lab --data-dir /var/lib/hearth > /dev/null
    for host in alpha beta gamma; do
        install -m 600 lab/$host/* /run/etc-$host/
        begin $host
    done
    for host in alpha beta gamma; do answers $host; done
    for number in 1 2 3 4 5; do nsctl -n alpha register name.$number PYRO:object@alpha:$number > /dev/null; done
    nsctl -n alpha setmeta name.1 a b > /dev/null
}

# The way by hand in place of `apply --rejoin`, which needs root. `programs/applying.py` has the real one.
rejoin() {
    if kill -0 "$(cat /run/alpha.pid)" 2> /dev/null; then
        nsctl --config lab/admin/nsctl.toml --yes cluster remove gamma
    fi
    nsctl cluster update lab --rejoin
    for host in alpha beta gamma; do
        install -m 600 lab/$host/*.* /run/etc-$host/
        kill -0 "$(cat /run/$host.pid)" 2> /dev/null || start $host
    done
}

all_there() {
    for number in 1 2 3 4 5; do nsctl -n "$1" lookup name.$number > /dev/null; done
    nsctl -n "$1" register --replace later PYRO:object@alpha:9 > /dev/null
}

# Checks that the export of each node equals this file.
all_export() {
    for host in alpha beta gamma; do nsctl -n $host export | diff "$1" -; done
}
"#;

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Runs the commands `before`, then `steps` of the guide, and then the checks `after`.
fn run_case(before: &str, steps: &str, after: &str) {
    let apart = [
        "--user",
        "--map-root-user",
        "--net",
        "--mount",
        "--pid",
        "--fork",
        "--kill-child",
    ];
    let tried = Command::new("unshare")
        .args(apart)
        .args(["mount", "-t", "tmpfs", "tmpfs", "/run"])
        .output();
    if !tried.is_ok_and(|output| output.status.success()) {
        return hearth_test_support::skipped(
            "no namespaces of network, mounts and processes can be made here",
        );
    }
    let script = format!("{STAGE}\n{before}\n{steps}\n{after}\necho all is well\n");
    let unit = read("deploy/systemd/hearthd.service");
    let (_, service) = unit.split_once("ExecStart=/usr/bin/").unwrap();
    let programs = programs::folder().unwrap();
    let path = hearth_test_support::path_with_sbin();
    let output = Command::new("unshare")
        .args(apart)
        .args(["--mount-proc", "sh", "-c", &script])
        .env("PATH", format!("{}:{path}", programs.display()))
        .env("SERVICE", service.lines().next().unwrap())
        .env_remove("PYRO_HMAC_KEY")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && text.contains("all is well"),
        "{}\n{text}\n{errors}",
        output.status
    );
}

#[test]
fn every_section_with_commands_is_run_here() {
    let sections: Vec<String> = guide().into_keys().collect();
    assert_eq!(
        sections,
        [
            "A disk is full",
            "A majority is lost",
            "A member is permanently gone",
            "A member's directory is damaged",
            "A minority is lost",
            "A single node's directory is damaged",
            "All machines were restored",
            "Everything is lost",
            "Return a cluster to a backup",
        ]
    );
}

#[test]
#[ignore = "slow"]
fn a_minority_is_lost() {
    run_case(
        "founders; crash gamma; rm -r /run/gamma/hearth/names",
        &steps("A minority is lost"),
        "healthy 3; all_there gamma",
    );
}

#[test]
fn a_majority_is_lost() {
    run_case(
        "founders; crash alpha; crash beta; crash gamma; rm -r /run/beta/hearth/names /run/gamma/hearth/names",
        &steps("A majority is lost"),
        "healthy 3; all_there beta; all_there gamma; until_true 'nsctl cluster verify lab'",
    );
}

#[test]
#[ignore = "slow"]
fn all_machines_were_restored() {
    run_case(
        "founders; nsctl --config lab/admin/nsctl.toml cluster transfer-leader 3
         for host in alpha beta; do stop $host; cp -a /run/$host/hearth/names /run/$host/image; start $host; done
         nsctl -n gamma register newest PYRO:object@gamma:1
         crash gamma; crash alpha; crash beta
         for host in alpha beta; do rm -r /run/$host/hearth/names; mv /run/$host/image /run/$host/hearth/names; begin $host; done
         answers alpha; answers beta
         # Elections before the crash must not leave gamma with the highest term.
         for id in 1 2 1 2; do until_true \"nsctl --config lab/admin/nsctl.toml cluster transfer-leader $id\"; done
         begin gamma; until_true 'nsctl -n gamma lookup newest 2>&1 | grep diverged'; fails nsctl -n alpha lookup newest
         nsctl --config lab/admin/nsctl.toml --endpoints gamma,alpha -o json snapshot save sound.snap | grep '\"confirmed\": *true'",
        &steps("All machines were restored"),
        "healthy 3; all_there gamma; nsctl -n alpha lookup newest",
    );
}

/// Saves a backup of a running cluster, and then changes its names in each way. Both states are exported.
const CHANGES_AFTER_A_BACKUP: &str = "
    founders; nsctl --config lab/admin/nsctl.toml snapshot save names.snap
    nsctl -n alpha export backup.jsonl
    nsctl -n beta register newer PYRO:object@beta:6
    nsctl -n beta setmeta name.1 c
    nsctl -n beta register --replace name.2 PYRO:object@beta:7
    nsctl -n beta remove name.3
    nsctl -n alpha export changed.jsonl";

#[test]
#[ignore = "slow"]
fn a_running_cluster_returns_to_a_backup() {
    run_case(
        CHANGES_AFTER_A_BACKUP,
        &steps("Return a cluster to a backup"),
        "healthy 3; all_export backup.jsonl
         for host in alpha beta gamma; do fails nsctl -n $host lookup newer; all_there $host; done
         until_true 'nsctl cluster verify lab'",
    );
}

#[test]
#[ignore = "slow"]
fn a_return_to_the_wrong_backup_is_taken_back() {
    let blocks = &guide()["Return a cluster to a backup"];
    let way_back = blocks[1..].concat().replace("names.snap", "before.snap");
    run_case(
        CHANGES_AFTER_A_BACKUP,
        &format!("{}healthy 3\n{way_back}", blocks.concat()),
        "healthy 3; all_export changed.jsonl",
    );
}

#[test]
#[ignore = "slow"]
fn everything_is_lost() {
    run_case(
        "founders; nsctl --config lab/admin/nsctl.toml snapshot save names.snap
         crash alpha; crash beta; crash gamma; rm -r /run/*/hearth/names",
        &steps("Everything is lost"),
        "healthy 3; all_there alpha; all_there beta; nsctl -n beta list | grep name.1",
    );
}

#[test]
#[ignore = "slow"]
fn a_members_directory_is_damaged() {
    run_case(
        "founders; crash gamma; rm /run/gamma/hearth/names/rocksdb/CURRENT
         fails on gamma \"$SERVICE\"",
        &(steps("A member's directory is damaged") + &steps("A minority is lost")),
        "healthy 3; all_there gamma",
    );
}

#[test]
#[ignore = "slow"]
fn a_single_nodes_directory_is_damaged() {
    run_case(
        "printf 'host = \"0.0.0.0\"\\nstorage = \"rocksdb:/var/lib/hearth/names\"\\n' > /run/etc-alpha/hearthd.toml
         start alpha
         for number in 1 2 3; do nsctl -n alpha register name.$number PYRO:object@alpha:$number; done
         nsctl -n alpha setmeta name.1 a b
         nsctl -n localhost snapshot save names.snap
         for number in 4 5; do nsctl -n alpha register name.$number PYRO:object@alpha:$number; done
         crash alpha; rm /run/alpha/hearth/names/rocksdb/CURRENT
         fails on alpha \"$SERVICE\"",
        &steps("A single node's directory is damaged"),
        "all_there alpha; nsctl -n alpha lookup name.1 | grep a",
    );
}

#[test]
#[ignore = "slow"]
fn a_member_is_permanently_gone() {
    run_case(
        "founders; crash gamma",
        &steps("A member is permanently gone"),
        "healthy 2; all_there beta",
    );
}

#[test]
#[ignore = "slow"]
fn a_disk_is_full() {
    run_case(
        "mount -t tmpfs -o size=96m tmpfs /run/gamma; mkdir /run/gamma/hearth; founders
         # Only what is free now: the node releases its reserve meanwhile, and that must stay free.
         dd if=/dev/zero of=/run/gamma/filler bs=$(stat -f -c %S /run/gamma) count=$(stat -f -c %a /run/gamma) 2>/dev/null || true
         until_true 'nsctl -n alpha cluster health 2>&1 | grep -q \"nearly full\"'
         nsctl -n alpha register accepted PYRO:object@alpha:1",
        &steps("A disk is full"),
        "rm /run/gamma/filler; until_true 'nsctl -n gamma register --replace taken PYRO:object@alpha:1'; all_there gamma",
    );
}
