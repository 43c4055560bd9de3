//! Tests of `nsctl` as scripts use it: exit codes, streams and formats, with both real name
//! servers.

use crate::support::{Finished, Python, RealServer, nsctl, run};
use hearth_test_support::reserved_port;
use serde_json::{Value as Json, json};

const SERVERS: [&str; 2] = ["pyro4-ns", "pyro5-ns"];

/// One name server, and `nsctl` with options that select it.
struct Setup {
    server: RealServer,
}

impl Setup {
    fn each() -> Vec<Self> {
        let python = Python::find();
        SERVERS
            .iter()
            .map(|program| Self {
                server: RealServer::start(&python, program),
            })
            .collect()
    }

    fn nsctl(&self, arguments: &[&str]) -> Finished {
        self.nsctl_with(arguments, &[], "")
    }

    fn nsctl_with(&self, arguments: &[&str], variables: &[(&str, &str)], input: &str) -> Finished {
        let port = self.server.port();
        let mut all = vec!["-n", "127.0.0.1", "-p", &port];
        all.extend(arguments);
        run(&nsctl(), &all, variables, input)
    }

    /// Runs a command that must succeed and returns its output.
    fn done(&self, arguments: &[&str]) -> String {
        self.nsctl(arguments).done()
    }

    fn json(&self, arguments: &[&str]) -> Json {
        let mut all = vec!["-o", "json"];
        all.extend(arguments);
        serde_json::from_str(&self.done(&all)).expect("one JSON document")
    }
}

/// Runs `nsctl` without options that select a server.
fn alone(arguments: &[&str], variables: &[(&str, &str)]) -> Finished {
    run(&nsctl(), arguments, variables, "")
}

fn assert_failed(finished: &Finished, code: i32, line: &str) {
    assert_eq!(finished.code, Some(code), "{finished:?}");
    assert_eq!(finished.stdout, "", "{finished:?}");
    let lines: Vec<&str> = finished.stderr.lines().collect();
    assert_eq!(lines.first(), Some(&line), "{finished:?}");
    assert!(
        lines.get(1).is_some_and(|hint| hint.starts_with("hint: ")),
        "{finished:?}"
    );
    assert_eq!(lines.len(), 2, "{finished:?}");
}

#[test]
fn results_are_json_documents_of_a_fixed_shape() {
    for setup in Setup::each() {
        assert_eq!(setup.json(&["ping"]), json!({"ok": true}));
        assert_eq!(setup.json(&["count"]), json!({"count": 1}));
        let uri = "PYRO:o@h:1";
        assert_eq!(
            setup.json(&["register", "a", uri, "--meta", "t2", "--meta", "t1"]),
            json!({"name": "a", "uri": uri, "registered": true})
        );
        let entry = json!({"name": "a", "uri": uri, "metadata": ["t1", "t2"]});
        assert_eq!(setup.json(&["lookup", "a"]), entry);
        for arguments in [
            &["list", "a"][..],
            &["listmatching", "a$"],
            &["yplookup_all", "t1", "t2"],
            &["yplookup_any", "t1", "t3"],
            &["listmeta_all", "t1", "t2"],
            &["listmeta_any", "t1", "t3"],
        ] {
            assert_eq!(setup.json(arguments), json!([entry]), "{arguments:?}");
        }
        assert_eq!(setup.json(&["list", "zz"]), json!([]));
        for target in ["PYRONAME:a", "PYROMETA:t1,t2", uri] {
            assert_eq!(
                setup.json(&["resolve", target]),
                json!({"uri": uri}),
                "{target}"
            );
        }
        assert_eq!(
            setup.json(&["setmeta", "a", "t"]),
            json!({"name": "a", "metadata": ["t"]})
        );
        let replaced = setup.json(&["register", "a", "PYRO:o@h:2", "--replace"]);
        assert_eq!(replaced["registered"], json!(true));
        let entry = json!({"name": "a", "uri": "PYRO:o@h:2", "metadata": []});
        assert_eq!(setup.json(&["lookup", "a"]), entry, "tags are replaced too");
        assert_eq!(setup.json(&["remove", "a"]), json!({"removed": 1}));
        assert_eq!(
            setup.json(&["--yes", "removematching", ".*"]),
            json!({"removed": 0})
        );
    }
}

