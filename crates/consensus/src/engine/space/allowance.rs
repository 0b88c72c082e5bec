//! The vertices that a node still stores below its reserve.
//!
//! | vertex | limit for each lane |
//! |---|---|
//! | named by the choice of a NEW-VIEW | none: a prepared cut precedes every later decision |
//! | without payloads | one a second and 32 KiB a second, unless it is decided already |
//! | with only priority payloads | [`PRIORITY_BYTES`], while the ledger is full |
//! | any other | [`Limits::drain_bytes`](crate::engine::Limits), while the ledger is full |
//!
//! The last row exists because an author cannot withdraw a sealed vertex. If all disks fill under
//! load, each lane ends in payloads that were sealed before the reports arrived. Without a quorum
//! for those, no lane could carry a reconfiguration or advance the chain's time again.
//!
//! Decided payloads have one more such allowance, which all lanes share. Disks do not fill at the
//! same vertex: a node that fills one vertex before its peers also ends its allowance one vertex
//! earlier. If they decide that vertex, its chain time would stop, and it might never prune.

use super::SpaceState;
use crate::engine::{Engine, Now, token_bucket::TokenBucket};
use cretoai_types::{
    CheckedVertex, NodeId, Payload, Tip,
    mutants::{mutant, rule},
};
use std::{sync::Arc, time::Duration};

/// The topics of erasure orders and of admin events.
const PRIORITY_TOPICS: [&str; 2] = ["creto.erasure", "creto.admin"];

/// The most that the priority payloads of one lane may cost while the ledger is full.
const PRIORITY_BYTES: usize = 4 << 20;

/// The cost of a decision beside its vertices, which is mostly signatures.
const DECISION_BYTES: usize = 16 << 10;

/// The interval between the vertices without payloads of one lane.
const EMPTY_INTERVAL: Duration = Duration::from_secs(1);

/// Each so many bytes of system items take one such interval. Nobody validates an item before it
/// executes, so a Byzantine author could fill whole vertices with them.
const ITEM_BYTES: usize = 32 << 10;

/// How long a lane is not fetched after its payloads were refused.
const FETCH_BACKOFF: Duration = Duration::from_secs(10);

/// Whether a full ledger accepts the payload, within an allowance.
#[must_use]
pub fn is_priority(payload: &Payload) -> bool {
    payload.topic.as_ref().is_some_and(|topic| PRIORITY_TOPICS.contains(&topic.as_str()))
}

/// What one lane has stored below the reserve.
#[derive(Debug, Default)]
pub(super) struct Allowance {
    empty: TokenBucket,
    /// When the system items of the last vertex without payloads are paid for.
    items_paid: Duration,
    priority_bytes: usize,
    drained_bytes: usize,
    /// The lane is not fetched before this time, because the response would be refused too.
    fetch_from: Duration,
}

impl Allowance {
    /// Charges a vertex with payloads, if anything is left. The last one may overdraw.
    fn charge(&mut self, vertex: &CheckedVertex, drain_bytes: usize) -> bool {
        if self.priority_bytes < PRIORITY_BYTES && vertex.vertex().payloads.iter().all(is_priority)
        {
            self.priority_bytes += vertex.weight() + DECISION_BYTES;
        } else if rule!(DrainUnbounded, self.drained_bytes < drain_bytes) && !mutant!(DrainOff) {
            self.drained_bytes += vertex.weight();
        } else {
            return false;
        }
        true
    }
}

impl SpaceState {
    /// Charges a vertex with payloads to its lane, or else to the allowance for decided ones.
    fn charge(&mut self, vertex: &CheckedVertex, is_decided: bool, drain_bytes: usize) -> bool {
        if !self.is_ledger_full {
            return false;
        }
        if self.allowances.entry(vertex.header().author).or_default().charge(vertex, drain_bytes) {
            return true;
        }
        let is_charged =
            is_decided && self.decided_bytes < drain_bytes && !mutant!(DecidedRefusedWhenFull);
        if is_charged {
            self.decided_bytes += vertex.weight();
        }
        is_charged
    }

    /// Ends every backoff, because the reasons for the refusals have changed.
    pub(super) fn resume_fetching(&mut self) {
        self.refused_record = None;
        self.allowances.values_mut().for_each(|allowance| allowance.fetch_from = Duration::ZERO);
    }
}

