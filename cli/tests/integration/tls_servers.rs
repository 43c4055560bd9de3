//! Tests of the client library and of `nsctl` with servers that speak TLS.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::time::{Duration, SystemTime};

use crate::support::fake::{Reaction, healthy, serve, serve_tls};
use crate::support::lab::Lab;
use crate::support::{Finished, Python, RealServer, nsctl, run};
use hearth_cli::tls::{Identity, server_config};
use hearth_cli::{ConnectOptions, Connection, NAME_SERVER, Protocol, TlsFault};
use hearth_wire::{Family, MessageType, Value};
use rcgen::{CertificateParams, KeyPair};

/// Runs `nsctl` on another thread, so that the servers of this thread's runtime keep running.
async fn client(arguments: &[&str], variables: &[(&str, &str)]) -> Finished {
    let owned = |text: &&str| (*text).to_owned();
    let arguments: Vec<String> = arguments.iter().map(owned).collect();
    let variables: Vec<(String, String)> = variables
        .iter()
        .map(|(name, value)| (owned(name), owned(value)))
        .collect();
    let finished = tokio::task::spawn_blocking(move || {
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let variables: Vec<(&str, &str)> = variables
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect();
        run(&nsctl(), &arguments, &variables, "")
    });
    finished.await.unwrap()
}

