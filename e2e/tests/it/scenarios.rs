//! Tests of the module `scenarios`.

use cretoai_e2e::scenarios::{
    ALL, FIRST,
    schedule::{Lane, PHASES},
};
use std::collections::BTreeSet;

#[test]
fn scenarios_have_names_of_their_own_and_the_cluster_comes_first() {
    let names: BTreeSet<&str> = ALL.iter().map(|scenario| scenario.name).collect();
    assert_eq!(names.len(), ALL.len());
    assert!(matches!(PHASES[0], [Lane::Shared([FIRST, ..])]));
}

#[test]
fn every_scenario_is_scheduled_once() {
    let mut scheduled: Vec<_> = PHASES.concat().into_iter().flat_map(Lane::names).collect();
    let mut all: Vec<_> = ALL.iter().map(|scenario| &scenario.name).collect();
    scheduled.sort();
    all.sort();
    assert_eq!(scheduled, all);
}
