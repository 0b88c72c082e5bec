//! Splits the request of a log shipper into events, and reads the rules and profiles of topics.
//!
//! An event is a slice of the request, never a re-serialization. Its content never fails the
//! request: what cannot be parsed is kept as opaque bytes. No parser builds a tree of its input, so
//! memory is bounded by the limits below.

mod encoding;
mod events;
mod field_rule;
pub mod otlp;
pub mod profile;
mod rules;
mod split;
mod subject;
mod text;

pub use encoding::{Encoding, zstd_error};
pub use events::{Event, Events};
pub use field_rule::{Field, FieldRule};
pub use otlp::to_json as otlp_to_json;
pub use rules::{IntakeArguments, Rules, TopicRule, salt_of};
pub use split::{Format, KnownBatches, UnsplitList, dominant_array, split, split_batches};
#[doc(hidden)]
pub use split::{
    NoXmlEvent, XmlEvent, XmlScanner, after_banner, declared_encoding, first_xml_event,
    members_beside, xml_fragment_len,
};
pub use subject::{canonical_object, hec_event};
pub use text::{WideEncoding, charset, decoded};

/// The size of the largest request body as it is sent, in bytes.
pub const MAX_BODY_BYTES: usize = 20 << 20;
/// The size of the largest body after decompression, in bytes.
pub const MAX_DECODED_BYTES: usize = cretoai_entry::MAX_EVENT_BYTES;
/// The most events in one request.
pub const MAX_EVENTS: usize = 250_000;

/// Why a request is rejected. The same request would be rejected again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The body is not what its headers say.
    #[error("{0}")]
    Malformed(String),
    /// The body exceeds [`MAX_DECODED_BYTES`].
    #[error("the request has more than {MAX_DECODED_BYTES} bytes after decoding")]
    TooLarge,
    /// The body exceeds [`MAX_EVENTS`].
    #[error("the request has more than {MAX_EVENTS} events")]
    TooMany,
}

/// The start of an `Idempotency-Key` whose events get their own keys on every route of the intake.
///
/// Journals and spools store only a batch's key. With this prefix it also records the route, so a
/// resumed batch gets the ids of its first attempt.
pub const BATCH_KEY_PREFIX: [u8; 4] = [0xe7, 0xc1, 0xa9, 0x5d];
