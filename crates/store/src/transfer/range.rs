//! Fetches a range of records as segment blocks, for backfill, healing and repair.
//!
//! Invariant: the requester knows the chain hash after the range. Blocks go to a temporary file,
//! and are used only once they have led to that hash, so any peer may be asked.

use super::importer::Importer;
use crate::{
    chain::lineage::era_ends,
    sealed::{
        files::{NewSegment, SegmentWriter},
        salvage::{Position, Salvage, end_of, start_of},
    },
    serve::history::Request,
    storage::Storage,
};
use anyhow::{Context, bail, ensure};
use cretoai_archive::{Block, Blocks, Era, Frame, Replay};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{CheckpointCertificate, Hash, MAX_FOLLOWING, Sequence, decode, encode};
use std::sync::Arc;

/// The maximum number of consecutive records without a certificate. A receipt needs one within
/// [`MAX_FOLLOWING`] records, also where two fetched ranges meet.
pub(crate) const MAX_UNCERTIFIED: u64 = MAX_FOLLOWING as u64 / 2;

/// The peer does not have the requested history.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the peer does not have these records")]
pub struct PeerLacksRecords;

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the peer cannot read these records")]
struct PeerCannotRead;

/// Returns true if a peer only failed to supply the next records, so that another one can continue.
pub(crate) fn is_unavailable(error: &anyhow::Error) -> bool {
    error.is::<PeerLacksRecords>() || error.is::<PeerCannotRead>()
}

/// The peer sent too many records without a certificate, from this one on.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("no certificate covers record {0}")]
pub struct CertificateGap(pub(crate) Sequence);

/// Decodes the page in a response, which is an encoded `Option`. A peer that fails to read sends an
/// empty response.
pub(crate) fn page(response: &[u8]) -> anyhow::Result<Vec<u8>> {
    ensure!(!response.is_empty(), PeerCannotRead);
    Ok(decode::<Option<Vec<u8>>>(response)?.ok_or(PeerLacksRecords)?)
}

/// The import of one range. The caller does the network I/O. After an error it must be dropped,
/// unless it [combines](Self::combine) sources and the error [`is_unavailable`].
pub(crate) struct RangeFetch {
    /// The first requested record. If a single peer serves the range, it may start later.
    pub(crate) first: Sequence,
    last: Sequence,
    eras: Vec<Era>,
    replay: Option<Replay>,
    pub(crate) importer: Importer,
    /// The oldest record that came with a certificate.
    pub(crate) first_certified: Option<Sequence>,
    /// Whether more than [`MAX_UNCERTIFIED`] records may lack a certificate.
    pub(crate) allows_gaps: bool,
    /// Whether each response may come from another peer.
    combines: bool,
    /// The intact blocks of a damaged local segment.
    local: Option<Salvage>,
}

