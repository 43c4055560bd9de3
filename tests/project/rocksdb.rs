//! The scripts that fetch or compile RocksDB.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use crate::scripts::{errors, script, write_program};

#[test]
fn plain_cargo_is_led_to_the_rocksdb_of_the_locked_version() {
    let lock = fs::read_to_string(script("../Cargo.lock")).unwrap();
    let (_, version) = lock.split_once("\"librocksdb-sys\"\nversion = \"").unwrap();
    let (version, _) = version.split_once('+').unwrap();
    let settings = fs::read_to_string(script("../.cargo/config.toml")).unwrap();
    assert!(settings.contains(&format!("\"rocksdb-{version}.toml\"")));
}

/// A compiler that "compiles" a unit by copying its list of files, and notes the length of each. It fails for a unit
/// that has more files than `MOST`, or the file `BROKEN`.
const COMPILER: &str = r#"
case $* in *-dM*) exec echo "$VERSION" ;; esac
while [ "$1" != -c ]; do shift; done
wc -l < "$2" >> "$XDG_CACHE_HOME.log"
[ "$(wc -l < "$2")" -le "${MOST:-43}" ] && ! grep "${BROKEN:-no such file}" "$2" >&2 && cp "$2" "$4"
"#;

/// Runs `rocksdb.sh` with [`COMPILER`]. Returns its output, and the lengths of the units that it tried.
fn rocksdb(folder: &Path, variables: &[(&str, &str)]) -> (Output, Vec<usize>) {
    fs::write(folder.join("compiler"), COMPILER).unwrap();
    fs::write(folder.join("cache.log"), "").unwrap();
    let output = Command::new(script("build/rocksdb.sh"))
        .env("CXX", format!("sh {}/compiler", folder.display()))
        .env("XDG_CACHE_HOME", folder.join("cache"))
        .env("CARGO_BUILD_JOBS", "2")
        .env("HEARTH_BUILD_MEMORY", "8000")
        .env_remove("CXXFLAGS")
        .env_remove("AR")
        .env_remove("ROCKSDB_COMPILE")
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let log = fs::read_to_string(folder.join("cache.log")).unwrap();
    (output, log.lines().map(|n| n.parse().unwrap()).collect())
}

/// Asserts that the library has each of RocksDB's files once, and returns its directory.
fn whole_library(output: &Output) -> String {
    assert!(output.status.success(), "{}", errors(output));
    let folder = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    let library = fs::read_to_string(format!("{folder}/librocksdb.a")).unwrap();
    let files: Vec<&str> = library
        .lines()
        .filter_map(|line| Some(line.split_once("#include ")?.1))
        .collect();
    assert!(files.len() > 300, "{library}");
    assert_eq!(BTreeSet::from_iter(&files).len(), files.len());
    assert!(errors(output).contains(&format!("compiling {} files", files.len())));
    folder
}

#[test]
#[ignore = "slow"]
fn rocksdb_is_compiled_once_for_each_compiler_and_set_of_flags() {
    let folder = tempfile::tempdir().unwrap();
    let (output, units) = rocksdb(folder.path(), &[]);
    let first = whole_library(&output);
    assert_eq!(units.iter().max(), Some(&43));
    assert!(errors(&output).contains("8 of 8 units"));
    let (again, units) = rocksdb(folder.path(), &[("HEARTH_BUILD_MEMORY", "1")]);
    assert_eq!(
        (&again.stdout, errors(&again).as_str()),
        (&output.stdout, "")
    );
    assert_eq!(units, [0; 0]);
    for other in [("VERSION", "13"), ("CXXFLAGS", "-march=native")] {
        assert_ne!(whole_library(&rocksdb(folder.path(), &[other]).0), first);
    }
}

