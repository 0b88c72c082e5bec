//! Reads this chain's tail for a backup, and keeps ancestors' tails until they are resubmitted.

use crate::{
    storage::{Storage, StorageError},
    sync::lock,
};
use anyhow::Context;
use cretoai_archive::{ChainProof, Tail, TailRecord};
use cretoai_control::{archive::MAX_TAIL, files, report::PendingTail};
use cretoai_erasure::RecordedOrder;
use cretoai_import::plan::Plan;
use cretoai_types::{Genesis, Hash, Proof, Sequence, Version, decode};
use std::{
    fs,
    path::PathBuf,
    sync::{Arc, Mutex},
};

/// Returns the records after the checkpoint `end`, as far as they can be read and fit a response.
pub(super) fn read(storage: &Storage, genesis: &Genesis, end: Sequence) -> anyhow::Result<Tail> {
    let state = storage.chain().state(genesis)?;
    let validators = storage.chain().validators(genesis, state.epoch)?.context("no validators")?;
    let (chain_id, executed) = (genesis.chain_id(), state.sequence);
    let mut tail = Tail { version: Version, chain_id, executed, validators, records: Vec::new() };
    let mut bytes = borsh::object_length(&tail)?;
    for sequence in (end.next().0..=executed.0).map(Sequence) {
        let record = read_record(storage, sequence).inspect_err(|error| {
            tracing::warn!(%sequence, %error, "the tail ends before an unreadable record");
        });
        // The backup names the records up to `executed` that it does not get.
        let Ok(Some(record)) = record else { break };
        bytes += borsh::object_length(&record)?;
        if bytes > MAX_TAIL {
            break;
        }
        tail.records.push(record);
    }
    Ok(tail)
}

fn read_record(storage: &Storage, sequence: Sequence) -> Result<Option<TailRecord>, StorageError> {
    let Some(stored) = storage.record_at(sequence)? else { return Ok(None) };
    let mut vertices = Vec::new();
    storage.exporter().frames(sequence, |frame| {
        vertices
            .extend(frame.into_vertex().map(|(vertex, outcomes)| (vertex.unsigned(), outcomes)));
        true
    })?;
    let certificate = match storage.proofs().proof(sequence)? {
        Some(Proof::Commit(certificate)) => Some(certificate),
        _ => None,
    };
    Ok(Some(TailRecord { proposal: stored.record.proposal, vertices, certificate }))
}

/// The tails that wait to be resubmitted, at most one for each ancestor. The store lists them, and
/// each has a file beside it. The bucket has the same tails, so a file is never the only copy.
pub struct PendingTails {
    storage: Arc<Storage>,
    oldest: Mutex<Option<PendingTail>>,
    /// The last plan that was computed. Its lock is also held while a tail is added or removed.
    pub(crate) plan: Mutex<Option<Arc<Plan>>>,
}

impl PendingTails {
    pub(super) fn open(storage: Arc<Storage>) -> Self {
        let tails = Self { storage, oldest: Mutex::default(), plan: Mutex::default() };
        if let Err(error) = tails.refresh() {
            tracing::warn!(%error, "cannot list the pending tails");
        }
        tails
    }

    /// Returns the records that are to be resubmitted next. It never waits for the disk.
    pub fn oldest(&self) -> Option<PendingTail> {
        *lock(&self.oldest)
    }

    /// Lists the tails, oldest first.
    pub(crate) fn list(&self) -> Result<Vec<PendingTail>, StorageError> {
        let tails = self.storage.erasure().pending_tails()?.into_iter();
        Ok(tails.map(|(first, (last, _))| PendingTail { first, last }).collect())
    }

    fn refresh(&self) -> Result<(), StorageError> {
        let oldest = self.list()?.first().copied();
        *lock(&self.oldest) = oldest;
        Ok(())
    }

    fn path(&self, first: u64) -> PathBuf {
        self.storage.database().path().with_added_extension(format!("{first}.tail"))
    }

    /// Returns the certificates of an ancestor, up to the checkpoint at which it was restored.
    pub(crate) fn ancestor(&self, chain_id: Hash) -> Result<Option<ChainProof>, StorageError> {
        let ancestors = if self.storage.chain().genesis()?.is_some() {
            let mut chains = self.storage.chain().lineage()?.0;
            chains.pop();
            chains
        } else {
            self.storage.chain().restored()?.map(|(lineage, _)| lineage.0).unwrap_or_default()
        };
        Ok(ancestors.into_iter().find(|chain| chain.genesis.genesis.chain_id() == chain_id))
    }

    /// Keeps an encoded tail, unless a longer one starts at the same record. Its `orders` apply
    /// from now on.
    pub(crate) fn insert(
        &self,
        PendingTail { first, last }: PendingTail,
        orders: Vec<RecordedOrder>,
        tail: &[u8],
    ) -> anyhow::Result<()> {
        let mut tails = self.storage.erasure().pending_tails()?;
        if tails.insert(first, (last, orders)).is_none_or(|(known, _)| known <= last) {
            files::replace(&self.path(first), tail)?;
            self.storage.erasure().set_pending_tails(&tails)?;
        }
        Ok(self.refresh()?)
    }

    pub(crate) fn read(&self, first: u64) -> anyhow::Result<Tail> {
        let reading = || format!("reading {}", self.path(first).display());
        decode(&fs::read(self.path(first)).with_context(reading)?).with_context(reading)
    }

    pub(crate) fn remove(&self, first: u64) -> anyhow::Result<()> {
        let mut tails = self.storage.erasure().pending_tails()?;
        tails.remove(&first);
        self.storage.erasure().set_pending_tails(&tails)?;
        self.refresh()?;
        Ok(fs::remove_file(self.path(first))?)
    }
}
