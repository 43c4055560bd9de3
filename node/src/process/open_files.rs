//! The budget of open files. Each kind of connection has a part of the limit, and the parts together leave the store its
//! files: a store that cannot open one ends the node.
//!
//! Other nodes, HTTP clients, checks of daemons and refusals get what they want if the limit is ample, and otherwise a fixed
//! fraction of it. Pyro clients get the rest.

use crate::config::NodeConfig;

/// Bounds of the files that are not connections: RocksDB's tables and logs, snapshots, listeners, lookups of host names.
/// Between the bounds they get a quarter of the limit.
const OTHER_COUNT_MIN: usize = 48;
const OTHER_COUNT_MAX: usize = 512;

/// The part of one kind of connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Part {
    count_max: usize,
    /// It has at most one in this many files.
    one_in: usize,
}

/// Connections of HTTP clients.
pub(crate) const HTTP: Part = Part {
    count_max: 512,
    one_in: 8,
};
/// Connections by which autoclean and health checks reach daemons.
const CHECKS: Part = Part {
    count_max: 256,
    one_in: 16,
};
/// Connections of checks that stay open until a busy daemon takes them.
pub(crate) const UNANSWERED: Part = Part {
    count_max: 1024,
    one_in: 32,
};
/// Pyro clients beyond their limit that are being told so. Further clients are closed without a reply.
pub(crate) const REFUSALS: Part = Part {
    count_max: 64,
    one_in: 16,
};

impl Part {
    /// Returns the number of connections under the limit of this process, at least 2.
    pub(crate) fn count(self) -> usize {
        self.within(limit())
    }

    fn within(self, limit: usize) -> usize {
        (limit / self.one_in).clamp(2, self.count_max)
    }
}

/// Returns the number of sockets that checks may open, at most `wanted`.
pub(crate) fn spare_sockets(wanted: usize) -> usize {
    CHECKS.count().min(wanted)
}

fn limit() -> usize {
    let limit = hearth_platform::open_file_limit();
    let limit = limit.and_then(|limit| usize::try_from(limit).ok());
    limit.unwrap_or(usize::MAX)
}

/// Raises the limit of open files as far as the system allows, and returns the number of Pyro clients that it allows, at least 1
/// and at most those of `config`. A client beyond that number gets an error instead of waiting in the backlog.
pub(crate) fn make_room_for(config: &NodeConfig) -> usize {
    if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    let (limit, wanted) = (limit(), config.clients.connection_count_max);
    let peer_count = match config.cluster.peers {
        Some(_) => hearth_raft::peer_connection_count_max(),
        None => 0,
    };
    let has_http = config.http.bind.is_some();
    // A member without checks of its own confirms those of the leader.
    let has_checks = config.autoclean.is_some() || config.health.check.is_some() || peer_count > 0;
    let parts = [
        has_http.then_some(HTTP),
        has_checks.then_some(CHECKS),
        has_checks.then_some(UNANSWERED),
    ];
    let room = room_within(limit, parts.into_iter().flatten(), peer_count);
    if room < wanted {
        tracing::warn!(
            "the limit of open files ({limit}) leaves room for {room} connections, not {wanted}; raise it \
             (ulimit -Hn, LimitNOFILE=) or lower --max-connections"
        );
    }
    if has_http && HTTP.count() < HTTP.count_max {
        tracing::warn!(
            "the limit of open files ({limit}) leaves room for {} HTTP connections, not {}; raise it (ulimit -Hn, \
             LimitNOFILE=)",
            HTTP.count(),
            HTTP.count_max
        );
    }
    room.min(wanted)
}

/// Returns the number of Pyro clients beside `parts` and `peer_count` connections from other nodes.
fn room_within(limit: usize, parts: impl Iterator<Item = Part>, peer_count: usize) -> usize {
    let others = (limit / 4).clamp(OTHER_COUNT_MIN, OTHER_COUNT_MAX);
    let parts: usize = parts.chain([REFUSALS]).map(|part| part.within(limit)).sum();
    // This node also connects to each node that connects to it.
    limit.saturating_sub(others + parts + 2 * peer_count).max(1)
}

#[cfg(test)]
mod tests {
    use rustix::process::{Resource, getrlimit};

    use super::*;

    #[test]
    fn pyro_clients_get_what_the_others_leave() {
        let all = || [HTTP, CHECKS].into_iter();
        assert_eq!(room_within(20_000, all(), 1024), 20_000 - 3392);
        assert_eq!(room_within(1024, all(), 128), 256);
        assert_eq!(room_within(1024, all().take(0), 0), 704);
        assert_eq!(room_within(0, all(), 8), 1);
    }

    #[test]
    fn the_limit_is_raised_to_the_hard_one() {
        make_room_for(&NodeConfig::default());
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
        assert_eq!(spare_sockets(1), 1);
        assert!(spare_sockets(usize::MAX) <= 256);
    }
}
