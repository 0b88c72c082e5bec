//! Runs a search on the backend, and derives the fields of its results.
//!
//! A result is an *entry*: a stored event with its metadata. A large event is stored in *parts*.
//! *Fields*, such as the actor and the action, are derived from an event by *rules* (a JSON path
//! for one topic) and *profiles* (the rules for one log format). An event is *unevaluated* if that
//! exceeded a work limit.
//!
//! The *backend* is a node's store or, in a gateway, the nodes behind it. It finds entries by
//! *postings* (index lists), or by a *scan*, which examines a bounded number of entries per page.

use crate::{
    backend::context::{Api, unix_ms},
    http::error::ApiError,
};
use axum::http::StatusCode;
use cretoai_entry::{EntryDetails, EntryView};
use cretoai_intake::{FieldRule, profile::Profile};
use cretoai_search::{Cancellation, Fields, Found, ListedEntry, Mapping, Search, column_values};
use cretoai_serve::CancelOnDrop;
use serde::Serialize;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};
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
/// From this limit on, a page is cheaper by a scan, whose nodes derive no fields.
const LISTING_LIMIT: usize = 500;
/// How long searches do without scans after the backend has refused one.
const SCAN_BACKOFF_MS: u64 = 10_000;

pub(crate) const OLDER_WARNING: &str = "some nodes or the history reader run another release, so \
    the filters matched by its source profiles and query rules; finish the upgrade";

pub(crate) const UNEVALUATED_WARNING: &str = "some events are too long or too deeply wrapped to \
    decode, and are judged by the part that was read, or are left out because a source profile \
    exceeded its budget on them; try your own profiles with `cretoai fields`";

/// Returns the error for a page with unevaluated events whose caller would not report them.
///
/// The code is not `bad_query`, after which a gateway would try another request.
pub(crate) fn unevaluated_error(count: u64) -> ApiError {
    let detail = format!("a source profile exceeded its budget on {count} events");
    ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", detail)
        .field("profile")
        .fix("upgrade the gateway, or leave out fieldsVersion")
}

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

impl Api {
    /// Returns false for a while after the backend has rejected a scan, as it may during an
    /// upgrade.
    pub(crate) fn has_scans(&self) -> bool {
        self.without_scans_ms.load(Relaxed) <= unix_ms()
    }

    /// Returns whether `error` says that the backend supports no scans, and if so suspends them.
    pub(crate) fn note_scan_failure(&self, error: &ApiError) -> bool {
        let is_unknown = matches!(error.code(), "older_nodes" | "no_such_path");
        if is_unknown {
            self.without_scans_ms.store(unix_ms() + SCAN_BACKOFF_MS, Relaxed);
        }
        is_unknown
    }

    /// Serves a search by a scan if it needs one, or if that is faster. Returns `None` if the
    /// caller should search by postings instead.
    async fn scanned(&self, search: &Search) -> Result<Option<Matches>, ApiError> {
        if search.event.query.is_some() {
            return self.scan_entries(search).await.map(Some);
        }

        let selective_keys = [&search.subject, &search.sha256, &search.event.actor];
        let is_listing =
            search.limit >= LISTING_LIMIT && selective_keys.iter().all(|key| key.is_none());

        let found = if !self.ledger.prefers_scans() || !self.has_scans() {
            Ok(None)
        } else if search.needs_scan() {
            self.scan_entries(search).await.map(Some)
        } else if is_listing {
            self.scan_dense(search).await
        } else {
            Ok(None)
        };
        found.or_else(|error| if self.note_scan_failure(&error) { Ok(None) } else { Err(error) })
    }

    /// Finds one page of matches.
    pub(crate) async fn locate(&self, search: &Search) -> Result<Matches, ApiError> {
        if search.is_empty() {
            return Ok(Matches::default());
        }

        if let Some(matches) = self.scanned(search).await? {
            return Ok(matches);
        }

        if self.is_unpaced {
            self.search_once(search).await
        } else {
            self.search_in_steps(search).await
        }
    }

