//! TLS between real Pyro clients and nodes, and between nodes.

#![allow(clippy::unwrap_used)]

mod settings;
mod trust;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use crate::support::authority::{Authority, Files};
use crate::support::cluster::{Cluster, until};
use crate::support::{PATIENCE, Server, hearthd, python};
use rustix::process::Signal;

const FAMILIES: [&str; 2] = ["Pyro4", "Pyro5"];
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Returns the command of a real client that trusts `authority`, and presents `own` if it is given.
fn client(python: &str, family: &str, authority: &Authority, own: Option<&Files>) -> Command {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/tls/clients.py");
    let mut command = Command::new(python);
    command.args(["-W", "ignore"]).arg(script).arg(family);
    command
        .env("PYRO_SSL", "1")
        .env("PYRO_SSL_CACERTS", &authority.file);
    if let Some(own) = own {
        command.env("PYRO_SSL_CLIENTCERT", &own.certificate);
        command.env("PYRO_SSL_CLIENTKEY", &own.key);
    }
    command
}

/// Asserts that a client has found no fault.
fn assert_all_is_well(output: &Output) {
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}{errors}");
    assert!(text.contains("all is well"), "{text}{errors}");
}

/// Starts a server with this certificate, configured by options.
fn server(files: &Files, options: &[&str]) -> Server {
    let certificate = ["--tls-cert", &files.certificate, "--tls-key", &files.key];
    let mut command = hearthd(&["-n", "localhost", "-p", "0"]);
    command.args(certificate).args(options);
    Server::run(command)
}

#[test]
fn real_clients_call_a_server_with_its_certificate() {
    let python = python();
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    let files = lab.issue("server", YEAR);
    // Pyro's own items, as pyro4-ns has them.
    let mut command = hearthd(&["-n", "localhost", "-p", "0"]);
    command.envs([
        ("PYRO_SSL", "1"),
        ("PYRO_SSL_SERVERCERT", &files.certificate),
        ("PYRO_SSL_SERVERKEY", &files.key),
    ]);
    for server in [Server::run(command), server(&files, &[])] {
        let port = server.port().to_string();
        for family in FAMILIES {
            let output = client(&python, family, &lab, None)
                .args(["call", &port])
                .output();
            assert_all_is_well(&output.unwrap());
        }
        let mut plain = TcpStream::connect(("127.0.0.1", server.port())).unwrap();
        plain.set_read_timeout(Some(PATIENCE)).unwrap();
        plain.write_all(b"PYRO\0\x30").unwrap();
        assert_eq!(
            plain.read(&mut [0; 1]).unwrap_or(0),
            0,
            "closed without an answer"
        );
        let (status, _, log) = server.stop();
        assert!(status.success(), "{log}");
        assert!(
            log.contains("does not speak TLS") && log.contains("--tls optional"),
            "{log}"
        );
    }
}

#[test]
fn a_server_that_demands_certificates_refuses_all_others() {
    let python = python();
    let folder = tempfile::tempdir().unwrap();
    let (lab, foreign) = (
        Authority::new(folder.path(), "lab"),
        Authority::new(folder.path(), "foreign"),
    );
    let files = lab.issue("server", YEAR);
    let server = server(&files, &["--tls-client-ca", &lab.file]);
    let port = server.port().to_string();
    let (known, unknown) = (lab.issue("telescope", YEAR), foreign.issue("guest", YEAR));
    let ended = lab.issue("ended", Duration::from_secs(3600));
    for family in FAMILIES {
        let call = |own: Option<&Files>| {
            client(&python, family, &lab, own)
                .args(["call", &port])
                .output()
                .unwrap()
        };
        assert_all_is_well(&call(Some(&known)));
        for own in [None, Some(&unknown), Some(&ended)] {
            let output = call(own);
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success(), "{errors}");
            assert!(
                errors.contains("Failed to locate the nameserver"),
                "{errors}"
            );
        }
    }
    let (_, _, log) = server.stop();
    for reason in ["has no certificate", "UnknownIssuer", "expired"] {
        assert!(log.contains(reason), "{reason}: {log}");
    }
}

/// Starts a server that demands certificates, with these access rules.
fn server_with_rules(folder: &Path, lab: &Authority, rules: &str) -> Server {
    let file = folder.join("rules.toml");
    std::fs::write(&file, rules).unwrap();
    let access = ["--access", file.to_str().unwrap()];
    let options = [["--tls-client-ca", &lab.file], access].concat();
    server(&lab.issue("server", YEAR), &options)
}

#[test]
fn a_certificate_gives_its_owner_rights() {
    let python = python();
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    let rules = "[[rule]]\nwho = 'cert:telescope'\nmay = ['read', 'write']\n[[rule]]\nwho = 'anyone'\nmay = 'read'\n";
    let server = server_with_rules(folder.path(), &lab, rules);
    let port = server.port().to_string();
    let (telescope, guest) = (lab.issue("telescope", YEAR), lab.issue("guest", YEAR));
    for family in FAMILIES {
        let call = |own| {
            client(&python, family, &lab, Some(own))
                .args(["call", &port])
                .output()
                .unwrap()
        };
        assert_all_is_well(&call(&telescope));
        let output = call(&guest);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && errors.contains("denied: "),
            "{errors}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_certificate_keeps_a_name_for_its_owner() {
    let python = python();
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    let rules = "[[rule]]\nwho = 'anyone'\nmay = ['read', 'write:own']\n";
    let server = server_with_rules(folder.path(), &lab, rules);
    let port = server.port().to_string();
    let (telescope, guest) = (lab.issue("telescope", YEAR), lab.issue("guest", YEAR));
    let keep = |family, own| {
        client(&python, family, &lab, Some(own))
            .args(["keep", &port, "dome"])
            .output()
            .unwrap()
    };
    assert_all_is_well(&keep("Pyro4", &telescope));
    for family in FAMILIES {
        let output = keep(family, &guest);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && errors.contains("denied: "),
            "{errors}"
        );
        assert_all_is_well(&keep(family, &telescope));
    }
}

