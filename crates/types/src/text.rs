//! Text as editors and shells save it.

use std::borrow::Cow;

/// Decodes UTF-8, or UTF-16 with a byte order mark, and drops the mark. Returns `None` for any
/// other bytes.
#[must_use]
pub fn decode_text(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let (text, is_valid) = decode(bytes);
    is_valid.then_some(text)
}

/// As [`decode_text`], but invalid sequences are replaced or dropped.
#[must_use]
pub fn decode_text_lossy(bytes: &[u8]) -> Cow<'_, str> {
    decode(bytes).0
}

/// The text, and whether all bytes were valid.
fn decode(bytes: &[u8]) -> (Cow<'_, str>, bool) {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = bytes.as_chunks::<2>();
        let chars = || char::decode_utf16(pairs.iter().copied().map(unit));
        let text: String = chars().map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
        (Cow::Owned(text), odd.is_empty() && chars().all(|c| c.is_ok()))
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => {
            (String::from_utf8_lossy(rest), str::from_utf8(rest).is_ok())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let saved: [&[u8]; 4] =
            [b"a\xc3\xa9", b"\xef\xbb\xbfa\xc3\xa9", b"\xff\xfea\0\xe9\0", b"\xfe\xff\0a\0\xe9"];
        for bytes in saved {
            assert_eq!(decode_text(bytes).as_deref(), Some("aé"));
        }
        assert_eq!(decode_text(b"a\xe9"), None);
        assert_eq!(decode_text(b"\xff\xfea"), None);
        assert_eq!(decode_text_lossy(b"\xff\xfea\0\n"), "a");
    }
}
