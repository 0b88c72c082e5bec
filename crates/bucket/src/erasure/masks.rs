//! Computes which entries are hidden in a ledger that may have been restored to an earlier point.
//!
//! An erasure order is *kept* if its record is still part of the ledger, and *discarded* if a
//! restore has gone back to before it.
//!
//! Nodes know only the orders that were kept. A discarded `hide` still applies to the kept records,
//! which the restore therefore leaves off the nodes. A discarded `show` cancels only discarded
//! orders, so that readers hide whatever the nodes do.

use crate::{
    BackupError,
    format::order::{ChainOrder, OrderName},
};
use cretoai_erasure::{Masks, Position, RecordedOrder, Span, Verb};
use cretoai_types::Hash;
use std::collections::BTreeMap;

/// The orders that a bucket names for one lineage.
#[derive(Debug, Default)]
pub struct Orders {
    /// The last sequence of each chain that belongs to the ledger, unless that chain goes on.
    pub(crate) ends: BTreeMap<Hash, u64>,
    pub(crate) readable: Vec<ChainOrder>,
    /// The orders that are named, but of which no copy can be read.
    pub(crate) lost: Vec<OrderName>,
}

impl Orders {
    /// Returns the masks of the readable orders. [`Self::check`] says whether those suffice.
    pub fn masks(&self) -> Masks {
        let shows: Vec<_> = self.discarded(Verb::Show).map(|show| show.order).collect();
        let hides = self.discarded(Verb::Hide).filter_map(|mut hide| {
            for target in &mut hide.order.targets {
                let later = shows.iter().filter(|show| show.time_ms > hide.order.time_ms);
                let shown = later
                    .flat_map(|show| &show.targets)
                    .filter(|shown| shown.topic == target.topic);
                for span in shown.flat_map(|shown| &shown.spans) {
                    subtract(&mut target.spans, *span);
                }
            }
            hide.order.targets.retain(|target| !target.spans.is_empty());
            (!hide.order.targets.is_empty()).then_some(hide)
        });

        hides.chain(self.kept().cloned()).collect()
    }

    /// Fails if a lost order may hide a record from `first` on.
    pub fn check(&self, first: u64) -> Result<(), BackupError> {
        self.lost_from(first)
            .next()
            .map_or(Ok(()), |name| Err(BackupError::OrderLost(name.sequence)))
    }

    /// Adds the orders of other chains.
    pub(crate) fn extend(&mut self, other: &Self) {
        self.ends.extend(&other.ends);
        self.readable.extend_from_slice(&other.readable);
        self.lost.extend_from_slice(&other.lost);
    }

    /// Yields the lost orders that may hide a record from `first` on.
    pub(crate) fn lost_from(&self, first: u64) -> impl Iterator<Item = &OrderName> {
        self.lost.iter().filter(move |name| {
            crate::guard!(LostOrderWithholds, first <= name.last.min(self.end(&name.chain_id)))
        })
    }

    /// Returns true if nodes with the kept records from `first` on may find a `hide` order in them.
    pub(crate) fn has_kept_hide(&self, first: u64) -> bool {
        self.kept().any(|kept| kept.sequence >= first && kept.order.verb == Verb::Hide)
            || self.lost_from(first).next().is_some()
    }

    /// Returns the sequence of the last order that a chain is known to have recorded.
    pub(crate) fn last_recorded_by(&self, chain_id: Hash) -> Option<u64> {
        let readable = self.readable.iter().map(|(chain, order)| (*chain, order.sequence));
        let all = readable.chain(self.lost.iter().map(|name| (name.chain_id, name.sequence)));
        all.filter(|(chain, _)| *chain == chain_id).map(|(_, sequence)| sequence).max()
    }

    /// Returns true if a restore up to `last` leaves out an order of a chain that has the record
    /// `checkpoint`. That order may hide events of the tail there, or their resubmitted copies.
    pub(crate) fn may_hide_tail(&self, checkpoint: u64, last: u64) -> bool {
        let mut sharing = self.ends.iter().filter(|(_, shared)| **shared >= checkpoint);
        sharing.any(|(chain_id, shared)| self.last_recorded_by(*chain_id) > Some(last.min(*shared)))
    }

