#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use super::*;
use crate::message::{MAX_FETCHED_BYTES, VERTEX_BYTES};
use cretoai_types::{
    Domain, Epoch, MAX_BODY, MAX_PAYLOADS, NodeId, Payload, PublicKey, Signature, Signer,
};

/// The encoded length of a payload without data.
const EMPTY_PAYLOAD: usize = 29;

struct Nobody(PublicKey);

impl Signer for Nobody {
    fn public_key(&self) -> &PublicKey {
        &self.0
    }

    fn sign(&self, _: &[u8]) -> Signature {
        Signature::from([0; Signature::SIZE])
    }
}

/// The vertex after `previous`; another `branch` is another vertex.
fn after(previous: Tip, branch: u64) -> Arc<CheckedVertex> {
    heavy_after(previous, branch, 0, 0)
}

/// The same with a number of payloads of this encoded length.
fn heavy_after(previous: Tip, branch: u64, payloads: usize, bytes: usize) -> Arc<CheckedVertex> {
    let payload = |key: usize| Payload {
        key: (key as u64).to_be_bytes().repeat(2).try_into().unwrap(),
        valid_until_ms: 1,
        topic: None,
        data: vec![0; bytes.saturating_sub(EMPTY_PAYLOAD)],
    };
    let payloads = (0..payloads).map(payload).collect();
    let signer = Nobody(PublicKey::from([0; PublicKey::SIZE]));
    let domain = Domain { chain_id: Hash::ZERO, epoch: Epoch(0) };
    Arc::new(CheckedVertex::seal(
        &domain,
        &signer,
        NodeId(0),
        previous,
        Vec::new(),
        branch,
        payloads,
        Vec::new(),
    ))
}

fn heavy_chain(
    branch: u64,
    count: usize,
    payloads: usize,
    bytes: usize,
) -> Vec<Arc<CheckedVertex>> {
    let mut tip = Tip::default();
    let next = std::iter::repeat_with(|| {
        let vertex = heavy_after(tip, branch, payloads, bytes);
        tip = vertex.tip();
        vertex
    });
    next.take(count).collect()
}

/// The answer of a store that holds `branches` to a request by hash: vertices from the top
/// down.
fn answer(
    branches: &[Vec<Arc<CheckedVertex>>],
    tip: Tip,
    above: Height,
) -> Vec<Arc<CheckedVertex>> {
    let all = || branches.iter().flatten();
    let (mut tip, mut bytes, mut found) = (tip, 0, Vec::new());
    while tip.height > above && bytes <= MAX_FETCHED_BYTES {
        let Some(vertex) = all().find(|vertex| vertex.id() == tip.id) else { break };
        bytes += vertex.header().payload_bytes as usize + VERTEX_BYTES;
        found.push(Arc::clone(vertex));
        tip = Tip { height: Height(tip.height.0 - 1), id: vertex.header().parent };
    }
    found
}

/// How many requests bring a lane to a named tip, if that ever happens.
fn requests_until_held(
    lane: &mut Lane,
    named: Tip,
    store: &[Vec<Arc<CheckedVertex>>],
) -> Option<usize> {
    for requests in 0..100 {
        lane.want(named);
        if lane.holds(named) {
            return Some(requests);
        }
        let needed = lane.needed()?;
        let above = if lane.is_forked() { lane.decided() } else { lane.tip() };
        for vertex in answer(store, needed, above.height) {
            lane.offer(vertex, ROOM);
        }
    }
    None
}

fn chain(from: Tip, branch: u64, count: usize) -> Vec<Arc<CheckedVertex>> {
    let mut tip = from;
    let next = std::iter::repeat_with(|| {
        let vertex = after(tip, branch);
        tip = vertex.tip();
        vertex
    });
    next.take(count).collect()
}

fn heights(offer: &Offer) -> Vec<u64> {
    let Offer::Extended(vertices) = offer else { return Vec::new() };
    vertices.iter().map(|v| v.header().height.0).collect()
}

const ROOM: usize = 256;

