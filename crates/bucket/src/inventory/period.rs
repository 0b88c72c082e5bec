//! Finds the records of a period among those before the newest backup, for extracts and for expiry.

use super::{Inventory, Span};
use crate::BackupError;
use cretoai_archive_rules::expiry::last_expired;
use cretoai_types::Hash;
use jiff::Timestamp;

impl Inventory {
    /// Returns the spans before the newest backup that an extract from `since_ms` on reads.
    ///
    /// They start with a record before that time, or with the ledger's first, because only that
    /// proves that the period is whole. Later ones may be faulty.
    pub(crate) async fn spans_since(&self, since_ms: u64) -> Result<&[Span], BackupError> {
        let readable: Vec<&Span> = self.older_spans().collect();
        let next = readable.get(count_before(&readable, since_ms).await?);
        let position = |first: u64| self.spans.partition_point(|span| span.last < first);
        let end = position(self.head.first());
        let start = next.map_or(end, |span| position(span.first));

        let previous = self.spans[..start].last();
        if previous.is_some_and(|span| span.fault.is_none()) {
            return Ok(&self.spans[start - 1..end]);
        }

        let first_ms = match self.spans.get(start) {
            Some(span) if span.first == 1 => return Ok(&self.spans[..end]),
            Some(span) => span.times().await?.0,
            None => u64::MAX,
        };
        if first_ms < since_ms {
            return Ok(&self.spans[start..end]);
        }

        let cutoff = self.repository().cutoffs().newest(&self.head.cluster).await?;
        let reason = match (previous, cutoff) {
            (Some(span), _) => self.describe_hole(span),
            (None, Some(cutoff)) if self.is_expired => {
                return Err(BackupError::Expired(Box::new(cutoff)));
            }
            (None, _) => format!("the archive starts at sequence {}", self.first()),
        };
        let time = Timestamp::from_millisecond(first_ms.cast_signed()).unwrap_or(Timestamp::MAX);
        Err(BackupError::Settings(format!(
            "the whole period cannot be proved; set --since after {time}: {reason}"
        )))
    }

    /// Describes the hole that a faulty span is in.
    pub(crate) fn describe_hole(&self, span: &Span) -> String {
        let hole = self.holes.iter().find(|hole| hole.last >= span.first);
        hole.map_or_else(|| format!("{span} cannot be read"), ToString::to_string)
    }

    /// Returns the earliest time from which one extract proves all later records.
    pub(crate) async fn provable_since(&self) -> Result<u64, BackupError> {
        let oldest = self.spans.iter().rev().take_while(|span| span.fault.is_none()).last();
        match oldest.filter(|span| span.first > 1) {
            Some(span) => Ok(span.times().await?.0.saturating_add(1)),
            None => Ok(0),
        }
    }

    /// Returns the last sequence before the newest backup that may expire if all records from
    /// `before_ms` on stay, and the chain hash after it.
    ///
    /// # Errors
    /// The bucket failed, or an object is damaged.
    pub async fn older_cutoff(&self, before_ms: u64) -> Result<Option<(u64, Hash)>, BackupError> {
        let readable: Vec<&Span> = self.older_spans().collect();
        let last = last_expired(count_before(&readable, before_ms).await?, readable.len());
        Ok(last.map(|index| (readable[index].last, readable[index].chain_hash)))
    }
}

impl Span {
    /// Returns the unverified times of the span's first and last record, in Unix milliseconds.
    pub(crate) async fn times(&self) -> Result<(u64, u64), BackupError> {
        let content = self.download().await?.clip(self.first..=self.last);
        let content = content.map_err(|fault| self.error(fault))?;
        content.times().map(std::ops::RangeInclusive::into_inner).ok_or_else(|| {
            BackupError::Damaged { object: self.to_string(), why: "it lacks them".to_owned() }
        })
    }
}

/// Counts the spans that end before a time. It reads a logarithmic number of them.
async fn count_before(spans: &[&Span], time_ms: u64) -> Result<usize, BackupError> {
    let (mut low, mut high) = (0, spans.len());
    while low < high {
        let middle = low.midpoint(high);
        if spans[middle].times().await?.1 < time_ms {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}
