//! The proofs of decisions for other nodes: commit certificates, checkpoint certificates, and the
//! ends of epochs.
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
//! The rule: a proof is kept within [`MAX_RECORDS`] records and within one frame of any sequence,
//! so that every range can be served as long as its records are here.

use crate::sync::lock;
use crate::{CONSENSUS, ConsensusLog, History, Storage, StorageError, consensus::votes::STABLE};
use borsh::BorshDeserialize;
use cretoai_consensus::{
    MAX_RECORDS,
    engine::{Execution, Turn, Write},
};
use cretoai_types::{
    Certificate, CheckpointCertificate, Epoch, MAX_FOLLOWING, MAX_FRAME, Parameters, Phase, Proof,
    Sequence, decode, decode_first, encode,
};
use rocksdb::{Direction, IteratorMode, ReadOptions, WriteBatch};

pub(super) const RECENT_PREFIX: &[u8] = b"certificate/";
pub(super) const KEPT_PREFIX: &[u8] = b"kept-certificate/";

/// The most bytes of records between two kept proofs: half a frame, which leaves room for the
/// largest record and certificate.
pub(super) const MAX_RANGE: usize = MAX_FRAME / 2;

/// The longest checkpoint interval of an epoch with the fast path.
const MAX_CHECKPOINT_GAP: u64 = MAX_FOLLOWING as u64 / 4;

/// The records since the newest proof that stays with its record. The genesis needs none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Range {
    /// The sequence of that proof.
    kept: Sequence,
    /// The newest record.
    last: Sequence,
    /// Whether it has a proof, if only for a while.
    proven: bool,
    /// The bytes of the records between.
    bytes: usize,
}

/// The first commit certificate that a stable checkpoint covers and that may still be there.
/// Deletions of ranges do not overlap, because RocksDB sorts all deletions in a memory table for
/// every read after them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sweep {
    from: Sequence,
}

impl Sweep {
    /// A certificate is written.
    fn written(&mut self, sequence: Sequence) {
        self.from = self.from.min(sequence);
    }

    /// The sequences that a stable checkpoint at `stable` covers and whose certificates are not
    /// deleted yet.
    fn next(&mut self, stable: Sequence) -> Option<std::ops::Range<Sequence>> {
        let range = self.from..stable.next();
        (range.start < range.end).then(|| {
            self.from = range.end;
            range
        })
    }
}

fn recent(sequence: Sequence) -> Vec<u8> {
    [RECENT_PREFIX, &sequence.0.to_be_bytes()].concat()
}

pub(super) fn kept(sequence: Sequence) -> Vec<u8> {
    [KEPT_PREFIX, &sequence.0.to_be_bytes()].concat()
}

pub(crate) fn checkpoint(sequence: Sequence) -> Vec<u8> {
    [b"checkpoint-certificate/".as_slice(), &sequence.0.to_be_bytes()].concat()
}

fn end_of(epoch: Epoch) -> Vec<u8> {
    [b"epoch-certificate/".as_slice(), &epoch.0.to_be_bytes()].concat()
}

/// Whether an encoded [`Certificate`] is a fast one. Its signatures are not decoded.
fn is_fast(mut row: &[u8]) -> bool {
    matches!(decode_first::<(Epoch, Phase)>(&mut row), Ok((_, Phase::Prepare)))
}

