//! Leases and health marks: against a model, in the files of other programs, at their limits, and as bytes.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hearth_storage::health::MARKS_LEN_MAX;
use hearth_storage::lease::{LINKS_LEN_MAX, NAME_COUNT_MAX};
use hearth_storage::store::memory::MemoryStore;
use hearth_storage::{
    Action, Answer, Command, Edit, Entry, EntryFile, EventKind, Events, FileStore, Filter,
    HealthMark, IfTaken, LeaseCommand, LeaseId, LeaseLimit, Location, Name, Query, RULES, Refusal,
    Registry, Reply, Revision, RocksOptions, RocksStore, SqliteFile, Store, Tags, Term, open_dbm,
};
use proptest::prelude::*;

const URI: &str = "PYRO:o@h:1";

/// A registry under the latest rules, and the number of commands that it has applied.
struct Bench(Registry, u64);

impl Bench {
    fn on(store: Arc<dyn Store>) -> Self {
        let mut bench = Self(Registry::new(store), 0);
        if let Some(history) = bench.0.history() {
            history.begin(Revision::default()).unwrap();
        }
        bench.apply([Command::UseRules { rules: RULES }]);
        bench
    }

    fn of_maps() -> Self {
        Self::on(Arc::new(MemoryStore::default()))
    }

    fn under_rules_5() -> Self {
        let mut bench = Self(Registry::new(Arc::new(MemoryStore::default())), 0);
        bench.apply([Command::UseRules { rules: 5 }]);
        bench
    }

    /// Applies the commands in one change.
    fn apply(&mut self, commands: impl IntoIterator<Item = Command>) -> Vec<Reply> {
        let mut change = self.0.begin().unwrap();
        let replies = commands.into_iter().map(|command| {
            self.1 += 1;
            change.apply(Revision::new(self.1, 0), &command).unwrap()
        });
        let replies = replies.collect();
        self.0.commit(change).unwrap();
        replies
    }

    fn entries(&self) -> BTreeMap<Name, Entry> {
        match self.0.answer(&Query::List(Filter::All)).unwrap() {
            Answer::Entries(entries) => entries.into_iter().collect(),
            other => panic!("{other:?}"),
        }
    }

    fn leases_of_names(&self) -> BTreeMap<Name, Option<LeaseId>> {
        let entries = self.entries().into_iter();
        let lease_of = |(name, entry)| (name, self.0.lease_of(&entry).unwrap());
        entries.map(lease_of).collect()
    }
}

fn grant_to(client: &str, id: u128, count_max: u64, client_count_max: u64) -> Command {
    Command::Lease(LeaseCommand::Grant {
        id: LeaseId(id),
        duration: Duration::from_millis(2500),
        client: client.to_owned(),
        count_max,
        client_count_max,
    })
}

fn grant(id: u128) -> Command {
    grant_to("me", id, 9, 9)
}

fn revoke(id: u128) -> Command {
    Command::Lease(LeaseCommand::Revoke { id: LeaseId(id) })
}

fn put(name: &str, uri: &str, lease: Option<u128>) -> Command {
    let (name, uri, tags) = (name.to_owned(), uri.to_owned(), Tags::new());
    match lease {
        Some(id) => Command::Edit(Edit {
            name,
            action: Action::Register { uri, tags },
            terms: vec![Term::Lease(LeaseId(id))],
        }),
        None => Command::Register {
            name,
            uri,
            tags,
            if_taken: IfTaken::Replace,
        },
    }
}

/// Returns a registration at this time, in a registry whose revisions begin at 10.
fn put_at(name: &str, lease: u128, clock: u64) -> Command {
    let Command::Edit(mut edit) = put(name, URI, Some(lease)) else {
        unreachable!()
    };
    edit.terms.push(Term::Token {
        clock,
        revision_base: 10,
    });
    Command::Edit(edit)
}

fn mark(target: &str, reason: &str) -> Command {
    let mark = HealthMark {
        is_healthy: true,
        since_ms: 258,
        reason: reason.to_owned(),
    };
    Command::MarkHealth(vec![(target.to_owned(), Some(mark))])
}

