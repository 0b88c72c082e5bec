//! Tests the status of members that are absent, report another chain hash (dissent), are suspected
//! of violating the protocol, or are about to join.
//!
//! In the names of the tests, `w` is a weak quorum: enough nodes to include an honest one.

use super::*;
use crate::cluster::members::Candidate;

#[test]
fn a_conflicting_minority_never_wins_and_is_named() {
    let world = World::alive(4);
    let mut view = world.view();
    let Some(Report::Status(liar)) = view.reports.get_mut(&2) else { panic!() };
    let head = liar.sequence;
    let mut lie = crate::testing::report("prod-2", head + 40, "lie");
    lie.chain_id = liar.chain_id.clone();
    lie.view = 99;
    lie.leader = Some("prod-2".into());
    **liar = lie;

    let status = status_of(&view, &[], at(0));

    assert_eq!(status.sequence, Some(i64::try_from(head).unwrap()));
    assert_eq!((status.view, status.leader.as_deref()), (Some(0), Some("prod-0")));
    let (condition_status, reason, message) = is(&status, condition::DEGRADED);
    assert_eq!((condition_status, reason), ("True", "MemberDissents"));
    assert!(message.contains("prod-2"), "{message}");
    assert_eq!(is(&status, condition::READY).0, "True", "three agree");
    assert_eq!(status.members[2].role, "Dissenting");

    // One missed response does not clear the dissent.
    view.cluster.status = status;
    view.reports.insert(2, Report::Silent("no answer within 2 s".into()));
    assert_eq!(status_of(&view, &[], at(10)).members[2].role, "Dissenting");
}

/// Lets nodes accuse `suspect`.
fn accuse(view: &mut ClusterView, accusers: &[usize], suspect: &str) {
    for accuser in accusers {
        let Some(Report::Status(status)) = view.reports.get_mut(accuser) else { panic!() };
        status.suspected.push(suspect.into());
    }
}

#[test]
fn a_member_that_w_nodes_suspect_is_named() {
    let world = World::alive(4);
    let healthy = status(&world);
    assert!(healthy.suspected.is_empty());
    assert_eq!(healthy.summary.as_ref().unwrap().suspected, "none");
    assert_eq!(is(&healthy, condition::BYZANTINE).0, "False");

    let mut view = world.view();
    accuse(&mut view, &[0, 1, 2], "prod-3");
    accuse(&mut view, &[0, 1], "a stranger");

    let status = status_of(&view, &[], at(0));

    assert_eq!(status.suspected, ["prod-3"]);
    assert_eq!(status.summary.as_ref().unwrap().suspected, "prod-3");
    let (condition_status, reason, message) = is(&status, condition::BYZANTINE);
    assert_eq!((condition_status, reason), ("True", "MemberSuspected"));
    assert!(
        message.contains("prod-3")
            && message.contains("/v1/evidence")
            && !message.contains("stop the clients"),
        "{message}"
    );
    assert_eq!(is(&status, condition::DEGRADED).1, "MemberSuspected");
    assert_eq!(is(&status, condition::READY).0, "True", "three honest ones decide");
    assert!(status.summary.unwrap().status.contains("prod-3"));
}

#[test]
fn one_node_alone_can_neither_accuse_nor_acquit() {
    let world = World::alive(4);
    let mut view = world.view();
    accuse(&mut view, &[3], "prod-0");

    let status = status_of(&view, &[], at(0));

    assert!(status.suspected.is_empty(), "{:?}", status.suspected);
    assert_eq!(is(&status, condition::DEGRADED).0, "False");

    // An agreed suspicion stays while too few nodes respond, and ends when w nodes say so.
    let mut view = world.view();
    view.cluster.status.suspected = vec!["prod-3".into()];
    for ordinal in [0, 1, 2] {
        view.reports.insert(ordinal, Report::Silent("connection refused".into()));
    }
    assert_eq!(status_of(&view, &[], at(0)).suspected, ["prod-3"]);
    let mut view = world.view();
    view.cluster.status.suspected = vec!["prod-3".into()];
    assert!(status_of(&view, &[], at(0)).suspected.is_empty());
}

#[test]
fn more_suspects_than_the_chain_tolerates_stop_the_clients() {
    let world = World::alive(4);
    let mut view = world.view();
    accuse(&mut view, &[0, 1], "prod-2");
    accuse(&mut view, &[0, 1], "prod-3");

    let status = status_of(&view, &[], at(0));

    assert_eq!(status.summary.as_ref().unwrap().suspected, "prod-2, prod-3");
    assert!(is(&status, condition::BYZANTINE).2.contains("stop the clients"));
}

