//! The operator dies between two steps of a plan, and the next one finishes the work.

use super::*;
use crate::testing::key;
use cretoai_crds::Byzantine;
use cretoai_types::Epoch;

/// What asks for a kind of plan: its name, the number of validators before it, and the change.
type Task = (&'static str, usize, fn(&mut World));

const TASKS: [Task; 12] = [
    ("a birth", 4, |world| *world = World::new(json!({ "replicas": 4 }))),
    ("an adoption", 4, World::recreate),
    ("another template", 4, |world| change_template(world, "1")),
    ("one validator more", 4, |world| scale(world, 5)),
    ("one validator less", 5, |world| scale(world, 4)),
    ("a lost volume", 4, |world| {
        world.disks.remove(&2);
        world.pods.remove(&2);
    }),
    ("new keys", 4, |world| {
        world.tick();
        let now = k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(world.now());
        world.resource.spec.keys.rotation.requested_at = Some(now);
    }),
    ("another admin key", 4, |world| {
        let admin = json!({ "secretName": "next", "replaces": "prod-admin-key" });
        world.resource.spec.keys.admin = serde_json::from_value(admin).unwrap();
        world.admin = Some((key(99), Some("uid-1".into()), false));
    }),
    ("a proven attacker", 4, |world| {
        world.resource.spec.remediation.byzantine = Byzantine::Replace;
        world.accused.insert(world.disks[&1].key.public_key().fingerprint());
    }),
    ("another retention", 4, |world| {
        world.resource.spec.storage.retention_policy = cretoai_crds::RetentionPolicy::Delete;
    }),
    ("a gateway", 4, |world| {
        world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
    }),
    ("no gateway any more", 4, |world| {
        world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
        world.settle(20);
        world.resource.spec.api = None;
    }),
];

/// Lives until nothing is left to do. The operator dies after its step `fatal`: the rest of that
/// plan is not done, and its status not written. Returns the number of steps, and the number of
/// births, the epoch and the validators at the end.
fn live_on(mut world: World, fatal: Option<usize>) -> (usize, (u32, Epoch, Vec<String>)) {
    let replicas = usize::try_from(world.resource.spec.replicas).unwrap();
    let (mut taken, mut calm) = (0, 0);
    for _ in 0..400 {
        let plan = world.plan();
        let rests = plan.steps.is_empty()
            && plan.assessment.outdated.is_empty()
            && plan.assessment.returning.is_empty()
            && plan.assessment.membership.progress.is_empty()
            && world.participating() == replicas;
        calm = if rests { calm + 1 } else { 0 };
        if calm > 3 {
            let epoch = world.epoch().unwrap().validators.epoch;
            return (taken, (world.bootstraps, epoch, members(&world)));
        }
        let mut lives = true;
        for step in &plan.steps {
            let before = world.staying();
            world.take(step);
            let (after, needed) = (world.staying(), world.quorum().q);
            assert!(after >= before.min(needed), "{step}: {after} of {needed} voters stay");
            // This one is repeated in every pass.
            if matches!(step, Step::AdmitLearners { .. }) {
                continue;
            }
            taken += 1;
            lives = fatal != Some(taken);
            if !lives {
                break;
            }
        }
        world.tick();
        if lives {
            world.remember();
        }
    }
    panic!("there is always something to do: {:?}", world.plan());
}

#[test]
fn an_operator_that_dies_after_any_step_of_any_plan_is_followed_by_one_that_finishes() {
    std::thread::scope(|scope| {
        for (what, validators, change) in TASKS {
            scope.spawn(move || {
                let mut world = World::alive(validators);
                change(&mut world);
                let (steps, end) = live_on(world.clone(), None);
                assert!(steps > 0, "{what}");
                for fatal in 1..=steps {
                    let (_, after) = live_on(world.clone(), Some(fatal));
                    assert_eq!(after, end, "{what}, killed after step {fatal}");
                }
            });
        }
    });
}
