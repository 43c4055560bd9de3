//! A certificate with its private key.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use hearth_text::decode;
use pkcs8::EncryptedPrivateKeyInfoRef;
use pkcs8::der::Decode;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
    ServerName,
};
use rustls::sign::CertifiedKey;

use crate::config::provider;
use crate::files::Pem;
use crate::verify::{Link, issuers};
use crate::{Certificate, Roots, TlsError, files};

/// A certificate with its private key and the certificates of the authorities between it and a root.
#[derive(Debug, Clone)]
pub struct Identity {
    pub(crate) key: Arc<CertifiedKey>,
    /// The certificates of its file.
    pub(crate) chain: Arc<[Link]>,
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
        let file = files::name(key_file);
        let der = read_key(key_file, password)?;
        let public = chain.first().map(|leaf| &leaf.key);
        let key = provider().key_provider.load_private_key(der);
        let key = key.map_err(|error| match public {
            Some(public) if public.is_weak() || !public.is_supported() => {
                let (file, kind) = (file.clone(), public.kind.clone());
                TlsError::UnsupportedKey { file, kind }
            }
            _ => {
                let (file, reason) = (file.clone(), error.to_string());
                TlsError::Key { file, reason }
            }
        })?;
        if let (Some(key), Some(leaf)) = (key.public_key(), chain.first())
            && key.as_ref() != leaf.description.public_key
        {
            let certificate = files::name(certificate_file);
            let mut others = chain.iter().map(|link| &link.description.public_key);
            let reason = match others.any(|other| key.as_ref() == other) {
                true => format!("its certificate must be the first in {certificate}"),
                false => format!("it does not belong to the certificate in {certificate}"),
            };
            return Err(TlsError::Key { file, reason });
        }
        let ders = chain.iter().map(|link| link.der.clone());
        Ok(Self {
            key: Arc::new(CertifiedKey::new(ders.collect(), key)),
            chain: chain.into(),
        })
    }

    /// As [`Self::read`], with the password in a file: its text without the white space at the end, in UTF-8 or UTF-16.
    /// If that does not decrypt the key, the bytes of the file are tried, as `openssl -passout file:` takes them.
    ///
    /// # Errors
    /// As [`Self::read`], and if `password_file` cannot be read.
    pub fn read_with_password_file(
        certificate_file: &Path,
        key_file: Option<&Path>,
        password_file: &Path,
    ) -> Result<Self, TlsError> {
        let bytes = files::read(password_file)?;
        let text = decode(&bytes).map_or_else(|_| bytes.clone(), String::into_bytes);
        let first_line = bytes.split(|byte| *byte == b'\n').next();
        let mut passwords = vec![bytes.trim_ascii_end(), first_line.unwrap_or_default()];
        passwords.dedup();
        passwords.retain(|password| *password != text.trim_ascii_end());
        let read = |password| Self::read(certificate_file, key_file, Some(password));
        let mut identity = read(text.trim_ascii_end());
        for password in passwords {
            if matches!(identity, Err(TlsError::Undecryptable { .. })) {
                identity = read(password);
            }
        }
        identity
    }

    /// If its file has no authorities, returns it with those of `roots` that stand between it and a root. OpenSSL sends
    /// them, too.
    #[must_use]
    pub fn completed_from(&self, roots: &Roots) -> Self {
        let [leaf] = &*self.chain else {
            return self.clone();
        };
        let ders = completed(leaf, roots, SystemTime::now());
        Self {
            key: Arc::new(CertifiedKey::new(ders, Arc::clone(&self.key.key))),
            chain: Arc::clone(&self.chain),
        }
    }

    /// Returns true if a client that connects to `host`, a name or an IP address, finds it in the certificate.
    pub fn covers(&self, host: &str) -> bool {
        match (self.chain.first(), ServerName::try_from(host)) {
            (Some(leaf), Ok(host)) => leaf.names_host(&host, false),
            _ => false,
        }
    }

    /// Returns the hosts that the certificate names: its alternative names, and its common name if none of them is a
    /// DNS name.
    pub fn hosts(&self) -> Vec<String> {
        self.chain.first().map(Link::hosts).unwrap_or_default()
    }

    /// Describes the certificate.
    ///
    /// # Errors
    /// The reason, for people, if it cannot be decoded.
    pub fn certificate(&self) -> Result<Certificate, String> {
        let leaf = self.chain.first().ok_or("no certificate")?;
        Ok(leaf.description.clone())
    }
}

