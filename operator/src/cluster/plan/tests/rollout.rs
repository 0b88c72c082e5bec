//! Tests the plans of a rollout: which changes restart pods, in which order, and what it waits for.
//!
//! The chain commits only while a quorum of its validators votes, which is three of four.

use super::*;
use crate::names::CONFIG_HASH;
use cretoai_control::api::config_hash;
use cretoai_crds::{KeptRecords, LogLevel};

#[test]
fn an_upgrade_of_the_operator_alone_restarts_nothing() {
    let world = World::alive(4);
    let newer = Settings { node_image: "localhost/cretoai-node:2".into(), ..settings() };
    assert_eq!(plan(&world.view(), &newer, 1).steps, vec![]);
}

#[test]
fn a_setting_that_running_nodes_take_up_restarts_nobody() {
    let mut world = World::alive(4);
    world.resource.spec.tuning.log_level = LogLevel::Debug;
    let kept = KeptRecords {
        max_age_hours: Some(720),
        max_size_mb: Some(50_000),
        require_archived: Some(false),
    };
    world.resource.spec.storage.records = Some(kept);

    let plan = world.plan();
    let [Step::Apply { desired, .. }] = plan.steps.as_slice() else { panic!("{:?}", plan.steps) };
    assert_eq!(desired.key.kind, Kind::ConfigMap);
    let toml = desired.object["data"]["node.toml"].as_str().unwrap();
    assert!(toml.contains("\nretention_hours = 720\nretention_mb = 50000\n\n[crypto]"), "{toml}");
    assert_eq!(plan.assessment.behind.len(), 4, "none has it yet");

    world.take(&plan.steps[0]);
    let plan = world.plan();
    assert_eq!((plan.steps, plan.assessment.behind), (vec![], vec![]));
}

#[test]
fn stored_template_with_the_hash_of_the_whole_configuration_keeps_it() {
    let mut world = World::alive(4);
    world.resource.spec.tuning.log_level = LogLevel::Debug;
    world.settle(1);
    let config_map = Key { kind: Kind::ConfigMap, name: "prod-config".into() };
    let toml = world.live[&config_map]["data"]["node.toml"].as_str().unwrap();
    let whole = json!(config_hash(toml).to_string());

    let set = Key { kind: Kind::StatefulSet, name: "prod".into() };
    let template = &mut world.live.get_mut(&set).unwrap()["spec"]["template"];
    assert_ne!(template["metadata"]["annotations"][CONFIG_HASH], whole);
    template["metadata"]["annotations"][CONFIG_HASH] = whole.clone();
    world.settle(1);

    let template = &world.live[&set]["spec"]["template"];
    assert_eq!(template["metadata"]["annotations"][CONFIG_HASH], whole);
}

#[test]
fn a_change_rolls_one_pod_at_a_time_the_leader_last() {
    let mut world = World::alive(4);
    change_template(&mut world, "1");

    let mut order = Vec::new();
    for _ in 0..100 {
        let plan = world.plan();
        assert!(replaced(&plan).len() <= 1);
        order.extend(replaced(&plan));
        for step in &plan.steps {
            world.take(step);
        }
        assert!(world.staying() >= 3);
        world.tick();
    }

    assert_eq!(order, vec![3, 2, 1, 0]);
    assert!(world.plan().assessment.outdated.is_empty());
}

#[test]
fn a_lost_admin_key_holds_no_rollout_up() {
    let mut world = World::alive(5);
    world.admin = None;
    scale(&mut world, 4);
    change_template(&mut world, "1");

    world.settle(150);

    assert_eq!(members(&world).len(), 5, "nobody signs that the fifth one leaves");
    let change = world.plan().assessment.membership;
    assert!(change.blocked && change.progress.contains("Secret prod-admin-key"), "{change:?}");
    assert_eq!(world.plan().assessment.outdated, Vec::<String>::new());
    assert_eq!(world.participating(), 5);
}

#[test]
fn a_rotation_whose_time_never_comes_is_told_and_holds_no_rollout_up() {
    for (schedule, expected) in
        [("0 3 31 2 *", "never fires"), ("every day", "is not a valid schedule")]
    {
        let mut world = World::alive(4);
        world.resource.spec.keys.rotation.schedule = Some(schedule.into());
        change_template(&mut world, "1");

        world.settle(150);

        let plan = world.plan();
        assert_eq!((plan.assessment.outdated, world.participating()), (Vec::new(), 4));
        let change = plan.assessment.membership;
        assert!(change.blocked && change.progress.contains(expected), "{change:?}");
    }
}

