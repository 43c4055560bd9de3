//! The build and test scripts: they check their requirements, report what they find, and count skipped tests
//! correctly.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../scripts")
        .join(name)
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn write_program(path: &Path, text: &str) {
    fs::write(path, format!("#!/bin/sh\n{text}")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Returns a command for a script, with a shell script in place of cargo and with a RocksDB that is compiled.
fn over_a_cargo(folder: &Path, text: &str, name: &str) -> Command {
    let metadata = r#"[ "$1" != metadata ] ||
        exec printf '"%s_directory":"%s"\n' target "$CARGO_TARGET_DIR" build "$CARGO_TARGET_DIR""#;
    write_program(&folder.join("cargo"), &format!("{metadata}\n{text}"));
    fs::write(folder.join("librocksdb.a"), "").unwrap();
    let path = std::env::var("PATH").unwrap();
    let mut command = Command::new(script(name));
    command
        .env("PATH", format!("{}:{path}", folder.display()))
        .env("CARGO_TARGET_DIR", folder.join("target"))
        .env("XDG_CACHE_HOME", folder.join("cache"))
        .env("ROCKSDB_LIB_DIR", folder)
        .env("ROCKSDB_STATIC", "1")
        .env_remove("CI");
    command
}

/// Returns the command of `make test`, with a shell script in place of cargo.
fn quick_tests(folder: &Path, text: &str) -> Command {
    let mut command = over_a_cargo(folder, text, "test/run.sh");
    command.arg("quick");
    command
}

#[test]
fn the_library_of_graphics_drivers_is_not_taken_for_libclang() {
    let folder = tempfile::tempdir().unwrap();
    let needs = folder.path().join("needs");
    let compiled = Command::new("c++")
        .args(["-std=c++20", "-pthread", "-o"])
        .args([&needs, &script("build/needs.cc")])
        .arg("-ldl")
        .output()
        .unwrap();
    assert!(compiled.status.success(), "{}", errors(&compiled));
    let header = folder.path().join("header.h");
    fs::write(&header, "int a_function(int);\n").unwrap();
    let libraries = folder.path().join("lib");
    fs::create_dir(&libraries).unwrap();
    let look = || {
        let mut command = Command::new(&needs);
        command.arg("libclang").arg(&header);
        command.env("LIBCLANG_PATH", &libraries).output().unwrap()
    };

    // A file in the format of this machine that is not a library.
    let other = libraries.join("libclang-cpp.so.14");
    fs::copy(std::env::current_exe().unwrap(), &other).unwrap();
    let found = look();
    assert!(!found.status.success());
    assert!(errors(&found).contains("no libclang"), "{}", errors(&found));
    // The name is right now, but the file must also be loadable.
    fs::rename(&other, libraries.join("libclang-14.so.14")).unwrap();
    let found = look();
    assert!(!found.status.success());
    assert!(
        errors(&found).contains("libclang-14.so.14"),
        "{}",
        errors(&found)
    );
}

#[test]
fn a_port_that_is_taken_is_told_before_the_build() {
    let listener = TcpListener::bind(hearth_test_support::reserved_addr()).unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    let check = |args: &[&str]| {
        let mut command = Command::new(script("build/check_port.sh"));
        for name in [
            "HEARTH_HOST",
            "PYRO_HOST",
            "HEARTH_PORT",
            "PYRO_NS_PORT",
            "HEARTH_UNIXSOCKET",
            "HEARTH_CONFIG",
        ] {
            command.env_remove(name);
        }
        command.args(args);
        command
    };
    let forms = [
        format!("-p {port}"),
        format!("-p{port} -x"),
        format!("-n localhost --port={port}"),
        format!("-n 0.0.0.0 -xp {port}"),
        format!("-s rocksdb:somewhere --port {port}"),
    ];
    let args = |form: &'static str| form.split(' ').collect::<Vec<_>>();
    for form in forms {
        let output = check(&args(form.leak())).output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        let text = errors(&output);
        assert!(
            text.contains(&format!("port {port} of ")) && text.contains("ARGS="),
            "{text}"
        );
    }
    let mut by_environment = check(&[]);
    let output = by_environment.env("PYRO_NS_PORT", &port).output().unwrap();
    assert_eq!(output.status.code(), Some(1));

    for form in [
        format!("-u ./a-socket -p {port}"),
        "-p 0".to_owned(),
        "-p nonsense".to_owned(),
    ] {
        let output = check(&args(form.leak())).output().unwrap();
        assert!(output.status.success(), "{}", errors(&output));
    }
    hearth_test_support::close_listener(listener);
    let output = check(&["-p", &port]).output().unwrap();
    assert!(output.status.success(), "{}", errors(&output));
}

#[test]
fn cargo_gets_the_users_own_rocksdb_and_its_exit_code_stays() {
    let folder = tempfile::tempdir().unwrap();
    let text = "echo \"$@\" \"$ROCKSDB_LIB_DIR\"; exit 101\n";
    let command = || over_a_cargo(folder.path(), text, "cargo.sh");
    let output = command().arg("build").output().unwrap();
    assert_eq!(output.status.code(), Some(101));
    let expected = format!("build {}\n", folder.path().display());
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
    assert!(!folder.path().join("cache").exists());

    let output = command()
        .env("ROCKSDB_LIB_DIR", "/nowhere")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(errors(&output).contains("'/nowhere', which has no librocksdb"));
}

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

/// Returns a directory with the files that a build leaves for the test command.
fn built() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let programs = folder.path().join("target/test/release");
    fs::create_dir_all(&programs).unwrap();
    for program in ["hearthd", "hearth-jepsen-tests"] {
        fs::write(programs.join(program), "").unwrap();
    }
    folder
}

#[test]
fn a_failure_in_any_lane_fails_the_test_command() {
    let folder = built();
    for part in [
        "--bins",
        "lane.sh*loaded",
        "lane.sh*light",
        "lane.sh*untimed",
        "--doc",
    ] {
        let text = format!("case $* in *{part}*) exit 101 ;; esac\n");
        let output = quick_tests(folder.path(), &text).output();
        assert_eq!(output.unwrap().status.code(), Some(101), "{part}");
    }
}

#[test]
fn a_finding_of_rustfmt_or_clippy_fails_the_lint_command() {
    let folder = built();
    for linter in ["ruff", "mypy", "shellcheck", "eslint", "actionlint", "git"] {
        write_program(&folder.path().join(linter), "echo README.md\n");
    }
    for (failing, code) in [("none", 0), ("fmt", 1), ("clippy", 1)] {
        let text = format!("[ $1 != {failing} ]\n");
        let output = over_a_cargo(folder.path(), &text, "test/lint.sh").output();
        assert_eq!(output.unwrap().status.code(), Some(code), "{failing}");
    }
}

#[test]
fn repetition_finds_a_test_that_fails_now_and_then() {
    let folder = built();
    let program = folder.path().join("wire/integration-1");
    fs::create_dir(program.parent().unwrap()).unwrap();
    // `flaky` fails in every third run.
    let text = r#"[ $1 != --list ] || exec printf '%s: test\n' flaky slow
        echo "$*" >> runs
        case $* in
            *--report-time*) echo 'test flaky ... ok <0.5s>'; echo 'test slow ... ok <1.5s>'; exit ;;
            *flaky*) [ $(($(wc -l < runs) % 3)) != 0 ] || { echo 'test flaky ... FAILED'; exit 101; } ;;
        esac
        echo 'test result: ok. 1 passed; 0 failed; 0 ignored; 0 measured'"#;
    write_program(&program, text);
    let cargo = format!(
        "case $* in *\"'untimed'\"*) cd {}/wire && exec {} untimed ./integration-1 ;; esac\n",
        folder.path().display(),
        script("test/lane.sh").display()
    );
    let repeat = |tests: &str| {
        let runs = program.with_file_name("runs");
        fs::write(&runs, "").unwrap();
        let mut command = over_a_cargo(folder.path(), &cargo, "test/run.sh");
        command.arg("repeat").env("TIMES", "6").env("TESTS", tests);
        let output = command.env("BUSY", "0").output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let runs = fs::read_to_string(runs).unwrap();
        (output.status.code(), text, runs.matches("slow").count())
    };
    let (code, text, slow_count) = repeat("");
    assert_eq!((code, slow_count), (Some(101), 1), "{text}");
    assert!(text.contains("failed: flaky, 2 times\n"), "{text}");
    let (code, text, slow_count) = repeat("wire/*/slow");
    assert_eq!((code, slow_count), (Some(0), 6), "{text}");
    assert_eq!(repeat("mistyped").0, Some(2));
}

