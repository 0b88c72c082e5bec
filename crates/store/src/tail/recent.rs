//! The payloads that executed and are still valid, so that a start need not read their bytes.
//!
//! | key in `recent` | value |
//! |---|---|
//! | the second of `valid_until`, sequence | author, id and `valid_until` of the payloads that the sequence executed |
//!
//! The rule: the rows of a second go once the chain's time has passed it. What is left is exactly
//! what the engine remembers.

use crate::{
    CONSENSUS, ConsensusLog, Finalized, History, RECENT, Storage, StorageError,
    WITHOUT_VERTEX_FILES, consensus::votes::FORMAT_KEY, family_options,
};
use cretoai_consensus::engine::Remembered;
use cretoai_types::{
    CheckedVertex, Domain, Hash, NodeId, Outcome, REMEMBERED_MS, Sequence, decode, encode,
};
use rocksdb::{Cache, Direction, IteratorMode, WriteBatch};
use std::{collections::BTreeMap, sync::atomic::Ordering};

/// The last format whose databases have no family `recent`.
const WITHOUT_RECENT: u32 = 3;

/// Author, id and `valid_until` in Unix milliseconds.
type Executed = (NodeId, Hash, u64);

impl History {
    /// The vertices of a record, in order.
    fn vertices_of(
        &self,
        domain: &Domain,
        finalized: &Finalized,
    ) -> Result<Vec<CheckedVertex>, StorageError> {
        let mut vertices = Vec::with_capacity(finalized.record.vertices.len());
        for (author, tip) in finalized.places() {
            let vertex = self.vertex_of(finalized.record.proposal.sequence, author, tip)?;
            vertices.push(CheckedVertex::trusted(vertex, domain));
        }
        Ok(vertices)
    }
}

impl ConsensusLog<'_> {
    /// Forgets all of them: a node that begins at a snapshot learns what executed since.
    pub(crate) fn forget_recent(&self, batch: &mut WriteBatch) -> Result<(), StorageError> {
        let all = (0_u64.to_be_bytes(), u64::MAX.to_be_bytes());
        batch.delete_range_cf(&self.store.family(RECENT)?, all.0, all.1);
        Ok(())
    }

    /// The executed payloads that are valid at `time_ms` or later.
    pub(crate) fn recent(&self, time_ms: u64) -> Result<Vec<Remembered>, StorageError> {
        let mut recent = Vec::new();
        let first = (time_ms / 1_000).to_be_bytes();
        let from = IteratorMode::From(&first, Direction::Forward);
        for row in self.store.db.iterator_cf(&self.store.family(RECENT)?, from) {
            let (key, value) = row.map_err(|e| self.store.failed(e))?;
            let sequence = key.last_chunk().copied().map(u64::from_be_bytes).map(Sequence);
            let sequence =
                sequence.ok_or_else(|| self.store.damaged("a key in recent is too short"))?;
            let executed: Vec<Executed> = decode(&value).map_err(|e| self.store.unreadable(&e))?;
            recent.extend(executed.into_iter().map(|(author, id, valid_until_ms)| Remembered {
                author,
                id,
                valid_until_ms,
                sequence,
            }));
        }
        Ok(recent)
    }
}

impl Storage {
    /// Notes the payloads that a decision executed, and forgets those that its time makes invalid.
    pub(crate) fn put_recent<'v>(
        &self,
        batch: &mut WriteBatch,
        finalized: &Finalized,
        vertices: impl Iterator<Item = &'v CheckedVertex>,
    ) -> Result<(), StorageError> {
        let proposal = &finalized.record.proposal;
        let mut seconds: BTreeMap<u64, Vec<Executed>> = BTreeMap::new();
        for (vertex, outcomes) in vertices.zip(&finalized.outcomes) {
            for ((id, payload), outcome) in vertex.payloads().zip(outcomes) {
                if *outcome == Outcome::Executed {
                    let valid_until_ms = payload.valid_until_ms;
                    let second = seconds.entry(valid_until_ms / 1_000).or_default();
                    second.push((vertex.header().author, id, valid_until_ms));
                }
            }
        }
        // The upgrade calls this for older and older decisions.
        for (second, executed) in seconds.split_off(&self.forget_expired(batch, proposal.time_ms)?)
        {
            let key = [second.to_be_bytes(), proposal.sequence.0.to_be_bytes()].concat();
            self.put(batch, RECENT, &key, &encode(&executed))?;
        }
        Ok(())
    }

    /// Forgets the payloads that are invalid at `time_ms`. Returns the first second that has rows.
    pub(crate) fn forget_expired(
        &self,
        batch: &mut WriteBatch,
        time_ms: u64,
    ) -> Result<u64, StorageError> {
        let now = time_ms / 1_000;
        let before = self.forgotten.fetch_max(now, Ordering::Relaxed);
        if before < now {
            let family = self.family(RECENT)?;
            batch.delete_range_cf(&family, before.to_be_bytes(), now.to_be_bytes());
        }
        Ok(now.max(before))
    }

    /// Brings a store without `recent` to the next format: the rows are made from the last minute of
    /// records, all in one batch with the new format.
    pub(crate) fn upgrade(&self, cache: &Cache) -> Result<(), StorageError> {
        let genesis = self.genesis()?;
        let format = self.get::<u32>(CONSENSUS, FORMAT_KEY)?;
        if genesis.is_some() && format != Some(WITHOUT_RECENT) {
            return Ok(());
        }
        // A store without a genesis may hold the beginning of a restore.
        if self.db.cf_handle(RECENT).is_none() {
            let options = family_options(cache, RECENT);
            self.db.create_cf(RECENT, &options).map_err(|e| self.failed(e))?;
        }
        let Some(genesis) = genesis else { return Ok(()) };
        let chain_id = genesis.genesis.chain_id();
        let state = self.state(&genesis.genesis)?;
        let mut batch = WriteBatch::default();
        for sequence in (self.before_first()?.next().0..=state.sequence.0).rev().map(Sequence) {
            let finalized = self.record(sequence)?;
            if finalized.record.proposal.time_ms + REMEMBERED_MS < state.time_ms {
                break;
            }
            let domain = Domain { chain_id, epoch: finalized.epoch };
            let vertices = self.vertices_of(&domain, &finalized)?;
            self.put_recent(&mut batch, &finalized, vertices.iter())?;
        }
        self.put(&mut batch, CONSENSUS, FORMAT_KEY, &encode(&WITHOUT_VERTEX_FILES))?;
        self.commit(batch, true)?;
        tracing::info!(
            from = WITHOUT_RECENT,
            to = WITHOUT_VERTEX_FILES,
            "upgraded the store format"
        );
        Ok(())
    }
}
