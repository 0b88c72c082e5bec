//! Heartbeats and acknowledgements under protocol 2, which omit the tips that a peer knows.
//!
//! A heartbeat has the tips of all lanes with undecided vertices. Every other lane is at the cut of
//! the sender's executed sequence. So each heartbeat is complete, and repairs whatever an
//! acknowledgement, which has only the changes, lost.

use crate::{
    engine::{Engine, Now, ViolationKind},
    message::{Heartbeat, Message, Status},
};
use cretoai_types::{Epoch, MAX_MEMBERS, NodeId, Sequence, Tip, mutants::mutant};
use std::time::Duration;

const _: () = assert!(MAX_MEMBERS < u32::BITS as usize, "one bit for each lane");

fn micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

impl Engine {
    /// The position and tip of each lane that has undecided vertices.
    fn undecided_tips(&self) -> impl Iterator<Item = (u8, Tip)> {
        let lanes = (0..).zip(&self.epoch.lanes).filter(|(_, lane)| lane.undecided() > 0);
        lanes.map(|(position, lane)| (position, lane.tip()))
    }

    /// This node's status in the form of its epoch's protocol.
    pub(super) fn heartbeat_message(&self, now: Now, status: Status) -> Message {
        if !self.runs_protocol_2() {
            return Message::Status(status);
        }
        let acknowledged = self.undecided_tips().map(|(_, tip)| tip).collect();
        Message::Heartbeat(Heartbeat {
            status: Status { acknowledged, ..status },
            lanes: self.undecided_tips().fold(0, |lanes, (position, _)| lanes | 1 << position),
            interval_us: micros(self.reported_interval()),
            hold_us: micros(self.budget_hold(now)),
            slow_path: self.process.fast_path.asks_for_commits,
        })
    }

    pub(in crate::engine) fn receive_heartbeat(&mut self, now: Now, from: NodeId, beat: Heartbeat) {
        let Heartbeat { mut status, lanes, interval_us, hold_us, slow_path } = beat;
        let position = self.position(from).filter(|_| status.epoch == self.epoch.validators.epoch);
        let Some(position) = position else { return self.receive_status(now, from, status) };
        let fits = lanes.checked_shr(self.epoch.lanes.len() as u32) == Some(0);
        if !fits || lanes.count_ones() as usize != status.acknowledged.len() {
            return self.violation(from, ViolationKind::Malformed);
        }
        let cut = self.cut_of(status.executed).filter(|_| !mutant!(OmittedTipsStale)).cloned();
        let Some(peer) = self.peers.members.get_mut(position) else { return };
        // A peer at a sequence whose cut is unknown here catches up, or this node does.
        let mut tips = cut.unwrap_or_else(|| peer.acknowledged.clone());
        let listed = tips.iter_mut().enumerate().filter(|(position, _)| lanes >> position & 1 == 1);
        listed.zip(&status.acknowledged).for_each(|((_, tip), listed)| *tip = *listed);
        status.acknowledged = tips;
        peer.asks_for_commits = slow_path;
        let interval = Duration::from_micros(interval_us.into());
        if std::mem::replace(&mut peer.decision_interval, interval) != interval {
            self.follow_the_network();
        }
        if from == self.leader() {
            self.leader_holds(now, Duration::from_micros(hold_us.into()));
        }
        self.receive_status(now, from, status);
    }

    /// The cut of the executed sequence, or of the next one if this node has prepared it.
    fn cut_of(&self, sequence: Sequence) -> Option<&Vec<Tip>> {
        let (state, round) = (&self.chain.state, &self.view.round);
        let prepared = round.proposed.as_ref().filter(|_| round.prepared().is_some());
        let next = prepared.map(|it| &it.proposal).filter(|next| next.sequence == sequence);
        if sequence == state.sequence { Some(&state.tips) } else { next.map(|next| &next.cut) }
    }

    /// The message that acknowledges `tips` to a leader that was last sent `told`.
    pub(in crate::engine) fn acknowledgement(
        &self,
        told: &[Tip],
        tips: Vec<Tip>,
    ) -> Option<Message> {
        let epoch = self.epoch.validators.epoch;
        if !self.runs_protocol_2() {
            return Some(Message::Acknowledge { epoch, tips });
        }
        let changed = |(position, tip): &(u8, Tip)| told.get(usize::from(*position)) != Some(tip);
        let tips: Vec<_> = self.undecided_tips().filter(changed).collect();
        (!tips.is_empty()).then_some(Message::AcknowledgeChanges { epoch, tips })
    }

    pub(in crate::engine) fn receive_changes(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        changes: Vec<(u8, Tip)>,
    ) {
        let peer = self.peer(from).filter(|_| epoch == self.epoch.validators.epoch);
        let Some(mut tips) = peer.map(|peer| peer.acknowledged.clone()) else { return };
        for (position, changed) in changes {
            let Some(tip) = tips.get_mut(usize::from(position)) else {
                return self.violation(from, ViolationKind::Malformed);
            };
            *tip = changed;
        }
        self.receive_acknowledgement(from, epoch, tips);
    }
}
