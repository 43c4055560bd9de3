//! Writes the files beside the store that a node can do without.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use hearth_platform::{open_with_mode, rename};

/// Replaces a file by one that only its owner can read. It is not synced, so its reader must expect damage.
pub(super) fn replace(path: &Path, text: &str) -> io::Result<()> {
    let draft = path.with_extension("draft");
    let mut options = File::options();
    options.write(true).create(true).truncate(true);
    open_with_mode(&mut options, &draft, 0o600)?.write_all(text.as_bytes())?;
    rename(draft, path)
}
