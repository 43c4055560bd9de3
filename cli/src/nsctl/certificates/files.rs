//! The files of a certificate and its key. They appear whole, and keys belong to their owner alone.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tempfile::{Builder, NamedTempFile};

use super::gitignore;
use crate::nsctl::draft::{Access, Destination, Draft, named, temporary};
use crate::nsctl::failure::{Failure, refused};

/// A new certificate in PEM format.
pub(crate) struct Made {
    pub(crate) certificate: String,
    /// The private key; `None` if the certificate has an existing one.
    pub(crate) key: Option<String>,
    pub(crate) names: Vec<String>,
    pub(crate) not_after: SystemTime,
}

/// The paths of a certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pair {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

impl Pair {
    /// Returns the files of the authority in `dir`.
    pub(crate) fn of_authority(dir: &Path) -> Self {
        Self::new(dir, "ca")
    }

    /// Returns the files for the owner `name`. Characters that paths or shells treat specially become `_`.
    pub(crate) fn new(dir: &Path, name: &str) -> Self {
        let is_plain = |c: char| hearth_text::is_alphanumeric(c) || "-_.@+".contains(c);
        let name: String = name
            .chars()
            .map(|c| if is_plain(c) { c } else { '_' })
            .collect();
        let name = match name.strip_prefix(['.', '-']) {
            Some(rest) => format!("_{rest}"),
            None => name,
        };
        let dir = if dir == Path::new(".") {
            Path::new("")
        } else {
            dir
        };
        Self {
            certificate: dir.join(format!("{name}.pem")),
            key: dir.join(format!("{name}-key.pem")),
        }
    }

    /// Checks that neither file exists.
    pub(crate) fn check_free(&self) -> Result<(), Failure> {
        let all = [&self.certificate, &self.key];
        match all.into_iter().find(|path| path.symlink_metadata().is_ok()) {
            Some(path) => Err(exists(path)),
            None => Ok(()),
        }
    }

    /// Writes both files, or none, and tells git to ignore the key.
    pub(crate) fn write(&self, made: &Made) -> Result<(), Failure> {
        let key = made.key.as_deref().unwrap_or_default();
        let key = draft(&self.key, key, 0o600)?;
        let certificate = draft(&self.certificate, &made.certificate, 0o644)?;
        let add = |file: NamedTempFile, path: &Path| match persist_new(file, path) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(exists(path)),
            Err(error) => Err(named(path, error)),
        };
        let dir = self.key.parent().unwrap_or(Path::new(""));
        let name = self.key.file_name().unwrap_or_default();
        gitignore::add(dir, &format!("/{}", name.display()))?;
        add(key, &self.key)?;
        crate::nsctl::platform::warn_if_open(&self.key);
        add(certificate, &self.certificate).inspect_err(|_| {
            // A key without a certificate is of no use. One that cannot be removed will be named by the next attempt.
            let _ = std::fs::remove_file(&self.key);
        })
    }

    /// Writes the certificate in place of the existing one. A link to it stays, and so do its owner and its mode.
    pub(crate) fn replace_certificate(&self, made: &Made) -> Result<(), Failure> {
        let path = &self.certificate;
        let replace = || {
            let mut draft = Draft::create(&Destination::of(path)?, Access::Kept(0o644))?;
            draft.file.write_all(made.certificate.as_bytes())?;
            draft.finish()
        };
        replace().map_err(|error| named(path, error))
    }
}

/// Gives a file its name, unless another has that.
fn persist_new(file: NamedTempFile, path: &Path) -> io::Result<()> {
    let mut left = Some(file);
    hearth_platform::patiently(|| match left.take().map(|it| it.persist_noclobber(path)) {
        Some(Err(failed)) => {
            left = Some(failed.file);
            Err(failed.error)
        }
        _ => Ok(()),
    })
}

/// Writes a file without a lasting name beside `path`.
fn draft(path: &Path, text: &str, mode: u32) -> Result<NamedTempFile, Failure> {
    let dir = match path.parent() {
        Some(dir) if dir != Path::new("") => dir,
        _ => Path::new("."),
    };
    let write = || {
        std::fs::create_dir_all(dir)?;
        let mut file = temporary(&Builder::new(), dir, mode)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        Ok(file)
    };
    write().map_err(|error| named(path, error))
}

fn exists(path: &Path) -> Failure {
    refused(
        format!("{} exists", path.display()),
        "no key and no certificate is overwritten: move it away, or use another --dir; `nsctl certs renew FILE` \
         gives a certificate a new lifetime",
    )
}
