#![allow(clippy::unwrap_used)]

use super::*;
use cretoai_control::keys::{MlDsa87, SecretKey};
use cretoai_types::{
    AdminPolicy, Epoch, FaultModel, Hash, MAX_ADMINS, MAX_PAYLOAD_DATA, NodeId, ORDER_VALID_MS,
    Parameters, Signer, TooFewAdmins, Validators,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

const NOW_MS: u64 = 1_800_000_000_000;

fn random_order(rng: &mut StdRng, sequence: u64) -> RecordedOrder {
    let mut ends = [(); 2].map(|()| (rng.random_range(1..5), rng.random_range(0..3)));
    ends.sort_unstable();
    let spans = vec![Span { first: ends[0], last: ends[1] }];
    let order = Order {
        time_ms: rng.random_range(0..4),
        verb: if rng.random() { Verb::Hide } else { Verb::Show },
        reason: Reason::Secret,
        targets: vec![Target { topic: ["a", "b"][rng.random_range(0..2)].into(), spans }],
    };
    RecordedOrder { sequence, recorded_ms: 0, order }
}

/// The hidden positions of some records, by the rule itself.
fn hidden(orders: &[RecordedOrder], from: u64, to: u64) -> Vec<(&'static str, Position)> {
    let positions = (from..=to).flat_map(|sequence| (0..4).map(move |index| (sequence, index)));
    let is_hidden = |(topic, at): &(&str, Position)| {
        let latest = |verb| {
            let covering = orders.iter().map(|it| &it.order).filter(|order| {
                let Target { topic: own, spans } = &order.targets[0];
                order.verb == verb && own == topic && (spans[0].first..=spans[0].last).contains(at)
            });
            covering.map(|order| order.time_ms).max()
        };
        latest(Verb::Hide).is_some() && latest(Verb::Hide) >= latest(Verb::Show)
    };
    positions.flat_map(|at| [("a", at), ("b", at)]).filter(is_hidden).collect()
}

#[test]
fn latest_order_wins_whatever_the_arrival_order_and_the_replays() {
    for seed in 0..500 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let orders: Vec<_> = (10..16).map(|sequence| random_order(rng, sequence)).collect();
        let masks = Masks::from_iter(orders.clone());
        let replays = orders.iter().map(|it| RecordedOrder { sequence: 99, ..it.clone() });
        let mut mixed: Vec<_> = replays.chain(orders.clone()).collect();
        mixed.shuffle(rng);
        let add = |known: Masks, new: &[RecordedOrder]| known.with(new.to_vec());
        assert_eq!(mixed.chunks(2).fold(Masks::default(), add), masks, "seed {seed}");
        assert_eq!(orders.chunks(1).fold(Masks::default(), add), masks, "seed {seed}");
        assert_eq!(Masks::from_iter(mixed), masks, "seed {seed}");

        let (from, to) = (rng.random_range(0..5), rng.random_range(1..6));
        let expected = hidden(&orders, from, to);
        for at in (from..=to).flat_map(|sequence| (0..4).map(move |index| (sequence, index))) {
            assert_eq!(masks.get("a", at).is_some(), expected.contains(&("a", at)), "seed {seed}");
        }
        assert_eq!(
            masks.last_hidden(from..=to),
            expected.last().map(|(_, at)| at.0),
            "seed {seed}"
        );
        assert_eq!(
            masks.topics(from..=to).any(|it| it == "b"),
            expected.iter().any(|it| it.0 == "b")
        );
        let fewer = Masks::from_iter(orders[1..].to_vec());
        let is_same = hidden(&orders[1..], from, to) == expected;
        assert_eq!(fewer.digest(from..=to) == masks.digest(from..=to), is_same, "seed {seed}");
    }
}

