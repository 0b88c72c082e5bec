//! Tests the plans for validators (nodes that vote) on machines outside of Kubernetes, which
//! `spec.members.external` lists. In a `World`, `guests` are the machines that are connected to
//! copy the chain, and `others` are those that vote.

use super::*;
use crate::{
    cluster::status::{self, condition},
    testing::key,
};
use cretoai_control::api::encode_base64;
use cretoai_types::Hash;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// Returns `spec.members` with these machines, each given by its name and the seed of its key.
fn members_spec(machines: &[(&str, u8)]) -> serde_json::Value {
    let entry = |(name, seed): &(&str, u8)| {
        let key = key(*seed);
        let proof = key.sign(&Genesis::possession_message("apps/prod", name));
        json!({
            "name": name,
            "publicKey": encode_base64(key.public_key().as_bytes()),
            "proof": encode_base64(proof.as_bytes()),
        })
    };
    json!({ "external": machines.iter().map(entry).collect::<Vec<_>>() })
}

fn set_machines(world: &mut World, machines: &[(&str, u8)]) {
    world.resource.spec.members = Some(serde_json::from_value(members_spec(machines)).unwrap());
    *world.resource.metadata.generation.as_mut().unwrap() += 1;
}

fn fingerprint(seed: u8) -> Hash {
    key(seed).public_key().fingerprint()
}

/// Returns the reason and the message of a condition.
fn reason_and_message(world: &World, kind: &str) -> (String, String) {
    let view = world.view();
    let status =
        status::derive(&view.cluster, &world.plan().assessment, &Default::default(), world.now());
    let found = status::find(&status.conditions, kind).unwrap();
    (found.reason.clone(), found.message.clone())
}

#[test]
fn a_chain_begins_with_a_machine_outside_and_names_it_until_it_is_heard() {
    let mut world = World::new(json!({ "replicas": 3, "members": members_spec(&[("vm-1", 200)]) }));
    world.settle(60);

    assert_eq!(members(&world), ["prod-0", "prod-1", "prod-2", "vm-1"]);
    assert_eq!((world.bootstraps, world.participating()), (1, 3));
    let (reason, message) = reason_and_message(&world, condition::DEGRADED);
    assert_eq!(reason, "MembersAbsent");
    assert!(message.contains("vm-1 (Unreachable: it runs elsewhere"), "{message}");
    assert_eq!(
        reason_and_message(&world, condition::FAILURE_DOMAINS).0,
        "HostsSpread",
        "one owner has all"
    );
    assert_eq!(reason_and_message(&world, condition::KEYS).0, "Valid");

    // While the machine is away, no pod may go.
    change_template(&mut world, "a");
    world.settle(40);
    assert!(
        world
            .plan()
            .assessment
            .rollout_waits
            .is_some_and(|denial| denial.to_string().contains("vm-1"))
    );

    world.others.insert("vm-1".into());
    world.settle(200);
    assert_eq!(reason_and_message(&world, condition::DEGRADED).0, "AsExpected");
    assert_eq!(world.plan().assessment.outdated, Vec::<String>::new());
}

