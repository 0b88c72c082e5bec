//! Presents runs to people.

use crate::{
    mutants,
    scenario::{Run, run_with},
    violation::Kind,
};
use std::{collections::BTreeMap, env};

/// The digits that a trace shows of a hash.
const DIGITS: usize = 6;

impl Run {
    /// The trace up to the first violation of a kind.
    pub fn explain(&self, kind: &Kind) -> String {
        abbreviate(&self.trace[..self.violations[kind].trace_length].join("\n"))
    }
}

/// Shortens hashes, and the padded numbers in the names of increments.
fn abbreviate(text: &str) -> String {
    let words = text.split_inclusive(|c: char| !c.is_ascii_hexdigit());
    let shortened = words.map(|word| {
        let (digits, rest) = word.split_at(word.bytes().take_while(u8::is_ascii_hexdigit).count());
        let digits = match digits.len() {
            ..16 => digits,
            20 => digits.trim_start_matches('0'),
            _ => &digits[..DIGITS],
        };
        format!("{digits}{rest}")
    });
    shortened.collect()
}

/// Runs `CRETO_SEEDS` seeds from `CRETO_SEED` on, or until one catches the mutant `CRETO_MUTANT`.
/// With `CRETO_UNPLANTED`, it takes only that mutant's faults, and `CRETO_FAULTS_OF` takes those
/// of another one.
pub fn survey() {
    let number =
        |name, default| env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let (first, count) = (number("CRETO_SEED", 0), number("CRETO_SEEDS", 100));
    let (mutant, focus) = env::var("CRETO_MUTANT").ok().map(|name| mutants::named(&name)).unzip();
    let mutant = mutant.filter(|_| env::var_os("CRETO_UNPLANTED").is_none());
    cretoai_bucket::guards::remove(mutant);
    let focus = env::var("CRETO_FAULTS_OF").ok().map(|name| mutants::named(&name).1).or(focus);
    let mut found = BTreeMap::<Kind, Vec<u64>>::new();
    for seed in first..first + count {
        let run = run_with(seed, focus.unwrap_or_default());
        if count == 1 {
            println!("{}", abbreviate(&run.trace.join("\n")));
        }
        for kind in run.violations.keys() {
            println!("seed {seed}: {kind:?}: {}", abbreviate(&run.violations[kind].detail));
        }
        if mutant.is_some() && !run.violations.is_empty() {
            return;
        }
        run.violations.into_keys().for_each(|kind| found.entry(kind).or_default().push(seed));
    }
    println!("guards that never decided anything: {:?}", mutants::undecided());
    for (kind, seeds) in found {
        println!(
            "{kind:?} in {} of {count} seeds: {:?}",
            seeds.len(),
            &seeds[..seeds.len().min(8)]
        );
    }
}
