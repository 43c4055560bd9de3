//! What Linux can show of the build on a Mac. `scripts/platforms/macos.sh` compiles and links it.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::scripts::{errors, script, write_program};
use crate::workspace::root;

/// The tools of a Mac that the scripts may use, each with a pattern of the options that only GNU's has.
const TOOLS: [(&str, &str); 13] = [
    ("cat", "--?*"),
    ("cksum", "--?*"),
    ("cut", "--?*"),
    ("dirname", "--?*"),
    ("grep", "-*P*"),
    ("head", "--?*|-[0-9]*"),
    ("install", "--?*|-[DtT]"),
    ("mktemp", "--?*|-p"),
    ("rm", "--?*"),
    ("sed", r"--?*|-[iz]|*'\|'*|*'\+'*"),
    ("sort", "--?*"),
    ("tail", "--?*"),
    ("basename", "--?*"),
];

fn which(name: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap();
    let mut files = std::env::split_paths(&path).map(|folder| folder.join(name));
    files.find(|file| file.is_file()).unwrap()
}

/// A `PATH` like that of a Mac with Xcode's command line tools and Rust. Its cargo builds programs that print their arguments.
struct Mac(tempfile::TempDir);

impl Mac {
    fn new() -> Self {
        let mac = Self(tempfile::tempdir().unwrap());
        for (tool, gnu) in TOOLS {
            let check = format!(
                "for word; do case $word in {gnu}) echo \"{tool} $word\" >> \"$HOME/gnu\"; exit 2;; esac; done"
            );
            mac.has(
                tool,
                &format!("{check}\nexec {} \"$@\"", which(tool).display()),
            );
        }
        symlink(which("bash"), mac.at("bash")).unwrap();
        mac.has("uname", r#"[ "$1" = -m ] && echo arm64 || echo Darwin"#);
        for tool in ["xcode-select", "rustc"] {
            mac.has(tool, "");
        }
        let output = format!(
            "echo '#!/bin/sh' > \"$2\"; {} +x \"$2\"",
            which("chmod").display()
        );
        for compiler in ["cc", "c++"] {
            mac.has(
                compiler,
                &format!("cat > /dev/null; while [ \"$1\" != -o ]; do shift; done; {output}"),
            );
        }
        fs::create_dir_all(mac.at("target/release")).unwrap();
        for program in ["hearthd", "nsctl"] {
            mac.has(
                &format!("target/release/{program}"),
                &format!("echo {program} got \"$@\""),
            );
        }
        let cargo = r#"case $1 in
            --version) echo cargo 1.100.0 ;;
            metadata) echo "{\"target_directory\":\"$HOME/target\"}" ;;
            *) echo "cargo $1 with RocksDB '$ROCKSDB_LIB_DIR'" ;;
        esac"#;
        mac.has("cargo", cargo);
        mac
    }

    fn at(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn has(&self, program: &str, text: &str) {
        write_program(&self.at(program), text);
    }

    fn make(&self, arguments: &[&str]) -> Output {
        let mut make = Command::new(which("make"));
        make.current_dir(root()).args(arguments).env_clear();
        make.env("PATH", self.0.path()).env("HOME", self.0.path());
        let output = make.output().unwrap();
        assert_eq!(fs::read_to_string(self.at("gnu")).ok(), None);
        assert!(
            !errors(&output).contains("not found"),
            "{}",
            errors(&output)
        );
        output
    }
}

