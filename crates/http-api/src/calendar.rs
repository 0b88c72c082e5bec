//! Histograms whose days and weeks follow the calendar of a time zone.
//!
//! Nodes never see the zone, because their releases may have different rules for it and must still
//! agree. They count by quarters of an hour instead, with one of which every day since 1972 begins in
//! every zone. The server that has the request adds those up.

use crate::{ApiError, filter::bad};
use cretoai_entry::Interval;
use cretoai_search::Grouping;
use jiff::{
    Span, Timestamp,
    civil::{Date, date},
    fmt::temporal::DateTimeParser,
    tz::{TimeZone, TimeZoneDatabase},
};
use std::num::NonZeroU64;

const DAY_MS: u64 = 86_400_000;
const QUARTER_HOUR_MS: u64 = 900_000;
/// Intervals of several days are counted from this Monday, so that weeks start on one.
const ORIGIN: Date = date(1969, 12, 29);

/// Intervals of whole days in a time zone.
pub(crate) struct Calendar {
    zone: TimeZone,
    days: i64,
}

impl Calendar {
    /// Reads the parameter `timeZone`. If the grouping has an interval of whole days, it gets the
    /// finer one that [`Self::fold`] needs. A zone does not affect any other interval.
    pub(crate) fn new(name: &str, grouping: &mut Grouping) -> Result<Option<Self>, ApiError> {
        let invalid =
            |why| bad("timeZone", name, why, "send one such as Europe/Berlin, UTC or %2B05:30");
        let zone = DateTimeParser::new().parse_time_zone_with(&TimeZoneDatabase::bundled(), name);
        let zone = zone
            .ok()
            .filter(|zone| !zone.is_unknown())
            .ok_or_else(|| invalid("is no time zone"))?;
        let offset_ms =
            u64::from(zone.to_offset(Timestamp::now()).seconds().unsigned_abs()) * 1_000;
        if offset_ms % QUARTER_HOUR_MS != 0 {
            return Err(invalid("has an offset that is no multiple of 15 minutes"));
        }
        let Some(interval) = grouping.interval_ms.filter(|ms| ms.get() % DAY_MS == 0) else {
            return Ok(None);
        };
        grouping.interval_ms = NonZeroU64::new(QUARTER_HOUR_MS);
        Ok(Some(Self { zone, days: (interval.get() / DAY_MS) as i64 }))
    }

    /// Returns the start of the interval that has a time, unless that is beyond the year 9999.
    fn start_ms(&self, time_ms: u64) -> Option<u64> {
        let time = Timestamp::from_millisecond(time_ms.try_into().ok()?).ok()?;
        let day = i64::from(self.zone.to_datetime(time).date().since(ORIGIN).ok()?.get_days());
        let first = ORIGIN.checked_add(Span::new().try_days(day - day % self.days).ok()?).ok()?;
        let start = first.to_zoned_datetime(self.zone.clone()).ok()?.start_of_day().ok()?;
        Some(start.timestamp().as_millisecond().max(0).cast_unsigned())
    }

    /// Adds up the quarters of an hour in a histogram.
    pub(crate) fn fold(&self, histogram: &mut Vec<Interval>) {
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

    /// Returns the start and the hours of each interval among the 14 days from `first` on.
    fn intervals(zone: &str, days: u64, first: &str) -> Vec<(String, u64)> {
        let mut grouping =
            Grouping { interval_ms: NonZeroU64::new(days * DAY_MS), ..Grouping::default() };
        let calendar = Calendar::new(zone, &mut grouping).unwrap().unwrap();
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
        for zone in ["Mars/Olympus", "", "+05:07"] {
            assert!(Calendar::new(zone, &mut grouping).is_err(), "{zone}");
        }
        assert!(Calendar::new("Asia/Tokyo", &mut grouping).unwrap().is_none());
        assert_eq!(grouping, hourly);
    }
}
