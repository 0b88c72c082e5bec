//! The parser of every flag that takes a duration.
//!
//! It reads forms such as `500ms`, `90s`, `1h30m`, `1.5h`, `30d`, `2w`, `2 hours` and `PT15M`. A day
//! has 24 hours. Months and years are refused, because their length varies.

use jiff::{SignedDuration, Span, SpanRelativeTo};
use std::time::Duration;

const FORMS: &str = "use a duration such as 15m, 90s, 24h or 30d";

/// Parses a duration that may be negative.
///
/// # Errors
/// The text is no duration. The message shows the accepted forms.
pub fn signed(text: &str) -> Result<SignedDuration, &'static str> {
    let text = text.trim();
    // A span ends at 20,000 years, but `99999999d` is a common way to say "for ever".
    if let Some(Ok(days)) = text.strip_suffix('d').map(str::parse::<u32>) {
        return Ok(SignedDuration::from_hours(24 * i64::from(days)));
    }
    let with_days = |_| text.parse::<Span>()?.to_duration(SpanRelativeTo::days_are_24_hours());
    text.parse().or_else(with_days).map_err(|_| FORMS)
}

/// Parses a duration that is not negative.
///
/// # Errors
/// The text is no such duration.
pub fn parse(text: &str) -> Result<Duration, &'static str> {
    signed(text)?.try_into().map_err(|_| FORMS)
}

/// As [`parse`], for a caller that computes with timestamps.
///
/// # Errors
/// The text is no such duration.
pub fn age(text: &str) -> Result<SignedDuration, &'static str> {
    parse(text)?.try_into().map_err(|_| FORMS)
}

/// Parses a bare number of seconds, or a duration, which is rounded up to whole seconds.
///
/// # Errors
/// The text is neither, or the number does not fit `T`.
pub fn seconds<T: TryFrom<u128>>(text: &str) -> Result<T, &'static str> {
    let seconds = match text.parse() {
        Ok(seconds) => seconds,
        Err(_) => parse(text)?.as_millis().div_ceil(1_000),
    };
    T::try_from(seconds).map_err(|_| "use a shorter duration")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_of_every_program_are_read() {
        for (text, expected) in [
            ("0s", 0),
            (" 90s ", 90),
            ("+5m", 300),
            ("1h30m", 5_400),
            ("1.5h", 5_400),
            ("2 hours", 7_200),
            ("PT15M", 900),
            ("30d", 30 * 86_400),
            ("1d12h", 129_600),
            ("P1D", 86_400),
            ("2w", 14 * 86_400),
            ("99999999d", 99_999_999 * 86_400),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_secs(expected)), "{text}");
            assert_eq!(seconds(text), Ok(expected), "{text}");
        }
        assert_eq!(signed("-5m"), Ok(SignedDuration::from_mins(-5)));
        assert_eq!((seconds("15"), seconds("500ms")), (Ok(15_u32), Ok(1_u32)));
    }

    #[test]
    fn ambiguous_and_negative_durations_are_refused() {
        for text in ["", "15", "m", "-5m", "-1d", "1mo", "7y", "5é"] {
            assert_eq!(age(text), Err(FORMS), "{text}");
        }
        assert!(seconds::<u32>("99999999d").is_err());
    }
}
