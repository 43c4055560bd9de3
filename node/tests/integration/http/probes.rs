//! The probes and the metrics: on a port with TLS, and while a node does not serve.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use hearth_test_support::reserved_addr;
use serde_json::json;

use super::client::{Events, Request, connect, get, put};
use super::{URI, private, secure, server};
use crate::support::authority::Authority;
use crate::support::cluster::{Cluster, TIMING, until};
use crate::support::{Server, hearthd, start_node};

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Runs `hearthd probe`. Returns its exit code, and all that it has written.
fn probe(arguments: &[&str]) -> (Option<i32>, String) {
    let output = hearthd(&["probe"]).args(arguments).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code(), text.unwrap())
}

#[test]
fn only_the_probes_answer_without_tls_or_without_a_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    let (own, client) = (lab.issue("server", YEAR), lab.issue("client", YEAR));
    let certificate = ["--tls-cert", &own.certificate, "--tls-key", &own.key];
    let (_server, http) = server(&[&certificate[..], &["--tls-client-ca", &lab.file]].concat());
    let by = |files, request: &Request| request.exchange(&mut secure(&http, &lab.file, files));
    for path in ["/livez", "/readyz"] {
        for method in ["GET", "HEAD", "OPTIONS"] {
            let request = Request::new(&http, method, path);
            for answer in [
                request.send(),
                by(None, &request),
                by(Some(&client), &request),
            ] {
                assert_eq!(answer.status, 200, "{method} {path}: {answer:?}");
            }
        }
    }
    let description = by(Some(&client), &Request::new(&http, "GET", "/openapi.json")).json();
    let paths = description["paths"].as_object().unwrap().keys();
    let paths = paths.filter(|path| !path.ends_with('z'));
    let odd = [
        "/livez/../metrics".to_owned(),
        "/api/v1/names/livez".to_owned(),
    ];
    for path in paths.map(|path| path.replace("{name}", "x")).chain(odd) {
        for method in ["GET", "PUT", "DELETE"] {
            let mut request = Request::new(&http, method, &path);
            if method == "PUT" {
                request = request.json(&json!({"uri": URI}));
            }
            let (plain, anonymous) = (request.send(), by(None, &request));
            assert_eq!(
                (plain.status, anonymous.status),
                (400, 403),
                "{method} {path}"
            );
            assert!(plain.body.contains("use https"), "{plain:?}");
            assert!(anonymous.body.contains("--tls-client-ca"), "{anonymous:?}");
        }
    }
    let names = by(Some(&client), &Request::new(&http, "GET", "/api/v1/names"));
    assert_eq!(names.json()["registered"], 0);

    let stranger = Authority::new(folder.path(), "other").issue("stranger", YEAR);
    let mut refused = secure(&http, &lab.file, Some(&stranger));
    let written = refused.write_all(Request::new(&http, "GET", "/metrics").text().as_bytes());
    assert!(written.and_then(|()| refused.read_exact(&mut [0])).is_err());

    assert_eq!(probe(&[&http]).0, Some(0));
    assert_eq!(get(&http, "/livez").body, "alive\n");
}

#[test]
fn the_health_check_knows_a_server_without_http_and_one_that_is_gone() {
    let ((server, http), nowhere) = (server(&[]), reserved_addr());
    let port = server.port().to_string();
    let (code, text) = probe(&[&http]);
    assert!(code == Some(0) && text.starts_with("ready\n"), "{text}");
    assert_eq!(probe(&[&nowhere, "--or-port", &port]).0, Some(0));
    let (code, text) = probe(&[&nowhere]);
    assert!(code == Some(1) && text.contains("no answer"), "{text}");
    assert_eq!(probe(&[&format!("127.0.0.1:{port}")]).0, Some(1), "Pyro's");
    let closed = reserved_addr();
    let (_, closed) = closed.rsplit_once(':').unwrap();
    assert_eq!(probe(&[&nowhere, "--or-port", closed]).0, Some(1));
}

/// Waits until the HTTP server at `address` accepts connections.
fn until_it_listens(address: &str) {
    until("it listens", || TcpStream::connect(address).is_ok());
}

