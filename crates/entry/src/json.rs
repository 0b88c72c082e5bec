//! Navigation in JSON text that may be malformed.
//!
//! Only quotes, brackets and commas are interpreted. A Latin-1 byte, a `nan` or deep nesting in one
//! value therefore hides neither its end nor its siblings. Nothing here recurses or builds a tree.

use serde::de::IgnoredAny;
use std::borrow::Cow;

/// The deepest nesting that all common parsers accept.
pub const MAX_DEPTH: usize = 100;

/// Most strings are so short that a call of `memchr2` costs more than their search.
fn quote_or_escape(text: &[u8]) -> Option<usize> {
    const ONES: u128 = u128::MAX / 0xff;
    if let Some(head) = text.first_chunk().copied().map(u128::from_le_bytes) {
        // Its lowest set bit is in the first byte that is equal.
        let equal = |byte: u8| {
            let difference = head ^ (ONES * u128::from(byte));
            difference.wrapping_sub(ONES) & !difference & (ONES << 7)
        };
        let found = equal(b'"') | equal(b'\\');
        if found != 0 {
            return Some(found.trailing_zeros() as usize / 8);
        }
    }
    memchr::memchr2(b'"', b'\\', text)
}

/// The offset after the string that opens at `start`.
fn string_end(json: &[u8], start: usize) -> Option<usize> {
    let mut at = start + 1;
    loop {
        at += quote_or_escape(json.get(at..)?)?;
        if json[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// The brackets and commas outside strings, with their offsets.
fn punctuation(json: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        while at < json.len() {
            let byte = json[at];
            at = if byte == b'"' { string_end(json, at)? } else { at + 1 };
            if matches!(byte, b'[' | b']' | b'{' | b'}' | b',') {
                return Some((at - 1, byte));
            }
        }
        None
    })
}

/// Whether `json` is one valid value in UTF-8, nested at most [`MAX_DEPTH`] deep.
#[must_use]
pub fn is_valid(json: &[u8]) -> bool {
    str::from_utf8(json).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())
        && !is_too_deep(json)
}

/// Whether `json`, which may be malformed, is nested more than [`MAX_DEPTH`] deep.
#[must_use]
pub fn is_too_deep(json: &[u8]) -> bool {
    let mut depth = 0_usize;
    let exceeds_limit = |(_, byte)| {
        depth += usize::from(matches!(byte, b'[' | b'{'));
        depth = depth.saturating_sub(usize::from(matches!(byte, b']' | b'}')));
        depth > MAX_DEPTH
    };
    memchr::memchr2_iter(b'[', b'{', json).nth(MAX_DEPTH).is_some()
        && punctuation(json).any(exceeds_limit)
}

