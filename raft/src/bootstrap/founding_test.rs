//! Tests of bootstrap and join over a network of function calls, with a crash before and after every message.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hearth_storage::{Location, RocksOptions, RocksStore};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::*;
use crate::config::{ClusterKeys, StorageLocation};
use crate::handlers::Incoming;
use crate::rpc::Peers;
use crate::rpc::credentials::LocalNode;
use crate::rpc::message::{JoinAnswer, Request, Response};
use crate::rpc::net::{Net, addr};
use crate::rpc::server::{Answer, Caller, serve};
use crate::rpc::socket::{Connection, Listener, Pending, Sockets};
use crate::store::node_ids::NodeIds;
use crate::store::roster::Roster;
use crate::types::{Membership, StoredMembership};

/// One node's access to the network, which ends after a number of requests. Each request has a connection of its
/// own.
#[derive(Debug)]
struct Limited {
    net: Net,
    /// Number of requests that the node may still send. After that it has crashed.
    left: AtomicUsize,
    /// True if the last request still arrives.
    delivers_last: bool,
    /// The incarnation of the node, and those of all nodes that get no answers any more.
    incarnation: u128,
    deaf: Deaf,
}

type Deaf = Arc<Mutex<BTreeSet<u128>>>;

impl Sockets for Limited {
    fn listen<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        self.net.listen(addr)
    }

    fn connect<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Connection>> {
        let left = self.left.load(Ordering::SeqCst);
        if left > 0 {
            self.left.store(left - 1, Ordering::SeqCst);
        }
        if left == 0 || left == 1 && !self.delivers_last {
            return Box::pin(std::future::pending());
        }
        if left == 1 {
            self.deaf.lock().insert(self.incarnation);
        }
        self.net.connect(addr)
    }
}

/// Answers as a node that is starting, except those that do not hear it.
struct Starting {
    incoming: Incoming,
    deaf: Deaf,
}

impl Answer for Starting {
    async fn answer(&self, caller: Caller, request: Request) -> Response {
        let response = self.incoming.answer(caller, request).await;
        if self.deaf.lock().contains(&caller.incarnation) {
            std::future::pending::<()>().await;
        }
        response
    }
}

/// All nodes of a test.
#[derive(Clone, Default)]
struct World {
    net: Net,
    deaf: Deaf,
}

impl World {
    /// Serves other nodes at `addr` from `data_dir`. Returns the connections of that node, which sends `left`
    /// requests and no more.
    fn open(
        &self,
        node: &Node,
        data_dir: &Arc<DataDir>,
        left: usize,
        delivers_last: bool,
    ) -> Peers {
        let credentials =
            crate::bootstrap::credentials(&node.config, data_dir, node.roster.clone());
        let incarnation = credentials.local().incarnation;
        self.deaf.lock().remove(&incarnation);
        let sockets = Limited {
            net: self.net.clone(),
            left: AtomicUsize::new(left),
            delivers_last,
            incarnation,
            deaf: Arc::clone(&self.deaf),
        };
        let peers = Peers::new(credentials, Arc::new(sockets));
        let asked = Arc::clone(data_dir);
        let answers = Starting {
            incoming: Incoming::new(move |ask| asked.answer(ask)),
            deaf: Arc::clone(&self.deaf),
        };
        let listener = self.net.port(node.addr());
        tokio::spawn(serve(listener, peers.clone(), Arc::new(answers)));
        peers
    }
}

struct Node {
    config: ReplicaConfig,
    store: RocksStore,
    roster: Arc<Roster>,
}

type Founded = Result<(Identity, Option<BTreeMap<u64, Member>>), StartError>;

fn three() -> BTreeMap<u64, String> {
    (1..=3).map(|id| (id, addr(id))).collect()
}

impl Node {
    fn new(id: u64, founders: BTreeMap<u64, String>) -> Self {
        Self {
            config: ReplicaConfig {
                node_id: Some(id),
                cluster_name: "hearth".to_owned(),
                storage: StorageLocation::Memory,
                cluster: Some(ClusterConfig {
                    peer_addr: addr(id),
                    ns_addr: String::new(),
                    bootstrap: Bootstrap::Found { founders },
                    keys: ClusterKeys::default(),
                }),
            },
            store: RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap(),
            roster: Arc::default(),
        }
    }

