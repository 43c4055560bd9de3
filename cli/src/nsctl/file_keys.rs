//! The keys of the configuration file, which go only to the cluster of that file.
//!
//! Another server could relay a proof of the cluster key, or replay a message that is signed with the HMAC key. So only
//! the file's own endpoints are believed about which servers belong to their cluster.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hearth_cli::tls::rustls::ClientConfig;
use hearth_cli::{Address, Cluster, ConnectOptions, NameServer};
use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The longest time for reaching an endpoint of the file, and for resolving names.
const REACH_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest time for the status, for which a node waits 2 seconds while a member is silent.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// The keys that a run has taken from its configuration file.
#[derive(Debug)]
pub(crate) struct FileKeys {
    pub(crate) path: PathBuf,
    pub(crate) endpoints: Vec<Address>,
    /// The options for those endpoints.
    pub(crate) options: ConnectOptions,
    pub(crate) has_cluster_key: bool,
    pub(crate) has_hmac_key: bool,
    /// TLS without a client certificate, if that is the file's.
    pub(crate) anonymous_tls: Option<Arc<ClientConfig>>,
    /// The addresses that the cluster has told.
    pub(crate) members: OnceCell<BTreeSet<Address>>,
}

impl FileKeys {
    /// Removes these keys, and leaves those of options and variables.
    pub(crate) fn remove_from(&self, options: &mut ConnectOptions) {
        if self.has_cluster_key {
            options.cluster_keys.clear();
        }
        if self.has_hmac_key {
            options.hmac_key = None;
        }
        if let Some(tls) = &self.anonymous_tls {
            options.tls = Some(Arc::clone(tls));
        }
    }

    /// Returns the address at which `address` may get the keys, if it belongs to the file's cluster.
    pub(crate) async fn admit(&self, address: &Address) -> Option<Address> {
        if let Some(found) = find(address, &self.endpoints).await {
            return Some(found);
        }
        find(address, self.members.get_or_init(|| self.ask()).await).await
    }

    /// Returns the addresses that the first endpoint to answer tells; none if no endpoint does.
    async fn ask(&self) -> BTreeSet<Address> {
        let mut asking = JoinSet::new();
        for address in &self.endpoints {
            let mut server = NameServer::new(address.clone(), self.options.clone());
            asking.spawn(async move {
                let connected = timeout(REACH_TIMEOUT, server.connection()).await.ok()?;
                let mut cluster = Cluster::on(connected.ok()?);
                let status = timeout(STATUS_TIMEOUT, cluster.status()).await.ok()?.ok()?;
                Some(status.client_addresses(server.address()))
            });
        }
        while let Some(told) = asking.join_next().await {
            if let Ok(Some(addresses)) = told {
                return addresses;
            }
        }
        BTreeSet::new()
    }
}

/// Looks for `address` among the `known` ones. Another name of a known server yields the known name, because the owner of
/// that other name could let it resolve differently the next time.
async fn find<'a>(
    address: &Address,
    known: impl IntoIterator<Item = &'a Address> + Copy,
) -> Option<Address> {
    if known.into_iter().any(|it| it.is_written_as(address)) {
        return Some(address.clone());
    }
    let is_ip = matches!(address, Address::Tcp { host, .. } if host.parse::<IpAddr>().is_ok());
    let resolved = |it: Address| async { (it.clone().socket_addrs().await, it) };
    let mut lookups = JoinSet::from_iter(known.into_iter().cloned().map(resolved));
    let comparing = async {
        let wanted = address.clone().socket_addrs().await;
        while !wanted.is_empty() {
            let (found, known) = lookups.join_next().await?.ok()?;
            if is_ip && found.is_superset(&wanted) {
                return Some(address.clone());
            }
            if found == wanted {
                return Some(known);
            }
        }
        None
    };
    timeout(REACH_TIMEOUT, comparing).await.ok()?
}
