//! Fetches a range of records from a peer as segment blocks, for backfill and healing.
//!
//! Invariant: the requester knows the chain hash after the range. Blocks go to a temporary file,
//! and are used only once they have led to that hash, so any peer may be asked.

use super::blocks::Signatures;
use crate::{Storage, StorageError, sealed::files::NewSegment};
use anyhow::{Context, bail, ensure};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_archive::{Block, Blocks, Era, Lineage, Replay};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{CheckpointCertificate, Hash, Item, MAX_FOLLOWING, Sequence, decode, encode};
use std::sync::Arc;

/// The size at which a response ends. Its last block may exceed it.
pub(super) const PAGE: usize = 1 << 20;
/// The most blocks in a response, which bounds the work for highly compressible payloads.
const PAGE_BLOCKS: usize = 64;
/// The most consecutive records without a certificate. A receipt needs one within
/// [`MAX_FOLLOWING`] records, also where two fetched ranges meet.
pub(super) const MAX_UNCERTIFIED: u64 = MAX_FOLLOWING as u64 / 2;

#[derive(Clone, Copy, Debug, BorshSerialize, BorshDeserialize)]
pub(super) enum Request {
    /// A page of the encoded [`Lineage`] of the chains that this one continues. The last page is
    /// shorter than [`PAGE`].
    Lineage { offset: u64 },
    /// A page of the blocks with the records `first..=last`, from this vertex of `first` on. A peer
    /// that lacks `first` starts at its own first record.
    Blocks { first: Sequence, vertex: u32, last: Sequence },
}

/// The peer does not have the requested history.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the peer does not have these records")]
pub struct PeerLacksRecords;

/// The peer sent too many records without a certificate, from this one on.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("no certificate covers record {0}")]
pub struct CertificateGap(Sequence);

/// The page in a response, which is an encoded `Option`. A peer that fails to read sends nothing.
pub(super) fn page(response: &[u8]) -> anyhow::Result<Vec<u8>> {
    ensure!(!response.is_empty(), "the peer cannot read these records");
    Ok(decode::<Option<Vec<u8>>>(response)?.ok_or(PeerLacksRecords)?)
}

impl Storage {
    /// Responds to the request of a peer's backfill or healing.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn serve_history(&self, request: &[u8]) -> Result<Vec<u8>, StorageError> {
        let page = match decode(request) {
            Ok(Request::Lineage { offset }) => self.lineage_page(offset)?,
            Ok(Request::Blocks { first, vertex, last }) => self.block_page(first, vertex, last)?,
            Err(_) => return Ok(Vec::new()),
        };
        Ok(encode(&page))
    }

    fn lineage_page(&self, offset: u64) -> Result<Option<Vec<u8>>, StorageError> {
        let chains: Vec<_> = self.past()?.iter().map(|(_, chain)| chain.clone()).collect();
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let page = |chains| encode(&Lineage(chains)).into_iter().skip(offset).take(PAGE).collect();
        Ok((!chains.is_empty()).then(|| page(chains)))
    }

    fn block_page(
        &self,
        first: Sequence,
        vertex: u32,
        last: Sequence,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let certified = self.stable()?.map_or(self.opening()?, |stable| stable.state.sequence);
        let (first, last) = (first.max(self.first()?), last.min(certified));
        if first > last {
            return Ok(None);
        }
        let signatures = if self.is_compact()? { Signatures::Last } else { Signatures::All };
        let (mut page, mut blocks) = (Vec::new(), 0);
        self.blocks(first, last, signatures, |block| {
            if block.info().first > first || block.info().skipped >= vertex {
                page.extend_from_slice(block.as_bytes());
                blocks += 1;
            }
            page.len() < PAGE && blocks < PAGE_BLOCKS
        })?;
        Ok(Some(page))
    }
}

/// The certificates that end the epochs and chains of a lineage.
pub(super) fn era_ends(lineage: &Lineage) -> Vec<CheckpointCertificate> {
    let chains = lineage.0.iter();
    let ends =
        chains.flat_map(|it| it.epochs.iter().map(|it| &it.certificate).chain(&it.checkpoint));
    ends.cloned().collect()
}

