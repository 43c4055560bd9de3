//! Reports tests that a machine cannot run as skipped instead of passed.
//!
//! Cargo's test runner has no tests that skip themselves at run time, and hides the output of tests that pass.
//! A test that cannot run, or only in part, therefore calls [`skipped`], and `scripts/test/run.sh` reads the
//! reasons from the file that [`LOG`] names.

use std::fmt::Display;
use std::fs::File;
use std::io::Write;
use std::path::Path;

/// The environment variable with the path of the file. Each line holds the package, program and name of a test,
/// a tab, and the reason.
pub const LOG: &str = "HEARTH_SKIP_LOG";

/// Reports that the running test is skipped, or a part of it. The test must call this in its own thread.
///
/// # Panics
/// If the file cannot be written, because the test would count as passed.
pub fn skipped(reason: impl Display) {
    eprintln!("skipped: {reason}");
    let Some(log) = std::env::var_os(LOG) else {
        return;
    };
    let reason = reason.to_string().replace('\n', " ");
    let line = format!("{}\t{reason}\n", test());
    // A single write keeps the lines of several processes apart.
    File::options()
        .create(true)
        .append(true)
        .open(&log)
        .and_then(|mut file| file.write_all(line.as_bytes()))
        .unwrap_or_else(|error| panic!("{LOG}={}: {error}", Path::new(&log).display()));
}

/// Returns the running test as `PACKAGE PROGRAM TEST`.
fn test() -> String {
    let package = std::env::var("CARGO_PKG_NAME").unwrap_or_default();
    let program = std::env::current_exe().unwrap_or_default();
    let program = program.file_stem().unwrap_or_default().to_string_lossy();
    // Cargo appends a hash to the name of the program.
    let program = program.rsplit_once('-').map_or(&*program, |(name, _)| name);
    let thread = std::thread::current();
    format!("{package} {program} {}", thread.name().unwrap_or("?"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    /// Skips itself if the next test starts it.
    #[test]
    fn one_that_may_be_skipped() {
        if std::env::var_os("HEARTH_SKIPPED_CHILD").is_some() {
            skipped("the reason,\nin two lines");
        }
    }

    #[test]
    fn a_skip_is_a_line_with_the_test_and_the_reason() {
        let log = std::env::temp_dir().join(format!("hearth-test-support-{}", std::process::id()));
        let skip = |log: &Path| {
            let program = std::env::current_exe().expect("this program");
            // Its output must not count for this run.
            let output = Command::new(program)
                .args(["--exact", "skipped::tests::one_that_may_be_skipped"])
                .env("HEARTH_SKIPPED_CHILD", "yes")
                .env("CARGO_PKG_NAME", "a-package")
                .env(LOG, log)
                .output();
            output.expect("it starts").status.success()
        };
        assert!(skip(&log) && skip(&log));
        let text = std::fs::read_to_string(&log).expect("it is there");
        std::fs::remove_file(&log).expect("it is there");
        let line = "a-package hearth_test_support skipped::tests::one_that_may_be_skipped\tthe reason, in two lines\n";
        assert_eq!(text, line.repeat(2));
        // Without the file, the test would count as passed.
        assert!(!skip(Path::new("/nowhere/at/all")));
    }
}
