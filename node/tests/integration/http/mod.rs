//! The HTTP server of real nodes, beside the view of a Pyro client.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

pub(crate) mod client;
mod conditions;
mod probes;
mod proxies;
mod registries;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::support::authority::{Authority, Files};
use crate::support::client::{Client, Entry};
use crate::support::cluster::{Cluster, until};
use crate::support::{Server, hearthd};
use client::{Events, Request, connect, encoded, get, put, reply};
use hearth_test_support::{reserved_addr, reserved_addrs};
use hearth_tls::rustls::pki_types::ServerName;
use hearth_tls::rustls::{ClientConnection, StreamOwned};
use hearth_tls::{Identity, Roots, client_config};
use serde_json::{Value, json};

const URI: &str = "PYRO:obj_7@10.0.0.9:4000";

/// Starts a server with HTTP, configured by options. Also returns the address of HTTP.
fn server(options: &[&str]) -> (Server, String) {
    let address = reserved_addr();
    (server_at(&address, options), address)
}

fn server_at(address: &str, options: &[&str]) -> Server {
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--http", address]);
    command.args(options);
    Server::run(command)
}

/// Writes a file that only its owner can read, and returns its path.
fn private(folder: &Path, name: &str, content: &str) -> String {
    let file = folder.join(name);
    std::fs::write(&file, content).unwrap();
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
    file.to_str().unwrap().to_owned()
}

#[test]
fn names_are_the_same_over_http_and_pyro() {
    let (server, http) = server(&[]);
    let mut pyro = Client::connect(server.port()).unwrap();
    let registration = json!({"uri": URI, "metadata": ["b", "a", "b"]});
    let created = put(&http, "sensor.1", &registration);
    assert_eq!(created.status, 201, "{created:?}");
    let record = created.json();
    assert_eq!(record["metadata"], json!(["a", "b"]));
    assert_eq!(record["revision"], record["created"]);
    assert!(record["changed_at"].is_string(), "{record}");
    let found = get(&http, "/api/v1/names/sensor.1").json();
    assert_eq!(found["revision"], record["revision"]);
    let seen = pyro.list().unwrap();
    let tags = ["a", "b"].map(str::to_owned).into();
    let entry = Entry {
        uri: URI.to_owned(),
        tags,
    };
    assert_eq!(seen, BTreeMap::from([("sensor.1".to_owned(), entry)]));

    let replaced = put(&http, "sensor.1", &json!({"uri": "PYRO:other@h:1"}));
    assert_eq!(replaced.status, 200, "{replaced:?}");
    assert_eq!(pyro.lookup("sensor.1").unwrap(), "PYRO:other@h:1");
    let taken = put(&http, "sensor.1?if_absent=true", &registration);
    assert_eq!(taken.status, 409, "{taken:?}");
    assert_eq!(
        taken.header("content-type"),
        Some("application/problem+json")
    );

    let delete = Request::new(&http, "DELETE", "/api/v1/names/sensor.1");
    assert_eq!(delete.send().status, 204);
    assert!(pyro.lookup("sensor.1").is_err());
    assert_eq!(delete.send().status, 404);
    for method in ["GET", "DELETE"] {
        let own = Request::new(&http, method, "/api/v1/names/Pyro.NameServer");
        assert_eq!(own.send().status, 404);
    }
    assert_eq!(put(&http, "Pyro.NameServer", &registration).status, 409);
}

