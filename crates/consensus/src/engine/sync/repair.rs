//! Repair: the heartbeat, and resending whatever a peer lacks.
//!
//! A channel loses its undelivered messages when it breaks. A node that sees from a peer's Status
//! that the peer makes no progress sends again whatever the peer lacks: votes of its view and
//! sequence, messages that change or begin its view, vertices, checkpoints, the end of its epoch.
//!
//! Vertices can be large. Those that a broken channel may have lost are sent again at once, each
//! once. A vertex that is late although no channel broke is most likely still on its way, over a
//! slow link, and copies would make it later. So the peer gets few of them again, and not before
//! the time in which a slow link brings them. The same holds for messages that have a quorum's
//! signatures. Every kind of resend backs off while the peer stands still.

use crate::{
    engine::{
        Engine, Now, Recipient, ViolationKind,
        lanes::gap::Gap,
        mutants,
        peer::{Lost, Peer},
    },
    message::{Message, Status},
};
use cretoai_types::{CheckedVertex, Height, NodeId, Phase, Tip, encode, mutants::mutant};
use std::{sync::Arc, time::Duration};

/// How many own vertices are sent again to a peer at a time.
const RESENT_VERTICES: usize = 8;

/// The bytes of each kind of late message that a peer is sent again in a second: a fifth of what a
/// link of 10 Mbit/s takes.
const RESENT_RATE: u32 = 256 << 10;

impl Engine {
    // ---- the heartbeat

    /// Sends Status to every member when it is due, and at once when others wait for a change in
    /// it.
    pub(in crate::engine) fn heartbeat(&mut self, now: Now) {
        let interval = self.heartbeat_interval(now);
        let last = self.process.last_status;
        let due = last.is_none_or(|last| now.at.saturating_sub(last) >= interval);
        if !due && !self.process.status_due {
            return;
        }
        self.process.last_status = Some(now.at);
        self.process.status_due = false;
        if self.epoch.own.is_none() {
            return;
        }
        let status = Status {
            epoch: self.epoch.validators.epoch,
            view: self.view.number,
            active: self.view.active,
            want: self.view.election.want,
            signs: self.may_sign(),
            executed: self.chain.state.sequence,
            chain_hash: self.chain.state.chain_hash,
            stable: self.stable_or_opening(),
            voted: self.view.round.own.iter().map(|vote| vote.ballot.phase).max(),
            acknowledged: self.acknowledged_tips(),
            clock_ms: now.wall_ms,
        };
        self.process.reported = status.executed;
        self.report_space();
        self.send(Recipient::All, self.heartbeat_message(now, status));
        self.ask_what_was_signed();
    }

    /// Messages that were sent on the old channel may be lost. The peer's next Status will show
    /// which ones it lacks.
    pub(in crate::engine) fn reconnected(&mut self, peer: NodeId) {
        let newest = self.newest_own();
        if let Some(peer) =
            self.position(peer).and_then(|position| self.peers.members.get_mut(position))
        {
            peer.progress.forget();
            peer.lane.forget();
            peer.lost = Lost::up_to(newest);
            peer.checkpoint.forget();
            peer.gap = Gap::default();
        }
        self.view.resends.remove(&peer);
        self.peers.shown.remove(&peer);
        // The new channel begins with an acknowledgement and a heartbeat.
        self.process.last_status = None;
    }