fn over(limit: LeaseLimit) -> Reply {
    Reply::Refused(Refusal::LeaseLimit(limit))
}

/// The leases, and the lease of each name.
#[derive(Default)]
struct Model {
    leases: BTreeSet<LeaseId>,
    names: BTreeMap<Name, Option<LeaseId>>,
}

impl Model {
    fn apply(&mut self, command: &Command) -> Reply {
        match command {
            Command::Register { name, .. } => drop(self.names.insert(name.clone(), None)),
            Command::Edit(edit) if self.leases.contains(&edit.lease().unwrap()) => {
                self.names.insert(edit.name.clone(), edit.lease());
            }
            Command::SetMetadata { name, .. } if self.names.contains_key(name) => {}
            Command::SetMetadata { .. } => return Reply::Refused(Refusal::UnknownName),
            Command::Remove { name } => return self.remove(|found, _| found == name),
            Command::RemovePrefix { prefixes } => {
                return self.remove(|name, _| name.starts_with(&prefixes[0]));
            }
            Command::RemoveListed { names, .. } => {
                return self.remove(|name, _| names.contains(name));
            }
            Command::Lease(LeaseCommand::Grant { id, .. }) => {
                if !self.leases.insert(*id) {
                    return Reply::Refused(Refusal::Unmet);
                }
            }
            Command::Lease(LeaseCommand::Revoke { id }) if self.leases.remove(id) => {
                return self.remove(|_, lease| lease == Some(*id));
            }
            Command::Lease(LeaseCommand::Expire { ids, .. }) => {
                self.leases.retain(|id| !ids.contains(id));
                return self.remove(|_, lease| lease.is_some_and(|id| ids.contains(&id)));
            }
            _ => return Reply::Refused(Refusal::UnknownLease),
        }
        Reply::Done
    }

    fn remove(&mut self, goes: impl Fn(&Name, Option<LeaseId>) -> bool) -> Reply {
        let gone = self.names.extract_if(.., |name, lease| goes(name, *lease));
        Reply::Removed(gone.count() as u64)
    }
}

fn batches() -> impl Strategy<Value = Vec<Vec<Command>>> {
    let (name, id) = ("[aé]{0,2}", || 1..4_u128);
    // A few long URIs make a removal so large that it is written as a whole.
    let uri = prop_oneof![4 => Just(0), 1 => Just(70 << 10)];
    let uri = uri.prop_map(|len| format!("PYRO:o{}@h:1", "x".repeat(len)));
    let command = prop_oneof![
        3 => id().prop_map(grant),
        9 => (name, uri, prop::option::weighted(0.7, id())).prop_map(|(name, uri, id)| put(&name, &uri, id)),
        2 => name.prop_map(|name| Command::SetMetadata { name, tags: ["t".to_owned()].into() }),
        1 => name.prop_map(|name| Command::Remove { name }),
        1 => name.prop_map(|prefix| Command::RemovePrefix { prefixes: vec![prefix] }),
        1 => prop::collection::vec(name, 0..6).prop_map(|names| Command::RemoveListed {
            names, prefix: String::new(), as_of: Revision::end_of(u64::MAX),
        }),
        1 => id().prop_map(revoke),
        1 => prop::collection::vec(id().prop_map(LeaseId), 0..3).prop_map(|ids| {
            Command::Lease(LeaseCommand::Expire { ids, decided_by: (1, 1) })
        }),
    ];
    prop::collection::vec(prop::collection::vec(command, 1..6), 1..12)
}

