//! Tests of `nsctl doctor` in a real network: each situation that keeps Pyro programs from their name server is made on
//! three hosts, and the doctor names its cause; where nothing is wrong, it finds nothing.
//!
//! The hosts are network namespaces at one bridge, each with its own hosts file and host name.

#![allow(clippy::unwrap_used)]

use std::process::Command;

use hearth_jepsen_tests::programs;
use serde_json::Value as Json;

/// The shell script that makes the hosts and defines the functions of the cases.
const STAGE: &str = r#"
set -eu
mount -t tmpfs tmpfs /run
mkdir -p /run/etc /run/netns
for file in passwd group nsswitch.conf ld.so.cache ssl; do cp -a /etc/$file /run/etc/ 2> /dev/null || true; done
mount --bind /run/etc /etc
touch /etc/hosts
ip link set lo up
ip link add net type bridge
ip address add 10.9.0.254/24 dev net
ip link set net up
number=0
for host in alpha beta gamma; do
    number=$((number + 1))
    ip netns add $host
    ip link add $host type veth peer name eth0 netns $host
    ip link set $host master net up
    ip -n $host link set lo up
    ip -n $host address add 10.9.0.$number/24 broadcast + dev eth0
    ip -n $host link set eth0 up
    ip -n $host route add default via 10.9.0.254
    mkdir -p /etc/netns/$host
    printf '127.0.0.1 localhost\n10.9.0.1 alpha\n10.9.0.2 beta\n10.9.0.3 gamma\n' > /etc/netns/$host/hosts
done

# Runs a command on a host, in place of this shell.
become() {
    host=$1; shift
    exec ip netns exec $host unshare --uts sh -c 'hostname "$0" && exec env "$@"' $host "$@"
}

on() {
    (become "$@")
}

# Starts a server on a host, and waits until it prints its URI.
start() {
    log=/run/log.$(ls /run | wc -l)
    become "$@" > $log 2>&1 &
    servers="$servers $!"
    until_printed 'URI = ' "$@"
}

until_printed() {
    for i in $(seq 1200); do
        if grep -q "$1" $log; then return; fi
        sleep 0.2
    done
    echo "$* does not start:"; cat $log; exit 1
}
servers=

stop() {
    kill $servers 2> /dev/null || true
    wait $servers 2> /dev/null || true
    servers=
}

# Examines from a host: LABEL HOST [VARIABLE=VALUE...] nsctl ...
doctor() {
    label=$1; shift
    code=0
    on "$@" > /run/document || code=$?
    echo "RESULT$label|$code|$(tr -d '\n' < /run/document)"
}
"#;

/// A result of the doctor.
#[derive(Debug)]
struct Examined {
    label: String,
    exit_code: i32,
    document: Json,
}

impl Examined {
    /// The causes of the problems.
    fn causes(&self) -> Vec<&str> {
        let findings = self.document["findings"].as_array().unwrap().iter();
        let problems = findings.filter(|finding| finding["severity"] == "problem");
        problems
            .map(|finding| finding["cause"].as_str().unwrap())
            .collect()
    }
}

/// Runs a script after [`STAGE`]. Returns the results of its calls of `doctor`, or `None` if the test cannot run here.
fn run(script: &str) -> Option<Vec<Examined>> {
    let apart = [
        "--net",
        "--mount",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
    ];
    let mut trial = Command::new("unshare");
    let trial = trial
        .args(apart)
        .args(["ip", "link", "add", "net", "type", "bridge"]);
    if !trial.output().is_ok_and(|output| output.status.success()) {
        hearth_test_support::skipped("hosts in a network of their own take root, unshare and ip");
        return None;
    }
    hearth_test_support::tool("test", "openssl");
    let python = programs::python().unwrap().parent().unwrap();
    let folder = programs::folder().unwrap();
    let path = hearth_test_support::path_with_sbin();
    let mut command = Command::new("unshare");
    programs::clear_environment(&mut command);
    let output = command
        .args(apart)
        .args([
            "sh",
            "-c",
            &format!("{STAGE}\n{script}\nstop\necho all is well\n"),
        ])
        .env(
            "PATH",
            format!("{}:{}:{path}", folder.display(), python.display()),
        )
        .env("PYTHONUNBUFFERED", "1")
        .env("NSCTL_OUTPUT", "json")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        text.contains("all is well"),
        "{}\n{text}\n{errors}",
        output.status
    );
    let results = text.lines().filter_map(|line| line.strip_prefix("RESULT"));
    let results = results.map(|line| {
        let mut parts = line.splitn(3, '|');
        let mut part = || parts.next().unwrap();
        let (label, exit_code, document) = (part(), part(), part());
        let document = serde_json::from_str(document);
        Examined {
            label: label.to_owned(),
            exit_code: exit_code.parse().unwrap(),
            document: document.unwrap_or_else(|error| panic!("{line}: {error}\n{errors}")),
        }
    });
    Some(results.collect())
}

