//! The data layer: sealing payloads into vertices, receiving the others' vertices, acknowledging
//! held ones, and fetching missing ones.

use super::lane::{Lane, Offer};
use crate::{
    engine::{
        Engine, MAX_ADVANCE, MAX_AHEAD_MS, Now, OwnKey, Recipient, ViolationKind, Write, mutants,
        signing_state::SigningState,
        state::Pooled,
        sync::{catch_up::Goal, link_speed::Measure},
    },
    message::Message,
};
use cretoai_types::{
    CheckedVertex, Epoch, Height, Item, Link, MAX_BODY, MAX_PAYLOADS, NodeId, Outcome, Payload,
    Tip, Vertex, VertexError, items_bytes,
    mutants::{mutant, rule},
};
use std::{sync::Arc, time::Duration};

impl Engine {
    /// Takes a client's payload, if there is room.
    pub(in crate::engine) fn submit(&mut self, now: Now, payload: Payload) {
        let bytes = payload.encoded_len();
        let seals = self.epoch.own.is_some()
            && !matches!(self.signing.state, SigningState::Stale)
            && !self.is_banned();
        let has_room = self.pool.bytes + bytes <= self.config.limits.pool_bytes;
        if seals && payload.has_valid_size() && has_room && self.admits(&payload) {
            self.pool.push(payload, now.at);
        } else {
            self.turn.refused.push(payload.id(self.config.chain_id));
        }
    }

    /// Gives up payloads that can no longer execute. None of them was sealed. The clients that wait
    /// for them are told so, and the pool has room for other payloads.
    pub(in crate::engine) fn give_up_late(&mut self, now: Now) {
        let time_ms = self.chain.state.time_ms.max(now.wall_ms.saturating_sub(MAX_AHEAD_MS));
        for payload in self.pool.give_up(now.at, time_ms) {
            self.turn.refused.push(payload.id(self.config.chain_id));
        }
    }

    /// Has this node seal a vertex, even an empty one, so that the next decision moves the chain's
    /// time on. An undecided vertex of this node leads to a decision anyway.
    pub(in crate::engine) fn move_time(&mut self) {
        let waits = self.own_lane().is_some_and(|(_, lane)| lane.undecided() > 0);
        if !waits && self.may_seal() && !self.is_banned() {
            self.epoch.sealing.even_empty = true;
        }
    }

    /// Whether this node's lane advances no more.
    fn is_banned(&self) -> bool {
        let own = self.own_id();
        self.chain.state.banned(&self.epoch.validators).any(|id| Some(id) == own)
    }

    /// Whether this node's lane has room for one more vertex.
    fn may_seal(&self) -> bool {
        let Some((own, lane)) = self.own_lane() else { return false };
        if !self.may_sign() || self.epoch.successor.is_some() {
            return false;
        }
        // The mark outlives the rest of the store: a height that was sealed before is not sealed
        // again, even if the store lost the vertex.
        let mark = &self.signing.mark;
        if lane.tip().height < mark.height && mark.epoch == self.epoch.validators.epoch {
            return false;
        }
        let acknowledged =
            self.acknowledged_by(own, lane, self.quorum().q).height.max(lane.decided().height);
        let limits = &self.config.limits;
        lane.undecided() < limits.lane
            && lane.has_room_for_bytes()
            && lane.tip().height.0 - acknowledged.0 < limits.unacknowledged
    }

    /// The number of payloads that the next vertex may carry. More would exceed this lane's share
    /// of remembered payloads. The decision's time is the leader's, which may be behind this node's
    /// clock.
    fn room_for_payloads(&self, now: Now) -> usize {
        let Some((own, (_, lane))) = self.own_id().zip(self.own_lane()) else { return 0 };
        let sealed: usize =
            lane.above(lane.decided().height).map(|vertex| vertex.vertex().payloads.len()).sum();
        let earliest =
            self.steady_ms(now).saturating_sub(MAX_AHEAD_MS).max(self.chain.state.time_ms);
        let used = self.chain.recent.used_at(own, earliest).saturating_add(sealed as u64);
        self.payload_share().saturating_sub(used).min(MAX_PAYLOADS as u64) as usize
    }

