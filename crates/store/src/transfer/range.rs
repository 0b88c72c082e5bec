//! Fetches a range of records as segment blocks, for backfill, healing and repair.
//!
//! Invariant: the requester knows the chain hash after the range. Blocks go to a temporary file,
//! and are used only once they have led to that hash, so any peer may be asked.

use super::{
    blocks::Signatures,
    importer::Importer,
    salvage::{Position, Salvage, end_of, start_of},
};
use crate::{History, Storage, StorageError, sealed::files::NewSegment, sync::lock};
use anyhow::{Context, bail, ensure};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_archive::{Block, Blocks, Era, Frame, Lineage, Replay};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{CheckpointCertificate, Hash, MAX_FOLLOWING, Sequence, decode, encode};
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
    /// A page of the encoded list of the evidence that counted up to `last`, with its sequences.
    Evidence { last: Sequence, offset: u64 },
    /// A page of the encoded list of the headers of the records that end epochs.
    EpochEnds { offset: u64 },
}

/// The peer does not have the requested history.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the peer does not have these records")]
pub struct PeerLacksRecords;

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the peer cannot read these records")]
struct PeerCannotRead;

/// Whether a peer only failed to supply the next records, so that another one can continue.
pub(super) fn is_unavailable(error: &anyhow::Error) -> bool {
    error.is::<PeerLacksRecords>() || error.is::<PeerCannotRead>()
}

/// The peer sent too many records without a certificate, from this one on.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("no certificate covers record {0}")]
pub struct CertificateGap(pub(super) Sequence);

/// The page in a response, which is an encoded `Option`. A peer that fails to read sends nothing.
pub(super) fn page(response: &[u8]) -> anyhow::Result<Vec<u8>> {
    ensure!(!response.is_empty(), PeerCannotRead);
    Ok(decode::<Option<Vec<u8>>>(response)?.ok_or(PeerLacksRecords)?)
}

fn page_at(value: &impl BorshSerialize, offset: u64) -> Vec<u8> {
    let offset = usize::try_from(offset).unwrap_or(usize::MAX);
    encode(value).into_iter().skip(offset).take(PAGE).collect()
}

impl History {
    /// Responds to the request of a peer's backfill or healing.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn serve_history(&self, request: &[u8]) -> Result<Vec<u8>, StorageError> {
        let page = match decode(request) {
            Ok(Request::Lineage { offset }) => self.lineage_page(offset)?,
            Ok(Request::Blocks { first, vertex, last }) => self.block_page(first, vertex, last)?,
            Ok(Request::Evidence { last, offset }) => {
                self.export_evidence(last)?.map(|list| page_at(&list, offset))
            }
            Ok(Request::EpochEnds { offset }) => {
                let headers = Vec::from_iter(self.epoch_end_records()?.into_iter().flatten());
                Some(page_at(&headers, offset))
            }
            Err(_) => return Ok(Vec::new()),
        };
        Ok(encode(&page))
    }

    fn lineage_page(&self, offset: u64) -> Result<Option<Vec<u8>>, StorageError> {
        let chains: Vec<_> = self.past()?.iter().map(|(_, chain)| chain.clone()).collect();
        Ok((!chains.is_empty()).then(|| page_at(&Lineage(chains), offset)))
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
        let (mut page, mut blocks, mut next) = (Vec::new(), 0, (first, vertex));
        let mut push = |page: &mut Vec<u8>, block: &Block| {
            if end_of(block.info()) > (first, vertex) {
                page.extend_from_slice(block.as_bytes());
                blocks += 1;
            }
            page.len() < PAGE && blocks < PAGE_BLOCKS
        };
        let error = match self.blocks(first, last, signatures, |block| push(&mut page, &block)) {
            Err(error) if page.is_empty() => error,
            // The blocks before any damage are still of use.
            _ => return Ok(Some(page)),
        };
        let segment = lock(&self.segments.catalog).containing(first).cloned();
        let salvage = segment.and_then(|segment| Salvage::scan(self, &segment));
        while let Some(block) = salvage.as_ref().and_then(|it| it.block_at(next))
            && let Ok(block) = block.clip(first, last)
            && let Ok(block) = block.downgrade(self.block_version()?)
            && end_of(block.info()) > next
            && push(&mut page, &block)
        {
            next = end_of(block.info());
        }
        if page.is_empty() { Err(error) } else { Ok(Some(page)) }
    }
}

/// The certificates that end the epochs and chains of a lineage.
pub(super) fn era_ends(lineage: &Lineage) -> Vec<CheckpointCertificate> {
    let chains = lineage.0.iter();
    let ends =
        chains.flat_map(|it| it.epochs.iter().map(|it| &it.certificate).chain(&it.checkpoint));
    ends.cloned().collect()
}

