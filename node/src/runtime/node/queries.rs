//! The [`NodeHandle`] of a running node: submissions, lookups and status.

use super::{Node, record_cache::CachedRecord};
use crate::{
    evidence_file,
    runtime::{
        event::Event,
        handle::{Lookup, NodeHandle, OrderRefused, SubmitError, SubmitTicket, Unreadable},
    },
    storage::{Decided, OrderedVertex, Receipted},
    sync::lock,
    transport::Class,
};
use bytes::Bytes;
use cretoai_client::api::{EvidenceList, NodeStatus};
use cretoai_consensus::{
    Message,
    engine::{Admission, Space, is_priority},
};
use cretoai_control::report::{NodeReport, StorageStatus};
use cretoai_entry::ExecutedPayload;
use cretoai_erasure::Masks;
use cretoai_http_api::{EPOCHS_BYTES, epoch_page};
use cretoai_ledger::{RecordData, is_hidden, is_visible, rebuilding};
use cretoai_search::ScanPayload;
use cretoai_serve::Caller;
use cretoai_types::{
    CheckpointState, Epoch, EpochStep, Hash, Height, NodeId, Origin, Payload, Proposal, PublicKey,
    Ready, Sequence, SignedGenesis, SignedReconfig, Topic, Validators, encode,
};
use cretoai_verify::anchor::RecordHeader;
use cretoai_verify::extract::{Cursor, Page, Scope};
use std::{ops::RangeInclusive, sync::Arc};
use tokio::sync::watch;

impl Node {
    fn cached(&self, sequence: Sequence) -> Option<CachedRecord> {
        let cached = lock(&self.records).get(self.facts.chain_id, sequence);
        cached.filter(|_| self.pruned().is_none_or(|first| first <= sequence))
    }

    /// A payload that a decision ordered.
    fn stored(&self, id: &Hash, valid_until_ms: Option<u64>) -> Result<Option<Lookup>, Unreadable> {
        let storage = self.store.storage();
        let source = storage.source_for_lookup(self.facts.chain_id, valid_until_ms);
        let found = cretoai_ledger::lookup(&source, id)?;
        let Some((place, payload)) = found else { return Ok(None) };
        if payload.topic.is_some() {
            let (masks, first) = self.current_masks()?;
            if place.sequence < first {
                return Ok(None);
            }
            if is_hidden(&masks, &place, &payload) {
                return Ok(Some(Lookup::Void(place)));
            }
        }
        Ok(Some(Lookup::Final { place, payload }))
    }

    /// Whether the ledger is full, and this node accepts priority payloads all the same.
    fn admits_only_priority(&self) -> bool {
        lock(&self.snapshot).admission == Admission::Priority
    }

    /// Whether this node's lane has room for further payloads. Those that are exempt need no
    /// disk space above the reserve.
    fn has_room(&self, is_exempt: bool) -> Result<bool, SubmitError> {
        if self.vitals.is_closed() {
            return Err(SubmitError::NotReady(
                "this node is stopping; send the payload to another one".to_owned(),
            ));
        }
        let snapshot = lock(&self.snapshot);
        if !is_exempt && let Some(shortage) = self.vitals.shortage().or_else(|| snapshot.shortage())
        {
            return Err(SubmitError::NoSpace(shortage));
        }
        if !snapshot.may_seal() {
            // An accepted payload would wait for ever.
            return Err(SubmitError::NotReady(snapshot.hindrance(&self.facts).unwrap_or_default()));
        }
        let undecided = snapshot.sizes.undecided_vertices as u64;
        drop(snapshot);
        Ok(undecided < self.running.borrow().consensus.max_pending_vertices)
    }

    /// Hands payloads to the engine as one event, so that one vertex has them.
    fn to_engine(&self, payloads: Vec<Payload>) -> Result<(), SubmitError> {
        if payloads.is_empty() || self.events.push(Event::Submit(payloads)) {
            return Ok(());
        }
        Err(SubmitError::NotReady(
            "the node is shutting down; send the payload to another one".to_owned(),
        ))
    }
}

/// The state of a payload. A payload is pending until the store has its place. Ask the store last,
/// because a payload that executes between the two questions would otherwise be in neither.
fn find(
    is_pending: impl FnOnce() -> bool,
    stored: impl FnOnce() -> Result<Option<Lookup>, Unreadable>,
) -> Result<Option<Lookup>, Unreadable> {
    let is_pending = is_pending();
    let found = stored()?;
    // This node's lane seals a payload again if its outcome was not final.
    let may_change = match &found {
        Some(Lookup::Final { place, .. } | Lookup::Void(place)) => !place.outcome.is_final(),
        _ => true,
    };
    Ok(if is_pending && may_change { Some(Lookup::Pending) } else { found })
}

