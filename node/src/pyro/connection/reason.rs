//! The reasons for which clients are refused or dropped, as the log tells them: each with its fix.
//!
//! Most of these clients print no more than "Failed to locate the nameserver". The log line of the server is the only
//! place where the cause can be read.

use std::borrow::Cow;
use std::fmt;
use std::io;

use hearth_tls::rustls::{CertificateError, Error as TlsError};
use hearth_tls::{NotTls, Refusal};
use hearth_wire::frame::Foreign;
use hearth_wire::{DecodeError, Family, Frame, Serializer};

/// The reason why a connection was ended, and its fix if there is one.
#[derive(Debug, Clone)]
pub(crate) struct Reason {
    /// May contain text from the client.
    pub(super) text: String,
    /// What an operator or the author of the program can do. Contains nothing from the client.
    pub(super) fix: Option<Cow<'static, str>>,
}

impl Reason {
    /// Creates a reason with its fix.
    pub(super) fn new(text: impl Into<String>, fix: impl Into<Cow<'static, str>>) -> Self {
        Self {
            text: text.into(),
            fix: Some(fix.into()),
        }
    }

    /// The reason for bytes that belong to another protocol.
    pub(super) fn foreign(found: Foreign) -> Self {
        match found {
            Foreign::Tls => Self::new(
                "the client speaks TLS, and this server does not",
                "turn SSL off in the program (PYRO_SSL or config.SSL), or start this server with --tls-cert",
            ),
            Foreign::Http => Self::new(
                "the client speaks HTTP, and this port is for Pyro programs",
                "browsers and probes have a port of their own (--http PORT); `nsctl ping` is a health check, too",
            ),
            _ => Self::new(
                "the client does not speak Pyro",
                "find the program at the peer's address that connects to this port",
            ),
        }
    }

    /// The reason for a failed TLS handshake. `None` for an error of another kind.
    pub(super) fn of_tls(error: &io::Error) -> Option<Self> {
        let source = error.get_ref()?;
        if source.is::<NotTls>() {
            return Some(Self::new(
                "the client does not speak TLS, and this server demands it",
                "set PYRO_SSL=1 and PYRO_SSL_CACERTS for the program, or start this server with --tls optional",
            ));
        }
        if let Some(refusal) = source.downcast_ref::<Refusal>() {
            return Some(format!("the client's certificate is refused: {refusal}").into());
        }
        let error: &TlsError = source.downcast_ref()?;
        Some(match error {
            TlsError::NoCertificatesPresented => Self::new(
                "the client has no certificate, and this server demands one",
                "set PYRO_SSL_CLIENTCERT for the program (nsctl certs client NAME makes a certificate); if it has one, \
                 its key must be RSA, ECDSA with P-256, P-384 or P-521, or Ed25519",
            ),
            TlsError::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. },
            ) => Self::new(
                format!("the client's certificate is refused: {error}"),
                "give the program a new certificate (nsctl certs client NAME makes one)",
            ),
            TlsError::InvalidCertificate(CertificateError::InvalidPurposeContext { .. }) => {
                Self::new(
                    format!("the client's certificate is refused: {error}"),
                    "give the program a certificate for clients (nsctl certs client NAME makes one)",
                )
            }
            TlsError::InvalidCertificate(CertificateError::NotValidYetContext { .. }) => Self::new(
                format!("the client's certificate is refused: {error}"),
                "compare the clocks of this machine and of the one that made the certificate",
            ),
            TlsError::InvalidCertificate(_) => Self::new(
                format!("the client's certificate is refused: {error}"),
                "give the program a certificate of a CA in this server's --tls-client-ca",
            ),
            TlsError::AlertReceived(_) => Self::new(
                format!("the client refuses this server's certificate or TLS: {error}"),
                "PYRO_SSL_CACERTS of the program must name the CA of this server's certificate, and the \
                 certificate the host that the program connects to (nsctl certs show)",
            ),
            _ => format!("TLS: {error}").into(),
        })
    }

    /// The reason for a serializer that is not accepted.
    pub(super) fn serializer(frame: &Frame, text: String) -> Self {
        let Some(serializer) = Serializer::from_id(frame.serializer_id, frame.family) else {
            return text.into();
        };
        let name = serializer.name();
        let fix = match serializer {
            // These are accepted by default, so the server has a list of its own.
            Serializer::Serpent | Serializer::Marshal | Serializer::Json => format!(
                "add {name} to this server's PYRO_SERIALIZERS_ACCEPTED, or set the client's PYRO_SERIALIZER to one in \
                 that list"
            ),
            _ => format!(
                "start this server with PYRO_SERIALIZERS_ACCEPTED=serpent,marshal,json,{name}, or the program with \
                 PYRO_SERIALIZER=serpent"
            ),
        };
        Self::new(format!("{text} ({name})"), fix)
    }

    /// The reason for a Pyro5 client of a server with an HMAC key.
    pub(super) fn unsigned(text: &str) -> Self {
        Self::new(
            text,
            "admit Pyro5 programs by an access rule with without_key = true (--access) or by client certificates, or \
             give them a name server without a key",
        )
    }

    /// The reason for an object that is not here.
    pub(super) fn object(text: String) -> Self {
        Self::new(
            text,
            "the program uses the URI of another server that had this port before; look the object up again",
        )
    }
}

impl From<String> for Reason {
    fn from(text: String) -> Self {
        Self { text, fix: None }
    }
}

impl From<&str> for Reason {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<&DecodeError> for Reason {
    fn from(error: &DecodeError) -> Self {
        match error {
            DecodeError::NotPyro { found, .. } => Self::foreign(*found),
            DecodeError::Version { found, .. } => Self::new(
                format!(
                    "the client speaks version {found} of Pyro's protocol, and this server {} (Pyro4) and {} (Pyro5)",
                    Family::Pyro4.version(),
                    Family::Pyro5.version()
                ),
                "install a current Pyro4 or Pyro5 for the program",
            ),
            DecodeError::HmacMissing => Self::new(
                format!("{error}: this server has an HMAC key, and the client does not use one"),
                "give the program this server's key: locateNS(hmac_key=...), and PYRO_HMAC_KEY for pyro4-nsc and nsctl",
            ),
            DecodeError::HmacUnexpected => Self::new(
                format!("{error}: the client uses an HMAC key, and this server has none"),
                "start this server with the same key in PYRO_HMAC_KEY, or take the key away from the program",
            ),
            DecodeError::HmacMismatch => Self::new(
                format!("{error}: the client uses another HMAC key than this server"),
                "give the program the key in this server's PYRO_HMAC_KEY, without spaces around it",
            ),
            DecodeError::TooLarge { .. } => Self::new(
                error.to_string(),
                "start this server with PYRO_MAX_MESSAGE_SIZE=67108864, the maximum in bytes, or let the program send \
                 less in one call",
            ),
            _ => error.to_string().into(),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