#[test]
fn vertices_in_any_order_make_one_chain() {
    let mut lane = Lane::default();
    let a = chain(Tip::default(), 1, 4);
    assert_eq!(lane.offer(a[2].clone(), ROOM), Offer::Waits);
    assert_eq!(lane.offer(a[1].clone(), ROOM), Offer::Waits);
    assert_eq!(lane.offer(a[1].clone(), ROOM), Offer::Known, "a second time");
    assert_eq!(heights(&lane.offer(a[0].clone(), ROOM)), [1, 2, 3]);
    assert_eq!(heights(&lane.offer(a[3].clone(), ROOM)), [4]);
    assert_eq!(lane.offer(a[0].clone(), ROOM), Offer::Known);
    assert_eq!((lane.tip(), lane.undecided()), (a[3].tip(), 4));
}

#[test]
fn the_first_vertex_of_a_slot_stays_and_another_is_a_fork() {
    let mut lane = Lane::default();
    let (a, b) = (chain(Tip::default(), 1, 3), chain(Tip::default(), 2, 3));
    a.iter()
        .for_each(|v| assert_eq!(lane.offer(v.clone(), ROOM), Offer::Extended(vec![v.clone()])));
    assert_eq!(lane.offer(b[0].clone(), ROOM), Offer::Fork);
    assert_eq!(lane.offer(b[2].clone(), ROOM), Offer::Fork);
    assert!(lane.contradicts(b[1].tip()) && !lane.contradicts(a[1].tip()));
    assert_eq!(lane.offer(after(b[2].tip(), 2), ROOM), Offer::Known, "its parent is not ours");
    assert_eq!(lane.tip(), a[2].tip());
}

#[test]
fn a_waiting_vertex_of_another_branch_is_dropped() {
    let mut lane = Lane::default();
    let (a, b) = (chain(Tip::default(), 1, 3), chain(Tip::default(), 2, 3));
    assert_eq!(lane.offer(b[1].clone(), ROOM), Offer::Waits);
    assert_eq!(lane.offer(a[2].clone(), ROOM), Offer::Waits);
    assert_eq!(heights(&lane.offer(a[0].clone(), ROOM)), [1]);
    assert_eq!(heights(&lane.offer(a[1].clone(), ROOM)), [2, 3]);
}

#[test]
fn a_lane_holds_no_more_than_it_has_room_for() {
    let mut lane = Lane::default();
    let a = chain(Tip::default(), 1, 200);
    assert_eq!(heights(&lane.offer(a[0].clone(), 2)), [1]);
    assert_eq!(heights(&lane.offer(a[1].clone(), 2)), [2]);
    assert_eq!(lane.offer(a[2].clone(), 2), Offer::Known);
    let waiting =
        a.iter().skip(3).filter(|v| lane.offer((*v).clone(), ROOM) == Offer::Waits).count();
    assert_eq!(waiting, MAX_WAITING);
}

#[test]
fn deciding_forgets_what_is_below_and_keeps_what_is_above() {
    let mut lane = Lane::default();
    let a = chain(Tip::default(), 1, 4);
    a.iter().for_each(|v| assert!(matches!(lane.offer(v.clone(), ROOM), Offer::Extended(_))));
    assert_eq!(lane.between(a[2].tip()).unwrap().count(), 3);
    lane.decide(a[2].tip());
    assert_eq!((lane.decided(), lane.tip(), lane.undecided()), (a[2].tip(), a[3].tip(), 1));
    assert_eq!(lane.offer(a[1].clone(), ROOM), Offer::Known);
    assert_eq!(
        lane.offer(after(a[0].tip(), 9), ROOM),
        Offer::Known,
        "a fork below the decided tip is of no use"
    );
    assert_eq!(lane.between(a[3].tip()).unwrap().count(), 1);
    assert!(lane.between(a[1].tip()).is_none());
    assert!(lane.between(Tip { height: Height(u64::MAX), id: Hash::ZERO }).is_none());
}

