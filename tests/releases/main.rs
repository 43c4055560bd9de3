//! The two promises: programs that follow the manual of the last release keep working, and what any release stored opens.
//! `README.md` beside this file describes the directory of a release.

#![allow(clippy::unwrap_used)]

use std::path::Path;

// These programs stay as they were written, whatever the lints and the formatter say since. To compile is their test.
#[allow(warnings, clippy::all)]
#[rustfmt::skip]
#[path = "8f41f400/own_event_loop.rs"]
mod own_event_loop;

#[allow(warnings, clippy::all)]
#[rustfmt::skip]
#[path = "8f41f400/own_store.rs"]
mod own_store;

fn here() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/releases"))
}

#[test]
fn the_stored_data_of_every_release_is_recorded() {
    let page = std::fs::read_to_string(here().join("../../docs/reference/stability.md")).unwrap();
    let rows = page
        .lines()
        .filter_map(|line| Some(line.split_once("| commit `")?.1));
    let mut named: Vec<&str> = rows.map(|row| row.split_once('`').unwrap().0).collect();
    named.sort_unstable();
    let entries = std::fs::read_dir(here()).unwrap().map(Result::unwrap);
    let recorded = entries.filter(|entry| entry.path().join("data.tar.xz").exists());
    let mut recorded: Vec<_> = recorded.map(|entry| entry.file_name()).collect();
    recorded.sort_unstable();
    assert!(named.len() >= 2, "{named:?}");
    assert_eq!(recorded, named);
}
