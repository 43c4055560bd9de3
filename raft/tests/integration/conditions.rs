//! Tests of writes with terms, and of the entry that a registration returns.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::join_all;
use hearth_raft::{
    Connection, Environment, Listener, Pending, Reader, Replica, Sockets, StorageLocation,
    WriteError, Writer,
};
use hearth_storage::{
    Action, Answer, Command, Edit, Entry, IfTaken, Location, Query, Refusal, Reply, RocksOptions,
    RocksStore, Term,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::support::{TestCluster, has, soon, started, until};

fn put(name: &str, uri: &str) -> Command {
    Command::Register {
        name: name.to_owned(),
        uri: uri.to_owned(),
        tags: [].into(),
        if_taken: IfTaken::Replace,
    }
}

fn put_if(name: &str, uri: &str, term: Term) -> Command {
    let (uri, tags) = (uri.to_owned(), [].into());
    Command::Edit(Edit {
        name: name.to_owned(),
        action: Action::Register { uri, tags },
        terms: vec![term],
    })
}

fn entry(replica: &Replica, name: &str) -> Entry {
    match replica.answer(&Query::Lookup(name.to_owned())).unwrap() {
        Answer::Entry(Some(entry)) => entry,
        other => panic!("{other:?}"),
    }
}

/// Returns three voters and a learner.
async fn cluster() -> TestCluster {
    let mut cluster = TestCluster::founded(3).await;
    cluster.join(None, true).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_registration_returns_its_own_entry_on_every_node() {
    let cluster = cluster().await;
    let ids = cluster.ids();
    let writes = (0..40).map(|number| {
        let node = cluster.node(ids[number % ids.len()]);
        async move {
            let uri = format!("PYRO:o{number}@h:1");
            let written = node.register(put("a", &uri), soon()).await;
            let written = written.unwrap().unwrap();
            assert_eq!(written.uri, uri);
            written
        }
    });
    let mut written = join_all(writes).await;
    written.sort_by_key(|entry| entry.revision);
    let revisions = BTreeSet::from_iter(written.iter().map(|entry| entry.revision));
    assert_eq!(revisions.len(), written.len());
    assert!(
        written
            .iter()
            .all(|entry| entry.created == written[0].revision)
    );
    cluster.settle().await;
    assert_eq!(written.last(), Some(&entry(cluster.node(1), "a")));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_many_writes_for_one_revision_one_wins() {
    let mut cluster = cluster().await;
    let ids = cluster.ids();
    let first = cluster.node(1).register(put("a", "PYRO:o@h:1"), soon());
    let mut last = first.await.unwrap().unwrap();
    for &id in &ids {
        let stale = put_if("a", "PYRO:o@h:2", Term::RevisionNotIn(vec![last.revision]));
        let refused = cluster.node(id).register(stale, soon()).await;
        assert_eq!(refused, Ok(Err(Refusal::Unmet)));
    }
    for _ in 0..3 {
        let writes = (0..20).map(|number| {
            let term = Term::RevisionIn(vec![last.revision]);
            let command = put_if("a", &format!("PYRO:o{number}@h:1"), term);
            cluster
                .node(ids[number % ids.len()])
                .register(command, soon())
        });
        let results = join_all(writes).await.into_iter().map(Result::unwrap);
        let (won, lost): (Vec<_>, Vec<_>) = results.partition(Result::is_ok);
        assert_eq!(lost, vec![Err(Refusal::Unmet); 19]);
        last = won[0].clone().unwrap();
    }
    cluster.settle().await;
    cluster.kill(2);
    cluster.start(2).await;
    cluster.settle().await;
    for id in ids {
        assert_eq!(entry(cluster.node(id), "a"), last);
    }
    cluster.shutdown().await;
}

/// The network of a node that can always call others, and can be called only while the value is true.
#[derive(Debug)]
struct Door(watch::Receiver<bool>);

struct Behind(TcpListener, watch::Receiver<bool>);

fn halves(
    stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Sync + 'static,
) -> Connection {
    let (reader, writer) = tokio::io::split(stream);
    tokio::io::join::<Reader, Writer>(Box::new(reader), Box::new(writer))
}

impl Sockets for Door {
    fn listen<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = hearth_raft::listen(addr).await?;
            Ok(Box::new(Behind(listener, self.0.clone())) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Connection>> {
        Box::pin(async move { Ok(halves(TcpStream::connect(addr).await?)) })
    }
}

impl Listener for Behind {
    fn accept(&self) -> Pending<'_, io::Result<(Connection, SocketAddr)>> {
        Box::pin(async {
            let (mut outer, from) = self.0.accept().await?;
            let (inner, mut middle) = tokio::io::duplex(1 << 16);
            let mut is_open = self.1.clone();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = is_open.wait_for(|&is_open| !is_open) => {}
                    _ = tokio::io::copy_bidirectional(&mut outer, &mut middle) => {}
                }
            });
            Ok((halves(inner), from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_registration_that_returns_inside_a_snapshot_has_no_wrong_revisions() {
    let mut cluster = TestCluster::new(1);
    cluster.tuning.snapshot_entry_count = 20;
    cluster.tuning.log_keep_entry_count = 2;
    cluster.tuning.purge_entry_count = 1;
    cluster.tuning.log_len_max = 1 << 10;
    cluster.start_all().await;
    let mut config = cluster.joiner(None, true);
    config.storage = StorageLocation::Memory;
    let home = RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap();
    let (door, is_open) = watch::channel(true);
    let environment = Environment::simulated(Arc::new(home), Arc::new(Door(is_open)));
    let start = Replica::start_on(config, cluster.tuning.clone(), environment);
    let (leader, learner) = (cluster.node(1), started(tokio::spawn(start)).await.unwrap());
    let first = learner.register(put("first", "PYRO:o@h:1"), soon()).await;
    assert!(first.unwrap().is_ok());
    let install_count = learner.status().install_count;

    door.send_replace(false);
    let register = |name| learner.register(put(name, "PYRO:mine@h:1"), soon());
    let others = async {
        until("the leader has both", || async {
            let has_both = has(leader, "kept") && has(leader, "renewed");
            has_both.then_some(()).ok_or(String::new())
        })
        .await;
        let (kept, index) = (entry(leader, "kept"), leader.status().last_log_index);
        let removal = Command::Remove {
            name: "renewed".to_owned(),
        };
        assert_eq!(leader.write(removal, soon()).await, Ok(Reply::Removed(1)));
        until("the log is shortened", || async {
            for name in ["kept", "renewed"] {
                let write = leader.write(put(name, "PYRO:theirs@h:1"), soon());
                write.await.unwrap();
            }
            let purged = leader.status().purged_index;
            (purged > Some(index))
                .then_some(())
                .ok_or(format!("{purged:?}"))
        })
        .await;
        door.send_replace(true);
        kept
    };
    let (kept, renewed, expected) = tokio::join!(register("kept"), register("renewed"), others);
    assert!(learner.status().install_count > install_count);
    assert_eq!(kept, Ok(Ok(expected)));
    assert!(
        matches!(&renewed, Err(WriteError::Unknown(reason)) if reason.contains("snapshot")),
        "{renewed:?}"
    );
    learner.shutdown().await;
    cluster.shutdown().await;
}
