//! One connection of an import: compares and registers its share of the entries, many in one message.
//!
//! The name server decides what is there: names are registered on condition that they are free (`safe=True`), and
//! looked up if they are not. So no list of the target is needed, a program that registers itself during the import
//! keeps its entry, and a repeated import continues where the last one ended. Both kinds of calls end a batch at the
//! first name of the other kind. An import meets long runs of one kind, so each batch is of the kind that the last
//! entry turned out to be.
//!
//! A call that fails for the state of the server, such as a limit on calls or an election, is repeated after a pause.
//! That is safe even if its outcome is unknown: the name is then found to be taken, and equal.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use hearth_cli::{ClientError, IfTaken, NameServer, Record, Registry};
use hearth_wire::{Exception, NamingErrorKind, Uri};
use tokio::sync::{Semaphore, mpsc, watch};

use super::tally::{Counts, Tally};
use crate::nsctl::formats::entry::Entry;
use crate::nsctl::patience::{Patience, may_pass};

/// Maximum number of entries in the batches of all connections together, because the other clients of the name server
/// wait behind them. Hearth commits so many in one round. Large batches thus take turns, and small ones overlap.
const ENTRY_COUNT_MAX: usize = 511;

/// Maximum length of names, URIs and tags of one batch in bytes, unless a single entry is longer.
const BATCH_LEN_MAX: usize = 1 << 20;

/// The number of entries of the first batch.
const ENTRY_COUNT_FIRST: usize = 16;

/// Batches that take less time are followed by larger ones.
const SHORT: Duration = Duration::from_millis(300);

/// Batches that take more time are followed by smaller ones, because the timeout of a call applies to a batch.
const LONG: Duration = Duration::from_secs(2);

/// The treatment of a name that the name server has with another URI or other tags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum OnConflict {
    /// Keep the entry of the name server
    #[default]
    Skip,
    /// Replace it by the imported entry
    Overwrite,
    /// Stop at the first conflict, with exit code 4
    Fail,
}

/// The rules of an import.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules {
    pub(crate) on_conflict: OnConflict,
    /// True to change nothing. Conflicts are then counted and never end the import.
    pub(crate) is_dry_run: bool,
    /// The port of URIs that name no port.
    pub(crate) ns_port: u16,
}

/// The reason why an import ended early.
#[derive(Debug)]
pub(super) enum Ended {
    /// There was a conflict, and the rule is [`OnConflict::Fail`].
    Conflict,
    /// The name server cannot be used any more.
    Failed(ClientError),
}

impl From<ClientError> for Ended {
    fn from(error: ClientError) -> Self {
        Self::Failed(error)
    }
}

/// The URI and the tags of a registered name.
type Present = (Option<Uri>, BTreeSet<String>);

/// The state that the connections of an import share.
#[derive(Clone)]
pub(super) struct Shared {
    /// True once a connection has ended the import.
    stop: watch::Sender<bool>,
    /// One permit for each entry that may be under way.
    room: Arc<Semaphore>,
}

impl Default for Shared {
    fn default() -> Self {
        Self {
            stop: watch::Sender::new(false),
            room: Arc::new(Semaphore::new(ENTRY_COUNT_MAX)),
        }
    }
}

/// One connection with its entries.
pub(super) struct Batches {
    target: NameServer,
    incoming: mpsc::Receiver<Entry>,
    shared: Shared,
    rules: Rules,
    tally: Arc<Tally>,
    /// Entries that were received and not dealt with.
    queue: VecDeque<Entry>,
    /// True if the name server has records. Its lookups may wait for a free name (`--lookup-wait`).
    has_records: bool,
    /// True if the last name was registered already.
    expects_present: bool,
    /// The number of entries of the next batch, 1 to [`ENTRY_COUNT_MAX`].
    entry_count: usize,
    /// The exception of the last call, if it may pass.
    hindrance: Option<Exception>,
    /// Since the first of several such exceptions in a row: the pauses, and the counts of all connections at the last.
    waiting: Option<(Patience, Counts)>,
}

impl Batches {
    pub(super) fn new(
        target: NameServer,
        incoming: mpsc::Receiver<Entry>,
        shared: Shared,
        rules: Rules,
        tally: Arc<Tally>,
    ) -> Self {
        Self {
            target,
            incoming,
            shared,
            rules,
            tally,
            queue: VecDeque::new(),
            has_records: false,
            expects_present: false,
            entry_count: ENTRY_COUNT_FIRST,
            hindrance: None,
            waiting: None,
        }
    }

