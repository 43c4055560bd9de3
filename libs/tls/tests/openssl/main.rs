//! Hearth against Python's ssl module, which is OpenSSL: both get the same files, which `openssl` makes from a table of
//! recipes. Each certificate is that of a server and that of a client, and Hearth is its judge and its owner.

#![allow(clippy::unwrap_used)]

mod table;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, io};

use hearth_test_support::skipped;
use hearth_tls::{
    ClientStream, Identity, Mode, Refusal, Roots, ServerStream, TlsError, client_config,
    server_config,
};
use serde_json::{Value, json};
use table::As;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::{Child, ChildStdout};

const OK: &str = "ok";

/// The files that one recipe has made.
struct Case {
    folder: TempDir,
    host: String,
}

/// The part of one side in a handshake.
#[derive(Clone, Copy)]
struct Side {
    is_server: bool,
    /// True if it judges the certificate of the case, false if it presents it.
    judges: bool,
}

impl Side {
    fn other(self) -> Self {
        Self {
            is_server: !self.is_server,
            judges: !self.judges,
        }
    }
}

impl Case {
    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Returns the certificate, key and trusted certificates of a side. The judge has a certificate that is trusted.
    fn files(&self, side: Side) -> [PathBuf; 3] {
        let names = match side.judges {
            true => ["judge.pem", "judge.key", "trust"],
            false => ["me.pem", "me.key", "own-trust"],
        };
        names.map(|name| self.path(name))
    }

    fn for_python(&self, side: Side, is_tls12: bool) -> Value {
        let [certificate, key, trust] = self.files(side);
        json!({
            "is_server": side.is_server, "judges": side.judges, "is_tls12": is_tls12, "host": self.host,
            "certificate": certificate, "key": key, "trust": trust,
        })
    }
}

/// What Hearth does in a handshake.
#[derive(Clone, Copy, PartialEq)]
enum Hearth {
    Judges,
    JudgesWithTls12,
    JudgesAsPython,
    Presents,
}

/// A Python process, and the files that all cases begin with.
struct Lab {
    python: Child,
    verdicts: BufReader<ChildStdout>,
    common: TempDir,
}

impl Lab {
    fn new() -> Option<Self> {
        let python = hearth_test_support::python();
        let openssl = hearth_test_support::tool("test", "openssl");
        let version = Command::new(openssl).arg("version").output().unwrap();
        if !version.stdout.starts_with(b"OpenSSL 3.0.") {
            skipped("it compares with OpenSSL 3.0, and this system has another version");
            return None;
        }
        let common = tempfile::tempdir().unwrap();
        let recipe = r#"for it in ca mid me other judge; do key $it; done; root "$CA"
            sign judge judge /CN=judge ''; cp judge.pem own-trust"#;
        cook(common.path(), recipe);
        let mut python = tokio::process::Command::new(python)
            .args(["-c", include_str!("sides.py")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let verdicts = BufReader::new(python.stdout.take().unwrap());
        Some(Self {
            python,
            verdicts,
            common,
        })
    }

    fn case(&self, recipe: &str) -> Case {
        let folder = tempfile::tempdir().unwrap();
        for file in fs::read_dir(&self.common).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), folder.path().join(file.file_name())).unwrap();
        }
        let rest = "[ -e trust ] || cp ca.pem trust; cat judge.pem >>own-trust";
        cook(folder.path(), &format!("{recipe}\n{rest}"));
        let host = fs::read_to_string(folder.path().join("host"));
        let host = host.map_or("alpha.lab.example".into(), |host| host.trim().into());
        Case { folder, host }
    }

    async fn ask(&mut self, request: Value) {
        let input = self.python.stdin.as_mut().unwrap();
        let line = format!("{request}\n");
        input.write_all(line.as_bytes()).await.unwrap();
    }

    async fn verdict(&mut self) -> String {
        let mut line = String::new();
        self.verdicts.read_line(&mut line).await.unwrap();
        assert!(!line.is_empty(), "Python has exited");
        line.trim().to_owned()
    }

    /// Returns the verdict of Python about Python.
    async fn python(&mut self, case: &Case, is_of_server: bool) -> String {
        let judge = Side {
            is_server: !is_of_server,
            judges: true,
        };
        let sides = [judge, judge.other()].map(|side| case.for_python(side, false));
        self.ask(json!({ "sides": sides })).await;
        self.verdict().await
    }

    /// Returns the verdict of the judge in a handshake between Hearth and Python, or Hearth's error about its files.
    async fn hearth(&mut self, case: &Case, is_of_server: bool, part: Hearth) -> String {
        let judges = part != Hearth::Presents;
        let side = Side {
            is_server: is_of_server != judges,
            judges,
        };
        let [certificate, key, trust] = case.files(side);
        let read = || -> Result<_, TlsError> {
            let roots = match part {
                Hearth::JudgesAsPython => Roots::read_as_python(&trust)?.as_python(),
                _ => Roots::read(&trust)?,
            };
            let identity = Identity::read(&certificate, Some(&key), Some(b"secret"))?;
            let client = client_config(Some(&identity), &roots)?;
            Ok((server_config(&identity, Some(&roots))?, client))
        };
        let (server, client) = match read() {
            Ok(configs) => configs,
            Err(error) => return error.to_string(),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let other = case.for_python(side.other(), part == Hearth::JudgesWithTls12);
        self.ask(json!({ "sides": [other], "port": port })).await;
        let play = async {
            let stream = listener.accept().await?.0;
            stream.set_nodelay(true)?;
            let host = if judges { &case.host } else { "judge" };
            match side.is_server {
                true => greet(ServerStream::new(stream, server, Mode::Required)).await,
                false => greet(ClientStream::connect(stream, host, client).await?).await,
            }
        };
        let played = tokio::time::timeout(Duration::from_secs(120), play).await;
        let (own, pythons) = (played.unwrap(), self.verdict().await);
        match own {
            _ if !judges => pythons,
            Ok(()) => OK.to_owned(),
            Err(error) => Refusal::unwrapped(error).to_string(),
        }
    }
}

