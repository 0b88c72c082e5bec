//! The events that the engine's thread waits for, and their queue.
//!
//! The rule: no peer delays another. Each peer has one line for votes, one for hints, and one for
//! other messages. The lines are served in turn, votes more often. The transport's budget bounds how
//! much a peer may have in its lines, and each handled event gives its part of the budget back.
//! Votes begin a turn at once. Everything else may have to wait, so that one turn takes more of it.

use super::{fair_queue::Fair, signatures::Proven};
use crate::{sync::lock, transport::Budget};
use cretoai_consensus::{Message, Urgency};
use cretoai_types::{NodeId, Payload, Sequence, SignedReconfig};
use std::{
    collections::VecDeque,
    sync::{Condvar, Mutex, PoisonError},
    time::{Duration, Instant},
};

/// An event.
#[expect(clippy::large_enum_variant, reason = "most events are messages")]
pub(super) enum Event {
    /// A peer's message.
    Message {
        from: NodeId,
        message: Message,
        /// The result of verifying the message's signature on the reader.
        proven: Option<Proven>,
        _budget: Budget,
    },
    Connected(NodeId),
    /// The measured round trip to a peer.
    RoundTrip(NodeId, Duration),
    /// Payloads that came together.
    Submit(Vec<Payload>),
    Reconfigure(Box<SignedReconfig>),
    /// A client waits for the chain's time to move on.
    MoveTime,
    /// An operator allows a snapshot while this sequence is the newest.
    AllowSnapshot(Sequence),
    /// A receipt waits for a proof of this sequence.
    Checkpoint(Sequence),
    /// Another node should lead.
    Resign,
    Stop,
}

#[derive(Clone, Copy)]
enum Line {
    Votes,
    /// Acknowledgements and heartbeats. No decision that is under way waits for them.
    Hints,
    Rest,
    Local,
}

/// The order in which the lines are served, one event each.
const ORDER: [Line; 7] =
    [Line::Votes, Line::Votes, Line::Local, Line::Votes, Line::Votes, Line::Rest, Line::Hints];

/// The most urgent kind of event that waits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Waiting {
    Nothing,
    Payloads,
    Data,
    Votes,
}

/// The times before which events other than votes begin no turn.
#[derive(Clone, Copy)]
pub(super) struct Held {
    /// For the payloads of clients.
    pub(super) payloads: Instant,
    /// For all others.
    pub(super) data: Instant,
}

impl Held {
    /// The same time for all of them.
    pub(super) const fn until(time: Instant) -> Self {
        Self { payloads: time, data: time }
    }
}

#[derive(Default)]
struct Lines {
    votes: Fair<NodeId, Event>,
    hints: Fair<NodeId, Event>,
    rest: Fair<NodeId, Event>,
    local: VecDeque<Event>,
    /// The number of submissions in `local`.
    submissions: usize,
    next: usize,
    closed: bool,
}

impl Lines {
    fn len(&self) -> usize {
        self.votes.len() + self.hints.len() + self.rest.len() + self.local.len()
    }

    fn waiting(&self) -> Waiting {
        match (self.votes.len(), self.len()) {
            (_, 0) => Waiting::Nothing,
            (_, all) if all == self.submissions => Waiting::Payloads,
            (0, _) => Waiting::Data,
            _ => Waiting::Votes,
        }
    }

    fn pop(&mut self) -> Option<Event> {
        for _ in 0..ORDER.len() {
            let line = ORDER.get(self.next).copied().unwrap_or(Line::Local);
            self.next = (self.next + 1) % ORDER.len();
            let event = match line {
                Line::Votes => self.votes.pop().map(|(_, event)| event),
                Line::Hints => self.hints.pop().map(|(_, event)| event),
                Line::Rest => self.rest.pop().map(|(_, event)| event),
                Line::Local => self.local.pop_front(),
            };
            if event.is_some() {
                self.submissions -= usize::from(matches!(event, Some(Event::Submit(_))));
                return event;
            }
        }
        None
    }
}

/// The queue of the engine's thread.
#[derive(Default)]
pub(super) struct Events {
    lines: Mutex<Lines>,
    filled: Condvar,
}

impl Events {
    /// Queues an event. Returns false once the engine's thread has ended.
    pub(super) fn push(&self, event: Event) -> bool {
        let mut lines = lock(&self.lines);
        if lines.closed {
            return false;
        }
        let before = lines.waiting();
        match event {
            Event::Message { from, ref message, .. } => {
                let line = match (message.urgency(), message) {
                    (
                        _,
                        Message::Acknowledge { .. }
                        | Message::AcknowledgeChanges { .. }
                        | Message::Status(_)
                        | Message::Heartbeat(_),
                    ) => &mut lines.hints,
                    (Urgency::Vote, _) => &mut lines.votes,
                    (Urgency::Data | Urgency::Bulk, _) => &mut lines.rest,
                };
                line.push(from, event);
            }
            event => {
                lines.submissions += usize::from(matches!(event, Event::Submit(_)));
                lines.local.push_back(event);
            }
        }
        // The engine's thread was already woken for events that are as urgent as this one.
        let presses_more = lines.waiting() > before;
        drop(lines);
        if presses_more {
            self.filled.notify_one();
        }
        true
    }

