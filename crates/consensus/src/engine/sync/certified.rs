//! Fetching the vertices of certified records in bulk, mostly without signatures.
//!
//! A checkpoint certificate covers the vertex ids of all records up to its own, and an id covers
//! header and body. Such vertices wait beside their records and enter no lane before they execute.
//! So none is acknowledged as new, voted on, relayed or used as evidence.
//!
//! Vertices are taken strictly in the order of execution, from any peer. The next record therefore
//! always has room, whatever a Byzantine peer sends.

use super::catch_up::Learnt;
use crate::{
    engine::{Engine, Now, Recipient, SigningState, ViolationKind, Write},
    message::Message,
    response::size_of,
};
use cretoai_types::{
    CheckedVertex, CompactVertex, Hash, NodeId,
    mutants::{mutant, rule},
};
use std::sync::Arc;

/// The most weight of vertices that wait behind those of the next record.
const MAX_BUFFERED: usize = 32 << 20;

impl Learnt {
    /// The id of the first vertex that is not collected.
    fn next_id(&self) -> Option<Hash> {
        self.record.vertices.get(self.vertices.len()).copied()
    }
}

impl Engine {
    /// Whether the next record gets its vertices in bulk.
    pub(in crate::engine) fn fetches_certified(&self) -> bool {
        let catch_up = &self.epoch.catch_up;
        catch_up.records.front().is_some_and(|next| next.sequence() <= catch_up.certified)
            && self.is_raised()
    }

    /// The first certified record that lacks a vertex, and its index in the queue.
    fn first_incomplete(&self) -> Option<(usize, &Learnt)> {
        let catch_up = &self.epoch.catch_up;
        let is_certified = |learnt: &Learnt| learnt.sequence() <= catch_up.certified;
        let index =
            catch_up.records.partition_point(|it| is_certified(it) && it.next_id().is_none());
        Some((index, catch_up.records.get(index).filter(|learnt| is_certified(learnt))?))
    }

    fn collect(&mut self, index: usize, vertex: Arc<CheckedVertex>) {
        let catch_up = &mut self.epoch.catch_up;
        catch_up.bulk.collected(size_of(vertex.body_bytes()));
        catch_up.has_progressed |= index == 0;
        if let Some(learnt) = catch_up.records.get_mut(index) {
            learnt.vertices.push(vertex);
        }
    }

    /// Collects the next vertices as far as the lanes hold them. Returns the first missing one,
    /// with the index of its record.
    fn collect_held(&mut self) -> Option<(usize, Hash)> {
        loop {
            let (index, learnt) = self.first_incomplete()?;
            let id = learnt.next_id()?;
            let Some(held) = self.epoch.lanes.iter().find_map(|lane| lane.find(id)) else {
                return Some((index, id));
            };
            self.collect(index, Arc::clone(held));
        }
    }

    fn buffered(&self) -> usize {
        let vertices = self.epoch.catch_up.records.iter().flat_map(|learnt| &learnt.vertices);
        vertices.map(|vertex| vertex.weight()).sum()
    }

    /// Requests the next vertices, unless a request is outstanding or enough of them wait.
    pub(in crate::engine) fn fetch_certified(&mut self, now: Now) {
        self.collect_held();
        let next =
            self.first_incomplete().map(|(index, it)| (index, it.sequence(), it.vertices.len()));
        let timeout = 2 * self.timing.patience;
        if !self.epoch.catch_up.bulk.conclude(now.at, next.map(|(_, from, _)| from), timeout) {
            return;
        }
        let Some((index, from, skip)) = next else { return };
        if (index > 0 && self.buffered() >= MAX_BUFFERED / 2) || self.lacks_space_for_next_record()
        {
            return;
        }
        let (own, to) = (self.own_id(), self.epoch.catch_up.certified);
        let bulk = &mut self.epoch.catch_up.bulk;
        let lacks = |id: &NodeId| self.peers.reported.get(id).is_some_and(|at| *at < from);
        let others = self.epoch.validators.ids().filter(|id| Some(*id) != own);
        let Some((peer, bytes)) = bulk.begin(now.at, to, others, lacks) else { return };
        let (skip, bytes) = (skip as u32, bytes as u32);
        self.send(Recipient::One(peer), Message::FetchVertices { from, skip, to, bytes });
    }