    /// Seals the waiting payloads with this node's last vote for a decision or as much later as the
    /// next proposal allows, at once when neither a proposal nor this lane waits for a decision,
    /// before this node proposes, when a vertex is full, or when a payload has waited long enough.
    pub(in crate::engine) fn seal(&mut self, now: Now) {
        loop {
            let due = self.seal_due(now).is_some_and(|due| due <= now.at)
                || (self.seals_with_vote(now) && self.has_something_to_seal(now));
            if !due || !self.may_seal() || !self.seal_one(now) {
                return;
            }
        }
    }

    fn seals_with_vote(&self, now: Now) -> bool {
        self.epoch.sealing.deferred.is_none()
            && self.seal_slot(now).is_none()
            && self.epoch.sealing.with_vote
    }

    /// The latest time to seal the waiting payloads. Nothing when there is none, or no room.
    pub(in crate::engine) fn seal_due(&self, now: Now) -> Option<Duration> {
        if !self.has_something_to_seal(now) || !self.may_seal() {
            return None;
        }
        if self.pool.bytes >= MAX_BODY || self.epoch.sealing.even_empty {
            return Some(now.at);
        }
        if let Some(slot) = self.seal_slot(now) {
            return Some(slot);
        }
        let patience = self.pool.payloads.front().map_or(now.at, |oldest| oldest.since)
            + self.timing.seal_wait;
        if let Some(deferred) = self.epoch.sealing.deferred {
            if !self.seals_with_proposal(now) {
                return Some(deferred.min(patience));
            }
            let latest = patience + self.pace();
            let is_decided = self.view.round.proposed.is_none();
            return Some(if is_decided { self.next_proposal(now).min(latest) } else { latest });
        }
        // The next proposal names what this lane has already. Another vertex would cost all nodes
        // signatures and writes, and be decided no earlier than one that is sealed with the vote.
        // Only the leader can still seal one for that proposal.
        let waits = self.own_lane().is_some_and(|(_, lane)| lane.undecided() > 0)
            && self.proposal_due(now).is_none_or(|due| due > now.at);
        let has_items = !self.pool.items.is_empty();
        let idle = self.view.round.proposed.is_none() && (!waits || has_items);
        let floor = self.epoch.sealing.last.map_or(now.at, |last| last + self.timing.seal_floor);
        Some(if idle { floor.min(patience) } else { patience })
    }

    fn has_something_to_seal(&self, now: Now) -> bool {
        !self.pool.items.is_empty()
            || self.epoch.sealing.even_empty
            || (!self.pool.payloads.is_empty() && self.room_for_payloads(now) > 0)
    }

    /// Seals one vertex. Returns whether the lane took it.
    fn seal_one(&mut self, now: Now) -> bool {
        let Some(OwnKey { id: own, signer }) = self.epoch.own.clone() else { return false };
        let Some(previous) = self.own_lane().map(|(_, lane)| lane.tip()) else { return false };
        let most = self.room_for_payloads(now);
        let items = self.items_to_seal();
        let room = MAX_BODY.saturating_sub(items_bytes(&items));
        let mut payloads: Vec<Payload> = Vec::new();
        let mut bytes = 0;
        for Pooled { payload, .. } in &self.pool.payloads {
            let size = payload.encoded_len();
            if bytes + size > room || payloads.len() >= most {
                break;
            }
            bytes += size;
            payloads.push(payload.clone());
        }
        let taken = payloads.len();
        let others = self
            .epoch
            .validators
            .ids()
            .zip(&self.epoch.lanes)
            .filter(|(author, lane)| *author != own && lane.tip() != Tip::default());
        let links = others.map(|(author, lane)| Link { author, tip: lane.tip() }).collect();
        let vertex = Arc::new(CheckedVertex::seal(
            &self.domain(),
            &*signer,
            own,
            previous,
            links,
            self.steady_ms(now),
            payloads,
            items,
        ));
        // The lane comes first: a vertex that has no place in it is not marked, sent or promised.
        if self.extend(Arc::clone(&vertex)).is_empty() {
            return false;
        }
        self.own_lane_grew(now, previous);
        self.pool.take(taken, bytes);
        self.epoch.sealing.last = Some(now.at);
        // A vertex that was full, or late, leaves the time of the deferred one as it is.
        self.epoch.sealing.deferred.take_if(|deferred| *deferred <= now.at);
        self.epoch.sealing.even_empty = false;
        self.signing.mark.height = vertex.header().height;
        self.send(Recipient::All, Message::Vertex(vertex.shared()));
        true
    }

