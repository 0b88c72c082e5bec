//! Reads a body of version 2 without rebuilding its envelopes.
//!
//! Rebuilding an envelope hashes its event, which costs several times as much as decompressing it.
//! Most readers want one entry of a block, or only the events, so an envelope is rebuilt when it is
//! asked for.

use super::{
    envelopes::{Envelope, Predicted, read_sections, sha256, unquote},
    payloads::{self, MIN_PAYLOAD, SplitFrame, StoredPayload},
};
use bytes::Bytes;
use std::{
    ops::Range,
    sync::{Arc, OnceLock},
};

/// The pieces that consecutive envelopes have in common.
#[derive(Debug)]
struct Shared {
    /// The decompressed sections, into which all ranges point.
    sections: Bytes,
    request: Range<u32>,
    before_subject: Range<u32>,
    after_subject: Range<u32>,
}

/// An envelope as a block of version 2 stores it: the event, and the pieces around it.
#[derive(Clone, Debug)]
pub struct PackedEnvelope {
    shared: Arc<Shared>,
    position: usize,
    subject: Range<u32>,
    data: Range<u32>,
    size: u32,
    encoded_len: u32,
    is_text: bool,
    digest: OnceLock<[u8; 32]>,
}

impl PackedEnvelope {
    fn slice(&self, range: &Range<u32>) -> &[u8] {
        self.shared.sections.get(range.start as usize..range.end as usize).unwrap_or_default()
    }

    fn pieces(&self) -> Envelope<'_> {
        let Shared { request, before_subject, after_subject, .. } = &*self.shared;
        Envelope {
            request: self.slice(request),
            position: self.position,
            members: [before_subject, &self.subject, after_subject].map(|it| self.slice(it)),
            size: self.size as usize,
            data: self.data(),
        }
    }

    /// Returns the value of the member `data`.
    #[must_use]
    pub fn data(&self) -> &[u8] {
        self.slice(&self.data)
    }

    /// Whether [`Self::data`] is the event as a JSON string, instead of the event itself.
    #[must_use]
    pub const fn is_text(&self) -> bool {
        self.is_text
    }

    /// Returns the members between the id and the digest, in pieces.
    #[must_use]
    pub fn members(&self) -> [&[u8]; 3] {
        self.pieces().members
    }

    /// Appends the text that precedes the members `sha256`, `size` and `data`.
    pub fn write_head(&self, output: &mut Vec<u8>) {
        self.pieces().write_head(output);
    }

    /// Returns the SHA-256 of the event. The first call computes it.
    #[must_use]
    pub fn digest(&self) -> &[u8; 32] {
        self.digest.get_or_init(|| {
            let mut scratch = Vec::new();
            // Decoding the block has shown that a text can be unquoted.
            let text = self.is_text.then(|| unquote(self.data(), &mut scratch)).flatten();
            sha256(text.unwrap_or_else(|| self.data()))
        })
    }

    pub(super) const fn encoded_len(&self) -> usize {
        self.encoded_len as usize
    }

    pub(super) fn write(&self, output: &mut Vec<u8>) {
        output.reserve(self.encoded_len());
        self.pieces().write(self.digest(), output);
    }

    /// An estimate of the memory that it keeps alive, in bytes.
    pub(super) fn weight(&self) -> usize {
        let Shared { request, before_subject, after_subject, .. } = &*self.shared;
        let shared =
            size_of::<Shared>() + request.len() + before_subject.len() + after_subject.len();
        MIN_PAYLOAD + self.data.len() + shared / Arc::strong_count(&self.shared)
    }
}

/// The position of a slice of `sections`. An empty slice need not lie in them.
fn range_in(sections: &[u8], slice: &[u8]) -> Range<u32> {
    let start = slice.as_ptr().addr().wrapping_sub(sections.as_ptr().addr());
    if slice.is_empty() { 0..0 } else { start as u32..(start + slice.len()) as u32 }
}

/// Returns the frames of the body of `length` bytes that the sections describe.
///
/// Returns `None` if the sections are malformed, or if an entry is not exactly one payload. No
/// encoder writes such an entry, but the format allows it, so the caller then restores the body.
pub(super) fn parse(sections: &Bytes, length: usize) -> Option<Vec<SplitFrame<StoredPayload>>> {
    let (mut entries, mut scratch, mut restored) = (Vec::new(), Vec::new(), 0);
    let (mut current, mut last_topic) = (None, None);
    let range = |slice: &[u8]| range_in(sections, slice);
    let literals = read_sections(sections, |_, Predicted { offset, has_new_parts, entry }| {
        let (envelope, _) = entry.resolve(&mut scratch)?;
        let [before, subject, after] = envelope.members;
        if has_new_parts {
            let mut rest = entry.parts[0];
            let head = payloads::take_validity_and_topic(&mut rest, &mut last_topic)?;
            let shared = Shared {
                sections: sections.clone(),
                request: range(envelope.request),
                before_subject: range(before),
                after_subject: range(after),
            };
            current = rest.is_empty().then(|| (head, Arc::new(shared)));
        }
        let ((valid_until_ms, topic), shared) = current.clone()?;
        let packed = PackedEnvelope {
            shared,
            position: envelope.position,
            subject: range(subject),
            data: range(envelope.data),
            size: u32::try_from(envelope.size).ok()?,
            encoded_len: u32::try_from(envelope.encoded_len()).ok()?,
            is_text: entry.is_text,
            digest: OnceLock::new(),
        };
        let encoded_len = entry.key.len() + entry.parts[0].len() + 4 + packed.encoded_len();
        let payload =
            StoredPayload::packed(entry.key.try_into().ok()?, valid_until_ms, topic, packed);
        entries.push(payloads::Omitted { offset, encoded_len, payload });
        restored += encoded_len;
        // This bounds the number of entries, and so their memory.
        (restored <= length).then_some(())
    })?;
    if restored + literals.len() != length {
        return None;
    }
    payloads::parse_around(&sections.slice_ref(literals), entries, |_, _| {})
}
