//! The probes of the name service: at a voter's own address, and at the floating one.
//!
//! Before a voter connects, it announces its source address and port to the probed node. That node then answers the
//! connection with [`GREETING`] and closes it. So a probe needs no key, certificate or right, and does not count as a client.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use hearth_raft::MemberInfo;
use serde::de::DeserializeOwned;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout};

use super::scheduler::{Attempt, Fault};
use super::{Request, STEP_TIMEOUT, lacks_resources};
use crate::service::Service;
use crate::service::cluster::floating::Report;

/// What a node sends to the connection of a probe.
pub(crate) const GREETING: &[u8; 7] = b"hearth\n";

/// The time for which a node keeps the announcement of a probe.
const EXPECTED_DURATION: Duration = STEP_TIMEOUT.saturating_mul(3);

/// Maximum number of announcements. Behind a firewall no probe arrives to use one up, so this has room for all that the
/// voters can send within that time.
const EXPECTED_COUNT_MAX: usize = 1024;

/// The wait for the greeting, before and after the holder has confirmed that it runs and has the address.
const GREETING_TIMEOUT: Duration = Duration::from_millis(1500);

/// The announced probes, and the times at which other machines last connected to this node's name service.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    announcements: Vec<Announcement>,
    pub(super) client_at_own_address: Option<Instant>,
    pub(super) client_at_floating_address: Option<Instant>,
    pub(super) probe_at_floating_address: Option<Instant>,
}

/// A probe that another voter is about to make.
#[derive(Debug)]
struct Announcement {
    source: SocketAddr,
    received_at: Instant,
}

impl Announcement {
    fn is_valid(&self) -> bool {
        self.received_at.elapsed() < EXPECTED_DURATION
    }
}

impl Arrivals {
    /// Records that a probe will connect from `source`. Returns false if there are too many announcements.
    fn expect(&mut self, source: SocketAddr) -> bool {
        self.announcements.retain(Announcement::is_valid);
        if self.announcements.len() >= EXPECTED_COUNT_MAX {
            return false;
        }
        self.announcements.push(Announcement {
            source,
            received_at: Instant::now(),
        });
        true
    }

    /// Removes the announcement of a probe from this address and port. Returns false if there is none.
    fn take_announcement(&mut self, ip: IpAddr, port: u16) -> bool {
        let position = self.announcements.iter().position(|announcement| {
            let source = announcement.source;
            source.ip() == ip && source.port() == port && announcement.is_valid()
        });
        if let Some(position) = position {
            self.announcements.swap_remove(position);
        }
        position.is_some()
    }
}

impl Service {
    /// Handles [`Request::Expect`].
    pub(in crate::service) fn expect_probe(&self, source: SocketAddr) -> bool {
        self.probes.arrivals.lock().expect(source)
    }

    /// Records a connection to the name service. Returns true if it is a probe, which gets [`GREETING`] and is closed.
    pub(crate) fn is_probe(&self, from: SocketAddr, to: IpAddr) -> bool {
        let from_ip = from.ip().to_canonical();
        let to = to.to_canonical();
        let is_to_floating = self
            .floating_address()
            .is_some_and(|address| address.ip() == to);
        let mut arrivals = self.probes.arrivals.lock();
        if arrivals.take_announcement(from_ip, from.port()) {
            if is_to_floating {
                arrivals.probe_at_floating_address = Some(Instant::now());
            }
            return true;
        }
        // Ignore a client on this machine, whose source is the address that it connects to. It has passed no firewall.
        if from_ip == to {
            return false;
        }
        if !is_to_floating {
            arrivals.client_at_own_address = Some(Instant::now());
        } else if !self.bypasses_floating_network(from_ip) {
            arrivals.client_at_floating_address = Some(Instant::now());
        }
        false
    }

    /// Connects to the name service of another voter, at its own address.
    pub(super) async fn probe_client_port(&self, id: u64) -> Result<Attempt, Attempt> {
        let voter = self.voters().into_iter().find(|voter| voter.id == id);
        let voter = voter.ok_or(Attempt::Inconclusive)?;
        let bound: Option<SocketAddr> = self.ask_for_probe(id, &Request::ClientPort).await?;
        let bound = bound.ok_or(Attempt::Skipped)?;
        let resolved = hearth_raft::resolve(&client_address(&voter, bound)).await;
        let resolved = resolved.map_err(|_| Attempt::Inconclusive)?;
        // A socket that is bound to IPv4 accepts no IPv6. Over loopback, a probe would show nothing about other machines.
        let address = resolved
            .into_iter()
            .find(|address| bound.is_ipv6() || address.is_ipv4())
            .filter(|address| !address.ip().is_loopback())
            .ok_or(Attempt::Skipped)?;
        let stream = self.open_probe(address, id).await?;
        // Any accepted connection passes, even without the greeting. Port forwarding into a container can change the source
        // address, and the voter then does not recognise the probe.
        let _ = timeout(GREETING_TIMEOUT, is_greeted(stream)).await;
        Ok(Attempt::Passed)
    }

