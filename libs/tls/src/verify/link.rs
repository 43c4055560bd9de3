//! A certificate as a link of a chain: all that its verification needs, and the checks that concern it alone.

use std::net::IpAddr;

use rustls::pki_types::{CertificateDer, ServerName};
use x509_parser::asn1_rs::{Any, Class, Tag};
use x509_parser::extensions::{GeneralSubtree, ParsedExtension, X509Extension};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::Refusal;
use super::names::{self, Constraints, Distinguished, Name};
use super::signature::{PublicKey, SUPPORTED_KEYS, Signature, elements, items};
use crate::Certificate;

const SERVER_AUTH: &str = "1.3.6.1.5.5.7.3.1";
const CLIENT_AUTH: &str = "1.3.6.1.5.5.7.3.2";
const ANY_USAGE: &str = "2.5.29.37.0";

/// The extensions that decide here: subject key identifier, key usage, alternative names, basic constraints, name
/// constraints, authority key identifier, extended key usage, and Netscape's type.
const EVALUATED: [&str; 8] = [
    "2.5.29.14",
    "2.5.29.15",
    "2.5.29.17",
    "2.5.29.19",
    "2.5.29.30",
    "2.5.29.35",
    "2.5.29.37",
    "2.16.840.1.113730.1.1",
];

/// The extensions that may be critical and have no effect in Python either: those about policies and revocation.
const TOLERATED: [&str; 6] = [
    "2.5.29.31",
    "2.5.29.32",
    "2.5.29.33",
    "2.5.29.36",
    "2.5.29.54",
    "1.3.6.1.5.5.7.48.1.5",
];

/// What the owner of a certificate acts as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// It accepts connections.
    Server,
    /// It connects.
    Client,
}

impl Purpose {
    /// Returns `server` or `client`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Client => "client",
        }
    }

    const fn oid(self) -> &'static str {
        match self {
            Self::Server => SERVER_AUTH,
            Self::Client => CLIENT_AUTH,
        }
    }
}

/// A decoded certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) description: Certificate,
    pub(crate) key: PublicKey,
    pub(super) signature: Signature,
    subject: Distinguished,
    issuer: Distinguished,
    serial: Vec<u8>,
    common_names: Vec<String>,
    mail_addresses: Vec<String>,
    pub(super) extensions: Extensions,
    /// The purposes that a `TRUSTED CERTIFICATE` is trusted for, if it lists some.
    trusted_for: Option<Vec<String>>,
    rejected_for: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Extensions {
    /// `None` without basic constraints.
    is_authority: Option<bool>,
    pub(super) path_len_max: Option<u32>,
    /// The purposes that the key usage allows, and whether it allows to sign certificates.
    key_usage: Option<(Vec<Purpose>, bool)>,
    extended_usage: Option<Vec<Purpose>>,
    /// As `key_usage`.
    netscape_type: Option<(Vec<Purpose>, bool)>,
    key_id: Option<Vec<u8>>,
    issuer_key_id: Option<Vec<u8>>,
    issuer_serial: Option<Vec<u8>>,
    alternatives: Vec<Name>,
    pub(super) constraints: Constraints,
    /// An extension that is critical and unknown.
    unhandled: Option<String>,
    /// An extension that decides here, and is malformed or repeated.
    invalid: Option<String>,
}

