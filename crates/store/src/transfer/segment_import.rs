//! Writes the records of a restore directly as segments.
//!
//! Invariant: a segment is installed, together with the restore's progress, only when a certificate
//! covers its last record. An interrupted restore continues after the last installed segment.

use super::importer::{ImportError, Importer};
use crate::{
    chain::lineage::{Progress, era_ends},
    error::StorageError,
    schema::{CONSENSUS, keys::PROGRESS},
    storage::Storage,
    write::indexer::Indexer,
};
use cretoai_archive::{Block, Frame, Lineage, Replay};
use cretoai_types::encode;
use rocksdb::WriteBatch;

/// A segment ends at the next certificate once it has this size.
const SEGMENT_BYTES: u64 = 64 << 20;
/// It also ends there once it has this many payloads, which bounds the index rows in memory.
const SEGMENT_PAYLOADS: u64 = 250_000;

/// The segment that a restore is writing. After an error it must be dropped.
pub struct SegmentImport {
    importer: Importer,
    /// The number of payloads before the open segment.
    payloads_before: Option<u64>,
}

impl SegmentImport {
    /// Imports records of a verified lineage.
    #[must_use]
    pub fn new(lineage: &Lineage) -> Self {
        let certificates = era_ends(lineage);
        let importer = Importer { certificates, strips_signatures: true, ..Importer::default() };
        Self { importer, payloads_before: None }
    }

    /// Verifies the next block and copies it.
    ///
    /// # Errors
    /// [`ImportError`].
    pub fn add_block(
        &mut self,
        storage: &Storage,
        replay: &mut Replay,
        block: Block,
    ) -> Result<(), ImportError> {
        self.payloads_before.get_or_insert(replay.payloads());
        self.importer.add_block(&storage.segment_writer, replay, block)?;
        Ok(self.commit_if_full(storage, replay)?)
    }

    /// Verifies the next frame and writes it. A vertex loses its signature.
    ///
    /// # Errors
    /// [`ImportError`].
    pub fn add_frame(
        &mut self,
        storage: &Storage,
        replay: &mut Replay,
        frame: Frame,
    ) -> Result<(), ImportError> {
        self.payloads_before.get_or_insert(replay.payloads());
        self.importer.add_frame(&storage.segment_writer, replay, frame)?;
        Ok(self.commit_if_full(storage, replay)?)
    }

    /// Installs the open segment, if a certificate covers all of it.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn commit(&mut self, storage: &Storage, replay: &Replay) -> Result<(), StorageError> {
        let is_certified =
            replay.is_between_records() && self.importer.certified == Some(replay.sequence());
        let Some(segment) = self.importer.segment.take_if(|_| is_certified) else { return Ok(()) };

        self.payloads_before = None;
        let mut indexer = Indexer::default();
        let mut batch = WriteBatch::default();
        let staged = storage.segment_writer.stage_segment(segment, |block| {
            indexer.add_block(&storage.records, &mut batch, block)
        })?;

        let progress = Progress {
            sequence: staged.info.last,
            chain_hash: staged.info.chain_hash,
            payloads: replay.payloads(),
            time_ms: staged.info.last_time_ms,
        };

        storage.topics.put_filed(&mut batch, progress.sequence)?;
        storage.db.put(&mut batch, CONSENSUS, PROGRESS, &encode(&progress))?;
        storage.segment_writer.install_segment(staged, batch, &storage.chain.lock_pruning())
    }

    fn commit_if_full(&mut self, storage: &Storage, replay: &Replay) -> Result<(), StorageError> {
        let is_full = self
            .importer
            .segment
            .as_ref()
            .is_some_and(|segment| segment.writer.bytes() >= SEGMENT_BYTES)
            || self
                .payloads_before
                .is_some_and(|before| replay.payloads() - before >= SEGMENT_PAYLOADS);
        if is_full { self.commit(storage, replay) } else { Ok(()) }
    }
}