#[test]
fn any_text_is_a_name() {
    let (server, http) = server(&[]);
    let mut pyro = Client::connect(server.port()).unwrap();
    let long = "ü".repeat(5000);
    let names = [
        "",
        " ",
        "a/b//c/",
        "../../etc/passwd",
        "100%25",
        "?x=1#y",
        "a\0b",
        "two\nlines\r\n",
        "<script>alert(1)</script>",
        "\u{202E}right to left",
        &long,
    ];
    for name in names {
        let stored = put(&http, &encoded(name), &json!({"uri": URI}));
        assert_eq!(stored.status, 201, "{name:?}: {stored:?}");
        assert_eq!(stored.json()["name"], name);
        let found = get(&http, &format!("/api/v1/names/{}", encoded(name)));
        assert_eq!(found.json()["name"], name);
    }
    let all: BTreeSet<String> = pyro.list().unwrap().into_keys().collect();
    assert_eq!(all, names.map(str::to_owned).into());
    // A path that no client has normalised is a name as it stands.
    let raw = put(&http, "x/../y", &json!({"uri": URI}));
    assert_eq!(raw.json()["name"], "x/../y");
    for name in names {
        let target = format!("/api/v1/names/{}", encoded(name));
        assert_eq!(Request::new(&http, "DELETE", &target).send().status, 204);
    }
    assert_eq!(pyro.list().unwrap().len(), 1);
}

#[test]
fn pages_add_up_to_all_names() {
    let (server, http) = server(&[]);
    let mut pyro = Client::connect(server.port()).unwrap();
    for number in 0..250 {
        let tag = if number % 2 == 0 { "even" } else { "odd" };
        let entry = Entry {
            uri: URI.to_owned(),
            tags: [tag.to_owned()].into(),
        };
        pyro.register(&format!("sensor.{number:03}"), &entry)
            .unwrap();
    }
    let names = |query: &str| {
        let (mut names, mut after) = (Vec::new(), String::new());
        loop {
            let page = get(&http, &format!("/api/v1/names?{query}{after}"));
            assert_eq!(page.status, 200, "{page:?}");
            let page = page.json();
            assert_eq!(page["registered"], 250);
            let found = page["names"].as_array().unwrap();
            names.extend(found.iter().map(|name| name["name"].clone()));
            match page["next"].as_str() {
                Some(next) => after = format!("&after={}", encoded(next)),
                None => return (names, page["total"].as_u64().unwrap()),
            }
        }
    };
    let (all, total) = names("limit=100");
    let expected: Vec<Value> = (0..250)
        .map(|number| json!(format!("sensor.{number:03}")))
        .collect();
    assert_eq!((all, total), (expected, 250));
    assert_eq!(names("prefix=sensor.01&limit=3").0.len(), 10);
    assert_eq!(names("contains=or.24").0.len(), 10);
    assert_eq!(names("regex=.*7%24&metadata_all=odd").0.len(), 25);
    assert_eq!(names("metadata_any=odd&metadata_any=even").1, 250);
    assert_eq!(names("metadata_all=odd&metadata_all=even").0.len(), 0);
    for bad in ["regex=(", "limit=0", "limit=x", "colour=red", "prefix=%ff"] {
        let refused = get(&http, &format!("/api/v1/names?{bad}"));
        assert_eq!(refused.status, 400, "{refused:?}");
        assert!(refused.json()["detail"].is_string());
    }
}

#[test]
fn every_change_arrives_once_and_in_order_also_over_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let storage = format!("rocksdb:{}", folder.path().join("data").display());
    let (server, http) = server(&["-s", &storage]);
    let stream = Request::new(&http, "GET", "/api/v1/events");
    let (mut events, hello) = Events::open(&stream);
    assert_eq!(hello.data["revision"], hello.id.as_str());
    let mut pyro = Client::connect(server.port()).unwrap();
    let entry = Entry {
        uri: URI.to_owned(),
        tags: BTreeSet::new(),
    };
    for number in 0..100 {
        pyro.register(&format!("name.{number}"), &entry).unwrap();
    }
    pyro.set_metadata("name.0", &["x".to_owned()].into())
        .unwrap();
    pyro.remove("name.1").unwrap();
    let mut last = hello.id.clone();
    for number in 0..100 {
        let event = events.next();
        assert_eq!(event.kind, "register");
        assert_eq!(event.data["name"], format!("name.{number}"));
        last = event.id;
    }
    let metadata = events.next();
    assert_eq!(metadata.kind, "metadata");
    assert_eq!(metadata.data["metadata"], json!(["x"]));

    // The removal and what follows are read after the restart.
    assert!(server.stop().0.success());
    let server = server_at(&http, &["-s", &storage]);
    let mut pyro = Client::connect(server.port()).unwrap();
    pyro.register("later", &entry).unwrap();
    let again = stream.clone().header("Last-Event-ID", &metadata.id);
    let (mut events, _) = Events::open(&again);
    let removal = events.next();
    assert_eq!(
        (removal.kind.as_str(), &removal.data["name"]),
        ("remove", &json!("name.1"))
    );
    assert_eq!(events.next().data["name"], "later");

    let since = format!("/api/v1/events?prefix=la&since={last}");
    let (mut selected, _) = Events::open(&Request::new(&http, "GET", &since));
    assert_eq!(selected.next().data["name"], "later");
    assert_eq!(
        get(&http, "/api/v1/events?since=yesterday").status,
        400,
        "no id"
    );
}

