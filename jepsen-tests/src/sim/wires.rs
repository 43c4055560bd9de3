//! A network in memory for tests of timing, on tokio's virtual clock.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hearth_raft::{Connection, Listener, Pending, Reader, Sockets, Writer};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

/// The state of the network, which a test may change at any time. A host is named by its address.
#[derive(Debug, Default)]
pub(super) struct Wires {
    pub(super) round_trip: Duration,
    /// A host whose links have another round trip.
    pub(super) distant: Option<(String, Duration)>,
    /// A host whose links have another time for a byte.
    pub(super) narrow: Option<(String, Duration)>,
    /// The number of packets that each host has sent to each other one.
    pub(super) packets: BTreeMap<[String; 2], u64>,
    /// The number of packets so far.
    pub(super) packet_count: u64,
    /// The time that a byte occupies the wire from one host to another, which all their connections share.
    pub(super) byte_time: Duration,
    /// The moments before which nothing arrives from or at a host.
    pub(super) silent_until: BTreeMap<String, Instant>,
    /// The same for the links between two hosts.
    pub(super) cut_until: BTreeMap<BTreeSet<String>, Instant>,
    /// When this changes, each connection ends, and loses the packets that are under way.
    pub(super) break_count: u32,
    busy_until: BTreeMap<[String; 2], Instant>,
    ports: BTreeMap<String, mpsc::UnboundedSender<Connection>>,
}

/// The sockets of the host `addr`.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) addr: String,
    pub(super) wires: Arc<Mutex<Wires>>,
}

struct Port(tokio::sync::Mutex<mpsc::UnboundedReceiver<Connection>>);

impl Wires {
    /// Returns the moment at which `len` bytes arrive that are sent now.
    fn send(&mut self, ends: &[String; 2], len: usize) -> Instant {
        let now = Instant::now();
        let busy = self.busy_until.entry(ends.clone()).or_insert(now);
        let narrow = self.narrow.as_ref().filter(|(host, _)| ends.contains(host));
        *self.packets.entry(ends.clone()).or_default() += 1;
        *busy =
            now.max(*busy) + narrow.map_or(self.byte_time, |it| it.1) * u32::try_from(len).unwrap();
        self.packet_count += 1;
        let distant = self
            .distant
            .as_ref()
            .filter(|(host, _)| ends.contains(host));
        *busy + distant.map_or(self.round_trip, |it| it.1) / 2
    }

    fn silence_end(&self, ends: &[String; 2]) -> Option<Instant> {
        let moments = ends.iter().filter_map(|end| self.silent_until.get(end));
        let moments = moments.chain(self.cut_until.get(&BTreeSet::from(ends.clone())));
        moments.copied().max().filter(|&end| end > Instant::now())
    }
}

impl Host {
    /// Returns the ends of a pipe between two hosts.
    fn pipe(&self, from: &str, to: &str) -> (DuplexStream, DuplexStream) {
        let ((input, mut written), (mut arrived, output)) = (duplex(1 << 20), duplex(1 << 20));
        let (sent, mut under_way) = mpsc::unbounded_channel();
        let route = (Arc::clone(&self.wires), [from, to].map(str::to_owned));
        let (wires, ends) = route.clone();
        tokio::spawn(async move {
            let mut packet = [0; 1500];
            while let Ok(len @ 1..) = written.read(&mut packet).await {
                let _ = sent.send((wires.lock().send(&ends, len), packet[..len].to_vec()));
            }
        });
        let (wires, ends) = route;
        let break_count = wires.lock().break_count;
        tokio::spawn(async move {
            while let Some((due, bytes)) = under_way.recv().await {
                sleep_until(due).await;
                let end = wires.lock().silence_end(&ends);
                sleep_until(end.unwrap_or(due)).await;
                if wires.lock().break_count != break_count {
                    return;
                }
                let _ = arrived.write_all(&bytes).await;
            }
        });
        (input, output)
    }
}

impl Sockets for Host {
    fn listen<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        let (sender, connections) = mpsc::unbounded_channel();
        self.wires.lock().ports.insert(addr.to_owned(), sender);
        Box::pin(async { Ok(Box::new(Port(connections.into())) as Box<dyn Listener>) })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Connection>> {
        Box::pin(async move {
            let round_trip = self.wires.lock().round_trip;
            sleep(round_trip).await;
            let (there, back) = (self.pipe(&self.addr, addr), self.pipe(addr, &self.addr));
            let join = tokio::io::join::<Reader, Writer>;
            let far = join(Box::new(there.1), Box::new(back.0));
            match self.wires.lock().ports.get(addr) {
                Some(port) if port.send(far).is_ok() => {
                    Ok(join(Box::new(back.1), Box::new(there.0)))
                }
                _ => Err(io::ErrorKind::ConnectionRefused.into()),
            }
        })
    }
}

impl Listener for Port {
    fn accept(&self) -> Pending<'_, io::Result<(Connection, SocketAddr)>> {
        Box::pin(async {
            match self.0.lock().await.recv().await {
                Some(connection) => Ok((connection, self.local_addr()?)),
                None => std::future::pending().await,
            }
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 1).into())
    }
}
