//! The resubmission of an ancestor's tail at port 9000. See [`cretoai_import::api`].
//!
//! Its start and its end are entries of `creto.admin`. The ledger itself therefore tells whether a
//! tail has been resubmitted, whatever has become of the journal, and which run may do so.

use super::{ApiError, ServerState, body::body, client_api};
use crate::{
    backup::tail::PendingTails,
    runtime::handle::{Lookup, NodeHandle, Place, Unreadable},
    sync::lock,
};
use axum::{
    Router,
    body::Bytes,
    extract::{DefaultBodyLimit, State, rejection::BytesRejection},
    http::StatusCode,
    routing::{post, put},
};
use cretoai_archive::{Tail, VerifiedTail};
use cretoai_control::{
    admin::ADMIN_TOPIC,
    archive::{MAX_TAIL, RESTORE_TAIL_PATH},
    keys::MlDsa87,
    report::PendingTail,
};
use cretoai_entry::{Content, Entry, Metadata, Stored};
use cretoai_erasure::Masks;
use cretoai_import::{
    api::{CLAIM_PATH, ClaimRequest, PLAN_PATH, RESUBMIT_PATH, Records, Request, Step},
    claim::{self, Claim, RunId},
    journal::Origin,
    plan::{Plan, Restored, before_tail, orders_of},
};
use cretoai_types::{
    AdminSignatures, Hash, Payload, Sequence, Topic, VALIDITY_WINDOW_MS, decode, encode,
};
use serde::{Deserialize, Serialize};
use std::{fmt::Display, sync::Arc, time::Duration};

/// The sender of the entries that record a resubmission.
const SENDER: &str = "creto.resubmit";
/// How long a request waits for its payloads.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Action {
    #[serde(rename = "resubmit.start")]
    Start,
    #[serde(rename = "resubmit.finish")]
    Finish,
}

/// The event that records a step. `target` is the old chain, and the sequences are its own.
#[derive(Serialize, Deserialize)]
struct Event {
    action: Action,
    target: String,
    first: u64,
    last: u64,
    payloads: usize,
    skipped: usize,
    /// The claim of a start, unless its run is of a release before 0.9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    claim: Option<Claim>,
}

impl Event {
    fn new(action: Action, plan: &Plan, claim: Option<Claim>) -> Self {
        let Records { chain_id, first, last } = plan.records;
        let (payloads, skipped) = (plan.payloads.len(), plan.skipped.len());
        Self { action, target: chain_id.to_string(), first, last, payloads, skipped, claim }
    }
}

pub(super) fn routes() -> Router<Arc<ServerState>> {
    Router::new()
        .route(RESTORE_TAIL_PATH, put(put_tail).layer(DefaultBodyLimit::max(MAX_TAIL)))
        .route(PLAN_PATH, post(plan))
        .route(CLAIM_PATH, post(claim_tail))
        .route(RESUBMIT_PATH, post(resubmit))
}

fn internal(error: impl Display) -> ApiError {
    ApiError::internal(format!("{error:#}"))
}

fn bad_tail(why: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, "bad_tail", why.into())
}

fn no_chain() -> ApiError {
    ApiError::not_ready("this node runs no chain yet")
}

fn ledger(server: &ServerState) -> Result<&dyn NodeHandle, ApiError> {
    server.ledger().map(Arc::as_ref).ok_or_else(no_chain)
}

/// Runs `work` on a thread that may block.
async fn blocking<T: Send + 'static>(
    server: &Arc<ServerState>,
    work: impl FnOnce(&ServerState, &PendingTails) -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let server = Arc::clone(server);
    let work = move || work(&server, server.archive().ok_or_else(no_chain)?.tails());
    tokio::task::spawn_blocking(work).await.map_err(internal)?
}

fn verify<'a>(tails: &PendingTails, tail: &'a Tail) -> Result<VerifiedTail<'a>, ApiError> {
    let ancestor = tails.ancestor(tail.chain_id).map_err(internal)?;
    let ancestor = ancestor.ok_or_else(|| {
        bad_tail(format!("this ledger does not continue chain {}", tail.chain_id))
    })?;
    tail.verify(&ancestor, &MlDsa87)
        .ok_or_else(|| bad_tail("no record of the tail verifies from the restored checkpoint"))
}

