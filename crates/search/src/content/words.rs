//! Words: what a phrase matches, and the hashes by which filters know an event's words.
//!
//! Invariant: if an event matches a phrase, a substring or a value, then [`event_hashes`] includes
//! the [`required_hashes`] of that text. Summaries store these hashes, so a change here needs a new
//! [`crate::SUMMARY_FORMAT`].

use crate::{
    content::{
        document::{Document, Parser, readable, strip_colours},
        layers::Layers,
    },
    language::{Number, Phrase, Wildcard, is_word, lowercase},
};
use cretoai_entry::json;
use cretoai_intake::otlp::PROTOBUF;
use std::{borrow::Cow, cell::Cell, net::Ipv6Addr};

/// JSON in a string of JSON in a string is the deepest that a path reaches.
const MAX_NESTING: usize = 2;
/// In folded text, a full stop. Any other separator is 0.
const DOT: u8 = 1;
/// Two words up to this size around a full stop also count as one. The numbers of an IPv4 address
/// are common, and only their pairs are rare. Four in a row count as one too, so that a filter can
/// rule out an address all of whose pairs occur in other addresses.
const PAIRED_BYTES: usize = 3;
/// The most hashes that a query tests for one text. Each costs a read of every summary.
const MAX_REQUIRED: usize = 4;
/// A summary lists 28 bits of each word. Among the 600,000 words of a full object, one absent word
/// in 450 then seems to be present, and each further bit would take 1 % of the summary.
pub(crate) const UNLISTED_BITS: u32 = 4;
/// The largest buffer for folded text that a thread keeps.
const MAX_KEPT_BYTES: usize = 16 << 10;

thread_local! {
    static FOLD_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl Phrase {
    pub(crate) fn new(text: &str, is_prefix: bool) -> Self {
        let text = lowercase(text);
        let bytes = text.as_bytes();
        let period = (1..=bytes.len()).find(|shift| bytes.starts_with(&bytes[*shift..]));
        Self { period: period.unwrap_or(0), text, is_prefix }
    }

    /// Whether it is a piece of JSON with the name of a member. No other phrase matches names.
    pub(crate) fn has_member_name(&self) -> bool {
        self.text.contains("\":")
    }

    /// `text` is in lower case. This takes linear time, also if occurrences overlap.
    pub(crate) fn is_in(&self, text: &str) -> bool {
        let opens_word = self.text.starts_with(is_word);
        let closes_word = self.text.ends_with(is_word) && !self.is_prefix;
        let continuation = &self.text.as_bytes()[self.text.len() - self.period..];
        let mut next = text.find(&self.text);
        while let Some(start) = next {
            let rest = &text[start + self.text.len()..];
            let splits_word = (opens_word && text[..start].ends_with(is_word))
                || (closes_word && rest.starts_with(is_word));
            if !splits_word {
                return true;
            }
            // Any other occurrence is at least half the phrase away.
            next = if rest.as_bytes().starts_with(continuation) {
                Some(start + self.period)
            } else {
                let from = text.ceil_char_boundary(start + 1);
                text[from..].find(&self.text).map(|offset| from + offset)
            };
        }
        false
    }
}

impl Wildcard {
    pub(crate) fn lowercase(&self) -> Self {
        Self(self.0.iter().map(|piece| lowercase(piece)).collect())
    }

    /// Whether it matches one word of a text, or all of it if the pattern spans words.
    pub(crate) fn matches_word(&self, text: &str) -> bool {
        text.split(|character| !is_word(character)).any(|word| self.matches(word))
            || (self.matches(text) && !self.0.iter().all(|piece| piece.chars().all(is_word)))
    }
}

/// A text as phrases see it: in lower case and without colour codes.
pub(crate) fn plain(text: &str) -> String {
    lowercase(strip_colours(text).as_deref().unwrap_or(text))
}

/// The text in which phrases are searched. `text` is the event in UTF-8, unless it is protobuf.
pub(crate) fn phrase_text(content_type: &str, text: &[u8], has_names: bool) -> String {
    if content_type == PROTOBUF {
        let document = Document::parse(content_type, text);
        let values = document.attribute_texts().skip(1).step_by(2);
        return values.map(|text| plain(&unescaped(text, 0)) + "\n").collect();
    }
    let mut text = lenient(text);
    if !has_names && is_json(&text) {
        text = without_names(&text).into();
    }
    if let Cow::Owned(decoded) = unescaped(&text, MAX_NESTING - 1) {
        text = decoded.into();
    }
    plain(&text)
}

fn is_json(text: &str) -> bool {
    text.trim_start().starts_with('{') || json::is_valid(text.as_bytes())
}

/// JSON in which the name of each member is empty.
fn without_names(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    let (mut copied, mut opening, mut escaped) = (0, None, None);
    for at in memchr::memchr2_iter(b'"', b'\\', json.as_bytes()) {
        if escaped == Some(at) {
            continue;
        }
        if json.as_bytes()[at] == b'\\' {
            escaped = Some(at + 1);
        } else if let Some(start) = opening.take() {
            if json[at + 1..].trim_ascii_start().starts_with(':') {
                text.push_str(&json[copied..=start]);
                copied = at;
            }
        } else {
            opening = Some(at);
        }
    }
    text + &json[copied..]
}

/// Decodes the escapes of JSON. A log line may start with a bracket or a quote too, and keeps its
/// backslashes.
fn unescaped(text: &str, depth: usize) -> Cow<'_, str> {
    if text.contains('\\') && is_json(text) {
        json::unescaped(text, depth).into()
    } else {
        text.into()
    }
}

