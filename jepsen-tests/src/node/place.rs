//! The places of a run: each determines the addresses and the directory of one node.

use std::fs;
use std::io::Write;
use std::net::{AddrParseError, SocketAddr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::{Result, RigError};
use crate::net::Net;
use crate::run::{Life, Run};

/// The cluster key of all clusters of the rig. They need one because other hosts can reach their addresses.
pub(crate) const CLUSTER_KEY: &[u8] = b"the key of the clusters under test";

/// The last place of a network; the addresses after it belong to the clients and to broadcasts.
const PLACE_MAX: u64 = 253;

/// The client port on loopback addresses, which the run has for itself. It lies below the ports that the system
/// assigns to connections, so that it is free when a node restarts.
const LOOPBACK_PORT: u16 = 19_090;

/// The names of the processes of nodes begin with this, and end with the place.
const PROCESS_NAME: &str = "node ";

/// Returns the name of the process of the node at place `number`.
pub(super) fn process_name(number: u64) -> String {
    format!("{PROCESS_NAME}{number}")
}

/// Returns the directory of the node at place `number`.
pub(super) fn folder(run: &Run, number: u64) -> PathBuf {
    run.folder().join(format!("node-{number}"))
}

/// Returns the path of the log of the node at place `number`.
pub(crate) fn log_path(run: &Run, number: u64) -> PathBuf {
    folder(run, number).join("log")
}

/// Returns the logs of all places that have or had a node.
pub(crate) fn logs(run: &Run) -> Vec<(u64, PathBuf)> {
    let logs = (1..=PLACE_MAX).map(|number| (number, log_path(run, number)));
    logs.filter(|(_, log)| log.exists()).collect()
}

/// Returns the places and process ids of all running nodes.
pub(crate) fn processes(run: &Run) -> Vec<(u64, u32)> {
    let processes = run.processes();
    let place = |name: &String| name.strip_prefix(PROCESS_NAME)?.parse().ok();
    processes
        .iter()
        .filter_map(|(&id, name)| Some((place(name)?, id)))
        .collect()
}

/// Returns the lives of all processes that the node at place `number` has had.
pub(crate) fn lives(run: &Run, number: u64) -> Vec<Arc<Life>> {
    let name = process_name(number);
    run.lives()
        .iter()
        .filter(|life| life.name == name)
        .cloned()
        .collect()
}

/// Returns true if the last process of the node at place `number` has not exited.
pub(crate) fn is_alive(run: &Run, number: u64) -> bool {
    lives(run, number)
        .last()
        .is_some_and(|life| life.exit.get().is_none())
}

/// Parses an address of a node.
///
/// # Errors
/// [`RigError::Unreadable`] if the text is not an IP address with a port.
pub(crate) fn socket_addr(text: &str) -> Result<SocketAddr> {
    text.parse()
        .map_err(|error: AddrParseError| RigError::Unreadable {
            what: "the address of a node".into(),
            reason: error.to_string(),
            text: text.to_owned(),
        })
}

/// Returns the host and the client port of place `number`. The peer port is the client port plus two.
pub(crate) fn place(run: &Run, net: Option<&Net>, number: u64) -> (String, u16) {
    match net {
        Some(net) => (net.address(number).to_string(), 9_090),
        None => (format!("127.80.{}.{number}", run.number()), LOOPBACK_PORT),
    }
}

/// Returns the peer address of place `number`.
pub(crate) fn peer_addr(run: &Run, net: Option<&Net>, number: u64) -> String {
    let (host, port) = place(run, net, number);
    format!("{host}:{}", port + 2)
}

/// Returns the path of the run's cluster key.
pub(crate) fn key_file(run: &Run) -> PathBuf {
    run.folder().join("cluster.key")
}

pub(super) fn write_key(path: &Path) -> Result<()> {
    if path.exists() {
        return Ok(());
    }
    let written = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .and_then(|mut file| file.write_all(CLUSTER_KEY));
    written.map_err(RigError::system(path.display().to_string()))
}
