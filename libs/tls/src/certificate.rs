//! The facts of a certificate that people and access rules need.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustls::pki_types::CertificateDer;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::{
    OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER, OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_SUBJECT_KEY_IDENTIFIER,
};
use x509_parser::prelude::X509Certificate;
use x509_parser::time::ASN1Time;

use crate::TlsError;
use crate::identity::read_certificates;
use crate::verify::{Link, attribute_text};

/// A description of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Certificate {
    /// The subject, for people, such as `CN=alpha, O=Lab`.
    pub subject: String,
    /// The authority that signed it, in the same form.
    pub issuer: String,
    /// The common name of the subject and then its alternative names: DNS names, IP and mail addresses, and URIs.
    pub names: Vec<String>,
    /// Those of the names that clients compare with the host of a server: alternative DNS names and IP addresses.
    pub host_names: Vec<String>,
    /// The version, 1 to 3. Only version 3 says what a certificate may be used for.
    pub version: u32,
    /// The public key, in DER format.
    pub public_key: Vec<u8>,
    /// The time from which it is valid.
    pub not_before: SystemTime,
    /// The time at which its validity ends.
    pub not_after: SystemTime,
    /// True if it may sign other certificates.
    pub is_authority: bool,
    /// True if it may identify a server.
    pub is_for_servers: bool,
    /// True if it may identify a client.
    pub is_for_clients: bool,
    /// The extensions that it lacks and that Python 3.13 and later demand: of an authority, if anyone but itself is
    /// verified with it.
    pub missing_extensions: Vec<&'static str>,
}

impl Certificate {
    /// Reads the descriptions of all certificates in a PEM file; at least one.
    ///
    /// # Errors
    /// [`TlsError`] if the file cannot be read, or has no certificate or one that cannot be decoded.
    pub fn read(file: &Path) -> Result<Vec<Self>, TlsError> {
        let links = read_certificates(file)?.into_iter();
        Ok(links.map(|link| link.description).collect())
    }

    /// Reads the description from a certificate in DER format.
    ///
    /// # Errors
    /// The reason, for people, if it is not a certificate.
    pub fn from_der(der: &[u8]) -> Result<Self, String> {
        Link::new(der).map(|link| link.description)
    }

    pub(crate) fn of(parsed: &X509Certificate<'_>) -> Self {
        let mut names: Vec<String> = parsed
            .subject()
            .iter_common_name()
            .filter_map(attribute_text)
            .collect();
        let mut host_names = Vec::new();
        let mut usage = None;
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectAlternativeName(alternatives) => {
                    for name in &alternatives.general_names {
                        let Some(text) = text(name) else { continue };
                        if matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_)) {
                            host_names.push(text.clone());
                        }
                        if !names.contains(&text) {
                            names.push(text);
                        }
                    }
                }
                ParsedExtension::ExtendedKeyUsage(extended) => usage = Some(extended),
                _ => {}
            }
        }
        Self {
            subject: parsed.subject().to_string(),
            issuer: parsed.issuer().to_string(),
            names,
            host_names,
            version: parsed.version().0.saturating_add(1),
            public_key: parsed.public_key().raw.to_vec(),
            not_before: system_time(parsed.validity().not_before),
            not_after: system_time(parsed.validity().not_after),
            is_authority: parsed.is_ca(),
            is_for_servers: usage.is_none_or(|usage| usage.server_auth),
            is_for_clients: usage.is_none_or(|usage| usage.client_auth),
            missing_extensions: missing_extensions(parsed),
        }
    }

    /// Reads the names of a client's certificate, in the order of [`Self::names`]. A certificate that cannot be read
    /// has none.
    pub fn names_of(der: &CertificateDer<'_>) -> Vec<String> {
        Self::from_der(der).map_or_else(|_| Vec::new(), |certificate| certificate.names)
    }
}

fn missing_extensions(parsed: &X509Certificate<'_>) -> Vec<&'static str> {
    let has = |oid| parsed.extensions().iter().any(|found| found.oid == oid);
    let is_own_issuer = parsed.subject().as_raw() == parsed.issuer().as_raw();
    let demanded = [
        (OID_X509_EXT_KEY_USAGE, "key usage", parsed.is_ca()),
        (
            OID_X509_EXT_SUBJECT_KEY_IDENTIFIER,
            "subject key identifier",
            parsed.is_ca(),
        ),
        (
            OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER,
            "authority key identifier",
            !is_own_issuer,
        ),
    ];
    let missing = demanded
        .into_iter()
        .filter(|(oid, _, is_demanded)| *is_demanded && !has(oid.clone()));
    missing.map(|(_, name, _)| name).collect()
}

/// The text of an alternative name. Other kinds of names identify nobody here.
fn text(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text) => {
            Some((*text).to_owned())
        }
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => Some(Ipv4Addr::from(<[u8; 4]>::try_from(*bytes).ok()?).to_string()),
            16 => Some(Ipv6Addr::from(<[u8; 16]>::try_from(*bytes).ok()?).to_string()),
            _ => None,
        },
        _ => None,
    }
}

fn system_time(time: ASN1Time) -> SystemTime {
    let seconds = Duration::from_secs(time.timestamp().unsigned_abs());
    let shifted = if time.timestamp() < 0 {
        SystemTime::UNIX_EPOCH.checked_sub(seconds)
    } else {
        SystemTime::UNIX_EPOCH.checked_add(seconds)
    };
    shifted.unwrap_or(SystemTime::UNIX_EPOCH)
}
