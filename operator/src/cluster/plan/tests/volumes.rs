//! Tests the plans for volumes: their size and class, whether they are deleted with the
//! CretoCluster, and that no pod is replaced whose volume would be lost with it.

use super::*;
use crate::cluster::view::Report;

#[test]
fn no_pod_goes_whose_volume_would_be_gone_with_it() {
    let mut world = World::alive(3);
    change_template(&mut world, "1");
    for step in world.plan().steps {
        world.take(&step);
    }

    let mut view = world.view();
    // Without one of these volumes the chain of three would stop for good.
    view.volumes.values_mut().for_each(|volume| volume.terminating = true);
    let planned = plan(&view, &settings(), world.now_ms);
    assert_eq!((replaced(&planned), planned.assessment.outdated.len()), (vec![], 3));
    let denial = planned.assessment.rollout_waits.unwrap();
    assert!(
        denial.blocks() && denial.to_string().contains("volume claim is being deleted"),
        "{denial}"
    );

    view.volumes.get_mut(&1).unwrap().terminating = false;
    assert_eq!(replaced(&plan(&view, &settings(), world.now_ms)), [1]);

    // Nor does a validator get its next key on such a volume.
    let mut world = World::alive(4);
    world.tick();
    let now = k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(world.now());
    world.resource.spec.keys.rotation.requested_at = Some(now);
    let mut view = world.view();
    let reconfigurations = |view: &crate::cluster::view::ClusterView| {
        let steps = plan(view, &settings(), world.now_ms).steps;
        steps.iter().filter(|step| matches!(step, Step::Reconfigure(_))).count()
    };
    assert_eq!(reconfigurations(&view), 1);
    view.volumes.values_mut().for_each(|volume| volume.terminating = true);
    assert_eq!(reconfigurations(&view), 0);
}

#[test]
fn pod_restarts_once_if_its_file_system_does_not_grow_while_mounted() {
    let mut world = World::alive(4);
    let since_ms = world.now_ms;
    let planned = |world: &World| {
        let mut view = world.view();
        view.volumes.values_mut().for_each(|volume| volume.resize_pending_ms = Some(since_ms));
        plan(&view, &settings(), world.now_ms)
    };

    world.now_ms += 120_000;
    assert_eq!(planned(&world).steps, []);

    world.now_ms += 200_000;
    let mut restarted = Vec::new();
    for _ in 0..100 {
        let plan = planned(&world);
        restarted.extend(replaced(&plan));
        plan.steps.iter().for_each(|step| world.take(step));
        assert!(world.staying() >= 3);
        world.tick();
        world.remember();
    }

    restarted.sort_unstable();
    assert_eq!(restarted, [0, 1, 2, 3]);
}

#[test]
fn full_nodes_restart_one_at_a_time_to_grow_although_no_quorum_has_space() {
    let mut world = World::alive(4);
    let since_ms = world.now_ms;
    let mut restarted = Vec::new();
    world.now_ms += 320_000;

    for _ in 0..100 {
        let mut view = world.view();
        view.volumes.values_mut().for_each(|volume| volume.resize_pending_ms = Some(since_ms));
        for (ordinal, report) in &mut view.reports {
            if let (Report::Status(status), false) = (report, restarted.contains(ordinal)) {
                status.ready = false;
                status.storage_low = true;
            }
        }
        let plan = plan(&view, &settings(), world.now_ms);
        restarted.extend(replaced(&plan));
        plan.steps.iter().for_each(|step| world.take(step));
        assert!(world.staying() >= 3);
        world.tick();
        world.remember();
    }

    restarted.sort_unstable();
    assert_eq!(restarted, [0, 1, 2, 3]);
}

#[test]
fn storage_grows_whatever_the_health() {
    let mut world = World::alive(4);
    for pod in world.pods.values_mut() {
        pod.up = false;
    }
    world.resource.spec.storage.size = "20Gi".into();

    let steps = world.plan().steps;
    let grown: Vec<_> = steps
        .iter()
        .filter(|step| matches!(step, Step::ExpandVolume { size, .. } if size == "20Gi"))
        .collect();
    assert_eq!((grown.len(), steps.len()), (4, 4), "the claim template stays as it is: {steps:?}");
}

#[test]
fn retention_follows_the_policy() {
    let mut world = World::alive(4);
    world.resource.spec.storage.retention_policy = cretoai_crds::RetentionPolicy::Delete;

    let steps = world.plan().steps;
    assert!(
        steps.contains(&Step::SetRetention { part: Part::Genesis, goes: true })
            && steps.contains(&Step::SetRetention { part: Part::AdminKey, goes: true })
    );

    for step in steps {
        world.take(&step);
    }
    assert_eq!(world.plan().steps, vec![]);
}

