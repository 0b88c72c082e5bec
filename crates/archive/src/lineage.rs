//! The certificates of an archive: from the first genesis to the newest checkpoint.

use crate::ArchiveError;
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    CertificateError, CheckpointCertificate, CheckpointState, Domain, Epoch, EpochStep, Hash,
    Sequence, SignedGenesis, Validators, Verifier,
};

/// The proof of the records of one chain.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct ChainProof {
    /// The genesis.
    pub genesis: SignedGenesis,
    /// The ends of all epochs before that of the checkpoint.
    pub epochs: Vec<EpochStep>,
    /// The newest checkpoint. The records go up to it. A chain without a checkpoint has no records
    /// here.
    pub checkpoint: Option<CheckpointCertificate>,
}

/// The chains whose records an archive holds, the oldest first. A restored chain comes after the
/// chain that it continues.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Lineage(pub Vec<ChainProof>);

/// Records that one set of validators decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Era {
    /// The chain and the epoch.
    pub domain: Domain,
    /// The validators of the epoch.
    pub validators: Validators,
    /// The sequence before the first record.
    pub opening: Sequence,
    /// The chain hash that the first record names.
    pub previous: Hash,
    /// The last record.
    pub end: Sequence,
    /// The chain hash after it, which a quorum signed.
    pub chain_hash: Hash,
}

impl ChainProof {
    /// The hash of the validators of `epoch`, if the newest checkpoint is of that epoch or a later
    /// one. An epoch that is only announced does not count: its predecessor alone vouches for it.
    #[must_use]
    pub fn signing_validators(&self, epoch: Epoch) -> Option<Hash> {
        let first = self.genesis.genesis.validators();
        if epoch == first.epoch {
            return Some(first.hash());
        }
        self.checkpoint.as_ref()?;
        let mut later = self.epochs.iter().map(|step| &step.validators);
        later.find(|validators| validators.epoch == epoch).map(Validators::hash)
    }

    /// The first epoch in which the certificates of two proofs of one chain contradict each other:
    /// they sign different states at one sequence, or one continues past the other's epoch end.
    #[must_use]
    pub fn conflict(&self, other: &Self) -> Option<Epoch> {
        let outlives = |one: &CheckpointState, end: &CheckpointState| {
            end.successor.is_some() && one.sequence > end.sequence
        };
        let mut pairs = self.states().zip(other.states());
        let conflict = pairs.find(|(one, other)| {
            let differ = (one.chain_hash, one.successor) != (other.chain_hash, other.successor);
            (one.sequence == other.sequence && differ)
                || outlives(one, other)
                || outlives(other, one)
        });
        conflict.map(|(state, _)| state.epoch)
    }

    /// The last certified state of each epoch, in order.
    fn states(&self) -> impl Iterator<Item = &CheckpointState> {
        let ends = self.epochs.iter().map(|step| &step.certificate);
        ends.chain(&self.checkpoint).map(|certificate| &certificate.state)
    }

    /// The eras of this chain.
    fn eras(&self, verifier: &dyn Verifier) -> Result<Vec<Era>, ArchiveError> {
        let genesis = &self.genesis.genesis;
        let chain_id = genesis.chain_id();
        self.genesis
            .verify(verifier)
            .map_err(|why| ArchiveError::Genesis { chain: chain_id, why })?;
        let mut validators = genesis.validators();
        let (mut opening, mut previous) = (genesis.opening(), chain_id);
        let mut eras = Vec::new();
        let mut close = |validators: &Validators, certificate: &CheckpointCertificate| {
            let state = &certificate.state;
            if state.sequence < opening {
                return Err(ArchiveError::Gap { expected: opening, found: state.sequence });
            }
            eras.push(Era {
                domain: Domain { chain_id, epoch: validators.epoch },
                validators: validators.clone(),
                opening,
                previous,
                end: state.sequence,
                chain_hash: state.chain_hash,
            });
            (opening, previous) = (state.sequence, state.chain_hash);
            Ok(())
        };
        for step in &self.epochs {
            let epoch = validators.epoch;
            let wrong = |why: String| ArchiveError::Epoch { epoch, why };
            let signed = step.certificate.verify(chain_id, &validators, verifier);
            signed.map_err(|why| wrong(why.to_string()))?;
            if step.certificate.state.successor != Some(step.validators.hash()) {
                return Err(wrong("it names other validators for the next epoch".to_owned()));
            }
            close(&validators, &step.certificate)?;
            validators = step.validators.clone();
        }
        if let Some(checkpoint) = &self.checkpoint {
            let sequence = checkpoint.state.sequence;
            checkpoint
                .verify(chain_id, &validators, verifier)
                .map_err(|why: CertificateError| ArchiveError::Checkpoint { sequence, why })?;
            close(&validators, checkpoint)?;
        }
        Ok(eras)
    }
}

impl Lineage {
    /// The id of the newest chain.
    #[must_use]
    pub fn chain_id(&self) -> Option<Hash> {
        self.0.last().map(|chain| chain.genesis.genesis.chain_id())
    }

    /// The certificates that lead to an earlier `checkpoint` of the newest chain.
    #[must_use]
    pub fn up_to(mut self, checkpoint: CheckpointCertificate) -> Self {
        if let Some(newest) = self.0.last_mut() {
            newest.epochs.retain(|end| end.certificate.state.epoch < checkpoint.state.epoch);
            newest.checkpoint = Some(checkpoint);
        }
        self
    }

    /// Verifies all certificates, and that they lead to the chain `chain_id`.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn verify(
        &self,
        chain_id: Hash,
        verifier: &dyn Verifier,
    ) -> Result<Vec<Era>, ArchiveError> {
        let found = self.chain_id().ok_or(ArchiveError::Empty)?;
        if found != chain_id {
            return Err(ArchiveError::OtherChain { found, expected: chain_id });
        }
        let mut eras: Vec<Era> = Vec::new();
        // The id, the last sequence and the last chain hash of the chain before.
        let mut before: Option<(Hash, Sequence, Hash)> = None;
        for chain in &self.0 {
            let genesis = &chain.genesis.genesis;
            let chain_id = genesis.chain_id();
            let origin = genesis.origin.as_ref().map(|origin| {
                let state = &origin.checkpoint.state;
                (origin.chain_id, state.sequence, state.chain_hash)
            });
            if origin != before {
                return Err(ArchiveError::Origin { chain: chain_id });
            }
            let new = chain.eras(verifier)?;
            let opening = (chain_id, genesis.opening(), chain_id);
            before = Some(new.last().map_or(opening, |era| (chain_id, era.end, era.chain_hash)));
            eras.extend(new);
        }
        Ok(eras)
    }
}
