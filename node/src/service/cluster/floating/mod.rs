//! The floating address: what this node tells keepalived and the other members about it.
//!
//! keepalived moves the address, and this module only watches. A node answers [`QUESTION`] with its [`Report`] in JSON. Nodes
//! without a floating address, and those of earlier releases, give an answer that is none.

mod tracker;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use hearth_raft::MemberInfo;
use ipnet::IpNet;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

pub(crate) use self::tracker::Tracker;
use super::enforced::label;
use crate::service::{Peer, Service};
use crate::settings::floating::{Interfaces, Misplaced};

pub(crate) const QUESTION: &[u8] = b"floating";

/// The time for which the address may have no holder, or several, before that is an alarm. keepalived counts as absent
/// after the same time.
const GRACE: Duration = Duration::from_secs(10);

/// Interval at which a stopping node looks whether the address has left.
const LEAVE_INTERVAL: Duration = Duration::from_millis(20);

/// What a voter tells about its floating address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::service) struct Report {
    pub(in crate::service) address: SocketAddr,
    pub(in crate::service) is_held: bool,
    /// True if keepalived has lately asked the node about this address.
    pub(in crate::service) is_checked: bool,
    is_leaving: bool,
    /// True if the node has seen no holder for [`GRACE`].
    is_abandoned: bool,
}

/// The voters that have a floating address.
pub(in crate::service) type Reports = Vec<(MemberInfo, Report)>;

/// The floating address in this node's settings.
#[derive(Debug)]
pub(in crate::service) struct Floating {
    address: SocketAddr,
    interface: Option<String>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// This machine's own address in the subnet.
    subnet: Option<IpNet>,
    is_held: bool,
    /// The last question of keepalived, or the start.
    checked: Instant,
    is_leaving: bool,
    is_abandoned: bool,
}

impl Floating {
    /// Looks at this machine's interfaces. Returns the reason if it cannot take the address.
    fn look(&self) -> Option<Misplaced> {
        let (interfaces, ip) = (Interfaces::read()?, self.address.ip());
        let mut state = self.state.lock();
        state.is_held = interfaces.has(ip);
        state.subnet = interfaces.subnet_of(ip, None).ok();
        interfaces.subnet_of(ip, self.interface.as_deref()).err()
    }

    fn report(&self) -> Report {
        self.look();
        let state = self.state.lock();
        Report {
            address: self.address,
            is_held: state.is_held,
            is_checked: state.checked.elapsed() < GRACE,
            is_leaving: state.is_leaving,
            is_abandoned: state.is_abandoned,
        }
    }
}

impl Service {
    /// Tells the floating address, before any client comes.
    pub(crate) fn set_floating(&self, address: SocketAddr, interface: Option<String>) {
        let state = Mutex::new(State {
            subnet: None,
            is_held: false,
            checked: Instant::now(),
            is_leaving: false,
            is_abandoned: false,
        });
        let new = || Floating {
            address,
            interface,
            state,
        };
        self.floating.get_or_init(new).look();
    }

    /// Returns the floating address in this node's settings.
    pub(crate) fn floating_address(&self) -> Option<SocketAddr> {
        self.floating.get().map(|it| it.address)
    }

    /// Returns a client under an address that stays with its machine. One on the holder comes from the floating address, which
    /// must not decide its rights, own its names, or end up in a repaired URI.
    pub(crate) fn without_floating(&self, peer: Peer) -> Peer {
        let (Peer::Tcp(from), Some(floating)) = (peer, self.floating.get()) else {
            return peer;
        };
        if from.ip().to_canonical() != floating.address.ip() {
            return peer;
        }
        let own = floating.state.lock().subnet;
        own.map_or(peer, |own| Peer::Tcp((own.addr(), from.port()).into()))
    }

    /// Answers keepalived: true if this node takes clients at `address`, and is not about to stop.
    pub(crate) fn offers_floating(&self, address: IpAddr) -> bool {
        let Some(floating) = self.floating.get().filter(|it| it.address.ip() == address) else {
            return false;
        };
        let mut state = floating.state.lock();
        state.checked = Instant::now();
        !state.is_leaving
    }

    /// Returns true from the time at which a stopping node gives up its floating address.
    pub(crate) fn is_leaving(&self) -> bool {
        self.floating
            .get()
            .is_some_and(|it| it.state.lock().is_leaving)
    }

    /// Returns the answer to [`QUESTION`].
    pub(crate) fn floating_answer(&self) -> Vec<u8> {
        serde_json::to_vec(&self.floating.get().map(Floating::report)).unwrap_or_default()
    }

