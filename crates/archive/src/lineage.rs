//! The certificates of an archive: from the first genesis to the newest checkpoint.

use crate::ArchiveError;
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    CertificateError, CheckpointCertificate, CheckpointState, Domain, Epoch, EpochStep, Hash,
    ReceiptError, Sequence, SignedGenesis, Validators, Verifier,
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

/// What a chain has certified since a reader's last request: the response of continuous archiving.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Increment {
    /// The chain.
    pub chain_id: Hash,
    /// The first record that the node keeps.
    pub first: Sequence,
    /// The epoch ends that the reader lacks, up to the epoch of the checkpoint.
    pub epochs: Vec<EpochStep>,
    /// The node's stable checkpoint.
    pub checkpoint: Option<CheckpointCertificate>,
    /// Blocks with the next records. They end at a certificate, at most at the checkpoint.
    pub blocks: Vec<u8>,
}

impl Era {
    /// An era whose end is not known yet. Only checkpoint frames certify its records.
    #[must_use]
    pub const fn open(
        domain: Domain,
        validators: Validators,
        opening: Sequence,
        previous: Hash,
    ) -> Self {
        let (end, chain_hash) = (Sequence(u64::MAX), Hash::ZERO);
        Self { domain, validators, opening, previous, end, chain_hash }
    }
}

/// The start of a chain's newest epoch, from which later certificates are verified.
#[derive(Clone, Debug)]
pub(crate) struct Frontier {
    pub(crate) chain_id: Hash,
    pub(crate) validators: Validators,
    opening: Sequence,
    previous: Hash,
}

impl Frontier {
    /// Verifies the following epoch ends and a checkpoint after them, and returns their eras.
    pub(crate) fn advance(
        &mut self,
        epochs: &[EpochStep],
        checkpoint: Option<&CheckpointCertificate>,
        verifier: &dyn Verifier,
    ) -> Result<Vec<Era>, ArchiveError> {
        let mut eras = Vec::new();
        for step in epochs {
            let (epoch, state) = (self.validators.epoch, &step.certificate.state);
            step.verify(self.chain_id, &self.validators, verifier).map_err(
                |error| match error {
                    ReceiptError::Epoch { epoch, why } => ArchiveError::Epoch { epoch, why },
                    other => ArchiveError::Epoch { epoch, why: other.to_string() },
                },
            )?;
            eras.push(self.era(state)?);
            self.validators = step.validators.clone();
            (self.opening, self.previous) = (state.sequence, state.chain_hash);
        }
        if let Some(checkpoint) = checkpoint {
            let sequence = checkpoint.state.sequence;
            checkpoint
                .verify(self.chain_id, &self.validators, verifier)
                .map_err(|why: CertificateError| ArchiveError::Checkpoint { sequence, why })?;
            eras.push(self.era(&checkpoint.state)?);
        }
        Ok(eras)
    }

    fn era(&self, end: &CheckpointState) -> Result<Era, ArchiveError> {
        if end.sequence < self.opening {
            return Err(ArchiveError::Gap { expected: self.opening, found: end.sequence });
        }
        Ok(Era {
            domain: Domain { chain_id: self.chain_id, epoch: self.validators.epoch },
            validators: self.validators.clone(),
            opening: self.opening,
            previous: self.previous,
            end: end.sequence,
            chain_hash: end.chain_hash,
        })
    }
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

    /// Verifies the certificates of this chain alone, and returns its eras.
    ///
    /// # Errors
    /// The first certificate that is invalid.
    pub fn eras(&self, verifier: &dyn Verifier) -> Result<Vec<Era>, ArchiveError> {
        let genesis = &self.genesis.genesis;
        let chain_id = genesis.chain_id();
        self.genesis
            .verify(verifier)
            .map_err(|why| ArchiveError::Genesis { chain: chain_id, why })?;
        let (validators, opening) = (genesis.validators(), genesis.opening());
        let mut frontier = Frontier { chain_id, validators, opening, previous: chain_id };
        frontier.advance(&self.epochs, self.checkpoint.as_ref(), verifier)
    }

    /// The start of the newest epoch. The proof must have been verified.
    pub(crate) fn frontier(&self) -> Frontier {
        let genesis = &self.genesis.genesis;
        let chain_id = genesis.chain_id();
        let (validators, opening, previous) = match self.epochs.last() {
            Some(EpochStep { certificate, validators }) => {
                (validators.clone(), certificate.state.sequence, certificate.state.chain_hash)
            }
            None => (genesis.validators(), genesis.opening(), chain_id),
        };
        Frontier { chain_id, validators, opening, previous }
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

    /// The last state of each epoch that has ended, with the id of its chain, oldest first.
    #[must_use]
    pub fn epoch_ends(&self) -> Vec<(Hash, &CheckpointState)> {
        let ends = self.0.iter().flat_map(|chain| {
            let chain_id = chain.genesis.genesis.chain_id();
            chain.epochs.iter().map(move |step| (chain_id, &step.certificate.state))
        });
        ends.collect()
    }

    /// The first epoch of the newest chain whose end is not here.
    #[must_use]
    pub fn next_epoch(&self) -> Epoch {
        self.0.last().map_or(Epoch(0), |newest| newest.frontier().validators.epoch)
    }

    /// Adds the certificates of an increment, unless it belongs to another chain or is not newer.
    /// This verifies nothing.
    pub fn extend(&mut self, increment: &Increment) {
        let (next, is_same_chain) =
            (self.next_epoch(), self.chain_id() == Some(increment.chain_id));
        let (Some(newest), Some(checkpoint)) = (self.0.last_mut(), &increment.checkpoint) else {
            return;
        };
        let sequence = |certificate: &CheckpointCertificate| certificate.state.sequence;
        if is_same_chain && newest.checkpoint.as_ref().map(sequence) < Some(sequence(checkpoint)) {
            let new = increment.epochs.iter().filter(|end| end.certificate.state.epoch >= next);
            newest.epochs.extend(new.cloned());
            newest.checkpoint = Some(checkpoint.clone());
        }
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
