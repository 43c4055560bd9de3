//! The history: an event for each change of a name, so that readers can follow the registry.
//!
//! [`Change::apply`](crate::Change::apply) records the events, and a store that has a [`History`] writes them in the
//! batch of the state that they lead to. They are no part of the replicated state: each node keeps its own, and all
//! nodes give the same event the same [`EventId`].
//!
//! A [`NewEvents`] has its events in parts of about 16 KiB, each of which is a record of a store:
//! ```text
//! revision (index u64, position u32), part u32, kind u8
//! name_len u32, name, uri_len u32, uri, UTF-8
//! tag_count u32, then tag_count times: tag_len u32, tag UTF-8
//! ```
//! one event behind the other, integers big-endian. The kind is 0 for `register`, 1 for `remove`, 2 for `metadata`,
//! and 3 for many names that were removed as a whole; that one has no texts.

use std::fmt;
use std::ops::{ControlFlow, RangeInclusive};
use std::str::FromStr;

use crate::error::StoreError;
use crate::format::{self, Reader};
use crate::model::{Name, Revision, RevisionError, Tags};
use crate::removed::{Record, Removed};

/// Number of the latest events that a store keeps at least, unless they exceed [`EVENT_LEN_MAX`].
pub const EVENT_COUNT_MIN: u64 = 100_000;

/// Maximum number of bytes of events that a store keeps, approximately.
pub const EVENT_LEN_MAX: u64 = 256 << 20;

/// The same for a store in memory, which has room for [`EVENT_COUNT_MIN`] events of 600 bytes.
pub const EVENT_LEN_MAX_IN_MEMORY: u64 = 64 << 20;

/// Bytes after which a part ends. A reader decodes at most one part in vain.
const PART_LEN: usize = 16 << 10;

/// Bytes of an event without its texts.
const HEAD_LEN: usize = 12 + 4 + 1 + 3 * 4;

/// The kind in place of an [`EventKind`] for many names that were removed as a whole.
const MANY_REMOVED: u8 = 3;

/// The place of an event in the order of all events, written `81552.3`. Of the events of one command that changes
/// several names, all but the last are written `81552.3:0`, `81552.3:1`, …, and the last one `81552.3`, so that a
/// client that has seen `81552.3` has seen all of them. The default comes before all events.
///
/// ```
/// use hearth_storage::{EventId, Revision};
/// let last = EventId::after_all_of(Revision::new(81_552, 3));
/// assert_eq!(last.to_string(), "81552.3");
/// assert!("81552.3:1".parse::<EventId>()? < last);
/// # Ok::<_, hearth_storage::RevisionError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct EventId {
    /// The revision of the command.
    pub revision: Revision,
    /// The number of the event among those of its command, from 0; `u32::MAX` for the last one.
    pub part: u32,
}

impl EventId {
    /// Returns the id of the last event of the command at `revision`.
    pub const fn after_all_of(revision: Revision) -> Self {
        Self {
            revision,
            part: u32::MAX,
        }
    }

    /// Returns the bytes, which sort as ids do: the revision, then the part u32, big-endian.
    pub(crate) fn to_be_bytes(self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..12].copy_from_slice(&self.revision.to_be_bytes());
        bytes[12..].copy_from_slice(&self.part.to_be_bytes());
        bytes
    }

    /// Reads what [`Self::to_be_bytes`] returned.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, String> {
        Ok(Self {
            revision: reader.revision()?,
            part: reader.u32()?,
        })
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.part {
            u32::MAX => write!(f, "{}", self.revision),
            part => write!(f, "{}:{part}", self.revision),
        }
    }
}

impl FromStr for EventId {
    type Err = RevisionError;

    fn from_str(text: &str) -> Result<Self, RevisionError> {
        let Some((revision, part)) = text.split_once(':') else {
            return text.parse().map(Self::after_all_of);
        };
        // The standard library accepts a sign, which a part does not have.
        let is_number = part.bytes().all(|byte| byte.is_ascii_digit());
        match (revision.parse(), part.parse()) {
            (Ok(revision), Ok(part)) if is_number => Ok(Self { revision, part }),
            _ => Err(RevisionError::new(text)),
        }
    }
}

