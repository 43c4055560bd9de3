//! Settings of TLS that would have no effect, and mistakes in their files.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use super::YEAR;
use crate::support::authority::Authority;
use crate::support::cluster::until;
use crate::support::{Server, hearthd};

/// Returns `hearthd` with the options and `NAME=value` variables in `line`, in a folder with the files of a lab.
fn command(folder: &Path, line: &str) -> Command {
    let mut command = hearthd(&[]);
    command.current_dir(folder);
    for word in line.split(' ') {
        match word.split_once('=') {
            Some((name, value)) if name.contains('_') => command.env(name, value),
            _ => command.arg(word),
        };
    }
    command
}

fn lab() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    lab.issue("server", YEAR);
    lab.issue("other", YEAR);
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../libs/tls/tests/data");
    for file in ["self_signed.pem", "aes.key"] {
        fs::copy(data.join(file), folder.path().join(file)).unwrap();
    }
    fs::write(folder.path().join("empty"), "").unwrap();
    fs::write(folder.path().join("binary"), b"\x30\x82\x01\x00\xff").unwrap();
    folder
}

/// Asserts that the check of the settings ends with this code, and says `expected`.
fn check(folder: &Path, line: &str, code: i32, expected: &str) {
    let line = line
        .replace("OWN", "--tls-cert server.crt --tls-key server.key")
        .replace("LOCKED", "--tls-cert self_signed.pem --tls-key aes.key")
        .replace(
            "NODE",
            "--node-id 1 --initial-cluster 1=127.0.0.1:9092 -s rocksdb:data",
        )
        .replace("PEER ", "--peer-tls-cert server.crt ");
    let output = command(folder, &line).arg("--check-config").output();
    let output = output.unwrap();
    let text = String::from_utf8_lossy(&output.stderr) + String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    assert!(text.contains(expected), "{line}: {text}");
}

#[test]
fn no_setting_of_tls_is_without_effect_in_silence() {
    let folder = lab();
    fs::write(folder.path().join("a.toml"), "tls-client-ca = 'lab.pem'").unwrap();
    #[rustfmt::skip]
    let table = [
        ("--tls-client-ca lab.pem", 2, "--tls-client-ca: without --tls-cert"),
        ("--tls-key server.key", 2, "--tls-key: without --tls-cert"),
        ("--tls-key-password-file empty", 2, "--tls-key-password-file: without"),
        ("HEARTH_TLS_KEY_PASSWORD=x", 2, "HEARTH_TLS_KEY_PASSWORD: without"),
        ("--config a.toml", 2, "a.toml: tls-client-ca: without"),
        ("PYRO_SSL_SERVERCERT=server.crt --tls-client-ca lab.pem", 2, "without --tls-cert"),
        ("PYRO_SSL=0 OWN", 2, "--tls-cert, --tls-key: PYRO_SSL is off"),
        ("NODE --peer-tls-ca lab.pem", 2, "--peer-tls-ca: without --peer-tls-cert"),
        ("NODE --peer-tls-key server.key", 2, "--peer-tls-key: without --peer-tls-cert"),
        ("NODE --peer-tls required", 2, "--peer-tls: requires"),
        ("--tls off --tls-client-ca lab.pem", 0, "without TLS in spite of --tls-client-ca"),
        ("NODE --peer-tls off --peer-tls-ca lab.pem", 0, "without TLS in spite of --peer-tls-ca"),
        ("PYRO_SSL_SERVERCERT=server.crt", 0, "warning: PYRO_SSL_SERVERCERT without PYRO_SSL=1"),
        ("PYRO_SSL=0 PYRO_SSL_REQUIRECLIENTCERT=1", 0, "warning: PYRO_SSL_REQUIRECLIENTCERT without"),
        ("OWN --tls optional --tls-client-ca lab.pem", 0, "--tls-client-ca keeps nobody out"),
        ("OWN -u socket", 0, "no effect on the unix socket"),
        ("PEER --peer-tls-ca lab.pem", 0, "not in a cluster: --peer-tls-cert, --peer-tls-ca"),
    ];
    for (line, code, expected) in table {
        check(folder.path(), line, code, expected);
    }
}

#[test]
fn a_mistake_in_a_file_names_the_file_and_its_option() {
    let folder = lab();
    #[rustfmt::skip]
    let table = [
        ("--tls-cert empty --tls-key server.key", "--tls-cert: empty contains no certificate"),
        ("--tls-cert binary", "--tls-cert: binary is not in PEM format: it is binary, in DER"),
        ("--tls-cert server.crt", "--tls-cert: server.crt contains no private key"),
        ("--tls-cert server.crt --tls-key absent", "--tls-key: cannot read absent"),
        ("--tls-cert server.crt --tls-key other.key", "--tls-key: the key in other.key"),
        ("OWN --tls-client-ca server.key", "--tls-client-ca: server.key contains no certificate"),
        ("OWN PYRO_SSL=1 PYRO_SSL_REQUIRECLIENTCERT=1 PYRO_SSL_CACERTS=empty", "PYRO_SSL_CACERTS: empty"),
        ("LOCKED", "--tls-key-password-file: the key in aes.key is encrypted"),
        ("LOCKED --tls-key-password-file lab.pem", "--tls-key-password-file: the key in aes.key cannot"),
        ("LOCKED --tls-key-password-file /dev/zero", "--tls-key-password-file: /dev/zero has more than"),
        ("LOCKED HEARTH_TLS_KEY_PASSWORD=x", "HEARTH_TLS_KEY_PASSWORD: the key in aes.key cannot"),
        ("NODE PEER --peer-tls-key empty --peer-tls-ca lab.pem", "--peer-tls-key: empty contains no"),
        ("NODE PEER --peer-tls-key server.key --peer-tls-ca empty", "--peer-tls-ca: empty contains no"),
    ];
    for (line, expected) in table {
        check(folder.path(), line, 2, expected);
    }
}

#[test]
fn files_of_windows_are_read_and_a_new_password_comes_with_its_key() {
    let folder = lab();
    let path = |name: &str| folder.path().join(name);
    let save_as_utf16 = |name: &str, text: &str| {
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        crate::text_files::write(&path(name), bytes);
    };
    let convert =
        |from: &str, to: &str| save_as_utf16(to, &fs::read_to_string(path(from)).unwrap());
    for file in ["server.crt", "server.key", "lab.pem"] {
        convert(file, file);
    }
    save_as_utf16("password", "none\n");
    let line = "-n localhost -p 0 --tls-cert server.crt --tls-key server.key --tls-client-ca lab.pem \
                --tls-key-password-file password";
    let server = Server::run(command(folder.path(), line));
    convert("self_signed.pem", "server.crt");
    convert("aes.key", "server.key");
    save_as_utf16("password", "secret\n");
    server.signal(Signal::HUP);
    until("the new certificate is used", || {
        server.log_so_far().contains("certificate was read again")
    });
}
