//! Tests of the order of a node's writes, with leaders that answer each proposal when and as the test says.

use super::*;
use crate::leader::fence::Fence;

/// A proposal that has reached a leader.
struct Arrived {
    leader: u64,
    record: ProposalRecord,
    answer: oneshot::Sender<ProposeAnswer>,
}

impl Arrived {
    fn list(&self) -> &[crate::types::NumberedCommand] {
        match &self.record {
            ProposalRecord::Commands { list, .. } => list,
            ProposalRecord::OpenSession { .. } => &[],
        }
    }

    fn answer(self, answer: ProposeAnswer) {
        // The writer no longer listens to a leader that was replaced.
        let _ = self.answer.send(answer);
    }

    fn reply(self, reply: NumberedReply) {
        let replies = vec![reply; self.list().len()];
        self.answer(ProposeAnswer::Replies { index: 1, replies });
    }

    fn apply(self) {
        self.reply(NumberedReply::Applied(Reply::Done));
    }

    fn refuse(self) {
        self.answer(ProposeAnswer::NotProposed("it does not lead".to_owned()));
    }

    fn lose(self) {
        self.answer(ProposeAnswer::Unknown("the connection ended".to_owned()));
    }
}

/// A leader that passes its proposals to the test.
#[derive(Clone)]
struct Puppet {
    id: u64,
    arrivals: mpsc::UnboundedSender<Arrived>,
}

impl Puppet {
    fn pass_on(&self, record: ProposalRecord) -> impl Future<Output = ProposeAnswer> + use<> {
        let (answer, answered) = oneshot::channel();
        let leader = self.id;
        let _ = self.arrivals.send(Arrived {
            leader,
            record,
            answer,
        });
        async {
            answered
                .await
                .unwrap_or(ProposeAnswer::Unknown(String::new()))
        }
    }
}

impl Answer for Puppet {
    async fn answer(&self, _: Peer, request: Request) -> Response {
        match request {
            Request::Propose(record) => Response::Propose(self.pass_on(record).await),
            other => panic!("{other:?}"),
        }
    }
}

type Write = JoinHandle<Result<Reply, WriteError>>;

/// The writer of node 1, and what it proposes to itself and to the nodes 2 and 3.
struct Scene {
    writer: Writer,
    leadership: Leadership,
    arrivals: mpsc::UnboundedReceiver<Arrived>,
}

impl Scene {
    async fn led_by(leader: u64) -> Self {
        let (sender, arrivals) = mpsc::unbounded_channel();
        let puppet = |id| Puppet {
            id,
            arrivals: sender.clone(),
        };
        let net = Net::default();
        for id in [2, 3] {
            net.serve(id, Arc::new(puppet(id))).detach_all();
        }
        let own = puppet(ME);
        let proposals = Proposals::through(Fence(watch::channel(None).1), move |proposal, done| {
            let answer = own.pass_on(record(proposal));
            tokio::spawn(async move { done.on_complete(raft_result(answer.await)) });
        });
        let leadership = Leadership::new(ME, Duration::from_secs(1), || Some(Duration::ZERO));
        leadership.set_leader(Some(leader));
        let route = Route {
            leadership: leadership.clone(),
            proposals,
            peers: net.connected(&[2, 3]).await,
        };
        let counters = Arc::<Counters>::default();
        counters.applied.raise(u64::MAX);
        let (writer, _) = Writer::start(route, counters, Pace::Entries(8));
        let mut scene = Self {
            writer,
            leadership,
            arrivals,
        };
        scene.open_session(1).await;
        scene
    }

    async fn open_session(&mut self, id: u64) {
        let opening = self.expect(&[]).await;
        opening.answer(ProposeAnswer::Session {
            index: id,
            id: Some(id),
        });
    }

    /// Returns the next proposal, which must have the commands for these names.
    async fn expect(&mut self, names: &[&str]) -> Arrived {
        let next = tokio::time::timeout(Duration::from_secs(600), self.arrivals.recv());
        let arrived = next.await.unwrap().unwrap();
        let found = Vec::from_iter(arrived.list().iter().map(|it| name(&it.command)));
        assert_eq!(found, names);
        arrived
    }

    /// Checks that nothing is proposed for longer than any pause between two tries.
    async fn expect_nothing(&mut self) {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let next = self.arrivals.try_recv().map(|arrived| arrived.record);
        assert!(next.is_err(), "{next:?}");
    }

    fn write(&self, name: &str, millis: u64) -> Write {
        let (writer, command) = (self.writer.clone(), register(name));
        tokio::spawn(async move { writer.write(command, within(millis)).await })
    }

    /// Begins a write without a hurry, and returns it with its proposal.
    async fn begin(&mut self, name: &str) -> (Write, Arrived) {
        let write = self.write(name, 600_000);
        (write, self.expect(&[name]).await)
    }
}

async fn check_done(writes: impl IntoIterator<Item = Write>) {
    for write in writes {
        assert_eq!(write.await.unwrap(), Ok(Reply::Done));
    }
}

#[tokio::test(start_paused = true)]
async fn failed_packages_go_again_together_and_in_the_order_of_their_numbers() {
    for leader in [ME, 2] {
        let mut scene = Scene::led_by(leader).await;
        let (a, first) = scene.begin("a").await;
        let (b, second) = scene.begin("b").await;
        let (c, third) = scene.begin("c").await;
        third.refuse();
        scene.expect_nothing().await;
        second.lose();
        let d = scene.write("d", 600_000);
        scene.expect_nothing().await;
        first.refuse();
        let mut again = Vec::new();
        for name in ["a", "b", "c", "d"] {
            again.push(scene.expect(&[name]).await);
        }
        again.into_iter().for_each(Arrived::apply);
        check_done([a, b, c, d]).await;
    }
}

