//! Runs a search on the backend, and derives the fields of its results.
//!
//! A result is an *entry*: a stored event with its metadata. The *backend* is a node's store or, in
//! a gateway, the nodes behind it. It finds entries in one of two ways:
//!
//! - by *postings*, the index's lists of entries. Such a page ends at a number of matches.
//! - by a *scan*, which tests entries in order. Such a page ends at a number of examined entries,
//!   so it may have few matches or none.
//!
//! [`Api::locate`] chooses the way. [`Api::describe`] then derives *fields*, such as the actor,
//! from each event, by *rules* (a JSON path for one topic) and *profiles* (rules for a log format).
//!
//! An event that is too large for one write is stored in *parts*, which have to be read and joined
//! before its fields can be derived. Each page may do only a bounded amount of that work.

use crate::{backend::context::Api, http::error::ApiError};
use cretoai_entry::{EntryDetails, EntryView};
use cretoai_intake::{FieldRule, profile::Profile};
use cretoai_search::{Cancellation, Fields, Found, ListedEntry, Mapping, Search, column_values};
use cretoai_serve::CancelOnDrop;
use serde::Serialize;
use std::{collections::BTreeMap, sync::Arc};
use tokio::task::spawn_blocking;

/// The most bytes of large events that one page reads for their fields. Further events show the
/// fields that they were stored with.
const ASSEMBLED_BYTES: u64 = 32 << 20;
/// The most further large events of a page that are checked for a lost part. Each costs two
/// lookups. A client learns of the others when it fetches them.
const PART_PROBES: usize = 16;
/// The most entries whose fields are derived in one batch.
const BATCH: usize = 64;
/// A batch also ends at this many bytes of events, because the work limit of profiles grows with
/// them.
const BATCH_BYTES: usize = 16 << 10;
/// A search with at least this `limit` is cheaper as a scan, for which the nodes derive no fields.
const LISTING_LIMIT: usize = 500;

/// The warning for `Matches::is_other_version`. The *history reader* is the server that searches
/// old records in the archive.
pub(crate) const OLDER_WARNING: &str = "some nodes or the history reader run another release, so \
    the filters matched by its source profiles and query rules; finish the upgrade";

/// The warning for a page with events that were too costly to read in full.
pub(crate) const UNEVALUATED_WARNING: &str = "some events are too long or too deeply wrapped to \
    decode, and are judged by the part that was read, or are left out because a source profile \
    exceeded its budget on them; try your own profiles with `cretoai fields`";

/// An entry with all its derived fields.
#[derive(Serialize)]
pub(crate) struct Described {
    #[serde(flatten)]
    pub(crate) entry: EntryView,
    #[serde(flatten)]
    pub(crate) details: EntryDetails,
    /// The values of the fields that the parameter `column` names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) columns: Option<BTreeMap<String, Vec<String>>>,
}

/// One page of the results of a search.
#[derive(Default)]
pub(crate) struct Matches {
    /// The entries have no derived fields yet.
    pub(crate) found: Found<ListedEntry>,
    /// Whether the filters may have matched by the profiles of another release.
    pub(crate) is_other_version: bool,
}

/// What one page may still spend on large events, which are stored in parts.
struct PartAllowance {
    /// The rest of [`ASSEMBLED_BYTES`].
    bytes: u64,
    /// The rest of [`PART_PROBES`].
    probes: usize,
}

/// An entry whose fields are about to be derived.
struct LoadedEntry {
    entry: EntryView,
    /// The event, if it is stored and was read.
    event: Option<Vec<u8>>,
    /// Whether the page spent its allowance on reading all parts of the event.
    is_assembled: bool,
    /// Whether a part of the event is known to be lost.
    is_incomplete: bool,
}

