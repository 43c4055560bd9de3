//! Large removals that were prepared, and chains of commands.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::time::Duration;

use hearth_storage::store::memory::MemoryStore;
use hearth_storage::{
    Answer, Bounds, Command, Filter, IfTaken, Name, NameSet, Pattern, Refusal, RemovalPart, Reply,
    Revision,
};
use proptest::prelude::*;

use crate::leftovers::wait_until_erased;
use crate::removal::{LATE, Log, all, open, register, remove_prefix};

const PREFIXES: [&str; 5] = ["", "a", "ab", "b", "bä"];

/// Returns a name of which eight are a large removal by their bytes.
fn name(number: u8) -> Name {
    format!("{}{number}", PREFIXES[usize::from(number) % PREFIXES.len()])
}

fn heavy(number: u8, tag: u8) -> Command {
    Command::Register {
        name: name(number),
        uri: "u".repeat(9000),
        tags: ["t".to_owned(), tag.to_string()].into(),
        if_taken: IfTaken::Replace,
    }
}

/// Returns one of three sets that overlap each other and the prefixes.
fn set(number: u8) -> NameSet {
    let mut names: Vec<Name> = (0..100)
        .filter(|it| it % (number + 2) == 0)
        .map(name)
        .collect();
    names.retain(|name| !name.starts_with('a'));
    names.sort_unstable();
    NameSet::pack(names.iter().map(String::as_str)).remove(0)
}

fn packed(prefixes: &[&str], sets: Vec<NameSet>, log: &Log) -> Command {
    Command::RemovePacked {
        prefixes: prefixes.iter().map(|&it| it.to_owned()).collect(),
        sets,
        prefix: "none".to_owned(),
        as_of: Revision::end_of(log.index + 1),
    }
}

#[derive(Debug, Clone)]
enum Step {
    Fill(u8),
    Register(u8, u8),
    Remove(u8),
    RemovePrefix(usize),
    RemovePacked(u8),
    PreparePrefix(usize),
    PrepareSet(u8),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        2 => (0..3u8).prop_map(Step::Fill),
        3 => (0..100u8, 0..3u8).prop_map(|(name, tag)| Step::Register(name, tag)),
        2 => (0..100u8).prop_map(Step::Remove),
        2 => (0..PREFIXES.len()).prop_map(Step::RemovePrefix),
        2 => (0..3u8).prop_map(Step::RemovePacked),
        3 => (0..PREFIXES.len()).prop_map(Step::PreparePrefix),
        3 => (0..3u8).prop_map(Step::PrepareSet),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// The one node prepares and hides what it removes, and the other does neither.
    #[test]
    fn a_preparation_changes_no_result(entries in prop::collection::vec(prop::collection::vec(step(), 1..4), 20), erases: bool) {
        let folder = tempfile::tempdir().unwrap();
        let store = open(folder.path(), if erases { Duration::ZERO } else { LATE });
        let (mut eager, mut plain) = (Log::new(Arc::new(store)), Log::new(Arc::new(MemoryStore::default())));
        for steps in entries {
            let mut commands = Vec::new();
            for step in steps {
                let prepare = |part| eager.registry.prepare_removal(part).unwrap();
                match step {
                    Step::Fill(tag) => commands.extend((0..100).map(|name| heavy(name, tag))),
                    Step::Register(name, tag) => commands.push(heavy(name, tag)),
                    Step::Remove(number) => commands.push(Command::Remove { name: name(number) }),
                    Step::RemovePrefix(at) => commands.push(remove_prefix(&[PREFIXES[at]])),
                    Step::RemovePacked(number) => commands.push(packed(&["ab"], vec![set(number)], &plain)),
                    Step::PreparePrefix(at) => prepare(RemovalPart::prefixes(&[PREFIXES[at].to_owned()])),
                    Step::PrepareSet(number) => prepare(RemovalPart::set(set(number))),
                }
            }
            prop_assert_eq!(eager.apply(commands.clone()), plain.apply(commands));
            prop_assert_eq!(eager.registry.summary().unwrap(), plain.registry.summary().unwrap());
            let (both, any) = (["t", "1"].map(String::from).into(), ["0", "2"].map(String::from).into());
            for filter in [Filter::All, Filter::Prefix(vec!["b".into()]), Filter::TagsAll(both), Filter::TagsAny(any)] {
                prop_assert_eq!(eager.names(filter.clone()), plain.names(filter));
            }
        }
        plain.check();
    }
}

