//! Recognizes a connection that works off a backlog, so that its requests do not linger.
//!
//! A small request of a log shipper normally *lingers*: it waits a little, so that it shares a
//! *decision* (a round of consensus) with others. That would slow down a shipper that is behind.
//!
//! A *round* is a response and the requests that follow it. It is *prompt* if they follow at once,
//! and a *series* is a run of prompt rounds.
//!
//! A connection with a backlog sends again right after each response. One prompt request proves
//! nothing, because a shipper's timer may have fired while its last request lingered. A request
//! that does not linger costs a decision, so a connection that only seemed to have a backlog needs
//! a longer series of prompt requests the next time.
//!
//! Each request changes the state by its gap to the last response:
//!
//! - Up to 25 ms, the series grows by one round. From `required` rounds on, nothing lingers.
//! - Up to 250 ms, the series loses 16 rounds, so only a long one survives.
//! - After a longer gap, the series starts again at 0.
//!
//! `required` starts at 2. It doubles, up to 16, if a series breaks off within 4 rounds after
//! reaching it, and returns to 2 if one lasts longer.

use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// A request is prompt if it arrives this soon after the connection's last response.
const PROMPT: Duration = Duration::from_millis(25);
/// A long series survives a pause up to this length, and loses [`PAUSE_COST`] rounds.
const PAUSE: Duration = Duration::from_millis(250);
const PAUSE_COST: u32 = 16;
/// A series is counted up to this length, so four pauses in a row end even the longest.
const MAX_SERIES: u32 = 4 * PAUSE_COST;
/// The number of consecutive prompt rounds that ends lingering, at first and at most.
const MIN_ROUNDS: u32 = 2;
const MAX_ROUNDS: u32 = 16;
/// A series that goes on for this many more rounds was a real backlog.
const CONFIRMING_ROUNDS: u32 = 4;

/// The timing of the requests on one connection.
#[derive(Clone)]
pub(super) struct Cadence {
    /// The time of the last response, and its sender. A proxy reuses a connection for other
    /// senders.
    responded: Option<(Instant, Arc<str>)>,
    /// Whether no request has come since. Concurrent HTTP/2 requests thus count as one round.
    is_new_round: bool,
    /// The length of the current series of prompt rounds.
    rounds: u32,
    /// The length from which a series counts as a backlog.
    required: u32,
}

impl Default for Cadence {
    fn default() -> Self {
        Self { responded: None, is_new_round: false, rounds: 0, required: MIN_ROUNDS }
    }
}

impl Cadence {
    /// Notes a request, and returns whether it belongs to a backlog.
    pub(super) fn arrived(&mut self, now: Instant, sender: &str) -> bool {
        // Only a response to the same sender counts. Without one, the gap is endless.
        let last = self.responded.as_ref().filter(|(_, last)| **last == *sender);
        let gap = last.map_or(Duration::MAX, |(at, _)| now - *at);
        let confirmed = self.required + CONFIRMING_ROUNDS;

        if gap <= PROMPT {
            // Only the first request after a response adds 1, and clears the flag for the others.
            let round = u32::from(std::mem::take(&mut self.is_new_round));
            self.rounds = (self.rounds + round).min(MAX_SERIES);
            // The backlog is real, so earlier false alarms no longer count against the connection.
            if self.rounds >= confirmed {
                self.required = MIN_ROUNDS;
            }
        } else {
            // The series ended soon after it had stopped the lingering, so it was a false alarm.
            if (self.required..confirmed).contains(&self.rounds) {
                self.required = MAX_ROUNDS.min(2 * self.required);
            }
            self.rounds = if gap <= PAUSE { self.rounds.saturating_sub(PAUSE_COST) } else { 0 };
        }

        self.rounds >= self.required
    }

    /// Notes that a response went to `sender`, which starts the next round.
    pub(super) fn responded(&mut self, now: Instant, sender: &Arc<str>) {
        self.responded = Some((now, Arc::clone(sender)));
        self.is_new_round = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends rounds of `concurrent` requests after these gaps. Returns `L` for each round that
    /// lingers, and `-` for the others.
    fn rounds(gaps_ms: impl IntoIterator<Item = u64>, concurrent: usize) -> String {
        let mut cadence = Cadence::default();
        let mut now = Instant::now();
        let sender = "a".into();
        let round = |gap_ms| {
            now += Duration::from_millis(gap_ms);
            let is_backlog = (0..concurrent).filter(|_| cadence.arrived(now, "a")).count() > 0;
            now += Duration::from_millis(if is_backlog { 10 } else { 1_000 });
            cadence.responded(now, &sender);
            if is_backlog { '-' } else { 'L' }
        };
        gaps_ms.into_iter().map(round).collect()
    }

    #[test]
    fn backlog_stops_lingering_after_two_rounds_and_lingers_again_when_it_ends() {
        for concurrent in [1, 10] {
            assert_eq!(rounds([0, 1, 1, 1, 1, 1, 1, 1, 900, 1, 1], concurrent), "LL------LL-");
        }
    }

    #[test]
    fn long_backlog_survives_a_short_pause() {
        let gaps = [1; 30].into_iter().chain([100, 1]);
        assert_eq!(rounds(gaps, 1).matches('L').count(), 2);
    }

    #[test]
    fn timer_that_fires_during_each_linger_causes_ever_fewer_decisions() {
        let gaps = [2, 4, 8, 16].into_iter().flat_map(|prompt| [vec![900], vec![1; prompt]]);
        let lingering: Vec<usize> = rounds(gaps.flatten(), 1).split('-').map(str::len).collect();
        assert_eq!(lingering, [2, 4, 8, 16, 0]);
    }

    #[test]
    fn senders_that_share_a_connection_are_no_backlog() {
        let mut cadence = Cadence::default();
        let now = Instant::now();
        for sender in ["a", "b", "c", "a", "b"] {
            assert!(!cadence.arrived(now, sender));
            cadence.responded(now, &sender.into());
        }
    }
}
