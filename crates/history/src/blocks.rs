//! Reads single blocks of an object by ranges.
//!
//! A range cannot be authenticated by the object's tag. So it is decrypted without that, and each
//! block is compared with the hash in its sealed summary before any of its bytes is parsed. Any
//! failure here makes the caller read the whole object, which also finds replicas and names damage.

use crate::{
    Archive,
    block_table::BlockTable,
    catalog::Span,
    ranges::{MAX_GAP, Requests, Waiter, coalesce},
    summary::SpanIndex,
};
use bytes::Bytes;
use cretoai_bucket::format::{
    key::{CIPHER_BLOCK, ENCRYPTION_OVERHEAD, NONCE_BYTES},
    pack::{raw_ranges, raw_size},
};
use cretoai_search::Demand;
use cretoai_types::Hash;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};
use tokio::{runtime::Handle, task::JoinHandle};
use tracing::warn;

/// The blocks that a result page has announced are fetched in batches. Their size starts at this,
/// and doubles up to [`MAX_BATCH_BYTES`].
const FIRST_BATCH_BYTES: u64 = 512 << 10;
const MAX_BATCH_BYTES: u64 = 4 << 20;

/// Blocks by their numbers in a table. Each has matched its hash.
type CheckedBlocks = BTreeMap<usize, Bytes>;

/// Returns true if a span's object can be read by ranges, which needs a raw frame and a table of
/// blocks. The manifest is not authenticated, but a false claim only yields blocks that fail their
/// hashes.
pub(crate) fn is_ranged(span: &Span) -> bool {
    let is_raw = span.object().is_some_and(|object| {
        object.stored == raw_size(object.bytes).saturating_add(ENCRYPTION_OVERHEAD)
    });
    is_raw && span.fault.is_none() && BlockTable::is_kept_for(span)
}

/// Fetches and checks the blocks of one object.
struct Source {
    span: Span,
    table: BlockTable,
    requests: Requests,
}

impl Source {
    /// Returns the range of the stored object that has a block, from the start of a cipher block.
    fn stored_range(&self, number: usize) -> Option<Range<u64>> {
        let mut pieces = raw_ranges(self.table.entry(number).bytes.clone());
        let first = pieces.next()?;
        let start = first.start - first.start % CIPHER_BLOCK;
        let end = pieces.last().map_or(first.end, |last| last.end);
        Some(start..end)
    }

    /// Fetches and decrypts these blocks. Returns `None` if a request fails or a hash differs.
    async fn fetch(&self, numbers: Vec<usize>) -> Option<CheckedBlocks> {
        if numbers.is_empty() {
            return Some(CheckedBlocks::new());
        }

        let span = &self.span;
        let object = self.span.object()?;
        let key = span.source.keys().key_of(&object).ok()??;
        let path = span.path()?;
        let ranges = numbers.iter().map(|number| self.stored_range(*number));
        let ranges = coalesce(ranges.collect::<Option<_>>()?, MAX_GAP);

        // The nonce is read each time, because a repair or a copy writes the object with a new one.
        let nonce = object.stored - NONCE_BYTES as u64..object.stored;
        let all = ranges.iter().cloned().chain([nonce]).collect();
        let mut responses = self.requests.read(&span.source, &path, all).await.ok()?;
        let nonce = responses.pop()?[..].try_into().ok()?;

        let mut blocks = CheckedBlocks::new();
        let mut numbers = BTreeSet::from_iter(numbers);
        for (range, response) in ranges.into_iter().zip(responses) {
            let mut plain = Vec::from(response);
            key.decrypt_unauthenticated(nonce, range.start, &mut plain)?;

            while let Some(&number) = numbers.first()
                && self.stored_range(number)?.end <= range.end
            {
                let entry = self.table.entry(number);
                let local = |offset: u64| (offset - range.start) as usize;
                let pieces = raw_ranges(entry.bytes.clone());
                let pieces = pieces.map(|piece| plain.get(local(piece.start)..local(piece.end)));
                let block = pieces.collect::<Option<Vec<_>>>()?.concat();

                if Hash::of_bytes(&block) != entry.hash {
                    warn!(object = %span, "a block does not match its summary; reading the whole object");
                    return None;
                }
                blocks.insert(number, block.into());
                numbers.pop_first();
            }
        }
        numbers.is_empty().then_some(blocks)
    }
}

/// A batch that is being fetched. Dropping it cancels its requests.
struct Batch(JoinHandle<Option<CheckedBlocks>>);

impl Drop for Batch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Reads one object block by block for a request, and fetches the announced blocks ahead.
pub(crate) struct BlockReader {
    source: Arc<Source>,
    /// The blocks that the page has announced and that have not arrived yet.
    pending: BTreeSet<usize>,
    is_descending: bool,
    /// The current batch. The shared cache has it too, but may evict it at any time.
    held: CheckedBlocks,
    batch_bytes: u64,
    next: Option<Batch>,
}

