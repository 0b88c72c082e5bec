//! Tests hibernation, maintenance windows and the guard on pruning, over many reconciles.
//!
//! A hibernating cluster stops all pods and keeps its volumes. With continuous archiving it first
//! waits until the archive has every record, and `status.chainEnd` then names the last one.

use super::{argo_cd::in_argo_cd, *};
use crate::resources::{Key, Kind};

/// Advances `world` by `ticks` reconciles, and stores the status after each.
fn run(world: &mut World, ticks: u32) {
    for _ in 0..ticks {
        world.settle(1);
        world.remember();
    }
}

#[test]
fn hibernation_stops_all_pods_quietly_and_resumes_the_same_chain() {
    let mut world = World::alive(4);
    world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
    // The chain has left its first epoch, which is all that the operator knows without nodes.
    world.resource.spec.replicas = 5;
    run(&mut world, 60);
    let before = status_now(&world);

    world.resource.spec.hibernate = true;
    assert_eq!(is(&status_now(&world), condition::RECONCILING).1, "Hibernating");
    run(&mut world, 2);
    world.now_ms += 86_400_000;
    let gateway = Key { kind: Kind::Deployment, name: "prod-api".into() };
    assert_eq!(world.live[&gateway]["spec"]["replicas"], 0);
    assert_eq!((world.pods.len(), world.disks.len(), world.plan().steps.len()), (0, 5, 0));

    let hibernated = status_now(&world);
    assert_eq!(is(&hibernated, condition::HIBERNATED).0, "True");
    assert_eq!(find(&hibernated.conditions, condition::READY), None);
    for kind in [condition::DEGRADED, condition::RECONCILING] {
        assert_eq!(is(&hibernated, kind).0, "False", "{kind}");
    }
    assert!(!is_stuck(&hibernated));
    assert!(transitions("uid-1", &before, &hibernated, None).iter().all(|notice| !notice.warning));
    assert_eq!(in_argo_cd(&world, hibernated).0, "Healthy");

    world.resource.spec.hibernate = false;
    for _ in 0..30 {
        run(&mut world, 1);
        assert!(!is_stuck(&status_now(&world)), "{:?}", status_now(&world).conditions);
    }
    let after = status_now(&world);
    assert!(is_healthy_and_settled(&after), "{:?}", after.conditions);
    assert_eq!((&after.chain_id, after.epoch), (&before.chain_id, before.epoch));
    let keys = |status: CretoClusterStatus| -> Vec<_> {
        status
            .members
            .into_iter()
            .map(|member| (member.key_fingerprint, member.key_since))
            .collect()
    };
    assert_eq!(keys(after), keys(before));
}

#[test]
fn paused_cluster_is_not_reported_as_hibernating() {
    let mut world = World::alive(4);
    world.resource.spec.hibernate = true;
    world.resource.spec.paused = true;

    run(&mut world, 2);
    assert_eq!(is(&status_now(&world), condition::READY).0, "True");
}

/// Returns a cluster at about 08:05 UTC, whose window is open from 09:00 to 10:00.
fn with_window() -> World {
    let mut world = World::alive(4);
    let windows = json!([{ "schedule": "0 9 * * *", "durationMinutes": 60 }]);
    world.resource.spec.maintenance_windows = serde_json::from_value(windows).unwrap();
    world
}

#[test]
fn rolling_update_waits_for_the_window_except_for_unhealthy_pods() {
    let mut world = with_window();
    world.resource.spec.pod_template.labels.insert("change".into(), "1".into());
    run(&mut world, 20);

    let waiting = status_now(&world);
    let (_, reason, message) = is(&waiting, condition::PROGRESSING);
    assert!(reason == "WaitingForWindow" && message.contains("T09:00:00Z"), "{message}");
    assert!(is_healthy_and_settled(&waiting) && waiting.updated_replicas == Some(0));

    world.pods.get_mut(&2).unwrap().up = false;
    run(&mut world, 30);
    assert_eq!(status_now(&world).updated_replicas, Some(1));

    world.now_ms += 3_600_000;
    run(&mut world, 100);
    assert_eq!(status_now(&world).updated_replicas, Some(4));
}

