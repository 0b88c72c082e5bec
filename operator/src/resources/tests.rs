//! Tests of the rendered objects, and of their comparison with live ones.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use super::*;
use crate::{
    cluster::plan::{Step, plan},
    names::{CLUSTER_UID, CONFIG_HASH, GATEWAY_KEY},
    spec::Cluster,
    testing::{World, cluster, objects, objects_of, settings},
};
use cretoai_crds::LastBackup;
use k8s_openapi::{
    api::{
        apps::v1::{Deployment, StatefulSet},
        core::v1::{ConfigMap, Service, ServiceAccount},
        networking::v1::NetworkPolicy,
        policy::v1::PodDisruptionBudget,
    },
    apimachinery::pkg::apis::meta::v1::Time,
    jiff::Timestamp,
};
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, net::Ipv6Addr};

fn sample() -> Value {
    json!({
        "replicas": 4,
        "image": "registry.example/node:9",
        "resources": { "requests": { "cpu": "1", "memory": "1Gi" }, "limits": { "memory": "2Gi" } },
        "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [{
                "matchExpressions": [{ "key": "disk", "operator": "In", "values": ["fast"] }],
            }],
        } } },
        "podTemplate": {
            "labels": { "team": "ledger" },
            "annotations": { "note": "x" },
            "nodeSelector": { "disk": "fast" },
            "tolerations": [{ "key": "dedicated", "operator": "Exists", "effect": "NoSchedule" }],
            "priorityClassName": "high",
            "imagePullSecrets": ["registry"],
        },
        "storage": { "size": "20Gi", "storageClassName": "fast" },
        "tuning": { "cacheSizeMb": 256, "writeBufferMb": 64, "logLevel": "debug" },
        "consensus": { "finalityTimeoutMs": 700, "maxPendingVertices": 5000 },
        "monitoring": {
            "serviceMonitor": true, "prometheusRule": true, "labels": { "release": "prometheus" },
            "traces": { "endpoint": "http://collector:4318" },
        },
    })
}

fn get<'a>(objects: &'a BTreeMap<Key, Value>, kind: Kind, name: &str) -> &'a Value {
    &objects[&Key { kind, name: name.to_string() }]
}

/// Asserts that Kubernetes knows every field of `object`. A misspelt one would be dropped here.
fn round_trip<T: Serialize + DeserializeOwned>(object: &Value) {
    let typed: T = serde_json::from_value(object.clone()).unwrap();
    assert_eq!(crate::drift::difference(object, &serde_json::to_value(typed).unwrap()), None);
}

#[test]
fn every_field_is_known_to_kubernetes() {
    for spec in [json!({"replicas": 1}), sample()] {
        for (key, object) in objects(spec) {
            match key.kind {
                Kind::ServiceAccount => round_trip::<ServiceAccount>(&object),
                Kind::ConfigMap => round_trip::<ConfigMap>(&object),
                Kind::Service => round_trip::<Service>(&object),
                Kind::NetworkPolicy => round_trip::<NetworkPolicy>(&object),
                Kind::PodDisruptionBudget => round_trip::<PodDisruptionBudget>(&object),
                Kind::StatefulSet => round_trip::<StatefulSet>(&object),
                Kind::Deployment => round_trip::<Deployment>(&object),
                // Not Kubernetes' own: see the tests below.
                Kind::ServiceMonitor
                | Kind::PodMonitor
                | Kind::PrometheusRule
                | Kind::HTTPRoute => {}
                Kind::Role
                | Kind::RoleBinding
                | Kind::CronJob
                | Kind::Job
                | Kind::Pod
                | Kind::Secret
                | Kind::CretoBackup
                | Kind::PersistentVolumeClaim => panic!("{key} is not applied with the nodes"),
            }
        }
    }
}

#[test]
fn decision_limit_is_in_node_toml_only_when_set() {
    let node_toml = |consensus: Value| {
        let objects = objects(json!({ "replicas": 4, "consensus": consensus }));
        let (_, map) = objects.iter().find(|(key, _)| key.kind == Kind::ConfigMap).unwrap();
        map["data"]["node.toml"].as_str().unwrap().to_owned()
    };

    assert!(!node_toml(json!({})).contains("max_decisions_per_second"));
    let limited = node_toml(json!({ "maxDecisionsPerSecond": 10 }));
    assert!(limited.contains("\nmax_decisions_per_second = 10\n\n[network]"), "{limited}");
}

#[test]
fn what_is_looked_for_is_what_is_built() {
    let cluster = crate::testing::cluster(sample());
    let built: Vec<Key> = objects(sample()).into_keys().collect();
    let mut observed = keys(&cluster);
    let of_gateway = |key: &Key| {
        gateway_keys(&cluster).contains(key)
            || matches!(key.kind, Kind::PodMonitor | Kind::HTTPRoute)
    };
    observed.retain(|key| !of_gateway(key));
    assert_eq!(built, observed);
}