/// The import of one range. It does no I/O but that of the store. After an error it must be
/// dropped, unless it [combines](Self::combine) sources and the error [`is_unavailable`].
pub(super) struct RangeFetch {
    /// The lowest record that is wanted. A single peer may start later.
    pub(super) first: Sequence,
    last: Sequence,
    eras: Vec<Era>,
    replay: Option<Replay>,
    pub(super) importer: Importer,
    /// The oldest record that came with a certificate.
    pub(super) first_certified: Option<Sequence>,
    /// Whether more than [`MAX_UNCERTIFIED`] records may lack a certificate.
    pub(super) allows_gaps: bool,
    combines: bool,
    local: Option<Salvage>,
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
            replay: None,
            importer: Importer { certificates: within.cloned().collect(), ..Importer::default() },
            first_certified: None,
            allows_gaps: false,
            combines: false,
            local: None,
        }
    }

    /// Fetches records that a store has executed but cannot read.
    pub(super) fn of_store(
        storage: &Storage,
        first: Sequence,
        end: (Sequence, Hash),
    ) -> anyhow::Result<Self> {
        let (lineage, mut eras) = (storage.lineage()?, Vec::new());
        // Chain by chain, because a node that joined later may lack the older ones.
        for chain in &lineage.0 {
            eras.extend(chain.eras(&MlDsa87)?);
        }
        let mut certificates = era_ends(&lineage);
        // Peers may have no certificate at exactly this record.
        let segment = storage.segment(end.0).ok().flatten();
        certificates.extend(segment.and_then(|it| it.certificate_from(end.0).ok()?));
        Ok(Self::new(&eras, &certificates, first, end))
    }

    /// Lets each response come from another peer, and requests only what `local` lacks.
    pub(super) fn combine(&mut self, local: Option<Salvage>) {
        (self.combines, self.local) = (true, local);
    }

    /// The next vertex that is needed.
    pub(super) fn position(&self) -> Position {
        let record = self.replay.as_ref().map_or(self.first, |it| it.sequence().next());
        (record, self.importer.open_vertices)
    }

    pub(super) fn request(&self) -> Vec<u8> {
        let (first, vertex) = self.position();
        let hole_end = self.local.as_ref().and_then(|it| it.hole_end((first, vertex)));
        encode(&Request::Blocks { first, vertex, last: hole_end.unwrap_or(self.last) })
    }

    /// Takes local blocks up to the next hole. Returns whether the range is complete.
    pub(super) fn take_local(&mut self, storage: &Storage) -> anyhow::Result<bool> {
        while let Some(block) = self.local.as_ref().and_then(|it| it.block_at(self.position())) {
            self.take(storage, block)?;
        }
        Ok(self.is_complete())
    }

    pub(super) fn take_response(
        &mut self,
        storage: &Storage,
        response: &[u8],
    ) -> anyhow::Result<()> {
        let page = page(response)?;
        ensure!(!page.is_empty(), PeerCannotRead);
        Blocks::new(page.as_slice()).try_for_each(|block| self.take(storage, block?))
    }

    /// Verifies a response. Returns the segment once it has led to the known chain hash.
    pub(super) fn step(
        &mut self,
        storage: &Storage,
        response: &[u8],
    ) -> anyhow::Result<Option<NewSegment>> {
        self.take_response(storage, response).map(|()| self.finish())
    }

    fn is_complete(&self) -> bool {
        self.replay.as_ref().is_some_and(|it| it.certified() == Some(self.last))
    }

    /// The segment, once it has led to the known chain hash.
    pub(super) fn finish(&mut self) -> Option<NewSegment> {
        self.is_complete().then(|| self.importer.segment.take())?
    }

    fn take(&mut self, storage: &Storage, mut block: Block) -> anyhow::Result<()> {
        let next = self.position();
        if self.combines {
            ensure!(
                (start_of(block.info())..end_of(block.info())).contains(&next),
                PeerLacksRecords
            );
            block = block.clip(next.0, self.last)?;
        }
        let info = block.info().clone();
        let mut replay = self.replay.take().map_or_else(|| self.start(&block), Ok)?;
        let uncertified = self.importer.certified.map_or(self.first, Sequence::next);
        // Nodes split a large record into different blocks, so its parts are encoded again.
        if self.combines && (next.1 > 0 || !info.ends_record()) {
            let known = if next.1 > 0 {
                next.1 - info.skipped + u32::from(info.starts_record())
            } else {
                0
            };
            let frames: Vec<Frame> = block.frames()?;
            for frame in frames.into_iter().skip(known as usize) {
                self.importer.add_frame(storage, &mut replay, frame)?;
            }
        } else {
            self.importer.add_block(storage, &mut replay, block)?;
        }
        if !self.allows_gaps && info.last.0.saturating_sub(uncertified.0) >= MAX_UNCERTIFIED {
            bail!(CertificateGap(uncertified));
        }
        self.first_certified = self.first_certified.or(self.importer.certified);
        self.replay = Some(replay);
        ensure!(self.position() == end_of(&info), "a block's header contradicts its records");
        Ok(())
    }

    fn start(&mut self, block: &Block) -> anyhow::Result<Replay> {
        let info = block.info();
        ensure!(info.first >= self.first, "the response starts before record {}", self.first);
        let before = info.first.0.checked_sub(1).map(Sequence).context("there is no record 0")?;
        self.first = info.first;
        // The chain hash at the end of the range confirms this start.
        let replay = Replay::of_eras(std::mem::take(&mut self.eras), Arc::new(MlDsa87));
        Ok(replay.after(before, info.previous, 0))
    }
}