impl Engine {
    pub(super) fn has_priority_allowance(&self) -> bool {
        // A full node that has fallen behind would never see its vertex decided.
        let is_stuck = self.lacks_space() && self.is_behind();
        self.process.space.priority_bytes < PRIORITY_BYTES && !is_stuck
    }

    /// Charges a client's priority payload, with its share of a vertex. The other members charge
    /// less for it, so they never refuse what this node has accepted.
    pub(super) fn charge_priority(&mut self, payload: &Payload) {
        let vertex = if self.pool.payloads.is_empty() { 2 * DECISION_BYTES } else { 0 };
        self.process.space.priority_bytes += vertex + payload.encoded_len() * 5 / 4 + 256;
    }

    /// Whether the choice of this view's NEW-VIEW goes beyond what a lane holds.
    fn choice_lacks(&self, position: usize) -> Option<Tip> {
        let lane = self.epoch.lanes.get(position)?;
        let tip = self.chosen()?.cut.get(position).copied();
        tip.filter(|tip| !lane.holds(*tip) && !mutant!(ChoiceRefusedWhenFull))
    }

    /// Whether this node stores a verified vertex. It charges the vertex to its lane's allowance.
    pub(in crate::engine) fn has_space_for(
        &mut self,
        now: Now,
        position: usize,
        vertex: &CheckedVertex,
    ) -> bool {
        if !self.lacks_space() || mutant!(ReserveIgnored) {
            return true;
        }
        let (header, Some(lane)) = (vertex.header(), self.epoch.lanes.get(position)) else {
            return false;
        };
        // Any other vertex would wait in memory, and be stored later without a charge.
        let is_next = header.parent == lane.tip().id && header.height == lane.tip().height.next();
        if !is_next && lane.needed() != Some(vertex.tip()) {
            return false;
        }
        if self.choice_lacks(position).is_some_and(|tip| header.height <= tip.height) {
            return true;
        }
        let is_decided = self
            .named_tips()
            .filter_map(|(cut, is_decided)| cut.get(position).filter(|_| is_decided))
            .any(|tip| header.height <= tip.height);
        let space = &mut self.process.space;
        let has_payloads = !vertex.vertex().payloads.is_empty();
        if has_payloads && space.charge(vertex, is_decided, self.config.limits.drain_bytes) {
            return true;
        }
        let allowance = space.allowances.entry(header.author).or_default();
        if has_payloads {
            allowance.fetch_from = now.at + FETCH_BACKOFF;
            return false;
        }
        let next = allowance.empty.next(EMPTY_INTERVAL).max(allowance.items_paid);
        if is_decided || rule!(EmptyVerticesUnlimited, next <= now.at) {
            allowance.empty.take(now.at, EMPTY_INTERVAL);
            allowance.items_paid =
                now.at + EMPTY_INTERVAL * (vertex.body_bytes() / ITEM_BYTES) as u32;
            return true;
        }
        allowance.fetch_from = next;
        false
    }

    /// Whether this node stores the vertices of the next record, which it has fetched in bulk.
    pub(in crate::engine) fn has_space_for_record(
        &mut self,
        vertices: &[Arc<CheckedVertex>],
    ) -> bool {
        if !self.lacks_space() || mutant!(ReserveIgnored) || mutant!(BulkIgnoresReserve) {
            return true;
        }
        if self.lacks_space_for_next_record() {
            return false;
        }
        for vertex in vertices.iter().filter(|vertex| !vertex.vertex().payloads.is_empty()) {
            let author = vertex.header().author;
            if self.lane_of(author).is_some_and(|(_, lane)| lane.holds(vertex.tip())) {
                continue;
            }
            if !self.process.space.charge(vertex, true, self.config.limits.drain_bytes) {
                self.process.space.refused_record = Some(self.chain.state.sequence.next());
                return false;
            }
        }
        true
    }

    /// Whether this node has refused the next certified record, and fetches no vertices for it.
    pub(in crate::engine) fn lacks_space_for_next_record(&self) -> bool {
        self.process.space.refused_record == Some(self.chain.state.sequence.next())
    }

    /// Whether this node would store more of a lane if it fetched it now.
    pub(in crate::engine) fn has_space_to_fetch(&self, now: Now, author: NodeId) -> bool {
        let allowance = self.process.space.allowances.get(&author);
        let is_chosen = || self.position(author).and_then(|at| self.choice_lacks(at)).is_some();
        !self.is_exhausted() && allowance.is_none_or(|it| it.fetch_from <= now.at || is_chosen())
    }
}
