//! Selects the old objects that a verification reads again.
//!
//! An object's hash selects its time within each period, which spreads the reads evenly. A cursor
//! records up to which time the reads are done. Invariant: the cursor never passes an unread
//! object, so a limit delays the rotation but skips nothing.

use super::span::Span;
use crate::BackupError;
use jiff::{SignedDuration, Timestamp};

/// The number of due objects from which those beyond the limit are dropped while pages are read.
const MIN_TRIMMED: usize = 4096;

/// How a verification treats objects that an earlier one has replayed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reread {
    /// Each object is read once in this period. Zero replays everything.
    pub period: SignedDuration,
    /// The most bytes to read. Unless that is zero, one object is read even if it is larger.
    pub limit: Option<u64>,
}

/// The old objects that one verification reads again.
pub(crate) struct Share {
    /// The objects to read, in the order in which they became due.
    pub(crate) due: Vec<Span>,
    /// The bytes that are due too, but exceed the limit. With a limit of zero, those in pages that
    /// are not loaded are an estimate.
    pub(crate) overdue: u64,
    /// The time up to which the reads are done once those of `due` are.
    pub(crate) cursor: Timestamp,
}

impl Reread {
    /// Selects the objects among `old` that have become due between the cursor `since` and `now`.
    /// It reads the pages that are not loaded one at a time.
    pub(crate) async fn share_of(
        &self,
        old: impl Iterator<Item = Span>,
        since: Timestamp,
        now: Timestamp,
    ) -> Result<Share, BackupError> {
        // After the clock went back, everything is due.
        let since = if since > now {
            now.checked_sub(self.period).unwrap_or(Timestamp::MIN)
        } else {
            self.without_missed_periods(since, now)
        };
        let period = self.period.as_millis().max(1);
        let is_due = |span: &Span| {
            self.period.as_secs() <= 0 || self.due(span, since) <= now.as_millisecond().into()
        };

        let mut share = Share { due: Vec::new(), overdue: 0, cursor: now };
        let mut kept = 0;
        for span in old {
            match span.page() {
                None => share.due.extend(Some(span).filter(is_due)),
                Some(page) if self.limit == Some(0) => {
                    let elapsed = now.duration_since(since).as_millis().min(period);
                    let bytes = u64::try_from(i128::from(page.stored) * elapsed / period)
                        .unwrap_or(u64::MAX);
                    share.overdue = share.overdue.saturating_add(bytes);
                    share.cursor = since;
                }
                Some(page) => {
                    let segments = span.source.pages().read(*page).await?;
                    share.due.extend(span.parts(&segments).filter(is_due));
                }
            }

            if share.due.len() > MIN_TRIMMED.max(2 * kept) {
                self.trim(&mut share, since);
                kept = share.due.len();
            }
        }
        self.trim(&mut share, since);
        Ok(share)
    }

    /// Returns the first time after `since` at which an object is due, in Unix milliseconds.
    fn due(&self, span: &Span, since: Timestamp) -> i128 {
        let phase = span.object().and_then(|object| object.hash.0.first_chunk().copied());
        let phase = phase.map_or(0, u64::from_le_bytes);
        let after = i128::from(since.as_millisecond()) + 1;
        after + (i128::from(phase) - after).rem_euclid(self.period.as_millis().max(1))
    }

    /// Advances a cursor that is two or more periods behind by whole periods.
    ///
    /// All objects are still due, and in the same order. A limit that has stretched the rotation
    /// for years would otherwise keep objects overdue for as long, after a person has raised it.
    fn without_missed_periods(&self, since: Timestamp, now: Timestamp) -> Timestamp {
        let period = self.period.as_millis().max(1);
        let missed = (now.duration_since(since).as_millis() / period - 1).max(0);
        let skipped = i64::try_from(missed * period).ok().filter(|_| self.limit != Some(0));
        let later = skipped.and_then(|ms| since.checked_add(SignedDuration::from_millis(ms)).ok());
        later.unwrap_or(since)
    }

