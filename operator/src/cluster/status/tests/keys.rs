//! Tests what the status, above all KeysValid, says about a cluster's keys.
//!
//! The admin key authorizes changes of the validators, the control key authenticates the operator
//! to the nodes, and each validator signs with a key of its own.

use super::*;
use crate::testing::{Disk, key};
use cretoai_types::Change;
use serde_json::Value;

#[test]
fn a_control_key_that_does_not_go_is_named() {
    let mut world = World::alive(4);
    world.control = None;
    let status_while_deleting = |world: &World| {
        let view = ClusterView { control_key_terminating: true, ..world.view() };
        let plan = crate::cluster::plan::plan(&view, &settings(), world.now_ms);
        assert!(plan.steps.is_empty(), "it cannot be created: {:?}", plan.steps);
        status_of(&view, &[], at(0))
    };

    let status = status_while_deleting(&world);
    let (condition_status, reason, message) = is(&status, condition::PROGRESSING);
    assert_eq!((condition_status, reason), ("True", "WaitingForDeletion"));
    assert!(message.contains("Secret prod-control-key"), "{message}");

    // The same holds before the bootstrap.
    let mut world = World::new(json!({"replicas": 4}));
    world.take(&crate::cluster::plan::Step::CreateAdminKey);
    let status = status_while_deleting(&world);
    let (_, reason, message) = is(&status, condition::PROGRESSING);
    assert_eq!(reason, "WaitingForDeletion");
    assert!(message.contains("Secret prod-control-key"), "{message}");
}

#[test]
fn a_member_with_another_key_makes_the_keys_invalid() {
    let mut view = World::alive(4).view();
    view.reports.insert(1, Report::Refused("it holds the key of prod-2".into()));
    let status = status_of(&view, &[], at(0));

    let (condition_status, reason, message) = is(&status, condition::KEYS);
    assert_eq!((condition_status, reason), ("False", "MemberForeign"));
    assert!(message.contains("prod-1"), "{message}");
}

#[test]
fn a_validator_that_somebody_else_added_is_told_and_leaves_again() {
    let mut world = World::alive(4);
    let before = status_now(&world);
    // A holder of the admin key can have any node copy the chain and join.
    let node = Disk { key: key(200), ..world.disks[&0].clone() };
    let joins = Change::Add { name: "mallory-0".into(), key: node.key.public_key().clone() };
    world.disks.insert(9, node);
    world.execute(&joins);
    world.disks.remove(&9);
    world.others.insert("mallory-0".into());

    let reported = status_now(&world);
    let (condition_status, reason, message) = is(&reported, condition::KEYS);
    assert_eq!((condition_status, reason), ("False", "MemberUnknown"));
    assert!(message.contains("mallory-0") && message.contains("admin.replaces"), "{message}");
    let events = |before, after| transitions("uid-1", before, after, None).len();
    assert_eq!((events(&before, &reported), events(&reported, &reported)), (1, 0));

    world.settle(5);
    assert_eq!(world.epoch().unwrap().validators.members.len(), 4);
    assert_eq!(is(&status_now(&world), condition::KEYS).0, "True");
}

#[test]
fn a_lost_admin_key_is_told() {
    let mut world = World::alive(4);
    assert!(!is_stuck(&status(&world)));

    world.admin = None;
    let status = status(&world);
    assert!(is_stuck(&status), "only a person can bring it back");
    let (condition_status, reason, message) = is(&status, condition::KEYS);
    assert_eq!((condition_status, reason), ("False", "AdminKeyMissing"));
    assert!(message.contains("prod-admin-key"), "{message}");
    assert_eq!(is(&status, condition::QUORUM).0, "True", "the nodes answer to the control key");

    world.resource.spec.replicas = 3;
    let reported = status_now(&world);
    let (condition_status, reason, message) = is(&reported, condition::PROGRESSING);
    assert_eq!(
        (condition_status, reason),
        ("False", "ValidatorsBlocked"),
        "nobody signs that one leaves"
    );
    assert!(message.contains("prod-3 leaves") && message.contains("admin key"), "{message}");
}

#[test]
fn an_admin_key_that_cannot_take_the_place_of_another_is_not_called_the_chains() {
    let world = World::alive(4);
    let error = Arc::new(StepError::FormerAdmin {
        holder: "Secret former".into(),
        needed: "a1".into(),
        reason: "it is missing".into(),
    });

    let status = status_of(&world.view(), &[error], at(0));

    let (condition_status, reason, message) = is(&status, condition::KEYS);
    assert_eq!((condition_status, reason), ("False", "AdminKeyWrong"));
    assert!(message.contains("Secret former"), "{message}");
}

#[test]
fn a_next_admin_key_is_called_the_chains_once_the_chain_knows_it() {
    let mut world = World::alive(4);
    let admin = json!({ "secretName": "next", "replaces": "prod-admin-key" });
    world.resource.spec.keys.admin = serde_json::from_value(admin).unwrap();
    world.admin = Some((key(99), Some("uid-1".into()), false));
    let reported = status_now(&world);
    let (condition_status, reason, message) = is(&reported, condition::KEYS);
    assert_eq!((condition_status, reason), ("Unknown", "AdminKeyChanging"));
    assert!(message.contains(&key(99).public_key().fingerprint().to_string()), "{message}");
    assert!(!is_stuck(&reported), "nobody has to do anything");

    world.settle(20);
    world.remember();
    assert_eq!(is(&status_now(&world), condition::KEYS).0, "True");
}

#[test]
fn an_admin_key_is_judged_by_the_newest_epoch_alone() {
    let mut world = World::alive(4);
    let admin = |admin: Value| serde_json::from_value(admin).unwrap();
    world.resource.spec.keys.admin =
        admin(json!({ "secretName": "next", "replaces": "prod-admin-key" }));
    world.admin = Some((key(99), Some("uid-1".into()), false));
    world.settle(20);
    world.remember();
    world.resource.spec.keys.admin = admin(json!({ "secretName": "next" }));
    let keys = |world: &World| {
        let reported = status_now(world);
        assert_ne!(is(&reported, condition::DEGRADED).1, "AdminKeyWrong");
        let (condition_status, reason, _) = is(&reported, condition::KEYS);
        (condition_status.to_string(), reason.to_string())
    };

    assert_eq!(keys(&world), ("True".into(), "Valid".into()));

    // An operator that was started again knows the genesis alone, which names the old key.
    world.pods.values_mut().for_each(|pod| pod.reachable = false);
    assert_eq!(keys(&world), ("Unknown".into(), "NodesUnreachable".into()));
}
