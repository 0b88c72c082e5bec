//! Cuts the batches whose array of events a profile names, such as CloudTrail's `Records`.
//!
//! Invariant: nothing of a batch is lost. Its other members become attributes of each event. If
//! they are too large for that, the batch without its events becomes one further entry.

use super::{Format, add, array_at, values::is_object_array};
use crate::{
    Rejection,
    events::{Collector, Frame},
    profile::Profile,
    subject::{hec_event, subject_of},
    text::decoded,
};
use cretoai_entry::{clip_subject, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The most bytes of attributes that a batch gives to each of its events.
const MAX_ATTRIBUTE_BYTES: usize = 2 << 10;
/// The most bytes that these attributes add to a request.
const MAX_REQUEST_ATTRIBUTE_BYTES: usize = crate::MAX_DECODED_BYTES;
/// The quotes and separators around an attribute in an envelope.
const ATTRIBUTE_OVERHEAD: usize = 10;
/// The start of the attributes in which an entry carries its own derived fields.
const RESERVED_PREFIX: &str = "creto.";

type HasEvents<'a> = dyn Fn(&[&Profile], &[u8]) -> bool + 'a;

/// What tells a batch from an event.
pub struct KnownBatches<'a> {
    /// The profiles of the topic, in the order in which they are tried.
    pub profiles: Vec<&'a Profile>,
    /// Whether the elements of an array are events of one of some profiles.
    pub has_events_of: &'a HasEvents<'a>,
    /// The attributes that the request gives to each entry.
    pub attributes: &'a BTreeMap<String, String>,
}

/// The array of events in a document.
pub(super) struct Batch<'d> {
    document: &'d [u8],
    pointer: String,
    array: &'d [u8],
}

/// Returns the name of the member whose value follows a text.
fn name_before(text: &[u8]) -> Option<&[u8]> {
    /// No profile has a longer name for its array.
    const MAX_NAME_BYTES: usize = 128;
    let text = text.trim_ascii_end().strip_suffix(b":")?.trim_ascii_end().strip_suffix(b"\"")?;
    text[text.len().saturating_sub(MAX_NAME_BYTES)..].rsplit(|byte| *byte == b'"').next()
}

impl KnownBatches<'_> {
    fn pointers(&self) -> impl Iterator<Item = &str> {
        self.profiles.iter().flat_map(|profile| profile.events.iter().map(String::as_str))
    }

    /// Whether a document has an array of objects under a name that a profile knows. Most events
    /// have none, and need not be taken apart.
    fn may_be_in(&self, document: &[u8]) -> bool {
        let arrays =
            memchr::memchr_iter(b'[', document).filter(|at| is_object_array(&document[*at..]));
        arrays
            .filter_map(|at| name_before(&document[..at]))
            .any(|name| self.pointers().any(|pointer| pointer.as_bytes().ends_with(name)))
    }

    /// Returns the batch that a document is, or that it has as the event of Splunk's collector.
    pub(super) fn find<'d>(&self, document: &'d [u8]) -> Option<Batch<'d>> {
        let document = document.trim_ascii();
        if !document.starts_with(b"{") || !self.may_be_in(document) {
            return None;
        }
        let parent = if hec_event(document).is_some() { "/event" } else { "" };

        // Several profiles share a pointer, and each array is examined once for all of them.
        let mut tried = BTreeSet::new();
        let mut distinct = self.pointers().filter(|pointer| tried.insert(*pointer));
        distinct.find_map(|path| {
            let pointer = format!("{parent}{path}");
            let array = array_at(document, &pointer)?;
            let names_it = |profile: &&Profile| profile.events.iter().any(|own| own == path);
            let profiles: Vec<&Profile> = self.profiles.iter().copied().filter(names_it).collect();
            (self.has_events_of)(&profiles, array).then_some(Batch { document, pointer, array })
        })
    }
}

impl Batch<'_> {
    /// The members beside the array, under their dotted paths, and their size in an envelope. There
    /// are none if one is too large, or if its name is taken.
    fn attributes(&self, out: &Collector<'_>) -> Option<(BTreeMap<String, String>, usize)> {
        let mut attributes = BTreeMap::new();
        let mut size = 0;
        let mut object = self.document;
        let mut parent = String::new();
        for step in json::tokens(&self.pointer) {
            for (name, value) in json::members(object).filter(|(name, _)| *name != step) {
                size += parent.len() + name.len() + value.len() + ATTRIBUTE_OVERHEAD;
                let path = format!("{parent}{name}");
                let is_taken = name.is_empty()
                    || path.starts_with(RESERVED_PREFIX)
                    || attributes.contains_key(&path)
                    || out.known?.attributes.contains_key(&path);
                if size > MAX_ATTRIBUTE_BYTES || is_taken {
                    return None;
                }

                let value = decoded(&out.found.content_type, value);
                let source = str::from_utf8(&value).ok()?;
                let text = json::scalar(&value).unwrap_or(source.into());
                attributes.insert(path, text.into_owned());
            }
            object = json::member(object, &step)?;
            parent.extend([&step, "."]);
        }
        Some((attributes, size))
    }

    /// Adds its events, and keeps its other members.
    pub(super) fn add_to(self, format: &Format, out: &mut Collector<'_>) -> Result<(), Rejection> {
        let first = out.found.events.len();
        json::elements(self.array).try_for_each(|event| add(format, event, out))?;
        let count = out.found.events.len() - first;

        let document = decoded(&out.found.content_type, self.document);
        let subject = subject_of(&document, out.rule.subject.as_deref());
        let subject = subject.filter(|subject| !subject.is_empty());
        if let Some(subject) = subject.as_deref().map(clip_subject) {
            for event in &mut out.found.events[first..] {
                event.subject.get_or_insert_with(|| subject.into());
            }
            out.found.footprint += count * subject.len();
        }

        let fits = |(_, size): &(_, usize)| {
            out.attribute_bytes + count * size <= MAX_REQUEST_ATTRIBUTE_BYTES
        };
        let Some((attributes, size)) = self.attributes(out).filter(fits) else {
            return self.add_remainder(subject, out);
        };
        out.attribute_bytes += count * size;
        out.found.footprint += size;
        let attributes = (!attributes.is_empty()).then(|| Arc::new(attributes));
        for event in &mut out.found.events[first..] {
            event.attributes.clone_from(&attributes);
        }
        Ok(())
    }

    /// Adds the document with an empty array.
    fn add_remainder(
        &self,
        subject: Option<String>,
        out: &mut Collector<'_>,
    ) -> Result<(), Rejection> {
        let start = self.array.as_ptr().addr() - self.document.as_ptr().addr();
        let after = [b"]", &self.document[start + self.array.len()..]].concat();
        let frame = Arc::new(Frame { after, ..Frame::default() });
        out.add(&self.document[..=start], Some(&frame), subject, !json::is_valid(self.document))?;
        out.retain(&frame);
        Ok(())
    }
}
