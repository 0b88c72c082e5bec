//! The CEL rules of the CRD, run without a cluster on the generated schema. The API server runs
//! them again in the e2e.

mod mistakes;
mod safeguards;

use cretoai_crds::{
    CretoBackup, CretoBackupSpec, CretoCluster, CretoClusterSpec, backup_crd, crd, files,
};
use kube_cel::Validator;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::sync::LazyLock;

fn schema() -> Value {
    let crd = serde_json::to_value(crd().unwrap()).unwrap();
    let schema = crd.pointer("/spec/versions/0/schema/openAPIV3Schema").unwrap().to_string();
    // The API server binds an optional `oldSelf` as a CEL optional, this validator as a nullable.
    let schema = schema.replace("oldSelf.hasValue()", "oldSelf != null");
    // It also lacks `type()`. The quantities of these tests are strings.
    let schema = schema.replace("type(self['memory']) == int", "false");
    let schema = schema.replace("type(self.spec.resources.limits['memory']) == int", "false");
    serde_json::from_str(&schema.replace("oldSelf.value()", "oldSelf")).unwrap()
}

/// Returns a cluster as the API server sees it after its defaults were filled in.
fn cluster(name: &str, spec: Value) -> Value {
    let spec: CretoClusterSpec = serde_json::from_value(spec).unwrap();
    serde_json::to_value(CretoCluster::new(name, spec)).unwrap()
}

fn rejection(new: &Value, old: Option<&Value>) -> Option<String> {
    // Generating the schema takes far longer than a validation.
    static SCHEMA: LazyLock<Value> = LazyLock::new(schema);
    Validator::new().validate(&SCHEMA, new, old).err().map(|errors| format!("{errors}"))
}

#[track_caller]
fn refused(new: &Value, old: Option<&Value>, words: &[&str]) {
    let message = rejection(new, old).expect("must be refused");
    for word in words {
        assert!(message.contains(word), "{word:?} is not in {message:?}");
    }
}

#[test]
fn the_least_that_a_user_types_is_accepted() {
    for replicas in [1, 3, 4, 5, 6, 7, 31] {
        assert_eq!(
            rejection(&cluster("prod", json!({"replicas": replicas})), None),
            None,
            "{replicas}"
        );
    }
}

#[test]
fn counts_without_meaning_are_refused_with_the_fix() {
    for replicas in [-1, 0, 2, 32, 1_000_000] {
        refused(&cluster("prod", json!({"replicas": replicas})), None, &["spec.replicas", "set 4"]);
    }
}

#[test]
fn names_that_do_not_fit_are_refused() {
    refused(&cluster(&"a".repeat(10_000), json!({"replicas": 4})), None, &["metadata.name", "40"]);
    refused(&cluster(&"a".repeat(41), json!({"replicas": 4})), None, &["metadata.name", "40"]);
    refused(&cluster("1st", json!({"replicas": 4})), None, &["metadata.name", "letter"]);
    refused(&cluster("a.b", json!({"replicas": 4})), None, &["metadata.name", "letter"]);
    assert_eq!(rejection(&cluster(&"a".repeat(40), json!({"replicas": 4})), None), None);
}

#[test]
fn storage_grows_and_never_shrinks_below_what_the_volumes_have() {
    let with = |size: &str| {
        let mut cluster = cluster("prod", json!({"replicas": 4, "storage": {"size": size}}));
        cluster["status"] = json!({"storageSize": "10Gi"});
        cluster
    };
    assert_eq!(rejection(&with("20Gi"), Some(&with("10Gi"))), None);
    assert_eq!(rejection(&with("10240Mi"), Some(&with("10Gi"))), None);
    refused(&with("9Gi"), Some(&with("10Gi")), &["spec.storage.size", "10Gi or more"]);
    refused(&with("10G"), Some(&with("10Gi")), &["spec.storage.size", "10Gi or more"]);
    // The storage class let no volume grow.
    assert_eq!(rejection(&with("10Gi"), Some(&with("20Gi"))), None);
    refused(&with("9Gi"), Some(&with("20Gi")), &["spec.storage.size", "10Gi or more"]);
    // Adopted volumes are larger than the spec asks.
    assert_eq!(rejection(&with("5Gi"), Some(&with("2Gi"))), None);
    for size in ["much", "0", "-1Gi"] {
        refused(&with(size), None, &["spec.storage.size", "10Gi"]);
    }
}

