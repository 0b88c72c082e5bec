//! Runs a search on the backend, and derives the fields of its results.

use crate::{ApiError, Lookup, request::Api};
use cretoai_entry::{Assembler, Content, Cursor, EntryDetails, EntryView, Stored, read};
use cretoai_search::{Fields, Found, Mapping, Search};
use cretoai_types::{Hash, Outcome};
use futures::{StreamExt, stream};
use serde::Serialize;
use std::collections::BTreeSet;

/// The most bytes of large events that one page reads for their fields. Further events show the
/// fields that they were stored with.
const ASSEMBLED_BYTES: u64 = 32 << 20;
const PART_READS: usize = 8;

pub(crate) const OLDER_WARNING: &str = "some nodes or the history reader run another release, so \
    the filters matched by its source profiles; finish the upgrade";

/// An entry with all its derived fields.
#[derive(Serialize)]
pub(crate) struct Described {
    #[serde(flatten)]
    pub(crate) entry: EntryView,
    #[serde(flatten)]
    details: EntryDetails,
}

#[derive(Default)]
pub(crate) struct Matches {
    pub(crate) entries: Vec<Described>,
    pub(crate) next: Option<Cursor>,
    pub(crate) unreadable: Option<u64>,
    /// Whether the filters may have matched by the profiles of another release.
    pub(crate) is_other_version: bool,
}

impl Api {
    pub(crate) async fn find(&self, search: &Search) -> Result<Matches, ApiError> {
        if search.from > search.to || search.topics.as_ref().is_some_and(BTreeSet::is_empty) {
            return Ok(Matches::default());
        }
        let mut found = self.ledger.search(search.clone()).await;
        // A search that worked before an upgrade keeps working during it, with a warning.
        let is_other_version = search.event.is_versioned()
            && !search.event.needs_profiles()
            && found.as_ref().is_err_and(|error| error.code() == "older_nodes");
        if is_other_version {
            let mut search = search.clone();
            search.event.accepts_any_version = true;
            found = self.ledger.search(search).await;
        }
        let Found { entries: views, next, unreadable } = found?;
        let own = self.rules();
        let rules = [&own.fields[..], &search.event.rules].concat();
        let profiles = [&search.event.profiles[..], &own.profiles].concat();
        let (mut entries, mut budget) = (Vec::with_capacity(views.len()), ASSEMBLED_BYTES);
        for mut entry in views {
            let event = match entry.parts.and(entry.size) {
                Some(size) if size <= budget => {
                    budget -= size;
                    self.assemble(&entry).await
                }
                _ => entry.event(),
            };
            let mapping = Mapping { rules: &rules, profiles: &profiles };
            let details = Fields::of_entry(&entry, event.as_deref(), mapping).assign_to(&mut entry);
            entries.push(Described { entry, details });
        }
        Ok(Matches { entries, next, unreadable, is_other_version })
    }

    /// The event of an entry in parts, if all of them can be read now.
    async fn assemble(&self, view: &EntryView) -> Option<Vec<u8>> {
        let Stored::Entry(entry) = self.stored_in(&view.topic, view.id.parse().ok()?).await? else {
            return None;
        };
        let Content::Parts { size, ids } = &entry.content else { return None };
        let reads = stream::iter(ids.clone()).map(|id| self.stored_in(&view.topic, id));
        let mut parts = reads.buffered(PART_READS).boxed();
        let (mut assembler, mut left) = (Assembler::default(), *size);
        for id in ids {
            let Stored::Part(part) = parts.next().await?? else { return None };
            left = left.checked_sub(part.data.len())?;
            assembler.add(*id, part);
        }
        assembler.event(&entry).ok()?
    }

    /// An executed payload of a topic. The caller may have no right to read others.
    async fn stored_in(&self, topic: &str, id: Hash) -> Option<Stored> {
        match self.ledger.lookup(id, None).await.ok()?.found()? {
            Lookup::Final { place, payload }
                if place.outcome == Outcome::Executed
                    && payload.topic.as_ref().is_some_and(|own| own.as_str() == topic) =>
            {
                read(&payload.data)
            }
            _ => None,
        }
    }
}