#[test]
fn a_node_that_waits_for_a_majority_says_so() {
    let (mut cluster, http) = (Cluster::found(3), reserved_addr());
    for id in cluster.ids() {
        cluster.take(id).kill();
    }
    cluster.spawn(1, &["--http", &http]);
    until_it_listens(&http);
    assert_eq!(get(&http, "/livez").status, 200);
    let ready = get(&http, "/readyz?verbose");
    assert!(
        ready.status == 503 && ready.body.contains("majority"),
        "{ready:?}"
    );
    let (code, text) = probe(&[&http, "--or-port", http.rsplit_once(':').unwrap().1]);
    assert!(code == Some(1) && text.contains("majority"), "{text}");
    let metrics = get(&http, "/metrics");
    assert!(metrics.body.contains("\nhearth_ready 0\n"), "{metrics:?}");
    assert!(metrics.body.contains("\nhearth_build_info{"), "{metrics:?}");
    assert_eq!(get(&http, "/").status, 200, "the page shows the reason");
    let paths = ["names", "names/x", "cluster", "events"];
    let reads = paths.map(|path| get(&http, &format!("/api/v1/{path}")));
    for answer in reads
        .into_iter()
        .chain([put(&http, "x", &json!({"uri": URI}))])
    {
        assert!(
            answer.status == 503 && answer.body.contains("majority"),
            "{answer:?}"
        );
        assert!(answer.header("retry-after").is_some());
    }

    let mut early = connect(&http);
    early
        .write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .unwrap();
    cluster.start(2, &[]);
    until("it is ready", || get(&http, "/readyz").status == 200);
    assert!(get(&http, "/metrics").body.contains("\nhearth_ready 1\n"));
    assert_eq!(put(&http, "x", &json!({"uri": URI})).status, 201);
    // A connection from before is served as well, unless it was idle for too long on a busy machine.
    let _ = early.write_all(Request::new(&http, "GET", "/readyz").text().as_bytes());
    let mut answers = String::new();
    let _ = early.read_to_string(&mut answers);
    assert!(
        answers.contains("alive") && !answers.contains("not ready"),
        "{answers}"
    );
}

#[test]
fn the_metrics_of_a_node_that_joins_are_for_those_who_may_read() {
    let folder = tempfile::tempdir().unwrap();
    let token = private(folder.path(), "token", "0123456789abcdef\n");
    let rules = private(
        folder.path(),
        "rules",
        "[[rule]]\nwho = 'key'\nmay = 'read'\n",
    );
    for protection in [["-k", "secret"], ["--access", &rules]] {
        let http = reserved_addr();
        let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--learner", "--http", &http]);
        command.args(["--join", &reserved_addr(), "--peer-addr", &reserved_addr()]);
        command.args(protection).args(["--http-token-file", &token]);
        let node = Server::spawn(command);
        until_it_listens(&http);
        assert_eq!(get(&http, "/readyz").status, 503);
        let metrics = Request::new(&http, "GET", "/metrics");
        let with = |token| metrics.clone().header("Authorization", token);
        assert!(
            [401, 403].contains(&metrics.send().status),
            "{protection:?}"
        );
        assert_eq!(with("Bearer wrong").send().status, 401);
        let right = with("Bearer 0123456789abcdef");
        assert!(right.send().body.contains("\nhearth_ready 0\n"));
        assert_eq!(right.host("evil.example").send().status, 403);
        assert!(node.stop().0.success());
    }
}

#[test]
#[ignore = "slow"]
fn a_node_is_alive_while_it_starts_anew() {
    let (mut cluster, http) = (Cluster::found(2), reserved_addr());
    let mut learner = hearthd(&["-n", "127.0.0.1", "-p", "0", "--learner", "--http", &http]);
    learner.args(["--join", &cluster.addrs[0], "--peer-addr", &reserved_addr()]);
    learner.args(TIMING).args(["--log-level", "info"]);
    let learner = Server::run(learner);
    let (events, _) = Events::open(&Request::new(&http, "GET", "/api/v1/events"));
    // A learner in memory starts anew when its cluster was recovered.
    cluster.take(1).kill();
    cluster.take(2).kill();
    let founder = cluster.command(1);
    let mut storage = founder.get_args().skip_while(|word| *word != "-s");
    let storage = storage.nth(1).unwrap().to_str().unwrap();
    let recovery = hearthd(&["recover", "--force-new-cluster", "--yes", "-s", storage]).output();
    let recovery = recovery.unwrap();
    assert!(recovery.status.success(), "{recovery:?}");
    let _recovered = start_node(&["-p", "0", "-s", storage, "--peer-addr", &cluster.addrs[0]]);
    until("it serves again", || {
        let is_open = TcpStream::connect(&http).is_ok();
        let log = learner.log_so_far();
        assert!(is_open, "{log}");
        log.matches("name server runs").count() == 2
    });
    events.wait_for_end();
    let log = learner.log_so_far();
    assert_eq!(log.matches("the HTTP server listens").count(), 1, "{log}");
    assert_eq!(put(&http, "x", &json!({"uri": URI})).status, 201);
}
