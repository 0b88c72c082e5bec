//! The genesis: everything that the validators of a chain agree on before the first decision. Its
//! hash is the chain id, so a change of any field makes another chain.

use crate::{
    admins::{AdminPolicy, AdminSignatures, MAX_ADMINS, TooFewAdmins},
    checkpoint::CheckpointCertificate,
    crypto::{PublicKey, Signature, Signer, Verifier},
    hash::{Hash, TaggedHasher},
    ids::{Epoch, NodeId, Sequence},
    quorum::{FaultModel, MAX_MEMBERS, Quorum},
    validators::{GENESIS_PROTOCOL, MAX_NAME, Member, PROTOCOL, Parameters, Validators},
    version::Version,
    wire::encode,
};
use borsh::{BorshDeserialize, BorshSerialize};
use std::collections::BTreeSet;

/// A validator as the genesis names it.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct GenesisMember {
    /// The pod's name.
    pub name: String,
    /// Its public key.
    pub key: PublicKey,
    /// The validator's signature over [`Genesis::possession_message`], which proves that it holds
    /// the key.
    pub proof: Signature,
}

/// The history that a restored chain continues. The genesis covers it, so a restored chain has an
/// id of its own and is never taken for the old one.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Origin {
    /// The id of the old chain.
    pub chain_id: Hash,
    /// The checkpoint of the old chain after the last sequence that is kept. The new chain's
    /// sequences go on from there.
    pub checkpoint: CheckpointCertificate,
    /// The least time of the new chain, in Unix milliseconds. A time of [`REMEMBERED_MS`] after the
    /// last kept decision keeps every payload that had executed there from executing once more.
    ///
    /// [`REMEMBERED_MS`]: crate::REMEMBERED_MS
    pub time_ms: u64,
}

impl Origin {
    /// The last sequence of the old chain that is kept.
    #[must_use]
    pub const fn sequence(&self) -> Sequence {
        self.checkpoint.state.sequence
    }

    fn is_sound(&self) -> bool {
        // A chain needs room for sequences of its own.
        self.sequence().0 < u64::MAX / 2
            && self.checkpoint.signatures.len() <= MAX_MEMBERS
            && self.checkpoint.state.tips.len() <= MAX_MEMBERS
    }
}

/// The first agreement of a chain.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Genesis {
    /// The version of the format.
    pub version: Version<1>,
    /// The name that people gave the chain. Two chains may share one; their ids differ.
    pub chain_name: String,
    /// The keys that sign the genesis and, later, reconfigurations.
    pub admins: AdminPolicy,
    /// The validators, in order of their ids.
    pub members: Vec<GenesisMember>,
    /// The assumption about faulty nodes.
    pub fault_model: FaultModel,
    /// Intervals that all nodes share.
    pub parameters: Parameters,
    /// The protocol version with which the chain begins.
    pub protocol: u32,
    /// The time at which the chain begins, in Unix milliseconds.
    pub created_ms: u64,
    /// The history that the chain continues, if it was restored from a backup.
    pub origin: Option<Origin>,
}

/// A genesis with the signatures of its admins.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct SignedGenesis {
    /// The signed genesis.
    pub genesis: Genesis,
    /// Signatures of [`Genesis::admins`] over [`Genesis::signing_message`].
    pub signatures: AdminSignatures,
}

/// Why a genesis is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GenesisError {
    /// A number of validators that the protocol does not know.
    #[error("a genesis names 1 or 3 to {MAX_MEMBERS} validators, this one names {0}")]
    MemberCount(usize),
    /// The crash model is for small development clusters.
    #[error("fault model `crash` is for at most 3 validators, this genesis names {0}")]
    CrashModel(usize),
    /// Intervals with which no cluster can run.
    #[error(
        "its parameters are not sound: no interval may be 0, the window is at least two checkpoint \
         intervals, and recent_payloads at least {MAX_MEMBERS}"
    )]
    Parameters,
    /// A chain without a name that people can read.
    #[error(
        "the chain's name {0:?} is empty, longer than {MAX_NAME} bytes, or has control characters"
    )]
    ChainName(String),
    /// The admins could never sign, or one of them could sign twice.
    #[error(
        "its admin policy is not sound: a chain has 1 to {MAX_ADMINS} distinct admin keys, of \
         which 1 up to all have to sign"
    )]
    Policy,
    /// A chain that this release cannot run.
    #[error(
        "it begins with protocol version {0}, and this release speaks versions 1 to {PROTOCOL}; \
         use a release that speaks it"
    )]
    Protocol(u32),
    /// An origin that no chain can continue.
    #[error(
        "its origin is not sound: the chain begins at {created_ms}, not before the origin's time \
         {time_ms}, and the origin's sequence {sequence} and certificate are those of a chain"
    )]
    Origin {
        /// The time of the genesis.
        created_ms: u64,
        /// The least time that the origin allows.
        time_ms: u64,
        /// The last sequence of the old chain.
        sequence: Sequence,
    },
    /// A name that is empty, too long or used twice.
    #[error("validator name {0:?} is empty, longer than {MAX_NAME} bytes, or there twice")]
    Name(String),
    /// A key that two validators, or a validator and the admin, share.
    #[error("the key of validator {0:?} is used twice")]
    SharedKey(String),
    /// A member without proof that it holds its key.
    #[error("the proof of possession of validator {0:?} does not verify")]
    Possession(String),
    /// Too few admins signed it, or it was changed after signing.
    #[error(transparent)]
    Admins(#[from] TooFewAdmins),
}

