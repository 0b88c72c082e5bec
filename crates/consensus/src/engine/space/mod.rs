//! Disk space: which members have it, and what the ledger accepts.
//!
//! The rule: the ledger accepts payloads only while a quorum has space. A member without space
//! counts as absent. For example, four members go on with one full disk, and that member catches
//! up later. With two full disks, all four refuse payloads, and still decide system items.
//!
//! All of this is local policy. A member that refuses a vertex behaves like one that never
//! received it, so safety depends on nothing here.

mod allowance;

use super::{Engine, Input, Now, Recipient, Turn, peer::Peer};
use crate::message::Message;
use allowance::Allowance;
pub use allowance::is_priority;
use cretoai_types::{
    Epoch, NodeId, Payload, Sequence, believed,
    mutants::{mutant, rule},
};
use std::{collections::BTreeMap, time::Duration};

/// An acknowledgement of this epoch reports that its sender's disk is full. It needs no protocol
/// version, because every release ignores the acknowledgements of another epoch.
const FULL_DISK: Epoch = Epoch(u64::MAX);

/// A member has space again once a heartbeat comes this long after its last report.
const REPORT_TTL: Duration = Duration::from_secs(1);

/// A member counts as absent after a silence of this many times T0. A shorter limit would refuse
/// payloads whenever one member is full and another one is busy.
const ABSENT_TIMEOUTS: u32 = 8;

/// A member counts as absent while it is more than this many sequences behind.
const MAX_LAG: u64 = 64;

/// The free space of a node's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// The node stores everything.
    #[default]
    Enough,
    /// Less than the reserve is free. The node stores only what `allowance` permits.
    Low,
    /// Less than the floor is free. The node stores nothing, and only sends heartbeats.
    Exhausted,
}

/// The payloads that a node accepts from clients, as far as disk space decides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Admission {
    /// This node and a quorum have space.
    #[default]
    All,
    /// The ledger is full, and some of the allowance for [`is_priority`] payloads is left.
    Priority,
    /// The node accepts no payload.
    Nothing,
}

/// The state of this node's disk, and its view of the ledger's.
#[derive(Debug, Default)]
pub(super) struct SpaceState {
    own: Space,
    /// Whether fewer members than a quorum have space.
    is_ledger_full: bool,
    /// The current epoch, and when this node first took a turn in it.
    epoch: Option<(Epoch, Duration)>,
    /// What each lane has stored here since the disk became full.
    allowances: BTreeMap<NodeId, Allowance>,
    /// What decided payloads have stored here beyond the allowances of their lanes.
    decided_bytes: usize,
    /// The cost of the priority payloads that this node has accepted since the ledger became full.
    priority_bytes: usize,
    /// The certified record that this node had no space for.
    refused_record: Option<Sequence>,
}

impl Peer {
    /// Whether the peer's newest heartbeat came with a report of a full disk.
    fn is_full(&self) -> bool {
        let heard = self.status.as_ref().map(|(_, came)| *came).unwrap_or_default();
        self.reported_full.is_some_and(|reported| heard < reported + REPORT_TTL)
    }
}

impl Engine {
    /// Tells the engine how much space its store has.
    pub fn set_space(&mut self, space: Space) {
        let state = &mut self.process.space;
        if std::mem::replace(&mut state.own, space) == space {
            return;
        }
        if space == Space::Enough {
            state.allowances.clear();
            state.decided_bytes = 0;
        }
        state.resume_fetching();
        self.process.status_due = true;
        self.view.election.look_again();
    }

    /// The payloads that this node accepts now.
    #[must_use]
    pub fn admission(&self) -> Admission {
        let state = &self.process.space;
        match (state.own, state.is_ledger_full) {
            (Space::Enough, false) => Admission::All,
            (Space::Enough | Space::Low, true) if self.has_priority_allowance() => {
                Admission::Priority
            }
            _ => Admission::Nothing,
        }
    }

    /// The members whose disks are full, including this node.
    pub fn full_members(&self) -> impl Iterator<Item = NodeId> {
        let members = self.epoch.validators.ids().zip(&self.peers.members);
        members.filter(|(id, peer)| self.is_full(*id, peer)).map(|(id, _)| id)
    }

    fn is_full(&self, id: NodeId, peer: &Peer) -> bool {
        if Some(id) == self.own_id() { self.lacks_space() } else { peer.is_full() }
    }

    const fn lacks_space(&self) -> bool {
        !matches!(self.process.space.own, Space::Enough)
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.process.space.own == Space::Exhausted && !mutant!(FloorIgnored)
    }

    pub(super) const fn is_ledger_full(&self) -> bool {
        self.process.space.is_ledger_full
    }

    /// Whether a client's payload may enter the pool.
    pub(super) fn admits(&mut self, payload: &Payload) -> bool {
        match self.admission() {
            Admission::All => true,
            Admission::Priority if is_priority(payload) => {
                self.charge_priority(payload);
                true
            }
            Admission::Priority | Admission::Nothing => false,
        }
    }

