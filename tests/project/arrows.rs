//! Who may use whom: the crates, and the parts of `raft`, `cli` and `node`.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::imports::{Imports, imports};
use crate::workspace::{read, root};

/// The parts of a crate, each with those that its production code may use. A part is a folder or a file of `src`,
/// without the parts inside it. It may use only parts that are listed before it, so there is no circle.
type Arrows = [(&'static str, &'static str)];

/// Stands for all parts that are listed before.
const ALL: &str = "*";

const RAFT: &Arrows = &[
    ("error", ""),
    ("time", ""),
    ("window", ""),
    ("cluster_id", ""),
    ("types", ""),
    ("status", ""),
    ("conditions", "status"),
    ("divergence", "types"),
    ("config", "error"),
    ("codec", "types"),
    ("rpc", "codec conditions config status time types"),
    ("environment", "rpc"),
    ("store", "codec time types"),
    ("roles", "store types"),
    ("node", "codec conditions roles rpc store types"),
    ("offline", "cluster_id codec store types"),
    ("leader", "codec divergence node roles rpc store time types"),
    ("write", "codec error leader rpc store time types window"),
    ("read", "error leader store time"),
    (
        "disk_space",
        "config environment error node rpc store time types",
    ),
    (
        "replication",
        "codec config disk_space divergence environment rpc store time types window",
    ),
    (
        "membership",
        "codec error leader node rpc status store types write",
    ),
    (
        "report",
        "codec conditions disk_space divergence leader membership node replication rpc status store types",
    ),
    (
        "handlers",
        "codec disk_space divergence environment leader membership read replication report rpc store types write",
    ),
    (
        "bootstrap",
        "cluster_id codec conditions config disk_space divergence environment error leader membership node offline read replication report \
         roles rpc handlers store time types write",
    ),
    ("replica", ALL),
    ("lib", ALL),
];

/// `nsctl` reaches the library only as the crate `hearth_cli`, through its public items.
const CLI: &Arrows = &[
    ("client", ""),
    ("bench", "client"),
    ("lib", "bench client"),
    ("nsctl/formats", ""),
    ("nsctl", "nsctl/formats"),
    ("nsctl/transfer", "nsctl nsctl/formats"),
    // The five stages of a cluster's set-up. Each uses only the stages before it, and no command.
    ("nsctl/setup", "nsctl"),
    ("nsctl/setup/spec", "nsctl nsctl/setup"),
    ("nsctl/setup/render", "nsctl nsctl/setup nsctl/setup/spec"),
    (
        "nsctl/setup/observe",
        "nsctl nsctl/setup nsctl/setup/spec nsctl/setup/render",
    ),
    (
        "nsctl/setup/plan",
        "nsctl nsctl/setup nsctl/setup/spec nsctl/setup/render nsctl/setup/observe",
    ),
    (
        "nsctl/setup/execute",
        "nsctl nsctl/setup nsctl/setup/spec nsctl/setup/render nsctl/setup/observe nsctl/setup/plan",
    ),
    (
        "nsctl/command",
        "nsctl nsctl/formats nsctl/transfer nsctl/setup nsctl/setup/spec nsctl/setup/render nsctl/setup/observe \
         nsctl/setup/plan nsctl/setup/execute",
    ),
    ("nsctl/legacy", "nsctl nsctl/command"),
    ("main", "nsctl/command nsctl/legacy"),
];

/// The front ends `health`, `http` and `pyro` stand side by side on `service`, and only `node` knows them all.
const NODE: &Arrows = &[
    ("error", ""),
    ("platform", ""),
    ("credentials", "platform"),
    ("metrics", "credentials platform"),
    ("settings", "credentials platform"),
    ("process", "platform settings"),
    ("logging", "platform process settings"),
    ("network", "credentials error platform settings"),
    ("discovery", "error metrics network settings"),
    ("service", "credentials logging metrics platform settings"),
    ("backups", "service settings"),
    ("offline", "platform service settings"),
    (
        "probe",
        "credentials network platform process service settings",
    ),
    ("autoclean", "logging metrics probe service settings"),
    ("health", "autoclean logging metrics probe service settings"),
    (
        "http",
        "credentials error logging metrics network process service settings",
    ),
    (
        "pyro",
        "credentials logging metrics network process service settings",
    ),
    ("node", ALL),
    ("legacy", "error logging node platform settings"),
    ("lib", ALL),
    ("main", ""),
];