#[test]
fn every_object_is_owned_labelled_and_sealed() {
    for (key, object) in objects(sample()) {
        assert_eq!(object["metadata"]["namespace"], "apps", "{key}");
        assert_eq!(object["metadata"]["ownerReferences"][0]["uid"], "uid-1", "{key}");
        assert_eq!(object["metadata"]["labels"]["app.kubernetes.io/managed-by"], MANAGER, "{key}");
        assert_eq!(object["metadata"]["labels"]["app.kubernetes.io/instance"], "prod", "{key}");
        assert_eq!(desired_hash(&object).unwrap().len(), 16, "{key}");
        let mut cluster = crate::testing::cluster(sample());
        assert_eq!(owner_of(&object, &cluster), Owner::Ours);
        cluster.uid = "uid-2".into();
        assert_eq!(owner_of(&object, &cluster), Owner::Terminating);
    }
}

#[test]
fn prometheus_is_told_what_the_spec_asks_for() {
    let built = objects(json!({"replicas": 4}));
    assert!(built.keys().all(|key| !key.kind.is_optional()), "nothing unless it is asked for");

    let built = objects(sample());
    let monitor = get(&built, Kind::ServiceMonitor, "prod-nodes");
    assert_eq!(monitor["apiVersion"], MONITORING_API);
    assert_eq!(monitor["metadata"]["labels"]["release"], "prometheus");

    // It selects the Service, which has the port that it names.
    let service = get(&built, Kind::Service, "prod-nodes");
    for (key, value) in monitor["spec"]["selector"]["matchLabels"].as_object().unwrap() {
        assert_eq!(&service["metadata"]["labels"][key], value);
    }
    let port = &monitor["spec"]["endpoints"][0]["port"];
    assert!(
        service["spec"]["ports"].as_array().unwrap().iter().any(|listed| listed["name"] == *port)
    );

    let rule = get(&built, Kind::PrometheusRule, "prod-nodes");
    let rules = rule["spec"]["groups"][0]["rules"].as_array().unwrap();
    assert!(rules.iter().any(|rule| rule["alert"] == "QuorumLost" && rule["expr"].is_string()));
}

#[test]
fn prometheus_scrapes_the_gateway_while_there_is_one() {
    let mut world = World::alive(4);
    world.resource.spec.monitoring.service_monitor = true;
    world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
    world.settle(4);

    let monitor = get(&world.live, Kind::PodMonitor, "prod-api");
    // It selects the gateway's pods, which have the port that it names.
    let pod = &get(&world.live, Kind::Deployment, "prod-api")["spec"]["template"];
    for (key, value) in monitor["spec"]["selector"]["matchLabels"].as_object().unwrap() {
        assert_eq!(&pod["metadata"]["labels"][key], value);
    }
    assert_eq!(pod["metadata"]["labels"]["app.kubernetes.io/instance"], "prod");
    let port = &monitor["spec"]["podMetricsEndpoints"][0]["port"];
    let ports = pod["spec"]["containers"][0]["ports"].as_array().unwrap();
    assert!(ports.iter().any(|listed| listed["name"] == *port));

    world.resource.spec.api = None;
    world.settle(4);
    assert!(world.live.keys().all(|key| key.kind != Kind::PodMonitor));
}

#[test]
fn an_object_is_ours_only_by_owner_or_label() {
    let cluster = crate::testing::cluster(json!({"replicas": 4}));
    let of = |metadata: Value| owner_of(&json!({ "metadata": metadata }), &cluster);
    let labels =
        |name: &str| json!({"labels": {"app.kubernetes.io/managed-by": MANAGER, CLUSTER: name}});

    assert_eq!(of(json!({})), Owner::Foreign);
    assert_eq!(of(labels("prod")), Owner::Ours);
    assert_eq!(of(labels("another")), Owner::Foreign);
    assert_eq!(of(json!({"labels": {"app.kubernetes.io/managed-by": "Helm"}})), Owner::Foreign);
    assert_eq!(
        of(json!({"ownerReferences": [{"kind": "Deployment", "uid": "x", "controller": true}]})),
        Owner::Foreign
    );
    let ours = json!([{"uid": "uid-1", "controller": true}]);
    let terminating = json!({"deletionTimestamp": "2026-01-01T00:00:00Z", "ownerReferences": ours});
    assert_eq!(of(terminating), Owner::Terminating);
}

#[test]
fn the_pods_meet_the_restricted_pod_security_standard() {
    let objects = objects(json!({"replicas": 4}));
    let pod = &get(&objects, Kind::StatefulSet, "prod")["spec"]["template"]["spec"];
    assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
    assert_eq!(pod["securityContext"]["runAsUser"], 65532);
    assert_eq!(pod["securityContext"]["fsGroup"], 65532);
    assert_eq!(pod["securityContext"]["seccompProfile"]["type"], "RuntimeDefault");
    for key in
        ["hostNetwork", "hostPID", "hostIPC", "hostUsers", "initContainers", "ephemeralContainers"]
    {
        assert!(pod.get(key).is_none(), "{key}");
    }

    for container in pod["containers"].as_array().unwrap() {
        let security = &container["securityContext"];
        assert_eq!(security["allowPrivilegeEscalation"], false);
        assert_eq!(security["readOnlyRootFilesystem"], true);
        assert_eq!(security["capabilities"], json!({"drop": ["ALL"]}));
        assert!(security.get("privileged").is_none());
        assert!(
            container["ports"]
                .as_array()
                .unwrap()
                .iter()
                .all(|port| port.get("hostPort").is_none())
        );
    }

    for volume in pod["volumes"].as_array().unwrap() {
        let kinds: Vec<&String> =
            volume.as_object().unwrap().keys().filter(|key| *key != "name").collect();
        assert!(kinds == ["configMap"] || kinds == ["projected"], "{kinds:?}");
    }
}

