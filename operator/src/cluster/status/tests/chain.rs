//! Tests the facts and conditions of the whole chain, before and after its bootstrap, and how they
//! carry over from one status to the next.

use super::*;
use crate::chain_identity::TerminalReason;
use cretoai_types::{CheckpointCertificate, CheckpointState, Epoch, Hash, Sequence};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

#[test]
fn a_healthy_chain_is_told_in_the_columns() {
    let status = status(&World::alive(4));

    let summary = status.summary.clone().unwrap();
    assert_eq!(
        (summary.nodes.as_str(), summary.quorum.as_str(), summary.tolerates.as_str()),
        ("4/4", "yes (needs 3)", "1 faulty")
    );
    assert_eq!(summary.status, "4 of 4 validators are participating, 3 are needed");
    assert_eq!(status.version.as_deref(), Some("0.9.0"));
    assert_eq!(status.leader.as_deref(), Some("prod-0"));
    assert!(status.bootstrapped && status.sequence.unwrap() > 0);
    assert_eq!(is(&status, condition::READY).0, "True");
    assert_eq!(is(&status, condition::QUORUM).1, "QuorumParticipates");
    assert_eq!(is(&status, condition::DEGRADED).0, "False");
    assert_eq!(is(&status, condition::KEYS).0, "True");
    assert_eq!(is(&status, condition::PROGRESSING).0, "False");
    assert_eq!(is(&status, condition::PAUSED).0, "False");
    assert_eq!(status.members.len(), 4);
    assert!(status.members.iter().all(|member| member.role == "Validator"
        && member.lag == Some(0)
        && member.last_seen.is_some()));
}

#[test]
fn an_operator_whose_clock_is_off_is_told_with_the_figure() {
    let world = World::alive(4);
    let degraded = |ahead_ms: [i64; 4]| {
        let mut view = world.view();
        for (report, ahead_ms) in view.reports.values_mut().zip(ahead_ms) {
            let Report::Status(status) = report else { panic!("{report:?}") };
            status.clock_ms = world.now_ms.checked_add_signed(ahead_ms);
        }
        let status = status_of(&view, &[], world.now());
        let (_, reason, message) = is(&status, condition::DEGRADED);
        (reason.to_string(), message.to_string())
    };

    assert_eq!(degraded([900_000, 0, 0, 0]).0, "AsExpected", "one node may lie");
    assert_eq!(degraded([4_000; 4]).0, "AsExpected");
    for (ahead_ms, words) in [(42_000, "42 s behind"), (-42_000, "42 s ahead of")] {
        let (reason, message) = degraded([ahead_ms, ahead_ms, 0, ahead_ms]);
        assert_eq!(reason, "OperatorClockOff");
        assert!(message.contains(words), "{message}");
    }
}

#[test]
fn a_restored_chain_names_the_last_state_of_the_old_one() {
    let state = CheckpointState {
        epoch: Epoch(0),
        sequence: Sequence(9),
        chain_hash: Hash::ZERO,
        tips: Vec::new(),
        root: Hash::ZERO,
        successor: None,
    };
    let checkpoint = CheckpointCertificate { state, signatures: Vec::new() };
    // The operator lets no payload of the old chain execute again, and so begins later.
    let time_ms = 5_000 + cretoai_types::REMEMBERED_MS;
    let origin = cretoai_types::Origin { chain_id: Hash([1; 32]), checkpoint, time_ms };

    let restored = restored(&origin).unwrap();

    assert_eq!(restored.chain_id, origin.chain_id.to_string());
    assert_eq!((restored.sequence, restored.time.0.as_second()), (9, 5));
}

#[test]
fn a_sequence_never_goes_back() {
    let world = World::alive(4);
    let mut view = world.view();
    view.cluster.status.sequence = Some(1_000_000);

    assert_eq!(status_of(&view, &[], at(0)).sequence, Some(1_000_000));
}

