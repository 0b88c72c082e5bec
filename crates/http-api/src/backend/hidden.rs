//! Detects whether a result may be incomplete because some entries are hidden.
//!
//! An *entry* is a stored log event with a *topic* (its label), in one of the ledger's numbered
//! *records*. A record's number is its *sequence*. Nothing can be deleted from the ledger, but an
//! *erasure order* from the admins hides entries from all reads. The backend's *masks* say, for
//! each topic, which *spans* (runs of its entries) are hidden. `masks.topics(range)` lists the
//! topics that have such a span in a range of records.

use crate::{backend::context::Api, http::error::ApiError};
use cretoai_search::{Notice, Search};
use cretoai_types::{Sequence, Topic};
use std::ops::Range;

const HIDDEN_WARNING: &str = "the period holds hidden entries, which no search returns or counts";
const UNKNOWN_WARNING: &str =
    "the erasure orders cannot be read, so the period may hold hidden entries";

impl Api {
    /// Returns true if a record in the range has a hidden entry of `topic`.
    pub(crate) async fn has_hidden(
        &self,
        topic: &Topic,
        records: Range<Sequence>,
    ) -> Result<bool, ApiError> {
        let masks = self.ledger.masks(records.start).await?;
        let last = records.end.0.saturating_sub(1);
        if masks.topics(records.start.0..=last).all(|hidden| hidden != topic.as_str()) {
            return Ok(false);
        }

        // A hidden span overlaps the range, but the range may lie between two of the span's
        // entries, and hold none. So this looks for the topic's first record from the start of the
        // range, and checks that it is within the range. If the page has no record, `page.next` is
        // where the backend stopped looking.
        let limit = 1;
        let page = self.ledger.records(records.start, limit, Some(topic.clone())).await?;
        Ok(page.records.first().map_or(page.next, |record| record.sequence) <= last)
    }

    /// Returns true if an order hides an entry of `topic`, or if the orders cannot be read.
    pub(crate) async fn may_have_hidden(&self, topic: &Topic) -> bool {
        !matches!(self.ledger.has_hidden_entries(topic).await, Ok(false))
    }

    /// Warns if the topics and records of a search have hidden entries. The warning must not
    /// depend on any other filter, or it would confirm a guess of a hidden entry's content.
    pub(crate) async fn hidden_warning(&self, search: &Search) -> Option<Notice> {
        // A search that can match nothing misses nothing.
        if search.is_empty() {
            return None;
        }

        let Ok(masks) = self.ledger.masks(Sequence(search.from)).await else {
            return Some(Notice::new("orders_unreadable", UNKNOWN_WARNING));
        };

        let has_hidden =
            masks.topics(search.from..=search.to).any(|topic| search.may_match_topic(topic));
        has_hidden.then(|| Notice::new("hidden_entries", HIDDEN_WARNING))
    }
}
