//! The XML that Windows writes, which is cut by the intake's rule. An event keeps its bytes.

use super::{Layout, MAX_EVENT_BYTES, Reading, Sink, Tail, not_utf8, window::Window};
use anyhow::{Result, bail, ensure};
use cretoai_intake::{
    NoXmlEvent, XmlEvent, XmlScanner, after_banner, first_xml_event, xml_fragment_len,
};
use std::{io::BufRead, ops::Range};

/// So many bytes after an event show whether the end tag of a root element follows it.
const LOOKAHEAD_BYTES: usize = 4 << 10;

/// Whether a text starts as an export of Windows does, even one that has no whole event yet.
pub(super) fn is_likely(head: &[u8]) -> bool {
    let head = after_banner(head);
    match first_xml_event(head) {
        Ok(_) | Err(NoXmlEvent::EmptyRoot(_)) => true,
        Err(NoXmlEvent::Cut) => {
            head.trim_ascii_end().ends_with(b"<Events>")
                || memchr::memmem::find(head, b"/win/2004/08/events/event").is_some()
        }
        Err(NoXmlEvent::Other) => false,
    }
}

fn emit(window: &Window<'_>, range: Range<usize>, sink: Sink<'_>) -> Result<()> {
    let event = &window.rest()[range];
    ensure!(event.len() <= MAX_EVENT_BYTES, "the event at line {} exceeds 16 MiB", window.line());
    str::from_utf8(event).map_err(|_| not_utf8(window.line()))?;
    sink(event)
}

pub(super) fn read(text: &mut dyn BufRead, reading: Reading, sink: Sink<'_>) -> Result<Layout> {
    let (mut window, mut is_in_root, mut is_at_end) = (Window::new(text), false, false);
    let mut scanner = XmlScanner::default();
    while window.peek()?.is_some() {
        ensure!(
            !scanner.is_exhausted(window.read_bytes + LOOKAHEAD_BYTES),
            "before line {}, too many elements <Event> open a comment or a CDATA section and are \
             no events; repair the file, or pass --format lines",
            window.line()
        );
        let rest = window.rest();
        // A search that is repeated in a larger window counts once.
        let mut advanced = scanner;
        let found = advanced.first_event(rest);
        let end = match &found {
            Ok(XmlEvent { end, .. }) | Err(NoXmlEvent::EmptyRoot(end)) => *end,
            Err(NoXmlEvent::Cut) => rest.len(),
            Err(NoXmlEvent::Other) => xml_fragment_len(rest),
        };
        if !is_at_end && rest.len() < end + LOOKAHEAD_BYTES {
            ensure!(end <= MAX_EVENT_BYTES, "the event at line {} exceeds 16 MiB", window.line());
            is_at_end = !window.grow()?;
            continue;
        }
        scanner = advanced;
        // Half a character of UTF-16 has become U+FFFD.
        let is_unfinished =
            end == rest.len() && (reading.tail == Tail::Waits || rest == "\u{fffd}".as_bytes());
        match found {
            Ok(XmlEvent { range, opens_root, .. }) => {
                is_in_root = (is_in_root || opens_root) && end == range.end;
                emit(&window, range, sink)?;
            }
            Err(NoXmlEvent::EmptyRoot(_)) => {}
            Err(NoXmlEvent::Other) if !is_unfinished => {
                let fragment = rest[..end].strip_suffix(b"\r").unwrap_or(&rest[..end]);
                emit(&window, 0..fragment.len(), sink)?;
            }
            Err(_) => {
                window.is_cut = true;
                break;
            }
        }
        window.at += end;
    }
    let has_tail = window.is_cut || is_in_root;
    if has_tail && reading.tail == Tail::Complete {
        bail!("the XML ends within an element at line {}; export it again", window.line());
    }
    Ok(Layout::new("Windows events in XML", has_tail))
}
