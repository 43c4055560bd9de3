//! Keys, and certificates that an authority signs.
//!
//! They have all extensions that Python 3.13 and later demand (`VERIFY_X509_STRICT`).

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};

use hearth_cli::tls::rustls::pki_types::{CertificateDer, DnsName};
use hearth_cli::tls::{Certificate, Identity, read_der};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
};

use super::files::{Made, Pair};
use crate::nsctl::failure::{Failure, failed};

/// Maximum length of the file of a certificate or key in bytes.
const FILE_LEN_MAX: u64 = 4 << 20;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Lifetime of an authority. A new one has to reach every program.
const AUTHORITY_LIFETIME: Duration = DAY.saturating_mul(3652);

/// Lifetime of other certificates: the longest that Apple's systems accept.
const LIFETIME: Duration = DAY.saturating_mul(825);

/// The time before now from which certificates are valid, because clocks differ.
const CLOCK_TOLERANCE: Duration = DAY;

/// Maximum length of a common name (RFC 5280, appendix A.1).
const COMMON_NAME_LEN_MAX: usize = 64;

/// The beginning of the name of each authority that Hearth makes.
const AUTHORITY_NAME: &str = "Hearth authority";

/// The hosts that every server has.
const OWN_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The owner of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Subject {
    /// A name server at these hosts.
    Node(Vec<String>),
    /// A program of this name.
    Client(String),
}

impl Subject {
    /// Creates a node at `hosts`, and at this machine's own names.
    ///
    /// # Errors
    /// [`Failure::Explained`] for a text that is no host.
    pub(crate) fn node(hosts: &[String]) -> Result<Self, Failure> {
        let mut known: Vec<String> = Vec::new();
        for host in hosts.iter().map(String::as_str).chain(OWN_HOSTS) {
            let host = host.trim_matches(['[', ']']);
            if !is_host(host) {
                return Err(failed(
                    format!("invalid host '{host}'"),
                    "expected a name or an IP address, without a port; a wildcard needs two more parts, as in \
                     *.lab.example",
                ));
            }
            if !known.iter().any(|known| known.eq_ignore_ascii_case(host)) {
                known.push(host.to_owned());
            }
        }
        Ok(Self::Node(known))
    }

    /// Creates a client.
    ///
    /// # Errors
    /// [`Failure::Explained`] for a name that is empty or too long.
    pub(crate) fn client(name: &str) -> Result<Self, Failure> {
        match name.trim().is_empty() || name.chars().count() > COMMON_NAME_LEN_MAX {
            true => Err(failed(
                format!("invalid name '{name}'"),
                &format!("expected 1 to {COMMON_NAME_LEN_MAX} characters"),
            )),
            false => Ok(Self::Client(name.to_owned())),
        }
    }

    /// The name, or the first host.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Node(hosts) => hosts.first().map_or("", String::as_str),
            Self::Client(name) => name,
        }
    }

    fn names(&self) -> Vec<String> {
        match self {
            Self::Node(hosts) => hosts.clone(),
            Self::Client(name) => vec![name.clone()],
        }
    }

    fn params(&self) -> Result<CertificateParams, rcgen::Error> {
        let (hosts, usages) = match self {
            // Nodes connect to each other.
            Self::Node(hosts) => (
                hosts.clone(),
                vec![
                    ExtendedKeyUsagePurpose::ServerAuth,
                    ExtendedKeyUsagePurpose::ClientAuth,
                ],
            ),
            Self::Client(_) => (Vec::new(), vec![ExtendedKeyUsagePurpose::ClientAuth]),
        };
        let mut params = CertificateParams::default();
        params.subject_alt_names = hosts
            .into_iter()
            .map(|host| match host.parse::<IpAddr>() {
                Ok(address) => Ok(SanType::IpAddress(address)),
                Err(_) => Ok(SanType::DnsName(host.try_into()?)),
            })
            .collect::<Result<_, rcgen::Error>>()?;
        // Of a longer host name, the first part has at most 63 characters.
        let name = match self.name() {
            name if name.len() > COMMON_NAME_LEN_MAX => name.split('.').next().unwrap_or(name),
            name => name,
        };
        params.distinguished_name = named(name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;
        Ok(params)
    }
}

/// An authority that signs certificates.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    not_after: SystemTime,
}

