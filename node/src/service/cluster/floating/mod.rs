//! The floating address: what this node tells keepalived and the other members about it.
//!
//! keepalived moves the address, and this module only watches.

mod tracker;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hearth_raft::{Condition, MemberInfo};
use ipnet::IpNet;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

pub(crate) use self::tracker::Tracker;
use super::messages::Request;
use super::probes::AddressProbeResults;
use crate::service::{Peer, Service};
use crate::settings::floating::{Interfaces, Misplaced};

/// The time for which the address may have no holder, or several, before that is an alarm. keepalived counts as absent
/// after the same time.
pub(in crate::service) const GRACE: Duration = Duration::from_secs(10);

/// Maximum length of the digest of a `keepalived.conf`.
const DIGEST_LEN_MAX: usize = 64;

/// Interval at which a stopping node checks whether the address has left.
const LEAVE_INTERVAL: Duration = Duration::from_millis(20);

/// A voter's report on its floating address. Nodes exchange this as JSON, so its keys must stay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::service) struct Report {
    pub(in crate::service) address: SocketAddr,
    /// True if the voter's machine has the address now.
    pub(in crate::service) is_held: bool,
    /// True if a health check of keepalived has asked the node about this address within [`GRACE`].
    pub(in crate::service) is_checked: bool,
    /// True if the node is stopping.
    is_leaving: bool,
    /// True if the node has seen no holder for [`GRACE`].
    pub(in crate::service) is_abandoned: bool,
    /// True if the node has seen several holders for [`GRACE`].
    pub(in crate::service) is_disputed: bool,
    /// True if keepalived has not asked yet, and the node has started too recently to tell that it will not.
    pub(in crate::service) is_starting: bool,
    /// The digest of the `keepalived.conf` in use, if the recent checks of keepalived have sent one.
    pub(in crate::service) file: Option<String>,
    /// The results of the node's probes of the address.
    #[serde(rename = "tried")]
    pub(in crate::service) probes: AddressProbeResults,
}

/// The holder of the address, as far as it decides this node's probes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Holder {
    Nobody,
    Another(u64),
    /// This node holds it, several nodes do, or the holder is not known yet.
    #[default]
    NothingToProbe,
}

/// The voters that have a floating address, each with its report.
pub(in crate::service) type Reports = Vec<(MemberInfo, Report)>;

/// The floating address in this node's settings.
#[derive(Debug)]
pub(in crate::service) struct Floating {
    address: SocketAddr,
    interface: Option<String>,
    started: Instant,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// This machine's own address in the subnet.
    subnet: Option<IpNet>,
    /// Its subnets on other interfaces than that one's.
    other_subnets: Vec<IpNet>,
    is_held: bool,
    /// The time of keepalived's last health check.
    checked_at: Option<Instant>,
    /// The last digest of `keepalived.conf` that such a check has sent.
    file: Option<FileDigest>,
    is_abandoned: bool,
    is_disputed: bool,
    holder: Holder,
}

#[derive(Debug)]
struct FileDigest {
    digest: String,
    received_at: Instant,
}

impl Floating {
    /// Reads this machine's interfaces into the state. Returns the reason if the machine cannot take the address.
    fn read_interfaces(&self) -> Option<Misplaced> {
        let interfaces = Interfaces::read()?;
        let ip = self.address.ip();
        let mut state = self.state.lock();
        state.is_held = interfaces.has(ip);
        state.other_subnets = interfaces.subnets_apart_from(ip);
        state.subnet = interfaces.subnet_of(ip, None).ok();
        interfaces.subnet_of(ip, self.interface.as_deref()).err()
    }

    /// Returns the report as of the last [`Self::read_interfaces`].
    fn report(&self, probes: AddressProbeResults, is_leaving: bool) -> Report {
        let state = self.state.lock();
        let file = state
            .file
            .as_ref()
            .filter(|file| file.received_at.elapsed() < GRACE);
        Report {
            address: self.address,
            is_held: state.is_held,
            is_checked: state.checked_at.is_some_and(|at| at.elapsed() < GRACE),
            is_leaving,
            is_abandoned: state.is_abandoned,
            is_disputed: state.is_disputed,
            is_starting: state.checked_at.is_none() && self.started.elapsed() < GRACE,
            file: file.map(|file| file.digest.clone()),
            probes,
        }
    }
}

impl Service {
    /// Sets the floating address. Must be called before the first client connects.
    pub(crate) fn set_floating(&self, address: SocketAddr, interface: Option<String>) {
        let new = || Floating {
            address,
            interface,
            started: Instant::now(),
            state: Mutex::default(),
        };
        self.floating.get_or_init(new).read_interfaces();
    }

    /// Returns the floating address in this node's settings.
    pub(crate) fn floating_address(&self) -> Option<SocketAddr> {
        self.floating.get().map(|it| it.address)
    }

    /// Returns the peer of a connection, with a source address that stays with the client's machine.
    ///
    /// A client on the holder that connects to the floating address also has it as its source. That address moves, so it must
    /// not decide the client's rights, own its names, or end up in a repaired URI. This machine's own address replaces it.
    /// Such a connection is always local: another machine that has the floating address would connect to itself.
    pub(crate) fn without_floating(&self, from: SocketAddr, to: IpAddr) -> Peer {
        let floating_ip = self.floating_address().map(|address| address.ip());
        let is_floating = |ip: IpAddr| Some(ip.to_canonical()) == floating_ip;
        if is_floating(from.ip())
            && is_floating(to)
            && let Some(own_ip) = self.own_address_in_floating_subnet()
        {
            return Peer::Tcp(SocketAddr::new(own_ip, from.port()));
        }
        Peer::Tcp(from)
    }

