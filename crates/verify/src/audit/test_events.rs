//! Finds the auditor's test events as a search finds text: decoded, and in any case.

use super::wording::span;
use crate::verified::date;
use cretoai_entry::Metadata;
use cretoai_types::quoted;
use encoding_rs::Encoding;
use serde_json::{Value, json};
use std::fmt;

/// Longer content is not searched.
const MAX_SEARCHED: usize = 64 << 10;
/// An event may be JSON in a string of JSON.
const MAX_NESTING: usize = 2;

/// An event that the reader caused, and that the extract must therefore have.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TestEvent {
    /// Text in its entry's subject, attributes, or content of at most 64 KiB.
    pub text: String,
    /// When the reader caused it, in Unix milliseconds.
    pub time_ms: u64,
}

impl TestEvent {
    /// The event that was caused at a time.
    #[must_use]
    pub const fn new(text: String, time_ms: u64) -> Self {
        Self { text, time_ms }
    }
}

/// Lower case that does not depend on a letter's place in its word, without ANSI colour codes.
fn folded(text: &str) -> String {
    let mut pieces = text.split("\x1b[");
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let rest = piece.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';');
        plain.extend(rest.strip_prefix('m').map_or(["\x1b[", piece], |rest| ["", rest]));
    }
    plain.to_lowercase().replace('ς', "σ")
}

/// Decodes the escapes of JSON, and keeps any other backslash.
fn unescaped(mut text: &str) -> String {
    let mut units = Vec::new();
    while let Some((before, rest)) = text.split_once('\\') {
        let digits = rest.strip_prefix('u').and_then(|rest| rest.get(..4));
        let code = digits
            .filter(|digits| !digits.starts_with('+'))
            .and_then(|digits| u16::from_str_radix(digits, 16).ok());
        let short = rest.chars().next().and_then(|c| "\"\\/bfnrt".find(c));
        let (unit, length) = match (code, short) {
            (Some(unit), _) => (unit, 5),
            (_, Some(nth)) => (b"\"\\/\x08\x0c\n\r\t"[nth].into(), 1),
            _ => (b'\\'.into(), 0),
        };
        units.extend(before.encode_utf16().chain([unit]));
        text = &rest[length..];
    }
    String::from_utf16_lossy(&units) + text
}

/// The texts that content can stand for.
fn decodings(content_type: &str, data: &[u8]) -> Vec<String> {
    let mut texts = vec![String::from_utf8_lossy(data).into_owned()];
    if texts[0].contains('\u{fffd}') {
        texts.push(data.iter().copied().map(char::from).collect());
    }
    if let Some((_, rest)) = content_type.to_ascii_lowercase().split_once("charset=")
        && let Some(label) = rest.trim_start_matches('"').split(['"', ';', ' ']).next()
        && let Some(encoding) = Encoding::for_label_no_replacement(label.as_bytes())
    {
        texts.push(encoding.decode_without_bom_handling(data).0.into_owned());
    }
    let nested = |text| {
        let inner = |text: &String| text.contains('\\').then(|| unescaped(text));
        std::iter::successors(Some(text), inner).take(1 + MAX_NESTING)
    };
    texts.into_iter().flat_map(nested).collect()
}

#[derive(Clone, Debug)]
struct Sought {
    event: TestEvent,
    folded: String,
    /// The times of the nearest matching entries: before the event's time, and from it on.
    nearest_ms: [Option<u64>; 2],
}

impl Sought {
    fn side(&self, time_ms: u64) -> usize {
        usize::from(time_ms >= self.event.time_ms)
    }

