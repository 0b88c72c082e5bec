//! Presents runs to people.

use crate::{
    faults::Fault,
    mutants,
    scenario::{Run, Until, run_until},
    violation::Kind,
};
use cretoai_bucket::guards::take_decisions;
use std::{collections::BTreeMap, env};

/// The digits that a trace shows of a hash.
const DIGITS: usize = 6;

impl Run {
    /// The trace up to the first violation of a kind.
    pub fn explain(&self, kind: &Kind) -> String {
        abbreviate(&self.trace[..self.violations[kind].trace_length].join("\n"))
    }

    /// Panics with `label` and the trace if the run has violated any invariant.
    #[track_caller]
    pub fn assert_no_violation(&self, label: &str) {
        if let Some(kind) = self.violations.keys().next() {
            panic!("{label}:\n{}", self.explain(kind));
        }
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
/// With `CRETO_UNPLANTED`, it takes only that mutant's faults, and `CRETO_FAULTS` names others,
/// separated by commas. `CRETO_DIGESTS` prints the hash of each seed's requests.
pub fn survey() {
    let number =
        |name, default| env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let (first, count) = (number("CRETO_SEED", 0), number("CRETO_SEEDS", 100));
    let (mutant, focus) = env::var("CRETO_MUTANT").ok().map(|name| mutants::named(&name)).unzip();
    let mutant = mutant.filter(|_| env::var_os("CRETO_UNPLANTED").is_none());
    cretoai_bucket::guards::remove(mutant);
    let named = env::var("CRETO_FAULTS").ok();
    let named = named.map(|names| Vec::from_iter(names.split(',').map(Fault::named)));
    let focus = named.as_deref().or(focus).unwrap_or_default();
    let until = if mutant.is_some() { Until::Violation } else { Until::End };
    let (mut found, mut decisions) = (BTreeMap::<Kind, Vec<u64>>::new(), Vec::new());
    for seed in first..first + count {
        let run = run_until(seed, focus, until);
        decisions.push(take_decisions());
        if env::var_os("CRETO_DIGESTS").is_some() {
            println!("digest of seed {seed}: {}", run.digest);
        }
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
    println!("the number of seeds that reach each guard: {:?}", mutants::reach(&decisions));
    for (kind, seeds) in found {
        println!(
            "{kind:?} in {} of {count} seeds: {:?}",
            seeds.len(),
            &seeds[..seeds.len().min(8)]
        );
    }
}