impl NodeHandle for Node {
    fn submit(
        &self,
        payload: Payload,
        caller: Option<Caller>,
    ) -> Result<SubmitTicket, SubmitError> {
        let has_room = self.has_room(is_priority(&payload) && self.admits_only_priority())?;
        let id = payload.id(self.facts.chain_id);
        let mut new = Vec::with_capacity(1);
        let mut pending = lock(&self.pending);
        let admits = has_room && !pending.sheds(caller);
        let ticket = pending.take_in(id, payload, caller, admits, &mut new)?;
        if let Err(refusal) = self.to_engine(new) {
            pending.remove(&id);
            return Err(refusal);
        }
        Ok(ticket)
    }

    fn submit_all(
        &self,
        payloads: Vec<Payload>,
        caller: Option<Caller>,
    ) -> Vec<Result<SubmitTicket, SubmitError>> {
        // A gateway relays the requests of many clients in one batch, so each payload is judged.
        if self.admits_only_priority() && payloads.iter().any(is_priority) {
            return payloads.into_iter().map(|payload| self.submit(payload, caller)).collect();
        }
        let has_room = match self.has_room(false) {
            Ok(has_room) => has_room,
            Err(refusal) => return payloads.iter().map(|_| Err(refusal.clone())).collect(),
        };
        // The engine's thread needs the lock, and must not wait for the hashes.
        let ids = Payload::ids(&payloads, self.facts.chain_id);
        let payloads: Vec<(Hash, Payload)> = ids.into_iter().zip(payloads).collect();
        let mut new = Vec::with_capacity(payloads.len());
        let mut pending = lock(&self.pending);
        let tickets = pending.take_in_all(payloads, caller, has_room, &mut new);
        let Err(refusal) = self.to_engine(new) else { return tickets };
        for ticket in tickets.iter().flatten() {
            pending.remove(&ticket.id);
        }
        tickets.iter().map(|_| Err(refusal.clone())).collect()
    }

    fn lookup(&self, id: &Hash) -> Result<Option<Lookup>, Unreadable> {
        find(|| lock(&self.pending).payloads.contains_key(id), || self.stored(id, None))
    }

    fn lookup_valid_until(&self, id: &Hash, ms: u64) -> Result<Option<Lookup>, Unreadable> {
        find(|| lock(&self.pending).payloads.contains_key(id), || self.stored(id, Some(ms)))
    }

    fn is_catching_up(&self) -> Result<bool, Unreadable> {
        Ok(self.is_joining()? || lock(&self.snapshot).may_be_behind())
    }

    fn current_at_ms(&self) -> Option<u64> {
        lock(&self.snapshot).current_at_ms()
    }

    fn receipt(&self, id: &Hash) -> Result<Receipted, Unreadable> {
        let receipt = self.store.storage().short_receipt(&self.genesis, id)?;
        if let Receipted::NotYet(sequence) = receipt {
            self.request_checkpoint(sequence);
        }
        Ok(receipt)
    }

    fn masks(&self) -> Result<Arc<Masks>, Unreadable> {
        Ok(self.current_masks()?.0)
    }

    fn validators(&self) -> Option<Arc<Validators>> {
        Some(Arc::clone(&lock(&self.snapshot).validators))
    }

    fn request_checkpoint(&self, sequence: Sequence) {
        self.events.push(Event::Checkpoint(sequence));
    }

    fn proposal(&self, sequence: Sequence) -> Result<Option<Proposal>, Unreadable> {
        Ok(self.store.storage().record_at(sequence)?.map(|stored| stored.record.proposal))
    }

    fn extract_page(&self, scope: &Scope, at: Cursor) -> Result<Option<Page>, Unreadable> {
        let (masks, first) = self.current_masks()?;
        if at.sequence < first {
            return Ok(None);
        }
        Ok(self.store.storage().extract_page(self.facts.chain_id, &masks, scope, at)?)
    }

    fn older_genesis(&self, chain_id: Hash) -> Result<Option<SignedGenesis>, Unreadable> {
        Ok(self.store.storage().chain().older_genesis(chain_id)?)
    }

    fn older_epochs(
        &self,
        chain_id: Hash,
        from: Epoch,
    ) -> Result<Option<Vec<EpochStep>>, Unreadable> {
        let storage = self.store.storage();
        let steps = storage.chain().older_epochs(chain_id)?;
        Ok(steps.map(|steps| epoch_page(steps.iter(), from, EPOCHS_BYTES)))
    }

