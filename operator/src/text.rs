//! Formats durations and messages for the status.

/// The number of characters after which a message in the status is truncated.
const MAX_MESSAGE: usize = 600;

/// Trims `text`, and truncates it with an ellipsis if it is too long for the status.
pub(crate) fn shorten(text: &str) -> String {
    let text = text.trim();
    if text.chars().count() <= MAX_MESSAGE {
        return text.to_owned();
    }
    text.chars().take(MAX_MESSAGE).chain("...".chars()).collect()
}

/// Formats a duration with at most two units, such as `2h5m`.
#[must_use]
pub(crate) fn span(seconds: i64) -> String {
    match seconds {
        ..60 => format!("{}s", seconds.max(0)),
        60..3600 => format!("{}m{}s", seconds / 60, seconds % 60),
        _ => format!("{}h{}m", seconds / 3600, seconds / 60 % 60),
    }
}