    /// Counts what exceeds the limit as overdue, and moves the cursor before it.
    fn trim(&self, share: &mut Share, since: Timestamp) {
        let time = |span: &Span| self.due(span, since);
        let stored = |span: &Span| span.object().map_or(0, |object| object.stored);
        share.due.sort_by_cached_key(time);

        // The objects that are due first are read even if they exceed the limit.
        let limit = self.limit.unwrap_or(u64::MAX);
        let mut bytes = 0_u64;
        let first = share.due.first().map(time).filter(|_| limit > 0);
        let within = share.due.iter().take_while(|span| {
            bytes = bytes.saturating_add(stored(span));
            bytes <= limit || Some(time(span)) == first
        });

        for span in share.due.drain(within.count()..) {
            let before = i64::try_from(time(&span) - 1).unwrap_or_default();
            share.cursor = share.cursor.min(Timestamp::from_millisecond(before).unwrap_or(since));
            share.overdue = share.overdue.saturating_add(stored(&span));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{format::manifest::Object, replay::span::Location, repository::Repository};
    use cretoai_types::Hash;
    use futures::FutureExt;
    use object_store::memory::InMemory;
    use std::{collections::BTreeSet, sync::Arc};

    const WEEK: SignedDuration = SignedDuration::from_hours(7 * 24);

    fn night(day: i32) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24) * (500 + day)
    }

    /// Returns the share among this many objects of one byte.
    fn share(reread: Reread, objects: u64, since: Timestamp, now: Timestamp) -> Share {
        let source = Arc::new(Repository::new(Arc::new(InMemory::new()), "", "", Hash::ZERO, None));
        let span = |last: u64| {
            let hash = Hash::of_bytes(&last.to_le_bytes());
            let object = Object { hash, bytes: 1, stored: 1, key: None };
            Span::new(&source, Location::Object(object), last, last)
        };
        reread.share_of((0..objects).map(span), since, now).now_or_never().unwrap().unwrap()
    }

    #[test]
    fn backlog_that_is_trimmed_in_steps_skips_nothing() {
        let reread = Reread { period: WEEK, limit: Some(3_000) };
        let mut cursor = night(0);
        let mut read = BTreeSet::new();
        for week in 1..=5 {
            let share = share(reread, 15_000, cursor, night(7 * week));
            assert_eq!(share.overdue, 12_000);
            read.extend(share.due.iter().map(|span| span.first));
            cursor = share.cursor;
        }
        assert_eq!(read.len(), 15_000);
    }

    #[test]
    fn limit_that_is_raised_after_years_catches_up_within_weeks() {
        let stretched = Reread { period: WEEK, limit: Some(20) };
        let mut cursor = night(0);
        for day in 1..=700 {
            cursor = share(stretched, 700, cursor, night(day)).cursor;
        }
        let caught_up = (701..=721).find(|day| {
            let share = share(Reread { limit: Some(200), ..stretched }, 700, cursor, night(*day));
            cursor = share.cursor;
            share.overdue == 0
        });
        assert!(caught_up.is_some());
    }

    #[test]
    fn nightly_runs_reread_each_object_once_per_period_in_even_shares() {
        let reread = Reread { period: WEEK, limit: None };
        let mut read = BTreeSet::new();
        for day in 0..7 {
            let share = share(reread, 700, night(day), night(day + 1));
            assert!((70..130).contains(&share.due.len()) && share.overdue == 0);
            assert!(share.due.iter().all(|span| read.insert(span.first)));
        }
        assert_eq!(read.len(), 700);
        for (since, now) in [(0, 7), (1, 0)] {
            assert_eq!(share(reread, 700, night(since), night(now)).due.len(), 700);
        }
    }

    #[test]
    fn limit_slows_the_rotation_reports_the_backlog_and_skips_nothing() {
        let reread = Reread { period: WEEK, limit: Some(50) };
        let mut cursor = night(0);
        let mut read = BTreeSet::new();
        for day in 1..=14 {
            let share = share(reread, 700, cursor, night(day));
            assert!(share.due.len() == 50 && share.overdue > 0, "day {day}");
            read.extend(share.due.iter().map(|span| span.first));
            cursor = share.cursor;
        }
        assert_eq!(read.len(), 700);
        let raised = share(Reread { limit: Some(700), ..reread }, 700, cursor, night(15));
        assert_eq!((raised.overdue, raised.cursor), (0, night(15)));
    }
}
