//! A deterministic simulator of the archive: the product's programs run in one process, over
//! simulated buckets and nodes, and a checker judges what they do.
//! `docs/internals/archive-invariants.md` has the invariants and the commands.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod bucket;
mod checker;
mod contents;
mod ending;
mod faults;
mod known;
mod ledger;
mod mutants;
mod node;
mod operator;
mod programs;
mod report;
mod rng;
mod scenario;
mod scheduler;
mod store;
mod violation;
mod world;

use cretoai_test_support::seeds;
use known::OPEN;
use scenario::run;
use std::collections::BTreeMap;

#[test]
fn archive_violates_only_the_open_kinds_explored() {
    for seed in seeds(8, 32) {
        let run = run(seed);
        if let Some(kind) = run.new_kinds().next() {
            panic!("seed {seed}:\n{}", run.explain(kind));
        }
    }
}

#[test]
fn each_open_kind_still_reproduces() {
    let mut runs = BTreeMap::new();
    let gone = OPEN.iter().filter(|(kind, seed)| {
        !runs.entry(*seed).or_insert_with(|| run(*seed)).violations.contains_key(kind)
    });
    let gone: Vec<_> = gone.collect();
    assert!(
        gone.is_empty(),
        "remove these if they are fixed, or take new seeds from `survey`: {gone:?}"
    );
}

#[test]
fn a_seed_gives_the_same_run_twice() {
    // The last has two archivers, which expire records.
    for seed in [0, 1, 2, 243] {
        let (first, second) = (run(seed), run(seed));
        assert_eq!(first.trace.iter().zip(&second.trace).find(|(one, other)| one != other), None);
        assert_eq!(first.digest, second.digest, "seed {seed}");
    }
}

/// Prints each kind with its frequency and its first seeds. With one seed, it prints the trace.
#[test]
#[ignore = "a tool that asserts nothing"]
fn survey() {
    report::survey();
}
