//! Conditional requests, and the answer to a PUT while other clients change the same name.

use std::collections::BTreeSet;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::scope;

use hearth_test_support::reserved_addrs;
use serde_json::json;

use super::client::{Reply, Request, get, put};
use super::{URI, server, server_at};
use crate::support::client::Client;
use crate::support::cluster::{Cluster, until};

type Header<'a> = (&'a str, &'a str);

const MATCH: &str = "If-Match";
const NONE_MATCH: &str = "If-None-Match";

/// Returns a request for a name. A PUT registers `uri`.
fn request(http: &str, method: &str, name: &str, uri: &str, headers: &[Header<'_>]) -> Request {
    let mut request = Request::new(http, method, &format!("/api/v1/names/{name}"));
    for (name, value) in headers {
        request = request.header(name, value);
    }
    match method {
        "PUT" => request.json(&json!({"uri": uri})),
        _ => request,
    }
}

fn send(http: &str, method: &str, name: &str, headers: &[Header<'_>]) -> Reply {
    request(http, method, name, URI, headers).send()
}

fn tag(reply: &Reply) -> String {
    reply
        .header("etag")
        .unwrap_or_else(|| panic!("no ETag: {reply:?}"))
        .to_owned()
}

/// Starts three voters and a learner, and returns their addresses for HTTP.
fn cluster() -> (Cluster, Vec<&'static str>) {
    let http: Vec<&str> = reserved_addrs(4)
        .into_iter()
        .map(|addr| &*addr.leak())
        .collect();
    let mut cluster = Cluster::found_with(3, |id| vec!["--http", http[id as usize - 1]]);
    cluster.join(4, &["--http", http[3]]);
    until("names keep their creation", || {
        send(http[0], "PUT", "first", &[]).status == 200
    });
    (cluster, http)
}

/// Sends PUTs to `http` while one client replaces the name at `rival`, and another one removes it there.
fn check_own_answers(http: &str, rival: &str) {
    let is_over = AtomicBool::new(false);
    let answers: Vec<Reply> = scope(|scope| {
        for method in ["PUT", "DELETE"] {
            let (request, is_over) = (request(rival, method, "a", URI, &[]), &is_over);
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    request.send();
                }
            });
        }
        let own = scope.spawn(|| {
            let own = |number| json!({"uri": format!("PYRO:o{number}@h:1"), "metadata": ["own"]});
            (0..150)
                .map(|number| put(http, "a", &own(number)))
                .collect()
        });
        let answers = own.join();
        is_over.store(true, Ordering::Relaxed);
        answers.unwrap()
    });
    for (number, answer) in answers.iter().enumerate() {
        let record = answer.json();
        assert_eq!(record["uri"], format!("PYRO:o{number}@h:1"), "{answer:?}");
        assert_eq!(record["metadata"], json!(["own"]));
        let is_new = record["created"] == record["revision"];
        assert_eq!(answer.status, if is_new { 201 } else { 200 });
    }
    let revisions = answers
        .iter()
        .map(|answer| answer.json()["revision"].to_string());
    assert_eq!(BTreeSet::from_iter(revisions).len(), answers.len());
}

#[test]
fn a_put_answers_with_its_own_entry_whatever_others_do() {
    let (_server, http) = server(&[]);
    check_own_answers(&http, &http);
}

#[test]
#[ignore = "slow"]
fn a_put_at_a_learner_answers_with_its_own_entry() {
    let (_cluster, http) = cluster();
    check_own_answers(http[3], http[0]);
}