impl History {
    /// The proof of a sequence, if it is kept.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn proof(&self, sequence: Sequence) -> Result<Option<Proof>, StorageError> {
        match self.commit_at(sequence)? {
            None => Ok(self.checkpoint_at(sequence)?.map(Proof::Checkpoint)),
            certificate => Ok(certificate.map(Proof::Commit)),
        }
    }

    /// The proof of a sequence, without a look at the stable checkpoint. That one holds a quorum's
    /// signatures, and must not be read again for each of many records.
    pub(crate) fn proof_but_stable(
        &self,
        sequence: Sequence,
    ) -> Result<Option<Proof>, StorageError> {
        if let Some(certificate) = self.commit_at(sequence)? {
            return Ok(Some(Proof::Commit(certificate)));
        }
        Ok(self.retained_checkpoint_at(sequence)?.map(Proof::Checkpoint))
    }

    /// The checkpoint certificate that stays with a record, in a row or in a segment.
    pub(crate) fn retained_checkpoint_at(
        &self,
        sequence: Sequence,
    ) -> Result<Option<CheckpointCertificate>, StorageError> {
        match self.get(CONSENSUS, &checkpoint(sequence))? {
            None => self.sealed_checkpoint_at(sequence),
            certificate => Ok(certificate),
        }
    }

    fn commit_at(&self, sequence: Sequence) -> Result<Option<Certificate>, StorageError> {
        match self.get(CONSENSUS, &recent(sequence))? {
            None => self.get(CONSENSUS, &kept(sequence)),
            certificate => Ok(certificate),
        }
    }

    /// The checkpoint certificate of a sequence, if one is kept.
    pub(crate) fn checkpoint_at(
        &self,
        sequence: Sequence,
    ) -> Result<Option<CheckpointCertificate>, StorageError> {
        if let Some(certificate) = self.get(CONSENSUS, &checkpoint(sequence))? {
            return Ok(Some(certificate));
        }
        // The stable checkpoint is never older than a segment, and needs no segment to be intact.
        let stable = if sequence < self.sealed() { None } else { self.stable_at(sequence)? };
        match stable {
            None => self.sealed_checkpoint_at(sequence),
            certificate => Ok(certificate),
        }
    }

    /// The first sequence in `first..=last` whose checkpoint certificate is a row.
    pub(crate) fn next_checkpoint_row(
        &self,
        first: Sequence,
        last: Sequence,
    ) -> Result<Option<Sequence>, StorageError> {
        let found: Option<CheckpointCertificate> =
            self.first_proof(checkpoint, first, last, |_| true)?;
        Ok(found.map(|certificate| certificate.state.sequence))
    }

    fn stable_at(&self, sequence: Sequence) -> Result<Option<CheckpointCertificate>, StorageError> {
        Ok(self.stable()?.filter(|stable| stable.state.sequence == sequence))
    }

    /// The nearest proof that covers a sequence, if it is at most [`MAX_FOLLOWING`] records away:
    /// the checkpoint certificate of this sequence or a later one, or the commit certificate of a
    /// later one, but never a fast certificate. Each kind has its rows in order, so the records
    /// between need not be asked for their proofs.
    pub(crate) fn nearest_proof(&self, sequence: Sequence) -> Result<Option<Proof>, StorageError> {
        let far = Sequence(sequence.0.saturating_add(MAX_FOLLOWING as u64));
        let mut checkpoint = self.nearest_checkpoint(sequence, far)?;
        // A commit certificate proves the records before its own.
        let (first, last) =
            (sequence.next(), checkpoint.as_ref().map_or(far.next(), |it| it.state.sequence));
        let mut commits = Vec::new();
        for kind in [recent, kept] {
            commits
                .extend(self.first_proof::<Certificate>(kind, first, last, |row| !is_fast(row))?);
        }
        let commit = commits.into_iter().min_by_key(|certificate| certificate.sequence);
        if commit.is_none() && checkpoint.is_none() {
            // One may have taken the place of the commit certificates just now.
            checkpoint = self.nearest_checkpoint(sequence, far)?;
        }
        Ok(commit.map(Proof::Commit).or(checkpoint.map(Proof::Checkpoint)))
    }

    /// The first checkpoint certificate between two sequences, which count as well.
    fn nearest_checkpoint(
        &self,
        first: Sequence,
        last: Sequence,
    ) -> Result<Option<CheckpointCertificate>, StorageError> {
        let at = |certificate: &CheckpointCertificate| certificate.state.sequence;
        let stable = self.stable()?.filter(|stable| (first..=last).contains(&at(stable)));
        let found = self.first_proof(checkpoint, first, last, |_| true)?;
        let sealed = self.sealed_checkpoint(first, last)?;
        Ok(found.into_iter().chain(sealed).chain(stable).min_by_key(at))
    }

    /// The first proof of one kind between two sequences, which count as well, whose row `fits`.
    fn first_proof<T: BorshDeserialize>(
        &self,
        key: fn(Sequence) -> Vec<u8>,
        first: Sequence,
        last: Sequence,
        fits: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<T>, StorageError> {
        let mut options = ReadOptions::default();
        // Without it, the search would go through all certificates that were deleted.
        options.set_iterate_upper_bound(key(last.next()));
        let first = key(first);
        let from = IteratorMode::From(&first, Direction::Forward);
        let mut rows = self.db.iterator_cf_opt(&self.family(CONSENSUS)?, options, from);
        let found = rows.find(|row| !row.as_ref().is_ok_and(|(_, proof)| !fits(proof)));
        let Some(row) = found else { return Ok(None) };
        let (_, certificate) = row.map_err(|e| self.failed(e))?;
        decode(&certificate).map(Some).map_err(|e| self.unreadable(&e))
    }

    /// The stable checkpoint.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn stable(&self) -> Result<Option<CheckpointCertificate>, StorageError> {
        self.get(CONSENSUS, STABLE)
    }

    /// The checkpoint that ended an epoch.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn epoch_certificate(
        &self,
        epoch: Epoch,
    ) -> Result<Option<CheckpointCertificate>, StorageError> {
        self.get(CONSENSUS, &end_of(epoch))
    }
}