    /// Connects to the floating address, and checks that `holder` answers.
    pub(super) async fn probe_address(
        &self,
        address: SocketAddr,
        holder: u64,
    ) -> Result<Attempt, Attempt> {
        let stream = match self.open_probe(address, holder).await {
            Ok(stream) => stream,
            Err(failure @ Attempt::Failed(_)) => {
                self.confirm_holder(holder).await?;
                return Ok(failure);
            }
            Err(attempt) => return Err(attempt),
        };
        let mut greeting = pin!(is_greeted(stream));
        let first_wait = timeout(GREETING_TIMEOUT, &mut greeting).await;
        if first_wait == Ok(true) {
            return Ok(Attempt::Passed);
        }
        // Another server at the address would send nothing, but so would a frozen or overloaded holder. So make sure that the
        // holder responds, and then wait once more.
        self.confirm_holder(holder).await?;
        let has_timed_out = first_wait.is_err();
        if has_timed_out && timeout(GREETING_TIMEOUT, greeting).await == Ok(true) {
            return Ok(Attempt::Passed);
        }
        Ok(Attempt::Failed(Fault::WrongResponder))
    }

    /// Makes the attempt inconclusive unless `holder` responds, and still has the floating address.
    async fn confirm_holder(&self, holder: u64) -> Result<(), Attempt> {
        match self.ask(holder, &Request::Floating, STEP_TIMEOUT).await {
            Ok(Some(Report { is_held: true, .. })) => Ok(()),
            _ => Err(Attempt::Inconclusive),
        }
    }

    /// Connects to a floating address that no member holds. Fails if some machine has it, even if that refuses the connection.
    pub(super) async fn probe_address_conflict(&self, to: SocketAddr) -> Result<Attempt, Attempt> {
        let (socket, source) = socket_towards(to).map_err(|_| Attempt::Inconclusive)?;
        // Announce the probe to all voters. One that takes the address meanwhile then greets, and is not taken for a conflict.
        let request = Request::Expect(source);
        let _: Vec<(_, bool)> = self
            .ask_each(|member| member.voter, &request, STEP_TIMEOUT)
            .await;
        let connected = hearth_net::within(STEP_TIMEOUT, socket.connect(to)).await;
        Ok(match connected {
            Ok(stream) => match timeout(GREETING_TIMEOUT, is_greeted(stream)).await {
                Ok(true) => Attempt::Inconclusive,
                _ => Attempt::Failed(Fault::WrongResponder),
            },
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                Attempt::Failed(Fault::WrongResponder)
            }
            Err(_) => Attempt::Passed,
        })
    }

    /// Announces a connection to the member `id`, and opens it.
    async fn open_probe(&self, address: SocketAddr, id: u64) -> Result<TcpStream, Attempt> {
        let attempt_of = |error: io::Error| {
            if lacks_resources(&error) {
                Attempt::Inconclusive
            } else {
                Attempt::Failed(Fault::Error(error.to_string()))
            }
        };
        let (socket, source) = socket_towards(address).map_err(attempt_of)?;
        let is_expected: bool = self.ask_for_probe(id, &Request::Expect(source)).await?;
        if !is_expected {
            return Err(Attempt::Inconclusive);
        }
        let connected = hearth_net::within(STEP_TIMEOUT, socket.connect(address)).await;
        connected.map_err(attempt_of)
    }

    /// Sends a request that prepares a probe.
    async fn ask_for_probe<T: DeserializeOwned>(
        &self,
        id: u64,
        request: &Request,
    ) -> Result<T, Attempt> {
        let response = self.ask(id, request, STEP_TIMEOUT).await;
        response.ok().flatten().ok_or(Attempt::Inconclusive)
    }
}

/// Returns `HOST:PORT` of the name service of a voter that listens at `bound`.
pub(in crate::service) fn client_address(voter: &MemberInfo, bound: SocketAddr) -> String {
    match voter.peer_addr.rsplit_once(':') {
        Some((host, _)) if bound.ip().is_unspecified() => format!("{host}:{}", bound.port()),
        _ => bound.to_string(),
    }
}

/// Returns a socket that is bound to the address from which this machine reaches `address`, and that source.
fn socket_towards(address: SocketAddr) -> io::Result<(TcpSocket, SocketAddr)> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    let mut source = hearth_net::source_towards(address)?;
    source.set_port(0);
    socket.bind(source)?;
    let port = socket.local_addr()?.port();
    Ok((socket, (source.ip(), port).into()))
}

/// Returns true if the other side sends [`GREETING`].
async fn is_greeted(mut stream: TcpStream) -> bool {
    let mut read = [0; GREETING.len()];
    stream.read_exact(&mut read).await.is_ok() && read == *GREETING
}

#[cfg(test)]
mod tests {
    use hearth_settings::cluster::VOTER_COUNT_MAX;

    use super::super::scheduler::RETRY_INTERVAL;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unused_announcements_expire_and_are_bounded() {
        let mut arrivals = Arrivals::default();
        let source = SocketAddr::from(([10, 0, 0, 2], 7));
        for round in 0..200 {
            // Each other voter probes this one's port, and the floating address.
            for _ in 0..2 * (VOTER_COUNT_MAX - 1) {
                assert!(arrivals.expect(source), "round {round}");
            }
            tokio::time::advance(RETRY_INTERVAL).await;
        }
        assert!((0..EXPECTED_COUNT_MAX).any(|_| !arrivals.expect(source)));
    }
}
