//! A record without its payloads: its anchor, and the preimage of its chain hash.

use aws_lc_rs::digest::{Context, SHA256, digest};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    CheckpointState, Domain, Epoch, Genesis, Hash, Proposal, Record, RecordLink, Sequence, encode,
    merkle_root,
};
use std::{
    fmt,
    io::{self, Read},
};

/// A commitment to a chain's history up to one record. As text: `CHAIN SEQUENCE TIME HASH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
#[non_exhaustive]
pub struct Anchor {
    /// The chain that decided the record.
    pub chain_id: Hash,
    /// The record's sequence.
    pub sequence: Sequence,
    /// The chain hash after it.
    pub chain_hash: Hash,
    /// Its time in Unix milliseconds, or 0 if the chain has no record to anchor yet.
    pub time_ms: u64,
}

impl Anchor {
    /// The anchor of a record.
    #[must_use]
    pub const fn new(chain_id: Hash, sequence: Sequence, chain_hash: Hash, time_ms: u64) -> Self {
        Self { chain_id, sequence, chain_hash, time_ms }
    }

    /// The anchor of a chain without records of its own.
    #[must_use]
    pub fn of_genesis(genesis: &Genesis) -> Self {
        let chain_id = genesis.chain_id();
        Self { chain_id, sequence: genesis.opening(), chain_hash: chain_id, time_ms: 0 }
    }

    /// Whether it stands for a chain without records. A record can be dated 0 too.
    #[must_use]
    pub fn is_genesis(&self) -> bool {
        self.time_ms == 0 && self.chain_hash == self.chain_id
    }

    /// Parses the four words of the text form.
    #[must_use]
    pub fn parse(words: &[&str]) -> Option<Self> {
        let [chain, sequence, time, hash] = words else { return None };
        Some(Self {
            chain_id: chain.parse().ok()?,
            sequence: Sequence(number(sequence)?),
            chain_hash: hash.parse().ok()?,
            time_ms: number(time)?,
        })
    }

    /// The RFC 6962 hash of the anchor as a leaf.
    #[must_use]
    pub fn leaf_hash(&self) -> Hash {
        sha256(&[b"\0creto anchor v1", &encode(self)])
    }

    /// Whether no history can have both anchors. Record times never decrease.
    #[must_use]
    pub fn contradicts(&self, other: &Self) -> bool {
        let (low, high) =
            if self.sequence <= other.sequence { (self, other) } else { (other, self) };
        self.chain_id == other.chain_id
            && (low.time_ms > high.time_ms || (low.sequence == high.sequence && low != high))
    }
}

impl fmt::Display for Anchor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {}", self.chain_id, self.sequence, self.time_ms, self.chain_hash)
    }
}

/// The preimage of a chain hash, which ties that hash to a time.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
#[non_exhaustive]
pub struct RecordHeader {
    /// The epoch that decided the record.
    pub epoch: Epoch,
    /// The proposal.
    pub proposal: Proposal,
    /// The Merkle root of the vertex ids.
    pub vertices: Hash,
    /// The Merkle root of the outcomes.
    pub outcomes: Hash,
}

impl RecordHeader {
    /// The header of a record.
    #[must_use]
    pub const fn new(epoch: Epoch, proposal: Proposal, vertices: Hash, outcomes: Hash) -> Self {
        Self { epoch, proposal, vertices, outcomes }
    }

    /// The header of a record that `epoch` has decided.
    #[must_use]
    pub fn of(epoch: Epoch, record: &Record) -> Self {
        Self::new(epoch, record.proposal.clone(), merkle_root(&record.vertices), record.outcomes)
    }

    /// Whether this is the record after which the chain `chain_id` has this state.
    #[must_use]
    pub fn leads_to(&self, chain_id: Hash, state: &CheckpointState) -> bool {
        self.proposal.sequence == state.sequence
            && self.anchor(chain_id).chain_hash == state.chain_hash
    }

    /// The record's anchor, if this chain decided it.
    #[must_use]
    pub fn anchor(&self, chain_id: Hash) -> Anchor {
        let Proposal { sequence, prev, time_ms, .. } = self.proposal;
        let digest = self.proposal.digest(&Domain { chain_id, epoch: self.epoch });
        let link = RecordLink { digest, vertices: self.vertices, outcomes: self.outcomes };
        Anchor { chain_id, sequence, chain_hash: link.chain_hash(prev, sequence), time_ms }
    }
}

pub(crate) fn sha256(parts: &[&[u8]]) -> Hash {
    let mut hash = Hash::ZERO;
    hash.0.copy_from_slice(digest(&SHA256, &parts.concat()).as_ref());
    hash
}

/// A reader that computes the SHA-256 of what passes through it.
pub(crate) struct Hashing<R>(R, Context);

impl<R> Hashing<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self(reader, Context::new(&SHA256))
    }

    pub(crate) fn finish(self) -> Hash {
        let mut hash = Hash::ZERO;
        hash.0.copy_from_slice(self.1.finish().as_ref());
        hash
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let size = self.0.read(buffer)?;
        self.1.update(&buffer[..size]);
        Ok(size)
    }
}

/// A decimal number without a sign, small enough to be exact in JavaScript.
pub(crate) fn number(text: &str) -> Option<u64> {
    let is_plain = text.len() <= 15 && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_plain)
}