#[test]
fn clients_with_and_without_tls_share_a_port_where_that_is_allowed() {
    let python = python();
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    let server = server(&lab.issue("server", YEAR), &["--tls", "optional"]);
    let port = server.port().to_string();
    for family in FAMILIES {
        for tls in ["1", "0"] {
            let mut command = client(&python, family, &lab, None);
            let output = command.args(["call", &port]).env("PYRO_SSL", tls).output();
            assert_all_is_well(&output.unwrap());
        }
    }
}

#[test]
fn a_new_certificate_is_used_without_one_failed_call() {
    let python = python();
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    // It was made yesterday.
    let ends_soon = lab.issue("server", Duration::from_secs(9 * 24 * 3600));
    let server = server(&ends_soon, &[]);
    let port = server.port().to_string();
    let clients: Vec<_> = FAMILIES
        .into_iter()
        .map(|family| {
            let mut command = client(&python, family, &lab, None);
            command
                .args(["load", &port])
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            let mut child = command.spawn().unwrap();
            let mut lines = BufReader::new(child.stdout.take().unwrap());
            let mut line = String::new();
            lines.read_line(&mut line).unwrap();
            assert_eq!(line, "ready\n");
            (child, lines)
        })
        .collect();
    // The same files, with a new certificate and another key.
    lab.issue("server", YEAR);
    server.signal(Signal::HUP);
    for (child, mut lines) in clients {
        let mut text = String::new();
        lines.read_to_string(&mut text).unwrap();
        let output = child.wait_with_output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(text.contains("all is well"), "{text}{errors}");
    }
    let (_, _, log) = server.stop();
    assert!(
        log.contains("server.crt ends in 7 days; replace the file"),
        "{log}"
    );
}

#[test]
#[ignore = "slow"]
fn handshakes_that_never_end_delay_nobody() {
    let python = python();
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    let server = server(&lab.issue("server", YEAR), &[]);
    let half_open: Vec<_> = (0..500)
        .map(|number| {
            let mut stream = TcpStream::connect(("127.0.0.1", server.port())).unwrap();
            // The head of a record of 512 bytes, and at most the beginning of its body.
            let head = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc];
            stream.write_all(&head[..1 + number % head.len()]).unwrap();
            stream
        })
        .collect();
    let port = server.port().to_string();
    for family in FAMILIES {
        let output = client(&python, family, &lab, None)
            .args(["call", &port])
            .output();
        assert_all_is_well(&output.unwrap());
    }
    drop(half_open);
}

/// Returns options that live as long as the process, as `Cluster` takes them.
fn lasting(options: &[&str]) -> Vec<&'static str> {
    let options = options.iter().map(|option| &*option.to_string().leak());
    options.collect()
}

#[test]
#[ignore = "slow"]
fn a_cluster_moves_to_tls_node_by_node() {
    let python = python();
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    let files = lab.issue("node", YEAR);
    let program = lab.issue("program", YEAR);
    // Once every node demands TLS, clients need a certificate, too.
    let peers = |mode| {
        let certificate = [
            "--peer-tls-cert",
            &files.certificate,
            "--peer-tls-key",
            &files.key,
        ];
        let others = ["--peer-tls-ca", &lab.file, "--peer-tls", mode];
        let clients = ["--tls-cert", &files.certificate, "--tls-key", &files.key];
        let demanded = ["--tls-client-ca", &lab.file];
        let demanded = &demanded[if mode == "required" { 0 } else { 2 }..];
        lasting(&[&certificate[..], &others, &clients, demanded].concat())
    };
    let mut cluster = Cluster::found(3);
    let plain = cluster.client(1);
    drop(plain);
    for mode in ["optional", "required"] {
        for id in cluster.ids() {
            cluster.take(id).stop();
            cluster.start(id, &peers(mode));
        }
        let ports: Vec<_> = cluster
            .ids()
            .iter()
            .map(|&id| cluster.node(id).port().to_string())
            .collect();
        for family in FAMILIES {
            let own = (mode == "required").then_some(&program);
            // The nodes listen at 127.0.0.1, and Pyro5 takes localhost for ::1 where the hosts file has both.
            let output = client(&python, family, &lab, own)
                .env("PYRO_PREFER_IP_VERSION", "4")
                .arg("call")
                .args(&ports)
                .output();
            assert_all_is_well(&output.unwrap());
        }
    }
    // A node without a certificate no longer takes part.
    cluster.take(3).stop();
    cluster.spawn(3, &[]);
    until("node 3 is refused", || {
        let log = cluster.node(1).log_so_far() + &cluster.node(3).log_so_far();
        log.contains("TLS")
    });
    assert!(!cluster.node_mut(3).has_printed_uri());
}