impl RangeFetch {
    /// Fetches `first..=last`, which must lead to `chain_hash`. The eras must be verified.
    pub(crate) fn new(
        eras: &[Era],
        certificates: &[CheckpointCertificate],
        first: Sequence,
        (last, chain_hash): (Sequence, Hash),
    ) -> Self {
        let overlaps = |era: &&Era| era.opening < last.min(era.end) && first <= era.end;
        let mut eras: Vec<Era> = eras.iter().filter(overlaps).cloned().collect();
        if let Some(era) = eras.last_mut() {
            era.end = last;
            era.chain_hash = chain_hash;
        }

        let within = certificates
            .iter()
            .filter(|certificate| (first..=last).contains(&certificate.state.sequence));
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
    pub(crate) fn of_store(
        storage: &Storage,
        first: Sequence,
        end: (Sequence, Hash),
    ) -> anyhow::Result<Self> {
        let lineage = storage.chain.lineage()?;
        let mut eras = Vec::new();
        // Chain by chain, because a node that joined later may lack the older ones.
        for chain in &lineage.0 {
            eras.extend(chain.eras(&MlDsa87)?);
        }

        let mut certificates = era_ends(&lineage);
        // Peers may have no certificate at exactly this record.
        let segment = storage.segments.segment(end.0).ok().flatten();
        certificates.extend(segment.and_then(|segment| segment.certificate_from(end.0).ok()?));
        Ok(Self::new(&eras, &certificates, first, end))
    }

    /// Lets each response come from another peer, and requests only what `local` lacks.
    pub(crate) fn combine(&mut self, local: Option<Salvage>) {
        self.combines = true;
        self.local = local;
    }

    /// Returns the position of the next vertex that is needed.
    pub(crate) fn position(&self) -> Position {
        let record = self.replay.as_ref().map_or(self.first, |replay| replay.sequence().next());
        (record, self.importer.open_vertices)
    }

    /// Returns the request for the next blocks, up to where the local ones resume.
    pub(crate) fn request(&self) -> Vec<u8> {
        let (first, vertex) = self.position();
        let hole_end = self.local.as_ref().and_then(|local| local.hole_end((first, vertex)));
        encode(&Request::Blocks { first, vertex, last: hole_end.unwrap_or(self.last) })
    }

    /// Imports local blocks up to the next hole. Returns true if the range is complete.
    pub(crate) fn take_local(&mut self, writer: &SegmentWriter) -> anyhow::Result<bool> {
        while let Some(block) =
            self.local.as_ref().and_then(|local| local.block_at(self.position()))
        {
            self.take(writer, block)?;
        }
        Ok(self.is_complete())
    }

    /// Verifies and imports the blocks of a peer's response.
    pub(crate) fn take_response(
        &mut self,
        writer: &SegmentWriter,
        response: &[u8],
    ) -> anyhow::Result<()> {
        let page = page(response)?;
        ensure!(!page.is_empty(), PeerCannotRead);
        Blocks::new(page.as_slice()).try_for_each(|block| self.take(writer, block?))
    }

    /// Verifies a response. Returns the segment once it has led to the known chain hash.
    pub(crate) fn step(
        &mut self,
        writer: &SegmentWriter,
        response: &[u8],
    ) -> anyhow::Result<Option<NewSegment>> {
        self.take_response(writer, response).map(|()| self.finish())
    }

    fn is_complete(&self) -> bool {
        self.replay.as_ref().is_some_and(|replay| replay.certified() == Some(self.last))
    }

    /// Returns the segment, once it has led to the known chain hash.
    pub(crate) fn finish(&mut self) -> Option<NewSegment> {
        self.is_complete().then(|| self.importer.segment.take())?
    }

    /// Verifies and imports one block.
    fn take(&mut self, writer: &SegmentWriter, mut block: Block) -> anyhow::Result<()> {
        let next = self.position();
        if self.combines {
            let covered = start_of(block.info())..end_of(block.info());
            ensure!(covered.contains(&next), PeerLacksRecords);
            block = block.clip(next.0, self.last)?;
        }

        let info = block.info().clone();
        let mut replay = self.replay.take().map_or_else(|| self.start(&block), Ok)?;
        let uncertified = self.importer.certified.map_or(self.first, Sequence::next);

        // Nodes split a large record into different blocks, so its parts are encoded again.
        if self.combines && (next.1 > 0 || !info.ends_record()) {
            let imported_frames = if next.1 > 0 {
                next.1 - info.skipped + u32::from(info.starts_record())
            } else {
                0
            };
            let frames: Vec<Frame> = block.frames()?;
            for frame in frames.into_iter().skip(imported_frames as usize) {
                self.importer.add_frame(writer, &mut replay, frame)?;
            }
        } else {
            self.importer.add_block(writer, &mut replay, block)?;
        }

        if !self.allows_gaps && info.last.0.saturating_sub(uncertified.0) >= MAX_UNCERTIFIED {
            bail!(CertificateGap(uncertified));
        }

        self.first_certified = self.first_certified.or(self.importer.certified);
        self.replay = Some(replay);
        ensure!(self.position() == end_of(&info), "a block's header contradicts its records");
        Ok(())
    }

    /// Starts the replay at the first block, which may begin after the requested record.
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
