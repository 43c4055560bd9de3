//! Tests of `nsctl` with name servers that accept only one serializer.

use std::fmt::Write;

use crate::support::{Finished, Python, RealServer, nsctl, run};

const OTHERS: [&str; 6] = [
    "pickle",
    "cloudpickle",
    "dill",
    "json",
    "marshal",
    "msgpack",
];

const KEY: (&str, &str) = ("PYRO_HMAC_KEY", "secret");

/// A name server whose clients have the HMAC key, and therefore use Pyro4.
struct Server(RealServer);

impl Server {
    /// Starts `pyro4-ns`, or the program with this absolute path.
    fn start(python: &Python, program: &str, accepted: &str) -> Self {
        let variables = [("PYRO_SERIALIZERS_ACCEPTED", accepted), KEY];
        let arguments = ["-n", "127.0.0.1", "-p", "0", "-x"];
        Self(RealServer::start_with(
            python, program, &arguments, &variables,
        ))
    }

    fn nsctl(&self, arguments: &[&str], variables: &[(&str, &str)], input: &str) -> Finished {
        let port = self.0.port();
        let all = [&["-n", "127.0.0.1", "-p", &port], arguments].concat();
        run(&nsctl(), &all, &[variables, &[KEY]].concat(), input)
    }

    /// Runs a command that must succeed, given as words with spaces between them.
    #[track_caller]
    fn done(&self, command: &str, input: &str) -> String {
        let finished = self.nsctl(&command.split(' ').collect::<Vec<_>>(), &[], input);
        assert_eq!(finished.code, Some(0), "{command}: {finished:?}");
        finished.stdout
    }
}

fn hearthd() -> String {
    nsctl().with_file_name("hearthd").display().to_string()
}

/// Returns JSON lines as `nsctl export` writes them.
fn lines(count: usize) -> String {
    (0..count).fold(String::new(), |mut lines, number| {
        let entry =
            format!(r#""name":"n.{number:05}+ü","uri":"PYRO:o{number}@h:1","metadata":["t","ü"]"#);
        writeln!(lines, "{{{entry}}}").expect("memory takes all");
        lines
    })
}

fn every_command_works(server: &Server, serializer: &str) {
    for (command, expected) in [
        ("ping", "ping ok"),
        ("register a PYRO:o@h:1 --meta x", "Registered a"),
        ("lookup a", "PYRO:o@h:1\nmetadata: ['x']\n"),
        ("setmeta a y", "updated"),
        ("list", "a --> PYRO:o@h:1\n    metadata: ['y']\n"),
        ("list --meta y", "a --> "),
        ("listmatching a$", "a --> "),
        ("yplookup_any y z", "a --> "),
        ("resolve PYROMETA:y", "PYRO:o@h:1"),
        ("count", "2"),
        ("-o json status", "name"),
        ("ping Pyro.NameServer", "responds"),
        (&format!("--serializer {serializer} remove a"), "Removed a"),
        (
            "bench mixed --seconds 0.1 --warm-up 0 --names 3 --connections 1",
            serializer,
        ),
    ] {
        let output = server.done(command, "");
        assert!(
            output.contains(expected),
            "{serializer}, {command}: {output}"
        );
    }
    assert_eq!(server.nsctl(&["lookup", "a"], &[], "").code, Some(3));
    let names = lines(5);
    assert!(server.done("import -", &names).contains("5 added"));
    assert!(server.done("import -", &names).contains("5 equal"));
    assert_eq!(server.done("export", ""), names, "{serializer}");
    assert_eq!(
        server.done("--yes removematching n", ""),
        "5 items removed.\n"
    );
}

#[test]
#[ignore = "slow"]
fn every_command_works_with_pyro4_ns() {
    let python = Python::find();
    for serializer in OTHERS {
        every_command_works(&Server::start(&python, "pyro4-ns", serializer), serializer);
    }
}

#[test]
#[ignore = "slow"]
fn every_command_works_with_hearthd() {
    let (python, hearthd) = (Python::find(), hearthd());
    let folder = tempfile::tempdir().expect("a directory");
    let save = format!("snapshot save {}/names.snap", folder.path().display());
    for serializer in OTHERS {
        let server = Server::start(&python, &hearthd, serializer);
        every_command_works(&server, serializer);
        server.done("register lamp PYRO:o@h:1", "");
        assert!(server.done("top --once", "").contains("lamp"));
        assert!(server.done("status", "").contains("leader"));
        assert!(server.done(&save, "").starts_with("Saved 1 name of"));
        server.done("cluster health", "");
    }
}

#[test]
fn many_names_are_imported_from_a_server_that_accepts_only_pickle() {
    let (python, hearthd) = (Python::find(), hearthd());
    let source = Server::start(&python, "pyro4-ns", "pickle");
    let target = Server::start(&python, &hearthd, "serpent");
    let names = lines(5_000);
    source.done("import -", &names);
    target.done(&format!("import pyro4://127.0.0.1:{}", source.0.port()), "");
    assert!(target.done("export", "") == names);
}

#[test]
fn a_chosen_serializer_is_not_replaced() {
    let python = Python::find();
    let server = Server::start(&python, "pyro4-ns", "pickle");
    for (option, variable) in [
        (&["--serializer", "serpent"][..], ("LANG", "C")),
        (&["--serializer", "dill"], ("PYRO_SERIALIZER", "pickle")),
        (&[], ("NSCTL_SERIALIZER", "json")),
        (&[], ("PYRO_SERIALIZER", "serpent")),
        (&[], ("PYRO_SERIALIZER", "dill")),
    ] {
        let finished = server.nsctl(&[option, &["ping"]].concat(), &[variable], "");
        assert_eq!(finished.code, Some(5), "{finished:?}");
        assert!(
            finished.stderr.contains("does not accept this serializer"),
            "{finished:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn pyro4_nsc_uses_the_pickle_of_its_environment() {
    let python = Python::find();
    let folder = tempfile::tempdir().expect("a directory");
    let link = folder.path().join("pyro4-nsc");
    std::os::unix::fs::symlink(nsctl(), &link).expect("a link");
    for serializer in ["pickle", "cloudpickle", "dill"] {
        let server = Server::start(&python, "pyro4-ns", serializer);
        server.done("register a PYRO:o@h:1 --meta x", "");
        let port = server.0.port();
        let chosen = [KEY, ("PYRO_SERIALIZER", serializer)];
        for (command, variables, expected) in [
            (&["list", "a"][..], &chosen[..], "a --> "),
            (&["lookup", "zz"], &chosen, "unknown name"),
            (&["ping"], &[KEY], "Failed to locate"),
        ] {
            let arguments = [&["-n", "127.0.0.1", "-p", &port], command].concat();
            let ours = run(&link, &arguments, variables, "").stdout;
            let original = run(&python.program("pyro4-nsc"), &arguments, variables, "");
            assert!(ours.contains(expected), "{ours}");
            assert_eq!(ours, original.stdout);
        }
    }
}