async fn greet(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    stream.write_all(b"!").await?;
    stream.flush().await?;
    stream.read_u8().await.map(drop)
}

fn cook(folder: &Path, recipe: &str) {
    let script = format!("{}\n{recipe}", include_str!("recipes.sh"));
    let mut shell = Command::new("sh");
    let output = shell.args(["-c", &script]).current_dir(folder).output();
    let output = output.unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{recipe}: {errors}");
}

/// Returns true if Hearth's reason is Python's, in its words or in those of rustls.
fn is_same_reason(python: &str, hearth: &str) -> bool {
    let words = [
        ("has expired", "certificate expired"),
        ("mismatch", "not valid for name"),
        ("purpose", "does not allow extended key usage"),
        ("purpose", "unsupported certificate purpose"),
        ("unable to get", "UnknownIssuer"),
        ("self-signed", "UnknownIssuer"),
        ("signature failure", "UnknownIssuer"),
        // OpenSSL finds no issuer in a certificate that may not sign.
        ("unable to get", "invalid CA certificate"),
    ];
    let mut words = words.iter();
    hearth.contains(python)
        || words.any(|(theirs, ours)| python.contains(theirs) && hearth.contains(ours))
}

async fn compare(table: &[(As, &str)]) {
    let Some(mut lab) = Lab::new() else { return };
    let mut faults = Vec::new();
    for (expected, recipe) in table {
        let case = lab.case(recipe);
        for (role, is_of_server) in [(As::Server, true), (As::Client, false)] {
            let is_accepted = [As::Both, role].contains(expected);
            let python = lab.python(&case, is_of_server).await;
            let mut fault = |what: &str, verdict: &str| {
                faults.push(format!(
                    "{recipe}\n  as {role:?}: Python says {python}; {what}: {verdict}"
                ));
            };
            if (python == OK) != is_accepted {
                fault("the table says", &format!("{expected:?}"));
            }
            for (part, what) in [
                (Hearth::Judges, "Hearth says"),
                (Hearth::JudgesWithTls12, "with TLS 1.2, Hearth says"),
                (Hearth::JudgesAsPython, "as Python, Hearth says"),
                (Hearth::Presents, "to Hearth, it says"),
            ] {
                let hearth = lab.hearth(&case, is_of_server, part).await;
                let has_reason = is_accepted
                    || matches!(part, Hearth::Presents | Hearth::JudgesWithTls12)
                    || is_same_reason(&python, &hearth);
                if (hearth == OK) != is_accepted || !has_reason {
                    fault(what, &hearth);
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test]
#[ignore = "slow"]
async fn certificates_are_judged_as_python_judges_them() {
    compare(table::LEAVES).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn authorities_are_judged_as_python_judges_them() {
    compare(table::AUTHORITIES).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn name_constraints_hold_as_in_python() {
    compare(table::CONSTRAINTS).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn keys_and_files_are_read_as_python_reads_them() {
    compare(table::KEYS_AND_FILES).await;
}

#[tokio::test]
async fn what_only_hearth_accepts_is_known_to_fail_in_python() {
    let Some(mut lab) = Lab::new() else { return };
    for recipe in table::ONLY_HEARTH {
        let case = lab.case(recipe);
        for is_of_server in [true, false] {
            assert_ne!(lab.python(&case, is_of_server).await, OK, "{recipe}");
            let usual = lab.hearth(&case, is_of_server, Hearth::Judges).await;
            assert_eq!(usual, OK, "{recipe}");
            let exact = lab.hearth(&case, is_of_server, Hearth::JudgesAsPython);
            assert!(exact.await.contains("Python"), "{recipe}");
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn what_only_python_accepts_is_refused_with_its_real_reason() {
    let Some(mut lab) = Lab::new() else { return };
    for (recipe, reason) in table::ONLY_PYTHON {
        let case = lab.case(recipe);
        for is_of_server in [true, false] {
            assert_eq!(lab.python(&case, is_of_server).await, OK, "{recipe}");
            let mut verdict = lab.hearth(&case, is_of_server, Hearth::Presents).await;
            if verdict == OK {
                verdict = lab.hearth(&case, is_of_server, Hearth::Judges).await;
            }
            assert!(verdict.contains(reason), "{recipe}: {verdict}");
        }
    }
}
