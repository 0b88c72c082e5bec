//! Decides what a caller may write through the routes for raw payloads.
//!
//! A *payload* is the bytes that the ledger stores, under an optional label, its *topic*. An
//! *entry* is a payload that wraps a log event in an *envelope*, which names its sender. The
//! *intake* is the set of routes that turn events into entries. A *gateway* is a proxy that runs
//! its own intake, and *relays* the resulting entries to the nodes as raw payloads.
//!
//! Only the intake writes envelopes, so that an entry's sender is the server's statement and not
//! the caller's. A node makes an exception for a request that is marked with [`RELAYED`], and
//! accepts a sender only from an [`AuthenticatedGateway`].
//!
//! The intake's *rules* say how the events of certain topics are split and stored. A raw payload
//! would bypass them, so such a topic is reserved for the intake. A gateway has rules of its own,
//! and so does a node that was configured with them. Such a server *is its own intake*, and accepts
//! no relayed entries.

use crate::{
    backend::grant::TopicGrant,
    http::error::ApiError,
    write::context::{WriteApi, WriteRouterState},
};
use axum::{
    extract::FromRequestParts,
    http::{HeaderName, StatusCode, request::Parts},
};
use cretoai_entry::{ANONYMOUS, Stored};
use cretoai_intake::Rules;
use cretoai_types::Topic;
use std::sync::Arc;

/// The header with which a gateway passes the entries of its intake to a node.
pub const RELAYED: HeaderName = HeaderName::from_static("x-creto-relayed-entries");
/// The `field` of the problem with which a server refuses all relayed entries.
pub const RELAYED_FIELD: &str = "X-Creto-Relayed-Entries";

/// Marks a request whose caller proved the key of the node's gateway. A layer before the router
/// adds it to the extensions.
#[derive(Clone, Copy, Debug)]
pub struct AuthenticatedGateway;

/// Topics that only the server itself writes, such as those in which a gateway records who has used
/// the API. A layer before the router adds them to the extensions of a request.
#[derive(Clone, Copy, Debug)]
pub struct ReservedTopics(pub &'static [&'static str]);

/// Rejects a write to a reserved topic, or to the topic of the admins' orders that hide entries.
pub(crate) fn check_reserved(
    reserved: Option<&ReservedTopics>,
    topic: Option<&Topic>,
) -> Result<(), ApiError> {
    let detail = match topic.map(Topic::as_str) {
        Some(topic @ cretoai_erasure::TOPIC) => {
            format!("topic {topic:?} is written only by the erase command")
        }
        Some(topic) if reserved.is_some_and(|reserved| reserved.0.contains(&topic)) => {
            format!("topic {topic:?} is written only by the gateway")
        }
        _ => return Ok(()),
    };
    Err(ApiError::new(StatusCode::BAD_REQUEST, "reserved_topic", detail)
        .field("topic")
        .fix("choose another topic"))
}

/// Whether a request relays entries, and from whom.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relay {
    /// The request is not marked as relayed.
    No,
    /// The request is marked, but this server is its own intake.
    Refused,
    /// The request is marked by an unknown caller, so its entries may name no sender. Such a caller
    /// could get the same entries from the node's own intake.
    Unauthenticated,
    /// The request comes from the node's gateway, so its entries may name any sender.
    Authenticated,
}

/// The write permissions of a request.
pub(crate) struct WritePermissions {
    /// The topics that the caller may write to, or `None` for all.
    pub(crate) topics: Option<TopicGrant>,
    reserved: Option<ReservedTopics>,
    /// The intake's rules. A topic that has one is reserved for the intake.
    rules: Option<Rules>,
    relay: Relay,
}

impl FromRequestParts<Arc<WriteRouterState>> for WritePermissions {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        state: &Arc<WriteRouterState>,
    ) -> Result<Self, ApiError> {
        Ok(Self::of(parts, &WriteApi::open(state, &parts.extensions)?))
    }
}