#[test]
fn a_named_fork_takes_the_place_of_the_first_chain_once_it_is_complete() {
    let mut lane = Lane::default();
    let a = chain(Tip::default(), 1, 5);
    let b = chain(a[0].tip(), 2, 3);
    a.iter().for_each(|v| assert!(matches!(lane.offer(v.clone(), ROOM), Offer::Extended(_))));
    assert!(lane.want(b[2].tip()).is_empty());
    assert_eq!(lane.needed(), Some(b[2].tip()));
    assert!(lane.is_forked());
    assert_eq!(lane.offer(b[2].clone(), ROOM), Offer::Fork);
    assert_eq!(lane.offer(b[0].clone(), ROOM), Offer::Fork);
    assert_eq!(lane.needed(), Some(b[1].tip()), "the one between is needed");
    assert_eq!(lane.tip(), a[4].tip(), "nothing is given up before");
    assert_eq!(
        heights(&lane.offer(b[1].clone(), ROOM)),
        [2, 3, 4],
        "the common one was held already"
    );
    assert!(lane.holds(b[2].tip()) && lane.holds(a[0].tip()) && !lane.holds(a[1].tip()));
    assert_eq!(lane.needed(), None);
}

#[test]
fn a_branch_that_was_voted_for_is_kept_beside_another_one_until_it_is_decided() {
    let mut lane = Lane::default();
    let a = chain(Tip::default(), 1, 5);
    let b = chain(a[0].tip(), 2, 3);
    a.iter().for_each(|v| assert!(matches!(lane.offer(v.clone(), ROOM), Offer::Extended(_))));
    lane.pin(a[4].tip());
    // A later view proposes the other branch, which takes the chain's place.
    assert!(lane.want(b[2].tip()).is_empty());
    b.iter().rev().for_each(|v| drop(lane.offer(v.clone(), ROOM)));
    assert!(lane.holds(b[2].tip()) && !lane.holds(a[4].tip()));
    assert_eq!(lane.beside(), 4, "what leads to the pinned tip and is not in the chain");
    // A still later view proposes the first branch again. Nothing has to be fetched or written
    // again.
    assert!(lane.want(a[4].tip()).is_empty());
    assert!(lane.holds(a[4].tip()), "it was kept");
    assert_eq!(lane.needed(), None);
    lane.decide(a[4].tip());
    assert_eq!(lane.beside(), 0);
}

#[test]
fn a_named_tip_that_comes_by_itself_takes_nothing_away_that_stands_on_it() {
    let mut lane = Lane::default();
    let a = chain(Tip::default(), 1, 3);
    let b = chain(Tip::default(), 2, 1);
    assert_eq!(lane.offer(a[1].clone(), ROOM), Offer::Waits);
    assert!(lane.want(a[0].tip()).is_empty());
    assert_eq!(heights(&lane.offer(a[0].clone(), ROOM)), [1, 2]);
    assert_eq!(lane.offer(b[0].clone(), ROOM), Offer::Fork);
    assert_eq!(lane.tip(), a[1].tip());
}

#[test]
fn many_forks_do_not_keep_the_needed_one_out() {
    let mut lane = Lane::default();
    let (a, b) = (chain(Tip::default(), 1, 1), chain(Tip::default(), 2, 2));
    assert!(matches!(lane.offer(a[0].clone(), ROOM), Offer::Extended(_)));
    lane.want(b[1].tip());
    for branch in 10..40 {
        lane.offer(after(Tip::default(), branch), ROOM);
        lane.offer(after(b[0].tip(), branch), ROOM);
    }
    assert!(!matches!(lane.offer(b[1].clone(), ROOM), Offer::Extended(_)));
    assert_eq!(heights(&lane.offer(b[0].clone(), ROOM)), [1, 2]);
    assert_eq!(lane.tip(), b[1].tip());
}

#[test]
fn what_waited_counts_when_it_is_named() {
    let mut lane = Lane::default();
    let b = chain(Tip::default(), 2, 2);
    assert_eq!(lane.offer(b[1].clone(), ROOM), Offer::Waits);
    assert!(lane.want(b[1].tip()).is_empty());
    assert_eq!(heights(&lane.offer(b[0].clone(), ROOM)), [1, 2]);
    assert!(lane.want(b[1].tip()).is_empty(), "it is held");
    lane.decide(b[1].tip());
    assert!(lane.want(b[0].tip()).is_empty(), "it is decided");
    assert_eq!(lane.needed(), None);
}

