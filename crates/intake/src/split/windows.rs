//! Finds the events in the XML that Windows writes, for the intake and for the import.
//!
//! `wevtutil` puts nothing between two events, Event Viewer puts a root element around them, and an
//! event may have line breaks of its own. So an event ends at its end tag, and not with its line.
//!
//! Invariant: only white space, XML declarations and the bare tags of a root element are left out.
//! Any other XML, also one with elements named `Event`, is not cut.

use memchr::memmem;
use std::ops::Range;

const BOM: &[u8] = b"\xef\xbb\xbf";
const START_TAG: &[u8] = b"<Event";
/// The longest declaration or tag of a root element.
const MAX_TAG_BYTES: usize = 512;

/// An event in Windows' XML.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XmlEvent {
    /// Its bytes, from `<Event` to `</Event>`.
    pub range: Range<usize>,
    /// The offset after it, and after the end tag of a root element that follows it.
    pub end: usize,
    /// Whether the start tag of a root element precedes it.
    pub opens_root: bool,
}

/// Why a text does not start with such an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoXmlEvent {
    /// It ends before that can be told.
    Cut,
    /// It starts with a root element that has no events, and that ends at this offset.
    EmptyRoot(usize),
    /// It starts with something else.
    Other,
}

/// Skips white space, and the byte order mark of a concatenated file.
fn skip_space(text: &[u8]) -> &[u8] {
    let text = text.trim_ascii_start();
    text.strip_prefix(BOM).map_or(text, <[u8]>::trim_ascii_start)
}

/// Whether a text starts with a tag such as `<Event`, and not with a longer name such as `<EventID`.
fn has_tag(text: &[u8], tag: &[u8]) -> bool {
    let after = text.strip_prefix(tag).and_then(<[u8]>::first);
    after.is_some_and(|byte| *byte == b'>' || byte.is_ascii_whitespace())
}

/// Splits a text into the content of its first tag, and what follows that tag.
fn split_tag(text: &[u8]) -> Result<(&[u8], &[u8]), NoXmlEvent> {
    let rest = match text {
        [] => return Err(NoXmlEvent::Cut),
        [b'<', rest @ ..] => rest,
        _ => return Err(NoXmlEvent::Other),
    };
    match memchr::memchr(b'>', &rest[..rest.len().min(MAX_TAG_BYTES)]) {
        Some(end) => Ok((&rest[..end], &rest[end + 1..])),
        None if rest.len() < MAX_TAG_BYTES => Err(NoXmlEvent::Cut),
        None => Err(NoXmlEvent::Other),
    }
}

/// Whether the content of a tag is a name, with at most namespaces as its attributes.
fn is_bare(tag: &[u8]) -> bool {
    let mut words = tag.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let is_name = |name: &[u8]| {
        name[0].is_ascii_alphabetic()
            && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(byte))
    };
    words.next().is_some_and(is_name) && words.all(|word| word.starts_with(b"xmlns"))
}

/// Returns the size of the element `Event` at the start of a text. It adds to `read` the bytes
/// that it has passed.
fn event_len(text: &[u8], read: &mut usize) -> Result<usize, NoXmlEvent> {
    let (mut at, mut has_system, mut has_id) = (1, false, false);
    let after = |from: usize, end: &[u8]| {
        memmem::find(&text[from..], end).map(|at| from + at + end.len()).ok_or(NoXmlEvent::Cut)
    };
    let earlier = *read;
    loop {
        at += memchr::memchr(b'<', &text[at..]).ok_or(NoXmlEvent::Cut)?;
        *read = earlier + at;
        let rest = &text[at..];
        if has_tag(rest, b"</Event") {
            return if has_id { after(at, b">") } else { Err(NoXmlEvent::Other) };
        } else if has_tag(rest, START_TAG) {
            // The writer was interrupted. Going on would merge two events.
            return Err(NoXmlEvent::Other);
        } else if rest.starts_with(b"<![CDATA[") {
            at = after(at, b"]]>")?;
        } else if rest.starts_with(b"<!--") {
            at = after(at, b"-->")?;
        } else {
            has_system |= has_tag(rest, b"<System");
            has_id |= has_system && has_tag(rest, b"<EventID");
            at += 1;
        }
    }
}

