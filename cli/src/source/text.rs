//! Text, by lines.

use super::{Format, MAX_EVENT_BYTES, Settings, Sink, not_utf8};
use anyhow::{Result, ensure};
use std::io::{BufRead, Read};

pub(super) fn read(
    text: &mut dyn BufRead,
    head: &[u8],
    settings: &Settings,
    sink: Sink<'_>,
) -> Result<String> {
    let end = if head.contains(&b'\r') && !head.contains(&b'\n') { b'\r' } else { b'\n' };
    let (format, mut buffer, mut message) = (settings.flags.format, Vec::new(), String::new());
    let is_multiline = format == Some(Format::Multiline);
    for number in 1_u64.. {
        buffer.clear();
        let size = (&mut *text).take(MAX_EVENT_BYTES as u64 + 1).read_until(end, &mut buffer)?;
        let line = buffer.strip_suffix(&[end]).unwrap_or(&buffer);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let is_indented = matches!(line, [b' ' | b'\t', ..]);
        if size > 0 && line.trim_ascii().is_empty() {
            continue;
        }
        if !is_indented && !message.is_empty() {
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
                 multiline to join indented lines, or --format lines"
            );
        }
        sink(line)?;
    }
    Ok(if is_multiline { "text with indented lines joined" } else { "lines of text" }.into())
}
