//! The sockets and addresses of a node: where it listens, what it tells others, and its connections to other nodes.

pub(crate) mod http_names;
pub(crate) mod listen;
pub(crate) mod own_address;
pub(crate) mod peer_networks;
pub(crate) mod peer_sockets;
pub(crate) mod whereabouts;
