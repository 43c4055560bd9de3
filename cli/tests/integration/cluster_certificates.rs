//! Tests of the certificates that `cluster update` and `cluster init --add` accept and sign. `docs/guides/certificates-and-keys.md` replaces the CA of
//! running nodes.

#![allow(clippy::unwrap_used)]

use std::fs;

use rcgen::ExtendedKeyUsagePurpose::ServerAuth;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

use crate::cluster_init::Out;
use crate::support::{nsctl, run};

const HOSTS: [&str; 3] = ["a", "b", "c"];
const CA: &str = "admin/ca.pem";
const RENEW: &[&str] = &["--renew-certificates"];

/// A CA that Hearth has not made.
struct Site {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Site {
    fn new(name: &str, above: Option<&Self>) -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let made = match above {
            Some(above) => params.signed_by(&key, &above.issuer),
            None => params.self_signed(&key),
        };
        let (pem, issuer) = (made.unwrap().pem(), Issuer::new(params, key));
        Self { pem, issuer }
    }
}

impl Out {
    fn put(&self, file: &str, text: &str) {
        fs::write(self.path(file), text).unwrap();
    }

    fn key(&self, file: &str) -> KeyPair {
        KeyPair::from_pem(&self.read(file)).unwrap()
    }

    fn issuer(&self) -> Issuer<'static, KeyPair> {
        Issuer::from_ca_cert_pem(&self.read(CA), self.key("admin/ca-key.pem")).unwrap()
    }

    /// Gives a host another certificate for its key.
    fn sign(&self, host: &str, issuer: &Issuer<'_, KeyPair>, change: fn(&mut CertificateParams)) {
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        change(&mut params);
        let made = params.signed_by(&self.key(&format!("{host}/node-key.pem")), issuer);
        self.put(&format!("{host}/node.pem"), &made.unwrap().pem());
    }

    /// Makes another CA of Hearth, gives the administrator its key, and returns its certificate.
    fn new_ca(&self) -> String {
        let dir = self.path("../new");
        let words = ["certs", "init", "--dir", dir.to_str().unwrap()];
        run(&nsctl(), &words, &[], "").done();
        self.put("admin/ca-key.pem", &self.read("../new/ca-key.pem"));
        self.read("../new/ca.pem")
    }

    /// Returns the administrator's CA with another end.
    fn ca_until(&self, year: i32) -> String {
        let old = hearth_cli::tls::Certificate::read(&self.path(CA)).unwrap();
        let mut params = CertificateParams::default();
        let name = &old[0].names[0];
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(year, 1, 1);
        let made = params.self_signed(&self.key("admin/ca-key.pem"));
        made.unwrap().pem()
    }

    fn put_ca_everywhere(&self, text: &str) {
        for dir in ["admin", "a", "b", "c"] {
            self.put(&format!("{dir}/ca.pem"), text);
        }
    }

    #[track_caller]
    fn assert_stopped(&self, words: &[&str], texts: &[&str]) {
        let (before, told) = (self.all(), self.update(words));
        let error = told.stderr.replace(self.path("").to_str().unwrap(), "lab/");
        assert_eq!(told.code, Some(1), "{told:?}");
        assert!(texts.iter().all(|it| error.contains(it)), "{error}");
        assert!(self.all() == before);
    }

    /// Updates, and returns the warnings.
    #[track_caller]
    fn warnings(&self, words: &[&str]) -> String {
        let printed = self.update(words).done();
        Vec::from_iter(printed.lines().filter(|it| it.starts_with("warning: "))).join("\n")
    }
}

#[test]
#[ignore = "slow"]
fn a_new_ca_in_place_of_the_old_one_is_refused_with_the_way_out() {
    let out = Out::lab();
    let new = out.new_ca();
    out.put(CA, &new);
    let way = "`cat lab/a/ca.pem >> lab/admin/ca.pem`";
    for words in [&[][..], &["--dry-run"], RENEW] {
        out.assert_stopped(words, &["c/node.pem", CA, way, "Replace the CA"]);
    }
    out.assert_refused(&["--add", "d"], 1, "Put it back");
    let dir = out.path("");
    let words = ["cluster", "verify", dir.to_str().unwrap()];
    assert!(
        run(&nsctl(), &words, &[], "")
            .stderr
            .contains("Put it back")
    );

    out.append(CA, &out.read("a/ca.pem"));
    assert_eq!([out.warnings(&[]), out.warnings(RENEW)], ["", ""]);
    out.put(CA, &new);
    assert_eq!(out.warnings(&[]), "");
}

#[test]
#[ignore = "slow"]
fn no_two_steps_of_a_replacement_pass_as_one() {
    let out = Out::lab();
    let (old, new) = (out.read(CA), out.new_ca());
    out.append(CA, &new);
    out.assert_stopped(RENEW, &["until every host has", "first trust the new CA"]);
    out.assert_refused(&["--add", "d"], 1, "first trust the new CA");
    assert_eq!(out.warnings(&[]), "");
    out.json(&["--add", "d"]);

    out.put(CA, &new);
    out.assert_stopped(RENEW, &["a/node.pem, which its host uses now"]);
    out.put(CA, &(old + &new));
    assert_eq!(out.warnings(RENEW), "");
    out.put(CA, &new);
    assert_eq!(out.warnings(&[]), "");
}