#[test]
fn an_empty_query_does_not_step_over_a_removal() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = Log::new(Arc::new(open(folder.path(), LATE)));
    log.fill("gone.", 2000);
    log.apply(["a", "z"].map(|name| register(name.to_owned())));
    log.apply([
        remove_prefix(&["gone."]),
        register("gone.000007".to_owned()),
    ]);
    log.apply([register("gone.001500".to_owned())]);
    for filter in [Filter::All, all("t")] {
        let listed = log
            .registry
            .list_briefly(&filter, Bounds::default())
            .unwrap();
        let Some(Answer::Entries(entries)) = listed else {
            panic!("{filter:?} takes many steps");
        };
        let names: Vec<Name> = entries.into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["a", "z", "gone.000007", "gone.001500"]);
    }
}

#[test]
fn packed_names_stay_hidden_over_a_restart_and_are_erased() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = Log::new(Arc::new(open(folder.path(), LATE)));
    log.fill("n", 3000);
    let names = log.names(Filter::All);
    let half = |start: usize| NameSet::pack(names[start..start + 1499].iter().map(String::as_str));
    let command = packed(&[], [half(1), half(1501)].concat(), &log);
    assert_eq!(log.apply([command]), [Reply::Removed(2998)]);
    let index = log.index;
    drop(log);
    for pause in [LATE, Duration::ZERO] {
        let store = open(folder.path(), pause);
        let registry = hearth_storage::Registry::new(Arc::new(store.clone()));
        let log = Log { registry, index };
        if pause.is_zero() {
            wait_until_erased(&store);
        }
        assert_eq!(log.names(all("t")), ["n000000", "n001500"]);
        log.check();
    }
}

#[test]
fn a_long_run_of_matching_names_is_told_by_prefixes_that_cover_no_other() {
    let mut log = Log::new(Arc::new(MemoryStore::default()));
    log.fill("n.ä", 1200);
    log.apply(["n.", "n.ä0x", "n.ö", "o"].map(|name| register(name.to_owned())));
    let (pattern, mut prefixes) = (Pattern::parse(r"n\..\d+$").unwrap(), Vec::new());
    let found = log
        .registry
        .matching(&pattern, None, &mut prefixes, Bounds::default());
    assert_eq!(found.unwrap().unwrap().len(), 1200);
    assert_eq!(prefixes, ["n.ä00"]);

    let since = Some(Revision::end_of(log.index));
    for (name, is_kept) in [("n.ä007", true), ("n.ä00x", false)] {
        log.apply([register(name.to_owned())]);
        let found = log
            .registry
            .matching(&pattern, since, &mut prefixes, Bounds::default());
        assert_eq!(found.unwrap().unwrap(), ["n.ä007"]);
        assert_eq!(prefixes.len(), usize::from(is_kept), "{name}");
    }
}

fn safely(name: &str) -> Command {
    Command::Register {
        name: name.to_owned(),
        uri: "PYRO:o@h:1".to_owned(),
        tags: [].into(),
        if_taken: IfTaken::Refuse,
    }
}

#[test]
fn a_chain_ends_at_its_first_refusal_and_leaves_other_commands_alone() {
    let mut log = Log::new(Arc::new(MemoryStore::default()));
    let chain = |count| Command::Chain { count };
    let replies = log.apply([
        chain(3),
        safely("a"),
        safely("a"),
        safely("skipped"),
        safely("b"),
        chain(1),
        safely("b"),
        chain(2),
        safely("c"),
        safely("d"),
    ]);
    let refusals = replies.iter().enumerate().filter(|it| *it.1 != Reply::Done);
    assert_eq!(refusals.map(|it| it.0).collect::<Vec<_>>(), [2, 3, 6]);
    assert_eq!(log.names(Filter::All), ["a", "b", "c", "d"]);
}

#[test]
fn a_listed_removal_in_a_chain_minds_only_the_names_that_others_created() {
    for (others, reply) in [
        ("x", Reply::Removed(1)),
        ("n.other", Reply::Refused(Refusal::Changed)),
    ] {
        let mut log = Log::new(Arc::new(MemoryStore::default()));
        let removal = Command::RemoveListed {
            names: vec!["n.own".to_owned()],
            prefix: "n.".to_owned(),
            as_of: Revision::end_of(log.index),
        };
        let replies = log.apply([
            safely(others),
            Command::Chain { count: 2 },
            safely("n.own"),
            removal,
        ]);
        assert_eq!(replies[3], reply);
    }
}
