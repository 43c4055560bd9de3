//! Who is admitted, and to what: by every protocol, at real nodes.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

mod audit;
mod owners;
mod rights;
mod token;
mod visitor;
mod warnings;

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use hearth_test_support::reserved_addr;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::cluster::until;
use crate::support::{Server, hearthd};

const URI: &str = "PYRO:obj@localhost:4001";
const HMAC_KEY: &str = "the key of all programs";
const TOKEN: &str = "0123456789abcdef0123456789abcdef";
const CLUSTER_KEY: &str = "fedcba9876543210fedcba9876543210";

/// Writes a file that only its owner may use, and returns its path.
fn private_file(folder: &Path, name: &str, text: &str) -> String {
    let file = folder.join(name);
    std::fs::write(&file, text).unwrap();
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
    file.to_str().unwrap().to_owned()
}

/// The command line of a node with an HTTP server, and the folder of its files.
struct Plan {
    folder: TempDir,
    command: Command,
    http: String,
}

impl Plan {
    fn new() -> Self {
        let http = reserved_addr();
        Self {
            folder: tempfile::tempdir().unwrap(),
            command: hearthd(&["-n", "127.0.0.1", "-p", "0", "--http", &http]),
            http,
        }
    }

    fn options(mut self, options: &[&str]) -> Self {
        self.command.args(options);
        self
    }

    /// Gives `option` a file with this text, which is named after the option.
    fn file(self, option: &str, text: &str) -> Self {
        let file = private_file(self.folder.path(), option.trim_matches('-'), text);
        self.options(&[option, &file])
    }

    fn rules(self, text: &str) -> Self {
        self.file("--access", text)
    }

    fn token(self) -> Self {
        self.file("--http-token-file", TOKEN)
    }

    fn hmac_key(mut self) -> Self {
        self.command.env("PYRO_HMAC_KEY", HMAC_KEY);
        self
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Returns the output of `--check-config`, which must succeed.
    fn check(mut self) -> String {
        let output = self.command.arg("--check-config").output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn start(self) -> Node {
        Node {
            server: Server::run(self.command),
            folder: self.folder,
            http: self.http,
        }
    }
}

/// A running node.
struct Node {
    server: Server,
    folder: TempDir,
    http: String,
}

impl Node {
    /// Replaces the access file, and waits until these rules hold. A last rule, for nobody here, has a warning that tells
    /// this reading of the file from all others.
    fn set_rules(&self, text: &str) {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let mark = format!("write:{}*", COUNT.fetch_add(1, Ordering::Relaxed));
        let text = format!("{text}[[rule]]\nwho = '192.0.2.1'\nmay = '{mark}'\n");
        let new = private_file(self.folder.path(), "new", &text);
        std::fs::rename(new, self.folder.path().join("access")).unwrap();
        self.server.signal(Signal::HUP);
        self.wait_for_log(&mark);
    }

    fn wait_for_log(&self, text: &str) {
        until(text, || self.server.log_so_far().contains(text));
    }
}
