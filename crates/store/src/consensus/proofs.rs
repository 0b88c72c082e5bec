//! Decides which certificates are stored, and for how long.
//!
//! A *kept* proof stays as long as its record. Any other commit certificate is deleted once a
//! stable checkpoint covers it. `crate::proofs` describes the rows and their invariant.

use super::ConsensusLog;
use crate::{
    error::StorageError,
    proofs::MAX_RANGE,
    schema::{
        CONSENSUS,
        keys::{
            STABLE, certificate_key, checkpoint_key, epoch_certificate_key, kept_certificate_key,
        },
    },
    sync::lock,
};
use cretoai_consensus::{
    MAX_RECORDS,
    engine::{Execution, Turn, Write},
};
use cretoai_types::{
    CheckpointCertificate, Epoch, MAX_FOLLOWING, Parameters, Proof, Sequence, encode,
};
use rocksdb::WriteBatch;

/// The longest checkpoint interval of an epoch with the fast path.
const MAX_CHECKPOINT_GAP: u64 = MAX_FOLLOWING as u64 / 4;

/// The records since the newest proof that stays with its record. The genesis needs none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Range {
    /// The sequence of that proof.
    kept: Sequence,
    /// The newest record.
    last: Sequence,
    /// Whether the newest record has a proof, kept or not.
    proven: bool,
    /// The encoded size of the records after `kept`.
    bytes: usize,
}

/// Tracks the first commit certificate that may not be deleted yet.
///
/// This keeps range tombstones from overlapping, because RocksDB sorts all of those in a memtable
/// for every read after them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sweep {
    from: Sequence,
}

impl Sweep {
    /// Notes that the commit certificate of `sequence` is written.
    fn written(&mut self, sequence: Sequence) {
        self.from = self.from.min(sequence);
    }

    /// Returns the sequences up to `stable` whose certificates are not deleted yet, and counts them
    /// as deleted.
    fn next(&mut self, stable: Sequence) -> Option<std::ops::Range<Sequence>> {
        let range = self.from..stable.next();
        (range.start < range.end).then(|| {
            self.from = range.end;
            range
        })
    }
}

impl ConsensusLog {
    pub(super) fn put_epoch_certificate(
        &self,
        batch: &mut WriteBatch,
        certificate: &CheckpointCertificate,
    ) -> Result<(), StorageError> {
        let key = epoch_certificate_key(certificate.state.epoch);
        self.db.put(batch, CONSENSUS, &key, &encode(certificate))
    }

    /// Stores a new stable checkpoint, and deletes the commit certificates that it covers.
    pub(super) fn put_stable(
        &self,
        batch: &mut WriteBatch,
        certificate: &CheckpointCertificate,
    ) -> Result<(), StorageError> {
        let state = &certificate.state;
        self.delete_leftovers(batch)?;
        self.db.put(batch, CONSENSUS, STABLE, &encode(certificate))?;

        let family = self.db.family(CONSENSUS)?;
        let covered = lock(&self.sweep).next(state.sequence);
        if let Some(covered) = covered {
            batch.delete_range_cf(
                &family,
                certificate_key(covered.start),
                certificate_key(covered.end),
            );
        }

        self.put_snapshot(batch, certificate)?;

        // A checkpoint off the interval, which a pause causes, is stored only as the stable one,
        // because later checkpoints prove its records too.
        let interval = self.parameters(state.epoch)?.checkpoint_interval.max(1);
        let is_regular = state.sequence.0.is_multiple_of(interval) || state.successor.is_some();
        if is_regular || self.lacks_checkpoint_below(state.epoch, state.sequence)? {
            batch.delete_cf(&family, kept_certificate_key(state.sequence));
            self.db.put(batch, CONSENSUS, &checkpoint_key(state.sequence), &encode(certificate))?;

            let mut range = lock(&self.range);
            if let Some(range) = range.as_mut().filter(|range| range.kept < state.sequence) {
                range.kept = state.sequence;
                range.bytes = 0;
            }
        }
        Ok(())
    }

    /// Returns true if this node missed so many regular checkpoints that receipts need the one at
    /// `sequence` instead. On the fast path, commit certificates cannot replace them.
    fn lacks_checkpoint_below(
        &self,
        epoch: Epoch,
        sequence: Sequence,
    ) -> Result<bool, StorageError> {
        let first = Sequence(sequence.0.saturating_sub(MAX_CHECKPOINT_GAP));
        if first <= self.chain.before_first()?
            || self.proofs.next_checkpoint_row(first, sequence)?.is_some()
            || self.segments.sealed() >= first
        {
            return Ok(false);
        }

        let Some(genesis) = self.chain.genesis()? else { return Ok(false) };
        let validators = self.chain.validators(&genesis.genesis, epoch)?;
        Ok(validators.is_some_and(|validators| validators.has_fast_path()))
    }

