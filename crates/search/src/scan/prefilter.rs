//! Tests the bytes of a payload before it is parsed.
//!
//! A text that an event has in any case appears literally in its payload, unless the payload encodes
//! it. Payloads that may do so are not judged.

use memchr::memmem::Finder;
use std::{ops::BitOr, sync::LazyLock};

/// The bytes that are classified at a time.
const LANES: usize = 32;
/// The classes of bytes with which an encoding of text begins.
const SPECIAL: u8 = 1;
const UNDERSCORE: u8 = 2;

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
        pieces.iter().for_each(|piece| self.0.extend_from_slice(piece));
        let length = self.0.len();
        self.0.resize(length.next_multiple_of(LANES), 0);
        // One pass without branches, which the compiler vectorizes, rules most searches out.
        let mut seen = [0; LANES];
        for chunk in self.0.as_chunks_mut::<LANES>().0 {
            for (byte, seen) in chunk.iter_mut().zip(&mut seen) {
                let is_special = (*byte == 0x1b) | (*byte == b'\\') | !byte.is_ascii();
                *seen |= (u8::from(is_special) * SPECIAL) | (u8::from(*byte == b'_') * UNDERSCORE);
                byte.make_ascii_lowercase();
            }
        }
        let (text, seen) = (&self.0[..length], seen.into_iter().fold(0, BitOr::bitor));
        let is_hiding = |at: usize| match text[at..] {
            [b'\\', b'u', ..] => hides_text(text.get(at + 2..at + 6)),
            [0xc4, 0xb0, ..] | [0xe2, 0x84, 0xaa, ..] => true,
            _ => false,
        };
        let has_escapes = || {
            memchr::memchr(0x1b, text).is_some()
                || memchr::memchr3_iter(b'\\', 0xc4, 0xe2, text).any(is_hiding)
        };
        let is_opaque = (seen & SPECIAL != 0 && has_escapes())
            || (seen & UNDERSCORE != 0 && BASE64.find(text).is_some());
        (!is_opaque).then_some(text)
    }
}
