//! The subscribers of a node, their positions in the history, and the changes that wait for them.
//!
//! The table does no I/O. It says where to read next, and distributes the page that was read. A subscriber whose queue is
//! full loses nothing: it is paused at its position, and continues from the history when it has emptied the queue.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use hearth_storage::{Event, EventId, Events};
use tokio::sync::Notify;

use super::index::{Index, Topic};
use crate::service::ServiceError;

/// Number of items, and of their bytes, with which the queue of one subscriber is full.
const QUEUE_COUNT_MAX: usize = 1024;
const QUEUE_LEN_MAX: usize = 256 << 10;

/// Number of bytes in all queues together at which they are emptied. An item counts once, however many queues share it.
const HELD_LEN_MAX: usize = 32 << 20;

/// Number of bytes that an item takes in each queue, with the room that a queue keeps for growth.
const SLOT_LEN: usize = 2 * size_of::<Arc<Item>>();

/// Number of matches after which the rest of a page is left to the next read, so that the table is never locked for long.
const MATCH_COUNT_MAX: usize = 50_000;

/// A change, or a reset, that waits for one or more subscribers.
#[derive(Debug)]
pub(super) struct Item {
    /// The position from which a read of the history yields this item first.
    before: EventId,
    pub(super) id: EventId,
    /// `None` for a reset.
    pub(super) event: Option<Event>,
    /// Approximate number of bytes in memory.
    pub(super) len: usize,
    held_len: Arc<AtomicUsize>,
}

impl Drop for Item {
    fn drop(&mut self) {
        self.held_len.fetch_sub(self.len, Ordering::Relaxed);
    }
}

/// Wakes a subscriber.
#[derive(Debug, Default)]
pub(super) struct Signal {
    pub(super) bell: Notify,
    /// The reason why the subscription has ended.
    pub(super) end: OnceLock<ServiceError>,
}

/// The reads from which a subscriber gets its items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Those of the latest changes.
    Live,
    /// Those of earlier changes.
    Behind,
    /// None.
    Paused,
}

#[derive(Debug)]
struct Subscriber {
    topic: Topic,
    mode: Mode,
    /// All items up to here were queued. For a live subscriber, so were those up to [`Table::head`].
    after: EventId,
    queue: VecDeque<Arc<Item>>,
    queue_len: usize,
    signal: Arc<Signal>,
}

/// The subscribers of a node.
#[derive(Debug, Default)]
pub(super) struct Table {
    subscribers: HashMap<u64, Subscriber>,
    last_id: u64,
    live: Index,
    behind: Index,
    /// The position and id of each subscriber in `behind`.
    positions: BTreeSet<(EventId, u64)>,
    /// The end of the last page for live subscribers.
    head: EventId,
    /// The end of the last page for those behind. Reads go on from here to the head and then start over, so that
    /// subscribers share them and none is passed over.
    sweep: EventId,
    held_len: Arc<AtomicUsize>,
    queued_count: usize,
}

impl Table {
    pub(super) fn is_empty(&self) -> bool {
        self.subscribers.is_empty()
    }

    pub(super) const fn head(&self) -> EventId {
        self.head
    }

    /// Skips the changes that happened while nothing was read.
    pub(super) const fn start_at(&mut self, latest: EventId) {
        self.head = latest;
    }

    /// Adds a subscriber for the changes after `after`, and returns its id. `latest` is the last change of this node.
    pub(super) fn join(
        &mut self,
        topic: Topic,
        after: EventId,
        latest: EventId,
        signal: Arc<Signal>,
    ) -> u64 {
        self.last_id += 1;
        let subscriber = Subscriber {
            topic,
            mode: Mode::Paused,
            after,
            queue: VecDeque::new(),
            queue_len: 0,
            signal,
        };
        self.subscribers.insert(self.last_id, subscriber);
        if after > latest {
            // The replica decides whether this node will ever get there.
            self.seat(self.last_id, Mode::Behind, after);
        } else {
            self.continue_at(self.last_id, after);
        }
        self.last_id
    }

    /// Removes a subscriber, and returns its signal.
    pub(super) fn leave(&mut self, id: u64) -> Option<Arc<Signal>> {
        self.seat(id, Mode::Paused, EventId::default());
        let subscriber = self.subscribers.remove(&id)?;
        self.queued_count -= subscriber.queue.len();
        Some(subscriber.signal)
    }

