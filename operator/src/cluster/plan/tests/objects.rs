//! Tests the plans for Kubernetes objects that someone else edited or created under the cluster's
//! names, for pods that the API server refuses, and for the choice of the node image.

use super::*;
use crate::testing::Disk;

#[test]
fn drift_is_put_back_and_told_from_our_own_change() {
    let mut world = World::alive(4);
    let key = crate::resources::Key { kind: Kind::Service, name: "prod-api".into() };
    world.live.get_mut(&key).unwrap()["spec"]["ports"][0]["port"] = json!(81);

    let plan = world.plan();
    let [Step::Apply { desired, drift: Some(drift) }] = plan.steps.as_slice() else {
        panic!("{:?}", plan.steps)
    };
    assert_eq!(desired.key, key);
    assert!(drift.contains("spec.ports[0].port is 81 instead of 8080"), "{drift}");

    world.take(&plan.steps[0]);
    assert!(world.plan().steps.is_empty());

    change_template(&mut world, "ours");
    assert!(world.plan().steps.iter().all(|step| matches!(step, Step::Apply { drift: None, .. })));
}

#[test]
fn an_object_of_somebody_else_is_never_touched() {
    let mut world = World::new(json!({"replicas": 4}));
    let key = crate::resources::Key { kind: Kind::Service, name: "prod-api".into() };
    world.live.insert(key, json!({"metadata": {"name": "prod-api"}, "spec": {}}));

    let plan = world.plan();
    assert!(plan.steps.is_empty());
    let Stage::Refused(error) = plan.assessment.stage else { panic!() };
    assert_eq!(error.reason, TerminalReason::NameTaken);
    assert!(error.message.contains("Service prod-api"), "{}", error.message);
}

#[test]
fn a_name_that_another_cluster_needs_is_told_with_that_cluster() {
    let mut world = World::new(json!({"replicas": 4}));
    let name = "prod-api".to_string();
    let key = crate::resources::Key { kind: Kind::PodDisruptionBudget, name };
    let owner = json!([
        {"kind": "CretoCluster", "name": "prod-api", "uid": "uid-9", "controller": true},
    ]);
    let metadata = json!({"name": "prod-api", "ownerReferences": owner});
    world.live.insert(key, json!({"metadata": metadata, "spec": {}}));
    assert!(
        matches!(world.plan().assessment.stage, Stage::Bootstrapping(_)),
        "without a gateway the names differ"
    );

    world.resource.spec.api = Some(serde_json::from_value(json!({})).unwrap());
    let Stage::Refused(error) = world.plan().assessment.stage else { panic!() };
    assert_eq!(error.reason, TerminalReason::NameTaken);
    let expected = "PodDisruptionBudget prod-api of CretoCluster prod-api exists";
    assert!(error.message.starts_with(expected), "{}", error.message);
    assert!(error.message.contains("set spec.api.disabled"), "{}", error.message);
}

#[test]
fn a_living_chain_is_looked_after_although_a_name_is_taken() {
    for (kind, name, restarts) in
        [(Kind::Service, "prod-api", true), (Kind::PodDisruptionBudget, "prod", false)]
    {
        let mut world = World::alive(4);
        let key = crate::resources::Key { kind, name: name.into() };
        let foreign = json!({"metadata": {"name": name}, "spec": {}});
        world.live.insert(key.clone(), foreign.clone());

        scale(&mut world, 5);
        change_template(&mut world, "1");
        world.settle(300);

        let plan = world.plan();
        assert_eq!(plan.assessment.terminal_error().unwrap().reason, TerminalReason::NameTaken);
        assert_eq!((world.participating(), &world.live[&key]), (5, &foreign));
        assert_eq!(
            plan.assessment.outdated.is_empty(),
            restarts,
            "no pod goes that nothing guards"
        );
    }
}

#[test]
fn a_gateway_whose_name_is_taken_takes_no_clients_from_a_living_chain() {
    let mut world = World::alive(4);
    world.resource.spec.api = Some(serde_json::from_value(json!({})).unwrap());
    let key = |kind| crate::resources::Key { kind, name: "prod-api".into() };
    // The pods of the other Deployment are ready.
    let foreign = json!({"metadata": {"name": "prod-api"}, "spec": {"replicas": 2}});
    world.live.insert(key(Kind::Deployment), foreign);

    change_template(&mut world, "1");
    world.settle(300);

    let plan = world.plan();
    assert!(plan.assessment.outdated.is_empty());
    let message = &plan.assessment.terminal_error().unwrap().message;
    assert!(
        message.contains("Deployment prod-api") && message.contains("set spec.api.disabled"),
        "{message}"
    );
    let selector = &world.live[&key(Kind::Service)]["spec"]["selector"];
    assert_ne!(selector["app.kubernetes.io/name"], "cretoai-api");
}

#[test]
fn no_pod_gets_the_volume_of_somebody_else() {
    let mut world = World::new(json!({"replicas": 4}));
    let foreign = Disk { cluster_uid: None, ..World::alive(4).disks[&0].clone() };
    world.disks.insert(2, foreign);

    let plan = world.plan();
    assert_eq!(plan.steps, vec![]);
    let Stage::Refused(error) = plan.assessment.stage else {
        panic!("{:?}", plan.assessment.stage)
    };
    assert_eq!(error.reason, TerminalReason::NameTaken);
    let message = error.message;
    let label = "kubectl label pvc data-prod-2 cretoai.io/cluster-uid=";
    assert!(message.contains(label) && message.contains("metadata.name"), "{message}");
}