/// Whether an event has a substring in any case. `wanted` is in lower case, and `text` in UTF-8.
pub(crate) fn contains(text: &[u8], wanted: &str) -> bool {
    let is_in = |text: &str| text.to_lowercase().contains(wanted);
    let has = |text: &str| is_in(text) || strip_colours(text).is_some_and(|text| is_in(&text));
    has(&lenient(text)) || (text.contains(&b'\\') && json::strings(text).any(|text| has(&text)))
}

fn lenient(text: &[u8]) -> Cow<'_, str> {
    str::from_utf8(text).map_or_else(|_| readable("", text).into(), Cow::Borrowed)
}

/// Adds the hashes of the words in every form in which a test may read an event.
pub(crate) fn event_hashes(
    content_type: &str,
    (parser, text): (Parser<'_>, &[u8]),
    layers: &Layers,
    hashes: &mut Vec<u64>,
) {
    nested_hashes(
        &parser.0.map_or_else(|| lenient(text), |tokens| tokens.text().into()),
        0,
        hashes,
    );
    for text in layers.texts() {
        nested_hashes(&lenient(text), 0, hashes);
    }
    if !layers.recorded.is_empty() {
        // The name of a group is not in the line, and its value may start inside a word.
        let pairs = layers.pairs().flat_map(|(name, value)| [name, " ", value, " "]);
        text_hashes(&pairs.collect::<String>(), hashes);
    }
    if content_type == PROTOBUF {
        for text in Document::parse(content_type, text).attribute_texts() {
            nested_hashes(text, 1, hashes);
        }
    }
}

fn nested_hashes(text: &str, depth: usize, hashes: &mut Vec<u64>) {
    text_hashes(text, hashes);
    for number in Number::with_exponent_in(text.as_bytes()) {
        text_hashes(&number.integer_part(), hashes);
    }
    if memchr::memchr2(b'\\', 0x1b, text.as_bytes()).is_none() {
        return;
    }
    if let Some(plain) = strip_colours(text) {
        text_hashes(&plain, hashes);
    }
    if depth < MAX_NESTING {
        // A string without escapes is borrowed, and has been read as a part of the whole.
        for string in json::strings(text.as_bytes()).filter(|one| matches!(one, Cow::Owned(_))) {
            nested_hashes(&string, depth + 1, hashes);
        }
    }
}

pub(crate) fn text_hashes(text: &str, hashes: &mut Vec<u64>) {
    each_word(text, |hash, _| hashes.push(hash));
}

/// Some hashes that each match of a text has, the rarest first. At an open end, a word may go on.
pub(crate) fn required_hashes(text: &str, is_open_start: bool, is_open_end: bool) -> Vec<u64> {
    // It may stand for an invalid byte, which the index has read as a letter.
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Vec::new();
    }
    let text = lowercase(text);
    let text = if is_open_start { text.trim_start_matches(is_word) } else { &text };
    let text = if is_open_end { text.trim_end_matches(is_word) } else { text };
    let mut words = Vec::new();
    // The end of an address, a path or a name is its most specific part.
    each_word(text, |hash, bytes| words.push((bytes, words.len(), hash)));
    words.sort_unstable();
    words.into_iter().rev().take(MAX_REQUIRED).map(|(.., hash)| hash).collect()
}

/// The hash under which the filters know an IPv6 address, however it is spelt. An IPv4 address has
/// none, because its words tell it apart.
pub(crate) fn address_hash(address: u128) -> Option<u64> {
    let is_ipv6 = Ipv6Addr::from_bits(address).to_ipv4_mapped().is_none();
    is_ipv6.then(|| mix(mix((address >> 64) as u64) ^ address as u64))
}

