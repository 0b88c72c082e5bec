//! A deterministic simulator of the archive: the product's programs run in one process, over
//! simulated buckets and nodes, and a checker judges what they do.
//! `docs/internals/archive-invariants.md` has the invariants and the commands.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod bucket;
mod checker;
mod contents;
mod ending;
mod erasure;
mod faults;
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
use scenario::run;

#[test]
fn archive_keeps_its_invariants_explored() {
    for seed in seeds(8, 32) {
        let run = run(seed);
        if let Some(kind) = run.violations.keys().next() {
            panic!("seed {seed}:\n{}", run.explain(kind));
        }
    }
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
