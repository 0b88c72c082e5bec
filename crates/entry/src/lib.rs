//! Entries: events that the intake stored, each in a CloudEvents 1.0 JSON envelope.
//!
//! An event comes back from its entry byte for byte. An event that does not fit one payload is
//! stored as [`Part`]s, and its entry is written only after all of them executed, so an entry never
//! refers to a missing part. Parts without an entry are left over from a failed request.
//!
//! [`read`] tells entries, parts and raw payloads apart. `docs/reference/intake.md` has the format.

mod assemble;
mod counts;
mod envelope;
mod export;
mod file_entry;
mod groups;
pub mod json;
mod sources;
mod tape;
mod view;
mod waiting;

pub use assemble::{Assembler, MissingPart};
pub use counts::{Counts, FieldCounts, Interval, Lacking, ValueCount};
pub use envelope::{Content, Entry, Head, Metadata, Part, Stored, is_reserved, read};
pub use export::ExportFrame;
pub use file_entry::{FILE_ENTRY_MEMBERS, IMPORT_ACTION, is_file_entry};
pub use groups::{Group, Groups};
pub use sources::{Bucket, ExpectedSender, RefusedWrite, Source, SourceList, WritingClient};
pub use tape::{Tape, Tokens};
pub use view::{
    Cursor, Delivery, EntryDetails, EntryPage, EntryView, ExecutedPayload, IntakeResult,
};
pub use waiting::WaitingParts;

use aws_lc_rs::{digest, hmac};

/// The size of the largest event, in bytes.
pub const MAX_EVENT_BYTES: usize = 32 << 20;
/// The size of the longest subject, in bytes.
pub const MAX_SUBJECT_BYTES: usize = 512;
/// The sender of entries that a server without authentication accepted.
pub const ANONYMOUS: &str = "anonymous";

/// SHA-256 of `bytes`, in lowercase hexadecimal.
#[must_use]
pub fn sha256(bytes: &[u8]) -> String {
    sha256_text(bytes).as_str().to_owned()
}

/// As [`sha256`], on the stack.
fn sha256_text(bytes: &[u8]) -> const_hex::Buffer<32> {
    let mut text = const_hex::Buffer::new();
    text.format_slice(digest::digest(&digest::SHA256, bytes));
    text
}

/// HMAC-SHA-256 of `bytes` with `salt` as the key, in lowercase hexadecimal.
#[must_use]
pub fn salted(salt: &[u8], bytes: &[u8]) -> String {
    const_hex::encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, salt), bytes))
}

/// A subject as it is stored and searched: cut to [`MAX_SUBJECT_BYTES`].
#[must_use]
pub fn clip_subject(subject: &str) -> &str {
    &subject[..subject.floor_char_boundary(MAX_SUBJECT_BYTES)]
}

/// Whether a media type is `application/json` or ends in `+json`.
#[must_use]
pub fn is_json(content_type: &str) -> bool {
    if content_type == "application/json" {
        return true;
    }
    let essence = content_type.split(';').next().unwrap_or_default().trim().as_bytes();
    essence.eq_ignore_ascii_case(b"application/json")
        || essence.last_chunk::<5>().is_some_and(|end| end.eq_ignore_ascii_case(b"+json"))
}