/// Checks that a file has the names without a lease, and no others.
fn keeps_plain_names(open: impl Fn(&Path) -> Box<dyn EntryFile>, batches: &[Vec<Command>]) {
    let folder = tempfile::tempdir().unwrap();
    let open = || Arc::new(FileStore::open(open(&folder.path().join("names"))).unwrap());
    let (store, mut maps) = (open(), Bench::of_maps());
    let mut bench = Bench::on(store.clone());
    for batch in batches {
        assert_eq!(bench.apply(batch.clone()), maps.apply(batch.clone()));
    }
    let uris = |bench: &Bench| {
        let mut entries = bench.entries();
        entries.retain(|_, entry| bench.0.lease_of(entry).unwrap().is_none());
        Vec::from_iter(entries.into_iter().map(|(name, entry)| (name, entry.uri)))
    };
    store.close().unwrap();
    let store = open();
    let reopened = Bench::on(store.clone());
    assert_eq!(uris(&reopened), uris(&maps));
    // The same after an install.
    let snapshot = maps.0.snapshot().unwrap();
    let header = snapshot.header().clone();
    reopened.0.install(header, snapshot.chunks(64)).unwrap();
    store.close().unwrap();
    assert_eq!(uris(&Bench::on(open())), uris(&maps));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn leases_follow_the_model_however_commands_are_grouped(batches in batches()) {
        let (mut grouped, mut single, mut model) = (Bench::of_maps(), Bench::of_maps(), Model::default());
        for batch in batches {
            let expected: Vec<Reply> = batch.iter().map(|command| model.apply(command)).collect();
            prop_assert_eq!(grouped.apply(batch.clone()), expected);
            for command in batch {
                single.apply([command]);
            }
            prop_assert_eq!(&grouped.leases_of_names(), &model.names);
            let counts = (model.leases.len() as u64, model.names.values().flatten().count() as u64);
            prop_assert_eq!(grouped.0.verify_leases().unwrap(), counts);
            prop_assert_eq!(grouped.0.summary().unwrap(), single.0.summary().unwrap());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5))]

    #[test]
    #[ignore = "slow"]
    fn files_of_other_programs_never_hold_a_leased_name(batches in batches()) {
        keeps_plain_names(|path| Box::new(SqliteFile::open(path).unwrap()), &batches);
        keeps_plain_names(|path| open_dbm(path).unwrap(), &batches);
    }
}

#[test]
fn a_name_leaves_the_file_with_a_lease_and_returns_without() {
    let batches = [
        vec![grant(1), put("a", URI, None), put("b", URI, Some(1))],
        vec![put("a", URI, Some(1)), put("b", URI, None)],
    ];
    keeps_plain_names(|path| Box::new(SqliteFile::open(path).unwrap()), &batches);
}

#[test]
fn an_entry_keeps_its_lease_for_a_reader_that_is_overtaken() {
    let mut bench = Bench::of_maps();
    bench.apply([grant(1), put("a", URI, None)]);
    let mut seen = vec![(bench.entries()["a"].clone(), None)];
    for lease in [Some(1), None, Some(1)] {
        bench.apply([put("a", URI, lease)]);
        seen.push((bench.entries()["a"].clone(), lease.map(LeaseId)));
    }
    bench.apply([revoke(1)]);
    for (entry, lease) in seen {
        assert_eq!(bench.0.lease_of(&entry).unwrap(), lease, "{entry:?}");
    }
}

#[test]
fn leases_are_limited_in_all_and_for_each_client() {
    let mut bench = Bench::of_maps();
    let grants = [("a", 1), ("a", 2), ("a", 3), ("b", 4), ("b", 5)];
    let replies = bench.apply(grants.map(|(client, id)| grant_to(client, id, 3, 2)));
    let (of_client, of_all) = (LeaseLimit::ClientCount(2), LeaseLimit::Count(3));
    assert_eq!(
        [&replies[2], &replies[4]],
        [&over(of_client), &over(of_all)]
    );
    let replies = bench.apply([revoke(1), grant_to("a", 3, 3, 2)]);
    assert_eq!(replies, [Reply::Removed(0), Reply::Done]);
}