    pub(in crate::engine) fn receive_status(&mut self, now: Now, from: NodeId, status: Status) {
        self.heard_of(from, status.executed);
        if status.epoch < self.epoch.validators.epoch {
            return self.show_the_end_of_its_epoch(now, from, &status);
        }
        let Some(position) =
            self.position(from).filter(|_| status.epoch == self.epoch.validators.epoch)
        else {
            return self.fetch_records(now);
        };
        if status.acknowledged.len() != self.epoch.lanes.len() {
            return self.violation(from, ViolationKind::Malformed);
        }
        if from == self.leader() && status.view >= self.view.number {
            self.view.election.heard_leader(now);
        }
        self.receive_acknowledgement(from, status.epoch, status.acknowledged.clone());
        let own_lane = self.own_position();
        let newest = self.newest_own();
        let newest_checkpoint = self.signing.mark.checkpoint.max(self.stable_or_opening());
        let Some(peer) = self.peers.members.get_mut(position) else { return };
        let old = peer.status.as_ref().map(|(old, _)| old);
        if old.is_none() {
            // Until now the peer may have been in the epoch before, and dropped all vertices.
            peer.lost = Lost::up_to(newest);
        }
        let progress = |s: &Status| (s.view, s.active, s.executed, s.voted);
        if old.is_none_or(|old| progress(old) != progress(&status)) {
            peer.progress.moved(now.at);
        }
        let lane = |s: &Status| own_lane.and_then(|lane| s.acknowledged.get(lane).copied());
        let lacks_some = lane(&status).is_some_and(|tip| tip.height < newest);
        if !lacks_some || old.is_none_or(|old| lane(old) != lane(&status)) {
            peer.lane.moved(now.at);
        }
        let lacks_checkpoint = status.stable < newest_checkpoint;
        if !lacks_checkpoint || old.is_none_or(|old| old.stable != status.stable) {
            peer.checkpoint.moved(now.at);
        }
        let wants = |s: &Status| (s.view, s.want);
        if old.is_none_or(|old| wants(old) != wants(&status)) {
            self.view.election.look_again();
        }
        let behind = status.executed > self.chain.state.sequence;
        peer.clock.observe(now.at, status.clock_ms);
        peer.status = Some((status, now.at));
        if behind {
            self.fetch_records(now);
        }
        self.ask_for_gap(now, from);
        self.resend(now, position, from);
    }

    // ---- missing data of a peer

    /// Notes that this node's lane has grown. A peer that held all of it, up to its `previous` tip,
    /// lacks something from now on, however long ago its last heartbeat came.
    pub(in crate::engine) fn own_lane_grew(&mut self, now: Now, previous: Tip) {
        let own = self.own_position();
        let held = |peer: &Peer| own.and_then(|own| peer.acknowledged.get(own)) == Some(&previous);
        for peer in self.peers.members.iter_mut().filter(|peer| held(peer)) {
            peer.lane.moved(now.at);
        }
    }

    /// Sends the certificate of an epoch's end to a peer that executed the last sequence of the
    /// epoch before this one. A peer that is further behind fetches records first.
    fn show_the_end_of_its_epoch(&mut self, now: Now, to: NodeId, status: &Status) {
        let waits = status.epoch.next() == self.epoch.validators.epoch
            && status.executed >= self.epoch.opening.sequence;
        // Members of this epoch or the one before get it, each once in a while.
        let known = self.epoch.validators.member(to).is_some()
            || self.epoch.previous.as_ref().is_some_and(|previous| previous.member(to).is_some());
        let told = self
            .peers
            .shown
            .get(&to)
            .is_some_and(|shown| !shown.is_due(now.at, self.timing.patience));
        if !waits || !known || told || mutant!(RepairOff) {
            return;
        }
        if let Some(certificate) = self.epoch.opened_by.clone() {
            self.peers.shown.entry(to).or_default().resent(now.at);
            self.send(Recipient::One(to), Message::Stable(certificate));
        }
    }

    /// Resends whatever a peer that makes no progress lacks.
    fn resend(&mut self, now: Now, position: usize, to: NodeId) {
        if mutant!(RepairOff) {
            return;
        }
        let patience = self.timing.patience;
        let Some(peer) = self.peers.members.get(position) else { return };
        let Some((status, _)) = &peer.status else { return };
        let mut messages = Vec::new();
        let lasted = now.at.saturating_sub(self.view.round_since) >= patience;
        let progress = peer.progress.is_due(now.at, patience) && lasted;
        if progress {
            messages.extend(self.lacking_in_its_view(now.at, status, to));
        }
        let vertices = self.lacking_of_own_lane(now.at, position);
        let checkpoint = peer
            .checkpoint
            .is_due(now.at, patience)
            .then(|| self.lacking_checkpoint(status))
            .flatten()
            .filter(|lacking| peer.checkpoint.is_due(now.at, time_of(encode(lacking).len())));
        let Some(peer) = self.peers.members.get_mut(position) else { return };
        if !messages.is_empty() {
            peer.progress.resent(now.at);
        }
        if let Some(first @ (Message::NewView(_) | Message::ViewChange(_))) = messages.first() {
            let backoff = peer.progress.backoff(time_of(encode(first).len()));
            self.view.resends.insert(to, now.at + backoff);
        }
        if let Some(last) = vertices.last() {
            peer.lane.resent(now.at);
            peer.lost.above = peer.lost.above.max(last.header().height);
        }
        if checkpoint.is_some() {
            peer.checkpoint.resent(now.at);
        }
        let vertices = vertices.iter().map(|vertex| Message::Vertex(vertex.shared()));
        for message in messages.into_iter().chain(vertices).chain(checkpoint) {
            self.send(Recipient::One(to), message);
        }
    }

