//! The `consensus` column family, except for proofs and evidence: the node's identity and the state
//! that says what it may still sign.
//!
//! | key | value |
//! |---|---|
//! | `genesis` | [`SignedGenesis`] |
//! | `format` | the format of the whole store, written with the genesis |
//! | `owner` | fingerprint of the key whose votes these are, written with the genesis |
//! | `state` | [`ChainState`] after the newest decision, or with which the epoch began |
//! | `validators/` epoch | [`Validators`] of every epoch after the first; kept for ever |
//! | `successor` | those of the next epoch, between its order and its beginning |
//! | `view-change`, `new-view` | the messages that made this node enter its view, and that began the view |
//! | `prepared` | the prepared certificate of the highest view, with its proposal |
//! | `proposed` | the last proposal voted for, with the leader's vote; VIEW-CHANGE reports it |
//! | `prepare`, `commit` | the node's newest vote of each kind |
//! | `checkpoint`, `stable` | the node's newest checkpoint; the stable one |
//! | `swept` | up to which height of each lane leftovers were deleted; see `lanes` |
//! | `snapshot/` sequence, `base` | see `snapshot` |
//! | `mark` | the newest thing of each kind that the node signed |
//! | `stale` | present if the node's key must never sign again |
//!
//! Votes, views and prepared certificates belong to the current epoch only: the beginning of the
//! next epoch erases them.

use crate::sync::lock;
use crate::{
    CONSENSUS, ConsensusLog, FORMAT, History, Storage, StorageError, WITHOUT_VERTEX_FILES,
};
use cretoai_consensus::engine::{Mark, Turn, Write};
use cretoai_types::{
    ChainState, Checkpoint, CheckpointCertificate, Epoch, Genesis, Hash, Phase, Prepared, Proposal,
    PublicKey, Sequence, SignedGenesis, Validators, Vote, encode,
};
use rocksdb::WriteBatch;

pub(crate) const GENESIS: &[u8] = b"genesis";
const OWNER: &[u8] = b"owner";
pub(crate) const FORMAT_KEY: &[u8] = b"format";
pub(crate) const STATE: &[u8] = b"state";
pub(crate) const SUCCESSOR: &[u8] = b"successor";
pub(crate) const VIEW_CHANGE: &[u8] = b"view-change";
pub(crate) const NEW_VIEW: &[u8] = b"new-view";
pub(crate) const PREPARED: &[u8] = b"prepared";
pub(crate) const PROPOSED: &[u8] = b"proposed";
pub(crate) const PREPARE: &[u8] = b"prepare";
pub(crate) const COMMIT: &[u8] = b"commit";
pub(crate) const CHECKPOINT: &[u8] = b"checkpoint";
pub(crate) const STABLE: &[u8] = b"stable";
pub(crate) const MARK: &[u8] = b"mark";
pub(crate) const STALE: &[u8] = b"stale";

pub(crate) fn validators(epoch: Epoch) -> Vec<u8> {
    [b"validators/".as_slice(), &epoch.0.to_be_bytes()].concat()
}

/// The key of a vote.
fn slot_of(vote: &Vote) -> &'static [u8] {
    if vote.ballot.phase == Phase::Commit { COMMIT } else { PREPARE }
}

impl History {
    /// The genesis, once it was accepted.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn genesis(&self) -> Result<Option<SignedGenesis>, StorageError> {
        self.get(CONSENSUS, GENESIS)
    }

    /// The id of the chain, once the genesis was accepted.
    pub(crate) fn chain_id(&self) -> Result<Option<Hash>, StorageError> {
        if let Some(chain_id) = self.chain_id.get() {
            return Ok(Some(*chain_id));
        }
        let genesis = self.genesis()?;
        Ok(genesis.map(|signed| *self.chain_id.get_or_init(|| signed.genesis.chain_id())))
    }

    /// The sequence before the chain's first decision.
    pub(crate) fn opening(&self) -> Result<Sequence, StorageError> {
        Ok(self.genesis()?.map_or(Sequence(0), |signed| signed.genesis.opening()))
    }

    /// The validators of an epoch that was opened here.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn validators(
        &self,
        genesis: &Genesis,
        epoch: Epoch,
    ) -> Result<Option<Validators>, StorageError> {
        if epoch == Epoch(0) {
            return Ok(Some(genesis.validators()));
        }
        self.get(CONSENSUS, &validators(epoch))
    }

    /// The state after the newest decision, or the state with which the epoch began.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn state(&self, genesis: &Genesis) -> Result<ChainState, StorageError> {
        Ok(self.get(CONSENSUS, STATE)?.unwrap_or_else(|| ChainState::at_genesis(genesis)))
    }
}

