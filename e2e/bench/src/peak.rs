//! The highest rate that four nodes carry when clients send their payloads in batches.
//!
//! The rule: a rate counts only if the ledger keeps up with it. A queue that grows shows in the
//! payloads that are final in time, in those that fail, or in the p99.

use super::{Arguments, report::Line, run_rates};
use anyhow::Result;
use std::path::Path;

/// The p99 in milliseconds that the specification allows.
const MOST_MS: f64 = 500.0;

/// Measures the rates up to the first one that is not carried, and prints the peak.
///
/// # Errors
/// The nodes do not come up.
pub async fn run(arguments: &Arguments, folder: &Path) -> Result<()> {
    let lines = run_rates(arguments, folder, |line| !is_carried(line)).await?;
    match peak(&lines) {
        Some(rate) => println!("peak: {rate} payloads/s with a p99 below {MOST_MS} ms"),
        None => println!("peak: no rate was carried with a p99 below {MOST_MS} ms"),
    }
    Ok(())
}

fn is_carried(line: &Line) -> bool {
    line.is_reached() && line.failed == 0.0
}

fn peak(lines: &[Line]) -> Option<u32> {
    let is_fast = |line: &Line| line.p99_ms.is_some_and(|p99| p99 < MOST_MS);
    lines.iter().filter(|line| is_carried(line) && is_fast(line)).map(|line| line.rate).max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Run, line};
    use cretoai_e2e::load::Outcome;

    #[test]
    fn the_peak_is_the_highest_rate_that_is_final_in_time_without_failures_and_fast() {
        let tried = |rate, throughput, failed, p99| {
            let outcome = Outcome { throughput, failed, p99_ms: Some(p99), ..Outcome::default() };
            line(rate, &[Run { rate, outcome, cpu: 1.0, resident: 0, written: 0, on_disk: 0 }])
        };
        let carried = [tried(100, 100.0, 0, 20.0), tried(200, 198.0, 0, 499.0)];
        assert_eq!(peak(&carried), Some(200));
        for not_carried in [tried(300, 296.0, 0, 20.0), tried(300, 300.0, 1, 20.0)] {
            assert!(!is_carried(&not_carried));
            assert_eq!(peak(&[not_carried]), None);
        }
        let slow = tried(300, 300.0, 0, 500.0);
        assert!(is_carried(&slow));
        assert_eq!(peak(&[slow]), None);
    }
}
