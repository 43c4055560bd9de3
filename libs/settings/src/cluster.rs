//! The settings of a cluster: their parsers, and the rules between them.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::time::Duration;

use super::founders::Founders;
use super::machine::host_of;
use super::sources::Sources;
use super::table::*;
use super::values::{Bind, Storage};

/// The port of a peer address that has none.
pub const PEER_PORT: u16 = 9092;

/// The highest node id. This and the next three are `hearth_raft`'s, which a test of `hearth_node` checks.
pub const NODE_ID_MAX: u64 = 1 << 53;

/// Maximum number of voters.
pub const VOTER_COUNT_MAX: usize = 9;

/// Maximum length of a peer address in bytes.
pub const PEER_ADDR_LEN_MAX: usize = 300;

/// The election timeout that `auto` stands for.
pub const ELECTION_TIMEOUT_AUTO: (Duration, Duration) =
    (Duration::from_secs(1), Duration::from_secs(2));

/// Maximum length of a cluster's name in bytes.
const CLUSTER_NAME_LEN_MAX: usize = 64;

/// The shortest heartbeat interval. With a shorter one the nodes would do little else.
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The longest election timeout. With a longer one, a cluster that lost its leader would look dead to operators.
const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Number of heartbeats that fit into the shortest election timeout, so that two may be lost.
const HEARTBEATS_PER_TIMEOUT: u32 = 3;

/// The action for a data directory without a cluster.
#[derive(Debug)]
pub enum Bootstrap {
    /// To found a cluster.
    Found {
        /// Its voters.
        founders: Founders,
    },
    /// To join a cluster.
    Join {
        /// The peer addresses of some members.
        seeds: Vec<String>,
        /// True if the node does not vote.
        learner: bool,
    },
    /// None: the data directory has a cluster.
    Done,
}

/// Returns this node's peer address, if the settings tell it, and its way into the cluster. `None` if no setting requests a
/// connection to other nodes.
pub fn membership(sources: &mut Sources) -> Option<(Option<String>, Bootstrap)> {
    let founds = sources.is_given(&INITIAL_CLUSTER);
    let joins = sources.is_given(&JOIN);
    if matches!(sources.get(&STORAGE), Storage::Sql(_) | Storage::Dbm(_)) {
        refuse_peers(sources);
        super::tls::without_peers(sources);
        return None;
    }
    if founds && joins {
        sources.mistake(
            &JOIN,
            "cannot be combined with --initial-cluster: a node either bootstraps a cluster or joins one",
        );
    }
    let learner = sources.get(&LEARNER);
    if learner && !joins {
        sources.mistake(
            &LEARNER,
            "requires --join: founders vote, and a single node has no one to learn from",
        );
    }
    if !founds && !joins && !continues(sources) {
        super::tls::without_peers(sources);
        return None;
    }
    let bind = sources.bind();
    if let Bind::Unix(_) = bind {
        sources.mistake(
            &UNIXSOCKET,
            "not possible for a node of a cluster, which tells the other nodes where clients reach it; use \
             -n/--host and -p/--port",
        );
    }
    let own_addr = sources.given(&PEER_ADDR);
    let (addr, bootstrap) = if founds {
        let founders = sources.given(&INITIAL_CLUSTER)?;
        let count = founders.len();
        if count.is_multiple_of(2) {
            sources.notice(format!(
                "{count} founders tolerate no more failures than {} would; use an odd number",
                count - 1
            ));
        }
        let own_addr = super::founders::own_addr(sources, &founders);
        (own_addr, Bootstrap::Found { founders })
    } else if joins {
        let seeds = other_seeds(sources, own_addr.as_deref())?;
        (own_addr, Bootstrap::Join { seeds, learner })
    } else {
        (own_addr, Bootstrap::Done)
    };
    if let Some(addr) = &addr {
        check_ports(sources, &bind, addr);
    }
    check_storage(sources, &bootstrap);
    let others = match &bootstrap {
        Bootstrap::Found { founders } => founders.values().collect(),
        Bootstrap::Join { seeds, .. } => seeds.iter().collect(),
        Bootstrap::Done => Vec::new(),
    };
    if !is_on_one_host(addr.as_deref(), &others) {
        if !sources.is_given(&CLUSTER_KEY_FILE) {
            check_openness(sources);
        }
        let learns = matches!(bootstrap, Bootstrap::Join { learner: true, .. });
        if !learns && matches!(&bind, Bind::Tcp { host, .. } if hearth_net::is_loopback_host(host))
        {
            sources.notice(
                "clients on other machines cannot reach this node, which serves localhost only; set -n/--host",
            );
        }
    }
    Some((addr, bootstrap))
}

