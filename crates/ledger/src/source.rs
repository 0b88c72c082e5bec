//! The interface between the read path and the storage of records.

use crate::record::RecordData;
use cretoai_archive::ChainProof;
use cretoai_entry::Cursor;
use cretoai_types::{Epoch, Hash, Proof, Sequence};

/// Other reads wait while a node fills a page of an extract, so the page ends after this many
/// records, or bytes of payloads of any topic.
const PAGE_RECORDS: u64 = 1_024;
const READ_BYTES: usize = 16 << 20;

/// A contiguous range of decided records, which may begin in an ancestor chain.
///
/// The range may grow and be pruned between two calls. A source returns `None` only for what is
/// outside it. A record inside it that cannot be read is an error.
pub trait RecordSource {
    /// The error of a read.
    type Error;
    /// An open record.
    type Record: RecordData<Error = Self::Error>;

    /// Opens a record. Callers mostly ask for consecutive ones, so sources cache the current block.
    ///
    /// # Errors
    /// The record is damaged or unavailable. A source that knows why a record is outside its range
    /// may say so with an error too.
    fn record(&self, sequence: Sequence) -> Result<Option<Self::Record>, Self::Error>;

    /// Finds the position at which a payload executed, or else that of its newest outcome.
    ///
    /// # Errors
    /// A part of the range could not be searched.
    fn locate(&self, id: &Hash) -> Result<Option<Cursor>, Self::Error>;

    /// Finds the nearest proof that covers a record of `epoch`: a checkpoint at or after it, or a
    /// commit certificate after it. Returns `None` if the proof is yet to come.
    ///
    /// # Errors
    /// The proof is lost: none follows within [`cretoai_types::MAX_FOLLOWING`] records.
    fn proof(&self, sequence: Sequence, epoch: Epoch) -> Result<Option<Proof>, Self::Error>;

    /// Returns the certificates of a chain that the current one continues, and `None` for the
    /// current chain.
    ///
    /// # Errors
    /// The lineage is unreadable.
    fn ancestor(&self, chain_id: Hash) -> Result<Option<&ChainProof>, Self::Error>;

    /// Returns the error for a record that lacks `what` although [`Self::locate`] named it. The
    /// cause is either damage or concurrent pruning.
    fn missing(&self, sequence: Sequence, what: String) -> Self::Error;

    /// Decides between two records whether a page of an extract ends. Nodes must keep this default,
    /// because gateways compare their pages.
    fn ends_page(&self, page: &PageProgress) -> bool {
        page.read_bytes >= READ_BYTES || page.records >= PAGE_RECORDS
    }
}

/// The work that a page of an extract has taken so far.
#[derive(Clone, Copy, Debug)]
pub struct PageProgress {
    /// The record that would be read next.
    pub next: Sequence,
    /// The number of records that were read.
    pub records: u64,
    /// The size of the payloads that were read, of any topic.
    pub read_bytes: usize,
    /// Whether the page has no room for another payload.
    pub is_full: bool,
}