impl LoadedEntry {
    /// Derives the entry's fields, and reads the values of the columns in `names`.
    fn describe(
        self,
        names: &[String],
        mapping: Mapping<'_>,
        cancellation: &Cancellation,
    ) -> Described {
        let Self { mut entry, event, is_incomplete, .. } = self;
        let fields = Fields::of_entry_until(&entry, event.as_deref(), mapping, cancellation);
        let columns = (!names.is_empty())
            .then(|| column_values(&entry, event.as_deref(), names, mapping, cancellation));

        // `assign_to` stores some fields in the entry, and returns those for which it has no place.
        let mut details = fields.assign_to(&mut entry);
        details.incomplete = is_incomplete;
        Described { entry, details, columns }
    }
}

impl Api {
    /// Serves a search by a scan if it needs one, or if that is faster. Returns `None` if the
    /// caller should search by postings instead.
    async fn try_scan(&self, search: &Search) -> Result<Option<Matches>, ApiError> {
        // Only a scan evaluates a query (the parameter `q`).
        if search.event.query.is_some() {
            return self.scan_entries(search).await.map(Some);
        }

        // For other filters a scan is only an optimization, and only a gateway prefers it. A node
        // never does, because gateways compare the pages of its searches, which must end where
        // those of other nodes do.
        if !self.ledger.prefers_scans() {
            return Ok(None);
        }

        // These filters usually leave few entries, which postings find directly.
        let selective_keys = [&search.subject, &search.sha256, &search.event.actor];
        let is_selective = selective_keys.iter().any(|key| key.is_some());
        let is_bulk_listing = search.limit >= LISTING_LIMIT && !is_selective;
        if search.needs_scan() {
            // Some filter has no postings.
            self.scan_entries(search).await.map(Some)
        } else if is_bulk_listing {
            // Most entries probably match, so one page of a scan may fill the response. If it does
            // not, the result is `None`.
            self.scan_dense(search).await
        } else {
            Ok(None)
        }
    }

    /// Finds one page of matches, by a scan or else by postings.
    pub(crate) async fn locate(&self, search: &Search) -> Result<Matches, ApiError> {
        if search.is_empty() {
            return Ok(Matches::default());
        }

        if let Some(matches) = self.try_scan(search).await? {
            return Ok(matches);
        }

        // A search normally makes several small requests (steps) and stops when its time is up, so
        // that a slow host gives a short page instead of a timeout. A route sets `is_unpaced` if it
        // needs the backend's whole page, for example because a gateway compares it with others.
        if self.is_unpaced {
            self.search_once(search).await
        } else {
            self.search_in_steps(search).await
        }
    }

    /// Returns the backend's page of a search by postings.
    ///
    /// A search that reads events (`is_revised`) demands this release's *revision*, which counts
    /// the corrections of the shipped profiles. During an upgrade too few nodes may have it, and
    /// the error is `older_nodes`. The search is then repeated without that demand, with a warning.
    pub(crate) async fn search_once(&self, search: &Search) -> Result<Matches, ApiError> {
        match self.ledger.search(search.clone()).await {
            Err(error) if error.code() == "older_nodes" && search.event.is_revised() => {}
            found => return Ok(Matches { found: found?.convert(), is_other_version: false }),
        }

        let mut search = search.clone();
        search.event.accepts_any_revision = true;
        let found = self.ledger.search(search).await?;
        Ok(Matches { found: found.convert(), is_other_version: true })
    }

    /// Returns the rules and profiles that derive fields: those of the search and of the server.
    pub(crate) fn mapping(&self, search: &Search) -> (Arc<[FieldRule]>, Arc<[Arc<Profile>]>) {
        let server = self.rules();
        let rules: Arc<[_]> = [&server.fields[..], &search.event.rules].concat().into();

        // The search may have the server's profiles already, and a duplicate would count
        // twice against the work limit that all profiles share.
        let further =
            server.profiles.iter().filter(|profile| !search.event.profiles.contains(profile));
        (rules, search.event.profiles.iter().chain(further).cloned().collect())
    }

    /// Derives the fields of the matches of a search.
    pub(crate) async fn describe(
        &self,
        search: &Search,
        views: Vec<ListedEntry>,
    ) -> Result<Vec<Described>, ApiError> {
        self.describe_with_columns(search, views, &[]).await
    }