async fn put_tail(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let bytes = body(bytes)?;
    blocking(&server, move |_, tails| {
        let tail = decode(&bytes).map_err(|error| bad_tail(format!("it is no tail: {error}")))?;
        let verified @ VerifiedTail { first, last, .. } = verify(tails, &tail)?;
        let orders = orders_of(&verified, tail.chain_id, &tail.validators, &MlDsa87);
        let mut plan = lock(&tails.plan);
        *plan = None;
        let records = PendingTail { first, last };
        tails.insert(records, before_tail(orders, first), &bytes).map_err(internal)?;
        Ok(StatusCode::NO_CONTENT)
    })
    .await
}

async fn plan(State(server): State<Arc<ServerState>>) -> Result<Vec<u8>, ApiError> {
    blocking(&server, |server, tails| {
        let mut plan = lock(&tails.plan);
        *plan = compute_plan(ledger(server)?, tails)?;
        Ok(encode(&*plan))
    })
    .await
}

/// Removes the tails that have been resubmitted. A restore cannot tell that of the tail of an
/// earlier restore, so a node checks it before it reports one as pending.
pub(crate) async fn remove_resubmitted(server: &Arc<ServerState>, ledger: Arc<dyn NodeHandle>) {
    let removed = blocking(server, move |_, tails| {
        let _plan = lock(&tails.plan);
        oldest_unfinished(&*ledger, tails).map(drop)
    });
    if let Err(error) = removed.await {
        tracing::warn!(?error, "cannot tell whether the pending tails have been resubmitted");
    }
}

/// A tail that has not been resubmitted to its end.
struct Unfinished {
    tail: Tail,
    /// The records that are left.
    records: Records,
    /// Whether an earlier run may have submitted some of their payloads.
    is_started: bool,
}

/// Removes the tails that have been resubmitted, and returns the oldest of the others.
fn oldest_unfinished(
    ledger: &dyn NodeHandle,
    tails: &PendingTails,
) -> Result<Option<Unfinished>, ApiError> {
    let pending = tails.list().map_err(internal)?;
    let Some(from) = pending.first().map(|tail| Sequence(tail.first)) else { return Ok(None) };
    let (mut events, mut oldest) = (recorded_events(ledger, from)?, None);
    let mut resubmitted = Vec::new();
    for PendingTail { first: start, .. } in pending.into_iter().rev() {
        let tail = tails.read(start).map_err(internal)?;
        let left = remaining(tail.chain_id, &verify(tails, &tail)?, &mut events);
        if let Some((records, is_started)) = left {
            // Retention may have deleted the events of an earlier run.
            let is_started = is_started || ledger.first().0 > start;
            oldest = Some(Unfinished { tail, records, is_started });
        } else {
            resubmitted.push(start);
        }
    }
    resubmitted.into_iter().rev().try_for_each(|first| tails.remove(first)).map_err(internal)?;
    Ok(oldest)
}

/// Returns the records of a tail that `events` do not show to be resubmitted, and whether a run has
/// started on them.
///
/// A chain may lose its quorum right after a resubmission, which is then in its own tail. So the
/// tails must come newest first, and each adds its events for the older ones.
fn remaining(
    chain_id: Hash,
    tail: &VerifiedTail<'_>,
    events: &mut Vec<Event>,
) -> Option<(Records, bool)> {
    let mut own = events.iter().filter(|event| event.target == chain_id.to_string());
    let finished = own.clone().filter(|event| event.action == Action::Finish);
    let first = finished.map(|event| event.last.saturating_add(1)).fold(tail.first, u64::max);
    let is_started = own.any(|event| event.first == first);
    events.extend(tail.payloads.iter().filter_map(|executed| event_of(executed.payload)));
    (first <= tail.last).then_some((Records { chain_id, first, last: tail.last }, is_started))
}

fn compute_plan(
    ledger: &dyn NodeHandle,
    tails: &PendingTails,
) -> Result<Option<Arc<Plan>>, ApiError> {
    let Some(Unfinished { tail, records, is_started }) = oldest_unfinished(ledger, tails)? else {
        return Ok(None);
    };
    let verified = verify(tails, &tail)?;
    let orders = orders_of(&verified, tail.chain_id, &tail.validators, &MlDsa87);
    // The node applies the tail's own orders already, but the ledger still lacks them.
    let (own, masks) = (before_tail(orders.clone(), verified.first), ledger.masks()?);
    let others = masks.orders().iter().filter(|order| !own.contains(order));
    let others = Masks::from_iter(others.cloned());
    let plan = Plan::new(&verified, records, orders, &others, |id| restored(ledger, id))?;
    Ok(Some(Arc::new(Plan { is_started, ..plan })))
}

