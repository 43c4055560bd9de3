//! Writes the files beside the store that a node can do without.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use hearth_platform::{open_with_mode, rename, sync_folder};

/// Replaces a file by one that only its owner can read. It is not synced, so its reader must expect damage.
pub(super) fn replace(path: &Path, text: &str) -> io::Result<()> {
    replace_after(path, text, |_| Ok(()))
}

/// Does the same, and returns when the new file would outlast a power failure.
pub(super) fn replace_durably(path: &Path, text: &str) -> io::Result<()> {
    replace_after(path, text, File::sync_all)?;
    path.parent().map_or(Ok(()), sync_folder)
}

fn replace_after(path: &Path, text: &str, finish: fn(&File) -> io::Result<()>) -> io::Result<()> {
    let draft = path.with_extension("draft");
    let mut options = File::options();
    options.write(true).create(true).truncate(true);
    let mut file = open_with_mode(&mut options, &draft, 0o600)?;
    file.write_all(text.as_bytes())?;
    finish(&file)?;
    drop(file);
    rename(draft, path)
}
