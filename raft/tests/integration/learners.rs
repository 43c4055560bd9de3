//! Learners that stay away, and those that the leader has never reached.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hearth_raft::{
    ClusterChange, Connection, Environment, Listener, Pending, Reader, Replica, ReplicaConfig,
    Sockets, StartError, StorageLocation, Writer,
};
use hearth_test_support::reserved_addr;
use tokio::net::TcpStream;

use crate::support::{TestCluster, has, start, started, until};

/// The network of a node that reaches others, and that nobody reaches at the address that it announces.
#[derive(Debug)]
struct Unreached;

impl Sockets for Unreached {
    fn listen<'a>(&'a self, _addr: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async {
            let listener = hearth_raft::listen("127.0.0.1:0").await?;
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Connection>> {
        Box::pin(async move {
            let (reader, writer) = TcpStream::connect(addr).await?.into_split();
            let (reader, writer): (Reader, Writer) = (Box::new(reader), Box::new(writer));
            Ok(tokio::io::join(reader, writer))
        })
    }
}

fn member_ids(cluster: &TestCluster) -> Vec<u64> {
    let members = cluster.node(1).members().unwrap();
    members.iter().map(|member| member.id).collect()
}

/// Lets a node join that gets no entry, and ends it. Returns its configuration with an address that works.
async fn join_in_vain(cluster: &mut TestCluster) -> ReplicaConfig {
    let mut config = cluster.joiner(None, true);
    let environment = Environment::with_sockets(Arc::new(Unreached));
    let starting = Replica::start_on(config.clone(), cluster.tuning.clone(), environment);
    let has_joined = async {
        until("it is a member", || async {
            let ids = member_ids(cluster);
            (ids.len() == 2).then_some(()).ok_or(format!("{ids:?}"))
        })
        .await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    tokio::select! {
        result = starting => panic!("it has started or failed: {result:?}"),
        () = has_joined => {}
    }
    config.cluster.as_mut().unwrap().peer_addr = reserved_addr();
    config
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_that_never_caught_up_changes_its_address() {
    let mut cluster = TestCluster::founded(1).await;
    cluster.register(1, "lamp").await;
    let config = join_in_vain(&mut cluster).await;
    let replica = started(start(config, cluster.tuning.clone()))
        .await
        .unwrap();
    assert!(has(&replica, "lamp"));
    assert_eq!(member_ids(&cluster), [1, 2]);
    replica.shutdown().await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_that_never_caught_up_learns_that_it_was_removed() {
    let mut cluster = TestCluster::founded(1).await;
    let config = join_in_vain(&mut cluster).await;
    let removal = cluster.change(1, ClusterChange::Remove { id: 2 });
    removal.await.unwrap();
    match started(start(config, cluster.tuning.clone())).await {
        Err(StartError::Removed(reason)) => assert!(reason.contains("node 2 was removed")),
        // On a slow machine it had not recorded its id yet, and has joined as a new node.
        Ok(replica) => assert_eq!(replica.node_id(), 3),
        Err(other) => panic!("{other}"),
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_learner_in_memory_that_stays_away_is_forgotten() {
    let mut cluster = TestCluster::new(1);
    cluster.tuning.learner_absence_max = Duration::from_secs(2);
    cluster.start_all().await;
    let with_disk = cluster.join(None, true).await;
    cluster.stop(with_disk).await;
    let mut in_memory = Vec::new();
    for _ in 0..2 {
        let mut config = cluster.joiner(None, true);
        config.storage = StorageLocation::Memory;
        in_memory.push(
            started(start(config, cluster.tuning.clone()))
                .await
                .unwrap(),
        );
    }
    assert_eq!(member_ids(&cluster), [1, 2, 3, 4]);
    drop(in_memory.pop());
    until("it is forgotten", || async {
        let ids = member_ids(&cluster);
        (ids.len() < 4).then_some(()).ok_or(format!("{ids:?}"))
    })
    .await;
    assert_eq!(member_ids(&cluster), [1, 2, 3]);
    cluster.shutdown().await;
}
