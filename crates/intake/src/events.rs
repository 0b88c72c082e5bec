//! The events of a request, collected within the limits.

use crate::{KnownBatches, MAX_DECODED_BYTES, MAX_EVENTS, Rejection, TopicRule, UnsplitList};
use bytes::Bytes;
use cretoai_entry::clip_subject;
use prost::encoding::{WireType, encode_key, encode_varint};
use std::{collections::BTreeMap, sync::Arc};

/// The most bytes that a request grows to when each OTLP record gets a copy of its resource.
const MAX_EXPANDED_BYTES: usize = 8 * MAX_DECODED_BYTES;

/// The bytes that several events have around them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) parent: Option<Arc<Self>>,
    pub(crate) before: Vec<u8>,
    /// The number of the protobuf field that holds the content.
    pub(crate) field: Option<u8>,
    pub(crate) after: Vec<u8>,
}

impl Frame {
    /// An upper bound on the bytes that it adds.
    const fn size(&self) -> usize {
        self.before.len() + self.after.len() + 6
    }

    fn around(&self, content: &[u8]) -> Bytes {
        let mut message = Vec::with_capacity(self.size() + content.len());
        message.extend_from_slice(&self.before);
        if let Some(number) = self.field {
            encode_key(number.into(), WireType::LengthDelimited, &mut message);
            encode_varint(content.len() as u64, &mut message);
        }
        message.extend_from_slice(content);
        message.extend_from_slice(&self.after);
        message.into()
    }
}

/// One event of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    slice: Bytes,
    frame: Option<Arc<Frame>>,
    /// The subject that it names.
    pub subject: Option<Box<str>>,
    /// The other members of the batch from which it was cut.
    pub attributes: Option<Arc<BTreeMap<String, String>>>,
}

impl Event {
    fn frames(&self) -> impl Iterator<Item = &Frame> {
        std::iter::successors(self.frame.as_deref(), |frame| frame.parent.as_deref())
    }

    /// Its bytes as they were sent. An OTLP record gets its copy of the resource only here.
    #[must_use]
    pub fn data(&self) -> Bytes {
        self.frames().fold(self.slice.clone(), |content, frame| frame.around(&content))
    }
}

/// The events of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Events {
    /// The media type of each event.
    pub content_type: String,
    /// The events, in order.
    pub events: Vec<Event>,
    /// How many of them are not valid in their format.
    pub opaque: usize,
    /// The bytes of memory that they occupy.
    pub footprint: usize,
    /// A list inside the first event, which may have been meant as a batch.
    pub unsplit: Option<UnsplitList>,
}

pub(crate) struct Collector<'a> {
    pub(crate) rule: &'a TopicRule,
    /// The batches that are cut without a rule.
    pub(crate) known: Option<&'a KnownBatches<'a>>,
    pub(crate) found: Events,
    /// The bytes that the attributes of batches add to all entries.
    pub(crate) attribute_bytes: usize,
    body: Bytes,
}

impl<'a> Collector<'a> {
    pub(crate) fn new(body: Bytes, content_type: String, rule: &'a TopicRule) -> Self {
        let (events, footprint) = (Vec::new(), body.len());
        let found = Events { content_type, events, opaque: 0, footprint, unsplit: None };
        Self { rule, known: None, found, attribute_bytes: 0, body }
    }

    /// Adds a slice of the body.
    pub(crate) fn add(
        &mut self,
        slice: &[u8],
        frame: Option<&Arc<Frame>>,
        subject: Option<String>,
        is_opaque: bool,
    ) -> Result<(), Rejection> {
        if self.found.events.len() == MAX_EVENTS {
            return Err(Rejection::TooMany);
        }
        let subject = subject.filter(|subject| !subject.is_empty()).map(|mut subject| {
            subject.truncate(clip_subject(&subject).len());
            subject
        });
        self.found.footprint += size_of::<Event>() + subject.as_ref().map_or(0, String::len);
        self.found.opaque += usize::from(is_opaque);
        let (slice, subject) = (self.body.slice_ref(slice), subject.map(Box::from));
        self.found.events.push(Event { slice, frame: frame.cloned(), subject, attributes: None });
        Ok(())
    }

    /// Counts the memory of a frame, if an event refers to it.
    pub(crate) fn retain(&mut self, frame: &Arc<Frame>) {
        if Arc::strong_count(frame) > 1 {
            self.found.footprint += size_of::<Frame>() + frame.size();
        }
    }

    /// The events, or the body as one opaque event if they would multiply its size.
    pub(crate) fn finish(mut self) -> Events {
        let size = |it: &Event| it.slice.len() + it.frames().map(Frame::size).sum::<usize>();
        if self.found.events.iter().map(size).sum::<usize>() > MAX_EXPANDED_BYTES {
            (self.found.opaque, self.found.footprint) = (1, self.body.len());
            self.found.events =
                vec![Event { slice: self.body, frame: None, subject: None, attributes: None }];
        }
        self.found.events.shrink_to_fit();
        self.found
    }
}
