//! What each voter tries, so that the verdict need not be inferred: its disk, new connections to the other voters, and the name
//! service at their addresses and at the floating one.
//!
//! This module only gathers facts, and `verdict` judges them. A question between nodes is a [`Question`] in JSON. Nodes of
//! earlier releases give an empty answer, or none.

mod board;
mod disk;
mod door;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use hearth_raft::{AskMemberError, MemberInfo};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use self::board::{Attempt, Board, Task, Trial, USUAL_DURATION_MAX};
pub(in crate::service) use self::board::{Fault, Outcome, VALIDITY};
use self::door::Arrivals;
pub(crate) use self::door::GREETING;
pub(in crate::service) use self::door::client_address;
use super::enforced::label;
use super::floating::{Holder, Report};
use crate::service::Service;

/// The timeout of each step of an attempt.
const STEP_TIMEOUT: Duration = Duration::from_secs(4);

/// Time between two looks for trials that are due: while all pass, and while one does not.
const LOOK_INTERVALS: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(1));

#[derive(Debug, Serialize, Deserialize)]
enum Question {
    /// Makes the trials that are due for a verdict. The answer is [`Facts`].
    Trials,
    /// The answer is [`Facts::client_port`].
    ClientPort,
    /// Announces a trial from this source. The answer is true if it will be recognised.
    Expect(SocketAddr),
}

impl Question {
    fn bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// What a voter has tried.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::service) struct Facts {
    pub(in crate::service) disk: Outcome,
    /// New connections to the other voters, by their ids.
    pub(in crate::service) peers: BTreeMap<u64, Outcome>,
    /// Connections to their name services.
    pub(in crate::service) client_ports: BTreeMap<u64, Outcome>,
    /// The address of its own name service, if other machines are meant to connect to that.
    pub(in crate::service) client_port: Option<SocketAddr>,
    /// The time since a client of another machine last arrived there.
    pub(in crate::service) client_age: Option<Duration>,
    pub(in crate::service) floating: Option<Report>,
}

/// What a voter has tried at the floating address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::service) struct AddressFacts {
    /// The holder that `outcome` is about.
    pub(in crate::service) holder: Option<u64>,
    pub(in crate::service) outcome: Outcome,
    /// True if it has ever reached the address.
    pub(in crate::service) has_reached: bool,
    /// The time for which it has not reached the address, whoever held it.
    pub(in crate::service) unreached_for: Option<Duration>,
    /// True if it has reached the name service of a voter meanwhile, so that the firewalls admit it as a client.
    pub(in crate::service) is_admitted: bool,
    /// True if no member holds the address, and yet some machine answers there.
    pub(in crate::service) is_taken: bool,
    /// The time since a client of another machine last arrived here by the floating address.
    pub(in crate::service) client_age: Option<Duration>,
    /// The same for the trial of another voter.
    pub(in crate::service) trial_age: Option<Duration>,
}

/// The voters that have answered, by their ids. One of an earlier release has no facts.
pub(in crate::service) type Told = BTreeMap<u64, Option<Facts>>;

/// The trials of this node.
#[derive(Debug, Default)]
pub(in crate::service) struct Trials {
    board: watch::Sender<Board>,
    /// Notified when trials may be due before their time.
    pub(super) hurry: Notify,
    arrivals: Mutex<Arrivals>,
    data_dir: OnceLock<PathBuf>,
    client_port: OnceLock<SocketAddr>,
}

impl Service {
    /// Tells the data directory, and the address at which other machines reach the name service without a NAT.
    pub(crate) fn set_trial_places(
        &self,
        data_dir: Option<PathBuf>,
        client_port: Option<SocketAddr>,
    ) {
        let _ = data_dir.map(|it| self.trials.data_dir.set(it));
        let _ = client_port.map(|it| self.trials.client_port.set(it));
    }

    /// Makes the trials when they are due.
    pub(crate) async fn keep_trying(&self) -> Infallible {
        tokio::select! {
            never = self.make_attempts() => never,
            never = self.watch_disk() => never,
        }
    }

    async fn make_attempts(&self) -> Infallible {
        let (board, mut attempts) = (&self.trials.board, FuturesUnordered::new());
        loop {
            let (tasks, mut due) = (self.tasks(), Vec::new());
            board.send_modify(|board| due = board.begin(tasks));
            attempts.extend(
                due.into_iter()
                    .map(async |task| (task, self.attempt(task).await)),
            );
            let interval = match board.borrow().is_unsettled() {
                false => LOOK_INTERVALS.0,
                true => LOOK_INTERVALS.1,
            };
            tokio::select! {
                Some((task, attempt)) = attempts.next() => self.end_attempt(task, attempt),
                () = self.trials.hurry.notified() => {}
                () = sleep(interval) => {}
            }
        }
    }

