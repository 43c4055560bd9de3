//! Requests that a proxy has forwarded. The test is that proxy, at 127.0.0.1.

use serde_json::{Value, json};

use super::client::{Reply, Request};
use super::{URI, private, server};
use crate::support::cluster::until;
use crate::support::hearthd;

const RULES: &str = "
[[rule]]
who = ['loopback', '127.0.0.0/8', 'key']
may = ['read', 'write']

[[rule]]
who = ['10.1.7.0/24', 'fd00::/8']
may = 'write:telescope.'

[[rule]]
who = 'anyone'
may = ['read', 'write:own']
may_not = 'write:telescope.'
";

fn put(http: &str, name: &str, headers: &[(&str, &str)]) -> Reply {
    let request = Request::new(http, "PUT", &format!("/api/v1/names/{name}"));
    let request = headers.iter().fold(request, |request, (name, value)| {
        request.header(name, value)
    });
    request.json(&json!({"uri": URI})).send()
}

#[test]
fn a_forwarded_request_has_no_right_by_its_address() {
    let folder = tempfile::tempdir().unwrap();
    let rules = private(folder.path(), "rules", RULES);
    let token = private(folder.path(), "token", "0123456789abcdef\n");
    for trusted in [&[][..], &["--http-trusted-proxy", "10.9.9.9"]] {
        let (_server, http) =
            server(&[&["--access", &rules, "--http-token-file", &token], trusted].concat());
        for header in [
            ("X-Forwarded-For", "10.1.7.1"),
            ("X-Forwarded-For", "127.0.0.1"),
            ("X-Forwarded-For", ""),
            ("FORWARDED", "for=10.1.7.1"),
            ("X-Real-IP", "10.1.7.1"),
            ("X-Forwarded-Proto", "https"),
            ("X-Forwarded-Host", "names.example"),
            ("Via", "1.1 proxy"),
        ] {
            // The second name is free, and nobody could own it.
            for name in ["telescope.dome", "lamp"] {
                let denied = put(&http, name, &[header]);
                assert_eq!(denied.status, 403, "{header:?} {name}: {denied:?}");
                assert!(denied.body.contains("--http-trusted-proxy"), "{denied:?}");
            }
            let read = Request::new(&http, "GET", "/api/v1/names").header(header.0, header.1);
            assert_eq!(read.send().json()["registered"], 0, "anyone may read");
        }
        let with_token = [
            ("Via", "1.1 proxy"),
            ("Authorization", "Bearer 0123456789abcdef"),
        ];
        assert_eq!(put(&http, "telescope.dome", &with_token).status, 201);
        assert_eq!(put(&http, "telescope.dome", &[]).status, 200);
    }
}

#[test]
fn a_header_frees_nobody_from_a_rule_against_its_address() {
    let folder = tempfile::tempdir().unwrap();
    let rules = "[[rule]]\nwho = 'loopback'\nmay_not = 'write:telescope.'\n[[rule]]\nwho = 'anyone'\nmay = 'write'\n";
    let (_server, http) = server(&["--access", &private(folder.path(), "rules", rules)]);
    assert_eq!(
        put(&http, "telescope.dome", &[("Via", "1.1 x")]).status,
        403
    );
    assert_eq!(put(&http, "lamp", &[("Via", "1.1 x")]).status, 201);
}

#[test]
fn an_unknown_proxy_frees_nobody_from_a_rule_against_an_address() {
    let folder = tempfile::tempdir().unwrap();
    let rules = "[[rule]]\nwho = '10.1.7.0/24'\nmay_not = 'write:telescope.'\n[[rule]]\nwho = 'anyone'\nmay = 'write'\n";
    let (_server, http) = server(&["--access", &private(folder.path(), "rules", rules)]);
    let forwarded = [("X-Forwarded-For", "10.1.7.1")];
    let denied = put(&http, "telescope.dome", &forwarded);
    assert_eq!(denied.status, 403);
    assert!(denied.body.contains("--http-trusted-proxy"), "{denied:?}");
    assert_eq!(put(&http, "lamp", &forwarded).status, 201);
    assert_eq!(put(&http, "telescope.dome", &[]).status, 201);
}

