//! Writes this node's votes, and erases those that a checkpoint or a new epoch makes obsolete.

use super::ConsensusLog;
use crate::{
    error::StorageError,
    schema::{
        CONSENSUS,
        keys::{
            COMMIT, NEW_VIEW, PREPARE, PREPARED, PROPOSED, STATE, SUCCESSOR, VIEW_CHANGE,
            validators_key,
        },
    },
};
use cretoai_consensus::engine::{Turn, Write};
use cretoai_types::{
    ChainState, CheckpointCertificate, Phase, Prepared, Proposal, Sequence, Validators, Vote,
    encode,
};
use rocksdb::WriteBatch;

/// Returns the key of a vote's row. Only the newest vote of each phase is stored.
fn vote_key(vote: &Vote) -> &'static [u8] {
    if vote.ballot.phase == Phase::Commit { COMMIT } else { PREPARE }
}

impl ConsensusLog {
    /// Adds a vote to `batch`, with the proposal and its vote if `proposed` is given.
    pub(super) fn put_vote(
        &self,
        batch: &mut WriteBatch,
        vote: &Vote,
        proposed: Option<&(Proposal, Vote)>,
    ) -> Result<(), StorageError> {
        if let Some(proposed) = proposed {
            self.db.put(batch, CONSENSUS, PROPOSED, &encode(proposed))?;
        }
        self.db.put(batch, CONSENSUS, vote_key(vote), &encode(vote))
    }

    /// Adds an epoch change to `batch`: the certificate that ends the old epoch, and the validators
    /// and the initial state of the new one.
    pub(super) fn put_epoch(
        &self,
        batch: &mut WriteBatch,
        certificate: &CheckpointCertificate,
        opened: &Validators,
        state: &ChainState,
    ) -> Result<(), StorageError> {
        self.put_epoch_certificate(batch, certificate)?;
        self.db.put(batch, CONSENSUS, &validators_key(opened.epoch), &encode(opened))?;
        self.db.put(batch, CONSENSUS, STATE, &encode(state))?;
        self.erase_epoch(batch)
    }

    /// Erases the votes and views of an epoch that ended.
    pub(super) fn erase_epoch(&self, batch: &mut WriteBatch) -> Result<(), StorageError> {
        let family = self.db.family(CONSENSUS)?;
        for key in [SUCCESSOR, VIEW_CHANGE, NEW_VIEW, PREPARED, PROPOSED, PREPARE, COMMIT] {
            batch.delete_cf(&family, key);
        }
        Ok(())
    }

    /// Erases votes and prepared certificates up to a stable checkpoint. Rows that `turn` itself
    /// writes stay: they replace the stored ones, and the next checkpoint erases them.
    pub(super) fn erase_votes(
        &self,
        batch: &mut WriteBatch,
        turn: &Turn,
        stable: Sequence,
    ) -> Result<(), StorageError> {
        let sequence_of = |vote: Vote| vote.ballot.sequence;
        let stored = [
            (PREPARE, self.db.get(CONSENSUS, PREPARE)?.map(sequence_of)),
            (COMMIT, self.db.get(CONSENSUS, COMMIT)?.map(sequence_of)),
            (
                PROPOSED,
                self.db
                    .get::<(Proposal, Vote)>(CONSENSUS, PROPOSED)?
                    .map(|(proposal, _)| proposal.sequence),
            ),
            (
                PREPARED,
                self.db
                    .get::<Prepared>(CONSENSUS, PREPARED)?
                    .map(|prepared| prepared.certificate.sequence),
            ),
        ];

        let is_overwritten = |key: &[u8]| {
            turn.writes.iter().any(|write| match write {
                Write::Vote { vote, proposed } => {
                    vote_key(vote) == key || (key == PROPOSED && proposed.is_some())
                }
                Write::Prepared(_) => key == PREPARED,
                _ => false,
            })
        };

        let family = self.db.family(CONSENSUS)?;
        for (key, sequence) in stored {
            if sequence.is_some_and(|sequence| sequence <= stable) && !is_overwritten(key) {
                batch.delete_cf(&family, key);
            }
        }
        Ok(())
    }
}
