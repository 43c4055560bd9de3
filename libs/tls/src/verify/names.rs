//! The names in certificates: which are equal, which name a host, and which an authority may give out.

use std::net::IpAddr;

use x509_parser::asn1_rs::Tag;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// A distinguished name as OpenSSL compares it: whatever the type of its strings, their case and their spaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Distinguished(Vec<Vec<(Vec<u8>, Value)>>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    Text(String),
    Bytes(Vec<u8>),
}

impl Distinguished {
    pub(super) fn new(name: &X509Name<'_>) -> Self {
        let attribute = |attribute: &AttributeTypeAndValue<'_>| {
            let value = match text(attribute) {
                Some(text) => {
                    let words: Vec<&str> = text.split_ascii_whitespace().collect();
                    Value::Text(words.join(" ").to_ascii_lowercase())
                }
                None => Value::Bytes(attribute.as_slice().to_vec()),
            };
            (attribute.attr_type().as_bytes().to_vec(), value)
        };
        let parts = name.iter().map(|part| {
            let mut attributes: Vec<_> = part.iter().map(attribute).collect();
            attributes.sort();
            attributes
        });
        Self(parts.collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns the text of a part of a distinguished name, also in the string types of old programs.
pub(crate) fn text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    match attribute.attr_value().tag() {
        Tag::T61String => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => String::from_utf16be(bytes).ok(),
        _ => attribute.as_str().ok().map(str::to_owned),
    }
}

/// A name of a certificate's owner, or the base of a name constraint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Name {
    Dns(String),
    Mail(String),
    Uri(String),
    /// An address; in a constraint, its mask follows.
    Ip(Vec<u8>),
    Directory(Distinguished),
    /// A name with this tag that cannot be compared.
    Other(u32),
}

impl Name {
    pub(super) fn new(name: &GeneralName<'_>) -> Self {
        match name {
            GeneralName::OtherName(..) => Self::Other(0),
            GeneralName::RFC822Name(text) => Self::Mail((*text).to_owned()),
            GeneralName::DNSName(text) => Self::Dns((*text).to_owned()),
            GeneralName::X400Address(_) => Self::Other(3),
            GeneralName::DirectoryName(name) => Self::Directory(Distinguished::new(name)),
            GeneralName::EDIPartyName(_) => Self::Other(5),
            GeneralName::URI(text) => Self::Uri((*text).to_owned()),
            GeneralName::IPAddress(bytes) => Self::Ip(bytes.to_vec()),
            GeneralName::RegisteredID(_) => Self::Other(8),
            GeneralName::Invalid(tag, _) => Self::Other(tag.0),
        }
    }

    pub(super) fn of_ip(ip: IpAddr) -> Self {
        Self::Ip(match ip {
            IpAddr::V4(ip) => ip.octets().to_vec(),
            IpAddr::V6(ip) => ip.octets().to_vec(),
        })
    }

    /// The tag of its kind in RFC 5280.
    pub(super) fn tag(&self) -> u32 {
        match self {
            Self::Mail(_) => 1,
            Self::Dns(_) => 2,
            Self::Directory(_) => 4,
            Self::Uri(_) => 6,
            Self::Ip(_) => 7,
            Self::Other(tag) => *tag,
        }
    }

    /// Returns true if it lies below `base`, a name of the same kind. `None` if they cannot be compared.
    fn is_within(&self, base: &Self) -> Option<bool> {
        Some(match (self, base) {
            (Self::Dns(name), Self::Dns(base)) => strip_suffix(name, base).is_some_and(|front| {
                base.is_empty() || base.starts_with('.') || front.is_empty() || front.ends_with('.')
            }),
            (Self::Mail(address), Self::Mail(base)) => {
                let (user, host) = address.rsplit_once('@')?;
                match base.rsplit_once('@') {
                    Some((only, base)) => {
                        (only.is_empty() || only == user) && host.eq_ignore_ascii_case(base)
                    }
                    None => is_host_within(host, base),
                }
            }
            (Self::Uri(uri), Self::Uri(base)) => {
                let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
                let host = authority.rsplit('@').next()?.split(':').next();
                is_host_within(host.filter(|host| !host.is_empty())?, base)
            }
            (Self::Ip(ip), Self::Ip(base)) => {
                let (network, mask) = base.split_at(base.len() / 2);
                let mut bytes = ip.iter().zip(network).zip(mask);
                base.len() == 2 * ip.len() && bytes.all(|((a, b), mask)| a & mask == b & mask)
            }
            (Self::Directory(name), Self::Directory(base)) => name.0.starts_with(&base.0),
            _ => return None,
        })
    }