impl Extensions {
    fn new(all: &[X509Extension<'_>]) -> Self {
        let mut found = Self::default();
        let mut seen = Vec::new();
        for extension in all {
            let oid = extension.oid.to_id_string();
            if EVALUATED.contains(&oid.as_str()) {
                if found.add(extension).is_none() || seen.contains(&oid) {
                    found.invalid = Some(oid.clone());
                }
                seen.push(oid);
            } else if extension.critical && !TOLERATED.contains(&oid.as_str()) {
                found.unhandled = Some(oid);
            }
        }
        found
    }

    /// Returns `None` if the extension is malformed.
    fn add(&mut self, extension: &X509Extension<'_>) -> Option<()> {
        let purposes = |server: bool, client: bool| {
            let both = [(server, Purpose::Server), (client, Purpose::Client)];
            let allowed = both.into_iter().filter(|(is_allowed, _)| *is_allowed);
            allowed.map(|(_, purpose)| purpose).collect::<Vec<_>>()
        };
        match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(basic) => {
                self.is_authority = Some(basic.ca);
                self.path_len_max = basic.path_len_constraint;
            }
            ParsedExtension::KeyUsage(usage) => {
                let client = usage.digital_signature() || usage.key_agreement();
                let server = client || usage.key_encipherment();
                self.key_usage = Some((purposes(server, client), usage.key_cert_sign()));
            }
            // OpenSSL does not take `anyExtendedKeyUsage` for either.
            ParsedExtension::ExtendedKeyUsage(usage) => {
                self.extended_usage = Some(purposes(usage.server_auth, usage.client_auth));
            }
            ParsedExtension::NSCertType(kind) => {
                let allowed = purposes(kind.ssl_server(), kind.ssl_client());
                self.netscape_type = Some((allowed, kind.ssl_ca()));
            }
            ParsedExtension::SubjectKeyIdentifier(id) => self.key_id = Some(id.0.to_vec()),
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                self.issuer_key_id = id.key_identifier.as_ref().map(|id| id.0.to_vec());
                self.issuer_serial = id.authority_cert_serial.map(<[u8]>::to_vec);
            }
            ParsedExtension::SubjectAlternativeName(names) => {
                self.alternatives = names.general_names.iter().map(Name::new).collect();
            }
            ParsedExtension::NameConstraints(constraints) => {
                let lists = [
                    &constraints.permitted_subtrees,
                    &constraints.excluded_subtrees,
                ];
                // The parser leaves out a list that it cannot read, which would permit too much.
                if lists.into_iter().flatten().count() != elements(extension.value)?.len() {
                    return None;
                }
                let [permitted, excluded] = lists.map(|list| {
                    let base = |subtree: &GeneralSubtree<'_>| Name::new(&subtree.base);
                    list.iter().flatten().map(base).collect()
                });
                self.constraints = Constraints {
                    permitted,
                    excluded,
                };
            }
            _ => return None,
        }
        Some(())
    }
}

impl Link {
    /// Decodes a certificate. The error is the reason, for people.
    pub(crate) fn new(der: &[u8]) -> Result<Self, String> {
        let (rest, parsed) = X509Certificate::from_der(der).map_err(|error| error.to_string())?;
        if !rest.is_empty() {
            return Err(format!("{} bytes follow its end", rest.len()));
        }
        let parts = elements(der).unwrap_or_default();
        let ([_, algorithm, _], true) = (
            parts.as_slice(),
            parsed.signature_algorithm == parsed.tbs_certificate.signature
                && parsed.signature_value.unused_bits == 0,
        ) else {
            return Err("its signature is malformed".to_owned());
        };
        let subject = parsed.subject();
        Ok(Self {
            der: der.to_vec().into(),
            description: Certificate::of(&parsed),
            key: PublicKey::new(parsed.public_key()).ok_or("its public key is malformed")?,
            signature: Signature {
                algorithm: algorithm.data.to_vec(),
                oid: parsed.signature_algorithm.algorithm.to_id_string(),
                message: parsed.tbs_certificate.as_ref().to_vec(),
                bytes: parsed.signature_value.data.to_vec(),
            },
            subject: Distinguished::new(subject),
            issuer: Distinguished::new(parsed.issuer()),
            serial: parsed.raw_serial().to_vec(),
            common_names: subject.iter_common_name().filter_map(names::text).collect(),
            mail_addresses: subject.iter_email().filter_map(names::text).collect(),
            extensions: Extensions::new(parsed.extensions()),
            trusted_for: None,
            rejected_for: Vec::new(),
        })
    }