#[test]
fn a_client_that_missed_changes_is_told_so() {
    let (server, http) = server(&[]);
    let mut pyro = Client::connect(server.port()).unwrap();
    for number in 0..1100 {
        let args = vec![format!("many.{number}").into(), URI.into()];
        pyro.call("register", args, vec![]).unwrap();
    }
    let (_, hello) = Events::open(&Request::new(&http, "GET", "/api/v1/events"));
    // So large a removal leaves no events.
    let prefix = vec![("prefix", "many.".into())];
    pyro.call("remove", vec![], prefix).unwrap();
    let stream = Request::new(&http, "GET", "/api/v1/events").header("Last-Event-ID", &hello.id);
    let (mut events, _) = Events::open(&stream);
    let reset = events.next();
    assert_eq!(reset.kind, "reset");
    assert_eq!(reset.data["revision"], reset.id.as_str());
    put(&http, "news", &json!({"uri": URI}));
    assert_eq!(events.next().data["name"], "news");
}

#[test]
fn a_client_that_is_ahead_of_the_whole_cluster_is_told_so() {
    let http: &'static str = reserved_addr().leak();
    let _cluster = Cluster::found_with(1, |_| vec!["--http", http]);
    // It has seen the registry that a snapshot has replaced.
    let stream = Request::new(http, "GET", "/api/v1/events?since=999999.0");
    let (mut events, _) = Events::open(&stream);
    assert_eq!(events.next().kind, "reset");
    assert_eq!(put(http, "news", &json!({"uri": URI})).status, 201);
    assert_eq!(events.next().data["name"], "news");
}

#[test]
fn pages_of_other_servers_get_nothing() {
    let (_server, http) = server(&["--http-host", "names.example"]);
    let names = Request::new(&http, "GET", "/api/v1/names");
    for host in ["localhost", "names.example", "[::1]:80"] {
        assert_eq!(names.clone().host(host).send().status, 200, "{host}");
    }
    let rebound = names.clone().host("evil.example").send();
    assert_eq!(rebound.status, 403);
    assert!(
        rebound.json()["detail"]
            .as_str()
            .unwrap()
            .contains("--http-host")
    );
    let foreign = names.clone().header("Origin", "http://evil.example");
    assert_eq!(foreign.send().status, 403);
    let own = names.header("Origin", &format!("http://{http}"));
    assert_eq!(own.send().status, 200);
    for probe in ["/livez", "/readyz"] {
        let asked = Request::new(&http, "GET", probe).host("balancer.example");
        assert_eq!(asked.send().status, 200);
    }
    let page = get(&http, "/");
    assert_eq!(page.status, 200);
    let policy = page.header("content-security-policy").unwrap();
    assert!(policy.contains("frame-ancestors 'none'"), "{policy}");
    assert!(!policy.contains("unsafe"), "{policy}");
}