#[tokio::test]
async fn calls_are_made_over_tls_and_its_end_is_noticed() {
    let lab = Lab::new();
    let address = serve_tls("127.0.0.1", lab.server(false), |frame| match frame.kind {
        MessageType::Invoke if frame.flags.oneway => Reaction::Close,
        // More than one record of TLS.
        _ => healthy(frame, &"näh".repeat(100_000).into()),
    })
    .await;
    for family in [Family::Pyro4, Family::Pyro5] {
        let options = ConnectOptions {
            protocol: Protocol::Only(family),
            tls: Some(lab.client()),
            ..ConnectOptions::default()
        };
        let mut connection = Connection::connect(&address, NAME_SERVER, &options)
            .await
            .unwrap();
        for _ in 0..3 {
            let reply = connection.call(NAME_SERVER, "count", vec![], vec![]).await;
            assert_eq!(reply.unwrap().as_str().map(str::len), Some(400_000));
            assert!(!connection.has_ended());
        }
        let shout = connection.call(NAME_SERVER, "shout", vec![], vec![]);
        shout.await.unwrap();
        while !connection.has_ended() {
            tokio::task::yield_now().await;
        }
        assert!(!connection.is_open());
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn an_untrusted_server_gets_no_byte_of_pyro() {
    let (lab, other) = (Lab::new(), Lab::new());
    let address = serve_tls("127.0.0.1", lab.server(false), |_| unreachable!()).await;
    let options = ConnectOptions {
        tls: Some(other.client()),
        ..ConnectOptions::default()
    };
    let error = Connection::connect(&address, NAME_SERVER, &options)
        .await
        .unwrap_err();
    assert_eq!(error.tls_fault(), Some(&TlsFault::NotTrusted));
    let text = "[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed: unable to get local issuer certificate";
    assert_eq!(
        error.to_string(),
        format!("cannot connect to {address}: {text}")
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn each_failure_of_tls_has_its_own_way_out() {
    let (lab, other) = (Lab::new(), Lab::new());
    let script = |frame: &_| healthy(frame, &Value::Int(1));
    let good = serve_tls("127.0.0.1", lab.server(false), script).await;
    let elsewhere = serve_tls("127.0.0.2", lab.server(false), script).await;
    let strict = serve_tls("127.0.0.1", lab.server(true), script).await;
    let expired = serve_tls("127.0.0.1", expired(&lab), script).await;
    let plain = serve("127.0.0.1", script).await;
    let (ca, cert, key) = (
        lab.path("ca.pem"),
        lab.path("scope.pem"),
        lab.path("scope-key.pem"),
    );
    let own = ["--tls-ca", &ca];
    let known = ["--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key];
    for (address, options) in [(&good, &own[..]), (&strict, &known)] {
        let address = address.to_string();
        let all = [&["--endpoints", &address], options, &["count"]].concat();
        assert_eq!(client(&all, &[]).await.done(), "1\n");
    }
    let foreign = [
        "--tls-ca",
        &ca,
        "--tls-cert",
        &other.path("scope.pem"),
        "--tls-key",
        &other.path("scope-key.pem"),
    ];
    let stranger = other.path("ca.pem");
    for (address, options, code, reason, way_out) in [
        (
            &good,
            &["--tls-ca", &stranger][..],
            5,
            "local issuer",
            "--tls-ca or PYRO_SSL_CACERTS",
        ),
        (
            &elsewhere,
            &own,
            5,
            "not valid for '127.0.0.2'",
            "is for localhost, 127.0.0.1, ::1",
        ),
        (&expired, &own, 5, "has expired", "nsctl certs renew"),
        (
            &strict,
            &own,
            6,
            "certificate required",
            "--tls-cert and --tls-key",
        ),
        (
            &strict,
            &foreign,
            6,
            "unknown ca",
            "a CA that the server trusts",
        ),
        (&plain, &own, 5, "Connection reset", "omit --tls-ca"),
    ] {
        let address = address.to_string();
        let all = [&["--endpoints", &address], options, &["count"]].concat();
        let finished = client(&all, &[]).await;
        assert_eq!(finished.code, Some(code), "{finished:?}");
        let (line, hint) = finished.stderr.split_once('\n').unwrap();
        assert_eq!(line, "Error: Failed to locate the nameserver");
        assert!(hint.contains(reason) && hint.contains(way_out), "{hint}");
    }
}

/// Returns the settings of a server whose certificate has ended.
fn expired(lab: &Lab) -> std::sync::Arc<hearth_cli::tls::rustls::ServerConfig> {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.not_after = (SystemTime::now() - Duration::from_secs(3600)).into();
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let file = lab.folder.path().join("expired.pem");
    fs::write(&file, certificate.pem() + &key.serialize_pem()).unwrap();
    // Its clients trust it by itself.
    let ca = lab.path("ca.pem");
    fs::write(&ca, fs::read_to_string(&ca).unwrap() + &certificate.pem()).unwrap();
    server_config(&Identity::read(&file, None, None).unwrap(), None).unwrap()
}

#[test]
#[ignore = "slow"]
fn mistakes_in_the_files_are_one_line_and_wrong_usage() {
    let lab = Lab::new();
    let (ca, key) = (lab.path("ca.pem"), lab.path("ca-key.pem"));
    let cert = lab.path("scope.pem");
    for (arguments, variables, reason) in [
        (
            &["--tls-ca", "/no/ca.pem"][..],
            vec![],
            "cannot read /no/ca.pem",
        ),
        (
            &["--tls-ca", &key],
            vec![],
            "contains no certificate in PEM format",
        ),
        (&["--tls-cert", &cert], vec![], "contains no private key"),
        (
            &["--tls-cert", &cert, "--tls-key", &key],
            vec![],
            "does not belong",
        ),
        (
            &["--tls-key", &key],
            vec![],
            "--tls-key requires --tls-cert",
        ),
        (
            &[],
            vec![("PYRO_SSL", "1"), ("PYRO_SSL_CACERTS", "/no")],
            "cannot read /no",
        ),
        (&[], vec![("NSCTL_TLS_CA", "/no")], "cannot read /no"),
        (
            &["--tls-ca", &ca],
            vec![("PYRO_SSL_CLIENTCERT", "/no")],
            "cannot read /no",
        ),
    ] {
        let all = [arguments, &["-n", "127.0.0.1", "ping"]].concat();
        let finished = run(&nsctl(), &all, &variables, "");
        assert_eq!(finished.code, Some(2), "{finished:?}");
        assert_eq!(finished.stderr.lines().count(), 1, "{finished:?}");
        assert!(finished.stderr.contains(reason), "{finished:?}");
    }
    // Without PYRO_SSL, its companions mean nothing.
    let finished = run(
        &nsctl(),
        &["certs", "show", &ca],
        &[("PYRO_SSL_CACERTS", "/no")],
        "",
    );
    finished.done();
}

#[test]
#[ignore = "slow"]
fn real_servers_are_asked_over_tls() {
    let python = Python::find();
    let lab = Lab::new();
    let file = |name: &str| lab.path(name);
    let (ca, cert, key) = (
        file("ca.pem"),
        file("localhost.pem"),
        file("localhost-key.pem"),
    );
    let (own, own_key) = (file("scope.pem"), file("scope-key.pem"));
    let server = [
        ("PYRO_SSL", "1"),
        ("PYRO_SSL_SERVERCERT", &*cert),
        ("PYRO_SSL_SERVERKEY", &*key),
        ("PYRO_SSL_CACERTS", &*ca),
        ("PYRO_SSL_REQUIRECLIENTCERT", "1"),
    ];
    let variables = [
        ("PYRO_SSL", "on"),
        ("PYRO_SSL_CACERTS", &*ca),
        ("PYRO_SSL_CLIENTCERT", &*own),
        ("PYRO_SSL_CLIENTKEY", &*own_key),
    ];
    for program in ["pyro4-ns", "pyro5-ns"] {
        for variables_of_server in [&server[..4], &server] {
            let arguments = ["-n", "127.0.0.1", "-p", "0"];
            let real = RealServer::start_with(&python, program, &arguments, variables_of_server);
            let port = real.port();
            let nsctl = |arguments: &[&str], variables: &[(&str, &str)]| {
                let all = [&["-n", "localhost", "-p", &port], arguments].concat();
                run(&nsctl(), &all, variables, "")
            };
            nsctl(&["register", "a", "PYRO:o@h:1"], &variables).done();
            assert_eq!(nsctl(&["lookup", "a"], &variables).done(), "PYRO:o@h:1\n");
            let load = ["bench", "lookup", "--connections", "2", "--names", "3"];
            let load = [&load[..], &["--seconds", "0.2", "--warm-up", "0"]].concat();
            nsctl(&load, &variables).done();
            let demands = variables_of_server.len() == server.len();
            let anonymous = nsctl(&["count"], &variables[..2]);
            let code = if demands { 6 } else { 0 };
            assert_eq!(anonymous.code, Some(code), "{anonymous:?}");
            let plain = nsctl(&["--timeout", "120", "count"], &[]);
            assert_eq!(plain.code, Some(5), "{plain:?}");
        }
        let real = RealServer::start(&python, program);
        let all = [
            "-n",
            "127.0.0.1",
            "-p",
            &real.port(),
            "--tls-ca",
            &ca,
            "count",
        ];
        let refused = run(&nsctl(), &all, &[], "");
        assert!(
            refused.stderr.contains("wrong version number"),
            "{refused:?}"
        );
        assert!(refused.stderr.contains("has no TLS"), "{refused:?}");
    }
}
