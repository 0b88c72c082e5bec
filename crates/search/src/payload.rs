//! The payloads that a scan reads, in the form in which their store holds them.

use cretoai_entry::{Cursor, ExecutedPayload};
use cretoai_types::{Hash, Payload, Topic};

/// A payload whose store keeps the event apart from its envelope, and leaves the digest out.
///
/// Its data is the head, the members `sha256` and `size` as they follow from the event, the member
/// `data`, and a closing brace.
pub trait PackedPayload {
    /// Returns the topic.
    fn topic(&self) -> Option<&Topic>;
    /// Appends the text that precedes the member `sha256`.
    fn write_head(&self, output: &mut Vec<u8>);
    /// Returns the end of that text, from the quote that ends the id on, in pieces.
    fn members(&self) -> [&[u8]; 3];
    /// Returns the value of the member `data`.
    fn data(&self) -> &[u8];
    /// Whether that value is the event as a JSON string, instead of the event itself.
    fn is_text(&self) -> bool;
    /// Returns the SHA-256 of the event, which may have to be computed.
    fn digest(&self) -> [u8; 32];
    /// Overwrites `target` with the whole payload. This needs the digest.
    fn copy_to(&self, target: &mut Payload);
}

/// The two forms of a payload.
#[derive(Clone, Copy)]
pub enum PayloadForm<'a> {
    /// The payload as it was submitted.
    Whole(&'a Payload),
    /// The pieces from which it can be rebuilt.
    Packed(&'a dyn PackedPayload),
}

/// An [`ExecutedPayload`] that may not be rebuilt yet.
#[derive(Clone, Copy)]
pub struct ScanPayload<'a> {
    /// The chain that ordered it.
    pub chain_id: Hash,
    /// Its position.
    pub at: Cursor,
    /// The time of its record, Unix milliseconds.
    pub time_ms: u64,
    /// The payload.
    pub form: PayloadForm<'a>,
}

impl<'a> From<ExecutedPayload<'a>> for ScanPayload<'a> {
    fn from(ExecutedPayload { chain_id, at, time_ms, payload }: ExecutedPayload<'a>) -> Self {
        Self { chain_id, at, time_ms, form: PayloadForm::Whole(payload) }
    }
}

impl<'a> ScanPayload<'a> {
    /// Returns the topic.
    #[must_use]
    pub fn topic(&self) -> Option<&'a Topic> {
        match self.form {
            PayloadForm::Whole(payload) => payload.topic.as_ref(),
            PayloadForm::Packed(packed) => packed.topic(),
        }
    }
}

/// The memory in which one packed payload after another is rebuilt.
pub struct PayloadBuffer(Payload);

impl Default for PayloadBuffer {
    fn default() -> Self {
        Self(Payload { key: [0; 16], valid_until_ms: 0, topic: None, data: Vec::new() })
    }
}

impl PayloadBuffer {
    /// Returns the whole payload.
    pub fn load<'a>(&'a mut self, scanned: ScanPayload<'a>) -> ExecutedPayload<'a> {
        let ScanPayload { chain_id, at, time_ms, form } = scanned;
        let payload = match form {
            PayloadForm::Whole(payload) => payload,
            PayloadForm::Packed(packed) => {
                packed.copy_to(&mut self.0);
                &self.0
            }
        };
        ExecutedPayload { chain_id, at, time_ms, payload }
    }
}
