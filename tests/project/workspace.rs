//! The files of the workspace.

#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap()
        .to_owned()
}

pub(crate) fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the directories of the crates at the top of the workspace and in `libs`.
pub(crate) fn crates() -> Vec<String> {
    let entries = ["", "libs"].map(|dir| std::fs::read_dir(root().join(dir)).unwrap());
    let paths = entries
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().path());
    let crates = paths.filter(|path| path.join("src/lib.rs").exists());
    crates
        .map(|path| path.strip_prefix(root()).unwrap().display().to_string())
        .collect()
}

/// Returns the Markdown files in a directory of the workspace and below it, without those that a build makes.
fn markdown_below(directory: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), entry.file_name().into_string().unwrap());
        if entry.file_type().unwrap().is_dir() {
            let is_made =
                name.starts_with('.') || name == "target" || path.join("CACHEDIR.TAG").exists();
            if !is_made {
                found.extend(markdown_below(&path));
            }
        } else if name.ends_with(".md") {
            found.push(path.strip_prefix(root()).unwrap().display().to_string());
        }
    }
    found
}

/// Returns the paths of all documents: the manual, those at the top, and those beside the code.
pub(crate) fn documents() -> Vec<String> {
    let top = [
        "README",
        "ARCHITECTURE",
        "CHANGELOG",
        "CONTRIBUTING",
        "SECURITY",
    ];
    let top = top.map(|name| format!("{name}.md"));
    let others = ["docs", "deploy", "examples", "python", "scripts", "tests"].map(str::to_owned);
    let directories = crates().into_iter().chain(others);
    let below = directories.flat_map(|directory| markdown_below(&root().join(directory)));
    top.into_iter().chain(below).collect()
}
