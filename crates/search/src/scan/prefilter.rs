//! Tests the bytes of a payload before it is parsed.
//!
//! A text that an event has in any case appears literally in its payload, unless the payload encodes
//! it. Payloads that may do so are not judged.

use memchr::memmem::Finder;
use std::sync::LazyLock;

/// Whether JSON encoders leave a character as it is.
const fn is_literal(byte: u8) -> bool {
    matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\' | b'/' | b'<' | b'>' | b'&')
}

/// Finds the longest piece of a text that each match has literally, in lower case.
pub(super) fn needle(text: &str) -> Option<Finder<'static>> {
    let pieces = text.as_bytes().split(|byte| !is_literal(*byte));
    let longest = pieces.max_by_key(|piece| piece.len()).filter(|piece| !piece.is_empty())?;
    Some(Finder::new(&longest.to_ascii_lowercase()).into_owned())
}

/// What an envelope has if its event is in Base64.
static BASE64: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("_base64\""));

/// Whether the escape `\uXXXX` with these digits may become a part of a needle, or join two parts.
fn hides_text(digits: Option<&[u8]>) -> bool {
    let code = digits.and_then(|digits| u32::from_str_radix(str::from_utf8(digits).ok()?, 16).ok());
    match code {
        // Escape, the backslash, and the two letters whose lower case is in ASCII.
        Some(0x1b | 0x5c | 0x130 | 0x212a) => true,
        code => code.and_then(|code| u8::try_from(code).ok()).is_some_and(is_literal),
    }
}

/// A buffer for one payload after another.
#[derive(Default)]
pub(super) struct Haystack(Vec<u8>);

impl Haystack {
    /// Returns the concatenated pieces of a payload in lower case, unless they may hide text. Its
    /// event must not be in parts, in protobuf or in another charset.
    pub(super) fn load(&mut self, pieces: &[&[u8]]) -> Option<&[u8]> {
        self.0.clear();
        for piece in pieces {
            self.0.extend(piece.iter().map(u8::to_ascii_lowercase));
        }
        let text = &self.0[..];
        let is_hiding = |at: usize| match text[at..] {
            [b'\\', b'u', ..] => hides_text(text.get(at + 2..at + 6)),
            [0xc4, 0xb0, ..] | [0xe2, 0x84, 0xaa, ..] => true,
            _ => false,
        };
        let is_opaque = memchr::memchr(0x1b, text).is_some()
            || memchr::memchr3_iter(b'\\', 0xc4, 0xe2, text).any(is_hiding)
            || BASE64.find(text).is_some();
        (!is_opaque).then_some(text)
    }
}
