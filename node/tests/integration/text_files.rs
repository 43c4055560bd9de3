//! Keys, tokens, rules, settings and HTTP bodies as people save them.

#![allow(clippy::unwrap_used)]

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use crate::support::client::Client;
use crate::support::cluster::item;
use crate::support::{PATIENCE, Server, hearthd};
use hearth_admin::proof;
use hearth_test_support::reserved_addr;

pub(crate) const KEY: &str = "0123456789abcdef0123456789abcdef";
const COMMENT: &str = "# the key of the lab";

/// The ways to save a text.
pub(crate) const FORMS: [fn(&str) -> Vec<u8>; 4] = [
    |text| text.into(),
    |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
    |text| {
        utf16(
            &format!("\u{feff}{}", text.replace('\n', "\r\n")),
            u16::to_le_bytes,
        )
    },
    |text| utf16(&format!("\u{feff}{text}"), u16::to_be_bytes),
];

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

/// Writes a file that only its owner may read.
pub(crate) fn write(file: &Path, content: impl AsRef<[u8]>) {
    std::fs::write(file, content).unwrap();
    std::fs::set_permissions(file, PermissionsExt::from_mode(0o600)).unwrap();
}

/// The only voter of a cluster, with HTTP.
pub(crate) struct Node {
    pub(crate) server: Server,
    http: String,
    peer: String,
}

impl Node {
    /// Starts it with the files `key`, `token` and `rules` of a folder, as far as they are there.
    pub(crate) fn start(dir: &Path) -> Self {
        let (http, peer) = (reserved_addr(), reserved_addr());
        let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--http", &http]);
        command.args(["-s", &format!("rocksdb:{}/data", dir.display())]);
        command.args(["--node-id", "1", "--initial-cluster", &format!("1={peer}")]);
        for (option, name) in [
            ("--cluster-key-file", "key"),
            ("--http-token-file", "token"),
            ("--access", "rules"),
        ] {
            if dir.join(name).exists() {
                command.arg(option).arg(dir.join(name));
            }
        }
        let server = Server::run(command);
        Self { server, http, peer }
    }

    /// Returns true if a proof of `key` authorizes an administrator.
    pub(crate) fn takes_key(&self, key: &[u8]) -> bool {
        self.administrator(key).is_some()
    }

    /// Returns a client that has proved `key`.
    pub(crate) fn administrator(&self, key: &[u8]) -> Option<Client> {
        let mut client = Client::connect(self.server.port()).unwrap();
        let mut ask = |method, args| client.call_object("Hearth.Cluster", method, args, vec![]);
        let status = ask("status", vec![]).unwrap();
        let nonce = ask("challenge", vec![]).unwrap();
        let cluster = item(&status, "cluster_id").as_str().unwrap();
        let proof = proof::proof(key, cluster, nonce.as_str().unwrap());
        ask("authorize", vec![proof.into()]).ok().map(|_| client)
    }

    pub(crate) fn takes_token(&self, token: &str) -> bool {
        let status = self.send("GET /api/v1/names", Some(token), b"").0;
        assert!([200, 401].contains(&status), "{status}");
        status == 200
    }

    /// Returns the status and the rest of the answer.
    pub(crate) fn put(&self, token: Option<&str>, name: &str, body: &[u8]) -> (u16, String) {
        let (status, rest) = self.send(&format!("PUT /api/v1/names/{name}"), token, body);
        (status, std::io::read_to_string(rest).unwrap())
    }

    /// Opens a stream of events.
    pub(crate) fn events(&self, token: &str) -> BufReader<TcpStream> {
        let (status, rest) = self.send("GET /api/v1/events", Some(token), b"");
        assert_eq!(status, 200);
        rest
    }

    /// Returns the status, and the connection at the start of the body.
    fn send(&self, request: &str, token: Option<&str>, body: &[u8]) -> (u16, BufReader<TcpStream>) {
        let mut stream = TcpStream::connect(&self.http).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let token = token.map(|token| format!("Authorization: Bearer {token}\r\n"));
        let head = format!(
            "{request} HTTP/1.0\r\nHost: localhost\r\n{}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            token.unwrap_or_default(),
            body.len()
        );
        stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            assert!(stream.read_line(&mut head).unwrap() > 0, "{head}");
        }
        (head.split(' ').nth(1).unwrap().parse().unwrap(), stream)
    }
}

