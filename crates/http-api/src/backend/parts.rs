//! Reassembles log events that were too large for one payload, the ledger's unit of storage.
//!
//! Such an event is stored as several *parts*, followed by an *entry* that lists their IDs with the
//! event's size and SHA-256 digest. Each of these is a payload under the same topic (label).
//!
//! An entry is written after its parts, so a server can have it without them: retention deletes the
//! oldest data first, and a node that joined from a snapshot, or a ledger that was restored from a
//! backup, may start between the two. Such an event is *incomplete* for good, and fails only
//! itself. That is different from a part that cannot be read just now, which is an error.

use crate::{
    backend::{context::Api, traits::Lookup},
    http::error::ApiError,
};
use cretoai_entry::{Content, Entry, EntryView, MAX_EVENT_BYTES, Stored, read, sha256};
use cretoai_types::{Hash, Outcome};
use futures::{StreamExt, stream};

/// The number of parts that are read concurrently.
const PART_READS: usize = 8;

/// Returns true if a lookup failed because the data is gone for good: a node has deleted (*pruned*)
/// it, it has expired from the archive, or an administrator has accepted its loss.
pub(crate) fn is_gone(error: &ApiError) -> bool {
    error.is_before_first() || error.code() == "records_lost"
}

impl Api {
    /// Returns the reassembled event, or `None` if any of its parts cannot be read now. Unlike
    /// `read_parts`, it does not tell an error from an incomplete event.
    pub(crate) async fn assemble(&self, view: &EntryView) -> Option<Vec<u8>> {
        self.read_parts(view).await.ok().flatten()
    }

    /// Returns the reassembled event, or `None` if it is incomplete or does not match its digest.
    pub(crate) async fn read_parts(&self, view: &EntryView) -> Result<Option<Vec<u8>>, ApiError> {
        let Some(Entry { content: Content::Parts { size, ids }, digest, .. }) =
            self.entry_of(view).await?
        else {
            return Ok(None);
        };

        let reads = stream::iter(ids).map(|id| self.stored_in(&view.topic, id));
        let mut parts = reads.buffered(PART_READS).boxed();
        let mut event = Vec::with_capacity(MAX_EVENT_BYTES.min(size));

        while let Some(part) = parts.next().await {
            match part? {
                Some(Stored::Part(part)) if event.len() + part.data.len() <= size => {
                    event.extend(part.data)
                }
                // The part is missing, is no part, or exceeds the size that the entry states.
                _ => return Ok(None),
            }
        }

        let is_intact = event.len() == size && sha256(&event) == digest;
        Ok(if is_intact { Some(event) } else { None })
    }

    /// Returns true if the oldest part of an event is still here. Retention deletes that one first.
    pub(crate) async fn has_first_part(&self, view: &EntryView) -> Result<bool, ApiError> {
        let Some(Entry { content: Content::Parts { ids, .. }, .. }) = self.entry_of(view).await?
        else {
            return Ok(false);
        };
        let Some(&first) = ids.first() else { return Ok(false) };
        Ok(matches!(self.stored_in(&view.topic, first).await?, Some(Stored::Part(_))))
    }

    /// Reads the stored entry behind a search result.
    async fn entry_of(&self, view: &EntryView) -> Result<Option<Entry>, ApiError> {
        let Ok(id) = view.id.parse() else { return Ok(None) };
        Ok(match self.stored_in(&view.topic, id).await? {
            Some(Stored::Entry(entry)) => Some(entry),
            _ => None,
        })
    }

    /// Fails during a *backfill*, in which a node that joined late copies the ledger's older blocks
    /// from its peers. A part that it lacks may then yet arrive.
    pub(crate) fn check_backfill(&self) -> Result<(), ApiError> {
        match self.ledger.report().backfill {
            Some(_) => Err(ApiError::not_ready("this node is still copying older records")),
            None => Ok(()),
        }
    }

    /// Reads an entry or a part by its ID, if it has executed (was stored) under `topic`. One under
    /// another topic counts as missing, because the caller may not be permitted to read that topic.
    async fn stored_in(&self, topic: &str, id: Hash) -> Result<Option<Stored>, ApiError> {
        // The `None` says that the payload's expiry time is unknown, which would narrow the lookup.
        let found = match self.ledger.lookup(id, None).await {
            Err(error) if is_gone(&error) => None,
            located => located?.found(),
        };
        if found.is_none() {
            self.check_backfill()?;
        }

        Ok(match found {
            Some(Lookup::Final { place: position, payload })
                if position.outcome == Outcome::Executed
                    && payload
                        .topic
                        .as_ref()
                        .is_some_and(|stored_topic| stored_topic.as_str() == topic) =>
            {
                read(&payload.data)
            }
            _ => None,
        })
    }
}
