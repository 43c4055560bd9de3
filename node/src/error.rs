//! The errors that keep a node from starting or stop it.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use hearth_raft::StartError;

/// An error that ends a node. The text names the option that resolves it, if there is one.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The host to bind has no usable address.
    #[error("no address found for host '{host}' ({option}): {reason}")]
    Resolve {
        /// The host as given.
        host: String,
        /// The option that changes it.
        option: &'static str,
        /// The error of the resolver.
        reason: String,
    },
    /// The address is in use.
    #[error(
        "{address} is in use, perhaps by another name server; choose another one with {option}"
    )]
    InUse {
        /// Address and port, or the path of a unix socket.
        address: String,
        /// The option that changes it.
        option: &'static str,
    },
    /// The path of the unix socket exists and is not a socket.
    #[error("{} exists and is not a socket; remove it or choose another path with -u/--unixsocket", path.display())]
    NoSocket {
        /// The path.
        path: PathBuf,
    },
    /// The socket cannot be created or bound.
    #[error("cannot listen on {address} (set by {option}): {source}")]
    Listen {
        /// Address and port, or the path of a unix socket.
        address: String,
        /// The option that changes it.
        option: &'static str,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The HTTP server has no host: the name server listens on a unix socket only.
    #[error(
        "the name server has a unix socket, so the HTTP server needs a host of its own: --http HOST:{port}, for \
         example --http localhost:{port}"
    )]
    HttpHost {
        /// The port of the HTTP server.
        port: u16,
    },
    /// The bearer token of the HTTP server cannot be read. Holds the reason.
    #[error("no token for HTTP clients (--http-token-file): {0}")]
    HttpToken(String),
    /// The storage cannot be opened.
    #[error("cannot start on this storage (set by -s/--storage): {0}")]
    Storage(#[source] hearth_storage::StoreError),
    /// The replica cannot start, or this node cannot bootstrap or join its cluster as configured.
    #[error("cannot start: {0}")]
    Start(#[source] StartError),
    /// The cluster has removed this node, which can never serve again.
    #[error("{0}")]
    Removed(String),
    /// A joining node cannot find the address at which other nodes reach it.
    #[error("no address at which the other nodes reach this one; set --peer-addr HOST:PORT: {0}")]
    PeerAddr(String),
    /// Another address has taken the place of one at which this node of a cluster was reached. A new start follows it;
    /// [`start_ns_loop`](crate::start_ns_loop) makes that start by itself.
    #[error("the address of this machine has changed from {from} to {to}")]
    Moved {
        /// The address that is gone.
        from: IpAddr,
        /// The address in its place.
        to: IpAddr,
    },
    /// The open store cannot be read.
    #[error(transparent)]
    Store(#[from] hearth_storage::StoreError),
    /// The replica failed while the node ran.
    #[error("the replica failed: {0}")]
    Replica(String),
    /// A task of the node ended while the node was meant to run.
    #[error("the {task} stopped: {reason}")]
    Task {
        /// Name of the task.
        task: &'static str,
        /// Text of the panic, or a note that the task returned without one.
        reason: String,
    },
    /// A second signal arrived while clients were still being served.
    #[error("stopped by a second signal, without waiting for clients")]
    Impatient,
    /// The runtime, the output thread or the signal handlers cannot be set up.
    #[error("cannot set up the process: {0}")]
    Process(io::Error),
}

impl From<StartError> for NodeError {
    fn from(error: StartError) -> Self {
        match error {
            StartError::Store(error) => Self::Storage(error),
            StartError::Removed(reason) => Self::Removed(reason),
            StartError::Listen { addr, source } if source.kind() == io::ErrorKind::AddrInUse => {
                Self::InUse {
                    address: format!("the peer address {addr}"),
                    option: PEER_OPTION,
                }
            }
            StartError::Listen { addr, source } => Self::Listen {
                address: format!("the peer address {addr}"),
                option: PEER_OPTION,
                source,
            },
            other => Self::Start(other),
        }
    }
}

const PEER_OPTION: &str = "--peer-addr, or with --initial-cluster on all nodes";
