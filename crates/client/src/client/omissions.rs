//! Decides whether a search or a count has left out matches.
//!
//! Records that have expired as planned, and entries that an order hides, are no longer part of the
//! ledger. A result without them is complete.

use crate::server::Error;
use cretoai_entry::Counts;

/// What the responses to one search or count could not read.
#[derive(Clone, Debug, Default)]
pub(super) struct Omissions {
    /// The server's first record, if the period starts before it.
    first_held: Option<u64>,
    /// Whether the records before that one have expired.
    has_expired: bool,
    /// The code and the sentence of a warning about records within the period.
    skipped: Option<(String, String)>,
    /// The events that may match, but that the server could not evaluate.
    pub(super) unevaluated: u64,
    /// Whether a server has dropped values or groups that the result needs.
    pub(super) lacks_groups: bool,
}

/// The members of one response that say how much of the period it covers.
pub(super) struct Coverage<'a> {
    pub(super) complete: bool,
    pub(super) from: u64,
    pub(super) warning: Option<&'a str>,
    pub(super) warning_codes: &'a [String],
    pub(super) advice_codes: &'a [String],
}

impl Omissions {
    pub(super) fn add(&mut self, response: &Coverage<'_>) {
        self.has_expired |= response.advice_codes.iter().any(|code| code == "records_expired");
        if response.complete {
            return;
        }

        let mut codes = response.warning_codes.iter();
        match codes.find(|code| matches!(code.as_str(), "damaged_records" | "catching_up")) {
            Some(code) => {
                self.skipped = Some((code.clone(), response.warning.unwrap_or(code).to_owned()));
            }
            None => self.first_held = Some(response.from),
        }
    }

    /// Forgets that the period starts before the server's first record, for a reader that ends
    /// before it gets there.
    pub(super) fn ignoring_start(&self) -> Self {
        Self { first_held: None, ..self.clone() }
    }

    /// Only the records that were not read, without the events that were not evaluated.
    pub(super) fn of_records(&self) -> Self {
        Self { unevaluated: 0, ..self.clone() }
    }

    /// Returns the error of an incomplete result. That of a count carries what was counted.
    pub(super) fn check(&self, counts: Option<&Counts>) -> Result<(), Error> {
        let mut causes = Vec::from_iter(self.skipped.clone());
        if let Some(first) = self.first_held.filter(|_| !self.has_expired) {
            let reason = format!(
                "the server holds no records before {first}; start the period later, or ask a \
                 gateway that has a history reader"
            );
            causes.push(("pruned".to_owned(), reason));
        }
        if self.unevaluated > 0 {
            let reason = format!(
                "events that may match were too costly to evaluate in full: {}; narrow the query \
                 by topic, sender or period",
                self.unevaluated
            );
            causes.push(("unevaluated".to_owned(), reason));
        }
        if self.lacks_groups {
            let reason = "the server has dropped some values or groups, so the counts are lower \
                          bounds; count fewer fields, or fields with fewer values";
            causes.push(("too_many_groups".to_owned(), reason.to_owned()));
        }
        if causes.is_empty() {
            return Ok(());
        }

        let (codes, reasons): (Vec<String>, Vec<String>) = causes.into_iter().unzip();
        let counts = counts.cloned().map(Box::new);
        Err(Error::Incomplete { codes, reason: reasons.join("; "), counts })
    }
}
