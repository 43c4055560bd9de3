//! A test that cannot run on this machine counts as skipped.

#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};

use crate::workspace::{crates, root};

/// Appends the Rust sources below a directory.
pub(crate) fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

#[test]
fn no_test_skips_itself_uncounted() {
    let mut files = Vec::new();
    sources(&root().join("tests"), &mut files);
    for member in crates() {
        for part in ["src", "tests"] {
            let folder = root().join(&member).join(part);
            if folder.exists() {
                sources(&folder, &mut files);
            }
        }
    }
    assert!(files.len() > 100, "only {} files found", files.len());
    files.retain(|file| {
        let text = std::fs::read_to_string(file).unwrap();
        let text: String = text.split_whitespace().collect();
        text.contains(r#"println!("skipped"#)
    });
    files.retain(|file| !file.ends_with("skips.rs") && !file.ends_with("support/src/skipped.rs"));
    assert!(
        files.is_empty(),
        "cargo counts these as passed; `hearth_test_support::skipped` does not: {files:#?}"
    );
}
