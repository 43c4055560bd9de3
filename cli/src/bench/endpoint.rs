//! The servers of a load, and connecting to them.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use hearth_admin::proof;
use hearth_load::{Connection, LoadError, Options, Stream};
use hearth_tls::ClientStream;
use hearth_tls::rustls::ClientConfig;
use hearth_wire::Value;
use tokio::net::TcpStream;

use super::plan::{Job, Operation};
use crate::client::object_ids::{CLUSTER, NAME_SERVER};
use crate::client::tls_fault::TlsFault;

/// The address of a server, with host names already resolved.
#[derive(Debug, Clone)]
pub enum Endpoint {
    /// A TCP address.
    Tcp(SocketAddr),
    /// A TCP address with TLS.
    Tls {
        /// The address.
        address: SocketAddr,
        /// The host that the server's certificate must name.
        host: String,
        /// The settings of TLS.
        config: Arc<ClientConfig>,
    },
    /// A unix socket.
    Unix(PathBuf),
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) | Self::Tls { address, .. } => write!(f, "{address}"),
            Self::Unix(path) => write!(f, "./u:{}", path.display()),
        }
    }
}

/// Returns a connection that is ready for the calls of `plan`.
pub(super) async fn open(endpoint: &Endpoint, plan: &Job) -> Result<Connection, LoadError> {
    let stream = hearth_net::within(plan.timeout, open_stream(endpoint)).await;
    let stream = stream.map_err(|source| LoadError::Io {
        endpoint: endpoint.to_string(),
        source,
    })?;
    let options = Options {
        dialect: plan.dialect(),
        hmac_key: plan.hmac_key.clone(),
        timeout: Some(plan.timeout),
    };
    let mut connection = Connection::new(stream, endpoint.to_string(), options);
    if plan.operation != Operation::Echo {
        connection.handshake(NAME_SERVER).await?;
        prove_key(&mut connection, &plan.cluster_keys).await?;
    }
    Ok(connection)
}

/// Proves one of the cluster keys, if the server accepts one.
async fn prove_key(connection: &mut Connection, keys: &[Vec<u8>]) -> Result<(), LoadError> {
    for key in keys {
        let challenge = connection.call(CLUSTER, "challenge", vec![Value::Bool(true)]);
        let Ok(Value::List(parts)) = challenge.await? else {
            break;
        };
        let [Value::Str(nonce), Value::Str(cluster_id)] = parts.as_slice() else {
            break;
        };
        let proof = proof::proof(key, cluster_id, nonce).into();
        if connection
            .call(CLUSTER, "authorize", vec![proof])
            .await?
            .is_ok()
        {
            break;
        }
    }
    Ok(())
}

async fn open_stream(endpoint: &Endpoint) -> std::io::Result<Box<dyn Stream>> {
    match endpoint {
        Endpoint::Tcp(address) => Ok(Box::new(open_tcp(address).await?)),
        Endpoint::Tls {
            address,
            host,
            config,
        } => {
            let stream = open_tcp(address).await?;
            let secured = ClientStream::connect(stream, host, config.clone()).await;
            Ok(Box::new(secured.map_err(TlsFault::explain_handshake)?))
        }
        Endpoint::Unix(path) => Ok(Box::new(hearth_net::platform::connect_unix(path).await?)),
    }
}

async fn open_tcp(address: &SocketAddr) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