/// The kind of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EventKind {
    /// The name was registered, newly or again.
    Register,
    /// The name was removed.
    Remove,
    /// The tags of the name were replaced.
    Metadata,
}

impl EventKind {
    /// Returns the word for the kind: `register`, `remove` or `metadata`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Remove => "remove",
            Self::Metadata => "metadata",
        }
    }

    const fn code(self) -> u8 {
        match self {
            Self::Register => 0,
            Self::Remove => 1,
            Self::Metadata => 2,
        }
    }
}

/// The change of one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The place of the event in the order of all events.
    pub id: EventId,
    /// The kind of the change.
    pub kind: EventKind,
    /// The name that changed.
    pub name: Name,
    /// The URI after the change; that of a removed name before it.
    pub uri: String,
    /// The tags after the change; those of a removed name before it.
    pub tags: Tags,
}

impl Event {
    /// Returns the bytes of the texts.
    pub(crate) fn len(&self) -> usize {
        let tags: usize = self.tags.iter().map(String::len).sum();
        self.name.len() + self.uri.len() + tags
    }
}

/// The answer to a reader of the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Events {
    /// The next events in order.
    Next {
        /// The events; empty if there is none yet.
        events: Vec<Event>,
        /// The id after which the next call continues: that of the last event, or else the one that was given.
        upto: EventId,
    },
    /// The next events are no longer kept, or were too many to keep. The reader lists the registry anew, and then
    /// continues after `from`.
    Reset {
        /// An id that every later list includes.
        from: EventId,
    },
}

/// The events that a store keeps beside its state. Many threads may read them.
pub trait History: Send + Sync {
    /// Begins the history at the present state, which includes every command up to `applied`. Does nothing if the
    /// events that lead to the present state are kept already. Until this was called for a new history, and after
    /// each install, no events are kept.
    ///
    /// # Errors
    /// [`StoreError`].
    fn begin(&self, applied: Revision) -> Result<(), StoreError>;

    /// Returns the id of the latest event, which the state includes together with all events before it. Cheap.
    fn latest(&self) -> EventId;

    /// Returns the events after `after`: up to `count_max` of them with about `len_max` bytes of texts, but at
    /// least one if `count_max` is not 0. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`].
    fn events(
        &self,
        after: EventId,
        count_max: usize,
        len_max: usize,
    ) -> Result<Events, StoreError>;

    /// Returns the latest events of `name`, newest first: up to `count_max` of them with about `len_max` bytes of texts.
    /// If the name is gone, and several very large removals may have taken it, its removal has the default id. May read
    /// the whole history, and blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`]; also from a history that cannot be read backwards, as by default.
    fn events_of(
        &self,
        _name: &str,
        _count_max: usize,
        _len_max: usize,
    ) -> Result<Vec<Event>, StoreError> {
        Err(StoreError::Stopped {
            reason: "this store cannot list the changes of one name".into(),
        })
    }

    /// Returns the names with `prefix` that the removals at `revisions` took. May read the whole history, and blocks on the
    /// disk.
    ///
    /// # Errors
    /// [`StoreError`]; also from a history that keeps no such records, as by default.
    fn removed(
        &self,
        _revisions: RangeInclusive<Revision>,
        _prefix: &str,
    ) -> Result<Removed, StoreError> {
        Err(StoreError::Stopped {
            reason: "this store keeps no records of removals; import the names from a snapshot"
                .into(),
        })
    }
}

/// The events of a batch, encoded. Adding one allocates nothing but room for its bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewEvents {
    parts: Vec<Part>,
    /// Number of events of the latest command before its last one.
    earlier_count: u32,
    /// The records of the removals among them.
    pub(crate) removals: Vec<(Revision, Vec<u8>)>,
}