    /// Deals with all entries that arrive, until there are no more or the import is stopped.
    pub(super) async fn run(mut self) -> Result<(), Ended> {
        // `turn` holds the permits of the current batch. It outlives `work`, so that after an error the import is stopped
        // before another connection gets them.
        let (room, mut turn) = (Arc::clone(&self.shared.room), None);
        let work = async {
            self.prepare().await?;
            while self.receive().await {
                // In a dry run each free name ends a batch.
                let is_single = self.rules.is_dry_run && !self.expects_present;
                let count = fitting(&self.queue, if is_single { 1 } else { self.entry_count });
                if turn.is_none() {
                    turn = room.acquire_many(count as u32).await.ok();
                }
                if *self.shared.stop.borrow() {
                    break;
                }
                if self.expects_present || self.rules.is_dry_run {
                    self.compare(count).await?;
                } else {
                    self.add(count).await?;
                }
                self.pause().await?;
                // A connection keeps its permits while it repeats a call. Otherwise, if the server cannot answer, all
                // connections would wait for their timeouts one after the other before the first gives up.
                turn.take_if(|_| self.waiting.is_none() || self.queue.is_empty());
            }
            Ok(())
        };
        let result = work.await;
        if result.is_err() {
            // The others finish their batches, so that every registration is counted, and begin no more.
            self.shared.stop.send_replace(true);
        }
        result
    }

    /// Keeps the name server from replacing unspecified hosts by the address of this machine.
    async fn prepare(&mut self) -> Result<(), ClientError> {
        let mut registry = Registry::on(self.target.connection().await?);
        let mut patience = Patience::new();
        self.has_records = loop {
            match registry.keep_addresses().await {
                Err(error) if patience.wait_if_busy(&error).await => {}
                Err(ClientError::NotHearth { .. }) => break false,
                // Each entry is then refused with its name.
                Err(error) if error.is_denied() => break true,
                kept => break kept.map(|()| true)?,
            }
        };
        Ok(())
    }

    /// Waits if the last call met a hindrance.
    ///
    /// # Errors
    /// The hindrance, if no connection has got on for a long time.
    async fn pause(&mut self) -> Result<(), Ended> {
        let counts = self.tally.counts();
        let Some(exception) = self.hindrance.take() else {
            // Lookups may succeed while no write does.
            self.waiting.take_if(|(_, seen)| *seen != counts);
            return Ok(());
        };
        // A large batch may never get its turn beside other clients.
        self.entry_count = (self.entry_count / 2).max(1);
        let (patience, seen) = self.waiting.get_or_insert((Patience::new(), counts));
        if std::mem::replace(seen, counts) != counts {
            patience.extend();
        }
        if patience.wait().await {
            return Ok(());
        }
        Err(Ended::Failed(ClientError::Remote {
            address: self.target.address().clone(),
            exception: Box::new(exception),
        }))
    }

    /// Fills the queue. Returns false if it stays empty.
    async fn receive(&mut self) -> bool {
        if self.queue.is_empty() {
            let mut stop = self.shared.stop.subscribe();
            let next = tokio::select! {
                next = self.incoming.recv() => next,
                Ok(_) = stop.wait_for(|is_stopped| *is_stopped) => None,
            };
            let Some(entry) = next else {
                return false;
            };
            self.queue.push_back(entry);
        }
        while self.queue.len() < ENTRY_COUNT_MAX
            && let Ok(entry) = self.incoming.try_recv()
        {
            self.queue.push_back(entry);
        }
        true
    }

    /// Registers the next `count` entries, up to the first one whose name is taken.
    async fn add(&mut self, count: usize) -> Result<(), Ended> {
        let begin = Instant::now();
        let entries = self.queue.iter().take(count).map(pair);
        let results = self.target.register_all(entries, IfTaken::Refuse).await;
        let Some(results) = self.judge(results, count, begin)? else {
            return Ok(());
        };
        for result in results {
            let Some(entry) = self.queue.pop_front() else {
                break;
            };
            match result {
                Ok(()) => self.tally.added(),
                Err(exception) if is(&exception, NamingErrorKind::NameTaken) => {
                    self.expects_present = true;
                    self.queue.push_front(entry);
                }
                Err(exception) => {
                    if let Some(entry) = self.refuse(entry, exception) {
                        self.queue.push_front(entry);
                    }
                }
            }
        }
        Ok(())
    }

    /// Looks up the next `count` entries, up to the first one whose name is free, and applies the rule for conflicts.
    async fn compare(&mut self, count: usize) -> Result<(), Ended> {
        let begin = Instant::now();
        let results = self.look_up(count).await;
        let Some(results) = self.judge(results, count, begin)? else {
            return Ok(());
        };
        let mut replacements = VecDeque::new();
        for result in results {
            let Some(entry) = self.queue.pop_front() else {
                break;
            };
            match result {
                Ok((uri, tags)) => {
                    self.expects_present = true;
                    let wanted = Uri::parse(&entry.registration.uri, self.rules.ns_port);
                    let is_equal =
                        uri.is_some() && wanted.ok() == uri && entry.registration.metadata == tags;
                    // A source may have a name twice. The last entry counts, also if it equals the entry that the
                    // first one replaces.
                    let is_replaced = |other: &Entry| other.name == entry.name;
                    if is_equal && !replacements.iter().any(is_replaced) {
                        self.tally.equal();
                    } else {
                        self.resolve(entry, &mut replacements)?;
                    }
                }
                Err(exception) if is(&exception, NamingErrorKind::UnknownName) => {
                    self.expects_present = false;
                    if self.rules.is_dry_run {
                        self.tally.would_add(&entry);
                    } else {
                        self.queue.push_front(entry);
                    }
                }
                Err(exception) => {
                    if let Some(entry) = self.refuse(entry, exception) {
                        self.queue.push_front(entry);
                    }
                }
            }
        }
        self.replace(replacements).await
    }

