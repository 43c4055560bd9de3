//! The build and test scripts: they check their requirements, and report what they find.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use hearth_test_support::tool;

pub(crate) fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../scripts")
        .join(name)
}

pub(crate) fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

pub(crate) fn write_program(path: &Path, text: &str) {
    fs::write(path, format!("#!/bin/sh\n{text}")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Returns a command for a script, with a shell script in place of cargo and with a RocksDB that is compiled.
pub(crate) fn over_a_cargo(folder: &Path, text: &str, name: &str) -> Command {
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
        .env_remove("HEARTH_BIN_DIR")
        .env_remove("HEARTH_VENV")
        .env_remove("HEARTH_PREVIOUS_BIN_DIR")
        .env_remove("HEARTH_SEED")
        .env_remove("HEARTH_SKIPPED_LIST")
        .env_remove("BUSY")
        .env_remove("CI");
    command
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

/// Returns a directory with the files that a build of the mutants leaves.
fn built() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let programs = folder.path().join("target/mutants/test/release");
    fs::create_dir_all(&programs).unwrap();
    for program in ["hearthd", "hearth-jepsen-tests"] {
        fs::write(programs.join(program), "").unwrap();
    }
    folder
}

#[test]
fn a_finding_of_rustfmt_or_clippy_fails_the_lint_command() {
    let folder = built();
    for linter in ["ruff", "mypy", "shellcheck", "eslint", "actionlint", "git"] {
        write_program(&folder.path().join(linter), "echo README.md\n");
    }
    for (failing, code) in [
        ("none", 0),
        ("fmt*--all", 1),
        ("clippy*--workspace", 1),
        ("fmt*loadgen", 1),
        ("clippy*loadgen", 1),
        ("doc*--workspace", 1),
    ] {
        let text = format!("case $* in {failing}*) exit 1 ;; esac\n");
        let output = over_a_cargo(folder.path(), &text, "test/lint.sh").output();
        assert_eq!(output.unwrap().status.code(), Some(code), "{failing}");
    }
}

#[test]
fn the_finder_names_the_way_out_and_returns_no_stale_programs() {
    let folder = built();
    for (arguments, variable, expected) in [
        ("python", "HEARTH_VENV", "run: scripts/setup.sh test"),
        (
            "python",
            "HEARTH_TEST_PYTHON",
            "pip install -r scripts/requirements/test.txt",
        ),
        (
            "python playwright",
            "HEARTH_VENV",
            "run: scripts/setup.sh full",
        ),
        (
            "tool lint sh absent",
            "NONE",
            "no absent; run: scripts/setup.sh lint",
        ),
        (
            "programs",
            "HEARTH_BIN_DIR",
            "'/nowhere', which has no hearthd",
        ),
        (
            "release",
            "HEARTH_PREVIOUS_BIN_DIR",
            "'/nowhere', which has no hearthd",
        ),
        ("sshd", "XDG_CACHE_HOME", "no sshd in /nowhere/hearth"),
        ("programs dev", "NONE", "does not compile"),
        ("programs", "NONE", "does not compile"),
    ] {
        let cargo = "echo does not compile >&2; exit 1";
        let mut command = over_a_cargo(folder.path(), cargo, "test/find.sh");
        command
            .args(arguments.split(' '))
            .env_remove("HEARTH_TEST_PYTHON");
        let output = command.env(variable, "/nowhere").output().unwrap();
        assert!(
            !output.status.success() && errors(&output).contains(expected),
            "{arguments}: {output:?}"
        );
    }
    let output = Command::new(script("test/find.sh"))
        .args(["python", "absent"])
        .output()
        .unwrap();
    assert!(
        !output.status.success() && errors(&output).contains("lacks absent;"),
        "{output:?}"
    );
}

#[test]
fn the_manual_needs_no_compiler() {
    let folder = built();
    let log = folder.path().join("log");
    let note = format!("echo \"${{0##*/}} $*\" >> {}\n", log.display());
    fs::create_dir_all(folder.path().join("cache/hearth/venv/bin")).unwrap();
    for name in [
        "cc",
        "c++",
        "rustc",
        "npm",
        "apt-get",
        "sudo",
        "micromamba",
        "cache/hearth/venv/bin/python",
    ] {
        write_program(&folder.path().join(name), &note);
    }
    write_program(&folder.path().join("dpkg-query"), "echo 'ii '");
    write_program(
        &folder.path().join("python3"),
        "mkdir -p $3/bin && echo '#!/bin/sh' > $3/bin/python && chmod +x $3/bin/python",
    );
    let output = over_a_cargo(folder.path(), &note, "setup.sh")
        .arg("docs")
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", errors(&output));
    let expected =
        "python -m pip --version\npython -m pip install --quiet -r scripts/requirements/docs.txt\n";
    assert_eq!(fs::read_to_string(log).unwrap(), expected);
}

/// Runs the set-up on a machine that has Rust and, of the packages, only make. Returns its messages.
fn missing_on_a_bare_machine(purpose: &str, user_id: u32, has_apt: bool) -> String {
    let folder = tempfile::tempdir().unwrap();
    let basics =
        "bash cat cksum cut basename dirname grep head mkdir mktemp rm sed sort tail uname";
    for name in basics.split(' ') {
        symlink(tool("test", name), folder.path().join(name)).unwrap();
    }
    write_program(&folder.path().join("id"), &format!("echo {user_id}"));
    write_program(&folder.path().join("cargo"), "echo cargo 1.100.0");
    write_program(&folder.path().join("rustc"), "");
    if has_apt {
        write_program(&folder.path().join("apt-get"), "exit 1");
        write_program(
            &folder.path().join("dpkg-query"),
            "[ $4 = make ] && echo 'ii '",
        );
    }
    // A clone in which nothing was built yet.
    let clone = folder.path().join("clone");
    fs::create_dir_all(clone.join("scripts")).unwrap();
    for name in [
        "scripts/setup.sh",
        "scripts/requirements",
        "scripts/test",
        "Cargo.toml",
    ] {
        symlink(script("..").join(name), clone.join(name)).unwrap();
    }
    let mut command = Command::new(clone.join("scripts/setup.sh"));
    command.args([purpose, "--no-sudo"]).env_clear();
    command
        .env("PATH", folder.path())
        .env("HOME", folder.path());
    let output = command.output().unwrap();
    // A compiler may come from elsewhere, but the tests' Python cannot be made.
    assert_eq!(output.status.success(), purpose == "build", "{output:?}");
    errors(&output)
}

#[test]
fn the_set_up_advises_apt_only_where_there_is_one() {
    let said = missing_on_a_bare_machine("build", 1000, true);
    assert!(said.contains("install -y g++ libclang-dev"), "{said}");
    let said = missing_on_a_bare_machine("build", 1000, false);
    assert!(said.contains("g++ make libclang-dev"), "{said}");
    assert!(said.contains("docs/install.md"), "{said}");
    assert!(!said.contains("apt-get install"), "{said}");
}

#[test]
fn only_root_needs_the_tools_of_the_tests_that_need_root() {
    for (user_id, is_needed) in [(0, true), (1000, false)] {
        let said = missing_on_a_bare_machine("test", user_id, true);
        assert!(said.contains("nftables"), "{said}");
        assert_eq!(said.contains("keepalived"), is_needed, "{said}");
        assert_eq!(said.contains("e2fsprogs"), is_needed, "{said}");
    }
}

/// Git for Windows converts line ends by default, and its clones are also built in WSL.
#[test]
#[ignore = "slow"]
fn git_converts_no_line_ends() {
    let folder = tempfile::tempdir().unwrap();
    let output = Command::new(tool("full", "git"))
        .args(["-c", "core.autocrlf=true", "checkout-index"])
        .arg(format!("--prefix={}/", folder.path().display()))
        .arg("setup.sh")
        .current_dir(script(""))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", errors(&output));
    let text = fs::read_to_string(folder.path().join("scripts/setup.sh")).unwrap();
    assert!(text.starts_with("#!/usr/bin/env bash\n"));
}

#[test]
fn each_fuzz_target_is_run_and_a_finding_fails_the_command() {
    let folder = tempfile::tempdir().unwrap();
    let programs = folder.path().join("target/fuzz/host/release");
    fs::create_dir_all(&programs).unwrap();
    write_program(&folder.path().join("rustc"), "echo host");
    let manifest = fs::read_to_string(script("../tests/fuzz/Cargo.toml")).unwrap();
    let mut names = Vec::new();
    for file in fs::read_dir(script("../tests/fuzz/fuzz_targets")).unwrap() {
        let file = file.unwrap().file_name().into_string().unwrap();
        let name = file.trim_end_matches(".rs").to_owned();
        assert!(manifest.contains(&format!("fuzz_targets/{file}")), "{file}");
        assert!(script("../tests/fuzz/seeds").join(&name).exists(), "{name}");
        write_program(&programs.join(&name), "echo Done 1 runs");
        names.push(name);
    }
    let fuzz = || over_a_cargo(folder.path(), "", "test/fuzz.sh");
    assert!(fuzz().output().unwrap().status.success());

    write_program(&programs.join(&names[0]), "echo it panicked; exit 77");
    let output = fuzz().output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success(), "{said}");
    assert!(said.contains("it panicked"), "{said}");
    assert_eq!(said.matches("Done 1 runs").count(), names.len() - 1);

    let output = fuzz().arg("jsn").output().unwrap();
    assert!(errors(&output).contains("unknown target 'jsn': expected"));
}

#[test]
fn python_packages_are_pinned() {
    for file in fs::read_dir(script("requirements")).unwrap() {
        for line in fs::read_to_string(file.unwrap().path()).unwrap().lines() {
            assert!(
                line.starts_with(['#', '-']) || line.contains("=="),
                "{line}"
            );
        }
    }
}

#[test]
#[ignore = "slow"]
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
#[ignore = "slow"]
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
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(
            !output.status.success() && said.contains(finding),
            "{name}: {said}{}",
            errors(&output)
        );
    }
}

#[test]
#[ignore = "slow"]
fn packages_of_the_same_programs_have_the_same_checksums_also_without_git() {
    let folder = tempfile::tempdir().unwrap();
    write_program(&folder.path().join("git"), "exit 128\n");
    let path = std::env::var("PATH").unwrap();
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
            .env("PATH", format!("{}:{path}", folder.path().display()))
            .env_remove("SOURCE_DATE_EPOCH")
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
        .args(["-B", "-m", "unittest"])
        .current_dir(script("measure"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", errors(&output));
}
