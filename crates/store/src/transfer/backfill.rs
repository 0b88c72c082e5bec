//! Copies the restored history into the store of a node that joined after the restore.
//!
//! The genesis fixes the chain hash at the end of that history. Ranges of records are copied
//! backwards from there, so each is verified before it is stored, whichever peer sent it.
//!
//! Invariant: a store in the middle of a backfill looks as if retention had pruned the records that
//! are still missing, so every reader, and any release, handles it. The row `restored/backfill`
//! repeats the sequence of the [`Base`]. Retention or a snapshot moves only the base, which ends
//! the backfill: what was deleted on purpose does not come back.

use super::{
    range::{MAX_UNCERTIFIED, PAGE, RangeFetch, Request, era_ends, page},
    restore::{LINEAGE, PROGRESS, chain_hash_before},
    rows::{Import, decode_into},
};
use crate::{
    Base, CONSENSUS, Progress, Storage, StorageError, consensus::snapshot::BASE, index::Indexer,
    sealed::files::NewSegment, sync::lock,
};
use anyhow::ensure;
use cretoai_archive::{Era, Lineage, SegmentInfo};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{
    CheckpointCertificate, Genesis, Hash, Origin, Outcome, Sequence, decode, encode,
};
use rocksdb::WriteBatch;
use std::{collections::BTreeMap, sync::atomic::Ordering};

const BACKFILL: &[u8] = b"restored/backfill";

/// The largest lineage that a peer can make this node hold.
const MAX_LINEAGE: usize = 64 << 20;
/// The records that one step of the final pass indexes.
const INDEX_STEP: u64 = 256;
/// Ranges start after a multiple of this, where the range below has a certificate.
const ALIGNMENT: u64 = 64;
/// The intended size of a range that becomes a segment, and of one that becomes rows.
const SEGMENT_BYTES: u64 = 32 << 20;
const ROW_BYTES: u64 = 4 << 20;
/// The intended payloads in a range, whose index rows are written in one batch.
const RANGE_PAYLOADS: u64 = 250_000;

impl Storage {
    /// The base, if a backfill was the last to move it.
    pub(crate) fn backfill_base(&self) -> Result<Option<Base>, StorageError> {
        let noted: Option<Sequence> = self.get(CONSENSUS, BACKFILL)?;
        Ok(self.base()?.filter(|base| Some(base.sequence) == noted))
    }

    fn put_backfill_base(
        &self,
        batch: &mut WriteBatch,
        sequence: Sequence,
        chain_hash: Hash,
        time_ms: u64,
    ) -> Result<(), StorageError> {
        let base = Base { sequence, chain_hash, time_ms, tips: Vec::new(), joined_ms: None };
        self.put(batch, CONSENSUS, BASE, &encode(&base))?;
        self.put(batch, CONSENSUS, BACKFILL, &encode(&sequence))
    }
}

/// A backfill in progress. It does no I/O but that of the store.
pub struct Backfill {
    origin: Origin,
    stage: Stage,
}

enum Stage {
    /// The pages of the lineage so far.
    Lineage(Vec<u8>),
    Records(Box<Descent>),
    /// Whether a payload that did not execute gets a location depends on the records before it, so
    /// a final pass goes forwards. It has reached this sequence and counted so many payloads.
    Index(Sequence, u64),
    Done,
}

/// The ranges that are still missing, from the highest down.
struct Descent {
    eras: Vec<Era>,
    /// The checkpoints that end them.
    ends: Vec<CheckpointCertificate>,
    /// The newest missing record, and the chain hash that it must have.
    next: (Sequence, Hash),
    /// The records to ask for, estimated from the last range.
    span: u64,
    fetch: RangeFetch,
}

