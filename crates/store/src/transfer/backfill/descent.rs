//! Copies the ranges below the base, newest first, and lowers the base with each.

use super::{Backfill, THREAD};
use crate::{
    chain::{
        base::Base,
        lineage::{chain_hash_before, era_ends},
    },
    db::background::run_nicer,
    sealed::files::NewSegment,
    storage::Storage,
    transfer::range::{CertificateGap, MAX_UNCERTIFIED, RangeFetch},
    write::import::{Import, decode_into},
};
use anyhow::{Context, ensure};
use cretoai_archive::{Block, Decoded, Era, SegmentInfo};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{CheckpointCertificate, Genesis, Height, NodeId, Sequence, Tip};
use std::{collections::BTreeMap, time::Duration};

/// Ranges start after a multiple of this, where the range below has a certificate.
const ALIGNMENT: u64 = 64;
/// The target size of a range that becomes a segment.
const SEGMENT_BYTES: u64 = 32 << 20;
/// The target size of a range that becomes rows.
const ROW_BYTES: u64 = 4 << 20;
/// The target number of payloads in a range. Their index rows are held in memory.
const RANGE_PAYLOADS: u64 = 8_192;
/// Votes wait while a batch is written, so index rows go in batches of about this size.
const BATCH_ROWS: usize = 256;
/// The pause between batches. It lets a waiting vote take the write lock, which is not fair.
const BATCH_PAUSE: Duration = Duration::from_micros(200);

/// The backward copy of the records of this chain, or of those of its ancestors.
pub(super) struct Descent {
    eras: Vec<Era>,
    /// The checkpoints that end the eras, and that of the snapshot.
    ends: Vec<CheckpointCertificate>,
    /// The last sequence of the older chains.
    opening: Sequence,
    /// The newest missing record, and the chain hash that it must have.
    pub(super) base: Base,
    /// The number of records to request, estimated from the last range.
    span: u64,
    pub(super) fetch: RangeFetch,
}

impl Descent {
    /// Starts the descent through the chain of `genesis` or through its ancestors, whichever
    /// contains `base`.
    pub(super) fn new(storage: &Storage, genesis: &Genesis, base: Base) -> anyhow::Result<Self> {
        let lineage = storage.chain.lineage()?;
        let opening = genesis.opening();
        let mut eras = Vec::new();
        let (older, own) = lineage.0.split_at(lineage.0.len().saturating_sub(1));
        let chains = if base.sequence > opening { own } else { older };
        for chain in chains {
            eras.extend(chain.eras(&MlDsa87)?);
        }

        let mut ends = era_ends(&lineage);
        ends.extend(genesis.origin.as_ref().map(|origin| origin.checkpoint.clone()));
        ends.extend(storage.backfill.join()?.map(|join| join.certificate));

        let fetch = RangeFetch::new(&[], &[], base.sequence, (base.sequence, base.chain_hash));
        let mut descent = Self { eras, ends, opening, base, span: ALIGNMENT, fetch };
        descent.restart();
        Ok(descent)
    }

    /// Starts to fetch the highest missing range.
    pub(super) fn restart(&mut self) {
        let last = self.base.sequence;
        let allows_gaps = self.fetch.allows_gaps;
        let lowest = if last > self.opening { self.opening.next() } else { Sequence(1) };
        let first = range_start(last, self.span).max(lowest);
        self.fetch = RangeFetch::new(&self.eras, &self.ends, first, (last, self.base.chain_hash));
        self.fetch.allows_gaps = allows_gaps;
    }

