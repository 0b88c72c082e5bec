//! Stores the proofs of decisions that peers and receipts need: commit certificates, checkpoint
//! certificates, and the ends of epochs.
//!
//! | key in `consensus` | value | how long |
//! |---|---|---|
//! | `certificate/` sequence | commit certificate | until a stable checkpoint covers it |
//! | `kept-certificate/` sequence | commit certificate | with its record, or until `thinning` |
//! | `checkpoint-certificate/` sequence | the checkpoint of an interval or of an epoch's end | until its record is sealed with it, or pruned |
//! | `stable` | the stable checkpoint, even one that a pause made | until the next |
//! | `epoch-certificate/` epoch | the checkpoint that ended it | for ever |
//!
//! A fast certificate is stored like a commit certificate, but no receipt may contain one.
//!
//! Invariant: a proof is kept within `MAX_RECORDS` records and within one frame of any sequence, so
//! that every range can be served as long as its records are retained.

use crate::{
    chain::Chain,
    db::Database,
    error::StorageError,
    schema::{
        CONSENSUS,
        keys::{certificate_key, checkpoint_key, kept_certificate_key},
    },
    sealed::Segments,
};
use borsh::BorshDeserialize;
use cretoai_types::{
    Certificate, CheckpointCertificate, Epoch, MAX_FOLLOWING, MAX_FRAME, Phase, Proof, Sequence,
    decode, decode_first, encode,
};
use rocksdb::{Direction, IteratorMode, ReadOptions, WriteBatch};
use std::sync::Arc;

/// The maximum size of the records between two kept proofs: half a frame, which leaves space for
/// the largest record and certificate.
pub(crate) const MAX_RANGE: usize = MAX_FRAME / 2;

/// Returns true if an encoded [`Certificate`] is one of the fast path. Its signatures are not
/// decoded.
fn is_fast(mut row: &[u8]) -> bool {
    matches!(decode_first::<(Epoch, Phase)>(&mut row), Ok((_, Phase::Prepare)))
}

/// The commit and checkpoint certificates of the records, in rows and in segments.
pub struct Proofs {
    db: Arc<Database>,
    chain: Arc<Chain>,
    segments: Arc<Segments>,
}

impl Proofs {
    pub(crate) fn new(db: &Arc<Database>, chain: &Arc<Chain>, segments: &Arc<Segments>) -> Self {
        Self { db: Arc::clone(db), chain: Arc::clone(chain), segments: Arc::clone(segments) }
    }