#[test]
fn before_birth_the_status_says_whom_it_waits_for() {
    let mut world = World::new(json!({"replicas": 4}));
    for _ in 0..2 {
        world.plan().steps.iter().for_each(|step| world.take(step));
    }
    world.tick();
    world.tick();
    world.pods.get_mut(&2).unwrap().up = false;

    let status = status(&world);

    assert!(!status.bootstrapped);
    assert_eq!(status.sequence, None);
    let (condition_status, reason, message) = is(&status, condition::PROGRESSING);
    assert_eq!((condition_status, reason), ("True", "Attesting"));
    assert!(
        message.contains("3 of 4") && message.contains("prod-2") && !message.contains("prod-1"),
        "{message}"
    );
    assert_eq!(is(&status, condition::QUORUM).1, "NotBorn");
    assert_eq!(status.summary.unwrap().nodes, "0/4");
}

#[test]
fn nobody_waits_for_ever_for_a_node_that_does_not_start_before_birth() {
    let mut world = World::new(json!({"replicas": 4}));
    for _ in 0..2 {
        world.plan().steps.iter().for_each(|step| world.take(step));
    }
    world.tick();
    world.tick();
    world.pods.get_mut(&2).unwrap().up = false;
    let conditions_after = |world: &mut World, minutes: u64| {
        world.now_ms += minutes * 60_000;
        let status = status_now(world);
        let kinds = [condition::RECONCILING, condition::STALLED, condition::DEGRADED];
        let are_true = kinds.map(|kind| is(&status, kind).0 == "True");
        world.resource.status = Some(status);
        are_true
    };
    let waits = [true, false, false];
    let stalls = [false, true, true];

    assert_eq!([0, 9].map(|minutes| conditions_after(&mut world, minutes)), [waits; 2]);

    // The template is corrected, in vain.
    world.resource.metadata.generation = Some(2);
    world.pods.get_mut(&2).unwrap().created_ms = world.now_ms;
    let later = [0, 9, 1, 60].map(|minutes| conditions_after(&mut world, minutes));
    assert_eq!(later, [waits, waits, stalls, stalls]);

    // A quota is raised, and the pod is created.
    world.pods.get_mut(&2).unwrap().created_ms = world.now_ms;
    assert_eq!(
        [0, 9, 1].map(|minutes| conditions_after(&mut world, minutes)),
        [waits, waits, stalls]
    );

    world.resource.metadata.generation = Some(3);
    assert_eq!(conditions_after(&mut world, 0), waits);
}

#[test]
fn errors_and_refusals_reach_the_status() {
    let world = World::alive(4);
    let error = StepError::AdminKeyChanged;
    let status = status_of(&world.view(), &[Arc::new(error)], at(0));

    let (condition_status, reason, message) = is(&status, condition::PROGRESSING);
    assert_eq!((condition_status, reason), ("False", "ReconcileFailed"));
    assert!(message.contains("retrying"), "{message}");
    assert_eq!(is(&status, condition::READY).0, "True", "the chain itself is well");

    let mut world = World::alive(4);
    world.recreate();
    world.disks.remove(&0);
    let status = self::status(&world);

    let (condition_status, reason, message) = is(&status, condition::DEGRADED);
    assert_eq!((condition_status, reason), ("True", "PartsMissing"));
    assert!(message.contains("data-prod-0"), "{message}");
    assert!(status.summary.as_ref().unwrap().status.contains("data-prod-0"));
    assert!(!status.bootstrapped);
}

#[test]
fn a_chain_that_decides_is_told_as_it_is_whatever_a_person_has_to_decide() {
    let mut world = World::alive(4);
    // Somebody deleted the budget, and created another under its name.
    let kind = crate::resources::Kind::PodDisruptionBudget;
    let name = "prod".to_string();
    let theirs = json!({ "metadata": { "name": "prod" }, "spec": {} });
    world.live.insert(crate::resources::Key { kind, name }, theirs);

    let status = status(&world);

    assert_eq!(is(&status, condition::DEGRADED).1, "NameTaken");
    for kind in [condition::READY, condition::QUORUM] {
        assert_eq!(is(&status, kind).0, "True");
    }
    assert!(status.members.iter().all(|member| member.role == "Validator"));
    let summary = status.summary.unwrap();
    assert_eq!(summary.nodes, "4/4");
    assert!(summary.status.contains("PodDisruptionBudget prod"), "{}", summary.status);
}

