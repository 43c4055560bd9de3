//! The cluster behind a name server of Hearth: the state of its nodes and changes of its membership, as methods
//! of a second Pyro object.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hearth_admin::proof::proof;
use hearth_wire::Value;
use hearth_wire::repr::text;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::connection::{Connection, item};
use super::error::ClientError;
use super::object_ids::CLUSTER;
use super::status::{ClusterStatus, Health, Member};

/// A snapshot that is ready to be fetched.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotBegun {
    /// The id under which its pieces are fetched.
    pub id: String,
    /// The description of the snapshot.
    #[serde(flatten)]
    pub about: SnapshotAbout,
}

/// The description of a snapshot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotAbout {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's identity, in hexadecimal digits.
    pub cluster_id: String,
    /// Id of the node that created it.
    pub node: u64,
    /// Index of the last log entry in it.
    pub last_applied: u64,
    /// Number of names in it.
    pub names: u64,
    /// Hash of the state.
    pub state_hash: String,
    /// True if a majority confirmed that every acknowledged change is in it.
    #[serde(default)]
    pub confirmed: bool,
    /// Other items.
    #[serde(flatten)]
    pub more: BTreeMap<String, Json>,
}

/// The cluster's methods, called over a connection to any of its nodes.
///
/// Besides the errors that every call can have, each method fails with [`ClientError::NotHearth`] if the name
/// server is another program, and with a `NamingError` whose text begins with `denied: `, `refused: `, `unknown
/// member: `, `no quorum: ` or `outcome unknown: `. Only `outcome unknown: ` leaves open whether a change was
/// made, and so does the loss of the connection.
///
/// Changes are allowed for clients that connect to the node at localhost, for clients with the node's HMAC key, and for
/// connections that have proved a key of the cluster ([`Cluster::prove`]).
///
/// ```no_run
/// use hearth_cli::{Cluster, Config, locate_ns};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let mut name_server = locate_ns(None, None, &Config::default()).await?;
/// let status = Cluster::on(name_server.connection().await?).status().await?;
/// println!("{} members, leader {:?}", status.members.len(), status.leader);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Cluster<'c> {
    connection: &'c mut Connection,
}

impl<'c> Cluster<'c> {
    /// Creates a handle to the cluster of the node at the other end of `connection`. The object named in the
    /// handshake does not matter.
    pub fn on(connection: &'c mut Connection) -> Self {
        Self { connection }
    }

    /// Returns the address of the node that is asked.
    pub fn address(&self) -> &super::address::Address {
        self.connection.address()
    }

    /// Returns all members with the state that each one reports. Needs no quorum.
    ///
    /// # Errors
    /// Those of [`Cluster`], as for all methods.
    pub async fn status(&mut self) -> Result<ClusterStatus, ClientError> {
        self.ask("status", vec![]).await
    }

    /// Returns the membership as the node has it.
    pub async fn members(&mut self) -> Result<Vec<Member>, ClientError> {
        self.ask("members", vec![]).await
    }