#[test]
fn one_absent_member_degrades_and_stays_named() {
    let mut world = World::alive(4);
    world.pods.get_mut(&2).unwrap().up = false;

    let status = status(&world);

    assert_eq!(is(&status, condition::READY).0, "True");
    let (condition_status, reason, message) = is(&status, condition::DEGRADED);
    assert_eq!((condition_status, reason), ("True", "MembersAbsent"));
    assert!(message.contains("prod-2"), "{message}");
    assert!(status.summary.unwrap().status.contains("prod-2"));
    assert!(status.members[2].last_seen.is_none() || status.members[2].role == "Down");
}

#[test]
fn a_pod_that_stays_on_a_lost_host_is_told_with_the_way_out() {
    let world = World::alive(4);
    let mut view = world.view();
    let mut message_after = |seconds: u64| {
        let pod = view.pods.get_mut(&2).unwrap();
        pod.terminating = true;
        pod.deletion_deadline_ms = Some(world.now_ms - seconds * 1_000);
        status_of(&view, &[], world.now()).members[2].message.clone().unwrap()
    };

    assert_eq!(message_after(5), "its pod is being deleted");
    let late = message_after(90);
    for words in ["its host host-2", "kubectl delete pod prod-2 --force"] {
        assert!(late.contains(words), "{late}");
    }
}

#[test]
fn a_finalizer_that_keeps_a_pod_or_its_claim_is_told_and_no_host_is_blamed() {
    let world = World::alive(4);
    let mut view = world.view();
    let pod = view.pods.get_mut(&2).unwrap();
    pod.terminating = true;
    pod.deletion_deadline_ms = Some(world.now_ms - 90_000);
    pod.finalizers = vec!["example.com/audit".into()];
    view.pods.remove(&1);
    view.reports.remove(&1);
    view.volumes.get_mut(&1).unwrap().terminating = true;

    let members = status_of(&view, &[], world.now()).members;
    let message_of = |ordinal: usize| members[ordinal].message.clone().unwrap();

    assert!(
        message_of(2).contains("example.com/audit") && !message_of(2).contains("--force"),
        "{}",
        message_of(2)
    );
    let words = "data-prod-1 is being deleted, and no pod can have it; whoever set its finalizers";
    assert!(message_of(1).contains(words), "{}", message_of(1));
}

#[test]
fn a_pod_that_is_to_join_is_shown_with_what_it_does() {
    let mut world = World::alive(4);
    world.resource.spec.replicas = 5;
    world.settle(3);

    let status = status(&world);

    let joining = status.members.last().unwrap();
    assert_eq!((joining.name.as_str(), joining.node_id), ("prod-4", None));
    assert_eq!(joining.role, "Learner");
    let (condition_status, reason, message) = is(&status, condition::PROGRESSING);
    assert_eq!((condition_status, reason), ("True", "ValidatorsChanging"));
    assert_eq!(message, "scaling from 4 to 5 validators; prod-4 becomes a validator");
    let summary = status.summary.clone().unwrap();
    assert_eq!((summary.nodes.as_str(), summary.status), ("4/4", message.to_string()));
    assert_eq!((status.replicas, is(&status, condition::DEGRADED).0), (Some(4), "False"));
}

#[test]
fn a_pod_that_is_to_join_and_is_refused_is_told_with_the_reason() {
    let mut world = World::alive(4);
    world.resource.spec.replicas = 5;
    let mut view = world.view();
    view.pods_refused = Some("exceeded quota: pods=4".into());

    let status = status_of(&view, &[], world.now());

    let message = is(&status, condition::PROGRESSING).2;
    assert!(message.contains("prod-4 becomes a validator: exceeded quota: pods=4"), "{message}");
}

#[test]
fn a_status_has_no_more_members_than_the_api_server_takes() {
    let world = World::alive(4);
    let view = world.view();
    let mut plan = crate::cluster::plan::plan(&view, &settings(), world.now_ms);
    let candidate = Candidate {
        name: "prod-4".into(),
        state: MemberState::Learner,
        message: None,
        fingerprint: None,
        sequence: None,
        version: None,
    };
    plan.assessment.membership.candidates = vec![candidate; 28];

    assert_eq!(
        derive(&view.cluster, &plan.assessment, &ApplyResult::default(), world.now()).members.len(),
        31
    );
}

#[test]
fn transient_failure_to_create_a_pod_is_no_refusal() {
    let world = World::alive(4);
    for (failure, is_rejection) in [
        ("pods prod-3 is forbidden: exceeded quota", true),
        ("admission webhook policy denied the request", true),
        ("pvc data-prod-3 is being deleted", false),
        ("failed calling webhook deny-invalid: context deadline exceeded", false),
    ] {
        let mut view = world.view();
        view.pods_refused = Some(failure.into());

        let status = status_of(&view, &[], world.now());

        let message = is(&status, condition::DEGRADED).2;
        assert!(message.contains(failure), "{message}");
        assert_eq!(
            has(&status.conditions, condition::ADMITTED, "False"),
            is_rejection,
            "{failure}"
        );
        assert_eq!(is(&status, condition::STALLED).0 == "True", is_rejection, "{failure}");
    }
}