impl ConsensusLog<'_> {
    pub(crate) fn put_epoch_certificate(
        &self,
        batch: &mut WriteBatch,
        certificate: &CheckpointCertificate,
    ) -> Result<(), StorageError> {
        self.store.put(batch, CONSENSUS, &end_of(certificate.state.epoch), &encode(certificate))
    }

    /// A checkpoint takes the place of the commit certificates up to it.
    pub(crate) fn put_stable(
        &self,
        batch: &mut WriteBatch,
        certificate: &CheckpointCertificate,
    ) -> Result<(), StorageError> {
        let state = &certificate.state;
        self.delete_leftovers(batch)?;
        self.store.put(batch, CONSENSUS, STABLE, &encode(certificate))?;
        let family = self.store.family(CONSENSUS)?;
        let covered = lock(&self.store.sweep).next(state.sequence);
        if let Some(covered) = covered {
            batch.delete_range_cf(&family, recent(covered.start), recent(covered.end));
        }
        self.put_snapshot(batch, certificate)?;
        // A checkpoint that a pause made is kept only as the stable one, because later checkpoints
        // prove its records too.
        let interval = self.parameters(state.epoch)?.checkpoint_interval.max(1);
        let is_regular = state.sequence.0.is_multiple_of(interval) || state.successor.is_some();
        if is_regular || self.lacks_checkpoint_below(state.epoch, state.sequence)? {
            batch.delete_cf(&family, kept(state.sequence));
            self.store.put(batch, CONSENSUS, &checkpoint(state.sequence), &encode(certificate))?;
            let mut range = lock(&self.store.range);
            if let Some(range) = range.as_mut().filter(|range| range.kept < state.sequence) {
                (range.kept, range.bytes) = (state.sequence, 0);
            }
        }
        Ok(())
    }

    /// Whether this node missed so many checkpoints of the interval that receipts need the one of
    /// `sequence` instead. On the fast path no commit certificates stand in for them.
    fn lacks_checkpoint_below(
        &self,
        epoch: Epoch,
        sequence: Sequence,
    ) -> Result<bool, StorageError> {
        let first = Sequence(sequence.0.saturating_sub(MAX_CHECKPOINT_GAP));
        if first <= self.store.before_first()?
            || self.store.next_checkpoint_row(first, sequence)?.is_some()
            || self.store.sealed() >= first
        {
            return Ok(false);
        }
        let Some(genesis) = self.store.genesis()? else { return Ok(false) };
        Ok(self.store.validators(&genesis.genesis, epoch)?.is_some_and(|it| it.has_fast_path()))
    }

    /// Intervals of an epoch; the usual ones in a store without a genesis.
    pub(crate) fn parameters(&self, epoch: Epoch) -> Result<Parameters, StorageError> {
        let Some(genesis) = self.store.genesis()? else { return Ok(Parameters::default()) };
        Ok(self
            .store
            .validators(&genesis.genesis, epoch)?
            .map_or(genesis.genesis.parameters, |validators| validators.parameters))
    }

    pub(crate) fn put_proof(
        &self,
        batch: &mut WriteBatch,
        turn: &Turn,
        execution: &Execution,
    ) -> Result<(), StorageError> {
        let sequence = execution.record.proposal.sequence;
        let previous = Sequence(sequence.0.saturating_sub(1));
        let mut range = self.range_up_to(previous)?;
        range.bytes += encode(&execution.record).len();
        match &execution.proof {
            None => {
                // This record was learnt from a later proof. The proof of the records before it
                // must stay.
                if range.proven && range.kept < previous && self.keep(batch, turn, previous)? {
                    (range.kept, range.bytes) = (previous, 0);
                }
                range.proven = false;
            }
            Some(proof) => self.place_proof(batch, &mut range, sequence, proof)?,
        }
        range.last = sequence;
        *lock(&self.store.range) = Some(range);
        Ok(())
    }

    /// A proof that came after its decision was written.
    pub(crate) fn put_late_proof(
        &self,
        batch: &mut WriteBatch,
        sequence: Sequence,
        proof: &Proof,
    ) -> Result<(), StorageError> {
        let mut range = self.range_up_to(sequence)?;
        self.place_proof(batch, &mut range, sequence, proof)?;
        *lock(&self.store.range) = Some(range);
        Ok(())
    }

    /// Writes the proof of the newest record. It stays with the record if there is no other proof
    /// near it.
    fn place_proof(
        &self,
        batch: &mut WriteBatch,
        range: &mut Range,
        sequence: Sequence,
        proof: &Proof,
    ) -> Result<(), StorageError> {
        match proof {
            Proof::Checkpoint(certificate) => {
                self.store.put(batch, CONSENSUS, &checkpoint(sequence), &encode(certificate))?;
                (range.kept, range.bytes) = (sequence, 0);
            }
            Proof::Commit(certificate) => {
                let many = sequence.0.saturating_sub(range.kept.0) >= MAX_RECORDS as u64
                    || range.bytes >= MAX_RANGE;
                if many || !range.proven {
                    self.store.put(batch, CONSENSUS, &kept(sequence), &encode(certificate))?;
                    (range.kept, range.bytes) = (sequence, 0);
                } else {
                    self.store.put(batch, CONSENSUS, &recent(sequence), &encode(certificate))?;
                    lock(&self.store.sweep).written(sequence);
                }
            }
        }
        range.proven = true;
        Ok(())
    }

    /// Keeps the proof of a sequence with its record, if there is one, even one of this very turn.
    /// Returns whether there is.
    fn keep(
        &self,
        batch: &mut WriteBatch,
        turn: &Turn,
        sequence: Sequence,
    ) -> Result<bool, StorageError> {
        let written = turn.writes.iter().find_map(|write| match write {
            Write::Execution(execution) if execution.record.proposal.sequence == sequence => {
                execution.proof.clone()
            }
            _ => None,
        });
        let proof = if written.is_some() { written } else { self.store.proof(sequence)? };
        let Some(proof) = proof else { return Ok(false) };
        self.store.put_kept(batch, &proof)?;
        Ok(true)
    }

    /// The records up to `last` since the newest kept proof. The store counts them as they come,
    /// and reads them once after a start.
    fn range_up_to(&self, last: Sequence) -> Result<Range, StorageError> {
        let known = *lock(&self.store.range);
        if let Some(range) = known.filter(|range| range.last == last) {
            return Ok(range);
        }
        let family = self.store.family(CONSENSUS)?;
        let held = |key: Vec<u8>| {
            self.store
                .db
                .get_pinned_cf(&family, key)
                .map(|found| found.is_some())
                .map_err(|e| self.store.failed(e))
        };
        let opening = self.store.before_first()?;
        let proven =
            last == opening || self.store.is_sealed(last) || self.store.proof(last)?.is_some();
        let mut range = Range { kept: opening, last, proven, bytes: 0 };
        let oldest = last.0.saturating_sub(MAX_RECORDS as u64).max(opening.0);
        for sequence in (oldest + 1..=last.0).rev().map(Sequence) {
            // The newest segment ends with a certificate.
            if held(kept(sequence))?
                || held(checkpoint(sequence))?
                || self.store.is_sealed(sequence)
            {
                range.kept = sequence;
                return Ok(range);
            }
            let Some(row) = self.store.tail_decision(sequence)? else { break };
            range.bytes += encode(&row.record).len();
        }
        range.kept = Sequence(oldest);
        Ok(range)
    }
}