    fn data_dir(&self) -> Result<Arc<DataDir>, StartError> {
        DataDir::open(self.store.log(), &self.config, Arc::clone(&self.roster)).map(Arc::new)
    }

    fn addr(&self) -> &str {
        &self.config.cluster.as_ref().unwrap().peer_addr
    }

    /// Starts the node, which sends `left` requests and no more.
    fn start(&self, world: &World, left: usize, delivers_last: bool) -> JoinHandle<Founded> {
        let data_dir = self.data_dir().unwrap();
        let peers = world.open(self, &data_dir, left, delivers_last);
        let config = self.config.clone();
        tokio::spawn(async move {
            let cluster = config.cluster.as_ref().unwrap();
            let strangers = peers.strangers();
            let identity = identity_in_cluster(&data_dir, &config, cluster, &strangers).await?;
            peers.credentials().set_local(LocalNode {
                cluster_name: identity.cluster_name.clone(),
                cluster_id: Some(identity.cluster_id),
                node_id: Some(identity.node_id),
                incarnation: identity.incarnation,
            });
            let founders = commit_founding(&data_dir, &strangers).await?;
            Ok((identity, founders))
        })
    }

    fn stop(&self, world: &World) {
        world.net.close(self.addr());
    }
}

async fn soon<T>(task: JoinHandle<T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), task)
        .await
        .expect("in time")
        .unwrap()
}

/// Checks that all nodes are in the same cluster and that only the lowest one writes its first entry. Returns
/// the identity of the first node.
async fn finish(tasks: Vec<JoinHandle<Founded>>) -> Identity {
    let mut founded = Vec::new();
    for task in tasks {
        founded.push(soon(task).await.unwrap());
    }
    let clusters: BTreeSet<u128> = founded.iter().map(|(id, _)| id.cluster_id).collect();
    assert_eq!(clusters.len(), 1);
    for (identity, founders) in &founded {
        assert_eq!(founders.is_some(), identity.node_id == 1);
    }
    let members = founded[0].1.clone().unwrap();
    for (identity, _) in &founded {
        assert_eq!(
            members[&identity.node_id],
            Member {
                peer_addr: addr(identity.node_id),
                incarnation: identity.incarnation,
                promotes_itself: false,
            }
        );
    }
    founded[0].0.clone()
}

