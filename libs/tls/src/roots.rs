//! The certificates that are trusted.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::files::Pem;
use crate::identity::read_certificates;
use crate::verify::Link;
use crate::{Certificate, TlsError, files};

/// The certificates that are trusted: those of authorities, and those of single peers, which sign nobody.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Roots {
    pub(crate) trusted: Vec<Arc<Trusted>>,
    pub(crate) rules: Rules,
}

/// A trusted certificate.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Trusted {
    pub(crate) link: Link,
    /// The file that it comes from; `None` for the authorities of this machine.
    pub(crate) file: Option<PathBuf>,
}

/// How strictly peers are judged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Rules {
    /// Whatever some version of Python accepts.
    #[default]
    Usual,
    /// See [`Roots::for_peers`].
    Peers,
    /// See [`Roots::as_python`].
    Python,
}

impl Roots {
    /// Reads the certificates in a PEM file, or in all files of a directory, as `SSL_CACERTS` names either.
    ///
    /// # Errors
    /// [`TlsError`] if the file cannot be read, or neither it nor a file of the directory contains a certificate.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        let mut roots = Self::default();
        if !path.is_dir() {
            roots.add(path, read_certificates(path)?);
            return Ok(roots);
        }
        let unreadable = |source| TlsError::Unreadable {
            file: files::name(path),
            source,
        };
        let entries = std::fs::read_dir(path).map_err(unreadable)?;
        let paths: Result<Vec<_>, _> = entries.map(|entry| Ok(entry?.path())).collect();
        let mut paths = paths.map_err(unreadable)?;
        // Hashed names come first, so that a link stands for the file that it points to.
        paths.sort_by_key(|path| (!has_hashed_name(path), path.clone()));
        let mut first_error = None;
        for file in paths.iter().filter(|path| path.is_file()) {
            match read_certificates(file) {
                Ok(links) => roots.add(file, links),
                Err(TlsError::NoCertificate { .. }) => {}
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        match roots.is_empty() {
            true => Err(first_error.unwrap_or(TlsError::NoCertificate {
                file: files::name(path),
            })),
            false => Ok(roots),
        }
    }

    /// As [`Self::read`], but only what Python reads: of a directory, the files with the names that `openssl rehash`
    /// gives.
    ///
    /// # Errors
    /// As [`Self::read`], and [`TlsError::NotForPython`] if Python finds no certificate there.
    pub fn read_as_python(path: &Path) -> Result<Self, TlsError> {
        let mut roots = Self::read(path)?;
        if !path.is_dir() {
            Self::check_for_python(path)?;
            return Ok(roots);
        }
        let is_hashed =
            |trusted: &Arc<Trusted>| trusted.file.as_deref().is_some_and(has_hashed_name);
        roots.trusted.retain(is_hashed);
        match roots.is_empty() {
            true => Err(TlsError::NotForPython {
                file: files::name(path),
                reason: "of a directory it reads only files with hashed names; run openssl rehash on it",
            }),
            false => Ok(roots),
        }
    }

    /// Checks that a file with certificates or a key has an encoding that Python reads.
    ///
    /// # Errors
    /// [`TlsError::NotForPython`] if not, and the errors of reading.
    pub fn check_for_python(file: &Path) -> Result<(), TlsError> {
        match Pem::read(file)?.is_utf16 {
            true => Err(TlsError::NotForPython {
                file: files::name(file),
                reason: "it is saved as UTF-16; save it as UTF-8",
            }),
            false => Ok(()),
        }
    }

    /// Returns the authorities that this machine trusts; none if it has no such list.
    pub fn of_this_machine() -> Self {
        let found = rustls_native_certs::load_native_certs().certs;
        let links = found.iter().filter_map(|der| Link::new(der).ok());
        let trusted = links.map(|link| Arc::new(Trusted { link, file: None }));
        Self {
            trusted: trusted.collect(),
            rules: Rules::Usual,
        }
    }

    /// Adds the certificates of `other`.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.trusted.extend(other.trusted);
        self
    }

    /// Judges nodes of a cluster, which no Python program does: a certificate that is itself among the trusted ones
    /// serves as a server's and as a client's whatever it says, and one may have the subject of its authority.
    #[must_use]
    pub fn for_peers(mut self) -> Self {
        self.rules = Rules::Peers;
        self
    }

    /// Judges exactly as Python before 3.13 does, to tell what programs get: a chain must end in a self-signed
    /// certificate, and hosts are compared to the letter.
    #[must_use]
    pub fn as_python(mut self) -> Self {
        self.rules = Rules::Python;
        self
    }

    /// Describes the certificates.
    pub fn certificates(&self) -> Vec<Certificate> {
        self.links().map(|link| link.description.clone()).collect()
    }

    /// Returns true if nobody is trusted.
    pub fn is_empty(&self) -> bool {
        self.trusted.is_empty()
    }

    pub(crate) fn links(&self) -> impl Iterator<Item = &Link> {
        self.trusted.iter().map(|trusted| &trusted.link)
    }

    fn add(&mut self, file: &Path, links: Vec<Link>) {
        for link in links {
            if !self.links().any(|known| known.der == link.der) {
                let file = Some(file.to_owned());
                self.trusted.push(Arc::new(Trusted { link, file }));
            }
        }
    }
}

/// Returns true for a name such as `5ed36f99.0`.
fn has_hashed_name(file: &Path) -> bool {
    let name = file.file_name().and_then(|name| name.to_str());
    name.and_then(|name| name.split_once('.'))
        .is_some_and(|(hash, number)| {
            hash.len() == 8
                && u32::from_str_radix(hash, 16).is_ok()
                && number.parse::<u32>().is_ok()
        })
}
