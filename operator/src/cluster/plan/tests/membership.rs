//! Tests the plans by which validators (the nodes that vote) join, leave and are replaced.
//!
//! Each such change is a reconfiguration, which starts a new epoch. Until then a joining node is a
//! learner, which only copies the chain.

use super::*;
use crate::{cluster::view::Report, testing::settings};
use cretoai_crds::{Byzantine, LostVolume};
use cretoai_types::{Epoch, NodeId};

#[test]
fn a_living_chain_grows_and_shrinks_one_validator_at_a_time_and_restarts_nobody() {
    let mut world = World::alive(4);
    for count in [7, 10, 4, 5] {
        scale(&mut world, i32::try_from(count).unwrap());
        let uids = |world: &World| -> Vec<String> {
            world.pods.values().take(4).map(|pod| pod.uid.clone()).collect()
        };
        let before = uids(&world);

        for _ in 0..400 {
            let plan = world.plan();
            let reconfigurations =
                plan.steps.iter().filter(|step| matches!(step, Step::Reconfigure(_)));
            assert!(reconfigurations.count() <= 1);
            for step in &plan.steps {
                world.take(step);
                assert!(world.staying() >= world.quorum().q, "{step}");
            }
            world.tick();
            if world.plan().steps.is_empty() && world.participating() == count {
                break;
            }
        }

        assert_eq!((world.participating(), world.pods.len()), (count, count));
        assert_eq!(uids(&world), before, "nobody else is restarted");
        assert_eq!(world.plan().assessment.membership.progress, "");
    }

    // The volumes of those that left are kept and marked, and the fifth came back as another.
    let retired: Vec<usize> =
        world.disks.iter().filter(|(_, disk)| disk.retired).map(|(ordinal, _)| *ordinal).collect();
    assert_eq!(retired, [5, 6, 7, 8, 9]);
    assert_eq!(world.noted, Some((0..5).collect()));
}

#[test]
fn a_change_that_would_stop_the_chain_is_told_and_not_begun() {
    let mut world = World::alive(4);
    world.pods.get_mut(&1).unwrap().up = false;
    scale(&mut world, 3);

    for _ in 0..20 {
        let plan = world.plan();
        assert!(!plan.steps.iter().any(|step| matches!(step, Step::Reconfigure(_))));
        assert!(plan.assessment.membership.blocked);
        let progress = &plan.assessment.membership.progress;
        assert!(
            progress.starts_with("scaling from 4 to 3 ") && progress.contains("prod-1 (Down"),
            "{progress}"
        );
        for step in &plan.steps {
            world.take(step);
        }
        world.tick();
    }
    assert_eq!(world.pods.len(), 4, "the pod of a validator is never taken away");

    let pod = world.pods.get_mut(&1).unwrap();
    pod.up = true;
    pod.starting = 0;
    world.settle(60);
    assert_eq!(members(&world), ["prod-0", "prod-1", "prod-2"]);
    assert_eq!(world.pods.len(), 3);
}

#[test]
fn a_validator_without_its_volume_comes_back_with_a_new_key_where_that_is_allowed() {
    for policy in [LostVolume::Replace, LostVolume::Alert] {
        let mut world = World::alive(4);
        world.resource.spec.remediation.lost_volume = policy;
        let lost = world.disks.remove(&2).unwrap();
        world.pods.remove(&2);

        world.settle(40);

        let epoch = world.epoch().unwrap().clone();
        let member =
            epoch.validators.members.iter().find(|member| member.name == "prod-2").unwrap();
        if policy == LostVolume::Replace {
            assert_ne!(member.key, *lost.key.public_key());
            assert_eq!((world.participating(), member.id), (4, NodeId(2)));
        } else {
            assert_eq!((world.participating(), epoch.validators.epoch), (3, Epoch(0)));
            let plan = world.plan();
            assert!(plan.assessment.membership.blocked);
            let progress = plan.assessment.membership.progress;
            assert!(progress.contains("spec.remediation.lostVolume"), "{progress}");
        }
    }
}

