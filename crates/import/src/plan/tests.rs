#![allow(clippy::unwrap_used)]

use super::*;
use cretoai_entry::Metadata;
use cretoai_erasure::{Reason, Span, Target};
use cretoai_types::NodeId;

/// The first record of each tail.
const FIRST: u64 = 11;

fn payload(topic: &str, data: impl Into<Vec<u8>>) -> Payload {
    Payload { key: [0; 16], valid_until_ms: 0, topic: topic.parse().ok(), data: data.into() }
}

/// Places each payload in a record of its own.
fn placed(payloads: &[Payload], first: u64) -> Vec<TailPayload<'_>> {
    let placed = (first..).zip(payloads).map(|(sequence, payload)| {
        let id = payload.id(Hash::ZERO);
        TailPayload { id, sequence, index: 0, time_ms: 0, lane: NodeId(0), payload }
    });
    placed.collect()
}

fn plan(restored: &[Payload], tail: &[Payload], orders: &[RecordedOrder], first: u64) -> Plan {
    let (restored, last) = (placed(restored, 1), FIRST + tail.len() as u64 - 1);
    let tail = VerifiedTail { first: FIRST, last, time_ms: 0, payloads: placed(tail, FIRST) };
    let look_up = |id| {
        let found = restored.iter().find(|it| it.id == id);
        let found = found.map(|it| Restored::Present(origin(it), it.payload.clone()));
        Ok::<_, ()>(found.unwrap_or(Restored::Absent))
    };
    let records = Records { chain_id: Hash::ZERO, first, last };
    Plan::new(&tail, records, orders.to_vec(), &Masks::default(), look_up).unwrap()
}

/// Returns the old sequences of what is submitted, and of what is skipped.
fn sequences(plan: &Plan) -> (Vec<u64>, Vec<(u64, Skip)>) {
    let skipped = plan.skipped.iter().map(|(old, skip)| (old.sequence, *skip));
    (plan.payloads.iter().map(|(old, _)| old.sequence).collect(), skipped.collect())
}

fn order(verb: Verb, time_ms: u64, first: u64, last: u64) -> RecordedOrder {
    let spans = vec![Span { first: (first, 0), last: (last, u32::MAX) }];
    let targets = vec![Target { topic: "audit".into(), spans }];
    let order = Order { time_ms, verb, reason: Reason::Secret, targets };
    RecordedOrder { sequence: 13, recorded_ms: time_ms, order }
}

#[test]
fn large_event_gets_all_its_parts_or_is_named() {
    let (metadata, event) = (Metadata::default(), vec![7; 150_000]);
    let parts = Vec::from_iter(metadata.parts(&event).map(|data| payload("audit", data)));
    let entry = payload("audit", metadata.in_parts(&event, &Payload::ids(&parts, Hash::ZERO)));
    let tail = [parts[1].clone(), payload("audit", "between"), entry.clone()];
    let whole = plan(&parts[..1], &tail, &[], FIRST);
    assert_eq!(sequences(&whole), (vec![12, 1, 11, 13], vec![]));

    let new_ids = [Hash([1; 32]), Hash([2; 32])];
    assert_eq!(with_parts(&entry, &new_ids), metadata.in_parts(&event, &new_ids));
    for (topic, sender, offset, is_planned) in [
        ("audit", "", 3, true),
        ("web", "", 3, false),
        ("audit", "a", 3, false),
        ("audit", "", 4, false),
    ] {
        let data =
            Metadata { sender: sender.into(), ..Metadata::default() }.in_parts(&event, &new_ids);
        assert_eq!(whole.contains(offset, &[payload(topic, data)]), is_planned);
    }

    let skipped = |skip| (vec![12], vec![(11, Skip::UnusedPart), (13, skip)]);
    assert_eq!(sequences(&plan(&[], &tail, &[], FIRST)), skipped(Skip::MissingPart));
    let hidden = plan(&parts[..1], &tail, &[order(Verb::Hide, 1, 1, 1)], FIRST);
    assert_eq!(sequences(&hidden), skipped(Skip::Hidden));
}

#[test]
fn control_records_hidden_entries_and_a_duplicate_in_the_last_record_are_left_out() {
    let topics = ["audit", "creto.access", TOPIC, "creto.expiry", "", "web"];
    let (tail, orders) = (topics.map(|topic| payload(topic, "a")), [order(Verb::Hide, 1, 9, 12)]);
    let planned = plan(&tail[5..], &tail, &orders, FIRST);
    let control = [(13, Skip::Control), (14, Skip::Control)];
    assert_eq!(sequences(&planned), (vec![12, 15], [&[(11, Skip::Hidden)], &control[..]].concat()));
    assert_eq!(planned.orders, [order(Verb::Hide, 1, 9, 10).order]);

    let skipped = [&[(11, Skip::HiddenLater)], &control[..]].concat();
    assert_eq!(sequences(&plan(&[], &tail, &orders, 13)), (vec![15, 16], skipped));
}

#[test]
fn order_is_repeated_only_where_no_later_one_prevails() {
    let (hide, show) = (|ms| order(Verb::Hide, ms, 1, 4), |ms| order(Verb::Show, ms, 3, 4));
    for (current, tail, expected) in [
        (vec![], vec![hide(1), show(2)], vec![order(Verb::Hide, 1, 1, 2)]),
        (vec![hide(1)], vec![show(2)], vec![show(2)]),
        (vec![hide(3)], vec![hide(1), show(2)], vec![]),
    ] {
        let expected = Vec::from_iter(expected.into_iter().map(|recorded| recorded.order));
        assert_eq!(missing_orders(tail, FIRST, &Masks::from_iter(current)), expected);
    }
}