impl Storage {
    /// Deletes the rows of the checkpoint certificates in `first..=last`.
    pub(crate) fn delete_checkpoints(
        &self,
        batch: &mut WriteBatch,
        first: Sequence,
        last: Sequence,
    ) -> Result<(), StorageError> {
        batch.delete_range_cf(&self.family(CONSENSUS)?, checkpoint(first), checkpoint(last.next()));
        Ok(())
    }

    /// Writes a proof that stays with its record, even before the record.
    pub(crate) fn put_kept(
        &self,
        batch: &mut WriteBatch,
        proof: &Proof,
    ) -> Result<(), StorageError> {
        let sequence = proof.sequence();
        match proof {
            Proof::Commit(certificate) => {
                self.put(batch, CONSENSUS, &kept(sequence), &encode(certificate))
            }
            Proof::Checkpoint(certificate) => {
                self.put(batch, CONSENSUS, &checkpoint(sequence), &encode(certificate))
            }
        }
    }

    /// Deletes the proofs of all records up to `last`. Earlier releases left them behind, so this
    /// begins at the first one that is there.
    pub(crate) fn delete_proofs(
        &self,
        batch: &mut WriteBatch,
        last: Sequence,
    ) -> Result<(), StorageError> {
        let family = self.family(CONSENSUS)?;
        for key in [kept, checkpoint] {
            let (first, end) = (key(Sequence(0)), key(last.next()));
            let from = IteratorMode::From(&first, Direction::Forward);
            let Some(found) = self.db.iterator_cf(&family, from).next() else { continue };
            let (found, _) = found.map_err(|e| self.failed(e))?;
            if *found < *end {
                batch.delete_range_cf(&family, &*found, &*end);
            }
        }
        Ok(())
    }

    /// The newest record, as far as one was written since the start.
    pub(crate) fn last_written(&self) -> Sequence {
        lock(&self.range).map_or(Sequence(0), |range| range.last)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;

    #[test]
    fn deletions_of_certificates_never_overlap_and_forget_none() {
        let mut sweep = Sweep::default();
        assert_eq!(sweep.next(Sequence(64)), Some(Sequence(0)..Sequence(65)));
        assert_eq!(sweep.next(Sequence(64)), None);
        sweep.written(Sequence(70));
        assert_eq!(sweep.next(Sequence(128)), Some(Sequence(65)..Sequence(129)));
        // A node that catches up writes below its stable checkpoint.
        sweep.written(Sequence(100));
        assert_eq!(sweep.next(Sequence(192)), Some(Sequence(100)..Sequence(193)));
        assert_eq!(sweep.next(Sequence(256)), Some(Sequence(193)..Sequence(257)));
    }
}