/// Refuses settings for peers beside a storage that only a single node can use.
fn refuse_peers(sources: &mut Sources) {
    let settings: [&dyn AnySetting; 5] = [
        &INITIAL_CLUSTER,
        &JOIN,
        &LEARNER,
        &PEER_ADDR,
        &CLUSTER_KEY_FILE,
    ];
    if settings
        .into_iter()
        .any(|setting| sources.is_given(setting))
    {
        let storage = sources.text(&STORAGE).map(|given| given.text.clone());
        let storage = storage.unwrap_or_default();
        let import = if storage.starts_with("dbm") {
            format!(
                "hearthd -n localhost -p 9099 -s {storage}, and beside it nsctl import pyro4://localhost:9099"
            )
        } else {
            format!("nsctl import {storage}")
        };
        sources.mistake(
            &STORAGE,
            format!(
                "{storage} is only for a single node; a node of a cluster needs rocksdb:DIR. To take the names along, \
                 start the cluster and run {import}"
            ),
        );
    }
}

/// Returns true if the data directory has a cluster, in which this node takes part again. A setting for peers has
/// no effect otherwise.
fn continues(sources: &mut Sources) -> bool {
    let settings: [&dyn AnySetting; 2] = [&PEER_ADDR, &CLUSTER_KEY_FILE];
    let mut given = settings
        .into_iter()
        .filter(|setting| sources.is_given(*setting));
    if sources.has_data() {
        return given.next().is_some();
    }
    for setting in given.collect::<Vec<_>>() {
        sources.mistake(
            setting,
            "has no effect without --initial-cluster, --join, or -s rocksdb:DIR with the data of a cluster; if that data \
             is lost, remove this node from its cluster, and add --join",
        );
    }
    false
}

/// Returns true if a node has run in this data directory before, or may have: systemd hides the directory of a service from
/// `--check-config` in a shell.
pub fn has_data(dir: &Path) -> bool {
    let exists = dir.join("FORMAT").try_exists();
    exists.unwrap_or_else(|error| error.kind() == ErrorKind::PermissionDenied)
}

/// Returns the members to join without this node's own address, which may be in a list that all nodes are given.
fn other_seeds(sources: &mut Sources, own_addr: Option<&str>) -> Option<Vec<String>> {
    let mut seeds = sources.given(&JOIN)?;
    seeds.retain(|seed| Some(seed.as_str()) != own_addr);
    if seeds.is_empty() {
        sources.mistake(
            &JOIN,
            "has only the address of this node itself (--peer-addr); add other members",
        );
    }
    Some(seeds)
}

/// Checks that peers and clients have ports of their own.
fn check_ports(sources: &mut Sources, bind: &Bind, peer_addr: &str) {
    let (Bind::Tcp { host, port }, Ok((peer_host, peer_port))) =
        (bind, hearth_net::split(peer_addr))
    else {
        return;
    };
    let is_same_host = host == peer_host || hearth_net::is_wildcard(host);
    if is_same_host && peer_port == *port {
        let reason =
            format!("port {port} cannot serve both peers (--peer-addr) and clients (-p/--port)");
        if sources.is_given(&PEER_ADDR) {
            sources.mistake(&PEER_ADDR, reason);
        } else {
            sources.mistake(&PORT, reason);
        }
    }
}

/// Checks that a voter among others has a disk. A voter in memory forgets its promises to the others when its
/// process ends, and can never rejoin under its id: each restart would leave a dead voter behind.
fn check_storage(sources: &mut Sources, bootstrap: &Bootstrap) {
    let way_out = match bootstrap {
        Bootstrap::Join { learner: false, .. } => {
            "use rocksdb:DIR, or --learner to join without a vote"
        }
        Bootstrap::Found { founders } if founders.len() > 1 => "use rocksdb:DIR",
        _ => return,
    };
    if sources.is_valid(&STORAGE) && sources.get(&STORAGE) == Storage::Memory {
        sources.mistake(
            &STORAGE,
            format!(
                "a voter with its state in memory could not rejoin the cluster after a restart; {way_out}"
            ),
        );
    }
}

