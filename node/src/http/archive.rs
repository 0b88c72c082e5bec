//! The archive at port 9000. See `cretoai_control::archive`.

use super::{ApiError, ServerState, body::body};
use crate::backup::export::Archive;
use axum::{
    Json, Router,
    body::{Body, Bytes},
    extract::{Query, State, rejection::BytesRejection},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, put},
};
use cretoai_control::archive::{ARCHIVE_PATH, LINEAGE_PATH, OpenArchive, RECORDS_PATH, Read};
use cretoai_types::{Hash, Sequence, encode};
use futures::stream;
use std::{collections::HashMap, sync::Arc, time::Duration};

/// How often it is looked whether an open archive is still read and has room.
const LOOK: Duration = Duration::from_secs(10);
/// The longest wait for a checkpoint. A chain that pauses signs one after a second, a busy one every
/// 64 records. The caller gives up after 60 s of silence.
const CHECKPOINT_LIMIT: Duration = Duration::from_secs(45);

pub(super) fn routes() -> Router<Arc<ServerState>> {
    Router::new()
        .route(ARCHIVE_PATH, put(open).get(progress).delete(close))
        .route(LINEAGE_PATH, get(lineage))
        .route(RECORDS_PATH, get(records))
}

fn closed() -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "archive_closed", "the archive of this node is not open")
        .fix("open it with PUT /v1/archive, as the operator does for each backup")
}

async fn open(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let bad = |message: String| {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_reader", message).field("reader")
    };
    let request: OpenArchive =
        serde_json::from_slice(&body(bytes)?).map_err(|error| bad(error.to_string()))?;
    let reader: Hash = request.reader.parse().map_err(|_| {
        bad("the reader is not the 64 hexadecimal digits of a key's fingerprint".to_owned())
    })?;
    if server.chain_id().is_none() {
        let message = "this node has no chain yet, so there is nothing to read";
        return Err(ApiError::new(StatusCode::CONFLICT, "no_chain", message));
    }
    checkpointed(&server).await;
    let opening = Arc::clone(&server);
    let opened = tokio::task::spawn_blocking(move || match opening.archive() {
        Some(archive) => archive.open(reader).map_err(|error| error.to_string()),
        None => Err("this node has no database to copy".to_owned()),
    });
    opened
        .await
        .map_err(|error| {
            ApiError::internal(format!("creating the archive snapshot failed: {error}"))
        })?
        .map_err(|error| {
            ApiError::new(StatusCode::INSUFFICIENT_STORAGE, "not_opened", error)
                .fix("take the backup from another node, and read this one's log")
        })?;
    tokio::spawn(async move {
        let stays = || {
            let server = Arc::clone(&server);
            tokio::task::spawn_blocking(move || server.archive().is_some_and(Archive::expire))
        };
        while stays().await.unwrap_or_default() {
            tokio::time::sleep(LOOK).await;
        }
    });
    Ok(StatusCode::NO_CONTENT)
}

/// Waits until a checkpoint covers every record that this node has executed by now. An archive ends
/// at a checkpoint, and a backup is to have what was final when it was asked for.
async fn checkpointed(server: &ServerState) {
    let asked = server.status().sequence;
    let covered = async {
        while server.status().stable < asked {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    if tokio::time::timeout(CHECKPOINT_LIMIT, covered).await.is_err() {
        tracing::warn!(asked, "the archive ends before this sequence: no checkpoint covers it yet");
    }
}

async fn progress(State(server): State<Arc<ServerState>>) -> Result<Json<Read>, ApiError> {
    server.archive().and_then(|archive| archive.progress()).map(Json).ok_or_else(closed)
}

async fn close(State(server): State<Arc<ServerState>>) -> Result<StatusCode, ApiError> {
    // This may remove the folder of the copy.
    let closed = tokio::task::spawn_blocking(move || {
        if let Some(archive) = server.archive() {
            archive.close();
        }
    });
    closed
        .await
        .map_err(|error| ApiError::internal(format!("closing the archive failed: {error}")))?;
    Ok(StatusCode::NO_CONTENT)
}

async fn lineage(State(server): State<Arc<ServerState>>) -> Result<Vec<u8>, ApiError> {
    let lineage = server.archive().and_then(|archive| archive.lineage()).ok_or_else(closed)?;
    Ok(encode(&lineage))
}

async fn records(
    State(server): State<Arc<ServerState>>,
    Query(query): Query<HashMap<String, String>>,
) -> Result<Response, ApiError> {
    let from = query.get("from").and_then(|from| from.parse().ok()).map(Sequence);
    let from = from.ok_or_else(|| {
        let message = "`from` is not a sequence; send the first sequence that you want";
        ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", message).field("from")
    })?;
    let archive = server.archive().filter(|archive| archive.is_open()).ok_or_else(closed)?;
    if let Some(first) = archive.first().filter(|first| from.0.max(1) < first.0) {
        return Err(ApiError::pruned("from", first));
    }
    let pieces = archive
        .records(from)
        .ok_or_else(|| ApiError::overloaded("too many concurrent archive reads"))?;
    let pieces = stream::unfold(pieces, |mut pieces| async move {
        let piece = pieces.recv().await?;
        Some((piece, pieces))
    });
    Ok(Body::from_stream(pieces).into_response())
}
