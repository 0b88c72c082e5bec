//! Tests how the client lists in the bucket update the spec and the Secrets of a recovery file.
#![allow(clippy::unwrap_used)]

use super::*;
use cretoai_crds::client_list::Issued;
use k8s_openapi::ByteString;
use serde_json::{Value, json};

const SEED: &[u8] = b"seed";

fn secret(name: &str, key: &str, value: &[u8]) -> Secret {
    let mut secret = Secret::default();
    secret.metadata.name = Some(name.into());
    secret.data = Some([(key.into(), ByteString(value.into()))].into());
    secret
}

fn spec(api: Value, bucket: &str) -> Value {
    let s3 = json!({ "bucket": bucket, "credentialsSecret": "bucket" });
    json!({ "replicas": 4, "api": api, "backup": { "destination": { "s3": s3 } } })
}

fn writer(name: &str, topics: &[&str]) -> Value {
    json!({ "name": name, "roles": ["submit"], "topics": topics })
}

fn list(revision: i64, clients: &[Value]) -> ClientList {
    let issue = |client: &Value| Issued {
        spec: serde_json::from_value(client.clone()).unwrap(),
        narrowed: None,
        nonce: String::new(),
        sha256: String::new(),
        retiring: Vec::new(),
        published_at: None,
    };
    ClientList { revision, clients: clients.iter().map(issue).collect(), ..ClientList::default() }
}

/// Returns a file that was saved while the ledger had only `shipper`.
fn file() -> RecoveryFile {
    let shipper = [writer("shipper", &["audit"])];
    let secrets = [
        secret("prod-api-seed", "seed", SEED),
        secret("prod-api-clients", "list", list(1, &shipper).encode(SEED).as_bytes()),
        secret("bucket", "id", b"of the file"),
    ];
    serde_json::from_value(json!({
        "version": 2, "namespace": "team", "name": "prod", "chainId": "old",
        "spec": spec(json!({ "clients": shipper }), "chains"),
        "secrets": secrets, "configMaps": [], "serviceAccounts": [],
    }))
    .unwrap()
}

/// Returns the list after a digest-only topic, its client and a longer retention were added.
fn later_list() -> ClientList {
    let clients = [writer("shipper", &["audit"]), writer("clinic", &["patients"])];
    let intake = json!({
        "topics": [{ "name": "patients", "digestOnly": true }],
        "saltSecretRef": { "name": "intake", "key": "salt" },
    });
    let mut later = spec(json!({ "clients": clients, "intake": intake }), "elsewhere");
    later["backup"]["retention"] = json!({ "count": 30 });
    later["backup"]["standby"] = json!({});
    later["hibernate"] = json!(true);
    later["paused"] = json!(true);
    let settings = StoredSettings {
        spec: serde_json::from_value(later).unwrap(),
        secrets: vec![secret("intake", "salt", b"salt"), secret("bucket", "id", b"stored")],
        config_maps: Vec::new(),
    };
    ClientList {
        requires_tokens: true,
        digest_topics: vec!["patients".into()],
        settings: Some(settings.encrypt(SEED).unwrap()),
        ..list(2, &clients)
    }
}

fn clients(file: &RecoveryFile) -> Value {
    json!(file.spec.api.as_ref().unwrap().clients)
}

#[test]
fn later_topic_client_and_retention_come_from_the_bucket_and_its_address_does_not() {
    let mut file = file();
    let stored = apply(&mut file, &[later_list().encode(SEED)], &[], false).unwrap();

    assert_eq!(clients(&file)[1], writer("clinic", &["patients"]));
    assert_eq!(file.spec.digest_topics(), ["patients"]);
    assert_eq!(value(&file.secrets, "intake", "salt"), b"salt");
    stored.check_rules(&file.spec).unwrap();

    let backup = file.spec.backup.as_ref().unwrap();
    assert_eq!(backup.retention.count, 30);
    assert_eq!(backup.destination.location(), "s3://chains");
    assert_eq!(value(&file.secrets, "bucket", "id"), b"of the file");
    assert!(!file.spec.hibernate && !file.spec.paused && backup.standby.is_none());
}

