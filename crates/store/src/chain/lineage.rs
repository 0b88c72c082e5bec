//! Reads the ancestors of a restored chain, and tells which chain decided a sequence.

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

/// The certificates that end the epochs and chains of a lineage.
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
    /// The last whole record.
    pub sequence: Sequence,
    /// The chain hash after it.
    pub chain_hash: Hash,
    /// The payloads up to there.
    pub payloads: u64,
    /// The time of that record, Unix milliseconds.
    pub time_ms: u64,
}

/// The chain hash before the record `first`, which names `previous`. The first record of a restored
/// chain names its chain id instead, so the ends of the eras take precedence.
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
    #[doc(hidden)]
    pub fn older_epochs(&self, chain_id: Hash) -> Result<Option<&[EpochStep]>, StorageError> {
        let chain = self.past()?.iter().find(|(id, _)| *id == chain_id);
        Ok(chain.map(|(_, chain)| chain.epochs.as_slice()))
    }

    /// The genesis of an older chain whose records are here.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn older_genesis(&self, chain_id: Hash) -> Result<Option<SignedGenesis>, StorageError> {
        let chain = self.past()?.iter().find(|(id, _)| *id == chain_id);
        Ok(chain.map(|(_, chain)| chain.genesis.clone()))
    }

    /// The certificates that lead from the first genesis to the stable checkpoint.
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

    /// The certificates and the progress of a restore, if there was one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn restored(&self) -> Result<Option<(Lineage, Progress)>, StorageError> {
        let lineage = self.db.get(CONSENSUS, LINEAGE)?;
        Ok(lineage.zip(self.db.get(CONSENSUS, PROGRESS)?))
    }

    /// The chains that this one continues and whose records are here, the oldest first, with their
    /// ids. This is read only once there is a genesis, because only a backfill changes it then.
    pub(crate) fn past(&self) -> Result<&[(Hash, ChainProof)], StorageError> {
        if let Some(past) = self.adopted_past.get().or(self.past.get()) {
            return Ok(past);
        }
        let past = self.restored()?.map(|(lineage, _)| lineage.0).unwrap_or_default();
        Ok(self.past.get_or_init(|| past.into_iter().map(with_id).collect()))
    }

    /// Whether the store is known to have the lineage of older chains. Never waits for the disk.
    pub fn has_past(&self) -> bool {
        self.adopted_past.get().or(self.past.get()).is_some_and(|past| !past.is_empty())
    }

    /// The histories that the chain of `genesis` continues, the oldest first. Older ones than the
    /// newest are known only if their records were restored here.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn origins(&self, genesis: &Genesis) -> Result<Vec<Origin>, StorageError> {
        let past = self.past()?.iter().map(|(_, chain)| &chain.genesis.genesis);
        Ok(past.chain([genesis]).filter_map(|genesis| genesis.origin.clone()).collect())
    }

    /// The chain that decided a sequence, with its id, if it is not this one.
    pub(crate) fn past_of(
        &self,
        sequence: Sequence,
    ) -> Result<Option<&(Hash, ChainProof)>, StorageError> {
        let end = |chain: &ChainProof| {
            chain.checkpoint.as_ref().map_or(Sequence(0), |end| end.state.sequence)
        };
        Ok(self.past()?.iter().find(|(_, chain)| sequence <= end(chain)))
    }

    /// The chain and the epoch that decided a sequence. `chain_id` is the newest chain; it may
    /// continue an older one, whose records are here as well.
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
