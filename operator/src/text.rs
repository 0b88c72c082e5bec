//! Formats sizes, durations and messages for the status.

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

/// Formats a number of bytes with a binary unit, such as `1.5 GiB`.
#[must_use]
pub(crate) fn bytes(count: i64) -> String {
    let mut value = count as f64;
    let mut units = ["B", "KiB", "MiB", "GiB", "TiB"].into_iter();
    let mut unit = units.next().unwrap_or_default();
    for larger in units {
        if value < 1024.0 {
            break;
        }
        value /= 1024.0;
        unit = larger;
    }

    if unit == "B" { format!("{count} B") } else { format!("{value:.1} {unit}") }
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