#[test]
fn no_order_is_given_once_a_quorum_of_keys_is_lost_until_an_original_volume_is_back() {
    for (replicas, lost) in [(1, 1), (3, 1), (4, 2), (7, 3)] {
        let mut world = World::alive(replicas);
        let volumes: Vec<_> = (0..lost)
            .map(|ordinal| {
                world.pods.remove(&ordinal);
                world.disks.remove(&ordinal).unwrap()
            })
            .collect();

        for _ in 0..30 {
            for step in world.plan().steps {
                assert!(!matches!(step, Step::Reconfigure(_)), "nobody can carry it out: {step}");
                world.take(&step);
            }
            world.tick();
        }

        let change = world.plan().assessment.membership;
        assert!(change.lost && change.blocked, "{change:?}");
        let backup = if lost < replicas { "what the others have" } else { "restore a backup" };
        for words in ["restore the original volumes", backup] {
            assert!(change.progress.contains(words), "{change:?}");
        }

        world.pods.remove(&0);
        world.disks.insert(0, volumes[0].clone());
        world.settle(200);
        assert_eq!(world.participating(), replicas, "{:?}", world.plan());
        assert_eq!(world.plan().assessment.membership, Membership::default());
    }
}

#[test]
fn a_validator_that_broke_the_protocol_is_replaced_where_that_is_allowed_and_a_quorum_stays() {
    let cases: [(usize, Byzantine, &[usize], bool); 4] = [
        (4, Byzantine::Alert, &[1], false),
        (4, Byzantine::Replace, &[1], true),
        (7, Byzantine::Replace, &[1, 5], true),
        // Two of three cannot commit a reconfiguration, so the validator would be lost for good.
        (3, Byzantine::Replace, &[1], false),
    ];
    for (replicas, policy, accused, is_replaced) in cases {
        let mut world = World::alive(replicas);
        world.resource.spec.remediation.byzantine = policy;
        // The replacement of the accused does not depend on the policy for lost volumes.
        world.resource.spec.remediation.lost_volume = LostVolume::Alert;
        world.accused = accused
            .iter()
            .map(|ordinal| world.disks[ordinal].key.public_key().fingerprint())
            .collect();

        for _ in 0..200 {
            for step in world.plan().steps {
                world.take(&step);
                assert!(world.staying() >= world.quorum().q, "{step}");
            }
            world.tick();
            world.remember();
            assert!(world.participating() >= replicas - 1, "one at a time");
        }

        let members = &world.epoch().unwrap().validators.members;
        let kept =
            members.iter().filter(|member| world.accused.contains(&member.key.fingerprint()));
        assert_eq!(
            kept.count(),
            if is_replaced { 0 } else { accused.len() },
            "{replicas} {policy:?}"
        );
        assert_eq!(world.participating(), replicas);
        let plan = world.plan();
        assert_eq!(plan.steps, []);
        let blocked = policy == Byzantine::Replace && !is_replaced;
        assert_eq!(
            plan.assessment.membership.blocked, blocked,
            "{}",
            plan.assessment.membership.progress
        );
    }
}

#[test]
fn a_pod_that_finds_no_host_holds_up_neither_new_keys_nor_the_replacement_of_an_attacker() {
    let mut world = World::alive(4);
    scale(&mut world, 5);
    world.settle(1);
    let pod = world.pods.get_mut(&4).unwrap();
    pod.starting = 0;
    pod.up = false;
    let run_and_check = |world: &mut World| {
        for _ in 0..200 {
            for step in world.plan().steps {
                world.take(&step);
            }
            world.tick();
            world.remember();
        }
        assert_eq!(world.participating(), 4);
        let progress = world.plan().assessment.membership.progress;
        assert!(
            progress.starts_with("scaling from 4 to 5 validators; before prod-4 becomes"),
            "{progress}"
        );
    };

    let now = k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(world.now());
    world.resource.spec.keys.rotation.requested_at = Some(now);
    run_and_check(&mut world);
    assert_eq!(world.epoch().unwrap().validators.epoch, Epoch(4), "each has a new key");

    let attacker = world.disks[&1].key.public_key().clone();
    world.accused.insert(attacker.fingerprint());
    world.resource.spec.remediation.byzantine = Byzantine::Replace;
    run_and_check(&mut world);
    assert_eq!(world.epoch().unwrap().validators.by_key(&attacker), None);
}

#[test]
fn a_volume_that_missed_its_end_is_renewed_before_it_joins_again() {
    let mut world = World::alive(5);
    // The node is down while it leaves, so its volume has no record of that.
    world.pods.get_mut(&4).unwrap().up = false;
    scale(&mut world, 4);
    world.settle(40);
    assert_eq!(world.pods.len(), 4);

    let old = world.disks[&4].key.public_key().clone();
    scale(&mut world, 5);
    world.settle(60);
    assert_eq!(world.participating(), 5);
    assert_ne!(*world.disks[&4].key.public_key(), old);
}