/// Runs a script in which the label of each examination is the cause that it must find, and no other.
fn each_finds_its_cause(count: usize, script: &str) {
    let Some(results) = run(script) else { return };
    assert_eq!(results.len(), count);
    for result in results {
        let expected: Vec<&str> = result.label.split_whitespace().collect();
        assert_eq!(result.causes(), expected, "{result:#?}");
        assert_eq!(result.document["healthy"], expected.is_empty());
        assert_eq!(result.exit_code, i32::from(!expected.is_empty()));
    }
}

#[test]
#[ignore = "slow"]
fn nothing_is_wrong_with_healthy_servers() {
    each_finds_its_cause(
        10,
        r#"
        for server in hearthd pyro4-ns pyro5-ns; do
            start alpha $server; doctor '' alpha nsctl doctor; stop
            start beta $server -n beta; doctor '' alpha nsctl doctor; stop
        done
        start beta hearthd -n 0.0.0.0; doctor '' beta nsctl doctor; stop
        echo 5f1c6a8f9a0d4c0f8d2f5f1c6a8f9a0d > /run/key; chmod 600 /run/key
        number=0
        for host in alpha beta gamma; do
            number=$((number + 1))
            log=/run/log.$host
            become $host hearthd -n $host -s rocksdb:/run/data.$host --node-id $number --cluster-key-file /run/key \
                --initial-cluster 1=alpha:9092,2=beta:9092,3=gamma:9092 > $log 2>&1 &
            servers="$servers $!"
        done
        for host in alpha beta gamma; do log=/run/log.$host; until_printed 'URI = '; done
        doctor '' alpha nsctl --endpoints alpha,beta,gamma doctor
        kill -9 $!
        # The others may have to elect a leader.
        on beta nsctl -n beta register lamp PYRO:lamp@beta:9090 > /dev/null
        on alpha nsctl -n alpha lookup lamp > /dev/null
        doctor cluster alpha nsctl doctor
        stop
        # Its host name has more addresses than its answer to a broadcast.
        ip -n beta address add 10.9.0.12/24 dev eth0
        echo 10.9.0.12 beta >> /etc/netns/alpha/hosts
        start beta pyro4-ns -n 0.0.0.0
        doctor '' alpha PYRO_NS_HOST=beta nsctl doctor
        "#,
    );
}

#[test]
#[ignore = "slow"]
fn servers_that_programs_do_not_reach_are_found() {
    each_finds_its_cause(
        11,
        r#"
        doctor not_found alpha nsctl doctor
        start beta hearthd
        doctor localhost_only beta PYRO_NS_HOST=beta nsctl doctor
        doctor not_listening alpha PYRO_NS_HOST=beta nsctl doctor
        stop
        start beta hearthd -n beta -x
        doctor broadcast alpha nsctl -n beta doctor
        doctor broadcast beta nsctl doctor
        stop
        start alpha hearthd; start gamma pyro5-ns -n gamma
        doctor registries alpha nsctl doctor
        stop
        start beta hearthd -n beta; start gamma pyro4-ns -n gamma
        doctor registries alpha PYRO_NS_HOST=beta nsctl doctor
        stop
        printf '127.0.0.1 localhost\n127.0.1.1 beta\n' > /etc/netns/beta/hosts
        start beta hearthd -n beta
        doctor hosts_file beta nsctl doctor
        stop
        start beta hearthd -n 10.9.0.2 -x
        doctor broadcast beta nsctl doctor
        stop
        start beta hearthd -n 0.0.0.0
        on beta nsctl register lamp PYRO:lamp@beta:9090 > /dev/null
        doctor hosts_file beta nsctl doctor
        stop
        doctor no_address alpha nsctl -n no-such-host doctor
        "#,
    );
}

