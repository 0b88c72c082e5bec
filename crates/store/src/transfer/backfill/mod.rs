//! Copies older history into the store of a node that started from a snapshot, or that joined
//! after a restore.
//!
//! The snapshot or the genesis fixes the chain hash at the end of that history. Ranges of records
//! are copied backwards from there, so each is verified before it is stored, whichever peer sent
//! it.
//!
//! Invariant: a store in the middle of a backfill looks as if retention had pruned the records that
//! are still missing, so every reader handles it.

mod descent;
mod locations;

use super::{
    backfill::{descent::Descent, locations::Locations},
    range::{PeerLacksRecords, page},
};
use crate::{
    chain::{base::Base, lineage::Progress},
    db::background::run_nicer,
    error::StorageError,
    schema::{
        CONSENSUS,
        keys::{LINEAGE, PROGRESS},
    },
    serve::history::{PAGE, Request},
    storage::Storage,
};
use anyhow::{Context, ensure};
use cretoai_archive::Lineage;
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Genesis, Origin, Sequence, decode, encode};
use rocksdb::WriteBatch;

/// The maximum size of a paged list, which bounds the memory that a peer can make this node use.
const MAX_PAGED: usize = 64 << 20;
const THREAD: &str = "creto-backfill";

/// A backfill in progress. The caller does the network I/O.
pub struct Backfill {
    genesis: Genesis,
    /// The newest record to copy. A later snapshot changes it.
    end: Sequence,
    stage: Stage,
}

/// What a backfill does next. A stage that fetches a list holds the pages that it has received.
enum Stage {
    /// Copies records.
    Records(Box<Descent>),
    /// Fetches the lineage, which is needed to verify the records of ancestor chains.
    Lineage(Vec<u8>),
    /// Fetches the headers that date the ends of epochs, which outlive their records.
    EpochEnds(Vec<u8>),
    /// Fetches the evidence before the snapshot, which outlives its records.
    Evidence(Vec<u8>),
    /// Indexes the payloads that did not execute.
    Locations(Locations),
    Done,
}

impl Backfill {
    /// The nice value of the threads that serve and verify old records, relative to consensus.
    pub const NICE: i32 = 10;

    /// Resumes the pending backfill. Returns `None` if the store needs none.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn resume(storage: &Storage, genesis: &Genesis) -> anyhow::Result<Option<Self>> {
        let end = {
            let _pruning = storage.chain.lock_pruning();
            let is_new = genesis.origin.is_some()
                && storage.chain.past()?.is_empty()
                && storage.chain.base()?.is_none();
            let is_restored = is_new || storage.backfill.backfill_base()?.is_some();
            let snapshot = storage.backfill.join()?.map(|join| join.certificate.state.sequence);
            let end = snapshot.or(is_restored.then(|| genesis.opening()));
            storage.backfill.publish_missing()?;
            storage.backfill.set_awaits_lineage(is_new);
            storage.backfill.publish_end(end.unwrap_or_default());
            end
        };