#[test]
fn a_server_with_a_key_wants_a_token() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    std::fs::write(&file, "0123456789abcdef\n").unwrap();
    let path = file.to_str().unwrap();
    let options = ["-k", "secret", "--http-token-file", path];
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
    let mut refused = hearthd(&["-p", "0", "--http", "0"]);
    let refused = refused.args(options).output().unwrap();
    let errors = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success());
    assert!(
        errors.contains("--http-token-file") && errors.contains("chmod 600"),
        "{errors}"
    );

    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
    let (_server, http) = server(&options);
    let names = Request::new(&http, "GET", "/api/v1/names");
    let stranger = names.send();
    assert_eq!(stranger.status, 401);
    assert_eq!(stranger.header("www-authenticate"), Some("Bearer"));
    for (token, status) in [("0123456789abcdef", 200), ("0123456789abcdee", 401)] {
        let asked = names
            .clone()
            .header("Authorization", &format!("Bearer {token}"));
        assert_eq!(asked.send().status, status, "{token}");
    }
    assert_eq!(get(&http, "/readyz").status, 200);
}

#[test]
fn odd_requests_get_documented_answers() {
    let (_server, http) = server(&[]);
    for (method, target, status) in [
        ("GET", "/nothing", 404),
        ("GET", "/api/v1/", 404),
        ("POST", "/api/v1/names", 405),
        ("PATCH", "/api/v1/names/x", 405),
        ("BREW", "/api/v1/cluster", 405),
        ("OPTIONS", "/", 405),
        ("PUT", "/livez", 405),
        ("OPTIONS", "/livez", 200),
        ("OPTIONS", "/readyz", 200),
        ("OPTIONS", "*", 404),
        ("GET", "//", 404),
        ("GET", "/livez/", 404),
        ("GET", "/api/v1/namesx", 404),
        ("GET", "/api/v1/names/%zz", 400),
        ("GET", "/api/v1/names/%ff", 400),
        ("GET", "/api/v1/names/x?y=1", 400),
        ("GET", "/readyz?x=1", 400),
        ("GET", "/readyz?verbose", 200),
        ("HEAD", "/api/v1/events", 200),
        ("PUT", "/api/v1/names/x", 415),
    ] {
        let answer = Request::new(&http, method, target).send();
        assert_eq!(answer.status, status, "{method} {target}: {answer:?}");
        assert_eq!(answer.header("allow").is_some(), status == 405);
        if status >= 400 {
            assert_eq!(answer.json()["status"], status);
        }
    }
    for body in [
        json!({}),
        json!([]),
        json!({"uri": "nonsense"}),
        json!({"uri": URI, "metadata": "x"}),
        json!({"uri": URI, "name": "y"}),
        json!({"uri": URI, "colour": "red"}),
    ] {
        let answer = put(&http, "x", &body);
        assert_eq!(answer.status, 400, "{body}: {answer:?}");
    }
    let large = put(
        &http,
        "x",
        &json!({"uri": format!("{URI}{}", "0".repeat(1 << 20))}),
    );
    assert!([400, 413].contains(&large.status), "{large:?}");
    let many = Request::new(&http, "GET", "/livez").header("X-Long", &"x".repeat(20_000));
    assert_eq!(many.send().status, 431);
}

/// Collects all references to components.
fn references<'a>(value: &'a Value, found: &mut Vec<&'a str>) {
    match value {
        Value::Object(items) => {
            found.extend(items.get("$ref").and_then(Value::as_str));
            items.values().for_each(|item| references(item, found));
        }
        Value::Array(items) => items.iter().for_each(|item| references(item, found)),
        _ => {}
    }
}

