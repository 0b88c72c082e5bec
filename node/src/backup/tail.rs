//! Reads this chain's tail for a backup, and keeps an ancestor's tail until it is resubmitted.

use crate::{
    storage::{Storage, StorageError},
    sync::lock,
};
use anyhow::Context;
use cretoai_archive::{ChainProof, Tail, TailRecord};
use cretoai_control::{archive::MAX_TAIL, files::sync_directory, report::PendingTail};
use cretoai_import::plan::Plan;
use cretoai_types::{Genesis, Hash, Proof, Sequence, Version, decode, encode};
use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read, Write},
    path::PathBuf,
    sync::{Arc, Mutex},
};

/// Returns the records after the checkpoint `end`, as far as they can be read and fit a response.
pub(super) fn read(storage: &Storage, genesis: &Genesis, end: Sequence) -> anyhow::Result<Tail> {
    let state = storage.state(genesis)?;
    let validators = storage.validators(genesis, state.epoch)?.context("no validators")?;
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
    storage.frames(sequence, |frame| {
        vertices
            .extend(frame.into_vertex().map(|(vertex, outcomes)| (vertex.unsigned(), outcomes)));
        true
    })?;
    let certificate = match storage.proof(sequence)? {
        Some(Proof::Commit(certificate)) => Some(certificate),
        _ => None,
    };
    Ok(Some(TailRecord { proposal: stored.record.proposal, vertices, certificate }))
}

/// The file beside the database in which a tail waits. It starts with the tail's first and last
/// sequence. The bucket has the same tail, so this is never its only copy.
pub struct TailFile {
    storage: Arc<Storage>,
    path: PathBuf,
    pending: Mutex<Option<PendingTail>>,
    /// The last plan that was computed for it. Its lock is also held while the file changes.
    pub(crate) plan: Mutex<Option<Arc<Plan>>>,
}

impl TailFile {
    pub(super) fn open(storage: Arc<Storage>) -> Self {
        let (path, mut head) = (storage.path().with_added_extension("tail"), [0; 16]);
        let pending = match File::open(&path).and_then(|mut file| file.read_exact(&mut head)) {
            Ok(()) => decode(&head).ok().map(|(first, last)| PendingTail { first, last }),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the pending tail");
                None
            }
        };
        Self { storage, path, pending: Mutex::new(pending), plan: Mutex::default() }
    }

    /// Returns the records that wait. It never waits for the disk.
    pub fn pending(&self) -> Option<PendingTail> {
        *lock(&self.pending)
    }

    /// Returns the certificates of an ancestor, up to the checkpoint at which it was restored.
    pub(crate) fn ancestor(&self, chain_id: Hash) -> Result<Option<ChainProof>, StorageError> {
        let ancestors = if self.storage.genesis()?.is_some() {
            let mut chains = self.storage.lineage()?.0;
            chains.pop();
            chains
        } else {
            self.storage.restored()?.map(|(lineage, _)| lineage.0).unwrap_or_default()
        };
        Ok(ancestors.into_iter().find(|chain| chain.genesis.genesis.chain_id() == chain_id))
    }

    /// Replaces the file atomically with an encoded tail that has these `records`.
    pub(crate) fn write(&self, records: PendingTail, tail: &[u8]) -> io::Result<()> {
        let temporary = self.path.with_added_extension("tmp");
        let mut file = File::create(&temporary)?;
        file.write_all(&encode(&(records.first, records.last)))?;
        file.write_all(tail)?;
        file.sync_all()?;
        fs::rename(temporary, &self.path)?;
        *lock(&self.pending) = Some(records);
        sync_directory(&std::path::absolute(&self.path)?.with_file_name("."))
    }

    pub(crate) fn read(&self) -> anyhow::Result<Option<Tail>> {
        let reading = || format!("reading {}", self.path.display());
        let bytes = match fs::read(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            bytes => bytes.with_context(reading)?,
        };
        let (_, _, tail): (u64, u64, Tail) = decode(&bytes).with_context(reading)?;
        Ok(Some(tail))
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        fs::remove_file(&self.path)?;
        *lock(&self.pending) = None;
        Ok(())
    }
}
