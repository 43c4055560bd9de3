//! Tests of the configuration file of `nsctl`: where it is found, what overrides it, and its mistakes.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use hearth_test_support::reserved_port;

use crate::support::lab::Lab;
use crate::support::{Finished, Python, RealServer, clean, nsctl, run};

fn write(path: &Path, text: impl AsRef<[u8]>) -> PathBuf {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
    fs::set_permissions(path, PermissionsExt::from_mode(0o600)).unwrap();
    path.to_owned()
}

/// Runs `program` for a user with this home directory.
fn as_user(program: &Path, home: &Path, words: &[&str], variables: &[(&str, &str)]) -> Finished {
    let mut command = clean(Command::new(program));
    command
        .env_remove("NSCTL_CONFIG")
        .env_remove("XDG_CONFIG_HOME");
    command.env("HOME", home).envs(variables.iter().copied());
    let output = command.args(words).output().unwrap();
    Finished {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

#[test]
fn the_command_line_overrides_the_environment_and_that_overrides_the_file() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    // Nothing listens at these ports, so the error tells which one was tried.
    let [own, xdg, variable, option, direct] = [(); 5].map(|()| reserved_port().to_string());
    let file = |path: &str, port: &str| {
        let path = write(
            &home.join(path),
            format!("endpoints = ['127.0.0.1:{port}']"),
        );
        path.to_str().unwrap().to_owned()
    };
    let own_file = file(".config/hearth/nsctl.toml", &own);
    file("xdg/hearth/nsctl.toml", &xdg);
    let (by_variable, by_option) = (file("v.toml", &variable), file("o.toml", &option));
    let (xdg_dir, address) = (home.join("xdg"), format!("127.0.0.1:{direct}"));
    let xdg_dir = ("XDG_CONFIG_HOME", xdg_dir.to_str().unwrap());
    let named = ("NSCTL_CONFIG", by_variable.as_str());
    for (words, variables, port) in [
        (vec![], vec![], &own),
        (vec![], vec![("XDG_CONFIG_HOME", "")], &own),
        (vec![], vec![xdg_dir], &xdg),
        (vec![], vec![xdg_dir, named], &variable),
        (vec!["--config", &by_option], vec![named], &option),
        (
            vec!["--config", &by_option],
            vec![("NSCTL_ENDPOINTS", &address)],
            &direct,
        ),
        (vec!["--endpoints", &address], vec![], &direct),
        (vec!["-n", "127.0.0.1", "-p", &direct], vec![], &direct),
    ] {
        let words = [&words[..], &["ping"]].concat();
        let told = as_user(&nsctl(), home, &words, &variables);
        assert_eq!(told.code, Some(5), "{words:?} {told:?}");
        let tried = format!("127.0.0.1:{port}");
        assert!(told.stderr.contains(&tried), "{words:?} {told:?}");
    }
    let told = as_user(&nsctl(), home, &["-v", "ping"], &[]);
    let line = format!("Configuration file: {own_file}\n");
    assert!(told.stderr.starts_with(&line), "{told:?}");

    let python = Python::find();
    let server = RealServer::start(&python, "pyro5-ns");
    let port = server.port();
    let pyros = [("PYRO_NS_HOST", "127.0.0.1"), ("PYRO_NS_PORT", &port)];
    as_user(&nsctl(), home, &["ping"], &pyros).done();
    let told = as_user(&nsctl(), home, &["--config", &by_option, "ping"], &pyros);
    let note = format!("note: PYRO_NS_HOST overrides {by_option}: endpoints\n");
    assert_eq!((told.code, told.stderr), (Some(0), note));
}

#[test]
#[ignore = "slow"]
fn certificates_are_found_beside_the_file_however_it_is_saved() {
    let python = Python::find();
    let lab = Lab::new();
    let files = ["localhost.pem", "localhost-key.pem", "ca.pem"].map(|name| lab.path(name));
    let variables = [
        ("PYRO_SSL", "1"),
        ("PYRO_SSL_SERVERCERT", &files[0]),
        ("PYRO_SSL_SERVERKEY", &files[1]),
        ("PYRO_SSL_CACERTS", &files[2]),
        ("PYRO_SSL_REQUIRECLIENTCERT", "1"),
    ];
    let words = ["-n", "127.0.0.1", "-p", "0", "-k", "secret"];
    let server = RealServer::start_with(&python, "pyro4-ns", &words, &variables);
    let text = format!(
        "endpoints = '127.0.0.1:{}, 127.0.0.1:{}'\r\nkey = 'secret'\r\n\
         tls-ca = 'ca.pem'\r\ntls-cert = 'scope.pem'\r\ntls-key = 'scope-key.pem'\r\n",
        reserved_port(),
        server.port()
    );
    let file = lab.path("nsctl.toml");
    let marked = format!("\u{feff}{text}");
    let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [utf16, marked.into_bytes(), text.into_bytes()] {
        write(Path::new(&file), bytes);
        let done = run(&nsctl(), &["--config", &file, "ping"], &[], "").done();
        assert_eq!(done, "Name server ping ok.\n");
    }
    let elsewhere = tempfile::tempdir().unwrap();
    let link = elsewhere.path().join("link.toml");
    symlink(&file, &link).unwrap();
    let named = [("NSCTL_CONFIG", link.to_str().unwrap())];
    run(&nsctl(), &["ping"], &named, "").done();
    run(
        &nsctl(),
        &["-n", "127.0.0.1", "-p", &server.port(), "ping"],
        &named,
        "",
    )
    .done();

    let wrong_key = [named[0], ("PYRO_HMAC_KEY", "wrong")];
    assert_eq!(run(&nsctl(), &["ping"], &wrong_key, "").code, Some(6));
    // The key in the file does not belong to another certificate.
    let told = run(&nsctl(), &["--tls-cert", &files[0], "ping"], &named, "");
    assert_eq!(told.code, Some(2), "{told:?}");
    assert!(!told.stderr.contains("scope-key.pem"), "{told:?}");
}

#[test]
fn a_mistake_names_the_file_and_the_key() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("nsctl.toml");
    let name = file.to_str().unwrap();
    let ping = ["--config", name, "-n", "127.0.0.1", "-p", "1", "ping"];
    let told = run(&nsctl(), &ping, &[], "");
    let missing = format!("error: cannot read {name}: ");
    assert!(told.stderr.starts_with(&missing), "{told:?}");
    for (text, mistake) in [
        (
            "endpoint = 'a'",
            "endpoint: unknown key; did you mean endpoints?",
        ),
        ("TLS_CA = 'a'", "TLS_CA: unknown key; did you mean tls-ca?"),
        (
            "cluster-key = 'a'",
            "cluster-key: unknown key; did you mean cluster-key-file?",
        ),
        (
            "[server]",
            "server: unknown key; expected one of endpoints, ",
        ),
        ("endpoints = []", "endpoints: the list is empty"),
        (
            "endpoints = [9090]",
            "endpoints: expected a string, found integer",
        ),
        ("endpoints = 'a b'", "endpoints: invalid address \"a b\""),
        ("endpoints = 'a,'", "endpoints: invalid address \"\""),
        ("endpoints = 'a:x'", "endpoints: invalid address 'a:x'"),
        ("tls-ca = ''", "tls-ca: the string is empty"),
        ("tls-ca = '~/ca.pem'", "tls-ca: ~ is not expanded"),
        (
            "tls-ca = \"c:\\temp\"",
            "tls-ca: the path \"c:\\temp\" has a control",
        ),
        ("tls-ca = 'none.pem'", "tls-ca: cannot read "),
        ("tls-key = 'a'", "tls-key: requires tls-cert"),
        (
            "endpoints = 'a'\ncluster-key-file = 'none'",
            "cluster-key-file: cannot read ",
        ),
        ("key = 'secret'", "key: requires endpoints"),
        (
            "cluster-key-file = 'a'",
            "cluster-key-file: requires endpoints",
        ),
        ("\nkey = secret", "line 2: invalid TOML: "),
    ] {
        write(&file, text);
        let told = run(&nsctl(), &ping, &[], "");
        assert_eq!(told.code, Some(2), "{told:?}");
        let start = format!("error: {name}: {mistake}");
        assert!(told.stderr.starts_with(&start), "{told:?}");
        assert!(!told.stderr.contains("secret"), "{told:?}");
    }
    write(&file, "endpoints = 'a'\nkey = 'secret'");
    fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
    let told = run(&nsctl(), &ping, &[], "");
    assert_eq!(told.code, Some(2), "{told:?}");
    assert!(
        told.stderr.ends_with(&format!("run chmod 600 {name}\n")),
        "{told:?}"
    );
    write(&file, "key =\u{a0}'secret'");
    let told = run(&nsctl(), &ping, &[], "").stderr;
    assert!(told.contains("special space U+00A0"), "{told}");
    assert!(!told.contains("secret"), "{told}");
}

#[test]
fn pyros_tools_and_commands_without_a_server_do_not_read_the_file() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    write(&home.join(".config/hearth/nsctl.toml"), "not TOML");
    let ping = [
        "-n",
        "127.0.0.1",
        "-p",
        &reserved_port().to_string(),
        "ping",
    ];
    assert_eq!(as_user(&nsctl(), home, &ping, &[]).code, Some(2));
    let none = [("NSCTL_CONFIG", "")];
    assert_eq!(as_user(&nsctl(), home, &ping, &none).code, Some(5));
    as_user(&nsctl(), home, &["completions", "bash"], &[]).done();
    for name in ["pyro4-nsc", "pyro5-nsc"] {
        symlink(nsctl(), home.join(name)).unwrap();
        let printed = as_user(&home.join(name), home, &ping, &[]).done();
        assert!(printed.contains("Failed to locate"), "{printed}");
    }
}
