//! The Python package in `python`: its own tests run with the programs under test.

#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::Command;

use hearth_jepsen_tests::programs;

/// The tests of the client and the proxy, which mostly wait for timeouts and leases.
const CLIENT_TESTS: [&str; 10] = [
    "tests/test_changes.py",
    "tests/test_connect.py",
    "tests/test_examples.py",
    "tests/test_handles.py",
    "tests/test_leases.py",
    "tests/test_lock.py",
    "tests/test_members.py",
    "tests/test_platforms.py",
    "tests/test_proxy.py",
    "tests/test_serve.py",
];

const WHEEL_TESTS: [&str; 2] = ["tests/test_wheel.py", "tests/test_types.py"];

#[test]
fn the_python_package_passes_its_tests() {
    let others = CLIENT_TESTS.into_iter().chain(WHEEL_TESTS);
    let arguments: Vec<_> = others.flat_map(|file| ["--ignore", file]).collect();
    pytest("pytest, xdist", &arguments);
}

#[test]
fn its_client_and_its_proxy_survive_failures() {
    let arguments: Vec<_> = ["-n", "3"].into_iter().chain(CLIENT_TESTS).collect();
    pytest("eventlet, gevent, msgpack, pytest, xdist", &arguments);
}

#[test]
fn its_wheel_installs_and_its_types_hold() {
    pytest("auditwheel, hatchling, mypy, pytest", &WHEEL_TESTS);
}

/// Runs pytest with further arguments, if Python has these modules.
fn pytest(modules: &str, arguments: &[&str]) {
    let python = match programs::python() {
        Ok(python) => python,
        Err(reason) => return hearth_test_support::skipped(reason),
    };
    let has_tools = Command::new(python)
        .args(["-c", &format!("import {modules}")])
        .output()
        .unwrap()
        .status
        .success();
    if !has_tools {
        return hearth_test_support::skipped(format!(
            "{} lacks one of {modules}; scripts/setup.sh full installs them",
            python.display()
        ));
    }
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../python");
    let output = Command::new(python)
        .args(["-B", "-m", "pytest", "-p", "no:cacheprovider"])
        .args(["--color=no", "--durations=5", "-rs"])
        .args(arguments)
        .current_dir(package)
        .env("HEARTH_BIN_DIR", programs::folder().unwrap())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    println!("{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "tests of the package failed");
}