#[test]
fn whoever_asked_for_too_large_volumes_hears_how_to_take_it_back_before_birth() {
    let with = |size: &str, bootstrapped: bool| {
        let mut cluster = cluster("prod", json!({"replicas": 4, "storage": {"size": size}}));
        cluster["status"] = json!({"storageSize": "2000Gi", "bootstrapped": bootstrapped});
        cluster
    };
    let advice = "delete the CretoCluster and apply it again";
    refused(&with("20Gi", false), Some(&with("2000Gi", false)), &["are 2000Gi", advice]);
    let message = rejection(&with("20Gi", true), Some(&with("2000Gi", true))).unwrap();
    assert!(!message.contains(advice), "{message}");
}

#[test]
fn storage_class_can_be_changed_added_and_removed() {
    let with = |class: Option<&str>| {
        cluster(
            "prod",
            json!({"replicas": 4, "storage": {"size": "1Gi", "storageClassName": class}}),
        )
    };
    for (old, new) in [(Some("fast"), Some("slow")), (Some("fast"), None), (None, Some("slow"))] {
        assert_eq!(rejection(&with(new), Some(&with(old))), None);
    }
    assert_eq!(rejection(&with(Some("fast")), Some(&with(Some("fast")))), None);
    assert_eq!(rejection(&with(None), Some(&with(None))), None);
}

#[test]
fn a_living_chain_may_have_another_number_of_validators() {
    let with = |replicas: i32| {
        let mut cluster = cluster("prod", json!({"replicas": replicas}));
        cluster["status"] = json!({"bootstrapped": true});
        cluster
    };
    for (old, new) in [(4, 7), (7, 4), (3, 1)] {
        assert_eq!(rejection(&with(new), Some(&with(old))), None);
    }
    refused(&with(2), Some(&with(3)), &["spec.replicas", "set 4"]);
}

#[test]
fn a_chain_of_several_owners_keeps_its_name_and_has_no_gateway() {
    let with = |members: Value, bootstrapped: bool| {
        let mut cluster = cluster("alice", json!({ "replicas": 1, "members": members }));
        cluster["status"] = json!({ "bootstrapped": bootstrapped });
        cluster
    };
    let trade = |sign: Option<&str>| {
        let peers = ["/dns/creto.bob.example/udp/9001/quic", "/ip4/192.0.2.1/udp/30001/quic"];
        json!({ "chain": "trade", "sign": sign, "peers": peers })
    };
    let id = "5a".repeat(32);
    assert_eq!(rejection(&with(trade(None), false), None), None);
    assert_eq!(rejection(&with(trade(Some(&id)), true), Some(&with(trade(None), true))), None);
    refused(&with(trade(Some("5a")), false), None, &["spec.members.sign", "64"]);
    let bad = json!({ "chain": "trade", "peers": ["bob.example:9001"] });
    refused(&with(bad, false), None, &["spec.members.peers", "/udp/9001/quic"]);

    let other = json!({ "chain": "other" });
    assert_eq!(rejection(&with(other.clone(), false), Some(&with(trade(None), false))), None);
    refused(&with(other, true), Some(&with(trade(None), true)), &["spec.members", "immutable"]);
    refused(&with(json!(null), true), Some(&with(trade(None), true)), &["immutable"]);
    let two = json!({ "replicas": 2, "members": trade(None) });
    assert_eq!(rejection(&cluster("alice", two), None), None, "others have the rest");
    let at = |address: &str, replicas: i32| {
        let members = json!({ "chain": "trade", "address": address });
        cluster("alice", json!({ "replicas": replicas, "members": members }))
    };
    assert_eq!(rejection(&at("203.0.113.7:9001", 1), None), None);
    refused(&at("203.0.113.7:9001", 3), None, &["spec.members.address", "spec.members.peers"]);
    refused(&at("alice.example:9001", 1), None, &["spec.members.address", "203.0.113.7:9001"]);
    let spec = json!({ "replicas": 1, "members": trade(None), "api": {} });
    refused(&cluster("alice", spec), None, &["spec.members", "spec.api"]);

    let expels = |owner: &str| with(json!({ "chain": "trade", "expels": owner }), true);
    assert_eq!(rejection(&expels("dave"), None), None);
    refused(&expels("alice"), None, &["spec.members.expels", "have one of the others name you"]);
    let admits = |key: &str| with(json!({ "chain": "trade", "admits": key }), true);
    assert_eq!(rejection(&admits(&id), None), None);
    refused(&admits("dave"), None, &["spec.members.admits", "64"]);
}