/// Some consecutive events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Part {
    /// The id of the last event.
    pub(crate) last: EventId,
    /// Number of events.
    pub(crate) count: u64,
    /// The events, encoded.
    pub(crate) bytes: Vec<u8>,
    /// Position of the last event in `bytes`.
    last_start: usize,
}

impl NewEvents {
    /// Returns true if there are no events.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns the events in their order, for a store that keeps its own [`History`]. `None` stands for many names
    /// that were removed as a whole.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`].
    pub fn decode(&self) -> Result<Vec<(EventId, Option<Event>)>, StoreError> {
        let mut events = Vec::new();
        for part in &self.parts {
            let mut reader = Reader(&part.bytes);
            while !reader.0.is_empty() {
                let event = read_event(&mut reader);
                events.push(event.map_err(|reason| StoreError::corrupt("an event", reason))?);
            }
        }
        Ok(events)
    }

    pub(crate) fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// Adds the change of a name by the command at `revision`.
    pub(crate) fn add(
        &mut self,
        revision: Revision,
        kind: EventKind,
        name: &str,
        uri: &str,
        tags: &Tags,
    ) {
        let tags_len: usize = tags.iter().map(|tag| 4 + tag.len()).sum();
        let len = HEAD_LEN + name.len() + uri.len() + tags_len;
        let out = self.begin(revision, kind.code(), len);
        write_texts(out, name, uri, tags);
    }

    /// Adds the record of the removal at `revision`.
    pub(crate) fn add_record(&mut self, revision: Revision, record: Record) {
        self.removals
            .extend(record.finish().map(|bytes| (revision, bytes)));
    }

    /// Adds the removal of more names than events are kept for.
    pub(crate) fn add_many_removed(&mut self, revision: Revision) {
        self.begin(revision, MANY_REMOVED, HEAD_LEN);
    }

    /// Begins the last event of the command at `revision`, which has `len` bytes. Returns the buffer for its
    /// texts.
    fn begin(&mut self, revision: Revision, kind: u8, len: usize) -> &mut Vec<u8> {
        match self.parts.last_mut() {
            Some(part) if part.last.revision == revision => {
                part.renumber_last(self.earlier_count);
                self.earlier_count += 1;
            }
            _ => self.earlier_count = 0,
        }
        let id = EventId::after_all_of(revision);
        if self
            .parts
            .last()
            .is_none_or(|part| part.bytes.len() >= PART_LEN)
        {
            self.parts.push(Part {
                last: id,
                count: 0,
                bytes: Vec::with_capacity(len),
                last_start: 0,
            });
        }
        let last = self.parts.len() - 1;
        let part = &mut self.parts[last];
        part.last = id;
        part.count += 1;
        part.last_start = part.bytes.len();
        part.bytes.extend_from_slice(&id.to_be_bytes());
        part.bytes.push(kind);
        &mut part.bytes
    }
}

impl Part {
    /// Makes the last event the one with this number, because its command has another one.
    fn renumber_last(&mut self, number: u32) {
        self.last.part = number;
        let id = self.last.to_be_bytes();
        self.bytes[self.last_start..][..id.len()].copy_from_slice(&id);
    }
}

/// Appends a name, its URI and its tags.
pub(crate) fn write_texts(out: &mut Vec<u8>, name: &str, uri: &str, tags: &Tags) {
    format::write_bytes(out, name.as_bytes());
    format::write_bytes(out, uri.as_bytes());
    out.extend_from_slice(&format::length(tags.len()).to_be_bytes());
    for tag in tags {
        format::write_bytes(out, tag.as_bytes());
    }
}

/// Reads what [`write_texts`] wrote.
pub(crate) fn read_texts(reader: &mut Reader<'_>) -> Result<(Name, String, Tags), String> {
    let name = reader.text()?.to_owned();
    let uri = reader.text()?.to_owned();
    let mut tags = Tags::new();
    for _ in 0..reader.u32()? {
        tags.insert(reader.text()?.to_owned());
    }
    Ok((name, uri, tags))
}

