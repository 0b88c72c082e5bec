//! The named values in an event.

use cretoai_entry::json;
use cretoai_intake::{
    decoded, hec_event,
    otlp::{Encoded, PROTOBUF},
};
use std::borrow::Cow;

/// An event as text. Bytes that are not valid in its charset are read as Latin-1.
#[must_use]
pub fn readable(content_type: &str, event: &[u8]) -> String {
    let mut text = String::with_capacity(event.len());
    for chunk in decoded(content_type, event).utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    text
}

/// The members of a JSON event or the attributes of an OTLP record. The first of a name counts.
#[derive(Default)]
pub(crate) struct Document<'a> {
    members: Vec<(Cow<'a, str>, &'a [u8])>,
    /// The slots of the paths that may have a value.
    slots: Slots,
    /// Nested keys are joined by dots.
    attributes: Vec<(String, String)>,
    /// The text of an OTLP body or of a HEC event, which may be JSON itself.
    pub(crate) body: Option<String>,
}

/// Bounds the recursion into OTLP values, and the steps of a path.
const MAX_DEPTH: usize = 16;
const MAX_KEY_BYTES: usize = 512;
const MAX_VALUES: usize = 4_096;
const USUAL_MEMBERS: usize = 24;

/// The values at a path. An array stands for each of its elements, unless the path has an index.
fn descend(value: &[u8], path: &[&str], depth: usize, found: &mut Vec<String>) {
    match (value.first(), path.split_first()) {
        _ if depth > MAX_DEPTH => {}
        (Some(b'['), step) => {
            let index = step.and_then(|(first, _)| first.parse::<usize>().ok());
            for (_, element) in json::elements(value)
                .enumerate()
                .filter(|(at, _)| index.is_none_or(|index| index == *at))
            {
                descend(element, &path[usize::from(index.is_some())..], depth + 1, found);
            }
        }
        (_, Some(_)) => {
            for (name, value) in json::members(value) {
                if let Some(rest) = after(path, &name) {
                    descend(value, rest, depth + 1, found);
                }
            }
        }
        (Some(b't' | b'f'), None) => found.push(String::from_utf8_lossy(value).into()),
        (_, None) => found.extend(json::scalar(value).map(String::from)),
    }
}

/// A filter of paths. It rules out most of the built-in ones, which every event is asked for.
struct Slots([bool; 256]);

impl Default for Slots {
    fn default() -> Self {
        Self([true; 256])
    }
}

/// The slot of JSON Pointers and short steps. It is always set.
const UNFILTERED: usize = 0;

/// A slot that a dotted path shares with each name that it can begin with.
#[inline]
const fn slot(name: &str) -> usize {
    match *name.as_bytes() {
        [a, b, c, ..] if a > b'/' && b != b'.' && c != b'.' => {
            (a as usize * 49 + b as usize * 7 + c as usize) % 256
        }
        _ => UNFILTERED,
    }
}