#[test]
#[ignore = "slow"]
fn servers_that_refuse_programs_are_explained() {
    each_finds_its_cause(
        17,
        r#"
        openssl req -x509 -newkey rsa:2048 -nodes -keyout /run/key -out /run/cert -subj /CN=beta 2> /dev/null
        start beta PYRO_HMAC_KEY=right hearthd -n beta
        doctor hmac_key alpha nsctl doctor
        doctor hmac_key alpha PYRO_HMAC_KEY=wrong nsctl doctor
        doctor '' alpha PYRO_HMAC_KEY=right nsctl doctor
        stop
        start beta PYRO_HMAC_KEY=right pyro4-ns -n beta
        doctor hmac_key alpha nsctl doctor
        doctor hmac_key alpha PYRO_HMAC_KEY=wrong nsctl doctor
        doctor serializer alpha PYRO_HMAC_KEY=right PYRO_SERIALIZER=pickle nsctl doctor
        stop
        start beta hearthd -n beta
        doctor hmac_key alpha PYRO_HMAC_KEY=right nsctl doctor
        doctor serializer alpha PYRO_SERIALIZER=dill nsctl doctor --protocol pyro4
        doctor tls alpha PYRO_SSL=1 nsctl doctor
        stop
        printf '[[rule]]\nwho = "10.9.0.2"\nmay = ["read"]\n' > /run/access
        start beta hearthd -n beta --access /run/access
        doctor denied alpha nsctl doctor
        stop
        start beta PYRO_SSL=1 PYRO_SSL_SERVERCERT=/run/cert PYRO_SSL_SERVERKEY=/run/key pyro5-ns -n beta
        doctor tls alpha nsctl doctor
        doctor tls alpha PYRO_SSL=1 nsctl doctor
        doctor '' alpha PYRO_SSL=1 PYRO_SSL_CACERTS=/run/cert nsctl doctor
        doctor tls alpha PYRO_SSL=1 PYRO_SSL_CACERTS=/run/none nsctl doctor
        stop
        start beta PYRO_THREADPOOL_SIZE=1 PYRO_THREADPOOL_SIZE_MIN=1 pyro4-ns -n beta
        log=/run/log.greedy
        become alpha python -c "
import Pyro4, time
kept = Pyro4.locateNS('beta')
print('kept')
time.sleep(60)" > $log 2>&1 & servers="$servers $!"
        until_printed kept
        doctor busy alpha nsctl doctor
        stop
        log=/run/log.web
        become beta python -m http.server 9090 > $log 2>&1 & servers=$!
        until_printed Serving
        doctor no_pyro alpha nsctl -n beta doctor
        stop
        log=/run/log.old
        become beta python -c "
import socket
server = socket.create_server(('', 9090))
print('old server')
while True:
    client, _ = server.accept()
    client.recv(1000)
    client.sendall(b'PYRO\\0\\x2e' + bytes(18))
    client.close()" > $log 2>&1 & servers=$!
        until_printed old
        doctor version alpha nsctl -n beta doctor
        "#,
    );
}

