//! Leases, unique names, history, waiting and health over HTTP.

use std::io::Write;
use std::net::{TcpListener, TcpStream};

use hearth_test_support::reserved_addr;
use serde_json::{Value, json};

use super::{URI, call, server};
use crate::http::client::{Reply, Request, connect, get, put, reply};
use crate::support::client::Client;
use crate::support::cluster::{item, until};
use crate::support::{Server, hearthd_by};

fn post(http: &str, path: &str, body: &Value) -> Reply {
    Request::new(http, "POST", path).json(body).send()
}

#[track_caller]
fn assert_problem(reply: &Reply, status: u16, kind: &str) {
    assert_eq!(reply.status, status, "{reply:?}");
    assert_eq!(reply.json()["type"], kind, "{reply:?}");
}

/// Returns the names on the page with this query.
pub(super) fn listed(http: &str, query: &str) -> Vec<String> {
    let page = get(http, &format!("/api/v1/names?{query}")).json();
    let names = page["names"].as_array().unwrap().iter();
    let name = |record: &Value| record["name"].as_str().unwrap().to_owned();
    names.map(name).collect()
}

#[test]
fn a_lease_is_granted_used_shown_and_revoked() {
    let (_server, http) = server(&[]);
    let http = &http;
    let granted = post(http, "/api/v1/leases", &json!({"seconds": 600}));
    assert_eq!(granted.status, 201, "{granted:?}");
    let (id, path) = (&granted.json()["id"], granted.header("location").unwrap());
    let created = put(http, "a", &json!({"uri": URI, "lease": id}));
    assert_eq!((created.status, &created.json()["lease"]), (201, id));
    let again = put(http, "a", &get(http, "/api/v1/names/a").json());
    assert_eq!((again.status, &again.json()["lease"]), (200, id));
    let unique = json!({"prefix": "w.", "uri": URI, "metadata": ["x"], "lease": id});
    let unique = post(http, "/api/v1/unique-names", &unique);
    assert_eq!(
        (unique.status, &unique.json()["metadata"]),
        (201, &json!(["x"]))
    );
    let name = &unique.json()["name"];
    assert_eq!(json!(listed(http, "prefix=w.")), json!([name]));

    let lease = get(http, path).json();
    assert_eq!(lease["names"], json!(["a", name]));
    assert_eq!(
        (&lease["id"], &lease["client"]),
        (id, &json!("127.0.0.1@1"))
    );
    assert!((1.0..=600.0).contains(&lease["seconds_left"].as_f64().unwrap()));
    let renew = Request::new(http, "POST", &format!("{path}/renew"));
    assert_eq!(renew.send().json(), json!({"seconds_left": 600.0}));
    post(http, "/api/v1/leases", &json!({"seconds": 599.5}));
    let first = get(http, "/api/v1/leases?limit=1").json();
    let after = first["next"].as_str().unwrap();
    let last = get(http, &format!("/api/v1/leases?limit=1&after={after}")).json();
    assert_eq!((&last["total"], &last["next"]), (&json!(2), &Value::Null));
    let mut counts = [first, last].map(|page| page["leases"][0]["name_count"].as_u64());
    counts.sort_unstable();
    assert_eq!(counts, [Some(0), Some(2)]);

    let revoke = Request::new(http, "DELETE", path);
    assert_eq!(revoke.send().json(), json!({"removed": 2}));
    let late = put(http, "a", &json!({"uri": URI, "lease": id}));
    let no_id = get(http, "/api/v1/leases/%ff");
    for reply in [revoke.send(), renew.send(), get(http, path), late, no_id] {
        assert_problem(&reply, 404, "urn:hearth:unknown-lease");
    }
    let history = get(http, "/api/v1/history?name=a&count=2").json();
    let events = history["events"].as_array().unwrap().iter();
    let events: Vec<_> = events.map(|event| &event["event"]).collect();
    assert_eq!(events, ["remove", "register"]);

    for body in [
        json!({"seconds": 1}),
        json!({"ttl": 9}),
        json!({"seconds": "9"}),
    ] {
        assert_problem(&post(http, "/api/v1/leases", &body), 400, "about:blank");
    }
    for target in [
        "leases?after=x",
        "history",
        "history?name=a&count=0",
        "names?health=ill",
        "names?health=healthy&search=health:unknown",
        "names?loopback=1",
        "names/a?wait=NaN",
        "names/a?wait=-1",
        "names/a?wait=3601",
    ] {
        assert_problem(&get(http, &format!("/api/v1/{target}")), 400, "about:blank");
    }
    assert_eq!(
        Request::new(http, "POST", "/api/v1/leases").send().status,
        415
    );
}