#[test]
fn machines_outside_of_kubernetes_belong_to_one_owner_and_come_and_go() {
    let machine = json!({ "name": "vm-1", "publicKey": "key", "proof": "proof" });
    let with = |members: Value| {
        let spec = json!({ "replicas": 3, "members": members, "api": {} });
        let mut cluster = cluster("prod", spec);
        cluster["status"] = json!({ "bootstrapped": true });
        cluster
    };
    let none = with(json!(null));
    let one = with(json!({ "external": [machine] }));

    for (old, new) in [(&none, &one), (&one, &with(json!({ "external": [] }))), (&one, &none)] {
        assert_eq!(rejection(new, Some(old)), None);
    }
    let both = json!({ "chain": "trade", "external": [] });
    refused(&with(both), None, &["spec.members needs either chain"]);
    refused(&with(json!({})), None, &["spec.members needs either chain"]);
    let signs = json!({ "external": [], "expels": "dave" });
    refused(&with(signs), None, &["spec.members.sign, admits and expels are for"]);
    let named = json!({ "external": [{ "name": "VM 1", "publicKey": "key", "proof": "proof" }] });
    refused(&with(named), None, &["spec.members.external[].name"]);
}

#[test]
fn only_the_keys_of_the_operator_are_reserved() {
    for field in ["podTemplate", "inheritedMetadata"] {
        let with = |map: &str, key: &str| {
            cluster("prod", json!({"replicas": 4, field: {map: {key: "x"}}}))
        };
        refused(&with("labels", "app.kubernetes.io/name"), None, &[field, "prefix of your own"]);
        for map in ["labels", "annotations"] {
            refused(&with(map, "cretoai.io/cluster"), None, &[field, map, "prefix of your own"]);
            for key in ["team", "app.kubernetes.io/part-of"] {
                assert_eq!(rejection(&with(map, key), None), None);
            }
        }
    }
}

#[test]
fn no_gitops_tool_prunes_a_definition() {
    let mut files = cretoai_crds::files().unwrap();
    files.retain(|(path, _)| !path.starts_with("docs/"));
    assert_eq!(files.len(), 6);
    for (path, yaml) in files {
        assert!(yaml.contains("kustomize.toolkit.fluxcd.io/prune: disabled"), "{path}");
        assert!(yaml.contains("Prune=false,Delete=false"), "{path}");
    }
}

/// The API server bounds the estimated cost of a rule by the bounds of what it looks at.
#[test]
fn everything_of_ours_is_bounded() {
    fn walk(path: &str, schema: &Value, found: &mut Vec<String>) {
        let has = |key: &str| schema.get(key).is_some();
        match schema["type"].as_str() {
            Some("string") if !has("maxLength") && !has("enum") && !has("format") => {
                found.push(path.to_string())
            }
            Some("array") if !has("maxItems") => found.push(path.to_string()),
            Some("object") if has("additionalProperties") && !has("maxProperties") => {
                found.push(path.to_string())
            }
            _ => {}
        }
        if let Some(properties) = schema["properties"].as_object() {
            for (name, below) in properties {
                walk(&format!("{path}.{name}"), below, found);
            }
        }
        if has("items") {
            walk(&format!("{path}[]"), &schema["items"], found);
        }
    }
    let mut found = Vec::new();
    walk("spec", &schema()["properties"]["spec"], &mut found);
    found.retain(|path| {
        ["spec.affinity", "spec.topologySpreadConstraints[]"]
            .iter()
            .all(|k8s| !path.starts_with(k8s))
            && !path.contains(".tolerations[].")
    });
    assert_eq!(found, Vec::<String>::new(), "unbounded");
}

