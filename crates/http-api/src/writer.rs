//! What a caller may write through the payload routes.
//!
//! Only the intake writes envelopes, so that an entry's sender is the server's statement and not
//! the caller's. A node makes an exception for a request that a gateway marks with [`RELAYED`].

use crate::{ApiError, Topics, request::Api};
use axum::{
    extract::FromRequestParts,
    http::{HeaderName, StatusCode, request::Parts},
};
use cretoai_intake::Rules;
use cretoai_types::Topic;
use std::{convert::Infallible, sync::Arc};

/// The header with which a gateway passes the entries of its intake to a node.
pub const RELAYED: HeaderName = HeaderName::from_static("x-creto-relayed-entries");

/// The write permissions of a request.
pub(crate) struct Writer {
    pub(crate) topics: Option<Topics>,
    rules: Option<Rules>,
    is_relay: bool,
}

impl FromRequestParts<Arc<Api>> for Writer {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, api: &Arc<Api>) -> Result<Self, Infallible> {
        Ok(Self {
            topics: parts.extensions.get::<Topics>().cloned(),
            rules: api.ledger.intake_rules(),
            is_relay: api.ledger.accepts_relayed_entries() && parts.headers.contains_key(RELAYED),
        })
    }
}

impl Writer {
    /// Rejects a raw payload that a reader could mistake for an entry.
    pub(crate) fn check(&self, topic: Option<&Topic>, data: &[u8]) -> Result<(), ApiError> {
        let is_reserved = |topic: &&Topic| self.rules.iter().any(|all| all.get(topic).is_some());
        let (code, field, detail) = if self.is_relay {
            return Ok(());
        } else if let Some(topic) = topic.filter(is_reserved) {
            let detail = format!("topic {:?} is reserved for the intake", topic.as_str());
            ("reserved_topic", "topic", detail)
        } else if cretoai_entry::is_reserved(data) {
            let detail = "the payload is an entry envelope, which only the intake writes";
            ("reserved_envelope", "data", detail.to_owned())
        } else {
            return Ok(());
        };
        Err(ApiError::new(StatusCode::BAD_REQUEST, code, detail)
            .field(field)
            .fix("send the event to POST /v1/intake/{topic}"))
    }
}
