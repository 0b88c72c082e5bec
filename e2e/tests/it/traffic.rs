//! Tests of the module `scenarios::traffic`.

use cretoai_e2e::{
    api::Place,
    scenarios::{
        Known,
        traffic::{Final, Seen, Way},
    },
};
use cretoai_types::Hash;
use std::time::{Duration, Instant};

#[test]
fn a_pause_is_seen_at_both_ends_and_only_by_those_that_count() {
    let began = Instant::now();
    let at = |milliseconds| began + Duration::from_millis(milliseconds);
    let told = |milliseconds, pod: &str| Final {
        known: Known { id: String::new(), place: Place::default(), content: Hash::ZERO },
        sent: began,
        at: at(milliseconds),
        way: Way::Pod(pod.into()),
    };
    let seen = Seen {
        finals: vec![told(10, "a"), told(40, "b"), told(60, "a"), told(70, "c")],
        ..Seen::default()
    };
    let others = |way: &Way| *way != Way::Pod("b".into());
    assert_eq!(seen.longest_pause(began, at(100), |_| true), Duration::from_millis(30));
    assert_eq!(seen.longest_pause(began, at(100), others), Duration::from_millis(50));
    assert_eq!(seen.longest_pause(began, at(200), |_| true), Duration::from_millis(130));
    assert_eq!(seen.longest_pause(at(65), at(68), |_| true), Duration::from_millis(3));
    assert_eq!(seen.count(at(10), at(70), |_| true), 2);
}
