//! The documentation of the workspace is true: the documents name existing paths, and the dependencies between
//! the crates are as described.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap()
        .to_owned()
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the parts of a text between backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[test]
fn the_tests_that_the_security_page_names_exist() {
    let text = read("SECURITY.md");
    let named: Vec<_> = quoted(&text)
        .filter_map(|word| word.split_once("::"))
        .collect();
    assert!(named.len() > 20, "{named:?}");
    for (path, test) in named {
        let code = read(path);
        let found = code.split_once(&format!("fn {test}()"));
        let (before, _) = found.unwrap_or_else(|| panic!("{path} has no test {test}"));
        let attribute = before.trim_end().trim_end_matches("async").trim_end();
        let attribute = attribute.lines().next_back().unwrap_or_default();
        assert!(attribute.contains("test"), "{path}: {test} is no test");
    }
}

/// Returns true if a word of a document is a path into the sources. What builds make is not: it may be missing, or lie
/// elsewhere.
fn is_source_path(word: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/_.-".contains(c);
    let first = word.split_once('/').map(|(first, _)| first);
    word.chars().all(is_plain)
        && first.is_some_and(|first| !first.is_empty() && root().join(first).exists())
        && !word.split('/').any(|part| part == "target")
}

#[test]
fn what_a_build_makes_is_no_path_into_the_sources() {
    for built in ["target/wheels", "./target/dist", "wire/fuzz/target/release"] {
        assert!(!is_source_path(built), "{built}");
    }
    assert!(is_source_path("node/src/gone.rs"));
}

#[test]
fn the_paths_that_the_documents_name_exist() {
    let mut missing = Vec::new();
    let mut count = 0;
    for document in [
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "README.md",
        "SECURITY.md",
        "docs/install.md",
        "docs/stability.md",
        "docs/cluster.md",
        "docs/differences.md",
        "docs/hearthd.md",
        "docs/metrics.md",
        "docs/http.md",
        "docs/moving.md",
        "docs/nsctl.md",
        "docs/operations.md",
        "docs/page.md",
        "docs/performance.md",
        "docs/recovery.md",
        "docs/reliability.md",
        "python/README.md",
        "raft/fuzz/README.md",
        "wire/fuzz/README.md",
        "tls/fuzz/README.md",
    ] {
        let text = read(document);
        for path in quoted(&text) {
            if is_source_path(path) {
                count += 1;
                if !root().join(path).exists() {
                    missing.push(format!("{document}: {path}"));
                }
            }
        }
    }
    assert!(missing.is_empty(), "named but not there: {missing:#?}");
    assert!(
        count > 20,
        "only {count} paths found: is the reader of the documents broken?"
    );
}

#[test]
fn every_source_folder_and_crate_root_is_on_the_map() {
    let map = read("ARCHITECTURE.md");
    let named: BTreeSet<&str> = quoted(&map).collect();
    let mut unnamed = Vec::new();
    for room in [
        "wire",
        "text",
        "originals",
        "tls",
        "storage",
        "raft",
        "node",
        "cli",
        "jepsen-tests",
    ] {
        let source = root().join(room).join("src");
        for entry in std::fs::read_dir(source).unwrap() {
            let entry = entry.unwrap();
            let path = format!("{room}/src/{}", entry.file_name().to_str().unwrap());
            let is_crate_root = path.ends_with("/lib.rs") || path.ends_with("/main.rs");
            let belongs = entry.path().is_dir() || is_crate_root;
            if belongs && !named.contains(path.as_str()) {
                unnamed.push(path);
            }
        }
    }
    assert!(unnamed.is_empty(), "not on the map: {unnamed:#?}");
}

/// Returns the names under `[dependencies]` of a crate.
fn dependencies(room: &str) -> BTreeSet<String> {
    let manifest = read(&format!("{room}/Cargo.toml"));
    let section = manifest
        .split("\n[dependencies]\n")
        .nth(1)
        .unwrap_or_default();
    let section = section.split("\n[").next().unwrap_or_default();
    let name = |line: &str| Some(line.split(['.', ' ', '=']).next()?.to_owned());
    section
        .lines()
        .filter(|line| !line.trim().is_empty() && !line.starts_with('#'))
        .filter_map(name)
        .collect()
}

/// The folders and files of `raft/src`, each with those that its production code may use. A folder uses only folders
/// that stand above it here, so there is no circle.
const RAFT_ARROWS: [(&str, &str); 22] = [
    ("error", ""),
    ("time", ""),
    ("runtime", ""),
    ("cluster_id", ""),
    ("types", "runtime"),
    ("status", ""),
    ("config", "error"),
    ("codec", "types"),
    ("rpc", "codec config status time types"),
    ("environment", "rpc"),
    ("store", "codec types"),
    ("node", "codec rpc store types"),
    ("offline", "cluster_id codec store types"),
    ("leader", "codec node rpc store time types"),
    ("write", "codec error leader rpc store time types"),
    ("read", "error leader store time"),
    (
        "disk_space",
        "config environment error node rpc store time types",
    ),
    (
        "replication",
        "codec config disk_space environment rpc store time types",
    ),
    (
        "membership",
        "codec error leader node rpc status store types write",
    ),
    (
        "report",
        "codec disk_space leader membership node replication rpc status store types",
    ),
    (
        "service",
        "codec disk_space environment leader membership read replication report rpc store types write",
    ),
    (
        "bootstrap",
        "cluster_id codec config disk_space environment error leader membership node offline read replication report \
         rpc service store time types write",
    ),
];

