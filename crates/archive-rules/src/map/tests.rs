use super::*;
use alloc::vec;

/// On the true chain, the chain hash after a record is its sequence. A place is a name.
type TestExtent = Extent<&'static str, u64>;

/// The name, the first and the last sequence of a part of the map.
type Part = (&'static str, u64, u64);

const GAP: &str = "gap";
/// What a fork adds to the chain hashes.
const FORK: u64 = 1000;

fn object(place: &'static str, rank: usize, first: u64, last: u64) -> TestExtent {
    Extent {
        place,
        kind: Kind::Object,
        first,
        last,
        before: Some(first - 1),
        after: Some(last),
        health: Health::Readable,
        is_inherited: false,
        rank,
    }
}

fn increment(place: &'static str, rank: usize, first: u64, last: u64) -> TestExtent {
    let kind = Kind::Increment(Vec::new());
    Extent { kind, before: None, after: None, ..object(place, rank, first, last) }
}

fn page(rank: usize, first: u64, last: u64) -> TestExtent {
    Extent { kind: Kind::Page, ..object("page", rank, first, last) }
}

fn missing(extent: TestExtent) -> TestExtent {
    Extent { health: Health::Missing, ..extent }
}

fn forked(extent: TestExtent) -> TestExtent {
    Extent { after: Some(extent.last + FORK), ..extent }
}

fn ledger(last: u64) -> Ledger<u64> {
    Ledger {
        first: 1,
        end: (last, last),
        epoch_ends: Vec::new(),
        cutoff: None,
        matched_cutoff: 0,
        expired: 0,
        accepted: Vec::new(),
    }
}

/// Returns the steps that map records, oldest first. A page has one object named "part" for each
/// record. The increment "bad" fails its read, and the increment "fork" has other chain hashes.
fn walk(
    ledger: Ledger<u64>,
    unrivalled: Vec<TestExtent>,
    others: Vec<TestExtent>,
) -> Vec<Step<&'static str, u64>> {
    let (mut walk, mut steps) = (Walk::new(ledger, unrivalled.into_iter(), others), Vec::new());
    for _ in 0..100 {
        match walk.step() {
            None => return steps,
            Some(Step::LoadPage(page)) => {
                walk.add((page.first..=page.last).map(|at| object("part", page.rank, at, at)));
            }
            Some(Step::ReadIncrement(mut extent, at)) => {
                match &mut extent.kind {
                    Kind::Increment(hashes) if extent.place != "bad" => {
                        hashes.push((at, if extent.place == "fork" { at + FORK } else { at }));
                        extent.before = Some(extent.first - 1);
                    }
                    _ => extent.health = Health::Unreadable,
                }
                walk.add([extent]);
            }
            Some(step) => steps.insert(0, step),
        }
    }
    unreachable!("the walk does not end");
}

fn parts(steps: Vec<Step<&'static str, u64>>) -> Vec<Part> {
    let part = |step: Step<&'static str, u64>| match step {
        Step::Supply(extent) => Some((extent.place, extent.first, extent.last)),
        Step::Gap(records) => Some((GAP, *records.start(), *records.end())),
        _ => None,
    };
    steps.into_iter().filter_map(part).collect()
}

fn map(ledger: Ledger<u64>, extents: Vec<TestExtent>) -> Vec<Part> {
    parts(walk(ledger, Vec::new(), extents))
}

/// Every object, missing object and increment within records 1 to 4.
fn all_extents(rank: usize) -> Vec<TestExtent> {
    let ranges = (1..=4).flat_map(|first| (first..=4).map(move |last| (first, last)));
    let kinds = |(first, last)| {
        let intact = object("object", rank, first, last);
        [missing(intact.clone()), intact, increment("increment", rank, first, last)]
    };
    ranges.flat_map(kinds).collect()
}

