//! Tests of the module `scenarios::soak`.

use cretoai_e2e::scenarios::soak::{Fault, Outages, report};
use rand::{SeedableRng, rngs::StdRng};

#[test]
fn a_seed_gives_the_same_faults_and_all_kinds_come() {
    let faults = |seed| {
        let mut random = StdRng::seed_from_u64(seed);
        (0..100).map(|_| Fault::random(&mut random)).collect::<Vec<_>>()
    };
    assert_eq!(faults(7), faults(7));
    assert_ne!(faults(7), faults(8));
    assert_eq!(faults(7).into_iter().collect::<std::collections::BTreeSet<_>>().len(), 4);
}

#[test]
fn the_report_has_a_row_for_each_kind() {
    let outages = Outages::from([(Fault::Kill { leader: true }, vec![900.0, 400.0, 500.0])]);
    let text = report(&outages);
    assert!(
        text.contains("kill of the leader") && text.contains("500 ms") && text.contains("900 ms"),
        "{text}"
    );
}
