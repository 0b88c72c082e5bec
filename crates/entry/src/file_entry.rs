//! File entries: the entries with which `cretoai import` describes the files that it has read.
//!
//! They are not events of the log, so counts that are compared with the log leave them out. Any
//! sender can write one, so nothing may drop them silently.

/// The action of a file entry. A server's index knows file entries by it.
pub const IMPORT_ACTION: &str = "creto.import";

/// The members of a file entry.
pub const FILE_ENTRY_MEMBERS: [&str; 8] =
    ["action", "bytes", "events", "file", "format", "newEvents", "sha256", "subject"];

/// Whether an entry's event is a file entry.
///
/// Every release of `import` writes the action as the first member, without spaces. Only that form
/// counts, so that the verifiers of all languages agree without parsing JSON or deriving fields.
///
/// ```
/// use cretoai_entry::is_file_entry;
///
/// assert!(is_file_entry(br#"{"action":"creto.import","bytes":5120}"#));
/// assert!(!is_file_entry(br#"{"action":"creto.imported"}"#));
/// assert!(!is_file_entry(br#"{"user":"ada","request":{"action":"creto.import"}}"#));
/// ```
#[must_use]
pub fn is_file_entry(event: &[u8]) -> bool {
    let action = event.strip_prefix(br#"{"action":""#);
    let rest = action.and_then(|action| action.strip_prefix(IMPORT_ACTION.as_bytes()));
    rest.is_some_and(|rest| rest.starts_with(b"\""))
}
