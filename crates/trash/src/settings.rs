//! The present settings of the program that deletes, which must agree with a stored cutoff.
//!
//! A cutoff outlives the settings that made it, and the code that computed it may be wrong. So the
//! settings arrive here as a person has written them, and this module does its own arithmetic. They
//! can only keep more: without a stored cutoff, no age deletes anything.

use crate::verdict::Reason;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The settings that decide on expired records. The default gives up none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The value of `--max-age-days`.
    pub max_age_days: Option<u64>,
    /// The value of `--expire-ancestors`.
    pub expires_ancestors: bool,
    /// Whether a backup is held by other means than a marker in this directory, such as a marker
    /// of a related chain, or an annotation that has no marker yet.
    pub has_hold: bool,
}

impl Settings {
    /// Returns why the settings keep a record of `time_ms` that a cutoff has given up, if they do.
    /// That cutoff `is_inherited` if it belongs to a chain that continues the record's.
    #[must_use]
    pub const fn objection(self, time_ms: u64, is_inherited: bool, now_ms: u64) -> Option<Reason> {
        match self.max_age_days {
            _ if self.has_hold => Some(Reason::Held),
            None => Some(Reason::NoAge),
            Some(days) if time_ms >= now_ms.saturating_sub(days.saturating_mul(DAY_MS)) => {
                Some(Reason::WithinAge)
            }
            Some(_) if is_inherited && !self.expires_ancestors => Some(Reason::OfAncestor),
            Some(_) => None,
        }
    }
}