#[test]
fn the_volume_of_a_pod_that_never_joined_goes_with_the_cluster_too() {
    let mut world = World::alive(4);
    scale(&mut world, 5);
    world.settle(1);
    scale(&mut world, 4);
    world.settle(3);
    assert_eq!((world.disks.len(), members(&world).len()), (5, 4));

    world.resource.spec.storage.retention_policy = cretoai_crds::RetentionPolicy::Delete;
    world.settle(1);
    assert!(world.disks.values().all(|disk| disk.owned));
}

#[test]
fn the_volume_of_a_validator_that_left_is_retained_although_it_lacks_the_label_of_the_chain() {
    let mut world = World::alive(4);
    world.resource.spec.storage.retention_policy = cretoai_crds::RetentionPolicy::Delete;
    for replicas in [5, 4] {
        scale(&mut world, replicas);
        world.settle(200);
    }
    assert!(world.disks[&4].retired && world.disks[&4].owned);

    world.disks.get_mut(&4).unwrap().cluster_uid = None;
    world.resource.spec.storage.retention_policy = cretoai_crds::RetentionPolicy::Retain;
    world.settle(1);
    assert!(world.disks.values().all(|disk| !disk.owned));
}

#[test]
fn mistyped_size_is_lowered_as_far_as_kubernetes_allows() {
    let world = World::alive(4);
    let planned = |size: &str| {
        let mut view = world.view();
        view.cluster.spec.storage.size = size.into();
        for volume in view.volumes.values_mut() {
            volume.size = "100Ti".into();
            volume.awaiting_expansion = true;
            volume.capacity = Some("50Gi".into());
        }
        plan(&view, &settings(), world.now_ms)
    };

    let mistyped = planned("100Ti");
    assert_eq!(
        (mistyped.assessment.volume_size.as_deref(), mistyped.steps.len()),
        (Some("50Gi"), 0)
    );

    let lowered = Step::ExpandVolume { claim: "data-prod-0".into(), size: "100Gi".into() };
    assert!(planned("100Gi").steps.contains(&lowered));

    let abandoned = planned("50Gi");
    assert_eq!((abandoned.steps.len(), abandoned.assessment.awaiting_expansion.len()), (0, 0));
}

#[test]
fn auto_expansion_needs_a_weak_quorum_of_fresh_reports_and_stops_at_the_maximum() {
    let mut world = World::alive(4);
    world.resource.spec.storage.auto_expand =
        Some(cretoai_crds::AutoExpand { max_size: "20Gi".into() });
    for (size, used_gib, days, nodes, expected) in [
        ("10Gi", 6, 15, 4, None),
        ("10Gi", 6, 14, 1, None),
        ("10Gi", 6, 14, 2, Some("15Gi")),
        ("15Gi", 6, 14, 4, None),
        ("15Gi", 11, 14, 4, Some("20Gi")),
        ("20Gi", 16, 1, 4, None),
    ] {
        let mut view = world.view();
        view.volumes.values_mut().for_each(|volume| volume.size = size.into());
        let report = cretoai_control::report::StorageStatus {
            used_bytes: used_gib << 30,
            available_bytes: 3 << 30,
            days_until_full: Some(days),
            ..Default::default()
        };
        view.storage = (0..nodes).map(|ordinal| (ordinal, report)).collect();

        let steps = plan(&view, &settings(), world.now_ms).steps;
        let sizes = steps.iter().filter_map(|step| match step {
            Step::ExpandVolume { size, .. } => Some(size.as_str()),
            _ => None,
        });
        assert_eq!(sizes.collect::<Vec<_>>(), Vec::from_iter(expected).repeat(4), "{size}, {days}");
    }
}

#[test]
fn auto_expansion_makes_room_for_the_search_index() {
    let mut world = World::alive(4);
    world.resource.spec.storage.auto_expand =
        Some(cretoai_crds::AutoExpand { max_size: "20Gi".into() });
    for search_paused in [false, true] {
        let mut view = world.view();
        let report = cretoai_control::report::StorageStatus {
            used_bytes: 6 << 30,
            available_bytes: 3 << 30,
            search_paused,
            ..Default::default()
        };
        view.storage = (0..4).map(|ordinal| (ordinal, report)).collect();

        let expanded = Step::ExpandVolume { claim: "data-prod-0".into(), size: "15Gi".into() };
        let steps = plan(&view, &settings(), world.now_ms).steps;
        assert_eq!(steps.contains(&expanded), search_paused);
    }
}