impl BlockReader {
    /// Returns `None` if the summary has no table that can be read.
    pub(crate) fn open(archive: &Archive, span: &Span, summary: &dyn SpanIndex) -> Option<Self> {
        let table = BlockTable::decode(&summary.attachment().ok()?)?;
        let source =
            Arc::new(Source { span: span.clone(), table, requests: archive.requests.clone() });
        let pending = BTreeSet::new();
        let held = CheckedBlocks::new();
        let batch_bytes = FIRST_BATCH_BYTES;
        Some(Self { source, pending, is_descending: false, held, batch_bytes, next: None })
    }

    pub(crate) fn span(&self) -> &Span {
        &self.source.span
    }

    pub(crate) fn table(&self) -> &BlockTable {
        &self.source.table
    }

    fn size(&self, number: usize) -> u64 {
        let Range { start, end } = self.table().entry(number).bytes;
        end - start
    }

    /// Notes which blocks a page is going to read, and returns their size.
    pub(crate) fn announce(&mut self, demand: &Demand, is_descending: bool) -> u64 {
        let positions = demand.positions.iter().cloned();
        self.pending = positions.flat_map(|range| self.source.table.blocks(range)).collect();
        self.is_descending = is_descending;
        self.pending.iter().map(|number| self.size(*number)).sum()
    }

    /// Returns the announced blocks that come next, up to the size of a batch.
    fn next_batch(&self) -> Vec<usize> {
        let mut pending = self.pending.iter().copied();
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < self.batch_bytes
            && let Some(number) =
                if self.is_descending { pending.next_back() } else { pending.next() }
        {
            bytes += self.size(number);
            batch.push(number);
        }
        batch
    }

    fn cached(&self, archive: &Archive, number: usize) -> Option<Bytes> {
        archive.cached_bytes((self.table().entry(number).hash, 0))
    }

    /// Adds `blocks` to the current batch and to the shared cache.
    fn hold(&mut self, archive: &Archive, blocks: CheckedBlocks) {
        for (number, block) in blocks {
            archive.cache_bytes((self.table().entry(number).hash, 0), &block);
            self.pending.remove(&number);
            self.held.insert(number, block);
        }
    }

    /// Holds those of the blocks `numbers` that the cache has, and returns the others.
    fn uncached(&mut self, archive: &Archive, mut numbers: Vec<usize>) -> Vec<usize> {
        let cached =
            numbers.iter().filter_map(|&number| Some((number, self.cached(archive, number)?)));
        let cached = cached.collect();
        self.hold(archive, cached);
        numbers.retain(|number| !self.held.contains_key(number));
        numbers
    }

    fn fetch(&mut self, archive: &Archive, waiter: &Waiter<'_>, numbers: Vec<usize>) -> Option<()> {
        let missing = self.uncached(archive, numbers);
        let blocks = waiter.wait(self.source.fetch(missing)).ok()??;
        self.hold(archive, blocks);
        Some(())
    }

    /// Fetches the first batch of the announced blocks.
    pub(crate) fn prefetch(&mut self, archive: &Archive, waiter: &Waiter<'_>) -> Option<()> {
        self.fetch(archive, waiter, self.next_batch())
    }

    /// Returns the blocks `numbers`, which must be in ascending order.
    pub(crate) fn read(
        &mut self,
        archive: &Archive,
        runtime: &Handle,
        numbers: &[usize],
    ) -> Option<Vec<Bytes>> {
        let waiter = &Waiter::new(runtime);
        if let Some(&reached) = numbers.iter().rfind(|number| self.pending.contains(number)) {
            // The page has used its batch up. It has also passed the announced blocks before these.
            let first = numbers[0];
            let is_descending = self.is_descending;
            let is_ahead =
                |number: &usize| if is_descending { *number <= reached } else { *number >= first };
            self.held.retain(|number, _| is_ahead(number));
            self.pending.retain(is_ahead);

            match self.next.take() {
                Some(mut batch) => self.hold(archive, runtime.block_on(&mut batch.0).ok()??),
                None => self.fetch(archive, waiter, [numbers, &self.next_batch()].concat())?,
            }

            // The next batch is fetched while the page uses this one.
            self.batch_bytes = MAX_BATCH_BYTES.min(2 * self.batch_bytes);
            let missing = self.uncached(archive, self.next_batch());
            let source = Arc::clone(&self.source);
            if !missing.is_empty() {
                self.next = Some(Batch(runtime.spawn(async move { source.fetch(missing).await })));
            }
        }

        let missing = numbers.iter().copied().filter(|number| !self.held.contains_key(number));
        self.fetch(archive, waiter, missing.collect())?;
        numbers.iter().map(|number| self.held.get(number).cloned()).collect()
    }
}
