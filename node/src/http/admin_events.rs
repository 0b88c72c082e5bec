//! `POST /v1/admin-events`: stores the operator's events as entries of `creto.admin`.

use super::{ApiError, ServerState, body::body, client_api};
use axum::{
    body::Bytes,
    extract::{State, rejection::BytesRejection},
    http::StatusCode,
};
use cretoai_control::admin::{ADMIN_TOPIC, AdminEvents, OPERATOR_SENDER};
use cretoai_entry::Metadata;
use cretoai_types::{Payload, Topic};
use std::{collections::BTreeMap, sync::Arc};

fn bad(why: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, "bad_events", why.into())
}

pub(super) async fn log(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let AdminEvents { key, valid_until_ms, events } =
        serde_json::from_slice(&body(bytes)?).map_err(|error| bad(error.to_string()))?;
    let topic = Topic::new(ADMIN_TOPIC).map_err(|error| ApiError::internal(error.to_string()))?;
    let (request, mut payloads) = (blake3::hash(&key).to_hex(), Vec::new());
    for (nth, event) in events.into_iter().enumerate() {
        let metadata = Metadata {
            id: format!("{}-{nth}", &request[..24]),
            sender: OPERATOR_SENDER.to_owned(),
            content_type: "application/json".to_owned(),
            subject: None,
            attributes: BTreeMap::new(),
        };
        let data = metadata.inline(serde_json::Value::Object(event).to_string().as_bytes());
        let data = data.ok_or_else(|| bad(format!("event {nth} does not fit into a payload")))?;
        payloads.push(Payload { key, valid_until_ms, topic: Some(topic.clone()), data });
    }
    client_api::commit(server, &payloads).await?;
    Ok(StatusCode::NO_CONTENT)
}
