//! Tests of `nsctl certs`: its files, and what Python says about them.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use crate::support::lab::Lab;
use crate::support::{Finished, Python, nsctl, run};
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value as Json, json};

/// A handshake in memory between a server with the first pair of files and a client with the second, which both demand
/// all that RFC 5280 does. Prints the names in the client's certificate.
const HANDSHAKE: &str = r#"
import ssl, sys
folder, server_name, client_name, host = sys.argv[1:]
def context(purpose, name):
    context = ssl.create_default_context(purpose, cafile=folder + "/ca.pem")
    context.load_cert_chain(f"{folder}/{name}.pem", f"{folder}/{name}-key.pem")
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.verify_mode = ssl.CERT_REQUIRED
    return context
to_client, to_server = ssl.MemoryBIO(), ssl.MemoryBIO()
server = context(ssl.Purpose.CLIENT_AUTH, server_name).wrap_bio(to_server, to_client, server_side=True)
client = context(ssl.Purpose.SERVER_AUTH, client_name).wrap_bio(to_client, to_server, server_hostname=host)
for side in [client, server] * 3:
    try:
        side.do_handshake()
    except ssl.SSLWantReadError:
        pass
print(server.getpeercert()["subject"][0][0][1])
"#;

fn show(file: &str) -> Finished {
    run(&nsctl(), &["certs", "show", file], &[], "")
}

fn mode(path: &str) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
#[ignore = "slow"]
fn python_accepts_the_certificates_under_its_strictest_rules() {
    let python = Python::find();
    let lab = Lab::new();
    lab.certs(&["node", "neptune", "10.1.0.7", "fd00::7"])
        .done();
    let meet = |server: &str, client: &str, host: &str| {
        let folder = lab.path("");
        python.run(&["-c", HANDSHAKE, &folder, server, client, host])
    };
    for host in ["neptune", "localhost", "10.1.0.7", "fd00::7", "127.0.0.1"] {
        assert_eq!(meet("neptune", "scope", host).done(), "scope\n");
    }
    // Nodes connect to each other.
    assert_eq!(meet("localhost", "neptune", "::1").done(), "neptune\n");
    for (server, host, reason) in [
        ("neptune", "saturn", "certificate is not valid for 'saturn'"),
        ("scope", "scope", "certificate purpose"),
    ] {
        let refused = meet(server, "scope", host);
        assert!(refused.stderr.contains(reason), "{refused:?}");
    }
}

#[test]
fn no_file_is_overwritten_and_keys_belong_to_their_owner() {
    let lab = Lab::new();
    for (name, expected) in [
        ("ca.pem", 0o644),
        ("ca-key.pem", 0o600),
        ("localhost.pem", 0o644),
        ("localhost-key.pem", 0o600),
        ("scope-key.pem", 0o600),
    ] {
        let found = mode(&lab.path(name));
        // The umask may take rights away.
        assert_eq!(found | 0o044, expected | 0o044, "{name}: {found:o}");
        assert_eq!(found & !expected, 0, "{name}: {found:o}");
    }
    let content = |name: &str| fs::read(lab.path(name)).unwrap();
    fs::remove_file(lab.path("scope.pem")).unwrap();
    let files = [
        "ca.pem",
        "ca-key.pem",
        "localhost.pem",
        "localhost-key.pem",
        "scope-key.pem",
        ".gitignore",
    ];
    let before = files.map(content);
    for (arguments, file) in [
        (&["init"][..], "ca.pem"),
        (&["node", "localhost"], "localhost.pem"),
        (&["client", "scope"], "scope-key.pem"),
    ] {
        let refused = lab.certs(arguments);
        assert_eq!(refused.code, Some(4), "{refused:?}");
        let lines: Vec<&str> = refused.stderr.lines().collect();
        assert_eq!(lines[0], format!("Error: {} exists", lab.path(file)));
        assert!(lines[1].contains("move it away"), "{refused:?}");
    }
    assert_eq!(files.map(content), before);
    assert_eq!(
        fs::read_dir(lab.folder.path()).unwrap().count(),
        files.len()
    );
}