    /// Removes a subscriber, and tells it the reason.
    pub(super) fn end(&mut self, id: u64, reason: &ServiceError) {
        if let Some(signal) = self.leave(id) {
            signal.end.get_or_init(|| reason.clone());
            signal.bell.notify_one();
        }
    }

    pub(super) fn end_all(&mut self, reason: &ServiceError) {
        let ids: Vec<_> = self.subscribers.keys().copied().collect();
        for id in ids {
            self.end(id, reason);
        }
    }

    /// Ends the subscribers that are behind and need the page after `from`.
    pub(super) fn end_at(&mut self, from: EventId, reason: &ServiceError) {
        for id in self.behind_within(from, from) {
            self.end(id, reason);
        }
    }

    pub(super) fn wake_all(&self) {
        for subscriber in self.subscribers.values() {
            subscriber.signal.bell.notify_one();
        }
    }

    /// Returns the next item of a subscriber.
    pub(super) fn first(&self, id: u64) -> Option<&Item> {
        Some(self.subscribers.get(&id)?.queue.front()?)
    }

    /// Removes the next item of a subscriber.
    pub(super) fn pop(&mut self, id: u64) -> Option<Arc<Item>> {
        let subscriber = self.subscribers.get_mut(&id)?;
        let item = subscriber.queue.pop_front()?;
        subscriber.queue_len -= item.len;
        if subscriber.queue.len() <= subscriber.queue.capacity() / 4 {
            subscriber.queue.shrink_to_fit();
        }
        self.queued_count -= 1;
        Some(item)
    }

    /// Returns the position up to which a subscriber has taken all of its items.
    pub(super) fn position(&self, id: u64) -> Option<EventId> {
        let subscriber = self.subscribers.get(&id)?;
        Some(match (subscriber.queue.front(), subscriber.mode) {
            (Some(item), _) => item.before,
            (None, Mode::Live) => subscriber.after.max(self.head),
            (None, _) => subscriber.after,
        })
    }

    /// Lets a paused subscriber continue. Returns false if it was not paused.
    pub(super) fn resume(&mut self, id: u64) -> bool {
        let subscriber = self.subscribers.get(&id);
        let paused = subscriber.filter(|it| it.mode == Mode::Paused);
        let after = paused.map(|it| it.after);
        after.map(|after| self.continue_at(id, after)).is_some()
    }

    /// Gives a subscriber a reset in place of the changes from its position, which will never come, up to `latest`.
    pub(super) fn restart(&mut self, id: u64, from: EventId, latest: EventId) {
        if self.position(id) == Some(from) && self.first(id).is_none() {
            let item = self.item(from, latest, None);
            self.push(id, &item);
            self.continue_at(id, latest);
        }
    }

    /// Returns the position of the next read for subscribers that are behind.
    pub(super) fn next_behind(&self) -> Option<EventId> {
        let next = self.positions.range((self.sweep, 0)..).next();
        next.or(self.positions.first()).map(|(after, _)| *after)
    }

    /// Distributes the page after `from` to the subscribers in `mode`. Returns false if it held nothing.
    pub(super) fn deliver(&mut self, mode: Mode, from: EventId, page: Events) -> bool {
        if self.memory_len() > HELD_LEN_MAX {
            self.evict();
        }
        let upto = match page {
            Events::Next { events, .. } => self.deliver_events(mode, from, events),
            // A store without a history answers each read with a reset.
            Events::Reset { from: upto } if upto == from => self.deliver_events(mode, from, vec![]),
            Events::Reset { from: upto } => self.deliver_reset(mode, from, upto),
        };
        match mode {
            Mode::Live => self.head = upto,
            _ => self.sweep = upto,
        }
        upto != from
    }

