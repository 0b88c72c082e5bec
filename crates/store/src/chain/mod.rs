//! The metadata of the chain and of this node, in the `consensus` column family.
//!
//! This layer reads no record, so every layer that does can rely on it.

pub(crate) mod backfill;
pub(crate) mod base;
mod epochs;
pub(crate) mod evidence;
pub(crate) mod lineage;
pub(crate) mod signer;
pub(crate) mod snapshots;

use crate::{
    db::Database,
    error::StorageError,
    schema::{
        CONSENSUS, WITH_SEGMENTS,
        keys::{FORMAT_KEY, GENESIS, STABLE, STATE, validators_key},
    },
    sync::lock,
};
use cretoai_archive::{BlockVersion, ChainProof};
use cretoai_types::{
    ChainState, CheckpointCertificate, Epoch, Genesis, Hash, PROTOCOL_2, Sequence, SignedGenesis,
    Validators,
};
use std::sync::{
    Arc, Mutex, MutexGuard, OnceLock,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

/// The metadata of the chain: its genesis, state, epochs, snapshots and ancestors, and the base at
/// which the retained records begin.
pub struct Chain {
    db: Arc<Database>,
    /// The chain id, cached at the first read of the genesis.
    chain_id: OnceLock<Hash>,
    /// The sequence of the base, or 0 if no record is missing.
    pruned: AtomicU64,
    /// The pruning lock. It is held while the base moves or a catalog of files changes.
    pruning: Mutex<()>,
    /// The ancestors whose records a restore brought, oldest first, with their ids. They are read
    /// at the first use.
    past: OnceLock<Vec<(Hash, ChainProof)>>,
    /// These ancestors replace an empty `past` when a backfill begins.
    adopted_past: OnceLock<Vec<(Hash, ChainProof)>>,
    /// Whether a stable checkpoint of protocol 3 was seen. A protocol is never lowered.
    is_protocol_3: AtomicBool,
}

impl Chain {
    pub(crate) fn new(db: &Arc<Database>) -> Self {
        Self {
            db: Arc::clone(db),
            chain_id: OnceLock::default(),
            pruned: AtomicU64::default(),
            pruning: Mutex::default(),
            past: OnceLock::default(),
            adopted_past: OnceLock::default(),
            is_protocol_3: AtomicBool::default(),
        }
    }

    /// Takes the pruning lock, so that no other thread moves the base or changes a catalog of
    /// files.
    pub(crate) fn lock_pruning(&self) -> MutexGuard<'_, ()> {
        lock(&self.pruning)
    }

    /// Returns the certificate of the stable checkpoint.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn stable(&self) -> Result<Option<CheckpointCertificate>, StorageError> {
        self.db.get(CONSENSUS, STABLE)
    }

    /// Returns the validators of `epoch`, and reports damage if they are not stored.
    pub(crate) fn validators_of(
        &self,
        genesis: &Genesis,
        epoch: Epoch,
    ) -> Result<Arc<Validators>, StorageError> {
        let validators = self.validators(genesis, epoch)?;
        validators
            .map(Arc::new)
            .ok_or_else(|| self.db.damaged(format!("the validators of epoch {epoch} are missing")))
    }

    /// Returns the genesis, or `None` if the node has not accepted one yet.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn genesis(&self) -> Result<Option<SignedGenesis>, StorageError> {
        self.db.get(CONSENSUS, GENESIS)
    }

    /// Returns the chain id, or `None` if the node has not accepted a genesis yet.
    pub(crate) fn chain_id(&self) -> Result<Option<Hash>, StorageError> {
        if let Some(chain_id) = self.chain_id.get() {
            return Ok(Some(*chain_id));
        }
        let genesis = self.genesis()?;
        Ok(genesis.map(|signed| *self.chain_id.get_or_init(|| signed.genesis.chain_id())))
    }

    /// Returns the sequence before the chain's first decision, or 0 if there is no genesis.
    pub(crate) fn opening(&self) -> Result<Sequence, StorageError> {
        Ok(self.genesis()?.map_or(Sequence(0), |signed| signed.genesis.opening()))
    }

    /// Returns the validators of `epoch`, or `None` if the store does not know that epoch.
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
        self.db.get(CONSENSUS, &validators_key(epoch))
    }

    /// Returns the state after the newest decision, or the epoch's initial state if it has none
    /// yet.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn state(&self, genesis: &Genesis) -> Result<ChainState, StorageError> {
        Ok(self.db.get(CONSENSUS, STATE)?.unwrap_or_else(|| ChainState::at_genesis(genesis)))
    }

    /// Returns the genesis and the stable checkpoint if records may be sealed, which requires
    /// protocol 2 or later.
    pub(crate) fn sealable(
        &self,
    ) -> Result<Option<(Genesis, CheckpointCertificate)>, StorageError> {
        let Some((signed, stable)) = self.genesis()?.zip(self.stable()?) else { return Ok(None) };
        let genesis = signed.genesis;
        let validators = self.validators_of(&genesis, self.state(&genesis)?.epoch)?;
        Ok((validators.protocol >= PROTOCOL_2).then_some((genesis, stable)))
    }

    /// Returns true if the store may lack vertex signatures, because its format has segments or its
    /// chain runs protocol 2 or later.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_compact(&self) -> Result<bool, StorageError> {
        if self.db.get::<u32>(CONSENSUS, FORMAT_KEY)? >= Some(WITH_SEGMENTS) {
            return Ok(true);
        }

        let Some(SignedGenesis { genesis, .. }) = self.genesis()? else { return Ok(false) };
        Ok(self.validators_of(&genesis, self.state(&genesis)?.epoch)?.protocol >= PROTOCOL_2)
    }

    /// Returns the newest block version that this node may write or send. Like the version of a
    /// backup's manifest, it follows the protocol of the stable checkpoint.
    pub(crate) fn block_version(&self) -> Result<BlockVersion, StorageError> {
        if self.is_protocol_3.load(Ordering::Relaxed) {
            return Ok(BlockVersion::V2);
        }

        let Some((signed, stable)) = self.genesis()?.zip(self.stable()?) else {
            return Ok(BlockVersion::V1);
        };

        let protocol = self.validators_of(&signed.genesis, stable.state.epoch)?.protocol;
        let version = BlockVersion::of_protocol(protocol);
        self.is_protocol_3.fetch_or(version == BlockVersion::V2, Ordering::Relaxed);
        Ok(version)
    }
}