/// Collects every schema below `schema`, with its path.
fn collect_schemas<'a>(path: &str, schema: &'a Value, found: &mut Vec<(String, &'a Value)>) {
    found.push((path.to_string(), schema));
    for (name, below) in schema["properties"].as_object().into_iter().flatten() {
        collect_schemas(&format!("{path}.{name}"), below, found);
    }
    for (key, sign) in [("items", "[]"), ("additionalProperties", "{}")] {
        if schema.get(key).is_some_and(Value::is_object) {
            collect_schemas(&format!("{path}{sign}"), &schema[key], found);
        }
    }
}

/// The API server accepts any integer where the schema has no bounds, whatever its format says, and
/// an operator that reads 32 bits cannot read it.
#[test]
fn every_int32_of_the_whole_schema_is_bounded() {
    let schema = schema();
    let mut found = Vec::new();
    collect_schemas("", &schema, &mut found);
    let numbers: Vec<_> = found.iter().filter(|(_, schema)| schema["format"] == "int32").collect();
    assert!(numbers.iter().any(|(path, _)| path.ends_with("maxSkew")), "{numbers:?}");
    assert!(numbers.iter().any(|(path, _)| path.ends_with("weight")), "{numbers:?}");
    for (path, schema) in numbers {
        for (bound, limit) in [("minimum", i32::MIN), ("maximum", i32::MAX)] {
            let value = schema[bound].as_f64().unwrap_or_else(|| panic!("{path} has no {bound}"));
            let beyond = if bound == "minimum" {
                value < f64::from(limit)
            } else {
                value > f64::from(limit)
            };
            assert!(!beyond, "{path}: {bound} {value} does not fit 32 bits");
        }
    }
    // No text is without a form that the API server checks.
    let quantities: Vec<_> =
        found.iter().filter(|(_, schema)| schema["x-kubernetes-int-or-string"] == true).collect();
    assert!(quantities.len() >= 2, "{quantities:?}");
    for (path, schema) in quantities {
        assert!(schema["pattern"].is_string(), "{path} takes any text for a quantity");
    }
}

#[test]
fn every_field_of_the_spec_has_a_description_and_no_other_kind_of_field_exists() {
    let schema = schema();
    let spec = &schema["properties"]["spec"]["properties"];
    let names: Vec<&str> = spec.as_object().unwrap().keys().map(String::as_str).collect();
    let documented = [
        "affinity",
        "api",
        "backup",
        "bootstrap",
        "consensus",
        "hibernate",
        "image",
        "imagePullPolicy",
        "inheritedMetadata",
        "keys",
        "maintenanceWindows",
        "members",
        "monitoring",
        "paused",
        "placement",
        "podTemplate",
        "preflight",
        "remediation",
        "replicas",
        "resources",
        "storage",
        "topologySpreadConstraints",
        "tuning",
        "zones",
    ];
    assert_eq!(names, documented);
    for name in names {
        assert!(spec[name]["description"].is_string(), "{name}");
    }
    // The schemas of these four would exceed the size limit, so the operator validates them.
    let open = "x-kubernetes-preserve-unknown-fields";
    for component in ["archiver", "gateway", "history", "jobs"] {
        assert_eq!(
            spec["placement"]["properties"][component]["properties"]["affinity"][open],
            true
        );
    }
    // The status records the last valid ones.
    assert_eq!(schema["properties"]["status"]["properties"]["acceptedAffinities"][open], true);
    // This one is a word, or the false that YAML makes of an unquoted off.
    assert_eq!(spec["api"]["properties"]["accessRecord"][open], true);
    assert_eq!(serde_json::to_string(&schema).unwrap().matches(open).count(), 6);
}

