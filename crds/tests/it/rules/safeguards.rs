//! An absent field means the safe value, in the resolver and in the API server's rules alike.

use super::{cluster, rejection};
use cretoai_crds::{
    AccessRecord, CretoCluster, CretoClusterSpec,
    safeguards::{Resolved, Undecided, resolve, state_implied_opt_outs},
};
use serde_json::{Value, json};

fn destination() -> Value {
    json!({ "s3": { "bucket": "chains", "credentialsSecret": "bucket" } })
}

/// Returns a spec that states every protection, with the user's own Secrets or generated ones.
fn full_spec(has_own_secrets: bool) -> Value {
    let mut spec = json!({
        "replicas": 4,
        "storage": { "records": { "maxSizeMb": 100, "requireArchived": true } },
        "api": {
            "anonymous": false,
            "disabled": false,
            "accessRecord": "required",
            "tls": { "generate": true },
            "clients": [
                { "name": "clinic", "roles": ["submit"], "topics": ["patients"] },
                { "name": "auditor", "roles": ["read"], "topics": ["orders"] },
            ],
            "intake": {
                "topics": [{ "name": "patients", "digestOnly": true }],
                "saltSecretRef": { "name": "intake", "key": "salt" },
            },
            "service": { "type": "LoadBalancer", "loadBalancerSourceRanges": ["203.0.113.0/24"] },
        },
        "backup": {
            "schedule": "0 3 * * *",
            "generateKey": true,
            "waitForRestore": true,
            "continuous": { "fence": true, "history": { "replicas": 2 } },
            "destination": destination(),
        },
    });
    if has_own_secrets {
        spec["api"]["tls"] = json!({ "secretName": "certificate" });
        spec["api"]["tokens"] = json!({ "secretName": "tokens" });
        spec["api"].as_object_mut().unwrap().remove("anonymous");
        spec["backup"].as_object_mut().unwrap().remove("generateKey");
        spec["backup"]["destination"]["encryptionSecret"] = json!("key");
    }
    spec
}

/// Returns each variant of `value` that lacks one field or element, with its path.
fn removals(value: &Value) -> Vec<(String, Value)> {
    let children: Vec<(String, &Value)> = match value {
        Value::Object(fields) => fields.iter().map(|(name, child)| (name.clone(), child)).collect(),
        Value::Array(items) => (0..).map(|index: usize| index.to_string()).zip(items).collect(),
        _ => Vec::new(),
    };
    let mut variants = Vec::new();
    for (name, child) in children {
        let mut without = value.clone();
        match &mut without {
            Value::Array(items) => drop(items.remove(name.parse().unwrap())),
            object => drop(object.as_object_mut().unwrap().remove(&name)),
        }
        variants.push((format!("/{name}"), without));

        for (path, smaller) in removals(child) {
            let mut changed = value.clone();
            *changed.pointer_mut(&format!("/{name}")).unwrap() = smaller;
            variants.push((format!("/{name}{path}"), changed));
        }
    }
    variants
}

fn resolved(resource: &Value) -> Resolved {
    resolve(&serde_json::from_value::<CretoCluster>(resource.clone()).unwrap())
}

fn with_status(spec: Value, status: Value) -> Value {
    let mut resource = cluster("prod", spec);
    resource["status"] = status;
    resource
}

/// Returns the status of a ledger that runs with `spec`, and whose key is saved.
fn running(spec: &Value) -> Value {
    let saved = json!({ "safeguards": { "acceptsWrites": true, "backups": "Encrypted" } });
    let safeguards = resolved(&with_status(spec.clone(), saved)).safeguards;
    json!({ "bootstrapped": true, "safeguards": safeguards })
}

