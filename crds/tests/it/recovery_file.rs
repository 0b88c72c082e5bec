//! Tests which changes outdate a recovery file (the keys and credentials that open the backup
//! bucket), and how the bucket keeps the other settings.

use cretoai_crds::{
    CretoCluster, CretoClusterSpec,
    recovery_file::{DESTINATION, Digests, References, digests, outdated, with_next_key},
    safeguards::resolve,
    stored_settings::StoredSettings,
};
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

fn short_spec() -> Value {
    let s3 = json!({ "bucket": "chains", "credentialsSecret": "bucket" });
    json!({ "replicas": 4, "backup": { "destination": { "s3": s3 } } })
}

fn portable(spec: Value) -> CretoClusterSpec {
    resolve(&CretoCluster::new("prod", serde_json::from_value(spec).unwrap())).portable
}

fn secret(name: &str, data: Value) -> Secret {
    serde_json::from_value(json!({ "metadata": { "name": name }, "data": data })).unwrap()
}

fn digests_of(spec: Value, secrets: &[Secret]) -> Digests {
    digests("prod", &portable(spec), secrets, &[])
}

fn with_salt() -> Value {
    let mut spec = short_spec();
    spec["api"] = json!({ "intake": { "saltSecretRef": { "name": "intake", "key": "salt" } } });
    spec
}

#[test]
fn settings_that_the_bucket_keeps_leave_the_file_current() {
    let saved = digests_of(short_spec(), &[]);
    let mut later = with_salt();
    later["replicas"] = json!(7);
    later["image"] = json!("node:next");
    later["backup"]["retention"] = json!({ "count": 30 });
    let salt = secret("intake", json!({ "salt": "c2FsdA==" }));
    assert_eq!(outdated(&saved, &digests_of(later, &[salt])), [""; 0]);
}

#[test]
fn address_credentials_and_each_key_outdate_the_file() {
    let mut moved = short_spec();
    moved["backup"]["destination"]["s3"]["bucket"] = json!("other");
    assert_eq!(outdated(&digests_of(short_spec(), &[]), &digests_of(moved, &[])), [DESTINATION]);

    for name in ["bucket", "prod-backup-key", "prod-backup-keyring", "prod-api-seed"] {
        let with = |value| digests_of(short_spec(), &[secret(name, json!({ "key": value }))]);
        assert_eq!(outdated(&with("b2xk"), &with("bmV3")), [format!("Secret {name}")]);
    }
}

#[test]
fn file_with_the_next_key_stays_current_once_that_is_in_use() {
    let key = |data| secret("prod-backup-key", data);
    let staged = key(json!({ "CRETO_BACKUP_KEY": "b2xk", "CRETO_BACKUP_NEXT_KEY": "bmV3" }));
    let in_use = key(json!({ "CRETO_BACKUP_KEY": "bmV3", "CRETO_BACKUP_NEXT_KEY": "" }));
    assert_eq!(with_next_key(&staged), key(json!({ "CRETO_BACKUP_KEY": "bmV3" })));
    assert_eq!(digests_of(short_spec(), &[staged]), digests_of(short_spec(), &[in_use]));
}

#[test]
fn bucket_keeps_the_named_secrets_and_none_that_opens_it() {
    let stored = References::stored("prod", &portable(with_salt()));
    assert_eq!(Vec::from_iter(stored.secrets), ["intake", "prod-api-ca"]);
}

#[test]
fn stored_settings_are_unreadable_without_the_seed_and_equal_while_unchanged() {
    let settings = StoredSettings {
        spec: portable(with_salt()),
        secrets: vec![secret("intake", json!({ "salt": "c2FsdA==" }))],
        config_maps: Vec::new(),
    };
    let mut encrypted = settings.encrypt(b"seed").unwrap();
    assert!(!String::from_utf8_lossy(&encrypted.0).contains("intake"));
    assert_eq!(settings.encrypt(b"seed").unwrap(), encrypted);
    assert_eq!(StoredSettings::decrypt(&encrypted, b"seed").unwrap(), settings);

    assert!(StoredSettings::decrypt(&encrypted, b"another seed").is_err());
    encrypted.0[0] ^= 1;
    assert!(StoredSettings::decrypt(&encrypted, b"seed").is_err());
}