fn restored(ledger: &dyn NodeHandle, id: Hash) -> Result<Restored, Unreadable> {
    Ok(match ledger.lookup(&id)?.filter(|found| found.execution().is_some()) {
        Some(Lookup::Final { place: Place { sequence, index, time_ms, .. }, payload }) => {
            let old = Origin { id: id.to_string(), sequence: sequence.0, index, time_ms };
            Restored::Present(old, payload)
        }
        Some(_) => Restored::Hidden,
        None => Restored::Absent,
    })
}

/// Returns the step of a resubmission that a payload records, if it records one.
fn event_of(payload: &Payload) -> Option<Event> {
    payload.topic.as_ref().filter(|topic| topic.as_str() == ADMIN_TOPIC)?;
    match cretoai_entry::read(&payload.data)? {
        Stored::Entry(Entry { metadata, content: Content::Inline(event), .. })
            if metadata.sender == SENDER =>
        {
            serde_json::from_slice(&event).ok()
        }
        _ => None,
    }
}

/// Returns the events of all resubmissions in the records from `from` on.
fn recorded_events(ledger: &dyn NodeHandle, from: Sequence) -> Result<Vec<Event>, ApiError> {
    let (topic, mut events) = (Topic::new(ADMIN_TOPIC).map_err(internal)?, Vec::new());
    let mut from = from.max(ledger.first());
    while let Some(sequence) = ledger.first_of(&topic, from)? {
        ledger.executed(sequence, None, &mut |executed| {
            events.extend(event_of(executed.payload));
        })?;
        from = sequence.next();
    }
    Ok(events)
}

/// Returns the plan, if the admins have signed it.
fn authorize(
    server: &ServerState,
    tails: &PendingTails,
    signatures: &AdminSignatures,
) -> Result<Arc<Plan>, ApiError> {
    let (ledger, mut cached) = (ledger(server)?, lock(&tails.plan));
    if cached.is_none() {
        *cached = compute_plan(ledger, tails)?;
    }
    let absent = || ApiError::new(StatusCode::CONFLICT, "no_tail", "this node has no pending tail");
    let plan = cached.clone().ok_or_else(absent)?;
    let (chain_id, validators) = server.chain_id().zip(ledger.validators()).ok_or_else(no_chain)?;
    let message = plan.records.message(chain_id);
    let signed = validators.admins.verify(&message, signatures, &MlDsa87);
    signed.map_err(|why| ApiError::new(StatusCode::FORBIDDEN, "not_signed", why.to_string()))?;
    Ok(plan)
}

/// Returns the run that may resubmit `records`, according to the ledger's `events`.
fn owner_of(records: Records, events: &[Event]) -> Option<RunId> {
    let target = records.chain_id.to_string();
    let starts = events.iter().filter(|event| {
        event.action == Action::Start && event.target == target && event.first == records.first
    });
    claim::owner(starts.map(|event| event.claim))
}

