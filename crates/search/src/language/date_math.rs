//! The date math of Elasticsearch, such as `now-1d/d` and `2026-03-01||+1M`.

use super::QueryClock;
use crate::time::zoned_ms;
use jiff::{Span, Timestamp, ZonedDateTime, tz::TimeZone};
use std::ops::Range;

const FORMS: &str = "write date math as now-1d/d, with the units y, M, w, d, h, m and s";

fn span(count: i64, unit: char) -> Option<Span> {
    let span = Span::new();
    let span = match unit {
        'y' => span.try_years(count),
        'M' => span.try_months(count),
        'w' => span.try_weeks(count),
        'd' => span.try_days(count),
        'h' | 'H' => span.try_hours(count),
        'm' => span.try_minutes(count),
        's' => span.try_seconds(count),
        _ => return None,
    };
    span.ok()
}

/// Returns the start of the unit that contains a time. A week starts on Monday.
fn floor(time: &ZonedDateTime, unit: char) -> Option<ZonedDateTime> {
    let day = match unit {
        'y' => time.first_of_year(),
        'M' => time.first_of_month(),
        'w' => time.checked_sub(span(time.weekday().to_monday_zero_offset().into(), 'd')?),
        'd' => Ok(time.clone()),
        'h' | 'H' => return time.with().minute(0).second(0).subsec_nanosecond(0).build().ok(),
        'm' => return time.with().second(0).subsec_nanosecond(0).build().ok(),
        's' => return time.with().subsec_nanosecond(0).build().ok(),
        _ => return None,
    };
    day.ok()?.start_of_day().ok()
}

/// Applies the operations from left to right. Rounding up gives the last millisecond of a unit.
fn apply(anchor_ms: u64, mut operations: &str, rounds_up: bool, zone: &TimeZone) -> Option<u64> {
    let anchor = Timestamp::from_millisecond(anchor_ms.try_into().ok()?).ok()?;
    let mut time = anchor.to_zoned_datetime(zone.clone());
    while !operations.is_empty() {
        let (operator, rest) = operations.split_at_checked(1)?;
        let (digits, rest) = rest.split_at(rest.find(|next: char| !next.is_ascii_digit())?);
        let count = if digits.is_empty() { 1 } else { digits.parse().ok()? };
        let mut rest = rest.chars();
        let unit = rest.next()?;
        time = match operator {
            "+" => time.checked_add(span(count, unit)?).ok()?,
            "-" => time.checked_sub(span(count, unit)?).ok()?,
            "/" if count == 1 && rounds_up => {
                let end = floor(&time, unit)?.checked_add(span(1, unit)?).ok()?;
                end.checked_sub(Span::new().milliseconds(1)).ok()?
            }
            "/" if count == 1 => floor(&time, unit)?,
            _ => return None,
        };
        operations = rest.as_str();
    }
    time.timestamp().as_millisecond().try_into().ok()
}

/// Returns the Unix milliseconds that a text names: a whole unit if it rounds, or else one instant.
/// The result is `None` if the text is not date math.
pub(super) fn period(text: &str, clock: &QueryClock) -> Option<Result<Range<u64>, String>> {
    let (anchor, operations) = match text.split_once("||") {
        Some((date, operations)) => (Ok(zoned_ms(date, &clock.zone)?), operations),
        None => {
            let is_math = |rest: &&str| rest.is_empty() || rest.starts_with(['+', '-', '/']);
            let operations = text.strip_prefix("now").filter(is_math)?;
            (clock.parse("now"), operations)
        }
    };
    Some(anchor.and_then(|anchor_ms| {
        let [first, last] =
            [false, true].map(|rounds_up| apply(anchor_ms, operations, rounds_up, &clock.zone));
        first.zip(last).map(|(first, last)| first..last + 1).ok_or_else(|| FORMS.to_owned())
    }))
}