fn read_kind(reader: &mut Reader<'_>) -> Result<Option<EventKind>, String> {
    match reader.u8()? {
        0 => Ok(Some(EventKind::Register)),
        1 => Ok(Some(EventKind::Remove)),
        2 => Ok(Some(EventKind::Metadata)),
        MANY_REMOVED => Ok(None),
        kind => Err(format!("it has an event of kind {kind}")),
    }
}

/// Reads one event; `None` for many names that were removed as a whole.
fn read_event(reader: &mut Reader<'_>) -> Result<(EventId, Option<Event>), String> {
    let id = EventId::read(reader)?;
    let Some(kind) = read_kind(reader)? else {
        return Ok((id, None));
    };
    let (name, uri, tags) = read_texts(reader)?;
    let event = Event {
        id,
        kind,
        name,
        uri,
        tags,
    };
    Ok((id, Some(event)))
}

/// An event whose texts are not decoded.
pub(crate) struct Head<'a> {
    pub(crate) id: EventId,
    /// `None` for many names that were removed as a whole.
    pub(crate) kind: Option<EventKind>,
    pub(crate) name: &'a [u8],
    /// The rest of the part, from this event on.
    rest: &'a [u8],
}

impl Head<'_> {
    pub(crate) fn event(&self) -> Result<Option<Event>, String> {
        Ok(read_event(&mut Reader(self.rest))?.1)
    }
}

/// Returns the events in a part, oldest first.
pub(crate) fn heads(part: &[u8]) -> Result<Vec<Head<'_>>, String> {
    let (mut reader, mut heads) = (Reader(part), Vec::new());
    while !reader.0.is_empty() {
        let mut head = Head {
            rest: reader.0,
            id: EventId::read(&mut reader)?,
            kind: read_kind(&mut reader)?,
            name: &[],
        };
        if head.kind.is_some() {
            head.name = reader.bytes()?;
            reader.bytes()?;
            for _ in 0..reader.u32()? {
                reader.bytes()?;
            }
        }
        heads.push(head);
    }
    Ok(heads)
}

/// The answer to a reader under construction.
pub(crate) struct Answering {
    events: Vec<Event>,
    upto: EventId,
    /// The latest event that the answer may contain.
    latest: EventId,
    /// Bytes of the texts so far.
    len: usize,
    count_max: usize,
    len_max: usize,
    /// True if many names were removed next, which the reader must pass by listing anew.
    is_reset: bool,
}

impl Answering {
    pub(crate) fn new(after: EventId, latest: EventId, count_max: usize, len_max: usize) -> Self {
        Self {
            events: Vec::new(),
            upto: after,
            latest,
            len: 0,
            count_max,
            len_max,
            is_reset: false,
        }
    }

    /// Takes the next events out of a part; those up to `after` are skipped. Returns `Break` when the answer is
    /// complete.
    pub(crate) fn take(&mut self, part: &[u8]) -> Result<ControlFlow<()>, String> {
        let mut reader = Reader(part);
        while !reader.0.is_empty() {
            let (id, event) = read_event(&mut reader)?;
            if id <= self.upto {
                continue;
            }
            if id > self.latest {
                return Ok(ControlFlow::Break(()));
            }
            let Some(event) = event else {
                // A reader first gets what came before.
                self.is_reset = self.events.is_empty();
                return Ok(ControlFlow::Break(()));
            };
            self.len = self.len.saturating_add(event.len());
            let is_full = self.len > self.len_max && !self.events.is_empty();
            if is_full || self.events.len() >= self.count_max {
                return Ok(ControlFlow::Break(()));
            }
            self.upto = id;
            self.events.push(event);
        }
        Ok(ControlFlow::Continue(()))
    }

