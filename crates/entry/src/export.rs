//! The framing of an export that a client can resume.

use serde::{Deserialize, Serialize};

/// A line of JSON that precedes some whole lines of an export.
///
/// The stream may end after any frame, as it does before a very long line. The client then
/// continues at `next` with `GET /v1/entries`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ExportFrame {
    /// The size of the lines.
    pub bytes: usize,
    /// The number of their entries.
    pub entries: u64,
    /// How many of those lack their derived fields, because a profile exceeded its budget.
    pub without_fields: u64,
    /// The cursor after the lines. The last frame of a complete export has none.
    pub next: Option<String>,
}

impl ExportFrame {
    /// The value of `Accept` that asks `GET /v1/export` for frames. CSV then has no header.
    pub const MEDIA_TYPE: &'static str = "application/vnd.creto.export-frames";
}
