//! Runs the planner through random histories of faults and spec changes. Whatever happens, only one
//! genesis (a chain's first document) is created, and the operator's own steps leave a quorum.

use super::*;
use cretoai_test_support::seeds;
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// Runs one history with crashes after any step, faults, template changes, recreations and scaling.
fn run_history(seed: u64, mut replicas: usize) {
    let mut random = StdRng::seed_from_u64(seed);
    let byzantine = ["Alert", "Replace"][usize::from(random.random_bool(0.5))];
    let remediation = json!({ "byzantine": byzantine });
    let mut world = World::new(json!({ "replicas": replicas, "remediation": remediation }));

    for round in 0..120 {
        let quorum = world.quorum();
        if random.random_bool(0.03) {
            replicas = [1, 3, 4, 5, 7][random.random_range(0..5)];
            scale(&mut world, i32::try_from(replicas).unwrap());
        }

        // Faults, at most f at a time, as the chain tolerates.
        if random.random_bool(0.15) {
            let down = world.pods.values().filter(|pod| !pod.up).count();
            let ordinal = random.random_range(0..replicas);
            match world.pods.get_mut(&ordinal) {
                Some(pod) if pod.up && down < quorum.f => pod.up = false,
                Some(pod) if !pod.up => {
                    pod.up = true;
                    pod.starting = 0;
                }
                _ => {}
            }
        }
        if random.random_bool(0.05) {
            let ordinal = random.random_range(0..replicas);
            if let Some(pod) = world.pods.get_mut(&ordinal) {
                pod.reachable = !pod.reachable;
            }
        }
        if random.random_bool(0.05) {
            let cut_off = world.pods.values().filter(|pod| pod.isolated || !pod.up).count();
            let ordinal = random.random_range(0..replicas);
            match world.pods.get_mut(&ordinal) {
                Some(pod) if pod.isolated => pod.isolated = false,
                Some(pod) if cut_off < quorum.f => pod.isolated = true,
                _ => {}
            }
        }

        // A validator breaks the protocol.
        if random.random_bool(0.03) && world.accused.len() < quorum.f {
            let ordinal = random.random_range(0..replicas);
            let disk = world.disks.get(&ordinal).filter(|disk| disk.chain.is_some());
            let key = disk.map(|disk| disk.key.public_key().fingerprint());
            world.accused.extend(key);
        }

        // A Node is drained at the same time.
        if random.random_bool(0.05) {
            let ordinal = random.random_range(0..replicas);
            let granted = world.genesis.is_some() && world.evictable(ordinal);
            if let Some(pod) = world.pods.get_mut(&ordinal).filter(|_| granted) {
                pod.terminating.get_or_insert(2);
            }
        }

        if random.random_bool(0.04) {
            change_template(&mut world, &round.to_string());
        }
        if random.random_bool(0.3) && world.genesis.is_some() {
            world.remember();
        }
        if random.random_bool(0.01) && world.genesis.is_some() && !world.loses_a_volume() {
            world.recreate();
        }

        let plan = world.plan();
        assert!(replaced(&plan).len() <= 1, "seed {seed}: more than one disruptive step");
        let steps_before_crash = if random.random_bool(0.5) {
            random.random_range(0..=plan.steps.len())
        } else {
            plan.steps.len()
        };
        for step in plan.steps.iter().take(steps_before_crash) {
            let before = world.staying();
            world.take(step);
            let after = world.staying();
            let quorum = world.quorum();
            if world.genesis.is_some() && quorum.f > 0 && after < before {
                assert!(
                    after >= quorum.q,
                    "seed {seed}, round {round}: our own step left {after} of {} voters",
                    quorum.q
                );
            }
        }
        world.tick();
        assert!(world.bootstraps <= 1, "seed {seed}: a second genesis");
    }

    // Once all faults end, the cluster has to converge.
    world.accused.clear();
    for pod in world.pods.values_mut() {
        pod.up = true;
        pod.reachable = true;
        pod.isolated = false;
        pod.starting = 0;
    }
    let is_idle = |world: &World| {
        let plan = world.plan();
        plan.steps.is_empty()
            && plan.assessment.outdated.is_empty()
            && world.participating() == replicas
    };
    for _ in 0..600 {
        if is_idle(&world) {
            break;
        }
        world.settle(1);
    }

    // And it stays so.
    world.settle(20);
    assert_eq!((world.bootstraps, world.participating()), (1, replicas), "seed {seed}");
    assert!(is_idle(&world), "seed {seed}: {:?}", world.plan());
}

/// One test for each size of a cluster, so that they run side by side.
macro_rules! whatever_happens {
    ($($name:ident: $replicas:literal),*) => {$(
        #[test]
        fn $name() {
            for seed in seeds(1, 6) {
                run_history(10 * $replicas + seed, $replicas);
            }
        }
    )*};
}

whatever_happens! {
    one_validator_has_one_genesis_explored: 1,
    three_validators_have_one_genesis_explored: 3,
    four_validators_keep_their_quorum_explored: 4,
    five_validators_keep_their_quorum_explored: 5,
    six_validators_keep_their_quorum_explored: 6,
    seven_validators_keep_their_quorum_explored: 7
}