    /// Whether this node should hand over the lead, because it cannot store what it would propose.
    pub(super) fn lacks_space_to_lead(&self) -> bool {
        self.lacks_space()
            && (!self.is_ledger_full() || self.is_behind())
            && !mutant!(FullLeaderStays)
    }

    /// Reports a full disk. Each heartbeat repeats the report.
    pub(super) fn report_space(&mut self) {
        if self.lacks_space() && !mutant!(FullDiskUnreported) {
            self.send(Recipient::All, Message::Acknowledge { epoch: FULL_DISK, tips: Vec::new() });
        }
    }

    /// Notes a member's report of a full disk. Returns whether the message was one.
    pub(super) fn receive_space(&mut self, now: Now, from: NodeId, message: &Message) -> bool {
        if !matches!(message, Message::Acknowledge { epoch: FULL_DISK, .. }) {
            return false;
        }
        if let Some(peer) = self.position(from).and_then(|at| self.peers.members.get_mut(at)) {
            peer.reported_full = Some(now.at);
            self.observe_space(now);
        }
        true
    }

    /// Determines whether the ledger is full, and refuses the pooled payloads that cannot be stored.
    pub(super) fn observe_space(&mut self, now: Now) {
        let (is_full, state) = (self.quorum_lacks_space(now), &mut self.process.space);
        if std::mem::replace(&mut state.is_ledger_full, is_full) != is_full {
            state.priority_bytes = 0;
            state.resume_fetching();
            self.view.election.look_again();
        }
        if self.admission() == Admission::All || self.pool.payloads.is_empty() {
            return;
        }
        let keeps_priority = is_full && !self.is_exhausted();
        self.pool.bytes = 0;
        for pooled in std::mem::take(&mut self.pool.payloads) {
            if keeps_priority && is_priority(&pooled.payload) {
                self.pool.push(pooled.payload, pooled.since);
            } else {
                self.turn.refused.push(pooled.payload.id(self.config.chain_id));
            }
        }
    }

    /// Whether full disks are a reason why fewer than a quorum can store payloads.
    fn quorum_lacks_space(&mut self, now: Now) -> bool {
        let epoch = self.epoch.validators.epoch;
        let known = self.process.space.epoch.filter(|(known, _)| *known == epoch);
        let (_, entered) = *self.process.space.epoch.insert(known.unwrap_or((epoch, now.at)));
        if self.full_members().next().is_none() {
            return false;
        }
        let own = self.chain.state.sequence;
        let reported = self.others().filter_map(|peer| Some(peer.status.as_ref()?.0.executed.0));
        let head = believed(reported, self.quorum().w).unwrap_or(0).max(own.0);
        // A member whose volume has grown cannot vote before it has caught up.
        let votes = |signs: bool, executed: Sequence| {
            signs && rule!(LaggardHasSpace, executed.0.saturating_add(MAX_LAG) >= head)
        };
        let (mut full, mut with_space) = (0, 0);
        for (id, peer) in self.epoch.validators.ids().zip(&self.peers.members) {
            let is_own = Some(id) == self.own_id();
            // A member is not absent before it has had the time to send its first heartbeat.
            let (votes, heard) = match &peer.status {
                Some((status, came)) => (votes(status.signs, status.executed), *came),
                None => (!is_own || votes(true, own), entered),
            };
            if !is_own && self.silence(now, heard) >= self.timing.timeout * ABSENT_TIMEOUTS {
                continue;
            }
            let is_full = self.is_full(id, peer);
            full += usize::from(is_full);
            with_space += usize::from(!is_full && votes);
        }
        full > 0 && rule!(OneFullDiskStops, with_space < self.quorum().q)
    }

    /// Whether a node at the floor ignores an input. It handles only those that tell it of its
    /// peers, and repairs the loss of the others later, like that of a broken channel.
    pub(super) fn ignores(&self, input: &Input) -> bool {
        self.is_exhausted()
            && match input {
                Input::Message { message, .. } => !matches!(
                    message,
                    Message::Status(_)
                        | Message::Heartbeat(_)
                        | Message::Acknowledge { .. }
                        | Message::Recall
                        | Message::Recalled(_)
                ),
                Input::Connected(_) | Input::RoundTrip { .. } | Input::Submit(_) => false,
                Input::Resign => false,
                Input::Reconfigure(_) | Input::MoveTime | Input::Checkpoint(_) => true,
            }
    }

    /// The turn of a node at the floor. If it leads, its heartbeat asks for another leader.
    pub(super) fn end_exhausted_turn(&mut self, now: Now) -> Turn {
        let view = self.view.number;
        self.view.election.want = if self.leads() { view.next() } else { view };
        self.notice_work(now);
        self.heartbeat(now);
        self.write_mark();
        self.turn.wake = self.process.last_status.unwrap_or(now.at) + self.heartbeat_interval(now);
        std::mem::take(&mut self.turn)
    }
}
