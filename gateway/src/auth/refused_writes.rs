//! Remembers the last write that this gateway refused to each client.

use super::{access_log::Access, decision::written_topic, principal::Role, tokens::Tokens};
use axum::http::StatusCode;
use cretoai_entry::{RefusedWrite, WritingClient};
use cretoai_http_api::{TopicGrant, unix_ms};
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, PoisonError},
};

/// An OIDC issuer can name any number of callers, so the map starts anew at this size.
const MAX_CLIENTS: usize = 100_000;

#[derive(Default)]
pub(crate) struct RefusedWrites(Mutex<HashMap<Arc<str>, RefusedWrite>>);

impl RefusedWrites {
    /// Notes the response to a request, if it refuses a write of a known caller.
    pub(crate) fn note(&self, access: &Access, status: StatusCode) {
        let Some(caller) = access.caller.as_ref().filter(|_| access.is_refused_write(status))
        else {
            return;
        };

        let topic = written_topic(&access.uri);
        let refusal = RefusedWrite { time_ms: unix_ms(), status: status.as_u16(), topic };
        let mut refusals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if refusals.len() >= MAX_CLIENTS {
            refusals.clear();
        }
        refusals.insert(Arc::clone(caller), refusal);
    }

    /// Lists the named clients that may write, each with its topics.
    pub(crate) fn clients(&self, tokens: &Tokens) -> Arc<[(WritingClient, Option<TopicGrant>)]> {
        let certificates = tokens.certificates.holders().iter().map(|(_, holder)| holder);
        let holders = tokens.own().map(|(_, holder)| holder).chain(certificates);
        let writers = holders.filter(|holder| holder.roles.contains(&Role::Submit));
        // A client has several tokens during a rotation.
        let by_name: BTreeMap<_, _> = writers.map(|holder| (&holder.name, holder)).collect();

        let refusals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let clients = by_name.into_values().map(|holder| {
            let client = WritingClient {
                sender: holder.name.to_string(),
                expires_ms: holder
                    .expires_at
                    .map(|time| time.as_millisecond().max(0).cast_unsigned()),
                last_refusal: refusals.get(&holder.name).cloned(),
            };
            (client, holder.topics.clone())
        });
        clients.collect()
    }
}