/// The hash under which [`crate::Summary::filter_hashes`] lists a word.
#[must_use]
pub const fn word_term(hash: u64) -> u32 {
    listed_bits(hash) << UNLISTED_BITS
}

/// The part of a word's hash that a summary lists.
pub(crate) const fn listed_bits(hash: u64) -> u32 {
    (hash >> (32 + UNLISTED_BITS)) as u32
}

const fn mix(value: u64) -> u64 {
    let product = (value ^ 0x243f_6a88_85a3_08d3) as u128 * 0x9e37_79b9_7f4a_7c15;
    (product >> 64) as u64 ^ product as u64
}

/// The words of a text in lower case, with 0 or [`DOT`] between them, and eight zeros at the end.
fn fold(text: &str, mut folded: Vec<u8>) -> Vec<u8> {
    folded.clear();
    folded.reserve(text.len() + 8);
    if text.is_ascii() {
        // Without branches, this loop is vectorized.
        folded.extend(text.bytes().map(|byte| {
            let is_letter = (byte | 0x20).wrapping_sub(b'a') < 26;
            let is_kept = is_letter | (byte.wrapping_sub(b'0') < 10) | (byte == b'_');
            let letter = if is_letter { byte | 0x20 } else { byte };
            if is_kept { letter } else { u8::from(byte == b'.') }
        }));
    } else {
        for character in lowercase(text).chars() {
            if is_word(character) {
                folded.extend(character.encode_utf8(&mut [0; 4]).bytes());
            } else {
                folded.push(u8::from(character == '.'));
            }
        }
    }
    folded.extend([0; 8]);
    folded
}

/// Visits the hash and the size of each word, and of each pair. It reads eight bytes at a time.
fn each_word(text: &str, mut visit: impl FnMut(u64, usize)) {
    const ONES: u64 = u64::MAX / 0xff;
    let folded = fold(text, FOLD_BUFFER.take());
    let load = |at: usize| folded.get(at..)?.first_chunk().copied().map(u64::from_le_bytes);
    // The hash of the previous word, and where a word must start to form a pair with it.
    let (mut at, mut previous) = (0, (0_u64, usize::MAX));
    // The hashes of the last two pairs, as far as they lead up to the previous word.
    let mut pairs = [None::<u64>; 2];
    while let Some(chunk) = load(at) {
        let word_bytes = chunk & !ONES;
        at += word_bytes.trailing_zeros() as usize / 8;
        if word_bytes == 0 {
            continue;
        }
        let (start, mut hash) = (at, 0);
        while let Some(chunk) = load(at) {
            // The lowest set bit is in the first byte below 2.
            let separators = chunk.wrapping_sub(2 * ONES) & !chunk & (ONES << 7);
            let own = if separators == 0 { u64::MAX } else { (separators ^ (separators - 1)) >> 8 };
            hash = mix(hash ^ (chunk & own));
            at += separators.trailing_zeros() as usize / 8;
            if separators != 0 {
                break;
            }
        }
        visit(hash, at - start);
        let is_short = at - start <= PAIRED_BYTES;
        if is_short && start == previous.1 {
            let pair = mix(previous.0.rotate_left(1) ^ hash);
            visit(pair, 2 * PAIRED_BYTES + 1);
            if let Some(first) = pairs[0] {
                visit(mix(first.rotate_left(2) ^ pair), 4 * PAIRED_BYTES + 3);
            }
            pairs = [pairs[1], Some(pair)];
        } else {
            pairs = [None; 2];
        }
        previous = (hash, if is_short && folded[at] == DOT { at + 1 } else { usize::MAX });
    }
    if folded.capacity() <= MAX_KEPT_BYTES {
        FOLD_BUFFER.set(folded);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phrase_is_found_among_overlapping_occurrences() {
        let text = |bits: u32, length| -> String {
            (0..length).map(|at| if bits >> at & 1 == 1 { 'ä' } else { ' ' }).collect()
        };
        for wanted in (1..6).flat_map(|length| (0..1 << length).map(move |bits| text(bits, length)))
        {
            for text in (0..1 << 10).map(|bits| text(bits, 10)) {
                let is_at = |(start, _)| {
                    let (before, rest) = text.split_at(start);
                    let joins =
                        |left: &str, right: &str| left.ends_with('ä') && right.starts_with('ä');
                    let after = rest.strip_prefix(&wanted);
                    after.is_some_and(|after| !joins(before, &wanted) && !joins(&wanted, after))
                };
                let expected = text.char_indices().any(is_at);
                assert_eq!(
                    Phrase::new(&wanted, false).is_in(&text),
                    expected,
                    "{wanted:?} {text:?}"
                );
            }
        }
    }
}
