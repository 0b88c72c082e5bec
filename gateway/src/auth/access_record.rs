//! The access record: reads, writes, refusals and changes of principals become entries of the ledger.
//!
//! The rule of `required`: the response to a read, and the 403 of an authenticated caller, is
//! sent only after an entry for it is final. One entry covers a caller's equal requests with equal
//! results for five minutes, and those that differ only in a later `from`.
//!
//! An entry does not name the credential that wrote it, because that would change its ID. Instead,
//! one event of the record covers five minutes of writes with one credential from one address.

use super::{
    access_log::Access,
    credential::CredentialId,
    decision::decisions,
    entry_queue::{ACCESS_TOPIC, ADMIN_TOPIC, EntryQueue},
    grants::{self, Grants},
    redaction::{Redaction, bounded},
    selection::Selection,
    tokens::Tokens,
};
use crate::kept::Kept;
use axum::{
    http::{Method, StatusCode},
    response::Response,
};
use cretoai_http_api::{ApiError, PartlyAccepted};
use cretoai_types::{Hash, encode};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep};

const COVERED_FOR: Duration = Duration::from_mins(5);
const MAX_COVERED: usize = 10_000;
const REFUSAL_INTERVAL: Duration = Duration::from_mins(1);
/// Refusals of further callers in an interval count only towards its total.
const MAX_REFUSED_CALLERS: usize = 32;
/// Further tokens without rights in an interval are only counted: a shared issuer signs for anyone.
const MAX_REJECTED_TOKENS: u64 = 100;

/// What a gateway does with a read that it cannot record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[value(rename_all = "camelCase")]
#[non_exhaustive]
pub enum AccessRecordMode {
    /// Responds with 503.
    Required,
    /// Serves it, and queues the entry in memory.
    BestEffort,
}

/// Whether a request can return payloads, entries or their ids. An unknown route is assumed to.
fn is_read(method: &Method, path: &str) -> bool {
    let is_public = matches!(path, "/v1/status" | "/v1/genesis" | "/v1/epochs" | "/v1/validators")
        || path == "/v1/anchors"
        || path.starts_with("/v1/anchors/")
        || path.starts_with("/v1/chains/")
        || path.starts_with("/v1/intake/");
    matches!(*method, Method::GET | Method::HEAD) && path.starts_with("/v1/") && !is_public
}

#[derive(Default)]
struct Refusals {
    total: u64,
    /// The 401 responses whose caller is known.
    rejected_tokens: u64,
    /// By caller, address and status.
    counts: BTreeMap<(Option<Arc<str>>, IpAddr, u16), u64>,
}

pub(crate) struct AccessRecord {
    mode: AccessRecordMode,
    redaction: Redaction,
    queue: EntryQueue,
    /// By the hash of a request, when its entry stops covering it, and the entry's `from`.
    covered: Mutex<HashMap<Hash, (Instant, Option<u64>)>>,
    /// For each credential and address, the time until which its last event covers its writes.
    writes: Mutex<HashMap<(CredentialId, IpAddr), u64>>,
    refusals: Mutex<Refusals>,
    /// The holders of the tokens that were revoked since the start.
    revoked: Mutex<HashMap<CredentialId, Arc<str>>>,
}

/// A write that is being served. The handler of a client that disconnects is dropped, but its
/// payloads may still execute. So the write is recorded unless its response shows that none will.
pub(crate) struct PendingWrite<'a> {
    record: &'a AccessRecord,
    access: &'a Access,
    may_have_stored: bool,
}

