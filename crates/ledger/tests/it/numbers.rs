//! Numbers and addresses have columns however many values they have, and these equal the events.

use crate::{
    columns::{count_by, payload, pick, unindexed},
    history::{History, Kind},
    scans::{pages, scan_of, sum},
};
use cretoai_search::{Field, Goal, Grouping};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::net::{Ipv4Addr, Ipv6Addr};

fn number(rng: &mut StdRng) -> String {
    let whole = rng.random_range(0..5_000);
    match rng.random_range(0..8) {
        0 => format!("-{whole}"),
        1 => format!("{whole}.{:03}", rng.random_range(0..1_000)),
        2 => format!("-0.{whole}"),
        3 => format!("{whole}.5e{}", rng.random_range(-3..3)),
        4 => rng.random::<u64>().to_string(),
        5 => (rng.random::<i128>() >> 4).to_string(),
        6 => format!("\"{whole:05}\""),
        _ => whole.to_string(),
    }
}

fn address(rng: &mut StdRng) -> String {
    let ipv6 = Ipv6Addr::from_bits(0x2001_0db8 << 96 | u128::from(rng.random::<u64>()));
    match rng.random_range(0..4) {
        0 => format!("\"{ipv6}\""),
        1 => format!("\"{}\"", ipv6.segments().map(|group| format!("{group:04x}")).join(":")),
        _ => format!("\"{}\"", Ipv4Addr::from_bits(10 << 24 | rng.random_range(0..1 << 17))),
    }
}

/// A member whose type varies.
fn varied(rng: &mut StdRng) -> String {
    match rng.random_range(0..40) {
        0 => pick(rng, r#"null|true|"n/a"|{"a":1}|[]|"::A"|"1."|1e99999|"\u0031""#).into(),
        1 => format!("[{},{}]", number(rng), number(rng)),
        2..20 => number(rng),
        _ => format!("[{}]", address(rng)),
    }
}

fn history(rng: &mut StdRng, records: usize) -> History {
    let mut event = || {
        let (took, from, other) = (number(rng), address(rng), varied(rng));
        let event = format!(r#"{{"reply":{{"took":{took}}},"ip":{from},"other":{other}}}"#);
        payload(if rng.random_ratio(1, 10) { "db" } else { "app" }, &event, false)
    };
    History::of((0..records).map(|_| (0..100).map(|_| event()).collect()).collect())
}

#[test]
fn columns_of_numbers_and_addresses_give_the_pages_of_events_explored() {
    const QUERIES: &str = "*|reply.took:>800|reply.took:[-1 TO 0]|reply.took:>9223372036854775807|\
        reply.took:<-1e30|reply.took:17|ip:10.0.0.0/20|ip:\"2001:db8::/65\"|address:10.1.*|other:*|\
        other:>=2500.5|NOT other:10.0.0.0/16|other:true";
    const FIELDS: &str = "reply.took|ip|address|other|actor";

    for seed in cretoai_test_support::seeds(1, 6) {
        let rng = &mut StdRng::seed_from_u64(seed);
        let history = history(rng, 50);
        let events = unindexed(&history);
        let indexes = [
            history.index(50, &[Kind::Object]).remote(),
            history.index(25, &[Kind::Backwards, Kind::InMemory]),
        ];
        for text in QUERIES.split('|') {
            let [by, group_by] = [(); 2].map(|()| vec![Field::named(pick(rng, FIELDS))]);
            let goal = Goal::Counts(Grouping { by, group_by, ..Grouping::default() });
            let mut scan = scan_of(&history, text, goal);
            (scan.search.descending, scan.search.from) = (rng.random(), rng.random_range(1..5));
            scan.search.event.rules.push("app=actor:/other".parse().unwrap());

            let expected = pages(&events, scan.clone());
            for index in &indexes {
                assert!(
                    pages(index, scan.clone()) == expected,
                    "seed {seed}: {:?}",
                    scan.parameters()
                );
                assert_eq!(index.reads.take(), 0, "seed {seed}: {:?}", scan.parameters());
            }
        }
    }
}

#[test]
fn member_with_a_new_number_in_each_event_is_counted_without_events() {
    let event = |n: u64| payload("app", &format!(r#"{{"bytes":{}}}"#, n * 7_919 % 70_001), false);
    let record = |at: u64| (1_000 * at..1_000 * (at + 1)).map(event).collect();
    let history = History::of((0..70).map(record).collect());
    let index = history.index(70, &[Kind::Stored]);

    let counts = sum(pages(&index, scan_of(&history, "bytes:>=69000", count_by(&["bytes"]))));
    let matches = (0..70_000_u64).filter(|n| n * 7_919 % 70_001 >= 69_000).count();
    assert_eq!((counts.fields[0].values.len(), index.reads.get()), (matches, 0));
}
