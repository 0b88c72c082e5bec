//! JSON Lines, arrays, concatenated documents, and documents that wrap an array of events.
//!
//! An event keeps its bytes. Arrays are streamed, so only one event has to fit into memory.

use super::{
    Doubt, Layout, MAX_EVENT_BYTES, Reading, Settings, Sink, Tail, not_utf8, window::Window,
};
use anyhow::{Result, anyhow, bail, ensure};
use cretoai_args::text::shell_word;
use cretoai_entry::json;
use cretoai_intake::{dominant_array, members_beside, profile::Profile};
use cretoai_search::Fields;
use cretoai_types::quoted;
use serde::de::IgnoredAny;
use std::io::BufRead;

/// A wrapper's array must start within so many bytes.
const WRAPPER_BYTES: usize = 1 << 20;
/// So many documents of each file are checked for an array that no profile knows.
const CHECKED_DOCUMENTS: usize = 100;
/// The most names of discarded members that a file reports.
const MAX_DISCARDED: usize = 10;
/// The events of a `CloudWatch` subscription. Only the members beside them say where they are from,
/// and an import cannot keep those, so it cuts this array only if `--events` names it.
const SUBSCRIPTION_EVENTS: &str = "/logEvents";

impl Window<'_> {
    fn invalid(&self, lines_on: u64, why: &str) -> anyhow::Error {
        anyhow!(
            "line {} is not valid JSON: {why}; repair the file, or pass --format lines to store \
             each line as text",
            self.line() + lines_on
        )
    }

    /// Consumes one of some punctuation marks.
    fn expect(&mut self, marks: &str) -> Result<u8> {
        match self.peek()? {
            Some(mark) if marks.as_bytes().contains(&mark) => {
                self.at += 1;
                Ok(mark)
            }
            Some(_) => Err(self.invalid(0, &format!("expected one of {marks}"))),
            None => Err(self.cut()),
        }
    }

    fn cut(&mut self) -> anyhow::Error {
        self.is_cut = true;
        self.invalid(0, "the file ends within a value")
    }

    /// The size of the next value, unless it exceeds `limit`.
    fn measure(&mut self, limit: usize) -> Result<Option<usize>> {
        self.peek()?;
        loop {
            let mut values = serde_json::Deserializer::from_slice(self.rest()).into_iter();
            let (value, size): (Option<Result<IgnoredAny, _>>, _) =
                (values.next(), values.byte_offset());
            match value {
                // A number may continue beyond the window.
                Some(Ok(_)) if size < self.rest().len() || !self.grow()? => return Ok(Some(size)),
                Some(Ok(_)) => {}
                Some(Err(error)) if !error.is_eof() && !self.ends_at(&error) => {
                    let text = error.to_string();
                    let why = text.split(" at line ").next().unwrap_or_default();
                    return Err(self.invalid(error.line().saturating_sub(1) as u64, why));
                }
                _ if self.rest().len() > limit => return Ok(None),
                _ if !self.grow()? => return Err(self.cut()),
                _ => {}
            }
        }
    }

    /// Whether an error lies at the end of the window, where a number such as `1.` is only cut.
    fn ends_at(&self, error: &serde_json::Error) -> bool {
        let mut lines = self.rest().split(|byte| *byte == b'\n').skip(error.line().max(1) - 1);
        matches!(self.rest().last(), Some(b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-'))
            && lines.next().is_some_and(|line| error.column() >= line.len())
            && lines.next().is_none()
    }

    /// Whether the text has ended within a value, and that value has swallowed no later event.
    fn ends_within_one_value(&self) -> bool {
        self.is_cut && memchr::memmem::find(self.rest(), b"\n{").is_none()
    }

    fn size(&mut self) -> Result<usize> {
        let size = self.measure(MAX_EVENT_BYTES)?.filter(|size| *size <= MAX_EVENT_BYTES);
        size.ok_or_else(|| {
            let fix = "if it holds the events, name their array with --events /PATH";
            anyhow!("the value at line {} exceeds 16 MiB; {fix}", self.line())
        })
    }

    fn emit(&mut self, size: usize, sink: Sink<'_>) -> Result<()> {
        let event = &self.rest()[..size];
        ensure!(
            event.starts_with(b"{"),
            "the value at line {} is not a JSON object; pass --format lines to store each line",
            self.line()
        );
        str::from_utf8(event).map_err(|_| not_utf8(self.line()))?;
        sink(event)?;
        self.at += size;
        Ok(())
    }

    fn array(&mut self, sink: Sink<'_>) -> Result<()> {
        self.expect("[")?;
        if self.peek()? == Some(b']') {
            return self.expect("]").map(drop);
        }
        loop {
            let size = self.size()?;
            self.emit(size, sink)?;
            if self.expect(",]")? == b']' {
                return Ok(());
            }
        }
    }

    /// Skips the members of a wrapper that follow its events, and passes their names to `skipped`.
    fn leave_object(&mut self, may_drop: bool, skipped: &mut impl FnMut(&str)) -> Result<()> {
        while self.expect(",}")? == b',' {
            let size = self.size()?;
            skipped(&json::scalar(&self.rest()[..size]).unwrap_or_default());
            self.at += size;
            self.expect(":")?;
            let size = self.size()?;
            ensure!(may_drop || !is_object_array(&self.rest()[..size]), second_array(self.line()));
            self.at += size;
        }
        Ok(())
    }
}

fn is_object_array(value: &[u8]) -> bool {
    value.strip_prefix(b"[").is_some_and(|rest| rest.trim_ascii_start().starts_with(b"{"))
}

fn second_array(line: u64) -> String {
    format!(
        "the document at line {line} has a second array, which would be left out; name the one of \
         events with --events /PATH"
    )
}

/// Where a document may have its events.
struct Wrapper<'a> {
    pointer: &'a str,
    steps: Vec<String>,
    /// The profile that must recognize the first event, unless the user has named the array.
    profile: Option<&'a Profile>,
}