#[test]
fn each_record_is_mapped_once_and_is_readable_if_any_copy_is() {
    for one in all_extents(0) {
        for two in all_extents(1) {
            for three in all_extents(2) {
                let extents = vec![one.clone(), two.clone(), three];
                let mut is_readable = Vec::new();
                for step in walk(ledger(4), Vec::new(), extents.clone()) {
                    let (records, readable) = match step {
                        Step::Supply(part) => {
                            let source = &extents[part.rank];
                            assert!(source.first <= part.first && part.last <= source.last);
                            if part.is_readable() {
                                let hashes = (Some(part.first - 1), Some(part.last));
                                assert_eq!((part.before, part.after), hashes, "{extents:?}");
                            }
                            (part.first..=part.last, part.is_readable())
                        }
                        Step::Gap(records) => (records, false),
                        _ => unreachable!(),
                    };
                    assert_eq!(*records.start(), is_readable.len() as u64 + 1, "{extents:?}");
                    is_readable.extend(records.map(|_| readable));
                }
                let has_copy = |record| {
                    let holds = |copy: &TestExtent| (copy.first..=copy.last).contains(&record);
                    extents.iter().any(|copy| copy.is_readable() && holds(copy))
                };
                assert_eq!(is_readable, [1, 2, 3, 4].map(has_copy), "{extents:?}");
            }
        }
    }
}

#[test]
fn own_object_beats_other_places_and_then_rank_and_start_decide() {
    let inherited = Extent { is_inherited: true, ..object("inherited", 1, 1, 4) };
    let mut extents = vec![
        missing(object("missing", 0, 1, 4)),
        increment("increment", 2, 1, 4),
        inherited,
        object("older", 4, 1, 4),
        object("shorter", 3, 2, 4),
        object("best", 3, 1, 4),
    ];
    while let Some(expected) = extents.last() {
        assert_eq!(map(ledger(4), extents.clone()).last().map(|part| part.0), Some(expected.place));
        extents.pop();
    }
}

#[test]
fn increment_yields_to_an_object_but_not_to_another_increment() {
    let with = |other| map(ledger(6), vec![increment("new", 1, 1, 6), other]);
    assert_eq!(with(object("old", 2, 1, 3)), [("old", 1, 3), ("new", 4, 6)]);
    assert_eq!(with(increment("old", 2, 1, 3)), [("new", 1, 6)]);
    let objects = vec![object("new", 1, 1, 6), object("old", 2, 1, 3)];
    assert_eq!(map(ledger(6), objects), [("new", 1, 6)]);

    // Only the increment knows the chain hash at which the restore has cut an ancestor's object.
    let cut = Extent { after: None, ..object("old", 2, 1, 3) };
    let steps = walk(ledger(6), Vec::new(), vec![increment("new", 1, 1, 6), cut]);
    assert!(matches!(steps[1], Step::Supply(Extent { first: 4, before: Some(3), .. })));
}

#[test]
fn fork_supplies_nothing_unless_it_is_the_newest_backup() {
    let with = |other| map(ledger(6), vec![object("head", 0, 4, 6), other]);
    assert_eq!(with(forked(object("fork", 1, 1, 3)))[0], (GAP, 1, 3));
    assert_eq!(with(increment("fork", 1, 1, 3))[0], (GAP, 1, 3));
    assert_eq!(with(forked(object("fork", 0, 1, 3)))[0], ("fork", 1, 3));
}

#[test]
fn increment_that_fails_its_read_gives_way_to_another_one() {
    let extents = vec![increment("bad", 1, 1, 4), increment("good", 2, 1, 4)];
    assert_eq!(map(ledger(4), extents), [("good", 1, 4)]);
}

#[test]
fn certified_end_of_an_epoch_replaces_the_hash_that_the_next_record_names() {
    let restored = Extent { before: Some(FORK), ..object("head", 0, 4, 6) };
    let extents = vec![restored, object("ancestor", 1, 1, 3)];
    for (epoch_ends, oldest) in [(vec![(2, 2), (3, 3), (6, 6)], "ancestor"), (vec![(6, 6)], GAP)] {
        assert_eq!(map(Ledger { epoch_ends, ..ledger(6) }, extents.clone())[0], (oldest, 1, 3));
    }
}

#[test]
fn gap_spans_what_is_owed_and_ends_at_accepted_losses() {
    let gaps = |ledger| map(ledger, vec![object("head", 0, 9, 9)]);
    assert_eq!(gaps(Ledger { first: 9, ..ledger(9) }), [("head", 9, 9)]);
    assert_eq!(gaps(Ledger { first: 3, ..ledger(9) })[0], (GAP, 3, 8));
    assert_eq!(gaps(Ledger { first: 3, expired: 5, ..ledger(9) })[0], (GAP, 6, 8));
    let split = gaps(Ledger { accepted: vec![3..=4, 8..=8], ..ledger(9) });
    assert_eq!(split[..4], [(GAP, 1, 2), (GAP, 3, 4), (GAP, 5, 7), (GAP, 8, 8)]);
}

