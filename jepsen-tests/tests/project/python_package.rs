//! The Python package in `python`: its own tests run with the programs under test.

#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::Command;

use hearth_jepsen_tests::programs;

#[test]
fn the_python_package_passes_its_tests() {
    pytest(
        "pytest, xdist",
        &[
            "--ignore=tests/test_wheel.py",
            "--ignore=tests/test_types.py",
        ],
    );
}

#[test]
fn its_wheel_installs_and_its_types_hold() {
    pytest(
        "auditwheel, hatchling, mypy, pytest",
        &["tests/test_wheel.py", "tests/test_types.py"],
    );
}

/// Runs pytest with further arguments, if Python has these modules.
fn pytest(modules: &str, arguments: &[&str]) {
    let python = match programs::python() {
        Ok(python) => python,
        Err(reason) => return hearth_skipped::skipped(reason),
    };
    let has_tools = Command::new(python)
        .args(["-c", &format!("import {modules}")])
        .output()
        .unwrap()
        .status
        .success();
    if !has_tools {
        return hearth_skipped::skipped(format!(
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
