//! Pins: trust anchors that are newer than the genesis.
//!
//! The keys of an epoch can sign for ever, so a quorum of an old epoch can make up a history that
//! verifies against the genesis. A reader that has a pin refuses every such history that does not
//! lead to the pinned validators. A pin says nothing about records of earlier epochs.

use crate::{hash::Hash, ids::Epoch, validators::Validators};
use std::{fmt, str::FromStr};

/// An epoch and the hash of its validators. As text: `EPOCH:HEX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochPin {
    /// The epoch.
    pub epoch: Epoch,
    /// [`Validators::hash`] of that epoch.
    pub validators: Hash,
}

/// Text that is not a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a pin is EPOCH:HASH, an epoch number and 64 hexadecimal digits, as `cretoai verify` prints it"
)]
pub struct NotAPin;

/// Why an epoch chain does not satisfy a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PinError {
    /// The chain ends before the pinned epoch. It is outdated or forged.
    #[error("the epoch chain ends at epoch {newest}, before the pinned epoch {}", pin.epoch)]
    Behind {
        /// The pin.
        pin: EpochPin,
        /// The newest epoch of the chain.
        newest: Epoch,
    },
    /// The chain has other validators in the pinned epoch.
    #[error("the validators of epoch {} have hash {found}, but the pin is {pin}", pin.epoch)]
    Mismatch {
        /// The pin.
        pin: EpochPin,
        /// The hash of the chain's validators in that epoch.
        found: Hash,
    },
}

impl EpochPin {
    /// The pin of these validators.
    #[must_use]
    pub fn of(validators: &Validators) -> Self {
        Self { epoch: validators.epoch, validators: validators.hash() }
    }

    /// Checks one epoch's validators, for a reader that follows epochs one at a time. Those of
    /// any other epoch than the pinned one pass.
    ///
    /// # Errors
    /// [`PinError::Mismatch`].
    pub fn check_validators(self, validators: &Validators) -> Result<(), PinError> {
        if validators.epoch == self.epoch { self.check_hash(validators.hash()) } else { Ok(()) }
    }

    pub(crate) fn check_hash(self, found: Hash) -> Result<(), PinError> {
        if found == self.validators { Ok(()) } else { Err(PinError::Mismatch { pin: self, found }) }
    }
}

impl fmt::Display for EpochPin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.epoch, self.validators)
    }
}

impl FromStr for EpochPin {
    type Err = NotAPin;

    fn from_str(text: &str) -> Result<Self, NotAPin> {
        let (epoch, hash) = text.trim().split_once(':').ok_or(NotAPin)?;
        if !epoch.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(NotAPin);
        }
        Ok(Self {
            epoch: Epoch(epoch.parse().map_err(|_| NotAPin)?),
            validators: hash.parse().map_err(|_| NotAPin)?,
        })
    }
}