    /// Checks a vertex and takes it into its lane. A fetched vertex may belong to another epoch: it
    /// is then of no use, but no offence either.
    pub(in crate::engine) fn receive_vertex(
        &mut self,
        now: Now,
        from: NodeId,
        vertex: Vertex,
        fetched: bool,
    ) {
        let header = &vertex.header;
        if header.epoch != self.epoch.validators.epoch {
            return;
        }
        let fills_gap =
            from == header.author && self.note_in_gap(now, from, header.height, fetched);
        let author = self.position(header.author).and_then(|at| self.peers.members.get_mut(at));
        let is_relayed =
            fetched && author.is_some_and(|peer| peer.relay.responded(now.at, from, header.height));
        // The other followers can now fetch the vertex from this node instead of the leader.
        self.process.status_due |= is_relayed;
        let is_requested = fills_gap || is_relayed;
        if fetched
            && !is_requested
            && self.position(from).is_some()
            && let Some(position) = self.position(header.author)
        {
            self.epoch.catch_up.answers(position, from);
        }
        let Some((position, lane)) = self.lane_of(header.author) else {
            if !fetched {
                self.violation(from, ViolationKind::Malformed);
            }
            return;
        };
        // A vertex that the lane cannot take is not worth checking. A fork is, because it is
        // evidence.
        let held = lane.holds(Tip { height: header.height, id: header.id(&self.domain()) });
        let is_named = self.is_named(position, header.height);
        // What a stranger sends counts against the author.
        let sender = self.position(from).unwrap_or(position);
        // New vertices come as such. A flood in the form of answers would cost more than its share.
        let is_expected =
            !fetched || is_requested || is_named || self.epoch.catch_up.lacks_some(position);
        if held
            || !is_expected
            || header.height <= lane.decided().height
            || !lane.may_take(header.height, self.config.limits.lane)
            || !(is_named || self.has_room_for(now, position, lane, sender, header))
            || self.finds_fault_with(&vertex)
        {
            return;
        }
        // A release without protocol 2 refuses such a vertex, because it cannot decode it.
        let is_readable =
            self.runs_protocol_2() || !vertex.items.iter().any(Item::needs_protocol_2);
        if !rule!(EvidenceBeforeRaise, is_readable) {
            return self.violation(from, ViolationKind::Malformed);
        }
        let validators = Arc::clone(&self.epoch.validators);
        match CheckedVertex::check(vertex, &self.domain(), &*self.config.verifier, |author| {
            validators.member(author).map(|m| &m.key)
        }) {
            Ok(vertex) if !self.has_space_for(now, position, &vertex) => {}
            Ok(vertex) => {
                let vertex = Arc::new(vertex);
                let added = self.extend(Arc::clone(&vertex));
                self.epoch.catch_up.grew(position, from, &added);
                self.took_in(now, position, sender, &vertex, &added);
            }
            Err(VertexError::Signature) => self.violation(from, ViolationKind::InvalidSignature),
            Err(_) => self.violation(from, ViolationKind::Malformed),
        }
    }

