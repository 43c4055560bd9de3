//! Whom a running node trusts, and its alarms about the certificates that it has read.

use std::fs;
use std::time::Duration;

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use rustix::process::Signal;

use super::{YEAR, assert_all_is_well, client, lasting, server};
use crate::support::authority::{Authority, Files};
use crate::support::client::Client;
use crate::support::cluster::{Cluster, item, until};
use crate::support::{Server, hearthd, python};

const DAY: Duration = Duration::from_secs(24 * 3600);

fn alarms(server: &Server) -> String {
    let mut client = Client::connect(server.port()).unwrap();
    let health = client.call_object("Hearth.Cluster", "health", vec![], vec![]);
    format!("{:?}", item(&health.unwrap(), "alarms"))
}

fn join(file: &str, parts: &[&str]) {
    let texts = parts.iter().map(|part| fs::read_to_string(part).unwrap());
    fs::write(file, texts.collect::<String>()).unwrap();
}

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::ExplicitNoCa;
    params
}

fn save(stem: &std::path::Path, certificate: &rcgen::Certificate, key: &KeyPair) -> Files {
    let path = |kind| stem.with_extension(kind).to_str().unwrap().to_owned();
    fs::write(path("crt"), certificate.pem()).unwrap();
    fs::write(path("key"), key.serialize_pem()).unwrap();
    Files {
        certificate: path("crt"),
        key: path("key"),
    }
}

#[test]
#[ignore = "slow"]
fn neither_a_trusted_client_nor_an_expired_authority_admits_others() {
    let python = python();
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    let old = Authority::lasting(folder.path(), "old", DAY / 2);
    let (key, other_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let lamp = named("lamp").self_signed(&key).unwrap();
    let lamp = save(&folder.path().join("lamp"), &lamp, &key);
    let signed = named("telescope").signed_by(&other_key, &Issuer::new(named("lamp"), key));
    let signed = save(&folder.path().join("signed"), &signed.unwrap(), &other_key);
    let bundle = folder.path().join("bundle.pem");
    let bundle = bundle.to_str().unwrap();
    join(bundle, &[&old.file, &lamp.certificate, &lab.file]);
    let server = server(&lab.issue("server", YEAR), &["--tls-client-ca", bundle]);
    let port = server.port().to_string();
    let call = |own: &Files| {
        let mut command = client(&python, "Pyro5", &lab, Some(own));
        command.args(["call", &port]).output().unwrap()
    };
    assert_all_is_well(&call(&lamp));
    assert_all_is_well(&call(&lab.issue("scope", YEAR)));
    for (own, reason) in [
        (signed, "signed a certificate but is not a CA"),
        (
            old.issue("dome", YEAR),
            "refused: certificate has expired: the CA",
        ),
    ] {
        assert!(!call(&own).status.success(), "{reason}");
        until(reason, || server.log_so_far().contains(reason));
    }
}

#[test]
fn each_certificate_for_clients_has_its_alarm_which_follows_a_reload() {
    let folder = tempfile::tempdir().unwrap();
    let lab = Authority::new(folder.path(), "lab");
    let short = Authority::lasting(folder.path(), "short", DAY * 7 / 2);
    let old = Authority::lasting(folder.path(), "old", DAY / 2);
    let files = short.issue("server", YEAR);
    join(&files.certificate, &[&files.certificate, &short.file]);
    let bundle = folder.path().join("bundle.pem");
    let bundle = bundle.to_str().unwrap();
    join(bundle, &[&lab.file, &old.file]);
    let server = server(&files, &["--tls-client-ca", bundle, "--tls", "optional"]);
    let has = |parts: &[&str]| {
        let alarms = alarms(&server);
        parts.iter().all(|part| alarms.contains(part))
    };
    let expected = [
        "CN=short",
        "server.crt ends in 2 days",
        "CN=old",
        "bundle.pem has expired",
    ];
    until("both alarms", || has(&expected));

    lab.issue("server", YEAR);
    join(bundle, &[&lab.file]);
    server.signal(Signal::HUP);
    until("no alarm", || has(&["List([])"]));

    let (mut params, key) = (named("server"), KeyPair::generate().unwrap());
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let certificate = params.self_signed(&key).unwrap();
    save(&folder.path().join("server"), &certificate, &key);
    server.signal(Signal::HUP);
    until("an alarm", || has(&["is refused for use by a server"]));

    fs::write(bundle, "").unwrap();
    server.signal(Signal::HUP);
    let expected = format!("--tls-client-ca: {bundle} contains no certificate");
    until(&expected, || server.log_so_far().contains(&expected));
}

#[test]
fn nodes_that_trust_each_other_directly_form_a_cluster_and_report_an_old_authority() {
    let folder = tempfile::tempdir().unwrap();
    let short = Authority::lasting(folder.path(), "short", DAY * 7 / 2);
    // Many recipes make a certificate for servers only.
    let (mut params, key) = (named("node"), KeyPair::generate().unwrap());
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let certificate = params.self_signed(&key).unwrap();
    let node = save(&folder.path().join("node"), &certificate, &key);
    join(&short.file, &[&short.file, &node.certificate]);
    let options = lasting(&[
        "--peer-tls-cert",
        &node.certificate,
        "--peer-tls-key",
        &node.key,
        "--peer-tls-ca",
        &short.file,
    ]);
    let cluster = Cluster::found_with(2, |_| options.clone());
    until("an alarm", || {
        alarms(cluster.node(1)).contains("short.pem ends in 2 days")
    });
    assert!(!alarms(cluster.node(1)).contains("node.crt"));
}

#[test]
fn the_authority_of_a_server_has_its_alarm_where_clients_need_no_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let short = Authority::lasting(folder.path(), "short", DAY * 7 / 2);
    let unrelated = Authority::lasting(folder.path(), "old", DAY / 2);
    join(&short.file, &[&unrelated.file, &short.file]);
    let files = short.issue("server", YEAR);
    let mut command = hearthd(&["-n", "localhost", "-p", "0", "--tls", "optional"]);
    command.envs([
        ("PYRO_SSL", "1"),
        ("PYRO_SSL_SERVERCERT", &files.certificate),
        ("PYRO_SSL_SERVERKEY", &files.key),
        ("PYRO_SSL_CACERTS", &short.file),
    ]);
    let server = Server::run(command);
    until("an alarm", || alarms(&server).contains("ends in 2 days"));
    assert!(!alarms(&server).contains("CN=old"));
}

