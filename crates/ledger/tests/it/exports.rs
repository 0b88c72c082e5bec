//! An export that lists values has the lines of one that lists events, with any index.

use crate::{
    columns::{PATHS, history_of, pick, query, random_history, unindexed},
    history::{History, Index, Kind},
    scans::{pages, scan_of},
};
use cretoai_entry::EntryView;
use cretoai_search::{Fields, Goal, Mapping, Scan, Scanned, Table, TableFormat};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::json;

/// Returns the lines of some pages, as a gateway writes them.
fn lines(table: &Table, pages: Vec<Scanned>) -> String {
    let mut lines = Vec::new();
    for entry in pages.into_iter().flat_map(|page| page.entries) {
        if let Some(values) = entry.values() {
            table.write_values(&mut lines, values).unwrap();
            continue;
        }
        let mut view = EntryView::from(entry);
        let details = Fields::of(&view, Mapping::default()).assign_to(&mut view);
        table.write(&mut lines, &view, &details);
    }
    String::from_utf8(lines).unwrap()
}

/// Compares both listings, and returns the pages of values.
fn assert_equal_lines(index: &Index<'_>, table: &Table, mut scan: Scan) -> Vec<Scanned> {
    scan.search.listing = table.listing();
    let expected = lines(table, pages(index, scan.clone()));
    index.reads.take();

    scan.search.listing = table.listing_of_values(&scan.search, &[]).unwrap();
    let found = pages(index, scan.clone());
    assert!(lines(table, found.clone()) == expected, "{table:?}: {:?}", scan.parameters());
    found
}

#[test]
fn values_of_rows_equal_those_of_events_explored() {
    const BUILT_IN: &str = "topic|sender|recordTime|eventTime|cursor|result|ref.token|size";
    for seed in cretoai_test_support::seeds(2, 12) {
        let rng = &mut StdRng::seed_from_u64(seed);
        for history in [random_history(rng), History::random(rng, 100, 1)] {
            let indexes = [
                unindexed(&history),
                history.index(36, &[Kind::Stored]).remote(),
                history.index(6, &[Kind::Backwards, Kind::InMemory, Kind::Object, Kind::Outdated]),
                history.index(6, &[Kind::Stored]).in_blocks(),
            ];
            for _ in 0..20 {
                let columns = [PATHS, PATHS, BUILT_IN].map(|names| pick(rng, names).to_owned());
                let format = pick(rng, "jsonl|csv|csv-exact").parse().unwrap();
                let table = Table::new(format, &columns);
                let text = if rng.random() { "*".into() } else { query(rng, 1) };
                let mut scan = scan_of(&history, &text, Goal::Entries);
                (scan.budget, scan.search.descending) = (rng.random_range(20..400), rng.random());
                if table.listing_of_values(&scan.search, &[]).is_none() {
                    continue;
                }

                let found =
                    indexes.each_ref().map(|index| assert_equal_lines(index, &table, scan.clone()));
                assert!(
                    found.iter().all(|pages| *pages == found[0]),
                    "seed {seed}: {columns:?} {text}"
                );
            }
        }
    }
}

#[test]
fn only_objects_and_large_values_need_their_events() {
    let history = history_of(5, |number| {
        let reply = match number {
            7 => json!({ "code": 1 }),
            8 => json!("x".repeat(5_000)),
            _ => json!([number % 3, "ok"]),
        };
        json!({ "user": format!("clerk-{}", number % 7), "reply": reply })
    });
    let index = history.index(5, &[Kind::Stored]);
    let table = Table::new(TableFormat::Csv, &["actor", "reply", "cursor"].map(String::from));

    let found = assert_equal_lines(&index, &table, scan_of(&history, "*", Goal::Entries));
    let with_events = found[0].entries.iter().filter(|entry| entry.values().is_none());
    assert_eq!((index.reads.get(), with_events.count()), (2, 1));
}

#[test]
fn column_that_no_index_has_or_that_a_rule_changes_needs_events() {
    let scan = scan_of(&history_of(1, |_| json!({})), "*", Goal::Entries);
    let rules = ["app=actor:/clerk".parse().unwrap()];
    let has_values = |column: &str| {
        let table = Table::new(TableFormat::Csv, &[column.into()]);
        table.listing_of_values(&scan.search, &rules).is_some()
    };
    for column in ["id", "event", "sha256", "subject", "message", "items.0", "actor"] {
        assert!(!has_values(column), "{column}");
    }
    assert!(has_values("action"));
}
