//! Keeps keys out of git, unless a person asks for them there.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::nsctl::draft::named;
use crate::nsctl::failure::Failure;

const COMMENT: &str = "# Keeps secret keys out of git. Written by nsctl.";

pub(crate) fn path(dir: &Path) -> PathBuf {
    dir.join(".gitignore")
}

/// Returns true if the `.gitignore` of `dir` has this line.
pub(crate) fn has(dir: &Path, pattern: &str) -> bool {
    let content = fs::read(path(dir)).unwrap_or_default();
    let text = String::from_utf8_lossy(&content);
    text.lines().any(|line| line == pattern)
}

/// Appends a pattern to the `.gitignore` of `dir`, unless that has it. Creates the file if it is missing.
pub(crate) fn add(dir: &Path, pattern: &str) -> Result<(), Failure> {
    if has(dir, pattern) {
        return Ok(());
    }
    let path = path(dir);
    let append = || -> io::Result<()> {
        let mut file = File::options().append(true).create(true).open(&path)?;
        let mut text = String::new();
        if fs::read(&path)?.last().is_some_and(|last| *last != b'\n') {
            text.push('\n');
        }
        if !has(dir, COMMENT) {
            text += &format!("{COMMENT}\n");
        }
        text += &format!("{pattern}\n");
        file.write_all(text.as_bytes())
    };
    append().map_err(|error| named(&path, error))
}
