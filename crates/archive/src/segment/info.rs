//! What block headers and segment trailers say about their records.

use super::{SegmentError, narrow};
use crate::Frame;
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{Domain, Hash, Height, NodeId, Record, Sequence};
use std::io;

/// The heights of one lane's vertices in a block or segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct LaneRange {
    /// The lane's author.
    pub author: NodeId,
    /// The lowest height.
    pub first: Height,
    /// The highest height.
    pub last: Height,
}

impl LaneRange {
    pub(super) fn include(&mut self, other: Self) {
        (self.first, self.last) = (self.first.min(other.first), self.last.max(other.last));
    }
}

/// The header of a block, which holds either whole records or a part of one record.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct BlockInfo {
    /// The chain and the epoch of all its records.
    #[borsh(serialize_with = "write_domain", deserialize_with = "read_domain")]
    pub domain: Domain,
    /// The first record.
    pub first: Sequence,
    /// The last record.
    pub last: Sequence,
    /// The chain hash that the first record names.
    pub previous: Hash,
    /// The chain hash after the last record.
    pub chain_hash: Hash,
    /// The time of the first record, in Unix milliseconds.
    pub first_time_ms: u64,
    /// The time of the last record, in Unix milliseconds.
    pub last_time_ms: u64,
    /// The payloads in this block.
    pub payloads: u64,
    /// The lanes that have vertices in this block, ordered by author.
    pub lanes: Vec<LaneRange>,
    /// The vertices of the first record that are in earlier blocks.
    pub skipped: u32,
    /// The vertices in this block.
    pub vertices: u32,
    /// The vertices of the last record that are in later blocks.
    pub remaining: u32,
    /// Whether the block carries the checkpoint certificate of its last record.
    pub certified: bool,
}

fn write_domain<W: io::Write>(domain: &Domain, writer: &mut W) -> io::Result<()> {
    (domain.chain_id, domain.epoch).serialize(writer)
}

fn read_domain<R: io::Read>(reader: &mut R) -> io::Result<Domain> {
    let (chain_id, epoch) = BorshDeserialize::deserialize_reader(reader)?;
    Ok(Domain { chain_id, epoch })
}

/// The trailer of a segment, which holds whole, consecutive records.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct SegmentInfo {
    /// The first record.
    pub first: Sequence,
    /// The last record.
    pub last: Sequence,
    /// The chain hash that the first record names.
    pub previous: Hash,
    /// The chain hash after the last record.
    pub chain_hash: Hash,
    /// The time of the first record, in Unix milliseconds.
    pub first_time_ms: u64,
    /// The time of the last record, in Unix milliseconds.
    pub last_time_ms: u64,
    /// The number of payloads.
    pub payloads: u64,
    /// The number of blocks.
    pub blocks: u32,
    /// The size of the segment, including index and trailer.
    pub bytes: u64,
    /// The newest record whose certificate is in the segment.
    pub certified: Option<Sequence>,
    /// The lanes that have vertices here, each with the id of its chain.
    pub lanes: Vec<(Hash, LaneRange)>,
}

impl BlockInfo {
    /// Whether the block begins with a record frame.
    #[must_use]
    pub const fn starts_record(&self) -> bool {
        self.skipped == 0
    }

    /// Whether the block holds the last vertex of its last record.
    #[must_use]
    pub const fn ends_record(&self) -> bool {
        self.remaining == 0
    }

    /// The header of a block that holds only this record frame.
    pub(super) fn of_record(domain: Domain, record: &Record) -> Result<Self, SegmentError> {
        let proposal = &record.proposal;
        Ok(Self {
            domain,
            first: proposal.sequence,
            last: proposal.sequence,
            previous: proposal.prev,
            chain_hash: record.chain_hash(&domain),
            first_time_ms: proposal.time_ms,
            last_time_ms: proposal.time_ms,
            payloads: 0,
            lanes: Vec::new(),
            skipped: 0,
            vertices: 0,
            remaining: narrow(record.vertices.len())?,
            certified: false,
        })
    }

    /// The header of an empty block for the next vertices of this block's record.
    pub(super) fn continuation(&self) -> Self {
        let skipped = self.skipped.saturating_add(self.vertices);
        Self { skipped, vertices: 0, payloads: 0, lanes: Vec::new(), certified: false, ..*self }
    }

    /// Accounts for the next vertex frame of the last record.
    pub(super) fn add_vertex(&mut self, frame: &Frame) -> Result<(), SegmentError> {
        let Some((header, payloads)) = frame.vertex().filter(|_| self.remaining > 0) else {
            return Err(self.out_of_order());
        };
        self.remaining -= 1;
        self.vertices += 1;
        self.payloads += payloads.len() as u64;
        self.add_lane(LaneRange {
            author: header.author,
            first: header.height,
            last: header.height,
        });
        Ok(())
    }

    fn add_lane(&mut self, range: LaneRange) {
        match self.lanes.binary_search_by_key(&range.author, |lane| lane.author) {
            Ok(at) => self.lanes.get_mut(at).into_iter().for_each(|lane| lane.include(range)),
            Err(at) => self.lanes.insert(at, range),
        }
    }

    /// Accounts for the whole records of `next`, which follow in the same block.
    pub(super) fn add_records(&mut self, next: &Self) {
        (self.last, self.chain_hash) = (next.last, next.chain_hash);
        self.last_time_ms = next.last_time_ms;
        self.payloads += next.payloads;
        self.vertices += next.vertices;
        next.lanes.iter().for_each(|range| self.add_lane(*range));
    }

    pub(super) fn out_of_order(&self) -> SegmentError {
        SegmentError::Invalid(format!("a frame of or after record {} is out of order", self.last))
    }

    /// Checks that `next` continues exactly where this block ends.
    pub(super) fn check_followed_by(&self, next: &Self) -> Result<(), SegmentError> {
        let follows = if self.ends_record() {
            // The first record of a restored chain names that chain's id.
            let is_same_chain = next.domain.chain_id == self.domain.chain_id;
            let previous = if is_same_chain { self.chain_hash } else { next.domain.chain_id };
            next.starts_record()
                && self.last.0.checked_add(1) == Some(next.first.0)
                && next.previous == previous
        } else {
            let record =
                |it: &Self| (it.domain, it.last, it.previous, it.chain_hash, it.last_time_ms);
            record(self) == record(next)
                && self.skipped.checked_add(self.vertices) == Some(next.skipped)
                && next.vertices.checked_add(next.remaining) == Some(self.remaining)
        };
        if follows {
            return Ok(());
        }
        let (last, first) = (self.last, next.first);
        Err(SegmentError::Invalid(format!("record {first} does not continue record {last}")))
    }
}
