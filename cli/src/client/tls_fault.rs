//! The reasons for which TLS with a server fails, in the words of Pyro's own clients.

use std::io;
use std::net::IpAddr;

use hearth_tls::Refusal;
use hearth_tls::rustls::{AlertDescription, CertificateError, Error};

/// The beginning of the texts about a server's certificate.
const VERIFY: &str = "[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed:";

/// The reason for which TLS with a server failed. The texts are those of Python's ssl module, where it has one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsFault {
    /// The server's certificate is not trusted, and neither is an authority that signed it.
    #[error("{VERIFY} unable to get local issuer certificate")]
    NotTrusted,
    /// The server's certificate is for other hosts.
    #[error(
        "{VERIFY} {} mismatch, certificate is not valid for '{host}'.",
        kind_of(host)
    )]
    WrongHost {
        /// The host that the client connects to.
        host: String,
        /// The hosts that the certificate names.
        names: Vec<String>,
    },
    /// The validity of the server's certificate has ended.
    #[error("{VERIFY} certificate has expired")]
    Expired,
    /// The validity of the server's certificate has not begun.
    #[error("{VERIFY} certificate is not yet valid")]
    NotYetValid,
    /// The server's certificate is not for servers.
    #[error("{VERIFY} unsupported certificate purpose")]
    WrongPurpose,
    /// The server's certificate cannot be verified for this reason.
    #[error("{VERIFY} {0}")]
    Unverifiable(String),
    /// An authority of the server's certificate is at fault, or an extension, a key or a signature.
    #[error("{VERIFY} {}", .0.reason)]
    Faulty(Refusal),
    /// The server demands a certificate of the client.
    #[error("[SSL: TLSV13_ALERT_CERTIFICATE_REQUIRED] tlsv13 alert certificate required")]
    NoCertificate,
    /// The server refuses the client's certificate, for this reason.
    #[error("[SSL] the server refuses the client's certificate: {0}")]
    Refused(&'static str),
    /// The server does not speak TLS.
    #[error("[SSL: WRONG_VERSION_NUMBER] wrong version number")]
    NotTls,
    /// The server ended the connection during the handshake.
    #[error("{0}")]
    Ended(&'static str),
    /// Another reason.
    #[error("[SSL] {0}")]
    Other(String),
}

impl TlsFault {
    /// Puts the fault into an error of a connection that comes from TLS.
    pub(crate) fn explain(error: io::Error) -> io::Error {
        let source = error.get_ref().and_then(|source| source.downcast_ref());
        if let Some(refusal) = source.and_then(Refusal::of) {
            return io::Error::new(error.kind(), Self::Faulty(refusal.clone()));
        }
        let fault = match source {
            None => return error,
            Some(Error::InvalidCertificate(error)) => Self::of_certificate(error),
            Some(Error::AlertReceived(alert)) => Self::of_alert(*alert),
            Some(Error::InvalidMessage(_)) => Self::NotTls,
            Some(other) => Self::Other(other.to_string()),
        };
        io::Error::new(error.kind(), fault)
    }

    /// Puts the fault into an error of the handshake.
    pub(crate) fn explain_handshake(error: io::Error) -> io::Error {
        let text = match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                "[SSL: UNEXPECTED_EOF_WHILE_READING] EOF occurred in violation of protocol"
            }
            io::ErrorKind::ConnectionReset => "[Errno 104] Connection reset by peer",
            _ => return Self::explain(error),
        };
        io::Error::new(error.kind(), Self::Ended(text))
    }

    /// Returns the fault in an error of a connection.
    pub fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    /// Returns true if the server refuses this client, as opposed to the client the server.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::NoCertificate | Self::Refused(_))
    }

    /// Returns true if the cause may be an algorithm that this client lacks and Python has.
    pub fn may_be_own_limit(&self) -> bool {
        match self {
            Self::Faulty(refusal) => refusal.is_unsupported,
            other => matches!(other, Self::Other(_) | Self::Unverifiable(_)),
        }
    }

    fn of_certificate(error: &CertificateError) -> Self {
        match error {
            CertificateError::UnknownIssuer => Self::NotTrusted,
            CertificateError::NotValidForNameContext {
                expected,
                presented,
            } => Self::WrongHost {
                host: expected.to_str().into_owned(),
                names: presented.clone(),
            },
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => Self::Expired,
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                Self::NotYetValid
            }
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                Self::WrongPurpose
            }
            other => Self::Unverifiable(other.to_string()),
        }
    }

    fn of_alert(alert: AlertDescription) -> Self {
        match alert {
            AlertDescription::CertificateRequired => Self::NoCertificate,
            AlertDescription::UnknownCA => Self::Refused("tlsv1 alert unknown ca"),
            AlertDescription::CertificateExpired => Self::Refused("it has expired"),
            AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateUnknown
            | AlertDescription::AccessDenied => Self::Refused("it is not accepted"),
            AlertDescription::HandshakeFailure => Self::Other(
                "handshake failure: the server demands a certificate with TLS 1.2, or has only a key or ciphers that \
                 Hearth lacks, such as an RSA-PSS key"
                    .to_owned(),
            ),
            other => Self::Other(format!("the server ends the connection: {other:?}")),
        }
    }
}

fn kind_of(host: &str) -> &'static str {
    match host.parse::<IpAddr>() {
        Ok(_) => "IP address",
        Err(_) => "Hostname",
    }
}
