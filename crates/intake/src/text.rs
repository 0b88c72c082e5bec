//! Character encodings and line ends.

use crate::{Encoding, MAX_DECODED_BYTES, Rejection};
use bytes::Bytes;
use std::borrow::Cow;

/// The `charset` parameter of a media type, in lower case, unless it means UTF-8.
#[must_use]
pub fn charset(content_type: &str) -> Option<String> {
    let mut parameters = content_type.split(';').skip(1).filter_map(|it| it.split_once('='));
    let (_, value) = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"))?;
    let label = value.trim().trim_matches('"').to_ascii_lowercase();
    let is_label = (1..=40).contains(&label.len())
        && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
    (is_label && !matches!(label.as_str(), "utf-8" | "utf8" | "us-ascii")).then_some(label)
}

/// An event in UTF-8, if its media type names another known charset. Otherwise it is unchanged.
#[must_use]
pub fn decoded<'a>(content_type: &str, event: &'a [u8]) -> Cow<'a, [u8]> {
    let known = |label: String| encoding_rs::Encoding::for_label_no_replacement(label.as_bytes());
    match charset(content_type).and_then(known).map(|it| it.decode_with_bom_removal(event).0) {
        Some(Cow::Owned(text)) => Cow::Owned(text.into_bytes()),
        _ => Cow::Borrowed(event),
    }
}

/// UTF-16 or UTF-32, in which a line feed is not one byte.
///
/// Events do not go through [`cretoai_args::encoding::decode_text`]. Their content must not fail a request,
/// because a shipper may drop the batch, and invalid units must be kept, not replaced. The result
/// of the conversion is part of a payload's id, so it must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WideEncoding {
    width: usize,
    is_big_endian: bool,
}

impl WideEncoding {
    /// The encoding of a text that begins with `text`. A byte order mark alone does not decide:
    /// the first of many ordinary lines may begin with the same bytes.
    #[must_use]
    pub fn detect(text: &[u8]) -> Option<Self> {
        let text = &text[..text.len().min(1 << 20)];
        if !text.contains(&0) && !matches!(text, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            return None;
        }
        let lines = text.split(|byte| *byte == b'\n').skip(1).filter(|line| !line.is_empty());
        let is_narrow = |line: &&[u8]| !line.contains(&0) && str::from_utf8(line).is_ok();
        let looks_narrow = 2 * lines.clone().filter(is_narrow).count() > lines.count()
            || (text.contains(&b'\n') && !text.contains(&0));
        // Without a byte order mark, one plain line shows that the wide text is only an event.
        let is_plain = |line: &[u8]| line.len() > 1 && is_narrow(&line);
        let has_plain_line = text.split(|byte| *byte == b'\n').any(is_plain);
        let all = [(4, false), (4, true), (2, false), (2, true)];
        all.into_iter().map(|(width, is_big_endian)| Self { width, is_big_endian }).find(|wide| {
            let units = || wide.units(text);
            let latin = units().filter(|unit| (1..256).contains(unit)).count();
            (units().next() == Some(0xfeff)
                || (!has_plain_line && latin > 3 && 4 * latin > 3 * units().count()))
                && units().all(|unit| unit <= u32::from(char::MAX))
                && (!looks_narrow || units().last() == Some(u32::from(b'\n')))
        })
    }

    fn declared(label: &str, text: &[u8]) -> Option<Self> {
        let width = match label.replace('-', "").trim_end_matches(['l', 'b', 'e']) {
            "utf16" | "ucs2" => 2,
            "utf32" => 4,
            _ => return None,
        };
        let is_big_endian = label.ends_with("be")
            || (!label.ends_with("le") && matches!(text, [0xfe, 0xff, ..] | [0, ..]));
        Some(Self { width, is_big_endian })
    }

    fn units(self, text: &[u8]) -> impl Iterator<Item = u32> {
        let add = |unit: u32, byte: &u8| unit << 8 | u32::from(*byte);
        text.chunks_exact(self.width).map(move |unit| {
            if self.is_big_endian { unit.iter().fold(0, add) } else { unit.iter().rfold(0, add) }
        })
    }

    /// Converts to UTF-8. Units that are no characters are kept, as invalid UTF-8.
    #[must_use]
    pub fn to_utf8(self, text: &[u8]) -> Vec<u8> {
        let (mut units, mut out) = (self.units(text).peekable(), Vec::new());
        while let Some(mut unit) = units.next() {
            if (0xd800..0xdc00).contains(&unit)
                && let Some(low) = units.next_if(|low| (0xdc00..0xe000).contains(low))
            {
                unit = 0x10000 + ((unit - 0xd800) << 10) + (low - 0xdc00);
            }
            let trailing = |shift: u32| 0x80 | (unit >> shift & 0x3f) as u8;
            match char::from_u32(unit) {
                Some(c) => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
                // WTF-8.
                None if unit < 0xe000 => out.extend([0xed, trailing(6), trailing(0)]),
                None => out.extend([30, 24, 18, 12, 6, 0].map(trailing)),
            }
        }
        out.extend_from_slice(text.chunks_exact(self.width).remainder());
        out
    }
}

/// A text body in an ASCII-compatible encoding, and its charset unless that is UTF-8.
pub(crate) fn prepare(
    mut body: Bytes,
    mut charset: Option<&str>,
) -> Result<(Bytes, Option<&str>), Rejection> {
    let decompressed = Encoding::detect(&body).map(|encoding| encoding.decode(body.clone()));
    if matches!(decompressed, Some(Ok(_) | Err(Rejection::TooLarge))) {
        let why = "the body is compressed; decompress it, or send Content-Encoding: gzip or zstd";
        return Err(Rejection::Malformed(why.into()));
    }
    let declared = charset.and_then(|label| WideEncoding::declared(label, &body));
    if let Some(wide) = WideEncoding::detect(&body).or(declared) {
        (body, charset) = (wide.to_utf8(&body).into(), None);
    }
    if body.len() > MAX_DECODED_BYTES {
        return Err(Rejection::TooLarge);
    }
    Ok(if body.starts_with(b"\xef\xbb\xbf") { (body.slice(3..), None) } else { (body, charset) })
}

/// The lines that are not empty, without their ends. CR ends lines only in a body that has no LF
/// and ends in CR: one event that is sent alone may contain it.
pub(crate) fn lines(body: &[u8]) -> impl Iterator<Item = &[u8]> {
    let end = if body.ends_with(b"\r") && !body.contains(&b'\n') { b'\r' } else { b'\n' };
    memchr::memchr_iter(end, body)
        .chain([body.len()])
        .scan(0, |start, end| body.get(std::mem::replace(start, end + 1)..end))
        .map(|line| line.strip_suffix(b"\r").unwrap_or(line))
        .filter(|line| !line.is_empty())
}

#[cfg(test)]
mod tests {
    use super::WideEncoding;

    #[test]
    fn line_that_starts_like_a_byte_order_mark_does_not_make_its_batch_wide() {
        for first in [&b"\xff\xfeodd"[..], b"\xfe\xffodd", b"\xff\xfeo\0d\0d\0"] {
            let body = [first, b"\nsecond\nthird\n"].concat();
            assert_eq!(WideEncoding::detect(&body), None, "{}", first.escape_ascii());
        }
    }

    #[test]
    fn one_wide_event_does_not_make_its_neighbours_wide() {
        let wide = b"x\0".repeat(500);
        assert!(WideEncoding::detect(&wide).is_some());
        assert_eq!(WideEncoding::detect(&[&b"hello\n"[..], &wide, b"\n"].concat()), None);
    }
}
