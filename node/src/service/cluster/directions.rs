//! What `nsctl` needs to reach this node, for the commands that the web page shows.

use std::path::Path;

use hearth_tls::Mode;
use hearth_wire::uri::Location;
use serde::Serialize;
use utoipa::ToSchema;

use crate::config::{NodeConfig, Tls};

/// What nsctl needs to reach the node that answers. Files are those on the node's machine
#[derive(Debug, Clone, Default, Serialize, ToSchema)]
pub(crate) struct Directions {
    /// The address for clients, as in a URI. Its host may be that of all interfaces
    address: String,
    /// The options for TLS, if the node requires it
    tls_options: Vec<String>,
    /// The file with the key that authorizes administration
    #[schema(required)]
    cluster_key_file: Option<String>,
    /// True if the node has an HMAC key
    has_hmac_key: bool,
}

impl Directions {
    /// Creates the directions to a node that clients reach at `address`.
    pub(crate) fn new(config: &NodeConfig, address: &str) -> Self {
        let peers = config.cluster.peers.as_ref();
        let key_file = peers.and_then(|peers| peers.key_file.as_deref());
        let hmac_key = config.clients.hmac_key.as_ref();
        let mut directions = Self {
            address: address.to_owned(),
            tls_options: Vec::new(),
            cluster_key_file: key_file.map(|file| absolute(file.as_ref())),
            has_hmac_key: hmac_key.is_some_and(|key| !key.is_empty()),
        };
        if let Some(tls) = &config.clients.tls
            && tls.mode() == Mode::Required
            && let Ok(Location::Tcp { host, port }) = Location::parse(address, None)
        {
            directions.address = Location::tcp(certified(tls, host), port).to_string();
            directions.tls_options = tls_options(tls);
        }
        directions
    }

    /// Returns the host at which clients reach the node; `None` for a unix socket.
    pub(in crate::service) fn host(&self) -> Option<String> {
        match Location::parse(&self.address, None) {
            Ok(Location::Tcp { host, .. }) => Some(host),
            _ => None,
        }
    }
}

/// Returns `host` if the node's certificate covers it, and otherwise a host that it does cover.
fn certified(tls: &Tls, host: String) -> String {
    let identity = tls.identity();
    if identity.covers(&host) {
        return host;
    }
    let mut hosts = identity.hosts().into_iter();
    hosts.find(|it| identity.covers(it)).unwrap_or(host)
}

fn tls_options(tls: &Tls) -> Vec<String> {
    let files = tls.files();
    // The node need not have the certificate of its CA, and nsctl can trust a single certificate.
    let mut options = vec![("--tls-ca", &files.certificate)];
    if tls.demands_certificate() {
        options.push(("--tls-cert", &files.certificate));
        options.extend(files.key.iter().map(|key| ("--tls-key", key)));
    }
    let words = |(option, file): (&str, &std::path::PathBuf)| [option.to_owned(), absolute(file)];
    options.into_iter().flat_map(words).collect()
}

fn absolute(file: &Path) -> String {
    let whole = std::path::absolute(file);
    whole.as_deref().unwrap_or(file).display().to_string()
}
