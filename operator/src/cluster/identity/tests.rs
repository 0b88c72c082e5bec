//! Tests which chain a CretoCluster adopts, starts or refuses, on a simulated Kubernetes cluster.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use super::*;
use crate::{
    cluster::plan::{Stage, Step},
    testing::{Disk, World, key},
};
use cretoai_roster::budget::ACCEPT_DISRUPTION;
use cretoai_types::{CheckpointCertificate, CheckpointState, Epoch, Origin, Sequence};
use serde_json::json;

#[track_caller]
fn assert_refused(view: &ClusterView, reason: TerminalReason, words: &[&str]) {
    match decide(view) {
        Err(Blocker::Refused(error)) => {
            assert_eq!(error.reason, reason, "{}", error.message);
            for word in words {
                assert!(error.message.contains(word), "{word:?} is not in {:?}", error.message);
            }
        }
        other => panic!("{other:?}"),
    }
}

/// Returns a chain of four validators whose CretoCluster was deleted and created again.
fn retained() -> World {
    let mut world = World::alive(4);
    world.recreate();
    world
}

#[test]
fn all_parts_there_are_adopted_under_the_uid_of_the_genesis() {
    let world = retained();
    let identity = decide(&world.view()).unwrap();
    assert_eq!(identity.cluster_uid, "uid-1");
    assert!(identity.genesis.is_some() && identity.admin_key_lost.is_none());
}