#[test]
fn a_trusted_proxy_names_the_client_and_the_client_cannot() {
    let folder = tempfile::tempdir().unwrap();
    let rules = private(folder.path(), "rules", RULES);
    let audit = folder.path().join("audit");
    let proxies = ["--http-trusted-proxy", "127.0.0.1, 10.9.0.0/16"];
    let (_server, http) = server(
        &[
            &proxies[..],
            &["--access", &rules, "--audit-log", audit.to_str().unwrap()],
        ]
        .concat(),
    );
    let (list, standard, one) = ("X-Forwarded-For", "Forwarded", "X-Real-IP");
    let cases: &[(&[(&str, &str)], u16)] = &[
        (&[(list, "10.1.7.1")], 201),
        (&[(list, "nonsense, 10.1.8.1, 10.1.7.1:4711")], 200),
        (&[(list, "::ffff:10.1.7.1")], 200),
        (&[(list, "10.1.7.1, 10.9.0.1"), (one, "10.9.0.1")], 200),
        (
            &[(standard, "for=10.1.8.1, proto=http;For=\"[fd00::1]:4711\"")],
            200,
        ),
        (&[(one, "10.1.7.1")], 200),
        (&[(list, "127.0.0.1")], 200),
        // What a client at 10.1.8.1 can make of the headers.
        (&[(list, "10.1.8.1")], 403),
        (&[(list, "10.1.7.1, 10.1.8.1")], 403),
        (&[(list, "10.1.7.1"), (list, "10.1.8.1")], 403),
        (&[(list, "\"10.1.7.1, 10.1.8.1")], 403),
        (&[(list, "10.1.7.1, 10.9.0.1, 10.1.8.1")], 403),
        (&[(list, "10.1.8.1"), (one, "127.0.0.1")], 403),
        (&[(standard, "for=10.1.7.1;x=\", for=10.1.8.1")], 403),
        (&[(standard, "for=10.1.8.1;host=\"a,for=10.1.7.1\"")], 403),
        (
            &[(standard, "for=10.1.8.1;host=\"a,for=10.1.7.1;x=\\\"\"")],
            403,
        ),
        (&[(list, "10.1.8.1"), (standard, "for=10.1.7.1")], 400),
        (&[(one, "10.1.8.1"), (list, "10.1.7.1")], 400),
        (&[(one, "10.1.8.1"), (list, "unknown")], 400),
        // The proxy does not tell.
        (&[(list, "10.1.7.1, unknown")], 403),
        (&[(standard, "for=_hidden")], 403),
        (&[("Via", "1.1 proxy")], 403),
        // Localhost of another machine.
        (&[(list, "127.0.0.1, 10.9.0.1")], 403),
    ];
    for (headers, status) in cases {
        let answer = put(&http, "telescope.dome", headers);
        assert_eq!(answer.status, *status, "{headers:?}: {answer:?}");
    }
    for (client, status) in [("10.1.8.1", 201), ("10.1.8.2", 403), ("10.1.8.1", 200)] {
        assert_eq!(
            put(&http, "lamp", &[(list, client)]).status,
            status,
            "the owner"
        );
    }
    let text = || std::fs::read_to_string(&audit).unwrap();
    until("it is noted", || {
        text().matches("\"lamp\"").count() == 3 && text().ends_with('\n')
    });
    let last: Value = serde_json::from_str(text().lines().last().unwrap()).unwrap();
    assert!(
        last["peer"].as_str().unwrap().starts_with("10.1.8.1:"),
        "{last}"
    );
}

#[test]
fn each_client_of_a_trusted_proxy_has_its_own_limit() {
    let (_server, http) = server(&["--http-trusted-proxy", "127.0.0.1", "--limit-calls", "1"]);
    let ask = |client| {
        Request::new(&http, "GET", "/api/v1/names")
            .header("X-Forwarded-For", client)
            .send()
            .status
    };
    until("one is limited", || ask("10.1.8.1") == 429);
    assert_eq!(ask("10.1.8.2"), 200);
}

#[test]
fn a_proxy_is_an_address_or_a_network_and_not_everybody() {
    for (options, expected) in [
        (
            &["--http", "0", "--http-trusted-proxy", "proxy.example"][..],
            "'proxy.example'",
        ),
        (
            &["--http", "0", "--http-trusted-proxy", "10.0.0.1/33"],
            "'10.0.0.1/33'",
        ),
        (
            &["--http", "0", "--http-trusted-proxy", "0.0.0.0/0"],
            "every client",
        ),
    ] {
        let output = hearthd(options).arg("--check-config").output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && errors.contains(expected),
            "{errors}"
        );
    }
}