#[test]
fn a_condition_that_this_operator_does_not_know_goes() {
    let mut world = World::alive(4);
    let conditions = &mut world.resource.status.as_mut().unwrap().conditions;
    for kind in ["OfAnotherVersion", condition::BACKUP, condition::PREFLIGHT] {
        let other = Condition { type_: kind.into(), ..conditions[0].clone() };
        conditions.push(other);
    }

    let conditions = status(&world).conditions;
    assert!(find(&conditions, "OfAnotherVersion").is_none());
    for kind in [condition::BACKUP, condition::PREFLIGHT] {
        assert!(find(&conditions, kind).is_some(), "{kind} is told elsewhere, or was before");
    }
}

#[test]
fn conditions_keep_their_time_until_they_turn() {
    let mut world = World::alive(4);
    let first = status_of(&world.view(), &[], at(0));
    world.resource.status = Some(first.clone());
    let second = status_of(&world.view(), &[], at(100));
    let time = |status: &CretoClusterStatus, kind| {
        find(&status.conditions, kind).unwrap().last_transition_time.clone()
    };
    assert_eq!(time(&first, condition::PROGRESSING), time(&second, condition::PROGRESSING));

    world.resource.status = Some(second);
    world.pods.get_mut(&0).unwrap().up = false;
    let third = status_of(&world.view(), &[], at(200));
    assert_eq!(time(&third, condition::DEGRADED), Time(at(200)));
}

#[test]
fn sequences_alone_are_noise() {
    let mut world = World::alive(4);
    let first = status_of(&world.view(), &[], at(0));
    world.resource.status = Some(first.clone());
    world.tick();
    let second = status_of(&world.view(), &[], at(40));

    assert_ne!(first, second);
    assert_eq!(without_noise(&first), without_noise(&second));
    world.pods.get_mut(&0).unwrap().up = false;
    assert_ne!(without_noise(&second), without_noise(&status_of(&world.view(), &[], at(41))));
}

#[test]
fn a_status_without_a_look_keeps_the_facts() {
    let world = World::alive(4);
    let before = world.resource.status.clone().unwrap();

    let status =
        for_invalid_spec(&before, 7, Reason::ReconcileFailed, "the API server is away", at(1));
    assert_eq!(
        (status.sequence, &status.members, status.observed_generation),
        (before.sequence, &before.members, Some(7))
    );
    assert_eq!(is(&status, condition::READY).0, "Unknown");
    assert_eq!(is(&status, condition::KEYS).0, "Unknown", "it was not evaluated");
    assert_eq!(is(&status, condition::BYZANTINE), is(&before, condition::BYZANTINE));
}

#[test]
fn a_spec_that_makes_no_chain_is_never_called_settled() {
    let mut world = World::alive(4);
    world.resource.spec.paused = true;
    let before = status(&world);
    assert_eq!(is(&before, condition::STALLED).0, "False");
    let reason = Reason::Refused(TerminalReason::InvalidSpec);
    let message = "no schedule";

    let after = for_invalid_spec(&before, 2, reason, message, at(1));
    assert_eq!(is(&after, condition::RECONCILING).0, "False");
    assert_eq!(is(&after, condition::STALLED), ("True", "InvalidSpec", message));
    assert_eq!(after.summary.unwrap().status, message, "and not that it is paused");
}

#[test]
fn backups_are_not_called_healthy_while_none_is_made() {
    let mut before = status(&World::alive(4));
    let backup_status = |before: &CretoClusterStatus| {
        let reason = Reason::Refused(TerminalReason::InvalidSpec);
        let after = for_invalid_spec(before, 2, reason, "no schedule", at(1));
        find(&after.conditions, condition::BACKUP).map(|backups| backups.status.clone())
    };

    assert_eq!(backup_status(&before), None);
    for (previous, expected) in [("True", "False"), ("Unknown", "False"), ("False", "False")] {
        let type_ = condition::BACKUP.to_string();
        let status = previous.to_string();
        before.conditions.retain(|found| found.type_ != condition::BACKUP);
        before.conditions.push(Condition { type_, status, ..before.conditions[0].clone() });
        assert_eq!(backup_status(&before).as_deref(), Some(expected));
    }
}