    /// The messages that a peer lacks in its view: first NEW-VIEW, if its view has not begun, or
    /// VIEW-CHANGE, if the peer has to begin the view; then votes of its sequence.
    fn lacking_in_its_view(&self, now: Duration, status: &Status, to: NodeId) -> Vec<Message> {
        let mut messages = Vec::new();
        let begun = status.view == self.view.number && status.active;
        let is_time = self.view.resends.get(&to).is_none_or(|next| now >= *next);
        if !begun && is_time && status.signs && status.view <= self.view.number {
            if let Some(new_view) = &self.view.new_view {
                messages.push(Message::NewView(Arc::clone(new_view)));
            } else if let Some(change) = self
                .view
                .change
                .as_ref()
                .filter(|_| status.view == self.view.number && to == self.leader())
            {
                messages.push(Message::ViewChange(Arc::clone(change)));
            }
        }
        if status.view == self.view.number && status.executed == self.chain.state.sequence {
            if let Some(proposed) = self.view.round.proposed.as_ref().filter(|_| self.leads()) {
                messages.push(Message::PrePrepare {
                    proposal: proposed.proposal.clone(),
                    vote: proposed.vote.clone(),
                });
            }
            let own =
                self.view.round.own.iter().filter(|vote| vote.ballot.phase != Phase::PrePrepare);
            messages.extend(own.cloned().map(Message::Vote));
        }
        messages
    }

    /// The height of the newest vertex of this node's lane.
    fn newest_own(&self) -> Height {
        self.own_lane().map_or(Height(0), |(_, lane)| lane.tip().height)
    }

    /// The vertices of this node's lane that it is time to send to a peer again.
    fn lacking_of_own_lane(&self, now: Duration, position: usize) -> Vec<Arc<CheckedVertex>> {
        let (Some((own, lane)), Some(peer)) = (self.own_lane(), self.peers.members.get(position))
        else {
            return Vec::new();
        };
        let Some(tip) = peer.acknowledged.get(own).filter(|tip| lane.holds(**tip)) else {
            return Vec::new();
        };
        let lost = lane
            .above(tip.height.max(peer.lost.above))
            .take_while(|vertex| vertex.header().height <= peer.lost.up_to);
        let lost: Vec<_> = lost.take(RESENT_VERTICES).cloned().collect();
        if !lost.is_empty() {
            return lost;
        }
        // As many as a slow link brings within the patience, and one at least.
        let patience = self.timing.patience;
        let mut time = Duration::ZERO;
        let late = lane.above(tip.height).take(RESENT_VERTICES).take_while(|vertex| {
            let fits = time < patience;
            if fits {
                time += mutants::time_on_a_slow_link(time_of(vertex.body_bytes()));
            }
            fits
        });
        let late: Vec<_> = late.cloned().collect();
        if peer.lane.is_due(now, patience.max(time)) { late } else { Vec::new() }
    }

    /// The stable checkpoint, or this node's checkpoint that may become stable.
    fn lacking_checkpoint(&self, status: &Status) -> Option<Message> {
        let checkpoints = &self.epoch.checkpoints;
        let stable = checkpoints
            .stable
            .as_ref()
            .filter(|stable| stable.state.epoch == self.epoch.validators.epoch);
        if let Some(stable) = stable.filter(|stable| status.stable < stable.state.sequence) {
            return Some(Message::Stable(Arc::clone(stable)));
        }
        let own = checkpoints
            .own
            .as_ref()
            .filter(|own| own.state.epoch == self.epoch.validators.epoch)?;
        (status.stable < own.state.sequence).then(|| Message::Checkpoint(own.clone()))
    }
}

/// The time that so many late bytes have before they are sent again.
fn time_of(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64) / RESENT_RATE
}