    fn epoch_end_record(
        &self,
        chain_id: Hash,
        end: &CheckpointState,
    ) -> Result<Option<RecordHeader>, Unreadable> {
        Ok(self.store.storage().epoch_end_record(chain_id, end)?)
    }

    fn decided(
        &self,
        sequence: Sequence,
        topic: Option<&Topic>,
    ) -> Result<Option<Decided>, Unreadable> {
        if let Some(record) = self.cached(sequence) {
            return Ok(Some(cretoai_ledger::decided(&record, topic)?));
        }
        Ok(self.store.storage().decided(self.facts.chain_id, sequence, topic)?)
    }

    fn executed(
        &self,
        sequence: Sequence,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(ExecutedPayload<'_>),
    ) -> Result<Option<Hash>, Unreadable> {
        self.executed_as_stored(sequence, wanted, &mut rebuilding(each))
    }

    fn executed_as_stored(
        &self,
        sequence: Sequence,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(ScanPayload<'_>),
    ) -> Result<Option<Hash>, Unreadable> {
        let (masks, first) = self.current_masks()?;
        if sequence < first {
            return Ok(None);
        }
        let each = &mut |payload: ScanPayload<'_>| {
            if is_visible(&masks, &payload) {
                each(payload);
            }
        };
        if wanted.is_none()
            && let Some(record) = self.cached(sequence)
        {
            cretoai_ledger::executed_as_stored(&record, None, each)?;
            return Ok(Some(record.head().chain_hash));
        }
        Ok(self.store.storage().executed_as_stored(self.facts.chain_id, sequence, wanted, each)?)
    }

    fn is_low_on_space(&self) -> bool {
        self.vitals.shortage().is_some()
    }

    fn has_headroom(&self) -> bool {
        self.vitals.has_headroom()
    }

    fn time_of(&self, sequence: Sequence) -> Result<Option<u64>, Unreadable> {
        let decision = self.store.storage().record_at(sequence)?;
        Ok(decision.map(|decision| decision.record.proposal.time_ms))
    }

    fn time_bounds(&self, time_ms: u64) -> Result<RangeInclusive<Sequence>, Unreadable> {
        Ok(self.store.storage().segments().time_bounds(time_ms)?)
    }

    fn first_of(&self, topic: &Topic, from: Sequence) -> Result<Option<Sequence>, Unreadable> {
        Ok(self.store.storage().topics().first_of(topic, from)?)
    }

    fn ordered(&self, lane: NodeId, height: Height) -> Result<Option<Sequence>, Unreadable> {
        Ok(self.store.storage().ordered(lane, height)?)
    }

    fn vertex(&self, lane: NodeId, height: Height) -> Result<Option<OrderedVertex>, Unreadable> {
        Ok(self.store.storage().ordered_vertex(self.facts.chain_id, lane, height)?)
    }

    fn first(&self) -> Sequence {
        let has_past = self.store.storage().chain().has_past();
        self.pruned().unwrap_or(if has_past { Sequence(1) } else { self.genesis.opening().next() })
    }

    fn pruned(&self) -> Option<Sequence> {
        self.store.storage().chain().pruned()
    }

    fn newest(&self) -> watch::Receiver<Option<Sequence>> {
        self.newest.subscribe()
    }

    fn evidence(&self, first: usize, count: usize) -> Result<EvidenceList, Unreadable> {
        let storage = self.store.storage();
        if storage.evidence().lacks_evidence()? {
            return Err(Unreadable::OlderEvidence);
        }
        let (counted, total) = storage.evidence().page(first, count)?;
        let mut items = Vec::with_capacity(counted.len());
        let mut validators: Option<Validators> = None;
        for (number, counted) in (first..).zip(&counted) {
            // The accused was a member then, and the validators of every epoch are kept.
            let epoch = counted.offence.epoch;
            if validators.as_ref().is_none_or(|validators| validators.epoch != epoch) {
                validators = storage.chain().validators(&self.genesis, epoch)?;
            }
            let member = validators
                .as_ref()
                .and_then(|validators| validators.member(counted.offence.accused));
            if let Some(member) = member {
                items.push(evidence_file::item(self.facts.chain_id, number, counted, member));
            }
        }
        let end = first.saturating_add(counted.len());
        let next = (end < total).then_some(end as u64);
        Ok(EvidenceList {
            chain_id: self.facts.chain_id.to_string(),
            total: total as u64,
            items,
            next,
        })
    }

    fn reconfigure(&self, order: SignedReconfig) -> Result<(), OrderRefused> {
        // The operator cannot ask a node outside of its cluster to agree. That node is a guest
        // here, so it gets the order from this one, and hands it in itself.
        let joins = order.awaits().map(PublicKey::fingerprint);
        let mut guests = self.transport.guests().into_iter();
        if let Some((guest, _)) = guests.find(|(_, key)| Some(*key) == joins) {
            let frame = Bytes::from(encode(&Message::Order(Box::new(order))));
            // A guest has no stream of another class.
            self.transport.send(guest, Class::Bulk, frame);
            return Ok(());
        }
        self.orders.take(order)
    }

    fn knows(&self) -> Result<(Epoch, Ready), Unreadable> {
        self.orders.knows()
    }

    fn origins(&self) -> Result<Vec<Origin>, Unreadable> {
        Ok(self.store.storage().chain().origins(&self.genesis)?)
    }

    fn epoch_ends(&self, first: Epoch, bytes: usize) -> Result<Vec<EpochStep>, Unreadable> {
        Ok(self.store.storage().chain().epoch_ends(&self.genesis, first, bytes)?)
    }

    fn admit_learners(&self, keys: Vec<PublicKey>) {
        self.transport.admit(keys);
    }

    fn allow_snapshot(&self, executed: Sequence) {
        self.events.push(Event::AllowSnapshot(executed));
    }

    fn status(&self) -> NodeStatus {
        let connected = self.transport.connected();
        // Sorting and printing must not delay the engine's thread.
        let snapshot = lock(&self.snapshot).clone();
        let mut status = snapshot.status(&self.facts, &connected);
        status.first = self.first().0;
        let guests = self.transport.guests();
        status.guests = guests.iter().map(|(_, key)| key.to_string()).collect();
        status.nat = self.transport.nat();
        status.waiting_ms = status.waiting_ms.max(lock(&self.pending).waiting_ms());
        if let Some(ailment) = self.vitals.ailment() {
            status.storage_low = status.ready && self.vitals.only_lacks_space();
            (status.ready, status.waiting_for) = (false, ailment);
        }
        status
    }

    fn report(&self) -> NodeReport {
        let chain_protocol = Some(lock(&self.snapshot).validators.protocol);
        let available_bytes = self.vitals.available();
        let storage = lock(&self.volume).map(|it| StorageStatus { available_bytes, ..it });
        let backfill = self.store.storage().backfill().backfill_status();
        let missing_records = self.store.storage().backfill().missing_records();
        let pruning_wait = self.store.storage().pruner().pruning_wait().map(Into::into);
        let status = self.status();
        NodeReport {
            status,
            chain_protocol,
            storage,
            backfill,
            missing_records,
            pruning_wait,
            ..NodeReport::default()
        }
    }

    fn death(&self) -> Option<String> {
        self.vitals.death()
    }

    fn time_ms(&self) -> u64 {
        lock(&self.snapshot).judged_by_ms()
    }

    fn chain_time_ms(&self) -> u64 {
        lock(&self.snapshot).time_ms
    }

    fn move_time(&self) {
        // A decision takes space, as a payload does.
        let has_space = self.vitals.space() == Space::Enough
            && lock(&self.snapshot).admission == Admission::All;
        if has_space && !self.events.push(Event::MoveTime) {
            tracing::debug!("not advancing the chain's time during shutdown");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_client::api::Place;
    use cretoai_types::Outcome;
    use std::cell::Cell;

    /// The engine depends on neither crate, and so has its own copy of these names.
    #[test]
    fn full_ledger_admits_the_topics_of_erasure_orders_and_admin_events() {
        let topics = [cretoai_erasure::TOPIC, cretoai_control::admin::ADMIN_TOPIC, "audit"];
        let admitted = topics.map(|topic| {
            let topic = topic.parse().ok();
            is_priority(&Payload { key: [0; 16], valid_until_ms: 2, topic, data: vec![1] })
        });
        assert_eq!(admitted, [true, true, false]);
    }

    #[test]
    fn a_payload_that_executes_during_its_lookup_is_not_unknown() {
        // It executes right after the first question.
        let executed = Cell::new(false);
        let place = Place {
            sequence: Sequence(7),
            index: 0,
            chain_hash: Hash::ZERO,
            time_ms: 1,
            outcome: Outcome::Executed,
        };
        let payload = Payload { key: [0; 16], valid_until_ms: 2, topic: None, data: vec![1] };
        let stored = || Ok(executed.replace(true).then_some(Lookup::Final { place, payload }));
        let found = find(|| !executed.replace(true), stored);
        assert!(matches!(found, Ok(Some(Lookup::Final { .. }))));
    }
}
