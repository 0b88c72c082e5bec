//! Tests the CEL rules of backup destinations, their locations, and which one a restore reads.

use cretoai_crds::{CretoBackupStatus, CretoCluster, Destination, crd};
use kube_cel::Validator;
use serde_json::{Value, json};

fn rejection(backup: &Value, old: Option<&Value>) -> Option<String> {
    let cluster = |backup: &Value| {
        let spec = serde_json::from_value(json!({ "replicas": 4, "backup": backup })).unwrap();
        json!(CretoCluster::new("prod", spec))
    };
    let crd = json!(crd().unwrap());
    let schema = crd.pointer("/spec/versions/0/schema/openAPIV3Schema").unwrap().to_string();
    // The API server binds an optional `oldSelf` as a CEL optional, this validator as a nullable.
    let schema = schema.replace("oldSelf.hasValue()", "oldSelf != null");
    // It also lacks `type()`. The quantities of these tests are strings.
    let schema = schema.replace("type(self['memory']) == int", "false");
    let schema = &serde_json::from_str(&schema.replace("oldSelf.value()", "oldSelf")).unwrap();
    let result = Validator::new().validate(schema, &cluster(backup), old.map(cluster).as_ref());
    result.err().map(|errors| errors.to_string())
}

fn s3(bucket: &str, endpoint: &str) -> Value {
    json!({ "destination": { "s3": { "bucket": bucket, "endpoint": endpoint } } })
}

#[test]
fn path_in_bucket_or_bucket_in_endpoint_is_rejected_unless_already_stored() {
    let good = s3("chains", "https://s3.example.com");
    for bad in [
        s3("chains/sub", "https://s3.example.com"),
        s3("s3://chains", "https://s3.example.com"),
        s3("chains", "https://s3.example.com/chains"),
        s3("chains", "https://s3.example.com:9000/chains/sub/"),
    ] {
        for old in [None, Some(&good)] {
            let message = rejection(&bad, old).unwrap();
            assert!(message.contains("s3.prefix"), "{bad}: {message}");
        }
        let mut edited = bad.clone();
        edited["suspend"] = json!(true);
        assert_eq!(rejection(&edited, Some(&bad)), None, "{bad}");
    }
    for endpoint in ["https://chains", "https://chains/", "https://example.com/storage/v1/s3"] {
        assert_eq!(rejection(&s3("chains", endpoint), None), None, "{endpoint}");
    }
}

#[test]
fn destination_has_exactly_one_valid_store() {
    let azure = |account: &str| json!({ "account": account, "container": "chains" });
    let gcs = |bucket: &str| json!({ "bucket": bucket });
    for (destination, fix) in [
        (json!({ "azure": azure("ledger") }), None),
        (json!({ "gcs": gcs("chains") }), None),
        (json!({}), Some("exactly one")),
        (json!({ "azure": azure("ledger"), "gcs": gcs("chains") }), Some("exactly one")),
        (json!({ "azure": azure("ledger.blob") }), Some("name alone")),
        (json!({ "gcs": gcs("gs://chains") }), Some("prefix")),
    ] {
        let message = rejection(&json!({ "destination": destination }), None);
        assert_eq!(message.is_some(), fix.is_some(), "{destination}: {message:?}");
        assert!(
            message.zip(fix).is_none_or(|(message, fix)| message.contains(fix)),
            "{destination}"
        );
    }
}

#[test]
fn env_cannot_override_the_operators_variables() {
    let mut backup = s3("chains", "https://s3.example.com");
    for (name, is_refused) in [("HTTPS_PROXY", false), ("CRETO_BACKUP_CONFIRMED", true)] {
        backup["env"] = json!([{ "name": name, "value": "x" }]);
        assert_eq!(rejection(&backup, None).is_some(), is_refused, "{name}");
    }
}

fn destination(value: Value) -> Destination {
    serde_json::from_value(value).unwrap()
}

#[test]
fn place_names_store_bucket_and_prefix() {
    for (value, location) in [
        (json!({ "s3": { "bucket": "b", "prefix": "p" } }), "s3://b/p"),
        (json!({ "s3": { "bucket": "b", "endpoint": "http://s/" } }), "http://s/b"),
        (json!({ "azure": { "account": "a", "container": "c", "prefix": "p" } }), "az://a/c/p"),
        (json!({ "gcs": { "bucket": "b" } }), "gs://b"),
    ] {
        assert_eq!(destination(value).location(), location);
    }
}

#[test]
fn backup_is_restored_from_its_own_location_with_its_own_key() {
    let at = |bucket: &str, credentials: &str, key: &str| {
        let s3 = json!({ "bucket": bucket, "credentialsSecret": credentials });
        destination(json!({ "s3": s3, "encryptionSecret": key }))
    };
    let own = at("first", "old", "old");
    let moved = at("second", "new", "new");
    let mut status = CretoBackupStatus {
        place: Some(own.location()),
        destination: Some(own.clone()),
        ..CretoBackupStatus::default()
    };

    assert_eq!(status.source(Some(&moved)).as_ref(), Some(&own));
    assert_eq!(status.source(None).as_ref(), Some(&own));
    assert_eq!(status.source(Some(&at("first", "new", "new"))), Some(at("first", "new", "old")));

    status.destination = None;
    assert_eq!(status.source(Some(&moved)), None);
    assert_eq!(status.source(Some(&own)), Some(own));
}
