//! The executed payloads of a record that have a topic, with their data.

use crate::{History, StorageError};
use cretoai_entry::{Cursor, EntryView, ExecutedPayload};
use cretoai_types::{EncodedVertex, Hash, Outcome, Payload, Sequence};
use std::{ops::Range, sync::atomic::Ordering};

impl History {
    /// Calls `each` with the entries of a record, in order. With `wanted`, which is
    /// sorted, only with those at these positions, and other vertices are not read. Returns the
    /// record's chain hash, or nothing if this node does not have the record.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn entries(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(EntryView),
    ) -> Result<Option<Hash>, StorageError> {
        self.executed(chain_id, sequence, wanted, &mut |it| {
            it.view().into_iter().for_each(&mut *each)
        })
    }

    /// As [`Self::entries`], with the payloads as they are stored.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn executed(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(ExecutedPayload<'_>),
    ) -> Result<Option<Hash>, StorageError> {
        let Some(stored) = self.record_at(sequence)? else { return Ok(None) };
        // The bound is read after the record, whose write raised it first.
        if sequence.0 > self.last_with_topic.load(Ordering::Acquire) {
            return Ok(Some(stored.chain_hash));
        }
        let chain_id = self.domain_of(chain_id, sequence, stored.epoch)?.chain_id;
        let time_ms = stored.record.proposal.time_ms;
        let is_wanted = |index: u32| wanted.is_none_or(|all| all.binary_search(&index).is_ok());
        let mut emit = |index: u32, outcome: Outcome, payload: &Payload| {
            if outcome == Outcome::Executed && payload.topic.is_some() && is_wanted(index) {
                let at = Cursor { sequence: sequence.0, index };
                each(ExecutedPayload { chain_id, at, time_ms, payload });
            }
        };
        let overlaps = |indexes: Range<u32>| {
            wanted.is_none_or(|all| all.iter().any(|index| indexes.contains(index)))
        };
        if self.is_sealed(sequence) {
            let is_held = self.visit_sealed(sequence, overlaps, |first, it| {
                for ((payload, outcome), index) in
                    it.vertex.payloads.iter().zip(&it.outcomes).zip(first..)
                {
                    emit(index, *outcome, payload);
                }
            })?;
            return Ok(is_held.then_some(stored.chain_hash));
        }
        let mut end = 0;
        let Some(finalized) = self.finalized(sequence)? else { return Ok(None) };
        for ((author, tip), outcomes) in finalized.places().zip(&finalized.outcomes) {
            let indexes = end..end + outcomes.len() as u32;
            end = indexes.end;
            if !overlaps(indexes.clone()) {
                continue;
            }
            let bytes = self.encoded_vertex(sequence, author, tip)?;
            let vertex = EncodedVertex::parse(&bytes).map_err(|e| self.unreadable(&e))?;
            for ((payload, outcome), index) in vertex.payloads.iter().zip(outcomes).zip(indexes) {
                if payload.topic.is_some() && is_wanted(index) {
                    emit(index, *outcome, &payload.decode().map_err(|e| self.unreadable(&e))?);
                }
            }
        }
        Ok(Some(finalized.chain_hash))
    }
}
