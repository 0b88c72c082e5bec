//! Decodes the text that a log source has encoded, such as a command line that auditd writes in
//! hexadecimal. Each decoder takes linear time.

use crate::content::document::readable;
use base64::{Engine, engine::general_purpose::STANDARD};
use cretoai_entry::json;
use cretoai_intake::profile::TextEncoding;

/// The longest reference of XML, `&#x10ffff;`, with room for leading zeros.
const MAX_REFERENCE_BYTES: usize = 12;

/// Returns the decoded text, or `None` if the text has nothing in this encoding.
pub(crate) fn decode(encoding: TextEncoding, text: &str) -> Option<String> {
    match encoding {
        TextEncoding::Hex => hexadecimal(text),
        TextEncoding::Bytes => byte_array(text.as_bytes()),
        TextEncoding::Base64 => String::from_utf8(STANDARD.decode(text).ok()?).ok(),
        TextEncoding::Backslash => replace_escapes(text, b'\\', backslash_escape),
        TextEncoding::Quoted => quoted(text),
        TextEncoding::Octal => replace_escapes(text, b'#', octal_escape),
        TextEncoding::Xml => replace_escapes(text, b'&', xml_reference),
        TextEncoding::Csv => text.contains("\"\"").then(|| text.replace("\"\"", "\"")),
    }
}

/// Returns a JSON string with U+FFFD for each unpaired surrogate, or `None` if it has none.
///
/// A logger that cuts a text inside an emoji writes such an escape. The string then keeps all its
/// escapes as a value, but the event that it wraps must still be opened.
pub(crate) fn without_lone_surrogates(string: &[u8]) -> Option<Vec<u8>> {
    const ESCAPE_BYTES: usize = 6;
    let unit = |at: usize| {
        let digits = string.get(at..at + ESCAPE_BYTES)?.strip_prefix(b"\\u")?;
        u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
    };
    let (mut repaired, mut at) = (None::<Vec<u8>>, 0);
    while let Some(offset) = string.get(at..).and_then(|rest| memchr::memchr(b'\\', rest)) {
        at += offset;
        at += match (unit(at), unit(at + ESCAPE_BYTES)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => 2 * ESCAPE_BYTES,
            (Some(0xd800..=0xdfff), _) => {
                let copy = repaired.get_or_insert_with(|| string.to_vec());
                copy[at..at + ESCAPE_BYTES].copy_from_slice(b"\\ufffd");
                ESCAPE_BYTES
            }
            _ => 2,
        };
    }
    repaired
}

/// The kernel writes upper-case digits, and separates the arguments of a command with NUL.
fn hexadecimal(text: &str) -> Option<String> {
    if text.is_empty() || !text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'A'..=b'F')) {
        return None;
    }
    let bytes = const_hex::decode(text).ok()?;
    Some(readable("", &bytes).trim_end_matches('\0').replace('\0', " "))
}

fn byte_array(array: &[u8]) -> Option<String> {
    let byte = |element: &[u8]| str::from_utf8(element).ok()?.parse::<u8>().ok();
    let bytes: Vec<u8> = json::elements(array).map(byte).collect::<Option<_>>()?;
    (!bytes.is_empty()).then(|| readable("", &bytes))
}

/// Returns the texts of a JSON value that is an array of bytes, or a list with such an array. The
/// journal writes a list for a field that occurs several times.
pub(crate) fn byte_arrays(value: &[u8]) -> Option<Vec<String>> {
    if !value.starts_with(b"[") {
        return None;
    }
    byte_array(value).map(|text| vec![text]).or_else(|| {
        let text = |element| byte_array(element).or_else(|| json::scalar(element).map(Into::into));
        let has_bytes = json::elements(value).any(|element| byte_array(element).is_some());
        has_bytes.then(|| json::elements(value).filter_map(text).collect())
    })
}

/// Reads the escape at the start of a text. It appends the bytes that the escape stands for, and
/// returns the length of the escape.
type Escape = fn(&[u8], &mut Vec<u8>) -> Option<usize>;

/// Replaces the escapes that start with `marker`. Invalid ones are kept.
fn replace_escapes(text: &str, marker: u8, escape: Escape) -> Option<String> {
    let (mut rest, mut decoded, mut is_changed) = (text.as_bytes(), Vec::new(), false);
    while let Some(at) = memchr::memchr(marker, rest) {
        decoded.extend_from_slice(&rest[..at]);
        let length = escape(&rest[at..], &mut decoded);
        is_changed |= length.is_some();
        decoded.extend(length.is_none().then_some(marker));
        rest = &rest[at + length.unwrap_or(1)..];
    }
    is_changed.then(|| readable("", &[&decoded[..], rest].concat()))
}