#[test]
fn new_default_image_of_a_working_gateway_waits_for_the_window() {
    let mut world = World::alive(4);
    world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
    run(&mut world, 5);
    world.resource.spec.maintenance_windows = with_window().resource.spec.maintenance_windows;
    let mut upgraded = settings();
    upgraded.gateway_image = "api:2".into();
    let gateway = Key { kind: Kind::Deployment, name: "prod-api".into() };
    let reconcile = |world: &World, ready: u32| {
        let mut view = world.view();
        let mut world = world.clone();
        view.live.get_mut(&gateway).unwrap()["status"]["readyReplicas"] = json!(ready);
        let plan = crate::cluster::plan::plan(&view, &upgraded, world.now_ms);
        plan.steps.iter().for_each(|step| world.take(step));
        let image = world.live[&gateway].pointer("/spec/template/spec/containers/0/image");
        let status = derive(&view.cluster, &plan.assessment, &ApplyResult::default(), world.now());
        (image.unwrap().clone(), is(&status, condition::PROGRESSING).1 == "WaitingForWindow")
    };
    let kept = (json!(settings().gateway_image), true);
    let replaced = (json!("api:2"), false);

    assert_eq!((reconcile(&world, 2), reconcile(&world, 0)), (kept.clone(), replaced.clone()));

    run(&mut world, 1);
    let edited = world.live.get_mut(&gateway).unwrap();
    edited["spec"]["template"]["spec"]["containers"][0]["image"] = json!("edited");
    assert_eq!(reconcile(&world, 2), kept);

    let mut named = world.clone();
    named.resource.spec.api.as_mut().unwrap().image = Some("api:2".into());
    world.now_ms += 3_600_000;
    assert_eq!((reconcile(&named, 2), reconcile(&world, 2)), (replaced.clone(), replaced));
}

#[test]
fn scheduled_rotation_waits_for_the_window_and_a_requested_one_does_not() {
    let mut world = with_window();
    world.resource.spec.keys.rotation.schedule = Some("@hourly".into());
    world.now_ms += 2 * 3_600_000;
    assert_eq!(world.plan().steps, []);

    let mut requested = world.clone();
    requested.resource.spec.keys.rotation.requested_at = Some(Time(world.now()));
    assert_eq!(requested.plan().steps.len(), 1);

    world.now_ms += 23 * 3_600_000;
    assert_eq!(world.plan().steps.len(), 1);
}

#[test]
fn hibernation_refuses_clients_and_waits_for_the_archive() {
    let mut world = World::alive(4);
    let backup = json!({ "destination": { "s3": { "bucket": "chains" } }, "continuous": {} });
    world.resource.spec.backup = serde_json::from_value(backup).unwrap();
    run(&mut world, 2);
    world.disks.values_mut().for_each(|disk| disk.sequence += 10);
    world.resource.spec.hibernate = true;
    run(&mut world, 5);

    assert_eq!(is(&status_now(&world), condition::READY).1, "WaitingForArchive");
    assert!(world.pods.len() == 4 && world.disks.values().all(|disk| disk.gateway.is_some()));

    // After a rollback, the archive's sequence belongs to another history.
    for problems in [json!(["rollback"]), json!(["merges_failing"])] {
        assert_ne!(is(&status_now(&world), condition::HIBERNATED).0, "True");
        let archive =
            json!({ "place": "s3://chains", "sequence": 1_000_000, "problems": problems });
        world.resource.status.as_mut().unwrap().archive = serde_json::from_value(archive).unwrap();
        run(&mut world, 5);
    }
    let status = status_now(&world);
    assert_eq!(is(&status, condition::HIBERNATED).0, "True");
    assert_eq!(status.chain_end, status.chain_id.map(|chain| format!("{chain}:1000000")));

    let mut lagging = world.view();
    lagging.cluster.status.sequence = Some(1_000_001);
    assert_eq!(status_of(&lagging, &[], world.now()).chain_end, None);

    world.resource.spec.hibernate = false;
    run(&mut world, 30);
    assert!(world.pods.len() == 4 && world.disks.values().all(|disk| disk.gateway.is_none()));
    assert_eq!(status_now(&world).chain_end, None);
}

/// Returns a cluster whose archive has every record that the operator has seen.
fn archived(replicas: usize) -> World {
    let mut world = World::alive(replicas);
    let backup = json!({ "destination": { "s3": { "bucket": "chains" } }, "continuous": {} });
    world.resource.spec.backup = serde_json::from_value(backup).unwrap();
    run(&mut world, 2);
    let status = world.resource.status.as_mut().unwrap();
    let archive = json!({ "place": "s3://chains", "sequence": status.sequence });
    status.archive = serde_json::from_value(archive).unwrap();
    world
}

/// Returns the kstatus result, by which Helm and Flux evaluate a custom resource.
fn in_kstatus(status: &CretoClusterStatus) -> &'static str {
    let value = |kind| find(&status.conditions, kind).map(|found| found.status.as_str());
    match [condition::RECONCILING, condition::STALLED, condition::READY].map(value) {
        [Some("True"), ..] => "InProgress",
        [_, Some("True"), _] => "Failed",
        [.., Some("True") | None] => "Current",
        _ => "InProgress",
    }
}

