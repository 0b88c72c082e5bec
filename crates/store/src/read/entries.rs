//! The executed payloads of a record that have a topic, with their data.

use crate::{History, StorageError};
use cretoai_entry::{Cursor, EntryView};
use cretoai_types::{EncodedVertex, Hash, Outcome, Sequence};
use std::sync::atomic::Ordering;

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
        let Some(stored) = self.record_at(sequence)? else { return Ok(None) };
        // The bound is read after the record, whose write raised it first.
        if sequence.0 > self.last_with_topic.load(Ordering::Acquire) {
            return Ok(Some(stored.chain_hash));
        }
        let Some(finalized) = self.finalized(sequence)? else { return Ok(None) };
        let chain_id = self.domain_of(chain_id, sequence, finalized.epoch)?.chain_id;
        let time_ms = finalized.record.proposal.time_ms;
        let is_wanted = |index: u32| wanted.is_none_or(|all| all.binary_search(&index).is_ok());
        let mut end = 0;
        for ((author, tip), outcomes) in finalized.places().zip(&finalized.outcomes) {
            let indexes = end..end + outcomes.len() as u32;
            end = indexes.end;
            if !indexes.clone().any(is_wanted) {
                continue;
            }
            let bytes = self.encoded_vertex(sequence, author, tip)?;
            let vertex = EncodedVertex::parse(&bytes).map_err(|e| self.unreadable(&e))?;
            for ((payload, outcome), index) in vertex.payloads.iter().zip(outcomes).zip(indexes) {
                let Some(topic) = &payload.topic else { continue };
                if *outcome != Outcome::Executed || !is_wanted(index) {
                    continue;
                }
                let data = payload.decode().map_err(|e| self.unreadable(&e))?.data;
                let (id, at) = (payload.id(chain_id), Cursor { sequence: sequence.0, index });
                if let Some(entry) = EntryView::new(&id, at, time_ms, topic.as_str(), &data) {
                    each(entry);
                }
            }
        }
        Ok(Some(finalized.chain_hash))
    }
}