#[test]
fn a_retained_chain_does_not_take_the_place_of_a_backup() {
    let mut world = retained();
    let requested_chain = Hash([5; 32]);
    let recovery =
        json!({ "recovery": { "id": "monday", "chainId": requested_chain.to_string() } });
    world.resource.spec.bootstrap = serde_json::from_value(recovery).unwrap();
    let mut view = world.view();
    assert_refused(&view, TerminalReason::LeftOver, &["spec.bootstrap", "another metadata.name"]);

    // The same manifest was applied before, and its chain retained.
    let state = CheckpointState {
        epoch: Epoch(0),
        sequence: Sequence(9),
        chain_hash: Hash::ZERO,
        tips: Vec::new(),
        root: Hash::ZERO,
        successor: None,
    };
    let checkpoint = CheckpointCertificate { state, signatures: Vec::new() };
    let GenesisConfigMap::Present { genesis, .. } = &mut view.genesis else { panic!() };
    let origin = Origin { chain_id: requested_chain, checkpoint, time_ms: 5 };
    Arc::make_mut(genesis).genesis.origin = Some(origin);
    assert!(decide(&view).unwrap().genesis.is_some());

    let mut adopts = |recorded: Option<&str>, recovery: serde_json::Value, backup| {
        view.cluster.spec.bootstrap =
            serde_json::from_value(json!({ "recovery": recovery })).unwrap();
        view.restored_from = recorded.map(str::to_owned);
        view.recovery_backup = serde_json::from_value(backup).unwrap();
        let adopted = decide(&view).is_ok();
        if !adopted {
            assert_refused(&view, TerminalReason::LeftOver, &["spec.bootstrap"]);
        }
        adopted
    };
    let chain = requested_chain.to_string();
    let gone = json!(null);
    let status = |id: &str, end: u64| json!({ "id": id, "chainId": chain, "sequence": end });
    let recorded = Some(r#"{"backup":"nightly","id":"monday"}"#);
    let nightly = json!({ "backup": "nightly" });

    assert!(adopts(recorded, nightly.clone(), status("monday", 9)));
    assert!(adopts(recorded, nightly.clone(), gone.clone()));
    assert!(adopts(recorded, json!({ "id": "monday", "chainId": chain }), gone.clone()));
    assert!(!adopts(recorded, nightly.clone(), status("tuesday", 9)), "the name was reused");
    assert!(!adopts(recorded, json!({ "backup": "before" }), gone.clone()));
    assert!(!adopts(recorded, json!({ "id": "sunday", "chainId": chain }), gone.clone()));
    assert!(!adopts(recorded, json!({ "backup": "nightly", "sequence": 5 }), gone.clone()));
    let latest = json!({ "id": "latest", "chainId": chain });
    assert!(!adopts(Some(r#"{"id":"latest"}"#), latest, gone.clone()));

    // An earlier operator recorded nothing.
    assert!(adopts(None, nightly.clone(), status("monday", 9)));
    assert!(!adopts(None, nightly.clone(), status("sunday", 4)));
    assert!(!adopts(None, nightly, json!({ "chainId": Hash::ZERO.to_string() })));
    assert!(!adopts(None, json!({ "backup": "nightly", "sequence": 5 }), gone));
}

#[test]
fn a_missing_volume_is_named_and_nothing_begins() {
    let mut world = retained();
    world.disks.remove(&2);

    assert_refused(&world.view(), TerminalReason::PartsMissing, &["data-prod-2", "prod-genesis"]);
}

#[test]
fn a_retained_chain_goes_on_with_an_empty_claim_in_the_place_of_a_lost_volume() {
    let mut world = retained();
    let lost = world.disks.remove(&2).unwrap();
    let way_out = "create empty claims of these names with the label cretoai.io/cluster-uid=uid-1";
    assert_refused(&world.view(), TerminalReason::PartsMissing, &[way_out]);

    let empty = Disk { key: key(99), chain: None, sequence: 0, ..lost };
    world.disks.insert(2, empty);
    world.settle(100);

    assert_eq!((world.bootstraps, world.participating()), (1, 4));
}

#[test]
fn a_volume_of_another_chain_is_named() {
    let mut world = retained();
    // One that was made by hand for the original volume lacks the label.
    for label in [Some("other".into()), None] {
        world.disks.get_mut(&1).unwrap().cluster_uid = label;
        let fix = "needs the label cretoai.io/cluster-uid=uid-1";
        assert_refused(&world.view(), TerminalReason::PartsMissing, &["data-prod-1", fix]);
    }
}

#[test]
fn a_missing_genesis_with_volumes_left_over_begins_nothing() {
    let mut world = retained();
    world.genesis = None;

    assert_refused(
        &world.view(),
        TerminalReason::LeftOver,
        &["data-prod-0", "data-prod-3", "Secret prod-admin-key", "prod-genesis"],
    );
}

#[test]
fn a_missing_admin_key_holds_an_adoption_but_not_a_living_cluster() {
    let mut world = World::alive(4);
    world.admin = None;

    let identity = decide(&world.view()).unwrap();
    assert!(
        identity.admin_key_lost.unwrap().message.contains("prod-admin-key"),
        "its pods are kept"
    );

    world.recreate();
    assert_refused(
        &world.view(),
        TerminalReason::AdminKeyMissing,
        &["prod-admin-key", "no new key is generated"],
    );
}

#[test]
fn another_admin_key_holds_an_adoption_but_not_a_living_cluster() {
    let mut world = World::alive(4);
    world.admin = Some((key(99), Some("uid-1".into()), false));
    let lost = decide(&world.view()).unwrap().admin_key_lost.unwrap();
    assert_eq!(lost.reason, TerminalReason::AdminKeyWrong);
    assert!(lost.message.contains("prod-admin-key"), "its pods are kept: {}", lost.message);

    world.recreate();
    assert_refused(&world.view(), TerminalReason::AdminKeyWrong, &["prod-admin-key"]);

    // The chain may have exchanged its key, which only its nodes can tell.
    let admin = json!({ "secretName": "next", "replaces": "ours" });
    world.resource.spec.keys.admin = serde_json::from_value(admin).unwrap();
    assert_eq!(decide(&world.view()).unwrap().admin_key_lost, None);
}

#[test]
fn a_genesis_that_is_gone_after_birth_is_never_made_again() {
    let mut world = World::alive(4);
    world.genesis = None;

    assert_refused(&world.view(), TerminalReason::GenesisMissing, &["prod-genesis", "backup"]);
    assert!(world.plan().steps.is_empty());
}

#[test]
fn a_retained_chain_needs_the_volumes_of_its_own_validators_whatever_the_spec_asks() {
    let mut world = retained();
    for replicas in [3, 7] {
        world.resource.spec.replicas = replicas;
        assert!(decide(&world.view()).unwrap().genesis.is_some());
    }

    world.resource.spec.replicas = 3;
    world.disks.remove(&3);
    assert_refused(&world.view(), TerminalReason::PartsMissing, &["data-prod-3"]);

    // It had left the chain, as the genesis notes.
    world.noted = Some((0..3).collect());
    assert!(decide(&world.view()).unwrap().genesis.is_some());
}

#[test]
fn a_lost_volume_of_a_living_cluster_does_not_stop_its_repair() {
    let mut world = World::alive(4);
    world.disks.remove(&2);

    assert!(decide(&world.view()).is_ok());
}

#[test]
fn before_birth_a_key_that_was_lost_is_made_again() {
    let mut world = World::new(json!({"replicas": 4}));
    assert_eq!(decide(&world.view()), Err(Blocker::NoAdminKey));
    world.settle(1);
    world.admin = None;
    assert_eq!(decide(&world.view()), Err(Blocker::NoAdminKey));
}

#[test]
fn what_departs_is_waited_for_by_name() {
    let mut world = retained();
    world.genesis = None;
    world.admin = None;
    let mut view = world.view();
    for volume in view.volumes.values_mut() {
        volume.terminating = true;
    }
    view.admin_key = AdminKey::Terminating;

    let Err(Blocker::Terminating(what)) = decide(&view) else { panic!() };
    assert!(what.contains("data-prod-0") && what.contains("prod-admin-key"), "{what}");
}

#[test]
fn a_part_that_goes_does_not_stop_a_living_chain() {
    let world = World::alive(4);
    let mut view = world.view();
    view.volumes.get_mut(&2).unwrap().terminating = true;
    assert!(decide(&view).unwrap().genesis.is_some(), "its pod runs on");
    view.admin_key = AdminKey::Terminating;
    assert!(decide(&view).unwrap().admin_key_lost.unwrap().message.contains("being deleted"));

    // Before the bootstrap it does, but not for a claim that belongs to no validator.
    let mut world = World::new(json!({"replicas": 4}));
    world.settle(2);
    let mut view = world.view();
    let stray = crate::cluster::view::Volume {
        resize_pending_ms: None,
        class: None,
        name: "data-prod-17".into(),
        uid: "claim-17".into(),
        cluster_uid: None,
        size: "1Gi".into(),
        awaiting_expansion: false,
        capacity: None,
        pending: false,
        provisioning_failure: None,
        owned: false,
        terminating: true,
        retired: false,
    };
    view.volumes.insert(17, stray);

    assert!(decide(&view).is_ok());
    view.volumes.get_mut(&0).unwrap().terminating = true;
    assert!(
        matches!(decide(&view), Err(Blocker::Terminating(what)) if what.contains("data-prod-0"))
    );
}

#[test]
fn a_lost_control_key_is_made_anew_and_the_pods_learn_it_when_a_person_accepts_that() {
    let mut world = World::alive(4);
    let old = world.control.take().unwrap();

    let plan = world.plan();
    assert_eq!(plan.steps, [Step::CreateControlKey]);
    assert_eq!(plan.assessment.stage, Stage::Bootstrapped, "the chain keeps running");

    world.settle(20);
    let new = world.control.as_ref().unwrap().public_key().fingerprint().to_string();
    assert_ne!(new, old.public_key().fingerprint().to_string());
    let knows = |world: &World| world.pods.values().filter(|pod| pod.admits == new).count();
    assert_eq!(knows(&world), 0, "nobody can tell whether a quorum would stay");

    let accepted = [(ACCEPT_DISRUPTION.to_string(), "1".to_string())];
    world.resource.metadata.annotations = Some(accepted.into());
    world.settle(400);
    assert_eq!((knows(&world), world.participating()), (4, 4));
}
