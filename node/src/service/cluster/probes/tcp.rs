//! The probes of the name service: at a voter's own address, and at the floating one.
//!
//! The voter that tries first tells the other one from which address and port it will come. That node then answers the
//! connection with [`GREETING`] and closes it. So a probe needs no key, certificate or right, and is no client.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use hearth_raft::{AskMemberError, MemberInfo};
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

/// The time for which a node expects the connection of a probe.
const EXPECTED_DURATION: Duration = STEP_TIMEOUT.saturating_mul(3);

/// Maximum number of such connections. Behind a firewall none arrives, so this has room for all that the voters can announce
/// within that time.
const EXPECTED_COUNT_MAX: usize = 1024;

/// The wait for the greeting, before and after the holder has confirmed that it runs and has the address.
const GREETING_TIMEOUT: Duration = Duration::from_millis(1500);

/// The connections that arrive at this node's name service from other machines.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The sources of the probes that were announced.
    expected: Vec<(SocketAddr, Instant)>,
    /// The last client at an address of this node's own.
    pub(super) at_own: Option<Instant>,
    /// The last client at the floating address.
    pub(super) at_floating: Option<Instant>,
    /// The last probe there.
    pub(super) probe_at_floating: Option<Instant>,
}

impl Arrivals {
    pub(super) fn expect(&mut self, source: SocketAddr) -> bool {
        (self.expected).retain(|(_, at)| at.elapsed() < EXPECTED_DURATION);
        let has_room = self.expected.len() < EXPECTED_COUNT_MAX;
        self.expected
            .extend(has_room.then(|| (source, Instant::now())));
        has_room
    }
}

impl Service {
    pub(in crate::service) fn expect_probe(&self, source: SocketAddr) -> bool {
        self.probes.arrivals.lock().expect(source)
    }

    /// Records a connection to the name service. Returns true if it is a probe, which gets [`GREETING`] and is closed.
    pub(crate) fn is_probe(&self, from: SocketAddr, to: IpAddr) -> bool {
        let (ip, to) = (from.ip().to_canonical(), to.to_canonical());
        let mut arrivals = self.probes.arrivals.lock();
        let is_it = |(source, at): &(SocketAddr, Instant)| {
            (source.ip(), source.port()) == (ip, from.port()) && at.elapsed() < EXPECTED_DURATION
        };
        let is_floating = self.floating_address().is_some_and(|it| it.ip() == to);
        if let Some(index) = arrivals.expected.iter().position(is_it) {
            arrivals.expected.swap_remove(index);
            if is_floating {
                arrivals.probe_at_floating = Some(Instant::now());
            }
            return true;
        }
        // A program on this machine comes from the address that it connects to.
        if ip != to {
            match is_floating {
                true if self.is_beside_floating(ip) => {}
                true => arrivals.at_floating = Some(Instant::now()),
                false => arrivals.at_own = Some(Instant::now()),
            }
        }
        false
    }

    /// Connects to the name service of another voter, at its own address.
    pub(super) async fn try_client_port(&self, id: u64) -> Result<Attempt, Attempt> {
        let voter = self.voters().into_iter().find(|it| it.id == id);
        let voter = &voter.ok_or(Attempt::Inconclusive)?;
        let bound: SocketAddr = self.prepare(id, &Request::ClientPort).await?;
        let found = hearth_raft::resolve(&client_address(voter, bound)).await;
        let mut found = found.map_err(|_| Attempt::Inconclusive)?.into_iter();
        let address = found.find(|it| bound.is_ipv6() || it.is_ipv4());
        let address = address.filter(|it| !it.ip().is_loopback());
        // Whoever answers: the port of a container may be forwarded, from another source.
        let stream = self.open_probe(address.ok_or(Attempt::Skipped)?, voter.id);
        let _ = timeout(GREETING_TIMEOUT, is_greeted(stream.await?)).await;
        Ok(Attempt::Passed)
    }

    /// Connects to the floating address, and checks that `holder` answers.
    pub(super) async fn try_address(
        &self,
        address: SocketAddr,
        holder: u64,
    ) -> Result<Attempt, Attempt> {
        let is_still_held = async || match self.ask(holder, &Request::Floating, STEP_TIMEOUT).await
        {
            Ok(Some(Report { is_held: true, .. })) => Ok(()),
            _ => Err(Attempt::Inconclusive),
        };
        let stream = match self.open_probe(address, holder).await {
            Err(failed @ Attempt::Failed(_)) => return is_still_held().await.map(|()| failed),
            other => other?,
        };
        let mut greeted = pin!(is_greeted(stream));
        let first = timeout(GREETING_TIMEOUT, &mut greeted).await;
        if first == Ok(true) {
            return Ok(Attempt::Passed);
        }
        // A holder that is frozen or overloaded is as silent as Pyro's own server.
        is_still_held().await?;
        match first.is_err() && timeout(GREETING_TIMEOUT, greeted).await == Ok(true) {
            true => Ok(Attempt::Passed),
            false => Ok(Attempt::Failed(Fault::Stranger)),
        }
    }

    /// Connects to a floating address that no member holds. A refusal also shows that some machine has it.
    pub(super) async fn try_address_conflict(&self, to: SocketAddr) -> Result<Attempt, Attempt> {
        let (socket, source) = socket_towards(to).map_err(|_| Attempt::Inconclusive)?;
        // Any voter may take the address meanwhile.
        let request = Request::Expect(source);
        let _: Vec<(_, bool)> = self.ask_each(|it| it.voter, &request, STEP_TIMEOUT).await;
        let connected = hearth_net::within(STEP_TIMEOUT, socket.connect(to)).await;
        Ok(match connected {
            Ok(stream) => match timeout(GREETING_TIMEOUT, is_greeted(stream)).await {
                Ok(true) => Attempt::Inconclusive,
                _ => Attempt::Failed(Fault::Stranger),
            },
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                Attempt::Failed(Fault::Stranger)
            }
            Err(_) => Attempt::Passed,
        })
    }

    /// Announces a connection to the member `host`, and opens it.
    async fn open_probe(&self, address: SocketAddr, host: u64) -> Result<TcpStream, Attempt> {
        let failed = |error: io::Error| match lacks_resources(&error) {
            true => Attempt::Inconclusive,
            false => Attempt::Failed(Fault::Error(error.to_string())),
        };
        let (socket, source) = socket_towards(address).map_err(failed)?;
        if !self.prepare::<bool>(host, &Request::Expect(source)).await? {
            return Err(Attempt::Inconclusive);
        }
        let connected = hearth_net::within(STEP_TIMEOUT, socket.connect(address));
        connected.await.map_err(failed)
    }

    async fn prepare<T: DeserializeOwned>(&self, id: u64, request: &Request) -> Result<T, Attempt> {
        match self.ask(id, request, STEP_TIMEOUT).await {
            Ok(response) => response.ok_or(Attempt::Skipped),
            Err(AskMemberError::Unsupported(_)) => Err(Attempt::Skipped),
            Err(_) => Err(Attempt::Inconclusive),
        }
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
    async fn probes_that_never_arrive_leave_room_for_the_next_and_have_a_limit() {
        let (mut arrivals, source) = (Arrivals::default(), ([10, 0, 0, 2], 7).into());
        for round in 0..200 {
            // Each other voter tries this one's port, and the floating address.
            for _ in 0..2 * (VOTER_COUNT_MAX - 1) {
                assert!(arrivals.expect(source), "round {round}");
            }
            tokio::time::advance(RETRY_INTERVAL).await;
        }
        assert!((0..EXPECTED_COUNT_MAX).any(|_| !arrivals.expect(source)));
    }
}