impl Authority {
    /// Makes an authority, named after this machine and the day.
    pub(crate) fn create(host: &str, now: SystemTime) -> Result<Made, Failure> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(internal)?;
        let name = format!("{AUTHORITY_NAME} {host} {}", date(now)).replace("  ", " ");
        let not_after = now + AUTHORITY_LIFETIME;
        let mut params = CertificateParams::default();
        params.distinguished_name = named(&name);
        params.not_before = (now - CLOCK_TOLERANCE).into();
        params.not_after = not_after.into();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.use_authority_key_identifier_extension = true;
        let certificate = params.self_signed(&key).map_err(internal)?;
        Ok(Made {
            certificate: certificate.pem(),
            key: Some(key.serialize_pem()),
            names: vec![name],
            not_after,
        })
    }

    /// Returns the authority that [`Self::create`] has made.
    pub(crate) fn of(made: &Made) -> Result<Self, Failure> {
        let key = KeyPair::from_pem(made.key.as_deref().unwrap_or_default()).map_err(internal)?;
        Ok(Self {
            issuer: Issuer::from_ca_cert_pem(&made.certificate, key).map_err(internal)?,
            not_after: made.not_after,
        })
    }

    /// Returns true if [`Self::create`] gives an authority such a subject.
    pub(crate) fn is_of_hearth(subject: &str) -> bool {
        subject.starts_with(&format!("CN={AUTHORITY_NAME} "))
    }

    /// Describes the certificate that belongs to the key of `pair`; without such a key, the first in the file.
    pub(crate) fn certificate(pair: &Pair) -> Option<Certificate> {
        let own = own_certificate(pair).map(|(_, certificate)| certificate);
        own.or_else(|| {
            Certificate::read(&pair.certificate)
                .ok()?
                .into_iter()
                .next()
        })
    }

    /// Reads the authority in the files of `pair`. The file of its certificate may have others too.
    ///
    /// # Errors
    /// [`Failure::Explained`] if there is none, or it cannot sign.
    pub(crate) fn read(pair: &Pair, now: SystemTime) -> Result<Self, Failure> {
        let file = pair.certificate.display();
        if !pair.certificate.exists() {
            return Err(failed(
                format!("there is no authority: {file} does not exist"),
                "`nsctl certs init` makes one; --dir DIR names the directory of an existing one",
            ));
        }
        let unusable = |reason: String| {
            failed(
                reason,
                "the CA's certificate and its key must be in these files, unencrypted",
            )
        };
        let Some((der, certificate)) = own_certificate(pair) else {
            // These tell the reason best.
            Identity::read(&pair.certificate, Some(&pair.key), None)
                .map_err(|error| unusable(error.to_string()))?;
            read_key(&pair.key)?;
            let key = pair.key.display();
            return Err(unusable(format!(
                "no certificate in {file} belongs to {key}"
            )));
        };
        if !certificate.is_authority || certificate.not_after < now {
            let until = date(certificate.not_after);
            return Err(failed(
                format!("{file} cannot sign certificates"),
                &match certificate.is_authority {
                    true => {
                        format!("it was valid until {until}; make a new CA in another directory")
                    }
                    false => "it is not the certificate of a CA".to_owned(),
                },
            ));
        }
        let key = read_key(&pair.key)?;
        let issuer = Issuer::from_ca_cert_der(&der, key).map_err(internal)?;
        Ok(Self {
            issuer,
            not_after: certificate.not_after,
        })
    }

    /// Makes a key and its certificate.
    pub(crate) fn issue(&self, subject: &Subject, now: SystemTime) -> Result<Made, Failure> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(internal)?;
        let mut made = self.sign(subject, &key, now)?;
        made.key = Some(key.serialize_pem());
        Ok(made)
    }

    /// Makes a certificate for the key in `key_file`.
    pub(crate) fn issue_again(
        &self,
        subject: &Subject,
        key_file: &Path,
        now: SystemTime,
    ) -> Result<Made, Failure> {
        self.sign(subject, &read_key(key_file)?, now)
    }

    fn sign(&self, subject: &Subject, key: &KeyPair, now: SystemTime) -> Result<Made, Failure> {
        let not_before = now - CLOCK_TOLERANCE;
        let not_after = self.not_after.min(not_before + LIFETIME);
        let mut params = subject.params().map_err(internal)?;
        params.not_before = not_before.into();
        params.not_after = not_after.into();
        // The key of a renewed certificate is the old one, and two certificates must not have the same number.
        params.serial_number = Some(rand::random::<u64>().into());
        let certificate = params.signed_by(key, &self.issuer).map_err(internal)?;
        Ok(Made {
            certificate: certificate.pem(),
            key: None,
            names: subject.names(),
            not_after,
        })
    }
}

/// Returns the certificate that belongs to the key of `pair`. Of an authority that was extended, it is the one that lasts longest.
fn own_certificate(pair: &Pair) -> Option<(CertificateDer<'static>, Certificate)> {
    let key = read_key(&pair.key).ok()?.subject_public_key_info();
    let all = read_der(&pair.certificate).ok()?.into_iter();
    all.filter_map(|der| Certificate::from_der(&der).ok().map(|it| (der, it)))
        .filter(|(_, it)| it.public_key == key)
        .max_by_key(|(_, it)| it.not_after)
}

/// Returns true if clients can compare `text` with the host that they connect to.
fn is_host(text: &str) -> bool {
    let name = match text.strip_prefix("*.") {
        Some(domain) if !domain.contains('.') => return false,
        Some(domain) => domain,
        None => text,
    };
    text.parse::<IpAddr>().is_ok() || DnsName::try_from(name).is_ok()
}

fn named(name: &str) -> DistinguishedName {
    let mut named = DistinguishedName::new();
    named.push(DnType::CommonName, name);
    named
}

fn read_key(file: &Path) -> Result<KeyPair, Failure> {
    let text = read_text(file)?;
    KeyPair::from_pem(&text).map_err(|error| {
        failed(
            format!("the key in {} cannot be used: {error}", file.display()),
            "expected an unencrypted private key in PEM format",
        )
    })
}

fn read_text(file: &Path) -> Result<String, Failure> {
    let text = hearth_text::TextFile::new(file, FILE_LEN_MAX).read();
    text.map_err(|error| failed(error.to_string(), "expected a file in PEM format"))
}

/// Returns the day of `time` in UTC, such as `2029-03-25`.
pub(crate) fn date(time: SystemTime) -> String {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let moment = match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(after) => epoch + after,
        Err(before) => epoch - before.duration(),
    };
    moment.date().to_string()
}

fn internal(error: rcgen::Error) -> Failure {
    failed(
        format!("the certificate cannot be made: {error}"),
        "the CA may have a kind of key that cannot be used here; `nsctl certs init` makes one that can",
    )
}