#[test]
fn a_backup_goes_to_a_bucket_and_its_rules_say_what_is_wrong() {
    let with = |age: Option<&str>, endpoint: Option<&str>| {
        let backup = json!({
            "schedule": "0 2 * * *",
            "destination": { "s3": {
                "bucket": "chain", "credentialsSecret": "s3", "endpoint": endpoint,
            } },
            "retention": { "maxAge": age },
        });
        cluster("prod", json!({ "replicas": 4, "backup": backup }))
    };
    assert_eq!(rejection(&with(None, None), None), None);
    for age in ["30d", "72h"] {
        assert_eq!(rejection(&with(Some(age), Some("https://minio:9000")), None), None, "{age}");
    }
    for age in ["30", "d", "0d", "3 d"] {
        refused(&with(Some(age), None), None, &["30d"]);
    }
    refused(&with(None, Some("minio:9000")), None, &["https://"]);
}

#[test]
fn a_chain_continues_one_backup_and_never_another() {
    let with = |recovery: Value, bootstrapped: bool| {
        let mut cluster =
            cluster("prod", json!({ "replicas": 4, "bootstrap": { "recovery": recovery } }));
        cluster["status"] = json!({ "bootstrapped": bootstrapped });
        cluster
    };
    let named = json!({ "backup": "b" });
    let by_id = json!({ "id": "i", "chainId": "a".repeat(64) });

    for recovery in [&named, &by_id] {
        assert_eq!(rejection(&with(recovery.clone(), false), None), None, "{recovery}");
    }
    refused(&with(json!({}), false), None, &["backup", "id and chainId"]);
    refused(&with(json!({ "id": "i" }), false), None, &["chainId"]);
    for (point, is_refused) in [
        (json!({ "backup": "b", "sequence": 9 }), false),
        (json!({ "backup": "b", "time": "2026-12-17T16:45:00Z" }), false),
        (json!({ "backup": "b", "sequence": 9, "time": "2026-12-17T16:45:00Z" }), true),
    ] {
        let rejection = rejection(&with(point, false), None);
        assert_eq!(
            rejection.is_some_and(|message| message.contains("either sequence or time")),
            is_refused
        );
    }
    assert_eq!(rejection(&with(named.clone(), false), Some(&with(by_id.clone(), false))), None);
    refused(&with(named, true), Some(&with(by_id, true)), &["spec.bootstrap", "immutable"]);
}

#[test]
fn a_backup_stays_that_of_its_cluster() {
    let schema = serde_json::to_value(backup_crd().unwrap()).unwrap();
    let schema = schema.pointer("/spec/versions/0/schema/openAPIV3Schema").unwrap();
    let of = |cluster: &str| {
        let spec = CretoBackupSpec { cluster: cluster.into() };
        serde_json::to_value(CretoBackup::new("nightly", spec)).unwrap()
    };
    assert!(Validator::new().validate(schema, &of("prod"), Some(&of("prod"))).is_ok());
    let rejection = Validator::new().validate(schema, &of("test"), Some(&of("prod"))).unwrap_err();
    assert!(rejection.to_string().contains("create another CretoBackup"), "{rejection}");
}

/// Returns true if `typed` has all that is `written`. kubectl refuses unknown fields.
fn keeps(typed: &Value, written: &Value) -> bool {
    match (typed, written) {
        (Value::Object(typed), Value::Object(written)) => written
            .iter()
            .all(|(key, value)| typed.get(key).is_some_and(|typed| keeps(typed, value))),
        _ => typed == written,
    }
}

/// Returns a sample as the API server stores it.
#[track_caller]
fn sample<K: DeserializeOwned + Serialize>(name: &str) -> Value {
    let path = format!("../config/samples/{name}.yaml");
    let written: Value = serde_saphyr::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    let typed: K = serde_json::from_value(written.clone()).unwrap();
    let typed = serde_json::to_value(typed).unwrap();
    assert!(keeps(&typed, &written), "{name} has a field that the definition lacks: {typed}");
    typed
}