#[test]
fn order_needs_this_chain_its_admins_a_recent_time_and_earlier_targets() {
    let keys = [1, 2, 3].map(|seed| SecretKey::from_seed(&[seed; 32]).unwrap());
    let admins =
        AdminPolicy { required: 2, keys: keys.iter().map(|it| it.public_key().clone()).collect() };
    let validators = Validators {
        epoch: Epoch(1),
        members: Vec::new(),
        next_id: NodeId(0),
        admins: admins.clone(),
        fault_model: FaultModel::Byzantine,
        parameters: Parameters::default(),
        protocol: 3,
        first: 0,
    };
    let (chain_id, other) = (Hash([1; 32]), Hash([2; 32]));
    let context = OrderContext { chain_id, validators: &validators, sequence: 9, time_ms: NOW_MS };
    let signed = |chain_id, change: &dyn Fn(&mut Order)| {
        let targets = vec![Target::new("audit", [(8, 0), (8, 1)])];
        let mut order = Order { time_ms: NOW_MS, verb: Verb::Hide, reason: Reason::Legal, targets };
        change(&mut order);
        let signatures =
            admins.sign(&order.message(chain_id), &[&keys[0] as &dyn Signer, &keys[2]]);
        SignedOrder { chain_id, order, signatures }
    };
    let valid = signed(chain_id, &|_| {});
    let recorded = context.verify(&valid.encode(), &MlDsa87).unwrap();
    let json = serde_json::to_value(&recorded).unwrap();
    assert_eq!(json["targets"][0]["spans"][0], "8-0..8-1");
    assert_eq!(serde_json::from_value::<RecordedOrder>(json).unwrap(), recorded);

    let too_few = |valid| InvalidOrder::Signatures(TooFewAdmins { valid, required: 2 });
    let twice = vec![valid.signatures[0].clone(); 2];
    let shown = Order { verb: Verb::Show, ..valid.order.clone() };
    for (order, error) in [
        (SignedOrder { signatures: twice, ..valid.clone() }, too_few(1)),
        (SignedOrder { order: shown, ..valid.clone() }, too_few(0)),
        (SignedOrder { chain_id, ..signed(other, &|_| {}) }, too_few(0)),
        (signed(other, &|_| {}), InvalidOrder::OtherChain(other)),
        (signed(chain_id, &|it| it.time_ms -= ORDER_VALID_MS + 1), InvalidOrder::Time),
        (signed(chain_id, &|it| it.time_ms += 60_001), InvalidOrder::Time),
        (signed(chain_id, &|it| it.targets.clear()), InvalidOrder::Size),
        (
            signed(chain_id, &|it| it.targets[0].topic = TOPIC.into()),
            InvalidOrder::Topic(TOPIC.into()),
        ),
        (
            signed(chain_id, &|it| it.targets[0].spans[0].last.0 = 9),
            InvalidOrder::Span("8-0..9-1".into()),
        ),
    ] {
        assert_eq!(context.verify(&order.encode(), &MlDsa87), Err(error));
    }
    assert_eq!(context.verify(b"hello", &MlDsa87), Err(InvalidOrder::Malformed));
    let older =
        OrderContext { validators: &Validators { protocol: 2, ..validators.clone() }, ..context };
    assert_eq!(older.verify(&valid.encode(), &MlDsa87), Err(InvalidOrder::Protocol(2)));

    let mut largest = valid.clone();
    largest.signatures = vec![valid.signatures[0].clone(); MAX_ADMINS];
    largest.order.targets = vec![Target::new("t".repeat(64), []); MAX_TOPICS];
    largest.order.targets[0].spans = vec![valid.order.targets[0].spans[0]; MAX_SPANS];
    assert!(largest.encode().len() <= MAX_PAYLOAD_DATA);
}