/// Returns the first parts of the `crate::` paths in the production code below `path`.
fn crate_paths(path: &Path) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    if path.is_dir() {
        for entry in std::fs::read_dir(path).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_str().unwrap().to_owned();
            if !name.ends_with("_test.rs") && !name.ends_with("_model.rs") {
                found.append(&mut crate_paths(&path));
            }
        }
        return found;
    }
    let text = std::fs::read_to_string(path).unwrap();
    let is_test = |line: &&str| line.starts_with("#[cfg(test)]");
    let lines: Vec<&str> = text.lines().collect();
    let mut at = 0;
    while at < lines.len() {
        let line = lines[at];
        if is_test(&line) {
            // A module of tests ends the production code; a single item is skipped.
            if lines[at + 1..]
                .iter()
                .take(2)
                .any(|line| line.starts_with("mod "))
            {
                break;
            }
            at += 1;
        } else if !line.trim_start().starts_with("//") {
            for after in line.split("crate::").skip(1) {
                let end = after.find(|c: char| !c.is_ascii_lowercase() && c != '_');
                found.insert(after[..end.unwrap_or(after.len())].to_owned());
            }
        }
        at += 1;
    }
    found
}

#[test]
fn the_folders_of_raft_know_only_those_below_them() {
    let source = root().join("raft/src");
    let mut below: BTreeSet<&str> = BTreeSet::new();
    for (folder, allowed) in RAFT_ARROWS {
        let allowed: BTreeSet<&str> = allowed.split_whitespace().collect();
        assert!(
            allowed.is_subset(&below),
            "{folder} may use a folder that is not below it"
        );
        let path = match source.join(folder) {
            path if path.is_dir() => path,
            path => path.with_extension("rs"),
        };
        for used in crate_paths(&path) {
            let is_fine = used == folder || allowed.contains(used.as_str());
            assert!(is_fine, "raft/src/{folder} must not use {used}");
        }
        below.insert(folder);
    }
    let above = ["lib", "replica", "tests"];
    for entry in std::fs::read_dir(source).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let name = name.strip_suffix(".rs").unwrap_or(&name);
        assert!(
            below.contains(name) || above.contains(&name),
            "raft/src/{name} has no place in the table of arrows"
        );
    }
}

#[test]
fn the_arrows_between_the_rooms_hold() {
    let arrows = [
        ("wire", &[] as &[&str]),
        ("originals", &["hearth-wire"]),
        ("text", &[]),
        ("tls", &["hearth-text"]),
        ("storage", &["hearth-wire"]),
        ("raft", &["hearth-storage"]),
        (
            "node",
            &[
                "hearth-wire",
                "hearth-originals",
                "hearth-text",
                "hearth-tls",
                "hearth-storage",
                "hearth-raft",
                "hearth-allocator",
            ],
        ),
        (
            "cli",
            &[
                "hearth-wire",
                "hearth-originals",
                "hearth-text",
                "hearth-tls",
            ],
        ),
        (
            "jepsen-tests",
            // The simulation runs the replication code itself.
            &[
                "hearth-cli",
                "hearth-raft",
                "hearth-seeded",
                "hearth-storage",
            ],
        ),
    ];
    for (room, allowed) in arrows {
        let found = dependencies(room);
        let rooms = found.iter().filter(|name| name.starts_with("hearth-"));
        for arrow in rooms {
            assert!(
                allowed.contains(&arrow.as_str()),
                "{room} must not know {arrow}"
            );
        }
    }
    for (room, forbidden) in [
        (
            "wire",
            &["tokio", "rocksdb", "openraft", "socket2"] as &[&str],
        ),
        ("storage", &["tokio", "openraft", "socket2"]),
        ("node", &["openraft", "rocksdb"]),
        ("cli", &["openraft", "rocksdb"]),
        ("jepsen-tests", &["openraft", "rocksdb"]),
    ] {
        let found = dependencies(room);
        for name in forbidden {
            assert!(!found.contains(*name), "{room} must not use {name}");
        }
    }
}

/// Appends the Rust sources below a directory.
fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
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
    for room in [
        "wire",
        "text",
        "originals",
        "tls",
        "storage",
        "raft",
        "node",
        "cli",
        "jepsen-tests",
    ] {
        for part in ["src", "tests"] {
            let folder = root().join(room).join(part);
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
    files.retain(|file| !file.ends_with("house.rs"));
    assert!(
        files.is_empty(),
        "cargo counts these as passed; `hearth_skipped::skipped` does not: {files:#?}"
    );
}
