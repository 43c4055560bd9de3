//! Tests of the user guide (`docs/guide`): all commands and programs of a page run in order as they are written,
//! with the real Pyro clients, and print what the page shows. `programs/guide.py` describes the blocks.
//!
//! Each page has a network of its own, so the ports and the broadcasts of this machine are not touched.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use hearth_jepsen_tests::programs;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Runs the blocks of a page, given by its path below `docs`.
fn run_page(page: &str) {
    let isolated = || {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--net", "--mount", "--pid"]);
        command.args(["--fork", "--kill-child", "--mount-proc"]);
        command
    };
    let tried = isolated()
        .args("ip link add one type veth peer name other".split(' '))
        .output();
    if !tried.is_ok_and(|output| output.status.success()) {
        return hearth_skipped::skipped(
            "no namespaces of network, mounts and processes can be made here",
        );
    }
    let python = match programs::python() {
        Ok(python) => python,
        Err(reason) => return hearth_skipped::skipped(reason),
    };
    let scratch = tempfile::tempdir().unwrap();
    let folder = programs::folder().unwrap();
    let path = std::env::var("PATH").unwrap();
    let path = format!(
        "{}:{}:{path}",
        folder.display(),
        python.parent().unwrap().display()
    );
    let mut command = isolated();
    programs::clear_environment(&mut command);
    let output = command
        .arg(python)
        .arg(root().join("jepsen-tests/programs/guide.py"))
        .arg(root().join("docs").join(page).canonicalize().unwrap())
        .arg(scratch.path())
        .env("PATH", path)
        .env("PYTHONUNBUFFERED", "1")
        // The Python package of this repository, as if it were installed.
        .env("PYTHONPATH", root().canonicalize().unwrap().join("python"))
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}\n{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Defines a test for each page.
macro_rules! pages {
    ($($test:ident: $page:literal,)*) => {
        const PAGES: &[&str] = &[$($page),*];
        $(
            #[test]
            fn $test() {
                run_page($page);
            }
        )*
    };
}

pages! {
    starting: "guide/starting.md",
    finding: "guide/finding.md",
    registering: "guide/registering.md",
    tags: "guide/tags.md",
    control: "guide/control.md",
    configuration: "guide/configuration.md",
    connections: "guide/connections.md",
    pickle: "guide/pickle.md",
    service: "guide/service.md",
    backups: "guide/backups.md",
    monitoring: "guide/monitoring.md",
    tls: "guide/tls.md",
    cluster: "guide/cluster.md",
    python: "guide/python.md",
    containers: "guide/containers.md",
    programs: "guide/programs.md",
    problems: "guide/problems.md",
    moving: "moving.md",
}

#[test]
fn every_page_is_run_and_in_the_index() {
    let folder = root().join("docs/guide");
    let index = std::fs::read_to_string(folder.join("README.md")).unwrap();
    let mut pages: BTreeSet<String> = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| format!("guide/{}", entry.unwrap().file_name().to_str().unwrap()))
        .collect();
    pages.remove("guide/README.md");
    pages.insert("moving.md".to_owned());
    assert_eq!(pages, PAGES.iter().map(|&page| page.to_owned()).collect());
    for page in &pages {
        let link = page
            .strip_prefix("guide/")
            .map_or_else(|| format!("(../{page})"), |name| format!("({name})"));
        assert!(index.contains(&link), "the index has no link to {page}");
    }
}

/// Returns the anchors of a page, as they are made from its headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = text.lines().filter_map(|line| line.strip_prefix('#'));
    headings
        .map(|heading| {
            let title = heading.trim_start_matches('#').trim().to_lowercase();
            let kept = title
                .chars()
                .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
            kept.map(|c| if c == ' ' { '-' } else { c }).collect()
        })
        .collect()
}

#[test]
fn the_links_of_the_guide_lead_somewhere() {
    let docs = root().join("docs").canonicalize().unwrap();
    let mut count = 0;
    for page in PAGES.iter().chain(&["guide/README.md"]) {
        let path = docs.join(page);
        let text = std::fs::read_to_string(&path).unwrap();
        for rest in text.split("](").skip(1) {
            let link = rest.split(')').next().unwrap();
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => path.clone(),
                file => path.parent().unwrap().join(file),
            };
            assert!(target.exists(), "{page}: no file for the link {link}");
            if !anchor.is_empty() {
                let found = anchors(&std::fs::read_to_string(&target).unwrap());
                assert!(found.contains(anchor), "{page}: no heading for {link}");
            }
            count += 1;
        }
    }
    assert!(count > 40, "only {count} links found");
}
