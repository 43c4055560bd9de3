//! The clients that wait for a store whose writes take long.

use std::collections::VecDeque;
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use super::outcome::Group;

/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_millis(5);

/// A pause that is shorter than this is not worth the sleep.
const PAUSE_MIN: Duration = Duration::from_micros(100);

/// Time between two looks at the queue.
const LOOK_INTERVAL: Duration = Duration::from_micros(50);

/// Lets one write of a slow store serve all clients that keep it busy. Those that were answered together send their
/// next commands a moment later: without a pause the first of them would be written alone, while the others wait, and
/// each client would wait for two writes.
///
/// It sleeps on the thread of the batcher, where a commit of such a store blocks as well. A single client never waits.
#[derive(Debug)]
pub(super) struct Crowd {
    /// Number of groups in the last list.
    list_count: usize,
    proposed_at: Instant,
    /// Number of groups that will come soon: as many as were answered, and those that waited meanwhile.
    expected_count: usize,
    /// End of the pause for them: after half of the time that the last write took.
    until: Instant,
}

impl Default for Crowd {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            list_count: 0,
            proposed_at: now,
            expected_count: 0,
            until: now,
        }
    }
}

impl Crowd {
    /// Records that a list of so many groups was proposed.
    pub(super) fn proposed(&mut self, group_count: usize) {
        self.list_count = group_count;
        self.proposed_at = Instant::now();
    }

    /// Records that the list was answered while so many groups waited.
    pub(super) fn answered(&mut self, waiting_count: usize) {
        let pause = (self.proposed_at.elapsed() / 2).min(PAUSE_MAX);
        self.expected_count = self.list_count + waiting_count;
        self.until = Instant::now();
        if pause >= PAUSE_MIN {
            self.until += pause;
        }
    }

    /// Moves groups from `queue` to `gathered` until as many as expected are there, or the pause is over.
    pub(super) fn gather(
        &self,
        queue: &mut mpsc::Receiver<Group>,
        gathered: &mut VecDeque<Group>,
        count_max: usize,
    ) {
        while gathered.len() < self.expected_count.min(count_max) {
            match queue.try_recv() {
                Ok(group) => gathered.push_back(group),
                Err(mpsc::error::TryRecvError::Empty) if Instant::now() < self.until => {
                    thread::sleep(LOOK_INTERVAL);
                }
                Err(_) => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use tokio::runtime::{Builder, Runtime};
    use tokio::sync::oneshot;

    use super::super::outcome::{Caller, Tracker};
    use super::*;

    static RUNTIME: LazyLock<Runtime> =
        LazyLock::new(|| Builder::new_current_thread().build().expect("a runtime"));

    fn group() -> Group {
        Group {
            commands: Vec::new(),
            caller: Caller {
                tracker: Tracker::default(),
                reply: oneshot::channel().0,
                runtime: RUNTIME.handle().clone(),
                _room: None,
                receipt: None,
                filed: None,
            },
        }
    }

    /// Returns a crowd after a write for `answered_count` clients, during which `waiting_count` others came. The pause
    /// is as given.
    fn after_write(answered_count: usize, waiting_count: usize, pause: Duration) -> Crowd {
        let mut crowd = Crowd::default();
        crowd.proposed(answered_count);
        crowd.answered(waiting_count);
        crowd.until = Instant::now() + pause;
        crowd
    }

    #[test]
    fn those_who_were_answered_are_waited_for() {
        let (sender, mut queue) = mpsc::channel(8);
        let crowd = after_write(2, 1, Duration::from_secs(60));
        let late = thread::spawn(move || {
            for _ in 0..2 {
                thread::sleep(Duration::from_millis(1));
                sender.try_send(group()).expect("there is room");
            }
            sender
        });
        let mut gathered = VecDeque::from([group()]);
        crowd.gather(&mut queue, &mut gathered, 8);
        assert_eq!(gathered.len(), 3);
        drop(late.join().expect("it does not panic"));
    }

    #[test]
    fn nobody_waits_for_clients_that_do_not_come() {
        let (_sender, mut queue) = mpsc::channel(8);
        let mut gathered = VecDeque::from([group()]);
        let single = after_write(1, 0, Duration::from_secs(60));
        single.gather(&mut queue, &mut gathered, 8);
        assert!(Instant::now() < single.until);
        let left = after_write(2, 0, Duration::from_millis(5));
        left.gather(&mut queue, &mut gathered, 8);
        assert!(Instant::now() >= left.until);
        assert_eq!(gathered.len(), 1);
    }
}