/// The offset of the comma or bracket after the first item of a container's content.
fn item_end(content: &[u8]) -> Option<usize> {
    let mut depth = 0_usize;
    for (at, byte) in punctuation(content) {
        match byte {
            b'[' | b'{' => depth += 1,
            _ if depth == 0 => return Some(at),
            b']' | b'}' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// The size of the array or object at the start of `json`, if it is closed.
#[must_use]
pub fn container_len(json: &[u8]) -> Option<usize> {
    let mut at = matches!(json.first()?, b'[' | b'{').then_some(0)?;
    loop {
        at += 1 + item_end(&json[at + 1..])?;
        if json[at] != b',' {
            return Some(at + 1);
        }
    }
}

/// Takes the next item off a container's content. Where the structure breaks, the remainder is the
/// last item.
fn take_item<'a>(rest: &mut Option<&'a [u8]>) -> Option<&'a [u8]> {
    let content = rest.take()?;
    let end = item_end(content).filter(|end| content[*end] == b',' || end + 1 == content.len());
    *rest = end.map(|end| &content[end + 1..]);
    Some(content[..end.unwrap_or(content.len())].trim_ascii())
}

/// The elements of an array. Any other value has none.
pub fn elements(json: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = json.trim_ascii().strip_prefix(b"[");
    std::iter::from_fn(move || take_item(&mut rest)).filter(|item| !item.is_empty())
}

/// Splits off a name that has no escapes and is directly followed by its colon, as most are.
fn split_plain_name(content: &[u8]) -> Option<(&str, &[u8])> {
    let rest = content.trim_ascii_start().strip_prefix(b"\"")?;
    let (name, rest) = rest.split_at(quote_or_escape(rest)?);
    Some((str::from_utf8(name).ok()?, rest.strip_prefix(b"\":")?))
}

fn split_member(item: &[u8]) -> (Cow<'_, str>, &[u8]) {
    let named = || {
        let (name, rest) = item.split_at(string_end(item, 0)?);
        Some((scalar(name)?, rest.trim_ascii_start().strip_prefix(b":")?.trim_ascii_start()))
    };
    named().unwrap_or((Cow::Borrowed(""), item))
}

/// The names and values of an object. An item without a name gets the empty one.
pub fn members(json: &[u8]) -> impl Iterator<Item = (Cow<'_, str>, &[u8])> {
    let mut rest = json.trim_ascii().strip_prefix(b"{");
    std::iter::from_fn(move || {
        loop {
            if let Some((name, value)) = split_plain_name(rest?) {
                rest = Some(value);
                return Some((Cow::Borrowed(name), take_item(&mut rest)?));
            }
            if let item @ [_, ..] = take_item(&mut rest)? {
                return Some(split_member(item));
            }
        }
    })
}

/// Returns a set of one bit for a name. Only names with an equal bit can be equal.
#[inline]
#[must_use]
pub fn name_bit(name: &[u8]) -> u128 {
    let byte = |at: usize| usize::from(name.get(at).copied().unwrap_or(0));
    let hash = 31 * name.len() + 7 * byte(name.len() / 2) + byte(name.len().wrapping_sub(1));
    1 << (hash % 128)
}

/// The values of some members. Null counts as absent, and the last of equal names counts.
#[must_use]
pub fn select<'a, const N: usize>(json: &'a [u8], names: [&str; N]) -> [Option<&'a [u8]>; N] {
    let mut found = [None; N];
    for (name, value) in members(json) {
        if let Some(at) = names.iter().position(|wanted| *wanted == name) {
            found[at] = Some(value).filter(|value| *value != b"null");
        }
    }
    found
}

/// The value of one member, as in [`select`].
#[must_use]
pub fn member<'a>(json: &'a [u8], name: &str) -> Option<&'a [u8]> {
    // Without escapes, a member's name is in the text as it is.
    memchr::memmem::find(json, name.as_bytes()).or_else(|| memchr::memchr(b'\\', json))?;
    select(json, [name])[0]
}

/// The text of a string or a number. Invalid UTF-8 is replaced, and invalid escapes are kept.
#[must_use]
pub fn scalar(json: &[u8]) -> Option<Cow<'_, str>> {
    match json {
        [b'"', text @ .., b'"'] if text.contains(&b'\\') => {
            let text = String::from_utf8_lossy(text);
            Some(unescape(&text).map_or(text, Cow::Owned))
        }
        [b'"', text @ .., b'"'] => {
            Some(str::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text), Cow::Borrowed))
        }
        [b'-' | b'0'..=b'9', ..] => Some(String::from_utf8_lossy(json)),
        _ => None,
    }
}

/// The character of the `\u` escape or the surrogate pair that starts a text, and their length.
fn unicode_escape(text: &str) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let mut digits = text.get(at..at + 6)?.strip_prefix("\\u")?.chars();
        digits.try_fold(0, |unit: u16, digit| Some((unit << 4) | digit.to_digit(16)? as u16))
    };
    let character = char::decode_utf16([0, 6].into_iter().map_while(unit)).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}