fn number(digits: &[u8], radix: u32) -> Option<u32> {
    let add = |sum: u32, digit: &u8| {
        sum.checked_mul(radix)?.checked_add(char::from(*digit).to_digit(radix)?)
    };
    digits.iter().try_fold(0, add).filter(|_| !digits.is_empty())
}

fn push_character(code: u32, out: &mut Vec<u8>) -> Option<()> {
    out.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
    Some(())
}

fn backslash_escape(text: &[u8], out: &mut Vec<u8>) -> Option<usize> {
    let (code, length) = match *text.get(1)? {
        b'u' => return push_character(number(text.get(2..6)?, 16)?, out).map(|()| 6),
        b'x' => (number(text.get(2..4)?, 16)?, 4),
        b'0'..=b'3' => (number(text.get(1..4)?, 8)?, 4),
        b'n' => (0x0a, 2),
        b'r' => (0x0d, 2),
        b't' => (0x09, 2),
        byte if byte.is_ascii_punctuation() => (byte.into(), 2),
        _ => return None,
    };
    out.push(code.try_into().ok()?);
    Some(length)
}

/// Decodes backslash escapes between double quotes only, so that `path=C:\new` stays as it is.
fn quoted(text: &str) -> Option<String> {
    if !text.contains('\\') {
        return None;
    }
    let (mut decoded, mut is_changed) = (String::new(), false);
    let (mut start, mut is_inside, mut is_escaped) = (0, false, false);
    for (at, byte) in text.bytes().enumerate() {
        if byte == b'"' && !is_escaped {
            let piece = &text[start..=at];
            let own = is_inside.then(|| replace_escapes(piece, b'\\', backslash_escape)).flatten();
            is_changed |= own.is_some();
            decoded.push_str(own.as_deref().unwrap_or(piece));
            (start, is_inside) = (at + 1, !is_inside);
        }
        is_escaped = is_inside && byte == b'\\' && !is_escaped;
    }
    is_changed.then(|| decoded + &text[start..])
}

/// rsyslog and sudo escape only control characters and the space, so `#123` is ordinary text.
fn octal_escape(text: &[u8], out: &mut Vec<u8>) -> Option<usize> {
    let code = number(text.get(1..4)?, 8).filter(|code| matches!(code, 0..=0x20 | 0x7f))?;
    push_character(code, out).map(|()| 4)
}

fn xml_reference(text: &[u8], out: &mut Vec<u8>) -> Option<usize> {
    let end = text.iter().take(MAX_REFERENCE_BYTES).position(|byte| *byte == b';')?;
    let code = match &text[1..end] {
        b"amp" => '&'.into(),
        b"lt" => '<'.into(),
        b"gt" => '>'.into(),
        b"quot" => '"'.into(),
        b"apos" => '\''.into(),
        [b'#', b'x', digits @ ..] => number(digits, 16)?,
        [b'#', digits @ ..] => number(digits, 10)?,
        _ => return None,
    };
    push_character(code, out).map(|()| end + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use TextEncoding::{Backslash, Base64, Bytes, Csv, Hex, Octal, Quoted, Xml};

    #[test]
    fn each_encoding_decodes_its_own_form_and_nothing_else() {
        for (encoding, text, expected) in [
            (Hex, "6C73002D6C00", Some("ls -l")),
            (Hex, "6c73", None),
            (Hex, "6C7", None),
            (Bytes, "[104, 195,164]", Some("hä")),
            (Bytes, "[104,228]", Some("hä")),
            (Bytes, "[256]", None),
            (Base64, "aGk=", Some("hi")),
            (Base64, "/w==", None),
            (Backslash, r"a\x22\303\244\u00e9\n\=\q\", Some("a\"äé\n=\\q\\")),
            (Backslash, r"C:\Users\x2", None),
            (Quoted, r#"a=C:\new b="x\"\ty" c=\t"#, Some("a=C:\\new b=\"x\"\ty\" c=\\t")),
            (Quoted, r#"a=C:\new b="x""#, None),
            (Octal, "a#012b#040#123#", Some("a\nb #123#")),
            (Octal, "issue #123", None),
            (Xml, "&lt;&#228;&#xe4;&amp;amp; &no; &", Some("<ää&amp; &no; &")),
            (Xml, "&#; &#xd800; &#99999999;", None),
            (Csv, r#""say ""hi""!""#, Some(r#""say "hi"!""#)),
        ] {
            assert_eq!(decode(encoding, text).as_deref(), expected, "{text}");
        }
        assert_eq!(byte_arrays(br#"["a",[98]]"#), Some(vec!["a".into(), "b".into()]));
        assert_eq!(byte_arrays(br#"["a",["b"]]"#), None);
    }
}