#[test]
#[ignore = "slow"]
fn a_busy_server_and_one_that_hangs_are_not_blamed_on_a_firewall() {
    let script = r#"
        # Stops the server until the doctor has given up a connection to it.
        stall() {
            kill -STOP $servers
            (until on beta ss -Htn state close-wait | grep -q .; do sleep 0.1; done; kill -CONT $servers) &
        }
        start beta hearthd -n beta -x
        stall; doctor '' alpha PYRO_NS_HOST=beta nsctl doctor
        stop
        start beta hearthd -n beta -x
        stall; doctor tls alpha PYRO_NS_HOST=beta PYRO_SSL=1 nsctl doctor
        kill -STOP $servers
        doctor mute alpha PYRO_NS_HOST=beta nsctl --timeout 1 doctor
        doctor mute alpha PYRO_NS_HOST=beta PYRO_SSL=1 nsctl --timeout 1 doctor
        kill -CONT $servers
        stop
        start beta python -c "
import socket, time
server = socket.create_server(('', 9090), backlog=1)
print('URI = none')
time.sleep(3600)"
        doctor mute alpha PYRO_NS_HOST=beta nsctl --timeout 1 doctor
        stop
        start beta pyro5-ns -n beta -x -s sql:/run/names
        head -c 100 /dev/zero > /run/names
        doctor refused alpha PYRO_NS_HOST=beta nsctl doctor
        on beta nft 'add table inet f; add chain inet f in { type filter hook input priority 0; policy drop; }'
        doctor silent alpha PYRO_NS_HOST=beta nsctl --timeout 1 doctor
        "#;
    let Some(results) = run(script) else { return };
    assert_eq!(results.len(), 7);
    for (index, result) in results.iter().enumerate() {
        assert_eq!(result.causes().join(" "), result.label, "{result:#?}");
        let mut findings = result.document["findings"].as_array().unwrap().iter();
        let is_slow = findings.any(|finding| finding["cause"] == "slow");
        assert_eq!(is_slow, index < 2, "{result:#?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_second_registry_is_found_wherever_it_is() {
    each_finds_its_cause(
        8,
        r#"
        start alpha hearthd
        for server in hearthd pyro4-ns; do
            start beta $server -n beta -x
            doctor registries alpha PYRO_NS_HOST=beta nsctl doctor
            kill $!; wait $! || true
        done
        start alpha hearthd -n 127.0.0.2
        doctor registries alpha PYRO_NS_HOST=127.0.0.2 nsctl doctor
        stop
        start alpha hearthd -p 9100; start alpha hearthd -p 9200
        doctor registries alpha PYRO_NS_PORT=9200 nsctl -p 9100 doctor
        stop
        # One server under several addresses.
        for server in hearthd pyro4-ns; do
            start alpha $server -n 0.0.0.0
            doctor '' alpha PYRO_NS_HOST=alpha nsctl -n 127.0.0.2 doctor
            stop
        done
        # A learner on this machine, and a voter on another.
        echo 5f1c6a8f9a0d4c0f8d2f5f1c6a8f9a0d > /run/key; chmod 600 /run/key
        start beta hearthd -n beta -s rocksdb:/run/beta --cluster-key-file /run/key --node-id 1 --initial-cluster 1=beta:9092
        start alpha hearthd -s rocksdb:/run/alpha --cluster-key-file /run/key --join beta:9092 --learner
        doctor '' alpha PYRO_NS_HOST=beta nsctl doctor
        doctor '' alpha nsctl doctor
        "#,
    );
}

#[test]
#[ignore = "slow"]
fn a_server_with_one_serializer_is_examined() {
    each_finds_its_cause(
        5,
        r#"
        for server in pyro4-ns hearthd; do
            start beta PYRO_SERIALIZERS_ACCEPTED=pickle $server -n beta
            on alpha nsctl register gone PYRO:gone@gamma:1 > /dev/null
            doctor 'serializer dead_uri' alpha nsctl doctor
            doctor dead_uri alpha PYRO_SERIALIZER=pickle nsctl doctor --protocol pyro4
            stop
        done
        start beta PYRO_SERIALIZERS_ACCEPTED=pickle pyro4-ns -n beta
        doctor '' alpha PYRO_SERIALIZER=pickle nsctl doctor
        "#,
    );
}

#[test]
fn variables_and_registered_addresses_are_judged() {
    each_finds_its_cause(
        5,
        r#"
        start beta hearthd -n beta
        doctor environment alpha PYRO_NSHOST=beta nsctl doctor
        doctor environment alpha PYRO_SERIALIZERS_ACCEPTED=json nsctl doctor
        doctor '' alpha PYRO_SERIALIZERS_ACCEPTED=json nsctl doctor --protocol pyro4
        doctor environment alpha PYRO_NS_PORT=abc nsctl doctor
        on alpha nsctl register a PYRO:a@localhost:1 > /dev/null
        on alpha nsctl register b PYRO:b@0.0.0.0:1 > /dev/null
        on alpha nsctl register c PYRO:c@gamma:1 > /dev/null
        on alpha nsctl register d PYRO:d@beta:9090 > /dev/null
        doctor 'local_uri wildcard_uri dead_uri' alpha nsctl doctor
        "#,
    );
}