impl Wrapper<'_> {
    /// The array among the members of a document, which may be cut short.
    fn array<'d>(&self, members: &[Member<'d>], settings: &Settings) -> Option<&'d [u8]> {
        let (first, rest) = self.steps.split_first()?;
        let mut value = members.iter().find(|(name, _)| name == first)?.1;
        for step in rest {
            value = json::members(value).find(|(name, _)| name == step)?.1;
        }
        let fits = |profile| match json::elements(value).next() {
            Some(_) => settings.has_events_of(profile, value),
            // An event may have an empty list of that name.
            None => {
                let mut names = members.iter().map(|(name, _)| name);
                names.all(|name| name == first || name.starts_with("@odata."))
            }
        };
        (value.starts_with(b"[") && self.profile.is_none_or(fits)).then_some(value)
    }
}

type Member<'d> = (std::borrow::Cow<'d, str>, &'d [u8]);

/// Returns the JSON Pointer of the list that dominates a document, the fields of the document, and
/// those of the list's first element.
fn dominant_list(document: &[u8], settings: &Settings) -> Option<(String, Fields, Fields)> {
    let pointer = dominant_array(document)?;
    let list =
        json::tokens(&pointer).try_fold(document, |inner, name| json::member(inner, &name))?;
    let first = settings.fields(json::elements(list).next()?);
    Some((pointer, settings.fields(document), first))
}

/// Returns the JSON Pointer of the events in a document, if that is a batch.
fn batch_pointer(document: &[u8], settings: &Settings) -> Option<String> {
    let (pointer, own, first) = dominant_list(document, settings)?;
    own.is_batch_of(&first).then_some(pointer)
}

/// Returns the JSON Pointer of a list that may hold events although its document is no batch. The
/// events of an unknown source may name their time and actor in a way that nothing reads.
fn doubtful_pointer(document: &[u8], settings: &Settings) -> Option<String> {
    let (pointer, own, first) = dominant_list(document, settings)?;
    let may_be_events = own.actor.is_none() || first.actor.is_some() || first.time_ms.is_some();
    (may_be_events && own.profile.as_deref() == Some("generic")).then_some(pointer)
}

fn check_single(document: &[u8], line: u64, settings: &Settings) -> Result<()> {
    let Some(pointer) = batch_pointer(document, settings) else { return Ok(()) };
    let names: Vec<_> =
        members_beside(document, &pointer).iter().map(|name| quoted(name)).collect();
    let loss = if names.is_empty() { "" } else { " and discard the members " };
    let pointer = shell_word(&pointer);
    bail!(
        "the document at line {line} seems to wrap several events; pass --events {pointer} to \
         store each{loss}{}, or --accept whole-documents",
        names.join(", ")
    )
}