#[test]
fn programs_can_be_interrupted_in_every_lane() {
    let folder = built();
    // As on a terminal, where no `timeout` restores the signal.
    let timeout = folder.path().join("timeout");
    fs::write(&timeout, "#!/bin/sh\nshift 2\nexec \"$@\"\n").unwrap();
    fs::set_permissions(&timeout, fs::Permissions::from_mode(0o755)).unwrap();
    let text = "! sh -c 'kill -INT $$'\n";
    let output = quick_tests(folder.path(), text).output();
    assert_eq!(output.unwrap().status.code(), Some(0));
}

#[test]
fn the_mutants_are_built_from_a_copy_that_is_as_old_as_the_sources() {
    let folder = built();
    let file = "raft/src/lib.rs";
    let text = format!("grep -q 'mod mutant' {file} && pwd && stat --format=%Y {file}\n");
    let mut command = over_a_cargo(folder.path(), &text, "test/mutants.sh");
    let output = command.arg(folder.path().join("bin")).output().unwrap();
    assert!(output.status.success(), "{}", errors(&output));
    let text = String::from_utf8(output.stdout).unwrap();
    let (copy, time) = text.trim().split_once('\n').unwrap();
    assert!(!Path::new(copy).starts_with(folder.path().join("target")));
    assert!(!Path::new(copy).exists());
    let time_of = |file| script("..").join(file).metadata().unwrap().mtime();
    let patch = "jepsen-tests/mutants/mutants.patch";
    assert_eq!(time.parse(), Ok(time_of(file).max(time_of(patch))));
}

