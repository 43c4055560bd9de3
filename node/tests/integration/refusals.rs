//! The log lines about clients that print no more than "Failed to locate the nameserver". Real Pyro clients cause each of
//! them, and the log has exactly one line with the client's address, the reason and the fix.

#![allow(clippy::unwrap_used)]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::support::client::Client;
use crate::support::{PATIENCE, Server, hearthd, python, start_node};

const PYRO4: &str = "
import os, Pyro4
key = os.environ.get('KEY')
kept = [Pyro4.locateNS('127.0.0.1', int(os.environ['PORT']), hmac_key=key) for i in range(3)]
";

const PYRO5: &str = "
import os, Pyro5.api
Pyro5.api.locate_ns('127.0.0.1', int(os.environ['PORT']))
";

type Variables<'a> = &'a [(&'a str, &'a str)];

/// A program and its variables, arguments and variables of the server, and parts of the line: reason and fix.
type Case<'a> = (
    &'a str,
    Variables<'a>,
    &'a [&'a str],
    Variables<'a>,
    [&'a str; 2],
);

/// Returns the one line that a server with these settings logs about a client. `client` gets the server's port.
fn line(args: &[&str], variables: &[(&str, &str)], client: impl FnOnce(u16)) -> String {
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0"]);
    command.args(args).envs(variables.iter().copied());
    let server = Server::run(command);
    client(server.port());
    let (status, _, log) = server.stop();
    assert!(status.success(), "{log}");
    let lines: Vec<_> = log.lines().filter(|line| line.contains("peer=")).collect();
    assert_eq!(lines.len(), 1, "{log}");
    assert!(lines[0].contains("peer=127.0.0.1:"), "{log}");
    assert!(
        lines[0].contains(" reason=\"") && lines[0].contains(" fix=\""),
        "{log}"
    );
    lines[0].to_owned()
}

#[test]
#[ignore = "slow"]
fn each_failure_of_a_pyro_client_has_one_line_with_its_fix() {
    let python = python();
    let key = ("PYRO_HMAC_KEY", "right");
    let cases: [Case<'_>; 11] = [
        (
            PYRO4,
            &[("KEY", "wrong")],
            &[],
            &[key],
            ["another HMAC key", "PYRO_HMAC_KEY"],
        ),
        (
            PYRO4,
            &[],
            &[],
            &[key],
            ["does not use one", "locateNS(hmac_key=...)"],
        ),
        (
            PYRO4,
            &[("KEY", "any")],
            &[],
            &[],
            ["this server has none", "PYRO_HMAC_KEY"],
        ),
        (
            PYRO5,
            &[],
            &[],
            &[key],
            ["which Pyro5 cannot do", "without a key"],
        ),
        (
            PYRO4,
            &[("PYRO_SERIALIZER", "pickle")],
            &[],
            &[],
            ["(pickle)", "SERIALIZERS_ACCEPTED"],
        ),
        (
            PYRO4,
            &[("PYRO_SSL", "1")],
            &[],
            &[],
            ["speaks TLS", "PYRO_SSL"],
        ),
        (
            PYRO5,
            &[("PYRO_SSL", "1")],
            &[],
            &[],
            ["speaks TLS", "PYRO_SSL"],
        ),
        (
            PYRO4,
            &[],
            &["--max-connections-per-address", "2"],
            &[],
            ["all 2 connections", "_pyroRelease()"],
        ),
        (
            PYRO4,
            &[],
            &[],
            &[("PYRO_MAX_MESSAGE_SIZE", "20")],
            ["max=20", "MAX_MESSAGE_SIZE"],
        ),
        (
            PYRO5,
            &[],
            &[],
            &[("PYRO_MAX_MESSAGE_SIZE", "20")],
            ["max=20", "MAX_MESSAGE_SIZE"],
        ),
        (
            "import os, Pyro5.api\nPyro5.api.Proxy('PYRO:obj_1@127.0.0.1:' + os.environ['PORT'])._pyroBind()",
            &[],
            &[],
            &[],
            ["unknown object", "look the object up again"],
        ),
    ];
    for (script, client, args, server, parts) in cases {
        let line = line(args, server, |port| {
            let mut command = Command::new(&python);
            command
                .args(["-W", "ignore", "-c", script])
                .env("PORT", port.to_string());
            let output = command.envs(client.iter().copied()).output().unwrap();
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success(), "{parts:?}");
            let is_expected = ["Failed to locate the nameserver", "unknown object"];
            assert!(
                is_expected.iter().any(|text| errors.contains(text)),
                "{errors}"
            );
        });
        assert!(
            parts.iter().all(|part| line.contains(part)),
            "{parts:?}: {line}"
        );
    }
}

#[test]
fn a_denied_call_is_one_line_whatever_its_name_is() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("access.toml");
    std::fs::write(&file, "[[rule]]\nwho = 'anyone'\nmay = 'read'\n").unwrap();
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
    let rules = file.to_str().unwrap();
    let server = start_node(&["-n", "127.0.0.1", "-p", "0", "--access", rules]);
    let mut client = Client::connect(server.port()).unwrap();
    let forged = "a\n2026-01-01 ERROR peer=10.0.0.1 \u{1b}[2J\"";
    for name in [forged.to_owned(), "b".repeat(100_000)] {
        let uri = "PYRO:o@h:1";
        let refusal = client.call("register", vec![name.into(), uri.into()], vec![]);
        assert!(refusal.unwrap_err().to_string().contains("denied: "));
    }
    let (status, _, log) = server.stop();
    assert!(status.success(), "{log}");
    let lines: Vec<_> = log.lines().filter(|line| line.contains("peer=")).collect();
    let [forged, long] = lines[..] else {
        panic!("{log}");
    };
    assert!(
        forged.contains(r#" call="changing the name" name="a\n2026-01-01 ERROR peer="#),
        "{forged}"
    );
    assert!(!forged.contains('\u{1b}'), "{forged}");
    assert!(
        long.contains("(100000 bytes)") && long.len() < 600,
        "{long}"
    );
}

#[test]
fn other_protocols_and_versions_are_recognised() {
    let old_pyro4 = b"PYRO\0\x2e\0\x01\0\0\0\0\0\0\0\0\0\x02\0\0\0\0\0\0";
    for (bytes, parts) in [
        (
            &b"GET / HTTP/1.0\r\n\r\n"[..],
            ["speaks HTTP", "nsctl ping"],
        ),
        (
            b"GET / HTTP/1.1\r\nHost: neptune:9090\r\n\r\n",
            ["speaks HTTP", "nsctl ping"],
        ),
        (
            b"SSH-2.0-OpenSSH_9.2p1 Debian-2\r\n",
            ["does not speak Pyro", "find the program"],
        ),
        (old_pyro4, ["version 46", "current Pyro4"]),
        (b"PYRO\x01\xf7", ["version 503", "current Pyro4"]),
    ] {
        let line = line(&[], &[], |port| {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            stream.write_all(bytes).unwrap();
            stream.shutdown(std::net::Shutdown::Write).unwrap();
            let _ = stream.read_to_end(&mut Vec::new());
        });
        assert!(parts.iter().all(|part| line.contains(part)), "{line}");
    }
}
