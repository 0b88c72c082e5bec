//! Golden tests of the rendered objects.
//!
//! An upgrade of the operator alone must restart no pod, so every version has to render the same
//! objects from the same spec. The files in `golden/` change only when an object is changed on
//! purpose.
#![allow(clippy::unwrap_used)]

mod deletion;

use crate::{
    names::{ADMITTED, DESIRED_HASH},
    resources::backup::{jobs::Source, schedule},
    testing::{World, builder, cluster, objects, settings},
};
use cretoai_types::Hash;
use serde_json::{Value, json};

/// Returns a spec that sets every field on which an object depends.
pub(crate) fn full() -> Value {
    json!({
        "replicas": 4,
        "image": "registry.example/node:9",
        "imagePullPolicy": "Always",
        "resources": { "requests": { "cpu": "1" }, "limits": { "memory": "2Gi" } },
        "affinity": { "podAntiAffinity": {
            "preferredDuringSchedulingIgnoredDuringExecution": [],
        } },
        "topologySpreadConstraints": [
            { "maxSkew": 2, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule" },
        ],
        "podTemplate": {
            "labels": { "team": "ledger" },
            "annotations": { "note": "x" },
            "nodeSelector": { "disk": "fast" },
            "tolerations": [{ "key": "dedicated", "operator": "Exists", "effect": "NoSchedule" }],
            "priorityClassName": "high",
            "imagePullSecrets": ["registry"],
        },
        "storage": { "size": "20Gi", "storageClassName": "fast" },
        "monitoring": { "serviceMonitor": true, "labels": { "release": "prometheus" } },
        "backup": {
            "schedule": "0 2 * * *", "timeZone": "Europe/Berlin",
            "destination": {
                "s3": {
                    "bucket": "chains", "prefix": "a", "endpoint": "https://s3.example",
                    "credentialsSecret": "bucket", "caConfigMap": "ca", "virtualHosted": true,
                    "kmsKeyId": "alias/chains",
                },
                "encryptionSecret": "backup-key",
            },
        },
    })
}

/// Returns a minimal spec with scheduled backups.
pub(crate) fn plain() -> Value {
    let s3 = json!({ "bucket": "chains", "credentialsSecret": "bucket" });
    json!({
        "replicas": 1,
        "backup": { "schedule": "0 2 * * *", "destination": { "s3": s3 } },
    })
}

/// Returns a `spec.api` with the gateway's optional features.
pub(crate) fn api() -> Value {
    json!({
        "requestsPerSecond": 9,
        "tls": { "secretName": "cert" }, "tokens": { "secretName": "tokens" },
        "resources": { "requests": { "cpu": "1" } },
        "service": {
            "type": "LoadBalancer", "externalTrafficPolicy": "Local",
            "annotations": { "example.com/scheme": "internal" },
            "route": { "parentRefs": [{ "name": "public" }], "hostnames": ["creto.example.com"] },
        },
    })
}

/// Renders the objects of the backup schedule, and the Secret and Jobs of one backup and restore.
fn backup_objects(spec: Value) -> Vec<Value> {
    let cluster = cluster(spec);
    let settings = settings();
    let backup = cluster.spec.backup.as_ref().unwrap();
    let builder = builder(&cluster, &settings);
    let source =
        Source { pod: "prod-2".into(), address: "10.0.0.2:9000".parse().unwrap(), key: "a".into() };

    let scheduled = schedule::objects(&cluster, &settings, "node:1");
    let jobs = [
        json!(builder.key("b-upload-0", &[7; 32])),
        json!(builder.upload(0, &source)),
        json!(builder.verify(0, "id", "cc", Some(&backup.retention))),
        json!(builder.restore(&["id".into()], &[source])),
    ];
    scheduled.into_iter().filter_map(|desired| desired.object).chain(jobs).collect()
}

/// Removes the chain ID from `object`, and the digests that cover it. The ID differs in each run,
/// because signatures are randomised.
fn stable(object: &Value, chain_id: &str) -> Value {
    let mut text = object.to_string();
    if text.contains(chain_id) {
        for annotation in [ADMITTED, DESIRED_HASH] {
            if let Some(digest) = object["metadata"]["annotations"][annotation].as_str() {
                text = text.replace(digest, "");
            }
        }
    }
    serde_json::from_str(&text.replace(chain_id, "")).unwrap()
}

#[test]
fn every_version_makes_the_same_objects() {
    let mut spec = full();
    spec["api"] = api();
    let mut world = World::new(spec);
    world.settle(60);
    let chain_id = world.genesis.as_ref().unwrap().0.genesis.chain_id().to_string();

    for (spec, list) in [
        (
            "plain",
            objects(plain()).into_values().chain(backup_objects(plain())).collect::<Vec<_>>(),
        ),
        ("full", objects(full()).into_values().chain(backup_objects(full())).collect()),
        ("gateway", world.live.into_values().collect()),
    ] {
        let path = format!("src/golden/{spec}.yaml");
        let objects = Vec::from_iter(list.iter().map(|object| stable(object, &chain_id)));
        if std::env::var_os("CRETO_WRITE").is_some() {
            let documents = objects.iter().map(|object| serde_saphyr::to_string(object).unwrap());
            std::fs::write(&path, Vec::from_iter(documents).join("---\n")).unwrap();
        }

        let golden = std::fs::read_to_string(&path).unwrap();
        let golden: Vec<Value> = serde_saphyr::from_multiple(&golden).unwrap();
        assert!(objects == golden, "{path} differs; CRETO_WRITE=1 rewrites it for `git diff`");
    }
}

/// Returns a spec with the features of 0.4, whose nodes run that release.
fn of_release_0_4() -> Value {
    let mut spec = full();
    spec["image"] = json!("registry.example/node:0.4.0");
    spec["api"] = api();
    spec["storage"]["records"] = json!({ "maxAgeHours": 720, "requireArchived": true });
    spec["backup"]["continuous"] = json!({});
    spec["backup"]["waitForRestore"] = json!(true);
    spec["monitoring"]["traces"] = json!({ "endpoint": "http://collector:4318" });
    spec
}

/// Unlike the golden files, these hashes never change: another one restarts every node.
#[test]
fn pod_templates_of_nodes_are_those_of_release_0_4() {
    let hashes = [plain(), full(), of_release_0_4()].map(|spec| {
        let set =
            objects(spec).into_values().find(|object| object["kind"] == "StatefulSet").unwrap();
        let template = &set["spec"]["template"];
        assert!(template.is_object());
        format!("{:.16}", Hash::of_bytes(template.to_string().as_bytes()).to_string())
    });

    assert_eq!(hashes, ["e87bc5e23d7a51c4", "709ae0e261e603f2", "9ad80e9c0e5d4adc"]);
}
