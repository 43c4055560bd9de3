//! Tests of the manual's examples: all commands and programs of a page run in order as they are written,
//! with the real Pyro clients, and print what the page shows. `programs/guide.py` describes the blocks.
//!
//! Each page has a network of its own, so the ports and the broadcasts of this machine are not touched.

#![allow(clippy::unwrap_used)]

use std::process::Command;

use hearth_jepsen_tests::net::Net;
use hearth_jepsen_tests::programs;

use crate::workspace::{manual, read, root};

/// Runs the blocks of a page, given by its path in the workspace.
fn run_page(page: &str, variables: &[(&str, &str)]) {
    // sshd and sudo need more than one user.
    let needs_root = read(page).contains("<!-- test: machines ");
    if let Some(reason) = Net::why_not().filter(|_| needs_root) {
        return hearth_test_support::skipped(reason);
    }
    let isolated = || {
        let mut command = Command::new("unshare");
        if !needs_root {
            command.args(["--user", "--map-root-user"]);
        }
        command.args(["--net", "--mount", "--pid"]);
        command.args(["--fork", "--kill-child", "--mount-proc"]);
        command
    };
    let tried = isolated()
        .args("ip link add one type veth peer name other".split(' '))
        .output();
    if !tried.is_ok_and(|output| output.status.success()) {
        return hearth_test_support::skipped(
            "no namespaces of network, mounts and processes can be made here",
        );
    }
    let python = programs::python().unwrap();
    let scratch = tempfile::tempdir().unwrap();
    let folder = programs::folder().unwrap();
    let path = hearth_test_support::path_with_sbin();
    let path = format!(
        "{}:{}:{path}",
        folder.display(),
        python.parent().unwrap().display()
    );
    let mut command = isolated();
    programs::clear_environment(&mut command);
    let output = command
        .arg(python)
        .arg(root().join("tests/programs/guide.py"))
        .arg(root().join(page).canonicalize().unwrap())
        .arg(scratch.path())
        .env("PATH", path)
        // Any user is root in there, and /tmp/pytest-of-root may belong to another.
        .env("PYTEST_DEBUG_TEMPROOT", scratch.path())
        .envs(variables.iter().copied())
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
    ($($(#[$mark:meta])* $test:ident: $page:literal,)*) => {
        const PAGES: &[&str] = &[$($page),*];
        $(
            #[test]
            $(#[$mark])*
            fn $test() {
                run_page($page, &[]);
            }
        )*
    };
}

pages! {
    #[ignore = "slow"]
    readme: "README.md",
    getting_started: "docs/getting-started.md",
    names: "docs/guides/register-and-look-up.md",
    #[ignore = "slow"]
    dead_programs: "docs/guides/dead-programs.md",
    #[ignore = "slow"]
    worker_pools: "docs/guides/worker-pools.md",
    #[ignore = "slow"]
    worker_out_of_its_pool: "docs/guides/take-a-worker-out-of-its-pool.md",
    #[ignore = "slow"]
    standbys: "docs/guides/standbys.md",
    #[ignore = "slow"]
    wait_and_watch: "docs/guides/wait-and-watch.md",
    find_or_start: "docs/guides/find-or-start-a-name-server.md",
    pytest: "docs/guides/pytest.md",
    #[ignore = "slow"]
    migration: "docs/guides/move-from-pyro.md",
    #[ignore = "slow"]
    cluster: "docs/guides/set-up-a-cluster.md",
    #[ignore = "slow"]
    failover: "docs/guides/client-failover.md",
    #[ignore = "slow"]
    changing: "docs/guides/change-a-cluster.md",
    #[ignore = "slow"]
    by_hand: "docs/guides/cluster-without-ansible.md",
    #[ignore = "slow"]
    deployment: "docs/guides/run-as-a-service.md",
    learners: "docs/guides/learners.md",
    containers: "docs/guides/containers.md",
    #[ignore = "slow"]
    tls: "docs/guides/tls.md",
    access: "docs/guides/access-control.md",
    #[ignore = "slow"]
    one_prefix: "docs/guides/one-machine-one-prefix.md",
    monitoring: "docs/guides/monitoring.md",
    backups: "docs/guides/backup-and-restore.md",
    lost_nodes: "docs/guides/lost-nodes.md",
    undo: "docs/guides/undo-a-removal.md",
    #[ignore = "slow"]
    troubleshooting: "docs/guides/troubleshooting.md",
    hearthd: "docs/reference/hearthd.md",
    nsctl: "docs/reference/nsctl.md",
    access_rules: "docs/reference/access-rules.md",
    #[ignore = "slow"]
    health_checks_and_leases: "docs/reference/health-checks-and-leases.md",
    import_and_export: "docs/reference/import-and-export.md",
    http: "docs/reference/http.md",
    pyro_api: "docs/reference/pyro-api.md",
    compatibility: "docs/reference/compatibility.md",
    readme_programs: "tests/project/readme_programs.md",
    #[ignore = "slow"]
    cluster_key: "tests/project/cluster_init/key.md",
    #[ignore = "slow"]
    package_settings: "tests/project/package_settings.md",
    python: "python/README.md",
    #[ignore = "slow"]
    cluster_init_on_separate_hosts: "tests/project/cluster_init/hosts.md",
    #[ignore = "slow"]
    cluster_changes_are_checked: "tests/project/cluster_init/checked.md",
    #[ignore = "slow"]
    cluster_members_are_verified: "tests/project/cluster_init/verified.md",
    #[ignore = "slow"]
    verify_waits_for_the_end_of_a_stall: "tests/project/cluster_init/stall.md",
    #[ignore = "slow"]
    cluster_init_on_one_machine: "tests/project/cluster_init/one_machine.md",
}

/// Follows the printed steps of each change on a cluster that c15e71a has set up. `programs/changing.sh` describes the arguments.
fn change_a_released_cluster(data_dir: &str) {
    let release = hearth_test_support::release("c15e71a");
    run_page(
        "tests/project/cluster_init/by_hand.md",
        &[
            ("INIT", release.join("nsctl").to_str().unwrap()),
            ("DATA_DIR", data_dir),
        ],
    );
}

#[test]
#[ignore = "slow"]
fn changing_names_each_forgotten_host() {
    change_a_released_cluster("");
}

#[test]
#[ignore = "slow"]
fn changing_names_each_forgotten_host_of_the_package() {
    change_a_released_cluster("/var/lib/hearth");
}

#[test]
#[ignore = "slow"]
fn a_member_of_an_earlier_release_is_not_verified() {
    let release = hearth_test_support::release("c7fc9d8");
    let page = "tests/project/cluster_init/earlier.md";
    run_page(page, &[("EARLIER", release.to_str().unwrap())]);
}

#[test]
fn every_page_with_commands_is_run() {
    for page in manual() {
        let is_run = PAGES.contains(&page.as_str());
        assert!(
            is_run || !read(&page).contains("```console"),
            "no test runs {page}"
        );
    }
}
