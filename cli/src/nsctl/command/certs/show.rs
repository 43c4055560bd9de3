//! The description of a certificate for people.

use std::path::Path;
use std::time::SystemTime;

use hearth_cli::tls::{Certificate, EXPIRY_NOTICE};
use serde_json::{Value as Json, json};

use crate::nsctl::certificates::{date, find_key, read};
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::counted;

const DAY_SECONDS: u64 = 24 * 3600;

/// Describes the certificates in `file`, and the key of the first.
pub(super) fn run(file: &Path, now: SystemTime) -> Result<Outcome, Failure> {
    let certificates = read(file)?;
    let key = find_key(file);
    let mut lines = Vec::new();
    let mut documents = Vec::new();
    for (index, certificate) in certificates.iter().enumerate() {
        if index > 0 {
            lines.push(String::new());
        }
        let key = match (index, &key) {
            (0, Some(key)) => Some(key.display().to_string()),
            (0, None) => Some("none in this directory, or only an encrypted one".to_owned()),
            _ => None,
        };
        let facts = [
            ("owner", Some(certificate.subject.clone())),
            ("good for", Some(purpose(certificate).to_owned())),
            ("hosts", list(&certificate.host_names)),
            ("signed by", Some(issuer(certificate).to_owned())),
            ("valid", Some(validity(certificate, now))),
            ("key", key),
        ];
        for (name, value) in facts {
            lines.extend(value.map(|value| format!("{:<11}{value}", format!("{name}:"))));
        }
        let warnings = warnings(certificate, now);
        lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
        documents.push(document(certificate, now, &warnings));
    }
    let is_valid = certificates
        .first()
        .is_some_and(|first| first.not_before <= now && now <= first.not_after);
    Ok(Outcome::Report {
        lines,
        json: json!({
            "file": file.display().to_string(),
            "key": key.map(|key| key.display().to_string()),
            "certificates": documents,
        }),
        exit_code: u8::from(!is_valid),
    })
}

fn purpose(certificate: &Certificate) -> &'static str {
    match (certificate.is_for_servers, certificate.is_for_clients) {
        _ if certificate.is_authority => "signing other certificates, as a CA",
        (true, true) => "name servers, nodes of a cluster, and clients",
        (true, false) => "name servers; nodes of a cluster need one for clients as well",
        (false, true) => "clients",
        (false, false) => "neither servers nor clients",
    }
}

fn issuer(certificate: &Certificate) -> &str {
    match certificate.issuer == certificate.subject {
        true => "itself",
        false => &certificate.issuer,
    }
}

fn validity(certificate: &Certificate, now: SystemTime) -> String {
    let (from, until) = (date(certificate.not_before), date(certificate.not_after));
    match certificate.not_after.duration_since(now) {
        _ if now < certificate.not_before => format!("from {from} until {until}"),
        Ok(left) => format!(
            "until {until}, {}",
            counted(left.as_secs() / DAY_SECONDS, "day")
        ),
        Err(_) => format!("until {until}, which is over"),
    }
}

fn warnings(certificate: &Certificate, now: SystemTime) -> Vec<String> {
    let mut warnings = Vec::new();
    let left = certificate.not_after.duration_since(now);
    if now < certificate.not_before {
        warnings.push("it is not valid yet: compare the clocks of the machines".to_owned());
    } else if left.is_err() {
        warnings.push("it has expired, so nobody accepts it".to_owned());
    } else if left.is_ok_and(|left| left < EXPIRY_NOTICE) {
        warnings.push(match certificate.is_authority {
            true => "it expires soon, and all that it signed will be refused then".to_owned(),
            false => "it expires soon: `nsctl certs renew` gives it a new lifetime".to_owned(),
        });
    }
    let is_for_servers = certificate.is_for_servers && !certificate.is_authority;
    if is_for_servers && certificate.host_names.is_empty() {
        warnings.push(
            "it names no host, only an owner: programs accept a server with it at the host of that name alone".to_owned(),
        );
    }
    let missing = certificate.missing_extensions.join(" and ");
    if certificate.version < 3 {
        warnings.push(format!(
            "it has version {}, which Python 3.13 and later refuse",
            certificate.version
        ));
    } else if certificate.is_authority && !missing.is_empty() {
        warnings.push(format!(
            "Python 3.13 and later refuse all certificates that it signed, because it lacks the extension {missing}"
        ));
    } else if !missing.is_empty() {
        warnings.push(format!(
            "Python 3.13 and later refuse it, because it lacks the extension {missing}"
        ));
    }
    warnings
}

fn list(items: &[String]) -> Option<String> {
    Some(items.join(", ")).filter(|text| !text.is_empty())
}

fn document(certificate: &Certificate, now: SystemTime, warnings: &[String]) -> Json {
    let days_left = match certificate.not_after.duration_since(now) {
        Ok(left) => left.as_secs() / DAY_SECONDS,
        Err(_) => 0,
    };
    json!({
        "owner": certificate.subject,
        "issuer": certificate.issuer,
        "names": certificate.names,
        "hosts": certificate.host_names,
        "for_servers": certificate.is_for_servers,
        "for_clients": certificate.is_for_clients,
        "authority": certificate.is_authority,
        "valid_from": date(certificate.not_before),
        "valid_until": date(certificate.not_after),
        "days_left": days_left,
        "warnings": warnings,
    })
}