    /// Returns the backend's page of a search by postings.
    pub(crate) async fn search_once(&self, search: &Search) -> Result<Matches, ApiError> {
        let mut search = search.clone();
        let mut is_other_version = false;
        let mut found = self.ledger.search(search.clone()).await;

        // A search that worked before an upgrade keeps working during it, with a warning.
        while found.as_ref().is_err_and(|error| error.code() == "older_nodes") {
            match &mut search.event {
                event if event.is_revised() => event.accepts_any_revision = true,
                event if event.is_versioned() && !event.needs_profiles() => {
                    event.accepts_any_version = true;
                }
                _ => break,
            }
            found = self.ledger.search(search.clone()).await;
            is_other_version = true;
        }

        Ok(Matches { found: found?.convert(), is_other_version })
    }

    /// Returns the rules and profiles that derive fields: those of the search and of the server.
    pub(crate) fn mapping(&self, search: &Search) -> (Arc<[FieldRule]>, Arc<[Arc<Profile>]>) {
        let server = self.rules();
        let rules: Arc<[_]> = [&server.fields[..], &search.event.rules].concat().into();

        // The search may have the server's profiles already, and they share one budget.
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
        let mut budget = ASSEMBLED_BYTES;
        let mut probes = PART_PROBES;
        let cancel = CancelOnDrop::default();
        let mut views = views.into_iter().map(EntryView::from);

        while views.len() > 0 {
            let mut batch = Vec::new();
            let mut bytes = 0;
            let mut is_large = false;
            while batch.len() < BATCH
                && bytes < BATCH_BYTES
                && !is_large
                && let Some(entry) = views.next()
            {
                // A part that cannot be read just now does not make an event incomplete.
                let (event, is_incomplete) = match entry.parts.and(entry.size) {
                    Some(size) if size <= budget => {
                        budget -= size;
                        is_large = true;
                        let event = self.read_parts(&entry).await;
                        let is_incomplete = matches!(event, Ok(None));
                        (event.ok().flatten(), is_incomplete)
                    }
                    Some(_) if probes > 0 => {
                        probes -= 1;
                        (None, matches!(self.has_first_part(&entry).await, Ok(false)))
                    }
                    Some(_) => (None, false),
                    None => (entry.event(), false),
                };
                bytes += event.as_ref().map_or(0, Vec::len);
                batch.push((entry, event, is_incomplete));
            }

            // Cheap batches run inline, and costly ones on a blocking thread.
            let is_costly = is_large || !profiles.is_empty() || !names.is_empty();
            let names = names.to_vec();
            let rules = Arc::clone(&rules);
            let profiles = Arc::clone(&profiles);
            let cancellation = Cancellation::from(cancel.flag());
            let derive = move || -> Vec<Described> {
                let mapping = Mapping { rules: &rules, profiles: &profiles };
                let described =
                    |(mut entry, event, is_incomplete): (EntryView, Option<Vec<u8>>, bool)| {
                        let fields = Fields::of_entry_until(
                            &entry,
                            event.as_deref(),
                            mapping,
                            &cancellation,
                        );
                        let columns = (!names.is_empty()).then(|| {
                            column_values(&entry, event.as_deref(), &names, mapping, &cancellation)
                        });
                        let mut details = fields.assign_to(&mut entry);
                        details.incomplete = is_incomplete;
                        Described { details, entry, columns }
                    };
                batch.into_iter().map(described).collect()
            };
            entries.extend(if is_costly { self.evaluate(derive).await? } else { derive() });
        }
        Ok(entries)
    }

    /// Runs CPU-heavy work on a blocking thread, once a permit is free.
    pub(crate) async fn evaluate<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let permit = Arc::clone(&self.evaluators).acquire_owned().await;
        let done = spawn_blocking(move || (work(), permit).0).await;
        done.map_err(|error| ApiError::internal(error.to_string()))
    }
}
