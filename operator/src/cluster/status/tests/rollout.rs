//! Tests what Progressing reports about a change of the pods, volumes or validators: how far it is,
//! what holds it up, and when it counts as stalled.

use super::*;
use cretoai_types::Hash;

#[test]
fn a_change_is_settled_once_all_nodes_run_the_newest_settings() {
    let world = World::alive(4);
    let mut view = world.view();
    let Some(Report::Status(behind)) = view.reports.get_mut(&2) else { panic!() };
    behind.config = Some(Hash::ZERO.to_string());
    let status = status_of(&view, &[], at(0));

    let (condition_status, reason, message) = is(&status, condition::PROGRESSING);
    assert_eq!((condition_status, reason), ("True", "RollingOut"));
    assert!(message.starts_with("prod-2 still run older settings"), "{message}");
}

#[test]
fn an_object_that_is_being_deleted_is_told_until_it_is_made_again() {
    let mut world = World::alive(4);
    let kind = crate::resources::Kind::Service;
    let name = "prod-api".to_string();
    let key = crate::resources::Key { kind, name };
    let metadata = &mut world.live.get_mut(&key).unwrap()["metadata"];
    metadata["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    let reported = status_now(&world);

    let (condition_status, reason, message) = is(&reported, condition::PROGRESSING);
    assert_eq!((condition_status, reason), ("True", "WaitingForDeletion"));
    assert!(message.contains("Service prod-api") && message.contains("finalizers"), "{message}");
    assert_eq!(is(&reported, condition::READY).0, "True", "the chain keeps running");

    world.live.remove(&key);
    world.settle(1);
    assert_eq!(is(&status_now(&world), condition::PROGRESSING).1, "Settled");
}

#[test]
fn another_number_of_validators_is_not_settled_while_no_node_tells_who_they_are() {
    let mut world = World::alive(4);
    world.resource.spec.replicas = 5;
    world.settle(200);
    world.remember();
    // The operator was started again, and reaches no node.
    world.pods.values_mut().for_each(|pod| pod.reachable = false);
    assert_eq!(is(&status_now(&world), condition::PROGRESSING).1, "Settled");

    world.resource.spec.replicas = 4;
    let reported = status_now(&world);

    let (condition_status, reason, message) = is(&reported, condition::PROGRESSING);
    assert_eq!((condition_status, reason), ("True", "ValidatorsChanging"));
    assert_eq!(message, "scaling from 5 to 4 validators; waiting for a node to prove the epoch");
}

#[test]
fn a_larger_size_is_settled_once_the_volumes_have_grown() {
    let mut world = World::alive(4);
    let progressing = |view: &ClusterView| {
        let status = status_of(view, &[], at(0));
        let (_, reason, message) = is(&status, condition::PROGRESSING);
        (reason.to_string(), message.to_string())
    };
    let mut view = world.view();
    view.volumes.get_mut(&1).unwrap().awaiting_expansion = true;
    let (reason, message) = progressing(&view);
    assert_eq!(reason, "VolumesTooSmall");
    assert!(message.starts_with("the volumes of data-prod-1 have not been expanded"), "{message}");

    // The volume of a validator that left has no pod, and so never grows.
    let mut left = view.volumes[&1].clone();
    left.name = "data-prod-9".into();
    left.retired = true;
    view.volumes.get_mut(&1).unwrap().awaiting_expansion = false;
    view.volumes.insert(9, left);
    assert_eq!(progressing(&view).0, "Settled");

    // The reconcile that writes this status also requests the larger claims.
    world.resource.spec.storage.size = "20Gi".into();
    assert_eq!(progressing(&world.view()).0, "VolumesTooSmall");
}

#[test]
fn nobody_waits_for_ever_for_volumes_that_never_grow() {
    let mut view = World::alive(4).view();
    view.volumes.get_mut(&1).unwrap().awaiting_expansion = true;
    let mut conditions_at = |minutes: i64, generation: i64| {
        view.cluster.generation = generation;
        view.cluster.status = status_of(&view, &[], at(minutes * 60));
        let kinds = [condition::RECONCILING, condition::STALLED, condition::DEGRADED];
        kinds.map(|kind| is(&view.cluster.status, kind).0 == "True")
    };
    let waits = [true, false, false];
    let stalls = [false, true, true];

    assert_eq!(
        [0, 59, 60, 300].map(|minutes| conditions_at(minutes, 1)),
        [waits, waits, stalls, stalls]
    );
    assert_eq!([301, 302].map(|minutes| conditions_at(minutes, 2)), [waits, waits]);
}

#[test]
fn volumes_have_an_hour_to_grow_although_a_longer_rollout_came_before() {
    let mut view = World::alive(4).view();
    let mut progressing_at = |minutes: i64, generation: i64, is_behind: bool, is_small: bool| {
        let Some(Report::Status(node)) = view.reports.get_mut(&2) else { panic!() };
        node.config = is_behind.then(|| Hash::ZERO.to_string());
        view.volumes.get_mut(&1).unwrap().awaiting_expansion = is_small;
        view.cluster.generation = generation;
        view.cluster.status = status_of(&view, &[], at(minutes * 60));
        let (condition_status, reason, _) = is(&view.cluster.status, condition::PROGRESSING);
        format!("{reason} {condition_status}")
    };

    assert_eq!(progressing_at(0, 1, true, false), "RollingOut True");
    assert_eq!(progressing_at(90, 2, true, true), "RollingOut True");
    let later = [100, 149, 150].map(|minutes| progressing_at(minutes, 2, false, true));
    assert_eq!(later, ["VolumesTooSmall True", "VolumesTooSmall True", "VolumesTooSmall False"]);
    assert_eq!(progressing_at(151, 2, false, false), "Settled False");
    assert_eq!(progressing_at(152, 2, false, true), "VolumesTooSmall True");
}

#[test]
fn the_image_that_all_nodes_run_is_remembered_although_another_step_fails() {
    let mut world = World::alive(4);
    world.resource.spec.image = Some("newer".into());
    world.settle(150);
    // Such as volumes that cannot grow.
    let status = status_of(&world.view(), &[Arc::new(StepError::AdminKeyChanged)], world.now());

    assert_eq!(status.image.as_deref(), Some("newer"));
    assert_eq!(status.image_version.unwrap(), status.version.unwrap());
}

#[test]
fn a_change_that_is_blocked_hides_no_rollout() {
    let world = World::alive(4);
    let view = world.view();
    let mut plan = crate::cluster::plan::plan(&view, &settings(), world.now_ms);
    plan.assessment.membership.progress =
        "prod-4 becomes a validator; waiting for signatures".into();
    plan.assessment.membership.blocked = true;
    plan.assessment.outdated = vec!["prod-1".into()];

    let reported = derive(&view.cluster, &plan.assessment, &ApplyResult::default(), world.now());
    for kind in [condition::PROGRESSING, condition::DEGRADED] {
        let (_, reason, message) = is(&reported, kind);
        assert_eq!(reason, "ValidatorsBlocked");
        assert!(message.contains("signatures; prod-1 still run an older template"), "{message}");
    }
}

#[test]
fn a_rollout_and_a_pause_are_told() {
    let mut world = World::alive(4);
    world.resource.spec.pod_template.labels.insert("a".into(), "b".into());
    for step in world.plan().steps {
        world.take(&step);
    }
    let reported = status(&world);
    assert_eq!(is(&reported, condition::PROGRESSING).1, "RollingOut");

    world.resource.spec.paused = true;
    let reported = status(&world);
    assert_eq!(is(&reported, condition::PAUSED).0, "True");
    assert!(reported.summary.unwrap().status.contains("paused"));
}

#[test]
fn settled_comes_after_the_rollout_and_never_before() {
    let mut world = World::alive(4);
    assert_eq!(is(&status_now(&world), condition::PROGRESSING).1, "Settled");
    world.resource.spec.pod_template.labels.insert("a".into(), "b".into());
    *world.resource.metadata.generation.as_mut().unwrap() += 1;

    let mut settled_with = None;
    for _ in 0..120 {
        for step in world.plan().steps {
            world.take(&step);
        }
        // The StatefulSet controller has not seen the newest template yet.
        let mut view = world.view();
        let set = crate::resources::Key {
            kind: crate::resources::Kind::StatefulSet,
            name: "prod".into(),
        };
        view.live.get_mut(&set).unwrap()["metadata"]["generation"] = json!(2);
        let unobserved = status_of(&view, &[], world.now());
        assert_eq!(is(&unobserved, condition::PROGRESSING).1, "RollingOut");
        let reported = status_now(&world);
        if is(&reported, condition::PROGRESSING).0 == "False" {
            settled_with = reported.updated_replicas;
            assert_eq!(is(&reported, condition::RECONCILING).0, "False");
            assert_eq!(is(&reported, condition::STALLED).0, "False");
            break;
        }
        assert_eq!(is(&reported, condition::PROGRESSING).1, "RollingOut");
        assert_eq!(is(&reported, condition::RECONCILING).0, "True");
        world.tick();
    }

    assert_eq!(settled_with, Some(4));
    assert_eq!(world.participating(), 4);
}

/// An image that does not stay up.
#[test]
fn a_rollout_that_stalls_is_told_with_the_pod_and_the_way_out() {
    let mut world = World::alive(7);
    world.resource.spec.pod_template.labels.insert("a".into(), "b".into());
    for _ in 0..30 {
        for step in world.plan().steps {
            world.take(&step);
        }
        world.tick();
        let outdated = world.plan().assessment.outdated;
        for (ordinal, pod) in &mut world.pods {
            if !outdated.contains(&format!("prod-{ordinal}")) {
                pod.restarts = 1;
            }
        }
    }
    let reported = status_now(&world);

    let (condition_status, reason, message) = is(&reported, condition::PROGRESSING);
    assert_eq!((condition_status, reason), ("False", "RolloutStalled"));
    assert!(message.contains("prod-6 is to run the newest template"), "{message}");
    assert!(message.contains("set it back to what ran before"), "{message}");
    assert_eq!(is(&reported, condition::DEGRADED).1, "RolloutStalled");
    assert_eq!(is(&reported, condition::STALLED).0, "True");
    assert_eq!(reported.updated_replicas, Some(1), "it costs one node");
}

#[test]
fn a_rollout_that_the_quorum_forbids_is_told_as_blocked() {
    let mut world = World::alive(4);
    world.pods.get_mut(&0).unwrap().reachable = false;
    world.resource.spec.pod_template.labels.insert("a".into(), "b".into());
    for step in world.plan().steps {
        world.take(&step);
    }
    world.pods.get_mut(&1).unwrap().reachable = false;
    let reported = status_now(&world);

    assert_eq!(is(&reported, condition::PROGRESSING).1, "RolloutBlocked");
    assert_eq!(is(&reported, condition::STALLED).0, "True");
}

#[test]
fn a_pod_that_stays_because_of_its_volume_is_told_apart_from_what_a_person_may_accept() {
    let mut world = World::alive(3);
    world.resource.spec.pod_template.labels.insert("a".into(), "b".into());
    for step in world.plan().steps {
        world.take(&step);
    }
    let mut view = world.view();
    view.volumes.values_mut().for_each(|volume| volume.terminating = true);
    let reported = status_of(&view, &[], world.now());

    for kind in [condition::PROGRESSING, condition::STALLED, condition::DEGRADED] {
        assert_eq!(is(&reported, kind).1, "VolumeDeleted");
    }
}

#[test]
fn deleted_claim_of_a_running_validator_is_reported_without_a_rollout() {
    let world = World::alive(4);
    let mut view = world.view();
    view.volumes.get_mut(&2).unwrap().terminating = true;
    let status = status_of(&view, &[], world.now());

    let (value, reason, message) = is(&status, condition::DEGRADED);
    assert_eq!((value, reason), ("True", "VolumeDeleted"));
    assert!(message.contains("data-prod-2"), "{message}");
}

#[test]
fn validator_claim_that_its_class_never_binds_stalls_and_names_the_command() {
    let missing = "storageclass.storage.k8s.io \"typo\" not found";
    for (class, failure, stalls) in [
        (Some("fast"), missing, true),
        (Some("typo"), missing, true),
        (None, missing, true),
        (Some("typo"), "the provisioner is busy", false),
    ] {
        let world = World::alive(4);
        let mut view = world.view();
        view.cluster.status.bootstrapped = true;
        view.cluster.spec.storage.storage_class_name = class.map(str::to_owned);
        let claim = view.volumes.get_mut(&3).unwrap();
        let pod = view.pods.get_mut(&3).unwrap();
        claim.pending = true;
        claim.class = Some("typo".into());
        pod.running = false;
        pod.ready = false;
        claim.provisioning_failure = Some(failure.into());
        let status = status_of(&view, &[], world.now());

        let stalled = find(&status.conditions, condition::STALLED).unwrap();
        assert_eq!((stalled.status == "True", stalled.reason == "VolumeUnbound"), (stalls, stalls));
        assert_eq!(stalled.message.contains("`kubectl creto replace prod-3`"), stalls);
    }
}
