//! The time by which payloads are judged.
//!
//! The rule: the nodes judge payloads, so their clocks count, and not this machine's. Their answers
//! have the time in the header `Date`. The middle one counts, so no single liar moves it.

use cretoai_client::Answer;
use cretoai_http_api::unix_ms;
use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::UNIX_EPOCH,
};

/// A smaller difference is none: `Date` has whole seconds, and an answer may be under way for two.
const NOISE_MS: u64 = 3_000;

/// The nodes' clocks less this machine's, in milliseconds.
#[derive(Debug, Default)]
pub(crate) struct Clock(AtomicI64);

/// The clock of the server that just gave this answer less this machine's, in milliseconds.
pub(crate) fn ahead_ms(answer: &Answer) -> Option<i64> {
    let date = httpdate::parse_http_date(answer.header("date")?).ok()?;
    let theirs = date.duration_since(UNIX_EPOCH).ok()?.as_millis();
    Some(i64::try_from(theirs).ok()? - i64::try_from(unix_ms()).ok()?)
}

/// The middle one of these differences. With an even number, the one of the middle two that is
/// nearer to 0 counts.
fn middle(mut ahead_ms: Vec<i64>) -> i64 {
    ahead_ms.sort_unstable();
    let middle = [ahead_ms.len().saturating_sub(1) / 2, ahead_ms.len() / 2];
    let middle = middle.into_iter().filter_map(|at| ahead_ms.get(at).copied());
    middle.min_by_key(|ahead| ahead.unsigned_abs()).unwrap_or_default()
}

impl Clock {
    /// The time by which a payload that arrives now is judged, Unix milliseconds.
    pub(crate) fn time_ms(&self) -> u64 {
        unix_ms().saturating_add_signed(self.0.load(Ordering::Relaxed))
    }

    /// Goes by the clocks of nodes, each given as its difference to this machine's. Fewer than `w`
    /// may all be liars', and change nothing.
    pub(crate) fn set(&self, ahead_ms: Vec<i64>, w: usize) {
        if ahead_ms.len() < w {
            return;
        }
        let ahead_ms = Some(middle(ahead_ms)).filter(|ahead| ahead.unsigned_abs() > NOISE_MS);
        let ahead_ms = ahead_ms.unwrap_or_default();
        let before = self.0.swap(ahead_ms, Ordering::Relaxed);
        if before == 0 && ahead_ms != 0 {
            tracing::warn!(ahead_ms, "the nodes' clocks are not this machine's; set it by NTP");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_middle_clock_counts_and_no_liar_moves_it() {
        for (ahead_ms, expected) in [
            (vec![], 0),
            (vec![40_000, 41_000, 39_000, -900_000], 39_000),
            (vec![900_000, 100, -100, 0], 0),
            (vec![900_000, 300], 300),
            (vec![-40_000], -40_000),
        ] {
            assert_eq!(middle(ahead_ms.clone()), expected, "{ahead_ms:?}");
        }
    }

    #[test]
    fn the_time_stays_while_too_few_nodes_answer() {
        let clock = Clock::default();
        let ahead_ms = || clock.0.load(Ordering::Relaxed);
        clock.set(vec![40_000; 3], 2);
        for too_few in [vec![], vec![-900_000]] {
            clock.set(too_few, 2);
            assert_eq!(ahead_ms(), 40_000);
        }
        clock.set(vec![-2_900; 2], 2);
        assert_eq!(ahead_ms(), 0, "whole seconds and a slow answer are no difference");
    }
}
