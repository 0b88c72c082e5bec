//! Keeps a reader from skipping events after the ledger was restored from a backup.
//!
//! A *chain* is a series of records (blocks of events), each numbered by its *sequence*. A restore
//! starts a new chain with a new ID. Its *genesis*, the file that defines it, names as its *origin*
//! the old chain and the last record that was kept.
//!
//! A reader's *position* is where it continues: the parameter `from` (a sequence), the parameter
//! `cursor`, or a stream's `Last-Event-ID`. The *restore point* is the last record that a restore
//! kept. A restored chain reuses the sequences after that point, so a position means something only
//! together with its chain. Every response to a read names the chain in `X-Creto-Chain`, and a page
//! of JSON also in its member `chain`. A reader sends that back as the parameter `chain` with its
//! position, and this layer checks the two for all routes.
//!
//! For example, chain B continues chain A after record 90. A position of A up to record 90 is the
//! same in B, and is served. A reader that has reached record 95 of A would skip B's records 91 to
//! 95, so the error tells it to resume at 91. A position without a chain is served as it is.

use crate::{
    backend::{
        context::{Api, SharedState, own_genesis},
        parameters::{bad, bad_query, takes_position},
    },
    http::{error::ApiError, layer::Layered},
};
use axum::{
    extract::{Query, Request},
    http::{Extensions, HeaderValue, Method, StatusCode},
    response::{IntoResponse, Response},
};
use cretoai_client::{CHAIN_HEADER, ResumePoint};
use cretoai_entry::Cursor;
use cretoai_types::Hash;
use serde::Serialize;
use std::sync::Arc;

/// Checks the position of a read, and names the chain in the response.
pub(crate) async fn guard(shared: Arc<SharedState>, router: Layered, request: Request) -> Response {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    if !is_read || !request.uri().path().starts_with("/v1/") {
        return router.handle(request).await;
    }

    let position = match Position::of(&request) {
        Ok(position) => position,
        Err(error) => return error.into_response(),
    };
    if let Some(position) = position {
        let extensions = request.extensions().clone();
        if let Err(error) = position.check(&shared, &extensions).await {
            return error.into_response();
        }
    }

    let mut response = router.handle(request).await;
    // A node that has no genesis yet serves its status, which has no position.
    if response.status().is_success()
        && let Ok(chain) = Api::open(&shared, &Extensions::new()).chain_id()
        && let Ok(value) = HeaderValue::from_str(&chain.to_string())
    {
        response.headers_mut().insert(CHAIN_HEADER, value);
    }
    response
}

/// A page that hands out a position, with the member `chain`.
#[derive(Serialize)]
pub(crate) struct WithChain<T> {
    #[serde(flatten)]
    page: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    chain: Option<String>,
}

impl Api {
    /// Returns the ID of the server's chain. It is computed once, because a server never changes
    /// its chain, and the ID is the hash of a genesis of up to 230 KiB.
    fn chain_id(&self) -> Result<Hash, ApiError> {
        if let Some(chain) = self.chain_id.get() {
            return Ok(*chain);
        }
        let chain = own_genesis(self)?.chain_id();
        Ok(*self.chain_id.get_or_init(|| chain))
    }

    /// Adds the chain to a page. A server that has no genesis names none, as in its header.
    pub(crate) fn with_chain<T>(&self, page: T) -> WithChain<T> {
        WithChain { page, chain: self.chain_id().ok().map(|chain| chain.to_string()) }
    }
}

/// The position of a reader that names its chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Position {
    chain: Hash,
    /// The last record of which the reader has seen something, or which it skips.
    passed: u64,
}

impl Position {
    /// Reads the position from the query and `Last-Event-ID`. Returns `None` if the route takes no
    /// position, or the request names no chain. Of several positions, the furthest counts.
    fn of(request: &Request) -> Result<Option<Self>, ApiError> {
        let uri = request.uri();
        if uri.query().is_none() || !takes_position(uri.path()) {
            return Ok(None);
        }

        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri).map_err(bad_query)?;
        let values = |parameter: &'static str| {
            pairs.iter().filter(move |(name, _)| name == parameter).map(|(_, value)| value)
        };

        let mut chains = values("chain");
        let Some(text) = chains.next() else { return Ok(None) };
        let is_repeated = chains.next().is_some();
        let chain: Option<Hash> = if is_repeated { None } else { text.parse().ok() };
        let chain = chain.ok_or_else(|| bad("chain", text, "one chain ID, as in X-Creto-Chain"))?;

        // The route itself refuses a malformed number.
        let starts = values("from").filter_map(|text| text.parse::<u64>().ok());
        let last_event = request.headers().get("last-event-id").and_then(|id| id.to_str().ok());
        let cursors = values("cursor").map(String::as_str).chain(last_event).map(last_record_of);
        // A reader that starts at `from` has passed the record before it. One that names only its
        // chain has passed none, which is 0.
        let passed = starts.map(|from| from.saturating_sub(1)).chain(cursors).max().unwrap_or(0);
        Ok(Some(Self { chain, passed }))
    }

    /// Rejects the position unless it means the same in the server's chain. That holds for the
    /// server's own chain, and for an *ancestor* (a chain that this one continues, after one
    /// restore or several) up to its restore point.
    async fn check(self, shared: &Arc<SharedState>, request: &Extensions) -> Result<(), ApiError> {
        let api = Api::open(shared, request);
        let own_chain = api.chain_id()?;
        if self.chain == own_chain {
            return Ok(());
        }

        // Walks back through the restores, from the newest to the oldest.
        let mut origin = own_genesis(&api)?.origin;
        while let Some(restore) = origin {
            // Each restore point lies after the one before, so later restores have kept all that
            // the restore of the reader's chain kept. Only that restore limits the position.
            let last_kept = restore.sequence().0;
            if restore.chain_id == self.chain {
                return if self.passed <= last_kept {
                    Ok(())
                } else {
                    Err(restored(own_chain, last_kept))
                };
            }
            let older = api.ledger.older_genesis(restore.chain_id).await?;
            // The walk ends at the first chain, or at one whose genesis this server lacks.
            origin = older.and_then(|signed| signed.genesis.origin);
        }

        let detail = format!(
            "this server has chain {own_chain}, and cannot confirm that it continues chain {}",
            self.chain
        );
        Err(ApiError::new(StatusCode::CONFLICT, "other_chain", detail)
            .field("chain")
            .fix("check the server's address, or start again without the position and its chain"))
    }
}

/// Returns the last record that a cursor or the ID of a stream's event depends on. That is a plain
/// sequence, or the position of an event, which includes its sequence.
///
/// Any other cursor is that of an extract (a proof of a topic's events) or of a search by event
/// time. It may depend on any record, so it gets `u64::MAX`, which is after every restore point.
fn last_record_of(cursor: &str) -> u64 {
    let of_entry = || cursor.parse().ok().map(|cursor: Cursor| cursor.sequence);
    cursor.parse().ok().or_else(of_entry).unwrap_or(u64::MAX)
}

/// Returns the 409 that tells a reader where to resume in the restored chain.
fn restored(own: Hash, last_kept: u64) -> ApiError {
    let from = last_kept.saturating_add(1);
    let detail = format!(
        "the ledger was restored up to record {last_kept}, so a later position of the old chain \
         would skip events"
    );
    ApiError::new(StatusCode::CONFLICT, "chain_restored", detail)
        .field("chain")
        .fix(format!("resume with from={from} and chain={own}, and without a cursor"))
        .resume_at(&ResumePoint::new(own.to_string(), from))
}
