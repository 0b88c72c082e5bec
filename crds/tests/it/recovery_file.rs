//! Tests of the module `recovery_file`.

use cretoai_crds::recovery_file::{Digests, digests, outdated};
use serde_json::{Value, json};

fn digests_with(replicas: i32, bucket: &str, waits: Option<bool>) -> Digests {
    let destination = json!({ "s3": { "bucket": bucket } });
    let backup = json!({ "destination": destination, "waitForRestore": waits });
    let storage = json!({ "size": format!("{replicas}Gi") });
    let spec = json!({ "replicas": replicas, "storage": storage, "backup": backup });
    digests(&serde_json::from_value(spec).unwrap(), &[], &[])
}

#[test]
fn scaling_keeps_the_file_current_and_another_destination_outdates_it() {
    let saved = digests_with(4, "chains", None);
    assert!(outdated(&saved, &digests_with(7, "chains", Some(true))).is_empty());
    assert_eq!(outdated(&saved, &digests_with(4, "other", None)), ["spec"]);
}

#[test]
fn new_value_of_a_label_keeps_the_file_current_and_a_new_key_outdates_it() {
    let labelled = |labels: Value| {
        let spec = json!({ "replicas": 4, "inheritedMetadata": { "labels": labels } });
        digests(&serde_json::from_value(spec).unwrap(), &[], &[])
    };
    let saved = labelled(json!({ "version": "1" }));
    assert!(outdated(&saved, &labelled(json!({ "version": "2" }))).is_empty());
    assert_eq!(outdated(&saved, &labelled(json!({ "version": "1", "team": "a" }))), ["spec"]);
}

#[test]
fn file_of_an_earlier_release_stays_current_until_the_spec_changes() {
    let mut saved = digests_with(4, "chains", None);
    saved.retain(|part, _| part == "spec");
    assert!(outdated(&saved, &digests_with(4, "chains", Some(true))).is_empty());
    assert_eq!(outdated(&saved, &digests_with(4, "other", None)), ["spec"]);
}
