//! The model of one proposal from the future, on the fast path.
//!
//! Any correct clock may run ahead and be corrected at any time. A heartbeat may be arbitrarily
//! old, and a Byzantine member reports any clock and any PREPARE. The rules on time only restrict
//! votes that [`crate::view_change`] allows, so agreement needs no new check.

use crate::mutation::Mutation;
use crate::report::Narrate;
use crate::votes::{Committee, FastPath, Prepared};
use stateright::{Model, Property};

/// A committee with as many Byzantine members as it tolerates.
#[derive(Clone, Debug)]
pub struct ClockModel {
    committee: Committee,
    mutation: Mutation,
}

/// Sets of correct nodes, one bit each.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct State {
    ahead: u8,
    ever_ahead: u8,
    voted: u8,
}

/// A step of one correct node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Its clock runs ahead, or is corrected.
    Toggle(usize),
    /// It votes for the proposal, as a fresh one or as the choice of a NEW-VIEW.
    Vote(usize),
}

impl ClockModel {
    /// A model of `members` validators.
    #[must_use]
    pub fn new(members: u8, mutation: Mutation) -> Self {
        let byzantine: Vec<u8> = (0..(members - 1) / 3).collect();
        Self { committee: Committee::new(members, &byzantine, 0, 1, 1), mutation }
    }

    /// Sets the votes that make a certificate.
    #[must_use]
    pub const fn with_quorum(mut self, quorum: u8) -> Self {
        self.committee.quorum = quorum;
        self
    }

    /// Whether the reports of some quorum make the proposal the choice of a NEW-VIEW.
    fn is_candidate(&self, state: &State) -> bool {
        let Committee { members, quorum, hostile, .. } = self.committee;
        let reports = quorum.min(state.voted.count_ones() as u8 + hostile);
        let reports = vec![Prepared::new(0, 0); reports.into()];
        FastPath::new(members, quorum, self.mutation).select(
            &reports,
            Prepared::NONE,
            self.mutation,
        ) != 0
    }

    /// Whether a quorum can have reported clocks that reach the proposal's time.
    fn is_attested(&self, state: &State) -> bool {
        state.ever_ahead.count_ones() >= self.committee.need()
    }

    fn may_vote(&self, state: &State, node: usize) -> bool {
        let as_fresh = state.ahead & 1 << node != 0
            && (self.is_attested(state) || self.mutation == Mutation::OwnClockOnly);
        as_fresh || (self.is_candidate(state) && self.mutation != Mutation::AwaitCandidate)
    }

    fn is_decided(&self, state: &State) -> bool {
        state.voted.count_ones() >= self.committee.need()
    }
}

impl Model for ClockModel {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        let nodes = self.committee.nodes();
        actions.extend(nodes.clone().map(Step::Toggle));
        actions.extend(nodes.filter(|node| self.may_vote(state, *node)).map(Step::Vote));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = *state;
        match step {
            Step::Toggle(node) => next.ahead ^= 1 << node,
            Step::Vote(node) => next.voted |= 1 << node,
        }
        next.ever_ahead |= next.ahead;
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::<Self>::always("q - f correct clocks reached a decided time", |model, it| {
                !model.is_decided(it) || model.is_attested(it)
            }),
            Property::<Self>::always("right clocks can vote for any choice", |model, it| {
                it.ahead != 0
                    || !model.is_candidate(it)
                    || model.committee.nodes().all(|node| model.may_vote(it, node))
            }),
        ];
        if self.mutation == Mutation::None {
            properties.push(Property::sometimes("the proposal is decided", Self::is_decided));
        }
        properties
    }
}

impl Narrate for ClockModel {
    fn narrate(&self, state: &State, step: &Step) -> String {
        let (node, what) = match *step {
            Step::Toggle(node) if state.ahead & 1 << node == 0 => (node, "sets its clock ahead"),
            Step::Toggle(node) => (node, "corrects its clock"),
            Step::Vote(node) => (node, "votes for the future time"),
        };
        format!("{} {what}", self.committee.honest[node])
    }
}
