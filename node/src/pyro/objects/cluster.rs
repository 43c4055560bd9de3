//! The object `Hearth.Cluster`: queries about the nodes behind this name server, and changes to them.
//!
//! It exists beside the two objects of Pyro and, unlike them, appears in none of their lists. Its results are
//! plain dicts, lists, texts and numbers, so that any proxy of either family can read them. A failure is a
//! `NamingError` whose text begins with `denied: `, `refused: `, `unknown member: `, `no quorum: ` or
//! `outcome unknown: `.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hearth_raft::ClusterChange;
use hearth_wire::{Exception, NamingErrorKind, Value};

use super::arguments::Arguments;
use super::object::Method;
use super::python::{int_or_none, text, wrong_type};
use super::results::{int, plain};
use crate::service::{Caller, Service};

/// Runs a method with arguments that were bound to its signature.
///
/// # Errors
/// `NamingError` as described in the module documentation; `TypeError` for arguments of the wrong type.
pub(super) async fn call(
    service: &Arc<Service>,
    caller: &mut Caller,
    method: Method,
    arguments: &mut Arguments,
) -> Result<Value, Exception> {
    let change = match method {
        Method::ClusterStatus => return plain(&service.reader(caller)?.status().await?),
        Method::ClusterMembers => {
            let limit = int_or_none("members() argument limit", arguments.or_none(0))?;
            return plain(&service.reader(caller)?.members(limit)?);
        }
        Method::ClusterAddresses => return plain(&service.reader(caller)?.contacts().await),
        Method::ClusterHealth => return plain(&service.reader(caller)?.health().await?),
        Method::ClusterPing => return Ok(service.confirm().await.map(|()| Value::None)?),
        Method::ClusterChallenge => {
            let (nonce, cluster_id) = service.challenge(caller)?;
            return Ok(match arguments.flag(0, false) {
                true => Value::List(vec![nonce.into(), cluster_id.into()]),
                false => nonce.into(),
            });
        }
        Method::ClusterAuthorize => {
            let proof = text("authorize() argument proof", arguments.required(0))?;
            service.authorize(caller, &proof)?;
            return Ok(Value::None);
        }
        Method::ClusterSnapshotBegin => return plain(&service.begin_snapshot(caller).await?),
        Method::ClusterSnapshotPiece => {
            let id = text("snapshot_piece() argument id", arguments.required(0))?;
            let number = match arguments.required(1) {
                Value::Int(number @ 0..) => number.unsigned_abs(),
                other => {
                    let what = "snapshot_piece() argument number";
                    return Err(wrong_type(what, "int, 0 or more", &other));
                }
            };
            return Ok(bytes(&service.snapshot_piece(caller, id, number).await?));
        }
        Method::ClusterSnapshotEnd => {
            let id = text("snapshot_end() argument id", arguments.required(0))?;
            service.end_snapshot(caller, &id)?;
            return Ok(Value::None);
        }
        _ => change(method, arguments)?,
    };
    let Some(change) = change else {
        return Ok(Value::None);
    };
    Ok(service
        .change_cluster(caller, change)
        .await?
        .map_or(Value::None, int))
}

/// Returns the change of the cluster that a call asks for, if any.
///
/// # Errors
/// The exception for an argument that is no node id.
pub(super) fn change(
    method: Method,
    arguments: &mut Arguments,
) -> Result<Option<ClusterChange>, Exception> {
    Ok(Some(match method {
        Method::ClusterAdd => ClusterChange::Reserve {
            id: node_id_or_none("add", arguments.or_none(0))?,
        },
        Method::ClusterPromote => ClusterChange::Promote {
            id: node_id("promote", arguments.required(0))?,
        },
        Method::ClusterRemove => ClusterChange::Remove {
            id: node_id("remove", arguments.required(0))?,
        },
        Method::ClusterTransferLeader => ClusterChange::TransferLeader {
            to: node_id_or_none("transfer_leader", arguments.or_none(0))?,
        },
        _ => return Ok(None),
    }))
}

/// Converts an argument that names a node to its node id.
fn node_id(method: &str, value: Value) -> Result<u64, Exception> {
    match value {
        Value::Int(id @ 1..) => Ok(id.unsigned_abs()),
        Value::Int(id) => Err(Exception::naming_of(
            NamingErrorKind::Refused,
            format!("invalid node id {id}: expected 1 or more"),
        )),
        other => Err(wrong_type(
            &format!("{method}() argument node_id"),
            "int",
            &other,
        )),
    }
}

fn node_id_or_none(method: &str, value: Value) -> Result<Option<u64>, Exception> {
    match value {
        Value::None => Ok(None),
        value => node_id(method, value).map(Some),
    }
}

/// Encodes bytes as serpent does, because not every serializer has bytes: a dict of `data` and `encoding`.
fn bytes(bytes: &[u8]) -> Value {
    Value::Dict(vec![
        ("data".into(), BASE64_STANDARD.encode(bytes).into()),
        ("encoding".into(), "base64".into()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_named_by_a_positive_number() {
        assert_eq!(node_id("remove", Value::Int(3)), Ok(3));
        assert_eq!(node_id_or_none("add", Value::None), Ok(None));
        let refused = node_id("remove", Value::Int(0)).expect_err("no such number");
        assert!(refused.text().starts_with("refused: "));
        for value in [
            Value::Bool(true),
            "3".into(),
            Value::Float(3.0),
            Value::None,
        ] {
            let error = node_id("remove", value).expect_err("no number");
            assert_eq!(error.class.name(), "TypeError");
        }
    }

    #[test]
    fn bytes_are_base64() {
        for (raw, data) in [
            (&b""[..], ""),
            (b"a", "YQ=="),
            (b"ab", "YWI="),
            (b"\xff\xfe\xfd", "//79"),
        ] {
            let Value::Dict(items) = bytes(raw) else {
                panic!("a dict");
            };
            assert_eq!(items[0], ("data".into(), data.into()));
        }
    }
}
