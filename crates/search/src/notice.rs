//! A remark on a search that both people and programs can use.

/// One warning or one piece of advice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The name that programs match. It is part of the HTTP API and never changes.
    pub code: &'static str,
    /// The sentence for people. Any release may reword it.
    pub message: String,
}

impl Notice {
    /// Creates a notice.
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}