    /// Returns true if it is a wildcard that stands for the host `other`.
    fn stands_for(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Dns(pattern), Self::Dns(host)) if names_host(pattern, host, false))
    }
}

/// The names that an authority may, and may not, give out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Constraints {
    pub(super) permitted: Vec<Name>,
    pub(super) excluded: Vec<Name>,
}

impl Constraints {
    pub(super) fn count(&self) -> usize {
        self.permitted.len() + self.excluded.len()
    }

    /// Returns true if the CA may give out the rights of a name.
    ///
    /// Constraints apply to a name only in their own form (RFC 5280, 4.2.1.10), but access rules compare strings. So the
    /// string decides the form, wherever the certificate has it. A CA that is confined to some names vouches for no name
    /// of a form that its constraints do not cover.
    pub(super) fn vouch_for(&self, text: &str) -> bool {
        let name = match text.parse() {
            Ok(ip) => Name::of_ip(ip),
            Err(_) if text.contains(':') => Name::Uri(text.to_owned()),
            Err(_) if text.contains('@') => Name::Mail(text.to_owned()),
            Err(_) => Name::Dns(text.to_owned()),
        };
        let is_covered = self.permitted.iter().any(|base| base.tag() == name.tag());
        (is_covered || self.permitted.is_empty()) && self.check(&name).is_ok()
    }

    /// Checks a name. The error has OpenSSL's words.
    pub(super) fn check(&self, name: &Name) -> Result<(), &'static str> {
        let is_same_kind = |base: &&Name| base.tag() == name.tag();
        let is_within = |base| {
            name.is_within(base)
                .ok_or("unsupported name constraint type")
        };
        let mut is_permitted = None;
        for base in self.permitted.iter().filter(is_same_kind) {
            is_permitted = Some(is_within(base)? || is_permitted == Some(true));
        }
        if is_permitted == Some(false) {
            return Err("permitted subtree violation");
        }
        for base in self.excluded.iter().filter(is_same_kind) {
            if is_within(base)? || name.stands_for(base) {
                return Err("excluded subtree violation");
            }
        }
        Ok(())
    }
}

/// Returns true if `pattern`, a name in a certificate, names `host`. A wildcard is a whole first label before at least
/// two more. Unless `is_as_python`, the host may end with a dot, and a wildcard goes with underscores.
pub(super) fn names_host(pattern: &str, host: &str, is_as_python: bool) -> bool {
    let host = match host.strip_suffix('.') {
        Some(host) if !is_as_python && !pattern.ends_with('.') => host,
        _ => host,
    };
    let is_label = |label: &str| is_label(label) && !(is_as_python && label.contains('_'));
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((first, rest))) => {
            domain.contains('.')
                && domain.split('.').chain([first]).all(is_label)
                && rest.eq_ignore_ascii_case(domain)
        }
        _ => pattern.eq_ignore_ascii_case(host),
    }
}

/// Returns true if a common name is one that constraints on DNS names apply to: it has several labels.
pub(super) fn is_dns_name(text: &str) -> bool {
    let text = text.trim_suffix('.');
    text.contains('.') && text.split('.').all(|label| label == "*" || is_label(label))
}

fn is_label(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// A base that begins with a dot stands for the hosts of a domain; any other for one host.
fn is_host_within(host: &str, base: &str) -> bool {
    strip_suffix(host, base).is_some_and(|front| front.is_empty() != base.starts_with('.'))
}

/// Returns what precedes `suffix`, whatever its case.
fn strip_suffix<'a>(text: &'a str, suffix: &str) -> Option<&'a str> {
    let (front, end) = text.split_at_checked(text.len().checked_sub(suffix.len())?)?;
    end.eq_ignore_ascii_case(suffix).then_some(front)
}