#[test]
fn the_platform_may_choose_the_users() {
    let security = pod::pod_security(&Settings { platform_users: true, ..settings() });
    assert_eq!(
        (security.run_as_user, security.run_as_group, security.fs_group),
        (None, None, None)
    );
    assert_eq!(security.run_as_non_root, Some(true));
}

#[test]
fn the_only_token_is_the_one_for_the_operator() {
    let objects = objects(json!({"replicas": 4}));
    assert_eq!(
        get(&objects, Kind::ServiceAccount, "prod-node")["automountServiceAccountToken"],
        false
    );
    let pod = &get(&objects, Kind::StatefulSet, "prod")["spec"]["template"]["spec"];
    assert_eq!(pod["automountServiceAccountToken"], false);
    let sources = pod["volumes"][1]["projected"]["sources"].as_array().unwrap();
    assert_eq!(sources.len(), 1);
    assert_eq!(sources[0]["serviceAccountToken"]["audience"], "creto.cretoai.io/uid-1");
}

#[test]
fn the_node_is_told_who_it_is() {
    let objects = objects(json!({"replicas": 4}));
    let set = get(&objects, Kind::StatefulSet, "prod");
    let container = &set["spec"]["template"]["spec"]["containers"][0];
    let env: BTreeMap<&str, &Value> = container["env"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| (entry["name"].as_str().unwrap(), entry))
        .collect();

    let names: Vec<&str> = env.keys().copied().collect();
    assert_eq!(
        names,
        [
            "CRETO_CLUSTER_UID",
            "CRETO_CONTROL_KEY",
            "CRETO_TOKEN_PATH",
            "POD_NAME",
            "POD_NAMESPACE",
            "POD_UID"
        ]
    );
    assert_eq!(env["CRETO_CLUSTER_UID"]["value"], "uid-1");
    assert_eq!(env["CRETO_CONTROL_KEY"]["value"].as_str().unwrap().len(), 64);
    assert_eq!(env["POD_UID"]["valueFrom"]["fieldRef"]["fieldPath"], "metadata.uid");
    assert_eq!(container["image"], settings().node_image);
    assert_eq!(container["livenessProbe"]["httpGet"]["path"], "/health", "never the consensus");
    assert_eq!(container["readinessProbe"]["httpGet"]["path"], "/ready");
    assert_eq!(set["spec"]["podManagementPolicy"], "Parallel");
    assert_eq!(set["spec"]["updateStrategy"]["type"], "OnDelete");
    assert_eq!(
        get(&objects, Kind::Service, "prod-nodes")["spec"]["publishNotReadyAddresses"],
        true
    );
    assert_eq!(get(&objects, Kind::Service, "prod-nodes")["spec"]["clusterIP"], "None");
    assert!(
        get(&objects, Kind::Service, "prod-api")["spec"].get("publishNotReadyAddresses").is_none()
    );
}