    /// Returns the parameters of `epoch`, or the defaults if the store has no genesis.
    pub(super) fn parameters(&self, epoch: Epoch) -> Result<Parameters, StorageError> {
        let Some(genesis) = self.chain.genesis()? else { return Ok(Parameters::default()) };
        let validators = self.chain.validators(&genesis.genesis, epoch)?;
        Ok(validators.map_or(genesis.genesis.parameters, |validators| validators.parameters))
    }

    /// Stores the proof of an executed record, if it came with one, and adds the record to the
    /// current range.
    pub(super) fn put_proof(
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
                // Only a later proof covers this record, so the proof of the records before it must
                // be kept.
                if range.proven && range.kept < previous && self.keep(batch, turn, previous)? {
                    range.kept = previous;
                    range.bytes = 0;
                }
                range.proven = false;
            }
            Some(proof) => self.place_proof(batch, &mut range, sequence, proof)?,
        }

        range.last = sequence;
        *lock(&self.range) = Some(range);
        Ok(())
    }

    /// Stores a proof that arrived after its decision was written.
    pub(super) fn put_late_proof(
        &self,
        batch: &mut WriteBatch,
        sequence: Sequence,
        proof: &Proof,
    ) -> Result<(), StorageError> {
        let mut range = self.range_up_to(sequence)?;
        self.place_proof(batch, &mut range, sequence, proof)?;
        *lock(&self.range) = Some(range);
        Ok(())
    }

    /// Stores the proof of the newest record. A checkpoint is always kept. A commit certificate is
    /// kept if the range has reached the size of one response, or if the record before has no
    /// proof.
    fn place_proof(
        &self,
        batch: &mut WriteBatch,
        range: &mut Range,
        sequence: Sequence,
        proof: &Proof,
    ) -> Result<(), StorageError> {
        match proof {
            Proof::Checkpoint(certificate) => {
                self.db.put(batch, CONSENSUS, &checkpoint_key(sequence), &encode(certificate))?;
                range.kept = sequence;
                range.bytes = 0;
            }
            Proof::Commit(certificate) => {
                let is_full = sequence.0.saturating_sub(range.kept.0) >= MAX_RECORDS as u64
                    || range.bytes >= MAX_RANGE;
                if is_full || !range.proven {
                    let key = kept_certificate_key(sequence);
                    self.db.put(batch, CONSENSUS, &key, &encode(certificate))?;
                    range.kept = sequence;
                    range.bytes = 0;
                } else {
                    let key = certificate_key(sequence);
                    self.db.put(batch, CONSENSUS, &key, &encode(certificate))?;
                    lock(&self.sweep).written(sequence);
                }
            }
        }

        range.proven = true;
        Ok(())
    }

    /// Makes the proof of `sequence` a kept one, whether it is stored or written by `turn`. Returns
    /// false if there is no such proof.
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

        let proof = if written.is_some() { written } else { self.proofs.proof(sequence)? };
        let Some(proof) = proof else { return Ok(false) };
        self.proofs.put_kept(batch, &proof)?;
        Ok(true)
    }

    /// Returns the range from the newest kept proof up to `last`. It is normally cached, and is
    /// rebuilt from the rows after a start.
    fn range_up_to(&self, last: Sequence) -> Result<Range, StorageError> {
        let cached = *lock(&self.range);
        if let Some(range) = cached.filter(|range| range.last == last) {
            return Ok(range);
        }

        let family = self.db.family(CONSENSUS)?;
        let has_row = |key: Vec<u8>| {
            self.db
                .rocks
                .get_pinned_cf(&family, key)
                .map(|row| row.is_some())
                .map_err(|e| self.db.failed(e))
        };
        let opening = self.chain.before_first()?;
        let proven =
            last == opening || self.segments.is_sealed(last) || self.proofs.proof(last)?.is_some();

        let mut range = Range { kept: opening, last, proven, bytes: 0 };
        let oldest = last.0.saturating_sub(MAX_RECORDS as u64).max(opening.0);
        for sequence in (oldest + 1..=last.0).rev().map(Sequence) {
            // The newest segment ends with a certificate.
            if has_row(kept_certificate_key(sequence))?
                || has_row(checkpoint_key(sequence))?
                || self.segments.is_sealed(sequence)
            {
                range.kept = sequence;
                return Ok(range);
            }

            let Some(row) = self.tail.tail_decision(sequence)? else { break };
            range.bytes += encode(&row.record).len();
        }

        range.kept = Sequence(oldest);
        Ok(range)
    }

    /// Returns the newest record written since the store was opened, or 0.
    pub(super) fn last_written(&self) -> Sequence {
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