#[test]
fn an_operator_that_hears_no_node_takes_no_validator_for_a_learner() {
    let mut world = World::alive(4);
    scale(&mut world, 7);
    world.settle(200);
    assert_eq!(members(&world).len(), 7);

    // The operator has restarted, and only the nodes could tell it that there are more than four.
    world.pods.values_mut().for_each(|pod| pod.reachable = false);
    change_template(&mut world, "1");
    for step in world.plan().steps {
        world.take(&step);
    }

    let plan = world.plan();
    assert_eq!((plan.assessment.outdated.len(), replaced(&plan)), (7, vec![]));
    let key = crate::resources::Key { kind: Kind::PodDisruptionBudget, name: "prod".into() };
    assert_eq!(world.live[&key]["spec"]["minAvailable"], 5, "a drain leaves a quorum, too");
}

#[test]
fn an_operator_that_hears_only_a_node_of_an_earlier_epoch_lets_no_drain_take_the_quorum() {
    let mut world = World::alive(4);
    scale(&mut world, 7);
    world.settle(200);
    world.remember();

    // The node was cut off when the chain had five validators.
    world.pods.values_mut().for_each(|pod| pod.reachable = false);
    world.pods.get_mut(&0).unwrap().reachable = true;
    world.disks.get_mut(&0).unwrap().epoch = 1;

    let view = world.view();
    assert_eq!(view.epoch.as_ref().unwrap().validators.members.len(), 5);
    assert_eq!((view.validators().len(), view.quorum().q), (7, 5));
}

#[test]
fn scaling_down_and_byzantine_replacement_wait_for_a_backfill() {
    let [mut shrinking, mut accusing] = [5, 4].map(World::alive);
    scale(&mut shrinking, 4);
    accusing.resource.spec.remediation.byzantine = Byzantine::Replace;
    accusing.accused.insert(accusing.disks[&1].key.public_key().fingerprint());

    let removes = |step: &Step| matches!(step, Step::Reconfigure(_) | Step::ReplacePod { .. });
    for mut world in [shrinking, accusing] {
        for _ in 0..40 {
            let mut view = world.view();
            view.histories.entry(2).or_default().backfill_percent = Some(40);

            let steps = plan(&view, &settings(), world.now_ms).steps;
            assert!(!steps.iter().any(removes), "{steps:?}");
            steps.iter().for_each(|step| world.take(step));
            world.tick();
        }
        assert!(world.plan().steps.iter().any(removes));
    }
}

#[test]
fn rejoin_annotation_applies_only_to_an_unready_node_at_its_sequence() {
    let world = World::alive(4);
    for (ready, offset, expected) in [(false, 0, true), (false, 1, false), (true, 0, false)] {
        let mut view = world.view();
        let Some(Report::Status(status)) = view.reports.get_mut(&2) else { panic!() };
        status.ready = ready;
        view.pods.get_mut(&2).unwrap().rejoin_at = Some(status.sequence + offset);

        let steps = plan(&view, &settings(), world.now_ms).steps;
        let rejoins = |step: &Step| matches!(step, Step::Rejoin { to, .. } if to.pod == "prod-2");
        assert_eq!(steps.iter().any(rejoins), expected);
    }
}

#[test]
fn backfill_guard_holds_while_the_node_misses_a_poll_or_opens_its_store() {
    use crate::cluster::members::evaluate_participation;
    let world = World::alive(5);
    let mut view = world.view();
    view.cluster.status.members = vec![cretoai_crds::MemberStatus {
        name: view.cluster.names.pod(2),
        backfill_percent: Some(40),
        ..Default::default()
    }];
    let complete = view.reports.remove(&2).unwrap();
    let opening = Report::Status(Box::default());

    for (report, waits) in
        [(Report::Silent("timeout".into()), true), (opening, true), (complete, false)]
    {
        view.reports.insert(2, report);
        let participation = evaluate_participation(&view, world.now_ms);
        let wait_reason =
            cretoai_roster::membership::backfilling(&participation, participation.members[4].id);
        assert_eq!(wait_reason.is_some(), waits);
    }
}