#[test]
fn waiting_manifest_has_to_state_each_stored_digest_rule() {
    let stored = apply(&mut file(), &[later_list().encode(SEED)], &[], false).unwrap();
    let check = |topic: Value| {
        let waiting = spec(json!({ "intake": { "topics": [topic] } }), "chains");
        stored.check_rules(&serde_json::from_value(waiting).unwrap())
    };

    let error = check(json!({ "name": "patients" })).unwrap_err().to_string();
    assert!(error.contains("topic patients"), "{error}");
    check(json!({ "name": "patients", "digestOnly": true })).unwrap();
    check(json!({ "name": "patients", "digestOnly": false })).unwrap();
}

#[test]
fn clients_from_the_file_still_get_the_rules_from_the_bucket() {
    let mut file = file();

    apply(&mut file, &[later_list().encode(SEED)], &[], true).unwrap();

    assert_eq!(clients(&file), json!([writer("shipper", &["audit"])]));
    assert_eq!(file.spec.digest_topics(), ["patients"]);
}

#[test]
fn list_with_another_seed_is_refused_and_its_digest_rules_are_never_dropped() {
    let forged = [later_list().encode(b"another seed")];
    assert!(apply(&mut file(), &forged, &[], false).is_err());

    let mut file = file();
    let stored = apply(&mut file, &forged, &[], true).unwrap();
    assert!(stored.check_rules(&file.spec).is_err());
}

#[test]
fn list_without_settings_admits_no_writer_to_a_topic_that_the_file_does_not_know() {
    let reader = json!({ "name": "auditor", "roles": ["read"] });
    let later = [
        writer("shipper", &["audit", "patients"]),
        writer("clinic", &["patients"]),
        writer("shop", &["audit"]),
        json!({ "name": "everything", "roles": ["submit"] }),
        reader.clone(),
    ];
    let mut file = file();

    apply(&mut file, &[list(2, &later).encode(SEED)], &[], false).unwrap();

    let expected = [writer("shipper", &["audit"]), writer("shop", &["audit"]), reader];
    assert_eq!(clients(&file), json!(expected));
}

#[test]
fn file_without_a_seed_restores_an_open_ledger_unless_that_got_clients_or_rules() {
    let mut file = file();
    file.secrets.clear();
    file.spec.api = serde_json::from_value(json!({ "disabled": true })).unwrap();
    let with_rule = ClientList { requires_tokens: false, ..later_list() };
    let still_open = ClientList { digest_topics: Vec::new(), ..with_rule.clone() };
    let locked = ClientList { requires_tokens: true, clients: Vec::new(), ..still_open.clone() };

    let mut restore = |list: ClientList| {
        let stored = apply(&mut file, &[list.encode(SEED)], &[], false)?;
        stored.check_rules(&file.spec)
    };
    restore(still_open).unwrap();
    assert!(restore(with_rule).is_err());
    assert!(restore(locked).is_err());
}

#[test]
fn newer_tokens_file_without_settings_needs_a_confirmation_or_a_manifest() {
    let later = ClientList { tokens_file: Some(ByteString("[[token]]".into())), ..list(2, &[]) };
    let mut file = file();

    let stored = apply(&mut file, &[later.encode(SEED)], &[], false).unwrap();

    assert!(stored.question("prod", &file.spec, None).is_some());
    assert_eq!(stored.question("prod", &file.spec, Some(&file.spec)), None);
}

#[test]
fn waiting_manifest_whose_defaults_would_refuse_the_writers_needs_a_confirmation() {
    let stored = apply(&mut file(), &[], &[], false).unwrap();
    let with = |api: Value| serde_json::from_value(spec(api, "chains")).unwrap();
    let plain = json!({ "tls": { "generate": false } });

    for (lost, waiting, needs_confirmation) in [
        (json!({ "disabled": true }), Value::Null, true),
        (plain.clone(), Value::Null, true),
        (plain.clone(), plain, false),
        (Value::Null, Value::Null, false),
    ] {
        let question = stored.question("prod", &with(lost.clone()), Some(&with(waiting)));
        assert_eq!(question.is_some(), needs_confirmation, "{lost}");
    }
}
