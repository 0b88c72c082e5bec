//! Binds a store to one signing key. A key must never be separated from its votes, or it could
//! equivocate.

use super::Chain;
use crate::{
    db::Database,
    error::StorageError,
    schema::{
        CONSENSUS, WITHOUT_VERTEX_FILES,
        keys::{
            CHECKPOINT, COMMIT, GENESIS, MARK, NEW_VIEW, OWNER, PREPARE, PREPARED, PROPOSED, STALE,
            VIEW_CHANGE,
        },
    },
};
use cretoai_consensus::engine::Mark;
use cretoai_types::{Checkpoint, Genesis, Hash, PublicKey, SignedGenesis, encode};
use rocksdb::WriteBatch;
use std::sync::Arc;

/// The key that owns the votes in this store, and the newest objects that it has signed.
pub struct Signer {
    db: Arc<Database>,
    chain: Arc<Chain>,
}

impl Signer {
    pub(crate) fn new(db: &Arc<Database>, chain: &Arc<Chain>) -> Self {
        Self { db: Arc::clone(db), chain: Arc::clone(chain) }
    }

    /// Checks that the votes in this store, if there are any, belong to the key with this
    /// fingerprint.
    ///
    /// # Errors
    /// [`StorageError::Owner`] if the votes belong to another key. This key may have cast votes
    /// that the store does not have.
    pub fn check_owner(&self, key: Hash) -> Result<(), StorageError> {
        match self.db.get::<Hash>(CONSENSUS, OWNER)? {
            Some(owner) if owner != key => {
                Err(StorageError::Owner { path: self.db.path.clone(), owner, key })
            }
            _ => Ok(()),
        }
    }

    /// Returns true if the votes in this store belong to the key with this fingerprint.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_owned_by(&self, key: Hash) -> Result<bool, StorageError> {
        Ok(self.db.get::<Hash>(CONSENSUS, OWNER)? == Some(key))
    }

    /// Returns true if `key` was a validator's and can never vote again: the validator has left the
    /// chain or changed its key, or this store was restored from an older copy.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_spent(&self, genesis: &Genesis, key: &PublicKey) -> Result<bool, StorageError> {
        let state = self.chain.state(genesis)?;
        let validators = self.chain.validators(genesis, state.epoch)?;
        let is_member = validators.is_none_or(|validators| validators.by_key(key).is_some());
        let is_stale = self.db.get::<()>(CONSENSUS, STALE)?.is_some();
        Ok(is_stale || (state.used_key(key) && !is_member))
    }

    /// Transfers the store to a key that has never signed. The records stay. All signatures of the
    /// previous key are erased in one synced batch.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn hand_over(&self, owner: Hash) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        let family = self.db.family(CONSENSUS)?;
        let signed = [VIEW_CHANGE, NEW_VIEW, PREPARED, PROPOSED, PREPARE, COMMIT, CHECKPOINT];
        for key in signed.into_iter().chain([MARK, STALE]) {
            batch.delete_cf(&family, key);
        }
        self.db.put(&mut batch, CONSENSUS, OWNER, &encode(&owner))?;
        self.db.commit(batch, true)
    }

    /// Writes the genesis and the owner of the votes that this store will hold, durably.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn put_genesis(&self, genesis: &SignedGenesis, owner: Hash) -> Result<(), StorageError> {
        self.db.raise_format(WITHOUT_VERTEX_FILES)?;
        let mut batch = WriteBatch::default();
        self.db.put(&mut batch, CONSENSUS, OWNER, &encode(&owner))?;
        self.db.put(&mut batch, CONSENSUS, GENESIS, &genesis.encode())?;
        self.db.commit(batch, true)
    }

    /// Returns the signing high-water mark: the newest object of each kind that this node signed.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn mark(&self) -> Result<Option<Mark>, StorageError> {
        self.db.get(CONSENSUS, MARK)
    }

    /// Returns the newest checkpoint that this node signed.
    pub(crate) fn own_checkpoint(&self) -> Result<Option<Checkpoint>, StorageError> {
        self.db.get(CONSENSUS, CHECKPOINT)
    }
}