impl WritePermissions {
    /// Reads the permissions from a request's headers, and from what middleware added to it.
    pub(crate) fn of(parts: &Parts, api: &WriteApi) -> Self {
        let is_marked = parts.headers.contains_key(RELAYED);
        let relay = match (is_marked, parts.extensions.get::<AuthenticatedGateway>()) {
            (false, _) => Relay::No,
            (true, _) if !api.live.accepts_relayed_entries() => Relay::Refused,
            (true, None) => Relay::Unauthenticated,
            (true, Some(_)) => Relay::Authenticated,
        };

        let topics = parts.extensions.get::<TopicGrant>().cloned();
        let reserved = parts.extensions.get().copied();
        Self { topics, reserved, rules: api.live.intake_rules(), relay }
    }

    /// Returns true if the request relays entries, and may write to any topic.
    pub(crate) fn is_relay(&self) -> bool {
        matches!(self.relay, Relay::Unauthenticated | Relay::Authenticated) && self.topics.is_none()
    }

    /// Rejects a raw payload that a reader could mistake for an entry, or whose topic is reserved.
    /// The caller checks `topics` separately.
    pub(crate) fn check(&self, topic: Option<&Topic>, data: &[u8]) -> Result<(), ApiError> {
        check_reserved(self.reserved.as_ref(), topic)?;

        // `cretoai_entry::is_reserved` recognizes an envelope. This check precedes the one for a
        // topic with a rule, because its `RELAYED_FIELD` tells a gateway that this server refuses
        // all relayed entries, so that no retry will succeed.
        if self.relay == Relay::Refused && cretoai_entry::is_reserved(data) {
            let detail = "this server is its own intake, and accepts no entries from a gateway";
            return Err(intake_only("reserved_envelope", RELAYED_FIELD, detail));
        }

        // The node's own gateway runs an intake, so it may write all that an intake writes.
        if self.relay == Relay::Authenticated {
            return Ok(());
        }

        if let Some(topic) = topic
            && self.rules.iter().any(|rules| rules.get(topic).is_some())
        {
            let detail = format!("topic {:?} is reserved for the intake", topic.as_str());
            return Err(intake_only("reserved_topic", "topic", &detail));
        }

        let is_envelope = cretoai_entry::is_reserved(data);
        if !is_envelope {
            return Ok(());
        }
        if self.relay == Relay::Unauthenticated {
            return check_anonymous(data);
        }
        let detail = "the payload is an entry envelope, which only the intake writes";
        Err(intake_only("reserved_envelope", "data", detail))
    }
}

/// Returns the 400 for a raw payload that only the intake may write.
fn intake_only(code: &'static str, field: &'static str, detail: &str) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, code, detail)
        .field(field)
        .fix("send the event to POST /v1/intake/{topic}")
}

/// Accepts a well-formed entry without a sender, or a part (a piece of a large event), which is
/// meaningless without its entry.
fn check_anonymous(data: &[u8]) -> Result<(), ApiError> {
    match cretoai_entry::read(data) {
        Some(Stored::Entry(entry)) if entry.metadata.sender == ANONYMOUS => Ok(()),
        Some(Stored::Part(_)) => Ok(()),
        _ => {
            let detail = "this node accepts an entry with a sender only from its own gateway";
            Err(ApiError::new(StatusCode::BAD_REQUEST, "reserved_envelope", detail)
                .field("data")
                .fix(
                    "start the gateway with --key, and write that key's fingerprint to the file \
                 `gateway` in each node's data directory; on Kubernetes, wait for the operator",
                ))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_entry::Metadata;
    use cretoai_intake::IntakeArguments;

    #[test]
    fn refusal_of_relayed_entries_precedes_the_rule_of_their_topic() {
        let topic = Topic::new("orders").unwrap();
        let arguments =
            IntakeArguments { intake_topic: vec![topic.clone()], ..IntakeArguments::default() };
        let rules = Some(arguments.rules().unwrap());
        let permissions =
            WritePermissions { topics: None, reserved: None, rules, relay: Relay::Refused };
        let entry = Metadata::default().inline(b"x").unwrap();
        assert_eq!(
            permissions.check(Some(&topic), &entry).unwrap_err().code(),
            "reserved_envelope"
        );
        assert_eq!(permissions.check(Some(&topic), b"raw").unwrap_err().code(), "reserved_topic");
    }
}