/// Raft's runtime is of this kind. It runs the task that was spawned last before the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn packages_that_go_at_one_moment_arrive_in_order() {
    let mut scene = Scene::led_by(ME).await;
    let mut writes = Vec::new();
    let mut proposals = Vec::new();
    for name in ["a", "b", "c"] {
        let (write, proposal) = scene.begin(name).await;
        writes.push(write);
        proposals.push(proposal);
    }
    scene.leadership.set_leader(None);
    proposals.into_iter().for_each(Arrived::lose);
    scene.expect_nothing().await;
    scene.leadership.set_leader(Some(2));
    for name in ["a", "b", "c"] {
        scene.expect(&[name]).await.apply();
    }
    check_done(writes).await;
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_forwards_nothing_before_it_knows_the_fate_of_its_own_entries() {
    let mut scene = Scene::led_by(ME).await;
    let (a, uncommitted) = scene.begin("a").await;
    scene.leadership.set_leader(Some(2));
    let b = scene.write("b", 600_000);
    scene.expect_nothing().await;
    uncommitted.lose();
    for name in ["a", "b"] {
        let forwarded = scene.expect(&[name]).await;
        assert_eq!(forwarded.leader, 2);
        forwarded.apply();
    }
    check_done([a, b]).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_elected_again_gets_nothing_new_before_it_has_answered() {
    let mut scene = Scene::led_by(2).await;
    let (a, discarded) = scene.begin("a").await;
    scene.leadership.set_leader(None);
    scene.leadership.set_leader(Some(2));
    let b = scene.write("b", 600_000);
    scene.expect_nothing().await;
    discarded.lose();
    scene.expect(&["a"]).await.apply();
    scene.expect(&["b"]).await.apply();
    check_done([a, b]).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_caller_has_given_up_is_not_sent_again_and_the_next_one_voids_it() {
    for leader in [ME, 2] {
        let mut scene = Scene::led_by(leader).await;
        let a = scene.write("a", 100);
        let first = scene.expect(&["a"]).await;
        let given_up = first.list()[0].seq;
        assert!(matches!(a.await.unwrap(), Err(WriteError::Unknown(_))));
        let b = scene.write("b", 600_000);
        scene.expect_nothing().await;
        first.lose();
        let next = scene.expect(&["b"]).await;
        assert_eq!(next.list()[0].acked_upto, given_up);
        next.apply();
        check_done([b]).await;
        scene.expect_nothing().await;
    }
}

#[tokio::test(start_paused = true)]
async fn of_an_entry_in_doubt_only_the_commands_whose_callers_wait_go_again() {
    let mut scene = Scene::led_by(2).await;
    scene.leadership.set_leader(None);
    let a = scene.write("a", 600_000);
    let b = scene.write("b", 1000);
    scene.expect_nothing().await;
    scene.leadership.set_leader(Some(2));
    let both = scene.expect(&["a", "b"]).await;
    let numbers = Vec::from_iter(both.list().iter().map(|it| it.seq));
    assert!(matches!(b.await.unwrap(), Err(WriteError::Unknown(_))));
    both.lose();
    let again = scene.expect(&["a"]).await;
    assert_eq!(again.list()[0].seq, numbers[0]);
    // While the number of "a" is open, no command can acknowledge that of "b".
    let c = scene.write("c", 600_000);
    scene.expect_nothing().await;
    again.apply();
    let next = scene.expect(&["c"]).await;
    assert_eq!(next.list()[0].acked_upto, numbers[1]);
    next.apply();
    check_done([a, c]).await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_write_does_not_fail_because_the_leader_took_a_later_one() {
    let mut scene = Scene::led_by(2).await;
    let (a, first) = scene.begin("a").await;
    let (b, second) = scene.begin("b").await;
    first.refuse();
    second.apply();
    scene.expect(&["a"]).await.apply();
    check_done([a, b]).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_reply_is_fetched_although_a_later_write_is_applied() {
    let mut scene = Scene::led_by(2).await;
    let (a, first) = scene.begin("a").await;
    let (b, second) = scene.begin("b").await;
    second.apply();
    first.lose();
    scene.expect(&["a"]).await.apply();
    check_done([a, b]).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_failure_writes_overlap_again_once_the_leader_has_applied_one() {
    let mut scene = Scene::led_by(2).await;
    let (a, first) = scene.begin("a").await;
    let (b, second) = scene.begin("b").await;
    first.refuse();
    second.refuse();
    let first = scene.expect(&["a"]).await;
    let second = scene.expect(&["b"]).await;
    let c = scene.write("c", 600_000);
    scene.expect_nothing().await;
    first.apply();
    let third = scene.expect(&["c"]).await;
    let (d, fourth) = scene.begin("d").await;
    [second, third, fourth].into_iter().for_each(Arrived::apply);
    check_done([a, b, c, d]).await;
}

#[tokio::test(start_paused = true)]
async fn writes_keep_their_order_in_a_new_session() {
    let mut scene = Scene::led_by(2).await;
    let (a, first) = scene.begin("a").await;
    let (b, second) = scene.begin("b").await;
    first.reply(NumberedReply::SessionExpired);
    scene.open_session(2).await;
    let c = scene.write("c", 600_000);
    scene.expect_nothing().await;
    second.reply(NumberedReply::SessionExpired);
    scene.expect(&["a", "b"]).await.apply();
    scene.expect(&["c"]).await.apply();
    check_done([a, b, c]).await;
}