    fn voters(&self) -> Vec<MemberInfo> {
        let mut members = self.replica.members().unwrap_or_default();
        members.retain(|it| it.voter);
        members
    }

    /// Returns true if this node has a vote.
    pub(in crate::service) fn votes(&self) -> bool {
        self.voters()
            .iter()
            .any(|it| it.id == self.replica.node_id())
    }

    fn tasks(&self) -> Vec<Task> {
        let (voters, own) = (self.voters(), self.replica.node_id());
        if !voters.iter().any(|it| it.id == own) {
            return Vec::new();
        }
        let task = |trial, is_periodic| Task {
            trial,
            holder: None,
            is_periodic,
        };
        let board = self.trials.board.borrow();
        // An idle node that nobody asks does not write to its disk, unless that must show a recovery.
        let has_failed = matches!(board.outcome(Trial::Disk), Outcome::Failed(_));
        let mut tasks = Vec::from_iter(
            self.trials
                .data_dir
                .get()
                .map(|_| task(Trial::Disk, has_failed)),
        );
        for id in voters.iter().map(|it| it.id).filter(|id| *id != own) {
            tasks.push(task(Trial::Peer(id), true));
            tasks.push(task(Trial::ClientPort(id), board.doubts_address()));
        }
        match self.floating_holder() {
            Holder::Nobody => tasks.push(task(Trial::Vacancy, true)),
            Holder::Another(id) => tasks.push(Task {
                holder: Some(id),
                ..task(Trial::Address, true)
            }),
            Holder::NotToBeTried => {}
        }
        tasks
    }

    async fn attempt(&self, task: Task) -> Attempt {
        let floating = self.floating_address();
        let voter = |id| self.voters().into_iter().find(|it| it.id == id);
        let tried = async {
            match task.trial {
                Trial::Disk => Some(disk::attempt(self.trials.data_dir.get()?).await),
                Trial::Peer(id) => {
                    Some(match self.replica.try_connection(id, STEP_TIMEOUT).await {
                        Ok(()) => Attempt::Passed,
                        Err(reason) => Attempt::Failed(Fault::Error(reason)),
                    })
                }
                Trial::ClientPort(id) => Some(
                    self.try_client_port(&voter(id)?)
                        .await
                        .unwrap_or_else(|early| early),
                ),
                Trial::Address => {
                    let tried = self.try_address(floating?, task.holder?).await;
                    Some(tried.unwrap_or_else(|early| early))
                }
                Trial::Vacancy => Some(self.try_vacancy(floating?).await),
            }
        };
        tried.await.unwrap_or(Attempt::Void)
    }

    /// Records an attempt, and logs a voter to which only the open connection still works.
    fn end_attempt(&self, task: Task, attempt: Attempt) {
        let board = &self.trials.board;
        let had_failed = matches!(board.borrow().outcome(task.trial), Outcome::Failed(_));
        board.send_modify(|board| board.end(task, attempt));
        let outcome = board.borrow().outcome(task.trial);
        if let (Trial::Peer(id), Outcome::Failed(Fault::Error(reason))) = (task.trial, outcome)
            && !had_failed
            && self.replica.is_connected_to(id)
            && let Some(voter) = self.voters().iter().find(|it| it.id == id)
        {
            tracing::warn!(
                fix = "run `nsctl cluster health` before you stop a node",
                "cannot open a new connection to {}: {reason}",
                label(voter)
            );
        }
    }

    /// Makes the trials that are due for a verdict, and waits for them as long as they usually take.
    async fn own_facts(&self) -> Facts {
        let trials = &self.trials;
        trials.board.send_modify(|board| board.is_asked = true);
        trials.hurry.notify_one();
        let mut board = trials.board.subscribe();
        let known = async { drop(board.wait_for(|it| !it.is_about_to_know()).await) };
        let _ = timeout(USUAL_DURATION_MAX, known).await;
        let (voters, own) = (self.voters(), self.replica.node_id());
        let of_each = |trial: fn(u64) -> Trial| {
            let (board, others) = (
                trials.board.borrow(),
                voters.iter().filter(|it| it.id != own),
            );
            others
                .map(|it| (it.id, board.outcome(trial(it.id))))
                .collect()
        };
        let client_age = trials.arrivals.lock().at_own.as_ref().map(Instant::elapsed);
        Facts {
            disk: self.disk_outcome(),
            peers: of_each(Trial::Peer),
            client_ports: of_each(Trial::ClientPort),
            client_port: trials.client_port.get().copied(),
            client_age,
            floating: self.floating_report(),
        }
    }