    /// Returns once the node has a majority and all acknowledged writes, whatever its read mode. A server that cannot
    /// tell passes, such as Pyro's own.
    pub async fn ping(&mut self) -> Result<(), ClientError> {
        match self.call("ping", vec![]).await {
            Err(error) if error.may_pass() || error.is_communication() => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the health of the cluster, as the node sees it.
    pub async fn health(&mut self) -> Result<Health, ClientError> {
        let reply = self.call("health", vec![]).await?;
        if item(&reply, "findings").is_none() {
            let (address, feature) = (self.address().clone(), "typed findings".to_owned());
            return Err(ClientError::Unsupported { address, feature });
        }
        typed(self.connection, "health", &reply)
    }

    /// Proves one of `keys`, tried in this order, so that this connection may change the cluster. Returns `Ok`
    /// without a proof if the server has no key to prove; the server then decides
    /// about the change itself.
    ///
    /// # Errors
    /// [`ClientError::is_denied`] if none of them is a key of the cluster.
    pub async fn prove(&mut self, keys: &[Vec<u8>]) -> Result<(), ClientError> {
        let mut last = Ok(());
        for (index, key) in keys.iter().enumerate() {
            let with_id = vec![("with_cluster_id", Value::Bool(true))];
            let (nonce, cluster_id): (String, String) = match self.ask("challenge", with_id).await {
                Ok(challenge) => challenge,
                Err(error) if index == 0 && error.is_denied() => return Ok(()),
                Err(error) => return Err(error),
            };
            let proof = proof(key, &cluster_id, &nonce);
            last = self.ask("authorize", vec![("proof", proof.into())]).await;
            match &last {
                Err(error) if error.is_denied() => {}
                _ => break,
            }
        }
        last
    }

    /// Reserves the id of a node that will join: `node_id`, or the next free one. Returns the id.
    pub async fn add(&mut self, node_id: Option<u64>) -> Result<u64, ClientError> {
        self.ask("add", vec![("node_id", number(node_id))]).await
    }

    /// Makes a learner a voter.
    pub async fn promote(&mut self, node_id: u64) -> Result<(), ClientError> {
        let arguments = vec![("node_id", number(Some(node_id)))];
        self.call("promote", arguments).await.map(drop)
    }

    /// Removes a member, which then stops.
    pub async fn remove(&mut self, node_id: u64) -> Result<(), ClientError> {
        let arguments = vec![("node_id", number(Some(node_id)))];
        self.call("remove", arguments).await.map(drop)
    }

    /// Transfers leadership to the voter `node_id`, or to the voter with the most advanced log. Returns the id
    /// of the new leader.
    pub async fn transfer_leader(&mut self, node_id: Option<u64>) -> Result<u64, ClientError> {
        let arguments = vec![("node_id", number(node_id))];
        self.ask("transfer_leader", arguments).await
    }

    /// Begins a snapshot of the whole registry. The client fetches it in pieces; joined, the pieces are the
    /// file that [`hearth_admin::snapshot`] describes. For administrators only.
    pub async fn snapshot_begin(&mut self) -> Result<SnapshotBegun, ClientError> {
        self.ask("snapshot_begin", vec![]).await
    }

    /// Returns a piece of a snapshot. The numbers begin at 0 and must be requested in order; the last piece may
    /// be requested again. A piece after the end is empty.
    pub async fn snapshot_piece(&mut self, id: &str, number: u64) -> Result<Vec<u8>, ClientError> {
        let arguments = vec![("id", id.into()), ("number", self::number(Some(number)))];
        let reply = self.call("snapshot_piece", arguments).await?;
        bytes(&reply).ok_or_else(|| {
            self.connection
                .unexpected("snapshot_piece", reply.type_name())
        })
    }

    /// Tells the node to drop a snapshot. Without this call the node drops it after a while.
    pub async fn snapshot_end(&mut self, id: &str) -> Result<(), ClientError> {
        let arguments = vec![("id", id.into())];
        self.call("snapshot_end", arguments).await.map(drop)
    }

    /// Calls a method and deserializes its reply.
    async fn ask<T: DeserializeOwned>(
        &mut self,
        method: &str,
        arguments: Vec<(&str, Value)>,
    ) -> Result<T, ClientError> {
        ask(self.connection, CLUSTER, method, arguments).await
    }

    async fn call(
        &mut self,
        method: &str,
        arguments: Vec<(&str, Value)>,
    ) -> Result<Value, ClientError> {
        call(self.connection, CLUSTER, method, arguments).await
    }
}

/// Calls a method of an object that only Hearth has, and deserializes its reply.
///
/// # Errors
/// Those of [`Connection::call`], and [`ClientError::NotHearth`] if the server does not have the object.
pub(crate) async fn ask<T: DeserializeOwned>(
    connection: &mut Connection,
    object: &str,
    method: &str,
    arguments: Vec<(&str, Value)>,
) -> Result<T, ClientError> {
    let reply = call(connection, object, method, arguments).await?;
    typed(connection, method, &reply)
}

/// Deserializes the reply to `method`.
pub(crate) fn typed<T: DeserializeOwned>(
    connection: &Connection,
    method: &str,
    reply: &Value,
) -> Result<T, ClientError> {
    serde_json::from_value(json(reply))
        .map_err(|error| connection.unexpected(method, &format!("{} ({error})", reply.type_name())))
}

async fn call(
    connection: &mut Connection,
    object: &str,
    method: &str,
    arguments: Vec<(&str, Value)>,
) -> Result<Value, ClientError> {
    let arguments = arguments
        .into_iter()
        .filter(|(_, value)| *value != Value::None)
        .map(|(name, value)| (name.to_owned(), value))
        .collect();
    let reply = connection.call(object, method, vec![], arguments);
    reply
        .await
        .map_err(|error| name_what_is_missing(object, method, error))
}

/// Replaces the exceptions by which a server reports that it lacks the object, the method or one of its arguments.
pub(crate) fn name_what_is_missing(object: &str, method: &str, error: ClientError) -> ClientError {
    let ClientError::Remote { address, exception } = &error else {
        return error;
    };
    let (address, text) = (address.clone(), exception.text());
    let feature = match exception.class.name() {
        "DaemonError" if text.starts_with("unknown object") => {
            return ClientError::NotHearth { address };
        }
        "AttributeError" => format!("{object}.{method}"),
        "TypeError" if text.contains("unexpected keyword argument") => {
            format!("an argument of {object}.{method}")
        }
        _ => return error,
    };
    ClientError::Unsupported { address, feature }
}

/// The bytes in a value: plain bytes, or the dict of base64 text that serpent and json give.
fn bytes(value: &Value) -> Option<Vec<u8>> {
    if let Value::Bytes(bytes) = value {
        return Some(bytes.clone());
    }
    match item(value, "encoding")?.as_str() {
        Some("base64") => BASE64_STANDARD.decode(item(value, "data")?.as_str()?).ok(),
        _ => None,
    }
}

/// Converts a node id to a Python int. An id above the range of i64 becomes `i64::MAX`, which is no member's
/// id.
fn number(node_id: Option<u64>) -> Value {
    node_id.map_or(Value::None, |node_id| {
        Value::Int(i64::try_from(node_id).unwrap_or(i64::MAX))
    })
}

/// Converts a reply to JSON. A value that JSON cannot express becomes the text that Python prints for it.
fn json(value: &Value) -> Json {
    match value {
        Value::None => Json::Null,
        Value::Bool(bool) => Json::Bool(*bool),
        Value::Int(int) => Json::from(*int),
        Value::Float(float) => Json::from(*float),
        Value::Str(text) => Json::from(text.as_str()),
        Value::List(items) | Value::Tuple(items) => items.iter().map(json).collect(),
        Value::Set(items) | Value::FrozenSet(items) => items.iter().map(json).collect(),
        Value::Dict(items) => items
            .iter()
            .map(|(key, value)| (text(key), json(value)))
            .collect(),
        other => Json::from(text(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dict(items: &[(&str, Value)]) -> Value {
        let items = items.iter().cloned();
        Value::Dict(items.map(|(key, value)| (key.into(), value)).collect())
    }

    #[test]
    fn bytes_come_as_any_serializer_brings_them() {
        let raw: Vec<u8> = (0..=255).collect();
        assert_eq!(bytes(&Value::Bytes(raw.clone())), Some(raw));
        for (data, expected) in [
            ("", Some(&b""[..])),
            ("YWI=", Some(b"ab")),
            ("//79", Some(b"\xff\xfe\xfd")),
            ("a b", None),
        ] {
            let value = dict(&[("data", data.into()), ("encoding", "base64".into())]);
            assert_eq!(bytes(&value).as_deref(), expected, "{data}");
        }
        assert_eq!(bytes(&Value::None), None);
        assert_eq!(bytes(&dict(&[("data", "YWI=".into())])), None);
    }

    #[test]
    fn what_a_newer_server_adds_is_kept() {
        let member = dict(&[
            ("id", Value::Int(1)),
            ("peer_addr", "h:9092".into()),
            ("role", "leader".into()),
            ("disk_free", Value::Int(1 << 40)),
            ("alarms", Value::Tuple(vec!["disk nearly full".into()])),
        ]);
        let status = dict(&[
            ("leader", Value::Int(1)),
            ("term", Value::Int(7)),
            ("members", Value::List(vec![member])),
            ("epoch", Value::Int(3)),
        ]);
        let status: ClusterStatus = serde_json::from_value(json(&status)).expect("a status");
        assert_eq!(status.members[0].role, Some(crate::Role::Leader));
        assert_eq!(status.members[0].alarms, ["disk nearly full"]);
        assert_eq!(status.members[0].disk_free, Some(1 << 40));
        let printed = serde_json::to_value(&status).expect("json");
        assert_eq!(printed["epoch"], Json::from(3));
        assert_eq!(printed["members"][0]["disk_free"], Json::from(1_u64 << 40));
        assert_eq!(printed["members"][0]["last_applied"], Json::Null);
    }
}
