//! The digest inside a `keepalived.conf`.
//!
//! The file's HTTP checks send it to the node in a header, so `verify` can ask the node which file keepalived has loaded. It
//! also shows whether a person has edited the file.

use hearth_admin::proof::fingerprint;

use crate::nsctl::setup::spec::files::KEEPALIVED_CONF;

/// The beginning of that header line.
pub(super) const DIGEST_HEADER: &str = "Hearth-Keepalived: ";

/// Maximum number of digits in that line.
const DIGEST_LEN_MAX: usize = 64;

/// The files of release 0.5.0 have no such header. Their last line begins with this, and has the digest of the lines above it.
const TRAILER_OF_0_5: &str =
    "# nsctl keeps your edits until the settings behind this file change: ";

/// Computes the digest of a file whose header lines are still empty, and fills it in.
pub(super) fn with_digest(text: &str) -> String {
    text.replace(DIGEST_HEADER, &format!("{DIGEST_HEADER}{}", compute(text)))
}

/// Returns the digest that a file's checks send, or `None` for a file of release 0.5.0.
pub(crate) fn digest_in(text: &str) -> Option<&str> {
    let (_, rest) = code_lines(text).find_map(|line| line.split_once(DIGEST_HEADER))?;
    let digits = rest.split(|c: char| !c.is_ascii_hexdigit()).next()?;
    let is_digest = (1..=DIGEST_LEN_MAX).contains(&digits.len());
    is_digest.then_some(digits)
}

/// Returns true if the file is exactly as this release or an earlier one wrote it.
pub(super) fn is_unedited(text: &str) -> bool {
    if let Some(digest) = digest_in(text) {
        let without_digest = text.replace(&format!("{DIGEST_HEADER}{digest}"), DIGEST_HEADER);
        return digest == compute(&without_digest);
    }
    match text.split_once(TRAILER_OF_0_5) {
        Some((lines, digest)) => digest.trim_end() == compute(lines),
        None => false,
    }
}

/// Returns the lines of a file that are not comments, without their indentation.
pub(super) fn code_lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.starts_with(['#', '!']))
}

fn compute(text: &str) -> String {
    fingerprint(text.as_bytes(), KEEPALIVED_CONF)
}