#[track_caller]
fn assert_is_safe(spec: &CretoClusterSpec, path: &str) {
    let api = spec.api.as_ref().expect(path);
    assert!(api.authenticates() && !api.admits_anonymous(), "{path}: access");
    assert!(api.tls.is_some(), "{path}: TLS");
    assert!(api.access_record.is_some(), "{path}: access record");
    let records = spec.storage.records.as_ref();
    assert!(records.is_none_or(|kept| kept.require_archived != Some(false)), "{path}: pruning");

    let Some(backup) = &spec.backup else { return };
    assert!(backup.destination.encryption_secret.is_some(), "{path}: encryption");
    assert!(backup.schedule.is_some() && backup.wait_for_restore == Some(true), "{path}");
    let archiver = backup.continuous.as_ref().expect(path);
    assert_eq!(archiver.fence, Some(true), "{path}: fence");
    assert!(archiver.history.is_some() || !spec.limits_records(), "{path}: history");
}

/// Returns the variants of a full spec that have all required fields.
fn readable_removals(full: &Value) -> Vec<(String, Value)> {
    let mut variants = removals(full);
    variants.retain(|(_, spec)| serde_json::from_value::<CretoClusterSpec>(spec.clone()).is_ok());
    assert!(variants.len() > 30, "{}", variants.len());
    variants
}

#[test]
fn new_ledger_is_safe_whichever_field_is_left_out() {
    for has_own_secrets in [false, true] {
        for (path, spec) in readable_removals(&full_spec(has_own_secrets)) {
            assert_is_safe(&resolved(&cluster("prod", spec)).effective, &path);
        }
    }
}

#[test]
fn running_ledger_keeps_each_protection_or_the_change_is_refused() {
    for has_own_secrets in [false, true] {
        let full = full_spec(has_own_secrets);
        let status = running(&full);
        let old = with_status(full.clone(), status.clone());
        for (path, spec) in readable_removals(&full) {
            let new = with_status(spec, status.clone());
            if rejection(&new, None).is_some() {
                continue;
            }
            let Resolved { effective, omissions, .. } = resolved(&new);
            let of_api_server = rejection(&new, Some(&old));
            assert_eq!(omissions.is_empty(), of_api_server.is_none(), "{path}: {of_api_server:?}");
            if !omissions.is_empty() {
                continue;
            }

            assert_is_safe(&effective, &path);
            assert!(effective.backup.is_some(), "{path}: backups");
            assert_eq!(effective.digest_topics(), ["patients"], "{path}");
            let api = effective.api.unwrap();
            assert_eq!(api.access_record, Some(AccessRecord::Required), "{path}");
            let stated = full["api"]["clients"].as_array().unwrap();
            for client in api.clients.iter().flatten() {
                let before = stated.iter().find(|before| before["name"] == client.name);
                let before = before.unwrap_or_else(|| panic!("{path} adds {}", client.name));
                assert_eq!(json!(client.topics), before["topics"], "{path}");
            }
            let is_public = json!(api.service.kind) == "LoadBalancer"
                && api.service.load_balancer_source_ranges.is_empty();
            assert!(!is_public, "{path}: source ranges");
        }
    }
}

#[test]
fn stating_the_weaker_value_is_accepted_and_takes_effect() {
    let full = full_spec(true);
    let status = running(&full);
    let weak = json!({
        "replicas": 4,
        "api": {
            "anonymous": true, "tls": { "generate": false }, "accessRecord": "off",
            "clients": [{ "name": "auditor", "roles": ["read"], "topics": ["*"] }],
            "intake": { "topics": [{ "name": "patients", "digestOnly": false }] },
        },
        "backup": {
            "destination": destination(), "generateKey": false, "suspend": true,
            "continuous": { "disabled": true },
        },
    });
    let new = with_status(weak.clone(), status.clone());
    assert_eq!(rejection(&new, Some(&with_status(full, status))), None);
    let Resolved { effective, omissions, safeguards, .. } = resolved(&new);
    assert_eq!(omissions, []);

    let api = effective.api.unwrap();
    assert!(api.admits_anonymous() && api.tls.is_none() && api.access_record.is_none());
    assert_eq!(api.clients.unwrap()[0].topics, None);
    let backup = effective.backup.unwrap();
    assert!(backup.destination.encryption_secret.is_none());
    assert!(backup.schedule.is_none() && backup.continuous.is_none());

    // Backups that are turned off may be left out.
    let status = json!({ "bootstrapped": true, "safeguards": safeguards });
    let without = with_status(json!({ "replicas": 4, "api": weak["api"] }), status.clone());
    assert_eq!(rejection(&without, Some(&with_status(weak, status))), None);
    assert_eq!(resolved(&without).omissions, []);
}