    /// Asks all voters about their floating address.
    pub(in crate::service) async fn floating_reports(&self, timeout: Duration) -> Reports {
        let ask = |member: MemberInfo| async move {
            if member.id == self.replica.node_id() {
                return Some((member, self.floating.get()?.report()));
            }
            let answer = self.replica.ask_member(member.id, QUESTION.into(), timeout);
            Some((member, serde_json::from_slice(&answer.await.ok()?).ok()?))
        };
        let members = self.replica.members().unwrap_or_default().into_iter();
        let candidates = members.filter(|it| it.voter || it.promotes_itself);
        let answers = join_all(candidates.map(ask)).await;
        answers.into_iter().flatten().collect()
    }

    /// Makes keepalived move the address, and waits until it has left this machine, unless no other voter can take it.
    pub(crate) async fn give_up_floating(&self) {
        let Some(floating) = self.floating.get() else {
            return;
        };
        floating.state.lock().is_leaving = true;
        let (own, patience) = (floating.report(), self.config.clients.call_timeout);
        if !own.is_held {
            return;
        }
        let address = own.address.ip();
        tracing::info!(%address, "serving until the floating address has moved");
        let has_moved = async {
            while floating.report().is_held {
                sleep(LEAVE_INTERVAL).await;
            }
        };
        // Where no node sees the questions of keepalived, something else may move the address.
        let can_take = |(_, other): &(MemberInfo, Report)| {
            other.address == own.address
                && !other.is_leaving
                && (other.is_checked || !own.is_checked)
        };
        let has_no_taker = async {
            while self.floating_reports(patience).await.iter().any(can_take) {
                sleep(10 * LEAVE_INTERVAL).await;
            }
        };
        tokio::select! {
            () = has_moved => {}
            () = has_no_taker => tracing::info!(%address, "no other voter can take the floating address"),
            () = sleep(patience) => tracing::warn!(
                %address,
                fix = "check keepalived on all voters",
                "stopping although the floating address has not moved within {patience:?}"
            ),
        }
    }
}

/// Returns the reason if the floating address cannot move to `voter`, which answers. A rolling change passes through these
/// states, so they are no alarms.
pub(in crate::service) fn why_no_candidate(
    voter: &MemberInfo,
    reports: &Reports,
) -> Option<String> {
    let address = reports.iter().max_by_key(|(_, it)| it.is_held)?.1.address;
    let own = reports.iter().find(|(member, _)| member.id == voter.id);
    let reason = match own.map(|(_, it)| it) {
        None => "it runs without floating-address".to_owned(),
        Some(own) if own.address != address => format!("it listens at {}", own.address),
        Some(own) if !own.is_checked => {
            "keepalived does not check it. Start keepalived there, with the host's keepalived.conf"
                .to_owned()
        }
        Some(_) => return None,
    };
    Some(format!(
        "the floating address {address} cannot move to {}: {reason}",
        label(voter)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) const ADDRESS: &str = "10.0.0.9:9090";

    /// Returns a report for each letter: `h` holds the address, `a` has given it up, `u` is unchecked, `o` has another one.
    pub(super) fn reports(letters: &str) -> Reports {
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
                is_checked: letter != 'u',
                is_leaving: false,
                is_abandoned: letter == 'a',
            };
            (member, report)
        };
        (1..).zip(letters.chars()).map(report).collect()
    }

    #[test]
    fn the_report_of_the_first_release_with_one_is_understood() {
        let text = r#"{"address":"10.0.0.9:9090","is_held":true,"is_checked":true,"is_leaving":false,"is_abandoned":false}"#;
        let report = &reports("h")[0].1;
        assert_eq!(serde_json::from_str::<Report>(text).unwrap(), *report);
    }

    #[test]
    fn a_voter_that_cannot_take_the_address_is_named_with_the_reason() {
        let voters = reports("-----");
        let reason = |letters, index: usize| why_no_candidate(&voters[index].0, &reports(letters));
        assert_eq!(
            [reason("", 0), reason("h-uo", 0), reason("h-uo", 1)],
            [None, None, None]
        );
        for (index, part) in [
            (2, "node 3 (h3): keepalived does not check it"),
            (3, "node 4 (h4): it listens at 10.0.0.9:1"),
            (4, "node 5 (h5): it runs without floating-address"),
        ] {
            let reason = reason("h-uo", index).unwrap();
            assert!(reason.contains(part), "{reason}");
        }
    }
}