/// Records a claim that would change the owner of the tail, and returns the owner afterwards.
async fn claim_tail(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<Vec<u8>, ApiError> {
    let ClaimRequest { signatures, claim } =
        decode(&body(bytes)?).map_err(|error| bad_tail(error.to_string()))?;
    let plan =
        blocking(&server, move |server, tails| authorize(server, tails, &signatures)).await?;
    let records = plan.records;
    let read_owner = || {
        blocking(&server, move |server, _| {
            Ok(owner_of(records, &recorded_events(ledger(server)?, Sequence(records.first))?))
        })
    };
    let is_due = |owner| owner == claim.replaces && owner != Some(claim.run);
    let mut owner = read_owner().await?;
    if is_due(owner) {
        record(&server, Event::new(Action::Start, &plan, Some(claim))).await?;
        // The claim of another run may have executed first.
        owner = read_owner().await?;
    }
    if is_due(owner) {
        return Err(ApiError::not_ready("this node has not executed the claim yet"));
    }
    Ok(encode(&owner))
}

async fn resubmit(
    State(server): State<Arc<ServerState>>,
    bytes: Result<Bytes, BytesRejection>,
) -> Result<Vec<u8>, ApiError> {
    let Request { signatures, step } =
        decode(&body(bytes)?).map_err(|error| bad_tail(error.to_string()))?;
    let (plan, step) = blocking(&server, move |server, tails| {
        let plan = authorize(server, tails, &signatures)?;
        match &step {
            Step::Submit { offset, payloads } if !plan.contains(*offset, payloads) => {
                Err(bad_tail("these payloads are not those of the tail"))
            }
            _ => Ok((plan, step)),
        }
    })
    .await?;

    match step {
        Step::Submit { payloads, .. } => {
            let executed = submit(&server, payloads.into()).await?;
            Ok(encode(&(executed as u64)))
        }
        Step::Finish => {
            for event in blocking(&server, |_, tails| finished_within(tails)).await? {
                record(&server, event).await?;
            }
            record(&server, Event::new(Action::Finish, &plan, None)).await?;
            Ok(encode(&0_u64))
        }
    }
}

/// Returns the ends of earlier resubmissions that the oldest tail has. The ledger must get them
/// too, or those earlier tails could be written again.
fn finished_within(tails: &PendingTails) -> Result<Vec<Event>, ApiError> {
    let Some(PendingTail { first, .. }) = tails.oldest() else { return Ok(Vec::new()) };
    let tail = tails.read(first).map_err(internal)?;
    Ok(ends_in(&verify(tails, &tail)?))
}

fn ends_in(tail: &VerifiedTail<'_>) -> Vec<Event> {
    let events = tail.payloads.iter().filter_map(|executed| event_of(executed.payload));
    events.filter(|event| event.action == Action::Finish).collect()
}

async fn record(server: &Arc<ServerState>, event: Event) -> Result<(), ApiError> {
    let metadata = Metadata {
        id: format!("{}-0", hex::encode(rand::random::<[u8; 12]>())),
        sender: SENDER.to_owned(),
        content_type: "application/json".to_owned(),
        ..Metadata::default()
    };
    let entry = metadata.inline(&serde_json::to_vec(&event).map_err(internal)?);
    let entry = entry.ok_or_else(|| internal("the event does not fit into a payload"))?;
    client_api::log(Arc::clone(server), ADMIN_TOPIC, entry).await?;
    Ok(())
}

/// Returns the number of leading `payloads` that have executed, once the others never can.
async fn submit(server: &Arc<ServerState>, payloads: Arc<[Payload]>) -> Result<usize, ApiError> {
    let poll = |all: Arc<[Payload]>| blocking(server, move |server, _| progress(server, &all));
    let (executed, is_final) = poll(Arc::clone(&payloads)).await?;
    if is_final {
        return Ok(executed);
    }
    // One lane keeps their order, provided that none follows a payload which was refused.
    let (ledger, rest) = (ledger(server)?, payloads[executed..].iter().cloned());
    let tickets = Vec::from_iter(rest.map_while(|payload| ledger.submit(payload, None).ok()));
    // Only a decision shows that a payload has expired.
    ledger.move_time();
    let outcomes = futures::future::join_all(tickets.into_iter().map(|ticket| ticket.outcome));
    drop(tokio::time::timeout(OUTCOME_TIMEOUT, outcomes).await);
    let (executed, is_final) = poll(payloads).await?;
    is_final.then_some(executed).ok_or_else(|| {
        ApiError::not_ready(
            "the payloads are not final; check the quorum, the disks and the clocks",
        )
    })
}

/// Returns the number of leading `payloads` that have executed, and whether that number is final.
fn progress(server: &ServerState, payloads: &[Payload]) -> Result<(usize, bool), ApiError> {
    let (ledger, chain_id) = (ledger(server)?, server.chain_id().ok_or_else(no_chain)?);
    // The time is read first, so the lookups find whatever executed before it.
    let chain_time_ms = ledger.chain_time_ms();
    for (executed, payload) in payloads.iter().enumerate() {
        let found = ledger.lookup_valid_until(&payload.id(chain_id), payload.valid_until_ms)?;
        if found.is_some_and(|found| found.execution().is_some()) {
            continue;
        }
        let has_expired = chain_time_ms > payload.valid_until_ms;
        let earliest_ms = payload.valid_until_ms.saturating_sub(VALIDITY_WINDOW_MS);
        if let Some(first) = ledger.pruned().filter(|_| has_expired)
            && ledger.time_of(first)?.is_none_or(|time_ms| time_ms >= earliest_ms)
        {
            return Err(ApiError::pruned("payloads", first)
                .fix("to accept duplicates, pass --restart and a new --journal"));
        }
        return Ok((executed, has_expired));
    }
    Ok((payloads.len(), true))
}

#[cfg(test)]
mod tests;
