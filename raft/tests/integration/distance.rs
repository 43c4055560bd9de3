//! Clusters with the default timeouts whose nodes are far from each other, in virtual time.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hearth_raft::{
    Bootstrap, ClusterConfig, ClusterKeys, Connection, Environment, Listener, Pending, Reader,
    Replica, ReplicaConfig, Sockets, StorageLocation, Tuning, Writer,
};
use hearth_storage::{Location, Reply, RocksOptions, RocksStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::support::{PATIENCE, has, register};

/// A network in memory in which all bytes take half of a round trip.
#[derive(Debug)]
struct Far {
    round_trip: Duration,
    ports: Mutex<BTreeMap<String, mpsc::UnboundedSender<Connection>>>,
}

struct Port(tokio::sync::Mutex<mpsc::UnboundedReceiver<Connection>>);

/// Returns the deadline of a wait that begins now, in virtual time.
fn soon() -> std::time::Instant {
    (Instant::now() + PATIENCE).into_std()
}

/// Returns the ends of a pipe whose bytes arrive after `delay`.
fn pipe(delay: Duration) -> (DuplexStream, DuplexStream) {
    let ((input, mut written), (mut arrived, output)) = (duplex(1 << 20), duplex(1 << 20));
    let (sent, mut under_way) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut bytes = Vec::new();
        while let Ok(1..) = written.read_buf(&mut bytes).await {
            let _ = sent.send((Instant::now() + delay, std::mem::take(&mut bytes)));
        }
    });
    tokio::spawn(async move {
        while let Some((due, bytes)) = under_way.recv().await {
            sleep_until(due).await;
            let _ = arrived.write_all(&bytes).await;
        }
    });
    (input, output)
}

impl Sockets for Far {
    fn listen<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        let (sender, connections) = mpsc::unbounded_channel();
        self.ports.lock().unwrap().insert(addr.to_owned(), sender);
        Box::pin(async { Ok(Box::new(Port(connections.into())) as Box<dyn Listener>) })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Connection>> {
        Box::pin(async move {
            sleep(self.round_trip).await;
            let (there, back) = (pipe(self.round_trip / 2), pipe(self.round_trip / 2));
            let join = tokio::io::join::<Reader, Writer>;
            let far = join(Box::new(there.1), Box::new(back.0));
            match self.ports.lock().unwrap().get(addr) {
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

async fn found(count: u64, round_trip: Duration, mut tuning: Tuning) -> Vec<Replica> {
    tuning.memory_may_vote = true;
    let ports = Mutex::default();
    let network: Arc<dyn Sockets> = Arc::new(Far { round_trip, ports });
    let founders: BTreeMap<_, _> = (1..=count).map(|id| (id, format!("n{id}:1"))).collect();
    let starts = founders.iter().map(|(&id, addr)| {
        let founders = founders.clone();
        let config = ReplicaConfig {
            node_id: Some(id),
            cluster_name: "hearth".to_owned(),
            storage: StorageLocation::Memory,
            cluster: Some(ClusterConfig {
                peer_addr: addr.clone(),
                ns_addr: addr.clone(),
                bootstrap: Bootstrap::Found { founders },
                keys: ClusterKeys::default(),
            }),
        };
        let home = RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap();
        let environment = Environment::simulated(Arc::new(home), Arc::clone(&network));
        Replica::start_on(config, tuning.clone(), environment)
    });
    let started = timeout(2 * PATIENCE, futures::future::try_join_all(starts)).await;
    started.expect("a cluster forms").unwrap()
}

/// Checks that one leader serves an idle cluster, and that all nodes then write and read.
async fn check_steady(nodes: &[Replica], name: &str) {
    let write = nodes[0].write(register(name), soon());
    assert_eq!(write.await, Ok(Reply::Done));
    let leaders = || {
        let statuses = nodes.iter().map(Replica::status);
        Vec::from_iter(statuses.map(|status| (status.leader, status.term)))
    };
    sleep(Duration::from_secs(2)).await;
    let before = leaders();
    sleep(Duration::from_secs(10)).await;
    for (number, node) in nodes.iter().enumerate() {
        let name = format!("{name} {number}");
        let writer = &nodes[(number + 1) % nodes.len()];
        assert_eq!(writer.write(register(&name), soon()).await, Ok(Reply::Done));
        node.read_barrier(PATIENCE).await.unwrap();
        assert!(has(node, &name));
    }
    assert_eq!(leaders(), before);
}

async fn check_cluster(count: u64, round_trip: Duration, tuning: Tuning) {
    let mut nodes = found(count, round_trip, tuning).await;
    check_steady(&nodes, "before").await;

    // An answer to an earlier heartbeat does not confirm a read.
    let leads = |node: &Replica| node.status().leader == Some(node.status().node_id);
    let leader = nodes.swap_remove(nodes.iter().position(leads).unwrap());
    for pause in 0..10 {
        sleep(Duration::from_millis(37 * pause)).await;
        let began = Instant::now();
        leader.read_barrier(PATIENCE).await.unwrap();
        assert!(began.elapsed() >= round_trip, "{:?}", began.elapsed());
    }

    leader.shutdown().await;
    drop(leader);
    check_steady(&nodes, "after").await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_stays_at_a_round_trip_of_200_ms() {
    check_cluster(3, Duration::from_millis(200), Tuning::default()).await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_of_five_stays_at_a_round_trip_of_400_ms() {
    check_cluster(5, Duration::from_millis(400), Tuning::default()).await;
}

#[tokio::test(start_paused = true)]
async fn a_longer_election_timeout_allows_a_longer_round_trip() {
    let mut tuning = Tuning::default();
    tuning.election_timeout = (Duration::from_secs(2), Duration::from_secs(4));
    check_cluster(3, Duration::from_millis(700), tuning).await;
}
