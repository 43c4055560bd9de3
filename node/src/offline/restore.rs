//! The `hearthd restore` command: turns a snapshot file into a data directory.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::ExitCode;

use hearth_admin::snapshot::Section;
use hearth_raft::offline::{self, OfflineError, RestoreAs};
use serde::Deserialize;

use super::{Outcome, owner, tell};
use crate::config::NodeConfig;
use crate::service::cluster::snapshot_file::Sections;

/// The part of a snapshot's description that a restore uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct About {
    cluster: Option<String>,
    cluster_id: Option<String>,
}

pub(super) fn run(path: &Path, dir: &Path, node_id: u64, cluster_name: Option<String>) -> Outcome {
    let mut sections = open(path)?;
    let about: About = match sections.expect("description")? {
        Section::About(json) => serde_json::from_slice(&json).unwrap_or_default(),
        _ => About::default(),
    };
    let (Section::Header(header) | Section::About(header) | Section::Chunk(header)) =
        sections.expect("header")?;
    let who = RestoreAs {
        node_id,
        cluster_name: cluster_name
            .or(about.cluster)
            .unwrap_or_else(|| NodeConfig::default().cluster.name),
    };
    let predecessor = about.cluster_id.unwrap_or_default();
    let predecessor = u128::from_str_radix(&predecessor, 16).unwrap_or_default();
    let restore = || offline::restore(predecessor, dir, who, &header, &mut sections);
    tell(&owner::keeping(dir, restore)?)?;
    Ok(ExitCode::SUCCESS)
}

/// Opens the snapshot at `path`, or the one on standard input if that is `-`.
fn open(path: &Path) -> Result<Sections<'_>, OfflineError> {
    const NAME: &str = "standard input";
    if path.as_os_str() != "-" {
        return Sections::open(path);
    }
    if io::stdin().is_terminal() {
        return Err(OfflineError::Refused(format!(
            "{NAME} is a terminal; pipe a snapshot into it, or name a file"
        )));
    }
    let input = hearth_platform::duplicate(io::stdin());
    let input = input.map_err(|source| OfflineError::Io {
        what: NAME.to_owned(),
        source,
    })?;
    Ok(Sections::of(Path::new(NAME), input))
}