#[test]
#[ignore = "slow"]
fn units_and_jobs_fit_the_machine() {
    for (memory, cores, size, jobs) in [
        ("3500", "2", 22, 2),
        ("1000", "4", 11, 1),
        ("64000", "32", 11, 32),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let machine = [("HEARTH_BUILD_MEMORY", memory), ("CARGO_BUILD_JOBS", cores)];
        let (output, units) = rocksdb(folder.path(), &machine);
        whole_library(&output);
        assert_eq!(units.iter().max(), Some(&size));
        assert!(errors(&output).contains(&format!(" {jobs} at a time")));
    }
}

#[test]
#[ignore = "slow"]
fn a_unit_that_fails_is_split_and_a_build_that_failed_goes_on() {
    let folder = tempfile::tempdir().unwrap();
    whole_library(&rocksdb(folder.path(), &[("MOST", "15")]).0);

    let folder = tempfile::tempdir().unwrap();
    let (output, _) = rocksdb(folder.path(), &[("BROKEN", "build_version")]);
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
    assert!(errors(&output).contains("cannot compile build_version.cc"));
    let (output, units) = rocksdb(folder.path(), &[]);
    whole_library(&output);
    // The unit beside the one that failed may have been stopped.
    assert!(units.iter().sum::<usize>() <= 44, "{units:?}");
}

#[test]
fn the_prebuilt_library_has_the_locked_version() {
    let recipe = fs::read_to_string(script("build/prebuilt_rocksdb.sh")).unwrap();
    let (_, version) = recipe.split_once("(rocksdb=").unwrap();
    let (version, _) = version.split_once('=').unwrap();
    let lock = fs::read_to_string(script("../Cargo.lock")).unwrap();
    assert!(lock.contains(&format!("+{version}\"")), "{version}");
}

/// Runs `rocksdb.sh` with [`COMPILER`] as the system's compiler, and with a shell script as micromamba.
fn beside_conda(folder: &Path, conda: &str, variable: (&str, &str)) -> Output {
    write_program(&folder.join("c++"), COMPILER);
    write_program(&folder.join("micromamba"), conda);
    let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap());
    rocksdb(folder, &[("PATH", &path), ("CXX", ""), variable]).0
}

#[test]
#[cfg(target_arch = "x86_64")]
#[ignore = "slow"]
fn rocksdb_is_compiled_if_the_prebuilt_one_fails() {
    let altered = r#"while [ $1 != --prefix ]; do shift; done; mkdir -p "$2/lib"; echo other > "$2/lib/librocksdb.a""#;
    for (conda, reason) in [
        ("exit 1", "micromamba cannot fetch it"),
        (altered, "wrong checksum"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let run = |compile| beside_conda(folder.path(), conda, ("ROCKSDB_COMPILE", compile));
        let output = run("0");
        whole_library(&output);
        assert!(errors(&output).contains(reason), "{}", errors(&output));
        // Later builds do not wait for another attempt.
        assert_eq!(errors(&run("0")), "");

        // With both in the cache, the variable chooses.
        let cached = fs::read_dir(folder.path().join("cache/hearth/rocksdb")).unwrap();
        let prebuilt = cached
            .map(|it| it.unwrap().path())
            .find(|it| it.join("log").exists())
            .unwrap();
        fs::write(prebuilt.join("librocksdb.a"), "prebuilt").unwrap();
        assert_eq!(
            run("0").stdout,
            format!("{}\n", prebuilt.display()).as_bytes()
        );
        assert_eq!(run("1").stdout, output.stdout);
    }
}

#[test]
#[ignore = "slow"]
fn nothing_is_fetched_for_a_particular_build() {
    let folder = tempfile::tempdir().unwrap();
    for request in [("ROCKSDB_COMPILE", "1"), ("CXXFLAGS", "-O3")] {
        let output = beside_conda(folder.path(), "exit 1", request);
        whole_library(&output);
        assert!(!errors(&output).contains("conda-forge"), "{request:?}");
    }
    let output = beside_conda(folder.path(), "exit 1", ("ROCKSDB_COMPILE", "please"));
    assert!(
        !output.status.success() && errors(&output).contains("'please'; give 1"),
        "{output:?}"
    );
}