#[test]
fn only_a_responding_quorum_establishes_the_chain_end() {
    for (replicas, silent, has_end) in [(1, 1, false), (4, 4, false), (4, 2, false), (4, 1, true)] {
        let mut world = archived(replicas);
        world.resource.status.as_mut().unwrap().archive.as_mut().unwrap().sequence = Some(1_000);
        world.pods.values_mut().take(silent).for_each(|pod| pod.reachable = false);
        world.resource.spec.hibernate = true;
        for _ in 0..8 {
            run(&mut world, 1);
            world.now_ms += 30_000;
        }

        let status = status_now(&world);
        assert_eq!(is(&status, condition::HIBERNATED).0, "True", "{silent} of {replicas}");
        assert_eq!(status.chain_end.is_some(), has_end, "{silent} of {replicas}");
    }
}

#[test]
fn hibernation_ends_although_the_survivors_of_a_partition_keep_responding() {
    let mut world = archived(4);
    for pod in world.pods.values_mut().take(2) {
        pod.isolated = true;
        pod.reachable = false;
    }
    world.resource.status.as_mut().unwrap().archive.as_mut().unwrap().sequence = Some(1_000);
    world.resource.spec.hibernate = true;
    run(&mut world, 20);

    let status = status_now(&world);
    assert_eq!((is(&status, condition::HIBERNATED).0, &status.chain_end), ("True", &None));
}

#[test]
fn hibernation_that_cannot_end_is_stalled_with_its_cause() {
    for (is_reachable, command) in
        [(true, "logs deployment/prod-archiver"), (false, "creto status prod")]
    {
        let mut world = archived(4);
        world.disks.values_mut().for_each(|disk| disk.sequence += 10);
        world.now_ms += 3_600_000;
        run(&mut world, 1);
        world.pods.values_mut().for_each(|pod| pod.reachable = is_reachable);
        world.resource.spec.hibernate = true;
        run(&mut world, 3);
        assert_eq!(in_kstatus(&status_now(&world)), "InProgress");
        assert_eq!(in_argo_cd(&world, status_now(&world)).0, "Progressing");

        world.now_ms += 600_000;
        let stalled = status_now(&world);
        assert_eq!(in_kstatus(&stalled), "Failed");
        assert!(is(&stalled, condition::STALLED).2.contains(command), "{:?}", stalled.conditions);
        assert_eq!(in_argo_cd(&world, stalled).0, "Degraded");
    }
}

#[test]
fn states_that_the_spec_asks_for_are_finished_for_gitops_tools() {
    let mut world = with_window();
    // This change waits for the window.
    world.resource.spec.pod_template.labels.insert("change".into(), "1".into());
    for (paused, hibernate) in
        [(false, false), (true, false), (false, true), (true, true), (false, false)]
    {
        world.resource.spec.paused = paused;
        world.resource.spec.hibernate = hibernate;
        run(&mut world, 20);
        let status = status_now(&world);
        assert_eq!(in_kstatus(&status), "Current", "{:?}", status.conditions);
        assert_eq!(status.summary.as_ref().unwrap().quorum == "hibernated", hibernate);
        assert!(paused || in_argo_cd(&world, status).0 == "Healthy");
    }
}

#[test]
fn pruning_is_guarded_unless_the_spec_opts_out_and_waits_for_capable_nodes() {
    let mut world = World::alive(4);
    let backup = json!({ "destination": { "s3": { "bucket": "chains" } } });
    world.resource.spec.backup = serde_json::from_value(backup).unwrap();
    world.resource.spec.storage.records =
        serde_json::from_value(json!({ "maxSizeMb": 9 })).unwrap();
    run(&mut world, 2);

    for (stated, nodes, image, expected) in [
        (Some(false), "0.9.0", None, [true, false, true]),
        (None, "0.9.0", None, [true, true, false]),
        (None, "0.8.0", None, [false, false, false]),
        (None, "0.9.0", Some("another"), [false, false, false]),
    ] {
        world.resource.status.as_mut().unwrap().image_version = Some(nodes.into());
        world.resource.spec.storage.records.as_mut().unwrap().require_archived = stated;
        world.resource.spec.image = image.map(Into::into);
        world.plan().steps.iter().for_each(|step| world.take(step));
        let name = world.view().cluster.names.config();
        let config = world.live[&Key { kind: Kind::ConfigMap, name }].to_string();

        let lines = ["retention_mb", "require_archived = true", "require_archived = false"];
        assert_eq!(lines.map(|line| config.contains(line)), expected);
        assert!(config.contains("retention_"), "a node without a limit refuses snapshots");
    }
}