#[test]
fn unquoted_off_turns_the_access_record_off() {
    let spec = json!({ "replicas": 4, "api": { "accessRecord": false } });
    assert_eq!(resolved(&cluster("prod", spec)).effective.api.unwrap().access_record, None);
}

#[test]
fn default_clients_exist_only_where_no_callers_are_named() {
    let clients = |api: Value| {
        let spec = json!({ "replicas": 4, "api": api });
        json!(resolved(&cluster("prod", spec)).effective.api.unwrap().clients)
    };
    let defaults = json!([
        { "name": "shipper", "roles": ["submit"], "topics": ["audit"] },
        { "name": "auditor", "roles": ["read", "extract"], "topics": ["audit", "creto.access"] },
        { "name": "monitor", "roles": ["monitor"] },
    ]);
    assert_eq!(clients(Value::Null), defaults);
    assert_eq!(clients(json!({ "tokens": { "secretName": "tokens" } })), Value::Null);
    assert_eq!(clients(json!({ "anonymous": true })), Value::Null);
    assert_eq!(clients(json!({ "clients": [] })), json!([]));

    let shared = json!({ "replicas": 1, "members": { "chain": "trade" } });
    assert_eq!(resolved(&cluster("prod", shared)).effective.api, None);
}

#[test]
fn only_a_new_ledger_with_a_generated_key_waits_for_its_recovery_file() {
    let recovery = json!({ "recovery": { "backup": "monday" } });
    for (pointer, value, accepts_writes) in [
        ("/replicas", json!(4), false),
        ("/backup", Value::Null, true),
        ("/backup/generateKey", json!(false), true),
        ("/backup/destination/encryptionSecret", json!("key"), true),
        ("/backup/standby", json!({}), true),
        ("/bootstrap", recovery, true),
    ] {
        let mut spec = json!({
            "replicas": 4, "bootstrap": null,
            "backup": { "destination": destination(), "generateKey": null, "standby": null },
        });
        spec["backup"]["destination"]["encryptionSecret"] = Value::Null;
        *spec.pointer_mut(pointer).unwrap() = value;
        let safeguards = resolved(&cluster("prod", spec)).safeguards;
        assert_eq!(safeguards.accepts_writes, accepts_writes, "{pointer}");
    }

    let gets_backups = json!({ "replicas": 4, "backup": { "destination": destination() } });
    let mut status = running(&json!({ "replicas": 4 }));
    let restored = json!({ "chainId": "old", "sequence": 9, "time": "2026-01-01T00:00:00Z" });
    for origin in [Value::Null, restored] {
        status["restored"] = origin;
        let running = resolved(&with_status(gets_backups.clone(), status.clone()));
        assert!(running.safeguards.accepts_writes && running.key_is_pending, "{status}");
    }
}

#[test]
fn manifest_cannot_drop_a_rule_while_its_ledger_is_being_restored() {
    let mut restoring = full_spec(false);
    restoring["bootstrap"] = json!({ "recovery": { "backup": "monday" } });
    let mut applied = restoring.clone();
    applied["api"]["intake"] = Value::Null;
    let rejection =
        rejection(&cluster("prod", applied), Some(&cluster("prod", restoring))).unwrap();
    assert!(rejection.contains("digestOnly"), "{rejection}");
}

/// Returns the status that an operator of 0.9 left.
fn status_before_safeguards() -> Value {
    let last = json!({ "name": "first", "id": "1", "time": "2026-01-01T00:00:00Z", "sequence": 9 });
    json!({ "bootstrapped": true, "bootstrapVersion": "0.9.0", "lastBackup": last })
}

