//! What a read selects, as the access record compares and describes it.
//!
//! The rule: an entry may describe more than its requests return, and never less.

use super::redaction::parameters;
use axum::http::Uri;

pub(crate) struct Selection {
    /// The parameters that the entry shows.
    pub(crate) parameters: Vec<(String, String)>,
    /// The position where the read starts, if an entry with a lower one covers it.
    pub(crate) from: Option<u64>,
}

impl Selection {
    pub(crate) fn of(uri: &Uri) -> Self {
        let (path, mut parameters) = (uri.path(), parameters(uri));
        parameters.retain_mut(|(name, value)| match name.as_str() {
            // The suffix is the clock against which a relative period is resolved.
            "cursor" if path.starts_with("/v1/extracts/") => {
                let Some(suffix) = value.find('@') else { return false };
                *value = value.split_off(suffix);
                true
            }
            // A cursor makes a stream replay history. Elsewhere it moves within the result.
            "cursor" => is_stream(path),
            // The chain of a position selects nothing.
            "chain" => path == "/v1/genesis",
            // The explorer's histogram counts up to the head, which each new entry would move.
            "to" => !matches!(path, "/v1/sources" | "/v1/counts"),
            _ => true,
        });
        let given: Vec<_> = parameters.iter().filter(|(name, _)| name == "from").collect();
        let from = match given.as_slice() {
            // Only these routes are known to start at the oldest record by default.
            [] => matches!(path, "/v1/entries" | "/v1/sources" | "/v1/counts").then_some(0),
            [(_, value)] => value.parse().ok(),
            _ => None,
        };
        Self { parameters, from }
    }

    /// The parameters that must equal those of a covering entry.
    pub(crate) fn fixed(&self) -> Vec<&(String, String)> {
        self.parameters.iter().filter(|(name, _)| self.from.is_none() || name != "from").collect()
    }
}

pub(crate) fn is_stream(path: &str) -> bool {
    path.starts_with("/v1/stream")
}