#[test]
fn a_full_lease_takes_no_further_name_and_ends_with_an_event_for_each() {
    let options = RocksOptions {
        keeps_events: true,
        ..RocksOptions::default()
    };
    let store = RocksStore::open(&Location::Memory, &options).unwrap();
    let mut bench = Bench::on(Arc::new(store));
    bench.apply([grant(1), put("plain", URI, None)]);
    bench.apply((0..NAME_COUNT_MAX).map(|number| put(&format!("n{number}"), URI, Some(1))));
    let replies = bench.apply([put("plain", URI, Some(1)), put("n7", URI, Some(1))]);
    let limit = LeaseLimit::NameCount(NAME_COUNT_MAX);
    assert_eq!(replies, [over(limit), Reply::Done]);

    let before = bench.0.history().unwrap().latest();
    assert_eq!(bench.apply([revoke(1)]), [Reply::Removed(NAME_COUNT_MAX)]);
    assert_eq!(bench.leases_of_names(), [("plain".into(), None)].into());
    let history = bench.0.history().unwrap();
    let Ok(Events::Next { events, .. }) = history.events(before, usize::MAX, usize::MAX) else {
        panic!("watchers are told to list anew");
    };
    assert_eq!(events.len() as u64, NAME_COUNT_MAX);
    assert!(events.iter().all(|event| event.kind == EventKind::Remove));

    let kinds = |count_max, len_max| {
        let events = history.events_of("n7", count_max, len_max).unwrap();
        Vec::from_iter(events.iter().map(|event| event.kind.as_str()))
    };
    assert_eq!(kinds(9, 99), ["remove", "register", "register"]);
    assert_eq!(kinds(2, 99), ["remove", "register"]);
    assert_eq!(kinds(9, 1), ["remove"]);
    assert!(kinds(0, 99).is_empty());
}

#[test]
fn the_bytes_of_leased_names_and_of_marks_are_limited() {
    let mut bench = Bench::under_rules_5();
    bench.apply([grant(1), grant(2), put("a", URI, Some(1)), mark("t", "")]);
    // As if the others had taken all but 128 bytes.
    let mut change = bench.0.begin().unwrap();
    change.put_extra(b"lease/len", (LINKS_LEN_MAX - 128).to_be_bytes().into());
    change.put_extra(b"health/len", (MARKS_LEN_MAX - 1).to_be_bytes().into());
    bench.0.commit(change).unwrap();
    let full = over(LeaseLimit::NamesLen(LINKS_LEN_MAX));
    for (command, reply) in [
        (put("b", URI, Some(1)), full),
        (put("a", URI, Some(2)), Reply::Done),
        (revoke(2), Reply::Removed(1)),
        (put("b", URI, Some(1)), Reply::Done),
        (mark("t", "ab"), Reply::Refused(Refusal::MarkLimit)),
        (mark("t", "a"), Reply::Done),
    ] {
        assert_eq!(bench.apply([command.clone()]), [reply], "{command:?}");
    }
    let error = bench.0.verify_leases().unwrap_err().to_string();
    assert!(error.contains("lease/len"), "{error}");
}

/// The extra records of rules 5 and 6, as data directories and snapshots have them.
#[test]
fn the_bytes_of_the_records_stay_as_they_are() {
    let mut bench = Bench::under_rules_5();
    bench.apply([grant(7), put("n", URI, Some(7)), mark("t", "ok")]);
    let id = 7_u128.to_be_bytes();
    let number = |number: u64| number.to_be_bytes().to_vec();
    let records = [
        (b"health/len".to_vec(), number(156)),
        (
            b"health/mark/t".to_vec(),
            b"\x01\0\0\0\0\0\0\x01\x02\0\0\0\x02ok".to_vec(),
        ),
        (b"lease/client/me".to_vec(), number(1)),
        (b"lease/count".to_vec(), number(1)),
        (
            [b"lease/id/", &id[..]].concat(),
            [number(2500), number(1), b"\0\0\0\x02me".to_vec()].concat(),
        ),
        (b"lease/len".to_vec(), number(129)),
        (
            b"lease/link/n".to_vec(),
            [&id[..], &number(3), &[0; 4]].concat(),
        ),
        ([b"lease/name/", &id[..], b"n"].concat(), Vec::new()),
    ];
    let mut found = bench.0.extras(b"").unwrap();
    found.remove(&b"registry/rules"[..]);
    assert_eq!(found, records.into());

    bench.apply([Command::UseRules { rules: 6 }, put_at("n", 7, 99_000)]);
    found.extend([
        (
            b"lease/link/n".to_vec(),
            [&id[..], &number(6), &[0; 4], &number(99_000)].concat(),
        ),
        (b"lease/share/me".to_vec(), number(129)),
        (b"registry/token".to_vec(), number(99_000)),
    ]);
    let mut later = bench.0.extras(b"").unwrap();
    later.remove(&b"registry/rules"[..]);
    assert_eq!(later, found);
}