    fn deliver_events(&mut self, mode: Mode, from: EventId, events: Vec<Event>) -> EventId {
        let (mut upto, mut match_count) = (from, 0);
        for event in events {
            let before = std::mem::replace(&mut upto, event.id);
            let mut ids = match mode {
                Mode::Live => self.live.matching(&event.name, event.kind),
                _ => self.behind.matching(&event.name, event.kind),
            };
            match_count += ids.len();
            ids.retain(|id| {
                let after = self.subscribers[id].after;
                after < event.id && (mode == Mode::Live || after >= from)
            });
            if !ids.is_empty() {
                let item = self.item(before, event.id, Some(event));
                for id in ids {
                    self.push(id, &item);
                }
            }
            if match_count >= MATCH_COUNT_MAX {
                break;
            }
        }
        if mode == Mode::Behind {
            for id in self.behind_within(from, upto) {
                self.continue_at(id, upto);
            }
        }
        upto
    }

    fn deliver_reset(&mut self, mode: Mode, from: EventId, upto: EventId) -> EventId {
        let item = self.item(from, upto, None);
        let ids = match mode {
            Mode::Live => {
                self.head = upto;
                self.live.all()
            }
            _ => self.behind_within(from, from),
        };
        for id in ids {
            let after = self.subscribers[&id].after;
            if after > from {
                // It may be past the changes that are gone, which a read of its own tells.
                self.seat(id, Mode::Behind, after);
            } else if self.push(id, &item) {
                self.continue_at(id, upto);
            }
        }
        upto
    }

    fn item(&self, before: EventId, id: EventId, event: Option<Event>) -> Arc<Item> {
        let texts_len = event.as_ref().map_or(0, |event| {
            let tags = event.tags.iter().map(|tag| size_of::<String>() + tag.len());
            event.name.len() + event.uri.len() + tags.sum::<usize>()
        });
        let len = size_of::<Item>() + texts_len;
        self.held_len.fetch_add(len, Ordering::Relaxed);
        Arc::new(Item {
            before,
            id,
            event,
            len,
            held_len: Arc::clone(&self.held_len),
        })
    }

    /// Queues an item. If the queue is full, pauses the subscriber before the item and returns false.
    fn push(&mut self, id: u64, item: &Arc<Item>) -> bool {
        let Some(subscriber) = self.subscribers.get_mut(&id) else {
            return false;
        };
        if subscriber.queue.len() >= QUEUE_COUNT_MAX || subscriber.queue_len >= QUEUE_LEN_MAX {
            self.seat(id, Mode::Paused, item.before);
            return false;
        }
        subscriber.queue.push_back(Arc::clone(item));
        subscriber.queue_len += item.len;
        subscriber.signal.bell.notify_one();
        self.queued_count += 1;
        true
    }

    fn memory_len(&self) -> usize {
        self.held_len.load(Ordering::Relaxed) + self.queued_count * SLOT_LEN
    }

    /// Empties all queues. The subscribers that still read get their items again from the history.
    fn evict(&mut self) {
        let rewind = |(id, subscriber): (&u64, &mut Subscriber)| {
            subscriber.queue_len = 0;
            Some((*id, std::mem::take(&mut subscriber.queue).front()?.before))
        };
        let evicted: Vec<_> = self.subscribers.iter_mut().filter_map(rewind).collect();
        self.queued_count = 0;
        for (id, before) in evicted {
            self.seat(id, Mode::Paused, before);
        }
    }

    fn behind_within(&self, from: EventId, upto: EventId) -> Vec<u64> {
        let within = self.positions.range((from, 0)..=(upto, u64::MAX));
        within.map(|(_, id)| *id).collect()
    }

    fn continue_at(&mut self, id: u64, after: EventId) {
        let mode = match after < self.head {
            true => Mode::Behind,
            false => Mode::Live,
        };
        self.seat(id, mode, after);
    }

    /// Sets the mode and position of a subscriber, and keeps the indexes in step.
    fn seat(&mut self, id: u64, mode: Mode, after: EventId) {
        let Some(subscriber) = self.subscribers.get_mut(&id) else {
            return;
        };
        self.positions.remove(&(subscriber.after, id));
        if mode == Mode::Behind {
            self.positions.insert((after, id));
        }
        subscriber.after = after;
        let earlier = std::mem::replace(&mut subscriber.mode, mode);
        for (its_mode, index) in [
            (Mode::Live, &mut self.live),
            (Mode::Behind, &mut self.behind),
        ] {
            match (earlier == its_mode, mode == its_mode) {
                (true, false) => index.remove(&subscriber.topic, id),
                (false, true) => index.insert(&subscriber.topic, id),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
#[path = "table_test.rs"]
mod tests;
