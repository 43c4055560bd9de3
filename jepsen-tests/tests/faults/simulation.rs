//! Simulated clusters: a seed gives the same run each time, Hearth holds on every seed, and no mutant does.
//!
//! `HEARTH_SIM_SEEDS=A..B` selects other seeds for the long run, and `HEARTH_SEED` the first one of the short run.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Instant;

use hearth_jepsen_tests::sim::{self, Report, Simulator};

fn simulator() -> Simulator {
    Simulator::new(env!("CARGO_BIN_EXE_hearth-jepsen-tests"))
}

fn seeds() -> Range<u64> {
    match std::env::var("HEARTH_SIM_SEEDS") {
        Ok(text) => sim::seeds(&text).unwrap(),
        Err(_) => 0..200,
    }
}

#[test]
#[ignore = "slow"]
fn a_seed_is_the_same_each_time_and_no_other_is() {
    let mut traces: BTreeMap<String, u64> = BTreeMap::new();
    for seed in 1000..1008 {
        let first = simulator().run(seed);
        assert!(first.events > 1000, "{first}");
        assert_eq!(first, simulator().run(seed));
        if let Some(other) = traces.insert(first.trace.clone(), seed) {
            panic!("seeds {other} and {seed} have the same trace: {first}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn forty_seeds_hold() {
    let first = hearth_test_support::seed();
    assert_all_hold(first..first + 40);
}

#[test]
#[ignore = "slow"]
fn whatever_goes_wrong_it_holds() {
    assert_all_hold(seeds());
}

fn assert_all_hold(seeds: Range<u64>) {
    println!("seeds {seeds:?}");
    let mut reports: Vec<Report> = Vec::new();
    simulator().run_all(seeds.clone(), |report| {
        if !report.holds() {
            eprintln!("{report}");
        }
        reports.push(report);
        true
    });
    // An undecided check counts as a failure, because it shows nothing.
    let wrong: Vec<u64> = reports
        .iter()
        .filter(|report| !report.holds())
        .map(|report| report.seed)
        .collect();
    assert!(
        wrong.is_empty(),
        "{} of {} seeds do not hold: {wrong:?}; see above",
        wrong.len(),
        reports.len()
    );
    let summary = sim::Summary::of(&reports);
    println!("{summary}");
    // Many seeds must have injected every fault, and had unknown outcomes and installed snapshots.
    if reports.len() >= 100 {
        assert_eq!(summary.never_installed(), Vec::<String>::new(), "{summary}");
        let least = 100 * reports.len() as u64;
        assert!(summary.operations.ok > least, "{summary}");
        assert!(summary.operations.unknown > 0, "{summary}");
        assert!(summary.installs > 0, "{summary}");
        for (invariant, count) in &summary.checks {
            assert!(*count > reports.len() as u64, "{invariant}: {summary}");
        }
        assert_eq!(summary.checks.len(), 8, "{summary}");
    }
}

/// The seeds within which a mutant must be detected.
const MUTANT_SEEDS: Range<u64> = 0..400;

#[test]
#[ignore = "slow"]
fn each_mutant_is_detected() {
    let folder = hearth_test_support::mutants();
    let simulator = Simulator::new(folder.join("hearth-jepsen-tests"));
    for mutant in [
        "unsynced-acknowledgement",
        "index-apart",
        "no-deduplication",
        "local-reads",
        "reused-id",
        "no-switch",
        "membership-apart",
        "inherited-deadlines",
    ] {
        let begin = Instant::now();
        let mut seen: Option<Report> = None;
        let mut count = 0;
        simulator
            .clone()
            .with("HEARTH_MUTANT", mutant)
            .run_all(MUTANT_SEEDS, |report| {
                count += 1;
                if report.is_wrong() {
                    seen.get_or_insert(report);
                }
                seen.is_none()
            });
        let seen =
            seen.unwrap_or_else(|| panic!("{mutant}: not seen in the seeds {MUTANT_SEEDS:?}"));
        eprintln!(
            "figure: {mutant}: seen by the simulation in seed {}, the {count}th that was done, after {:.1} s: {}",
            seen.seed,
            begin.elapsed().as_secs_f64(),
            seen.problems.first().map_or("", String::as_str)
        );
    }
}
