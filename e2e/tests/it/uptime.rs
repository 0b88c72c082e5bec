//! Tests of the module `scenarios::uptime`.

use cretoai_e2e::{
    api::Place,
    scenarios::{Known, uptime::Uptime},
};
use cretoai_types::Hash;
use std::time::Duration;

#[test]
fn each_second_counts_once() {
    let known = Known { id: String::new(), place: Place::default(), content: Hash::ZERO };
    let uptime = Uptime {
        known: vec![known; 3],
        took: vec![8.0, 9.0, 700.0],
        missed: vec![(Duration::from_secs(2), "not final within 1 s".into())],
    };
    assert_eq!(uptime.percent(), 75.0);
    let report = uptime.report();
    assert!(report.starts_with("uptime 75.00 %: in 3 of 4 seconds"), "{report}");
    assert!(report.ends_with("missed after 2.0 s: not final within 1 s"), "{report}");
    assert_eq!(Uptime::default().percent(), 0.0);
}
