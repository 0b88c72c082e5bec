//! Evidence from outside the bucket, which tells a backup of the real chain from a fork.

use crate::{BackupError, format::view::ManifestView};
use cretoai_archive::Lineage;
use cretoai_types::{EpochPin, Hash};

/// What is known about the chain from outside the bucket.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trust {
    /// An epoch of the real chain. A backup must be signed in this epoch or a later one.
    pub pin: Option<EpochPin>,
    /// A chain hash that the live validators confirmed.
    pub confirmed: Option<Hash>,
}

impl Trust {
    pub(crate) fn is_pinned(&self, lineage: &Lineage) -> bool {
        let chain = lineage.0.last();
        let found = |pin: EpochPin| chain.and_then(|chain| chain.signing_validators(pin.epoch));
        self.pin.is_some_and(|pin| found(pin) == Some(pin.validators))
    }

    /// Checks that `lineage` passes through the pinned epoch, if there is a pin.
    pub(crate) fn check_pin(&self, what: &str, lineage: &Lineage) -> Result<(), BackupError> {
        let Some(pin) = self.pin.filter(|_| !self.is_pinned(lineage)) else { return Ok(()) };
        let why = match lineage.0.last().and_then(|chain| chain.signing_validators(pin.epoch)) {
            Some(found) => {
                format!("its epoch {} has the validators {found}, so it is a fork", pin.epoch)
            }
            None => format!(
                "it is signed only by keys from before epoch {}; use a newer backup, or pin an \
                 epoch that this one reaches",
                pin.epoch
            ),
        };
        Err(BackupError::Pin { what: what.to_owned(), pin, why })
    }

    /// Whether this evidence supports a backup that satisfies the pin.
    pub(crate) fn supports(&self, manifest: &ManifestView) -> bool {
        self.pin.is_some() || self.confirmed == Some(manifest.chain_hash)
    }
}