/// The text between the quotes of a valid string. `serde_json` would hold two copies of it.
fn unescape(mut rest: &str) -> Option<String> {
    if rest.bytes().any(|byte| byte < b' ') {
        return None;
    }
    let mut text = String::with_capacity(rest.len());
    while let Some(at) = quote_or_escape(rest.as_bytes()) {
        let (character, length) = match rest.as_bytes().get(at..at + 2)? {
            [b'\\', byte @ (b'"' | b'\\' | b'/')] => (char::from(*byte), 2),
            b"\\b" => ('\u{8}', 2),
            b"\\f" => ('\u{c}', 2),
            b"\\n" => ('\n', 2),
            b"\\r" => ('\r', 2),
            b"\\t" => ('\t', 2),
            _ => unicode_escape(&rest[at..])?,
        };
        text.push_str(&rest[..at]);
        text.push(character);
        rest = &rest[at + length..];
    }
    text.push_str(rest);
    // Shrinking may copy the text.
    if text.len() < text.capacity() / 2 {
        text.shrink_to_fit();
    }
    Some(text)
}

/// The texts of all strings, names included.
pub fn strings(mut json: &[u8]) -> impl Iterator<Item = Cow<'_, str>> {
    std::iter::from_fn(move || {
        let start = memchr::memchr(b'"', json)?;
        let (head, rest) = json.split_at(string_end(json, start)?);
        json = rest;
        scalar(&head[start..])
    })
}

/// The text with each string's escapes replaced by the characters that they stand for. So are those
/// of objects inside strings, up to `depth` levels further.
#[must_use]
pub fn unescaped(mut json: &str, depth: usize) -> String {
    let mut text = String::with_capacity(json.len());
    while let Some(start) = json.find('"')
        && let Some(end) = string_end(json.as_bytes(), start)
    {
        let mut string = scalar(&json.as_bytes()[start..end]).unwrap_or_default();
        if depth > 0 && string.starts_with('{') {
            string = unescaped(&string, depth - 1).into();
        }
        text.extend([&json[..=start], &string, "\""]);
        json = &json[end..];
    }
    text + json
}

/// The reference tokens of a JSON Pointer (RFC 6901).
pub fn tokens(pointer: &str) -> impl Iterator<Item = String> {
    borrowed_tokens(pointer).map(Cow::into_owned)
}

fn borrowed_tokens(pointer: &str) -> impl Iterator<Item = Cow<'_, str>> {
    pointer.split('/').skip(1).map(|token| {
        if token.contains('~') {
            token.replace("~1", "/").replace("~0", "~").into()
        } else {
            token.into()
        }
    })
}

/// The steps of a JSON Pointer or a dotted path.
#[must_use]
pub fn steps(path: &str) -> Vec<String> {
    if path.starts_with('/') {
        tokens(path).collect()
    } else {
        path.split('.').map(String::from).collect()
    }
}

/// The value at a JSON Pointer.
#[must_use]
pub fn pointer<'a>(json: &'a [u8], pointer: &str) -> Option<&'a [u8]> {
    borrowed_tokens(pointer).try_fold(json.trim_ascii(), |value, token| match value.first()? {
        b'[' => elements(value).nth(token.parse().ok()?),
        _ => member(value, &token),
    })
}

#[cfg(test)]
mod tests {
    use super::{elements, members, split_member};

    #[test]
    fn members_are_the_split_items_after_any_edit() {
        let original = br#"{"a":1, "b\n" :"x,y","a long name of a member":{"c":[2]},"":null}"#;
        for range in (1..original.len()).flat_map(|at| [at..at, at..at + 1]) {
            for edit in [&b""[..], b"\"", b"\\", b" ", b":", b",", b"}", b"[", b"\xff"] {
                let mut object = original.to_vec();
                object.splice(range.clone(), edit.iter().copied());
                let array = [b"[", &object[1..]].concat();
                let text = String::from_utf8_lossy(&object);
                assert!(members(&object).eq(elements(&array).map(split_member)), "{text}");
            }
        }
    }

    #[test]
    fn first_quote_or_escape_is_found_among_any_bytes() {
        for (filler, at) in (0..=u8::MAX).flat_map(|byte| (0..20).map(move |at| (byte, at))) {
            for wanted in *b"\"\\" {
                let mut text = [filler; 20];
                text[at] = wanted;
                assert_eq!(super::quote_or_escape(&text), memchr::memchr2(b'"', b'\\', &text));
            }
        }
    }
}