fn imports_of(name: &str) -> BTreeMap<PathBuf, Imports> {
    imports(&root().join(name).join("src"))
}

/// Returns the innermost part that contains `file`.
fn part_of(file: &Path, arrows: &Arrows) -> Option<&'static str> {
    let parts = arrows.iter().map(|(part, _)| *part);
    parts
        .filter(|part| file.with_extension("").starts_with(part))
        .max_by_key(|part| part.len())
}

/// Checks that every file of the crate `name` belongs to a part, and uses only what that part may use.
fn check_arrows(name: &str, arrows: &Arrows) {
    let files = imports_of(name);
    let mut faults = Vec::new();
    let mut allowed = BTreeMap::<&str, BTreeSet<&str>>::new();
    for &(part, list) in arrows {
        let before = allowed.keys().copied().collect();
        let list: BTreeSet<_> = match list {
            ALL => BTreeSet::clone(&before),
            _ => list.split_whitespace().collect(),
        };
        for other in list.difference(&before) {
            faults.push(format!("{part} lists {other}, which is not before it"));
        }
        if !files.keys().any(|file| part_of(file, arrows) == Some(part)) {
            faults.push(format!("{part} has no file"));
        }
        allowed.insert(part, list);
    }
    for (file, imports) in &files {
        let Some(part) = part_of(file, arrows) else {
            faults.push(format!("{} has no place in the table", file.display()));
            continue;
        };
        for used in &imports.files {
            let other = part_of(used, arrows);
            if other.is_some_and(|other| other != part && !allowed[part].contains(other)) {
                faults.push(format!(
                    "{} must not use {}",
                    file.display(),
                    used.display()
                ));
            }
        }
    }
    assert!(faults.is_empty(), "in {name}/src: {faults:#?}");
}

#[test]
fn the_parts_of_raft_use_only_those_below_them() {
    check_arrows("raft", RAFT);
}

#[test]
fn the_parts_of_cli_use_only_those_below_them() {
    check_arrows("cli", CLI);
}

#[test]
fn the_parts_of_node_use_only_those_below_them() {
    check_arrows("node", NODE);
}

/// Checks that these folders of `node` name none of these crates, and none of these items, in any module of their crate.
fn check_unknown(folders: &[&str], unknown: &[&str]) {
    let files = imports_of("node");
    let mut faults = Vec::new();
    for folder in folders {
        let inside = files.iter().filter(|(file, _)| file.starts_with(folder));
        assert!(inside.clone().count() > 0, "node/src/{folder} has no file");
        for (file, imports) in inside {
            for path in &imports.foreign {
                let (first, rest) = path.split_once("::").unwrap_or((path, ""));
                let is_named = |name: &&str| match name.split_once("::") {
                    None => *name == first,
                    Some((of, item)) => {
                        of == first && rest.split("::").any(|it| it == item || it == "*")
                    }
                };
                if unknown.iter().any(is_named) {
                    faults.push(format!("{} must not use {path}", file.display()));
                }
            }
        }
    }
    assert!(faults.is_empty(), "in node/src: {faults:#?}");
}

#[test]
fn the_service_and_http_know_no_values_of_python() {
    check_unknown(
        &["service", "http"],
        &[
            "hearth_wire::Value",
            "hearth_wire::Exception",
            "hearth_wire::Frame",
        ],
    );
}

#[test]
fn the_service_knows_no_http() {
    check_unknown(
        &["service"],
        &[
            "axum",
            "http",
            "http_body_util",
            "hyper",
            "hyper_util",
            "utoipa_axum",
        ],
    );
}

#[test]
fn front_ends_reach_the_names_only_through_the_service() {
    check_unknown(
        &["autoclean", "health", "http", "probe", "pyro"],
        &["hearth_storage::Command", "hearth_storage::Query"],
    );
}

