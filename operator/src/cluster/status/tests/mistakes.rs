//! Tests that mistakes and risks in the spec, and the failures and warnings of a restore from a
//! backup, do not leave the status green.

use super::*;
use crate::cluster::plan::{Restore, RestoreWarning, WarningKind};

#[test]
fn fence_without_a_key_and_standby_with_a_chain_are_warnings() {
    for (mut backup, expected) in [
        (json!({ "continuous": { "fence": true } }), "FenceWithoutKey"),
        (json!({ "continuous": { "fence": true }, "generateKey": true }), "AsExpected"),
        (json!({ "standby": {} }), "StandbyIgnored"),
    ] {
        backup["destination"] = json!({ "s3": { "bucket": "chains" } });
        backup["waitForRestore"] = json!(false);
        let mut world = World::alive(4);
        let assessment = world.plan().assessment;
        world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
        world.resource.spec.backup = serde_json::from_value(backup).unwrap();

        let status =
            derive(&world.view().cluster, &assessment, &ApplyResult::default(), world.now());
        assert_eq!(is(&status, condition::CONFIG_WARNING).1, expected);
    }
}

#[test]
fn zone_whose_loss_takes_the_quorum_is_named() {
    let world = World::alive(4);
    let in_zones = |zones: [&str; 4]| {
        let mut view = world.view();
        view.pods.values_mut().zip(zones).for_each(|(pod, zone)| pod.zone = Some(zone.into()));
        status_of(&view, &[], world.now())
    };

    let three = in_zones(["a", "b", "c", "a"]);
    let (condition_status, reason, message) = is(&three, condition::FAILURE_DOMAINS);
    assert_eq!((condition_status, reason), ("False", "ZonesShared"));
    assert!(message.contains("prod-0, prod-3 in zone a"), "{message}");
    assert_eq!(is(&in_zones(["a", "b", "c", "d"]), condition::FAILURE_DOMAINS).0, "True");
}

#[test]
fn invalid_backup_schedule_stalls_the_cluster() {
    let mut world = World::alive(4);
    let s3 = json!({ "bucket": "chains", "credentialsSecret": "s3" });
    for (schedule, stalls) in [("0 0 2 * * *", true), ("0 2 31 2 *", true), ("0 2 * * 7", false)] {
        let backup = json!({ "schedule": schedule, "destination": { "s3": s3 } });
        world.resource.spec.backup = serde_json::from_value(backup).unwrap();
        let status = status_now(&world);
        assert_eq!(is(&status, condition::STALLED).0, condition_status(stalls), "{schedule}");
        assert_eq!(status.summary.unwrap().status.contains("spec.backup.schedule"), stalls);
    }
}

#[test]
fn failed_restore_is_stalled_until_it_makes_progress() {
    let recovery = json!({ "recovery": { "backup": "monday" } });
    let mut world = World::new(json!({ "replicas": 4, "bootstrap": recovery }));
    let mut stalled = |restore: Restore, minutes: u64| {
        world.now_ms += minutes * 60_000;
        let stage = Stage::Bootstrapping(format!("{restore:?}"));
        let assessment = Assessment { restore: Some(restore), stage, ..world.plan().assessment };

        let status =
            derive(&world.view().cluster, &assessment, &ApplyResult::default(), world.now());
        let (condition_status, _, message) = is(&status, condition::STALLED);
        let stall_message = (condition_status == "True").then(|| message.to_owned());
        world.resource.status = Some(status);
        stall_message.unwrap_or_default()
    };

    assert_eq!(stalled(Restore::Blocked, 0), "");
    assert!(stalled(Restore::Failed, 1).starts_with("Failed"));
    assert!(stalled(Restore::Starting, 1).starts_with("Failed"), "the Job is only retried");
    assert_eq!(stalled(Restore::Running, 1), "");
    assert_eq!(stalled(Restore::Running, 600), "");
    assert_eq!(stalled(Restore::Blocked, 11), "Blocked");
}

#[test]
fn bootstrap_left_in_the_spec_is_a_warning_and_its_removal_changes_no_object() {
    let mut world = World::alive(4);
    let recovery = json!({ "recovery": { "backup": "monday" } });
    world.resource.spec.bootstrap = serde_json::from_value(recovery).unwrap();
    let restored = json!({ "chainId": "old", "sequence": 128, "time": "2026-01-01T00:00:00Z" });
    let mut status = status_now(&world);
    status.restored = serde_json::from_value(restored).unwrap();

    let warning = spec::warning(
        &world.view().cluster,
        &world.plan().assessment,
        &ApplyResult::default(),
        &status,
    );
    assert_eq!((warning.status, warning.reason), ("True", Reason::BootstrapLeft));
    assert!(warning.message.contains("sequence 128"), "{}", warning.message);

    world.settle(2);
    world.resource.spec.bootstrap = None;
    assert_eq!(
        spec::warning(
            &world.view().cluster,
            &world.plan().assessment,
            &ApplyResult::default(),
            &status
        )
        .status,
        "False"
    );
    assert_eq!(world.plan().steps, []);
}

