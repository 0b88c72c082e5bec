//! Tests that the operator may crash after any step of any plan: the next one reaches the same end
//! state, and no step takes the chain below its quorum.

use super::*;
use crate::testing::key;
use cretoai_crds::Byzantine;
use cretoai_types::Epoch;

/// A scenario's name, its initial number of validators, and the change that starts it.
type Scenario = (&'static str, usize, fn(&mut World));

const SCENARIOS: [Scenario; 12] = [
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

/// Reconciles until nothing is left to do. The operator crashes after step number `crash_after`:
/// the rest of that plan is skipped, and its status is not written.
///
/// Returns the number of steps, and the end state: the number of bootstraps, the epoch (which
/// counts the reconfigurations) and the validators.
fn run_to_idle(mut world: World, crash_after: Option<usize>) -> (usize, (u32, Epoch, Vec<String>)) {
    let replicas = usize::try_from(world.resource.spec.replicas).unwrap();
    let mut step_count = 0;
    let mut idle_rounds = 0;
    for _ in 0..400 {
        let plan = world.plan();
        let is_idle = plan.steps.is_empty()
            && plan.assessment.outdated.is_empty()
            && plan.assessment.returning.is_empty()
            && plan.assessment.membership.progress.is_empty()
            && world.participating() == replicas;
        idle_rounds = if is_idle { idle_rounds + 1 } else { 0 };
        if idle_rounds > 3 {
            let epoch = world.epoch().unwrap().validators.epoch;
            return (step_count, (world.bootstraps, epoch, members(&world)));
        }

        let mut is_alive = true;
        for step in &plan.steps {
            let before = world.staying();
            world.take(step);
            let after = world.staying();
            let needed = world.quorum().q;
            assert!(after >= before.min(needed), "{step}: {after} of {needed} voters stay");
            // This step is repeated in every reconcile.
            if matches!(step, Step::AdmitLearners { .. }) {
                continue;
            }
            step_count += 1;
            is_alive = crash_after != Some(step_count);
            if !is_alive {
                break;
            }
        }

        world.tick();
        if is_alive {
            world.remember();
        }
    }
    panic!("there is always something to do: {:?}", world.plan());
}

#[test]
fn an_operator_that_dies_after_any_step_of_any_plan_is_followed_by_one_that_finishes() {
    std::thread::scope(|scope| {
        for (name, validators, change) in SCENARIOS {
            scope.spawn(move || {
                let mut world = World::alive(validators);
                change(&mut world);

                let (steps, end) = run_to_idle(world.clone(), None);
                assert!(steps > 0, "{name}");

                for crash_after in 1..=steps {
                    let (_, after) = run_to_idle(world.clone(), Some(crash_after));
                    assert_eq!(after, end, "{name}, killed after step {crash_after}");
                }
            });
        }
    });
}
