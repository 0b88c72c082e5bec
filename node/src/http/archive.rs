//! The archive at port 9000. See `cretoai_control::archive`.

use super::{ApiError, ServerState, body::body};
use crate::backup::{
    export::{Archive, Encoding},
    increment::{Archiver, IncrementError},
};
use axum::{
    Json, Router,
    body::{Body, Bytes},
    extract::{Query, State, rejection::BytesRejection},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, post, put},
};
use cretoai_control::archive::{
    ARCHIVE_PATH, ARCHIVER_LINEAGE_PATH, ARCHIVER_PATH, ARCHIVER_SNAPSHOT_PATH, ArchiveInfo,
    BLOCKS_PATH, CUTOFF_PATH, INCREMENT_PATH, INFO_PATH, LINEAGE_PATH, LOSS_PATH, OpenArchive,
    RECORDS_PATH, Read, SNAPSHOT_PATH, TAIL_PATH, WATERMARK_PATH,
};
use cretoai_control::archiver::{
    CUTOFF_TOPIC, Cutoff, LOSS_TOPIC, Loss, PruningStatus, SetWatermark,
};
use cretoai_store::Watermark;
use cretoai_types::{Epoch, Genesis, Hash, Sequence, encode};
use futures::stream;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// How often it is looked whether an open archive is still read and has room.
const LOOK: Duration = Duration::from_secs(10);
/// The longest wait for a checkpoint. A chain that pauses signs one after a second, a busy one every
/// 64 records. The caller gives up after 60 s of silence.
const CHECKPOINT_LIMIT: Duration = Duration::from_secs(45);
/// The same for a node that is not ready and executes nothing, as after the loss of the quorum.
const STALLED_LIMIT: Duration = Duration::from_secs(5);
/// The longest wait of an increment for the checkpoint that it requests.
const INCREMENT_WAIT: Duration = Duration::from_secs(1);

pub(super) fn routes() -> Router<Arc<ServerState>> {
    Router::new()
        .route(ARCHIVE_PATH, put(open).get(progress).delete(close))
        .route(LINEAGE_PATH, get(lineage))
        .route(RECORDS_PATH, get(frames))
        .route(BLOCKS_PATH, get(blocks))
        .route(INFO_PATH, get(info))
        .route(SNAPSHOT_PATH, get(snapshot))
        .route(TAIL_PATH, get(tail))
        .route(ARCHIVER_PATH, put(admit_archiver).delete(dismiss_archiver))
        .route(ARCHIVER_LINEAGE_PATH, get(live_lineage))
        .route(ARCHIVER_SNAPSHOT_PATH, get(live_snapshot))
        .route(INCREMENT_PATH, get(increment))
        .route(WATERMARK_PATH, put(set_watermark))
        .route(CUTOFF_PATH, post(log_cutoff))
        .route(LOSS_PATH, post(log_loss))
}

type Parameters = HashMap<String, String>;

fn number(query: &Parameters, name: &'static str) -> Result<u64, ApiError> {
    query.get(name).and_then(|value| value.parse().ok()).ok_or_else(|| {
        let message = format!("`{name}` is missing or not a number; send a non-negative integer");
        ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", message).field(name)
    })
}

fn no_chain() -> ApiError {
    let message = "this node has no chain yet, so there is nothing to read";
    ApiError::new(StatusCode::CONFLICT, "no_chain", message)
}

fn closed() -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "archive_closed", "the archive of this node is not open")
        .fix("open it with PUT /v1/archive, as the operator does for each backup")
}

/// The reader that a request names.
fn reader(bytes: Result<Bytes, BytesRejection>) -> Result<Hash, ApiError> {
    let bad = |message: String| {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_reader", message).field("reader")
    };
    let request: OpenArchive =
        serde_json::from_slice(&body(bytes)?).map_err(|error| bad(error.to_string()))?;
    request.reader.parse().map_err(|_| {
        bad("the reader is not the 64 hexadecimal digits of a key's fingerprint".to_owned())
    })
}