    /// Offers a checked vertex to its lane. Returns the vertices that this adds to the lane.
    pub(in crate::engine) fn extend(
        &mut self,
        vertex: Arc<CheckedVertex>,
    ) -> Vec<Arc<CheckedVertex>> {
        let author = vertex.header().author;
        let Some(position) = self.position(author) else { return Vec::new() };
        let Some(lane) = self.epoch.lanes.get_mut(position) else { return Vec::new() };
        let first =
            lane.in_slot(vertex.header().height).filter(|held| held.id() != vertex.id()).cloned();
        if first.is_some() {
            mutants::acknowledge_fork(lane, &vertex);
        }
        let offer = lane.offer(Arc::clone(&vertex), self.config.limits.lane);
        if let Some(first) = first {
            self.accuse_of_fork(&first, &vertex);
        }
        let Offer::Extended(added) = offer else { return Vec::new() };
        for vertex in &added {
            self.persist(Write::Vertex(Arc::clone(vertex)));
        }
        added
    }

    /// Puts this node's payloads back that found no room because the decision's time lagged. They
    /// are sealed again when there is room.
    pub(in crate::engine) fn take_back_crowded(
        &mut self,
        now: Now,
        vertices: &[Arc<CheckedVertex>],
        outcomes: &[Vec<Outcome>],
    ) {
        let own = self.own_id();
        let of_own =
            vertices.iter().zip(outcomes).filter(|(vertex, _)| Some(vertex.header().author) == own);
        for ((_, payload), outcome) in
            of_own.flat_map(|(vertex, outcomes)| vertex.payloads().zip(outcomes))
        {
            if *outcome == Outcome::Crowded {
                self.pool.push(payload.clone(), now.at);
            }
        }
    }

    /// The tip of every lane that this node holds once the turn is written.
    pub(in crate::engine) fn acknowledged_tips(&self) -> Vec<Tip> {
        self.epoch.lanes.iter().map(Lane::tip).collect()
    }

    /// Tells the leader which tips this node holds once this turn is written. An acknowledgement is
    /// a hint and needs no fsync: a power loss may undo it, but never a vote.
    pub(in crate::engine) fn acknowledge(&mut self) {
        let tips = self.acknowledged_tips();
        if tips == self.view.told_leader || self.epoch.own.is_none() {
            return;
        }
        let told = std::mem::replace(&mut self.view.told_leader, tips.clone());
        if !self.leads()
            && let Some(message) = self.acknowledgement(&told, tips)
        {
            self.send(Recipient::One(self.leader()), message);
        }
    }

    /// Notes a peer's tips. The newest acknowledgement counts.
    pub(in crate::engine) fn receive_acknowledgement(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        tips: Vec<Tip>,
    ) {
        if epoch != self.epoch.validators.epoch {
            return;
        }
        if tips.len() != self.epoch.lanes.len() {
            return self.violation(from, ViolationKind::Malformed);
        }
        let Some(peer) =
            self.position(from).and_then(|position| self.peers.members.get_mut(position))
        else {
            return;
        };
        for ((confirmed, tip), lane) in peer.confirmed.iter_mut().zip(&tips).zip(&self.epoch.lanes)
        {
            if lane.holds(*tip) {
                *confirmed = *tip;
            }
        }
        peer.acknowledged = tips;
    }