#[test]
fn a_pod_that_is_down_is_free_and_goes_first() {
    let mut world = World::alive(4);
    world.pods.get_mut(&1).unwrap().up = false;
    change_template(&mut world, "1");
    for step in world.plan().steps {
        world.take(&step);
    }

    assert_eq!(replaced(&world.plan()), vec![1]);
}

#[test]
fn a_node_that_we_only_cannot_reach_is_never_taken_away() {
    let mut world = World::alive(4);
    for pod in world.pods.values_mut() {
        pod.reachable = false;
    }
    change_template(&mut world, "1");
    for step in world.plan().steps {
        world.take(&step);
    }

    let plan = world.plan();
    assert_eq!(replaced(&plan), Vec::<usize>::new());
    assert!(plan.assessment.rollout_waits.unwrap().to_string().contains("Unreachable"));
}

#[test]
fn a_bad_template_costs_one_pod_and_its_correction_is_free() {
    let mut world = World::alive(4);
    change_template(&mut world, "bad");

    for _ in 0..20 {
        for step in world.plan().steps {
            world.take(&step);
        }
        world.tick();
        let newest = world.plan().assessment.outdated;
        for (ordinal, pod) in &mut world.pods {
            if !newest.contains(&format!("prod-{ordinal}")) {
                pod.up = false;
                pod.starting = 0;
            }
        }
    }
    assert_eq!(world.participating(), 3);

    change_template(&mut world, "good");
    world.settle(100);
    assert_eq!(world.participating(), 4);
    assert!(world.plan().assessment.outdated.is_empty());
}

/// Changes the template, and records the time in `managedFields` as the API server would.
fn apply_template(world: &mut World, label: &str) {
    change_template(world, label);
    for step in world.plan().steps {
        world.take(&step);
    }
    let key = Key { kind: Kind::StatefulSet, name: "prod".into() };
    let changed = json!([{ "manager": "creto-operator", "time": world.now().to_string() }]);
    world.live.get_mut(&key).unwrap()["metadata"]["managedFields"] = changed;
}

#[test]
fn a_wrong_correction_of_a_bad_template_costs_no_second_pod() {
    let mut world = World::alive(7);
    for template in ["bad", "worse"] {
        apply_template(&mut world, template);
        for _ in 0..60 {
            for step in world.plan().steps {
                world.take(&step);
            }
            world.tick();
            let outdated = world.plan().assessment.outdated;
            for (ordinal, pod) in &mut world.pods {
                if !outdated.contains(&format!("prod-{ordinal}")) {
                    pod.up = false;
                    pod.starting = 0;
                }
            }
            world.remember();
        }
        assert_eq!((world.participating(), world.plan().assessment.updated), (6, 1), "{template}");
    }

    apply_template(&mut world, "good");
    world.settle(200);
    assert_eq!((world.participating(), world.plan().assessment.updated), (7, 7));
    world.remember();
    assert_eq!(world.resource.status.unwrap().unproven_since, None);
}

#[test]
fn a_correction_arrives_by_itself_although_a_host_is_lost_during_the_bad_rollout() {
    let mut world = World::alive(7);
    apply_template(&mut world, "bad");
    let bad = world.view().revision().unwrap().to_string();

    for tick in 0..300 {
        if tick == 40 {
            apply_template(&mut world, "good");
        }
        for step in world.plan().steps {
            world.take(&step);
        }
        world.tick();
        for (ordinal, pod) in &mut world.pods {
            // The others cannot reach a node with the bad template, but it may still vote.
            pod.isolated = pod.revision == bad;
            if *ordinal == 2 && tick >= 10 {
                pod.up = false;
                pod.starting = 0;
            }
        }
        world.remember();
    }

    assert_eq!((world.participating(), world.plan().assessment.outdated), (6, Vec::new()));
}

#[test]
fn a_bad_template_costs_no_second_pod_although_somebody_deletes_the_first() {
    let mut world = World::alive(7);
    apply_template(&mut world, "bad");
    let revision = world.view().revision().unwrap().to_string();
    let created_ms = world.now_ms;
    let pod = world.pods.get_mut(&6).unwrap();
    pod.revision = revision;
    pod.up = false;
    world.remember();
    world.pods.get_mut(&6).unwrap().created_ms = created_ms + 180_000;
    world.now_ms += 900_000;

    let plan = world.plan();
    assert_eq!(replaced(&plan), Vec::<usize>::new());
    assert!(plan.assessment.rollout_waits.unwrap().stalls());
}

