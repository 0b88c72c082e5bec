//! The grammar of the times that people type.

use cretoai_args::zone;
use jiff::{Span, Timestamp, ZonedDateTime, civil::DateTime, tz::TimeZone};

const FORMS: &str = "use a date such as 2026-03-01, a time such as 2026-03-01 08:00 (UTC) or \
    2026-03-01T08:00:00+01:00, an age such as 15m, 1h or 7d, now, today, yesterday, or Unix \
    milliseconds";
/// Smaller numbers are years, compact dates or seconds. As milliseconds they lie in early 1970.
const LEAST_MS: u64 = 10_000_000_000;

/// Separates a trailing `UTC`, offset or name of a zone.
fn split_zone(text: &str) -> Result<(&str, Option<TimeZone>), String> {
    let Some((time, name)) = text.rsplit_once(' ') else { return Ok((text, None)) };
    let zone = if ["UTC", "GMT", "Z"].iter().any(|utc| name.eq_ignore_ascii_case(utc)) {
        Some(TimeZone::UTC)
    } else if name.contains('/') && name.starts_with(char::is_alphabetic) {
        Some(zone::parse(name).map_err(|error| error.to_string())?)
    } else {
        name.starts_with(['+', '-']).then(|| zone::parse(name).ok()).flatten()
    };
    Ok((if zone.is_some() { time.trim_end() } else { text }, zone))
}

fn relative(text: &str, now: &ZonedDateTime) -> Result<ZonedDateTime, jiff::Error> {
    // `1M` is a month to some and a minute to others, so units keep their case.
    match text.to_ascii_lowercase().as_str() {
        "now" => Ok(now.clone()),
        "today" => now.start_of_day(),
        "yesterday" => now.yesterday()?.start_of_day(),
        "tomorrow" => now.tomorrow()?.start_of_day(),
        _ => now.checked_sub(text.strip_prefix("now-").unwrap_or(text).parse::<Span>()?.abs()),
    }
}

/// As [`parse_in`], for a time that is in UTC unless it names a zone.
///
/// # Errors
/// As [`parse_in`].
pub fn parse_at(text: &str, now_ms: u64) -> Result<u64, String> {
    parse_in(text, now_ms, &TimeZone::UTC)
}

/// Parses a time to Unix milliseconds. It is in `default_zone` unless it names another. Rounding up
/// selects the same records as the exact time would, at both ends of a period.
///
/// # Errors
/// A sentence that names the accepted forms.
pub fn parse_in(text: &str, now_ms: u64, default_zone: &TimeZone) -> Result<u64, String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    match text.parse::<i64>().map(u64::try_from) {
        Ok(Ok(number @ (0 | LEAST_MS..))) => return Ok(number),
        Ok(_) => {
            return Err(format!("a number means milliseconds, not seconds or a year; {FORMS}"));
        }
        Err(_) if text.starts_with('+') => return Err(FORMS.into()),
        Err(_) => {}
    }
    let (text, zone) = split_zone(&text)?;
    let time = text.parse::<Timestamp>().or_else(|_| {
        let zone = zone.unwrap_or_else(|| default_zone.clone());
        let zoned = match text.parse::<DateTime>() {
            Ok(_) if text.contains('[') => text.parse(),
            Ok(civil) => civil.to_zoned_datetime(zone),
            // A time of day would pass for an age.
            Err(error) if text.contains(':') => Err(error),
            Err(_) => relative(
                text,
                &Timestamp::from_millisecond(now_ms.cast_signed())?.to_zoned_datetime(zone),
            ),
        };
        zoned.map(|zoned| zoned.timestamp())
    });
    let nanoseconds = match time {
        // The usual "end of time" is a few hours beyond the range of a timestamp.
        Err(_) if text.starts_with("9999-12-3") => Timestamp::MAX.as_nanosecond(),
        time => time.map_err(|_| FORMS)?.as_nanosecond(),
    };
    let nanoseconds = u128::try_from(nanoseconds).map_err(|_| "it is before 1970")?;
    u64::try_from(nanoseconds.div_ceil(1_000_000)).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_without_a_zone_is_in_the_default_one() {
        let tokyo = TimeZone::fixed(jiff::tz::offset(9));
        let noon_ms = 1_772_366_400_000;
        let midnight = parse_at("2026-02-28T15:00Z", 0);
        for text in ["2026-03-01", "today", "2026-02-28T15:00Z", "2026-02-28 15:00 UTC", "21h"] {
            assert_eq!(parse_in(text, noon_ms, &tokyo), midnight, "{text}");
        }
    }

    #[test]
    fn absolute_and_relative_forms_name_the_same_instant() {
        let (midnight, hour) = (1_772_323_200_000, 3_600_000);
        let parse = |text| parse_at(text, midnight + 36 * hour);
        for text in [
            "1772323200000",
            "2026-03-01 00:00",
            "2026-03-01\u{a0}00:00:00.000 UTC",
            "2026-03-01 01:00 +01:00",
            "2026-02-28T19:00-0500",
            "2026-03-01 01:00 Europe/Berlin",
            "Yesterday",
            "36h",
            "1d12h",
            "now-36h",
            "36 hours ago",
        ] {
            assert_eq!(parse(text), Ok(midnight), "{text}");
        }
        assert_eq!(parse("today +02:00"), Ok(midnight + 22 * hour));
        assert_eq!(parse("0"), Ok(0));
        assert!(parse("9999-12-31T23:59:59Z").is_ok());
        for text in [
            "2027",
            "20261231",
            "1772323200",
            "-1",
            "+1h",
            "1M",
            "09:00:00",
            "today Mars/Base",
            "2026-03-01 09:00 CET",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
