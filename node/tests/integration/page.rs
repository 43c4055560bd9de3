//! The web page in a real browser (`page/test_page.py`), against real nodes.

#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::Command;

#[test]
fn the_page_works_in_a_browser() {
    let python = match std::env::var("HEARTH_TEST_PYTHON") {
        Ok(python) if !python.is_empty() => python,
        _ => {
            return hearth_test_support::skipped(
                "HEARTH_TEST_PYTHON names no Python with Playwright; `make test` sets it",
            );
        }
    };
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/page");
    // The module exits with a reason if Playwright or the browser is missing.
    let check = Command::new(&python)
        .args(["-B", "browser.py"])
        .current_dir(&folder)
        .output()
        .unwrap();
    if !check.status.success() {
        let errors = String::from_utf8_lossy(&check.stderr);
        let reason = errors.lines().last().unwrap_or_default();
        return hearth_test_support::skipped(format_args!(
            "{reason}; scripts/setup.sh full installs what is missing"
        ));
    }
    let output = Command::new(&python)
        .args(["-B", "-m", "pytest", "-p", "no:cacheprovider"])
        .args(["--color=no", "--durations=5", "-rs"])
        .current_dir(&folder)
        .envs(crate::support::python_package())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    println!("{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "tests of the page failed");
}