    /// The highest vertex of a lane that this node holds and `count` nodes acknowledged, itself
    /// included. An acknowledgement of a tip counts for its ancestors.
    pub(in crate::engine) fn acknowledged_by(
        &self,
        position: usize,
        lane: &Lane,
        count: usize,
    ) -> Tip {
        if lane.undecided() == 0 {
            return lane.decided();
        }
        let acknowledged = self.others().filter_map(|peer| {
            let newest = peer.acknowledged.get(position).filter(|tip| lane.holds(**tip));
            newest
                .or_else(|| peer.confirmed.get(position).filter(|tip| lane.holds(**tip)))
                .map(|tip| tip.height)
        });
        let own = self.epoch.own.as_ref().map(|_| lane.tip().height);
        let mut heights: Vec<Height> = acknowledged.chain(own).collect();
        heights.sort_unstable_by(|a, b| b.cmp(a));
        let height = heights.get(count - 1).copied().unwrap_or(lane.decided().height);
        lane.above(lane.decided().height)
            .take_while(|v| v.header().height <= height)
            .last()
            .map_or(lane.decided(), |v| v.tip())
    }

    /// Asks for data that is known to exist and missing here. After each wait, another holder is
    /// asked.
    ///
    /// A request for a lane names heights, which also brings data for later decisions. If that did
    /// not lead to the named tip, or the tip is on another branch, the request names the tip by its
    /// hash. A holder can then not fill its answer with other vertices.
    pub(in crate::engine) fn fetch_missing(&mut self, now: Now) {
        let authors: Vec<NodeId> = self.epoch.validators.ids().collect();
        let quorum = self.quorum();
        let measure = Measure { retry: self.timing.retry, honest: quorum.w.min(quorum.f + 1) };
        for (position, author) in authors.into_iter().enumerate() {
            let Some(lane) = self.epoch.lanes.get(position) else { continue };
            if !self.has_space_to_fetch(now, author) {
                continue;
            }
            let (held, decided) = (lane.tip().height, lane.decided().height);
            let (needed, forked) = (lane.needed(), lane.is_forked());
            let proposed = self.named(position, lane, false);
            let named = self.named(position, lane, true).max(proposed);
            let claimed = self.claimed(author, position, lane);
            let since = self.epoch.catch_up.lacks(position, claimed, held, now.at);
            let waited =
                since.is_some_and(|since| now.at.saturating_sub(since) >= self.timing.patience);
            let takes_more = waited && self.may_grow(now, position);
            // The next record waits for other lanes. This one would soon refuse what comes, and its
            // holders would count as slow.
            let is_ahead = needed.is_none()
                && self.epoch.catch_up.has_records()
                && lane.is_half_full(self.config.limits.lane);
            let target = named.max(claimed.filter(|_| takes_more)).filter(|_| !is_ahead);
            let reached = |goal| match goal {
                Goal::Height(height) => lane.tip().height >= height,
                // The next record may need the next tip already: that is another goal.
                Goal::Branch(tip, above) => {
                    tip.height <= lane.decided().height
                        || lane.holds(tip)
                        || lane.needed().is_none_or(|needed| needed.height <= above)
                }
            };
            let is_named = named.is_some() || needed.is_some();
            let intake = self.peers.members.get(position).map(|peer| &peer.intake);
            let was_full = |at| intake.is_some_and(|intake| intake.was_full(at));
            let catch_up = &mut self.epoch.catch_up;
            if catch_up.lane_is_asked(position, is_named, reached, was_full, now.at, measure) {
                continue;
            }
            let by_hash = needed
                .filter(|_| forked || self.epoch.catch_up.tries(position) > 2)
                .filter(|_| !mutant!(FetchedByHeight));
            let (goal, message) = match (by_hash, target) {
                (Some(tip), _) => {
                    let above = if forked { decided } else { held };
                    (Goal::Branch(tip, above), Message::FetchBranch { author, tip, above })
                }
                (None, Some(target)) => {
                    let up_to = Height(target.0.min(held.0 + self.epoch.catch_up.request()));
                    (Goal::Height(up_to), Message::FetchLane { author, above: held, up_to })
                }
                (None, None) => {
                    if claimed.is_none() && !self.epoch.catch_up.has_records() {
                        self.request_relay(now, author);
                    }
                    continue;
                }
            };
            let leader_first = proposed.is_some() && proposed == target;
            let mut holders = self.holders(author, position, goal, leader_first);
            if self.is_relayed(now, position) {
                // The author does not deliver, and the leader's uplink is the bottleneck.
                holders.sort_by_key(|peer| (*peer == author, *peer == self.leader()));
            }
            let catch_up = &mut self.epoch.catch_up;
            if let Some(peer) = catch_up.ask_for_lane(position, goal, is_named, &holders, now.at) {
                self.send(Recipient::One(peer), message);
            }
        }
    }

