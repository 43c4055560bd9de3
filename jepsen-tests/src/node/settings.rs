//! The settings of nodes.

use std::path::PathBuf;

use crate::error::{Result, RigError};
use crate::programs;
use crate::run::Run;
use crate::shim::Shims;

/// The environment variable with additional options for every node, for experiments. With `--reads stale`, the
/// tests of lookups must fail.
pub const NODE_OPTIONS: &str = "HEARTH_NODE_OPTIONS";

/// The number of imitated cores. A node has a worker thread for each core but one.
const CORE_COUNT: usize = 9;

/// The settings that all nodes of a run have in common.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The directory of `hearthd` and `nsctl`.
    pub programs: PathBuf,
    /// The `hearthd` under test; `None` for the one in `programs`.
    pub hearthd: Option<PathBuf>,
    /// The log level of the node.
    pub log_level: String,
    /// Makes the node answer with stale reads.
    pub stale_reads: bool,
    /// Additional options of `hearthd`.
    pub options: Vec<String>,
    /// Additional environment variables.
    pub environment: Vec<(String, String)>,
    /// The libraries that the node loads before the C library, besides [`Self::shims`].
    pub libraries: Vec<PathBuf>,
    /// Makes the node answer broadcasts.
    pub broadcast: bool,
    /// Makes the node record what is durable, for [`Node::lose_unsynced`](super::Node::lose_unsynced) and [`Node::lose_pages`](super::Node::lose_pages).
    pub notes_syncs: bool,
    /// The preloaded libraries that inject faults, or the reason why they are not available.
    pub shims: Option<std::result::Result<Shims, String>>,
    /// The size of a file system for this node alone, in bytes. `None` to use the file system of the machine.
    pub volume_len: Option<u64>,
}

impl Settings {
    /// Returns settings with storage on disk, and the programs of this build.
    ///
    /// # Errors
    /// See [`programs::folder`].
    pub fn new() -> Result<Self> {
        let options = std::env::var(NODE_OPTIONS).unwrap_or_default();
        Ok(Self {
            programs: programs::folder()?.to_owned(),
            hearthd: None,
            log_level: "info,openraft=warn".into(),
            stale_reads: false,
            options: options.split_whitespace().map(str::to_owned).collect(),
            environment: Vec::new(),
            libraries: Vec::new(),
            broadcast: false,
            notes_syncs: false,
            shims: None,
            volume_len: None,
        })
    }

    /// Gives the nodes eight worker threads on any machine. On two cores they would have one, which hides every race
    /// between workers.
    ///
    /// # Errors
    /// [`RigError::System`] if the library that imitates the cores cannot be compiled.
    pub(crate) fn imitate_cores(&mut self, run: &Run) -> Result<()> {
        let library = hearth_test_support::imitate_cores(CORE_COUNT, run.folder())
            .map_err(RigError::system("cannot compile cores.c with cc"))?;
        self.libraries.push(library);
        Ok(())
    }

    /// Returns the path of the `hearthd` under test.
    pub fn program(&self) -> PathBuf {
        let of_folder = || self.programs.join("hearthd");
        self.hearthd.clone().unwrap_or_else(of_folder)
    }

    /// Returns the options of `hearthd` that follow from the settings.
    pub fn all_options(&self) -> Vec<String> {
        let mut options = vec!["--log-level".to_owned(), self.log_level.clone()];
        if self.stale_reads {
            options.extend(["--reads".to_owned(), "stale".to_owned()]);
        }
        options.extend_from_slice(&self.options);
        options
    }
}
