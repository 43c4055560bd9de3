//! Kill -9 under load: acknowledged writes survive the restart, and no write is applied partially.
//!
//! In each round several connections register, re-tag and remove names, each only its own, until the server is
//! killed at a random moment. Before the next round, every name must be exactly as its owner last had it
//! acknowledged, or as the owner's one unanswered call would have left it, and the tag index must agree. All
//! rounds use the same data directory, so each check covers all rounds before it.
//!
//! With a data directory, every second round also simulates a power failure: writes after the last sync are cut off.
//! With a file of Pyro, each round ends with sqlite's own check of the file.
//!
//! `HEARTH_KILL_ROUNDS=100` sets the number of rounds, and `HEARTH_SEED` selects other random choices.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::thread::JoinHandle;
use std::time::Duration;

use crate::support::client::{Client, Entry};
use crate::support::{Server, hearthd};
use hearth_storage::store::rocks::lost_writes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const ROUNDS: u32 = 4;
const CONNECTIONS: u32 = 8;
const NAMES_PER_CONNECTION: u32 = 50;
/// A tag of every entry, so that one lookup by tag must find all entries.
const COMMON_TAG: &str = "all";

/// The state that an owner expects: its acknowledged names, and the one call that was not answered.
#[derive(Debug)]
struct Owner {
    number: u32,
    names: BTreeMap<String, Entry>,
    unanswered: Option<(String, Option<Entry>)>,
    acknowledged: u64,
    next_value: u64,
}

impl Owner {
    fn new(number: u32) -> Self {
        Self {
            number,
            names: BTreeMap::new(),
            unanswered: None,
            acknowledged: 0,
            next_value: 0,
        }
    }

    /// Makes one random change. Returns false if the call was not answered, so that its outcome is unknown.
    fn step(&mut self, client: &mut Client, rng: &mut StdRng) -> bool {
        let key = rng.random_range(0..NAMES_PER_CONNECTION);
        let name = format!("owner{}.name{key}", self.number);
        self.next_value += 1;
        let value = format!("{}-{}", self.number, self.next_value);
        let tags = BTreeSet::from([
            COMMON_TAG.to_owned(),
            format!("value:{value}"),
            format!("owner:{}", self.number),
        ]);
        let old = self.names.get(&name).cloned();
        let (result, new) = match (rng.random_range(0..10), old) {
            (0, _) => (client.remove(&name).map(drop), None),
            (1 | 2, Some(old)) => {
                let result = client.set_metadata(&name, &tags);
                (result, Some(Entry { uri: old.uri, tags }))
            }
            _ => {
                let uri = format!("PYRO:obj_{value}@host:4000");
                let entry = Entry { uri, tags };
                (client.register(&name, &entry), Some(entry))
            }
        };
        if let Err(error) = result {
            // A killed server sends no reply. A reply that refuses the call is a bug of the server or of this
            // test.
            assert_ne!(error.kind(), std::io::ErrorKind::Other, "{name}: {error}");
            self.unanswered = Some((name, new));
            return false;
        }
        self.acknowledged += 1;
        put(&mut self.names, name, new);
        true
    }

    /// Compares the expected names with those on the server, and takes over the outcome of the unanswered call.
    fn check(&mut self, stored: &BTreeMap<String, Entry>) {
        let prefix = format!("owner{}.", self.number);
        let stored: BTreeMap<_, _> = stored
            .iter()
            .filter(|(name, _)| name.starts_with(&prefix))
            .map(|(name, entry)| (name.clone(), entry.clone()))
            .collect();
        if let Some((name, new)) = self.unanswered.take()
            && stored.get(&name) == new.as_ref()
        {
            put(&mut self.names, name, new);
        }
        for name in self.names.keys().chain(stored.keys()) {
            assert_eq!(
                stored.get(name),
                self.names.get(name),
                "{name}: the server's entry is on the left, the acknowledged one on the right"
            );
        }
    }
}