#[tokio::test(start_paused = true)]
async fn founders_start_in_any_order() {
    for order in [[1, 2, 3], [3, 2, 1], [2, 3, 1], [2, 1, 3]] {
        let world = World::default();
        let mut tasks = Vec::new();
        for id in order {
            let node = Node::new(id, three());
            tasks.push((id, node.start(&world, usize::MAX, true)));
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert!(tasks.len() == 3 || tasks.iter().all(|(_, task)| !task.is_finished()));
        }
        tasks.sort_by_key(|&(id, _)| id);
        finish(tasks.into_iter().map(|(_, task)| task).collect()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_founder_alone_is_a_cluster() {
    let world = World::default();
    let node = Node::new(1, [(1, addr(1))].into());
    let (identity, members) = soon(node.start(&world, 0, true)).await.unwrap();
    assert_eq!(identity.node_id, 1);
    assert_eq!(members.unwrap().len(), 1);
}

/// Crashes each founder, before and after each of its messages arrives.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn founding_goes_on_after_a_crash_at_any_step() {
    for victim in 1..=3 {
        for left in 0..8 {
            for delivers_last in [false, true] {
                let world = World::default();
                let nodes: Vec<Node> = (1..=3).map(|id| Node::new(id, three())).collect();
                let mut tasks = Vec::new();
                for (id, node) in (1..).zip(&nodes) {
                    let left = if id == victim { left } else { usize::MAX };
                    tasks.push(node.start(&world, left, delivers_last));
                }
                tokio::time::sleep(Duration::from_secs(3)).await;
                let at = usize::try_from(victim - 1).unwrap();
                tasks[at].abort();
                nodes[at].stop(&world);
                tokio::time::sleep(Duration::from_secs(3)).await;
                tasks[at] = nodes[at].start(&world, usize::MAX, true);
                finish(tasks).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn all_founders_crash_when_the_identity_is_kept() {
    let world = World::default();
    let nodes: Vec<Node> = (1..=3).map(|id| Node::new(id, three())).collect();
    let before: Vec<_> = nodes
        .iter()
        .map(|node| node.start(&world, usize::MAX, true))
        .collect();
    let first = finish(before).await;
    let after: Vec<_> = nodes
        .iter()
        .map(|node| node.start(&world, usize::MAX, true))
        .collect();
    assert_eq!(finish(after).await, first);
}

/// Brings the lowest founder to the point at which it has decided on its cluster and told no other node.
async fn decided(world: &World) -> Vec<Node> {
    let nodes: Vec<Node> = (1..=3).map(|id| Node::new(id, three())).collect();
    let others: Vec<_> = nodes[1..]
        .iter()
        .map(|node| node.start(world, 0, false))
        .collect();
    // Both probes are answered. All later requests of this founder are lost.
    let first = nodes[0].start(world, 3, false);
    tokio::time::sleep(Duration::from_secs(3)).await;
    for task in others.into_iter().chain([first]) {
        assert!(!task.is_finished());
        task.abort();
    }
    assert!(matches!(
        nodes[0].data_dir().unwrap().record(),
        OwnerRecord::Founder { .. }
    ));
    for node in &nodes {
        node.stop(world);
    }
    nodes
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_before_all_founders_know_their_cluster() {
    let world = World::default();
    let nodes = decided(&world).await;
    let first = nodes[0].start(&world, usize::MAX, true);
    let second = nodes[1].start(&world, usize::MAX, true);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(!first.is_finished());
    let third = nodes[2].start(&world, usize::MAX, true);
    finish(vec![first, second, third]).await;
}

#[tokio::test(start_paused = true)]
async fn a_founder_that_was_wiped_before_it_was_told_is_refused() {
    let world = World::default();
    let mut nodes = decided(&world).await;
    nodes[2] = Node::new(3, three());
    let first = nodes[0].start(&world, usize::MAX, true);
    let second = nodes[1].start(&world, usize::MAX, true);
    let third = nodes[2].start(&world, usize::MAX, true);
    for task in [first, third] {
        let error = soon(task).await.unwrap_err().to_string();
        assert!(
            error.contains("node 3 returned with another data directory"),
            "{error}"
        );
    }
    second.abort();
}

#[tokio::test(start_paused = true)]
async fn different_lists_are_refused_and_shown() {
    let world = World::default();
    let other: BTreeMap<u64, String> = [(1, addr(1)), (2, addr(2))].into();
    let mut first = Node::new(1, three()).start(&world, usize::MAX, true);
    let mut second = Node::new(2, other).start(&world, usize::MAX, true);
    // The first founder that learns of the difference gives up. The other one may wait for it.
    let first = tokio::select! {
        result = &mut first => result.unwrap(),
        result = &mut second => result.unwrap(),
    };
    let Err(StartError::Identity(reason)) = first else {
        panic!("it was not refused");
    };
    for list in [
        "list 1=host1:1,2=host2:1,3=host3:1",
        "list 1=host1:1,2=host2:1;",
    ] {
        assert!(
            reason.contains(list) || reason.contains(&list.replace(';', ", and")),
            "{reason}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_founder_that_is_not_in_its_list_is_refused() {
    let mut node = Node::new(1, three());
    node.config.node_id = Some(4);
    let error = node.data_dir().unwrap_err().to_string();
    assert!(
        error.contains("1=host1:1") && error.contains("4 at host1:1"),
        "{error}"
    );
    node.config.node_id = Some(2);
    assert!(
        node.data_dir().is_err(),
        "the address is that of another one"
    );
    node.config.node_id = None;
    let (world, data_dir) = (World::default(), node.data_dir().unwrap());
    drop(data_dir);
    let others: Vec<_> = (2..=3)
        .map(|id| Node::new(id, three()).start(&world, usize::MAX, true))
        .collect();
    let (identity, _) = soon(node.start(&world, usize::MAX, true)).await.unwrap();
    assert_eq!(identity.node_id, 1, "found by its address");
    for task in others {
        soon(task).await.unwrap();
    }
}

/// A founder whose data directory was emptied: during the bootstrap, and while the cluster runs.
#[tokio::test(start_paused = true)]
async fn a_wiped_founder_is_refused() {
    for wiped in [1, 3] {
        let world = World::default();
        let nodes: Vec<Node> = (1..=3).map(|id| Node::new(id, three())).collect();
        let tasks: Vec<_> = nodes
            .iter()
            .map(|node| node.start(&world, usize::MAX, true))
            .collect();
        finish(tasks).await;
        let error = soon(Node::new(wiped, three()).start(&world, usize::MAX, true)).await;
        let error = error.unwrap_err().to_string();
        assert!(
            error.contains("empty the data directories of all founders"),
            "{error}"
        );

        // The other nodes have applied the membership.
        for node in &nodes {
            let data_dir = node.data_dir().unwrap();
            let OwnerRecord::Founder { founders, .. } = data_dir.record() else {
                panic!("{:?}", data_dir.record());
            };
            let membership = Membership::new(vec![[1, 2, 3].into()], founders).unwrap();
            let mut ids = NodeIds::default();
            ids.set_members(&membership);
            node.roster
                .set(&StoredMembership::new(None, membership), &ids);
            data_dir.settle().unwrap();
        }
        let nodes_now: Vec<_> = nodes.iter().map(|node| node.data_dir().unwrap()).collect();
        for (node, data_dir) in nodes.iter().zip(&nodes_now) {
            world.open(node, data_dir, 0, false);
        }
        let error = soon(Node::new(wiped, three()).start(&world, usize::MAX, true)).await;
        let error = error.unwrap_err().to_string();
        assert!(
            error.contains(&format!("nsctl cluster remove {wiped}")),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_folder_of_another_cluster_or_node_or_of_a_removed_one_is_refused() {
    let world = World::default();
    let mut node = Node::new(1, [(1, addr(1))].into());
    soon(node.start(&world, 0, true)).await.unwrap();
    // A node with a cluster ignores its `bootstrap` setting.
    let cluster = node.config.cluster.as_mut().unwrap();
    cluster.bootstrap = Bootstrap::Join {
        seeds: Vec::new(),
        learner: true,
    };
    node.config.node_id = None;
    assert!(node.data_dir().is_ok());
    node.config.cluster_name = "other".to_owned();
    let error = node.data_dir().unwrap_err().to_string();
    assert!(
        error.contains("\"hearth\"") && error.contains("\"other\""),
        "{error}"
    );
    node.config.cluster_name = "hearth".to_owned();
    node.config.node_id = Some(2);
    let error = node.data_dir().unwrap_err().to_string();
    assert!(
        error.contains("node 1") && error.contains("as 2"),
        "{error}"
    );
    node.config.node_id = Some(1);
    node.data_dir()
        .unwrap()
        .set_removed("it was removed")
        .unwrap();
    let error = node.data_dir().unwrap_err().to_string();
    assert_eq!(error, "it was removed");
}

/// The members at two addresses, which answer join requests with the given answers, one after the other.
/// `None` stands for a member that is starting.
struct Members {
    asked: Mutex<Vec<(String, JoinAsk)>>,
    answers: Vec<Option<JoinAnswer>>,
}

struct Seed(String, Arc<Members>);

impl Answer for Seed {
    async fn answer(&self, _: Caller, request: Request) -> Response {
        let Request::Join(ask) = request else {
            panic!("{request:?}");
        };
        let mut asked = self.1.asked.lock();
        let answer = self.1.answers[asked.len()].clone();
        asked.push((self.0.clone(), ask));
        answer.map_or_else(|| Response::Unavailable("not yet".into()), Response::Join)
    }
}

impl Members {
    /// Serves both addresses. Returns the members, and the client of the node that joins.
    fn start(
        node: &Node,
        answers: Vec<Option<JoinAnswer>>,
    ) -> (Arc<Self>, Arc<DataDir>, Strangers) {
        let world = World::default();
        let data_dir = node.data_dir().unwrap();
        let peers = world.open(node, &data_dir, usize::MAX, true);
        let asked = Mutex::default();
        let members = Arc::new(Self { asked, answers });
        for id in [8, 9] {
            let member = Seed(addr(id), Arc::clone(&members));
            world.net.serve(id, Arc::new(member)).detach_all();
        }
        (members, data_dir, peers.strangers())
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_joins_through_the_first_member_that_lets_it_in() {
    let mut node = Node::new(1, three());
    node.config.node_id = None;
    let cluster = node.config.cluster.as_mut().unwrap();
    cluster.bootstrap = Bootstrap::Join {
        seeds: vec![addr(8), addr(9)],
        learner: true,
    };
    let cluster = cluster.clone();
    let later = || Some(JoinAnswer::Later("there is no leader".into()));
    let welcome = JoinAnswer::Welcome {
        cluster_id: 77,
        node_id: 5,
    };
    let answers = vec![None, later(), later(), Some(welcome)];
    let (members, data_dir, strangers) = Members::start(&node, answers);
    let identity = identity_in_cluster(&data_dir, &node.config, &cluster, &strangers)
        .await
        .unwrap();
    assert_eq!((identity.cluster_id, identity.node_id), (77, 5));
    let asked = std::mem::take(&mut *members.asked.lock());
    let through: Vec<&str> = asked.iter().map(|(addr, _)| addr.as_str()).collect();
    assert_eq!(through, ["host8:1", "host9:1", "host8:1", "host9:1"]);
    for (_, ask) in &asked {
        assert_eq!(ask.incarnation, identity.incarnation);
        assert!(ask.learner && ask.node_id.is_none() && ask.peer_addr == addr(1));
    }
    // The identity is saved, and no request is needed any more.
    let (_, data_dir, strangers) = Members::start(&node, Vec::new());
    let again = identity_in_cluster(&data_dir, &node.config, &cluster, &strangers)
        .await
        .unwrap();
    assert_eq!(again, identity);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_crashed_while_joining_asks_as_the_same_one() {
    let mut node = Node::new(1, three());
    let cluster = node.config.cluster.as_mut().unwrap();
    cluster.bootstrap = Bootstrap::Join {
        seeds: vec![addr(9)],
        learner: false,
    };
    let cluster = cluster.clone();
    let mut incarnations = BTreeSet::new();
    for _ in 0..2 {
        let (members, data_dir, strangers) = Members::start(&node, vec![None; 100]);
        let asking = identity_in_cluster(&data_dir, &node.config, &cluster, &strangers);
        let crashed = tokio::time::timeout(Duration::from_secs(1), asking).await;
        assert!(crashed.is_err());
        let asked = std::mem::take(&mut *members.asked.lock());
        incarnations.extend(asked.into_iter().map(|(_, ask)| ask.incarnation));
    }
    assert_eq!(incarnations.len(), 1);
    let refusal = JoinAnswer::Refused("the id 1 is taken".into());
    let (_, data_dir, strangers) = Members::start(&node, vec![Some(refusal)]);
    let refused = identity_in_cluster(&data_dir, &node.config, &cluster, &strangers).await;
    assert!(matches!(refused, Err(StartError::Identity(reason)) if reason.contains("is taken")));

    // The members belong to a cluster of another name, and refuse the connection itself.
    node.config.cluster_name = "other".to_owned();
    let (members, data_dir, strangers) = Members::start(&node, Vec::new());
    let refused = identity_in_cluster(&data_dir, &node.config, &cluster, &strangers).await;
    let Err(StartError::Identity(reason)) = refused else {
        panic!("{refused:?}");
    };
    assert!(
        reason.contains("\"hearth\"") && reason.contains("\"other\""),
        "{reason}"
    );
    assert!(members.asked.lock().is_empty());
}