#[test]
fn a_renewal_mends_directories_that_have_only_the_new_ca() {
    let out = Out::lab();
    let earlier = Site::new("Hearth authority neptune 2026-01-01", None);
    HOSTS
        .iter()
        .for_each(|it| out.sign(it, &earlier.issuer, |_| {}));
    out.assert_stopped(&[], &["no CA in that file", "--renew-certificates"]);
    assert_eq!([out.warnings(RENEW), out.warnings(&[])], ["", ""]);
}

#[test]
fn a_certificate_must_name_its_host_and_serve_both_ways() {
    let out = Out::lab();
    out.sign("b", &out.issuer(), |it| {
        it.extended_key_usages = vec![ServerAuth]
    });
    out.assert_stopped(&[], &["b/node.pem", "client auth", "nsctl certs node b"]);
    out.sign("b", &out.issuer(), |it| it.subject_alt_names.clear());
    out.assert_stopped(&[], &["b/node.pem", "not valid for name \"b\""]);

    // An encrypted key hides nothing.
    let key = include_str!("../../../libs/tls/tests/data/aes.key");
    out.put("b/node-key.pem", key);
    out.assert_stopped(&[], &["b/node.pem"]);
    fs::remove_file(out.path("b/node.pem")).unwrap();
    assert_eq!(out.warnings(&[]).matches("refused").count(), 0);
}

#[test]
fn a_hosts_own_file_of_cas_counts() {
    let out = Out::lab();
    out.put("c/own.pem", &Site::new("Site", None).pem);
    out.edit("c/hearthd.toml", "\"ca.pem\"", "\"own.pem\"");
    out.assert_stopped(
        &[],
        &["a/node.pem is refused by nodes that trust c/own.pem"],
    );
    out.append("c/own.pem", &out.read(CA));
    assert_eq!(out.warnings(&[]), "");
}

#[test]
#[ignore = "slow"]
fn a_sites_ca_works_without_its_key_and_its_certificates_stay() {
    let (out, root) = (Out::lab(), Site::new("Site", None));
    let (own, between) = (out.read(CA), Site::new("Site 2", Some(&root)));
    HOSTS
        .iter()
        .for_each(|it| out.sign(it, &between.issuer, |_| {}));
    out.put(CA, &root.pem);
    out.assert_stopped(&[], &["a/node.pem", "no CA in that file"]);

    HOSTS
        .iter()
        .for_each(|it| out.append(&format!("{it}/node.pem"), &between.pem));
    assert!(
        out.warnings(&[])
            .contains("until every host has the new files")
    );
    assert_eq!(out.warnings(&[]), "");

    out.sign("a", &between.issuer, |_| {});
    out.put_ca_everywhere(&(own + &root.pem + &between.pem));
    out.assert_stopped(RENEW, &["a/node.pem cannot be renewed", "CN=Site 2"]);
    fs::remove_file(out.path("admin/ca-key.pem")).unwrap();
    assert_eq!(out.warnings(&[]), "");
}

#[test]
#[ignore = "slow"]
fn nodes_that_do_not_demand_tls_are_not_stopped() {
    for (mode, is_warned) in [("off", false), ("optional", true)] {
        let out = Out::lab();
        out.sign("a", &out.issuer(), |it| it.subject_alt_names.clear());
        out.append(
            "admin/cluster.toml",
            &format!("[settings]\npeer-tls = '{mode}'\n"),
        );
        assert_eq!(
            out.warnings(&[]).contains("a/node.pem is refused"),
            is_warned
        );
        out.edit("admin/cluster.toml", &format!("'{mode}'"), "'required'");
        out.assert_stopped(&[], &["a/node.pem is refused"]);
    }
}

#[test]
fn a_single_node_is_warned_of_a_new_ca() {
    let out = Out::new();
    out.json(&["a"]);
    out.put(CA, &out.new_ca());
    assert!(out.warnings(&[]).contains("no CA in that file"));
    assert_eq!(out.warnings(RENEW), "");
}

#[test]
#[ignore = "slow"]
fn what_has_expired_holds_up_no_other_change() {
    let out = Out::lab();
    out.sign("b", &out.issuer(), |it| {
        it.not_after = date_time_ymd(2001, 1, 1)
    });
    out.append("admin/access.toml", "# changed\n");
    let warned = out.warnings(&[]);
    assert!(
        warned.starts_with("warning: b/node.pem expired on 2001"),
        "{warned}"
    );
    assert_eq!(out.warnings(RENEW), "");

    let (expired, extended) = (out.ca_until(2001), out.ca_until(2200));
    out.put(CA, &expired);
    out.assert_stopped(&[], &["expired on 2001"]);
    out.put_ca_everywhere(&expired);
    assert!(out.warnings(&[]).contains("Extend it"));
    out.put(CA, &(expired + &extended));
    assert_eq!(out.warnings(RENEW), "");
}

#[test]
#[ignore = "slow"]
fn an_expired_ca_is_replaced_in_one_step() {
    let out = Out::lab();
    out.put_ca_everywhere(&out.ca_until(2001));
    out.put(CA, &out.new_ca());
    out.update(RENEW).done();
    assert_eq!(out.warnings(&[]), "");
}