impl Backfill {
    /// Returns `None` if the store needs no backfill.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn resume(storage: &Storage, genesis: &Genesis) -> anyhow::Result<Option<Self>> {
        let Some(origin) = genesis.origin.clone() else { return Ok(None) };
        // Loads the lineage, so that `has_past` holds from the start.
        storage.past()?;
        let stage = match (storage.restored()?, storage.backfill_base()?) {
            (None, _) if storage.base()?.is_none() => Stage::Lineage(Vec::new()),
            (Some(_), Some(base)) if base.sequence == Sequence(0) => Stage::Index(Sequence(0), 0),
            (Some((lineage, _)), Some(base)) => {
                let mut descent = Descent::new(&lineage, &origin)?;
                descent.next = (base.sequence, base.chain_hash);
                descent.restart();
                Stage::Records(Box::new(descent))
            }
            _ => return Ok(None),
        };
        Ok(Some(Self { origin, stage }))
    }

    /// Whether the history is complete, or retention or a snapshot has made it unnecessary.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    /// The next request for a peer, or `None` if the next step needs no response.
    #[must_use]
    pub fn request(&self) -> Option<Vec<u8>> {
        match &self.stage {
            Stage::Lineage(pages) => Some(encode(&Request::Lineage { offset: pages.len() as u64 })),
            Stage::Records(descent) => Some(descent.fetch.request()),
            Stage::Index(..) | Stage::Done => None,
        }
    }

    /// Discards what the last peer sent but did not prove. Call it before asking another peer.
    pub fn reset(&mut self) {
        match &mut self.stage {
            Stage::Lineage(pages) => *pages = Vec::new(),
            Stage::Records(descent) => descent.restart(),
            Stage::Index(..) | Stage::Done => {}
        }
    }

    /// Asks for no older records, because no other validator has them. They remain pruned.
    pub fn skip_missing(&mut self) {
        match &self.stage {
            Stage::Lineage(_) => self.stage = Stage::Done,
            Stage::Records(descent) => self.stage = Stage::Index(descent.next.0, 0),
            Stage::Index(..) | Stage::Done => {}
        }
    }

    /// Verifies the response to [`Self::request`], which is empty if there was none, and stores the
    /// range that it completes.
    ///
    /// # Errors
    /// When the peer lacks the records, its response is invalid, or the store fails. Then call
    /// [`Self::reset`].
    pub fn step(&mut self, storage: &Storage, response: &[u8]) -> anyhow::Result<()> {
        let next = match &mut self.stage {
            Stage::Lineage(pages) => {
                let page = page(response)?;
                pages.extend_from_slice(&page);
                ensure!(pages.len() <= MAX_LINEAGE, "the lineage exceeds {MAX_LINEAGE} bytes");
                if page.len() >= PAGE {
                    return Ok(());
                }
                Some(begin(storage, &decode(pages)?, &self.origin)?)
            }
            Stage::Records(descent) => match descent.fetch.step(storage, response)? {
                Some(segment) => descent.store(storage, segment)?,
                None => None,
            },
            Stage::Index(indexed, payloads) => {
                Some(index(storage, &self.origin, *indexed, *payloads)?)
            }
            Stage::Done => None,
        };
        if let Some(next) = next {
            self.stage = next;
        }
        Ok(())
    }
}

fn progress(origin: &Origin, payloads: u64) -> Progress {
    let end = &origin.checkpoint.state;
    Progress {
        sequence: end.sequence,
        chain_hash: end.chain_hash,
        payloads,
        time_ms: origin.time_ms,
    }
}

/// Stores the lineage, with all of its records missing.
fn begin(storage: &Storage, lineage: &Lineage, origin: &Origin) -> anyhow::Result<Stage> {
    let descent = Descent::new(lineage, origin)?;
    let _pruning = lock(&storage.pruning);
    if storage.base()?.is_some() {
        return Ok(Stage::Done);
    }
    let (end, chain_hash) = descent.next;
    let mut batch = WriteBatch::default();
    storage.put(&mut batch, CONSENSUS, LINEAGE, &encode(lineage))?;
    storage.put(&mut batch, CONSENSUS, PROGRESS, &encode(&progress(origin, 0)))?;
    storage.put_backfill_base(&mut batch, end, chain_hash, origin.time_ms)?;
    storage.commit_alike(batch)?;
    storage.pruned.store(end.0, Ordering::Relaxed);
    storage.adopt_past(lineage);
    Ok(if end == Sequence(0) { Stage::Index(end, 0) } else { Stage::Records(Box::new(descent)) })
}

/// Writes the locations of payloads that did not execute, for the records after `indexed`.
fn index(
    storage: &Storage,
    origin: &Origin,
    indexed: Sequence,
    mut payloads: u64,
) -> anyhow::Result<Stage> {
    let _pruning = lock(&storage.pruning);
    let Some(base) = storage.backfill_base()? else { return Ok(Stage::Done) };
    let end = origin.checkpoint.state.sequence;
    let last = end.min(Sequence(indexed.0.saturating_add(INDEX_STEP)));
    let (mut batch, mut indexer) = (WriteBatch::default(), Indexer::default());
    for sequence in (indexed.next().0..=last.0).map(Sequence) {
        let finalized = storage.record(sequence)?;
        let outcomes = finalized.outcomes.iter().flatten();
        payloads += outcomes.clone().count() as u64;
        if outcomes.into_iter().all(|outcome| *outcome == Outcome::Executed) {
            continue;
        }
        let (_, vertices) = storage.sound_decision(origin.chain_id, sequence, None)?;
        for ((position, vertex), outcomes) in (0..).zip(&vertices).zip(&finalized.outcomes) {
            indexer.add(storage, (sequence, position), vertex.payloads(), outcomes)?;
        }
    }
    indexer.flush(storage, &mut batch)?;
    if last == end {
        storage.put(&mut batch, CONSENSUS, PROGRESS, &encode(&progress(origin, payloads)))?;
        batch.delete_cf(&storage.family(CONSENSUS)?, BACKFILL);
        if base.sequence == Sequence(0) {
            batch.delete_cf(&storage.family(CONSENSUS)?, BASE);
        }
    }
    storage.commit_alike(batch)?;
    Ok(if last == end { Stage::Done } else { Stage::Index(last, payloads) })
}