#[test]
fn the_files_of_cli_form_no_circle() {
    // A file on a circle uses one that is left, and is used by one.
    let mut left = imports_of("cli");
    assert!(left.len() > 50, "only {} files found", left.len());
    while let Some(end) = left.keys().find(|&file| {
        !left[file].files.iter().any(|used| left.contains_key(used))
            || !left.values().any(|other| other.files.contains(file))
    }) {
        left.remove(&end.clone());
    }
    assert!(left.is_empty(), "a circle in cli/src: {:#?}", left.keys());
}

#[test]
fn only_the_platform_modules_have_conditions_on_the_system() {
    let mut files = Vec::new();
    let is_product = |it: &String| !it.contains("tests");
    for member in crate::workspace::crates().into_iter().filter(is_product) {
        crate::skips::sources(&root().join(member).join("src"), &mut files);
    }
    assert!(files.len() > 100, "only {} files found", files.len());
    files.retain(|file| {
        let path = file.strip_prefix(root()).unwrap().to_str().unwrap();
        let text = read(path);
        let conditions = text
            .lines()
            .filter(|it| it.contains("cfg") && !it.contains("cfg(all(test,"));
        let mut words = conditions.flat_map(|it| it.split(['(', ')', ',', ' ']));
        !path.contains("platform")
            && words.any(|it| ["unix", "windows", "target_os", "target_family"].contains(&it))
    });
    assert!(files.is_empty(), "{files:#?}");
}

/// Returns the names under `[dependencies]` of a crate.
fn dependencies(member: &str) -> BTreeSet<String> {
    let manifest = read(&format!("{member}/Cargo.toml"));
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

#[test]
fn the_arrows_between_the_rooms_hold() {
    let arrows = [
        ("libs/admin", &["hearth-text"] as &[&str]),
        ("libs/search", &[]),
        ("libs/platform", &["hearth-text"]),
        ("libs/wire", &["hearth-text"]),
        ("libs/originals", &["hearth-wire"]),
        ("libs/text", &[]),
        ("libs/tls", &["hearth-text"]),
        ("libs/records", &[]),
        (
            "libs/settings",
            &[
                "hearth-admin",
                "hearth-net",
                "hearth-originals",
                "hearth-platform",
                "hearth-text",
                "hearth-tls",
                "hearth-wire",
            ],
        ),
        (
            "storage",
            &["hearth-platform", "hearth-records", "hearth-text"],
        ),
        ("libs/net", &[]),
        ("libs/load", &["hearth-wire"]),
        (
            "raft",
            &[
                "hearth-net",
                "hearth-platform",
                "hearth-storage",
                "hearth-text",
            ],
        ),
        (
            "node",
            &[
                "hearth-admin",
                "hearth-search",
                "hearth-wire",
                "hearth-originals",
                "hearth-text",
                "hearth-tls",
                "hearth-settings",
                "hearth-storage",
                "hearth-raft",
                "hearth-allocator",
                "hearth-net",
                "hearth-platform",
            ],
        ),
        (
            "cli",
            &[
                "hearth-admin",
                "hearth-search",
                "hearth-wire",
                "hearth-originals",
                "hearth-records",
                "hearth-settings",
                "hearth-load",
                "hearth-net",
                "hearth-platform",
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
                "hearth-test-support",
            ],
        ),
    ];
    for (member, allowed) in arrows {
        let found = dependencies(member);
        let members = found.iter().filter(|name| name.starts_with("hearth-"));
        for arrow in members {
            assert!(
                allowed.contains(&arrow.as_str()),
                "{member} must not know {arrow}"
            );
        }
    }
    for (member, forbidden) in [
        (
            "libs/wire",
            &["tokio", "rocksdb", "openraft", "socket2"] as &[&str],
        ),
        ("storage", &["tokio", "openraft", "socket2"]),
        ("node", &["openraft", "rocksdb"]),
        ("cli", &["openraft", "rocksdb"]),
        ("jepsen-tests", &["openraft", "rocksdb"]),
    ] {
        let found = dependencies(member);
        for name in forbidden {
            assert!(!found.contains(*name), "{member} must not use {name}");
        }
    }
}
