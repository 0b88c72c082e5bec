//! Tests that every condition type has a rule, and how the rules assess a status.

use cretoai_crds::{
    CretoClusterStatus,
    conditions::{RULES, Severity, kind, lost_nodes, problems},
};
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
    jiff::{SignedDuration, Timestamp},
};
use std::collections::BTreeSet;

fn condition(kind: &str, status: &str, reason: &str) -> Condition {
    Condition {
        type_: kind.into(),
        status: status.into(),
        reason: reason.into(),
        message: String::new(),
        observed_generation: None,
        last_transition_time: Time(Timestamp::UNIX_EPOCH),
    }
}

fn severity(condition: Condition, minutes: i64) -> Option<Severity> {
    let now = Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minutes);
    problems(&[condition], now).first().map(|problem| problem.severity)
}

#[test]
fn every_declared_type_has_exactly_one_rule() {
    let declared = include_str!("../../src/conditions/kind.rs")
        .lines()
        .filter_map(|line| line.split('"').nth(1));
    let ruled: BTreeSet<&str> = RULES.iter().map(|rule| rule.kind).collect();
    assert_eq!(declared.collect::<BTreeSet<_>>(), ruled);
    // The CRD's limit on `status.conditions`.
    assert!(ruled.len() == RULES.len() && RULES.len() <= 40);
}

#[test]
fn unknown_counts_as_a_problem_once_its_deadline_has_passed() {
    let unknown = || condition(kind::CREDENTIALS, "Unknown", "NotReported");
    assert_eq!(severity(unknown(), 4), Some(Severity::Progress));
    assert_eq!(severity(unknown(), 5), Some(Severity::Degraded));
    assert_eq!(severity(condition(kind::CREDENTIALS, "Unknown", "NotRunning"), 99), None);
    let rejected = condition(kind::CREDENTIALS, "False", "TokensRejected");
    assert_eq!(severity(rejected, 0), Some(Severity::Degraded));
}

#[test]
fn nodes_count_as_lost_only_while_the_condition_says_so() {
    let lost_nodes_field = vec!["host-c".to_owned()];
    let mut status = CretoClusterStatus { lost_nodes: lost_nodes_field, ..Default::default() };
    assert_eq!(lost_nodes(&status), [""; 0]);
    status.conditions.push(condition(kind::HOSTS, "False", "HostLost"));
    assert_eq!(lost_nodes(&status), ["host-c"]);
}
