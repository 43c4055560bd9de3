//! The settings of Raft and its storage, with their defaults and the reasons for them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use parking_lot::RwLock;

use hearth_storage::{RocksOptions, Store};

use crate::error::StartError;

const ELECTION_TIMEOUT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(2));

/// Settings for tests and large installations.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Tuning {
    /// Log entries after which the log may be shortened again. A snapshot costs next to nothing here, so this
    /// only bounds the length of the log.
    pub snapshot_entry_count: u64,
    /// Log entries that are kept although a snapshot covers them, for members that lag behind.
    pub log_keep_entry_count: u64,
    /// Number of log entries that are purged at once. Each purge leaves a tombstone that later scans must pass.
    pub purge_entry_count: u64,
    /// Length of the log in bytes beyond which it is shortened to half of it, whatever the number of entries. A
    /// longer log does not help: a member that lags behind this far catches up faster from a snapshot. Up to
    /// four times as much is kept while a snapshot is being sent.
    pub log_len_max: u64,
    /// Maximum number of log entries with commands of this node's clients that are under way at once. Beyond the
    /// first four they keep a distance, so only slow links and disks use many. A write that finds them all under way waits
    /// for a further round trip.
    pub entries_in_flight_max: usize,
    /// The time of silence after which a follower campaigns: minimum and maximum. With the default, a leader that
    /// gives no sign of life at all is replaced sooner, after a time that follows the measured delays.
    pub election_timeout: (Duration, Duration),
    /// True to wait for the whole `election_timeout` even if it has its default value.
    pub has_fixed_timeout: bool,
    /// Interval of the leader's heartbeats.
    pub heartbeat_interval: Duration,
    /// Allows nodes that keep their state in memory to vote in a cluster of several. For tests only: when such
    /// a node ends, it leaves a voter behind that never returns.
    pub memory_may_vote: bool,
    /// The longest time that a start waits for a majority before the node serves the state that it has. `None`
    /// waits forever.
    pub majority_wait: Option<Duration>,
    /// The time after which the leader removes a learner in memory that does not answer. If it still runs, it joins
    /// again, which costs a copy of the registry.
    pub learner_absence_max: Duration,
    /// Limits on the use of the disk.
    pub disk: DiskLimits,
    /// True to keep the latest changes of names, for [`Replica::events`](crate::Replica::events).
    pub keeps_events: bool,
    /// Options of the database.
    pub rocks: RocksOptions,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            snapshot_entry_count: 20_000,
            log_keep_entry_count: 20_000,
            purge_entry_count: 4096,
            log_len_max: 64 << 20,
            entries_in_flight_max: 64,
            election_timeout: ELECTION_TIMEOUT,
            has_fixed_timeout: false,
            heartbeat_interval: Duration::from_millis(100),
            memory_may_vote: false,
            majority_wait: None,
            learner_absence_max: Duration::from_secs(5 * 60),
            disk: DiskLimits::default(),
            keeps_events: false,
            rocks: RocksOptions::default(),
        }
    }
}

impl Tuning {
    /// Returns true if nobody has chosen an election timeout, so that the node may derive a shorter one.
    pub(crate) fn measures_timeout(&self) -> bool {
        !self.has_fixed_timeout && self.election_timeout == ELECTION_TIMEOUT
    }

