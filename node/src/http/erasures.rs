//! `/v1/erasures` on the control port: lists the node's orders, and submits a new one.

use super::{ApiError, ServerState, body::body, client_api};
use crate::runtime::handle::{NodeHandle, Unreadable};
use axum::{
    Json,
    body::Bytes,
    extract::{State, rejection::BytesRejection},
    http::StatusCode,
};
use cretoai_control::keys::MlDsa87;
use cretoai_erasure::{InvalidOrder, Masks, OrderContext, OrderList, RecordedOrder, TOPIC};
use cretoai_types::MAX_PAYLOAD_DATA;
use std::sync::Arc;
use tokio::task::spawn_blocking;

fn no_chain() -> ApiError {
    ApiError::not_ready("this node runs no chain yet")
}

fn ledger(server: &ServerState) -> Result<&Arc<dyn NodeHandle>, ApiError> {
    server.ledger().ok_or_else(no_chain)
}

async fn masks(ledger: Arc<dyn NodeHandle>) -> Result<Arc<Masks>, ApiError> {
    let read = spawn_blocking(move || ledger.masks()).await;
    Ok(read.map_err(|error| ApiError::internal(error.to_string()))??)
}

pub(super) async fn list(
    State(server): State<Arc<ServerState>>,
) -> Result<Json<OrderList>, ApiError> {
    let read = spawn_blocking(move || {
        let orders = ledger(&server)?.masks()?.orders().to_vec();
        let archived = server.archive().map(|archive| archive.archiver().backed_up()).transpose();
        Ok(Json(OrderList { orders, archived: archived.map_err(Unreadable::from)?.flatten() }))
    });
    read.await.map_err(|error| ApiError::internal(error.to_string()))?
}

/// Responds once the order is in force on this node. An order that it has already is not repeated.
pub(super) async fn submit(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<Json<RecordedOrder>, ApiError> {
    let (data, ledger) = (body(bytes)?, ledger(&server)?);
    let (chain_id, validators) = server.chain_id().zip(ledger.validators()).ok_or_else(no_chain)?;
    let (sequence, time_ms) = (ledger.status().sequence + 1, ledger.time_ms());
    let context = OrderContext { chain_id, validators: &validators, sequence, time_ms };
    let verified = if data.len() > MAX_PAYLOAD_DATA {
        Err(InvalidOrder::Size)
    } else {
        context.verify(&data, &MlDsa87)
    };
    let RecordedOrder { order, .. } = verified.map_err(|why| {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_order", format!("the order is invalid: {why}"))
    })?;
    let find = |masks: Arc<Masks>| masks.orders().iter().find(|it| it.order == order).cloned();
    if let Some(known) = find(masks(Arc::clone(ledger)).await?) {
        return Ok(Json(known));
    }
    client_api::log(Arc::clone(&server), TOPIC, data.to_vec()).await?;
    // The admins may have changed meanwhile, or this lane had another order in the same record.
    let recorded = find(masks(Arc::clone(ledger)).await?);
    recorded.map(Json).ok_or_else(|| ApiError::not_ready("the order has not taken effect"))
}