    /// Returns the stored proof of exactly this sequence, preferring a commit certificate.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn proof(&self, sequence: Sequence) -> Result<Option<Proof>, StorageError> {
        match self.commit_at(sequence)? {
            None => Ok(self.checkpoint_at(sequence)?.map(Proof::Checkpoint)),
            certificate => Ok(certificate.map(Proof::Commit)),
        }
    }

    /// Returns the stored proof of a sequence, ignoring the stable checkpoint. That row holds a
    /// quorum's signatures, and is too large to be read again for each of many records.
    pub(crate) fn proof_but_stable(
        &self,
        sequence: Sequence,
    ) -> Result<Option<Proof>, StorageError> {
        if let Some(certificate) = self.commit_at(sequence)? {
            return Ok(Some(Proof::Commit(certificate)));
        }
        Ok(self.retained_checkpoint_at(sequence)?.map(Proof::Checkpoint))
    }

    /// Returns the checkpoint certificate that is kept with a record, in a row or in a segment.
    pub(crate) fn retained_checkpoint_at(
        &self,
        sequence: Sequence,
    ) -> Result<Option<CheckpointCertificate>, StorageError> {
        match self.db.get(CONSENSUS, &checkpoint_key(sequence))? {
            None => self.segments.sealed_checkpoint_at(sequence),
            certificate => Ok(certificate),
        }
    }

    fn commit_at(&self, sequence: Sequence) -> Result<Option<Certificate>, StorageError> {
        match self.db.get(CONSENSUS, &certificate_key(sequence))? {
            None => self.db.get(CONSENSUS, &kept_certificate_key(sequence)),
            certificate => Ok(certificate),
        }
    }

    /// Returns the checkpoint certificate of a sequence, whether it is kept or only the stable one.
    pub(crate) fn checkpoint_at(
        &self,
        sequence: Sequence,
    ) -> Result<Option<CheckpointCertificate>, StorageError> {
        if let Some(certificate) = self.db.get(CONSENSUS, &checkpoint_key(sequence))? {
            return Ok(Some(certificate));
        }

        // The stable checkpoint is never older than a segment, and needs no segment to be intact.
        let stable =
            if sequence < self.segments.sealed() { None } else { self.stable_at(sequence)? };
        match stable {
            None => self.segments.sealed_checkpoint_at(sequence),
            certificate => Ok(certificate),
        }
    }

    /// Returns the first sequence in `first..=last` whose checkpoint certificate is stored as a
    /// row.
    pub(crate) fn next_checkpoint_row(
        &self,
        first: Sequence,
        last: Sequence,
    ) -> Result<Option<Sequence>, StorageError> {
        let found: Option<CheckpointCertificate> =
            self.first_proof(checkpoint_key, first, last, |_| true)?;
        Ok(found.map(|certificate| certificate.state.sequence))
    }

    fn stable_at(&self, sequence: Sequence) -> Result<Option<CheckpointCertificate>, StorageError> {
        Ok(self.chain.stable()?.filter(|stable| stable.state.sequence == sequence))
    }

    /// Returns the nearest proof that covers `sequence`, at most [`MAX_FOLLOWING`] records away.
    ///
    /// That is the checkpoint certificate of this sequence or a later one, or the commit
    /// certificate of a later one, but never a fast certificate. The rows of each kind are sorted,
    /// so one seek replaces a lookup for each record.
    pub(crate) fn nearest_proof(&self, sequence: Sequence) -> Result<Option<Proof>, StorageError> {
        let limit = Sequence(sequence.0.saturating_add(MAX_FOLLOWING as u64));
        let mut checkpoint = self.nearest_checkpoint(sequence, limit)?;

        // A commit certificate proves the records before its own.
        let first = sequence.next();
        let last = checkpoint.as_ref().map_or(limit.next(), |found| found.state.sequence);
        let mut commits = Vec::new();
        for key_of in [certificate_key, kept_certificate_key] {
            let commit =
                self.first_proof::<Certificate>(key_of, first, last, |row| !is_fast(row))?;
            commits.extend(commit);
        }

        let commit = commits.into_iter().min_by_key(|certificate| certificate.sequence);
        if commit.is_none() && checkpoint.is_none() {
            // A new checkpoint may have replaced the commit certificates between the two reads.
            checkpoint = self.nearest_checkpoint(sequence, limit)?;
        }
        Ok(commit.map(Proof::Commit).or(checkpoint.map(Proof::Checkpoint)))
    }

    /// Returns the first checkpoint certificate in `first..=last`.
    fn nearest_checkpoint(
        &self,
        first: Sequence,
        last: Sequence,
    ) -> Result<Option<CheckpointCertificate>, StorageError> {
        let sequence_of = |certificate: &CheckpointCertificate| certificate.state.sequence;
        let stable =
            self.chain.stable()?.filter(|stable| (first..=last).contains(&sequence_of(stable)));
        let row = self.first_proof(checkpoint_key, first, last, |_| true)?;
        let sealed = self.segments.sealed_checkpoint(first, last)?;
        Ok(row.into_iter().chain(sealed).chain(stable).min_by_key(sequence_of))
    }

    /// Returns the first proof in `first..=last` under the keys of `key` whose row `accept`
    /// accepts.
    fn first_proof<T: BorshDeserialize>(
        &self,
        key: fn(Sequence) -> Vec<u8>,
        first: Sequence,
        last: Sequence,
        accept: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<T>, StorageError> {
        let mut options = ReadOptions::default();
        // Without the bound, the iterator would skip through the tombstones of all later
        // certificates.
        options.set_iterate_upper_bound(key(last.next()));
        let first = key(first);
        let from = IteratorMode::From(&first, Direction::Forward);
        let mut rows = self.db.rocks.iterator_cf_opt(&self.db.family(CONSENSUS)?, options, from);

        let found = rows.find(|row| !row.as_ref().is_ok_and(|(_, proof)| !accept(proof)));
        let Some(row) = found else { return Ok(None) };
        let (_, certificate) = row.map_err(|e| self.db.failed(e))?;
        decode(&certificate).map(Some).map_err(|e| self.db.unreadable(&e))
    }

    /// Deletes the rows of the checkpoint certificates in `first..=last`.
    pub(crate) fn delete_checkpoints(
        &self,
        batch: &mut WriteBatch,
        first: Sequence,
        last: Sequence,
    ) -> Result<(), StorageError> {
        batch.delete_range_cf(
            &self.db.family(CONSENSUS)?,
            checkpoint_key(first),
            checkpoint_key(last.next()),
        );
        Ok(())
    }

    /// Writes a proof that is kept as long as its record. The record may be written later.
    pub(crate) fn put_kept(
        &self,
        batch: &mut WriteBatch,
        proof: &Proof,
    ) -> Result<(), StorageError> {
        let sequence = proof.sequence();
        match proof {
            Proof::Commit(certificate) => {
                self.db.put(batch, CONSENSUS, &kept_certificate_key(sequence), &encode(certificate))
            }
            Proof::Checkpoint(certificate) => {
                self.db.put(batch, CONSENSUS, &checkpoint_key(sequence), &encode(certificate))
            }
        }
    }

    /// Deletes the kept proofs of all records up to `last`. A store may have proofs below its base,
    /// so each range tombstone begins at the first stored proof.
    pub(crate) fn delete_proofs(
        &self,
        batch: &mut WriteBatch,
        last: Sequence,
    ) -> Result<(), StorageError> {
        let family = self.db.family(CONSENSUS)?;
        for key in [kept_certificate_key, checkpoint_key] {
            let first = key(Sequence(0));
            let end = key(last.next());
            let from = IteratorMode::From(&first, Direction::Forward);
            let Some(found) = self.db.rocks.iterator_cf(&family, from).next() else { continue };
            let (found, _) = found.map_err(|e| self.db.failed(e))?;
            if *found < *end {
                batch.delete_range_cf(&family, &*found, &*end);
            }
        }
        Ok(())
    }
}