#[test]
fn each_route_has_the_methods_of_its_description_and_counts_under_its_path() {
    let (_server, http) = server(&[]);
    let description = get(&http, "/openapi.json").json();
    let mut found = Vec::new();
    references(&description, &mut found);
    assert!(found.len() > 20, "{found:?}");
    for reference in found {
        let path = reference.strip_prefix('#').unwrap();
        assert!(description.pointer(path).is_some(), "{reference}");
    }
    let mut ids = BTreeSet::new();
    for (path, item) in description["paths"].as_object().unwrap() {
        let mut described = BTreeSet::from_iter(item.get("get").map(|_| "HEAD".to_owned()));
        for (method, operation) in item.as_object().unwrap() {
            described.insert(method.to_uppercase());
            assert!(ids.insert(operation["operationId"].as_str().unwrap()));
            for (status, response) in operation["responses"].as_object().unwrap() {
                let meaning = response.get("$ref").unwrap_or(&response["description"]);
                assert_ne!(meaning.as_str().unwrap(), "", "{method} {path} {status}");
            }
        }
        let names =
            ["", "a", "/a/../b//"].map(|name| path.replace("{name}", name).replace("{id}", "7"));
        for target in &names {
            let refused = Request::new(&http, "PATCH", target).send();
            let allowed = refused.header("allow").unwrap().split(", ");
            assert_eq!(described, allowed.map(str::to_owned).collect(), "{target}");
        }
        let (label, metrics) = (format!("method=\"{path}\""), get(&http, "/metrics").body);
        let mut counts = metrics.lines().filter(|line| line.contains(&label));
        assert!(counts.any(|line| line.ends_with(" 3")), "{path}: {metrics}");
    }
    let kept = "list_names get_name put_name delete_name get_cluster get_events get_livez get_readyz get_metrics get_openapi";
    assert!(kept.split(' ').all(|id| ids.contains(id)), "{ids:?}");
}

#[test]
fn the_description_forbids_no_uri() {
    let (_server, http) = server(&[]);
    let description = get(&http, "/openapi.json").json();
    let schemas = description["components"]["schemas"].as_object().unwrap();
    let uris = schemas
        .values()
        .filter_map(|it| it.pointer("/properties/uri"));
    let patterns: Vec<_> = uris.map(|uri| uri.get("pattern")).collect();
    assert!(
        patterns.len() >= 2 && patterns.iter().all(Option::is_none),
        "{patterns:?}"
    );
}

#[test]
fn the_description_covers_the_cluster() {
    let (_server, http) = server(&[]);
    let description = get(&http, "/openapi.json").json();
    let schemas = &description["components"]["schemas"];
    let cluster = get(&http, "/api/v1/cluster").json();
    let keys = |value: &Value| -> BTreeSet<String> {
        value.as_object().unwrap().keys().cloned().collect()
    };
    for (value, schema) in [
        (&cluster, "Cluster"),
        (&cluster["health"], "Health"),
        (&cluster["members"][0], "Member"),
    ] {
        assert_eq!(
            keys(value),
            keys(&schemas[schema]["properties"]),
            "{schema}"
        );
    }
    assert_eq!(cluster["health"]["healthy"], true);
}

#[test]
#[ignore = "slow"]
fn a_node_with_stale_reads_is_ready_without_a_majority() {
    let addresses = reserved_addrs(2);
    let options = |id: u64| -> Vec<&'static str> {
        // Lives as long as the test.
        let address = |index: usize| -> &'static str { addresses[index].clone().leak() };
        match id {
            1 => vec!["--http", address(0)],
            2 => vec!["--http", address(1), "--reads", "stale"],
            _ => Vec::new(),
        }
    };
    let mut cluster = Cluster::found_with(3, options);
    let [strict, stale] = [&addresses[0], &addresses[1]];
    until("both are ready", || {
        get(strict, "/readyz").status == 200 && get(stale, "/readyz").status == 200
    });
    assert_eq!(put(strict, "name", &json!({"uri": URI})).status, 201);
    until("the other node has it", || {
        get(stale, "/api/v1/names/name").status == 200
    });
    cluster.take(3).kill();
    cluster.take(1).kill();
    until("the majority is missed", || {
        let ready = get(stale, "/readyz");
        ready.status == 200 && ready.body.contains("no majority")
    });
    assert_eq!(get(stale, "/api/v1/names/name").status, 200);
    let write = put(stale, "name", &json!({"uri": URI}));
    assert!([503, 504].contains(&write.status), "{write:?}");
}