    /// Decodes OpenSSL's `TRUSTED CERTIFICATE`: a certificate, and the purposes that it is trusted and rejected for.
    pub(crate) fn with_trust(der: &[u8]) -> Result<Self, String> {
        let (trust, _) = Any::from_der(der).map_err(|error| error.to_string())?;
        let mut link = Self::new(der.trim_suffix(trust))?;
        if !trust.is_empty() {
            let read = link.read_trust(trust);
            read.ok_or("its trust settings are malformed")?;
        }
        Ok(link)
    }

    fn read_trust(&mut self, der: &[u8]) -> Option<()> {
        let oids = |list: &Any<'_>| -> Option<Vec<String>> {
            let oid = |item: &Any<'_>| Some(item.as_oid().ok()?.to_id_string());
            items(list.data)?.iter().map(oid).collect()
        };
        for part in elements(der)? {
            match (part.class(), part.tag()) {
                (Class::Universal, Tag::Sequence) => self.trusted_for = Some(oids(&part)?),
                (Class::ContextSpecific, Tag(0)) => self.rejected_for = oids(&part)?,
                _ => {}
            }
        }
        Some(())
    }

    /// Returns what its trust settings say about `purpose`; `None` if nothing.
    pub(crate) fn trust(&self, purpose: Purpose) -> Option<bool> {
        let has = |oids: &Vec<String>| {
            oids.iter()
                .any(|oid| oid == purpose.oid() || oid == ANY_USAGE)
        };
        match has(&self.rejected_for) {
            true => Some(false),
            false => self.trusted_for.as_ref().map(has),
        }
    }

    /// Returns true if it names `issuer` as its issuer. The signature is not looked at.
    pub(super) fn names_issuer(&self, issuer: &Self) -> bool {
        let own = &self.extensions;
        let ids = own.issuer_key_id.as_ref();
        let ids = ids.zip(issuer.extensions.key_id.as_ref());
        self.issuer == issuer.subject
            && ids.is_none_or(|(named, id)| named == id)
            && (own.issuer_serial.as_ref()).is_none_or(|serial| *serial == issuer.serial)
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    /// Returns true if OpenSSL takes it for self-signed, which it does without looking at the signature.
    pub(crate) fn is_self_signed(&self) -> bool {
        self.names_issuer(self)
            && (!self.signature.is_supported()
                || !self.key.is_supported()
                || self.signature.fits(&self.key))
    }

    /// Returns true if `other` has the same owner and key, as a renewed certificate has.
    pub(crate) fn is_twin_of(&self, other: &Self) -> bool {
        self.subject == other.subject && self.key == other.key
    }

    /// Returns true if it may sign certificates. A root need not say `CA:TRUE` if it is older than that extension.
    pub(crate) fn may_sign(&self) -> bool {
        let own = &self.extensions;
        let may_sign = |usage: &Option<(_, bool)>| usage.as_ref().map(|(_, may)| *may);
        let is_old_root = || {
            self.is_self_signed()
                && (self.description.version == 1
                    || own.key_usage.is_some()
                    || may_sign(&own.netscape_type) == Some(true))
        };
        may_sign(&own.key_usage) != Some(false) && own.is_authority.unwrap_or_else(is_old_root)
    }

    /// Returns the extension that forbids `purpose` to its owner or, `as_authority`, to those whom it signs.
    pub(crate) fn forbids(&self, purpose: Purpose, as_authority: bool) -> Option<&'static str> {
        let own = &self.extensions;
        let lacks = |allowed: &Vec<Purpose>| !allowed.contains(&purpose);
        let forbids = |usage: &Option<(Vec<Purpose>, bool)>| {
            !as_authority && usage.as_ref().is_some_and(|(allowed, _)| lacks(allowed))
        };
        [
            (
                own.extended_usage.as_ref().is_some_and(lacks),
                "extendedKeyUsage",
            ),
            (forbids(&own.key_usage), "keyUsage"),
            (forbids(&own.netscape_type), "nsCertType"),
        ]
        .into_iter()
        .find_map(|(forbids, extension)| forbids.then_some(extension))
    }

    /// Checks its extensions and its key.
    pub(super) fn check_form(&self, as_authority: bool) -> Result<(), Refusal> {
        let (name, kind) = (self.name(), &self.key.kind);
        if let Some(oid) = &self.extensions.invalid {
            let text = format!("{name} has a malformed or repeated extension {oid}; replace it");
            return Err(Refusal::new("invalid certificate extension", text));
        }
        if let Some(oid) = &self.extensions.unhandled {
            let text = format!("{name} has the unknown extension {oid}; make it without critical");
            return Err(Refusal::new("unhandled critical extension", text));
        }
        let text = || format!("the key of {name} is {kind}; make one of {SUPPORTED_KEYS}");
        match (self.key.is_weak(), self.key.is_supported()) {
            (true, _) if as_authority => Err(Refusal::new("CA certificate key too weak", text())),
            (true, _) => Err(Refusal::new("EE certificate key too weak", text())),
            (_, false) => Err(Refusal::unsupported(text())),
            _ => Ok(()),
        }
    }

    /// Checks the algorithm with which its issuer has signed it.
    pub(super) fn check_signature_algorithm(&self) -> Result<(), Refusal> {
        let name = self.name();
        if let Some(digest) = self.signature.weak_digest() {
            let text = format!("{name} is signed with {digest}; sign it again with SHA-256");
            return Err(Refusal::new("CA signature digest algorithm too weak", text));
        }
        match self.signature.is_supported() {
            true => Ok(()),
            false => Err(Refusal::unsupported(format!(
                "{name} is signed with the algorithm {} or parameters that Hearth lacks; sign it again with SHA-256, \
                 SHA-384 or SHA-512 (for RSA-PSS, with -sigopt rsa_pss_saltlen:digest)",
                self.signature.oid
            ))),
        }
    }

    /// Returns the names that the constraints of its authorities apply to.
    pub(super) fn constrained_names(&self, is_leaf: bool) -> Vec<Name> {
        let mut all = self.extensions.alternatives.clone();
        if !self.subject.is_empty() {
            all.push(Name::Directory(self.subject.clone()));
        }
        all.extend(self.mail_addresses.iter().cloned().map(Name::Mail));
        if is_leaf && !self.has_dns_name() {
            let hosts = self.common_names.iter();
            let hosts = hosts.filter(|name| names::is_dns_name(name));
            all.extend(hosts.cloned().map(Name::Dns));
        }
        all
    }

    /// Returns true if it names `host`: by an alternative name or, if none is a DNS name, by a common name.
    pub(crate) fn names_host(&self, host: &ServerName<'_>, is_as_python: bool) -> bool {
        let alternatives = &self.extensions.alternatives;
        match host {
            ServerName::IpAddress(ip) => alternatives.contains(&Name::of_ip(IpAddr::from(*ip))),
            ServerName::DnsName(host) => {
                let fits = |name: &String| names::names_host(name, host.as_ref(), is_as_python);
                let mut alternatives = alternatives.iter();
                alternatives.any(|name| matches!(name, Name::Dns(name) if fits(name)))
                    || (!self.has_dns_name() && self.common_names.iter().any(fits))
            }
            _ => false,
        }
    }

    /// Returns the hosts that it names, for people.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let common = self.common_names.iter().filter(|name| {
            !self.has_dns_name() && !name.contains(' ') && name.parse::<IpAddr>().is_err()
        });
        let all = common.chain(&self.description.host_names);
        all.map(|name| harmless(name)).collect()
    }

    fn has_dns_name(&self) -> bool {
        let dns = Name::Dns(String::new()).tag();
        let mut alternatives = self.extensions.alternatives.iter();
        alternatives.any(|name| name.tag() == dns)
    }

    /// Returns its subject in quotes, for messages.
    pub(crate) fn name(&self) -> String {
        format!("\"{}\"", harmless(&self.description.subject))
    }
}

/// Returns a stranger's text within a bound, and without characters that would act in a log or a terminal.
fn harmless(text: &str) -> String {
    hearth_text::escape_if(&hearth_text::excerpt(text, 255), hearth_text::is_invisible)
}