fn printed(output: &Output) -> String {
    assert!(output.status.success(), "{}", errors(output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn make_runs_and_installs_with_the_tools_of_a_mac() {
    let mac = Mac::new();
    let ran = printed(&mac.make(&["run", "ARGS=-p 0"]));
    assert!(
        ran.contains("cargo build with RocksDB ''\nhearthd got -p 0\n"),
        "{ran}"
    );

    let prefix = mac.at("new prefix");
    printed(&mac.make(&["install", &format!("PREFIX={}", prefix.display())]));
    for program in ["hearthd", "nsctl"] {
        let output = Command::new(prefix.join("bin").join(program)).output();
        assert_eq!(printed(&output.unwrap()), format!("{program} got\n"));
    }

    let listener = TcpListener::bind(hearth_test_support::reserved_addr()).unwrap();
    let port = listener.local_addr().unwrap().port();
    let refusal = errors(&mac.make(&["run", &format!("ARGS=-p {port}")]));
    assert!(
        refusal.contains(&format!("port {port} of localhost is in use")),
        "{refusal}"
    );
}

#[test]
fn a_mac_is_told_what_it_lacks() {
    let mac = Mac::new();
    let refusal = errors(&mac.make(&["test"]));
    assert!(refusal.contains("this target needs Linux"), "{refusal}");

    mac.has("xcode-select", "echo no developer directory; exit 2");
    mac.has("c++", "echo > \"$HOME/window\"");
    for cure in ["run: xcode-select --install", "a Rust toolchain"] {
        let output = mac.make(&["build"]);
        assert!(!output.status.success());
        assert!(errors(&output).contains(cure), "{output:?}");
        mac.has("cargo", "echo cargo 1.99.9");
    }
    assert!(!mac.at("window").exists());
}

/// `setup.sh` is left out: its parts for Linux may use a later bash.
#[test]
fn the_scripts_of_a_mac_have_nothing_that_bash_3_lacks() {
    let later = [
        "mapfile",
        "readarray",
        "coproc",
        "wait -n",
        "declare -",
        "local -",
        ",,}",
        "^^}",
        "@Q}",
        "|&",
        "&>>",
        ";&",
        "[-1]",
        "[[ -v",
        "exec {",
    ];
    for name in [
        "cargo.sh",
        "cluster.sh",
        "build/check_port.sh",
        "build/target_dir.sh",
        "../Makefile",
    ] {
        let text = fs::read_to_string(script(name)).unwrap();
        assert_eq!(later.iter().find(|it| text.contains(**it)), None, "{name}");
    }
}

/// Runs the build script of `storage`, and returns its error.
fn refusal_of(program: &Path, variables: &[(&str, &Path)]) -> Option<String> {
    let mut command = Command::new(program);
    command
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap());
    command
        .env("CARGO_CFG_TARGET_OS", "macos")
        .envs(variables.iter().copied());
    let text = printed(&command.output().unwrap());
    text.split_once("cargo::error=")
        .map(|(_, it)| it.to_owned())
}

#[test]
fn no_build_for_macos_gets_a_rocksdb_without_full_syncs() {
    let folder = tempfile::tempdir().unwrap();
    let (program, good, bad) = (
        folder.path().join("build"),
        folder.path().join("good"),
        folder.path().join("bad"),
    );
    let mut rustc = Command::new("rustc");
    rustc
        .args(["--edition=2024", "-o"])
        .arg(&program)
        .arg(root().join("storage/build.rs"));
    printed(&rustc.output().unwrap());
    for (library, message) in [
        (&good, "while fcntl(F_FULLFSYNC)"),
        (&bad, "While fdatasync"),
    ] {
        fs::create_dir(library).unwrap();
        for file in ["librocksdb.a", "librocksdb.dylib"] {
            fs::write(
                library.join(file),
                [b"\xff\0", message.as_bytes(), b"\0"].concat(),
            )
            .unwrap();
        }
    }
    let (compiled, own, yes) = ("DEP_ROCKSDB_OUT_DIR", "ROCKSDB_LIB_DIR", Path::new("1"));
    let refusal = |variables: &[(&str, &Path)]| refusal_of(&program, variables);

    assert_eq!(refusal(&[(compiled, &good)]), None);
    assert_eq!(refusal(&[(compiled, &bad), (own, &good)]), None);
    assert_eq!(
        refusal(&[(compiled, &good), (own, &bad), ("ROCKSDB_COMPILE", yes)]),
        None
    );
    assert_eq!(
        refusal(&[
            (compiled, &bad),
            ("CARGO_CFG_TARGET_OS", Path::new("linux"))
        ]),
        None
    );
    assert!(
        refusal(&[(compiled, &bad)])
            .unwrap()
            .contains("set CXXFLAGS=-DHAVE_FULLFSYNC")
    );
    let text = refusal(&[(compiled, &good), (own, &bad), ("ROCKSDB_STATIC", yes)]).unwrap();
    assert!(
        text.contains("bad/librocksdb.a does not") && text.contains("unset ROCKSDB_LIB_DIR"),
        "{text}"
    );
    assert!(
        refusal(&[(own, folder.path())])
            .unwrap()
            .contains("cannot search")
    );
}