#[test]
fn a_node_names_what_its_certificate_lacks_before_it_has_a_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let short = Authority::lasting(folder.path(), "short", DAY * 7 / 2);
    let (mut params, key) = (named("node"), KeyPair::generate().unwrap());
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let certificate = params.signed_by(&key, &short.issuer).unwrap();
    let files = save(&folder.path().join("node"), &certificate, &key);
    let founders = crate::support::cluster::founders(&hearth_test_support::reserved_addrs(2));
    let node = |id: &str| {
        let mut command = hearthd(&["-p", "0", "--node-id", id, "--initial-cluster", &founders]);
        command.args(["-s", &format!("rocksdb:{}/{id}", folder.path().display())]);
        command.args([
            "--peer-tls-cert",
            &files.certificate,
            "--peer-tls-key",
            &files.key,
        ]);
        command.args(["--peer-tls-ca", &short.file]);
        command
    };
    let checked = node("1").arg("--check-config").output().unwrap();
    assert_eq!(checked.status.code(), Some(2));
    let servers = ["1", "2"].map(|id| Server::spawn(node(id)));
    for part in [
        "node.crt is refused",
        "lacks clientAuth",
        "short.pem ends in 2 days",
    ] {
        assert!(
            String::from_utf8_lossy(&checked.stderr).contains(part),
            "{checked:?}"
        );
        until(part, || servers[0].log_so_far().contains(part));
    }
    let reason = "extended key usage for client authentication";
    until(reason, || servers[0].log_so_far().contains(reason));
}

#[test]
fn a_peer_to_which_the_authority_is_from_the_future_is_reported_with_its_clock() {
    let folder = tempfile::tempdir().unwrap();
    let present = Authority::new(folder.path(), "present");
    let (mut params, key) = (named("future"), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.not_before = (std::time::SystemTime::now() + YEAR).into();
    let future = save(
        &folder.path().join("future"),
        &params.self_signed(&key).unwrap(),
        &key,
    );
    join(&present.file, &[&present.file, &future.certificate]);
    let own_key = KeyPair::generate().unwrap();
    let early = named("early").signed_by(&own_key, &Issuer::new(params, key));
    let early = save(&folder.path().join("early"), &early.unwrap(), &own_key);
    let founders = crate::support::cluster::founders(&hearth_test_support::reserved_addrs(2));
    let servers = [("1", early), ("2", present.issue("node", YEAR))].map(|(id, files)| {
        let mut command = hearthd(&["-p", "0", "--node-id", id, "--initial-cluster", &founders]);
        command.args(["-s", &format!("rocksdb:{}/{id}", folder.path().display())]);
        command.args([
            "--peer-tls-cert",
            &files.certificate,
            "--peer-tls-key",
            &files.key,
        ]);
        command
            .args(["--peer-tls-ca", &present.file])
            .env("HEARTH_LOG", "info");
        Server::spawn(command)
    });
    let reason = "it refuses this node's certificate (CertificateUnknown); check its clock";
    until(reason, || servers[0].log_so_far().contains(reason));
}
