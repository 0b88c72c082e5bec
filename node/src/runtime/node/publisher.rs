//! Publishes the results of the engine's turns to waiting clients, the status and the metrics.

use super::Node;
use crate::{
    runtime::{handle::Place, pending::Pending},
    sync::lock,
};
use cretoai_consensus::{
    Status,
    engine::{Engine, Execution, Turn, Write},
};
use cretoai_types::{Member, NodeId, Outcome, Sequence};
use std::time::{Duration, Instant};

impl Node {
    /// Notes how long a turn with events took, and how many events wait.
    pub(in crate::runtime) fn took(&self, time: Duration, waiting: usize) {
        self.metrics.turn.observe(time.as_secs_f64());
        self.metrics.event_queue_length.set(waiting as i64);
    }

    /// A new epoch began.
    pub(in crate::runtime) fn opened(&self, members: &[Member]) {
        self.metrics.show_members(members);
    }

    pub(in crate::runtime) fn count_violation(&self, node: NodeId, kind: &'static str) {
        self.metrics.violation(node, kind);
        // Operators watch the counter. A log line for each violation would let a member write logs
        // at line rate.
        tracing::debug!(node = node.0, kind, "protocol violation by a peer");
    }

    /// Publishes a turn: renews the snapshot, counts, answers clients.
    pub(in crate::runtime) fn turned(&self, engine: &Engine, turn: &Turn) {
        if let Some(traces) = &*lock(&self.traces) {
            traces.turned(turn);
        }
        lock(&self.records).update(Instant::now(), &turn.executions);
        let mut snapshot = lock(&self.snapshot);
        if let Some((left, reason)) = turn.left {
            let name = |view| {
                engine
                    .validators()
                    .member(engine.validators().leader(view))
                    .map_or("", |member| member.name.as_str())
            };
            let (view, leader) = (engine.view(), name(engine.view()));
            tracing::info!(
                left = left.0,
                its_leader = name(left),
                ?reason,
                view = view.0,
                leader,
                "entered a view"
            );
        }
        let judged = snapshot.take(engine, &self.facts.key);
        for execution in &turn.executions {
            snapshot.executed(execution.record.proposal.sequence, execution.chain_hash);
        }
        self.metrics.quorum_participating.set(snapshot.participating() as i64);
        self.metrics.quorum_voters.set(snapshot.voters() as i64);
        self.metrics.quorum_required.set(snapshot.validators.quorum().q as i64);
        if let Some(offset) = snapshot.watch_clock() {
            self.metrics.clock_offset.set(offset as f64 / 1000.0);
        }
        self.metrics.chain_time_ahead.set(snapshot.progress.ahead_ms as f64 / 1000.0);
        if judged {
            self.metrics.show_reputation(
                snapshot.member_records.iter().map(|record| (record.id, record.reputation)),
            );
        }
        drop(snapshot);
        // Whoever waits for a decision then asks for its time, which the snapshot has by now.
        let executed = engine.executed();
        self.newest.send_if_modified(|newest| match newest {
            Some(newest) if *newest != executed => {
                *newest = executed;
                true
            }
            _ => false,
        });
        let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        self.metrics.epoch.set(number(engine.epoch().0));
        self.metrics.sequence.set(number(engine.executed().0));
        self.metrics.stable_sequence.set(number(engine.stable().0));
        self.metrics.view.set(number(engine.view().0));
        self.metrics.view_active.set(i64::from(engine.is_active()));
        let entered =
            turn.writes.iter().filter(|write| matches!(write, Write::ViewChange(_))).count();
        self.metrics.view_changes.inc_by(entered as u64);
        self.metrics.fast_decisions.inc_by(turn.fast_decisions);
        self.metrics.decision_interval.set(engine.decision_interval().as_secs_f64());
        self.metrics.sizes.show(&engine.sizes());
        // Clients come last: a status, search or backup after a response must include its record.
        let mut finality = Vec::new();
        for execution in &turn.executions {
            self.answer(execution, &mut finality);
        }
        let mut snapshot = lock(&self.snapshot);
        for seconds in finality {
            snapshot.measured(seconds * 1000.0);
        }
        drop(snapshot);
        if turn.writes.iter().any(|write| matches!(write, Write::Snapshot(_))) {
            self.joined(engine.executed());
        }
        if !turn.refused.is_empty() {
            let mut pending = lock(&self.pending);
            for id in &turn.refused {
                // Dropping the senders tells the clients that the payload was not accepted.
                pending.remove(id);
            }
        }
        self.metrics.pending_payload_bytes.set(lock(&self.pending).bytes as i64);
    }

    /// This node goes on from a snapshot. It does not know what became of payloads in the records
    /// that it left out, so the clients that wait for them are told to ask again.
    fn joined(&self, sequence: Sequence) {
        tracing::info!(%sequence, "resuming from a snapshot");
        *lock(&self.pending) = Pending::default();
    }

    /// Notes a member's Status.
    pub(in crate::runtime) fn heard(&self, from: NodeId, status: &Status) {
        lock(&self.snapshot).heard(from, status);
    }

    fn answer(&self, execution: &Execution, finality: &mut Vec<f64>) {
        self.metrics.vertices_finalized.inc_by(execution.vertices.len() as u64);
        for (offence, _) in &execution.evidence {
            let (accused, kind) = (offence.accused, offence.kind.label());
            self.metrics.evidence(accused, kind);
            tracing::warn!(
                node = accused.0,
                kind,
                sequence = execution.record.proposal.sequence.0,
                "evidence counted against a validator"
            );
        }
        let proposal = &execution.record.proposal;
        let payloads = execution
            .vertices
            .iter()
            .flat_map(|(vertex, outcomes)| vertex.payloads().zip(outcomes));
        let mut answered = Vec::new();
        let mut pending = lock(&self.pending);
        for (index, ((id, _), outcome)) in (0..).zip(payloads) {
            // This node's lane seals the payload again when there is room.
            if *outcome == Outcome::Crowded {
                continue;
            }
            let Some(waiting) = pending.remove(&id) else { continue };
            let place = Place {
                sequence: proposal.sequence,
                index,
                chain_hash: execution.chain_hash,
                time_ms: proposal.time_ms,
                outcome: *outcome,
            };
            answered.push((id, place, waiting));
        }
        // The first answer wakes the thread that takes submissions in, which needs this lock.
        drop(pending);
        let traces = lock(&self.traces);
        for (id, place, waiting) in answered {
            let took = waiting.since.elapsed();
            let seconds = took.as_secs_f64();
            let trace = traces.as_ref().and_then(|all| all.answered(&id, took, place.outcome));
            self.metrics.final_after(seconds, trace.as_deref());
            self.metrics.payloads_finalized.inc();
            finality.push(seconds);
            for client in waiting.clients {
                // A client that went away gets no answer, but it can look the payload up.
                if client.send(place).is_err() {
                    tracing::trace!("a client did not wait for its outcome");
                }
            }
        }
    }
}
