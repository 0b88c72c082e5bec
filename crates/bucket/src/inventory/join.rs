//! Finds the older records that a new backup can take over.

use super::{Inventory, Span};
use cretoai_archive_rules::ranges::covers;
use cretoai_types::Hash;
use std::ops::RangeInclusive;

impl Inventory {
    /// Returns whether the inventory has a readable copy of each of these records.
    pub(crate) fn supplies(&self, records: RangeInclusive<u64>) -> bool {
        let readable = self.spans.iter().filter(|span| span.fault.is_none());
        covers(readable.map(|span| span.first..=span.last), &records)
    }

    /// Returns the spans that a new backup would take over, oldest first. They are readable, and
    /// directly precede the newest backup.
    ///
    /// An ancestor's objects stay where they are, and are copied only to move them to a new key, or
    /// because no manifest names them.
    pub(crate) fn adjoining(&self) -> &[Span] {
        let end = self.spans.partition_point(|span| span.last < self.head.first());
        // If that backup's first object has a fault, even an obsolete mark, another object may
        // supply records on both sides of its start. The spans before that one would leave a gap.
        let straddles = self.spans.get(end).is_some_and(|span| span.first < self.head.first());
        if crate::guard!(TakeoverLeavesNoGap, straddles) {
            return &[];
        }

        let start = self.spans[..end].iter().rposition(|span| span.fault.is_some());
        let readable = &self.spans[start.map_or(0, |hole| hole + 1)..end];

        let needs_takeover = |span: &Span| {
            self.is_own(span)
                || span.key_id() != self.repository().keys().current_id()
                || (span.payloads.is_none()
                    && span.path().is_some_and(|path| self.orphans.contains(&path)))
        };
        &readable[readable.iter().position(needs_takeover).unwrap_or(readable.len())..]
    }

    /// Identifies what a new backup would mend, if anything.
    ///
    /// That is an object that it would replace or take over, or the hole before it if a node still
    /// has those records. `nodes_first` is the oldest record that any node has.
    #[must_use]
    pub fn repair(&self, nodes_first: u64) -> Option<Hash> {
        let is_mended = |span: &&Span| {
            span.fault.is_some() && (span.last >= self.head.first() || span.last >= nodes_first)
        };
        self.spans.iter().rfind(is_mended).or(self.adjoining().last()).map(Span::id)
    }

    /// Returns whether the span is in the chain's own directory, and not in an ancestor's.
    fn is_own(&self, span: &Span) -> bool {
        span.source.dir().is_of_chain(&self.head.chain_id.to_string())
    }
}