#[test]
fn a_token_is_above_the_clock_the_revision_and_each_earlier_token() {
    let mut bench = Bench::under_rules_5();
    bench.apply([grant(1), grant(2)]);
    let (name, tags) = ("a".to_owned(), Tags::new());
    for (commands, token) in [
        (vec![put("a", URI, Some(1))], Some(14_000)),
        (vec![Command::UseRules { rules: 6 }], Some(14_000)),
        (vec![put_at("a", 1, 0)], Some(16_000)),
        (vec![put_at("a", 2, 500_000)], Some(500_000)),
        (vec![Command::SetMetadata { name, tags }], Some(500_000)),
        (vec![revoke(2), put_at("a", 1, 400_000)], Some(500_001)),
        (vec![put("a", URI, Some(1))], Some(500_002)),
        (vec![put("a", URI, None)], None),
    ] {
        bench.apply(commands);
        assert_eq!(bench.0.token_of(&bench.entries()["a"], 10).unwrap(), token);
        bench.0.verify_leases().unwrap();
    }
}

#[test]
fn a_host_gets_half_of_what_the_others_leave_also_with_leases_of_earlier_rules() {
    let mut bench = Bench::under_rules_5();
    let clients = [("fd00::1", 1), ("* fd00::2", 2), ("fd00:0:0:1::1", 3)];
    bench.apply(clients.map(|(client, id)| grant_to(client, id, 9, 1)));
    bench.apply([put("a", URI, Some(1)), Command::UseRules { rules: 6 }]);
    assert_eq!(bench.0.verify_leases().unwrap(), (3, 1));
    // As if others had taken all but the room for three more names.
    let mut change = bench.0.begin().unwrap();
    change.put_extra(b"lease/len", (LINKS_LEN_MAX - 3 * 129).to_be_bytes().into());
    bench.0.commit(change).unwrap();
    let full = over(LeaseLimit::ClientNamesLen(2 * 129));
    for (command, reply) in [
        (
            grant_to("fd00::3", 4, 9, 2),
            over(LeaseLimit::ClientCount(2)),
        ),
        (put("b", URI, Some(2)), Reply::Done),
        (put("c", URI, Some(2)), full.clone()),
        (put("c", URI, Some(3)), Reply::Done),
        (put("c", URI, Some(1)), full),
        (put("a", URI, Some(2)), Reply::Done),
        (revoke(2), Reply::Removed(2)),
        (put("c", URI, Some(1)), Reply::Done),
    ] {
        assert_eq!(bench.apply([command.clone()]), [reply], "{command:?}");
    }
}

#[test]
fn a_revocation_can_spare_a_name_that_its_proposer_has_not_seen() {
    let mut bench = Bench::of_maps();
    bench.apply([grant(1), put("a", URI, Some(1)), put("b", URI, Some(1))]);
    let revoke = |index| {
        Command::Lease(LeaseCommand::RevokeIfUnchanged {
            id: LeaseId(1),
            as_of: Revision::end_of(index),
        })
    };
    let (changed, unknown) = (Refusal::Changed, Refusal::UnknownLease);
    assert_eq!(
        bench.apply([3, 4, 4].map(revoke)),
        [
            Reply::Refused(changed),
            Reply::Removed(2),
            Reply::Refused(unknown)
        ]
    );
}