#[test]
fn scripts_can_tell_failures_apart() {
    for setup in Setup::each() {
        setup.done(&["register", "a", "PYRO:o@h:1"]);
        assert_failed(
            &setup.nsctl(&["lookup", "zz"]),
            3,
            "Error: NamingError - unknown name: zz",
        );
        assert_failed(
            &setup.nsctl(&["setmeta", "zz", "t"]),
            3,
            "Error: NamingError - unknown name: zz",
        );
        assert_failed(
            &setup.nsctl(&["resolve", "PYRONAME:zz"]),
            3,
            "Error: NamingError - unknown name: zz",
        );
        assert_failed(
            &setup.nsctl(&["resolve", "PYROMETA:b,a"]),
            3,
            "Error: NamingError - no registrations available with desired metadata properties \
             {'a', 'b'}",
        );
        assert_failed(
            &setup.nsctl(&["register", "a", "PYRO:o@h:2"]),
            4,
            "Error: NamingError - name already registered: a",
        );
        assert_failed(
            &setup.nsctl(&["register", "b", "nonsense"]),
            1,
            "Error: PyroError - invalid uri",
        );
        let removed = setup.nsctl(&["remove", "zz"]);
        assert_eq!(
            (removed.code, removed.stdout.as_str()),
            (Some(3), "Nothing removed\n")
        );
    }
}

#[test]
fn removing_many_asks_first() {
    for setup in Setup::each() {
        let question =
            "Potentially removing lots of items from the Name server. Are you sure (y/n)?";
        setup.done(&["register", "a", "PYRO:o@h:1"]);
        let refused = setup.nsctl_with(&["removematching", "a"], &[], "n\n");
        assert_eq!((refused.code, refused.stdout.as_str()), (Some(0), question));
        let shown = "The pattern matches 1 name:\n  a\n";
        let ended = setup.nsctl_with(&["removematching", "a"], &[], "");
        assert_eq!(ended.code, Some(1));
        assert!(ended.stderr.starts_with(&format!(
            "{shown}Error: EOFError - EOF when reading a line\nhint: "
        )));
        let done = setup.nsctl_with(&["-o", "json", "removematching", "a"], &[], "y\n");
        assert_eq!(done.stdout, "{\n  \"removed\": 1\n}\n");
        assert_eq!(
            done.stderr,
            [shown, question].concat(),
            "a question would spoil the document"
        );
        assert_eq!(
            setup.done(&["--yes", "removematching", "a"]),
            "0 items removed.\n"
        );
    }
}

#[test]
fn columns_hide_control_characters_and_text_does_not() {
    for setup in Setup::each() {
        setup.done(&["register", "a\u{1b}[31m\n", "PYRO:o@h:1"]);
        let table = setup.done(&["-o", "table", "list", "a"]);
        assert_eq!(
            table,
            "NAME           URI         METADATA\na\\u{1b}[31m\\n  PYRO:o@h:1\n"
        );
        let text = setup.done(&["list", "a"]);
        assert!(text.contains("a\u{1b}[31m\n --> PYRO:o@h:1\n"), "{text:?}");
    }
}

#[test]
fn the_protocol_is_found_out_or_demanded() {
    let python = Python::find();
    for (program, own, other) in [
        ("pyro4-ns", "pyro4", "pyro5"),
        ("pyro5-ns", "pyro5", "pyro4"),
    ] {
        let setup = Setup {
            server: RealServer::start(&python, program),
        };
        assert_eq!(setup.done(&["ping"]), "Name server ping ok.\n");
        setup.done(&["--protocol", own, "ping"]);
        assert_failed(
            &setup.nsctl(&["--protocol", other, "ping"]),
            5,
            "Error: Failed to locate the nameserver",
        );
        let variables = [("NSCTL_PROTOCOL", other)];
        assert_eq!(setup.nsctl_with(&["ping"], &variables, "").code, Some(5));
    }
}

