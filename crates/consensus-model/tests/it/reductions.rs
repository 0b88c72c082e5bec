//! The reductions lose nothing: with and without them the same sets of certificates come about.

use cretoai_consensus_model::mutation::Mutation;
use cretoai_consensus_model::view_change::{State, ViewChangeModel};
use cretoai_consensus_model::votes::{bits, digest, origin};
use stateright::Model;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

/// The choice of liars, and for each view and sequence what is prepared, decided and decided fast.
/// Of two digests of one origin, the one that is certified in the lower view is named the first.
/// Only the fast path ever certifies both, which is asserted.
type Certificates = (u8, Vec<(u8, u8, u8)>);

fn certificates(model: &ViewChangeModel, state: &State) -> Certificates {
    let committee = model.committee(state);
    let named = |sequence: u8, set: u8| {
        assert!(set.count_ones() <= 1, "two digests certified in one view");
        bits(set).fold(0u8, |all, certified| {
            let first = (0..committee.views)
                .flat_map(|view| bits(state.votes.prepared(committee, view, sequence)))
                .find(|other| origin(*other) == origin(certified));
            all | 1 << digest(origin(certified), u8::from(first != Some(certified)))
        })
    };
    let places = (0..committee.views)
        .flat_map(|view| (1..=committee.sequences).map(move |sequence| (view, sequence)));
    let found = places.map(|(view, sequence)| {
        let votes = &state.votes;
        (
            named(sequence, votes.prepared(committee, view, sequence)),
            named(sequence, votes.committed_in(committee, view, sequence)),
            named(sequence, votes.fast_in(committee, view, sequence)),
        )
    });
    for sequence in 1..=committee.sequences {
        let ever = (0..committee.views)
            .fold(0u8, |all, view| all | state.votes.prepared(committee, view, sequence));
        assert!(
            committee.fast.is_some()
                || (0..committee.views).all(|view| (ever >> (2 * view) & 3) != 3),
            "two digests of one origin certified"
        );
    }
    (state.case, found.collect())
}

/// Every set of certificates that is reached, and the number of states.
fn reached(model: &ViewChangeModel) -> (HashSet<Certificates>, usize) {
    // Fingerprints are enough to know a state again, and take a twentieth of the memory.
    let hasher = RandomState::new();
    let mut pending = model.init_states();
    let mut seen: HashSet<u64> = pending.iter().map(|state| hasher.hash_one(state)).collect();
    let mut found = HashSet::new();
    while let Some(state) = pending.pop() {
        found.insert(certificates(model, &state));
        pending.extend(
            model.next_states(&state).into_iter().filter(|next| seen.insert(hasher.hash_one(next))),
        );
    }
    (found, seen.len())
}

fn assert_nothing_is_lost(members: u8, views: u8, sequences: u8) {
    let (reduced, few) = reached(&ViewChangeModel::new(members, views, sequences, Mutation::None));
    let (all, many) =
        reached(&ViewChangeModel::new(members, views, sequences, Mutation::None).unreduced());
    assert!(few * 2 < many, "{few} states of {many}");
    assert_eq!(reduced, all);
    assert!(all.len() > 50, "only {} sets of certificates", all.len());
}

#[test]
fn two_views_of_two_sequences() {
    assert_nothing_is_lost(4, 2, 2);
}

#[test]
fn three_views_of_one_sequence() {
    assert_nothing_is_lost(4, 3, 1);
}

#[test]
fn five_validators() {
    assert_nothing_is_lost(5, 2, 1);
}

#[test]
fn the_fast_path() {
    let none = Mutation::None;
    for model in [ViewChangeModel::new(4, 2, 1, none), ViewChangeModel::crash(3, 1, none)] {
        let model = model.fast().strict();
        let (reduced, few) = reached(&model);
        let (all, many) = reached(&model.unreduced());
        assert!(few * 2 < many, "{few} states of {many}");
        assert_eq!(reduced, all);
    }
}