#[test]
fn tests_that_skip_themselves_are_not_among_those_that_passed() {
    let folder = built();
    let run = |skips: &str, ci: bool| {
        let text = format!(
            "case $* in *lane.sh*loaded*) ;; *) exit 0 ;; esac\n\
             printf '{skips}' >> \"$HEARTH_SKIP_LOG\"\n\
             echo 'test compat::new ... ignored, replaces bytes'\n\
             echo 'test result: ok. 10 passed; 0 failed; 1 ignored; 0 measured'\n\
             echo 'test result: ok. 5 passed; 0 failed; 0 ignored; 0 measured'\n"
        );
        let mut command = quick_tests(folder.path(), &text);
        if ci {
            command.env("CI", "true");
        }
        let output = command.output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let last = text.lines().last().unwrap_or_default().to_owned();
        let skipped = text.lines().filter(|line| line.starts_with("skipped: "));
        let skipped: Vec<String> = skipped.map(str::to_owned).collect();
        (output.status.code(), skipped, last)
    };
    // One test that skipped two of its parts, and another test.
    let skips = "a rig one\\tno nft\\na rig one\\tno ip\\nb full_disk two\\tno root\\n";
    let (code, told, last) = run(skips, false);
    assert_eq!(last, "13 passed, 0 failed, 3 skipped");
    assert_eq!(code, Some(0));
    assert_eq!(
        told,
        [
            "skipped: compat::new, replaces bytes",
            "skipped: a rig one: no ip",
            "skipped: a rig one: no nft",
            "skipped: b full_disk two: no root",
        ]
    );
    assert_eq!(run(skips, true).0, Some(1));
    assert_eq!(run("", true).2, "15 passed, 0 failed, 1 skipped");
}

