//! A certificate with its private key.

use std::path::Path;
use std::sync::Arc;

use pkcs8::EncryptedPrivateKeyInfoRef;
use pkcs8::der::{Decode, SecretDocument};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use rustls::sign::CertifiedKey;

use crate::config::provider;
use crate::verify::check_name;
use crate::{Certificate, TlsError, files};

const ENCRYPTED_BEGIN: &str = "-----BEGIN ENCRYPTED PRIVATE KEY-----";
const ENCRYPTED_END: &str = "-----END ENCRYPTED PRIVATE KEY-----";

/// A certificate with its private key and the certificates of the authorities between it and a root.
#[derive(Debug, Clone)]
pub struct Identity {
    pub(crate) key: Arc<CertifiedKey>,
}

impl PartialEq for Identity {
    /// Compares the certificates, which differ whenever the keys do.
    fn eq(&self, other: &Self) -> bool {
        self.key.cert == other.key.cert
    }
}

impl Identity {
    /// Reads the certificates in `certificate_file` and the private key in `key_file`, both in PEM format. Without a
    /// `key_file`, the key is in `certificate_file` too, as with Python's ssl module.
    ///
    /// # Errors
    /// [`TlsError`] if a file cannot be read, the key cannot be decrypted, or it belongs to another certificate.
    pub fn read(
        certificate_file: &Path,
        key_file: Option<&Path>,
        password: Option<&[u8]>,
    ) -> Result<Self, TlsError> {
        let chain = read_certificates(certificate_file)?;
        let key_file = key_file.unwrap_or(certificate_file);
        let der = read_key(key_file, password)?;
        let unusable = |reason: String| TlsError::Key {
            file: files::name(key_file),
            reason,
        };
        let key = provider()
            .key_provider
            .load_private_key(der)
            .map_err(|error| unusable(error.to_string()))?;
        let identity = Self {
            key: Arc::new(CertifiedKey::new(chain, key)),
        };
        let certificate = identity
            .certificate()
            .map_err(|reason| TlsError::Certificate {
                file: files::name(certificate_file),
                reason,
            })?;
        match identity.key.key.public_key() {
            Some(key) if key.as_ref() != certificate.public_key => {
                let certificate = files::name(certificate_file);
                Err(unusable(format!(
                    "it does not belong to the certificate in {certificate}"
                )))
            }
            _ => Ok(identity),
        }
    }

    /// Returns true if a client that connects to `host`, a name or an IP address, finds it in the certificate.
    pub fn covers(&self, host: &str) -> bool {
        match (self.key.cert.first(), ServerName::try_from(host)) {
            (Some(der), Ok(host)) => check_name(der, &host).is_ok(),
            _ => false,
        }
    }

    /// Returns the hosts that the certificate names: its alternative names, or without any its common name.
    pub fn hosts(&self) -> Vec<String> {
        match self.certificate() {
            Ok(certificate) if certificate.host_names.is_empty() => {
                certificate.names.into_iter().take(1).collect()
            }
            Ok(certificate) => certificate.host_names,
            Err(_) => Vec::new(),
        }
    }

    /// Describes the certificate.
    ///
    /// # Errors
    /// The reason, for people, if it cannot be decoded.
    pub fn certificate(&self) -> Result<Certificate, String> {
        self.key.cert.first().map_or_else(
            || Err("no certificate".to_owned()),
            |der| Certificate::from_der(der),
        )
    }
}

/// Reads all certificates in a PEM file; at least one.
pub(crate) fn read_certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let content = files::read(file)?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&content).collect();
    let certificates = certificates.map_err(|error| TlsError::Certificate {
        file: files::name(file),
        reason: error.to_string(),
    })?;
    if certificates.is_empty() {
        return Err(TlsError::NoCertificate {
            file: files::name(file),
        });
    }
    Ok(certificates)
}

fn read_key(file: &Path, password: Option<&[u8]>) -> Result<PrivateKeyDer<'static>, TlsError> {
    let content = files::read(file)?;
    let text = String::from_utf8_lossy(&content);
    if let Some(block) = encrypted_block(&text) {
        let password = password.ok_or_else(|| TlsError::NoPassword {
            file: files::name(file),
        })?;
        return decrypt(block, password).map_err(|reason| TlsError::Undecryptable {
            file: files::name(file),
            reason,
        });
    }
    if text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(TlsError::OutdatedEncryption {
            file: files::name(file),
        });
    }
    PrivateKeyDer::from_pem_slice(&content).map_err(|_| TlsError::NoKey {
        file: files::name(file),
    })
}

/// Returns the first encrypted key of a PEM file, with its frame.
fn encrypted_block(text: &str) -> Option<&str> {
    let block = text.get(text.find(ENCRYPTED_BEGIN)?..)?;
    block.get(..block.find(ENCRYPTED_END)? + ENCRYPTED_END.len())
}

fn decrypt(block: &str, password: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let (_, document) = SecretDocument::from_pem(block).map_err(|error| error.to_string())?;
    let encrypted = EncryptedPrivateKeyInfoRef::from_der(document.as_bytes())
        .map_err(|error| error.to_string())?;
    let key = encrypted
        .decrypt(password)
        .map_err(|_| "wrong password, or an encryption that is not supported".to_owned())?;
    Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into())
}
