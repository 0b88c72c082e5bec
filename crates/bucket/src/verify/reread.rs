//! Selects the old objects that a verification reads again.
//!
//! An object's hash selects its time within each period, which spreads the reads evenly. A cursor
//! records up to which time the reads are done. Invariant: the cursor never passes an unread
//! object, so a limit delays the rotation but skips nothing.

use crate::manifest::{Object, Segment};
use jiff::{SignedDuration, Timestamp};

/// How a verification treats objects that an earlier one has replayed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reread {
    /// Each is read once in this period. Zero replays everything.
    pub period: SignedDuration,
    /// The most bytes to read. Unless that is zero, one object is read even if it is larger.
    pub limit: Option<u64>,
}

/// The share of one verification.
pub(crate) struct Share {
    pub(crate) due: Vec<Segment>,
    /// The bytes that are due too, but exceed the limit.
    pub(crate) overdue: u64,
    pub(crate) cursor: Timestamp,
}

impl Reread {
    /// The first time after `since` at which an object is due, in milliseconds.
    fn due(&self, object: &Object, since: Timestamp) -> i128 {
        let phase = object.hash.0.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let after = i128::from(since.as_millisecond()) + 1;
        after + (i128::from(phase) - after).rem_euclid(self.period.as_millis().max(1))
    }

    pub(crate) fn share(&self, old: &[Segment], since: Timestamp, now: Timestamp) -> Share {
        // After the clock went back, everything is due.
        let since = if since > now {
            now.checked_sub(self.period).unwrap_or(Timestamp::MIN)
        } else {
            since
        };
        let times = old.iter().map(|segment| (self.due(&segment.object, since), segment));
        let mut due: Vec<_> =
            times.filter(|(time, _)| *time <= now.as_millisecond().into()).collect();
        due.sort_by_key(|(time, _)| *time);
        let (limit, mut bytes) = (self.limit.unwrap_or(u64::MAX), 0_u64);
        let first = due.first().map(|(time, _)| *time).filter(|_| limit > 0);
        let within = due.iter().take_while(|(time, segment)| {
            bytes = bytes.saturating_add(segment.object.stored);
            bytes <= limit || Some(*time) == first
        });
        let overdue = due.split_off(within.count());
        let next = overdue.first().map(|(time, _)| i64::try_from(time - 1).unwrap_or_default());
        Share {
            due: due.into_iter().map(|(_, segment)| *segment).collect(),
            overdue: overdue.iter().map(|(_, segment)| segment.object.stored).sum(),
            cursor: next.map_or(now, |ms| Timestamp::from_millisecond(ms).unwrap_or(since)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_types::Hash;
    use std::collections::BTreeSet;

    const WEEK: SignedDuration = SignedDuration::from_hours(7 * 24);

    fn night(day: i32) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24) * (500 + day)
    }

    /// 700 segments of one byte.
    fn segments() -> Vec<Segment> {
        let segment = |last: u64| {
            let hash = Hash::of_bytes(&last.to_le_bytes());
            let object = Object { hash, bytes: 1, stored: 1, key: None };
            Segment { object, last, chain_hash: hash, payloads: 0, blocks: false }
        };
        (0..700).map(segment).collect()
    }

    #[test]
    fn nightly_runs_reread_each_object_once_per_period_in_even_shares() {
        let (reread, mut read) = (Reread { period: WEEK, limit: None }, BTreeSet::new());
        for day in 0..7 {
            let share = reread.share(&segments(), night(day), night(day + 1));
            assert!((70..130).contains(&share.due.len()) && share.overdue == 0);
            assert!(share.due.iter().all(|segment| read.insert(segment.last)));
        }
        assert_eq!(read.len(), 700);
        for (since, now) in [(0, 7), (1, 0)] {
            assert_eq!(reread.share(&segments(), night(since), night(now)).due.len(), 700);
        }
    }

    #[test]
    fn limit_slows_the_rotation_reports_the_backlog_and_skips_nothing() {
        let reread = Reread { period: WEEK, limit: Some(50) };
        let (mut cursor, mut read) = (night(0), BTreeSet::new());
        for day in 1..=14 {
            let share = reread.share(&segments(), cursor, night(day));
            assert!(share.due.len() == 50 && share.overdue > 0, "day {day}");
            read.extend(share.due.iter().map(|segment| segment.last));
            cursor = share.cursor;
        }
        assert_eq!(read.len(), 700);
        let raised = Reread { limit: Some(700), ..reread }.share(&segments(), cursor, night(15));
        assert_eq!((raised.overdue, raised.cursor), (0, night(15)));
    }
}