#[test]
fn requests_that_wait_leave_connections_to_others_and_end_with_their_client() {
    // With 256 open files, this host has 16 HTTP connections.
    const WAIT_COUNT_MAX: usize = 8;
    let http = &reserved_addr();
    let options = ["-n", "127.0.0.1", "-p", "0", "--http", http];
    let server = Server::run(hearthd_by("ulimit -n 256 && exec \"$@\"", &options));
    let wait = |name: &str| -> TcpStream {
        let mut stream = connect(http);
        let request = Request::new(http, "GET", &format!("/api/v1/names/{name}?wait=600"));
        stream.write_all(request.text().as_bytes()).unwrap();
        stream
    };
    let wait_count_is = |count: usize| {
        let line = format!("\nhearth_waits {count}\n");
        until(&line, || get(http, "/metrics").body.contains(&line));
    };
    let brief = || get(http, "/api/v1/names/never?wait=0.01");
    assert_problem(&brief(), 404, "urn:hearth:timed-out");

    let mut waiting: Vec<_> = (0..WAIT_COUNT_MAX).map(|_| wait("late")).collect();
    wait_count_is(WAIT_COUNT_MAX);
    assert_eq!(brief().status, 429);
    put(http, "early", &json!({"uri": URI}));
    assert_eq!(get(http, "/api/v1/names/early?wait=600").status, 200);
    waiting.truncate(2);
    wait_count_is(2);
    let mut in_vain = wait("never");
    wait_count_is(3);
    let written = put(http, "late", &json!({"uri": URI}));
    for stream in &mut waiting {
        let found = reply(stream);
        assert_eq!(found.json()["revision"], written.json()["revision"]);
        assert_eq!(found.header("etag"), written.header("etag"));
    }
    server.stop();
    assert_eq!(reply(&mut in_vain).status, 503);
}

#[test]
fn health_is_a_filter_and_outdates_a_copy_but_no_condition() {
    let rules = tempfile::NamedTempFile::new().unwrap();
    let text = "[[rule]]\nwho = 'anyone'\nmay = 'write'\n[[rule]]\nwho = 'anyone'\nvia = 'http'\nmay = 'read'";
    std::fs::write(&rules, text).unwrap();
    let rules = rules.path().to_str().unwrap();
    let (server, http) = server(&[
        "--health-check",
        "tcp",
        "--health-interval",
        "1",
        "--access",
        rules,
    ]);
    let http = &http;
    let register = |name: &str| {
        let daemon = TcpListener::bind(reserved_addr()).unwrap();
        let uri = format!("PYRO:o@{}", daemon.local_addr().unwrap());
        put(http, name, &json!({"uri": uri, "metadata": ["pool"]}));
        daemon
    };
    let [dying, _one, _other] = ["dying", "one", "other"].map(register);
    until("all are healthy", || {
        listed(http, "health=healthy").len() == 3
    });
    assert_eq!(listed(http, "health=unhealthy"), [""; 0]);
    let before = get(http, "/api/v1/names/dying");
    let with_tag = |method: &str, header: &str| {
        let request = Request::new(http, method, "/api/v1/names/dying");
        request
            .header(header, before.header("etag").unwrap())
            .send()
    };
    assert_eq!(with_tag("GET", "If-None-Match").status, 304);

    drop(dying);
    until("one is unhealthy", || {
        listed(http, "health=unhealthy") == ["dying"]
    });
    assert_eq!(listed(http, "search=%23pool+Health:Unhealthy"), ["dying"]);
    assert_eq!(listed(http, "search=health:healthy+th"), ["other"]);
    assert_eq!(listed(http, "health=unknown"), [""; 0]);
    let after = with_tag("GET", "If-None-Match");
    assert_eq!(after.status, 200);
    let record = after.json();
    assert_eq!(record["health"], "unhealthy");
    assert!(record["health_since"].is_string() && record["health_reason"].is_string());
    let blind = &mut Client::connect(server.port()).unwrap();
    let same_daemon = ["same".into(), record["uri"].as_str().unwrap().into()];
    let written = call(blind, "register", &same_daemon).unwrap();
    assert_eq!(item(&written, "health").as_str(), Some("unknown"));
    assert_eq!(with_tag("GET", "If-Match").status, 200);
    assert_eq!(with_tag("DELETE", "If-Match").status, 204);
}