/// The rest of a path after a name, which spans several steps if it contains dots.
fn after<'p>(mut path: &'p [&'p str], mut name: &str) -> Option<&'p [&'p str]> {
    loop {
        let (step, rest) = path.split_first()?;
        match name.strip_prefix(*step)? {
            "" => return Some(rest),
            more => (path, name) = (rest, more.strip_prefix('.')?),
        }
    }
}

impl<'a> Document<'a> {
    /// `event` is in UTF-8, unless it is protobuf.
    pub(crate) fn parse(content_type: &str, event: &'a [u8]) -> Self {
        let mut document = Self::default();
        if content_type == PROTOBUF {
            document.add_record(Encoded::Protobuf(event));
            return document;
        }
        document.members.reserve(USUAL_MEMBERS);
        document.members.extend(json::members(event).take(MAX_VALUES));
        let mut inner = [None; 2];
        if document.member("resourceLogs").is_some() {
            document.add_record(Encoded::Json(event));
        } else if document.member("specversion").is_some() {
            inner[0] = document.member("data");
        } else if let Some(event) = hec_event(event) {
            // Docker's log driver puts the text in `line`.
            document.body =
                json::scalar(json::member(event, "line").unwrap_or(event)).map(Into::into);
            inner = [Some(event), document.member("fields")];
        }
        document
            .members
            .splice(..0, inner.into_iter().flatten().flat_map(json::members).take(MAX_VALUES));
        if document.attributes.is_empty() && document.json_body().is_none() {
            document.slots.0.fill(false);
            for slot in document.members.iter().map(|(name, _)| slot(name)).chain([UNFILTERED]) {
                document.slots.0[slot] = true;
            }
        }
        document
    }

    pub(crate) fn member(&self, name: &str) -> Option<&'a [u8]> {
        self.members.iter().find(|(own, _)| own == name).map(|(_, value)| *value)
    }

    fn add_record(&mut self, request: Encoded<'_>) -> Option<()> {
        let resource = request.repeated(1, "resourceLogs").next()?;
        let record = resource.repeated(2, "scopeLogs").next()?.repeated(2, "logRecords").next()?;
        self.add_pairs("", record.repeated(6, "attributes"), 0);
        for (number, name) in [
            (1, "timeUnixNano"),
            (11, "observedTimeUnixNano"),
            (3, "severityText"),
            (12, "eventName"),
        ] {
            self.attributes.extend(record.text(number, name).map(|text| (name.into(), text)));
        }
        if let Some(body) = record.child(5, "body") {
            self.body = body.text(1, "stringValue");
            self.add_value(if self.body.is_some() { "body" } else { "" }, body, 0);
        }
        self.add_pairs("", resource.child(1, "resource")?.repeated(1, "attributes"), 0);
        Some(())
    }

    fn add_pairs<'e>(
        &mut self,
        parent: &str,
        pairs: impl Iterator<Item = Encoded<'e>>,
        depth: usize,
    ) {
        for (key, value) in pairs.filter_map(|pair| pair.text(1, "key").zip(pair.child(2, "value")))
        {
            let key = if parent.is_empty() { key } else { format!("{parent}.{key}") };
            self.add_value(&key, value, depth + 1);
        }
    }

    fn add_value(&mut self, key: &str, value: Encoded<'_>, depth: usize) {
        if depth > MAX_DEPTH || key.len() > MAX_KEY_BYTES || self.attributes.len() >= MAX_VALUES {
            return;
        }
        if let Some(text) = value.scalar() {
            self.attributes.push((key.into(), text));
        } else if let Some(array) = value.child(5, "arrayValue") {
            array.repeated(1, "values").for_each(|value| self.add_value(key, value, depth + 1));
        } else if let Some(map) = value.child(6, "kvlistValue") {
            self.add_pairs(key, map.repeated(1, "values"), depth);
        }
    }

    /// The strings, numbers and booleans at a JSON Pointer or a dotted path.
    pub(crate) fn values(&self, path: &str) -> Vec<String> {
        if path.starts_with('/') {
            let tokens: Vec<String> = json::tokens(path).collect();
            self.values_at(&tokens.iter().map(String::as_str).collect::<Vec<_>>())
        } else if path.contains('.') {
            self.values_at(&path.split('.').collect::<Vec<_>>())
        } else {
            self.values_at(&[path])
        }
    }

    fn values_at(&self, steps: &[&str]) -> Vec<String> {
        let own = self.attributes.iter().filter(|(key, _)| after(steps, key) == Some(&[]));
        let mut found: Vec<String> = own.map(|(_, value)| value.clone()).collect();
        if let Some(body) = self.json_body() {
            descend(body.as_bytes(), steps, 0, &mut found);
        }
        let initial = steps.first().and_then(|step| step.bytes().next());
        for (name, value) in &self.members {
            if (initial.is_none() || name.bytes().next() == initial)
                && let Some(rest) = after(steps, name)
            {
                descend(value, rest, 0, &mut found);
            }
        }
        found
    }

    fn json_body(&self) -> Option<&str> {
        self.body.as_deref().filter(|body| body.starts_with('{'))
    }

    /// The first value at one of the paths that is not empty.
    #[inline]
    pub(crate) fn first(&self, paths: &[&str]) -> Option<String> {
        let mut paths = paths.iter().filter(|path| self.slots.0[slot(path)]);
        paths.find_map(|path| self.values(path).into_iter().find(|value| !value.is_empty()))
    }
}