    /// Returns the URIs and tags that the name server has for the next `count` entries; `None` for an invalid URI.
    async fn look_up(
        &mut self,
        count: usize,
    ) -> Result<Vec<Result<Present, Exception>>, ClientError> {
        let names: Vec<&str> = self.queue.iter().take(count).map(|it| &*it.name).collect();
        if !self.has_records {
            let results = self.target.lookup_all(names).await?.into_iter();
            return Ok(results
                .map(|it| it.map(|(uri, tags)| (Some(uri), tags)))
                .collect());
        }
        let results = self.target.get_all(&names).await?.into_iter();
        let present = |record: Record| {
            let uri = Uri::parse(&record.uri, self.rules.ns_port).ok();
            (uri, record.metadata.into_iter().collect())
        };
        Ok(results.map(|result| result.map(present)).collect())
    }

    /// Applies the rule for conflicts to an entry.
    fn resolve(&self, entry: Entry, replacements: &mut VecDeque<Entry>) -> Result<(), Ended> {
        match self.rules.on_conflict {
            OnConflict::Skip => self.tally.skipped(&entry),
            OnConflict::Overwrite if self.rules.is_dry_run => self.tally.overwritten(&entry),
            OnConflict::Overwrite => replacements.push_back(entry),
            OnConflict::Fail => {
                self.tally.conflict(&entry);
                if !self.rules.is_dry_run {
                    return Err(Ended::Conflict);
                }
            }
        }
        Ok(())
    }

    /// Registers entries in place of those that the name server has.
    async fn replace(&mut self, mut entries: VecDeque<Entry>) -> Result<(), Ended> {
        while !entries.is_empty() && !*self.shared.stop.borrow() {
            self.pause().await?;
            let count = fitting(&entries, self.entry_count);
            let begin = Instant::now();
            let batch = entries.iter().take(count).map(pair);
            let results = self.target.register_all(batch, IfTaken::Replace).await;
            let results = match self.judge(results, count, begin) {
                Ok(Some(results)) => results,
                Ok(None) => continue,
                Err(ended) => return Err(ended),
            };
            for result in results {
                let Some(entry) = entries.pop_front() else {
                    break;
                };
                match result {
                    Ok(()) => self.tally.overwritten(&entry),
                    Err(exception) => {
                        if let Some(entry) = self.refuse(entry, exception) {
                            entries.push_front(entry);
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Chooses the size of the next batch by the result of one that took since `begin`. Returns `None` if the batch
    /// as a whole was refused, and is to be sent again in smaller ones. A single entry that is refused in this way
    /// for good has an exception as its result.
    fn judge<T>(
        &mut self,
        results: Result<Vec<Result<T, Exception>>, ClientError>,
        count: usize,
        begin: Instant,
    ) -> Result<Option<Vec<Result<T, Exception>>>, Ended> {
        let exception = match results {
            Ok(results) => {
                let time = begin.elapsed();
                if results.len() < count {
                    // The rest was sent in vain.
                    self.entry_count = (results.len() * 2).clamp(1, count);
                } else if time < SHORT {
                    self.entry_count = (self.entry_count * 2).min(ENTRY_COUNT_MAX);
                } else if time > LONG {
                    self.entry_count = (count / 2).max(1);
                }
                return Ok(Some(results));
            }
            Err(ClientError::Remote { exception, .. }) => *exception,
            Err(ClientError::Encode(error)) => Exception::value_error(error.to_string()),
            Err(error) => return Err(error.into()),
        };
        if may_pass(&exception) {
            self.hindrance = Some(exception);
            return Ok(None);
        }
        self.entry_count = 1;
        Ok((count == 1).then(|| vec![Err(exception)]))
    }

    /// Reports an entry that the name server refused. Returns it, to be sent again, if the exception is not about it.
    fn refuse(&mut self, entry: Entry, exception: Exception) -> Option<Entry> {
        if may_pass(&exception) {
            self.hindrance = Some(exception);
            return Some(entry);
        }
        self.tally.refused(&entry, &exception.text());
        None
    }
}

/// Returns the number of entries at the front that go into one batch: at least one, and at most `count_max`.
fn fitting(entries: &VecDeque<Entry>, count_max: usize) -> usize {
    let mut len = 0;
    let fits = |entry: &&Entry| {
        len += entry.len();
        len <= BATCH_LEN_MAX
    };
    let count = entries.iter().take(count_max).take_while(fits).count();
    count.max(1)
}

fn pair(entry: &Entry) -> (&str, &hearth_cli::Registration) {
    (&entry.name, &entry.registration)
}

fn is(exception: &Exception, kind: NamingErrorKind) -> bool {
    NamingErrorKind::of(exception) == Some(kind)
}
