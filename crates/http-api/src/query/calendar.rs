//! Histograms of event counts whose days and weeks follow the calendar of a time zone.
//!
//! The counts come from *scans*: pages that several of the ledger's nodes compute, and that must be
//! equal. Nodes therefore never count by the zone, because their releases may have different rules
//! for it. Each page takes these steps instead:
//!
//! 1. The nodes count by quarters of an hour in UTC.
//! 2. If a local day may begin within one of those quarters, as in St. John's until 2011, they
//!    count the page again by half minutes.
//! 3. The server that has the request adds those intervals up to local days or weeks.

use crate::http::error::ApiError;
use cretoai_entry::Interval;
use cretoai_search::{Goal, Grouping, Scan, Scanned};
use jiff::{
    Span, Timestamp,
    civil::{Date, date},
    tz::TimeZone,
};
use std::num::NonZeroU64;

const DAY_MS: u64 = 86_400_000;
const QUARTER_HOUR_MS: u64 = 900_000;
/// Every offset and every change of the clocks since 1970 is a multiple of this.
const HALF_MINUTE_MS: u64 = 30_000;
/// Intervals of several days are counted from this Monday, so that weeks start on one.
const ORIGIN: Date = date(1969, 12, 29);

/// Intervals of whole days in a time zone.
pub(crate) struct Calendar {
    zone: TimeZone,
    /// The length of one interval, such as 7 for weeks.
    days: i64,
}

impl Calendar {
    /// Returns a calendar if the interval of `grouping` is whole days, and replaces that interval
    /// with the finer one that [`Self::count`] needs. A zone does not affect any other interval.
    pub(crate) fn new(zone: &TimeZone, grouping: &mut Grouping) -> Option<Self> {
        let interval = grouping.interval_ms.filter(|ms| ms.get() % DAY_MS == 0)?;
        grouping.interval_ms = NonZeroU64::new(QUARTER_HOUR_MS);
        Some(Self { zone: zone.clone(), days: (interval.get() / DAY_MS) as i64 })
    }

    /// Returns the page of a scan, with the intervals of this calendar in its histogram. `scan`
    /// must have the grouping that `new` has changed, and `fetch` gets one page from the nodes.
    pub(crate) async fn count<F: Future<Output = Result<Scanned, ApiError>>>(
        &self,
        mut scan: Scan,
        fetch: impl Fn(Scan) -> F,
    ) -> Result<Scanned, ApiError> {
        let mut page = fetch(scan.clone()).await?;
        if page.counts.histogram.iter().any(|quarter| self.date_may_change(quarter.start_ms))
            && let Goal::Counts(grouping) = &mut scan.goal
        {
            grouping.interval_ms = NonZeroU64::new(HALF_MINUTE_MS);
            page = fetch(scan).await?;
        }

        self.fold(&mut page.counts.histogram);
        Ok(page)
    }

    /// Returns whether the date may change within the quarter of an hour that starts at `start_ms`.
    fn date_may_change(&self, start_ms: u64) -> bool {
        // The offset is compared too, because a change of the clocks can leave a date and return to
        // it within the quarter.
        let local = |time_ms: u64| {
            let time = Timestamp::from_millisecond(time_ms.try_into().ok()?).ok()?;
            Some((self.zone.to_offset(time), self.zone.to_datetime(time).date()))
        };
        local(start_ms) != local(start_ms.saturating_add(QUARTER_HOUR_MS - 1))
    }

    /// Returns the start of the interval that contains `time_ms`, unless that is beyond the year
    /// 9999.
    fn start_ms(&self, time_ms: u64) -> Option<u64> {
        let time = Timestamp::from_millisecond(time_ms.try_into().ok()?).ok()?;
        let local_date = self.zone.to_datetime(time).date();
        let day = i64::from(local_date.since(ORIGIN).ok()?.get_days());

        // Round down to the first day of the interval. `start_of_day` is not always midnight, which
        // a change of the clocks may skip. A start before 1970 becomes 0, because times are
        // unsigned.
        let first = ORIGIN.checked_add(Span::new().try_days(day - day % self.days).ok()?).ok()?;
        let start = first.to_zoned_datetime(self.zone.clone()).ok()?.start_of_day().ok()?;
        Some(start.timestamp().as_millisecond().max(0).cast_unsigned())
    }

