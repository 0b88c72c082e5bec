//! What the Elastic Common Schema (ECS) says about the types of fields.
//!
//! Elasticsearch goes by the mapping of a field, and events have none. KQL assumes that of ECS, in
//! which all strings are keywords unless this module names them.

use super::{Field, Wildcard, term::is_timestamp};

/// The fields that are text.
const TEXTS: [&str; 2] = ["message", "error.message"];
const DATES: [&str; 4] = ["event.created", "event.ingested", "event.start", "event.end"];
/// The keywords that have the multi-field `.text`, by the object that holds them. ECS also nests
/// these objects in others, as in `source.user.name`.
const WITH_TEXT: [(&[&str], &[&str]); 10] = [
    (&["user", "user.changes", "user.effective", "user.target"], &["name", "full_name"]),
    (
        &["process", "process.parent"],
        &["name", "command_line", "executable", "title", "working_directory"],
    ),
    (&["file"], &["path", "target_path"]),
    (&["url", "user_agent"], &["full", "original"]),
    (&["os"], &["name", "full"]),
    (&["organization", "technique", "subtechnique"], &["name"]),
    (&["request.body", "response.body"], &["content"]),
    (&["error"], &["stack_trace"]),
    (&["email"], &["subject"]),
    (&["vulnerability"], &["description"]),
];

pub(super) fn is_text(path: &str) -> bool {
    TEXTS.contains(&path)
}

/// Whether a field is a date in ECS, or by its name.
pub(super) fn is_date(field: &Field) -> bool {
    is_timestamp(field) || DATES.contains(&field.name())
}

fn has_text_multi_field(path: &str) -> bool {
    let Some((parent, name)) = path.rsplit_once('.') else { return false };
    let is_parent = |object: &&str| {
        parent.strip_suffix(object).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    WITH_TEXT.iter().any(|(objects, names)| names.contains(&name) && objects.iter().any(is_parent))
}

/// Whether a pattern of field names selects the member at a path as text.
pub(crate) fn selects_text(names: &[String], path: &str) -> bool {
    if is_text(path) {
        return Wildcard::fits(names, path);
    }
    has_text_multi_field(path) && Wildcard::fits(names, &format!("{path}.text"))
}