#[test]
fn conditions_are_evaluated_as_the_rfc_says() {
    let (_server, http) = server(&[]);
    // `T` stands for the tag of the name, `O` for an earlier one. The statuses are those of GET, PUT and DELETE of a name
    // that is registered, and that of a PUT of one that is not.
    let table: [(&[Header<'_>], [u16; 4]); 23] = [
        (&[(MATCH, "*")], [200, 200, 204, 412]),
        (&[(MATCH, "T")], [200, 200, 204, 412]),
        (&[(MATCH, "O")], [412; 4]),
        (&[(MATCH, "W/T")], [412; 4]),
        (&[(MATCH, "")], [412; 4]),
        (&[(MATCH, "\"*\"")], [412; 4]),
        (&[(MATCH, "\"a,b\" ,, O,\tT,")], [200, 200, 204, 412]),
        (&[(MATCH, "O"), (MATCH, "T")], [200, 200, 204, 412]),
        (&[(MATCH, "T O")], [412; 4]),
        (&[(MATCH, "*, T")], [412; 4]),
        (&[(MATCH, "7.0")], [412; 4]),
        (&[(NONE_MATCH, "*")], [304, 412, 412, 201]),
        (&[(NONE_MATCH, "T")], [304, 412, 412, 201]),
        (&[(NONE_MATCH, "O, W/T")], [304, 412, 412, 201]),
        (&[(NONE_MATCH, "O")], [200, 200, 204, 201]),
        (&[(NONE_MATCH, "\"\u{fc}\"")], [200, 200, 204, 201]),
        (&[(NONE_MATCH, "\"open")], [400; 4]),
        (&[(NONE_MATCH, "\"a b\"")], [400; 4]),
        (&[(MATCH, "O"), (NONE_MATCH, "T")], [412; 4]),
        (&[(MATCH, "T"), (NONE_MATCH, "T")], [304, 412, 412, 412]),
        (&[(MATCH, "T"), (NONE_MATCH, "O")], [200, 200, 204, 412]),
        (&[(MATCH, "*"), (NONE_MATCH, "*")], [304, 412, 412, 412]),
        (
            &[("If-Unmodified-Since", "Thu, 01 Jan 1970 00:00:00 GMT")],
            [200, 200, 204, 201],
        ),
    ];
    for (headers, [on_get, on_put, on_delete, on_new]) in table {
        for (method, name, status) in [
            ("GET", "a", on_get),
            ("HEAD", "a", on_get),
            ("PUT", "a", on_put),
            ("DELETE", "a", on_delete),
            ("PUT", "new", on_new),
        ] {
            let [old, now] = [(); 2].map(|()| tag(&send(&http, "PUT", "a", &[])));
            let filled = |value: &str| match value.contains("GMT") {
                true => value.to_owned(),
                false => value.replace('T', &now).replace('O', &old),
            };
            let values: Vec<String> = headers.iter().map(|(_, value)| filled(value)).collect();
            let names = headers.iter().map(|(name, _)| *name);
            let filled: Vec<_> = names.zip(values.iter().map(String::as_str)).collect();
            let look = || get(&http, &format!("/api/v1/names/{name}"));
            let before = look();
            let reply = send(&http, method, name, &filled);
            assert_eq!(
                reply.status, status,
                "{method} {name} {headers:?}: {reply:?}"
            );
            let has_changed = status < 300 && ["PUT", "DELETE"].contains(&method);
            assert_eq!(
                look().header("etag") != before.header("etag"),
                has_changed,
                "{method} {headers:?}"
            );
            if status == 304 {
                assert_eq!((tag(&reply), &*reply.body), (now, ""));
                let len = reply.header("content-length");
                assert!(
                    len.is_none() || len == before.header("content-length"),
                    "{reply:?}"
                );
            }
            send(&http, "DELETE", "new", &[]);
        }
    }
}

#[test]
fn an_error_takes_precedence_over_a_condition() {
    let (_server, http) = server(&[]);
    let own = tag(&send(&http, "PUT", "a", &[]));
    for condition in [(MATCH, "*"), (MATCH, &*own), (NONE_MATCH, "*")] {
        for (method, name, uri, status) in [
            ("GET", "unknown", URI, 404),
            ("DELETE", "unknown", URI, 404),
            ("DELETE", "Pyro.NameServer", URI, 404),
            ("PUT", "Pyro.NameServer", URI, 409),
            ("PUT", "a?if_absent=true", URI, 409),
            ("PUT", "a", "no URI", 400),
        ] {
            let reply = request(&http, method, name, uri, &[condition]).send();
            assert_eq!(reply.status, status, "{method} {name} {condition:?}");
        }
    }
    assert_eq!(
        send(&http, "PUT", "b?if_absent=true", &[(MATCH, "*")]).status,
        412
    );
    assert_eq!(
        send(&http, "PUT", "b?if_absent=true", &[(NONE_MATCH, &own)]).status,
        201
    );
}

#[test]
fn a_resource_without_an_entity_tag_matches_only_the_star() {
    let (_server, http) = server(&[]);
    for path in [
        "/",
        "/api/v1/names",
        "/api/v1/cluster",
        "/api/v1/events",
        "/metrics",
        "/readyz",
    ] {
        for (name, value, status) in [
            (MATCH, "*", 200),
            (MATCH, "\"a\"", 412),
            (NONE_MATCH, "*", 304),
            (NONE_MATCH, "\"a\"", 200),
        ] {
            // A stream of events has no end.
            let method = if status == 200 { "HEAD" } else { "GET" };
            let reply = Request::new(&http, method, path).header(name, value).send();
            assert_eq!(reply.status, status, "{path} {name}: {value}");
        }
    }
}

#[test]
fn of_many_changes_with_one_entity_tag_one_wins_on_any_node() {
    let (cluster, http) = cluster();
    let mut last = tag(&send(http[0], "PUT", "a", &[]));
    for (method, success, failure) in [("PUT", 200, 412), ("PUT", 200, 412), ("DELETE", 204, 404)] {
        for http in &http {
            assert_eq!(tag(&get(http, "/api/v1/names/a")), last);
        }
        let start = Barrier::new(12);
        let mut replies: Vec<Reply> = scope(|scope| {
            let change = |number: usize| {
                let uri = format!("PYRO:o{number}@h:1");
                let request = request(http[number % 4], method, "a", &uri, &[(MATCH, &last)]);
                let start = &start;
                scope.spawn(move || {
                    start.wait();
                    request.send()
                })
            };
            let changes: Vec<_> = (0..12).map(change).collect();
            changes
                .into_iter()
                .map(|change| change.join().unwrap())
                .collect()
        });
        replies.sort_by_key(|reply| reply.status);
        assert_eq!(replies[0].status, success, "{replies:?}");
        assert!(
            replies[1..].iter().all(|reply| reply.status == failure),
            "{replies:?}"
        );
        if method == "PUT" {
            assert_eq!(
                replies[0].json()["uri"],
                cluster.client(2).lookup("a").unwrap()
            );
            last = tag(&replies[0]);
        }
    }
}

#[test]
fn an_entity_tag_holds_as_long_as_its_registry() {
    let folder = tempfile::tempdir().unwrap();
    for kind in ["rocksdb", "sql", "dbm"] {
        let storage = format!("{kind}:{}", folder.path().join(kind).display());
        let (first, http) = server(&["-s", &storage]);
        let created = tag(&send(&http, "PUT", "a", &[(NONE_MATCH, "*")]));
        let mut old = tag(&send(&http, "PUT", "a", &[(MATCH, &created)]));
        first.stop();
        // Each start gives the names in a file the same place in the log.
        for _ in 0..2 {
            let server = server_at(&http, &["-s", &storage]);
            let now = tag(&get(&http, "/api/v1/names/a"));
            assert_eq!(now == old, kind == "rocksdb", "{kind}");
            if now != old {
                assert_eq!(send(&http, "DELETE", "a", &[(MATCH, &old)]).status, 412);
            }
            old = now;
            server.stop();
        }
        let server = server_at(&http, &["-s", &storage]);
        let now = tag(&get(&http, "/api/v1/names/a"));
        let (run, revision) = now.split_once('-').unwrap();
        for other in [
            format!("\"0000000000000000-{revision}"),
            format!("{run}-0{revision}"),
        ] {
            assert_eq!(send(&http, "PUT", "a", &[(MATCH, &other)]).status, 412);
        }
        assert_eq!(
            send(&http, "DELETE", "a", &[(MATCH, &now)]).status,
            204,
            "{kind}"
        );
        assert!(Client::connect(server.port()).unwrap().lookup("a").is_err());
    }
}

#[test]
fn a_condition_gives_no_right_to_the_name_of_another() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let token = "0123456789abcdef0123456789abcdef";
    let rules = "[[rule]]\nwho = \"key\"\nmay = [\"read\", \"write\"]\n\n\
                 [[rule]]\nwho = \"loopback\"\nmay = [\"read\", \"write:own\"]\n";
    for (name, text) in [("rules", rules), ("token", token)] {
        std::fs::write(path(name), text).unwrap();
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(path(name), private).unwrap();
    }
    let (_server, http) = server(&[
        "--access",
        &path("rules"),
        "--http-token-file",
        &path("token"),
    ]);
    let bearer = format!("Bearer {token}");
    let theirs = tag(&send(&http, "PUT", "theirs", &[("Authorization", &bearer)]));
    let mut own = tag(&send(&http, "PUT", "own", &[(NONE_MATCH, "*")]));
    // Once before the first conditional change, and once after it.
    for _ in 0..2 {
        for method in ["PUT", "DELETE"] {
            for tag in [&theirs, &own] {
                assert_eq!(send(&http, method, "theirs", &[(MATCH, tag)]).status, 403);
            }
            assert_eq!(send(&http, method, "own", &[(MATCH, &theirs)]).status, 412);
        }
        own = tag(&send(&http, "PUT", "own", &[(MATCH, &own)]));
    }
    assert_eq!(send(&http, "DELETE", "own", &[(MATCH, &own)]).status, 204);
}