#[test]
fn what_the_user_asks_for_arrives() {
    let objects = objects(sample());
    let set = get(&objects, Kind::StatefulSet, "prod");
    let meta = &set["spec"]["template"]["metadata"];
    let pod = &set["spec"]["template"]["spec"];

    assert_eq!(
        (&meta["labels"]["team"], &meta["annotations"]["note"]),
        (&json!("ledger"), &json!("x"))
    );
    assert_eq!(pod["nodeSelector"]["disk"], "fast");
    assert_eq!(pod["tolerations"][0]["key"], "dedicated");
    assert_eq!(pod["priorityClassName"], "high");
    assert_eq!(pod["imagePullSecrets"], json!([{"name": "registry"}]));
    assert!(pod["affinity"]["nodeAffinity"].is_object());
    let container = &pod["containers"][0];
    assert_eq!(container["image"], "registry.example/node:9");
    assert_eq!(
        container["resources"],
        json!({"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"memory": "2Gi"}})
    );

    let claim = &set["spec"]["volumeClaimTemplates"][0];
    assert_eq!(claim["spec"]["storageClassName"], "fast");
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "20Gi");
    assert_eq!(claim["metadata"]["labels"][CLUSTER_UID], "uid-1");

    let toml = get(&objects, Kind::ConfigMap, "prod-config")["data"]["node.toml"].as_str().unwrap();
    for line in [
        "id = \"prod\"",
        "log_level = \"debug\"",
        "finality_timeout_ms = 700",
        "max_pending_vertices = 5000",
        "cache_size_mb = 256",
        "write_buffer_mb = 64",
        "quorum_threshold = 0.67",
        "listen_addr = \"0.0.0.0:9000\"",
        "endpoint = \"http://collector:4318\"",
        "one_in = 100",
        "    \"/dns4/prod-3.prod-nodes.apps.svc/udp/9001/quic\",",
    ] {
        assert!(toml.lines().any(|rendered| rendered == line), "{line:?} is not in\n{toml}");
    }
}

#[test]
fn only_settings_that_a_running_node_does_not_take_up_roll_the_pods() {
    let hash = |spec: Value| {
        let objects = objects(spec);
        let template = &get(&objects, Kind::StatefulSet, "prod")["spec"]["template"];
        template["metadata"]["annotations"][CONFIG_HASH].as_str().unwrap().to_string()
    };
    let cache = json!({"replicas": 4, "tuning": {"cacheSizeMb": 256}});
    assert_ne!(hash(json!({"replicas": 4})), hash(cache));

    let reloadable = json!({
        "replicas": 4,
        "tuning": {"logLevel": "debug"},
        "consensus": {"maxPendingVertices": 5000},
        "monitoring": {"traces": {"endpoint": "http://collector:4318"}},
    });
    assert_eq!(hash(json!({"replicas": 4})), hash(reloadable));
    assert_eq!(hash(json!({"replicas": 4})), hash(json!({"replicas": 4, "image": "other"})));
}

#[test]
fn a_restored_chain_keeps_its_old_records_until_its_first_backup() {
    let destination = json!({ "s3": { "bucket": "chains", "credentialsSecret": "bucket" } });
    let mut restored = cluster(json!({
        "replicas": 4,
        "storage": { "records": { "maxAgeHours": 720, "requireArchived": false } },
        "backup": { "schedule": "0 2 * * *", "destination": destination },
        "bootstrap": { "recovery": { "backup": "last-night" } },
    }));
    let deletes = |cluster: &Cluster| {
        let objects = objects_of(cluster);
        let data = &get(&objects, Kind::ConfigMap, "prod-config")["data"];
        data["node.toml"].as_str().unwrap().contains("retention_hours = 720")
    };
    assert!(!deletes(&restored));
    restored.status.bootstrapped = true;
    assert!(!deletes(&restored));

    restored.status.last_backup = Some(LastBackup {
        name: "first".into(),
        id: "id".into(),
        sequence: 9,
        time: Time(Timestamp::UNIX_EPOCH),
    });
    assert!(deletes(&restored));

    restored.status.last_backup = None;
    restored.spec.bootstrap = None;
    assert!(deletes(&restored), "the chain was backed up before, or never will be");

    let chain_id = "old".into();
    let time = Time(Timestamp::UNIX_EPOCH);
    restored.status.restored = Some(cretoai_crds::Restored { chain_id, sequence: 9, time });
    assert!(!deletes(&restored), "spec.bootstrap was removed before the first backup");
}

#[test]
fn pausing_and_resuming_pruning_restarts_nobody() {
    let records = json!({ "maxSizeMb": 500, "requireArchived": true });
    let mut cluster = cluster(json!({ "replicas": 4, "storage": { "records": records } }));
    let [paused, resumed] = [None, Some("0.9.0".to_owned())].map(|version| {
        cluster.status.version = version;
        objects_of(&cluster)
    });

    let config = |objects| get(objects, Kind::ConfigMap, "prod-config");
    assert_ne!(config(&paused), config(&resumed));
    let template = |objects| &get(objects, Kind::StatefulSet, "prod")["spec"]["template"];
    assert_eq!(template(&paused), template(&resumed));
}

#[test]
fn another_number_of_validators_restarts_nobody() {
    let four = objects(json!({"replicas": 4}));
    let seven = objects(json!({"replicas": 7}));

    let set =
        |objects: &BTreeMap<Key, Value>| get(objects, Kind::StatefulSet, "prod")["spec"].clone();
    assert_eq!(set(&four)["template"], set(&seven)["template"]);
    assert_eq!((&set(&four)["replicas"], &set(&seven)["replicas"]), (&json!(4), &json!(7)));
    let budget = |objects| get(objects, Kind::PodDisruptionBudget, "prod")["spec"].clone();
    assert_eq!(budget(&seven)["minAvailable"], 5);
    let toml = get(&seven, Kind::ConfigMap, "prod-config")["data"]["node.toml"].to_string();
    assert!(toml.contains("prod-6.prod-nodes"), "{toml}");
}

#[test]
fn the_operators_labels_win() {
    let mut cluster: Cluster = crate::testing::cluster(json!({"replicas": 4}));
    cluster.spec.pod_template.labels.insert("app.kubernetes.io/name".into(), "evil".into());
    let identity = ChainIdentity {
        cluster_uid: "u".into(),
        control: Some(Hash::ZERO),
        genesis: None,
        admin_key_lost: None,
        admins_unproven: false,
        next_admin: None,
    };
    let settings = settings();
    let params = RenderParams {
        cluster: &cluster,
        identity: &identity,
        settings: &settings,
        pod_count: cluster.replicas,
        quorum: cluster.quorum(),
        others: 0,
        foreign_pods: 0,
        gateway_key: None,
        gateway_pin: None,
        gateway_serves: false,
        service_waits: false,
        running_image: Some("running:1"),
        kept_image: None,
        kept_gateway_image: None,
        numeric_target_port: false,
        claim_size: Some("1Gi"),
        running_config: None,
        requires_zone_spread: false,
        min_zones: None,
    };

    let set = all(&params)
        .into_iter()
        .find(|desired| desired.key.kind == Kind::StatefulSet)
        .unwrap()
        .object;
    assert_eq!(
        set["spec"]["template"]["metadata"]["labels"]["app.kubernetes.io/name"],
        "cretoai-node"
    );
    assert_eq!(
        set["spec"]["template"]["spec"]["containers"][0]["image"], "running:1",
        "an upgrade of the operator changes no image"
    );
    assert_eq!(
        set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"], "1Gi",
        "Kubernetes lets nobody change it"
    );
}

#[test]
fn a_drain_leaves_a_quorum() {
    for (replicas, stay) in [(1, 1), (3, 3), (4, 3), (5, 4), (7, 5), (31, 21)] {
        let objects = objects(json!({ "replicas": replicas }));
        assert_eq!(
            get(&objects, Kind::PodDisruptionBudget, "prod")["spec"]["minAvailable"],
            stay,
            "{replicas}"
        );
    }
}

#[test]
fn the_threshold_in_node_toml_means_the_quorum_for_every_size() {
    for n in (1..=31_u32).filter(|n| *n != 2) {
        let q = cretoai_types::Quorum::new(n as usize, cretoai_types::FaultModel::Byzantine).q;
        assert_eq!(
            (config::QUORUM_THRESHOLD * f64::from(n)).ceil(),
            f64::from(u32::try_from(q).unwrap()),
            "{n}"
        );
    }
}

#[test]
fn every_port_has_one_policy_and_nothing_else_comes_in() {
    let objects = objects(json!({"replicas": 4}));
    let policy =
        |suffix: &str| &get(&objects, Kind::NetworkPolicy, &format!("prod-{suffix}"))["spec"];
    for (suffix, port, protocol) in [
        ("api", 8080, "TCP"),
        ("control", 9000, "TCP"),
        ("metrics", 9090, "TCP"),
        ("peers", 9001, "UDP"),
    ] {
        let spec = policy(suffix);
        assert_eq!(spec["policyTypes"], json!(["Ingress"]));
        assert_eq!(spec["ingress"][0]["ports"], json!([{"port": port, "protocol": protocol}]));
        assert_eq!(spec["podSelector"]["matchLabels"][CLUSTER], "prod");
    }

    let operator = &policy("control")["ingress"][0]["from"];
    assert_eq!(operator.as_array().unwrap().len(), 1);
    assert_eq!(
        operator[0]["namespaceSelector"]["matchLabels"]["kubernetes.io/metadata.name"],
        "creto-system"
    );
    assert_eq!(operator[0]["podSelector"]["matchLabels"]["app.kubernetes.io/name"], MANAGER);

    let peers = &policy("peers")["ingress"][0]["from"];
    let nodes = json!({"app.kubernetes.io/name": "cretoai-node", CLUSTER: "prod"});
    assert_eq!(peers, &json!([{"podSelector": {"matchLabels": nodes}}]));
}

#[test]
fn volumes_never_go_with_the_stateful_set() {
    for policy in ["Retain", "Delete"] {
        let objects = objects(json!({"replicas": 4, "storage": {"retentionPolicy": policy}}));
        let set = &get(&objects, Kind::StatefulSet, "prod")["spec"];
        let retained = json!({"whenDeleted": "Retain", "whenScaled": "Retain"});
        assert_eq!(set["persistentVolumeClaimRetentionPolicy"], retained, "{policy}");
    }
}

#[test]
fn no_gitops_tool_takes_what_is_retained_for_its_own() {
    let objects = objects(json!({"replicas": 4}));
    let set = &get(&objects, Kind::StatefulSet, "prod")["spec"];
    let claim = &set["volumeClaimTemplates"][0]["metadata"];
    // The StatefulSet controller puts its selector on the claims.
    for labels in [&claim["labels"], &set["selector"]["matchLabels"]] {
        assert!(labels.get("app.kubernetes.io/instance").is_none(), "{labels}");
        assert_eq!(labels[CLUSTER], "prod");
    }
    assert_eq!(claim["annotations"]["argocd.argoproj.io/sync-options"], "Prune=false,Delete=false");
}

/// Returns `object` as an API server stores it, with defaults filled in.
fn admitted(kind: Kind, object: &Value) -> Value {
    let mut live = object.clone();
    if kind == Kind::Service {
        live["spec"]["clusterIP"] = json!("10.0.0.1");
        live["spec"]["sessionAffinity"] = json!("None");
    }
    live["metadata"]["uid"] = json!("x");
    live["metadata"]["annotations"][ADMITTED] = json!(admitted_hash(kind, &live));
    live
}

#[test]
fn what_was_added_is_seen_as_well_as_what_was_changed_or_removed() {
    let edits: [(Kind, &str, &str, Value); 12] = [
        (Kind::Service, "prod-api", "/spec/selector/x", json!("y")),
        (Kind::Service, "prod-api", "/spec/publishNotReadyAddresses", json!(true)),
        (Kind::Service, "prod-api", "/spec/externalIPs", json!(["192.0.2.1"])),
        (Kind::NetworkPolicy, "prod-api", "/spec/ingress/0/from/0/namespaceSelector", json!({})),
        (Kind::NetworkPolicy, "prod-peers", "/spec/ingress/0/ports/0/endPort", json!(9999)),
        (Kind::PodDisruptionBudget, "prod", "/spec/selector/matchLabels/x", json!("y")),
        (Kind::ConfigMap, "prod-config", "/data/more", json!("x")),
        (Kind::StatefulSet, "prod", "/spec/template/spec/hostNetwork", json!(true)),
        (Kind::StatefulSet, "prod", "/spec/template/spec/containers/0/envFrom", json!([{}])),
        (Kind::StatefulSet, "prod", "/spec/template/spec/containers/0/image", json!("busybox")),
        (
            Kind::StatefulSet,
            "prod",
            "/spec/template/spec/containers/0/securityContext/allowPrivilegeEscalation",
            Value::Null,
        ),
        (Kind::ServiceAccount, "prod-node", "/automountServiceAccountToken", json!(true)),
    ];

    let objects = objects(json!({"replicas": 4}));
    for (kind, name, pointer, value) in edits {
        let desired = DesiredObject {
            key: Key { kind, name: name.into() },
            object: get(&objects, kind, name).clone(),
        };
        let live = admitted(kind, &desired.object);
        assert!(is_up_to_date(&desired, &live), "{name}");

        let (parent, field) = pointer.rsplit_once('/').unwrap();
        let mut edit = live.clone();
        let parent = edit.pointer_mut(parent).unwrap().as_object_mut().unwrap();
        if value.is_null() {
            assert!(parent.remove(field).is_some(), "{pointer}");
        } else {
            parent.insert(field.into(), value);
        }
        assert!(!is_up_to_date(&desired, &edit) && edited(&desired, &edit), "{pointer}");

        // The replacement is the desired object, with the fields that the server filled in.
        let replaced = replacement(&desired, &edit);
        assert_eq!(replaced.pointer(pointer), desired.object.pointer(pointer), "{pointer}");
        assert_eq!(replaced["spec"]["clusterIP"], live["spec"]["clusterIP"]);
    }
}

#[test]
fn what_others_may_add_is_no_edit_and_stays() {
    let objects = objects(json!({"replicas": 4}));
    let desired = |kind, name: &str| DesiredObject {
        key: Key { kind, name: name.into() },
        object: get(&objects, kind, name).clone(),
    };
    let service = desired(Kind::Service, "prod-api");
    let mut live = admitted(Kind::Service, &service.object);
    live["metadata"]["labels"]["team"] = json!("ledger");
    live["metadata"]["annotations"]["note"] = json!("x");
    live["metadata"]["finalizers"] = json!(["example.com/x"]);
    live["metadata"]["resourceVersion"] = json!("7");
    live["status"] = json!({"loadBalancer": {}});
    assert!(is_up_to_date(&service, &live));

    let replaced = replacement(&service, &live);
    for pointer in [
        "/metadata/labels/team",
        "/metadata/annotations/note",
        "/metadata/finalizers",
        "/metadata/resourceVersion",
    ] {
        assert_eq!(replaced.pointer(pointer), live.pointer(pointer), "{pointer}");
    }

    let service_account = desired(Kind::ServiceAccount, "prod-node");
    let mut live = admitted(Kind::ServiceAccount, &service_account.object);
    live["secrets"] = json!([{"name": "made-by-openshift"}]);
    assert!(is_up_to_date(&service_account, &live));
    assert_eq!(replacement(&service_account, &live)["secrets"], live["secrets"]);

    // A change of the operator's labels or of the owners is an edit.
    let mut live = admitted(Kind::Service, &service.object);
    live["metadata"]["labels"]["app.kubernetes.io/managed-by"] = json!("me");
    assert!(!is_up_to_date(&service, &live));
    let mut live = admitted(Kind::Service, &service.object);
    live["metadata"]["ownerReferences"] = json!([]);
    assert!(!is_up_to_date(&service, &live));
}

#[test]
fn a_service_keeps_the_class_of_its_load_balancer() {
    let objects = objects(json!({"replicas": 4}));
    let kind = Kind::Service;
    let name = "prod-api";
    let object = get(&objects, kind, name).clone();
    let desired = DesiredObject { key: Key { kind, name: name.into() }, object };
    let mut live = admitted(kind, &desired.object);
    live["spec"]["loadBalancerClass"] = json!("example.com/balancer");

    let replaced = replacement(&desired, &live);
    assert_eq!(replaced["spec"]["loadBalancerClass"], "example.com/balancer");
}

#[test]
fn an_annotation_that_the_spec_asks_for_no_more_goes() {
    let objects = objects(json!({"replicas": 4}));
    let kind = Kind::Service;
    let name = "prod-api";
    let object = get(&objects, kind, name).clone();
    let desired = DesiredObject { key: Key { kind, name: name.into() }, object };
    let mut live = admitted(kind, &desired.object);
    let annotations = live["metadata"]["annotations"].as_object_mut().unwrap();
    annotations.insert("example.com/scheme".into(), json!("internal"));
    annotations.insert("note".into(), json!("x"));
    let wrote = |manager: &str, keys: &[&str]| {
        let fields = keys.iter().map(|key| (format!("f:{key}"), json!({})));
        let fields: serde_json::Map<String, Value> = fields.collect();
        json!({ "manager": manager, "fieldsV1": { "f:metadata": { "f:annotations": fields } } })
    };
    let ours = wrote(MANAGER, &["example.com/scheme", ADMITTED]);
    live["metadata"]["managedFields"] = json!([ours, wrote("kubectl-annotate", &["note"])]);

    let kept = &replacement(&desired, &live)["metadata"]["annotations"];
    assert_eq!((kept.get("example.com/scheme"), &kept["note"]), (None, &json!("x")));
    assert_eq!(kept[ADMITTED], live["metadata"]["annotations"][ADMITTED]);
}

#[test]
fn constraints_without_a_selector_spread_our_pods() {
    let constraint =
        json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"});
    let objects = objects(json!({"replicas": 4, "topologySpreadConstraints": [constraint]}));
    let pod = &get(&objects, Kind::StatefulSet, "prod")["spec"]["template"]["spec"];
    let spread = &pod["topologySpreadConstraints"];
    assert_eq!(spread[0]["labelSelector"]["matchLabels"][CLUSTER], "prod");
}

#[test]
fn gateway_is_pinned_to_the_newest_epoch_without_a_restart() {
    let mut world = World::alive(4);
    world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
    world.settle(5);
    let template =
        |world: &World| get(&world.live, Kind::Deployment, "prod-api")["spec"]["template"].clone();
    let before = template(&world);
    let volumes = before["spec"]["volumes"].as_array().unwrap();
    let source = &volumes.iter().find(|volume| volume["name"] == "pin").unwrap()["configMap"];
    let pin = |world: &World| -> EpochPin {
        let config_map = get(&world.live, Kind::ConfigMap, source["name"].as_str().unwrap());
        let key = source["items"][0]["key"].as_str().unwrap();
        config_map["data"][key].as_str().unwrap().parse().unwrap()
    };
    assert_eq!(pin(&world).epoch.0, 0);

    world.resource.spec.replicas = 5;
    world.settle(200);
    assert_eq!(pin(&world).epoch.0, 1);
    assert_eq!(template(&world), before);
}

#[test]
fn a_gateway_is_made_and_clients_are_led_to_it_once_it_serves() {
    let mut world = World::alive(4);
    let selected_app = |world: &World| {
        let service = get(&world.live, Kind::Service, "prod-api");
        let policy = get(&world.live, Kind::NetworkPolicy, "prod-api");
        let from = policy.pointer("/spec/ingress/0/from/0/podSelector").unwrap();
        let name = service["spec"]["selector"]["app.kubernetes.io/name"].as_str().unwrap();
        assert_eq!(
            *from == json!({}),
            name == "cretoai-node",
            "who else reaches the nodes: {from}"
        );
        name.to_owned()
    };
    let gateway = |world: &World| {
        let cluster = Cluster::new(&world.resource).unwrap();
        gateway_keys(&cluster).iter().filter(|key| world.live.contains_key(key)).count()
    };

    assert_eq!((selected_app(&world).as_str(), gateway(&world)), ("cretoai-node", 0));
    world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
    world.settle(1);
    assert_eq!(gateway(&world), 0, "its pods need its key");
    world.settle(1);
    assert_eq!((selected_app(&world).as_str(), gateway(&world)), ("cretoai-node", 3));

    // Nodes that serve the gateway alone.
    let closed = |world: &World| world.disks.values().filter(|disk| disk.gateway.is_some()).count();
    world.settle(1);
    assert_eq!((selected_app(&world).as_str(), gateway(&world)), ("cretoai-api", 3));
    assert_eq!(closed(&world), 0, "clients are led to the gateway first");
    world.settle(1);
    assert_eq!(closed(&world), 4);
    assert!(world.plan().steps.is_empty(), "{:?}", world.plan().steps);
    world.remember();
    let status = world.resource.status.as_ref().unwrap().api.clone().unwrap();
    assert_eq!((status.replicas, status.ready), (2, 2));

    world.resource.spec.api = None;
    world.settle(1);
    assert_eq!((selected_app(&world).as_str(), gateway(&world)), ("cretoai-api", 3));
    assert_eq!(closed(&world), 0, "the nodes serve everybody before clients are led to them");
    world.settle(1);
    assert_eq!((selected_app(&world).as_str(), gateway(&world)), ("cretoai-node", 0));
    world.remember();
    assert_eq!(world.resource.status.as_ref().unwrap().api, None);
}

#[test]
fn where_pods_have_ipv6_addresses_they_serve_both_families() {
    let mut world = World::new(json!({"replicas": 4, "api": {}}));
    world.settle(60);
    let ipv6 = Settings { listen_ip: Ipv6Addr::UNSPECIFIED.into(), ..settings() };
    let steps = plan(&world.view(), &ipv6, world.now_ms).steps.into_iter();
    let desired = steps.filter_map(|step| match step {
        Step::Apply { desired, .. } => Some((desired.key.clone(), desired.object.clone())),
        _ => None,
    });
    let desired: BTreeMap<Key, Value> = desired.collect();

    let toml = get(&desired, Kind::ConfigMap, "prod-config")["data"]["node.toml"].as_str().unwrap();
    assert!(toml.contains("listen_addr = \"[::]:9000\""), "{toml}");
    assert!(toml.contains("\"/dns/prod-3.prod-nodes.apps.svc/udp/9001/quic\""), "{toml}");
    let service = get(&desired, Kind::Service, "prod-api");
    assert_eq!(service["spec"]["ipFamilyPolicy"], "PreferDualStack");
    let deployment = get(&desired, Kind::Deployment, "prod-api");
    let env = &deployment["spec"]["template"]["spec"]["containers"][0]["env"];
    for (name, value) in [("CRETO_LISTEN", "[::]:8080"), ("CRETO_METRICS_LISTEN", "[::]:9090")] {
        let variable = json!({"name": name, "value": value});
        assert!(env.as_array().unwrap().contains(&variable), "{env}");
    }
}

#[test]
fn the_gateway_sees_the_addresses_of_clients_from_outside_if_it_is_to() {
    let local = json!("Local");
    for (kind, policy) in
        [("ClusterIP", &Value::Null), ("NodePort", &local), ("LoadBalancer", &local)]
    {
        let mut world = World::alive(4);
        let service = json!({ "type": kind, "externalTrafficPolicy": "Local" });
        let api = json!({ "service": service, "tokens": { "secretName": "tokens" } });
        world.resource.spec.api = serde_json::from_value(api).unwrap();
        world.settle(4);

        let spec = &get(&world.live, Kind::Service, "prod-api")["spec"];
        assert_eq!((&spec["type"], &spec["externalTrafficPolicy"]), (&json!(kind), policy));
    }
}

#[test]
fn the_gateways_pods_are_restricted_and_have_what_the_user_names() {
    let mut world = World::alive(4);
    let api = json!({
        "replicas": 3, "image": "registry.example/api:7", "requestsPerSecond": 9,
        "resources": { "limits": { "memory": "128Mi" } },
        "service": { "type": "LoadBalancer", "annotations": { "example.com/scheme": "internal" } },
        "tls": { "secretName": "cert" }, "tokens": { "secretName": "tokens" },
    });
    world.resource.spec.api = serde_json::from_value(api).unwrap();
    world.settle(4);

    let deployment = get(&world.live, Kind::Deployment, "prod-api");
    round_trip::<Deployment>(deployment);
    let key = world.gateway.as_ref().unwrap().public_key().fingerprint().to_string();
    let annotations = &deployment["spec"]["template"]["metadata"]["annotations"];
    assert_eq!(annotations[GATEWAY_KEY], key, "another key replaces the pods");
    let pod = &deployment["spec"]["template"]["spec"];
    assert_eq!(
        (&deployment["spec"]["replicas"], &pod["automountServiceAccountToken"]),
        (&json!(3), &json!(false))
    );
    assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
    assert_eq!(pod["securityContext"]["seccompProfile"]["type"], "RuntimeDefault");

    let container = &pod["containers"][0];
    assert_eq!(container["image"], "registry.example/api:7");
    let resources = json!({
        "requests": { "cpu": "50m", "memory": "64Mi" }, "limits": { "memory": "128Mi" },
    });
    assert_eq!(container["resources"], resources);
    let security = &container["securityContext"];
    assert_eq!(security["allowPrivilegeEscalation"], false);
    assert_eq!(security["readOnlyRootFilesystem"], true);
    assert_eq!(security["capabilities"], json!({"drop": ["ALL"]}));

    let env: BTreeMap<&str, &str> = container["env"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|entry| Some((entry["name"].as_str()?, entry["value"].as_str()?)))
        .collect();
    assert_eq!(env["CRETO_NODE_ADDRESS"], "https://{name}.prod-nodes.apps.svc:8080");
    assert_eq!(env["CRETO_KEY"], "/etc/cretoai/key/seed");
    assert_eq!(env["CRETO_TOKENS"], "/etc/cretoai/tokens/tokens.toml");
    assert_eq!(env["CRETO_TLS_KEY"], "/etc/cretoai/tls/tls.key");
    assert_eq!(env["CRETO_REQUESTS_PER_SECOND"], "9");
    let service = get(&world.live, Kind::Service, "prod-api");
    assert_eq!(service["spec"]["type"], "LoadBalancer");
    assert_eq!(service["metadata"]["annotations"]["example.com/scheme"], "internal");

    let nodes = Cluster::new(&world.resource).unwrap().names.selector();
    let labels = &deployment["spec"]["template"]["metadata"]["labels"];
    assert!(nodes.iter().any(|(key, value)| labels[key] != json!(value)), "they are no nodes");
}
