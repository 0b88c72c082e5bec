//! Removes the settings that a restored copy of a cluster must not inherit.
//!
//! A rehearsal, or a restore under another name, runs beside the original. Some settings make other
//! systems act on the cluster's behalf. For example, an annotation can ask a replicator to copy a
//! client's Secret into the namespace of the shippers, the programs that send logs to the ledger.
//! The copy's Secret has the same name, so the real shippers would then write to the copy, and lose
//! their events when it is deleted.
//!
//! `copy/inherited.txt` lists every other field of the spec. A test fails for a field that is in
//! neither list, so that whoever adds one has to decide.

use cretoai_crds::{CretoClusterSpec, GatewayService};
use std::mem::take;

/// Resets one field, and returns whether it was set.
type Reset = fn(&mut CretoClusterSpec) -> bool;

/// The fields that act outside the cluster's namespace.
const OUTWARD: [(&str, Reset); 6] = [
    // The Service's settings can publish a DNS name, for example, under which clients would then
    // reach both the original and the copy.
    ("api.service", |spec| {
        spec.api.as_mut().is_some_and(|api| take(&mut api.service) != GatewayService::default())
    }),
    ("api.clients.secretAnnotations", |spec| {
        let clients = spec.api.iter_mut().flat_map(|api| api.clients.iter_mut().flatten());
        clients.map(|client| take(&mut client.secret_annotations).len()).sum::<usize>() > 0
    }),
    // These reach every Secret and Service, so they can do the same as the two above.
    ("inheritedMetadata.annotations", |spec| {
        !take(&mut spec.inherited_metadata.annotations).is_empty()
    }),
    // The copy would write to the anchor log that the original has taken over. That is the log of
    // the chain's hashes which outside witnesses sign.
    ("backup.continuous.anchoring.takeOverFrom", |spec| {
        let continuous = spec.backup.as_mut().and_then(|backup| backup.continuous.as_mut());
        let anchoring = continuous.and_then(|continuous| continuous.anchoring.as_mut());
        anchoring.is_some_and(|anchoring| anchoring.take_over_from.take().is_some())
    }),
    // The copy would use up the name under which the witnesses expect the original's log.
    ("backup.continuous.anchoring.origin", |spec| {
        let continuous = spec.backup.as_mut().and_then(|backup| backup.continuous.as_mut());
        let anchoring = continuous.and_then(|continuous| continuous.anchoring.as_mut());
        anchoring.is_some_and(|anchoring| anchoring.origin.take().is_some())
    }),
    // This setting also expires the records of the chains that a restored chain continues. The copy
    // continues the original, so it would delete the original's records from the bucket.
    ("backup.records.expireAncestors", |spec| {
        let records = spec.backup.as_mut().and_then(|backup| backup.records.as_mut());
        records.is_some_and(|records| records.expire_ancestors.take() == Some(true))
    }),
];

/// Removes the settings that act outside the namespace, and tells the user which ones were set.
pub(super) fn detach(spec: &mut CretoClusterSpec) {
    for (field, reset) in OUTWARD {
        if reset(spec) {
            eprintln!("the copy does not inherit spec.{field}, which acts outside its namespace");
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::{Value, json};
    use std::collections::BTreeSet;

    /// Kubernetes defines the fields below these, and they only size and place pods.
    const NATIVE: [&str; 4] = ["affinity", "resources", "tolerations", "topologySpreadConstraints"];

    /// Adds the path of each field in `schema` to `fields`, apart from the outward ones.
    fn collect_fields(schema: &Value, prefix: &str, fields: &mut BTreeSet<String>) {
        let schema = schema.get("items").unwrap_or(schema);
        for (name, child) in schema["properties"].as_object().into_iter().flatten() {
            let path = format!("{prefix}{name}");
            if OUTWARD.iter().any(|(outward, _)| *outward == path) {
                continue;
            }
            if !NATIVE.contains(&name.as_str()) {
                collect_fields(child, &format!("{path}."), fields);
            }
            fields.insert(path);
        }
    }

    #[test]
    fn every_field_of_the_spec_is_either_inherited_or_outward() {
        let crd = json!(cretoai_crds::crd().unwrap());
        let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
        let mut fields = BTreeSet::new();
        collect_fields(spec, "", &mut fields);

        let lines = include_str!("copy/inherited.txt").lines();
        let objects = lines.filter(|line| !line.starts_with('#')).map(|line| line.split_once(':'));
        let inherited: BTreeSet<String> = objects
            .map(Option::unwrap)
            .flat_map(|(object, names)| {
                names.split_whitespace().map(move |name| format!("{object}.{name}"))
            })
            .map(|path| path.trim_start_matches("spec.").to_owned())
            .collect();

        let undecided: Vec<_> = fields.symmetric_difference(&inherited).collect();
        assert!(undecided.is_empty(), "may a copy inherit these fields? {undecided:?}");
    }

    #[test]
    fn copy_loses_each_outward_setting_and_nothing_else() {
        let spec = |outward: bool| -> CretoClusterSpec {
            let replicate = if outward { json!({ "replicate-to": "logging" }) } else { json!({}) };
            let client =
                json!({ "name": "a", "roles": ["submit"], "secretAnnotations": replicate });
            let service = if outward { json!({ "type": "LoadBalancer" }) } else { json!({}) };
            let take_over_from = outward.then(|| "ab".repeat(32));
            let anchoring = json!({
                "keySecret": "k", "witnesses": [], "takeOverFrom": take_over_from,
                "origin": outward.then_some("west"),
            });
            serde_json::from_value(json!({
                "replicas": 4,
                "api": { "clients": [client, client], "service": service },
                "inheritedMetadata": { "labels": { "team": "a" }, "annotations": replicate },
                "backup": {
                    "destination": { "s3": { "bucket": "chains" } },
                    "continuous": { "anchoring": anchoring },
                    "records": { "maxAgeDays": 9, "expireAncestors": outward.then_some(true) },
                },
            }))
            .unwrap()
        };

        let mut copy = spec(true);
        detach(&mut copy);

        assert_eq!(copy, spec(false));
    }
}
