//! Quorum reads of searches. Each node searches the whole range, and `w` results must be equal.

use super::{backend::QuorumBackend, read::Timeouts};
use axum::http::StatusCode;
use cretoai_client::{Answer, encoded};
use cretoai_entry::{EntryPage, SourceList};
use cretoai_http_api::ApiError;
use cretoai_search::{Fields, Found, Pager, Scan, Search};
use serde::{Deserialize, de::DeserializeOwned};
use std::{
    num::NonZeroU64,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

fn query(parameters: Vec<(&str, String)>) -> String {
    let pair = |(name, value): (&str, String)| format!("{name}={}", encoded(&value));
    parameters.into_iter().map(pair).collect::<Vec<_>>().join("&")
}

pub(crate) fn scan_path(scan: &Scan) -> String {
    format!("/v1/scan?{}", query(scan.parameters()))
}

pub(crate) fn entries_path(search: &Search) -> String {
    let order = if search.descending { "desc" } else { "asc" };
    format!("/v1/entries?{}&limit={}&order={order}", query(search.parameters()), search.limit)
}

pub(crate) fn sources_path(search: &Search, interval_ms: Option<NonZeroU64>) -> String {
    let interval = interval_ms.map(|ms| format!("&interval={ms}")).unwrap_or_default();
    format!("/v1/sources?{}{interval}", query(search.parameters()))
}

fn json<T: DeserializeOwned>(response: Answer) -> Option<T> {
    response.json().ok()
}

/// A page of a search, and its number of unevaluated events. The JSON omits a count of 0.
pub(crate) fn entry_page(response: Answer) -> Result<(EntryPage, u64), cretoai_client::Error> {
    #[derive(Deserialize)]
    struct Count {
        #[serde(default)]
        unevaluated: u64,
    }
    Ok((response.clone().json()?, response.json::<Count>()?.unevaluated))
}

impl QuorumBackend {
    pub(super) async fn find_entries(&self, mut search: Search) -> Result<Found, ApiError> {
        // A node's page starts at the cursor's record, and must cover the range that it was asked.
        search.from = *Pager::new(&search).records().start();
        let covering = |(mut page, unevaluated): (EntryPage, u64), _| {
            // Nodes of two revisions may derive other fields, and none has this gateway's rules.
            page.entries.iter_mut().for_each(|entry| drop(Fields::default().assign_to(entry)));
            page.warning = None;
            (page.complete && (page.from, page.to) == (search.from, search.to))
                .then_some((page, unevaluated))
        };
        let path = entries_path(&search);
        let decode = |response| entry_page(response).ok();
        let (EntryPage { entries, next, .. }, unevaluated) =
            self.read_if_supported(&path, Timeouts::LOOKUP, decode, covering).await?;
        let next = next.as_deref().map(str::parse).transpose().map_err(ApiError::internal)?;
        Ok(Found { entries, next, unreadable: None, unevaluated })
    }

    pub(super) async fn count_sources(
        &self,
        search: Search,
        interval_ms: Option<NonZeroU64>,
    ) -> Result<SourceList, ApiError> {
        let path = &sources_path(&search, interval_ms);
        let search = &search;
        let read = |has_bytes: bool| {
            self.read_if_supported(path, Timeouts::LOOKUP, json, move |mut list: SourceList, _| {
                list.expected.clear();
                list.warning = None;
                for source in &mut list.sources {
                    source.bytes = source.bytes.filter(|_| has_bytes);
                }
                (list.complete && (list.from, list.to) == (search.from, search.to)).then_some(list)
            })
        };

        match read(true).await {
            // While nodes rebuild their indexes, each knows the bytes of other sources.
            Err(error) if error.code() == "no_agreement" => read(false).await,
            list => list,
        }
    }

    /// As [`Self::read`], but names the cause if nodes do not know the request.
    pub(super) async fn read_if_supported<T: PartialEq + Send>(
        &self,
        path: &str,
        timeouts: Timeouts,
        decode: fn(Answer) -> Option<T>,
        part: impl Fn(T, u64) -> Option<T> + Send + Sync,
    ) -> Result<T, ApiError> {
        let (is_unknown, is_indexing) = (AtomicBool::new(false), AtomicBool::new(false));
        let parse = |response: Answer| {
            match response.problem().map(|problem| problem.code).as_deref() {
                Some("bad_query") => is_unknown.store(true, Relaxed),
                Some("indexing") => is_indexing.store(true, Relaxed),
                _ => {}
            }
            decode(response)
        };
        self.read_within(path, timeouts, parse, part).await.map_err(|error| {
            if error.code() != "no_agreement"
                || !is_unknown.load(Relaxed)
                || is_indexing.load(Relaxed)
            {
                return error;
            }
            other_release("too few nodes run a release that supports this query")
        })
    }
}

/// The refusal of a query that needs the gateway's release.
pub(crate) fn other_release(detail: &str) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "older_nodes", detail)
        .fix("finish the upgrade")
        .retry_after_ms(60_000)
}
