//! Reads the ancestors of a restored chain, and finds the chain that decided a sequence.
//!
//! A restore starts a new chain that continues the records of an older one. The *lineage* holds the
//! genesis and the certificates of each of these chains.

use super::Chain;
use crate::{
    error::StorageError,
    schema::{
        CONSENSUS,
        keys::{LINEAGE, PROGRESS},
    },
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_archive::{ChainProof, Lineage};
use cretoai_types::{
    CheckpointCertificate, Domain, Epoch, EpochStep, Genesis, Hash, Origin, Sequence, SignedGenesis,
};

/// Returns the certificates that end the epochs and chains of a lineage.
pub(crate) fn era_ends(lineage: &Lineage) -> Vec<CheckpointCertificate> {
    let chains = lineage.0.iter();
    let ends = chains.flat_map(|chain| {
        chain.epochs.iter().map(|step| &step.certificate).chain(&chain.checkpoint)
    });
    ends.cloned().collect()
}

/// The end of the imported records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Progress {
    /// The last complete record.
    pub sequence: Sequence,
    /// The chain hash after that record.
    pub chain_hash: Hash,
    /// The number of payloads up to that record.
    pub payloads: u64,
    /// The time of that record, Unix milliseconds.
    pub time_ms: u64,
}

/// Returns the chain hash before the record `first`, which names `previous`. The first record of a
/// restored chain names its chain id instead, so a certificate in `ends` takes precedence.
pub(crate) fn chain_hash_before(
    ends: &[CheckpointCertificate],
    first: Sequence,
    previous: Hash,
) -> Hash {
    let end = ends.iter().find(|end| end.state.sequence.next() == first);
    end.map_or(previous, |end| end.state.chain_hash)
}

fn with_id(chain: ChainProof) -> (Hash, ChainProof) {
    (chain.genesis.genesis.chain_id(), chain)
}

impl Chain {
    /// Returns the ends of the epochs of an older chain, if the store has its certificates.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn older_epochs(&self, chain_id: Hash) -> Result<Option<&[EpochStep]>, StorageError> {
        let chain = self.past()?.iter().find(|(id, _)| *id == chain_id);
        Ok(chain.map(|(_, chain)| chain.epochs.as_slice()))
    }

    /// Returns the genesis of an ancestor whose records are in this store.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn older_genesis(&self, chain_id: Hash) -> Result<Option<SignedGenesis>, StorageError> {
        let chain = self.past()?.iter().find(|(id, _)| *id == chain_id);
        Ok(chain.map(|(_, chain)| chain.genesis.clone()))
    }

    /// Returns the certificates that lead from the first genesis to the stable checkpoint.
    ///
    /// # Errors
    /// When the store cannot be read, or has no genesis yet.
    pub fn lineage(&self) -> Result<Lineage, StorageError> {
        let genesis = self.genesis()?.ok_or_else(|| self.db.damaged("there is no genesis"))?;
        let checkpoint = self.stable()?;
        let epochs = match &checkpoint {
            Some(checkpoint) => self.epochs_before(&genesis.genesis, checkpoint.state.epoch)?,
            None => Vec::new(),
        };

        let mut chains: Vec<_> = self.past()?.iter().map(|(_, chain)| chain.clone()).collect();
        chains.push(ChainProof { genesis, epochs, checkpoint });
        Ok(Lineage(chains))
    }

    /// Returns the lineage and the progress of a restore, if there was one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn restored(&self) -> Result<Option<(Lineage, Progress)>, StorageError> {
        let lineage = self.db.get(CONSENSUS, LINEAGE)?;
        Ok(lineage.zip(self.db.get(CONSENSUS, PROGRESS)?))
    }

    /// Returns the ancestors whose records are in this store, oldest first, with their chain ids.
    ///
    /// The result is cached. Call this only once there is a genesis: from then on only a backfill
    /// changes the ancestors.
    pub(crate) fn past(&self) -> Result<&[(Hash, ChainProof)], StorageError> {
        if let Some(past) = self.adopted_past.get().or(self.past.get()) {
            return Ok(past);
        }

        let past = self.restored()?.map(|(lineage, _)| lineage.0).unwrap_or_default();
        Ok(self.past.get_or_init(|| past.into_iter().map(with_id).collect()))
    }

    /// Returns true if the store is known to have the lineage of older chains. Does no I/O.
    pub fn has_past(&self) -> bool {
        self.adopted_past.get().or(self.past.get()).is_some_and(|past| !past.is_empty())
    }

    /// Returns the histories that the chain of `genesis` continues, oldest first. All but the
    /// newest are known only if their records were restored into this store.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn origins(&self, genesis: &Genesis) -> Result<Vec<Origin>, StorageError> {
        let past = self.past()?.iter().map(|(_, chain)| &chain.genesis.genesis);
        Ok(past.chain([genesis]).filter_map(|genesis| genesis.origin.clone()).collect())
    }

    /// Returns the ancestor that decided `sequence`, with its id, or `None` if no ancestor did.
    pub(crate) fn past_of(
        &self,
        sequence: Sequence,
    ) -> Result<Option<&(Hash, ChainProof)>, StorageError> {
        let last_sequence = |chain: &ChainProof| {
            chain.checkpoint.as_ref().map_or(Sequence(0), |end| end.state.sequence)
        };
        Ok(self.past()?.iter().find(|(_, chain)| sequence <= last_sequence(chain)))
    }

    /// Returns the chain and the epoch that decided `sequence`. `chain_id` is the id of the current
    /// chain, which applies unless an ancestor decided the sequence.
    pub(crate) fn domain_of(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        epoch: Epoch,
    ) -> Result<Domain, StorageError> {
        let chain_id = self.past_of(sequence)?.map_or(chain_id, |(id, _)| *id);
        Ok(Domain { chain_id, epoch })
    }

    /// Makes the chains of a lineage that was just stored known to readers.
    pub(crate) fn adopt_past(&self, lineage: &Lineage) {
        self.adopted_past.get_or_init(|| lineage.0.iter().cloned().map(with_id).collect());
    }
}