#[test]
#[ignore = "slow"]
fn a_node_without_a_majority_is_not_ready() {
    let address = reserved_addr();
    let http: &'static str = address.leak();
    let mut cluster = Cluster::found_with(3, |id| match id {
        1 => vec!["--http", http],
        _ => Vec::new(),
    });
    until("it is ready", || get(http, "/readyz").status == 200);
    cluster.take(2).kill();
    cluster.take(3).kill();
    until("it is not", || get(http, "/readyz").status == 503);
    assert_eq!(get(http, "/livez").status, 200);
    let names = get(http, "/api/v1/names");
    assert_eq!(names.status, 503, "{names:?}");
    assert!(names.header("retry-after").is_some());
}

#[test]
#[ignore = "slow"]
fn clients_that_take_their_time_delay_nobody() {
    let (server, http) = server(&[]);
    let mut stalled = Vec::new();
    until(
        "an answer comes while all slow clients are still connected",
        || {
            stalled.clear();
            stalled.extend((0..102).map(|_| connect(&http)));
            stalled[0]
                .write_all(b"GET /livez HTTP/1.0\r\nHost")
                .unwrap();
            let body = Request::new(&http, "PUT", "/api/v1/names/slow")
                .header("Content-Type", "application/json")
                .header("Content-Length", "100");
            stalled[1].write_all(body.text().as_bytes()).unwrap();
            assert_eq!(get(&http, "/api/v1/names").status, 200);
            stalled.iter().all(|stream| {
                stream.set_nonblocking(true).unwrap();
                let peeked = stream.peek(&mut [0]);
                stream.set_nonblocking(false).unwrap();
                peeked.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
            })
        },
    );
    Client::connect(server.port()).unwrap().count().unwrap();

    assert_eq!(reply(&mut stalled[1]).status, 408);
    // Closed without an answer: nobody knows what it would have asked.
    assert_eq!(stalled[0].read(&mut [0; 64]).unwrap_or(0), 0);
}

#[test]
#[ignore = "slow"]
fn answers_that_nobody_reads_stop_nobody() {
    let (_server, http) = server(&[]);
    let large = json!({"uri": URI, "metadata": ["x".repeat(900_000)]});
    for number in 0..6 {
        assert_eq!(put(&http, &format!("large.{number}"), &large).status, 201);
    }
    let names = Request::new(&http, "GET", "/api/v1/names");
    let open = |_| {
        let mut unread = connect(&http);
        unread.write_all(names.text().as_bytes()).unwrap();
        let mut status = [0; 12];
        unread.read_exact(&mut status).unwrap();
        (unread, status.ends_with(b"200"))
    };
    let unread: Vec<_> = (0..18).map(open).collect();
    assert!(unread[0].1, "the first one gets its answer");
    // On a busy machine, the first connections time out before the last one is opened.
    let is_limited = unread.iter().any(|(_, is_answered)| !is_answered);
    assert!(is_limited, "the memory for large answers is limited");

    assert_eq!(get(&http, "/api/v1/names?prefix=s").status, 200);
    assert_eq!(put(&http, "small", &json!({"uri": URI})).status, 201);
    assert_eq!(get(&http, "/api/v1/names/small").status, 200);
}

#[test]
fn hard_expressions_delay_no_other_list() {
    let (_server, http) = server(&[]);
    for number in 0..3 {
        let long = "a".repeat(20_000) + &number.to_string();
        assert_eq!(put(&http, &long, &json!({"uri": URI})).status, 201);
    }
    // It takes all steps that an expression may take.
    let target = format!("/api/v1/names?regex={}", encoded("(?:a|a)*(?=.*a$)b"));
    let hard = Request::new(&http, "GET", &target);
    let ask = |_| {
        let mut asked = connect(&http);
        asked.write_all(hard.text().as_bytes()).unwrap();
        asked
    };
    let asked: Vec<_> = (0..8).map(ask).collect();
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(get(&http, "/api/v1/names?prefix=b").status, 200);
    drop(asked);
}

