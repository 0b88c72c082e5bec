//! Tests the gateway, the server between clients and validators: the objects that the spec produces
//! for it, and how its problems show in the status.

use super::*;
use crate::resources::{Key, Kind};

#[test]
fn a_service_that_stays_closed_is_told_until_it_opens() {
    let mut world = World::alive(4);
    let api = json!({ "tokens": { "secretName": "tokens" }, "service": { "type": "NodePort" } });
    world.resource.spec.api = serde_json::from_value(api).unwrap();

    let reported = status_now(&world);
    let (condition_status, reason, message) = is(&reported, condition::PROGRESSING);
    assert_eq!((condition_status, reason), ("True", "RollingOut"));
    assert!(message.contains("Service prod-api stays ClusterIP until all pods"), "{message}");

    world.settle(6);
    assert_eq!(is(&status_now(&world), condition::PROGRESSING).1, "Settled");
}

#[test]
fn a_gateway_that_is_not_ready_is_told_with_the_reason() {
    let mut world = World::alive(4);
    world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
    world.settle(6);
    let kind = crate::resources::Kind::Deployment;
    let name = "prod-api".to_string();
    let key = crate::resources::Key { kind, name };
    let status_with = |updated: u32, ready: u32, progresses: &str| {
        let mut view = world.view();
        let status = &mut view.live.get_mut(&key).unwrap()["status"];
        status["updatedReplicas"] = json!(updated);
        status["readyReplicas"] = json!(ready);
        status["conditions"] = json!([{ "type": "Progressing", "status": progresses }]);
        view.gateway_failure = Some("prod-api-x: its container is waiting: ErrImagePull".into());
        status_of(&view, &[], world.now())
    };

    let status = status_with(1, 2, "True");
    assert_eq!(is(&status, condition::PROGRESSING).1, "RollingOut", "one pod is of an older image");
    assert_eq!(is(&status, condition::READY).0, "True");

    // The nodes serve nobody but the gateway.
    let status = status_with(2, 0, "False");
    for (kind, desired) in
        [(condition::READY, "False"), (condition::DEGRADED, "True"), (condition::STALLED, "True")]
    {
        let (condition_status, reason, message) = is(&status, kind);
        assert_eq!((condition_status, reason), (desired, "GatewayNotReady"));
        assert!(
            message.starts_with("0 of 2 pods") && message.contains("ErrImagePull"),
            "{message}"
        );
    }

    // The gateway depends on the nodes, so their absence is reported as the cause.
    world.pods.values_mut().take(3).for_each(|pod| pod.up = false);
    let mut view = world.view();
    view.live.get_mut(&key).unwrap()["status"]["readyReplicas"] = json!(0);
    let status = status_of(&view, &[], world.now());
    assert_eq!(is(&status, condition::DEGRADED).1, "MembersAbsent");
}

#[test]
fn a_pod_of_the_gateway_that_stays_away_after_a_rollout_is_told() {
    let mut world = World::alive(4);
    world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
    world.settle(6);
    let kind = crate::resources::Kind::Deployment;
    let name = "prod-api".to_string();
    let key = crate::resources::Key { kind, name };
    let conditions_after = |minutes: i64| {
        let mut view = world.view();
        let since = (world.now() - SignedDuration::from_mins(minutes)).to_string();
        let status = &mut view.live.get_mut(&key).unwrap()["status"];
        status["readyReplicas"] = json!(1);
        // Kubernetes does not call a rollout failed that was complete once.
        status["conditions"] = json!([
            { "type": "Progressing", "status": "True", "reason": "NewReplicaSetAvailable" },
            { "type": "Available", "status": "False", "lastTransitionTime": since },
        ]);
        let status = status_of(&view, &[], world.now());
        let kinds = [condition::RECONCILING, condition::STALLED, condition::DEGRADED];
        kinds.map(|kind| is(&status, kind).0 == "True")
    };

    assert_eq!(conditions_after(9), [true, false, false], "it may come back");
    assert_eq!(conditions_after(10), [false, true, true]);
}

/// Returns a settled cluster whose gateway has the spec `api`, and authenticates with tokens.
fn exposed(api: serde_json::Value) -> World {
    let mut world = World::alive(4);
    world.resource.spec.api = serde_json::from_value(api).unwrap();
    world.resource.spec.api.as_mut().unwrap().tokens =
        serde_json::from_value(json!({ "secretName": "tokens" })).unwrap();
    world.settle(6);
    world
}

fn key(kind: Kind) -> Key {
    Key { kind, name: "prod-api".into() }
}

#[test]
fn service_and_route_take_class_port_and_timeout_from_the_spec() {
    let route = json!({ "parentRefs": [{ "name": "public" }], "requestTimeout": "0s" });
    let world = exposed(json!({ "service": {
        "type": "LoadBalancer", "loadBalancerClass": "example.com/lb", "port": 443, "route": route,
    } }));

    let service = &world.live[&key(Kind::Service)];
    assert_eq!(service["spec"]["loadBalancerClass"], "example.com/lb");
    let port = &service["spec"]["ports"][0];
    assert_eq!((&port["port"], &port["targetPort"]), (&json!(443), &json!("api")));
    let rule = &world.live[&key(Kind::HTTPRoute)]["spec"]["rules"][0];
    assert_eq!(rule["backendRefs"][0]["port"], 443);
    assert_eq!(rule["timeouts"]["request"], "0s");

    let mut live = service.clone();
    live["spec"]["loadBalancerClass"] = json!("example.com/public");
    let desired = crate::resources::seal(Kind::Service, service.clone());
    let replaced = crate::resources::replacement(&desired, &live);
    assert_eq!(replaced["spec"]["loadBalancerClass"], "example.com/lb");
}