    /// The highest height of a lane that a cut names and this node lacks: a cut that a quorum
    /// certified, or one that is only proposed.
    fn named(&self, position: usize, lane: &Lane, certified: bool) -> Option<Height> {
        let reach = lane.decided().height.0 + MAX_ADVANCE;
        self.named_tips()
            .filter(|(_, proven)| *proven == certified)
            .filter_map(|(cut, _)| cut.get(position))
            .filter(|tip| !lane.holds(**tip) && (certified || tip.height.0 <= reach))
            .map(|tip| tip.height)
            .max()
            .filter(|height| *height > lane.tip().height)
    }

    /// The height up to which a weak quorum holds a lane, if this node lacks it. A vertex that
    /// waits for its parent claims nothing: its author may have made it up. What only the leader
    /// can supply is left to `relay`.
    fn claimed(&self, author: NodeId, position: usize, lane: &Lane) -> Option<Height> {
        let others = self.others();
        let mut claimed: Vec<Height> = others
            .filter_map(|peer| peer.acknowledged.get(position).map(|tip| tip.height))
            .collect();
        claimed.sort_unstable_by(|a, b| b.cmp(a));
        let enough = self.quorum().w.min(self.epoch.validators.members.len() - 1);
        let claimed = enough.checked_sub(1).and_then(|i| claimed.get(i).copied());
        let claimed = claimed.filter(|height| *height > lane.tip().height)?;
        let most = self.held_by_followers(author, position).unwrap_or(claimed);
        Some(claimed.min(most)).filter(|height| *height > lane.tip().height)
    }

    /// The members that may hold a missing part of a lane. If the leader proposed that part, it
    /// comes first, because the lane's author may keep it from this node. Otherwise the author
    /// comes first, unless the lane forked. The members after the author follow, so that no member
    /// is the next one for every lane.
    fn holders(
        &self,
        author: NodeId,
        position: usize,
        goal: Goal,
        leader_first: bool,
    ) -> Vec<NodeId> {
        let own = self.own_id();
        let leader = self.leader();
        let others = || self.epoch.validators.ids().filter(|peer| Some(*peer) != own);
        let holds = |peer: &NodeId| {
            let acknowledged = self.peer(*peer).and_then(|peer| peer.acknowledged.get(position));
            match goal {
                Goal::Height(height) => {
                    (leader_first && *peer == leader)
                        || acknowledged.is_some_and(|tip| tip.height >= height)
                }
                // The leader named it; of the others heights tell nothing of branches.
                Goal::Branch(tip, _) => {
                    *peer == leader || acknowledged.is_some_and(|held| held.height >= tip.height)
                }
            }
        };
        let forked = self.epoch.lanes.get(position).is_some_and(Lane::is_forked);
        let mut holders: Vec<NodeId> = others().filter(holds).collect();
        // A learner hears no acknowledgements, and acknowledgements tell little of a branch. After
        // a round of vain requests, all members are therefore asked in turn.
        let all_failed =
            self.epoch.catch_up.tries(position) >= self.epoch.validators.members.len() as u32;
        if holders.is_empty()
            || all_failed
            || self.epoch.own.is_none()
            || self.epoch.catch_up.has_records()
        {
            holders = others().collect();
        }
        holders.sort_by_key(|peer| {
            (leader_first && *peer != leader, (*peer != author) != forked, *peer < author)
        });
        holders
    }
}
