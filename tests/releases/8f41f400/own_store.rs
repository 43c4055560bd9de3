//! A name server with a store of its own: the names are lines of JSON in a text file, which can be read, compared and
//! kept under version control.
//!
//! ```text
//! cargo run --example own_store -- names.jsonl
//! ```
//! An [`EntryFile`] only has to load all entries and to write changes. [`FileStore`] makes a [`Store`] of it, which
//! answers from memory. A program that has a database for all of this implements [`Store`] itself. Either way
//! [`hearth_storage::conformance`] tells whether the rules of the name space hold on it.
//!
//! [`Store`]: hearth_storage::Store

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use hearth_node::config::{Bind, CustomStore, NodeConfig, StorageLocation};
use hearth_node::{NodeError, RunningNs};
use hearth_storage::{EntryFile, FileChanges, FileStore, FileVisitor, StoreError, Tags};
use serde::{Deserialize, Serialize};

/// A line of the file.
#[derive(Debug, Serialize, Deserialize)]
struct Line {
    name: String,
    uri: String,
    metadata: Tags,
}

/// The file and its content. Each write replaces the file as a whole, which suits some thousand names.
#[derive(Debug)]
pub struct TextFile {
    path: PathBuf,
    lines: Vec<Line>,
}

impl TextFile {
    /// Reads a file. A missing one has no names yet.
    ///
    /// # Errors
    /// [`StoreError::Other`] with the error of the system or the line that is not as expected.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let text = match fs::read_to_string(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => read.map_err(other)?,
        };
        let lines: Result<_, _> = text.lines().map(serde_json::from_str).collect();
        Ok(Self {
            path: path.to_owned(),
            lines: lines.map_err(other)?,
        })
    }

    fn save(&self) -> std::io::Result<()> {
        let next = self.path.with_extension("new");
        let mut file = File::create(&next)?;
        for line in &self.lines {
            writeln!(file, "{}", serde_json::to_string(line)?)?;
        }
        // A registration is acknowledged when it is written, so it must be on the disk by then.
        file.sync_all()?;
        fs::rename(&next, &self.path)?;
        let folder = self
            .path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl EntryFile for TextFile {
    fn load(&mut self, visit: &mut FileVisitor<'_>) -> Result<(), StoreError> {
        for line in &self.lines {
            visit(line.name.clone(), line.uri.clone(), line.metadata.clone())?;
        }
        Ok(())
    }

    fn write(&mut self, changes: &FileChanges<'_>) -> Result<(), StoreError> {
        self.lines
            .retain(|line| !changes.removed.contains(&line.name));
        for (name, entry) in changes.put() {
            let line = Line {
                name: name.to_owned(),
                uri: entry.uri.clone(),
                metadata: entry.tags.clone(),
            };
            match self.lines.iter_mut().find(|line| line.name == name) {
                Some(known) => *known = line,
                None => self.lines.push(line),
            }
        }
        self.save().map_err(other)
    }
}

fn other(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> StoreError {
    StoreError::Other(error.into())
}

/// Starts a name server on `localhost:port` whose names are in `file`.
///
/// # Errors
/// [`NodeError`].
pub async fn start(file: &Path, port: u16) -> Result<RunningNs, NodeError> {
    let store = FileStore::open(Box::new(TextFile::open(file)?))?;
    let mut config = NodeConfig::default();
    config.listen.bind = Bind::tcp("localhost", port);
    config.storage.location = StorageLocation::Custom(CustomStore::new(store));
    hearth_node::start_ns(config).await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let file = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "names.jsonl".to_owned());
    let ns = start(Path::new(&file), 9090).await?;
    println!("{}", ns.announcement().join("\n"));
    tokio::signal::ctrl_c().await?;
    ns.shutdown().await;
    Ok(())
}