    /// Returns the next event, or nothing if none arrives within the limit. Unless a vote waits,
    /// other events are held back, so that one turn takes several of them.
    pub(super) fn wait(&self, limit: Duration, held: Held) -> Option<Event> {
        let until = Instant::now() + limit;
        let mut lines = lock(&self.lines);
        loop {
            let end = match lines.waiting() {
                Waiting::Nothing => until,
                Waiting::Payloads => until.min(held.payloads),
                Waiting::Data => until.min(held.data),
                Waiting::Votes => return lines.pop(),
            };
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return lines.pop();
            }
            (lines, _) =
                self.filled.wait_timeout(lines, left).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// The next event, if one is there.
    pub(super) fn take(&self) -> Option<Event> {
        lock(&self.lines).pop()
    }

    /// Drops the events of a peer.
    pub(super) fn forget(&self, peer: NodeId) {
        let mut lines = lock(&self.lines);
        lines.votes.forget(peer);
        lines.hints.forget(peer);
        lines.rest.forget(peer);
    }

    /// How many events wait.
    pub(super) fn len(&self) -> usize {
        lock(&self.lines).len()
    }

    /// Takes no more events, and drops the waiting ones.
    pub(super) fn close(&self) {
        let forgotten =
            std::mem::replace(&mut *lock(&self.lines), Lines { closed: true, ..Lines::default() });
        drop(forgotten);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use cretoai_types::Epoch;
    use std::sync::Arc;
    use tokio::sync::Semaphore;

    fn message(from: u32, message: Message, budget: &Arc<Semaphore>) -> Event {
        let permit = Arc::clone(budget).try_acquire_many_owned(1).unwrap();
        let _budget = Budget::of(permit);
        Event::Message { from: NodeId(from), message, proven: None, _budget }
    }

    /// Each of another urgency, as the message itself says.
    fn vote() -> Message {
        let vote = Message::FetchRecords { epoch: Epoch(0), from: Sequence(1) };
        assert_eq!(vote.urgency(), Urgency::Vote);
        vote
    }

    #[test]
    fn votes_of_others_pass_a_flood_and_nothing_starves() {
        let budget = Arc::new(Semaphore::new(4_000));
        let events = Events::default();
        for _ in 0..3_000 {
            events.push(message(1, vote(), &budget));
        }
        events.push(message(2, vote(), &budget));
        events.push(Event::Connected(NodeId(9)));
        let mut came = vec![];
        for _ in 0..6 {
            match events.take() {
                Some(Event::Message { from, .. }) => came.push(from.0),
                Some(Event::Connected(peer)) => came.push(peer.0),
                _ => panic!("nothing came"),
            }
        }
        assert!(came.contains(&2) && came.contains(&9), "{came:?}");
        assert_eq!(events.len(), 2_996);
        // A closed queue gives the budgets back.
        events.close();
        assert_eq!(budget.available_permits(), 4_000);
        assert!(!events.push(Event::Resign));
        assert!(events.wait(Duration::from_millis(1), Held::until(Instant::now())).is_none());
    }

    #[test]
    fn an_acknowledgement_begins_no_turn_of_its_own() {
        let budget = Arc::new(Semaphore::new(1));
        let events = Events::default();
        let (began, soon) = (Instant::now(), Duration::from_millis(20));
        let hint = Message::Acknowledge { epoch: Epoch(0), tips: Vec::new() };
        events.push(message(1, hint, &budget));
        let waited = events.wait(Duration::from_secs(60), Held::until(began + soon));
        assert!(matches!(waited, Some(Event::Message { .. })) && began.elapsed() >= soon);
    }

    #[test]
    fn payloads_have_a_time_of_their_own_and_hold_nothing_else_back() {
        let events = Events::default();
        let (began, soon, late) =
            (Instant::now(), Duration::from_millis(20), Duration::from_secs(60));
        events.push(Event::Submit(Vec::new()));
        let waited = events.wait(late, Held { payloads: began + soon, data: began });
        assert!(matches!(waited, Some(Event::Submit(_))) && began.elapsed() >= soon);
        events.push(Event::Submit(Vec::new()));
        events.push(Event::Stop);
        for _ in 0..2 {
            assert!(events.wait(late, Held { payloads: began + late, data: began }).is_some());
        }
        assert!(began.elapsed() < late);
    }

    #[test]
    fn data_waits_for_its_time_and_a_vote_for_nothing() {
        let budget = Arc::new(Semaphore::new(1));
        let events = Events::default();
        let (began, soon, late) =
            (Instant::now(), Duration::from_millis(20), Duration::from_secs(60));
        events.push(Event::Connected(NodeId(9)));
        let waited = events.wait(late, Held::until(began + soon));
        assert!(matches!(waited, Some(Event::Connected(_))) && began.elapsed() >= soon);
        std::thread::scope(|threads| {
            let waiting = threads.spawn(|| events.wait(late, Held::until(began + late)));
            events.push(Event::Connected(NodeId(9)));
            std::thread::sleep(soon);
            events.push(message(1, vote(), &budget));
            let first = waiting.join().unwrap();
            assert!(matches!(first, Some(Event::Message { .. })) && began.elapsed() < late);
        });
    }
}
