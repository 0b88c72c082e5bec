//! The boundaries in a sequence of JSON values, some of which may be malformed.

use cretoai_entry::json;
use serde::de::IgnoredAny;

/// The size of the grammatical value at the start of `text`, whatever its depth and charset.
fn strict_len(text: &[u8]) -> Option<usize> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    values.next()?.ok().map(|_| values.byte_offset())
}

/// Whether a line break comes before anything else, or another value does.
fn is_boundary(rest: &[u8]) -> bool {
    let next = rest.iter().find(|byte| !matches!(byte, b' ' | b'\t'));
    matches!(next, None | Some(b'\n' | b'\r' | b'{')) || strict_len(rest).is_some()
}

/// The size of the first line and of those that continue an indented document.
fn paragraph_len(text: &[u8]) -> usize {
    let is_end = |at: &usize| !matches!(text.get(at + 1), Some(b' ' | b'\t' | b'}' | b']'));
    memchr::memchr_iter(b'\n', text).find(is_end).unwrap_or(text.len())
}

/// Whether `text` begins as an array of events does, and not as `[info] started`.
pub(super) fn is_object_array(text: &[u8]) -> bool {
    text.strip_prefix(b"[").is_some_and(|rest| rest.trim_ascii_start().starts_with(b"{"))
}

/// Cuts a body into values. Only whitespace between them is left out.
pub(super) fn values(body: &[u8]) -> impl Iterator<Item = &[u8]> {
    // A failed attempt may have read the whole body, so few of them may look past a paragraph.
    let mut attempts = 8_u8;
    let (mut at, mut paragraph_end) = (0, 0);
    std::iter::from_fn(move || {
        let rest = Some(body[at..].trim_ascii_start()).filter(|rest| !rest.is_empty())?;
        at = body.len() - rest.len();
        if paragraph_end <= at {
            paragraph_end = at + paragraph_len(rest);
        }
        let paragraph = &body[at..paragraph_end];
        let text = if attempts > 0 { rest } else { paragraph };
        let is_whole = |len: &usize| is_boundary(&text[*len..]);
        let len = strict_len(text).filter(is_whole).unwrap_or_else(|| {
            attempts = attempts.saturating_sub(1);
            let scope = if is_object_array(text) { text } else { paragraph };
            json::container_len(scope).filter(is_whole).unwrap_or(paragraph.len())
        });
        at += len;
        Some(rest[..len].strip_suffix(b"\r").unwrap_or(&rest[..len]))
    })
}