#[test]
fn each_test_runs_in_one_lane_of_the_two_commands() {
    let folder = tempfile::tempdir().unwrap();
    let runner = fs::read_to_string(script("test/run.sh")).unwrap();
    let lists = runner.split(" lanes=(").skip(1);
    let lanes: BTreeSet<&str> = lists
        .flat_map(|rest| rest.split_once(')').unwrap().0.split(' '))
        .collect();
    // No test can be given to a lane that neither command runs.
    let table = fs::read_to_string(script("test/lane.sh")).unwrap();
    let given = table
        .split(" lane=")
        .skip(1)
        .map(|rest| rest.split_once(' ').unwrap().0);
    assert_eq!(BTreeSet::from_iter(given), lanes);
    for (package, name, test, lane) in [
        ("wire", "integration-1", "frames::one", "untimed"),
        (
            "jepsen-tests",
            "faults-1",
            "simulation::one",
            "slow-untimed",
        ),
        ("jepsen-tests", "faults-1", "mutants::one", "slow-loaded"),
        (
            "jepsen-tests",
            "faults-1",
            "mixture::all_on_three_nodes",
            "loaded",
        ),
        ("node", "integration-1", "page::one", "slow-light"),
        ("node", "integration-1", "http::one", "light"),
        ("node", "integration-1", "new::one", "loaded"),
        (
            "node",
            "integration-1",
            "hostile::whatever_is_called",
            "slow-loaded",
        ),
    ] {
        let package = folder.path().join(package);
        fs::create_dir_all(&package).unwrap();
        let program = package.join(name);
        let text = format!("[ $1 != --list ] || exec echo '{test}: test'\necho \"$@\"; exit 7\n");
        write_program(&program, &text);
        for &asked in &lanes {
            let mut command = Command::new(script("test/lane.sh"));
            let output = command
                .current_dir(&package)
                .env_remove("HEARTH_REPEAT_TIMES")
                .env_remove("HEARTH_REPEAT_TESTS")
                .arg(asked)
                .arg(&program)
                .output()
                .unwrap();
            let found = (
                output.status.code(),
                String::from_utf8(output.stdout).unwrap(),
            );
            let expected = match asked == lane {
                true => (Some(7), format!("--exact {test}\n")),
                false => (Some(0), String::new()),
            };
            assert_eq!(found, expected, "{test} in {asked}");
        }
    }
}

#[test]
fn the_linters_find_a_mistake_in_each_language() {
    let folder = tempfile::tempdir().unwrap();
    for (name, text, finding) in [
        ("unused.py", "import os\n", "F401"),
        ("untyped.py", "def f(x):\n    return x\n", "no-untyped-def"),
        ("unquoted", "#!/bin/sh\nrm $1\n", "SC2086"),
        ("undefined.js", "missing();\n", "no-undef"),
        (
            "undefined.html",
            "<script>missing();</script>\n",
            "no-undef",
        ),
    ] {
        let file = folder.path().join(name);
        fs::write(&file, text).unwrap();
        let output = Command::new(script("test/lint.sh"))
            .arg(&file)
            .output()
            .unwrap();
        if errors(&output).contains("command not found") {
            return hearth_test_support::skipped(
                "a linter is missing; scripts/setup.sh full installs it",
            );
        }
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(
            !output.status.success() && said.contains(finding),
            "{name}: {said}"
        );
    }
}

#[test]
fn packages_of_the_same_programs_have_the_same_checksums() {
    let folder = tempfile::tempdir().unwrap();
    let programs = folder.path().join("programs");
    fs::create_dir(&programs).unwrap();
    let text = "#!/bin/sh\nif [ \"$1\" = man ]; then echo page > \"$2/$(basename \"$0\").1\"; else echo \"$@\"; fi\n";
    let pack = |name: &str| {
        for program in ["hearthd", "nsctl"] {
            // Written again, so that the times of the files differ.
            fs::write(programs.join(program), text).unwrap();
            fs::set_permissions(programs.join(program), fs::Permissions::from_mode(0o755)).unwrap();
        }
        let output = Command::new(script("release/dist.sh"))
            .arg("--no-deb")
            .arg(folder.path().join(name))
            .env("HEARTH_BIN_DIR", &programs)
            .env("SOURCE_DATE_EPOCH", "1700000000")
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", errors(&output));
        fs::read_to_string(folder.path().join(name).join("SHA256SUMS")).unwrap()
    };
    let first = pack("first");
    assert!(
        first.contains(".tar.gz") && first.contains(".cdx.json"),
        "{first}"
    );
    std::thread::sleep(std::time::Duration::from_millis(1100));
    assert_eq!(pack("second"), first);
}

#[test]
fn the_comparison_computes_its_medians_and_verdicts() {
    let output = Command::new("python3")
        .args(["-B", "-m", "unittest", "comparison.test_tables"])
        .current_dir(script("measure"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", errors(&output));
}