#[test]
fn whatever_fits_a_cut_can_be_fetched_by_all_who_lack_it() {
    // The test uses the heaviest vertices, many payloads, and few payloads, each as many as one
    // cut takes.
    for (payloads, bytes) in [(MAX_PAYLOADS, 128), (2, 128 * 1024), (1, 100_000), (1_024, 31)] {
        let branch = heavy_chain(1, 64, payloads, bytes);
        let mut full = Lane::default();
        for vertex in &branch {
            full.offer(Arc::clone(vertex), ROOM);
        }
        let named = full.highest_that_fits(Height(64));
        assert!(named.height > Height(0) && !full.is_too_heavy(named));
        let mut empty = Lane::default();
        let requests = requests_until_held(&mut empty, named, std::slice::from_ref(&branch));
        assert!(requests.is_some_and(|n| n <= 2), "{payloads} payloads: {requests:?}");
    }
}

#[test]
fn a_cut_that_names_more_than_fits_is_refused_by_all_and_not_collected() {
    for (payloads, bytes) in [(1, 128 * 1024), (MAX_PAYLOADS, 30)] {
        let branch = heavy_chain(1, 64, payloads, bytes);
        let named = branch[63].tip();
        let mut fed_from_above = Lane::default();
        fed_from_above.want(named);
        for vertex in branch.iter().rev() {
            fed_from_above.offer(Arc::clone(vertex), ROOM);
        }
        assert!(!fed_from_above.holds(named));
        assert!(fed_from_above.is_too_heavy(named), "what came is too much already");
        assert_eq!(fed_from_above.needed(), None, "and it is not looked for any more");
        let held = fed_from_above.wanted.as_ref().unwrap();
        let bytes: usize = held.candidates.values().flatten().map(|v| v.weight()).sum();
        assert!(bytes <= MAX_CUT_BYTES + MAX_CANDIDATE_BYTES);
        let mut broadcast = Lane::default();
        for vertex in &branch {
            broadcast.offer(Arc::clone(vertex), ROOM);
        }
        let tip = broadcast.tip();
        assert!(tip.height < Height(64) || broadcast.is_too_heavy(tip));
    }
}

#[test]
fn of_two_stored_branches_the_named_one_can_always_be_fetched() {
    for depth in [8, 9, 12, 16] {
        let (x, y) = (heavy_chain(1, depth, 1, 128 * 1024), heavy_chain(2, depth, 1, 128 * 1024));
        let named = x[depth - 1].tip();
        for shown in [true, false] {
            let mut lane = Lane::default();
            for vertex in y.iter().filter(|_| shown) {
                lane.offer(Arc::clone(vertex), ROOM);
            }
            let store = [y.clone(), x.clone()];
            let requests = requests_until_held(&mut lane, named, &store);
            assert!(requests.is_some_and(|n| n <= 3), "depth {depth}: {requests:?}");
        }
    }
}

#[test]
fn a_vertex_always_fits_where_sealing_is_allowed() {
    // With payloads of 100 bytes a first vertex of some sizes leaves room for two bodies, but
    // not for one vertex of the greatest weight.
    for first in 1..MAX_PAYLOADS {
        let mut lane =
            Lane { bytes: heavy_after(Tip::default(), 1, first, 128).weight(), ..Lane::default() };
        let full = heavy_after(Tip::default(), 1, MAX_PAYLOADS, 128).weight();
        assert_eq!(full, CheckedVertex::MAX_WEIGHT);
        while lane.has_room_for_bytes() {
            lane.bytes += full;
            assert!(lane.bytes <= MAX_CHAIN_BYTES, "a first vertex of {first} payloads");
        }
    }
    const { assert!(MAX_CUT_BYTES >= CheckedVertex::MAX_WEIGHT) };
    const { assert!(MAX_CUT_BYTES <= MAX_CHAIN_BYTES) };
    const { assert!(MAX_CUT_PAYLOADS >= MAX_PAYLOADS && MAX_BODY <= MAX_CUT_BYTES) };
}