#[test]
fn a_machine_joins_a_living_chain_gets_another_key_and_leaves() {
    let mut world = World::alive(4);
    set_machines(&mut world, &[("vm-1", 200)]);
    world.settle(200);

    assert!(world.admitted.contains(&fingerprint(200)), "it may copy the chain");
    assert_eq!(members(&world).len(), 4, "nobody hears it");
    let (reason, message) = reason_and_message(&world, condition::PROGRESSING);
    assert_eq!(reason, "ValidatorsBlocked");
    assert!(message.starts_with("before vm-1 becomes a validator: no local node"), "{message}");
    assert!(
        world
            .plan()
            .assessment
            .membership
            .candidates
            .iter()
            .any(|candidate| candidate.name == "vm-1")
    );

    world.guests.insert(fingerprint(200));
    world.settle(5);
    world.others.insert("vm-1".into());
    assert_eq!(members(&world), ["prod-0", "prod-1", "prod-2", "prod-3", "vm-1"]);
    world.settle(5);
    assert_eq!(world.plan().assessment.membership.progress, "");

    let id = |world: &World| {
        let validators = &world.epoch().unwrap().validators;
        validators.by_key(key(210).public_key()).map(|member| member.id)
    };
    assert_eq!(id(&world), None);
    set_machines(&mut world, &[("vm-1", 210)]);
    world.guests.insert(fingerprint(210));
    world.settle(5);
    assert!(id(&world).is_some(), "the same place has another key");
    assert_eq!(members(&world).len(), 5);

    // Its first key never votes again, even if somebody lists it.
    set_machines(&mut world, &[("vm-1", 200)]);
    world.settle(5);
    assert!(id(&world).is_some());
    let progress = world.plan().assessment.membership.progress;
    assert!(progress.contains("never votes again; restart its node"), "{progress}");

    set_machines(&mut world, &[]);
    world.settle(5);
    world.others.clear();
    assert_eq!(members(&world), ["prod-0", "prod-1", "prod-2", "prod-3"]);
}

#[test]
fn no_machine_joins_or_leaves_if_that_would_stop_the_chain() {
    let spec = json!({ "replicas": 3, "members": members_spec(&[("vm-1", 200), ("vm-2", 201)]) });
    let mut world = World::new(spec);
    world.others.extend(["vm-1", "vm-2"].map(String::from));
    world.settle(100);
    assert_eq!(members(&world).len(), 5);

    // Of the four that would stay, two take part, and a decision needs three.
    world.others.remove("vm-2");
    world.pods.get_mut(&1).unwrap().up = false;
    set_machines(&mut world, &[("vm-2", 201)]);
    world.settle(5);

    assert_eq!(members(&world).len(), 5);
    let (reason, message) = reason_and_message(&world, condition::PROGRESSING);
    assert_eq!(reason, "ValidatorsBlocked");
    for words in ["before vm-1 leaves the validators", "vm-2 (Unreachable", "prod-1 ("] {
        assert!(message.contains(words), "{words:?} is not in {message:?}");
    }
}

#[test]
fn a_machine_joins_only_once_the_one_before_takes_part() {
    let mut world = World::alive(4);
    set_machines(&mut world, &[("vm-1", 200), ("vm-2", 201)]);
    world.guests.extend([200, 201].map(fingerprint));
    world.settle(40);

    // Of six, five would have to take part, and four do.
    assert_eq!(members(&world).len(), 5);
    let progress = world.plan().assessment.membership.progress;
    assert!(progress.contains("vm-1, which joined last, is not participating yet"), "{progress}");

    world.others.insert("vm-1".into());
    world.settle(5);
    assert_eq!(members(&world).len(), 6);
}

#[test]
fn a_machine_that_is_gone_leaves_although_other_changes_wait_for_it() {
    let mut world = World::new(json!({ "replicas": 3, "members": members_spec(&[("vm-1", 200)]) }));
    world.settle(60);
    world.remember();
    world.tick();
    world.resource.spec.keys.rotation.requested_at = Some(Time(world.now()));
    world.tick();

    let progress = world.plan().assessment.membership.progress;
    assert!(progress.starts_with("3 of 3 keys are to be rotated; "), "{progress}");

    set_machines(&mut world, &[]);
    world.settle(1);
    assert_eq!(members(&world), ["prod-0", "prod-1", "prod-2"]);
}

#[test]
fn one_pod_alone_is_believed_only_where_the_pods_are_no_quorum() {
    let machines = [("vm-1", 200), ("vm-2", 201)];
    for (count, believed) in [(1, 2), (2, 1)] {
        let spec = json!({ "replicas": 3, "members": members_spec(&machines[..count]) });
        let mut world = World::new(spec);
        world.settle(60);
        assert_eq!(world.plan().assessment.participation.quorum.w, believed, "{count} machines");
    }
}