    /// Derives the fields of the matches of a search, and reads the values of the columns in
    /// `names`.
    pub(crate) async fn describe_with_columns(
        &self,
        search: &Search,
        views: Vec<ListedEntry>,
        names: &[String],
    ) -> Result<Vec<Described>, ApiError> {
        let (rules, profiles) = self.mapping(search);
        let mut entries = Vec::with_capacity(views.len());
        let mut allowance = PartAllowance { bytes: ASSEMBLED_BYTES, probes: PART_PROBES };
        // If the client leaves, this future is dropped, and the guard stops the work on a blocking
        // thread.
        let cancel = CancelOnDrop::default();
        let mut views = views.into_iter().map(EntryView::from);

        while views.len() > 0 {
            // Load the events of one batch. A reassembled event ends it, because that is large.
            let mut batch = Vec::new();
            let mut batch_bytes = 0;
            let mut has_assembled = false;
            while batch.len() < BATCH
                && batch_bytes < BATCH_BYTES
                && !has_assembled
                && let Some(entry) = views.next()
            {
                let loaded = self.load_event(entry, &mut allowance).await;
                has_assembled = loaded.is_assembled;
                batch_bytes += loaded.event.as_ref().map_or(0, Vec::len);
                batch.push(loaded);
            }

            // Cheap batches run inline, and costly ones on a blocking thread.
            let is_costly = has_assembled || !profiles.is_empty() || !names.is_empty();
            let names = names.to_vec();
            let rules = Arc::clone(&rules);
            let profiles = Arc::clone(&profiles);
            let cancellation = Cancellation::from(cancel.flag());
            let derive = move || -> Vec<Described> {
                let mapping = Mapping { rules: &rules, profiles: &profiles };
                let describe =
                    |loaded: LoadedEntry| loaded.describe(&names, mapping, &cancellation);
                batch.into_iter().map(describe).collect()
            };
            entries.extend(if is_costly { self.evaluate(derive).await? } else { derive() });
        }
        Ok(entries)
    }

    /// Loads the event of an entry.
    ///
    /// A large event is stored in separate *parts*. It is reassembled if `allowance` has the bytes
    /// for it, or else only checked for a lost part while `allowance` has probes. A read that fails
    /// does not mark the event as incomplete, because the part may be readable later.
    async fn load_event(&self, entry: EntryView, allowance: &mut PartAllowance) -> LoadedEntry {
        let mut loaded =
            LoadedEntry { entry, event: None, is_assembled: false, is_incomplete: false };

        let size_in_parts = loaded.entry.parts.and(loaded.entry.size);
        // The event is, in this order: stored in the entry itself; in parts that fit the allowance;
        // too large, but checked for its first part, which retention deletes first; or left unread.
        match size_in_parts {
            None => loaded.event = loaded.entry.event(),
            Some(size) if size <= allowance.bytes => {
                allowance.bytes -= size;
                let event = self.read_parts(&loaded.entry).await;
                loaded.is_assembled = true;
                loaded.is_incomplete = matches!(event, Ok(None));
                loaded.event = event.ok().flatten();
            }
            Some(_) if allowance.probes > 0 => {
                allowance.probes -= 1;
                let has_first_part = self.has_first_part(&loaded.entry).await;
                loaded.is_incomplete = matches!(has_first_part, Ok(false));
            }
            Some(_) => {}
        }
        loaded
    }

    /// Runs CPU-heavy work on a blocking thread. A semaphore that all requests share limits how
    /// many such threads run, so this may wait for a permit.
    pub(crate) async fn evaluate<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let permit = Arc::clone(&self.evaluators).acquire_owned().await;
        // The thread owns the permit, because the work goes on if this future is dropped.
        let done = spawn_blocking(move || {
            let _permit = permit;
            work()
        })
        .await;
        done.map_err(|error| ApiError::internal(error.to_string()))
    }
}
