//! The two promises: programs that were written against a release keep working, and what it stored opens.
//! `README.md` beside this file describes the directory of a release.

#![allow(clippy::unwrap_used)]

use std::path::Path;

// These programs stay as they were written, whatever the lints and the formatter say since. To compile is their test.
#[allow(warnings, clippy::all)]
mod release_2843856 {
    use hearth_test_support as hearth_ports;
    include!("2843856/api.rs");
    include!("2843856/program.rs");
}

#[allow(warnings, clippy::all)]
mod release_f65d5bb {
    include!("f65d5bb/api.rs");
}

#[allow(warnings, clippy::all)]
mod release_c15e71a {
    include!("c15e71a/api.rs");
}

#[allow(warnings, clippy::all)]
mod release_c7fc9d8 {
    include!("c7fc9d8/api.rs");
}

#[allow(warnings, clippy::all)]
mod release_08849d7c {
    include!("08849d7c/api.rs");
}

#[allow(warnings, clippy::all)]
mod release_7cedfdae {
    include!("7cedfdae/api.rs");
}

#[allow(warnings, clippy::all)]
mod release_48f8b88a {
    include!("48f8b88a/api.rs");
}

#[allow(warnings, clippy::all)]
#[rustfmt::skip]
#[path = "f65d5bb/own_event_loop.rs"]
mod own_event_loop_f65d5bb;

#[allow(warnings, clippy::all)]
#[rustfmt::skip]
#[path = "f65d5bb/own_store.rs"]
mod own_store_f65d5bb;

fn here() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/releases"))
}

#[test]
fn every_release_is_recorded_and_compiled() {
    let page = std::fs::read_to_string(here().join("../../docs/reference/stability.md")).unwrap();
    let rows = page
        .lines()
        .filter_map(|line| Some(line.split_once("| commit `")?.1));
    let mut named: Vec<&str> = rows.map(|row| row.split_once('`').unwrap().0).collect();
    named.sort_unstable();
    let entries = std::fs::read_dir(here()).unwrap().map(Result::unwrap);
    let recorded = entries.filter(|entry| entry.path().join("surface.txt").exists());
    let mut recorded: Vec<_> = recorded.map(|entry| entry.file_name()).collect();
    recorded.sort_unstable();
    assert!(named.len() >= 2, "{named:?}");
    assert_eq!(recorded, named);
    for release in named {
        let line = format!("include!(\"{release}/api.rs\");");
        assert!(include_str!("main.rs").contains(&line), "{line}");
    }
}
