use hearth_storage::{EventKind, Revision, Tags};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

fn id(number: u64) -> EventId {
    EventId::after_all_of(Revision::new(number, 0))
}

/// A history whose change `n` has the id `n`, and the name of its last digit.
#[derive(Default)]
struct History {
    /// The changes after this one are kept.
    begin: u64,
    latest: u64,
    uri_len: usize,
}

impl History {
    fn read(&self, from: EventId, count_max: usize) -> Events {
        let from = from.revision.index;
        if from < self.begin {
            let from = id(self.latest);
            return Events::Reset { from };
        }
        let event = |number| Event {
            id: id(number),
            kind: EventKind::Register,
            name: (number % 10).to_string(),
            uri: "u".repeat(self.uri_len),
            tags: Tags::new(),
        };
        let events: Vec<_> = (from + 1..=self.latest)
            .take(count_max)
            .map(event)
            .collect();
        let upto = id(from + events.len() as u64);
        Events::Next { events, upto }
    }

    /// Does what the feeder does in one round. Returns the number of reads.
    fn feed(&self, table: &mut Table, count_max: usize) -> usize {
        let live = Some(table.head()).filter(|head| *head < id(self.latest));
        let reads = [(Mode::Live, live), (Mode::Behind, table.next_behind())];
        let read = |(mode, from): (Mode, Option<EventId>)| {
            Some(table.deliver(mode, from?, self.read(from?, count_max)))
        };
        reads.into_iter().filter_map(read).count()
    }
}

/// A subscriber that checks what it gets.
struct Client {
    id: u64,
    digit: Option<u64>,
    seen: u64,
    reset_count: usize,
}

impl Client {
    fn join(table: &mut Table, history: &History, digit: Option<u64>, seen: u64) -> Self {
        let prefix = digit.map(|it| it.to_string()).unwrap_or_default();
        let topic = Topic::Prefix(prefix.as_bytes().into());
        Self {
            id: table.join(topic, id(seen), id(history.latest), Arc::default()),
            digit,
            seen,
            reset_count: 0,
        }
    }

    fn expected(&self) -> u64 {
        let wants = |number: &u64| self.digit.is_none_or(|digit| number % 10 == digit);
        (self.seen + 1..).find(wants).unwrap()
    }

    fn read(&mut self, table: &mut Table, history: &History, count_max: usize) {
        for _ in 0..count_max {
            let Some(item) = table.pop(self.id) else {
                table.resume(self.id);
                return;
            };
            let number = item.id.revision.index;
            if item.event.is_some() {
                assert_eq!(number, self.expected());
            } else {
                assert!(self.seen < history.begin, "a reset without need");
                assert!(number > self.seen);
                self.reset_count += 1;
            }
            self.seen = number;
        }
    }
}

fn catch_up(table: &mut Table, history: &History, clients: &mut [Client]) {
    loop {
        for client in clients.iter_mut() {
            client.read(table, history, usize::MAX);
        }
        if history.feed(table, 100) == 0 {
            break;
        }
    }
    for client in clients {
        assert!(client.expected() > history.latest, "a change is missing");
    }
}

fn table_at(history: &History) -> Table {
    let mut table = Table::default();
    table.start_at(id(history.latest));
    table
}

#[test]
#[ignore = "slow"]
fn each_change_arrives_once_and_in_order_whatever_the_pace() {
    for seed in 0..30 {
        println!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        // Twenty-six of these fill a queue.
        let mut history = History {
            uri_len: 10_000,
            ..History::default()
        };
        let (mut table, mut clients) = (table_at(&history), Vec::new());
        for _ in 0..400 {
            match random.random_range(0..100) {
                0..25 => history.latest += random.random_range(0..20),
                25..50 => drop(history.feed(&mut table, random.random_range(1..30))),
                50..55 => {
                    let digit = random.random_bool(0.5).then(|| random.random_range(0..10));
                    // Some have seen more than this node has.
                    let seen = (history.latest + 10).saturating_sub(random.random_range(0..100));
                    clients.push(Client::join(&mut table, &history, digit, seen));
                }
                55 => history.begin = random.random_range(history.begin..=history.latest),
                56 => table.evict(),
                _ if clients.is_empty() => {}
                _ => {
                    let at = random.random_range(0..clients.len());
                    clients[at].read(&mut table, &history, random.random_range(1..40));
                }
            }
        }
        catch_up(&mut table, &history, &mut clients);
        for client in clients {
            table.leave(client.id);
        }
        assert_eq!(table.memory_len(), 0);
        assert!(table.live.all().is_empty() && table.next_behind().is_none());
    }
}

#[test]
fn a_subscriber_that_does_not_read_holds_one_queue_and_gets_a_reset_in_the_end() {
    let mut history = History::default();
    let mut table = table_at(&history);
    let mut clients = [Client::join(&mut table, &history, None, 0)];
    history.latest = 5000;
    while history.feed(&mut table, 1000) > 0 {}
    assert_eq!(table.queued_count, QUEUE_COUNT_MAX);
    history.begin = 2000;
    catch_up(&mut table, &history, &mut clients);
    assert_eq!(clients[0].reset_count, 1);
}

#[test]
fn all_queues_together_are_bounded_and_lose_nothing() {
    let mut history = History {
        uri_len: QUEUE_LEN_MAX,
        ..History::default()
    };
    let (mut table, mut clients) = (table_at(&history), Vec::new());
    for _ in 0..HELD_LEN_MAX / QUEUE_LEN_MAX + 10 {
        clients.push(Client::join(&mut table, &history, None, history.latest));
        history.latest += 1;
        history.feed(&mut table, 1);
        assert!(table.memory_len() < HELD_LEN_MAX + 2 * QUEUE_LEN_MAX);
    }
    history.uri_len = 0;
    catch_up(&mut table, &history, &mut clients);
    assert!(clients.iter().all(|client| client.reset_count == 0));
}

#[test]
fn subscribers_that_are_behind_share_their_reads() {
    let history = History {
        latest: 1000,
        ..History::default()
    };
    let mut table = table_at(&history);
    let join = |seen| Client::join(&mut table, &history, Some(seen % 10), seen);
    let mut clients: Vec<_> = (0..500).map(join).collect();
    let reads = std::iter::repeat_with(|| history.feed(&mut table, 100));
    assert_eq!(reads.take_while(|count| *count > 0).count(), 10);
    catch_up(&mut table, &history, &mut clients);
}