#[test]
fn a_resource_that_no_operator_has_seen_yet_is_not_taken_for_ready() {
    const SEEN: &str =
        "/spec/versions/0/schema/openAPIV3Schema/properties/status/default/observedGeneration";
    for crd in [crd(), backup_crd()] {
        let crd = serde_json::to_value(crd.unwrap()).unwrap();
        assert_eq!(crd.pointer(SEEN), Some(&json!(-1)));
    }
}

#[test]
fn the_samples_are_valid() {
    for name in ["cretocluster", "production"] {
        assert_eq!(rejection(&sample::<CretoCluster>(name), None), None, "{name}");
    }
    sample::<CretoBackup>("cretobackup");
}

#[test]
fn the_generated_yaml_is_committed() {
    for (path, fresh) in files().unwrap() {
        let committed = std::fs::read_to_string(format!("../{path}")).unwrap_or_default();
        assert!(committed == fresh, "{path} is stale; run `make crds`");
    }
}

#[test]
fn a_gateway_that_others_reach_needs_tokens() {
    let with = |api: Value| cluster("prod", json!({ "replicas": 4, "api": api }));
    let tokens = json!({ "secretName": "tokens" });
    let route = json!({ "parentRefs": [{ "name": "public" }] });
    for good in [
        json!({}),
        json!({ "service": { "type": "ClusterIP" } }),
        json!({ "service": { "type": "LoadBalancer" }, "tokens": tokens }),
        json!({ "service": { "route": route }, "tokens": tokens }),
    ] {
        assert_eq!(rejection(&with(good.clone()), None), None, "{good}");
    }
    for service in [
        json!({ "type": "NodePort" }),
        json!({ "type": "LoadBalancer" }),
        json!({ "route": route }),
    ] {
        assert_eq!(rejection(&with(json!({ "service": service })), None), None, "default clients");
        let open = with(json!({ "service": service, "anonymous": true, "tokens": tokens }));
        refused(&open, None, &["spec.api.anonymous", "spec.api.tokens", "spec.api.service.route"]);
    }
}

#[test]
fn a_route_has_a_gateway_and_takes_names_of_dns_alone() {
    let with = |name: &str| {
        let route = json!({ "parentRefs": [{ "name": "public" }], "hostnames": [name] });
        let api = json!({ "tokens": { "secretName": "tokens" }, "service": { "route": route } });
        cluster("prod", json!({ "replicas": 4, "api": api }))
    };
    for name in ["creto.example.com", "*.example.com", "creto", "a-1.b"] {
        assert_eq!(rejection(&with(name), None), None, "{name}");
    }
    let long = "a".repeat(64);
    for name in
        ["*", "a.*.com", "Creto.com", "https://a.com", "a.com:80", "a..b", "a.", "-a", &long]
    {
        refused(&with(name), None, &["spec.api.service.route.hostnames", "*.example.com"]);
    }
    let schema = schema();
    let mut found = Vec::new();
    collect_schemas("", &schema, &mut found);
    let (_, gateways) =
        found.iter().find(|(path, _)| path.ends_with(".api.service.route.parentRefs")).unwrap();
    assert_eq!((&gateways["minItems"], &gateways["maxItems"]), (&json!(1), &json!(32)));
}

#[test]
fn a_collector_of_traces_is_an_address_that_nodes_take() {
    let with = |endpoint: &str| {
        cluster("prod", json!({"replicas": 4, "monitoring": {"traces": {"endpoint": endpoint}}}))
    };
    assert_eq!(rejection(&with("http://collector.monitoring:4318"), None), None);
    for endpoint in [
        "collector:4318",
        "https://c:4318",
        "http://c/v1",
        "http://c\"\n[node]",
        // No node would start with it.
        "http://fd00::7:4318",
    ] {
        refused(&with(endpoint), None, &["spec.monitoring.traces.endpoint", ":4318"]);
    }
}

