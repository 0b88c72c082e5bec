//! Decides whether a node may serve reads as current. No I/O, no clock.
//!
//! A node is behind if it still lacks a record that a weak quorum had two seconds ago. The distance
//! in records says nothing: one record may be an erasure order, and a busy chain decides dozens
//! while a heartbeat travels.
//!
//! The node knows what the others have only from their heartbeats, so it needs evidence that it is
//! current. Each time that it has heard a quorum, it notes the sequence that a weak quorum has
//! reached. Once it has executed that sequence, it was current at that time. A node that is cut off
//! gets no new evidence, and one with a full volume never reaches the sequence. On an idle chain,
//! each heartbeat renews the evidence.
//!
//! After a stall or a partition, the first heartbeats may be old ones that have waited in a queue.
//! They would call the node current, so its evidence counts again only after a short pause.

use cretoai_types::Sequence;
use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// How long a node may lack a record that a weak quorum has.
const MAX_LAG: Duration = Duration::from_secs(2);
/// How long heartbeats are ignored after a gap of more than [`MAX_LAG`].
const BACKLOG_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Default)]
pub(super) struct Freshness {
    /// The last time at which the others had no record that the node lacks now.
    current_at: Option<Instant>,
    /// The sequences that the node has yet to execute, in ascending order. Each has the last time
    /// at which a weak quorum had no later one.
    targets: VecDeque<(Sequence, Instant)>,
    /// The last time at which the node heard a quorum.
    heard_at: Option<Instant>,
    /// The end of the pause after the last gap.
    ignored_until: Option<Instant>,
}

impl Freshness {
    /// Notes that no weak quorum was beyond `sequence` at the time `at`.
    pub(super) fn observe(&mut self, sequence: Sequence, at: Instant) {
        if self.heard_at.replace(at).is_some_and(|before| at > before + MAX_LAG) {
            self.ignored_until = Some(at + BACKLOG_PAUSE);
        }
        if self.ignored_until.is_some_and(|until| at < until) {
            return;
        }

        self.targets.retain(|(target, time)| *target < sequence && *time + MAX_LAG >= at);
        self.targets.push_back((sequence, at));
    }

    /// Notes that the node has executed all records up to `executed`.
    pub(super) fn advance(&mut self, executed: Sequence) {
        while let Some((_, at)) = self.targets.pop_front_if(|(target, _)| *target <= executed) {
            self.current_at = self.current_at.max(Some(at));
        }
    }

    /// Returns the time since the node was last known to be current, if it ever was.
    pub(super) fn lag(&self, now: Instant) -> Option<Duration> {
        self.current_at.map(|at| now.saturating_duration_since(at))
    }

    pub(super) fn is_behind(&self, now: Instant) -> bool {
        self.lag(now).is_none_or(|lag| lag > MAX_LAG)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a minute of heartbeats, ten in a second, and returns the ticks at which the node is
    /// behind. The functions give the others' sequence, if they are heard, and the node's own.
    fn ticks_behind(others: impl Fn(u64) -> Option<u64>, own: impl Fn(u64) -> u64) -> Vec<u64> {
        let start = Instant::now();
        let mut freshness = Freshness::default();
        let is_behind = |tick: &u64| {
            let now = start + Duration::from_millis(100 * tick);
            if let Some(sequence) = others(*tick) {
                freshness.observe(Sequence(sequence), now);
            }
            freshness.advance(Sequence(own(*tick)));
            assert!(freshness.targets.len() <= 21);
            freshness.is_behind(now)
        };
        (0..600).filter(is_behind).collect()
    }

    #[test]
    fn idle_node_is_current() {
        assert!(ticks_behind(|_| Some(7), |_| 7).is_empty());
    }

    #[test]
    fn node_that_lacks_one_record_is_behind_after_two_seconds() {
        let others = |tick| Some(if tick <= 100 { 7 } else { 8 });
        let own = |tick| if tick < 300 { 7 } else { 8 };
        assert_eq!(ticks_behind(others, own), Vec::from_iter(121..300));
    }

    #[test]
    fn node_that_hears_no_quorum_is_behind_after_two_seconds() {
        let others = |tick| (10..=100).contains(&tick).then_some(7);
        assert_eq!(ticks_behind(others, |_| 7), Vec::from_iter((0..10).chain(121..600)));
    }

    #[test]
    fn old_heartbeats_after_a_stall_do_not_make_a_node_current() {
        let others = |tick| match tick {
            ..100 | 300..303 => Some(7),
            100..300 => None,
            _ => Some(8),
        };
        let own = |tick| if tick < 310 { 7 } else { 8 };
        assert_eq!(ticks_behind(others, own), Vec::from_iter(120..310));
    }

    #[test]
    fn node_under_load_is_judged_by_time_and_not_by_distance() {
        let others = |tick| Some(50 * tick);
        assert!(ticks_behind(others, |tick| 50 * tick.saturating_sub(15)).is_empty());

        let behind = ticks_behind(others, |tick| 50 * tick.saturating_sub(25));
        assert_eq!(behind, Vec::from_iter(21..600));
    }

    #[test]
    fn node_that_starts_behind_is_not_current_until_it_has_caught_up() {
        let own = |tick| if tick < 5 { 6 } else { 7 };
        assert_eq!(ticks_behind(|_| Some(7), own), Vec::from_iter(0..5));
    }
}
