//! The command lines of the offline commands. All but `man` and `probe` work on a data directory.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use hearth_raft::NODE_ID_MAX;

use crate::config::{HttpAddress, StorageLocation};
use crate::settings::cluster::cluster_name;
use crate::settings::parse::{http_address, number, storage};

/// The names of the commands. No first argument of a node is one of these words.
pub(super) const NAMES: [&str; 6] = ["verify", "dump", "recover", "restore", "man", "probe"];

#[derive(Debug, Parser)]
#[command(name = "hearthd", version, disable_help_subcommand = true)]
pub(super) struct Line {
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Read a whole data directory and report damage. Changes nothing
    Verify {
        /// The data directory
        #[arg(short, long, value_name = "rocksdb:DIR", value_parser = data_dir)]
        storage: DataDir,
    },
    /// Print all names as JSON lines, also from a data directory with which no node starts. Changes nothing
    Dump {
        /// The data directory
        #[arg(short, long, value_name = "rocksdb:DIR", value_parser = data_dir)]
        storage: DataDir,
    },
    /// Make the state of this node a new single-node cluster, after a majority was lost for good
    Recover {
        /// The data directory of the surviving node
        #[arg(short, long, value_name = "rocksdb:DIR", value_parser = data_dir)]
        storage: DataDir,
        /// Confirm that a new cluster is founded; required
        #[arg(long)]
        force_new_cluster: bool,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Restore a snapshot (nsctl snapshot save) into an empty data directory, as a new single-node cluster
    ///
    /// Restore on one machine only, and start that node without --initial-cluster and --join. The other nodes join it
    /// with empty data directories.
    Restore {
        /// The snapshot; - for standard input
        file: PathBuf,
        /// The data directory: missing, or without files of Hearth
        #[arg(short, long, value_name = "rocksdb:DIR", value_parser = data_dir)]
        storage: DataDir,
        /// The node id in the new cluster
        #[arg(long, value_name = "N", default_value = "1", value_parser = number::<1, NODE_ID_MAX>)]
        node_id: u64,
        /// The name of the new cluster (default: the name in the snapshot)
        #[arg(long, value_name = "NAME", value_parser = cluster_name)]
        cluster_name: Option<String>,
    },
    /// Write the manual pages of hearthd to a directory
    Man {
        /// The directory; created if it does not exist
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Ask a running node whether it is ready, and exit with 0 or 1. Needs no key, token or certificate
    Probe {
        /// The address of its --http (default host: localhost)
        #[arg(value_name = "[HOST:]PORT", value_parser = http_address)]
        address: HttpAddress,
        /// If no HTTP server is there, succeed if this port, that of -p, accepts connections
        #[arg(long, value_name = "PORT")]
        or_port: Option<u16>,
    },
}

/// The path of a data directory.
#[derive(Debug, Clone)]
pub(super) struct DataDir(pub(super) PathBuf);

fn data_dir(text: &str) -> Result<DataDir, String> {
    match storage(text)? {
        StorageLocation::Rocks(dir) => Ok(DataDir(dir)),
        _ => Err(format!(
            "{text} has no data directory; expected rocksdb:DIR"
        )),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_definitions_are_consistent() {
        Line::command().debug_assert();
        let names: Vec<_> = Line::command()
            .get_subcommands()
            .map(|command| command.get_name().to_owned())
            .collect();
        assert_eq!(names, NAMES);
    }

    #[test]
    fn a_data_directory_is_required() {
        for words in [
            &["hearthd", "verify"][..],
            &["hearthd", "verify", "-s", "memory"],
            &["hearthd", "dump", "-s", "sql:names"],
            &["hearthd", "restore", "-s", "rocksdb:d"],
            &[
                "hearthd",
                "restore",
                "f",
                "-s",
                "rocksdb:d",
                "--node-id",
                "0",
            ],
        ] {
            assert!(Line::try_parse_from(words).is_err(), "{words:?}");
        }
        let line = Line::try_parse_from(["hearthd", "recover", "-s", "rocksdb:d", "-y"]).unwrap();
        let Command::Recover { storage, yes, .. } = line.command else {
            panic!("another command");
        };
        assert_eq!((storage.0.to_str(), yes), (Some("d"), true));
    }
}
