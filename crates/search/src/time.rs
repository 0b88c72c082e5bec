//! The times that events name. One that lacks its year or its zone is read only by assumption.

use cretoai_intake::profile::Year;
use jiff::{
    Timestamp,
    civil::DateTime,
    fmt::{strtime, temporal::DateTimeParser},
    tz::{Offset, TimeZone},
};

const DAY_MS: u64 = 86_400_000;
/// The most years from one 29 February to the next.
const LEAP_YEARS: i16 = 8;
static UTC: TimeZone = TimeZone::UTC;
/// RFC 3164, and the same with a year.
const SYSLOG: [&str; 2] = ["%b %e %H:%M:%S%.f", "%b %e %Y %H:%M:%S%.f"];

/// What completes a time.
#[derive(Clone, Copy, Default)]
pub(crate) struct Reader<'a> {
    pub(crate) zone: Option<&'a TimeZone>,
    pub(crate) year: Option<Year>,
    pub(crate) formats: &'a [String],
    /// The time of the event's record.
    pub(crate) recorded_ms: u64,
    /// Whether a local time that occurs twice, or never, is read as if the clocks had not changed.
    pub(crate) is_lenient: bool,
}

/// Reads a time that is in UTC unless it names a zone.
pub(crate) fn utc_ms(text: &str) -> Option<u64> {
    zoned_ms(text, &UTC)
}

/// Reads a time that is in `zone` unless it names another.
pub(crate) fn zoned_ms(text: &str, zone: &TimeZone) -> Option<u64> {
    Reader { zone: Some(zone), is_lenient: true, ..Reader::default() }.parse_ms(text)
}

/// Unix milliseconds as an RFC 3339 time in UTC, or as the number if that is beyond the year 9999.
#[must_use]
pub fn rfc3339(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok().map(Timestamp::from_millisecond);
    time.and_then(Result::ok).map_or_else(|| time_ms.to_string(), |time| format!("{time:.3}"))
}

/// Unix time in any unit from seconds to nanoseconds.
fn unix_ms(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let number = whole.parse::<u64>().ok()?;
    match whole.len() {
        9 | 10 => Some(number * 1_000 + format!("{fraction:0<3.3}").parse::<u64>().ok()?),
        12 | 13 => Some(number),
        15 | 16 => Some(number / 1_000),
        18 | 19 => Some(number / 1_000_000),
        _ => None,
    }
}

/// Unix time as Go, jq and Fluent Bit print a float, such as `1.7724420000000687e+09`.
fn scientific_ms(text: &str) -> Option<u64> {
    let (mantissa, exponent) = text.split_once(['e', 'E'])?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let shift = usize::from(exponent.parse::<u8>().ok()?);
    if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let padded = format!("{fraction:0<shift$}");
    let (moved, rest) = padded.split_at(shift);
    unix_ms(&format!("{whole}{moved}.{rest}"))
}

/// The offset of an abbreviation that only one region uses, or of a number such as `+0200`.
fn offset(name: &str) -> Option<Offset> {
    let hours = match name {
        "UTC" | "GMT" | "Z" | "WET" => 0,
        "CET" | "WEST" => 1,
        "CEST" | "EET" => 2,
        "EEST" => 3,
        "JST" | "KST" => 9,
        "AEST" => 10,
        "AEDT" => 11,
        "EDT" => -4,
        "EST" => -5,
        "MDT" => -6,
        "MST" | "PDT" => -7,
        _ if name.starts_with(['+', '-']) => {
            return DateTimeParser::new().parse_time_zone(name).ok()?.to_fixed_offset().ok();
        }
        _ => return None,
    };
    Offset::from_hours(hours).ok()
}

/// Reads a time in UTC as a browser displays it, if that shows the order of day and month.
///
/// With dots the day comes first. With slashes the month does only in American English, which
/// alone has neither a leading zero nor a small `pm`: `1/3/2024, 1:00:00 pm` is in March.
fn browser_utc(text: &str) -> Option<Timestamp> {
    let text = text.strip_suffix(" UTC")?.replace('\u{202f}', " ");
    let (date, clock) = text.split_once(", ")?;
    let is_american = (clock.ends_with(" AM") || clock.ends_with(" PM"))
        && date.split('/').all(|number| !number.starts_with('0'));
    let format = if is_american { "%m/%d/%Y, %I:%M:%S%.f %p" } else { "%d.%m.%Y, %H:%M:%S%.f" };
    Offset::UTC.to_timestamp(DateTime::strptime(format, &text).ok()?).ok()
}

fn milliseconds(time: Timestamp) -> Option<u64> {
    time.as_millisecond().try_into().ok()
}