/// Returns the event with which a text in an ASCII-compatible encoding starts.
///
/// # Errors
/// It starts with none.
pub fn first_xml_event(text: &[u8]) -> Result<XmlEvent, NoXmlEvent> {
    find_event(text, &mut 0)
}

/// Finds the events of one text, one after another, in linear time.
#[derive(Clone, Copy, Debug, Default)]
pub struct XmlScanner {
    /// The bytes that its searches have passed.
    read: usize,
}

impl XmlScanner {
    /// As [`first_xml_event`].
    ///
    /// # Errors
    /// The text starts with no event.
    pub fn first_event(&mut self, text: &[u8]) -> Result<XmlEvent, NoXmlEvent> {
        find_event(text, &mut self.read)
    }

    /// Whether the searches have read a text of this size again and again, so that the caller must
    /// stop. Each line `<Event><!--` has all of the text up to a `-->` read once more.
    #[must_use]
    pub const fn is_exhausted(self, text_bytes: usize) -> bool {
        self.read > text_bytes.saturating_mul(2)
    }
}

/// As [`first_xml_event`], and it adds to `read` as [`event_len`] does.
fn find_event(text: &[u8], read: &mut usize) -> Result<XmlEvent, NoXmlEvent> {
    let offset = |rest: &[u8]| text.len() - rest.len();
    let after_end_tag = |rest: &[u8]| {
        let (tag, rest) = split_tag(skip_space(rest)).ok()?;
        tag.strip_prefix(b"/").is_some_and(is_bare).then(|| offset(rest))
    };
    let mut rest = skip_space(text);
    if rest.starts_with(b"<?xml") {
        rest = skip_space(split_tag(rest)?.1);
    }
    let opens_root = !has_tag(rest, START_TAG);
    if opens_root {
        let (tag, inside) = split_tag(rest)?;
        if tag.strip_suffix(b"/").is_some_and(|name| name.trim_ascii() == b"Events") {
            return Err(NoXmlEvent::EmptyRoot(offset(inside)));
        } else if !is_bare(tag) {
            return Err(NoXmlEvent::Other);
        } else if let Some(end) = after_end_tag(inside).filter(|_| tag == b"Events") {
            return Err(NoXmlEvent::EmptyRoot(end));
        }
        rest = skip_space(inside);
        if !has_tag(rest, START_TAG) {
            return Err(split_tag(rest).err().unwrap_or(NoXmlEvent::Other));
        }
    }
    let range = offset(rest)..offset(rest) + event_len(rest, read)?;
    let end = after_end_tag(&text[range.end..]).unwrap_or(range.end);
    Ok(XmlEvent { range, end, opens_root })
}

/// Returns a text without the few lines that precede its XML, such as the name and the version that
/// libevtx prints.
#[must_use]
pub fn after_banner(text: &[u8]) -> &[u8] {
    const MAX_LINE_END_BYTES: usize = 16;
    let line_ends = memchr::memchr2_iter(b'\n', b'\r', text).take(MAX_LINE_END_BYTES);
    let mut rests = std::iter::once(text).chain(line_ends.map(|end| &text[end + 1..]));
    rests.find(|rest| skip_space(rest).starts_with(b"<")).unwrap_or(text)
}

/// Returns the size of the text before the next line end or event. Between events, such a text is
/// stored as it is.
#[must_use]
pub fn xml_fragment_len(text: &[u8]) -> usize {
    let is_end = |at: &usize| *at > 0 && (text[*at] == b'\n' || has_tag(&text[*at..], START_TAG));
    memchr::memchr2_iter(b'\n', b'<', text).find(is_end).unwrap_or(text.len())
}

