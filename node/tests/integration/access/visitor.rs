//! A client that comes by any protocol, from any address of the loopback network, and with any proof.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use hearth_admin::proof;
use hearth_tls::rustls::pki_types::ServerName;
use hearth_tls::rustls::{ClientConfig, ClientConnection, StreamOwned};
use hearth_wire::{Family, Value};
use socket2::{Domain, Socket, Type};

use super::{CLUSTER_KEY, HMAC_KEY, Node, TOKEN, URI};
use crate::support::PATIENCE;
use crate::support::client::{Client, Stream};
use crate::support::cluster::item;

/// The secret that a client sends: the HMAC key by Pyro4, the token by HTTP.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Secret {
    #[default]
    None,
    Right,
    Wrong,
}

#[derive(Clone, Default)]
pub(super) struct Visitor {
    /// The last byte of its address. 0 leaves the address to the system.
    pub(super) host: u8,
    pub(super) secret: Secret,
    pub(super) tls: Option<Arc<ClientConfig>>,
    /// The id of the cluster whose key it proves.
    pub(super) cluster_id: Option<String>,
}

impl Visitor {
    pub(super) fn with(secret: Secret) -> Self {
        Self {
            secret,
            ..Self::default()
        }
    }

    /// Connects to the name server. An error is a refusal of the handshake.
    pub(super) fn pyro(&self, node: &Node, family: Family) -> io::Result<Client> {
        let stream: Box<dyn Stream> = match node.server.location().strip_prefix("./u:") {
            Some(path) => Box::new(UnixStream::connect(path).unwrap()),
            None => self.connect(node.server.location()),
        };
        let key = self.secret_of(HMAC_KEY).map(str::as_bytes);
        let mut client = Client::over(stream, family, key)?;
        if let Some(id) = &self.cluster_id {
            let nonce = client.call_object("Hearth.Cluster", "challenge", vec![], vec![])?;
            let proof = proof::proof(CLUSTER_KEY.as_bytes(), id, nonce.as_str().unwrap());
            client.call_object("Hearth.Cluster", "authorize", vec![proof.into()], vec![])?;
        }
        Ok(client)
    }

    /// Sends a request, in which PUT registers [`URI`]. Returns the status and the body.
    pub(super) fn http(&self, node: &Node, method: &str, target: &str) -> (u16, String) {
        self.http_with(node, method, target, URI)
    }

    /// Like [`Self::http`], with another URI.
    pub(super) fn http_with(
        &self,
        node: &Node,
        method: &str,
        target: &str,
        uri: &str,
    ) -> (u16, String) {
        let body = match method {
            "PUT" => format!("{{\"uri\": \"{uri}\"}}"),
            _ => String::new(),
        };
        let token = self.secret_of(TOKEN);
        let request = format!(
            "{method} {target} HTTP/1.0\r\nHost: localhost\r\n{}Content-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            token.map_or_else(String::new, |it| format!("Authorization: Bearer {it}\r\n")),
            body.len()
        );
        let mut stream = self.connect(&node.http);
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        let read = stream.read_to_string(&mut answer);
        let parts = answer.split_once("\r\n\r\n");
        let (head, body) = parts.unwrap_or_else(|| panic!("{read:?}: {answer}"));
        let status = head.split(' ').nth(1).unwrap();
        (status.parse().unwrap(), body.to_owned())
    }

    fn secret_of(&self, right: &'static str) -> Option<&'static str> {
        match self.secret {
            Secret::None => None,
            Secret::Right => Some(right),
            Secret::Wrong => Some("a guess at the secret"),
        }
    }

    fn connect(&self, address: &str) -> Box<dyn Stream> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        if self.host != 0 {
            let own = SocketAddr::from((Ipv4Addr::new(127, 0, 0, self.host), 0));
            socket.bind(&own.into()).unwrap();
        }
        let address: SocketAddr = address.parse().unwrap();
        socket.connect(&address.into()).unwrap();
        let stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_nodelay(true).unwrap();
        let Some(config) = self.tls.clone() else {
            return Box::new(stream);
        };
        let name = ServerName::try_from("localhost").unwrap();
        let connection = ClientConnection::new(config, name).unwrap();
        Box::new(StreamOwned::new(connection, stream))
    }
}

/// Returns the id of the cluster, for a client that may read.
pub(super) fn cluster_id(client: &mut Client) -> String {
    let status = client.call_object("Hearth.Cluster", "status", vec![], vec![]);
    let status: Value = status.unwrap();
    item(&status, "cluster_id").as_str().unwrap().to_owned()
}

/// Registers [`URI`].
pub(super) fn register(client: &mut Client, name: &str) -> io::Result<Value> {
    client.call("register", vec![name.into(), URI.into()], vec![])
}