    /// Takes those vertices that the certified records name next.
    pub(in crate::engine) fn receive_certified(
        &mut self,
        from: NodeId,
        vertices: Vec<CompactVertex>,
    ) {
        if !self.fetches_certified() {
            return;
        }
        let (domain, mut buffered) = (self.domain(), self.buffered());
        for vertex in vertices {
            let Some((index, id)) = self.collect_held() else { return };
            if index > 0 && buffered >= MAX_BUFFERED {
                return;
            }
            if !rule!(UnsignedUnnamed, vertex.header.id(&domain) == id) {
                continue;
            }
            let vertex = match self.check_certified(vertex) {
                Ok(vertex) => Arc::new(vertex),
                Err(kind) => return self.violation(from, kind),
            };
            if mutant!(UnsignedInLane) {
                self.extend(Arc::clone(&vertex));
            }
            buffered += vertex.weight();
            self.collect(index, vertex);
        }
    }

    /// Checks the body, and a signature if there is one: it is stored and served as the author's.
    fn check_certified(&self, vertex: CompactVertex) -> Result<CheckedVertex, ViolationKind> {
        let domain = self.domain();
        if let Some(signature) = &vertex.signature {
            let message = vertex.header.signing_message(&domain);
            let author = self.epoch.validators.member(vertex.header.author);
            let verifies =
                author.is_some_and(|it| self.config.verifier.verify(&it.key, &message, signature));
            if !rule!(KeptSignatureUnchecked, verifies) {
                return Err(ViolationKind::InvalidSignature);
            }
        }
        if mutant!(UnsignedBodyUnchecked) {
            return Ok(CheckedVertex::trusted(vertex.into_vertex(), &domain));
        }
        CheckedVertex::certified(vertex, &domain).map_err(|_| ViolationKind::Malformed)
    }

    /// The vertices of the next record, if it is certified and all are collected.
    pub(super) fn certified_vertices(&mut self) -> Option<Vec<Arc<CheckedVertex>>> {
        if !self.fetches_certified() {
            return None;
        }
        self.collect_held();
        let next = self.epoch.catch_up.records.front()?;
        next.next_id().is_none().then(|| next.vertices.clone())
    }

    /// Moves the lanes past the vertices of the record that executes now, and writes the new ones.
    pub(super) fn decide_certified(&mut self, vertices: &[Arc<CheckedVertex>]) {
        for vertex in vertices {
            let (author, height) = (vertex.header().author, vertex.header().height);
            let lane = self.position(author).and_then(|at| self.epoch.lanes.get_mut(at));
            let Some(lane) = lane else { continue };
            let is_new = !lane.holds(vertex.tip());
            lane.decide_certified(vertex);
            if !is_new {
                continue;
            }
            // The certificate proves what a signature would: this key signed more than its volume
            // remembers.
            let is_forgotten = Some(author) == self.own_id() && height > self.signing.mark.height;
            if is_forgotten
                && !matches!(self.signing.state, SigningState::Stale)
                && !mutant!(OwnUnsignedIgnored)
            {
                self.signing.state = SigningState::Stale;
                self.persist(Write::Stale);
            }
            // A quorum holds it, so it needs no fsync even in this node's own lane.
            self.turn.writes.push(Write::Vertex(Arc::clone(vertex)));
        }
    }

    /// Extends each lane by the vertices that waited for those just decided.
    pub(super) fn resume_lanes(&mut self) {
        let lanes = self.epoch.lanes.iter_mut();
        let next: Vec<_> = lanes.filter_map(|lane| lane.take_next_waiting()).collect();
        for vertex in next {
            self.extend(vertex);
        }
    }
}
