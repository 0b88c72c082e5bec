//! Rows whose content the owner withholds. Their position, time and id are still proved.
//!
//! In an extract, the order and its reason are only claims. A bundle also proves the orders.

use crate::verified::date;
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_erasure::{PROTECTED_TOPICS, REASONS};
use cretoai_types::{Hash, Sequence, Topic};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fmt};

/// Further rows are only counted.
const MAX_LISTED: usize = 1_000;
/// More orders than a bundle can prove.
const MAX_CITED: usize = 100_000;
const MAX_PRINTED: usize = 5;

/// Whether an extract of this topic may have erased rows.
#[must_use]
pub fn is_erasable(topic: &Topic) -> bool {
    !PROTECTED_TOPICS.contains(&topic.as_str())
}

/// What an extract has in place of a payload's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Erasure {
    /// The record that is claimed to hold the order.
    pub order: Sequence,
    /// The code of the claimed reason.
    pub reason: u8,
}

impl Erasure {
    /// The name of the reason, or its code if that is unknown.
    #[must_use]
    pub fn reason_name(&self) -> String {
        let name = REASONS.get(usize::from(self.reason));
        name.map_or_else(|| self.reason.to_string(), |name| (*name).to_owned())
    }
}

/// A payload without its content. It is proved only once the whole file has verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErasedRow {
    /// The sequence of its record.
    pub sequence: Sequence,
    /// Its position in that record.
    pub index: u32,
    /// The record's time, in Unix milliseconds.
    pub time_ms: u64,
    /// Its id.
    pub id: Hash,
    /// The owner's claim.
    pub erasure: Erasure,
}

impl ErasedRow {
    /// The row as reports list it.
    #[must_use]
    pub fn to_json(&self) -> Value {
        json!({
            "sequence": self.sequence.0,
            "index": self.index,
            "time": date(self.time_ms),
            "id": self.id.to_string(),
            // The claim can exceed the integers of JavaScript.
            "order": self.erasure.order.to_string(),
            "reason": self.erasure.reason_name(),
        })
    }
}

/// The erased rows of an extract. It displays as their lines in the report.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ErasedRows {
    /// The number of all of them.
    pub count: u64,
    /// The first 1,000.
    pub listed: Vec<ErasedRow>,
    /// The records of the orders that the rows cite.
    pub orders: BTreeSet<Sequence>,
}

impl ErasedRows {
    pub(crate) fn add(&mut self, row: ErasedRow) {
        if self.orders.len() < MAX_CITED {
            self.orders.insert(row.erasure.order);
        }
        self.count += 1;
        if self.listed.len() < MAX_LISTED {
            self.listed.push(row);
        }
    }

    /// Writes a line for each of the first rows, and one for the others.
    pub(crate) fn write_rows(&self, f: &mut fmt::Formatter<'_>, label: &str) -> fmt::Result {
        for row in self.listed.iter().take(MAX_PRINTED) {
            let ErasedRow { sequence, index, id, erasure, .. } = row;
            let (time, order, reason) = (date(row.time_ms), erasure.order, erasure.reason_name());
            writeln!(
                f,
                "{label}: entry {id} at {sequence}-{index} of {time}; claimed order {order}, \
                 reason {reason}"
            )?;
        }
        match self.count.saturating_sub(MAX_PRINTED as u64) {
            0 => Ok(()),
            more => writeln!(f, "{label}: {more} more"),
        }
    }
}

impl fmt::Display for ErasedRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.count > 0 {
            writeln!(
                f,
                "hidden: the content of {} of these entries is missing; only a bundle can prove \
                 the orders that they cite",
                self.count
            )?;
        }
        self.write_rows(f, "hidden")
    }
}
