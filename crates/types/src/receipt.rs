//! Receipts: proofs of a payload's outcome for anybody who has the chain's genesis.
//!
//! A receipt leads from the genesis to the validators of an epoch, from their certificate back to
//! one record, and in that record to one payload:
//!
//! ```text
//! genesis -> validators of each epoch -> certificate -> chain hash -> record -> outcome
//! ```
//!
//! A commit certificate proves the proposal after the record, and that proposal names the chain
//! hash that the record led to. A checkpoint certificate proves a chain hash itself. Verifying
//! needs no node, no clock and no network. `docs/reference/receipts.md` specifies the bytes.

use crate::{
    certificate::Certificate,
    checkpoint::CheckpointCertificate,
    crypto::Verifier,
    domain::Domain,
    epoch_chain::{EpochChain, EpochError, EpochStep},
    genesis::Genesis,
    hash::Hash,
    ids::{Epoch, Sequence},
    merkle::MerklePath,
    outcome::{Outcome, OutcomeLeaf},
    proposal::{MAX_FOLLOWING, Proposal, RecordLink},
    receipt_error::{ReceiptError, VERSION},
    topic::quoted,
    validators::Validators,
    vote::Phase,
    wire::encode,
};
use borsh::{BorshDeserialize, BorshSerialize};
use std::fmt;

/// The most bytes of an encoded receipt that servers give and programs read. A receipt grows with
/// each epoch of its chain, unless it is [short](Receipt::is_short): by 27 KiB with 4 validators,
/// and by 180 KiB with 31.
pub const MAX_RECEIPT: usize = 64 << 20;

/// The certificate of a quorum that covers the record.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum ReceiptProof {
    /// The decision of the next proposal, which names the chain hash before it.
    Commit {
        /// The next proposal.
        next: Proposal,
        /// The COMMITs of a quorum for its digest.
        certificate: Certificate,
    },
    /// A quorum's signatures over a checkpoint, which names the chain hash.
    Checkpoint(CheckpointCertificate),
}

/// The proof of the outcome of one payload.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Receipt {
    /// The chain id: the hash of the genesis.
    pub chain_id: Hash,
    /// The ends of all epochs before that of the record, or none in a short receipt.
    pub epochs: Vec<EpochStep>,
    /// The sequence that ordered the payload.
    pub sequence: Sequence,
    /// The payload and its outcome.
    pub leaf: OutcomeLeaf,
    /// The leaf's path to the outcomes of the record.
    pub path: MerklePath,
    /// The chain hash before the record.
    pub previous: Hash,
    /// The record.
    pub record: RecordLink,
    /// The records after it, up to the one that the proof covers.
    pub following: Vec<RecordLink>,
    /// The certificate.
    pub proof: ReceiptProof,
}