#[test]
fn upgrade_keeps_what_would_cut_off_a_writer_end_pruning_or_remove_a_backup() {
    use Undecided::{Encryption, Fence, Gateway, Pruning, Schedule, Tls, Tokens};
    let backup = json!({ "destination": destination(), "schedule": "@daily", "generateKey": true });
    let secured = json!({ "clients": [], "tls": { "generate": true } });
    for (mut spec, expected) in [
        (json!({ "backup": backup }), vec![Gateway, Tokens, Tls]),
        (json!({ "api": {} }), vec![Tokens, Tls]),
        (json!({ "api": secured, "backup": backup }), vec![Fence]),
        (
            json!({ "api": secured, "backup": { "destination": destination() } }),
            vec![Encryption, Schedule],
        ),
        (json!({ "api": secured, "storage": { "records": { "maxSizeMb": 9 } } }), vec![Pruning]),
        (full_spec(false), vec![]),
    ] {
        spec["replicas"] = json!(4);
        let upgraded = resolved(&with_status(spec.clone(), status_before_safeguards()));
        assert_eq!(upgraded.safeguards.undecided, expected, "{spec}");
        assert!(upgraded.safeguards.accepts_writes && !upgraded.key_is_pending, "{spec}");

        let Resolved { effective, portable, .. } = upgraded;
        let api = effective.api.as_ref();
        let backup = effective.backup.as_ref();
        let is_off = |setting: &Undecided| match setting {
            Gateway => api.is_none(),
            Tokens => api.is_none_or(cretoai_crds::Gateway::admits_anonymous),
            Tls => api.is_none_or(|api| api.tls.is_none()),
            Encryption => backup.unwrap().destination.encryption_secret.is_none(),
            Schedule => backup.unwrap().schedule.is_none(),
            Fence => backup.unwrap().continuous.as_ref().unwrap().fence == Some(false),
            Pruning => effective.storage.records.as_ref().unwrap().require_archived == Some(false),
        };
        assert!(expected.iter().all(is_off), "{spec}");
        // A restore creates a resource with the portable spec, so that has to be valid and equal.
        assert_eq!(rejection(&cluster("prod", json!(portable)), None), None, "{spec}");
        assert_eq!(portable.effective("prod"), effective, "{spec}");
    }
}

#[test]
fn undecided_setting_ends_once_it_is_stated_and_then_has_its_default() {
    let mut status = status_before_safeguards();
    for (api, undecided, is_anonymous, has_tls) in [
        (json!({ "anonymous": true }), 1, true, false),
        (json!({ "anonymous": true, "tls": { "generate": false } }), 0, true, false),
        (json!({}), 0, false, true),
    ] {
        let step = resolved(&with_status(json!({ "replicas": 4, "api": api }), status.clone()));
        let gateway = step.effective.api.unwrap();
        assert_eq!(step.safeguards.undecided.len(), undecided, "{api}");
        assert_eq!((gateway.admits_anonymous(), gateway.tls.is_some()), (is_anonymous, has_tls));
        status["safeguards"] = json!(step.safeguards);
    }
}

#[test]
fn generated_certificate_and_key_stay_stated_until_the_operator_has_recorded_them() {
    let full = full_spec(false);
    for field in ["/api/tls", "/backup/generateKey"] {
        let (_, spec) = removals(&full).into_iter().find(|(path, _)| path == field).unwrap();
        for (status, is_refused) in [(status_before_safeguards(), true), (running(&full), false)] {
            let old = with_status(full.clone(), status.clone());
            let rejection = rejection(&with_status(spec.clone(), status), Some(&old));
            assert_eq!(rejection.is_some(), is_refused, "{field}: {rejection:?}");
        }
    }
}

#[test]
fn spec_of_an_old_recovery_file_gets_the_opt_outs_that_it_implied() {
    let old = json!({ "replicas": 4, "backup": { "destination": destination() } });
    let mut spec: CretoClusterSpec = serde_json::from_value(old).unwrap();
    state_implied_opt_outs(&mut spec);
    let effective = spec.effective("prod");
    assert_eq!(effective.api, None);
    assert_eq!(effective.backup.unwrap().destination.encryption_secret, None);

    let secured: CretoClusterSpec = serde_json::from_value(full_spec(false)).unwrap();
    let mut restored = secured.clone();
    state_implied_opt_outs(&mut restored);
    assert_eq!(restored, secured);
}
