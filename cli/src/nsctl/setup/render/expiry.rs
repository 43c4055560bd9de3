//! Warnings about the certificates in a cluster's directory that expire.

use std::path::Path;
use std::time::SystemTime;

use hearth_cli::tls::{Certificate, EXPIRY_NOTICE};

use crate::nsctl::certificates::{Authority, Pair, date};
use crate::nsctl::setup::execute::host_commands::{cluster_command, path_word};
use crate::nsctl::setup::render::contents::{CA, CA_KEY, CERTIFICATE};
use crate::nsctl::setup::spec::host::{ADMIN, Node};

/// Names the hosts whose certificates have expired, or will soon.
pub(crate) fn of_hosts<'a>(out: &Path, nodes: impl Iterator<Item = &'a Node>) -> Option<String> {
    let ending = |node: &Node| {
        let end = end_of(&out.join(&node.name).join(CERTIFICATE))?;
        is_near(end).then(|| format!("{}/{CERTIFICATE} {}", node.name, expires(end)))
    };
    let all = Vec::from_iter(nodes.filter_map(ending)).join(", ");
    let command = cluster_command("update", out);
    (!all.is_empty()).then(|| format!("{all}; run {command} --renew-certificates"))
}

/// Warns if the CA expires soon, or has cut short a certificate that is valid until `renewed`.
pub(crate) fn of_authority(out: &Path, renewed: Option<SystemTime>) -> Option<String> {
    let admin = out.join(ADMIN);
    let end = Authority::certificate(&Pair::of_authority(&admin))?.not_after;
    // The command would keep only the first of several certificates.
    let how = match Certificate::read(&admin.join(CA)).ok()?.len() {
        1 => format!(
            "(cd {} && openssl x509 -in {CA} -signkey {CA_KEY} -days 3650 -out new.pem && mv new.pem {CA})",
            path_word(&admin)
        ),
        _ => {
            "see docs/guides/certificates-and-keys.md, and keep the other certificates in the file"
                .to_owned()
        }
    };
    (is_near(end) || Some(end) == renewed).then(|| {
        format!(
            "the CA in {ADMIN}/{CA} {}, and no certificate outlasts it. Extend it, renew the certificates, and give TLS clients the \
             new {CA}: {how}",
            expires(end)
        )
    })
}

fn end_of(file: &Path) -> Option<SystemTime> {
    Some(Certificate::read(file).ok()?.first()?.not_after)
}

fn is_near(end: SystemTime) -> bool {
    end < SystemTime::now() + EXPIRY_NOTICE
}

fn expires(end: SystemTime) -> String {
    let is_past = end < SystemTime::now();
    let verb = if is_past { "expired" } else { "expires" };
    format!("{verb} on {}", date(end))
}