#[test]
fn an_admin_key_is_brought_in_a_secret_or_behind_a_signer() {
    let with = |admin: Value| cluster("prod", json!({ "replicas": 4, "keys": { "admin": admin } }));
    let signer = |url: &str, key: usize| json!({ "url": url, "publicKey": "A".repeat(key) });
    let good = signer("https://signer.kms.svc:8443/keys/prod", 3456);
    let next = json!({ "secretName": "ours", "replaces": "prod-admin-key" });
    let moved = json!({ "secretName": "ours", "replacesSigner": good });
    for admin in [json!({ "secretName": "ours" }), json!({ "signer": good }), next, moved] {
        assert_eq!(rejection(&with(admin.clone()), None), None, "{admin}");
    }
    for admin in [json!({}), json!({ "secretName": "ours", "signer": good })] {
        refused(&with(admin), None, &["spec.keys.admin", "secretName", "signer"]);
    }
    let both =
        json!({ "secretName": "ours", "replaces": "prod-admin-key", "replacesSigner": good });
    refused(&with(both), None, &["either replaces or replacesSigner"]);
    for url in ["http://a/b", "https://", "https://user:word@a/b", "https://a/b?token=c", "a"] {
        let admin = json!({ "signer": signer(url, 3456) });
        refused(&with(admin), None, &["spec.keys.admin.signer.url", "tokenSecret"]);
    }
    // Such as the same key in DER form.
    let admin = json!({ "signer": signer("https://a", 3488) });
    refused(&with(admin), None, &["spec.keys.admin.signer.publicKey", "last 2592 bytes"]);
}

#[test]
fn revoking_the_last_client_does_not_bring_the_default_clients() {
    let with = |api| {
        let mut running = cluster("prod", json!({ "replicas": 4, "api": api }));
        running["status"] = json!({ "bootstrapped": true });
        running
    };
    let one = with(json!({ "clients": [{ "name": "shipper", "roles": ["submit"] }] }));
    let none = with(json!({ "clients": [] }));
    assert_eq!(rejection(&none, Some(&one)), None);
    for old in [&one, &none] {
        refused(&with(json!({})), Some(old), &["default clients"]);
        refused(&with(json!({ "anonymous": false })), Some(old), &["default clients"]);
    }
}

#[test]
fn disabled_gateway_cannot_have_what_only_a_gateway_enforces() {
    let with = |field: &str, value: Value| {
        cluster("prod", json!({ "replicas": 4, "api": { "disabled": true, field: value } }))
    };
    assert_eq!(rejection(&with("tls", json!({ "generate": false })), None), None);
    for (field, value) in [("clients", json!([])), ("intake", json!({})), ("tls", json!({}))] {
        refused(&with(field, value), None, &["spec.api.disabled"]);
    }
}

#[test]
fn topic_prefixes_need_topics_and_reach_no_reserved_topic() {
    let with = |mut client: Value| {
        client["name"] = json!("tenants");
        client["roles"] = json!(["read"]);
        cluster("prod", json!({ "replicas": 4, "api": { "clients": [client] } }))
    };
    assert_eq!(rejection(&with(json!({ "topics": [], "topicPrefixes": ["crm-"] })), None), None);
    refused(&with(json!({ "topicPrefixes": ["crm-"] })), None, &["needs topics"]);
    refused(&with(json!({ "topics": [] })), None, &["list a topic"]);
    for prefix in ["cr", "creto.a"] {
        refused(&with(json!({ "topics": [], "topicPrefixes": [prefix] })), None, &["reserved"]);
    }
}

#[test]
fn expiry_needs_the_archiver() {
    let destination = json!({ "s3": { "bucket": "chains", "credentialsSecret": "bucket" } });
    let backup = json!({ "destination": destination, "records": { "maxAgeDays": 400 } });
    let mut new = cluster("prod", json!({ "replicas": 4, "backup": backup }));
    assert_eq!(rejection(&new, None), None);
    new["spec"]["backup"]["continuous"] = json!({ "disabled": true });
    refused(&new, None, &["spec.backup.continuous"]);
}