impl Genesis {
    /// A genesis with the usual intervals and no origin. It names [`GENESIS_PROTOCOL`], so a caller
    /// that starts a chain sets `protocol`.
    #[must_use]
    pub fn new(
        chain_name: impl Into<String>,
        admins: AdminPolicy,
        members: Vec<GenesisMember>,
        created_ms: u64,
    ) -> Self {
        Self {
            version: Version,
            chain_name: chain_name.into(),
            admins,
            members,
            fault_model: FaultModel::Byzantine,
            parameters: Parameters::default(),
            protocol: GENESIS_PROTOCOL,
            created_ms,
            origin: None,
        }
    }

    /// The chain id: the hash of the genesis.
    #[must_use]
    pub fn chain_id(&self) -> Hash {
        TaggedHasher::new("creto genesis v1").with(self).finish()
    }

    /// The sequence before the chain's first decision: 0, or the last one of its origin.
    #[must_use]
    pub fn opening(&self) -> Sequence {
        self.origin.as_ref().map_or(Sequence(0), Origin::sequence)
    }

    /// The bytes that the admins sign.
    #[must_use]
    pub fn signing_message(&self) -> Vec<u8> {
        [b"creto genesis signature v1".as_slice(), &self.chain_id().0].concat()
    }

    /// The bytes that a validator's key signs to prove possession. They name the chain and the
    /// validator, so the proof is valid for no other.
    #[must_use]
    pub fn possession_message(chain_name: &str, name: &str) -> Vec<u8> {
        let hash = TaggedHasher::new("creto possession v1").with(&chain_name).with(&name).finish();
        [b"creto possession v1".as_slice(), &hash.0].concat()
    }

    /// The validators, numbered in their order.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        let ids = (0..).map(NodeId);
        ids.zip(&self.members)
            .map(|(id, m)| Member { id, name: m.name.clone(), key: m.key.clone(), since: Epoch(0) })
            .collect()
    }

    /// The validators of epoch 0.
    #[must_use]
    pub fn validators(&self) -> Validators {
        Validators {
            epoch: Epoch(0),
            members: self.members(),
            next_id: NodeId(self.members.len() as u32),
            admins: self.admins.clone(),
            fault_model: self.fault_model,
            parameters: self.parameters,
            protocol: self.protocol,
            first: 0,
        }
    }

    /// The quorum sizes of epoch 0.
    #[must_use]
    pub const fn quorum(&self) -> Quorum {
        Quorum::of_protocol(self.members.len(), self.fault_model, self.protocol)
    }

    /// Checks counts, names, keys and proofs.
    ///
    /// # Errors
    /// The first thing that is wrong, by name.
    pub fn validate(&self, verifier: &dyn Verifier) -> Result<(), GenesisError> {
        let n = self.members.len();
        if n == 0 || n == 2 || n > MAX_MEMBERS {
            return Err(GenesisError::MemberCount(n));
        }
        if self.fault_model == FaultModel::Crash && n > 3 {
            return Err(GenesisError::CrashModel(n));
        }
        if !self.parameters.are_sound() {
            return Err(GenesisError::Parameters);
        }
        let chain = &self.chain_name;
        if chain.is_empty() || chain.len() > MAX_NAME || chain.chars().any(char::is_control) {
            return Err(GenesisError::ChainName(chain.chars().take(64).collect()));
        }
        if !self.admins.is_sound() {
            return Err(GenesisError::Policy);
        }
        if !(1..=PROTOCOL).contains(&self.protocol) {
            return Err(GenesisError::Protocol(self.protocol));
        }
        if let Some(origin) = &self.origin
            && (!origin.is_sound() || self.created_ms < origin.time_ms)
        {
            return Err(GenesisError::Origin {
                created_ms: self.created_ms,
                time_ms: origin.time_ms,
                sequence: origin.sequence(),
            });
        }
        let mut names = BTreeSet::new();
        let mut keys: BTreeSet<&PublicKey> = self.admins.keys.iter().collect();
        for member in &self.members {
            let name = &member.name;
            if name.is_empty() || name.len() > MAX_NAME || !names.insert(name) {
                return Err(GenesisError::Name(name.chars().take(64).collect()));
            }
            if !keys.insert(&member.key) {
                return Err(GenesisError::SharedKey(name.clone()));
            }
            if !verifier.verify(&member.key, &Self::possession_message(chain, name), &member.proof)
            {
                return Err(GenesisError::Possession(name.clone()));
            }
        }
        Ok(())
    }
}

impl SignedGenesis {
    /// Signs a genesis with each signer that is one of its admins.
    #[must_use]
    pub fn sign(genesis: Genesis, signers: &[&dyn Signer]) -> Self {
        let signatures = genesis.admins.sign(&genesis.signing_message(), signers);
        Self { genesis, signatures }
    }

    /// The canonical bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Checks the signatures and [`Genesis::validate`].
    ///
    /// # Errors
    /// The first thing that is wrong, by name.
    pub fn verify(&self, verifier: &dyn Verifier) -> Result<(), GenesisError> {
        let genesis = &self.genesis;
        if !genesis.admins.is_sound() {
            return Err(GenesisError::Policy);
        }
        genesis.admins.verify(&genesis.signing_message(), &self.signatures, verifier)?;
        genesis.validate(verifier)
    }
}