#[test]
fn without_tolerance_a_rollout_waits_until_all_take_part() {
    let mut world = World::alive(3);
    change_template(&mut world, "1");

    for _ in 0..90 {
        let before = world.participating();
        let plan = world.plan();
        for step in &plan.steps {
            world.take(step);
        }
        if !replaced(&plan).is_empty() {
            assert_eq!(before, 3);
        }
        world.tick();
    }

    assert!(world.plan().assessment.outdated.is_empty());
    assert_eq!(world.participating(), 3);
}

#[test]
fn a_member_that_its_peers_do_not_hear_stops_the_rollout() {
    let mut world = World::alive(4);
    world.pods.get_mut(&1).unwrap().isolated = true;
    change_template(&mut world, "1");
    for step in world.plan().steps {
        world.take(&step);
    }
    assert_eq!(replaced(&world.plan()), vec![1], "a quorum stays without it");

    let newest = world.view().revision().unwrap().to_string();

    let pod = world.pods.get_mut(&1).unwrap();
    pod.revision = newest;
    pod.created_ms = 0;
    assert_eq!(replaced(&world.plan()), Vec::<usize>::new(), "three hear each other, no more");
    let pod = world.pods.get_mut(&1).unwrap();
    pod.isolated = false;
    for _ in 0..7 {
        world.tick();
    }

    assert_eq!(replaced(&world.plan()), vec![3]);
}

#[test]
fn a_ready_pod_is_evicted_and_any_other_deleted() {
    let how = |world: &World| {
        world.plan().steps.iter().find_map(|step| match step {
            Step::ReplacePod { ordinal, how, .. } => Some((*ordinal, *how)),
            _ => None,
        })
    };

    let mut world = World::alive(4);
    change_template(&mut world, "1");
    for step in world.plan().steps {
        world.take(&step);
    }
    assert_eq!(how(&world), Some((3, Removal::Evict)));

    world.pods.get_mut(&1).unwrap().up = false;
    assert_eq!(how(&world), Some((1, Removal::Delete)));

    // The PodDisruptionBudget of three nodes would never let one go.
    let mut world = World::alive(3);
    change_template(&mut world, "1");
    for step in world.plan().steps {
        world.take(&step);
    }
    assert_eq!(how(&world), Some((2, Removal::Delete)));
}

#[test]
fn a_person_may_accept_for_one_generation_that_the_chain_pauses() {
    let mut world = World::alive(4);
    world.pods.get_mut(&0).unwrap().up = false;
    change_template(&mut world, "1");
    for step in world.plan().steps {
        world.take(&step);
    }
    world.pods.get_mut(&0).unwrap().revision = world.view().revision().unwrap().to_string();
    world.pods.get_mut(&0).unwrap().created_ms = 0;
    assert_eq!(replaced(&world.plan()), Vec::<usize>::new());
    let denial = world.plan().assessment.rollout_waits.unwrap().to_string();
    assert!(denial.contains("cretoai.io/accept-disruption"), "{denial}");

    let accept = |world: &mut World, generation: &str| {
        let annotations = world.resource.metadata.annotations.get_or_insert_default();
        annotations.insert("cretoai.io/accept-disruption".into(), generation.into());
    };
    accept(&mut world, "1");
    assert_eq!(replaced(&world.plan()), Vec::<usize>::new(), "of an older generation");
    accept(&mut world, "2");
    assert_eq!(replaced(&world.plan()), vec![3]);
}

#[test]
fn a_learner_on_a_lost_host_holds_no_rollout_up() {
    let mut world = World::alive(4);
    scale(&mut world, 5);
    world.settle(1);
    let pod = world.pods.get_mut(&4).unwrap();
    pod.starting = 0;
    pod.up = false;
    pod.terminating = Some(u32::MAX);

    change_template(&mut world, "1");
    world.settle(100);
    assert_eq!(world.plan().assessment.outdated, ["prod-4"]);

    let mut view = world.view();
    view.pods.get_mut(&4).unwrap().deletion_deadline_ms = Some(world.now_ms - 90_000);
    let plan = super::plan(&view, &settings(), world.now_ms);
    let message = plan.assessment.membership.candidates[0].message.as_ref().unwrap();
    assert!(message.contains("kubectl delete pod prod-4 --force"), "{message}");
}
