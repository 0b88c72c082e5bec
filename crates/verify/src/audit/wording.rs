//! How reports write counts, durations and topics. The verifiers of all languages agree on it.

use cretoai_types::{Topic, quoted};

pub(super) fn entries(count: u64) -> String {
    format!("{count} {}", if count == 1 { "entry" } else { "entries" })
}

/// A duration in words, in its largest unit that leaves at least 2.
pub(super) fn duration(ms: u64) -> String {
    let units =
        [("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000), ("seconds", 1000)];
    match units.into_iter().find(|(_, size)| ms >= 2 * size) {
        Some((unit, size)) if ms.is_multiple_of(size) => format!("{} {unit}", ms / size),
        Some((unit, size)) => format!("over {} {unit}", ms / size),
        None => "under 2 seconds".to_owned(),
    }
}

/// A duration as JSON has it, rounded down to its largest unit that leaves at least 2.
pub(super) fn span(ms: u64) -> String {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1000)];
    let (unit, size) = units.into_iter().find(|(_, size)| ms >= 2 * size).unwrap_or(("ms", 1));
    format!("{} {unit}", ms / size)
}

/// A topic in quotes. One that is not ASCII may be a look-alike, so its escapes follow.
pub(super) fn spelled(topic: &Topic) -> String {
    let text = quoted(topic.as_str());
    if text.is_ascii() {
        return text;
    }
    let escape = |c: char| if c.is_ascii() { c.into() } else { c.escape_unicode().to_string() };
    format!("{text} (spelled {})", text.chars().map(escape).collect::<String>())
}
