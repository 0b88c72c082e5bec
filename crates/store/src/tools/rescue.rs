//! Imports the certified records that `db repair` cannot read from the damaged store.

use super::peers::{Others, Rebuilt};
use crate::{
    sealed::{files::Staged, salvage::Salvage},
    storage::Storage,
    transfer::range::{RangeFetch, is_unavailable},
    write::import::{FullRecord, decode_into},
};
use anyhow::{Context, ensure};
use cretoai_types::{Hash, Sequence};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// The number of records that are decoded at a time.
const CHUNK: u64 = 32;
/// The time limit of one attempt, which bounds the delay that a Byzantine peer can cause.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The range that was imported last.
#[derive(Default)]
pub(crate) struct Rescue {
    /// The end of that range, also if the import failed.
    last: Sequence,
    staged: Option<Staged>,
    decoded: BTreeMap<Sequence, FullRecord>,
}

impl Rescue {
    /// Returns true if the last attempt included this record.
    pub(crate) fn has_tried(&self, sequence: Sequence) -> bool {
        sequence <= self.last
    }

    /// Imports the rest of the segment with the record `first`, or else the records up to the chain
    /// hash that `next_known` returns. The temporary file lies in the new store.
    pub(crate) fn fetch(
        &mut self,
        [damaged, new]: [&Storage; 2],
        first: Sequence,
        next_known: impl FnOnce() -> (Sequence, Hash),
        others: &mut impl Others,
        rebuilt: &mut Rebuilt,
    ) {
        let segment = damaged.segments.catalog().containing(first).cloned();
        let end = segment.as_ref().map_or_else(next_known, |info| (info.last, info.chain_hash));
        let count = others.count();
        let mut attempt = |start: usize| -> anyhow::Result<Staged> {
            let mut fetch = RangeFetch::of_store(damaged, first, end)?;
            fetch.combine(segment.as_ref().and_then(|info| Salvage::scan(&damaged.segments, info)));
            let mut counts = *rebuilt;
            let began = Instant::now();

            while !fetch.take_local(&new.segment_writer)? {
                ensure!(began.elapsed() < TIMEOUT, "the peers are too slow");
                let record_before = fetch.position().0.0;
                let vertices_before = fetch.importer.vertices;
                let mut steps = (start..count).chain(0..start).map(|peer| {
                    let response = others.fetch_history(peer, &fetch.request());
                    fetch.take_response(&new.segment_writer, &response)
                });

                let step = steps.find(|step| !step.as_ref().is_err_and(is_unavailable));
                step.context("no peer has the records")??;
                counts.records += fetch.position().0.0 - record_before;
                counts.vertices += fetch.importer.vertices - vertices_before;
            }

            ensure!(
                damaged.chain.is_compact()? || !fetch.importer.needs_protocol_2,
                "it needs protocol 2"
            );
            let imported = fetch.finish().context("it is incomplete")?;
            let staged = new.segment_writer.stage_segment(imported, |_| Ok(()))?;
            *rebuilt = counts;
            Ok(staged)
        };

        // A Byzantine peer can spoil an attempt, so each attempt starts with another peer.
        let staged = (0..count.max(1)).find_map(|start| {
            attempt(start).inspect_err(|error| tracing::debug!(%error, "the import failed")).ok()
        });
        *self = Self { last: end.0, staged, decoded: BTreeMap::new() };
    }

    /// Removes a record of the imported range. Records are taken in order.
    pub(crate) fn take(&mut self, sequence: Sequence) -> Option<FullRecord> {
        let staged = self.staged.as_ref().filter(|_| sequence <= self.last)?;
        if !self.decoded.contains_key(&sequence) {
            let segment = staged.open().ok()?;
            let mut decoded = BTreeMap::new();
            let mut blocks = segment.blocks(sequence, Sequence(sequence.0 + CHUNK - 1));
            blocks.try_for_each(|block| decode_into(&mut decoded, &block?)).ok()?;
            self.decoded = decoded;
        }
        self.decoded.remove(&sequence)
    }
}