/// Returns `leaf` with those of `roots` that stand between it and a root.
pub(crate) fn completed(
    leaf: &Link,
    roots: &Roots,
    now: SystemTime,
) -> Vec<CertificateDer<'static>> {
    let pool: Vec<&Link> = roots.links().collect();
    let between = issuers(leaf, &pool, now).into_iter();
    let between = between.filter(|link| !link.is_self_signed());
    let ders = [leaf].into_iter().chain(between);
    ders.map(|link| link.der.clone()).collect()
}

/// Reads all certificates in a PEM file; at least one.
pub(crate) fn read_certificates(file: &Path) -> Result<Vec<Link>, TlsError> {
    let pem = Pem::read(file)?;
    let file = files::name(file);
    let links = pem.blocks().filter_map(|block| match block.label {
        "CERTIFICATE" | "X509 CERTIFICATE" => Some(block.der().and_then(|der| Link::new(&der))),
        "TRUSTED CERTIFICATE" => Some(block.der().and_then(|der| Link::with_trust(&der))),
        _ => None,
    });
    let numbered = links.zip(1..).map(|(link, number): (_, u32)| {
        link.map_err(|reason| format!("number {number}: {reason}"))
    });
    match numbered.collect::<Result<Vec<_>, _>>() {
        Ok(links) if links.is_empty() => Err(TlsError::NoCertificate { file }),
        Ok(links) => Ok(links),
        Err(reason) => Err(TlsError::Certificate { file, reason }),
    }
}

fn read_key(file: &Path, password: Option<&[u8]>) -> Result<PrivateKeyDer<'static>, TlsError> {
    let pem = Pem::read(file)?;
    let file = files::name(file);
    let mut blocks = pem.blocks();
    let Some(block) = blocks.find(|block| block.label.ends_with("PRIVATE KEY")) else {
        return Err(TlsError::NoKey { file });
    };
    let der = match block.der() {
        Ok(der) => der,
        Err(_) if pem.text.contains("Proc-Type: 4,ENCRYPTED") => {
            return Err(TlsError::OutdatedEncryption { file });
        }
        Err(reason) => return Err(TlsError::Key { file, reason }),
    };
    match (block.label, password) {
        ("ENCRYPTED PRIVATE KEY", None) => Err(TlsError::NoPassword { file }),
        ("ENCRYPTED PRIVATE KEY", Some(password)) => decrypt(&der, password, file),
        ("RSA PRIVATE KEY", _) => Ok(PrivatePkcs1KeyDer::from(der).into()),
        ("EC PRIVATE KEY", _) => Ok(PrivateSec1KeyDer::from(der).into()),
        _ => Ok(PrivatePkcs8KeyDer::from(der).into()),
    }
}

fn decrypt(der: &[u8], password: &[u8], file: String) -> Result<PrivateKeyDer<'static>, TlsError> {
    // Of the encryptions of PKCS #8, the library has those of PBES2, which OpenSSL writes since 1.1.
    let encrypted = EncryptedPrivateKeyInfoRef::from_der(der).ok();
    let encrypted = encrypted.filter(|key| key.encryption_algorithm.pbes2().is_some());
    let Some(encrypted) = encrypted else {
        return Err(TlsError::OutdatedEncryption { file });
    };
    match encrypted.decrypt(password) {
        Ok(key) => Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into()),
        Err(_) => {
            let reason = "wrong password, or an encryption that is not supported".to_owned();
            Err(TlsError::Undecryptable { file, reason })
        }
    }
}