/// The blocks that have arrived.
struct Received {
    replay: Replay,
    segment: NewSegment,
    /// The vertices of the incomplete record.
    vertices: u32,
    /// The newest record with a certificate, or the one before the range.
    certified: Sequence,
}

/// A fetch from one peer. It does no I/O but that of the store. After an error it must be dropped.
pub(super) struct RangeFetch {
    /// The lowest record that is wanted. The peer may start later.
    pub(super) first: Sequence,
    last: Sequence,
    eras: Vec<Era>,
    /// Verified certificates, for blocks that come without theirs.
    pub(super) certificates: Vec<CheckpointCertificate>,
    received: Option<Received>,
    /// The oldest record that came with a certificate.
    pub(super) first_certified: Option<Sequence>,
    /// Whether a vertex lacks its signature, or has an item that protocol 1 cannot decode.
    pub(super) needs_protocol_2: bool,
    /// Whether more than [`MAX_UNCERTIFIED`] records may lack a certificate.
    pub(super) allows_gaps: bool,
}

impl RangeFetch {
    /// Fetches `first..=last`, which must lead to `chain_hash`. The eras must be verified.
    pub(super) fn new(
        eras: &[Era],
        certificates: &[CheckpointCertificate],
        first: Sequence,
        (last, chain_hash): (Sequence, Hash),
    ) -> Self {
        let overlaps = |era: &&Era| era.opening < last.min(era.end) && first <= era.end;
        let mut eras: Vec<Era> = eras.iter().filter(overlaps).cloned().collect();
        if let Some(era) = eras.last_mut() {
            (era.end, era.chain_hash) = (last, chain_hash);
        }
        let within = certificates.iter().filter(|it| (first..=last).contains(&it.state.sequence));
        Self {
            first,
            last,
            eras,
            certificates: within.cloned().collect(),
            received: None,
            first_certified: None,
            needs_protocol_2: false,
            allows_gaps: false,
        }
    }

    pub(super) fn request(&self) -> Vec<u8> {
        let next = self.received.as_ref().map(|it| (it.replay.sequence().next(), it.vertices));
        let (first, vertex) = next.unwrap_or((self.first, 0));
        encode(&Request::Blocks { first, vertex, last: self.last })
    }

    /// Verifies a response. Returns the segment once it has led to the known chain hash.
    pub(super) fn step(
        &mut self,
        storage: &Storage,
        response: &[u8],
    ) -> anyhow::Result<Option<NewSegment>> {
        let page = page(response)?;
        ensure!(!page.is_empty(), "the response has no blocks");
        for block in Blocks::new(page.as_slice()) {
            let block = block?.certified_by(&self.certificates)?;
            let mut received = match self.received.take() {
                Some(received) => received,
                None => self.start(storage, &block)?,
            };
            let taken = received.replay.take_block(&block)?;
            let signed = taken.iter().filter_map(|taken| taken.vertex.as_ref());
            self.needs_protocol_2 |= taken.iter().any(|taken| taken.unsigned.is_some())
                || signed.flat_map(|it| &it.vertex.vertex().items).any(Item::needs_protocol_2);
            let info = block.info();
            if !self.allows_gaps && info.last.0 - received.certified.0 > MAX_UNCERTIFIED {
                bail!(CertificateGap(received.certified.next()));
            }
            if info.certified {
                received.certified = info.last;
                self.first_certified.get_or_insert(info.last);
            }
            received.vertices = if info.ends_record() { 0 } else { info.skipped + info.vertices };
            received.segment.writer.append(&block)?;
            self.received = Some(received);
        }
        let complete = self.received.take_if(|it| it.replay.certified() == Some(self.last));
        Ok(complete.map(|received| received.segment))
    }

    fn start(&mut self, storage: &Storage, block: &Block) -> anyhow::Result<Received> {
        let info = block.info();
        ensure!(info.first >= self.first, "the response starts before record {}", self.first);
        let before = info.first.0.checked_sub(1).map(Sequence).context("there is no record 0")?;
        // The chain hash at the end of the range confirms this start.
        let replay = Replay::of_eras(std::mem::take(&mut self.eras), Arc::new(MlDsa87));
        let replay = replay.after(before, info.previous, 0);
        self.first = info.first;
        Ok(Received { replay, segment: storage.create_segment()?, vertices: 0, certified: before })
    }
}
