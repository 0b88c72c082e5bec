//! Serves the paged requests of a backfill, a healing or a repair.

use super::{PeerServer, export::Signatures};
use crate::{
    error::StorageError,
    sealed::salvage::{Salvage, end_of},
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_archive::{Block, Lineage};
use cretoai_types::{Sequence, decode, encode};

/// The size at which a response ends. Its last block may exceed it.
pub(crate) const PAGE: usize = 1 << 20;
/// The maximum number of blocks in a response. It bounds the work for highly compressible payloads.
const PAGE_BLOCKS: usize = 64;

/// A peer's request for one page of history.
#[derive(Clone, Copy, Debug, BorshSerialize, BorshDeserialize)]
pub(crate) enum Request {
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

/// Returns the page of the encoding of `value` that starts at `offset`.
fn page_at(value: &impl BorshSerialize, offset: u64) -> Vec<u8> {
    let offset = usize::try_from(offset).unwrap_or(usize::MAX);
    encode(value).into_iter().skip(offset).take(PAGE).collect()
}

impl PeerServer {
    /// Responds to the request of a peer's backfill or healing.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn serve_history(&self, request: &[u8]) -> Result<Vec<u8>, StorageError> {
        let page = match decode(request) {
            Ok(Request::Lineage { offset }) => self.lineage_page(offset)?,
            Ok(Request::Blocks { first, vertex, last }) => self.block_page(first, vertex, last)?,
            Ok(Request::Evidence { last, offset }) => {
                self.evidence.export_evidence(last)?.map(|list| page_at(&list, offset))
            }
            Ok(Request::EpochEnds { offset }) => {
                let records = self.history.epoch_end_records()?;
                let headers = Vec::from_iter(records.into_iter().flatten());
                Some(page_at(&headers, offset))
            }
            Err(_) => return Ok(Vec::new()),
        };
        Ok(encode(&page))
    }

    fn lineage_page(&self, offset: u64) -> Result<Option<Vec<u8>>, StorageError> {
        let chains: Vec<_> = self.chain.past()?.iter().map(|(_, chain)| chain.clone()).collect();
        Ok((!chains.is_empty()).then(|| page_at(&Lineage(chains), offset)))
    }

    /// Returns one page of certified blocks, or `None` if the store has none of the records.
    fn block_page(
        &self,
        first: Sequence,
        vertex: u32,
        last: Sequence,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let certified =
            self.chain.stable()?.map_or(self.chain.opening()?, |stable| stable.state.sequence);
        let first = first.max(self.chain.first()?);
        let last = last.min(certified);
        if first > last {
            return Ok(None);
        }

        let signatures = if self.chain.is_compact()? { Signatures::Last } else { Signatures::All };
        let mut page = Vec::new();
        let mut blocks = 0;
        let mut next = (first, vertex);
        let mut push = |page: &mut Vec<u8>, block: &Block| {
            if end_of(block.info()) > (first, vertex) {
                page.extend_from_slice(block.as_bytes());
                blocks += 1;
            }
            page.len() < PAGE && blocks < PAGE_BLOCKS
        };

        let exported =
            self.exporter.blocks(first, last, signatures, |block| push(&mut page, &block));
        let error = match exported {
            Err(error) if page.is_empty() => error,
            // The blocks before any damage are still of use.
            _ => return Ok(Some(page)),
        };

        // Not even the first block was readable, but a damaged segment may have intact ones.
        let segment = self.segments.catalog().containing(first).cloned();
        let salvage = segment.and_then(|segment| Salvage::scan(&self.segments, &segment));
        while let Some(block) = salvage.as_ref().and_then(|salvage| salvage.block_at(next))
            && let Ok(block) = block.clip(first, last)
            && let Ok(block) = block.downgrade(self.chain.block_version()?)
            && end_of(block.info()) > next
            && push(&mut page, &block)
        {
            next = end_of(block.info());
        }
        if page.is_empty() { Err(error) } else { Ok(Some(page)) }
    }
}
