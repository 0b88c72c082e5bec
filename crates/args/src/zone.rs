//! The time zones that people type: in flags, parameters and profiles.

use jiff::{
    fmt::temporal::DateTimeParser,
    tz::{TimeZone, TimeZoneDatabase},
};

/// A text that is neither the name of a time zone nor an offset.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is no time zone; use a name such as Europe/Berlin or UTC, or an offset such as +02:00"
)]
pub struct UnknownZone(String);

/// Reads a name of the IANA database, in any case, or an offset such as `+05:30`.
///
/// A POSIX rule is refused, because its sign is inverted: `UTC+2` would be two hours behind UTC.
/// Servers compare their results, so the database is that of this release and not the host's.
///
/// # Errors
/// The text is neither.
pub fn parse(text: &str) -> Result<TimeZone, UnknownZone> {
    let text = text.trim();
    let zone = if text.starts_with(['+', '-']) {
        DateTimeParser::new().parse_time_zone(text)
    } else {
        TimeZoneDatabase::bundled().get(text)
    };
    let zone = zone.ok().filter(|zone| !zone.is_unknown());
    zone.ok_or_else(|| UnknownZone(text.chars().take(64).collect()))
}

#[cfg(test)]
mod tests {
    use super::parse;
    use jiff::Timestamp;

    #[test]
    fn name_or_offset_is_read_and_posix_rule_is_refused() {
        let seconds =
            |text| parse(text).map(|zone| zone.to_offset(Timestamp::UNIX_EPOCH).seconds());
        for text in ["+02:00", "+0200", "+02", " africa/cairo "] {
            assert_eq!(seconds(text), Ok(7_200), "{text}");
        }
        for text in ["UTC+2", "GMT+02:00", "CET-1CEST,M3.5.0,M10.5.0/3", "Etc/Unknown", "", "2"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