    /// Stores a verified range. Returns whether this descent has another one to fetch.
    pub(super) fn store(&mut self, storage: &Storage, segment: NewSegment) -> anyhow::Result<bool> {
        let proven = match self.fetch.first_certified {
            Some(sequence) => Some(sequence),
            None => {
                let proof = storage.proofs.nearest_proof(self.base.sequence.next())?;
                proof.map(|proof| proof.sequence())
            }
        };

        let first = self.fetch.first;
        let is_covered =
            proven.is_some_and(|proven| proven.0.saturating_sub(first.0) < MAX_UNCERTIFIED);
        ensure!(is_covered || self.fetch.allows_gaps, CertificateGap(first));

        // Until the chain runs protocol 2, the store must stay readable by releases of protocol 1.
        let is_compact = storage.chain.is_compact()?;
        ensure!(
            is_compact || !self.fetch.importer.needs_protocol_2,
            "the peer has these records without signatures or with newer evidence, which needs \
             protocol 2"
        );

        let mut import = Import::descending();
        let mut rows = BTreeMap::new();
        let mut oldest = OldestRecord::default();
        let mut index_batches = Vec::new();
        let visit = |block: &Block| {
            if block.info().first == first {
                oldest.add(&block.decode()?);
            }

            if is_compact {
                if import.batch.len() >= BATCH_ROWS {
                    index_batches.push(std::mem::take(&mut import.batch));
                }
                return import.indexer.add_block(&storage.records, &mut import.batch, block);
            }
            decode_into(&mut rows, block)
        };

        let staged = run_nicer(THREAD, Backfill::NICE, || {
            storage.segment_writer.stage_segment(segment, visit)
        })??;
        rows.values().try_for_each(|record| import.add(&storage.records, record))?;
        let info = staged.info.clone();

        let mut batch = import.batch;
        let missing = Sequence(first.0 - 1);
        let base = Base {
            sequence: missing,
            chain_hash: chain_hash_before(&self.ends, first, info.previous),
            // An upper bound: no earlier record has a later time.
            time_ms: if missing == Sequence(0) { 0 } else { info.first_time_ms },
            tips: self.tips_after(missing, &oldest)?,
            joined_ms: self.base.joined_ms,
        };

        // Retention or a snapshot may have moved the base while the range was fetched.
        let pruning = storage.chain.lock_pruning();
        if storage.backfill.backfill_base()?.as_ref() != Some(&self.base) {
            return Ok(false);
        }

        // Readers treat these rows as pruned until the base is lowered, also after a crash.
        for batch in index_batches {
            storage.db.commit_unsynced(batch)?;
            std::thread::sleep(BATCH_PAUSE);
        }

        storage.backfill.put_backfill_base(&mut batch, &base)?;
        if is_compact {
            storage.segment_writer.install_segment(staged, batch, &pruning)?;
        } else {
            storage.db.commit_unsynced(batch)?;
        }

        storage.chain.publish_base(missing);
        self.base = base;
        self.fetch.allows_gaps = false;
        self.span = next_span(&info, if is_compact { SEGMENT_BYTES } else { ROW_BYTES });
        self.restart();
        Ok(missing != Sequence(0) && missing != self.opening)
    }

    /// Returns the decided tips after `sequence`, from its certificate or from the record that
    /// follows.
    fn tips_after(
        &self,
        sequence: Sequence,
        next: &OldestRecord,
    ) -> anyhow::Result<Vec<(NodeId, Tip)>> {
        if sequence <= self.opening {
            return Ok(Vec::new());
        }

        let era = self.eras.iter().find(|era| era.end >= sequence);
        let ids = era.with_context(|| format!("no epoch has record {sequence}"))?.validators.ids();
        if let Some(end) = self.ends.iter().find(|end| end.state.sequence == sequence) {
            return Ok(ids.zip(end.state.tips.iter().copied()).collect());
        }

        Ok(ids
            .zip(&next.cut)
            .map(|(id, tip)| (id, *next.parents.get(&id).unwrap_or(tip)))
            .collect())
    }
}

/// The lanes of the first record of a range.
#[derive(Default)]
struct OldestRecord {
    cut: Vec<Tip>,
    /// The parent of each lane's first vertex in the record.
    parents: BTreeMap<NodeId, Tip>,
}

impl OldestRecord {
    /// Adds a block that starts with or within the record.
    fn add(&mut self, block: &Decoded) {
        let sequence = block.info.first;
        if let Some((record, _)) = block.record(sequence) {
            self.cut.clone_from(&record.proposal.cut);
        }
        for stored in block.vertices.iter().take_while(|stored| stored.sequence == sequence) {
            let header = &stored.header;
            let height = Height(header.height.0.saturating_sub(1));
            self.parents.entry(header.author).or_insert(Tip { height, id: header.parent });
        }
    }
}

/// Returns the start of an aligned range of at least `span` records that ends at `last`.
const fn range_start(last: Sequence, span: u64) -> Sequence {
    Sequence(last.0.saturating_sub(span) / ALIGNMENT * ALIGNMENT + 1)
}

/// Estimates how many records take `bytes`, assuming that they resemble those of `stored`.
fn next_span(stored: &SegmentInfo, bytes: u64) -> u64 {
    let records = stored.last.0 - stored.first.0 + 1;
    let by_bytes = records.saturating_mul(bytes) / stored.bytes.max(1);
    let by_payloads = records.saturating_mul(RANGE_PAYLOADS) / stored.payloads.max(1);
    by_bytes.min(by_payloads).min(records.saturating_mul(8)).max(ALIGNMENT)
}
