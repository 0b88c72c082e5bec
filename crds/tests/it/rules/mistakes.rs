//! Mistakes that are refused at apply time, and stored objects that stay writable.

use super::*;

/// Asserts that `spec` is refused when new, and accepted when it is already stored.
#[track_caller]
fn refused_unless_stored(mut spec: Value, words: &[&str]) {
    spec["replicas"] = json!(4);
    let stored = cluster("prod", spec.clone());
    refused(&stored, None, words);
    refused(&stored, Some(&cluster("prod", json!({ "replicas": 4 }))), words);
    spec["replicas"] = json!(7);
    assert_eq!(rejection(&cluster("prod", spec), Some(&stored)), None);
}

#[track_caller]
fn accepted(mut spec: Value) {
    spec["replicas"] = json!(4);
    assert_eq!(rejection(&cluster("prod", spec.clone()), None), None, "{spec}");
}

fn backup(schedule: &str) -> Value {
    let s3 = json!({ "bucket": "chains", "credentialsSecret": "s3" });
    json!({ "backup": { "schedule": schedule, "destination": { "s3": s3 } } })
}

fn rotation(schedule: &str) -> Value {
    json!({ "keys": { "rotation": { "schedule": schedule } } })
}

#[test]
fn backup_and_rotation_schedules_share_one_grammar() {
    for good in [
        "0 2 * * *",
        " 00 02 ? jan,JUL mon-fri ",
        "*/15 0-23/2 1,31 */3 7",
        "@monthly",
        "@every 1h30m",
        "@every 1d",
    ] {
        accepted(backup(good));
        accepted(rotation(good));
    }
    for bad in ["0 0 2 * * *", "CRON_TZ=UTC 0 2 * * *", "0 24 * * *", "*/0 * * * *", "daily"] {
        refused_unless_stored(backup(bad), &["spec.backup.schedule", "five cron fields"]);
        refused_unless_stored(rotation(bad), &["spec.keys.rotation.schedule", "five cron fields"]);
    }
}

#[test]
fn rotation_schedules_of_earlier_releases_are_accepted() {
    for schedule in ["0 3 L * *", "0 3 1W * *", "0 3 * * 5#3", "0 3 1 * * UTC"] {
        accepted(rotation(schedule));
    }
}

#[test]
fn maintenance_window_needs_a_fixed_start() {
    let with = |schedule: &str| {
        let window = json!({ "schedule": schedule, "durationMinutes": 60 });
        cluster("prod", json!({ "replicas": 4, "maintenanceWindows": [window] }))
    };
    assert_eq!(rejection(&with("0 2 * * sat"), None), None);
    for bad in ["@every 6h", "saturday"] {
        refused(&with(bad), None, &["spec.maintenanceWindows[].schedule"]);
    }
}

#[test]
fn sizes_without_a_sensible_unit_are_refused() {
    for size in ["100m", "10"] {
        refused_unless_stored(json!({ "storage": { "size": size } }), &["storage.size", "10Gi"]);
        for list in ["requests", "limits"] {
            let resources = json!({ "resources": { list: { "memory": size } } });
            refused_unless_stored(json!({ "api": resources }), &["spec.api.resources", "512Mi"]);
            let mut jobs = backup("@daily");
            jobs["backup"]["resources"] = resources["resources"].clone();
            refused_unless_stored(jobs, &["spec.backup.resources", "512Mi"]);
            refused_unless_stored(resources, &[list, "512Mi"]);
        }
    }
    accepted(json!({ "storage": { "size": "1e9" } }));
    accepted(json!({ "resources": { "requests": { "cpu": "100m", "memory": "0" } } }));
}

#[test]
fn cache_larger_than_the_memory_limit_is_refused() {
    let with = |cache: i32, memory: &str| {
        let resources = json!({ "limits": { "memory": memory } });
        json!({ "tuning": { "cacheSizeMb": cache }, "resources": resources })
    };
    refused_unless_stored(with(65_536, "256Mi"), &["spec.tuning.cacheSizeMb", "raise the limit"]);
    accepted(with(1024, "4Gi"));
}

#[test]
fn bootstrap_can_be_removed_but_not_added_once_the_chain_exists() {
    let with = |bootstrap: Value| {
        let mut cluster = cluster("prod", json!({ "replicas": 4, "bootstrap": bootstrap }));
        cluster["status"] = json!({ "bootstrapped": true });
        cluster
    };
    let restored = with(json!({ "recovery": { "backup": "b" } }));
    let plain = with(json!(null));

    assert_eq!(rejection(&plain, Some(&restored)), None);
    assert_eq!(rejection(&restored, Some(&restored)), None);
    refused(&restored, Some(&plain), &["spec.bootstrap", "remove it"]);
}

#[test]
fn load_balancer_class_changes_only_with_the_type() {
    let with = |kind: &str, class: Option<&str>| {
        let service = json!({ "type": kind, "loadBalancerClass": class });
        let api = json!({ "tokens": { "secretName": "tokens" }, "service": service });
        cluster("prod", json!({ "replicas": 4, "api": api }))
    };
    let nlb = with("LoadBalancer", Some("service.k8s.aws/nlb"));
    assert_eq!(rejection(&nlb, Some(&with("ClusterIP", None))), None);
    assert_eq!(rejection(&nlb, Some(&nlb)), None);
    refused(&nlb, Some(&with("LoadBalancer", None)), &["loadBalancerClass", "ClusterIP"]);
}

#[test]
fn cors_origins_and_environment_are_checked() {
    let cors = |origins: Value| json!({ "api": { "cors": { "allowedOrigins": origins } } });
    accepted(cors(json!(["https://app.example.com", "http://[::1]:3000"])));
    accepted(cors(json!(["*"])));
    let env = |name: &str| json!({ "api": { "env": [{ "name": name, "value": "x" }] } });
    accepted(env("HTTPS_PROXY"));
    for (mut spec, field) in [
        (cors(json!(["https://app.example.com/"])), "allowedOrigins"),
        (cors(json!(["https://a.example,https://b.example"])), "allowedOrigins"),
        (cors(json!(["*", "https://app.example.com"])), "allowedOrigins"),
        (env("CRETO_TOKENS"), "spec.api.env"),
    ] {
        spec["replicas"] = json!(4);
        refused(&cluster("prod", spec), None, &[field]);
    }
}

#[test]
fn digest_only_topic_needs_a_salt() {
    let topics =
        json!([{ "name": "orders", "subject": "/id" }, { "name": "a", "digestOnly": true }]);
    let salt = json!({ "name": "intake", "key": "salt" });
    accepted(json!({ "api": { "intake": { "topics": topics, "saltSecretRef": salt } } }));
    accepted(json!({ "api": { "intake": { "topics": [{ "name": "a", "digestOnly": false }] } } }));
    let spec = json!({ "replicas": 4, "api": { "intake": { "topics": topics } } });
    refused(&cluster("prod", spec), None, &["saltSecretRef"]);
}

#[test]
fn topic_lingers_for_at_most_two_seconds() {
    let api = |ms: i32| json!({ "intake": { "topics": [{ "name": "audit", "lingerMs": ms }] } });
    for ms in [0, 2_000] {
        accepted(json!({ "api": api(ms) }));
    }
    for ms in [-1, 2_001] {
        let spec = json!({ "replicas": 4, "api": api(ms) });
        refused(&cluster("prod", spec), None, &["lingerMs", "2000"]);
    }
}