#[test]
fn existing_load_balancer_keeps_its_numeric_target_port() {
    let mut world = exposed(json!({ "service": { "type": "LoadBalancer" } }));
    let service = world.live.get_mut(&key(Kind::Service)).unwrap();
    service["spec"]["ports"][0]["targetPort"] = json!(8080);

    world.settle(6);
    assert_eq!(world.live[&key(Kind::Service)]["spec"]["ports"][0]["targetPort"], 8080);
}

#[test]
fn internal_aws_load_balancer_is_internal_for_the_legacy_controller_too() {
    let annotations = json!({ "service.beta.kubernetes.io/aws-load-balancer-scheme": "internal" });
    let world =
        exposed(json!({ "service": { "type": "LoadBalancer", "annotations": annotations } }));

    let annotations = &world.live[&key(Kind::Service)]["metadata"]["annotations"];
    assert_eq!(annotations["service.beta.kubernetes.io/aws-load-balancer-internal"], "true");
    assert_eq!(is(&status_now(&world), condition::CONFIG_WARNING).1, "LoadBalancerClassMissing");
}

#[test]
fn cors_origins_and_environment_reach_the_gateway() {
    let source = json!({ "secretKeyRef": { "name": "proxy", "key": "url" } });
    let proxy = json!({ "name": "HTTPS_PROXY", "valueFrom": source });
    let cors = json!({ "allowedOrigins": ["https://a.example", "https://b.example"] });
    let world = exposed(json!({ "cors": cors, "env": [proxy] }));

    let pod = &world.live[&key(Kind::Deployment)]["spec"]["template"]["spec"];
    let env = pod["containers"][0]["env"].as_array().unwrap();
    let origins = "https://a.example,https://b.example";
    assert!(env.contains(&json!({ "name": "CRETO_CORS_ORIGINS", "value": origins })), "{env:?}");
    assert!(env.contains(&proxy), "{env:?}");
}

#[test]
fn service_of_an_earlier_operator_is_updated_without_opening_the_nodes() {
    let mut world = exposed(json!({ "service": { "type": "NodePort" } }));
    let selector = &mut world.live.get_mut(&key(Kind::Service)).unwrap()["spec"]["selector"];
    selector.as_object_mut().unwrap().remove("app.kubernetes.io/managed-by").unwrap();

    let steps = world.plan().steps;
    assert!(matches!(steps[..], [crate::cluster::plan::Step::Apply { .. }]), "{steps:?}");
}

#[test]
fn shared_issuer_is_a_warning_until_a_gateway_reports_otherwise() {
    let mut world = exposed(json!({}));
    for (reported, expected) in
        [(Some(1), "SharedIssuer"), (None, "SharedIssuer"), (Some(0), "AsExpected")]
    {
        let view = ClusterView { gateway_warnings: reported, ..world.view() };
        let status = status_of(&view, &[], world.now());
        assert_eq!(is(&status, condition::CONFIG_WARNING).1, expected);
        world.resource.status = Some(status);
    }
}

#[test]
fn specific_problems_show_in_the_general_conditions() {
    let world = World::alive(4);
    let healthy = status_now(&world);
    let report = cretoai_control::report::StorageStatus {
        growth_bytes_per_day: Some(1),
        days_until_full: Some(14),
        search_paused: true,
        ..Default::default()
    };
    let failed = |reason| Some(("False", reason, "the fix".to_owned()));

    for (kind, finding, general, expected) in [
        (condition::CREDENTIALS, failed("Propagating"), condition::DEGRADED, "False"),
        (condition::CREDENTIALS, failed("TokensRejected"), condition::DEGRADED, "True"),
        (condition::CERTIFICATE, failed("CertificateRejected"), condition::DEGRADED, "True"),
        (condition::CERTIFICATE, failed("CertificateExpired"), condition::READY, "False"),
        (condition::BACKUP, failed("BackupFailed"), condition::DEGRADED, "True"),
        (condition::SEARCH, storage::search(&[report]), condition::DEGRADED, "True"),
        (
            condition::FILLING,
            storage::filling(&world.view().cluster, &[report]),
            condition::CONFIG_WARNING,
            "True",
        ),
    ] {
        let mut status = healthy.clone();
        set(&mut status, kind, finding, k8s_openapi::jiff::Timestamp::now());
        escalate(&mut status, &healthy, Timestamp::now());
        assert_eq!(is(&status, general).0, expected, "{kind}");
    }
}

#[test]
fn unconfirmed_credentials_degrade_five_minutes_after_the_gateways_should_run() {
    let mut before = status_now(&World::alive(4));
    set(
        &mut before,
        condition::CREDENTIALS,
        Some(("Unknown", "NotRunning", String::new())),
        k8s_openapi::jiff::Timestamp::now(),
    );
    let resumed = Timestamp::now() + SignedDuration::from_hours(24);

    for (minutes, expected) in [(0, "False"), (4, "False"), (5, "True")] {
        let mut status = before.clone();
        set(
            &mut status,
            condition::CREDENTIALS,
            Some(("Unknown", "NotReported", String::new())),
            k8s_openapi::jiff::Timestamp::now(),
        );
        escalate(&mut status, &before, resumed + SignedDuration::from_mins(minutes));
        assert_eq!(is(&status, condition::DEGRADED).0, expected, "after {minutes} min");
        before = status;
    }
}
