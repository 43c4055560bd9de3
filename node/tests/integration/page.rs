//! The web page in a real browser (`page/test_page.py`), against real nodes.

#![allow(clippy::unwrap_used)]

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

/// Returns a command for `program` in a network namespace, if this user may make one. Chromium aborts its requests when
/// an interface of its machine changes, and for such a user the fault tests add and remove interfaces meanwhile.
fn in_own_network(program: impl AsRef<OsStr>) -> Command {
    let isolated = |program: &OsStr| {
        let mut command = Command::new("unshare");
        command.args([
            "--net",
            "sh",
            "-c",
            "ip link set lo up && exec \"$@\"",
            "sh",
        ]);
        command.arg(program);
        command.env("PATH", hearth_test_support::path_with_sbin());
        command
    };
    match isolated("true".as_ref()).output() {
        Ok(output) if output.status.success() => isolated(program.as_ref()),
        _ => Command::new(program),
    }
}

#[test]
#[ignore = "slow"]
fn the_page_works_in_a_browser() {
    let python = hearth_test_support::python_with(&["axe_playwright_python", "playwright"]);
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/page");
    // The module exits with a reason if Playwright or the browser is missing.
    let check = Command::new(&python)
        .args(["-B", "browser.py"])
        .current_dir(&folder)
        .output()
        .unwrap();
    let reason = String::from_utf8_lossy(&check.stderr);
    assert!(check.status.success(), "{reason}run: scripts/setup.sh full");
    let output = in_own_network(&python)
        .args(["-B", "-m", "pytest", "-p", "no:cacheprovider"])
        .args(["--color=no", "--durations=5", "-rs"])
        .current_dir(&folder)
        .envs(crate::support::python_package())
        .env("HEARTH_BIN_DIR", hearth_test_support::programs())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    println!("{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "tests of the page failed");
}