fn check(options: &[&str], file: &Path) -> Output {
    let mut command = hearthd(&["--check-config"]);
    command.args(options).arg(file).output().unwrap()
}

fn refusal(output: Output) -> String {
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

const WITH_KEY: &[&str] = &["--learner", "--join", "127.0.0.1:1", "--cluster-key-file"];
const WITH_TOKEN: &[&str] = &["--http", "0", "--http-token-file"];

#[test]
#[ignore = "slow"]
fn every_form_gives_the_same_key_token_and_rules_and_a_comment_gives_nothing() {
    for form in FORMS {
        let dir = tempfile::tempdir().unwrap();
        for name in ["key", "token"] {
            write(
                &dir.path().join(name),
                form(&format!("{COMMENT}\n{KEY}\n\n# two\n")),
            );
        }
        let rules = "# Büro\n[[rule]]\nwho = 'anyone'\nmay = 'read'\n[[rule]]\nwho = 'key'\nmay = 'write:ä'\n";
        write(&dir.path().join("rules"), form(rules));
        let node = Node::start(dir.path());
        assert!(node.takes_key(KEY.as_bytes()) && node.takes_token(KEY));
        for comment in [COMMENT, "# two", &format!("\u{feff}{COMMENT}")] {
            assert!(!node.takes_key(comment.as_bytes()), "{comment}");
            assert!(!node.takes_token(comment), "{comment}");
        }
        let put = |name| node.put(Some(KEY), name, br#"{"uri":"PYRO:o@h:1"}"#).0;
        assert_eq!((put("%C3%A4"), put("a")), (201, 403));
    }
}

#[test]
fn a_node_joins_whatever_form_its_key_has() {
    let dir = tempfile::tempdir().unwrap();
    write(&dir.path().join("key"), KEY);
    let node = Node::start(dir.path());
    let theirs = dir.path().join("theirs");
    for form in &FORMS[..3] {
        write(&theirs, form(&format!("{COMMENT}\n{KEY}\n")));
        let mut learner = hearthd(&["-n", "127.0.0.1", "-p", "0", "--learner"]);
        learner.args(["--join", &node.peer, "--peer-addr", &reserved_addr()]);
        learner.arg("--cluster-key-file").arg(&theirs);
        assert!(Server::run(learner).stop().0.success());
    }
}

#[test]
fn what_a_release_read_as_the_key_stays_valid() {
    let binary = b"#\0\xff\xfe\n# \x80\x01\x9f\xe2\x10\xc4\xd8\x93\x02\xee\x8a".to_vec();
    let latin = [b"# Schl\xfcssel\n", KEY.as_bytes()].concat();
    for content in [binary, latin, FORMS[1](KEY), FORMS[2](KEY)] {
        let dir = tempfile::tempdir().unwrap();
        write(&dir.path().join("key"), &content);
        assert!(Node::start(dir.path()).takes_key(&content), "{content:x?}");
    }
}

#[test]
fn a_file_that_cannot_be_used_is_named_with_its_option() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    let name = file.display();
    for options in [WITH_KEY, WITH_TOKEN] {
        let option = options.last().unwrap();
        write(&file, FORMS[2](COMMENT));
        let text = refusal(check(options, &file));
        assert!(
            text.contains(&format!("{option}: {name} has only comments")),
            "{text}"
        );
        for (content, warning) in [
            (
                &b"# Schl\xfcssel\n0123456789abcdef\n"[..],
                "line 1 is not UTF-8",
            ),
            (b"0123456789abcdef # the lab\n", "a line of its own"),
            (b"short\n", "could be guessed"),
        ] {
            write(&file, content);
            let report = String::from_utf8(check(options, &file).stdout).unwrap();
            assert!(report.contains(warning), "{report}");
        }
    }
    write(&file, b"# a\n# B\xfcro\n");
    for option in ["--config", "--access"] {
        let text = refusal(check(&[option], &file));
        assert!(
            text.contains(&format!("{option}: {name}: line 2 is not UTF-8")),
            "{text}"
        );
    }
}

#[test]
fn settings_are_read_in_every_form_and_a_misspelled_key_is_corrected() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("hearthd.toml");
    for form in FORMS {
        write(&file, form("# Büro\nmax-connections = 77\n"));
        let report = String::from_utf8(check(&["--config"], &file).stdout).unwrap();
        assert!(report.contains("max-connections = \"77\""), "{report}");
    }
    for key in [
        "max_connections",
        "--max-connections",
        "HEARTH_MAX_CONNECTIONS",
    ] {
        write(&file, format!("{key} = 77\n"));
        let text = refusal(check(&["--config"], &file));
        assert!(
            text.contains("unknown key; write max-connections"),
            "{text}"
        );
    }
}