    /// Returns the settings as an openraft configuration.
    pub(crate) fn to_openraft(&self, cluster_name: &str) -> Result<Arc<Config>, StartError> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let heartbeat_interval = millis(self.heartbeat_interval);
        let (election_timeout_min, election_timeout_max) = after_lease(
            millis(self.election_timeout.0),
            millis(self.election_timeout.1),
            heartbeat_interval,
        );
        let config = Config {
            cluster_name: cluster_name.to_owned(),
            election_timeout_min,
            election_timeout_max,
            heartbeat_interval,
            heartbeat_min_interval: Some(heartbeat_interval),
            // A snapshot of a large state may take minutes to send.
            install_snapshot_timeout: 600_000,
            max_payload_entries: 1024,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_entry_count),
            // `replication::retention` decides what is purged, and when.
            max_in_snapshot_log_to_keep: u64::MAX,
            // A node that was partitioned must not disturb a working leader.
            enable_pre_vote: Some(true),
            // A leader that has lost its majority must fall silent from time to time. Otherwise a node between
            // two halves of the cluster would keep the other half from electing a leader.
            quorum_loss_probe_interval: Some(election_timeout_max.saturating_mul(2)),
            // Otherwise a restarted leader campaigns at once and without a pre-vote, which deposes its successor.
            enable_leader_restore: Some(false),
            // Otherwise the leader sends a member that has lost entries the later ones, without end. See
            // `replication::reversions`.
            allow_log_reversion: Some(true),
            ..Config::default()
        };
        let config = config
            .validate()
            .map_err(|error| StartError::Raft(format!("settings: {error}")))?;
        Ok(Arc::new(config))
    }
}

/// Returns openraft's minimum and maximum election timeout for a follower that is to campaign after `min` to
/// `max` milliseconds of silence. openraft's follower waits for the leader's lease, which is as long as the
/// maximum timeout, and then for a time between the two timeouts. The minimum must be longer than two
/// heartbeats; a fifth of a heartbeat is added as a margin.
fn after_lease(min: u64, max: u64, heartbeat_interval: u64) -> (u64, u64) {
    let least = 2 * heartbeat_interval + heartbeat_interval * 13 / 64 + 2;
    let lease = (max / 2).max(least + heartbeat_interval / 2 + 1);
    (min.saturating_sub(lease).clamp(least, lease - 1), lease)
}

/// The configuration of a replica.
#[derive(Debug, Clone)]
pub struct ReplicaConfig {
    /// This node's id, 1 and up. `None` takes the id from the data directory. In a new directory that is 1 for
    /// a single-node cluster, and the id that the cluster assigns for a node that joins one.
    pub node_id: Option<u64>,
    /// The name of the cluster, part of its identity.
    pub cluster_name: String,
    /// The location of log and state.
    pub storage: StorageLocation,
    /// The node's part in a cluster of several. `None` for a single-node cluster, which has no peer port.
    pub cluster: Option<ClusterConfig>,
}

/// The location of a replica's log and state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StorageLocation {
    /// RocksDB over its in-memory environment. The data is gone when the process ends.
    Memory,
    /// RocksDB in this data directory, which is created if it does not exist, but its parent is not.
    Rocks(PathBuf),
    /// A file of `pyro4-ns -s sql:FILE` or `pyro5-ns -s sql:FILE`, which is created if it does not exist. For a
    /// single-node cluster only.
    Sql(PathBuf),
    /// A file of `pyro4-ns -s dbm:FILE`, which is created if it does not exist. It has no tags. For a single-node
    /// cluster only.
    Dbm(PathBuf),
    /// A store of the caller's own. For a single-node cluster only.
    Custom(CustomStore),
}

impl StorageLocation {
    /// Returns the data directory. `None` if the log is in memory.
    pub(crate) fn data_dir(&self) -> Option<&Path> {
        match self {
            Self::Rocks(data_dir) => Some(data_dir),
            _ => None,
        }
    }

    /// Returns the time since the data directory was created, or copied or migrated. Zero if that is not known.
    pub fn data_dir_age(&self) -> Duration {
        let age = |dir: &Path| {
            let written = dir.join("FORMAT").metadata().ok()?.modified().ok()?;
            written.elapsed().ok()
        };
        self.data_dir().and_then(age).unwrap_or_default()
    }

