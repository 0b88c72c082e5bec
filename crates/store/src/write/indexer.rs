//! Builds the rows of the indexes by payload id and by topic, however a record reaches the store.

use super::RecordWriter;
use crate::{error::StorageError, ids::IdIndex, schema::rows::Location};
use cretoai_archive::{Block, SegmentError};
use cretoai_types::{Hash, Outcome, Payload, Sequence, encode};
use rocksdb::WriteBatch;
use std::collections::HashMap;

/// Indexes the consecutive vertices of one write batch. Call [`Self::flush`] before the commit.
#[derive(Default)]
pub(crate) struct Indexer {
    /// Whether to leave out payloads that did not execute, whose rows depend on earlier records.
    executed_only: bool,
    /// Whether to leave out payloads that executed, because an id file will list them.
    skips_executed: bool,
    /// The outcomes in the batch, which the database does not have yet.
    decided: HashMap<Hash, Outcome>,
    /// The outcomes that are not in `decided` yet. They move there only when a payload that did not
    /// execute needs a lookup, which is rare.
    unmapped: Vec<(Hash, Outcome)>,
    /// The rows that the next flush writes.
    locations: Vec<(Hash, Location)>,
    /// The position of the next payload in its record.
    index: u32,
}

impl Indexer {
    /// Creates an indexer for records that precede those in the store. The default indexer is for
    /// records that follow them.
    pub(crate) fn executed_only() -> Self {
        Self { executed_only: true, ..Self::default() }
    }

    /// Creates an indexer for records that follow those in the store, and that get their id file
    /// before they are read.
    pub(crate) fn without_executed() -> Self {
        Self { skips_executed: true, ..Self::default() }
    }

    /// Adds the payloads of the vertex at a position of a record.
    pub(crate) fn add<'p>(
        &mut self,
        ids: &IdIndex,
        (sequence, vertex): (Sequence, u32),
        payloads: impl Iterator<Item = (Hash, &'p Payload)>,
        outcomes: &[Outcome],
    ) -> Result<(), StorageError> {
        if vertex == 0 {
            self.index = 0;
        }

        for ((position, (id, payload)), &outcome) in (0..).zip(payloads).zip(outcomes) {
            if self.gets_row(ids, id, payload, outcome)? {
                let location = Location { sequence, index: self.index, vertex, position, outcome };
                self.locations.push((id, location));
                self.unmapped.push((id, outcome));
            }
            self.index = self.index.saturating_add(1);
        }
        Ok(())
    }

    /// Adds the rows of both indexes for a block to `batch`.
    pub(crate) fn add_block(
        &mut self,
        writer: &RecordWriter,
        batch: &mut WriteBatch,
        block: &Block,
    ) -> Result<(), SegmentError> {
        let decoded = block.decode()?;
        let added = decoded.vertices.iter().try_for_each(|stored| {
            let vertex = stored.to_vertex();
            let payloads = &vertex.payloads;
            let ids = vertex.payload_ids(&decoded.info.domain);
            writer.topics.put_topics(batch, stored.sequence, payloads)?;
            self.add(
                &writer.ids,
                (stored.sequence, stored.position),
                ids.into_iter().zip(payloads),
                &stored.outcomes,
            )
        });

        added
            .and_then(|()| self.flush(&writer.ids, batch))
            .map_err(|error| std::io::Error::other(error).into())
    }

    /// Writes the added rows in the order of their ids, so that each insertion into the memtable
    /// starts at the previous one. Of two rows with one id, the later one stays.
    pub(crate) fn flush(
        &mut self,
        ids: &IdIndex,
        batch: &mut WriteBatch,
    ) -> Result<(), StorageError> {
        self.locations.sort_by_key(|(id, _)| id.0.first_chunk().copied().map(u64::from_be_bytes));

        let family = ids.rows()?;
        for (id, location) in self.locations.drain(..) {
            batch.put_cf(&family, id.0, encode(&location));
        }
        Ok(())
    }

    /// Returns true if the index must store this outcome of a payload. Only an execution may
    /// replace a final outcome.
    fn gets_row(
        &mut self,
        ids: &IdIndex,
        id: Hash,
        payload: &Payload,
        outcome: Outcome,
    ) -> Result<bool, StorageError> {
        if self.executed_only || matches!(outcome, Outcome::Executed | Outcome::Duplicate { .. }) {
            return Ok(outcome == Outcome::Executed && !self.skips_executed);
        }

        self.decided.extend(self.unmapped.drain(..));
        let earlier = match self.decided.get(&id) {
            Some(earlier) => Some(*earlier),
            None => ids.location_row(&id)?.map(|location| location.outcome),
        };

        Ok(match earlier {
            Some(earlier) => !earlier.is_final(),
            // An earlier copy may have executed in a record that is not here.
            None if outcome == Outcome::Expired => !ids.may_have_executed_before_base(payload)?,
            None => true,
        })
    }
}
