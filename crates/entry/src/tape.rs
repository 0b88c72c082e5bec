//! The tokens of a JSON text, from one pass that also validates it.
//!
//! A tape lists where each value lies, in the order in which the values start. Readers then step
//! from a value to its sibling, and scan no text again.
//!
//! Invariant: a text gets a tape only if [`json::is_valid`] accepts it, and the tape has the items
//! that [`json::members`] and [`json::elements`] return. An unusual text gets none, and its reader
//! uses those functions: one with an escape in a name, a repeated name, or a very wide object.

use crate::json::{self, MAX_DEPTH};
use std::ops::Range;

/// Each name of an object may be compared with all earlier ones.
const MAX_MEMBERS: usize = 128;
/// Bounds the memory of a tape, which its owner keeps for the next text.
const MAX_TOKENS: usize = 4_096;

/// A value, and its name if it is a member.
#[derive(Clone, Debug)]
struct Token {
    /// The text between the quotes.
    name: Range<u32>,
    value: Range<u32>,
    /// The position of the first token that is not inside this value.
    next: u32,
}

/// The memory for the tokens of one text after another.
#[derive(Debug, Default)]
pub struct Tape(Vec<Token>);

/// A valid JSON text and its tokens.
#[derive(Clone, Copy, Debug)]
pub struct Tokens<'a> {
    text: &'a str,
    tokens: &'a [Token],
}

fn span(range: &Range<u32>) -> Range<usize> {
    range.start as usize..range.end as usize
}

impl Tape {
    /// Tokenizes a text, unless it is invalid or unusual.
    pub fn tokenize<'a>(&'a mut self, text: &'a str) -> Option<Tokens<'a>> {
        u32::try_from(text.len()).ok()?;
        self.0.clear();
        let mut tokenizer = Tokenizer { text: text.as_bytes(), at: 0, tokens: &mut self.0 };
        tokenizer.value(0..0, 0)?;
        tokenizer.peek().is_none().then_some(Tokens { text, tokens: &self.0 })
    }
}

impl<'a> Tokens<'a> {
    /// Returns the whole text.
    #[must_use]
    pub const fn text(self) -> &'a str {
        self.text
    }

    /// Returns the members of an object, or the elements of an array with empty names. `container`
    /// may have whitespace around it. Returns `None` unless it is a value within this very text.
    #[must_use]
    pub fn items(
        self,
        container: &[u8],
    ) -> Option<impl Iterator<Item = (&'a str, &'a [u8])> + use<'a>> {
        let container = container.trim_ascii();
        let start = container.as_ptr().addr().checked_sub(self.text.as_ptr().addr())?;
        let position =
            self.tokens.binary_search_by_key(&start, |own| own.value.start as usize).ok()?;
        let Token { value, next: end, .. } = &self.tokens[position];
        if value.len() != container.len() {
            return None;
        }

        let (siblings, mut next) = (&self.tokens[..*end as usize], position + 1);
        Some(std::iter::from_fn(move || {
            let token = siblings.get(next)?;
            next = token.next as usize;
            Some((&self.text[span(&token.name)], &self.text.as_bytes()[span(&token.value)]))
        }))
    }
}

/// One pass over a text. Each method returns `None` where the text is invalid or unusual.
struct Tokenizer<'t> {
    text: &'t [u8],
    at: usize,
    tokens: &'t mut Vec<Token>,
}

