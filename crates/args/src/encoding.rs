//! Text as editors and shells save it: UTF-8, or UTF-16 with a byte order mark, which is what `>`
//! writes in Windows PowerShell.

use encoding_rs::UTF_8;
use std::borrow::Cow;

/// A file is in another encoding, or damaged. The message never quotes it, as it may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the file is neither UTF-8 nor UTF-16 with a byte order mark (see line {line}); save it as \
     UTF-8"
)]
pub struct TextError {
    /// The first line that is not text, counted from 1.
    pub line: usize,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and drops the mark.
///
/// # Errors
/// The bytes are invalid, or the text contains NUL. UTF-32 and unmarked UTF-16 often decode without
/// an error, but to text with NUL.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let (text, _, had_errors) = UTF_8.decode(bytes);
    if had_errors || text.contains('\0') {
        let is_text = |line: &&str| !line.contains(['\0', char::REPLACEMENT_CHARACTER]);
        let valid_lines = text.lines().take_while(is_text).count();
        return Err(TextError { line: valid_lines + 1 });
    }
    Ok(text)
}

/// As [`decode_text`], but invalid sequences become U+FFFD, and NUL is kept.
#[must_use]
pub fn decode_text_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let saved: [&[u8]; 4] =
            [b"a\xc3\xa9", b"\xef\xbb\xbfa\xc3\xa9", b"\xff\xfea\0\xe9\0", b"\xfe\xff\0a\0\xe9"];
        for bytes in saved {
            assert_eq!(decode_text(bytes), Ok("aé".into()));
            assert_eq!(decode_text_lossy(bytes), "aé");
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        let cases: [(&str, &[u8], usize); 5] = [
            ("Windows-1252", b"a\r\n\r\n# Z\xfcrich\r\n", 3),
            ("unmarked UTF-16", b"a\0\n\0", 1),
            ("UTF-32", b"\xff\xfe\0\0a\0\0\0", 1),
            ("truncated UTF-16", b"\xff\xfea\0\n\0b", 2),
            ("unpaired surrogate", b"\xff\xfe\0\xd8a\0", 1),
        ];
        for (name, bytes, line) in cases {
            assert_eq!(decode_text(bytes), Err(TextError { line }), "{name}");
        }
    }

    #[test]
    fn lossy_decoding_replaces_invalid_sequences() {
        assert_eq!(decode_text_lossy(b"a\xe9"), "a\u{fffd}");
        assert_eq!(decode_text_lossy(b"\xff\xfea\0\n"), "a\u{fffd}");
    }
}
