//! Builds the index rows of records that arrive as segment blocks.

use crate::{Location, Storage, StorageError};
use cretoai_archive::{Block, SegmentError};
use cretoai_types::{Hash, Outcome};
use rocksdb::WriteBatch;
use std::collections::HashMap;

/// The rows of the indexes by id and by topic for consecutive blocks.
pub(super) struct BlockIndexer {
    pub(super) batch: WriteBatch,
    /// The outcomes in the batch. `None` indexes only executed payloads, because whether another
    /// gets a location depends on earlier records.
    decided: Option<HashMap<Hash, Outcome>>,
    /// The position of the next payload in its record.
    index: u32,
}

impl BlockIndexer {
    /// For blocks that follow the records in the store.
    pub(super) fn ascending() -> Self {
        Self { decided: Some(HashMap::new()), ..Self::executed_only() }
    }

    /// For blocks that precede the records in the store.
    pub(super) fn executed_only() -> Self {
        Self { batch: WriteBatch::default(), decided: None, index: 0 }
    }

    pub(super) fn add(&mut self, storage: &Storage, block: &Block) -> Result<(), SegmentError> {
        let decoded = block.decode()?;
        let mut put = || -> Result<(), StorageError> {
            let mut locations = Vec::new();
            for stored in &decoded.vertices {
                let (sequence, vertex) = (stored.sequence, stored.position);
                if vertex == 0 {
                    self.index = 0;
                }
                let payloads = &stored.vertex.payloads;
                storage.put_topics(&mut self.batch, sequence, payloads)?;
                let ids = stored.vertex.payload_ids(&decoded.info.domain);
                let payloads = (0..).zip(ids.into_iter().zip(payloads)).zip(&stored.outcomes);
                for ((position, payload), &outcome) in payloads {
                    let location =
                        Location { sequence, index: self.index, vertex, position, outcome };
                    self.index = self.index.saturating_add(1);
                    locations.extend(match &mut self.decided {
                        Some(decided) => storage.new_location(decided, payload, location)?,
                        None => (outcome == Outcome::Executed).then_some((payload.0, location)),
                    });
                }
            }
            storage.put_locations(&mut self.batch, locations)
        };
        put().map_err(|error| std::io::Error::other(error).into())
    }
}
