//! The limits of a query, in either syntax.

use super::token::{Mistake, mistake};
use nom::Err;
use std::cell::Cell;

/// A gateway sends the query to its nodes in a request whose head has at most 32 KiB.
const MAX_ENCODED_BYTES: usize = 28_000;
/// Preparing a phrase takes quadratic time.
const MAX_VALUE_BYTES: usize = 2_048;
const MAX_DEPTH: usize = 32;
/// Each term may be evaluated for every entry of a scan. Elasticsearch has the same default.
const MAX_TERMS: usize = 1_024;
/// Each term of a list such as `name:(1 OR 2)` has its own copy of the name.
const MAX_NAME_BYTES: usize = BASE_TERMS * MAX_VALUE_BYTES;

/// The budgets of scans are sized for a query with at most this many terms.
pub(super) const BASE_TERMS: usize = 64;

/// How much of the limits a query has used so far.
#[derive(Default)]
pub(super) struct Usage {
    terms: Cell<usize>,
    name_bytes: Cell<usize>,
}

impl Usage {
    /// Starts to count for a text, unless it is too long.
    pub(super) fn of(text: &str) -> Result<Self, Err<Mistake>> {
        let mut encoded = 0;
        let excess = text.char_indices().find(|(_, character)| {
            encoded += if character.is_ascii_alphanumeric() { 1 } else { 3 * character.len_utf8() };
            encoded > MAX_ENCODED_BYTES
        });
        let Some((offset, _)) = excess else { return Ok(Self::default()) };
        let problem = format!("a query has at most {MAX_ENCODED_BYTES} bytes when percent-encoded");
        Err(mistake(&text[offset..], problem))
    }

    pub(super) fn add_terms(&self, at: &str, count: usize) -> Result<(), Err<Mistake>> {
        self.terms.update(|terms| terms + count);
        if self.terms.get() > MAX_TERMS {
            return Err(mistake(at, format!("a query has at most {MAX_TERMS} terms")));
        }
        Ok(())
    }

    /// Counts the name of the field that a term tests.
    pub(super) fn add_name(&self, at: &str, name: &str) -> Result<(), Err<Mistake>> {
        self.name_bytes.update(|bytes| bytes + name.len());
        if self.name_bytes.get() > MAX_NAME_BYTES {
            return Err(mistake(at, "this list has too many values for so long a name"));
        }
        Ok(())
    }

    pub(super) fn terms(&self) -> usize {
        self.terms.get()
    }
}

/// Returns the depth inside a group or a negation.
pub(super) fn descend(at: &str, depth: usize) -> Result<usize, Err<Mistake>> {
    if depth == MAX_DEPTH {
        return Err(mistake(at, format!("a query is nested at most {MAX_DEPTH} deep")));
    }
    Ok(depth + 1)
}

/// Checks the size of the name or the value that lies between `at` and `rest`.
pub(super) fn check_value(at: &str, rest: &str) -> Result<(), Err<Mistake>> {
    if at.len() - rest.len() > MAX_VALUE_BYTES {
        return Err(mistake(at, format!("a name or a value has at most {MAX_VALUE_BYTES} bytes")));
    }
    Ok(())
}
