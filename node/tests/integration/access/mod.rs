//! Who is admitted, and to what: by every protocol, at real nodes.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

mod audit;
mod members;
mod mistakes;
mod owners;
mod rights;
mod token;
mod visitor;

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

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

    /// Returns the reason why both `--check-config` and a start fail.
    fn refusal(mut self) -> String {
        self.command.arg("--exit-with-stdin").stdin(Stdio::null());
        let started = self.command.output().unwrap();
        let checked = self.command.arg("--check-config").output().unwrap();
        assert!(!checked.status.success(), "{checked:?}");
        assert_eq!(
            (started.status, &started.stderr),
            (checked.status, &checked.stderr)
        );
        String::from_utf8(checked.stderr).unwrap()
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
    /// Replaces the access file, and waits until these rules hold. A last rule, for nobody here, has a warning whose line tells
    /// this reading of the file from all others.
    fn set_rules(&self, text: &str) {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let line = 100 + COUNT.fetch_add(1, Ordering::Relaxed);
        let padding = "\n".repeat(line - 1 - text.matches('\n').count());
        let is_unix = self.server.location().starts_with("./u:");
        let nobody = if is_unix { "cert:nobody" } else { "unix" };
        self.offer_rules(&format!(
            "{text}{padding}[[rule]]\nwho = '{nobody}'\nmay = ['read', 'write', 'admin']\n"
        ));
        self.wait_for_log(&format!("line {line}: '{nobody}' matches no client"));
    }

    /// Replaces the access file, and sends SIGHUP.
    fn offer_rules(&self, text: &str) {
        let new = private_file(self.folder.path(), "new", text);
        std::fs::rename(new, self.folder.path().join("access")).unwrap();
        self.server.signal(Signal::HUP);
    }

    fn wait_for_log(&self, text: &str) {
        until(text, || self.server.log_so_far().contains(text));
    }
}
