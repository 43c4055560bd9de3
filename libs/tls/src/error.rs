//! Errors of files with certificates and keys.

use std::io;
use std::path::Path;

use crate::files;
use crate::verify::SUPPORTED_KEYS;

/// The reason why a file with certificates or keys cannot be used. The texts name the file and the way out.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The file cannot be read.
    #[error("cannot read {file}: {source}")]
    Unreadable {
        /// The path.
        file: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file exceeds the limit.
    #[error(
        "{file} has more than {len_max} bytes, so it holds something else than certificates and keys"
    )]
    TooLong {
        /// The path.
        file: String,
        /// The limit in bytes.
        len_max: u64,
    },
    /// The file is binary, or text in an unknown encoding.
    #[error("{file} is not in PEM format: {reason}")]
    NotPem {
        /// The path.
        file: String,
        /// The reason.
        reason: String,
    },
    /// Hearth reads the file or directory, but Python's ssl module does not.
    #[error("Python cannot read {file}: {reason}")]
    NotForPython {
        /// The path.
        file: String,
        /// The reason.
        reason: &'static str,
    },
    /// The key has a type that Hearth lacks, and that OpenSSL may have.
    #[error("the key in {file} is {kind}, which Hearth cannot use; make one of {SUPPORTED_KEYS}")]
    UnsupportedKey {
        /// The path.
        file: String,
        /// The type.
        kind: String,
    },
    /// The file contains no certificate.
    #[error("{file} contains no certificate in PEM format (-----BEGIN CERTIFICATE-----)")]
    NoCertificate {
        /// The path.
        file: String,
    },
    /// A certificate cannot be decoded.
    #[error("{file} contains a certificate that cannot be read: {reason}")]
    Certificate {
        /// The path.
        file: String,
        /// The reason.
        reason: String,
    },
    /// The file contains no private key.
    #[error("{file} contains no private key in PEM format (-----BEGIN PRIVATE KEY-----)")]
    NoKey {
        /// The path.
        file: String,
    },
    /// The private key is encrypted, and no password was given.
    #[error("the key in {file} is encrypted, and no password was given")]
    NoPassword {
        /// The path.
        file: String,
    },
    /// The private key cannot be decrypted.
    #[error("the key in {file} cannot be decrypted: {reason}")]
    Undecryptable {
        /// The path.
        file: String,
        /// The reason.
        reason: String,
    },
    /// The private key is encrypted in the format of OpenSSL before 1.0.
    #[error(
        "the key in {file} is encrypted in an outdated format; convert it with \
         openssl pkcs8 -topk8 -in {file} -out NEW_FILE"
    )]
    OutdatedEncryption {
        /// The path.
        file: String,
    },
    /// The private key has an unknown type, or does not belong to the certificate.
    #[error("the key in {file} cannot be used: {reason}")]
    Key {
        /// The path.
        file: String,
        /// The reason.
        reason: String,
    },
    /// No trusted certificate was found, so no peer can be verified.
    #[error(
        "no certificate is trusted, so no {peer} can be verified; name a file of trusted certificates"
    )]
    NoRoots {
        /// `client` or `server`.
        peer: &'static str,
    },
    /// rustls refuses the configuration.
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
}

/// One of the three things that an [`Identity`](crate::Identity) is read from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The file of the certificate.
    Certificate,
    /// The file of the key.
    Key,
    /// The password of the key.
    Password,
}

impl TlsError {
    /// Returns what an error of [`Identity::read`](crate::Identity::read) with `key_file` is about, so that a message can
    /// name its option.
    pub fn part(&self, key_file: Option<&Path>) -> Part {
        match self {
            Self::NoPassword { .. } | Self::Undecryptable { .. } => Part::Password,
            Self::Unreadable { file, .. }
            | Self::TooLong { file, .. }
            | Self::NotPem { file, .. }
            | Self::NotForPython { file, .. }
            | Self::NoKey { file }
            | Self::OutdatedEncryption { file }
            | Self::UnsupportedKey { file, .. }
            | Self::Key { file, .. }
                if key_file.is_some_and(|key| files::name(key) == *file) =>
            {
                Part::Key
            }
            _ => Part::Certificate,
        }
    }

    /// Returns true if Hearth lacks something that Python's ssl module may have.
    pub fn is_unsupported(&self) -> bool {
        matches!(
            self,
            Self::UnsupportedKey { .. } | Self::OutdatedEncryption { .. }
        )
    }
}
