//! The probes and the metrics: on a port with TLS, and while a node does not serve.

use std::io::{Read, Write};
use std::time::Duration;

use hearth_ports::reserved_addr;
use serde_json::json;

use super::client::{Request, get};
use super::{URI, secure, server};
use crate::support::authority::Authority;
use crate::support::hearthd;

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