/// Checks that a cluster without a key was requested. Anyone who reaches its peer ports can vote and write.
fn check_openness(sources: &mut Sources) {
    if sources.get(&INSECURE_PEERS) {
        return sources.notice(
            "no --cluster-key-file: anyone who reaches the peer port can take part in this cluster \
             (--insecure-peers)",
        );
    }
    let reason = &format!(
        "other machines can reach this cluster, and without a key anyone can take part in it; create one \
         ({}) and give it to every node with --cluster-key-file FILE, or accept the risk with --insecure-peers",
        hearth_platform::MAKE_KEY
    );
    if sources.is_given(&INITIAL_CLUSTER) {
        sources.mistake(&INITIAL_CLUSTER, reason);
    } else if sources.is_given(&JOIN) {
        sources.mistake(&JOIN, reason);
    } else {
        sources.mistake(&PEER_ADDR, reason);
    }
}

impl Sources {
    /// Returns true if the storage is a data directory that is not new, or may not be.
    pub(super) fn has_data(&self) -> bool {
        matches!(self.get(&STORAGE), Storage::Rocks(dir) if self.is_for_another_host || has_data(&dir))
    }

    /// Returns the election timeout, and checks that enough heartbeats fit into it.
    pub fn election_timeout(&mut self) -> (Duration, Duration) {
        let given = self.get(&ELECTION_TIMEOUT);
        let election_timeout = given.unwrap_or(ELECTION_TIMEOUT_AUTO);
        let interval = self.get(&HEARTBEAT_INTERVAL);
        let needed = interval * HEARTBEATS_PER_TIMEOUT;
        let are_valid = self.is_valid(&ELECTION_TIMEOUT) && self.is_valid(&HEARTBEAT_INTERVAL);
        if !are_valid || needed <= election_timeout.0 {
            return election_timeout;
        }
        let mistake = format!(
            "{HEARTBEATS_PER_TIMEOUT} heartbeats of {} ms do not fit into an election timeout of {} ms",
            interval.as_millis(),
            election_timeout.0.as_millis()
        );
        if self.is_given(&HEARTBEAT_INTERVAL) {
            let most = (election_timeout.0 / HEARTBEATS_PER_TIMEOUT).as_millis();
            let way_out = format!("use at most {most} ms, or raise --election-timeout");
            self.mistake(&HEARTBEAT_INTERVAL, format!("{mistake}; {way_out}"));
        } else {
            let least = needed.as_millis();
            let way_out = format!("begin at {least} ms, or lower --heartbeat-interval");
            self.mistake(&ELECTION_TIMEOUT, format!("{mistake}; {way_out}"));
        }
        election_timeout
    }
}

/// Parses the name of a cluster.
pub fn cluster_name(text: &str) -> Result<String, String> {
    let is_odd = |char: char| char.is_whitespace() || char.is_control();
    if text.is_empty() || text.len() > CLUSTER_NAME_LEN_MAX || text.contains(is_odd) {
        return Err(format!(
            "invalid cluster name {text:?}: expected 1 to {CLUSTER_NAME_LEN_MAX} bytes without white space"
        ));
    }
    Ok(text.to_owned())
}

/// Parses `HOST:PORT,HOST:PORT`. Omits duplicates.
pub(super) fn peer_addrs(text: &str) -> Result<Vec<String>, String> {
    let mut addrs = Vec::new();
    for part in text.split(',') {
        let addr = peer_addr(part)?;
        if !addrs.contains(&addr) {
            addrs.push(addr);
        }
    }
    Ok(addrs)
}

/// Parses `HOST:PORT` or `HOST`, an IPv6 address in brackets. Adds the port if it is missing.
pub(super) fn peer_addr(text: &str) -> Result<String, String> {
    let text = text.trim();
    let (host, port) = split_peer_addr(text).map_err(|reason| {
        format!("invalid peer address '{text}': {reason}; expected HOST:PORT or [IPV6]:PORT")
    })?;
    let addr = format!("{host}:{port}");
    if addr.len() > PEER_ADDR_LEN_MAX {
        return Err(format!(
            "the peer address has {} bytes; it may have {PEER_ADDR_LEN_MAX}",
            addr.len()
        ));
    }
    Ok(addr)
}