    fn is_early(&self, time_ms: u64, delay: u64) -> bool {
        self.event.time_ms.saturating_sub(time_ms) > delay
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct TestSearch {
    sought: Vec<Sought>,
    /// Whether any content was too long to search.
    pub(super) has_skipped: bool,
    pub(super) has_erased: bool,
}

impl TestSearch {
    pub(super) fn new(events: &[TestEvent]) -> Self {
        let sought = |event: &TestEvent| Sought {
            event: event.clone(),
            folded: folded(&event.text),
            nearest_ms: [None; 2],
        };
        Self { sought: events.iter().map(sought).collect(), ..Self::default() }
    }

    pub(super) fn add(&mut self, time_ms: u64, metadata: &Metadata, data: &[u8]) {
        self.has_skipped |= data.len() > MAX_SEARCHED;
        let is_nearer = |sought: &&mut Sought| {
            let distance = |time_ms| sought.event.time_ms.abs_diff(time_ms);
            sought.nearest_ms[sought.side(time_ms)]
                .is_none_or(|stored_ms| distance(time_ms) < distance(stored_ms))
        };
        let mut open = self.sought.iter_mut().filter(is_nearer).peekable();
        if open.peek().is_none() {
            return;
        }
        let content =
            decodings(&metadata.content_type, if data.len() <= MAX_SEARCHED { data } else { &[] });
        let texts = content.iter().chain(&metadata.subject).chain(metadata.attributes.values());
        let texts: Vec<_> = texts.map(|text| folded(text)).collect();
        for sought in open.filter(|sought| texts.iter().any(|text| text.contains(&sought.folded))) {
            sought.nearest_ms[sought.side(time_ms)] = Some(time_ms);
        }
    }

    pub(super) fn results(&self, (start, end): (u64, u64), delay: u64) -> Vec<TestResult> {
        let result = |sought: &Sought| {
            let event = &sought.event;
            let rank =
                |&time_ms: &u64| (sought.is_early(time_ms, delay), event.time_ms.abs_diff(time_ms));
            let stored_ms = sought.nearest_ms.into_iter().flatten().min_by_key(rank);
            let status = match stored_ms {
                _ if !(start..end).contains(&event.time_ms) => Status::Outside,
                Some(stored_ms) if stored_ms.saturating_sub(event.time_ms) > delay => Status::Late,
                Some(stored_ms) if sought.is_early(stored_ms, delay) => Status::Early,
                Some(_) => Status::Found,
                None if end - event.time_ms <= delay => Status::Pending,
                None => Status::Missing,
            };
            let Self { has_skipped, has_erased, .. } = *self;
            TestResult { event: event.clone(), status, stored_ms, has_skipped, has_erased }
        };
        self.sought.iter().map(result).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Found,
    /// Its only matches are so much older that they may be other events.
    Early,
    Late,
    Missing,
    /// Noted so near the period's end that it may have arrived after it.
    Pending,
    Outside,
}

/// What became of a test event. It displays as its line in the report.
#[derive(Clone, Debug)]
pub(super) struct TestResult {
    pub(super) event: TestEvent,
    pub(super) status: Status,
    stored_ms: Option<u64>,
    has_skipped: bool,
    has_erased: bool,
}

impl TestResult {
    pub(super) fn to_json(&self) -> Value {
        let status = match self.status {
            Status::Found => "found",
            Status::Early => "early",
            Status::Late => "late",
            Status::Missing => "missing",
            Status::Pending => "pending",
            Status::Outside => "outside",
        };
        let TestEvent { text, time_ms } = &self.event;
        json!({
            "text": text,
            "timeMs": time_ms,
            "status": status,
            "delayMs": self.stored_ms.and_then(|stored_ms| stored_ms.checked_signed_diff(*time_ms)),
            "message": self.to_string(),
        })
    }
}

impl fmt::Display for TestResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TestEvent { text, time_ms } = &self.event;
        write!(f, "test event {} of {} ", quoted(text), date(*time_ms))?;
        match (self.status, self.stored_ms) {
            (Status::Outside, _) => f.write_str("does not count: it is outside the period"),
            (Status::Pending, _) => {
                f.write_str("does not count: it may be stored after the period")
            }
            (_, None) if self.has_skipped => {
                f.write_str("was not found; content over 64 KiB was not searched")
            }
            (_, None) if self.has_erased => f.write_str("was not found; it may have been erased"),
            (_, None) => f.write_str("is in no entry"),
            (_, Some(stored_ms)) => {
                let direction = if stored_ms < *time_ms { "earlier" } else { "later" };
                write!(f, "was stored {} {direction}", span(stored_ms.abs_diff(*time_ms)))
            }
        }
    }
}