impl Tokenizer<'_> {
    /// Skips whitespace, and returns the next byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.text.get(self.at)? {
                b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    /// Skips whitespace, and takes the next byte if it is the expected one.
    #[inline]
    fn take(&mut self, expected: u8) -> bool {
        let is_next = self.peek() == Some(expected);
        self.at += usize::from(is_next);
        is_next
    }

    /// Takes a value that lies within `depth` containers.
    fn value(&mut self, name: Range<u32>, depth: usize) -> Option<()> {
        let first = self.peek()?;
        let (position, start) = (self.tokens.len(), self.at as u32);
        if position == MAX_TOKENS {
            return None;
        }
        self.tokens.push(Token { name, value: start..start, next: 0 });

        match first {
            b'"' => self.string(),
            b'{' if depth < MAX_DEPTH => self.object(depth + 1),
            b'[' if depth < MAX_DEPTH => self.array(depth + 1),
            b't' => self.literal(b"true"),
            b'f' => self.literal(b"false"),
            b'n' => self.literal(b"null"),
            _ => self.number(),
        }?;

        let next = self.tokens.len() as u32;
        let token = &mut self.tokens[position];
        (token.value.end, token.next) = (self.at as u32, next);
        Some(())
    }

    fn object(&mut self, depth: usize) -> Option<()> {
        self.at += 1;
        if self.take(b'}') {
            return Some(());
        }

        let (first_member, mut seen) = (self.tokens.len(), 0_u128);
        for _ in 0..MAX_MEMBERS {
            let name = self.name()?;
            let bit = json::name_bit(&self.text[span(&name)]);
            if seen & bit != 0 && self.has_sibling(first_member, &name) {
                return None;
            }
            seen |= bit;

            self.take(b':').then_some(())?;
            self.value(name, depth)?;
            if !self.take(b',') {
                return self.take(b'}').then_some(());
            }
        }
        None
    }

    /// Whether one of the finished members from a position on has a name.
    fn has_sibling(&self, mut position: usize, name: &Range<u32>) -> bool {
        while let Some(sibling) = self.tokens.get(position) {
            if self.text[span(&sibling.name)] == self.text[span(name)] {
                return true;
            }
            position = sibling.next as usize;
        }
        false
    }

    fn array(&mut self, depth: usize) -> Option<()> {
        self.at += 1;
        if self.take(b']') {
            return Some(());
        }
        loop {
            self.value(0..0, depth)?;
            if !self.take(b',') {
                return self.take(b']').then_some(());
            }
        }
    }

    /// Takes a string without escapes, and returns the position of its content.
    #[inline]
    fn name(&mut self) -> Option<Range<u32>> {
        self.take(b'"').then_some(())?;
        let start = self.at as u32;
        (self.skip_characters()? == b'"').then(|| start..self.at as u32 - 1)
    }

    #[inline]
    fn string(&mut self) -> Option<()> {
        self.at += 1;
        loop {
            match (self.skip_characters()?, &self.text[self.at..]) {
                (b'"', _) => return Some(()),
                (b'\\', [b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..]) => {
                    self.at += 1
                }
                (b'\\', [b'u', rest @ ..]) if rest.get(..4)?.iter().all(u8::is_ascii_hexdigit) => {
                    self.at += 5;
                }
                _ => return None,
            }
        }
    }

    /// Takes the content of a string up to and with the next quote, backslash or control character,
    /// and returns that byte. It reads eight bytes at a time.
    #[inline]
    fn skip_characters(&mut self) -> Option<u8> {
        const ONES: u64 = u64::MAX / 0xff;
        // The lowest set bit of the result is in the first byte that is below the limit.
        let below = |bytes: u64, limit: u8| {
            bytes.wrapping_sub(ONES * u64::from(limit)) & !bytes & (ONES << 7)
        };

        while let Some(chunk) = self.text[self.at..].first_chunk().copied().map(u64::from_le_bytes)
        {
            let equal = |byte: u8| below(chunk ^ (ONES * u64::from(byte)), 1);
            let found = equal(b'"') | equal(b'\\') | below(chunk, b' ');
            if found != 0 {
                self.at += found.trailing_zeros() as usize / 8 + 1;
                return Some(self.text[self.at - 1]);
            }
            self.at += 8;
        }

        let rest = &self.text[self.at..];
        self.at += rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))? + 1;
        Some(self.text[self.at - 1])
    }

    fn literal(&mut self, word: &[u8]) -> Option<()> {
        self.text[self.at..].starts_with(word).then(|| self.at += word.len())
    }

    fn number(&mut self) -> Option<()> {
        self.skip_one_of(b"-");
        if !self.skip_one_of(b"0") {
            self.digits()?;
        }
        if self.skip_one_of(b".") {
            self.digits()?;
        }
        if self.skip_one_of(b"eE") {
            self.skip_one_of(b"+-");
            self.digits()?;
        }
        Some(())
    }

    #[inline]
    fn skip_one_of<const N: usize>(&mut self, bytes: &[u8; N]) -> bool {
        let is_next =
            self.text.get(self.at).is_some_and(|next| bytes.iter().any(|byte| byte == next));
        self.at += usize::from(is_next);
        is_next
    }

    /// Takes at least one digit.
    fn digits(&mut self) -> Option<()> {
        let count = self.text[self.at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        (count > 0).then_some(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// Compares the items of a value, and of all values inside it, with those that a scan finds.
    fn assert_items(tokens: Tokens<'_>, value: &[u8]) {
        let items = Vec::from_iter(tokens.items(value).unwrap());
        let members = json::members(value).map(|(name, value)| (name.into_owned(), value));
        let scanned = members.chain(json::elements(value).map(|element| (String::new(), element)));
        let listed = items.iter().map(|(name, value)| ((*name).to_owned(), *value));
        assert!(listed.eq(scanned), "{}", tokens.text());
        items.iter().for_each(|(_, value)| assert_items(tokens, value));
    }

    #[test]
    fn text_has_a_tape_exactly_if_it_is_valid_after_any_edit() {
        let original = r#" {"first":-10.5e+3, "long name of a member" :"x,\"y\u00e4\\","größe":{"c":[0,true,[],{}]},"":null}"#;
        let edits = [
            "", "\"", "\\", " ", "\t", "\x0c", "\x1f", ":", ",", "}", "]", "[", "{", "0", "-", ".",
            "e", "u", "ä",
        ];
        let boundaries = || (0..=original.len()).filter(|at| original.is_char_boundary(*at));
        let ranges =
            boundaries().zip(boundaries().skip(1)).flat_map(|(at, next)| [at..at, at..next]);

        let (mut tape, mut tokenized) = (Tape::default(), 0);
        for (range, edit) in ranges.flat_map(|range| edits.map(|edit| (range.clone(), edit))) {
            let mut text = original.to_owned();
            text.replace_range(range, edit);
            let tokens = tape.tokenize(&text);

            // Only a backslash can make a valid text unusual here, by an escape in a name.
            let is_valid = json::is_valid(text.as_bytes());
            assert!(tokens.is_some() == is_valid || (is_valid && edit == "\\"), "{text}");
            if let Some(tokens) = tokens {
                assert_items(tokens, text.as_bytes());
                tokenized += 1;
            }
        }
        assert!(tokenized > 500, "{tokenized}");
    }

    #[test]
    fn unusual_text_has_no_tape() {
        let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        let wide = |members: usize| {
            format!("{{{}}}", Vec::from_iter((0..members).map(|n| format!("\"{n}\":0"))).join(","))
        };
        let long = |elements: usize| format!("[{}]", vec!["0"; elements].join(","));
        let mut tape = Tape::default();

        for (usual, unusual) in [
            (r#"{"a":{"b":1},"b":2}"#.into(), r#"{"a":{"b":1},"b":2,"a":3}"#.into()),
            (r#"{"a":"\u0061"}"#.into(), r#"{"\u0061":"a"}"#.into()),
            (nested(MAX_DEPTH), nested(MAX_DEPTH + 1)),
            (wide(MAX_MEMBERS), wide(MAX_MEMBERS + 1)),
            (long(MAX_TOKENS - 1), long(MAX_TOKENS)),
        ] {
            assert!(tape.tokenize(&usual).is_some() && json::is_valid(usual.as_bytes()), "{usual}");
            assert!(tape.tokenize(&unusual).is_none(), "{unusual}");
        }
    }

    #[test]
    fn only_values_of_the_same_text_have_items() {
        let (text, mut tape) = (r#"{"a":"{}","b":[1]}"#, Tape::default());
        let tokens = tape.tokenize(text).unwrap();
        assert_eq!(tokens.items(&text.as_bytes()[14..17]).unwrap().count(), 1);
        for other in [&text.as_bytes()[6..8], &text.as_bytes()[14..16], text.to_owned().as_bytes()]
        {
            assert!(tokens.items(other).is_none());
        }
    }
}
