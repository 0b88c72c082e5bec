//! Proves who the validators of the newest epoch are.
//!
//! An epoch is a period with fixed validators (the nodes that vote) and admins (the keys that
//! authorize changes of the chain). The genesis, the signed document that starts the chain, names
//! those of the first. The validators of each epoch sign for those of the next. The operator
//! fetches these signed ends of epochs from the nodes, and verifies them here in order.
//!
//! Invariant: no node is believed about who is a validator. Only those signatures count, so one
//! honest response suffices, and no number of liars can add an epoch.

use cretoai_types::{
    EpochStep, Genesis, Hash, PublicKey, ReceiptError, Sequence, Validators, Verifier,
};
use std::collections::BTreeSet;

/// An epoch whose validators are proven.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvenEpoch {
    /// The chain's id.
    pub chain: Hash,
    /// The validators, with the number of the epoch.
    pub validators: Validators,
    /// The names of the previous epoch's validators that are no longer validators in this one.
    pub left: Vec<String>,
    /// The sequence (record number) after which this epoch began. That record ended the previous
    /// epoch, or for the first epoch precedes the chain.
    pub opened_at: Sequence,
    /// Fingerprints of all keys that are or were a validator's or an admin's. The chain never
    /// accepts one again.
    pub used: BTreeSet<Hash>,
    /// Fingerprints of all keys that are or were an admin's.
    pub admins_ever: BTreeSet<Hash>,
}

impl ProvenEpoch {
    /// Returns the first epoch, which the genesis describes.
    #[must_use]
    pub fn first(genesis: &Genesis) -> Self {
        let validators = genesis.validators();
        Self {
            chain: genesis.chain_id(),
            left: Vec::new(),
            // This is 0, or for a restored chain the last sequence of the chain that it continues.
            opened_at: genesis.opening(),
            used: fingerprints(&validators).collect(),
            admins_ever: validators.admins.keys.iter().map(PublicKey::fingerprint).collect(),
            validators,
        }
    }

    /// Advances through `ends`, each of which is the signed end of an epoch and names the next
    /// validators. Ends of earlier epochs are skipped.
    ///
    /// # Errors
    /// If an end does not verify. The ends before it have been applied.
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

            let stays =
                |name: &str| end.validators.members.iter().any(|member| member.name == name);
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
