//! The command lines of the offline commands. All but `man` and `probe` work on a data directory.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use hearth_raft::NODE_ID_MAX;
use hearth_settings::values::Storage;

use crate::config::HttpAddress;
use crate::settings::cluster::cluster_name;
use crate::settings::parse::{http_address, number, storage};

#[derive(Debug, Parser)]
#[command(name = "hearthd", version, disable_help_subcommand = true)]
pub(super) struct Line {
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Read a whole data directory and report damage. Changes nothing
    Verify(Target),
    /// Print all names as JSON lines, even from a data directory that no longer starts. Changes nothing
    Dump(Target),
    /// Turn this node's state into a new single-node cluster, after a majority was lost permanently
    Recover {
        #[command(flatten)]
        target: Target,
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
        #[command(flatten)]
        target: Target,
        /// The node id in the new cluster (default: node-id of --config, or 1)
        #[arg(long, value_name = "N", value_parser = number::<1, NODE_ID_MAX>)]
        node_id: Option<u64>,
        /// The name of the new cluster (default: the name that --config gives the node, or the one in the snapshot)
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
        #[arg(value_name = "[HOST:]PORT", value_parser = http_address, required_unless_present = "config")]
        address: Option<HttpAddress>,
        /// If no HTTP server is there, succeed if this port, the one of -p, accepts connections
        #[arg(long, value_name = "PORT")]
        or_port: Option<u16>,
        /// Take the address from the node's configuration file
        #[arg(long, value_name = "FILE", conflicts_with_all = ["address", "or_port"])]
        config: Option<String>,
    },
}

/// The options that name a data directory.
#[derive(Debug, Args)]
pub(super) struct Target {
    /// The data directory
    #[arg(short, long, value_name = "rocksdb:DIR", value_parser = data_dir, required_unless_present = "config")]
    pub(super) storage: Option<PathBuf>,
    /// Take the data directory from the node's configuration file
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<String>,
}

fn data_dir(text: &str) -> Result<PathBuf, String> {
    match storage(text)? {
        Storage::Rocks(dir) => Ok(dir),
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
        assert_eq!(names, crate::settings::command_line::COMMANDS);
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
        let Command::Recover { target, yes, .. } = line.command else {
            panic!("another command");
        };
        assert_eq!((target.storage, yes), (Some("d".into()), true));
    }
}
