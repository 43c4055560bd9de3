//! The reasons for refusing a certificate that rustls has no name for.

use std::sync::Arc;
use std::{fmt, io};

use rustls::{CertificateError, Error, OtherError};

/// The reason why a certificate is refused, where [`CertificateError`] cannot tell it: an authority is at fault, or an
/// extension, a key or a signature.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}: {explanation}")]
#[non_exhaustive]
pub struct Refusal {
    /// The reason in OpenSSL's words, such as `certificate has expired`.
    pub reason: &'static str,
    /// Which certificate is at fault, and the way out.
    pub explanation: String,
    /// True if Hearth lacks an algorithm, which OpenSSL may have.
    pub is_unsupported: bool,
}

impl Refusal {
    pub(super) fn new(reason: &'static str, explanation: String) -> Self {
        Self {
            reason,
            explanation,
            is_unsupported: false,
        }
    }

    pub(super) fn unsupported(explanation: String) -> Self {
        Self {
            is_unsupported: true,
            ..Self::new("unsupported algorithm", explanation)
        }
    }

    /// Returns the refusal in an error of rustls.
    pub fn of(error: &Error) -> Option<&Self> {
        match error {
            Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref(),
            _ => None,
        }
    }

    /// Takes a refusal out of rustls's wrapping in the error of a handshake, so that the error reads as a sentence.
    pub fn unwrapped(error: io::Error) -> io::Error {
        let source = error.get_ref().and_then(|source| source.downcast_ref());
        match source.and_then(Self::of) {
            Some(refusal) => io::Error::new(error.kind(), refusal.clone()),
            None => error,
        }
    }
}

/// rustls shows its errors of other kinds with `Debug`.
impl fmt::Debug for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        CertificateError::Other(OtherError(Arc::new(refusal))).into()
    }
}
