//! The pipeline against a member whose responses the test gives, in virtual time.

use std::collections::BTreeSet;

use futures::Stream;
use hearth_storage::{Command, IfTaken};
use openraft::errors::NetworkError;
use openraft::raft::AppendError;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::*;
use crate::codec::log_id;
use crate::types::{NumberedCommand, Payload, Proposal, Vote};

#[derive(Default)]
struct Member(Mutex<Vec<(Append, oneshot::Sender<Appended>)>>);

impl Receiver for Member {
    async fn append(&self, append: Append, _: Duration) -> Appended {
        let (respond, response) = oneshot::channel();
        self.0.lock().push((append, respond));
        response.await.unwrap()
    }

    fn spacing(&self) -> Duration {
        Duration::ZERO
    }

    async fn ping(&self, _: Duration) -> bool {
        false
    }
}

impl Member {
    /// Returns the appends that arrive while none is answered.
    async fn collect(
        &self,
        responses: &mut (impl Stream + Unpin),
    ) -> Vec<(Append, oneshot::Sender<Appended>)> {
        let waited = timeout(Duration::from_secs(600), responses.next()).await;
        assert!(waited.is_err());
        std::mem::take(&mut self.0.lock())
    }
}

fn id(index: u64) -> LogId {
    log_id(1, 1, index)
}

/// Returns requests without end, each with two entries of about `len` bytes.
fn requests(len: usize, committed: u64) -> impl Stream<Item = Request> {
    let entry = move |index| {
        let command = Command::Register {
            name: "x".repeat(len),
            uri: String::new(),
            tags: BTreeSet::new(),
            if_taken: IfTaken::Refuse,
        };
        let numbered = NumberedCommand {
            session: 1,
            seq: index,
            acked_upto: 0,
            command,
        };
        LogEntry {
            log_id: id(index),
            payload: Payload::Normal(Proposal::Commands(vec![numbered].into())),
        }
    };
    stream::iter((0..).step_by(2)).map(move |prev| Request {
        vote: Vote::new_committed(1, 1),
        prev_log_id: Some(id(prev)),
        entries: vec![entry(prev + 1), entry(prev + 2)],
        leader_commit: Some(id(committed)),
    })
}

#[tokio::test(start_paused = true)]
async fn a_stopped_member_is_sent_a_bounded_number_of_requests_and_bytes() {
    let (fast, unknown) = (Portion(usize::MAX), Portion::default());
    for (portion, len, count) in [(fast, 1, 128), (fast, 100_000, 21), (unknown, 5000, 4)] {
        let (mut pipeline, member) = (Pipeline::default(), Member::default());
        pipeline.portion = portion;
        let mut responses = pipeline.run(&member, requests(len, 0).boxed());
        let sent = member.collect(&mut responses).await;
        let ends = Vec::from_iter(sent.iter().map(|(append, _)| append.last.unwrap().index));
        assert_eq!(ends, Vec::from_iter((1..=count).map(|number| 2 * number)));
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_behind_a_failure_is_confirmed_and_the_next_append_goes_alone() {
    let (log_id, hint) = (id(2), None);
    let failures: [Appended; 4] = [
        Ok(Ok(Some(id(3)))),
        Ok(Err(AppendError::Conflict { log_id, hint })),
        Ok(Err(AppendError::HigherVote(Vote::new(2, 2)))),
        Err(RPCError::Network(NetworkError::from_string("broken"))),
    ];
    for failure in failures {
        let (mut pipeline, member) = (Pipeline::default(), Member::default());
        let mut responses = pipeline.run(&member, requests(1, 0).take(4).boxed());
        for (append, respond) in member.collect(&mut responses).await.into_iter().rev() {
            let response = match append.last == Some(id(4)) {
                true => failure.clone(),
                false => Ok(Ok(append.last)),
            };
            respond.send(response).unwrap();
        }
        let responses: Vec<_> = responses.collect().await;
        assert_eq!(responses, [Ok(Ok(Some(id(2)))), failure]);

        let mut responses = pipeline.run(&member, requests(1, 0).take(4).boxed());
        let mut sent = member.collect(&mut responses).await;
        assert_eq!(sent.len(), 1);
        sent.remove(0).1.send(Ok(Ok(Some(id(2))))).unwrap();
        responses.next().await;
        assert_eq!(member.collect(&mut responses).await.len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_follows_a_backlog_that_was_cut() {
    let (mut pipeline, member) = (Pipeline::default(), Member::default());
    let input = requests(1, 9).take(1).chain(requests(20_000, 9).skip(1));
    let mut responses = pipeline.run(&member, input.boxed());
    for (append, respond) in member.collect(&mut responses).await {
        respond.send(Ok(Ok(append.last))).unwrap();
    }
    let responses: Vec<_> = responses.take(3).collect().await;
    assert_eq!(responses, [2, 3].map(|index| Ok(Ok(Some(id(index))))));
}