#[test]
fn a_no_break_space_is_named_in_settings_and_in_rules() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file.toml");
    for (option, text) in [
        ("--config", "# Büro\nport =\u{a0}9191\n"),
        ("--config", "\u{a0}\u{a0}port = 9191\n"),
        ("--access", "[[rule]]\nwho =\u{a0}'anyone'\nmay = 'read'\n"),
    ] {
        write(&file, text);
        let told = refusal(check(&[option], &file));
        assert!(told.contains("special space U+00A0"), "{told}");
        write(&file, format!("a = 'b\u{a0}c' d # e\u{a0}f\n{text}"));
        let told = refusal(check(&[option], &file));
        assert!(!told.contains("special space"), "{told}");
    }
}

#[test]
fn the_advice_for_a_read_only_mount_can_be_followed() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    write(&file, KEY);
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o666)).unwrap();
    let on_mount = |words: &[&str]| {
        let script = r#"mount --bind "$0" "$0" && mount -o remount,bind,ro "$0" && exec "$@""#;
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-c", script]).arg(dir.path());
        command.args(words).arg(&file).output()
    };
    if !on_mount(&["true"]).is_ok_and(|output| output.status.success()) {
        return hearth_test_support::skipped("this user cannot mount in a namespace");
    }
    for options in [WITH_KEY, WITH_TOKEN, &["--access"]] {
        let words = [&[env!("CARGO_BIN_EXE_hearthd"), "--check-config"], options].concat();
        let text = refusal(on_mount(&words).unwrap());
        assert!(
            text.contains("defaultMode") && !text.contains("run chmod"),
            "{text}"
        );
        assert!(refusal(check(options, &file)).contains("run chmod"));
    }
}

#[test]
fn a_put_reads_its_body_in_every_form_and_takes_the_answer_of_get() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    for (number, form) in FORMS.iter().enumerate() {
        let body = "{\n\"uri\": \"PYRO:o@h:1\",\n\"metadata\": [\"büro\"]\n}\n";
        let (status, answer) = node.put(None, &number.to_string(), &form(body));
        assert!(status == 201 && answer.contains("[\"büro\"]"), "{answer}");
    }
    let record = std::io::read_to_string(node.send("GET /api/v1/names/0", None, b"").1).unwrap();
    let (status, answer) = node.put(None, "0", record.replace("h:1", "h:2").as_bytes());
    assert!(
        status == 200 && answer.contains("h:2") && answer.contains("büro"),
        "{answer}"
    );
    let (status, answer) = node.put(None, "1", record.as_bytes());
    assert!(
        status == 400 && answer.contains("not the name in the path"),
        "{answer}"
    );
    let (status, answer) = node.put(None, "0", br#"{"uri": "PYRO:o@h:1", "metadata": null}"#);
    assert!(
        status == 200 && answer.contains("\"metadata\":[]"),
        "{answer}"
    );
    let (status, answer) = node.put(None, "0", b"{\"metadata\": [\"b\xfcro\"]}");
    assert!(
        status == 400 && answer.contains("line 1 is not UTF-8"),
        "{answer}"
    );
}