#[test]
fn streams_are_limited_and_end_with_the_node() {
    let (server, http) = server(&[]);
    let stream = Request::new(&http, "GET", "/api/v1/events");
    let mut streams: Vec<_> = (0..64).map(|_| Events::open(&stream).0).collect();
    let refused = stream.send();
    assert_eq!(refused.status, 429, "{refused:?}");
    assert!(refused.header("retry-after").is_some());
    assert_eq!(
        Request::new(&http, "HEAD", "/api/v1/events").send().status,
        200
    );
    assert_eq!(put(&http, "news", &json!({"uri": URI})).status, 201);
    for events in &mut streams {
        assert_eq!(events.next().data["name"], "news");
    }
    streams.pop();
    let mut last = None;
    until("a place is free", || {
        let asked = last.insert(connect(&http));
        let chunked = stream.text().replace("HTTP/1.0", "HTTP/1.1");
        asked.write_all(chunked.as_bytes()).unwrap();
        let mut start = [0; 12];
        asked.read_exact(&mut start).unwrap();
        start.ends_with(b"200")
    });
    let (status, _, log) = server.stop();
    assert!(status.success(), "{log}");
    // A stream that had delayed the stop would have been cut off before its last chunk.
    let rest = std::io::read_to_string(last.unwrap()).unwrap();
    assert!(rest.ends_with("\r\n0\r\n\r\n"), "{rest:?}");
}

/// Connects with TLS, as a client that trusts `authority` and may have a certificate.
fn secure(
    address: &str,
    authority: &str,
    own: Option<&Files>,
) -> StreamOwned<ClientConnection, std::net::TcpStream> {
    let roots = Roots::read(Path::new(authority)).unwrap();
    let own = own.map(|own| {
        Identity::read(Path::new(&own.certificate), Some(Path::new(&own.key)), None).unwrap()
    });
    let config = client_config(own.as_ref(), &roots).unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    let connection = ClientConnection::new(Arc::clone(&config), name).unwrap();
    StreamOwned::new(connection, connect(address))
}

#[test]
fn with_a_certificate_the_port_speaks_tls_only_unless_tls_is_optional() {
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    let files = lab.issue("server", Duration::from_secs(365 * 24 * 3600));
    let certificate = ["--tls-cert", &files.certificate, "--tls-key", &files.key];
    let (_server, http) = server(&[&certificate[..], &["--tls", "optional"]].concat());
    let names = Request::new(&http, "GET", "/api/v1/names");
    let answer = names.exchange(&mut secure(&http, &lab.file, None));
    assert_eq!(answer.status, 200);
    assert_eq!(answer.json()["registered"], 0);
    assert_eq!(names.send().json()["registered"], 0);
    let (_server, http) = server(&certificate);
    let plain = Request::new(&http, "GET", "/api/v1/names").send();
    assert_eq!(plain.status, 400, "{plain:?}");
    assert!(plain.body.contains("use https"), "{plain:?}");
}

#[test]
#[ignore = "slow"]
fn a_port_in_use_and_a_missing_host_are_named() {
    let held = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = held.local_addr().unwrap().to_string();
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("ns.sock");
    let twice = hearth_test_support::reserved_port().to_string();
    for (options, expected) in [
        (["-p", "0", "--http", &taken], "--http"),
        (["-p", &twice, "--http", &twice], "--http"),
        (
            ["-u", socket.to_str().unwrap(), "--http", "9093"],
            "--http HOST:9093",
        ),
    ] {
        let output = hearthd(&options).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success());
        assert!(errors.contains(expected), "{errors}");
    }
}