impl Descent {
    /// Verifies that a lineage ends where the genesis continues.
    fn new(lineage: &Lineage, origin: &Origin) -> anyhow::Result<Self> {
        let eras = lineage.verify(origin.chain_id, &MlDsa87)?;
        let end = (origin.checkpoint.state.sequence, origin.checkpoint.state.chain_hash);
        let found = eras.last().map(|era| (era.end, era.chain_hash));
        ensure!(found == Some(end), "the lineage does not end at the origin of this chain");
        let ends = era_ends(lineage);
        let fetch = RangeFetch::new(&eras, &ends, range_start(end.0, ALIGNMENT), end);
        Ok(Self { eras, ends, next: end, span: ALIGNMENT, fetch })
    }

    /// Starts to fetch the highest missing range.
    fn restart(&mut self) {
        let first = range_start(self.next.0, self.span);
        self.fetch = RangeFetch::new(&self.eras, &self.ends, first, self.next);
    }

    /// Stores a verified range. Returns the next stage, if any.
    fn store(&mut self, storage: &Storage, segment: NewSegment) -> anyhow::Result<Option<Stage>> {
        let proven = match self.fetch.first_certified {
            Some(sequence) => Some(sequence),
            None => storage.nearest_proof(self.next.0.next())?.map(|proof| proof.sequence()),
        };
        let first = self.fetch.first;
        let is_covered = proven.is_some_and(|it| it.0.saturating_sub(first.0) < MAX_UNCERTIFIED);
        ensure!(is_covered, "no certificate covers record {first}");
        // Until the chain is raised, the store stays readable by releases of protocol 1.
        let is_compact = storage.is_compact()?;
        ensure!(
            is_compact || !self.fetch.importer.needs_protocol_2,
            "the peer has these records without signatures or with newer evidence, which needs \
             protocol 2"
        );
        let (mut import, mut rows) = (Import::descending(), BTreeMap::new());
        let staged = storage.stage_segment(segment, |block| {
            if is_compact {
                return import.indexer.add_block(storage, &mut import.batch, block);
            }
            decode_into(&mut rows, block)
        })?;
        rows.values().try_for_each(|record| import.add(storage, record))?;
        let (info, mut batch) = (staged.info.clone(), import.batch);
        let missing = Sequence(first.0 - 1);
        let chain_hash = chain_hash_before(&self.ends, first, info.previous);
        // No earlier record is younger.
        let time_ms = if missing == Sequence(0) { 0 } else { info.first_time_ms };
        storage.put_backfill_base(&mut batch, missing, chain_hash, time_ms)?;
        let pruning = lock(&storage.pruning);
        if storage.backfill_base()?.is_none() {
            return Ok(Some(Stage::Done));
        }
        if is_compact {
            storage.install_segment(staged, batch, &pruning)?;
        } else {
            storage.commit_alike(batch)?;
        }
        storage.pruned.store(missing.0, Ordering::Relaxed);
        self.next = (missing, chain_hash);
        self.span = next_span(&info, if is_compact { SEGMENT_BYTES } else { ROW_BYTES });
        self.restart();
        Ok((missing == Sequence(0)).then_some(Stage::Index(missing, 0)))
    }
}

/// The start of a range of at least `span` records that ends at `last`.
const fn range_start(last: Sequence, span: u64) -> Sequence {
    Sequence(last.0.saturating_sub(span) / ALIGNMENT * ALIGNMENT + 1)
}

/// The records that take about `bytes`, if they resemble those of `stored`.
fn next_span(stored: &SegmentInfo, bytes: u64) -> u64 {
    let records = stored.last.0 - stored.first.0 + 1;
    let by_bytes = records.saturating_mul(bytes) / stored.bytes.max(1);
    let by_payloads = records.saturating_mul(RANGE_PAYLOADS) / stored.payloads.max(1);
    by_bytes.min(by_payloads).min(records.saturating_mul(8)).max(ALIGNMENT)
}