/// Returns the encoding that an XML declaration names, unless that is a form of Unicode. PowerShell
/// declares UTF-16 whatever it writes.
#[must_use]
pub fn declared_encoding(text: &[u8]) -> Option<&'static encoding_rs::Encoding> {
    let declaration = split_tag(text).ok()?.0.strip_prefix(b"?xml")?;
    let rest = &declaration[memmem::find(declaration, b"encoding")?..];
    let label = rest.split(|byte| b"\"'".contains(byte)).nth(1)?;
    let encoding = encoding_rs::Encoding::for_label_no_replacement(label)?;
    (encoding.output_encoding() != encoding_rs::UTF_8).then_some(encoding)
}

/// Cuts a body of text into its events and its other lines. Returns `None` if it has no events that
/// line ends do not separate already.
pub(super) fn pieces(body: &[u8], limit: usize) -> Option<Vec<&[u8]>> {
    memmem::find(body, b"</Event")?;
    let (mut pieces, mut at, mut is_line_start) = (Vec::new(), 0, true);
    // An unfinished event is read to the end of the body, which must happen only once.
    let (mut is_cut, mut differs_from_lines) = (false, false);
    let mut scanner = XmlScanner::default();
    while at < body.len() && pieces.len() <= limit {
        if scanner.is_exhausted(body.len()) {
            return None;
        }
        let rest = &body[at..];
        let line = || &rest[..memchr::memchr(b'\n', rest).unwrap_or(rest.len())];
        if let [b'\n', ..] | [b'\r', b'\n', ..] = rest {
            (at, is_line_start) = (at + line().len() + 1, true);
            continue;
        }
        let is_candidate = matches!(skip_space(&rest[..rest.len().min(MAX_TAG_BYTES)]), [b'<', ..]);
        let found = if is_candidate && !is_cut {
            scanner.first_event(rest)
        } else {
            Err(NoXmlEvent::Other)
        };
        is_cut |= found == Err(NoXmlEvent::Cut);
        let length = match found {
            Ok(XmlEvent { range, end, opens_root }) => {
                let is_whole_line = is_line_start
                    && !opens_root
                    && line().get(range.end..).is_some_and(|after| after.trim_ascii().is_empty());
                differs_from_lines |= !is_whole_line || end > range.end;
                pieces.push(&rest[range]);
                end
            }
            Err(NoXmlEvent::EmptyRoot(end)) => end,
            Err(_) => {
                let is_broken_event = !is_line_start || has_tag(rest, START_TAG);
                let length = if is_broken_event { xml_fragment_len(rest) } else { line().len() };
                let piece = rest[..length].strip_suffix(b"\r").unwrap_or(&rest[..length]);
                let is_padding = !is_line_start && piece.trim_ascii().is_empty();
                pieces.extend((!is_padding).then_some(piece));
                length
            }
        };
        (at, is_line_start) = (at + length, false);
    }
    (differs_from_lines && pieces.len() <= limit).then_some(pieces)
}