    /// Returns what this node has tried at the floating address.
    pub(super) fn address_facts(&self) -> AddressFacts {
        let [client_age, trial_age] = {
            let arrivals = self.trials.arrivals.lock();
            [arrivals.at_floating, arrivals.trial_at_floating].map(|it| Some(it?.elapsed()))
        };
        let board = self.trials.board.borrow();
        let (holder, unreached_for) = board.address();
        AddressFacts {
            holder,
            outcome: board.outcome(Trial::Address),
            has_reached: board.has_reached_address,
            unreached_for,
            is_admitted: board.is_admitted(),
            is_taken: matches!(board.outcome(Trial::Vacancy), Outcome::Failed(_)),
            client_age,
            trial_age,
        }
    }

    /// Asks all voters for their trials. `timeout` begins when these have had their usual time.
    pub(super) async fn trial_facts(&self, timeout: Duration) -> Told {
        let ask = async |voter: MemberInfo| {
            if voter.id == self.replica.node_id() {
                return Some((voter.id, Some(self.own_facts().await)));
            }
            let (question, timeout) = (Question::Trials.bytes(), USUAL_DURATION_MAX + timeout);
            match self.replica.ask_member(voter.id, question, timeout).await {
                Ok(answer) => Some((voter.id, serde_json::from_slice(&answer).ok())),
                Err(AskMemberError::Unsupported(_)) => Some((voter.id, None)),
                Err(_) => None,
            }
        };
        let answers = join_all(self.voters().into_iter().map(ask)).await;
        answers.into_iter().flatten().collect()
    }

    /// Answers a [`Question`]. The answer to any other bytes is empty.
    pub(crate) async fn trials_answer(&self, question: &[u8]) -> Vec<u8> {
        let answer = match serde_json::from_slice(question) {
            Ok(Question::Trials) => serde_json::to_vec(&self.own_facts().await),
            Ok(Question::ClientPort) => serde_json::to_vec(&self.trials.client_port.get()),
            Ok(Question::Expect(source)) => {
                serde_json::to_vec(&self.trials.arrivals.lock().expect(source))
            }
            Err(_) => Ok(Vec::new()),
        };
        answer.unwrap_or_default()
    }
}

/// Returns true if this process lacks a file or memory, which tells nothing about what it has tried.
fn lacks_resources(error: &io::Error) -> bool {
    use crate::platform::{NO_FILE, NO_MEMORY};
    let mut lacks = NO_FILE.iter().chain(NO_MEMORY);
    lacks.any(|it| error.raw_os_error() == Some(it.raw_os_error()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_the_first_release_with_trials_are_understood() {
        let questions = [
            Question::Trials,
            Question::ClientPort,
            Question::Expect(([10, 0, 0, 2], 7).into()),
        ];
        let questions = questions.map(|it| String::from_utf8(it.bytes()).unwrap());
        assert_eq!(
            questions,
            [
                r#""Trials""#,
                r#""ClientPort""#,
                r#"{"Expect":"10.0.0.2:7"}"#
            ]
        );
        let text = r#"{"disk":"Passed","peers":{"2":{"Failed":{"Error":"refused"}},"3":"NotKnown"},
            "client_ports":{"2":"Skipped"},"client_port":"0.0.0.0:9090","client_age":{"secs":3,"nanos":0},
            "floating":{"address":"10.0.0.9:9090","is_held":false,"is_checked":true,"is_leaving":false,"is_abandoned":false,
                "is_disputed":false,"is_starting":false,"file":"ab","tried":{"holder":2,"outcome":{"Failed":"Stranger"},
                "has_reached":true,"unreached_for":{"secs":5,"nanos":0},"is_admitted":true,"is_taken":false,"client_age":null,"trial_age":null}}}"#;
        let facts: Facts = serde_json::from_str(text).unwrap();
        let stored: serde_json::Value = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_value(facts).unwrap(), stored);
    }
}
