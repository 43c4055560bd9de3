//! The files of TLS in this environment, read as Python reads them. `nsctl` itself accepts a little more.

use std::sync::Arc;
use std::time::SystemTime;

use hearth_cli::TlsFiles;
use hearth_cli::tls::rustls::ClientConfig;
use hearth_cli::tls::{Purpose, Roots, TlsError, client_config};

use super::diagnosis::sentence;
use super::finding::Finding;

/// Returns the configuration with which a handshake ends as that of a Python program does.
///
/// # Errors
/// [`TlsError::NotForPython`] if programs cannot read a file, and the errors that `nsctl` has with them as well.
pub(super) fn config(files: &TlsFiles) -> Result<Arc<ClientConfig>, TlsError> {
    let named = files.authorities.as_deref().map(Roots::read_as_python);
    let roots = named.transpose()?.unwrap_or_default();
    if let Some(certificate) = &files.certificate {
        for file in files.key.iter().chain([certificate]) {
            Roots::check_for_python(file)?;
        }
    }
    let roots = roots.and(Roots::of_this_machine()).as_python();
    client_config(files.identity()?.as_ref(), &roots)
}

/// Returns a note for each certificate in the files that has expired, will soon, or is unfit for its use. If programs
/// fail for it, the examination of their server says so.
pub(super) fn findings(files: &TlsFiles, now: SystemTime) -> Vec<Finding> {
    let mut concerns = Vec::new();
    if let Some(Ok(roots)) = files.authorities.as_deref().map(Roots::read) {
        concerns.extend(roots.concerns(&[], now));
    }
    if let (Some(file), Ok(Some(identity))) = (&files.certificate, files.identity()) {
        concerns.extend(identity.concerns(file, &[Purpose::Client], now));
    }
    let note = |concern: String| {
        let (fact, fix) = concern
            .rsplit_once("; ")
            .unwrap_or((&concern, "replace it"));
        Finding::note(
            "tls",
            format!("In this environment, {fact}."),
            sentence(fix),
        )
    };
    concerns.into_iter().map(note).collect()
}

/// Returns the problem of programs with a file that `nsctl` itself can read.
pub(super) fn unreadable(error: &TlsError) -> Finding {
    let error = error.to_string();
    let (fact, fix) = error
        .rsplit_once("; ")
        .unwrap_or((&error, "correct the file"));
    let text = format!("Programs in this environment cannot connect with TLS (PYRO_SSL). {fact}.");
    Finding::problem("tls", text, sentence(fix))
}
