//! A point in a chain's past to which a restore goes back.

use cretoai_verify::extract::parse_time;
use jiff::Timestamp;
use std::fmt;

/// A point in a chain's past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// The point after the record with this sequence.
    Sequence(u64),
    /// A time by the clock of the chain.
    Time(Timestamp),
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sequence(sequence) => write!(f, "sequence {sequence}"),
            Self::Time(time) => write!(f, "time {time}"),
        }
    }
}

/// Parses a time in any form that searches accept. RFC 3339 keeps its full precision.
///
/// # Errors
/// A message that names the accepted forms.
pub fn parse_timestamp(text: &str) -> Result<Timestamp, String> {
    text.parse().or_else(|_| {
        let time_ms = parse_time(text)?.cast_signed();
        Timestamp::from_millisecond(time_ms).map_err(|error| error.to_string())
    })
}