#[test]
#[ignore = "slow"]
fn an_invalid_uri_gets_its_form_as_a_hint() {
    for setup in Setup::each() {
        for (arguments, hint) in [
            (
                &["register", "a", "bench:4000"][..],
                "here PYRO:OBJECT_ID@bench:4000;",
            ),
            (
                &["register", "a", "bench"],
                "the form PYRO:OBJECT_ID@HOST:PORT;",
            ),
            (
                &["register", "PYRO:o@bench:4000", "a"],
                "the name comes first",
            ),
            (&["resolve", "sensor.1"], "here PYRONAME:sensor.1"),
        ] {
            let finished = setup.nsctl(arguments);
            assert_failed(&finished, 1, "Error: PyroError - invalid uri");
            assert!(finished.stderr.contains(hint), "{finished:?}");
        }
    }
}

#[test]
fn list_combines_tags_with_a_prefix() {
    for setup in Setup::each() {
        for (name, tags) in [
            ("a.1", &["x", "y"][..]),
            ("a.2", &["x"]),
            ("b.1", &["x", "y"]),
        ] {
            setup.done(&["register", name, "PYRO:o@h:1"]);
            setup.done(&[&["setmeta", name], tags].concat());
        }
        for (arguments, expected) in [
            (&["--meta", "x"][..], &["a.1", "a.2", "b.1"][..]),
            (&["--meta", "x", "--meta", "y"], &["a.1", "b.1"]),
            (&["a.", "--meta", "y"], &["a.1"]),
            (&["--meta", "z"], &[]),
        ] {
            let listed = setup.json(&[&["list"], arguments].concat());
            let entries = listed.as_array().expect("an array").iter();
            let names: Vec<_> = entries.filter_map(|entry| entry["name"].as_str()).collect();
            assert_eq!(names, expected, "{arguments:?}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn count_and_status_tell_the_own_entry_from_the_others() {
    for (setup, protocol) in Setup::each().iter().zip(["pyro4", "pyro5"]) {
        setup.done(&["register", "a", "PYRO:o@h:1"]);
        assert_eq!(setup.done(&["count"]), "2\n");
        assert_eq!(setup.done(&["-o", "table", "count"]), "2\n");
        let status = setup.done(&["status"]);
        assert!(
            status.ends_with("(not Hearth), serializer serpent, 1 name\n"),
            "{status}"
        );
        let address = format!("127.0.0.1:{}", setup.server.port());
        assert_eq!(
            setup.json(&["status"]),
            json!({"hearth": false, "address": address, "protocol": protocol, "serializer": "serpent", "names": 1})
        );
    }
}

#[test]
fn every_serializer_reaches_both_servers() {
    for setup in Setup::each() {
        for serializer in ["serpent", "json", "marshal"] {
            setup.done(&["--serializer", serializer, "ping"]);
            let variables = [("NSCTL_SERIALIZER", serializer)];
            assert_eq!(setup.nsctl_with(&["count"], &variables, "").stdout, "1\n");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_format_that_is_meant_for_others_stops_nobody() {
    let folder = tempfile::tempdir().expect("a folder");
    for setup in Setup::each() {
        for name in ["pickle", "cloudpickle", "dill"] {
            let variables = [("PYRO_SERIALIZER", name)];
            let finished = setup.nsctl_with(&["count"], &variables, "");
            assert_eq!((finished.code, finished.stdout.as_str()), (Some(0), "1\n"));
            assert_eq!(finished.stderr, "");
            let finished = setup.nsctl_with(&["-v", "count"], &variables, "");
            let note = format!("note: PYRO_SERIALIZER={name}");
            assert!(finished.stderr.starts_with(&note), "{finished:?}");
        }
    }
    let python = Python::find();
    for family in ["pyro4", "pyro5"] {
        let server = RealServer::start(&python, &format!("{family}-ns"));
        let tool = folder.path().join(format!("{family}-nsc"));
        std::os::unix::fs::symlink(nsctl(), &tool).expect("a link");
        let port = server.port();
        let arguments = ["-n", "127.0.0.1", "-p", &port, "list"];
        let finished = run(&tool, &arguments, &[("PYRO_SERIALIZER", "pickle")], "");
        assert_eq!(finished.code, Some(0), "{finished:?}");
        assert!(
            finished.stdout.contains("Pyro.NameServer --> "),
            "{finished:?}"
        );
    }
}

#[test]
fn endpoints_are_tried_in_turn() {
    for setup in Setup::each() {
        let closed = reserved_port();
        let endpoints = format!("127.0.0.1:{closed},127.0.0.1:{}", setup.server.port());
        let found = alone(&["--endpoints", &endpoints, "-v", "ping"], &[]);
        let uri = &setup.server.uri;
        assert_eq!(
            found.stdout,
            format!(
                "Locating name server...\nName server found: {uri}\nName server ping ok.\nDone.\n"
            )
        );
        let variables = [("NSCTL_ENDPOINTS", endpoints.as_str())];
        assert_eq!(alone(&["ping"], &variables).code, Some(0));
        let one = alone(
            &["-n", "127.0.0.1", "-p", &closed.to_string(), "ping"],
            &variables,
        );
        assert_eq!(one.code, Some(5), "a typed host wins over the environment");
    }
    let closed = format!("127.0.0.1:{}", reserved_port());
    let failed = alone(&["--endpoints", &closed, "ping"], &[]);
    assert_failed(&failed, 5, "Error: Failed to locate the nameserver");
    assert!(
        failed
            .stderr
            .contains(&format!("hint: tried {closed}: connection refused"))
    );
}

#[test]
#[ignore = "slow"]
fn a_port_without_a_host_leads_to_no_other_server() {
    for setup in Setup::each() {
        setup.done(&["register", "a", "PYRO:o@h:1"]);
        let (closed, port) = (reserved_port().to_string(), setup.server.port());
        let variables = [("PYRO_NS_HOST", "127.0.0.1"), ("PYRO_NS_PORT", &port)];
        assert_eq!(alone(&["count"], &variables).done(), "2\n");
        let finished = alone(&["-p", &closed, "remove", "a"], &variables);
        assert_failed(&finished, 5, "Error: Failed to locate the nameserver");
        let reason = "no other host, because only a port was given";
        assert!(finished.stderr.contains(reason), "{finished:?}");
        setup.done(&["lookup", "a"]);
    }
}

#[test]
fn a_key_must_fit() {
    let python = Python::find();
    let key = [("PYRO_HMAC_KEY", "s3cret")];
    let server = ["-n", "127.0.0.1", "-p", "0"];
    let setup = Setup {
        server: RealServer::start_with(&python, "pyro4-ns", &server, &key),
    };
    assert_eq!(setup.nsctl_with(&["count"], &key, "").stdout, "1\n");
    assert_eq!(setup.done(&["-k", "s3cret", "count"]), "1\n");
    let line = "Error: Failed to locate the nameserver";
    assert_failed(&setup.nsctl(&["count"]), 6, line);
    assert_failed(&setup.nsctl(&["-k", "wrong", "count"]), 6, line);
    assert_eq!(
        setup.nsctl_with(&["-k", "s3cret", "count"], &key, "").code,
        Some(2)
    );

    let unsigned = Setup {
        server: RealServer::start(&python, "pyro5-ns"),
    };
    let refused = unsigned.nsctl(&["-k", "s3cret", "count"]);
    assert_failed(&refused, 5, line);
    assert!(
        refused.stderr.contains("speaks Pyro5 only"),
        "{}",
        refused.stderr
    );
}

#[test]
fn a_silent_server_times_out() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = silent.local_addr().expect("an address").port().to_string();
    let failed = alone(
        &["-n", "127.0.0.1", "-p", &port, "--timeout", "0.2", "ping"],
        &[],
    );
    assert_failed(&failed, 124, "Error: Failed to locate the nameserver");
    let variables = [("NSCTL_TIMEOUT", "0.2")];
    let failed = alone(&["-n", "127.0.0.1", "-p", &port, "ping"], &variables);
    assert_eq!(failed.code, Some(124));
}

#[test]
fn access_rules_are_checked_without_a_server() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("access.toml");
    let path = file.to_str().expect("a path in Unicode");
    let rules = "[[rule]]\nwho = '10.1.7.0/24'\nmay = 'write:telescope.'\n\n[[rule]]\nwho = 'key'\nmay = 'read'\n\n\
        [[rule]]\nwho = 'cert:dome'\nmay = 'write:own'\n";
    std::fs::write(&file, rules).expect("a new file");
    let check = |arguments: &[&str]| {
        let mut all = vec!["access", "check", "--access", path];
        all.extend(arguments);
        let finished = alone(&all, &[]);
        (finished.code, finished.stdout)
    };
    let (code, text) = check(&["10.1.7.3", "write", "telescope.dome"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(
        text.starts_with("allowed: by the rule on line 1 of "),
        "{text}"
    );
    assert!(text.ends_with(", for 10.1.7.0/24\n"), "{text}");
    assert_eq!(
        check(&["10.1.7.3", "write"]),
        (Some(6), "denied: no rule allows it\n".to_owned())
    );
    assert_eq!(check(&["10.2.0.1+key", "read"]).0, Some(0));
    assert_eq!(check(&["unix", "admin"]).0, Some(6));
    let (code, text) = check(&["unix+cert:dome", "write", "lamp"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(
        text.starts_with("allowed for free names and its own: by the rule on line 9 of "),
        "{text}"
    );
    let defaults = alone(&["-o", "json", "access", "check", "unix", "admin"], &[]);
    let expected = json!({"allowed": true, "own_names_only": false, "line": null, "who": "unix"});
    assert_eq!(
        serde_json::from_str::<Json>(&defaults.stdout).expect("JSON"),
        expected
    );
    assert_eq!(defaults.code, Some(0));
    assert!(
        defaults.stderr.contains("only to cluster-key"),
        "{defaults:?}"
    );
    std::fs::write(&file, "[[rule]]\n").expect("an old file");
    let mistaken = alone(&["access", "check", "--access", path, "unix", "read"], &[]);
    assert_eq!(mistaken.code, Some(1), "{mistaken:?}");
    assert!(
        mistaken
            .stderr
            .contains("line 1: the rule does not say who"),
        "{mistaken:?}"
    );
}

#[test]
fn the_check_of_access_rules_refuses_a_void_ban_and_knows_servers_with_a_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("access.toml");
    let path = file.to_str().expect("a path in Unicode");
    let rules = "[[rule]]\nwho = 'anyone'\nmay = 'write'\nmay_not = 'write:telescope.*'\n\
        [[rule]]\nwho = 'anyone'\nmay = 'read'\nwithout_key = true\n";
    std::fs::write(&file, rules).expect("a new file");
    let check = |arguments: &[&str]| {
        alone(
            &[&["access", "check", "--access", path], arguments].concat(),
            &[],
        )
    };
    let refused = check(&["10.1.7.3", "write", "telescope.dome"]);
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(
        refused.stderr.contains(&format!("{path}: line 4: ")),
        "{refused:?}"
    );
    std::fs::write(&file, rules.replace('*', "")).expect("a new file");
    for (who, right, code) in [
        ("10.1.7.3", "read", 0),
        ("10.1.7.3", "write", 6),
        ("10.1.7.3+key", "write", 0),
        ("10.1.7.3+cert:dome", "write", 0),
    ] {
        let checked = check(&["--server-has-key", who, right, "lamp"]);
        assert_eq!(checked.code, Some(code), "{who} {right}: {checked:?}");
    }
}

#[test]
fn wrong_usage_is_exit_code_2() {
    for arguments in [
        &[][..],
        &["bogus"],
        &["lookup"],
        &["lookup", "a", "b"],
        &["--timeout", "soon", "ping"],
        &["-p", "65536", "ping"],
        &["--endpoints", "a:b", "ping"],
        &["--endpoints", "a", "-n", "b", "ping"],
        &["--endpoints", "a", "-p", "1", "ping"],
        &["--protocol", "pyro5", "-k", "key", "ping"],
    ] {
        let finished = alone(arguments, &[]);
        assert_eq!(finished.code, Some(2), "{arguments:?}");
        assert_eq!(finished.stdout, "", "{arguments:?}");
    }
    let variables = [("PYRO_NS_PORT", "abc"), ("PYRO_COMMTIMEOUT", "soon")];
    let finished = alone(&["ping"], &variables);
    assert_eq!(finished.code, Some(2));
    assert_eq!(
        finished.stderr,
        "error: invalid Pyro environment config value: PYRO_NS_PORT=abc\n\
         error: invalid Pyro environment config value: PYRO_COMMTIMEOUT=soon\n"
    );
}

#[test]
fn help_and_manual_cover_every_command() {
    let help = alone(&["--help"], &[]);
    assert_eq!(help.code, Some(0));
    insta::assert_snapshot!("help", help.stdout);
    let folder = tempfile::tempdir().expect("a folder");
    let pages = folder.path().join("man1");
    let written = alone(&["man", pages.to_str().expect("a plain path")], &[]);
    assert_eq!(written.code, Some(0), "{written:?}");
    for command in [
        "ping",
        "count",
        "list",
        "listmatching",
        "lookup",
        "register",
        "remove",
        "removematching",
        "setmeta",
        "yplookup_all",
        "yplookup_any",
        "resolve",
        "cluster",
        "top",
        "import",
        "export",
        "bench",
        "completions",
        "man",
    ] {
        assert!(help.stdout.contains(command), "{command}");
        let own = alone(&["help", command], &[]).stdout;
        assert!(own.contains("Examples:\n  nsctl "), "{command}");
        let page = pages.join(format!("nsctl-{command}.1"));
        let page = std::fs::read_to_string(&page).expect("a manual page");
        assert!(page.contains("Examples:"), "{command}");
        assert!(page.contains(r"\-\-serializer"), "{command}");
    }
    for command in [
        "status",
        "health",
        "members",
        "add",
        "promote",
        "remove",
        "transfer-leader",
    ] {
        let own = alone(&["help", "cluster", command], &[]).stdout;
        assert!(own.contains("Examples:\n  nsctl "), "{command}");
        let page = pages.join(format!("nsctl-cluster-{command}.1"));
        assert!(page.exists(), "{command}");
    }
}

#[test]
fn the_help_of_a_command_only_points_to_the_shared_options() {
    for arguments in [
        &["help", "removematching"][..],
        &["removematching", "-h"],
        &["cluster", "apply", "--help"],
        &["lease", "--help"],
        &["lease", "grant", "--help"],
    ] {
        let help = alone(arguments, &[]).stdout;
        let end = "\n\nFor the shared options, such as -n HOST and -o json, see `nsctl --help`.\n";
        assert!(
            help.contains("\nOptions:\n") && help.ends_with(end),
            "{help}"
        );
        assert!(!help.contains("--serializer"), "{help}");
        assert!(!help.contains("\n\n\n"), "{help}");
        assert!(!help.contains("Commands for"), "{help}");
    }
    let bare = alone(&[], &[]);
    assert_eq!((bare.code, bare.stdout.as_str()), (Some(2), ""));
}

#[test]
fn completions_know_the_commands() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = alone(&["completions", shell], &[]);
        assert_eq!(script.code, Some(0), "{shell}");
        assert!(script.stdout.contains("removematching"), "{shell}");
    }
}

#[test]
fn a_terminal_gets_a_note_on_the_count_and_escaped_hints() {
    let python = Python::find();
    let setup = Setup {
        server: RealServer::start(&python, "pyro5-ns"),
    };
    setup.done(&["register", "a", "PYRO:\u{1b}[2J@127.0.0.1:99999"]);
    let (program, port) = (nsctl().display().to_string(), setup.server.port());
    let on_a_terminal = ["-c", "import pty, sys; pty.spawn(sys.argv[1:])", &program];
    for (command, expected) in [
        (&["count"][..], "1 name and the name server's own entry"),
        (&["ping", "a"], r"hint: PYRO:\u001b[2J@"),
    ] {
        let server = ["-n", "127.0.0.1", "-p", &port];
        let shown = python.run(&[&on_a_terminal[..], &server, command].concat());
        assert!(shown.stdout.contains(expected), "{shown:?}");
    }
}

#[test]
fn a_name_is_raw_in_a_pipe_and_does_not_control_a_terminal() {
    const ON_A_TERMINAL: &str = "import pty, sys; pty.spawn(sys.argv[1:])";
    let python = Python::find();
    let setup = Setup {
        server: RealServer::start(&python, "pyro5-ns"),
    };
    let name = "a\u{1b}[2J\u{9b}2J\u{202e}ü\n\tb";
    setup.done(&["register", name, "PYRO:a@h:1"]);
    assert!(setup.done(&["list"]).contains(name));
    let (program, port) = (nsctl().display().to_string(), setup.server.port());
    for command in ["list", "export"] {
        let shown = python.run(&[
            "-c",
            ON_A_TERMINAL,
            &program,
            "-n",
            "127.0.0.1",
            "-p",
            &port,
            command,
        ]);
        assert!(
            shown.stdout.contains(r"a\u001b[2J\u009b2J\u202eü\n\tb"),
            "{shown:?}"
        );
    }
}

#[test]
fn the_host_may_have_a_port() {
    let python = Python::find();
    let server = RealServer::start(&python, "pyro5-ns");
    let (port, other) = (server.port(), reserved_port().to_string());
    let place = format!("127.0.0.1:{port}");
    assert_eq!(
        alone(&["-n", &place, "count"], &[("PYRO_NS_PORT", &other)]).done(),
        "1\n"
    );
    assert_eq!(
        alone(&["-n", &place, "-p", &port, "count"], &[]).done(),
        "1\n"
    );
    let (bracketed, conflict) = (
        format!("[::1]:{other}"),
        format!("-n {place} and -p {other}"),
    );
    for (options, code, text) in [
        (
            &["-n", bracketed.as_str()][..],
            5,
            format!("tried {bracketed}"),
        ),
        (
            &["-n", "[::1]", "-p", &other],
            5,
            format!("tried {bracketed}"),
        ),
        (
            &["-n", "::1", "-p", &other],
            5,
            format!("tried {bracketed}"),
        ),
        (&["-n", &place, "-p", &other], 2, conflict),
        (
            &["-n", "127.0.0.1:x"],
            2,
            "-n: invalid address '127.0.0.1:x'".into(),
        ),
    ] {
        let failed = alone(&[options, &["count"]].concat(), &[]);
        assert!(
            failed.code == Some(code) && failed.stderr.contains(&text),
            "{failed:?}"
        );
    }
}

#[test]
fn a_mistaken_command_line_gets_a_tip_with_the_command_that_was_meant() {
    for (words, tip, misleading) in [
        ("health", "'cluster health'", "watch"),
        ("-o json members", "'cluster members'", "setmeta"),
        ("lokup a", "'lookup'", "cluster"),
        (
            "snapshot health",
            "unrecognized subcommand 'health'",
            "cluster",
        ),
        (
            "remove --prefix lab.",
            "nsctl removematching",
            "-- --prefix",
        ),
        (
            "remove --prefix=lab.",
            "nsctl removematching",
            "-- --prefix",
        ),
    ] {
        let failed = alone(&words.split(' ').collect::<Vec<_>>(), &[]);
        assert_eq!(failed.code, Some(2), "{failed:?}");
        assert!(
            failed.stderr.contains(tip) && !failed.stderr.contains(misleading),
            "{failed:?}"
        );
    }
}

#[test]
fn an_export_of_one_name_counts_it_in_the_singular() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("names.jsonl").display().to_string();
    let server = RealServer::start(&Python::find(), "pyro5-ns");
    let setup = Setup { server };
    setup.done(&["register", "a", "PYRO:o@h:1"]);
    assert_eq!(
        setup.done(&["export", &file]),
        format!("Exported 1 name to {file}\n")
    );
}
