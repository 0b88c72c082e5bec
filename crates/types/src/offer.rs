//! The offers from which several owners make the genesis of one chain. An offer holds public keys
//! and proofs, and no secret.
//!
//! The rule: the same offers give the same genesis, whatever their order.

use crate::{
    admins::AdminPolicy,
    crypto::{PublicKey, Verifier},
    genesis::{Genesis, GenesisError, GenesisMember},
    quorum::{FaultModel, Quorum},
    validators::PROTOCOL,
    version::Version,
};
use borsh::{BorshDeserialize, BorshSerialize};
use std::collections::{BTreeMap, BTreeSet};

/// The validators and the admin key that one owner brings into a chain.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Offer {
    /// The version of the format.
    pub version: Version<1>,
    /// The name of the chain.
    pub chain_name: String,
    /// The owner's admin key.
    pub admin: PublicKey,
    /// The owner's validators: `OWNER-0`, `OWNER-1` and so on.
    pub members: Vec<GenesisMember>,
    /// When the offer was made, in Unix milliseconds. The chain begins at the time of the oldest
    /// offer, so that no owner can postpone its beginning.
    pub made_ms: u64,
}

/// The reason why offers give no genesis.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OfferError {
    /// An offer names a validator that is not its owner's.
    #[error(
        "an offer has the validators OWNER-0, OWNER-1 and so on of one owner, but one names {0:?}; \
         ask its owner for another offer"
    )]
    Name(String),
    /// Two offers of one owner, or two owners of one name.
    #[error(
        "there are two offers of {0:?}; remove the older one, or have one of the two owners choose \
         another name for the CretoCluster"
    )]
    Twice(String),
    /// An offer for another chain.
    #[error(
        "the offer of {owner:?} is for chain {found:?}, and others are for {expected:?}; agree on \
         one name"
    )]
    Chain {
        /// The owner.
        owner: String,
        /// The name of the chain in this offer.
        found: String,
        /// The name in another one.
        expected: String,
    },
    /// The genesis would not be valid.
    #[error(transparent)]
    Genesis(#[from] GenesisError),
}

/// The owner of a validator, by the validator's name: `alice` of `alice-0`.
#[must_use]
pub fn owner_of(member: &str) -> &str {
    member.rsplit_once('-').map_or(member, |(owner, _)| owner)
}

impl Offer {
    /// The owner's name.
    #[must_use]
    pub fn owner(&self) -> &str {
        self.members.first().map_or("", |member| owner_of(&member.name))
    }
}

impl AdminPolicy {
    /// The policy of several owners, each with one key. A quorum of them has to sign, such as 3 of
    /// 4.
    #[must_use]
    pub fn of_owners(keys: Vec<PublicKey>) -> Self {
        let required = Quorum::new(keys.len(), FaultModel::Byzantine).q;
        Self { required: u8::try_from(required).unwrap_or(u8::MAX), keys }
    }
}

impl Genesis {
    /// The names of the owners who founded the chain, each with the admin key of its offer.
    pub fn founders(&self) -> impl Iterator<Item = (&str, &PublicKey)> {
        let names = self.members.iter().map(|member| owner_of(&member.name));
        names.collect::<BTreeSet<&str>>().into_iter().zip(&self.admins.keys)
    }

    /// Makes the genesis of a chain of several owners, which names the newest protocol.
    ///
    /// # Errors
    /// An offer does not fit the others, or the genesis would not be valid.
    pub fn of_owners(offers: &[Offer], verifier: &dyn Verifier) -> Result<Self, OfferError> {
        let mut owners: BTreeMap<&str, &Offer> = BTreeMap::new();
        for offer in offers {
            let owner = offer.owner();
            if owner.is_empty() {
                return Err(OfferError::Name(String::new()));
            }
            let names = (0..).map(|ordinal: usize| format!("{owner}-{ordinal}"));
            if let Some((_, stranger)) =
                names.zip(&offer.members).find(|(name, member)| *name != member.name)
            {
                return Err(OfferError::Name(stranger.name.chars().take(64).collect()));
            }
            if owners.insert(owner, offer).is_some() {
                return Err(OfferError::Twice(owner.chars().take(64).collect()));
            }
        }
        let chain = offers.first().map_or("", |offer| offer.chain_name.as_str());
        if let Some((owner, other)) = owners.iter().find(|(_, offer)| offer.chain_name != chain) {
            let short = |text: &str| text.chars().take(64).collect();
            return Err(OfferError::Chain {
                owner: short(owner),
                found: short(&other.chain_name),
                expected: short(chain),
            });
        }
        let admins =
            AdminPolicy::of_owners(owners.values().map(|offer| offer.admin.clone()).collect());
        let members = owners.values().flat_map(|offer| offer.members.iter().cloned());
        let created_ms = offers.iter().map(|offer| offer.made_ms).min().unwrap_or_default();
        let genesis =
            Self { protocol: PROTOCOL, ..Self::new(chain, admins, members.collect(), created_ms) };
        genesis.validate(verifier)?;
        Ok(genesis)
    }
}
