//! The history of changes on a simulated disk, and a watcher that follows it from node to node.
//!
//! The watcher keeps a copy of the names from the events alone. It has got each change once and in order if the ids rise,
//! each event fits its copy, and the copy equals the registry of every node whose latest event it has reached.

use std::collections::BTreeMap;

use hearth_raft::Replica;
use hearth_storage::{
    Answer, Event, EventId, EventKind, Events, Filter, Name, Query, StoreError, Tags,
};

/// The name under which comparisons are counted among the checks.
pub(super) const NAME: &str = "events in order";

/// All events since the history began. No removal of the simulation is so large that it has none.
#[derive(Debug, Clone)]
pub(super) struct Kept {
    pub(super) begin: EventId,
    pub(super) events: Vec<Event>,
}

impl Kept {
    pub(super) fn latest(&self) -> EventId {
        self.events.last().map_or(self.begin, |event| event.id)
    }

    pub(super) fn after(&self, after: EventId, count_max: usize) -> Events {
        if after < self.begin {
            let from = self.latest();
            return Events::Reset { from };
        }
        let first = self.events.partition_point(|event| event.id <= after);
        let events = Vec::from_iter(self.events[first..].iter().take(count_max).cloned());
        let upto = events.last().map_or(after, |event| event.id);
        Events::Next { events, upto }
    }
}

type Names = BTreeMap<Name, (String, Tags)>;

/// A reader of the events of a cluster.
#[derive(Debug, Default)]
pub(super) struct Watcher {
    upto: EventId,
    names: Names,
    /// Number of comparisons with a registry.
    pub(super) check_count: u64,
}

impl Watcher {
    /// Takes up to `count_max` further events from a node.
    ///
    /// # Errors
    /// A description of the violation.
    pub(super) fn follow(&mut self, replica: &Replica, count_max: usize) -> Result<(), String> {
        let text = |error: StoreError| error.to_string();
        let events = replica.events(self.upto, count_max, usize::MAX);
        match events.map_err(text)? {
            Events::Next { events, .. } => events.into_iter().try_for_each(|it| self.take(it))?,
            Events::Reset { from } => {
                (self.upto, self.names) = (from, names(replica)?);
                return Ok(());
            }
        }
        if self.upto != replica.latest_event().map_err(text)? {
            return Ok(());
        }
        self.check_count += 1;
        let names = names(replica)?;
        let mut all = names.keys().chain(self.names.keys());
        match all.find(|&name| names.get(name) != self.names.get(name)) {
            Some(name) => Err(format!(
                "after event {}, {name} is {:?}, but its events say {:?}",
                self.upto,
                names.get(name),
                self.names.get(name)
            )),
            None => Ok(()),
        }
    }

    fn take(&mut self, event: Event) -> Result<(), String> {
        let known = self.names.remove(&event.name);
        let fits = match event.kind {
            EventKind::Register => true,
            EventKind::Metadata => known.as_ref().is_some_and(|(uri, _)| *uri == event.uri),
            EventKind::Remove => known == Some((event.uri.clone(), event.tags.clone())),
        };
        if event.id <= self.upto || !fits {
            return Err(format!("{event:?} follows {} and {known:?}", self.upto));
        }
        self.upto = event.id;
        if event.kind != EventKind::Remove {
            self.names.insert(event.name, (event.uri, event.tags));
        }
        Ok(())
    }
}

fn names(replica: &Replica) -> Result<Names, String> {
    match replica.answer(&Query::List(Filter::All)) {
        Ok(Answer::Entries(entries)) => {
            let entries = entries.into_iter();
            Ok(Names::from_iter(
                entries.map(|(name, entry)| (name, (entry.uri, entry.tags))),
            ))
        }
        other => Err(format!("a list was answered with {other:?}")),
    }
}
