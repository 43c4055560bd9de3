//! Makes it visible that a machine cannot run a test, for lack of root or of a feature of the system.
//!
//! Rust's test runners know no tests that skip themselves at run time, and hide the output of tests that pass.

use std::env;
use std::fmt::Display;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use crate::find::{python, tool};

/// The variable in which `scripts/test/run.sh` names the file from which it counts the skipped tests.
const TIER_LIST: &str = "HEARTH_SKIPPED_LIST";

/// Reports that the running test is skipped, or a part of it. The test must call this in its own thread.
///
/// # Panics
/// If the set-up is incomplete, because that may be the real reason. With `CI=true`, because CI can run every test.
#[track_caller]
pub fn skipped(reason: impl Display) {
    python();
    for name in ["cc", "ip", "nft", "openssl"] {
        tool("test", name);
    }
    if rustix::process::geteuid().is_root() {
        tool("test", "keepalived");
        tool("test", "mkfs.ext4");
    }
    let reason = reason.to_string().replace('\n', " ");
    let is_ci = env::var("CI").is_ok_and(|value| value == "true");
    assert!(!is_ci, "with CI=true, no test may skip itself: {reason}");
    let thread = std::thread::current();
    let line = format!("skipped: {}: {reason}\n", thread.name().unwrap_or("?"));
    // Unlike `eprintln!`, this is not captured by `cargo test`.
    std::io::stderr()
        .write_all(line.as_bytes())
        .expect("standard error is open");
    let append = |path: PathBuf| {
        File::options()
            .create(true)
            .append(true)
            .open(path)?
            .write_all(line.as_bytes())
    };
    if let Some(list) = env::var_os(TIER_LIST) {
        append(list.into()).expect("the list of skipped tests can be written");
    }
    if let Some(list) = list() {
        append(list).expect("the list of skipped tests can be written");
        // A filter may leave out the test that prints the list, so nextest's own output gets the line too, if it can.
        let _ = append(format!("/proc/{}/fd/2", std::os::unix::process::parent_id()).into());
    }
}

/// Returns the file that collects the lines of one run of nextest.
fn list() -> Option<PathBuf> {
    let run = env::var("NEXTEST_RUN_ID").ok()?;
    Some(env::temp_dir().join(format!("hearth-skipped-{run}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    /// `.config/nextest.toml` runs this test last, and shows the list that it prints.
    #[test]
    fn skips_are_listed_and_fail_in_ci_or_without_the_set_up() {
        if env::var_os("HEARTH_SKIPPED_CHILD").is_some() {
            return skipped("the reason,\nin two lines");
        }
        if let Some(list) = list().filter(|list| list.exists()) {
            let text = std::fs::read_to_string(&list).expect("it is there");
            eprint!("These tests count as passed, but skipped themselves:\n{text}");
            std::fs::remove_file(list).expect("it is there");
        }

        let thread = std::thread::current();
        let name = thread.name().expect("that of the test");
        let folder = tempfile::tempdir().expect("a folder");
        let skip = |variable: &str, value: &str| {
            // The shell takes the place of the runner.
            let output = Command::new("sh")
                .args(["-c", "exec 2>&1; \"$0\" --exact \"$1\"; exit"])
                .arg(env::current_exe().expect("this program"))
                .arg(name)
                .env_remove("CI")
                .env_remove("NEXTEST_RUN_ID")
                .env_remove(TIER_LIST)
                .env("HEARTH_SKIPPED_CHILD", "yes")
                .env("TMPDIR", folder.path())
                .env(variable, value)
                .output()
                .expect("it starts");
            (
                output.status.success(),
                String::from_utf8_lossy(&output.stdout).into_owned(),
            )
        };
        let line = format!("skipped: {name}: the reason, in two lines\n");
        let tier_list = folder.path().join("tier");
        for (variable, value, passes, expected) in [
            ("CI", "false", true, &*line),
            ("NEXTEST_RUN_ID", "1", true, &line.repeat(2)),
            (TIER_LIST, &*tier_list.to_string_lossy(), true, &line),
            ("CI", "true", false, "no test may skip itself"),
            ("HEARTH_TEST_PYTHON", "/nowhere", false, "pip install -r"),
        ] {
            let (has_passed, text) = skip(variable, value);
            assert!(
                has_passed == passes && text.contains(expected),
                "{variable}={value}: {text}"
            );
        }
        let listed = std::fs::read_to_string(folder.path().join("hearth-skipped-1"));
        assert_eq!(listed.expect("a list"), line);
        assert_eq!(std::fs::read_to_string(tier_list).expect("a list"), line);
    }
}
