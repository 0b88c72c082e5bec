//! Tests the plans that rotate the validators' signing keys, and that replace the admin key, which
//! signs all reconfigurations. Every such change starts a new epoch.

use super::*;
use crate::testing::key;
use cretoai_crds::LostVolume;
use cretoai_types::Epoch;

#[test]
fn an_admin_key_is_exchanged_once_the_chain_decides_and_holds_no_correction_up() {
    let mut world = World::alive(4);
    let admin = json!({ "secretName": "next", "replaces": "prod-admin-key" });
    world.resource.spec.keys.admin = serde_json::from_value(admin).unwrap();
    world.admin = Some((key(99), Some("uid-1".into()), false));
    let reconfigures =
        |plan: &Plan| plan.steps.iter().any(|step| matches!(step, Step::Reconfigure(_)));
    assert!(reconfigures(&world.plan()));

    for ordinal in [0, 1] {
        world.pods.get_mut(&ordinal).unwrap().up = false;
    }
    change_template(&mut world, "good");
    for step in world.plan().steps {
        world.take(&step);
    }

    let plan = world.plan();
    assert!(!reconfigures(&plan), "two of four decide nothing");
    assert_eq!(replaced(&plan).len(), 1, "{:?}", plan.steps);

    world.settle(100);
    assert_eq!(world.participating(), 4);
    assert!(world.epoch().unwrap().validators.admins.holds(key(99).public_key()));
}

#[test]
fn all_keys_are_rotated_once_one_at_a_time_while_a_quorum_stays() {
    let mut world = World::alive(4);
    let keys = |world: &World| -> Vec<String> {
        let members = &world.epoch().unwrap().validators.members;
        members.iter().map(|member| member.key.fingerprint().to_string()).collect()
    };
    let before = keys(&world);
    let requested = world.now() + std::time::Duration::from_secs(5);
    world.resource.spec.keys.rotation.requested_at =
        Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(requested));

    for _ in 0..300 {
        for step in world.plan().steps {
            world.take(&step);
            assert!(world.staying() >= 3, "{step}");
        }
        world.tick();
        world.remember();
    }

    let after = keys(&world);
    assert!(before.iter().all(|key| !after.contains(key)), "{before:?} {after:?}");
    assert_eq!((world.participating(), world.epoch().unwrap().validators.epoch), (4, Epoch(4)));
    assert!(world.disks.values().all(|disk| disk.next.is_none()), "the old keys are gone");
    assert_eq!(world.plan().assessment.membership.progress, "");
}

#[test]
fn a_node_starts_with_its_next_key_before_any_order_that_needs_its_vote() {
    fn exchange(world: &mut World) {
        let admin = json!({ "secretName": "next", "replaces": "prod-admin-key" });
        world.resource.spec.keys.admin = serde_json::from_value(admin).unwrap();
        world.admin = Some((key(99), Some("uid-1".into()), false));
    }
    fn shrink(world: &mut World) {
        scale(world, 1);
    }
    let exchange: fn(&mut World) = exchange;
    for (before, after, change) in [(1, 1, exchange), (3, 3, exchange), (3, 1, shrink)] {
        let mut world = World::alive(before);
        world.tick();
        let now = k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(world.now());
        world.resource.spec.keys.rotation.requested_at = Some(now);
        for step in world.plan().steps {
            world.take(&step);
        }
        assert_eq!(world.epoch().unwrap().validators.epoch, Epoch(1));
        // The old key of one node is void, and the chain cannot decide without that node.
        assert!(world.participating() < world.quorum().q);

        change(&mut world);
        world.settle(300);
        let plan = world.plan();
        assert_eq!((world.participating(), members(&world).len()), (after, after), "{plan:?}");
        assert_eq!(plan.assessment.membership.progress, "");
    }
}

#[test]
fn a_rotation_for_a_pod_that_there_never_was_is_told() {
    let mut world = World::alive(4);
    let membership_with = |world: &mut World, pod: &str| {
        world.resource.spec.keys.rotation.pods = vec!["prod-1".into(), pod.into()];
        world.plan().assessment.membership
    };

    assert_eq!(membership_with(&mut world, "prod-3").progress, "");
    for wrong in ["prod-4", "prod-03", "bob-0"] {
        let change = membership_with(&mut world, wrong);
        let words = [wrong, "spec.keys.rotation.pods", "such as prod-0"];
        let has_all = words.iter().all(|word| change.progress.contains(word));
        assert!(change.blocked && has_all, "{change:?}");
    }

    // One that left may stay in the spec.
    for replicas in [5, 4] {
        scale(&mut world, replicas);
        world.settle(200);
    }
    assert_eq!(members(&world).len(), 4);
    assert_eq!(membership_with(&mut world, "prod-4").progress, "");
}

#[test]
fn keys_are_rotated_on_request_although_the_operator_hears_no_node_for_a_while() {
    let mut world = World::alive(4);
    for epoch in [4, 8] {
        world.tick();
        let now = k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(world.now());
        world.resource.spec.keys.rotation.requested_at = Some(now);
        world.tick();
        // The operator has restarted, and knows only the keys of the genesis.
        world.pods.values_mut().for_each(|pod| pod.reachable = false);
        world.remember();
        world.pods.values_mut().for_each(|pod| pod.reachable = true);

        for _ in 0..300 {
            for step in world.plan().steps {
                world.take(&step);
            }
            world.tick();
            world.remember();
        }
        assert_eq!(world.epoch().unwrap().validators.epoch, Epoch(epoch));
    }
}

#[test]
fn a_key_is_rotated_again_only_after_its_node_has_left_the_epoch_before() {
    for policy in [LostVolume::Replace, LostVolume::Alert] {
        let mut world = World::alive(4);
        world.resource.spec.remediation.lost_volume = policy;
        let first = world.disks[&1].key.public_key().clone();
        let epoch = |world: &World| world.epoch().unwrap().validators.epoch;
        let request_rotation = |world: &mut World| {
            world.tick();
            let now = k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(world.now());
            let rotation = &mut world.resource.spec.keys.rotation;
            rotation.requested_at = Some(now);
            rotation.pods = vec!["prod-1".into()];
        };
        let reconcile = |world: &mut World| {
            let steps = world.plan().steps;
            // The node consents to its next key, and does not learn that the epoch ends.
            if epoch(world) == Epoch(0)
                && steps.iter().any(|step| matches!(step, Step::Reconfigure(_)))
            {
                world.pods.get_mut(&1).unwrap().isolated = true;
            }
            for step in &steps {
                world.take(step);
            }
            world.tick();
            world.remember();
        };

        request_rotation(&mut world);
        (0..10).for_each(|_| reconcile(&mut world));
        request_rotation(&mut world);
        (0..50).for_each(|_| reconcile(&mut world));
        assert_eq!((epoch(&world), world.disks[&1].epoch), (Epoch(1), 0));
        assert_eq!(*world.disks[&1].key.public_key(), first, "the end of its epoch may need it");

        world.pods.get_mut(&1).unwrap().isolated = false;
        (0..50).for_each(|_| reconcile(&mut world));
        assert_eq!((epoch(&world), world.participating()), (Epoch(2), 4));
        assert_eq!(world.plan().assessment.membership.progress, "");
    }
}