    /// Returns the readable orders that are kept, or that one of `chains` has recorded.
    pub(crate) fn kept_or_recorded_by(&self, chains: &[Hash]) -> Self {
        let mut readable = self.readable.clone();
        readable
            .retain(|(chain, order)| chains.contains(chain) || order.sequence <= self.end(chain));
        Self { ends: self.ends.clone(), readable, lost: Vec::new() }
    }

    /// Returns the last record from `first` on with an entry that only discarded orders hide. Fails
    /// if a discarded order that is lost may hide a later one.
    pub(crate) fn last_hidden_by_discarded(&self, first: u64) -> Result<Option<u64>, BackupError> {
        let all = self.masks();
        let kept = Masks::from_iter(self.kept().cloned());

        // A run of such positions ends with a span, or just before one.
        let targets = all.orders().iter().flat_map(|recorded| &recorded.order.targets);
        let ends = targets.flat_map(|target| {
            let ends = target
                .spans
                .iter()
                .flat_map(|span| predecessor(span.first).into_iter().chain([span.last]));
            ends.filter(|position| {
                all.get(&target.topic, *position).is_some()
                    && kept.get(&target.topic, *position).is_none()
            })
        });
        let last = ends.map(|(sequence, _)| sequence).max().filter(|last| *last >= first);

        let mut lost = self.lost_from(last.map_or(first, |last| last.saturating_add(1)));
        match lost.find(|name| name.sequence > self.end(&name.chain_id)) {
            Some(name) => Err(BackupError::OrderLost(name.sequence)),
            None => Ok(last),
        }
    }

    /// Returns the last sequence of a chain that belongs to the ledger.
    fn end(&self, chain_id: &Hash) -> u64 {
        self.ends.get(chain_id).copied().unwrap_or(u64::MAX)
    }

    /// Yields the readable orders whose records belong to the ledger.
    fn kept(&self) -> impl Iterator<Item = &RecordedOrder> {
        self.readable
            .iter()
            .filter(|(chain_id, order)| order.sequence <= self.end(chain_id))
            .map(|(_, order)| order)
    }

    /// Yields the discarded orders with this verb, clipped to the kept records. Later sequences
    /// name other records now.
    fn discarded(&self, verb: Verb) -> impl Iterator<Item = RecordedOrder> {
        self.readable.iter().filter_map(move |(chain_id, recorded)| {
            let end = self.end(chain_id);
            let is_selected = recorded.sequence > end && recorded.order.verb == verb;
            let mut clipped = is_selected.then(|| recorded.clone())?;
            if crate::guard!(DiscardedOrdersAreClipped) {
                for target in &mut clipped.order.targets {
                    let after_end = Span { first: (end + 1, 0), last: (u64::MAX, u32::MAX) };
                    subtract(&mut target.spans, after_end);
                }
            }
            Some(clipped)
        })
    }
}

/// Removes the positions of `cut` from `spans`.
fn subtract(spans: &mut Vec<Span>, cut: Span) {
    let parts = spans.iter().flat_map(|span| {
        [
            predecessor(cut.first).map(|last| Span { last: last.min(span.last), ..*span }),
            successor(cut.last).map(|first| Span { first: first.max(span.first), ..*span }),
        ]
    });
    *spans = parts.flatten().filter(|span| span.first <= span.last).collect();
}

fn predecessor((sequence, index): Position) -> Option<Position> {
    index
        .checked_sub(1)
        .map(|index| (sequence, index))
        .or_else(|| Some((sequence.checked_sub(1)?, u32::MAX)))
}

fn successor((sequence, index): Position) -> Option<Position> {
    index
        .checked_add(1)
        .map(|index| (sequence, index))
        .or_else(|| Some((sequence.checked_add(1)?, 0)))
}
