//! The scripts that choose and run the tests lose no test and no failure.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use crate::scripts::{errors, over_a_cargo, write_program};
use crate::workspace::read;

/// Returns a command for a script of `scripts/test`, with one shell script in place of cargo and pytest.
fn with_runners(folder: &Path, text: &str, name: &str) -> Command {
    let mut command = over_a_cargo(folder, text, &format!("test/{name}"));
    let python = folder.join("python");
    write_program(
        &python,
        &format!("case $* in -c* | *compileall*) exit 0 ;; esac\n{text}"),
    );
    command.env("HEARTH_TEST_PYTHON", python);
    command
}

fn quick_tests(folder: &Path, text: &str) -> Command {
    let mut command = with_runners(folder, text, "run.sh");
    command.arg("quick");
    command
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
#[ignore = "slow"]
fn a_failure_in_any_part_fails_the_test_command() {
    let folder = tempfile::tempdir().unwrap();
    for (failing, code) in [
        ("build*", 101),
        ("nextest?run*", 101),
        ("*--doc*", 101),
        ("*pytest*", 101),
    ] {
        let text = format!("case $* in {failing}) exit 101 ;; esac\n");
        let output = quick_tests(folder.path(), &text).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{failing}: {output:?}");
    }
}

#[test]
fn the_last_line_counts_each_skipped_test_once() {
    let folder = tempfile::tempdir().unwrap();
    let skipping = r#"case $* in
        *pytest*) echo 'skipped: test_a.py::test_b' >> "$HEARTH_SKIPPED_LIST" ;;
        nextest?run*) printf 'skipped: one::two: %s\n' 'no root' 'no IPv6' >> "$HEARTH_SKIPPED_LIST" ;;
    esac"#;
    for (text, count) in [("", 0), (skipping, 2)] {
        let said = printed(&quick_tests(folder.path(), text).output().unwrap());
        let expected = format!("== passed; tests that skipped themselves: {count} (");
        assert!(
            said.lines().last().unwrap().starts_with(&expected),
            "{said}"
        );
    }
}

#[test]
fn the_search_imitates_several_cores() {
    let folder = tempfile::tempdir().unwrap();
    let cargo = "[ $2 != run ] || env -u OMP_NUM_THREADS nproc";
    for (cores, expected) in [("", "\n9\n"), ("64", "\n64\n")] {
        let mut command = with_runners(folder.path(), cargo, "search.sh");
        command.args(["faults", "1"]).env("CORES", cores);
        let said = printed(&command.output().unwrap());
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn programs_can_be_interrupted_in_every_part() {
    let folder = tempfile::tempdir().unwrap();
    let text = "[ $1 = build ] || ! sh -c 'kill -INT $$'\n";
    let output = quick_tests(folder.path(), text).output();
    assert_eq!(output.unwrap().status.code(), Some(0));
}

#[test]
fn a_wrong_choice_of_tests_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    for (variable, value, expected) in [
        ("PARTS", "rust pyton", "invalid part 'pyton'"),
        ("PARTS", " ", "invalid part ''"),
        ("CORES", "0", "invalid CORES '0': expected 1 to"),
    ] {
        let mut command = quick_tests(folder.path(), "");
        let output = command.env(variable, value).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(errors(&output).contains(expected), "{output:?}");
    }
}

#[test]
fn one_pattern_that_matches_nothing_fails_a_filter() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("filters");
    for (second, code) in [("::two$", 0), ("^two", 1)] {
        fs::write(&file, format!("test(/^one::/) | test(/{second}/)")).unwrap();
        let mut command = with_runners(folder.path(), "echo crate one::two", "filters.sh");
        let output = command.arg(&file).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert_eq!(errors(&output).contains(second), code == 1, "{output:?}");
    }
}

#[test]
#[ignore = "slow"]
fn each_recorded_seed_is_run_and_a_failure_says_how_to_repeat_it() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("seeds.txt");
    let cargo = "[ $2 = run -o $3 = pytest ] || exit 0\necho ran $HEARTH_SEED $PROPTEST_RNG_SEED\n[ $HEARTH_SEED != 7 ] || exit 100";
    for (cases, code, expected) in [
        ("# why\r\nfaults 5 # why\r\n\r\noracle 6", 0, "0 of 2 cases"),
        ("faults 7\noracle 6\n", 1, "search.sh faults 7\n"),
        ("faults 7\noracle 6\n", 1, "ran 6 6"),
        ("oracle 7\n", 1, "search.sh oracle 7\n"),
        ("falts 5\n", 2, "unknown suite 'falts'"),
        ("faults\n", 2, "invalid seed ''"),
    ] {
        fs::write(&file, cases).unwrap();
        let mut command = with_runners(folder.path(), cargo, "search.sh");
        let output = command.arg("--replay").arg(&file).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let said = printed(&output) + &errors(&output);
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn only_the_last_release_is_built() {
    let folder = tempfile::tempdir().unwrap();
    let page = read("docs/reference/stability.md");
    let (_, last) = page.rsplit_once("| commit `").unwrap();
    let (last, _) = last.split_once('`').unwrap();
    write_program(&folder.path().join("git"), "echo $4 >&2; exit 1");
    let mut command = with_runners(folder.path(), "", "find.sh");
    let said = errors(&command.arg("release").output().unwrap());
    assert!(said.starts_with(&format!("{last}^{{commit}}")), "{said}");
    assert_eq!(said.matches("{commit}").count(), 1, "{said}");
}

#[test]
fn the_cache_returns_the_dependencies_and_none_of_hearths_crates() {
    let folder = tempfile::tempdir().unwrap();
    let target = folder.path().join("target");
    let paths = [
        "release/build/tokio/1/out/libtokio-1.rlib",
        "release/build/hearth-raft/1/out/libhearth_raft-1.rlib",
        "release/build/hearth-cli/1/out/nsctl",
    ];
    let files = paths.map(|path| target.join(path));
    for file in &files {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "").unwrap();
    }
    let run = |action| {
        let mut command = over_a_cargo(folder.path(), "", "build/dependencies.sh");
        assert!(command.arg(action).status().unwrap().success());
    };
    run("save");
    fs::remove_dir_all(&target).unwrap();
    run("restore");
    assert_eq!(files.map(|file| file.exists()), [true, false, false]);
}