    /// Returns the path at which a start would create a new store. `None` if there is one, or if it needs no path.
    pub(crate) fn new_path(&self) -> Option<&Path> {
        let (path, is_there) = match self {
            Self::Rocks(dir) => (dir, dir.join("FORMAT").exists()),
            Self::Sql(file) => (file, file.exists()),
            Self::Dbm(file) => {
                let is_dumb = file.with_added_extension("dat").exists();
                (file, is_dumb || file.exists())
            }
            Self::Memory | Self::Custom(_) => return None,
        };
        (!is_there).then_some(path)
    }

    /// Returns true if only a single-node cluster can use this storage.
    pub fn is_for_one_node(&self) -> bool {
        !matches!(self, Self::Memory | Self::Rocks(_))
    }

    /// Returns false if this storage does not keep the tags of its entries.
    pub fn has_tags(&self) -> bool {
        !matches!(self, Self::Dbm(_))
    }

    /// Returns false if this storage forgets at a restart who registered its entries.
    pub fn has_owners(&self) -> bool {
        !matches!(self, Self::Sql(_) | Self::Dbm(_))
    }
}

/// A store of the caller's own, which [`hearth_storage::conformance`] should have judged. Clones share it. The
/// replica closes it at the end.
///
/// A registration is acknowledged after [`Store::commit`] has returned, so it is as durable as the store makes it.
/// The log is in memory and begins anew at each start, behind the state that the store has then.
#[derive(Clone)]
pub struct CustomStore(pub(crate) Arc<dyn Store>);

impl CustomStore {
    /// Wraps an open store.
    pub fn new(store: impl Store + 'static) -> Self {
        Self(Arc::new(store))
    }
}

impl fmt::Debug for CustomStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CustomStore").finish_non_exhaustive()
    }
}

impl PartialEq for CustomStore {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for CustomStore {}

/// The configuration of a node that takes part in a cluster of several nodes.
#[derive(Debug, Clone)]
pub struct ClusterConfig {
    /// `HOST:PORT` at which the other nodes reach this one. May be empty with [`Bootstrap::Done`] only; then it is
    /// the address that the cluster knows.
    pub peer_addr: String,
    /// `HOST:PORT` at which clients reach this one. Reported to every client that asks for the members.
    pub ns_addr: String,
    /// The action for a data directory without a cluster: bootstrap or join. With a cluster, the nodes that it names
    /// must belong to the same one.
    pub bootstrap: Bootstrap,
    /// The secrets that peers prove to each other. If there are none, anyone who reaches the peer port can take
    /// part.
    pub keys: ClusterKeys,
}

/// The method by which a node without data becomes part of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Bootstrap {
    /// Bootstraps a cluster together with the other founders, which are given the same list.
    Found {
        /// Peer address (`HOST:PORT`) of each founder by its node id, including this one.
        founders: BTreeMap<u64, String>,
    },
    /// Joins a running cluster through any of its members.
    Join {
        /// Peer addresses (`HOST:PORT`) to try, in this order, repeatedly.
        seeds: Vec<String>,
        /// True to remain a learner. Otherwise the node is promoted to voter when it has caught up.
        learner: bool,
    },
    /// Does neither: the data directory must belong to a cluster.
    Done,
}

/// The bytes of a cluster key.
pub(crate) type Key = Arc<[u8]>;

/// The keys that nodes prove to each other. A node proves the first key and accepts each of them. Clones share
/// the keys: [`Self::set`] takes effect on all clones.
#[derive(Clone)]
pub struct ClusterKeys {
    /// The keys, and how many of them are listed. The rest are other spellings of those.
    keys: Arc<RwLock<(Arc<[Key]>, usize)>>,
}

impl ClusterKeys {
    /// Creates a list of keys. If it is empty, anyone who reaches the peer port can take part.
    ///
    /// ```
    /// let keys = hearth_raft::ClusterKeys::new([b"the secret".to_vec()]);
    /// // A key is changed in steps: accepted everywhere, then proved, then the old one is dropped.
    /// keys.set([b"the secret".to_vec(), b"the next secret".to_vec()]);
    /// assert_eq!(keys.all().len(), 2);
    /// ```
    pub fn new(keys: impl IntoIterator<Item = Vec<u8>>) -> Self {
        let new = Self {
            keys: Arc::default(),
        };
        new.set(keys);
        new
    }

