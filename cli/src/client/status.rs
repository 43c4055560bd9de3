//! What a node reports about its cluster. Keys that a later release adds are kept in `more`, so that `nsctl` prints them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use hearth_admin::findings::Finding;
use hearth_settings::running::Running;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The Raft role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Orders all writes.
    Leader,
    /// A voter that follows the leader.
    Follower,
    /// Follows the leader and has no vote.
    Learner,
    /// A voter that asks for votes.
    Candidate,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Learner => "learner",
            Self::Candidate => "candidate",
        })
    }
}

/// All members, as one node sees them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The cluster's name.
    #[serde(default)]
    pub cluster: String,
    /// The cluster's identity, in hexadecimal digits.
    #[serde(default)]
    pub cluster_id: Option<String>,
    /// Id of the node that answered.
    #[serde(default)]
    pub answered_by: Option<u64>,
    /// Node id of the leader, if the node knows one.
    pub leader: Option<u64>,
    /// The node's current term.
    pub term: u64,
    /// The members, in ascending order of their node ids.
    pub members: Vec<MemberStatus>,
    /// The health checks of names.
    #[serde(default)]
    pub name_health: NameHealthSummary,
    /// Other items.
    #[serde(flatten)]
    pub more: BTreeMap<String, Json>,
}

impl ClusterStatus {
    /// Returns what the voters tell about their floating address.
    pub fn floating_addresses(&self) -> impl Iterator<Item = &FloatingAddress> {
        self.members
            .iter()
            .filter_map(|member| member.floating.as_ref())
    }
}

/// One member. Most fields are absent if it does not answer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The node id.
    pub id: u64,
    /// `HOST:PORT` for peer messages.
    pub peer_addr: Option<String>,
    /// `HOST:PORT` for clients.
    #[serde(default)]
    pub ns_addr: Option<String>,
    /// The member's role.
    #[serde(default)]
    pub role: Option<Role>,
    /// True if the member votes.
    #[serde(default)]
    pub voter: bool,
    /// Index of the last log entry that it applied.
    #[serde(default)]
    pub last_applied: Option<u64>,
    /// Index of the last entry in its log.
    #[serde(default)]
    pub last_log_index: Option<u64>,
    /// Number of entries that it may lack, as far as the leader knows.
    #[serde(default)]
    pub lag: Option<u64>,
    /// Hash of its state. It is equal on all nodes with the same `last_applied`.
    #[serde(default)]
    pub state_hash: Option<String>,
    /// Number of names that it holds.
    #[serde(default)]
    pub name_count: Option<u64>,
    /// Version of its program.
    #[serde(default)]
    pub version: Option<String>,
    /// True if it can serve reads and writes.
    #[serde(default)]
    pub ready: bool,
    /// Conditions that need an operator's attention.
    #[serde(default)]
    pub alarms: Vec<String>,
    /// True if it answered the node that was asked.
    #[serde(default)]
    pub reachable: bool,
    /// The reason why it did not answer.
    #[serde(default)]
    pub error: Option<String>,
    /// True for a learner that becomes a voter when it has caught up.
    #[serde(default)]
    pub promotes_itself: bool,
    /// Its current term.
    pub term: Option<u64>,
    /// The bytes that it has received from the leader, only while it catches up.
    pub received_bytes: Option<u64>,
    /// Index of the last log entry that it has dropped.
    pub purged_index: Option<u64>,
    /// The free bytes of its disk.
    pub disk_free: Option<u64>,
    /// The rules, keys and certificates that it has in force.
    pub enforces: Option<Enforced>,
    /// The floating address, if it is a voter that has one.
    pub floating: Option<FloatingAddress>,
    /// The digests of its settings and files, only for a caller that has proved a cluster key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<Running>,
    /// Other items.
    #[serde(flatten)]
    pub more: BTreeMap<String, Json>,
}

/// What a member has in force. The fingerprints are there only for a caller that has proved a cluster key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Enforced {
    /// The digest of its access rules.
    pub access: String,
    /// The fingerprints of its cluster keys, the one that it uses first.
    pub keys: Vec<String>,
    /// The fingerprint of its HMAC key; empty without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hmac_key: Option<String>,
    /// The time at which the first of its certificates expires, as in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expires: Option<String>,
    /// Other items.
    #[serde(flatten)]
    pub more: BTreeMap<String, Json>,
}

/// What a voter tells about its floating address.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FloatingAddress {
    /// The address.
    pub address: IpAddr,
    /// True if its machine has the address.
    pub held: bool,
    /// True if keepalived checks it, so that the address can move there.
    pub checked: bool,
    /// The digest of the `keepalived.conf` that checks it. Empty if that file tells none.
    #[serde(default)]
    pub file: String,
    /// Other items.
    #[serde(flatten)]
    pub more: BTreeMap<String, Json>,
}

/// The state of the health checks of names.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NameHealthSummary {
    /// The number of daemons that fail their checks.
    pub unhealthy_daemons: u64,
    /// A text that differs after each change of a name's health.
    pub changed: String,
    /// Other items.
    #[serde(flatten)]
    pub more: BTreeMap<String, Json>,
}

/// A member as the membership lists it. The member itself is not asked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Member {
    /// The node id.
    pub id: u64,
    /// `HOST:PORT` for peer messages.
    pub peer_addr: Option<String>,
    /// True if the member votes.
    pub voter: bool,
    /// True for a learner that becomes a voter when it has caught up.
    #[serde(default)]
    pub promotes_itself: bool,
    /// Other items.
    #[serde(flatten)]
    pub more: BTreeMap<String, Json>,
}

/// The health of a cluster, as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Health {
    /// True if nothing is wrong.
    pub healthy: bool,
    /// True if the node can serve reads and writes.
    pub ready: bool,
    /// Node id of the leader, if the node knows one.
    pub leader: Option<u64>,
    /// Conditions that need an operator's attention.
    pub alarms: Vec<String>,
    /// The reason why it is not healthy, as sentences. Empty if it is.
    pub reason: String,
    /// The number of voters.
    pub voters: usize,
    /// The number of voters that are ready.
    pub voters_ready: usize,
    /// The number of further voters that may fail.
    pub may_fail: usize,
    /// The ids of the voters without which the cluster works as well, one at a time.
    pub may_stop: Vec<u64>,
    /// The addresses, as `HOST:PORT`, to which the voters cannot connect.
    pub unreached: Vec<String>,
    /// True if a machine that is no member answers at the floating address.
    pub address_taken: bool,
    /// What is wrong or not known yet, errors first.
    pub findings: Vec<Finding>,
    /// Other items.
    #[serde(flatten)]
    pub more: BTreeMap<String, Json>,
}