/// Whether one of the pieces of a document is another element than an event, such as a signature.
/// The lines after an unfinished event may be its own, and do not count.
pub(super) fn has_other_element(pieces: &[&[u8]]) -> bool {
    for piece in pieces.iter().copied().map(skip_space) {
        if has_tag(piece, START_TAG) || START_TAG.starts_with(piece) {
            if !piece.is_empty() && memmem::rfind(piece, b"</Event").is_none() {
                return false;
            }
        } else if matches!(piece, [b'<', letter, ..] if letter.is_ascii_alphabetic()) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::{Format, MAX_EVENTS, TopicRule, split};

    const DECLARATION: &str = r#"<?xml version="1.0" encoding="utf-8"?>"#;

    fn event(id: u32, data: &str) -> String {
        let system = format!("<System><EventID>{id}</EventID></System>");
        format!("<Event xmlns='urn:e'>{system}<EventData><Data>{data}</Data></EventData></Event>")
    }

    fn cut(content_type: &str, body: impl Into<Vec<u8>>) -> Vec<Vec<u8>> {
        let format = Format::of(content_type, false).unwrap();
        let found = split(&format, body.into().into(), None, &TopicRule::default()).unwrap();
        found.events.iter().map(|event| event.data().to_vec()).collect()
    }

    #[test]
    fn each_layout_and_encoding_gives_the_same_events() {
        let events =
            [event(1, "Köln"), event(2, "a\r\n\tb"), event(3, "<![CDATA[</Event><Event>]]>")];
        let expected = events.clone().map(String::into_bytes);
        for (start, separator, end) in [
            ("", "", ""),
            ("", "\r\n", "\r\n"),
            (&*format!("{DECLARATION}\r\n<Events>"), "", "</Events>"),
            ("<root>\n  ", "\n  ", "\n</root>\n"),
            ("<Events>", &format!("</Events>\n{DECLARATION}<Events/><Events>"), "</Events>"),
        ] {
            let text = format!("{start}{}{end}", events.join(separator));
            let marked = format!("\u{feff}{text}");
            for body in [
                text.clone().into_bytes(),
                marked.clone().into_bytes(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            ] {
                for content_type in ["application/xml", "text/xml", "text/plain", ""] {
                    assert_eq!(cut(content_type, body.clone()), expected, "{content_type} {text}");
                }
            }
        }
    }

    #[test]
    fn declared_code_page_becomes_the_charset_of_the_events() {
        let text = format!("<?xml version='1.0' encoding='windows-1252'?>{0}{0}", event(1, "ö"));
        let body: Vec<u8> = text.chars().map(|letter| letter as u8).collect();
        let format = Format::of("text/xml", false).unwrap();
        let found = split(&format, body.into(), None, &TopicRule::default()).unwrap();
        assert_eq!(found.content_type, "text/xml; charset=windows-1252");
    }

    #[test]
    fn broken_event_and_other_lines_are_kept_beside_the_whole_events() {
        let whole = event(1, "x");
        let pieces = ["<14>started", &whole, &whole[..40], &whole, &whole[..60]];
        let body = format!("{}\n{}", pieces[0], pieces[1..].concat());
        assert_eq!(cut("text/plain", body), pieces.map(str::as_bytes));
    }

    #[test]
    fn other_bodies_are_cut_as_their_content_type_says() {
        let (one, other) = (event(1, "x"), "<Event><Name>a</Name></Event>");
        let indented = one.replace("><", ">\n<");
        for (content_type, body) in [
            ("application/xml", format!("<Events>{other}{other}</Events>")),
            ("application/xml", format!("{DECLARATION}\n{indented}\n")),
            ("application/xml", format!("<Batch host='a'>{one}{one}</Batch>")),
            ("application/xml", format!("<Batch><Host>a</Host>\n{one}{one}</Batch>")),
            ("application/xml", format!("<Batch>{one}\n  <Signature>a</Signature>\n</Batch>")),
            ("application/xml", "<Events></Events>".into()),
            ("application/octet-stream", one.repeat(2)),
            ("text/plain", format!(" {DECLARATION}{one} ")),
            ("text/plain", format!("<14>1 - - - - - - {one}{one}")),
            ("text/plain", other.repeat(2)),
        ] {
            assert_eq!(cut(content_type, body.clone()), [body.as_bytes()], "{body}");
        }
        assert_eq!(cut("text/plain", format!("\r\n{one}{one}\r\n")).len(), 1, "an import's line");
    }

    #[test]
    fn body_that_would_be_read_again_for_each_line_is_left_to_the_line_ends() {
        let body = |lines: usize| {
            let (events, padding) = (event(1, "x").repeat(2), " x".repeat(5_000));
            format!("{events}\n{}{padding}--></Event>", "<Event><!--\n".repeat(lines))
        };
        assert!(super::pieces(body(1).as_bytes(), MAX_EVENTS).is_some());
        assert!(super::pieces(body(9).as_bytes(), MAX_EVENTS).is_none());
    }

    #[test]
    fn body_with_too_many_events_is_stored_and_not_refused() {
        let body = "<Event><System><EventID></Event>".repeat(MAX_EVENTS + 1);
        assert_eq!(cut("application/xml", body).len(), 1);
    }
}