pub(super) fn read(
    text: &mut dyn BufRead,
    settings: &Settings,
    reading: Reading,
    sink: Sink<'_>,
) -> Result<Layout> {
    let (mut window, mut layout) = (Window::new(text), Layout::new("JSON objects", false));
    match read_documents(&mut window, settings, reading, &mut layout, sink) {
        Err(_) if reading.tail != Tail::Complete && window.ends_within_one_value() => {
            Ok(Layout { has_tail: true, ..layout })
        }
        result => result.map(|()| layout),
    }
}

fn read_documents(
    window: &mut Window<'_>,
    settings: &Settings,
    reading: Reading,
    layout: &mut Layout,
    sink: Sink<'_>,
) -> Result<()> {
    let named = settings.flags.events.as_deref();
    let known = settings.all_profiles().filter(|_| named.is_none()).flat_map(|profile| {
        profile.events.iter().map(move |pointer| (pointer.as_str(), Some(profile)))
    });
    let known = known.filter(|(pointer, _)| *pointer != SUBSCRIPTION_EVENTS);
    let wrappers = named.map(|pointer| (pointer, None)).into_iter().chain(known);
    let wrappers: Vec<_> = wrappers
        .map(|(pointer, profile)| Wrapper {
            pointer,
            steps: json::tokens(pointer).collect(),
            profile,
        })
        .collect();
    let names = wrappers.iter().flat_map(|wrapper| wrapper.steps.first());
    let names: Vec<_> = names.map(|name| regex::escape(&format!("\"{name}\""))).collect();
    // Most events lack all of these names, and need not be taken apart.
    let names = regex::bytes::Regex::new(&names.join("|"))?;
    let (mut documents, mut has_wrapper) = (0, false);
    while let Some(first) = window.peek()? {
        if first == b'[' {
            "a JSON array".clone_into(&mut layout.description);
            let line = window.line();
            window.array(&mut |element: &[u8]| {
                documents += 1;
                let is_checked =
                    documents <= CHECKED_DOCUMENTS && !settings.accepts(Doubt::WholeDocuments);
                ensure!(
                    !is_checked || batch_pointer(element, settings).is_none(),
                    "an element of the array at line {line} seems to wrap several events; import \
                     the elements as documents (jq -c '.[]'), or pass --accept whole-documents"
                );
                sink(element)
            })?;
            continue;
        }
        let size = match window.measure(WRAPPER_BYTES) {
            // The whole events of an unclosed wrapper are still read.
            Err(_) if std::mem::take(&mut window.is_cut) => None,
            size => size?,
        };
        let document = &window.rest()[..size.unwrap_or(window.rest().len())];
        let members: Vec<_> =
            if names.is_match(document) { json::members(document).collect() } else { Vec::new() };
        let found = wrappers.iter().find_map(|own| Some((own, own.array(&members, settings)?)));
        if let Some((wrapper, array)) = found {
            let earlier = members.iter().take_while(|(name, _)| *name != wrapper.steps[0]);
            let drops = named.is_none() && earlier.clone().any(|(_, value)| is_object_array(value));
            ensure!(!drops, second_array(window.line()));
            layout.description = format!("JSON with events at {}", wrapper.pointer);
            let mut discard = |name: &str| {
                // OData annotates the response, and not its events.
                if !name.starts_with("@odata.") && layout.discarded.len() < MAX_DISCARDED {
                    layout.discarded.insert(name.to_owned());
                }
            };
            let start = array.as_ptr().addr() - document.as_ptr().addr();
            members_beside(&document[..=start], wrapper.pointer).iter().for_each(|it| discard(it));
            window.at += start;
            window.array(sink)?;
            for _ in &wrapper.steps {
                window.leave_object(named.is_some(), &mut discard)?;
            }
            has_wrapper = true;
            continue;
        }
        let size = size.map_or_else(|| window.size(), Ok);
        // Only an earlier event or a writer tells a log that grows from a damaged download.
        window.is_cut &= documents > 0 || has_wrapper || reading.tail == Tail::Waits;
        let size = size?;
        documents += 1;
        if documents <= CHECKED_DOCUMENTS && !settings.accepts(Doubt::WholeDocuments) {
            if let Some(pointer) = named {
                bail!(
                    "the document at line {} has no array at {pointer}; correct --events, or pass \
                     --accept whole-documents",
                    window.line()
                );
            }
            check_single(&window.rest()[..size], window.line(), settings)?;
            if layout.unsplit_list.is_none() {
                layout.unsplit_list = doubtful_pointer(&window.rest()[..size], settings);
            }
        }
        window.emit(size, sink)?;
    }
    Ok(())
}
