//! The output and exit codes of `hearthd` before it serves: help, invalid options, addresses in use.

use std::net::TcpListener;

use crate::support::hearthd;
use assert_cmd::assert::OutputAssertExt;

#[test]
fn the_settings_of_the_allocator_are_inside_the_program() {
    let mut command = hearthd(&["--version"]);
    let output = command.env("MALLOC_CONF", "confirm_conf:true").output();
    let said = String::from_utf8(output.expect("it runs").stderr).expect("a text");
    let settings = "variable malloc_conf): \"dirty_decay_ms:1000,muzzy_decay_ms:0,";
    assert!(said.contains(settings), "{said}");
}

#[test]
fn help_and_version_go_to_standard_output() {
    let output = hearthd(&["--help"]).output().unwrap();
    assert!(output.status.success());
    let text = String::from_utf8(output.stdout).unwrap();
    for option in [
        "-n, --host",
        "-p, --port",
        "-u, --unixsocket",
        "-s, --storage",
        "--bchost",
        "--bcport",
        "--nathost",
        "--natport",
        "-x, --nobc",
        "-k, --key",
        "-h, --help",
        "-V, --version",
        "--config",
        "--node-id",
        "--cluster-name",
        "--max-connections",
        "--peer-addr",
        "--initial-cluster",
        "--join",
        "--learner",
        "--cluster-key-file",
        "--insecure-peers",
        "--reads",
        "--election-timeout",
        "--heartbeat-interval",
    ] {
        assert!(text.contains(option), "{option} is missing in\n{text}");
    }
    hearthd(&["-V"])
        .assert()
        .success()
        .stdout(format!("hearthd {}\n", env!("CARGO_PKG_VERSION")));
}

#[test]
fn every_mistake_is_told_in_one_go() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("hearth.toml");
    std::fs::write(&file, "hots = 'x'\nmax-connections = 0\n").unwrap();
    let output = hearthd(&["-p", "abc", "--bogus", "-s", "sql:", "--reads=fast"])
        .args(["--config".as_ref(), file.as_os_str()])
        .env("PYRO_SSL", "on")
        .env("PYRO_NS_BCPORT", "-1")
        .env("PYRO_HMAC_KEY", "a")
        .args(["-k", "b"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(output.stdout.is_empty());
    let text = String::from_utf8(output.stderr).unwrap();
    for part in [
        "--bogus",
        "--reads",
        "-p/--port",
        "-s/--storage",
        "PYRO_SSL",
        "PYRO_NS_BCPORT",
        "don't use -k and PYRO_HMAC_KEY at the same time",
        "hots",
        "max-connections",
    ] {
        assert!(text.contains(part), "{part} is missing in\n{text}");
    }
    assert_eq!(text.lines().count(), 10, "{text}");
}

#[test]
fn the_settings_in_force_are_printed_with_their_origin() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("hearth.toml");
    std::fs::write(&file, "port = 0\nreads = 'stale'\n").unwrap();
    let check = |words: &[&str]| {
        let mut command = hearthd(words);
        command
            .arg("--check-config")
            .env("PYRO_HMAC_KEY", "hunter2");
        let output = command.env("PYRO_THREADPOOL_SIZE", "7").output().unwrap();
        assert!(output.stderr.is_empty(), "{output:?}");
        assert!(output.status.success());
        String::from_utf8(output.stdout).unwrap()
    };
    let path = file.to_str().unwrap();
    let text = check(&[
        "-n",
        "neptune",
        "--config",
        path,
        "--learn",
        "--join=[::1]:1",
    ]);
    for (setting, origin) in [
        ("host = \"neptune\"", "-n/--host"),
        ("port = \"0\"", &format!("{path}: port")),
        ("bcport = \"9091\"", "default"),
        ("# key = (hidden)", "PYRO_HMAC_KEY"),
        ("learner = \"true\"", "--learner"),
    ] {
        let line = text.lines().find(|line| line.starts_with(setting));
        let line = line.unwrap_or_else(|| panic!("{setting} is missing in\n{text}"));
        assert!(line.ends_with(&format!(" # {origin}")), "{line}");
    }
    assert!(
        !text.contains("hunter2") && !text.contains("nathost"),
        "{text}"
    );
    assert!(text.contains("# warning: PYRO_THREADPOOL_SIZE"), "{text}");

    // An empty key is no key, and must not look like one.
    std::fs::write(&file, "key = ''\n").unwrap();
    let output = hearthd(&["--check-config", "--config", path]).output();
    let keyless = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(keyless.contains("# key = (empty)"), "{keyless}");

    // The output is a file with the same settings.
    std::fs::write(&file, &text).unwrap();
    let values = |text: &str| -> Vec<String> {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        lines
            .map(|line| line.split(" # ").next().unwrap().to_owned())
            .collect()
    };
    assert_eq!(values(&check(&["--config", path])), values(&text));

    let output = hearthd(&["--check-config", "-p", "x", "--bogus"]).output();
    let output = output.unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(output.stdout.is_empty());
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(
        text.contains("--bogus") && text.contains("--port"),
        "{text}"
    );
}

#[test]
fn a_port_in_use_is_named_with_the_option_that_changes_it() {
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = other.local_addr().unwrap().port().to_string();
    let output = hearthd(&["-n", "127.0.0.1", "-p", &port]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(output.stdout.is_empty());
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(
        text.contains(&format!("127.0.0.1:{port} is in use")),
        "{text}"
    );
    assert!(text.contains("--port"), "{text}");
}

#[test]
fn an_address_of_another_machine_is_named() {
    // 192.0.2.0/24 is reserved for documentation, so no host has the address.
    let output = hearthd(&["-n", "192.0.2.1", "-p", "0"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("192.0.2.1"), "{text}");
    assert!(text.contains("--host"), "{text}");
}