impl Receipt {
    /// The bytes of the receipt: the version, then the canonical encoding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [&[VERSION], encode(self).as_slice()].concat()
    }

    /// Verifies the whole receipt against the genesis of the chain. The genesis alone cannot show
    /// that the receipt's epoch was still open at its record; see [`Self::check_epochs`].
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn verify(&self, genesis: &Genesis, verifier: &dyn Verifier) -> Result<(), ReceiptError> {
        let chain_id = genesis.chain_id();
        if self.chain_id != chain_id {
            return Err(ReceiptError::OtherChain { receipt: self.chain_id, genesis: chain_id });
        }
        if self.is_short() {
            let why = "a short receipt lacks its validators; verify it with a trust file".into();
            return Err(ReceiptError::Epoch { epoch: self.epoch(), why });
        }
        let epochs = EpochChain::verify(genesis, &self.epochs, verifier)?;
        self.verify_with(&epochs, &self.validators(genesis), verifier)
    }

    /// Verifies the receipt against epochs that the caller has verified, and ignores its own.
    /// `validators` are those of [`Self::epoch`] in `epochs`.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn verify_with(
        &self,
        epochs: &EpochChain,
        validators: &Validators,
        verifier: &dyn Verifier,
    ) -> Result<(), ReceiptError> {
        let chain_id = epochs.chain_id();
        if self.chain_id != chain_id {
            return Err(ReceiptError::OtherChain { receipt: self.chain_id, genesis: chain_id });
        }
        validators.check_protocol()?;
        let domain = Domain { chain_id, epoch: validators.epoch };
        if self.path.index != self.leaf.index
            || self.path.root(self.leaf.hash()) != Some(self.record.outcomes)
            || self.following.len() > MAX_FOLLOWING
        {
            return Err(ReceiptError::Outcome);
        }
        let (mut sequence, mut chain_hash) = (self.sequence, self.previous);
        for (nth, link) in std::iter::once(&self.record).chain(&self.following).enumerate() {
            if nth > 0 {
                sequence = Sequence(sequence.0.checked_add(1).ok_or(ReceiptError::OtherRecord)?);
            }
            chain_hash = link.chain_hash(chain_hash, sequence);
        }
        match &self.proof {
            ReceiptProof::Commit { next, certificate } => {
                let about = next.prev == chain_hash
                    && sequence.0.checked_add(1) == Some(next.sequence.0)
                    && certificate.phase == Phase::Commit
                    && certificate.sequence == next.sequence
                    && certificate.digest == next.digest(&domain);
                if !about {
                    return Err(ReceiptError::OtherRecord);
                }
                certificate.verify(chain_id, validators, verifier)
            }
            ReceiptProof::Checkpoint(certificate) => {
                if (certificate.state.sequence, certificate.state.chain_hash)
                    != (sequence, chain_hash)
                {
                    return Err(ReceiptError::OtherRecord);
                }
                certificate.verify(chain_id, validators, verifier)
            }
        }
        .map_err(ReceiptError::Certificate)?;
        self.check_epochs(epochs).map_err(|error| ReceiptError::Epoch {
            epoch: validators.epoch,
            why: error.to_string(),
        })
    }

    /// Checks a verified receipt against epochs that the reader knows from elsewhere: all records
    /// that its certificate covers must lie within its epoch. [`EpochChain::merge`] compares the
    /// epochs themselves.
    ///
    /// # Errors
    /// The first record that contradicts `known`.
    pub fn check_epochs(&self, known: &EpochChain) -> Result<(), EpochError> {
        let epoch = self.epoch();
        let mut chain_hash = self.previous;
        let links = std::iter::once(&self.record).chain(&self.following);
        for (sequence, link) in (self.sequence.0..=u64::MAX).map(Sequence).zip(links) {
            chain_hash = link.chain_hash(chain_hash, sequence);
            known.check_record(epoch, sequence, chain_hash)?;
        }
        match (&self.proof, known.end(epoch)) {
            (ReceiptProof::Commit { next, .. }, Some(end)) if next.sequence > end.sequence => {
                Err(EpochError::PastEnd { epoch, sequence: next.sequence, end: end.sequence })
            }
            _ => Ok(()),
        }
    }

    /// The epoch whose validators signed the record.
    #[must_use]
    pub const fn epoch(&self) -> Epoch {
        match (self.epochs.len(), &self.proof) {
            (0, ReceiptProof::Commit { certificate, .. }) => certificate.epoch,
            (0, ReceiptProof::Checkpoint(certificate)) => certificate.state.epoch,
            (ended, _) => Epoch(ended as u64),
        }
    }

    /// Whether the receipt leaves out the epochs before its own. In epoch 0 both forms are equal.
    #[must_use]
    pub const fn is_short(&self) -> bool {
        self.epochs.is_empty() && self.epoch().0 > 0
    }

    /// The number of validators that signed the certificate.
    #[must_use]
    pub const fn signers(&self) -> usize {
        match &self.proof {
            ReceiptProof::Commit { certificate, .. } => certificate.votes.len(),
            ReceiptProof::Checkpoint(certificate) => certificate.signatures.len(),
        }
    }

    /// Whether the receipt, once verified, settles the payload's result: it executed. Every other
    /// outcome is that of one copy, and another copy may have executed.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        matches!(self.leaf.outcome, Outcome::Executed | Outcome::Duplicate { .. })
    }

    /// Whether a restored chain goes on from the history that this receipt, once verified, is part
    /// of. A record that came after the backup is not in it. This looks at one restore only:
    /// `false` says nothing if `restored` continues another chain than the receipt's.
    #[must_use]
    pub fn is_kept_by(&self, restored: &Genesis) -> bool {
        restored.origin.as_ref().is_some_and(|origin| {
            origin.chain_id == self.chain_id && self.sequence <= origin.sequence()
        })
    }

    /// The validators of the record's epoch, as the receipt names them. A short receipt names
    /// none, and the result is then those of the genesis.
    #[must_use]
    pub fn validators(&self, genesis: &Genesis) -> Validators {
        self.epochs.last().map_or_else(|| genesis.validators(), |step| step.validators.clone())
    }
}

/// Prints the receipt's statement in one sentence. The statement is true once the receipt was
/// verified.
impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let OutcomeLeaf { index, topic, payload, outcome } = &self.leaf;
        write!(f, "payload {payload}")?;
        if let Some(topic) = topic {
            write!(f, " of topic {}", quoted(topic.as_str()))?;
        }
        match outcome {
            Outcome::Executed => write!(f, " executed")?,
            Outcome::Duplicate { executed_at } => {
                write!(f, " had executed at sequence {executed_at} and was ordered once more")?
            }
            Outcome::Expired => write!(f, " was ordered too late and expired: not final")?,
            Outcome::Early => write!(f, " was ordered too early: not final")?,
            Outcome::Crowded => write!(f, " found no room: not final")?,
        }
        let Self { sequence, chain_id, .. } = self;
        write!(f, ", at sequence {sequence}, position {index}, of chain {chain_id}")?;
        if *outcome == Outcome::Expired {
            write!(f, "; this copy came too late, and an earlier one may have executed")?;
        }
        Ok(())
    }
}
