//! The records that only builds before 0.1.0 wrote, and that no release has rewritten: those of layout 1, and replies with a
//! client's data. `tests/compat` has such a data directory.

use std::collections::{BTreeMap, BTreeSet};

use hearth_storage::{Refusal, Reply};
use serde::Deserialize;

use super::{Identity, MembershipRecord};
use crate::types::Member;

/// [`MembershipRecord`] in layout 1.
#[derive(Deserialize)]
pub(super) struct MembershipRecord1 {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, (String, String)>,
}

impl From<MembershipRecord1> for MembershipRecord {
    fn from(record: MembershipRecord1) -> Self {
        let member = |(peer_addr, _): (String, String)| Member {
            peer_addr,
            ..Member::default()
        };
        let nodes = record.nodes.into_iter();
        Self {
            configs: record.configs,
            nodes: nodes.map(|(id, addrs)| (id, member(addrs))).collect(),
        }
    }
}

/// [`Identity`] in layout 1.
#[derive(Deserialize)]
pub(super) struct Identity1 {
    cluster_id: u128,
    cluster_name: String,
    node_id: u64,
}

impl From<Identity1> for Identity {
    fn from(old: Identity1) -> Self {
        Self {
            cluster_id: old.cluster_id,
            cluster_name: old.cluster_name,
            node_id: old.node_id,
            incarnation: 0,
        }
    }
}

/// Cuts stored replies to what is kept today. Returns true if any reply was cut.
pub(crate) fn take_out_client_data(replies: &mut [(u64, Reply)]) -> bool {
    let mut is_cut = false;
    for (_, reply) in replies {
        let kept = match reply {
            Reply::Refused(Refusal::NameTaken { .. }) => Reply::Refused(Refusal::name_taken()),
            Reply::Refused(Refusal::Pattern(text)) => Reply::Refused(Refusal::pattern(text)),
            _ => continue,
        };
        is_cut |= *reply != kept;
        *reply = kept;
    }
    is_cut
}
