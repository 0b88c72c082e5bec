//! Epoch chains: the validators and the last record of each epoch, without keys or signatures.
//!
//! Two epoch chains of one genesis agree if one is a prefix of the other. Otherwise a quorum of
//! some epoch signed two histories. Length proves nothing then, because that quorum can append any
//! number of epochs, so a conflict is an error.

use crate::{
    checkpoint::CheckpointCertificate,
    crypto::Verifier,
    genesis::Genesis,
    hash::Hash,
    ids::{Epoch, Sequence},
    pin::{EpochPin, PinError},
    quorum::MAX_MEMBERS,
    receipt_error::ReceiptError,
    validators::{PROTOCOL, Validators},
};
use borsh::{BorshDeserialize, BorshSerialize};

/// The step from the validators of one epoch to those of the next.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct EpochStep {
    /// The checkpoint that ended the epoch, signed by its validators.
    pub certificate: CheckpointCertificate,
    /// The validators of the next epoch.
    pub validators: Validators,
}

impl Validators {
    /// Checks that this release knows the epoch's protocol version. A later version may have
    /// another quorum, so this release can call its certificates neither valid nor invalid.
    ///
    /// # Errors
    /// [`ReceiptError::Epoch`], which says that the version is unsupported.
    pub fn check_protocol(&self) -> Result<(), ReceiptError> {
        if self.protocol <= PROTOCOL {
            return Ok(());
        }
        let why = format!("protocol version {} is unsupported; use a newer release", self.protocol);
        Err(ReceiptError::Epoch { epoch: self.epoch, why })
    }
}

impl EpochStep {
    /// Verifies that the validators of the epoch that ended, `ended`, signed for the next ones.
    ///
    /// # Errors
    /// [`ReceiptError::Epoch`].
    pub fn verify(
        &self,
        chain_id: Hash,
        ended: &Validators,
        verifier: &dyn Verifier,
    ) -> Result<(), ReceiptError> {
        let wrong = |why: String| ReceiptError::Epoch { epoch: ended.epoch, why };
        self.certificate
            .verify(chain_id, ended, verifier)
            .map_err(|error| wrong(format!("its closing certificate is invalid: {error}")))?;
        if self.certificate.state.successor != Some(self.validators.hash())
            || ended.epoch.0.checked_add(1) != Some(self.validators.epoch.0)
        {
            return Err(wrong("it names other validators for the next epoch".to_owned()));
        }
        let members = &self.validators.members;
        if !(1..=MAX_MEMBERS).contains(&members.len()) || !members.is_sorted_by(|a, b| a.id < b.id)
        {
            return Err(wrong(format!(
                "the next epoch does not have 1 to {MAX_MEMBERS} validators in order of their ids"
            )));
        }
        Ok(())
    }
}

/// The end of one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct EpochEnd {
    /// The epoch's last sequence.
    pub sequence: Sequence,
    /// The chain hash after it.
    pub chain_hash: Hash,
    /// The hash of the next epoch's validators.
    pub successor: Hash,
}

impl From<&EpochStep> for EpochEnd {
    fn from(step: &EpochStep) -> Self {
        Self {
            sequence: step.certificate.state.sequence,
            chain_hash: step.certificate.state.chain_hash,
            successor: step.validators.hash(),
        }
    }
}

/// The verified epochs of a chain, from epoch 0 or a pinned one to the newest known one. It takes
/// 72 bytes for each epoch. Decoding verifies nothing, so decode only what the reader has stored.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct EpochChain {
    chain_id: Hash,
    oldest: Epoch,
    /// The sequence before the first record of the oldest epoch.
    opening: Sequence,
    /// The hash of the validators of the oldest epoch.
    first: Hash,
    /// The end of each closed epoch from the oldest on. Their sequences never decrease.
    ends: Vec<EpochEnd>,
}

/// Why a record or an epoch chain contradicts a known epoch chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EpochError {
    /// The two epoch chains have different geneses.
    #[error("the epochs are those of chain {found}, not of chain {expected}")]
    OtherChain {
        /// The id of the known chain.
        expected: Hash,
        /// The id of the other one.
        found: Hash,
    },
    /// The validators of this epoch signed two different ends.
    #[error("conflicting epoch chains: the validators of epoch {0} signed two different histories")]
    Conflict(Epoch),
    /// The record precedes its epoch.
    #[error("sequence {sequence} is before epoch {epoch}, which starts after sequence {opening}")]
    BeforeStart {
        /// The epoch that the record claims.
        epoch: Epoch,
        /// The record.
        sequence: Sequence,
        /// The sequence before the epoch's first.
        opening: Sequence,
    },
    /// The keys of a closed epoch signed a record after its end.
    #[error("sequence {sequence} is past the end of epoch {epoch}, which closed at sequence {end}")]
    PastEnd {
        /// The epoch that the record claims.
        epoch: Epoch,
        /// The record.
        sequence: Sequence,
        /// The epoch's last sequence.
        end: Sequence,
    },
}

impl EpochChain {
    /// Verifies the ends of epochs 0, 1 and so on against a genesis.
    ///
    /// # Errors
    /// [`ReceiptError::Epoch`] for the first step that does not verify.
    pub fn verify(
        genesis: &Genesis,
        steps: &[EpochStep],
        verifier: &dyn Verifier,
    ) -> Result<Self, ReceiptError> {
        let (mut chain, first) = (Self::from_verified(genesis, &[]), genesis.validators());
        let mut validators = &first;
        for step in steps {
            chain.push(validators, step, verifier)?;
            validators = &step.validators;
        }
        Ok(chain)
    }

