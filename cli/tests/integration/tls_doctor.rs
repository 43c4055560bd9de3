//! `nsctl` and its doctor with certificates of `openssl` and the original name server, beside a real program.

#![allow(clippy::unwrap_used)]

use std::process::Command;

use crate::support::{Finished, Python, RealServer, nsctl, run};

const RECIPES: &str = "
    new='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    openssl req -x509 $new -subj /CN=lab -days 100 -keyout ca.key -out ca.pem
    openssl req -new $new -subj /CN=localhost -keyout own.key |
        openssl x509 -req -CA ca.pem -CAkey ca.key -days 200 -out own.pem
    openssl x509 -in ca.pem -signkey ca.key -days 0 -out ended.pem
    openssl x509 -in ca.pem -signkey ca.key -days 3 -out soon.pem
    openssl ec -in own.key -aes256 -passout pass:secret -out outdated.key
    iconv -f UTF-8 -t UTF-16 ca.pem >utf16.pem
    # The doctor verifies as Python 3.12 does. Later versions are stricter by default.
    echo 'import ssl, _ssl; _ssl.VERIFY_X509_STRICT = 0' >sitecustomize.py
    mkdir folder
    cp ca.pem folder
    sleep 1";

const PROGRAM: &str = "import sys, Pyro5.api; Pyro5.api.Proxy(sys.argv[1]).ping()";

#[test]
#[ignore = "slow"]
fn the_doctor_tells_what_programs_get() {
    let python = Python::find();
    hearth_test_support::tool("test", "openssl");
    let folder = tempfile::tempdir().unwrap();
    let mut shell = Command::new("sh");
    let made = shell.args(["-ec", RECIPES]).current_dir(&folder).output();
    assert!(made.as_ref().unwrap().status.success(), "{made:?}");
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (ca, own, key) = (path("ca.pem"), path("own.pem"), path("own.key"));
    let customized = ("PYTHONPATH", folder.path().to_str().unwrap());
    let variables = [
        customized,
        ("PYRO_SSL", "1"),
        ("PYRO_SSL_SERVERCERT", &*own),
        ("PYRO_SSL_SERVERKEY", &*key),
        ("PYRO_SSL_CACERTS", &*ca),
        ("PYRO_SSL_REQUIRECLIENTCERT", "1"),
    ];
    let arguments = ["-n", "127.0.0.1", "-p", "0"];
    let server = RealServer::start_with(&python, "pyro5-ns", &arguments, &variables);
    let port = server.port();
    let uri = format!("PYRO:Pyro.NameServer@localhost:{port}");
    #[rustfmt::skip]
    let table = [
        // The trusted certificates and the key; whether a program works, and nsctl; what the doctor says about TLS.
        ("ca.pem", "own.key", true, true, ""),
        ("soon.pem", "own.key", true, true, "soon.pem ends in 2 days"),
        ("ended.pem", "own.key", false, false, "The CA \"CN=lab\" expired on"),
        ("utf16.pem", "own.key", false, true, "saved as UTF-16"),
        ("folder", "own.key", false, true, "openssl rehash"),
        ("ca.pem", "outdated.key", true, false, "nsctl cannot"),
    ];
    for (trusted, key, program_works, nsctl_works, expected) in table {
        let (trusted, key) = (path(trusted), path(key));
        let variables = [
            customized,
            ("PYRO_SSL", "1"),
            ("PYRO_PREFER_IP_VERSION", "4"),
            ("PYRO_SSL_CACERTS", &*trusted),
            ("PYRO_SSL_CLIENTCERT", &*own),
            ("PYRO_SSL_CLIENTKEY", &*key),
            ("PYRO_SSL_CLIENTKEYPASSWD", "secret"),
            ("PYRO_BROADCAST_ADDRS", "127.0.0.1"),
            ("PYRO_NS_PORT", &*port),
            ("PYRO_NS_BCPORT", &*port),
        ];
        let program = run(
            &python.program("python"),
            &["-c", PROGRAM, &uri],
            &variables,
            "",
        );
        assert_eq!(program.code == Some(0), program_works, "{program:?}");
        let nsctl = |command: &str| -> Finished {
            let arguments = ["-o", "json", "-n", "localhost", "-p", &port, command];
            run(&nsctl(), &arguments, &variables, "")
        };
        let ping = nsctl("ping");
        assert_eq!(ping.code == Some(0), nsctl_works, "{ping:?}");
        let report: serde_json::Value = serde_json::from_str(&nsctl("doctor").stdout).unwrap();
        let findings = report["findings"].as_array().unwrap().iter();
        let findings: Vec<_> = findings.filter(|it| it["cause"] == "tls").collect();
        let text = |it: &&serde_json::Value| {
            ["text", "fix"]
                .map(|key| it[key].as_str().unwrap())
                .join(" ")
        };
        let text: String = findings.iter().map(text).collect();
        assert!(text.contains(expected), "{trusted}: {text}");
        assert_eq!(text.is_empty(), expected.is_empty(), "{trusted}: {text}");
        let blames_programs = text.contains("Programs cannot") || text.contains("Programs in this");
        assert_eq!(blames_programs, !program_works, "{trusted}: {text}");
    }
}

#[test]
fn a_mistake_names_its_option_and_no_option_is_dropped() {
    let lab = crate::support::lab::Lab::new();
    let (ca, cert, key) = (
        lab.path("ca.pem"),
        lab.path("scope.pem"),
        lab.path("scope-key.pem"),
    );
    let own = ("PYRO_SSL_CLIENTCERT", &*cert);
    #[rustfmt::skip]
    let table = [
        (vec!["--tls-ca", &key], vec![], "--tls-ca: "),
        (vec![], vec![("NSCTL_TLS_CA", &*key)], "NSCTL_TLS_CA: "),
        (vec![], vec![("PYRO_SSL", "1"), ("PYRO_SSL_CACERTS", &*key)], "PYRO_SSL_CACERTS: "),
        (vec!["--tls-cert", &key], vec![], "--tls-cert: "),
        (vec!["--tls-cert", &cert, "--tls-key", &ca], vec![], "--tls-key: "),
        // The key alone switches TLS on, so it is read.
        (vec!["--tls-key", &ca], vec![own], "--tls-key: "),
        (vec!["--tls-ca", &ca], vec![own, ("PYRO_SSL_CLIENTKEY", &*ca)], "PYRO_SSL_CLIENTKEY: "),
        (vec!["--tls-ca", &ca], vec![], "a unix socket has no TLS"),
    ];
    let socket = lab.path("socket");
    for (options, variables, expected) in table {
        let arguments = [&options[..], &["-u", &socket, "ping"]].concat();
        let finished = run(&nsctl(), &arguments, &variables, "");
        assert!(finished.stderr.contains(expected), "{finished:?}");
    }
}
