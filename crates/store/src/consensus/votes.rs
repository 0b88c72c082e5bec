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

/// The key of a vote.
fn slot_of(vote: &Vote) -> &'static [u8] {
    if vote.ballot.phase == Phase::Commit { COMMIT } else { PREPARE }
}

impl ConsensusLog {
    pub(super) fn put_vote(
        &self,
        batch: &mut WriteBatch,
        vote: &Vote,
        proposed: Option<&(Proposal, Vote)>,
    ) -> Result<(), StorageError> {
        if let Some(proposed) = proposed {
            self.db.put(batch, CONSENSUS, PROPOSED, &encode(proposed))?;
        }
        self.db.put(batch, CONSENSUS, slot_of(vote), &encode(vote))
    }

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

    /// Erases votes and prepared certificates up to a stable checkpoint. Those that this very turn
    /// wrote stay: they replace the ones in the store, and the next checkpoint erases them.
    pub(super) fn erase_votes(
        &self,
        batch: &mut WriteBatch,
        turn: &Turn,
        stable: Sequence,
    ) -> Result<(), StorageError> {
        let of_vote = |vote: Vote| vote.ballot.sequence;
        let held = [
            (PREPARE, self.db.get(CONSENSUS, PREPARE)?.map(of_vote)),
            (COMMIT, self.db.get(CONSENSUS, COMMIT)?.map(of_vote)),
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
        let written = |key: &[u8]| {
            turn.writes.iter().any(|write| match write {
                Write::Vote { vote, proposed } => {
                    slot_of(vote) == key || (key == PROPOSED && proposed.is_some())
                }
                Write::Prepared(_) => key == PREPARED,
                _ => false,
            })
        };

        let family = self.db.family(CONSENSUS)?;
        for (key, sequence) in held {
            if sequence.is_some_and(|sequence| sequence <= stable) && !written(key) {
                batch.delete_cf(&family, key);
            }
        }
        Ok(())
    }
}