        let Some(end) = end else { return Ok(None) };
        let mut backfill = Self { genesis: genesis.clone(), end, stage: Stage::Done };
        backfill.stage = backfill.plan(storage)?;
        Ok(Some(backfill))
    }

    /// Returns true if nothing is left to copy, or a later snapshot needs a backfill of its own.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    /// Returns true if the next step stores records, and so needs disk space.
    #[must_use]
    pub const fn is_copying(&self) -> bool {
        matches!(self.stage, Stage::Records(_))
    }

    /// Returns true if the next request does not justify waiting for an unresponsive peer. Other
    /// nodes and the bucket serve the dates of epochs too, and some may be on no node any more.
    #[must_use]
    pub const fn is_optional(&self) -> bool {
        matches!(self.stage, Stage::EpochEnds(_))
    }

    /// Drops the pending request if retention or a later snapshot has made it needless. Returns
    /// whether it did.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn skip_obsolete(&mut self, storage: &Storage) -> Result<bool, StorageError> {
        if storage.backfill.end() != self.end {
            self.stage = Stage::Done;
            return Ok(true);
        }

        let is_pruned = matches!(self.stage, Stage::Records(_) | Stage::Lineage(_))
            && storage.backfill.backfill_base()? != storage.chain.base()?;
        if is_pruned {
            self.skip_missing(storage)?;
        }
        Ok(is_pruned)
    }

    /// Returns the next request for a peer, or `None` if the next step needs no response.
    #[must_use]
    pub fn request(&self) -> Option<Vec<u8>> {
        match &self.stage {
            Stage::Records(descent) => Some(descent.fetch.request()),
            Stage::Lineage(pages) => Some(encode(&Request::Lineage { offset: pages.len() as u64 })),
            Stage::EpochEnds(pages) => {
                Some(encode(&Request::EpochEnds { offset: pages.len() as u64 }))
            }
            Stage::Evidence(pages) => {
                Some(encode(&Request::Evidence { last: self.end, offset: pages.len() as u64 }))
            }
            Stage::Locations(_) | Stage::Done => None,
        }
    }

    /// Discards what the last peer sent but did not prove. Call it before asking another peer.
    pub fn reset(&mut self) {
        match &mut self.stage {
            Stage::Records(descent) => descent.restart(),
            Stage::Lineage(pages) | Stage::EpochEnds(pages) | Stage::Evidence(pages) => {
                *pages = Vec::new();
            }
            Stage::Locations(_) | Stage::Done => {}
        }
    }

    /// Accepts long gaps between the certificates of the next range. This is the last resort,
    /// because a peer could withhold its own.
    pub fn allow_gaps(&mut self) {
        if let Stage::Records(descent) = &mut self.stage {
            descent.fetch.allows_gaps = true;
        }
    }

    /// Gives up on the last request, because no other validator can serve it.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn skip_missing(&mut self, storage: &Storage) -> Result<(), StorageError> {
        self.stage = match self.stage {
            Stage::Records(_) | Stage::Lineage(_) => self.after_records(storage)?,
            Stage::EpochEnds(_) => self.after_epoch_ends(storage)?,
            Stage::Evidence(_) => self.final_pass(storage)?,
            Stage::Locations(_) | Stage::Done => return Ok(()),
        };
        Ok(())
    }

    /// Verifies the response to [`Self::request`], which is empty if there was none, and stores the
    /// range that it completes.
    ///
    /// # Errors
    /// When the peer lacks the records, its response is invalid, or the store fails. Then call
    /// [`Self::reset`].
    pub fn step(&mut self, storage: &Storage, response: &[u8]) -> anyhow::Result<()> {
        if self.skip_obsolete(storage)? {
            return Ok(());
        }

        let end = self.end;
        let is_superseded = || storage.backfill.end() != end;
        match &mut self.stage {
            Stage::Records(descent) => {
                let fetched = run_nicer(THREAD, Self::NICE, || {
                    descent.fetch.step(&storage.segment_writer, response)
                })??;
                if let Some(segment) = fetched
                    && !descent.store(storage, segment)?
                {
                    self.stage = self.plan(storage)?;
                }
            }
            Stage::Lineage(pages) => {
                if append_page(pages, response)? {
                    let origin = self.genesis.origin.as_ref().context("the chain has no origin")?;
                    put_lineage(storage, &decode(pages)?, origin)?;
                    self.stage = self.plan(storage)?;
                }
            }
            Stage::EpochEnds(pages) => {
                // A peer that cannot serve the request sends nothing.
                ensure!(!response.is_empty(), PeerLacksRecords);
                if append_page(pages, response)? {
                    let lineage = storage.chain.lineage()?;
                    storage.chain.import_epoch_ends(&lineage, &decode::<Vec<_>>(pages)?)?;

                    // Another peer may have the rest.
                    ensure!(
                        !storage.history.epoch_end_records()?.contains(&None),
                        PeerLacksRecords
                    );
                    self.stage = self.after_epoch_ends(storage)?;
                }
            }
            Stage::Evidence(pages) => {
                ensure!(!response.is_empty(), PeerLacksRecords);
                if append_page(pages, response)? {
                    let join = storage.backfill.join()?.context("the snapshot is missing")?;
                    storage.evidence.import_evidence(decode(pages)?, join.evidence)?;
                    self.stage = self.final_pass(storage)?;
                }
            }
            Stage::Locations(pass) => {
                let pruning = storage.chain.lock_pruning();
                if !is_superseded() && pass.step(storage, &self.genesis, &pruning)? {
                    let mut batch = WriteBatch::default();
                    if let Some(origin) =
                        self.genesis.origin.as_ref().filter(|_| storage.chain.has_past())
                    {
                        let progress = progress(origin, pass.restored_payloads);
                        storage.db.put(&mut batch, CONSENSUS, PROGRESS, &encode(&progress))?;
                    }

                    storage.backfill.delete_backfill(&mut batch)?;
                    storage.db.commit(batch, true)?;
                    storage.backfill.publish_missing()?;
                    storage.backfill.publish_done();
                    self.stage = Stage::Done;
                }
            }
            Stage::Done => {}
        }
        Ok(())
    }

    /// Chooses the next stage from the store's base.
    fn plan(&self, storage: &Storage) -> anyhow::Result<Stage> {
        let lacks_lineage = self.genesis.origin.is_some() && storage.chain.past()?.is_empty();
        Ok(match storage.backfill.backfill_base()? {
            None if lacks_lineage && storage.chain.base()?.is_none() => Stage::Lineage(Vec::new()),
            Some(base) if lacks_lineage && base.sequence <= self.genesis.opening() => {
                Stage::Lineage(Vec::new())
            }
            Some(base) if base.sequence > Sequence(0) => {
                Stage::Records(Box::new(Descent::new(storage, &self.genesis, base)?))
            }
            _ => self.after_records(storage)?,
        })
    }

    fn after_records(&self, storage: &Storage) -> Result<Stage, StorageError> {
        if storage.history.epoch_end_records()?.contains(&None) {
            return Ok(Stage::EpochEnds(Vec::new()));
        }
        self.after_epoch_ends(storage)
    }

    fn after_epoch_ends(&self, storage: &Storage) -> Result<Stage, StorageError> {
        if storage.evidence.lacks_evidence()? {
            return Ok(Stage::Evidence(Vec::new()));
        }
        self.final_pass(storage)
    }

    /// Returns the stage that indexes the payloads that did not execute. After a snapshot it covers
    /// the later records too: their payloads lack rows if they might have executed before it.
    fn final_pass(&self, storage: &Storage) -> Result<Stage, StorageError> {
        let has_joined = self.end > self.genesis.opening();
        let last = if has_joined { storage.chain.state(&self.genesis)?.sequence } else { self.end };
        Ok(Stage::Locations(Locations::up_to(last)))
    }
}