    /// Verifies and appends the end of the newest epoch, whose validators are `ended`.
    ///
    /// # Errors
    /// [`ReceiptError::Epoch`], also if the next epoch has an unsupported protocol version. Then
    /// nothing changes.
    pub fn push(
        &mut self,
        ended: &Validators,
        step: &EpochStep,
        verifier: &dyn Verifier,
    ) -> Result<(), ReceiptError> {
        step.verify(self.chain_id, ended, verifier)?;
        let opening = self.ends.last().map_or(self.opening, |end| end.sequence);
        let end = step.certificate.state.sequence;
        if end < opening {
            let why = format!("it ends at sequence {end}, but starts after sequence {opening}");
            return Err(ReceiptError::Epoch { epoch: ended.epoch, why });
        }
        step.validators.check_protocol()?;
        self.ends.push(step.into());
        Ok(())
    }

    /// The epoch chain of steps that the caller has verified, from the end of epoch 0 on.
    #[must_use]
    pub fn from_verified(genesis: &Genesis, steps: &[EpochStep]) -> Self {
        Self {
            chain_id: genesis.chain_id(),
            oldest: Epoch(0),
            opening: genesis.opening(),
            first: genesis.validators().hash(),
            ends: steps.iter().map(EpochEnd::from).collect(),
        }
    }

    /// The epoch chain that starts with the validators of a step, which the caller has compared
    /// with a pin. The step's certificate is not verified; it only bounds the epoch from below.
    #[must_use]
    pub fn from_pinned(chain_id: Hash, step: &EpochStep) -> Self {
        let EpochEnd { sequence: opening, successor: first, .. } = step.into();
        Self { chain_id, oldest: step.validators.epoch, opening, first, ends: Vec::new() }
    }

    /// The oldest epoch: 0, unless the chain starts at a pin.
    #[must_use]
    pub const fn oldest(&self) -> Epoch {
        self.oldest
    }

    /// The chain id.
    #[must_use]
    pub const fn chain_id(&self) -> Hash {
        self.chain_id
    }

    /// The pin of the newest epoch.
    #[must_use]
    pub fn newest(&self) -> EpochPin {
        let validators = self.ends.last().map_or(self.first, |end| end.successor);
        EpochPin { epoch: Epoch(self.oldest.0.saturating_add(self.ends.len() as u64)), validators }
    }

    /// The end of an epoch, if it is known to be closed.
    #[must_use]
    pub fn end(&self, epoch: Epoch) -> Option<&EpochEnd> {
        self.ends.get(usize::try_from(epoch.0.checked_sub(self.oldest.0)?).ok()?)
    }

    /// The sequence before an epoch's first, and the hash of its validators.
    fn start(&self, epoch: Epoch) -> Option<(Sequence, Hash)> {
        if epoch == self.oldest {
            return Some((self.opening, self.first));
        }
        self.end(Epoch(epoch.0.checked_sub(1)?)).map(|end| (end.sequence, end.successor))
    }

    /// Checks that the chain reaches the pinned epoch and has the pinned validators there.
    ///
    /// # Errors
    /// [`PinError::Behind`] or [`PinError::Mismatch`].
    pub fn check_pin(&self, pin: EpochPin) -> Result<(), PinError> {
        let behind = PinError::Behind { pin, newest: self.newest().epoch };
        pin.check_hash(self.start(pin.epoch).ok_or(behind)?.1)
    }

    /// Checks that a record, with the chain hash after it, lies within its epoch as far as this
    /// chain knows that epoch.
    ///
    /// # Errors
    /// The record is before the epoch's start, past its end, or another last record.
    pub fn check_record(
        &self,
        epoch: Epoch,
        sequence: Sequence,
        chain_hash: Hash,
    ) -> Result<(), EpochError> {
        if let Some((opening, _)) = self.start(epoch).filter(|start| sequence <= start.0) {
            return Err(EpochError::BeforeStart { epoch, sequence, opening });
        }
        match self.end(epoch) {
            Some(end) if sequence > end.sequence => {
                Err(EpochError::PastEnd { epoch, sequence, end: end.sequence })
            }
            Some(end) if sequence == end.sequence && chain_hash != end.chain_hash => {
                Err(EpochError::Conflict(epoch))
            }
            _ => Ok(()),
        }
    }

    /// Adds the epochs that only `other` has. On an error nothing changes, nor does it if the
    /// chains have no epoch in common.
    ///
    /// # Errors
    /// [`EpochError::Conflict`] if the chains differ in an epoch that both have.
    pub fn merge(&mut self, other: &Self) -> Result<(), EpochError> {
        if self.chain_id != other.chain_id {
            return Err(EpochError::OtherChain { expected: self.chain_id, found: other.chain_id });
        }
        if other.oldest < self.oldest {
            let mut merged = other.clone();
            merged.merge(self)?;
            if merged.newest().epoch >= self.oldest {
                *self = merged;
            }
            return Ok(());
        }
        let Some((_, first)) = self.start(other.oldest) else { return Ok(()) };
        if first != other.first {
            return Err(EpochError::Conflict(Epoch(other.oldest.0.saturating_sub(1))));
        }
        let shared = self.ends.get((other.oldest.0 - self.oldest.0) as usize..).unwrap_or_default();
        if let Some(nth) = shared.iter().zip(&other.ends).position(|(a, b)| a != b) {
            return Err(EpochError::Conflict(Epoch(other.oldest.0 + nth as u64)));
        }
        let shared = shared.len();
        self.ends.extend(other.ends.iter().skip(shared));
        Ok(())
    }
}