    /// Replaces the keys. Connections under a key that is not among the new ones are closed.
    pub fn set(&self, keys: impl IntoIterator<Item = Vec<u8>>) {
        self.set_with_spellings(keys.into_iter().collect(), Vec::new());
    }

    /// As [`Self::set`], and also accepts `spellings` of these keys, such as one with a byte order mark.
    pub fn set_with_spellings(&self, keys: Vec<Vec<u8>>, spellings: Vec<Vec<u8>>) {
        let listed_count = keys.len();
        *self.keys.write() = (shared(keys.into_iter().chain(spellings)), listed_count);
    }

    /// Returns the keys without their other spellings.
    pub fn listed(&self) -> Vec<Arc<[u8]>> {
        let (all, listed_count) = &*self.keys.read();
        all.iter().take(*listed_count).cloned().collect()
    }

    /// Returns all keys. The first one is the key that is proved.
    pub fn all(&self) -> Arc<[Arc<[u8]>]> {
        Arc::clone(&self.keys.read().0)
    }

    /// Returns true if there are no keys.
    pub fn is_empty(&self) -> bool {
        self.all().is_empty()
    }
}

fn shared(keys: impl IntoIterator<Item = Vec<u8>>) -> Arc<[Key]> {
    keys.into_iter().map(Key::from).collect()
}

impl Default for ClusterKeys {
    /// Returns an empty list.
    fn default() -> Self {
        Self::new([])
    }
}

impl PartialEq for ClusterKeys {
    fn eq(&self, other: &Self) -> bool {
        self.all() == other.all()
    }
}

impl Eq for ClusterKeys {}

impl fmt::Debug for ClusterKeys {
    /// Omits the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterKeys")
            .field("count", &self.all().len())
            .finish()
    }
}

/// The limits on the use of the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskLimits {
    /// Free bytes below which the disk is low, unless `low_percent` gives a lower limit.
    pub low_len_max: u64,
    /// Free share of the file system, in percent, below which the disk is low, unless `low_len_max` gives a
    /// lower limit.
    pub low_percent: u64,
    /// Maximum number of bytes of the reserve, which is set aside for the case that another program fills the
    /// disk. The reserve is at most a quarter of the limit for low. The disk is full with fewer free bytes than
    /// half the reserve.
    pub reserve_len_max: u64,
    /// Interval between two looks at the free space.
    pub look_interval: Duration,
}

impl Default for DiskLimits {
    fn default() -> Self {
        Self {
            low_len_max: 512 << 20,
            low_percent: 10,
            reserve_len_max: 16 << 20,
            look_interval: Duration::from_millis(250),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_campaigns_when_it_was_told_to() {
        for (min, max, heartbeat) in [
            (1000, 2000, 100),
            (1800, 2000, 100),
            (300, 600, 100),
            (60, 120, 10),
            (10_000, 60_000, 3_000),
        ] {
            let tuning = Tuning {
                election_timeout: (Duration::from_millis(min), Duration::from_millis(max)),
                heartbeat_interval: Duration::from_millis(heartbeat),
                ..Tuning::default()
            };
            let config = tuning.to_openraft("test").expect("settings that fit");
            let lease = config.election_timeout_max;
            let (first, last) = (lease + config.election_timeout_min, 2 * lease);
            assert!((min..=max).contains(&first), "{first} {min}-{max}");
            assert!(last <= max, "{last} {min}-{max}");
        }
    }

    #[test]
    fn timeouts_of_few_heartbeats_are_stretched_and_not_refused() {
        let tuning = Tuning {
            election_timeout: (Duration::from_millis(300), Duration::from_millis(301)),
            ..Tuning::default()
        };
        assert!(tuning.to_openraft("test").is_ok());
    }
}