impl PendingWrite<'_> {
    pub(crate) fn finish(mut self, response: &Response) {
        let is_partial = response.extensions().get::<PartlyAccepted>().is_some();
        self.may_have_stored = is_partial || !response.status().is_client_error();
    }
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        if self.may_have_stored {
            self.record.record_write(self.access);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn rfc3339(ms: u64) -> String {
    Timestamp::from_millisecond(ms.cast_signed()).unwrap_or(Timestamp::MAX).to_string()
}

impl AccessRecord {
    pub(crate) fn new(mode: AccessRecordMode, redaction: Redaction, queue: EntryQueue) -> Self {
        Self {
            mode,
            redaction,
            queue,
            covered: Mutex::default(),
            writes: Mutex::default(),
            refusals: Mutex::default(),
            revoked: Mutex::default(),
        }
    }

    /// Names the caller of a request with a revoked token, so that its refusal is recorded.
    pub(crate) fn name_revoked_caller(&self, access: &mut Access) {
        if let (None, Some(credential)) = (&access.caller, access.credential) {
            access.caller = lock(&self.revoked).get(&credential).cloned();
        }
    }

    /// Returns a guard that records an admitted write when it is dropped.
    pub(crate) const fn begin_write<'a>(&'a self, access: &'a Access) -> PendingWrite<'a> {
        PendingWrite { record: self, access, may_have_stored: true }
    }

    /// Records that a credential has written, unless an earlier event covers the request. The event
    /// is queued in every mode, because thousands of concurrent writes would otherwise wait for it.
    fn record_write(&self, access: &Access) {
        let (Some(caller), Some(credential)) = (&access.caller, access.credential) else { return };

        let key = (credential, access.client);
        let mut writes = lock(&self.writes);
        if writes.get(&key).is_some_and(|until| access.began_ms < *until) {
            return;
        }

        let since = access.began_ms;
        let until = since + COVERED_FOR.as_millis() as u64;
        let event = json!({
            "action": "write",
            "result": "success",
            "actor": bounded(caller),
            "credential": credential,
            "address": access.client,
            "since": rfc3339(since),
            "until": rfc3339(until),
        });
        if self.queue.push(ACCESS_TOPIC, event) {
            if writes.len() >= MAX_COVERED {
                writes.clear();
            }
            writes.insert(key, until);
        }
    }

    /// Records a read or a refusal. After an error its response must not be sent.
    pub(crate) async fn record(
        &self,
        access: &Access,
        is_admitted: bool,
        status: StatusCode,
    ) -> Result<(), ApiError> {
        self.count_refusal(access, status);
        let is_read = is_read(&access.method, access.uri.path());
        let is_refusal = access.caller.is_some()
            && match status {
                StatusCode::UNAUTHORIZED => {
                    lock(&self.refusals).rejected_tokens <= MAX_REJECTED_TOKENS
                }
                // No rate limit would bound these entries.
                StatusCode::TOO_MANY_REQUESTS => false,
                status => status == StatusCode::FORBIDDEN || access.is_refused_write(status),
            };
        if (is_read && is_admitted) || is_refusal {
            for decision in decisions(access, is_read, status) {
                self.write(access, decision, status).await?;
            }
        }
        Ok(())
    }

    /// Completes the event of a decision, and writes it unless an earlier entry covers it.
    async fn write(
        &self,
        access: &Access,
        mut event: Value,
        status: StatusCode,
    ) -> Result<(), ApiError> {
        let Access { caller, person, client, method, uri, last_event_id, .. } = access;
        let is_export = uri.path().starts_with("/v1/extracts/") || uri.path() == "/v1/export";
        event["action"] = json!(match (method.is_safe(), is_export) {
            (false, _) => "write",
            (true, false) => "read",
            (true, true) => "export",
        });
        if let Some(credential) = access.credential.filter(|_| caller.is_some()) {
            event["credential"] = json!(credential);
        }
        let selection = Selection::of(uri);
        let (from, fixed) = (selection.from, selection.fixed());
        let target = (uri.path(), fixed, from.is_some(), last_event_id.as_deref());
        let request = (caller.as_deref(), client.to_string(), target, event.to_string());
        let (key, now) = (Hash::of_bytes(&encode(&request)), Instant::now());
        let covers = |&(until, lowest): &(Instant, Option<u64>)| now < until && lowest <= from;
        if lock(&self.covered).get(&key).is_some_and(covers) {
            return Ok(());
        }
        event["actor"] = json!(caller.as_deref().map(bounded));
        event["address"] = json!(client);
        event["path"] = json!(bounded(uri.path()));
        event["query"] = json!(self.redaction.filters(&selection.parameters));
        event["status"] = json!(status.as_u16());
        // The profile `generic` takes these members for identifiers of the actor.
        if let Some(person) = person {
            event["actorName"] = json!(person.name.as_deref().map(bounded));
            event["actorId"] = json!(bounded(&person.subject));
            if let Some(id) = &person.object_id {
                event["actor.uid"] = json!(bounded(id));
            }
        }
        if let Some(id) = last_event_id {
            event["lastEventId"] = bounded(id).into();
        }
        // A shipper must get the cause of its failed write, also while the ledger takes none.
        let is_denial = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        if self.mode == AccessRecordMode::Required && (method.is_safe() || is_denial) {
            self.queue.commit(ACCESS_TOPIC, event).await.map_err(|error| {
                let code = error.code();
                ApiError::not_ready(&format!("the access record cannot be written now ({code})"))
            })?;
        } else if !self.queue.push(ACCESS_TOPIC, event) {
            return Ok(());
        }
        let mut covered = lock(&self.covered);
        if covered.len() >= MAX_COVERED {
            covered.clear();
        }
        covered.insert(key, (now + COVERED_FOR, from));
        Ok(())
    }

    /// Counts a response if it refuses the caller.
    fn count_refusal(&self, access: &Access, status: StatusCode) {
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            let key = (access.caller.clone(), access.client, status.as_u16());
            let mut refusals = lock(&self.refusals);
            refusals.total += 1;
            refusals.rejected_tokens +=
                u64::from(access.caller.is_some() && status == StatusCode::UNAUTHORIZED);
            if refusals.counts.len() < MAX_REFUSED_CALLERS || refusals.counts.contains_key(&key) {
                *refusals.counts.entry(key).or_default() += 1;
            }
        }
    }

    fn sum_refusals(&self) {
        let Refusals { total, counts, .. } = std::mem::take(&mut *lock(&self.refusals));
        let callers = counts.into_iter().map(|((caller, address, status), count)| {
            let actor = caller.as_deref().map(bounded);
            json!({"actor": actor, "address": address, "status": status, "count": count})
        });
        if total > 0 {
            let callers: Vec<_> = callers.collect();
            let event = json!({"action": "refuse", "count": total, "callers": callers});
            self.queue.push(ACCESS_TOPIC, event);
        }
    }

    /// Records the grants at the start, whenever their files change, and when one expires.
    async fn follow_grants(&self, tokens: &Kept<Tokens>, interval: Duration) {
        let mut files = Vec::new();
        let mut known = Grants::new();
        loop {
            let loaded = tokens.loaded().0;
            let now = Timestamp::now();
            let is_reloaded = loaded != files;
            if is_reloaded {
                self.queue.push(ADMIN_TOPIC, json!({"action": "loadPrincipals", "files": loaded}));
                files = loaded;
            }

            if is_reloaded || known.values().any(|grant| grant.holder.has_expired(now)) {
                let current = grants::in_force(&tokens.get(), now);
                self.record_changes(&known, &current, now);
                known = current;
            }
            sleep(interval).await;
        }
    }

    /// A grant whose roles or topics change is revoked, and then granted anew.
    fn record_changes(&self, before: &Grants, after: &Grants, now: Timestamp) {
        let mut revoked = lock(&self.revoked);
        for (_, grant) in before.iter().filter(|(key, _)| !after.contains_key(*key)) {
            let mut event = grant.event("revoke");
            if grant.holder.has_expired(now) {
                event["reason"] = json!("expired");
            }
            self.queue.push(ADMIN_TOPIC, event);

            if revoked.len() >= MAX_COVERED {
                revoked.clear();
            }
            revoked.extend(grant.credential.map(|id| (id, Arc::clone(&grant.holder.name))));
        }

        for (_, grant) in after.iter().filter(|(key, _)| !before.contains_key(*key)) {
            self.queue.push(ADMIN_TOPIC, grant.event("grant"));
        }
    }

    /// Writes the queued entries until the task is dropped.
    pub(crate) async fn run(self: Arc<Self>, tokens: Option<Arc<Kept<Tokens>>>, reload: Duration) {
        let (mode, version) = (self.mode, env!("CARGO_PKG_VERSION"));
        let event = json!({"action": "start", "accessRecord": mode, "version": version});
        self.queue.push(ADMIN_TOPIC, event);
        let principals = async {
            if let Some(tokens) = &tokens {
                self.follow_grants(tokens, reload / 2).await;
            }
        };
        let refusals = async {
            loop {
                sleep(REFUSAL_INTERVAL).await;
                self.sum_refusals();
            }
        };
        tokio::join!(self.queue.drain(), principals, refusals);
    }

    /// Records that the gateway stops, and waits a few seconds for the queue to empty.
    pub(crate) async fn stop(&self) {
        self.sum_refusals();
        self.queue.push(ADMIN_TOPIC, json!({"action": "stop"}));
        self.queue.flush().await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn every_route_that_returns_content_is_recorded() {
        let document = include_str!("../../../docs/openapi.json");
        let document: serde_json::Value = serde_json::from_str(document).unwrap();
        let mut unrecorded = Vec::new();
        for (path, methods) in document["paths"].as_object().unwrap() {
            for method in methods.as_object().unwrap().keys() {
                let mut judged_as = method.to_uppercase().parse().unwrap();
                if cretoai_http_api::is_posted_read(&judged_as, path) {
                    judged_as = Method::GET;
                }
                if !is_read(&judged_as, path) {
                    unrecorded.push(format!("{method} {path}"));
                }
            }
        }
        unrecorded.sort();
        let expected = "get /v1/anchors, get /v1/anchors/{sequence}, \
            get /v1/chains/{chain}/epochs, get /v1/chains/{chain}/epochs/{epoch}/end, \
            get /v1/epochs, \
            get /v1/genesis, get /v1/status, get /v1/validators, post /v1/intake/{topic}, \
            post /v1/intake/{topic}/batch, post /v1/intake/{topic}/v1/logs, post /v1/intake:batch, \
            post /v1/payloads, post /v1/payloads:batch, post /v1/periods:close";
        assert_eq!(unrecorded.join(", "), expected);
    }
}
