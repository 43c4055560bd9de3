//! The `snapshot` commands, about files that hold a whole registry.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use hearth_admin::snapshot::{Section, SnapshotError, SnapshotReader};
use hearth_cli::{ClientError, Cluster, SnapshotAbout};
use hearth_wire::{Exception, NamingErrorKind};
use serde_json::{Value as Json, json};

use crate::nsctl::draft::{Access, Destination, Draft, named};
use crate::nsctl::failure::{Failure, invalid};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::counted;
use crate::nsctl::patience::in_turn;
use crate::nsctl::session::Session;

/// Number of bytes of a file that are read at once.
const PIECE_LEN: usize = 1 << 20;

const STALE_HINT: &str = "save this node's own copy with --stale";

const EXAMPLES: &str = "\
Examples:
  nsctl snapshot save names.snap        from any node that has a majority
  nsctl snapshot save - > names.snap    to standard output; the summary goes to standard error
  nsctl snapshot status names.snap      contents of the file; contacts no server

A snapshot is consistent: it holds all names as of one moment, with every acknowledged change. If no majority \
confirms that, the exit code is 5, and an existing FILE stays. Its parts are verified as they arrive, and \
FILE appears only when it is complete, readable only by its owner. A pipe or a device gets the parts as they \
arrive, so check the exit code. `nsctl import names.snap` adds its names to a running server; \
`hearthd restore names.snap -s rocksdb:DIR` restores it as a new cluster. Saving requires administrator rights: use --cluster-key-file, or for a server without that key, connect at localhost.

JSON: {\"file\": \"names.snap\", \"bytes\": 4711, \"cluster\": \"hearth\", \"names\": 12, \
\"state_hash\": \"..\", \"last_applied\": 42, \"confirmed\": true, ...}";

/// Save the registry to a file, or inspect such a file
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct SnapshotCommand {
    #[command(subcommand)]
    subject: Subject,
}

#[derive(Debug, Subcommand)]
enum Subject {
    /// Save the registry to a file
    Save {
        /// The file, or - for standard output; an existing file is replaced when the new one is complete
        file: PathBuf,

        /// Save the node's own copy, even if no majority confirms that it has the latest changes
        #[arg(long)]
        stale: bool,
    },
    /// Verify a file and describe its contents
    Status {
        /// The file, or - for standard input
        file: PathBuf,
    },
    /// Names the commands that restore a snapshot
    #[command(hide = true)]
    Restore {
        #[arg(allow_hyphen_values = true)]
        words: Vec<String>,
    },
}

impl SnapshotCommand {
    /// Returns true if the snapshot goes to standard output.
    pub(crate) fn prints_snapshot(&self) -> bool {
        matches!(&self.subject, Subject::Save { file, .. }
            if matches!(Destination::of(file), Ok(Destination::StandardOutput)))
    }

    pub(crate) async fn run(self, session: &Session) -> Result<Outcome, Failure> {
        match self.subject {
            Subject::Save { file, stale } => {
                let (about, len) = save(session, &file, stale).await?;
                Ok(outcome("Saved", &about, &file, len))
            }
            Subject::Restore { .. } => Err(invalid(
                "nsctl has no command `snapshot restore`",
                "`nsctl import FILE` adds a snapshot's names to a running server; `hearthd restore FILE` makes it a new cluster",
            )),
            Subject::Status { file } => {
                let (about, len) = verify(&file)?;
                Ok(outcome("Holds", &about, &file, len))
            }
        }
    }
}

fn outcome(done: &str, about: &SnapshotAbout, file: &Path, len: u64) -> Outcome {
    let doubt = if about.confirmed {
        ""
    } else {
        "\nNot confirmed by a majority: the latest changes may be missing"
    };
    let text = format!(
        "{done} {} of the cluster {:?} in {}: {len} bytes, as of log entry {}, state hash {}{doubt}",
        counted(about.names, "name"),
        about.cluster,
        file.display(),
        about.last_applied,
        about.state_hash
    );
    let mut json = serde_json::to_value(about).unwrap_or_default();
    if let Json::Object(items) = &mut json {
        items.insert("file".to_owned(), json!(file.display().to_string()));
        items.insert("bytes".to_owned(), json!(len));
    }
    Outcome::done(text, json)
}

async fn save(
    session: &Session,
    path: &Path,
    accepts_stale: bool,
) -> Result<(SnapshotAbout, u64), Failure> {
    let failed = |error| named(path, error);
    let destination = Destination::of(path).map_err(failed)?;
    let mut draft = Draft::create(&destination, Access::Private).map_err(failed)?;
    if draft.file.is_terminal() {
        return Err(failed(io::Error::other(
            "a snapshot is binary, and this is a terminal; redirect it to a file, and run docker exec or kubectl exec \
             without -t",
        )));
    }
    let work = async |cluster: &mut Cluster<'_>| {
        // Another node may have failed halfway.
        draft.rewind().map_err(failed)?;
        let begun = in_turn(async || cluster.snapshot_begin().await).await?;
        let fetched = match begun.about.confirmed || accepts_stale {
            true => fetch(cluster, &begun.id, &mut draft, path).await,
            false => Err(unconfirmed(cluster, &begun.about)),
        };
        // Without this call the node drops the snapshot by itself after a while.
        let _ = in_turn(async || cluster.snapshot_end(&begun.id).await).await;
        fetched
    };
    let found = session.on_cluster_as_admin(work).await;
    let found = found.map_err(|failure| offering_stale(failure, STALE_HINT))?;
    draft.finish().map_err(failed)?;
    Ok(found)
}