/// Splits a peer address into its host, with the brackets of an IPv6 address, and its port.
fn split_peer_addr(text: &str) -> Result<(&str, u16), &'static str> {
    if text.contains('@') || text.starts_with("PYRO") {
        return Err("it is a Pyro URI");
    }
    if !text.starts_with('[') && text.matches(':').count() > 1 {
        return Err("it has too many colons");
    }
    let host_len = match text.find(']') {
        Some(end) if text.starts_with('[') => end + 1,
        _ => text.find(':').unwrap_or(text.len()),
    };
    let (host, rest) = text.split_at(host_len);
    let bare = match host.strip_prefix('[') {
        Some(bare) => {
            let bare = bare.trim_end_matches(']');
            bare.parse::<Ipv6Addr>()
                .map_err(|_| "there is no IPv6 address in the brackets")?;
            bare
        }
        None => host,
    };
    if bare.is_empty() {
        return Err("the host is missing");
    }
    let is_odd = |char: char| char.is_whitespace() || char.is_control() || "[]=/\"'".contains(char);
    if bare.contains(is_odd) {
        return Err("the host is not a name or an address");
    }
    if bare.parse().is_ok_and(|host: IpAddr| host.is_unspecified()) {
        return Err("other nodes cannot connect to all interfaces");
    }
    let port = match rest.strip_prefix(':') {
        None if rest.is_empty() => PEER_PORT,
        None => return Err("only a port can follow the brackets"),
        Some(port) => port
            .parse()
            .ok()
            .filter(|port| *port != 0)
            .ok_or("the port must be 1 to 65535")?,
    };
    Ok((host, port))
}

/// Parses a number of milliseconds, or a duration with a unit.
fn millis(text: &str) -> Result<Duration, String> {
    let duration = match text.trim().ends_with(|it: char| it.is_ascii_alphabetic()) {
        true => hearth_text::parse_duration(text),
        false => text.trim().parse().ok().map(Duration::from_millis),
    };
    duration.ok_or_else(|| {
        format!("invalid duration '{text}': expected milliseconds, as in 100, or a unit, as in 2s")
    })
}

/// Parses `MIN-MAX`, in milliseconds, or `auto`, which is `None`.
pub(super) fn election_timeout(text: &str) -> Result<Option<(Duration, Duration)>, String> {
    if text == "auto" {
        return Ok(None);
    }
    let Some((min, max)) = text.split_once('-') else {
        return Err(format!(
            "invalid range '{text}': expected auto, or MIN-MAX in milliseconds, as in 1000-2000"
        ));
    };
    let (min, max) = (millis(min)?, millis(max)?);
    if min >= max {
        return Err(format!(
            "invalid range '{text}': the minimum must be less than the maximum, so that nodes do not campaign at \
             the same time"
        ));
    }
    if max > ELECTION_TIMEOUT_MAX {
        return Err(format!(
            "invalid range '{text}': expected at most {} ms",
            ELECTION_TIMEOUT_MAX.as_millis()
        ));
    }
    Ok(Some((min, max)))
}

/// Parses a number of milliseconds. The election timeout bounds it from above.
pub(super) fn heartbeat_interval(text: &str) -> Result<Duration, String> {
    let interval = millis(text)?;
    if interval < HEARTBEAT_INTERVAL_MIN {
        return Err(format!(
            "invalid interval '{text}': expected at least {} ms",
            HEARTBEAT_INTERVAL_MIN.as_millis()
        ));
    }
    Ok(interval.min(ELECTION_TIMEOUT_MAX))
}

/// Returns true if all nodes of the cluster are on this host, as far as the own peer address tells, or else those of `others`.
pub fn is_on_one_host(addr: Option<&str>, others: &[&String]) -> bool {
    match addr {
        Some(addr) => is_local_addr(addr),
        None => !others.is_empty() && others.iter().all(|addr| is_local_addr(addr)),
    }
}

/// Returns true if only this host can reach a peer address.
fn is_local_addr(addr: &str) -> bool {
    hearth_net::is_loopback_host(host_of(addr))
}