#[test]
fn walk_ends_at_a_cutoff_only_if_that_has_the_chain_hash() {
    let first = |ledger, oldest| map(ledger, vec![object("head", 0, 4, 6), oldest])[0].1;
    let old = || object("old", 1, 1, 3);
    assert_eq!(first(Ledger { cutoff: Some((3, 3)), ..ledger(6) }, old()), 4);
    assert_eq!(first(Ledger { matched_cutoff: 3, ..ledger(6) }, old()), 4);
    let foreign = || Ledger { cutoff: Some((3, FORK)), expired: 3, ..ledger(6) };
    assert_eq!(first(foreign(), old()), 1);
    assert_eq!(first(foreign(), missing(old())), 4, "an expired object may be gone");
    assert_eq!(first(foreign(), missing(object("head", 0, 1, 3))), 1);
    assert_eq!(first(Ledger { expired: 2, ..ledger(6) }, missing(old())), 1);
}

#[test]
fn page_is_loaded_unless_the_walk_would_choose_each_of_its_objects() {
    let newest = |ledger, extents| map(ledger, extents).pop().map(|part| part.0);
    for (ledger, extents, expected) in [
        (ledger(4), vec![page(1, 1, 4)], "page"),
        (ledger(4), vec![page(1, 1, 4), object("worse", 2, 1, 2)], "page"),
        (ledger(4), vec![page(1, 3, 4), object("before", 0, 1, 2)], "page"),
        (ledger(4), vec![page(1, 2, 4), object("better", 0, 1, 2)], "part"),
        (ledger(4), vec![page(1, 1, 4), object("equal", 1, 1, 2)], "part"),
        (ledger(3), vec![page(1, 1, 4)], "part"),
        (ledger(4), vec![forked(page(1, 1, 4))], "part"),
        (Ledger { matched_cutoff: 2, ..ledger(4) }, vec![page(1, 1, 4)], "part"),
        (Ledger { cutoff: Some((2, 2)), ..ledger(4) }, vec![page(1, 1, 4)], "part"),
    ] {
        assert_eq!(newest(ledger, extents.clone()), Some(expected), "{extents:?}");
    }
}

#[test]
fn unrivalled_extents_continue_the_others() {
    let unrivalled = vec![object("c", 0, 5, 6), object("b", 0, 3, 4)];
    let steps = walk(ledger(6), unrivalled, vec![object("a", 1, 1, 2)]);
    assert_eq!(parts(steps), [("a", 1, 2), ("b", 3, 4), ("c", 5, 6)]);
}

#[test]
fn rejected_object_gives_way_to_the_next_best() {
    let copies = [("old", 1..=2), ("head", 3..=6), ("bad", 5..=9), ("new", 8..=9), ("rest", 7..=8)];
    let extents = copies.iter().map(|(place, records)| Extent::object(*place, records, 1));
    let (mut walk, mut parts) = (Walk::over(&(3..=9), extents.collect()), Vec::new());
    while let Some(Step::Supply(extent)) = walk.step() {
        match extent.place {
            "bad" => walk.reject(),
            place => parts.insert(0, (place, extent.first, extent.last)),
        }
    }
    assert_eq!(parts, [("head", 3, 6), ("rest", 7, 7), ("new", 8, 9)]);
}

#[test]
fn rejection_keeps_the_chain_hash_that_rules_a_fork_out() {
    let extents = vec![object("bad", 1, 1, 4), forked(object("fork", 2, 1, 4))];
    let mut walk = Walk::new(Ledger::part(&(1..=4), 4), core::iter::empty(), extents);
    assert!(matches!(walk.step(), Some(Step::Supply(Extent { place: "bad", .. }))));
    walk.reject();
    assert_eq!(walk.step(), Some(Step::Gap(1..=4)));
}

#[test]
fn lowest_rank_among_the_longest_is_furthest() {
    let extents = [("short", 1..=5), ("first", 3..=9), ("second", 1..=9)];
    let extents = (1..).zip(extents).map(|(rank, (place, it))| Extent::object(place, &it, rank));
    assert_eq!(furthest(extents.collect()), Some("first"));
    assert_eq!(furthest::<()>(Vec::new()), None);
}