async fn open(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let reader = reader(bytes)?;
    server.chain_id().ok_or_else(no_chain)?;
    let wanted = checkpointed(&server).await;
    let opening = Arc::clone(&server);
    let opened = tokio::task::spawn_blocking(move || match opening.archive() {
        Some(archive) => {
            archive.archiver().note_backup();
            archive.open(reader).map_err(|error| error.to_string())?;
            archive.add_tail(wanted).map_err(|error| format!("reading the tail: {error}"))
        }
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
/// at a checkpoint, and a backup is to have what was final when it was asked for. Returns the
/// sequence of that record, also if no checkpoint comes.
async fn checkpointed(server: &ServerState) -> u64 {
    let (asked, started) = (server.status().sequence, Instant::now());
    loop {
        let status = server.status();
        let is_stalled = !status.ready && !status.storage_low && status.sequence == asked;
        let limit = if is_stalled { STALLED_LIMIT } else { CHECKPOINT_LIMIT };
        if status.stable >= asked {
            return asked;
        } else if started.elapsed() >= limit {
            return status.sequence;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn tail(State(server): State<Arc<ServerState>>) -> Result<Bytes, ApiError> {
    server.archive().and_then(Archive::tail).ok_or_else(closed)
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

async fn info(State(server): State<Arc<ServerState>>) -> Result<Json<ArchiveInfo>, ApiError> {
    server.archive().and_then(Archive::info).map(Json).ok_or_else(closed)
}

async fn snapshot(State(server): State<Arc<ServerState>>) -> Result<Vec<u8>, ApiError> {
    let archive = server.archive().filter(|archive| archive.is_open()).ok_or_else(closed)?;
    Ok(archive.snapshot().as_ref().map(encode).unwrap_or_default())
}

async fn frames(
    State(server): State<Arc<ServerState>>,
    Query(query): Query<Parameters>,
) -> Result<Response, ApiError> {
    records(&server, &query, Encoding::Frames)
}

async fn blocks(
    State(server): State<Arc<ServerState>>,
    Query(query): Query<Parameters>,
) -> Result<Response, ApiError> {
    records(&server, &query, Encoding::Blocks)
}

fn records(
    server: &ServerState,
    query: &Parameters,
    encoding: Encoding,
) -> Result<Response, ApiError> {
    let from = number(query, "from")?;
    let archive = server.archive().ok_or_else(closed)?;
    let info = archive.info().ok_or_else(closed)?;
    if info.blocks && encoding == Encoding::Frames {
        let message = "this node stores records in the format of protocol 2, which this backup \
                       client cannot read";
        return Err(ApiError::new(StatusCode::CONFLICT, "blocks_only", message)
            .fix("upgrade the operator, or cretoai-backup, to the release of the nodes"));
    }
    if from.max(1) < info.first {
        return Err(ApiError::pruned("from", Sequence(info.first)));
    }
    let chunks = archive.records(Sequence(from), encoding).ok_or_else(too_many_reads)?;
    let chunks = stream::unfold(chunks, |mut chunks| async move {
        let chunk = chunks.recv().await?;
        Some((chunk, chunks))
    });
    Ok(Body::from_stream(chunks).into_response())
}

fn too_many_reads() -> ApiError {
    ApiError::overloaded("too many concurrent archive reads")
}

async fn admit_archiver(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let reader = reader(bytes)?;
    server.archive().ok_or_else(no_chain)?.archiver().set_reader(Some(reader));
    Ok(StatusCode::NO_CONTENT)
}

async fn dismiss_archiver(State(server): State<Arc<ServerState>>) -> StatusCode {
    if let Some(archive) = server.archive() {
        archive.archiver().set_reader(None);
    }
    StatusCode::NO_CONTENT
}

async fn set_watermark(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<Json<PruningStatus>, ApiError> {
    let bad = |message: String| ApiError::new(StatusCode::BAD_REQUEST, "bad_watermark", message);
    let SetWatermark { source, watermark } =
        serde_json::from_slice(&body(bytes)?).map_err(|error| bad(error.to_string()))?;
    let archive = watermark.as_ref().and_then(|watermark| watermark.archive.clone());
    if archive.as_ref().is_some_and(|archive| !archive.is_valid()) {
        return Err(bad("archive.ids: name 1 to 1024 IDs of 16 hexadecimal digits".to_owned()));
    }
    let watermark = watermark.map(|it| {
        let (first, last) = (Sequence(it.first), Sequence(it.sequence));
        it.chain_hash.parse::<Hash>().map(|chain_hash| Watermark { first, last, chain_hash })
    });
    let watermark = watermark.transpose().map_err(|error| bad(format!("chainHash: {error}")))?;
    let archiver = Arc::clone(server.archive().ok_or_else(no_chain)?.archiver());
    let set = tokio::task::spawn_blocking(move || {
        archiver.set_watermark_of(archive.as_ref(), source, watermark)
    })
    .await;
    let failed = |error: String| ApiError::internal(format!("reading the store failed: {error}"));
    set.map_err(|error| failed(error.to_string()))?.map(Json).map_err(|it| failed(it.to_string()))
}

async fn log_cutoff(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let cutoff: Cutoff = serde_json::from_slice(&body(bytes)?)
        .map_err(|error| ApiError::new(StatusCode::BAD_REQUEST, "bad_cutoff", error.to_string()))?;
    super::client_api::log(server, CUTOFF_TOPIC, cutoff.to_json()).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn log_loss(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let loss: Loss = serde_json::from_slice(&body(bytes)?)
        .map_err(|error| ApiError::new(StatusCode::BAD_REQUEST, "bad_loss", error.to_string()))?;
    super::client_api::log(server, LOSS_TOPIC, loss.to_json()).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn live_lineage(State(server): State<Arc<ServerState>>) -> Result<Vec<u8>, ApiError> {
    read_live(&server, |archiver, _| Ok(encode(&archiver.lineage()?))).await
}

async fn live_snapshot(State(server): State<Arc<ServerState>>) -> Result<Vec<u8>, ApiError> {
    read_live(&server, |archiver, _| {
        Ok(archiver.snapshot()?.as_ref().map(encode).unwrap_or_default())
    })
    .await
}

async fn increment(
    State(server): State<Arc<ServerState>>,
    Query(query): Query<Parameters>,
) -> Result<Vec<u8>, ApiError> {
    let (after, epoch) = (Sequence(number(&query, "after")?), Epoch(number(&query, "epoch")?));
    request_checkpoint(&server).await;
    read_live(&server, move |archiver, genesis| {
        Ok(encode(&archiver.increment(genesis, after, epoch)?))
    })
    .await
}

/// Requests a checkpoint of the executed sequence and waits briefly for it. An increment ends at
/// the stable checkpoint, and a chain that never pauses otherwise signs only every 64th record.
async fn request_checkpoint(server: &ServerState) {
    let Some(ledger) = server.ledger() else { return };
    let target = server.status().sequence;
    let covered = async {
        while server.status().stable < target {
            // A request lapses with the next commit certificate, so it is repeated.
            ledger.request_checkpoint(Sequence(server.status().sequence));
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    if tokio::time::timeout(INCREMENT_WAIT, covered).await.is_err() {
        tracing::debug!(sequence = target, "no checkpoint covers the executed sequence yet");
    }
}

/// Reads the live store on a thread that may block.
async fn read_live(
    server: &ServerState,
    read: impl FnOnce(&Archiver, &Genesis) -> Result<Vec<u8>, IncrementError> + Send + 'static,
) -> Result<Vec<u8>, ApiError> {
    let (archive, signed) = server.archive().zip(server.genesis()).ok_or_else(no_chain)?;
    let archiver = Arc::clone(archive.archiver());
    let permit = archiver.try_permit().ok_or_else(too_many_reads)?;
    let read = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        read(&archiver, &signed.genesis)
    });
    let failed = |error: String| ApiError::internal(format!("reading the store failed: {error}"));
    read.await.map_err(|error| failed(error.to_string()))?.map_err(|error| match error {
        IncrementError::Pruned(first) => ApiError::pruned("after", first),
        IncrementError::Storage(error) => failed(error.to_string()),
    })
}