    /// Merges the finer intervals of a histogram into the intervals of this calendar.
    fn fold(&self, histogram: &mut Vec<Interval>) {
        for interval in &mut *histogram {
            interval.start_ms = self.start_ms(interval.start_ms).unwrap_or(interval.start_ms);
        }

        histogram.sort_by_key(|interval| interval.start_ms);
        histogram.dedup_by(|next, kept| {
            let is_same = next.start_ms == kept.start_ms;
            kept.count += if is_same { next.count } else { 0 };
            is_same
        });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::query::filter::time_zone;

    /// Returns the start and the hours of each interval among the 14 days from `first` on.
    fn intervals(zone: &str, days: u64, first: &str) -> Vec<(String, u64)> {
        let mut grouping =
            Grouping { interval_ms: NonZeroU64::new(days * DAY_MS), ..Grouping::default() };
        let calendar = Calendar::new(&time_zone("timeZone", zone).unwrap(), &mut grouping).unwrap();
        let first = first.parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned();
        let starts =
            (first..first + 14 * DAY_MS).step_by(grouping.interval_ms.unwrap().get() as usize);
        let mut histogram = starts.map(|start_ms| Interval { start_ms, count: 1 }).collect();
        calendar.fold(&mut histogram);
        let start = |ms: u64| Timestamp::from_millisecond(ms.cast_signed()).unwrap().to_string();
        histogram.iter().map(|interval| (start(interval.start_ms), interval.count / 4)).collect()
    }

    #[test]
    fn days_start_at_local_midnight_and_weeks_on_monday() {
        for (zone, days, first, position, start, hours) in [
            ("Europe/Berlin", 1, "2026-03-27T23:00Z", 1, "2026-03-28T23:00:00Z", 23),
            ("Europe/Berlin", 1, "2026-10-23T22:00Z", 1, "2026-10-24T22:00:00Z", 25),
            ("Europe/Berlin", 7, "2026-03-20T00:00Z", 1, "2026-03-22T23:00:00Z", 167),
            ("UTC", 7, "2026-01-01T00:00Z", 1, "2026-01-05T00:00:00Z", 168),
            ("Asia/Kathmandu", 1, "2026-01-01T00:00Z", 1, "2026-01-01T18:15:00Z", 24),
            ("-03:30", 1, "2026-01-01T00:00Z", 1, "2026-01-01T03:30:00Z", 24),
            // This day has no midnight.
            ("America/Santiago", 1, "2026-09-05T04:00Z", 1, "2026-09-06T04:00:00Z", 23),
        ] {
            assert_eq!(intervals(zone, days, first)[position], (start.into(), hours), "{zone}");
        }
    }

    #[test]
    fn unknown_zone_is_refused_and_other_intervals_stay() {
        let hourly = Grouping { interval_ms: NonZeroU64::new(3_600_000), ..Grouping::default() };
        let mut grouping = hourly.clone();
        for zone in ["Mars/Olympus", "", "UTC+2"] {
            assert!(time_zone("timeZone", zone).is_err(), "{zone}");
        }
        assert!(Calendar::new(&TimeZone::UTC, &mut grouping).is_none());
        assert_eq!(grouping, hourly);
    }

    #[tokio::test]
    async fn event_falls_on_its_day_where_that_changes_within_a_quarter_hour() {
        let ms = |text: &str| text.parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned();
        for (zone, event, day) in [
            // At 00:01 the clocks went back to 23:01.
            ("America/St_Johns", "2006-10-29T02:40Z", "2006-10-28T02:30Z"),
            ("America/St_Johns", "2006-10-29T02:30:30Z", "2006-10-29T02:30Z"),
            ("+05:07", "2026-01-01T18:55Z", "2026-01-01T18:53Z"),
        ] {
            let mut grouping =
                Grouping { interval_ms: NonZeroU64::new(DAY_MS), ..Grouping::default() };
            let calendar = Calendar::new(&time_zone("timeZone", zone).unwrap(), &mut grouping);
            let fetch = |scan: Scan| async move {
                let Goal::Counts(grouping) = scan.goal else { return Ok(Scanned::default()) };
                let start_ms = ms(event) - ms(event) % grouping.interval_ms.unwrap();
                let mut page = Scanned::default();
                page.counts.histogram.push(Interval { start_ms, count: 1 });
                Ok(page)
            };
            let scan = Scan { search: Default::default(), goal: Goal::Counts(grouping), budget: 1 };
            let page = calendar.unwrap().count(scan, fetch).await.unwrap();
            assert_eq!(page.counts.histogram[0].start_ms, ms(day), "{zone} {event}");
        }
    }
}