/// Returns the error with which the node would refuse a lookup, so that another node is asked.
fn unconfirmed(cluster: &Cluster<'_>, about: &SnapshotAbout) -> Failure {
    let reason = format!(
        "no majority confirms that node {} has the latest changes",
        about.node
    );
    Failure::Call(ClientError::Remote {
        address: cluster.address().clone(),
        exception: Box::new(Exception::naming_of(NamingErrorKind::NoQuorum, reason)),
    })
}

/// Gives `hint` to the failure of a node that has no majority.
pub(super) fn offering_stale(failure: Failure, hint: &str) -> Failure {
    match failure {
        Failure::Call(error) if error.naming_kind() == Some(NamingErrorKind::NoQuorum) => {
            let hint = format!("nothing was written; ask a node that has a majority, or {hint}");
            Failure::Hinted { error, hint }
        }
        failure => failure,
    }
}

async fn fetch(
    cluster: &mut Cluster<'_>,
    id: &str,
    draft: &mut Draft,
    path: &Path,
) -> Result<(SnapshotAbout, u64), Failure> {
    let mut check = Check::default();
    for number in 0.. {
        let piece = match in_turn(async || cluster.snapshot_piece(id, number).await).await {
            Ok(piece) => piece,
            // The snapshot of another node cannot follow the beginning of this one.
            Err(error) if number > 0 && draft.part().is_none() => return Err(arrived(&error)),
            Err(error) => return Err(error.into()),
        };
        if piece.is_empty() {
            break;
        }
        check.take(&piece).map_err(|error| arrived(&error))?;
        let written = draft.file.write_all(&piece);
        written.map_err(|error| named(path, error))?;
    }
    check.finish().map_err(|error| arrived(&error))
}

fn arrived(error: &dyn std::error::Error) -> Failure {
    Failure::Snapshot(format!("the snapshot was not received completely: {error}"))
}

fn verify(path: &Path) -> Result<(SnapshotAbout, u64), Failure> {
    let unfit = |error: SnapshotError| Failure::Snapshot(format!("{}: {error}", path.display()));
    let mut file: Box<dyn Read> = if path == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path).map_err(|error| named(path, error))?)
    };
    let mut check = Check::default();
    let mut piece = vec![0; PIECE_LEN];
    loop {
        match file.read(&mut piece) {
            Ok(0) => return check.finish().map_err(unfit),
            Ok(len) => check
                .take(piece.get(..len).unwrap_or_default())
                .map_err(unfit)?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(named(path, error)),
        }
    }
}

/// A snapshot that is verified while it is read.
#[derive(Default)]
struct Check {
    reader: SnapshotReader,
    about: Vec<u8>,
    len: u64,
}

impl Check {
    fn take(&mut self, piece: &[u8]) -> Result<(), SnapshotError> {
        self.len += piece.len() as u64;
        self.reader.push(piece);
        while let Some(section) = self.reader.next_section()? {
            if let Section::About(about) = section {
                self.about = about;
            }
        }
        // The end is not returned as a section, so the reader needs one more call to check it.
        self.reader.next_section().map(drop)
    }

    fn finish(self) -> Result<(SnapshotAbout, u64), SnapshotError> {
        self.reader.finish()?;
        let about = serde_json::from_slice(&self.about);
        let about = about.map_err(|error| SnapshotError::Damaged {
            at: 0,
            reason: format!("invalid description: {error}"),
        })?;
        Ok((about, self.len))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use hearth_admin::snapshot::SnapshotWriter;

    use super::*;

    fn file(about: &str) -> Vec<u8> {
        let mut writer = SnapshotWriter::default();
        let mut bytes = Vec::new();
        for section in [
            Section::About(about.as_bytes().to_vec()),
            Section::Header(vec![1]),
            Section::Chunk(vec![2; 5000]),
        ] {
            writer.section(&section, &mut bytes).unwrap();
        }
        writer.end(&mut bytes);
        bytes
    }

    const ABOUT: &str = r#"{"cluster": "c", "cluster_id": "00", "node": 2, "last_applied": 7, "names": 3,
        "state_hash": "ff", "confirmed": true, "term": 4}"#;

    #[test]
    fn a_file_is_verified_and_told() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("names.snap");
        let bytes = file(ABOUT);
        fs::write(&path, &bytes).unwrap();
        let (about, len) = verify(&path).unwrap();
        assert_eq!((about.names, len), (3, bytes.len() as u64));
        assert_eq!(about.more["term"], json!(4));
        fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
        let failure = verify(&path).unwrap_err();
        assert!(failure.line().contains("ends early"), "{}", failure.line());
        assert!(failure.line().contains("names.snap"), "{}", failure.line());
        fs::write(&path, b"something else").unwrap();
        let failure = verify(&path).unwrap_err();
        assert!(
            failure.line().contains("not a snapshot"),
            "{}",
            failure.line()
        );
    }
}
