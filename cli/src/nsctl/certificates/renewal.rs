//! Reads an existing certificate, finds its key, and signs it again.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use hearth_cli::tls::{Certificate, Identity};

use super::authority::{Authority, Subject};
use super::files::{Made, Pair};
use crate::nsctl::failure::{Failure, failed};

/// Maximum number of files of a directory in which the key is searched.
const FILE_COUNT_MAX: usize = 1000;

/// Makes the certificate in `file` again, with `address` among its hosts. `None` if it is there already, unless it `renews`.
///
/// # Errors
/// [`Failure::Explained`] unless the CA in `dir` can sign a certificate for its key, and has signed the old one. If it `renews`,
/// any other CA that Hearth has made may have signed that.
pub(crate) fn reissued(
    file: &Path,
    dir: &Path,
    address: Option<IpAddr>,
    renews: bool,
) -> Result<Option<Made>, Failure> {
    let (ca, now) = (Pair::of_authority(dir), SystemTime::now());
    let old = read(file)?.into_iter().next();
    let (mut hosts, issuer) = old.map(|it| (it.host_names, it.issuer)).unwrap_or_default();
    let missing = address.filter(|address| !hosts.iter().any(|it| it.parse() == Ok(*address)));
    if missing.is_none() && !renews {
        return Ok(None);
    }
    let is_own = Authority::certificate(&ca).is_none_or(|it| it.subject == issuer);
    if !(is_own || renews && Authority::is_of_hearth(&issuer)) {
        let reason = format!("it was signed by {issuer}");
        return Err(failed(reason, "ask that CA for a new one"));
    }
    hosts.extend(missing.map(|it| it.to_string()));
    let (authority, (_, pair)) = (Authority::read(&ca, now)?, subject(file)?);
    authority
        .issue_again(&Subject::Node(hosts), &pair.key, now)
        .map(Some)
}

/// Returns the owner of the certificate in `file`, and its files.
///
/// # Errors
/// [`Failure::Explained`] if the certificate cannot be made again.
pub(crate) fn subject(file: &Path) -> Result<(Subject, Pair), Failure> {
    let certificates = read(file)?;
    let key = find_key(file).filter(|key| key != file);
    let (Some(key), [certificate]) = (key, certificates.as_slice()) else {
        return Err(failed(
            format!("{} cannot be renewed", file.display()),
            "its key must be in another file of the same directory, as `nsctl certs` makes it",
        ));
    };
    let subject = match certificate.names.first() {
        _ if certificate.is_authority => None,
        Some(_) if !certificate.host_names.is_empty() => {
            Some(Subject::Node(certificate.host_names.clone()))
        }
        Some(name) => Some(Subject::Client(name.clone())),
        None => None,
    };
    let subject = subject.ok_or_else(|| {
        failed(
            format!("{} is the certificate of a CA", file.display()),
            "make a new CA in another directory, and trust both until all certificates are new",
        )
    })?;
    let certificate = file.to_owned();
    Ok((subject, Pair { certificate, key }))
}

pub(crate) fn read(file: &Path) -> Result<Vec<Certificate>, Failure> {
    Certificate::read(file).map_err(|error| {
        failed(
            error.to_string(),
            "expected a file that begins with -----BEGIN CERTIFICATE-----",
        )
    })
}

/// Returns the file in the directory of `file` that has the key of its first certificate. The name that `nsctl certs`
/// gives a key comes first.
pub(crate) fn find_key(file: &Path) -> Option<PathBuf> {
    let dir = file.parent().filter(|dir| *dir != Path::new(""));
    let stem = file.file_stem()?.to_string_lossy();
    let usual = file.with_file_name(format!("{stem}-key.pem"));
    let mut others: Vec<PathBuf> = std::fs::read_dir(dir.unwrap_or(Path::new(".")))
        .ok()?
        .filter_map(Result::ok)
        .map(|entry| file.with_file_name(entry.file_name()))
        .take(FILE_COUNT_MAX)
        .collect();
    others.sort_unstable();
    let mut candidates = [usual, file.to_owned()].into_iter().chain(others);
    candidates.find(|key| key.is_file() && Identity::read(file, Some(key), None).is_ok())
}