#[test]
fn auto_expansion_makes_room_for_four_weeks_of_the_growth_that_a_weak_quorum_reports() {
    let mut world = World::alive(4);
    world.resource.spec.storage.auto_expand =
        Some(cretoai_crds::AutoExpand { max_size: "500Gi".into() });
    let mut view = world.view();
    let report = |gib_per_day: u64| cretoai_control::report::StorageStatus {
        used_bytes: 6 << 30,
        available_bytes: 3 << 30,
        days_until_full: Some(1),
        growth_bytes_per_day: Some(gib_per_day << 30),
        ..Default::default()
    };
    view.storage = [3, 3, 2, 900].map(report).into_iter().enumerate().collect();

    let expanded = Step::ExpandVolume { claim: "data-prod-0".into(), size: "94Gi".into() };
    assert!(plan(&view, &settings(), world.now_ms).steps.contains(&expanded));
}

#[test]
fn claims_of_an_earlier_class_grow_only_under_auto_expansion() {
    let world = World::alive(4);
    for (max_size, expected) in [(None, 1), (Some("50Gi"), 4)] {
        let mut view = world.view();
        let storage = &mut view.cluster.spec.storage;
        storage.size = "20Gi".into();
        storage.storage_class_name = Some("new".into());
        storage.auto_expand =
            max_size.map(|size| cretoai_crds::AutoExpand { max_size: size.into() });
        view.volumes.get_mut(&0).unwrap().class = Some("new".into());

        let plan = plan(&view, &settings(), world.now_ms);
        let expansions = plan.steps.iter().filter(|step| matches!(step, Step::ExpandVolume { .. }));
        assert_eq!(
            (expansions.count(), plan.assessment.awaiting_expansion.len()),
            (expected, expected)
        );
    }
}

#[test]
fn missing_stateful_set_is_created_with_the_expanded_size() {
    let world = World::alive(4);
    let mut view = world.view();
    view.cluster.spec.storage.auto_expand =
        Some(cretoai_crds::AutoExpand { max_size: "50Gi".into() });
    view.volumes.values_mut().for_each(|volume| volume.size = "15Gi".into());
    view.live.retain(|key, _| key.kind != crate::resources::Kind::StatefulSet);

    let steps = plan(&view, &settings(), world.now_ms).steps;
    let size = steps.iter().find_map(|step| {
        let Step::Apply { desired, .. } = step else { return None };
        desired.object.pointer("/spec/volumeClaimTemplates/0/spec/resources/requests/storage")
    });
    assert_eq!(size.unwrap(), "15Gi");
}

/// Returns true if a claim that requests a missing class is deleted, once `edit` has changed the
/// view.
fn deletes_unbound_claim(world: &World, ordinal: usize, edit: fn(&mut ClusterView)) -> bool {
    let mut view = world.view();
    let claim = view.volumes.get_mut(&ordinal).unwrap();
    let pod = view.pods.get_mut(&ordinal).unwrap();
    claim.pending = true;
    claim.class = Some("typo".into());
    pod.running = false;
    pod.ready = false;
    pod.host = None;
    claim.provisioning_failure = Some("storageclass.storage.k8s.io \"typo\" not found".into());
    let key = Key { kind: Kind::PersistentVolumeClaim, name: claim.name.clone() };
    let deletion = Step::Remove { key, uid: claim.uid.clone() };

    view.reports.remove(&ordinal);
    edit(&mut view);
    plan(&view, &settings(), world.now_ms).steps.contains(&deletion)
}

#[test]
fn unbound_claim_follows_a_corrected_class_before_bootstrap() {
    for (class, expected) in [(Some("fast"), true), (None, true), (Some("typo"), false)] {
        let mut world = World::new(json!({ "replicas": 4 }));
        world.resource.spec.storage.storage_class_name = class.map(str::to_owned);
        for _ in 0..10 {
            for step in world.plan().steps {
                if !matches!(step, Step::CreateGenesis(_)) {
                    world.take(&step);
                }
            }
            world.tick();
        }

        assert_eq!(deletes_unbound_claim(&world, 0, |_| {}), expected, "{class:?}");
    }
}

#[test]
fn unbound_claim_of_a_running_chain_is_deleted_only_for_a_new_pod() {
    let mut world = World::alive(4);
    scale(&mut world, 5);
    world.settle(1);

    assert!(deletes_unbound_claim(&world, 4, |_| {}));
    assert!(!deletes_unbound_claim(&world, 0, |_| {}), "its volume may be being reattached");

    let exceptions: [fn(&mut ClusterView); 4] = [
        |view| view.volumes.get_mut(&4).unwrap().pending = false,
        |view| view.volumes.get_mut(&4).unwrap().cluster_uid = None,
        |view| view.volumes.get_mut(&4).unwrap().provisioning_failure = None,
        |view| view.cluster.spec.storage.storage_class_name = Some("not-applied-yet".into()),
    ];
    for (index, edit) in exceptions.into_iter().enumerate() {
        assert!(!deletes_unbound_claim(&world, 4, edit), "exception {index}");
    }
}
