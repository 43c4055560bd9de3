//! Checks the entries of a source and hands them to the connections.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use hearth_cli::NAME_SERVER;
use hearth_wire::Uri;
use tokio::sync::mpsc::Sender;

use super::batches::{OnConflict, Rules};
use super::tally::Tally;
use crate::nsctl::formats::entry::{Entry, Unreadable};
use crate::nsctl::formats::sink::Found;

/// Number of bytes of entries after which the source waits for the connections. Their queues count entries only, and
/// would hold gigabytes of large ones.
const AHEAD_LEN_MAX: usize = 32 << 20;

/// Time between two looks at the connections during that wait.
const PAUSE: Duration = Duration::from_millis(5);

/// The way from the thread that reads the source to the connections.
pub(super) struct Feed {
    senders: Vec<Sender<Entry>>,
    rules: Rules,
    tally: Arc<Tally>,
    hasher: RandomState,
    /// The hash of each name so far, and that of its last URI and tags.
    seen: HashMap<u64, u64>,
    /// The number of entries that were refused or handed on.
    count: u64,
    /// The number of bytes that were handed on since the last wait.
    ahead_len: usize,
}

impl Feed {
    pub(super) fn new(senders: Vec<Sender<Entry>>, rules: Rules, tally: Arc<Tally>) -> Self {
        Self {
            senders,
            rules,
            tally,
            hasher: RandomState::new(),
            seen: HashMap::new(),
            count: 0,
            ahead_len: 0,
        }
    }

    /// Takes what a reader has found. Blocks while the connections are busy, and breaks if they have ended.
    pub(super) fn take(&mut self, found: Found) -> ControlFlow<()> {
        match found {
            Found::Warning(text) => self.tally.warn(&text),
            Found::Unreadable(Unreadable { place, reason }) => self.refuse(&place, &reason),
            Found::Entry(entry) if entry.name == NAME_SERVER => {}
            Found::Entry(entry) if entry.is_leased => {
                self.count += 1;
                self.tally.leased(&entry);
            }
            Found::Entry(entry) => match Uri::parse(&entry.registration.uri, self.rules.ns_port) {
                Ok(_) => return self.send(entry),
                Err(error) => self.refuse(&entry, &error.to_string()),
            },
        }
        ControlFlow::Continue(())
    }

    fn refuse(&mut self, place: &dyn ToString, reason: &str) {
        self.count += 1;
        self.tally.refused(place, reason);
    }

    fn send(&mut self, entry: Entry) -> ControlFlow<()> {
        let name = self.hasher.hash_one(&entry.name);
        let content = self
            .hasher
            .hash_one((&entry.registration.uri, &entry.registration.metadata));
        if self
            .seen
            .insert(name, content)
            .is_some_and(|before| before != content)
        {
            let rule = match self.rules.on_conflict {
                OnConflict::Overwrite => "the last entry counts",
                _ => "only --on-conflict overwrite lets a later entry replace it",
            };
            self.tally.warn(&format!(
                "{entry}: the source has this name already, with another URI or other tags; {rule}"
            ));
        }
        self.count += 1;
        self.ahead_len += entry.len();
        // Entries of one name go to one connection, which keeps their order.
        let sender = &self.senders[name as usize % self.senders.len()];
        if sender.blocking_send(entry).is_err() {
            return ControlFlow::Break(());
        }
        if self.ahead_len > AHEAD_LEN_MAX {
            self.ahead_len = 0;
            while self.tally.counts().total() < self.count {
                if self.senders.iter().any(Sender::is_closed) {
                    return ControlFlow::Break(());
                }
                std::thread::sleep(PAUSE);
            }
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tokio::sync::mpsc;

    use super::*;

    #[test]
    #[ignore = "slow"]
    fn large_entries_do_not_pile_up() {
        let (sender, mut receiver) = mpsc::channel(512);
        let tally = Arc::new(Tally::new(None, false));
        let rules = Rules {
            on_conflict: OnConflict::Skip,
            is_dry_run: false,
            ns_port: 1,
        };
        let mut feed = Feed::new(vec![sender], rules, tally.clone());
        let reader = std::thread::spawn(move || {
            let entry = Entry::new(
                "n".repeat(AHEAD_LEN_MAX / 2),
                "PYRO:o@h:1".into(),
                BTreeSet::new(),
                None,
            );
            let is_taken = |_: &u32| feed.take(Found::Entry(entry.clone())).is_continue();
            (0..9).take_while(is_taken).count()
        });
        // The second pair is sent once the first is done. It is never done, so its second entry is not answered.
        for is_done in [true, true, false, false] {
            receiver.blocking_recv().unwrap();
            if is_done {
                tally.added();
            }
        }
        drop(receiver);
        assert_eq!(reader.join().unwrap(), 3);
    }
}