#[test]
fn a_living_chain_only_does_not_grow_onto_the_volume_of_somebody_else() {
    let mut world = World::alive(4);
    let foreign = Disk { cluster_uid: None, ..world.disks[&0].clone() };
    world.disks.insert(5, foreign);
    assert_eq!(
        (world.plan().assessment.stage, world.plan().steps),
        (Stage::Bootstrapped, vec![]),
        "no pod needs it"
    );

    scale(&mut world, 7);
    change_template(&mut world, "1");
    world.settle(300);
    assert_eq!((world.participating(), world.pods.len()), (5, 5));
    let plan = world.plan();
    assert_eq!(
        (plan.assessment.stage, plan.steps, plan.assessment.outdated),
        (Stage::Bootstrapped, vec![], vec![])
    );
    let message = plan.assessment.membership.progress;
    let label = "kubectl label pvc data-prod-5 cretoai.io/cluster-uid=uid-1";
    assert!(plan.assessment.membership.blocked && message.contains(label), "{message}");
    assert!(message.contains("spec.replicas"), "{message}");

    world.disks.remove(&5);
    world.settle(300);
    assert_eq!(world.participating(), 7);
}

#[test]
fn a_number_of_pods_that_somebody_wrote_is_bounded() {
    let mut world = World::alive(4);
    // No node can report whether the chain has that many validators.
    world.pods.values_mut().for_each(|pod| pod.reachable = false);
    let key = crate::resources::Key { kind: Kind::StatefulSet, name: "prod".into() };
    world.live.get_mut(&key).unwrap()["spec"]["replicas"] = json!(2_000_000_000);

    assert_eq!(world.view().pod_count(), 31);
}

/// Returns the image of the pod template, if the plan applies the StatefulSet.
fn image(plan: &Plan) -> Option<String> {
    plan.steps.iter().find_map(|step| match step {
        Step::Apply { desired, .. } if desired.key.kind == Kind::StatefulSet => desired
            .object
            .pointer("/spec/template/spec/containers/0/image")
            .and_then(serde_json::Value::as_str)
            .map(str::to_string),
        _ => None,
    })
}

#[test]
fn a_misspelt_image_that_no_node_ran_goes_with_its_field() {
    let mut world = World::new(json!({"replicas": 4, "image": "misspelt"}));
    world.settle(2);
    assert!(image(&world.plan()).is_none(), "the pods are to have it");

    world.resource.spec.image = None;
    assert_eq!(image(&world.plan()), Some(settings().node_image));
}

#[test]
fn a_cluster_that_names_no_image_keeps_the_one_that_its_nodes_ran() {
    let mut world = World::alive(4);
    let running_image = settings().node_image;
    assert_eq!(world.resource.status.as_ref().unwrap().image.as_ref(), Some(&running_image));

    // Somebody sets another image by hand: it does not become the cluster's.
    let key = crate::resources::Key { kind: Kind::StatefulSet, name: "prod".into() };
    let image_path = "/spec/template/spec/containers/0/image";
    *world.live.get_mut(&key).unwrap().pointer_mut(image_path).unwrap() = json!("busybox");
    let plan = world.plan();
    assert_eq!(image(&plan).as_ref(), Some(&running_image));
    assert!(replaced(&plan).is_empty(), "and it is not rolled out");

    // A bad image of the spec that is taken back.
    let mut world = World::alive(4);
    world.resource.spec.image = Some("bad".into());
    assert_eq!(image(&world.plan()).as_deref(), Some("bad"));
    for step in world.plan().steps {
        world.take(&step);
    }
    world.remember();
    world.resource.spec.image = None;
    assert_eq!(image(&world.plan()).as_ref(), Some(&running_image));

    // The StatefulSet is gone, and the operator's default is another by now.
    let mut world = World::alive(4);
    world.live.remove(&key);

    let newer = Settings { node_image: "newer".into(), ..settings() };
    let plan = super::plan(&world.view(), &newer, 1);
    assert_eq!(image(&plan).as_ref(), Some(&running_image));
}

#[test]
fn a_retained_chain_goes_on_with_the_image_that_its_nodes_ran() {
    let mut world = World::alive(4);
    world.resource.spec.image = Some("node:7".into());
    world.settle(150);
    world.remember();
    world.settle(1);

    world.recreate();
    world.resource.spec.image = None;
    world.settle(1);

    // The operator has another default by now.
    let newer = Settings { node_image: "newer".into(), ..settings() };
    let plan = super::plan(&world.view(), &newer, world.now_ms);
    assert_eq!(image(&plan).as_deref(), Some("node:7"));

    // No node ever ran a misspelt one.
    world.resource.spec.image = Some("misspelt".into());
    world.settle(1);
    assert!(image(&world.plan()).is_none(), "the pods are to have it");
    world.resource.spec.image = None;
    assert_eq!(image(&world.plan()).as_deref(), Some("node:7"));
}

#[test]
fn pods_that_the_api_server_refused_are_asked_for_again_at_a_pace() {
    let world = World::alive(4);
    let retries = |view: &ClusterView, now_ms: u64| {
        let plan = super::plan(view, &settings(), now_ms);
        plan.steps.into_iter().filter(|step| matches!(step, Step::RetryPods { .. })).count()
    };

    let mut view = world.view();
    assert_eq!(retries(&view, 100_000), 0, "nothing was refused");
    view.pods_refused = Some("exceeded quota: pods=3".into());
    assert_eq!(retries(&view, 100_000), 1);

    let key = crate::resources::Key { kind: Kind::StatefulSet, name: "prod".into() };
    let mut retries_after = |time: &str| {
        view.live.get_mut(&key).unwrap()["metadata"]["annotations"][crate::names::RETRY] =
            json!(time);
        retries(&view, 100_000)
    };
    assert_eq!((retries_after("99000"), retries_after("85000")), (0, 1));
    assert_eq!(
        (retries_after("900000000"), retries_after("soon")),
        (1, 1),
        "a wrong clock, or no time at all"
    );
}