fn put(names: &mut BTreeMap<String, Entry>, name: String, entry: Option<Entry>) {
    match entry {
        Some(entry) => names.insert(name, entry),
        None => names.remove(&name),
    };
}

fn load(port: u16, mut owner: Owner, mut rng: StdRng) -> JoinHandle<Owner> {
    std::thread::spawn(move || {
        let Ok(mut client) = Client::connect(port) else {
            return owner;
        };
        while owner.step(&mut client, &mut rng) {}
        owner
    })
}

fn check_all(port: u16, owners: &mut [Owner]) {
    let mut client = Client::connect(port).unwrap();
    let stored = client.list().unwrap();
    for owner in owners.iter_mut() {
        owner.check(&stored);
    }
    let known: usize = owners.iter().map(|owner| owner.names.len()).sum();
    assert_eq!(stored.len(), known, "the server has names of nobody");
    assert_eq!(client.with_tag(COMMON_TAG).unwrap(), stored);
    for owner in owners {
        let tag = format!("owner:{}", owner.number);
        assert_eq!(client.with_tag(&tag).unwrap(), owner.names);
    }
}

fn setting(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().expect("a number"))
}

/// Kills a server on `storage` again and again, and calls `killed` with the number of the round each time.
fn kill_under_load(storage: &str, record: &Path, killed: impl Fn(u32)) {
    let rounds = setting("HEARTH_KILL_ROUNDS").map_or(ROUNDS, |rounds| rounds as u32);
    let seed = hearth_test_support::seed();
    println!("HEARTH_KILL_ROUNDS={rounds}");
    let mut rng = StdRng::seed_from_u64(seed);
    let start = || {
        let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "-s", storage]);
        command.env("HEARTH_SYNC_RECORD", record);
        command
    };

    let mut owners: Vec<Owner> = (0..CONNECTIONS).map(Owner::new).collect();
    let mut acknowledged = 0;
    for round in 0..rounds {
        if round % 5 == 4 {
            // An extra kill, possibly while the start still recovers.
            let server = Server::spawn(start());
            std::thread::sleep(Duration::from_millis(rng.random_range(0..150)));
            server.kill();
        }
        let server = Server::run(start());
        let port = server.port();
        check_all(port, &mut owners);

        let delay = Duration::from_millis(rng.random_range(10..400));
        let threads: Vec<_> = owners
            .drain(..)
            .map(|owner| load(port, owner, StdRng::seed_from_u64(rng.random())))
            .collect();
        std::thread::sleep(delay);
        server.kill();
        killed(round);
        owners.extend(threads.into_iter().map(|thread| thread.join().unwrap()));
        let total: u64 = owners.iter().map(|owner| owner.acknowledged).sum();
        println!(
            "round {round}: killed after {delay:?}, {} acknowledged",
            total - acknowledged
        );
        acknowledged = total;
    }
    let server = Server::run(start());
    check_all(server.port(), &mut owners);
    assert!(acknowledged > u64::from(rounds), "the load never got going");
    let (status, _, log) = server.stop();
    assert!(status.success(), "{log}");
}

#[test]
fn nothing_acknowledged_is_lost_and_nothing_is_half_there() {
    let dir = tempfile::tempdir().unwrap();
    let (data, record) = (dir.path().join("data"), dir.path().join("syncs"));
    kill_under_load(&format!("rocksdb:{}", data.display()), &record, |round| {
        if round % 2 == 1 {
            lost_writes::cut_to_last_sync(&data, &record).unwrap();
        }
    });
}

#[test]
fn a_sqlite_file_keeps_all_that_was_acknowledged_and_stays_sound() {
    let dir = tempfile::tempdir().unwrap();
    let (file, record) = (dir.path().join("names.sqlite"), dir.path().join("syncs"));
    kill_under_load(&format!("sql:{}", file.display()), &record, |_| {
        let file = rusqlite::Connection::open(&file).unwrap();
        let check = |row: &rusqlite::Row<'_>| row.get(0);
        let found: String = file.query_row("PRAGMA integrity_check", [], check).unwrap();
        assert_eq!(found, "ok");
    });
}