#[test]
fn rollback_is_a_warning_until_bootstrap_is_removed() {
    let mut world = World::alive(4);
    let recovery = json!({ "recovery": { "backup": "monday" } });
    world.resource.spec.bootstrap = serde_json::from_value(recovery).unwrap();
    let warning = RestoreWarning { message: "newer backup".into(), kind: WarningKind::RolledBack };
    let assessment = Assessment { restore_warning: Some(warning), ..world.plan().assessment };
    world.resource.status =
        Some(derive(&world.view().cluster, &assessment, &ApplyResult::default(), world.now()));
    let status = status_now(&world);

    assert_eq!(is(&status, condition::CONFIG_WARNING), ("True", "RolledBack", "newer backup"));

    world.resource.spec.bootstrap = None;
    assert_eq!(is(&status_now(&world), condition::CONFIG_WARNING).0, "False");
}

#[test]
fn chain_of_several_owners_reports_that_it_is_open_until_the_spec_accepts_that() {
    let world = World::alive(4);
    for (api, expected) in
        [(json!(null), "OpenAccess"), (json!({ "disabled": true }), "AsExpected")]
    {
        let spec = json!({ "replicas": 4, "members": { "chain": "trade" }, "api": api });
        let mut resource = crate::testing::resource(spec);
        resource.status.get_or_insert_default().bootstrapped = true;
        let cluster = Cluster::new(&resource).unwrap();

        let status =
            derive(&cluster, &world.plan().assessment, &ApplyResult::default(), world.now());
        assert_eq!(is(&status, condition::CONFIG_WARNING).1, expected);
    }
}

#[test]
fn short_restore_is_called_a_rollback_only_if_it_omits_something_else() {
    for (kind, reason) in [
        (WarningKind::Short, "ShortRestore"),
        (WarningKind::Unwritable, "DestinationUnwritable"),
        (WarningKind::Untested, "DestinationUntested"),
        (WarningKind::RolledBack, "RolledBack"),
    ] {
        let mut world = World::alive(4);
        let recovery = json!({ "recovery": { "backup": "monday", "newestMb": 256 } });
        world.resource.spec.bootstrap = serde_json::from_value(recovery).unwrap();
        let restore_warning = Some(RestoreWarning { message: "why".into(), kind });
        let assessment = Assessment { restore_warning, ..world.plan().assessment };
        world.resource.status =
            Some(derive(&world.view().cluster, &assessment, &ApplyResult::default(), world.now()));

        assert_eq!(is(&status_now(&world), condition::CONFIG_WARNING), ("True", reason, "why"));
    }
}

#[test]
fn backup_ends_the_warning_of_an_untested_destination_but_not_of_a_rollback() {
    for (kind, expected) in [(WarningKind::Untested, "False"), (WarningKind::RolledBack, "True")] {
        let mut world = World::alive(4);
        let recovery = json!({ "recovery": { "backup": "monday" } });
        world.resource.spec.bootstrap = serde_json::from_value(recovery).unwrap();
        let restore_warning = Some(RestoreWarning { message: "why".into(), kind });
        let assessment = Assessment { restore_warning, ..world.plan().assessment };
        let mut status =
            derive(&world.view().cluster, &assessment, &ApplyResult::default(), world.now());
        assert_eq!(is(&status, condition::CONFIG_WARNING).0, "True", "{kind:?}");

        let backup =
            json!({ "name": "first", "id": "id", "sequence": 9, "time": "2025-01-01T00:00:00Z" });
        status.last_backup = serde_json::from_value(backup).unwrap();
        world.resource.status = Some(status);
        assert_eq!(is(&status_now(&world), condition::CONFIG_WARNING).0, expected, "{kind:?}");
    }
}

#[test]
fn tail_is_named_for_as_long_as_a_node_reports_it() {
    use cretoai_control::report::{PendingTail, StorageStatus};
    let mut world = World::alive(4);
    for pending_tail in [Some(PendingTail { first: 65, last: 94 }), None] {
        let storage = vec![
            StorageStatus::default(),
            StorageStatus { pending_tail, ..StorageStatus::default() },
        ];
        let assessment = Assessment { storage, ..world.plan().assessment };

        let status =
            derive(&world.view().cluster, &assessment, &ApplyResult::default(), world.now());
        let (_, reason, message) = is(&status, condition::CONFIG_WARNING);
        let is_named = (reason == "TailPending", message.contains("65 to 94"));
        assert_eq!(is_named, (pending_tail.is_some(), pending_tail.is_some()));
        world.resource.status = Some(status);
    }
}

#[test]
fn warning_of_the_restore_neither_masks_the_reminder_of_a_tail_nor_ends_with_it() {
    use cretoai_control::report::{PendingTail, StorageStatus};
    let mut world = World::alive(4);
    let tail = Some(PendingTail { first: 65, last: 94 });
    let recovery = json!({ "recovery": { "backup": "monday", "newestMb": 256 } });
    world.resource.spec.bootstrap = serde_json::from_value(recovery).unwrap();
    let mut warning = Some(RestoreWarning { message: "why".into(), kind: WarningKind::Short });

    for pending_tail in [None, tail, tail, None] {
        let storage = vec![StorageStatus { pending_tail, ..StorageStatus::default() }];
        let assessment =
            Assessment { storage, restore_warning: warning.take(), ..world.plan().assessment };

        let status =
            derive(&world.view().cluster, &assessment, &ApplyResult::default(), world.now());
        let (_, reason, message) = is(&status, condition::CONFIG_WARNING);
        assert!(reason == "ShortRestore" && message.ends_with("why"), "{message}");
        assert_eq!(message.matches("65 to 94").count(), usize::from(pending_tail.is_some()));
        world.resource.status = Some(status);
    }
}