#[test]
fn what_cannot_be_certified_is_refused_with_the_way_out() {
    let lab = Lab::new();
    let host = "expected a name or an IP address, without a port";
    for (arguments, reason, hint) in [
        (
            &["node", "neptune:9090"][..],
            "invalid host 'neptune:9090'",
            host,
        ),
        (&["node", "a b"], "invalid host 'a b'", host),
        (&["node", "*.lab"], "invalid host '*.lab'", host),
        (&["client", " "], "invalid name ' '", "1 to 64 characters"),
    ] {
        let refused = lab.certs(arguments);
        assert_eq!(refused.code, Some(1), "{refused:?}");
        assert!(refused.stderr.contains(reason), "{refused:?}");
        assert!(refused.stderr.contains(hint), "{refused:?}");
    }
    fs::remove_file(lab.path("ca.pem")).unwrap();
    let refused = lab.certs(&["node", "neptune"]);
    assert!(refused.stderr.contains("nsctl certs init"), "{refused:?}");
    fs::rename(lab.path("localhost.pem"), lab.path("ca.pem")).unwrap();
    let refused = lab.certs(&["node", "neptune"]);
    assert!(refused.stderr.contains("does not belong"), "{refused:?}");
    fs::rename(lab.path("localhost-key.pem"), lab.path("ca-key.pem")).unwrap();
    let refused = lab.certs(&["node", "neptune"]);
    assert!(
        refused.stderr.contains("cannot sign certificates"),
        "{refused:?}"
    );
}

#[test]
fn a_certificate_is_explained() {
    let lab = Lab::new();
    let text = show(&lab.path("localhost.pem")).done();
    for part in [
        "good for:  name servers, nodes of a cluster, and clients",
        "hosts:     localhost, 127.0.0.1, ::1",
        "signed by: CN=Hearth authority ",
        ", 823 days",
        "localhost-key.pem",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("warning"), "{text}");
    let text = show(&lab.path("ca.pem")).done();
    assert!(text.contains("signed by: itself"), "{text}");
    assert!(text.contains("as a CA"), "{text}");
    assert!(text.contains("ca-key.pem"), "{text}");
    assert!(!text.contains("warning"), "{text}");
    let file = lab.path("scope.pem");
    let document = run(&nsctl(), &["-o", "json", "certs", "show", &file], &[], "").done();
    let document: Json = serde_json::from_str(&document).unwrap();
    assert_eq!(document["key"], lab.path("scope-key.pem"));
    let certificate = &document["certificates"][0];
    assert_eq!(certificate["owner"], "CN=scope");
    assert_eq!(certificate["for_servers"], false);
    assert_eq!(certificate["days_left"], 823);
    assert_eq!(certificate["warnings"], json!([]));
}

#[test]
fn faults_of_a_certificate_are_named() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../libs/tls/tests/data");
    let text = show(data.join("version_1.pem").to_str().unwrap()).done();
    assert!(text.contains("it names no host"), "{text}");
    assert!(
        text.contains("it has version 1, which Python 3.13"),
        "{text}"
    );
    let text = show(data.join("self_signed.pem").to_str().unwrap()).done();
    assert!(text.contains("it lacks the extension key usage"), "{text}");
    assert!(text.contains("only an encrypted one"), "{text}");

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("old.pem");
    let mut params = CertificateParams::new(["alpha".to_owned()]).unwrap();
    let days = |count: u64| Duration::from_secs(count * 24 * 3600);
    for (not_after, code, warning) in [
        (SystemTime::now() + days(9), 0, "it expires soon"),
        (SystemTime::now() - days(9), 1, "it has expired"),
    ] {
        params.not_after = not_after.into();
        let key = KeyPair::generate().unwrap();
        fs::write(&file, params.self_signed(&key).unwrap().pem()).unwrap();
        let shown = show(file.to_str().unwrap());
        assert_eq!(shown.code, Some(code), "{shown:?}");
        assert!(shown.stdout.contains(warning), "{shown:?}");
    }
}

#[test]
fn a_renewed_certificate_keeps_key_and_names() {
    let lab = Lab::new();
    // As if the certificate were old.
    let file = lab.path("localhost.pem");
    let (old, key) = (fs::read(&file).unwrap(), lab.path("localhost-key.pem"));
    let secret = fs::read(&key).unwrap();
    let renew = |file: &str| run(&nsctl(), &["certs", "renew", file], &[], "");
    assert!(renew(&file).done().contains("localhost, 127.0.0.1, ::1"));
    assert_ne!(fs::read(&file).unwrap(), old);
    assert_eq!(fs::read(&key).unwrap(), secret);
    assert_eq!(mode(&file) & 0o600, 0o600);
    // Certificate and key still belong together.
    lab.identity("localhost");
    renew(&lab.path("scope.pem")).done();
    assert!(
        show(&lab.path("scope.pem"))
            .done()
            .contains("good for:  clients")
    );
    let refused = renew(&lab.path("ca.pem"));
    assert!(refused.stderr.contains("of a CA"), "{refused:?}");
}