impl ConsensusLog<'_> {
    pub(crate) fn put_vote(
        &self,
        batch: &mut WriteBatch,
        vote: &Vote,
        proposed: Option<&(Proposal, Vote)>,
    ) -> Result<(), StorageError> {
        if let Some(proposed) = proposed {
            self.store.put(batch, CONSENSUS, PROPOSED, &encode(proposed))?;
        }
        self.store.put(batch, CONSENSUS, slot_of(vote), &encode(vote))
    }

    pub(crate) fn put_epoch(
        &self,
        batch: &mut WriteBatch,
        certificate: &CheckpointCertificate,
        opened: &Validators,
        state: &ChainState,
    ) -> Result<(), StorageError> {
        self.put_epoch_certificate(batch, certificate)?;
        self.store.put(batch, CONSENSUS, &validators(opened.epoch), &encode(opened))?;
        self.store.put(batch, CONSENSUS, STATE, &encode(state))?;
        self.erase_epoch(batch)
    }

    /// Erases the votes and views of an epoch that ended.
    pub(crate) fn erase_epoch(&self, batch: &mut WriteBatch) -> Result<(), StorageError> {
        let family = self.store.family(CONSENSUS)?;
        for key in [SUCCESSOR, VIEW_CHANGE, NEW_VIEW, PREPARED, PROPOSED, PREPARE, COMMIT] {
            batch.delete_cf(&family, key);
        }
        Ok(())
    }

    /// Erases votes and prepared certificates up to a stable checkpoint. Those that this very turn
    /// wrote stay: they replace the ones in the store, and the next checkpoint erases them.
    pub(crate) fn erase_votes(
        &self,
        batch: &mut WriteBatch,
        turn: &Turn,
        stable: Sequence,
    ) -> Result<(), StorageError> {
        let of_vote = |vote: Vote| vote.ballot.sequence;
        let held = [
            (PREPARE, self.store.get(CONSENSUS, PREPARE)?.map(of_vote)),
            (COMMIT, self.store.get(CONSENSUS, COMMIT)?.map(of_vote)),
            (
                PROPOSED,
                self.store
                    .get::<(Proposal, Vote)>(CONSENSUS, PROPOSED)?
                    .map(|(proposal, _)| proposal.sequence),
            ),
            (
                PREPARED,
                self.store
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
        let family = self.store.family(CONSENSUS)?;
        for (key, sequence) in held {
            if sequence.is_some_and(|sequence| sequence <= stable) && !written(key) {
                batch.delete_cf(&family, key);
            }
        }
        Ok(())
    }
}

impl Storage {
    /// Raises the format row to at least `format`. Call it before committing the batch that needs
    /// the format: a crash keeps a prefix of the batches.
    pub(crate) fn raise_format(&self, format: u32) -> Result<(), StorageError> {
        let mut known = lock(&self.format);
        if *known < format && self.get::<u32>(CONSENSUS, FORMAT_KEY)? < Some(format) {
            let mut batch = WriteBatch::default();
            self.put(&mut batch, CONSENSUS, FORMAT_KEY, &encode(&format))?;
            self.commit_alike(batch)?;
        }
        *known = format.max(*known);
        Ok(())
    }

    /// Checks that the votes in this store, if there are any, belong to the key with this
    /// fingerprint.
    ///
    /// # Errors
    /// [`StorageError::Owner`] if the votes belong to another key. This key may have cast votes
    /// that the store does not have.
    pub fn check_owner(&self, key: Hash) -> Result<(), StorageError> {
        match self.get::<Hash>(CONSENSUS, OWNER)? {
            Some(owner) if owner != key => {
                Err(StorageError::Owner { path: self.path.clone(), owner, key })
            }
            _ => Ok(()),
        }
    }

    /// Whether the votes in this store are those of the key with this fingerprint.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_owned_by(&self, key: Hash) -> Result<bool, StorageError> {
        Ok(self.get::<Hash>(CONSENSUS, OWNER)? == Some(key))
    }

    /// Whether a key was a validator's and can never vote again. Its validator left the chain or
    /// has another key now, or this store was restored from an older copy.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_spent(&self, genesis: &Genesis, key: &PublicKey) -> Result<bool, StorageError> {
        let state = self.state(genesis)?;
        let validators = self.validators(genesis, state.epoch)?;
        let votes = validators.is_none_or(|validators| validators.by_key(key).is_some());
        let stale = self.get::<()>(CONSENSUS, STALE)?.is_some();
        Ok(stale || (state.used_key(key) && !votes))
    }

    /// Gives the store to a key that has never signed. The records stay. All signatures of the
    /// earlier key are erased, durably and at once.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn hand_over(&self, owner: Hash) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        let family = self.family(CONSENSUS)?;
        let signed = [VIEW_CHANGE, NEW_VIEW, PREPARED, PROPOSED, PREPARE, COMMIT, CHECKPOINT];
        for key in signed.into_iter().chain([MARK, STALE]) {
            batch.delete_cf(&family, key);
        }
        self.put(&mut batch, CONSENSUS, OWNER, &encode(&owner))?;
        self.commit(batch, true)
    }

    /// The store, if it has a format that this release reads, or is not in use yet.
    pub(crate) fn of_this_format(self) -> Result<Self, StorageError> {
        let used = self.get::<Hash>(CONSENSUS, OWNER)?.is_some();
        let found = self.get::<u32>(CONSENSUS, FORMAT_KEY)?.unwrap_or(1);
        if used && !(WITHOUT_VERTEX_FILES..=FORMAT).contains(&found) {
            return Err(StorageError::Format { path: self.path.clone(), found });
        }
        Ok(self)
    }

    /// Writes the genesis and the owner of the votes that this store will hold, durably.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn put_genesis(&self, genesis: &SignedGenesis, owner: Hash) -> Result<(), StorageError> {
        self.raise_format(WITHOUT_VERTEX_FILES)?;
        let mut batch = WriteBatch::default();
        self.put(&mut batch, CONSENSUS, OWNER, &encode(&owner))?;
        self.put(&mut batch, CONSENSUS, GENESIS, &genesis.encode())?;
        self.commit(batch, true)
    }

    pub(crate) fn put_signed(
        &self,
        batch: &mut WriteBatch,
        key: &'static [u8],
        value: &impl borsh::BorshSerialize,
    ) -> Result<(), StorageError> {
        self.put(batch, CONSENSUS, key, &encode(value))
    }

    /// The newest object of each kind that this node signed.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn mark(&self) -> Result<Option<Mark>, StorageError> {
        self.get(CONSENSUS, MARK)
    }

    pub(crate) fn own_checkpoint(&self) -> Result<Option<Checkpoint>, StorageError> {
        self.get(CONSENSUS, CHECKPOINT)
    }
}
