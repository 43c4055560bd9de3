//! The replicated registry: openraft on top of the storage crate.
//!
//! openraft is named in this crate only, and none of its types leaves it. The crate's interface is [`Replica`]:
//! commands in, replies out, and reads that see every acknowledged write.
//!
//! A write passes `write` (numbers, batches, retries), openraft, `log_store` (durability), and `state_machine`
//! (order, and exactly once by `session`). A read passes `sole_voter` if this node is the only voter, and otherwise
//! `read`.

pub mod config;
pub mod error;
pub mod offline;
pub mod replica;
pub mod status;

mod bootstrap;
mod cluster_id;
mod codec;
mod conditions;
mod disk_space;
mod divergence;
mod environment;
mod handlers;
mod leader;
mod membership;
mod node;
mod read;
mod replication;
mod report;
mod roles;
mod rpc;
mod store;
mod time;
mod types;
mod window;
mod write;

pub use cluster_id::{revision_base, stop_wall_clock};
pub use conditions::{Condition, Conditions};
pub use config::{
    Bootstrap, ClusterConfig, ClusterKeys, CustomStore, DiskLimits, ReplicaConfig, StorageLocation,
    Tuning,
};
pub use environment::Environment;
pub use error::{AskMemberError, ReadError, StartError, WriteError};
pub use membership::VOTER_COUNT_MAX;
pub use replica::{Applied, FailedWriteCounts, Replica, ReplicaMetrics, Status};
#[cfg(fuzzing)]
pub use rpc::handshake::fuzz::handshake_with;
pub use rpc::server::peer_connection_count_max;
pub use rpc::socket::{
    Connection, Listener, Pending, Reader, Sockets, Tcp, Writer, connect, listen, resolve,
};
pub use status::{
    ClusterChange, ClusterError, ClusterReply, ClusterStatus, MemberInfo, MemberStatus, NodeReport,
    Role,
};
pub use store::inspect;
pub use store::saved_state::{SavedAbout, SavedState};
pub use types::{ID_MAX as NODE_ID_MAX, PEER_ADDR_LEN_MAX};
pub use write::limits::COMMAND_LEN_MAX;
pub use write::needs_chain;
