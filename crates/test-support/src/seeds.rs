//! Seeds for the tests that explore random histories.
//!
//! The seeds are fixed and start at 0, so a change fails only on a history that it has broken
//! itself. `make explore` draws fresh ones. A seed that fails there becomes a scripted test, because
//! the same number plays another history once the test gains an operation.
//!
//! | Variable | Effect |
//! |---|---|
//! | `CRETO_TIER=2` | runs the seeds that the first tier leaves out |
//! | `CRETO_SEED` | replaces the first seed |
//! | `CRETO_SEEDS` | replaces the number of seeds |

use std::{env, ops::Range, thread};

/// The seeds of one test. Prints a replay command if the test panics during the iteration.
pub struct Seeds {
    remaining: Range<u64>,
    current: Option<u64>,
}

/// Returns `few` seeds, or in the second tier the rest of `all`.
///
/// The test's name must end with `_explored`, which is how the second tier selects it.
pub fn seeds(few: u64, all: u64) -> Seeds {
    let thread = thread::current();
    let test = thread.name().unwrap_or_default();
    assert!(test.ends_with("_explored"), "{test} would miss the second tier; append _explored");
    let (skipped, count) = if is_second_tier() { (few, all - few) } else { (0, few) };
    let first = number("CRETO_SEED").unwrap_or(skipped);
    Seeds { remaining: first..first + number("CRETO_SEEDS").unwrap_or(count), current: None }
}

fn is_second_tier() -> bool {
    number("CRETO_TIER") == Some(2)
}

impl Iterator for Seeds {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        self.current = self.remaining.next();
        self.current
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.remaining.size_hint()
    }
}

impl ExactSizeIterator for Seeds {}

impl Drop for Seeds {
    fn drop(&mut self) {
        if let Some(seed) = self.current.filter(|_| thread::panicking()) {
            eprintln!(
                "replay: CRETO_SEED={seed} CRETO_SEEDS=1 scripts/cargo nextest run --workspace \
                 --features external-tools {}",
                thread::current().name().unwrap_or_default()
            );
        }
    }
}

fn number(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is {text:?}; set it to a number")))
}
