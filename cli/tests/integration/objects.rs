//! Tests of `nsctl ping NAME` with real Pyro daemons.

use std::net::TcpListener;

use hearth_test_support::reserved_port;
use serde_json::{Value as Json, json};

use crate::support::{Finished, Python, RealServer, nsctl, run};

fn at(server: &RealServer, arguments: &[&str]) -> Finished {
    let port = server.port();
    let all = [&["-n", "127.0.0.1", "-p", &port], arguments].concat();
    run(&nsctl(), &all, &[], "")
}

#[test]
fn ping_reaches_the_object_behind_a_name() {
    let python = Python::find();
    let server = RealServer::start(&python, "pyro5-ns");
    at(&server, &["register", "alias", "PYRONAME:pyro4"]).done();
    for kind in ["pyro4", "pyro5", "pickle"] {
        let daemon = RealServer::start_script(&python, "daemon.py", &[kind]);
        let uri = daemon.uri.as_str();
        at(&server, &["register", kind, uri]).done();
        let alias = (kind == "pyro4").then_some("alias");
        for name in [kind, uri].into_iter().chain(alias) {
            let text = at(&server, &["ping", name]).done();
            assert_eq!(text, format!("{name} responds at {uri}\n"));
        }
        let document = at(&server, &["-o", "json", "ping", kind]).done();
        let document: Json = serde_json::from_str(&document).expect("JSON");
        assert_eq!(document, json!({"ok": true, "name": kind, "uri": uri}));
    }
}

#[test]
#[ignore = "slow"]
fn ping_tells_why_an_object_does_not_respond() {
    let python = Python::find();
    let server = RealServer::start(&python, "pyro5-ns");
    let daemon = RealServer::start_script(&python, "daemon.py", &["pyro4"]);
    let keyed = RealServer::start_script(&python, "daemon.py", &["key"]);
    let closed = format!("PYRO:lamp@127.0.0.1:{}", reserved_port());
    let other = daemon.uri.replace("lamp", "other");
    for (name, uri, code, hint) in [
        ("dead", closed.as_str(), 5, "is not running"),
        ("restarted", &other, 5, "does not have this object"),
        ("keyed", &keyed.uri, 6, "its HMAC key differs"),
        ("loop", "PYRONAME:loop", 1, "with a PYRO: URI"),
        ("port", "PYRO:lamp@127.0.0.1:99999", 1, "a valid address"),
    ] {
        at(&server, &["register", name, uri]).done();
        let finished = at(&server, &["ping", name]);
        assert_eq!(
            (finished.code, finished.stdout.as_str()),
            (Some(code), ""),
            "{finished:?}"
        );
        assert!(
            finished.stderr.contains(hint) && finished.stderr.contains(uri),
            "{finished:?}"
        );
    }
    assert_eq!(at(&server, &["ping", "unknown"]).code, Some(3));

    let mute = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let uri = format!("PYRO:lamp@{}", mute.local_addr().expect("an address"));
    let finished = at(&server, &["--timeout", "0.2", "ping", &uri]);
    assert_eq!(finished.code, Some(124), "{finished:?}");
}
