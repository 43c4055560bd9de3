//! Warns of the certificates in a cluster's directory that have expired, or will soon.

use std::path::Path;
use std::time::SystemTime;

use hearth_cli::tls::{Certificate, EXPIRY_NOTICE};

use crate::nsctl::certificates::{Authority, Pair, date};
use crate::nsctl::setup::shell::{cluster_command, quote_path};
use crate::nsctl::setup::spec::files::{ADMIN, CA_KEY_PEM, CA_PEM, NODE_PEM};
use crate::nsctl::setup::spec::host::Host;

/// Returns a warning that names those of the `hosts` whose certificates have expired, or will soon.
pub(super) fn hosts_warning<'a>(
    root: &Path,
    hosts: impl Iterator<Item = &'a Host>,
) -> Option<String> {
    let mut expiring = Vec::new();
    for host in hosts {
        if let Some(expiry) = expiry_of(&root.join(&host.name).join(NODE_PEM))
            && is_near(expiry)
        {
            expiring.push(format!("{}/{NODE_PEM} {}", host.name, describe(expiry)));
        }
    }
    if expiring.is_empty() {
        return None;
    }
    let update = cluster_command("update", root);
    Some(format!(
        "{}; run {update} --renew-certificates",
        expiring.join(", ")
    ))
}

/// Returns a warning if the CA expires soon, or if its expiry has shortened a certificate that was renewed until `renewed_until`.
pub(super) fn ca_warning(root: &Path, renewed_until: Option<SystemTime>) -> Option<String> {
    let admin = root.join(ADMIN);
    let expiry = Authority::certificate(&Pair::of_authority(&admin))?.not_after;
    if !is_near(expiry) && Some(expiry) != renewed_until {
        return None;
    }
    // Offer the openssl command only for a file with one certificate, because it would drop all others.
    let how = match Certificate::read(&admin.join(CA_PEM)).ok()?.len() {
        1 => format!(
            "(cd {} && openssl x509 -in {CA_PEM} -signkey {CA_KEY_PEM} -days 3650 -out new.pem && mv new.pem {CA_PEM})",
            quote_path(&admin)
        ),
        _ => {
            "see docs/guides/certificates-and-keys.md, and keep the other certificates in the file"
                .to_owned()
        }
    };
    Some(format!(
        "the CA in {ADMIN}/{CA_PEM} {}, and no certificate outlasts it. Extend it, renew the certificates, and give TLS clients the \
         new {CA_PEM}: {how}",
        describe(expiry)
    ))
}

fn expiry_of(file: &Path) -> Option<SystemTime> {
    Some(Certificate::read(file).ok()?.first()?.not_after)
}

fn is_near(expiry: SystemTime) -> bool {
    expiry < SystemTime::now() + EXPIRY_NOTICE
}

fn describe(expiry: SystemTime) -> String {
    let is_past = expiry < SystemTime::now();
    let verb = if is_past { "expired" } else { "expires" };
    format!("{verb} on {}", date(expiry))
}
