//! The documentation of the workspace is true: the documents name existing paths and tests, and every source folder
//! is on the map.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use crate::workspace::{crates, documents, read, root};

/// Returns the parts of a text between backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[test]
fn the_tests_that_the_table_of_threats_names_exist() {
    let page = read("jepsen-tests/README.md");
    let (_, rest) = page.split_once("### Threats and their tests").unwrap();
    check_named_tests(rest.split("\n## ").next().unwrap(), 21);
}

#[test]
fn the_tests_that_guard_the_alterations_of_openraft_exist() {
    let page = read("raft/README.md");
    let (_, rest) = page.split_once("## Where Hearth alters openraft").unwrap();
    check_named_tests(rest, 15);
}

/// Checks that each `PATH::NAME` in a text is a test, and that there are at least `count_min`.
fn check_named_tests(text: &str, count_min: usize) {
    let named: Vec<_> = quoted(text)
        .filter_map(|word| word.split_once("::"))
        .filter(|(path, _)| path.contains('/'))
        .collect();
    assert!(named.len() >= count_min, "{named:?}");
    for (path, test) in named {
        let code = read(path);
        if test.starts_with("test_") && code.contains(&format!("\ndef {test}(")) {
            continue;
        }
        let found = code.split_once(&format!("fn {test}()"));
        let (before, _) = found.unwrap_or_else(|| panic!("{path} has no test {test}"));
        let attribute = before.trim_end().trim_end_matches("async").trim_end();
        let attribute = attribute
            .lines()
            .rfind(|line| !line.contains("#[ignore = \"slow\"]"))
            .unwrap_or_default();
        assert!(attribute.contains("test"), "{path}: {test} is no test");
    }
}

/// Returns true if a word of a document is a path into the sources. What builds make is not: it may be missing, or lie
/// elsewhere. Nor is a path in the reader's working directory.
fn is_source_path(word: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/_.-".contains(c);
    let first = word.split_once('/').map(|(first, _)| first);
    word.chars().all(is_plain)
        && first.is_some_and(|first| !["", "."].contains(&first) && root().join(first).exists())
        && !word.split('/').any(|part| part == "target")
}

#[test]
fn what_a_build_makes_is_no_path_into_the_sources() {
    for built in [
        "target/wheels",
        "./target/dist",
        "scripts/measure/loadgen/target/release",
    ] {
        assert!(!is_source_path(built), "{built}");
    }
    assert!(is_source_path("node/src/gone.rs"));
}

#[test]
fn the_paths_that_the_documents_name_exist() {
    let mut missing = Vec::new();
    let mut count = 0;
    // The changelog also names what is gone.
    for document in documents().iter().filter(|path| *path != "CHANGELOG.md") {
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
    for member in crates() {
        // The map has one line for each of these.
        if member.starts_with("libs/") || member == "jepsen-tests" {
            unnamed.extend(Some(member).filter(|it| !named.contains(it.as_str())));
            continue;
        }
        let source = root().join(&member).join("src");
        for entry in std::fs::read_dir(source).unwrap() {
            let entry = entry.unwrap();
            let path = format!("{member}/src/{}", entry.file_name().to_str().unwrap());
            let is_crate_root = path.ends_with("/lib.rs") || path.ends_with("/main.rs");
            let belongs = entry.path().is_dir() || is_crate_root;
            if belongs && !named.contains(path.as_str()) {
                unnamed.push(path);
            }
        }
    }
    assert!(unnamed.is_empty(), "not on the map: {unnamed:#?}");
}

#[test]
fn manifests_and_pages_have_the_version_of_the_workspace() {
    let image = concat!("hearth:", env!("CARGO_PKG_VERSION"));
    for file in [
        "deploy/kubernetes/hearth.yaml",
        "deploy/kubernetes/restore.yaml",
    ] {
        let text = read(file);
        assert!(
            text.contains(image) && text.contains("imagePullPolicy: IfNotPresent"),
            "{file}"
        );
    }
    assert!(read("docs/guides/kubernetes.md").contains(image));
    assert!(read("CHANGELOG.md").contains(concat!("## ", env!("CARGO_PKG_VERSION"))));
}

#[test]
fn every_file_asks_for_the_same_rust() {
    let version = env!("CARGO_PKG_RUST_VERSION");
    for (file, before) in [
        ("README.md", "(https://rustup.rs) "),
        ("CONTRIBUTING.md", "(https://rustup.rs) "),
        ("docs/install.md", "(https://rustup.rs) "),
        ("scripts/measure/loadgen/Cargo.toml", "rust-version = \""),
        ("deploy/Containerfile", "/rust:"),
        (".github/workflows/ci.yml", "image: rust:"),
        (".github/workflows/nightly.yml", "image: rust:"),
        (".github/workflows/release.yml", "image: rust:"),
        (".github/workflows/macos.yml", "rustup default "),
    ] {
        let text = read(file);
        assert!(text.contains(before), "{file}");
        for rest in text.split(before).skip(1) {
            assert!(rest.starts_with(version), "{file}: {rest:.20}");
        }
    }
}