    pub(crate) fn finish(self) -> Events {
        if self.is_reset {
            return Events::Reset { from: self.latest };
        }
        Events::Next {
            events: self.events,
            upto: self.upto,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(events: &NewEvents, after: &str, count_max: usize, len_max: usize) -> Events {
        let (after, latest) = (after.parse().unwrap(), "3.0".parse().unwrap());
        let mut answer = Answering::new(after, latest, count_max, len_max);
        for part in events.parts() {
            if answer.take(&part.bytes).unwrap().is_break() {
                break;
            }
        }
        answer.finish()
    }

    fn ids(events: &Events) -> Vec<String> {
        match events {
            Events::Next { events, .. } => {
                events.iter().map(|event| event.id.to_string()).collect()
            }
            Events::Reset { from } => vec![format!("reset {from}")],
        }
    }

    #[test]
    fn an_id_is_written_and_read() {
        let revision = Revision::new(81_552, 3);
        let one = EventId { revision, part: 1 };
        for (id, text) in [
            (EventId::default(), "0.0:0"),
            (one, "81552.3:1"),
            (EventId::after_all_of(revision), "81552.3"),
        ] {
            assert_eq!(id.to_string(), text);
            assert_eq!(text.parse(), Ok(id));
            assert_eq!(EventId::read(&mut Reader(&id.to_be_bytes())), Ok(id));
        }
        for text in [
            "",
            "1",
            "1.2:",
            "1.2:+3",
            "1.2:3:4",
            "1:2",
            "1.2:4294967296",
        ] {
            assert!(text.parse::<EventId>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_last_event_of_a_command_has_its_revision() {
        let mut events = NewEvents::default();
        let tags: Tags = ["t", "u"].map(str::to_owned).into();
        let long = "u".repeat(PART_LEN);
        // The events of one command can be in several parts.
        for (index, name, uri) in [
            (1, "a", "x"),
            (2, "b", long.as_str()),
            (2, "c", long.as_str()),
            (2, "d", "x"),
            (3, "e", "x"),
        ] {
            events.add(Revision::new(index, 0), EventKind::Remove, name, uri, &tags);
        }
        assert_eq!(events.parts().len(), 3);
        let lasts = events.parts().iter().map(|part| part.last.to_string());
        assert_eq!(lasts.collect::<Vec<_>>(), ["2.0:0", "2.0:1", "3.0"]);
        let all = ["1.0", "2.0:0", "2.0:1", "2.0", "3.0"];
        assert_eq!(ids(&read(&events, "0.0", 9, usize::MAX)), all);
        assert_eq!(ids(&read(&events, "2.0:0", 9, usize::MAX)), all[2..]);
        assert_eq!(ids(&read(&events, "0.0", 2, usize::MAX)), all[..2]);
        // One event is returned whatever its length.
        assert_eq!(ids(&read(&events, "1.0", 9, 10)), all[1..2]);
        let Events::Next { events, upto } = read(&events, "2.0:1", 1, 0) else {
            panic!("it was kept");
        };
        assert_eq!(upto, events[0].id);
        assert_eq!((events[0].name.as_str(), &events[0].tags), ("d", &tags));
    }

    #[test]
    fn a_reader_gets_what_came_before_many_removals_and_then_lists_anew() {
        let mut events = NewEvents::default();
        let none = Tags::new();
        events.add(Revision::new(1, 0), EventKind::Register, "a", "x", &none);
        events.add_many_removed(Revision::new(2, 0));
        events.add(Revision::new(3, 0), EventKind::Register, "b", "x", &none);
        assert_eq!(ids(&read(&events, "0.0", 9, 99)), ["1.0"]);
        assert_eq!(ids(&read(&events, "1.0", 9, 99)), ["reset 3.0"]);
        assert_eq!(ids(&read(&events, "2.0", 9, 99)), ["3.0"]);
        assert!(ids(&read(&events, "3.0", 9, 99)).is_empty());
        // The state does not include this one yet.
        events.add(Revision::new(4, 0), EventKind::Register, "c", "x", &none);
        assert_eq!(ids(&read(&events, "2.0", 9, 99)), ["3.0"]);
    }
}
