//! Text, by lines.

use super::{Format, Layout, MAX_EVENT_BYTES, Reading, Settings, Sink, Tail, not_utf8};
use anyhow::{Result, ensure};
use regex::bytes::Regex;
use std::{
    io::{BufRead, Read},
    sync::LazyLock,
};

/// A line that starts with a date or a time, perhaps after a priority or a level.
static TIMESTAMP: LazyLock<Result<Regex, regex::Error>> = LazyLock::new(|| {
    Regex::new(concat!(
        r"(?-u)^(?:<\d+>(?:1 )?|\[?[A-Z]{1,8} *\]?[ :,]*)?\[?",
        r"(?:\d{4}[-/.]\d\d[-/.]\d\d|\d\d?[-/.]\w{2,3}[-/.]\d{2,4}[ :]\d|(?:\d{4} )?\d\d:\d\d:\d\d",
        r"|(?:[A-Z][a-z]{2} ){1,2} ?\d\d?,? (?:\d{4} )?\d\d?:\d\d)"
    ))
});
/// A text whose size is a multiple of this probably ends where its writer's buffer did.
pub(crate) const WRITE_BUFFER_BYTES: usize = 4_096;

/// Whether a line starts like `2025-03-01 10:00:00`. A time without a date could recur every day.
pub(super) fn starts_with_date_and_time(line: &[u8]) -> bool {
    const SHAPE: &[u8] = b"0000-00-00 00:00:00";
    let fits = |(byte, shape): (&u8, &u8)| byte.is_ascii_digit() == shape.is_ascii_digit();
    let start = line.strip_prefix(b"[").unwrap_or(line).get(..SHAPE.len());
    start.is_some_and(|start| start.iter().zip(SHAPE).all(fits))
}

pub(super) fn ends_within_a_character(text: &[u8]) -> bool {
    str::from_utf8(text).is_err_and(|error| error.error_len().is_none())
}

pub(super) fn read(
    text: &mut dyn BufRead,
    head: &[u8],
    settings: &Settings,
    reading: Reading,
    sink: Sink<'_>,
) -> Result<Layout> {
    let end = if head.contains(&b'\r') && !head.contains(&b'\n') { b'\r' } else { b'\n' };
    let (format, mut buffer, mut message) = (settings.flags.format, Vec::new(), String::new());
    let is_multiline = format == Some(Format::Multiline);
    let layout = if is_multiline { "text with continuation lines joined" } else { "lines of text" };
    let starts_event = |line: &[u8], open: &str, is_indented: bool| {
        let timestamp = TIMESTAMP.as_ref().map_err(Clone::clone)?;
        Ok::<_, regex::Error>(match &settings.flags.record_start {
            Some(pattern) => pattern.is_match(line),
            None if reading.ignores_timestamps || !timestamp.is_match(open.as_bytes()) => {
                !is_indented
            }
            None => timestamp.is_match(line),
        })
    };
    let (mut bytes, mut has_start) = (0, false);
    for number in 1_u64.. {
        buffer.clear();
        let size = (&mut *text).take(MAX_EVENT_BYTES as u64 + 1).read_until(end, &mut buffer)?;
        let line = buffer.strip_suffix(&[end]).unwrap_or(&buffer);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let is_indented = matches!(line, [b' ' | b'\t', ..]);
        bytes += size;
        let is_cut = match buffer.last() {
            Some(last) => *last != end && size <= MAX_EVENT_BYTES,
            None => !message.is_empty() && bytes.is_multiple_of(WRITE_BUFFER_BYTES),
        };
        let waits = || match reading.tail {
            Tail::Complete => false,
            // --format lines accepts any bytes, so there a partial character shows nothing.
            Tail::WaitsIfCut => format != Some(Format::Lines) && ends_within_a_character(line),
            Tail::Waits => true,
        };
        if is_cut && waits() {
            return Ok(Layout::new(layout, true));
        }
        if size > 0 && line.trim_ascii().is_empty() {
            continue;
        }
        has_start = has_start
            || settings.flags.record_start.as_ref().is_none_or(|start| start.is_match(line));
        ensure!(size > 0 || has_start || message.is_empty(), "no line matches --record-start");
        if !message.is_empty() && (size == 0 || starts_event(line, &message, is_indented)?) {
            let event = serde_json::json!({ "message": std::mem::take(&mut message) }).to_string();
            ensure!(
                event.len() <= MAX_EVENT_BYTES,
                "the event before line {number} exceeds 16 MiB"
            );
            sink(event.as_bytes())?;
        }
        if size == 0 {
            break;
        }
        ensure!(size + message.len() <= MAX_EVENT_BYTES, "line {number} exceeds 16 MiB");
        if is_multiline {
            let line = str::from_utf8(line).map_err(|_| not_utf8(number))?;
            message.extend([if message.is_empty() { "" } else { "\n" }, line]);
            continue;
        }
        if format.is_none() {
            str::from_utf8(line).map_err(|_| not_utf8(number))?;
            ensure!(
                !is_indented && !matches!(line, b"{" | b"[" | b"[{"),
                "line {number} seems to belong to an event of several lines; pass --format \
                 multiline to join them, or --format lines"
            );
        }
        sink(line)?;
    }
    Ok(Layout::new(layout, false))
}