    /// Answers keepalived: true if this node takes clients at `address`, and is not about to stop. `file` is the digest
    /// of its `keepalived.conf`.
    pub(crate) fn offers_floating(&self, address: IpAddr, file: Option<&str>) -> bool {
        let Some(floating) = self.floating.get().filter(|it| it.address.ip() == address) else {
            return false;
        };
        let mut state = floating.state.lock();
        state.checked_at = Some(Instant::now());
        if let Some(digest) = file
            && digest.len() <= DIGEST_LEN_MAX
            && digest.bytes().all(|byte| byte.is_ascii_hexdigit())
        {
            state.file = Some(FileDigest {
                digest: digest.to_owned(),
                received_at: Instant::now(),
            });
        }
        !self.is_stopping()
    }

    fn is_stopping(&self) -> bool {
        self.replica.conditions().has(&[Condition::Stopping])
    }

    /// Reads the interfaces, and returns this node's report.
    pub(super) fn floating_report(&self) -> Option<Report> {
        let floating = self.floating.get()?;
        floating.read_interfaces();
        Some(floating.report(self.address_probe_results(), self.is_stopping()))
    }

    /// Returns this machine's own address in the subnet of the floating one.
    fn own_address_in_floating_subnet(&self) -> Option<IpAddr> {
        let subnet = self.floating.get()?.state.lock().subnet?;
        Some(subnet.addr())
    }

    /// Returns true for a source whose packets need not pass the network of the floating address: this machine, as when the
    /// address has moved here during a probe, and its other subnets, such as that of its containers.
    pub(super) fn bypasses_floating_network(&self, source: IpAddr) -> bool {
        let Some(floating) = self.floating.get() else {
            return false;
        };
        let state = floating.state.lock();
        let is_own_address = state.subnet.is_some_and(|subnet| subnet.addr() == source);
        is_own_address
            || state
                .other_subnets
                .iter()
                .any(|subnet| subnet.contains(&source))
    }

    pub(super) fn floating_holder(&self) -> Holder {
        let floating = self.floating.get();
        floating
            .map(|it| it.state.lock().holder)
            .unwrap_or_default()
    }

    /// Asks all voters about their floating address.
    pub(in crate::service) async fn floating_reports(&self, timeout: Duration) -> Reports {
        let may_hold = |it: &MemberInfo| it.voter || it.promotes_itself;
        self.ask_each(may_hold, &Request::Floating, timeout).await
    }

    /// Waits until keepalived has moved the address off this stopping node, unless no other voter can take it.
    pub(crate) async fn give_up_floating(&self) {
        let Some(own) = self.floating_report().filter(|it| it.is_held) else {
            return;
        };
        let address = own.address.ip();
        let timeout = self.config.clients.call_timeout;
        tracing::info!(%address, "serving until the floating address has moved");
        let has_moved = async {
            while self.floating_report().is_some_and(|it| it.is_held) {
                sleep(LEAVE_INTERVAL).await;
            }
        };
        // If keepalived does not check this node either, another tool may move the address. Then any voter may take it.
        let can_take = |(_, other): &(MemberInfo, Report)| {
            other.address == own.address
                && !other.is_leaving
                && (other.is_checked || !own.is_checked)
        };
        let has_no_taker = async {
            while self.floating_reports(timeout).await.iter().any(can_take) {
                sleep(10 * LEAVE_INTERVAL).await;
            }
        };
        tokio::select! {
            () = has_moved => {}
            () = has_no_taker => tracing::info!(%address, "no other voter can take the floating address"),
            () = sleep(timeout) => tracing::warn!(
                %address,
                fix = "check keepalived on all voters",
                "stopping although the floating address has not moved within {timeout:?}"
            ),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::service) const ADDRESS: &str = "10.0.0.9:9090";

    /// Returns a report for each letter: `h` holds the address, `a` has given it up, `d` has long seen several holders,
    /// `u` is unchecked, `s` is so because it starts, and `o` has another address.
    pub(in crate::service) fn reports(letters: &str) -> Reports {
        let report = |(id, letter): (u64, char)| {
            let member = MemberInfo {
                id,
                peer_addr: format!("h{id}:1"),
                voter: true,
                promotes_itself: false,
            };
            let address = if letter == 'o' { "10.0.0.9:1" } else { ADDRESS };
            let report = Report {
                address: address.parse().unwrap(),
                is_held: letter == 'h',
                is_checked: !"us".contains(letter),
                is_leaving: false,
                is_abandoned: letter == 'a',
                is_disputed: letter == 'd',
                is_starting: letter == 's',
                file: None,
                probes: AddressProbeResults {
                    holder: letters.find('h').map(|at| at as u64 + 1),
                    outcome: crate::service::cluster::probes::Outcome::Passed,
                    ..AddressProbeResults::default()
                },
            };
            (member, report)
        };
        (1..).zip(letters.chars()).map(report).collect()
    }

    #[test]
    fn a_report_keeps_the_keys_of_the_last_release() {
        let (_, report) = &reports("h")[0];
        let json = serde_json::to_value(report).unwrap();
        let mut keys = Vec::from_iter(json.as_object().unwrap().keys().map(String::as_str));
        keys.sort_unstable();
        let expected =
            "address file is_abandoned is_checked is_disputed is_held is_leaving is_starting tried";
        assert_eq!(keys.join(" "), expected);
    }
}