/// Appends the page in `response` to `pages`. Returns true if it was the last one.
fn append_page(pages: &mut Vec<u8>, response: &[u8]) -> anyhow::Result<bool> {
    let page = page(response)?;
    pages.extend_from_slice(&page);
    ensure!(pages.len() <= MAX_PAGED, "the response exceeds {MAX_PAGED} bytes");
    Ok(page.len() < PAGE)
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

/// Stores a lineage that ends where the genesis continues, with all of its records missing.
fn put_lineage(storage: &Storage, lineage: &Lineage, origin: &Origin) -> anyhow::Result<()> {
    let end @ Progress { sequence, chain_hash, time_ms, .. } = progress(origin, 0);
    let lineage_end =
        lineage.verify(origin.chain_id, &MlDsa87)?.pop().map(|era| (era.end, era.chain_hash));
    ensure!(
        lineage_end == Some((sequence, chain_hash)),
        "the lineage does not end at the origin of this chain"
    );

    let _pruning = storage.chain.lock_pruning();
    let mut batch = WriteBatch::default();
    storage.db.put(&mut batch, CONSENSUS, LINEAGE, &encode(lineage))?;
    storage.db.put(&mut batch, CONSENSUS, PROGRESS, &encode(&end))?;
    if storage.chain.base()?.is_none() {
        let base = Base { sequence, chain_hash, time_ms, tips: Vec::new(), joined_ms: None };
        storage.backfill.put_backfill_base(&mut batch, &base)?;
    }

    storage.db.commit_unsynced(batch)?;
    storage.chain.publish_base_at_least(sequence);
    storage.backfill.set_awaits_lineage(false);
    storage.chain.adopt_past(lineage);
    Ok(())
}