impl Reader<'_> {
    /// A reader that completes a time as is likeliest. A line without a zone then falls on the day
    /// that it names, in UTC.
    pub(crate) fn assuming(self) -> Self {
        let zone = self.zone.or(Some(&UTC));
        Self { zone, year: self.year.or(Some(Year::Recorded)), is_lenient: true, ..self }
    }

    pub(crate) fn parse_ms(self, text: &str) -> Option<u64> {
        let text = text.trim();
        // The form of .NET and PowerShell.
        let number = text.strip_prefix("/Date(").and_then(|rest| rest.strip_suffix(")/"));
        if let Some(time) = self.formats.iter().find_map(|format| self.formatted(format, text)) {
            return milliseconds(time);
        }
        let number = number.unwrap_or(text);
        if number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
            return unix_ms(number);
        }
        let time = if text.starts_with(|first: char| first.is_ascii_alphabetic()) {
            // These formats name no zone, so parsing them without one would be in vain.
            self.zone.and_then(|_| SYSLOG.iter().find_map(|format| self.formatted(format, text)))
        } else {
            text.parse()
                .ok()
                .or_else(|| self.named(text))
                .or_else(|| self.local(text.parse().ok()?))
                .or_else(|| browser_utc(text))
        };
        time.map_or_else(|| scientific_ms(text), milliseconds)
    }

    /// A time with a space before its offset or abbreviation.
    fn named(self, text: &str) -> Option<Timestamp> {
        let (rest, name) = text.rsplit_once(' ')?;
        // Go prints the offset and then the abbreviation.
        let Ok(civil) = rest.parse::<DateTime>() else {
            let (civil, number) = rest.rsplit_once(' ')?;
            return offset(number)?.to_timestamp(civil.parse().ok()?).ok();
        };
        match offset(name) {
            Some(offset) => offset.to_timestamp(civil).ok(),
            None => {
                // The abbreviation tells the two passes through a repeated hour apart.
                let zone = self.zone?;
                let ambiguous = zone.to_ambiguous_timestamp(civil);
                let mut times = [ambiguous.earlier(), ambiguous.later()].into_iter().flatten();
                times.find(|time| {
                    let info = zone.to_offset_info(*time);
                    info.abbreviation() == name && info.offset().to_datetime(*time) == civil
                })
            }
        }
    }

    fn local(self, civil: DateTime) -> Option<Timestamp> {
        let ambiguous = self.zone?.to_ambiguous_timestamp(civil);
        if self.is_lenient { ambiguous.compatible().ok() } else { ambiguous.unambiguous().ok() }
    }

    fn formatted(self, format: &str, text: &str) -> Option<Timestamp> {
        let mut parts = strtime::parse(format, text).ok()?;
        if parts.year().is_some() {
            return self.resolve(&parts);
        }
        let latest = match self.year? {
            Year::Fixed(year) => {
                parts.set_year(Some(year)).ok()?;
                return self.resolve(&parts);
            }
            // The source's clock may be a little ahead.
            Year::Recorded => self.recorded_ms.saturating_add(DAY_MS).try_into().ok()?,
        };
        let latest = Timestamp::from_millisecond(latest).ok()?;

        // The year is chosen leniently, so that an ambiguous time does not move to an earlier one.
        let year = Offset::UTC.to_datetime(latest).year();
        let lenient = Self { is_lenient: true, ..self };
        (year - LEAP_YEARS..=year).rev().find(|year| {
            parts.set_year(Some(*year)).is_ok()
                && lenient.resolve(&parts).is_some_and(|time| time <= latest)
        })?;
        self.resolve(&parts)
    }

    fn resolve(self, parts: &strtime::BrokenDownTime) -> Option<Timestamp> {
        parts.to_timestamp().ok().or_else(|| self.local(parts.to_datetime().ok()?))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const NOON_MS: u64 = 1_709_294_400_000;

    #[test]
    fn time_with_a_zone_needs_no_profile() {
        for text in [
            "2024-03-01T12:00:00Z",
            "2024-03-01 12:00:00.000 GMT",
            "2024-03-01 12:00:00 UTC",
            "2024-03-01 13:00:00,000 CET",
            "2024-03-01 14:00:00 +0200",
            "2024-03-01 14:00:00 +02",
            "2024-03-01 04:00:00 -0800 PST",
            "3/1/2024, 12:00:00.000 PM UTC",
            "3/1/2024, 12:00:00\u{202f}PM UTC",
            "1.3.2024, 12:00:00.000 UTC",
            "1709294400",
            "1.7092944000000687e+09",
            "1.7092944E12",
            "/Date(1709294400000)/",
        ] {
            assert_eq!(Reader::default().parse_ms(text), Some(NOON_MS), "{text}");
        }
    }

    #[test]
    fn ambiguous_time_is_not_read() {
        assert_eq!(Reader::default().parse_ms("2024-03-01 12:00:00"), None);
        for text in ["2024-03-01 12:00:00 CST", "2024-03-01 01:00:00 PM", "1/3/2024", "20240301"] {
            assert_eq!(utc_ms(text), None, "{text}");
        }
        assert_eq!(utc_ms("Mar  1 12:00:00"), None);
        for text in [
            "3/1/2024, 12:00:00 PM",
            "1/3/2024, 12:00:00 pm UTC",
            "1/03/2024, 12:00:00 PM UTC",
            "01/03/2024, 12:00:00 UTC",
        ] {
            assert_eq!(utc_ms(text), None, "{text}");
        }
    }

    #[test]
    fn profile_supplies_zone_year_and_format() {
        let zone = jiff::tz::TimeZoneDatabase::bundled().get("America/Chicago").unwrap();
        let (year, formats) = (Some(Year::Recorded), ["%d.%m.%Y %H:%M".to_owned()]);
        let recorded_ms = NOON_MS + 330 * DAY_MS;
        let reader =
            Reader { zone: Some(&zone), year, formats: &formats, recorded_ms, is_lenient: false };
        for text in
            ["2024-03-01 06:00:00", "2024-03-01 06:00:00 CST", "Mar  1 06:00:00", "1.3.2024 06:00"]
        {
            assert_eq!(reader.parse_ms(text), Some(NOON_MS), "{text}");
        }
        assert_eq!(reader.parse_ms("2024-11-03 01:30:00"), None, "this hour occurs twice");
        for (text, utc) in [
            ("2024-11-03 01:30:00 CDT", "2024-11-03T06:30Z"),
            ("2024-11-03 01:30:00 CST", "2024-11-03T07:30Z"),
        ] {
            assert_eq!(reader.parse_ms(text), utc_ms(utc), "{text}");
        }
        assert_eq!(reader.parse_ms("Nov  3 01:30:00"), None);
        assert_eq!(reader.assuming().parse_ms("Nov  3 01:30:00"), utc_ms("2024-11-03T06:30Z"));
    }
}
