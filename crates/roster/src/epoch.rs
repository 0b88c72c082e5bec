//! The validators of the newest epoch, proven from the genesis on.
//!
//! The rule that it keeps: no node is believed about who is a validator. The validators of each
//! epoch signed for those of the next one, so that one honest answer suffices, and no number of
//! liars can add a step.

use cretoai_types::{
    EpochStep, Genesis, Hash, PublicKey, ReceiptError, Sequence, Validators, Verifier,
};
use std::collections::BTreeSet;

/// An epoch whose validators are proven.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvenEpoch {
    /// The chain.
    pub chain: Hash,
    /// The validators, with the number of the epoch.
    pub validators: Validators,
    /// The names of validators of the epoch before that are none in this one.
    pub left: Vec<String>,
    /// The sequence that ended the epoch before, or before which the chain began.
    pub opened_at: Sequence,
    /// Fingerprints of all keys that are or were a validator's or an admin's. The chain never takes
    /// one again.
    pub used: BTreeSet<Hash>,
    /// Fingerprints of all keys that are or were an admin's.
    pub admins_ever: BTreeSet<Hash>,
}

impl ProvenEpoch {
    /// The first epoch, which the genesis describes.
    #[must_use]
    pub fn first(genesis: &Genesis) -> Self {
        let validators = genesis.validators();
        Self {
            chain: genesis.chain_id(),
            left: Vec::new(),
            opened_at: genesis.opening(),
            used: fingerprints(&validators).collect(),
            admins_ever: validators.admins.keys.iter().map(PublicKey::fingerprint).collect(),
            validators,
        }
    }

    /// Follows the ends of epochs, from the end of this one on. Ends of earlier epochs are passed
    /// over.
    ///
    /// # Errors
    /// The first end that does not verify. What came before it is followed.
    pub fn follow(
        &mut self,
        ends: &[EpochStep],
        verifier: &dyn Verifier,
    ) -> Result<(), ReceiptError> {
        for end in ends {
            if end.certificate.state.epoch < self.validators.epoch {
                continue;
            }
            end.verify(self.chain, &self.validators, verifier)?;
            let stays = |name: &str| end.validators.members.iter().any(|one| one.name == name);
            let names = self.validators.members.iter().map(|member| &member.name);
            self.left = names.filter(|name| !stays(name)).cloned().collect();
            self.opened_at = end.certificate.state.sequence;
            self.used.extend(fingerprints(&end.validators));
            self.admins_ever.extend(end.validators.admins.keys.iter().map(PublicKey::fingerprint));
            self.validators = end.validators.clone();
        }
        Ok(())
    }
}

fn fingerprints(validators: &Validators) -> impl Iterator<Item = Hash> + '_ {
    let members = validators.members.iter().map(|member| &member.key);
    members.chain(&validators.admins.keys).map(PublicKey::fingerprint)
}