#[test]
fn sets_of_positions_agree_with_their_members() {
    let universe = || (0..6).flat_map(|sequence| [0, 1, 2, 3, u32::MAX].map(|it| (sequence, it)));
    for seed in 0..500 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut targets = || -> Vec<Target> {
            (0..3).flat_map(|sequence| random_order(rng, sequence).order.targets).collect()
        };
        let (one, other) = (targets(), targets());
        let has = |targets: &[Target], at: Position| {
            let mut spans = targets.iter().filter(|it| it.topic == "a").flat_map(|it| &it.spans);
            spans.any(|span| (span.first..=span.last).contains(&at))
        };
        let (a, b) = (Positions::of(&one), Positions::of(&other));
        let results = [Positions::union([&a, &b]), a.intersection(&b), a.without(&b)];
        for at in universe() {
            let (in_a, in_b) = (has(&one, at), has(&other, at));
            let found = results.each_ref().map(|set| has(&set.targets(), at));
            assert_eq!(found, [in_a || in_b, in_a && in_b, in_a && !in_b], "seed {seed}");
            assert_eq!(a.contains("a", at), in_a, "seed {seed}");
        }
        assert_eq!(a.overlaps(&other), !results[1].is_empty(), "seed {seed}");
        assert_eq!(a.is_subset(&b), results[2].is_empty(), "seed {seed}");
        assert_eq!(Positions::of(&results[2].split(2).concat()), results[2], "seed {seed}");
    }
}

#[test]
fn large_set_becomes_valid_orders() {
    let wide = (0..=MAX_TOPICS).map(|nth| Target::new(format!("t{nth}"), [(1, 0)]));
    let long = Target::new("u", (0..MAX_SPANS as u64).map(|sequence| (sequence, 0)));
    let all = Positions::of(&wide.chain([long]).collect::<Vec<_>>());
    let orders = all.split(MAX_SPANS);
    assert_eq!((orders.len(), Positions::of(&orders.concat())), (3, all));
    assert!(orders.iter().all(|targets| Order::check_targets(targets, u64::MAX).is_ok()));
}

#[test]
fn undo_leaves_what_another_order_hides_and_a_wider_show_exposes_it() {
    let recorded = |sequence, verb, targets| {
        let order = Order { time_ms: sequence, verb, reason: Reason::Secret, targets };
        RecordedOrder { sequence, recorded_ms: sequence, order }
    };
    let password = vec![Target::new("audit", [(2, 0)])];
    let hour =
        vec![Target { topic: "audit".into(), spans: vec![Span { first: (1, 0), last: (3, 0) }] }];
    let hides = [recorded(5, Verb::Hide, password.clone()), recorded(7, Verb::Hide, hour.clone())];
    let after = |shows: Vec<RecordedOrder>| Masks::from_iter(hides.iter().cloned().chain(shows));
    let undo = |masks: &Masks, sequence| {
        let standing = Standing::new(masks);
        standing.undo(|hide| hide.recorded.sequence == sequence).reversed[0].1.targets()
    };
    let states = |masks: &Masks| {
        let standing = Standing::new(masks);
        let state = |hide: &HideOrder<'_>| (hide.is_standing, standing.exposed(hide).targets());
        standing.hides().iter().map(state).collect::<Vec<_>>()
    };

    assert_eq!(undo(&after(vec![]), 5), []);
    let first = recorded(8, Verb::Show, undo(&after(vec![]), 7));
    let masks = after(vec![first.clone()]);
    assert_eq!(masks.hidden().targets(), password);
    let cited = |masks: &Masks| masks.get("audit", (2, 0)).unwrap().sequence;
    assert_eq!([cited(&after(vec![])), cited(&masks)], [7, 5]);
    assert_eq!(after(vec![]).with(vec![first.clone()]), masks);
    assert_eq!(states(&masks), [(true, vec![]), (false, vec![])]);
    let masks = after(vec![first, recorded(9, Verb::Show, undo(&masks, 5))]);
    assert!(masks.hidden().is_empty());
    assert_eq!(states(&masks), [(false, vec![]), (false, vec![])]);

    // A `show` order does not prevail over a `hide` order of the same time.
    let masks = after(vec![RecordedOrder { sequence: 8, ..recorded(7, Verb::Show, hour.clone()) }]);
    assert_eq!(states(&masks), [(true, vec![]), (true, vec![])]);

    let masks = after(vec![recorded(8, Verb::Show, hour)]);
    assert_eq!(states(&masks), [(true, password), (false, vec![])]);
}
