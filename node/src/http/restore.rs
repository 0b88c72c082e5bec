//! The port 9000 side of an archive's import into this node. See `cretoai_control::archive`.

use super::{ApiError, ServerState, body::body};
use crate::backup::import::{Account, Restore, RestoreError};
use axum::{
    Json, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, State, rejection::BytesRejection},
    http::StatusCode,
    routing::{get, put},
};
use cretoai_control::{
    api::encode_base64,
    archive::{
        MAX_LINEAGE, MAX_SEGMENT, OpenRestore, RESTORE_BLOCKS_PATH, RESTORE_EPOCH_ENDS_PATH,
        RESTORE_LINEAGE_PATH, RESTORE_PATH, RESTORE_PLAN_PATH, RESTORE_RECORDS_PATH, RestorePlan,
        Restored,
    },
};
use cretoai_types::{decode, encode};
use std::sync::Arc;

pub(super) fn routes() -> Router<Arc<ServerState>> {
    Router::new()
        .route(RESTORE_PATH, get(account).put(open))
        .route(RESTORE_LINEAGE_PATH, put(lineage).layer(DefaultBodyLimit::max(MAX_LINEAGE)))
        .route(RESTORE_RECORDS_PATH, put(records).layer(DefaultBodyLimit::max(MAX_SEGMENT)))
        .route(RESTORE_BLOCKS_PATH, put(blocks).layer(DefaultBodyLimit::max(MAX_SEGMENT)))
        .route(RESTORE_PLAN_PATH, put(plan))
        .route(RESTORE_EPOCH_ENDS_PATH, put(epoch_ends))
}

async fn open(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let bad = |message: String| ApiError::new(StatusCode::BAD_REQUEST, "bad_restore", message);
    let request: OpenRestore =
        serde_json::from_slice(&body(bytes)?).map_err(|error| bad(error.to_string()))?;
    let hash = |text: &str, field| {
        let wrong = || bad(format!("{field} is not 64 hexadecimal digits")).field(field);
        text.parse().map_err(|_| wrong())
    };
    let writer = hash(&request.writer, "writer")?;
    let chain_id = hash(&request.chain_id, "chainId")?;
    if let Some(held) = server.chain_id() {
        let message = format!("this node runs chain {held}, and only an empty one can be restored");
        return Err(ApiError::new(StatusCode::CONFLICT, "not_empty", message));
    }
    if let Some(restore) = server.restore() {
        restore.open(writer, chain_id);
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn account(State(server): State<Arc<ServerState>>) -> Result<Json<Restored>, ApiError> {
    work(server, Restore::account).await
}

async fn lineage(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<Json<Restored>, ApiError> {
    let lineage = decode(&body(bytes)?).map_err(|error| {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_lineage", error.to_string())
    })?;
    work(server, move |restore| restore.begin(&lineage)).await
}

async fn records(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<Json<Restored>, ApiError> {
    let records = body(bytes)?;
    work(server, move |restore| restore.take(&records)).await
}

async fn blocks(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<Json<Restored>, ApiError> {
    let blocks = body(bytes)?;
    work(server, move |restore| restore.take_blocks(&blocks)).await
}

async fn plan(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<Json<Restored>, ApiError> {
    let plan: RestorePlan = serde_json::from_slice(&body(bytes)?)
        .map_err(|error| ApiError::new(StatusCode::BAD_REQUEST, "bad_plan", error.to_string()))?;
    work(server, move |restore| restore.plan(plan)).await
}

async fn epoch_ends(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<Json<Restored>, ApiError> {
    let headers: Vec<_> = decode(&body(bytes)?).map_err(|error| {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_restore", error.to_string())
    })?;
    work(server, move |restore| restore.take_epoch_ends(&headers)).await
}

/// Runs a step of the restore on a thread that may block, and returns the progress.
async fn work(
    server: Arc<ServerState>,
    work: impl FnOnce(&Restore) -> Result<Option<Account>, RestoreError> + Send + 'static,
) -> Result<Json<Restored>, ApiError> {
    let done = tokio::task::spawn_blocking(move || server.restore().map(work)).await;
    let done = done.map_err(|error| ApiError::internal(format!("the restore failed: {error}")))?;
    let nothing =
        || ApiError::new(StatusCode::NOT_FOUND, "no_restore", "nothing was restored here");
    let account = done.ok_or_else(nothing)?.map_err(|error| match &error {
        RestoreError::Storage(_) => ApiError::internal(error.to_string()),
        RestoreError::TooLarge { .. } => {
            ApiError::new(StatusCode::INSUFFICIENT_STORAGE, "no_space", error.to_string())
        }
        _ => ApiError::new(StatusCode::CONFLICT, "refused", error.to_string()),
    })?;
    let Account { chain_id, progress, checkpoint, protocol } = account.ok_or_else(nothing)?;
    Ok(Json(Restored {
        chain_id: chain_id.to_string(),
        sequence: progress.sequence.0,
        chain_hash: progress.chain_hash.to_string(),
        time_ms: progress.time_ms,
        checkpoint: checkpoint.map(|checkpoint| encode_base64(&encode(&checkpoint))),
        protocol: protocol.ok_or_else(nothing)?,
    }))
}
