//! The settings of a cluster that need this machine: its keys, its certificate and its data directory.

use hearth_raft::{Bootstrap, ClusterKeys, StorageLocation};
use hearth_settings::Sources;
use hearth_settings::cluster as checked;
pub(crate) use hearth_settings::cluster::{PEER_PORT, cluster_name};
use hearth_settings::table::{CLUSTER_KEY_FILE, PEER_TLS_CERT};

use super::config::{PeerConfig, Tls, TlsMode};
use super::machine::host_of;
use crate::credentials::cluster_keys::{self, Purpose};

/// Returns the connection to the other nodes. `None` if no setting requests one.
pub(super) fn peers(sources: &mut Sources) -> Option<PeerConfig> {
    let keys = read_keys(sources);
    let (addr, bootstrap) = checked::membership(sources)?;
    let bootstrap = match bootstrap {
        checked::Bootstrap::Found { founders } => Bootstrap::Found { founders },
        checked::Bootstrap::Join { seeds, learner } => Bootstrap::Join { seeds, learner },
        checked::Bootstrap::Done => Bootstrap::Done,
    };
    let tls = super::tls::peers(sources);
    if let (Some(addr), Some(tls)) = (&addr, &tls)
        && let Err(reason) = check_certificate(addr, tls)
    {
        match tls.mode() {
            TlsMode::Optional => sources.notice(reason),
            _ => sources.mistake(&PEER_TLS_CERT, reason),
        }
    }
    Some(PeerConfig {
        addr,
        bootstrap,
        keys,
        key_file: sources.given(&CLUSTER_KEY_FILE),
        tls,
    })
}

/// Returns true if a node has run on this storage before, or may have.
pub(crate) fn has_data(storage: &StorageLocation) -> bool {
    matches!(storage, StorageLocation::Rocks(dir) if checked::has_data(dir))
}

/// Returns the keys of the cluster key file, or none without such a file.
fn read_keys(sources: &mut Sources) -> ClusterKeys {
    let Some(file) = sources.given(&CLUSTER_KEY_FILE) else {
        return ClusterKeys::default();
    };
    match cluster_keys::read(&file, Purpose::Cluster) {
        Ok(found) => {
            sources.notices.extend(found.warnings);
            let keys = ClusterKeys::default();
            cluster_keys::set(&keys, found.value);
            keys
        }
        Err(reason) => {
            sources.mistake(&CLUSTER_KEY_FILE, reason);
            ClusterKeys::default()
        }
    }
}

/// Checks that the other nodes accept this node's certificate at `peer_addr`.
///
/// # Errors
/// The reason and the way out.
pub(crate) fn check_certificate(peer_addr: &str, tls: &Tls) -> Result<(), String> {
    let host = host_of(peer_addr);
    let identity = tls.identity();
    if identity.covers(host) {
        return Ok(());
    }
    Err(format!(
        "the certificate for peers is for {}, not for {host}, so the other nodes cannot connect to {peer_addr} with \
         TLS; use one of these names as the peer address, or a certificate for {host} (nsctl certs node {host})",
        match identity.hosts().join(", ") {
            hosts if hosts.is_empty() => "no host".to_owned(),
            hosts => hosts,
        }
    ))
}

/// Returns the peer addresses that the settings name besides the node's own.
pub(crate) fn named_peers(bootstrap: &Bootstrap) -> Vec<&String> {
    match bootstrap {
        Bootstrap::Found { founders } => founders.values().collect(),
        Bootstrap::Join { seeds, .. } => seeds.iter().collect(),
        Bootstrap::Done => Vec::new(),
    }
}

/// Returns true if all nodes of the cluster are on this host, as far as the settings tell.
pub(crate) fn is_on_one_host(addr: Option<&str>, bootstrap: &Bootstrap) -> bool {
    checked::is_on_one_host(addr, &named_peers(bootstrap))
}

#[cfg(test)]
#[path = "cluster_test.rs"]
mod tests;
