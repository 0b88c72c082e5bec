//! Tests the fields of the spec that delete data or make it durable.
//!
//! `deletion.json` pairs specs with the settings that each program gets from them.
//! `e2e/local/test_deletion.py` runs the real programs with those settings, so the two tests
//! together cover the path from a field to what is deleted.

use super::plain;
use crate::{
    cluster::plan::components::expiry,
    resources::backup::{deployments, jobs::Source},
    testing::{builder, cluster, objects_of, settings},
};
use cretoai_types::Hash;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the arguments of a workload's container, and its variables as `NAME=value`.
fn inputs(workload: &Value) -> BTreeSet<String> {
    let container = &workload["spec"]["template"]["spec"]["containers"][0];
    let arguments: Vec<String> = serde_json::from_value(container["args"].clone()).unwrap();
    let variables = container["env"].as_array().unwrap().iter();
    let variables = variables
        .filter_map(|set| Some(format!("{}={}", set["name"].as_str()?, set["value"].as_str()?)));
    variables.chain(arguments).collect()
}

/// Returns the settings of each program, for a running cluster whose spec has these `fields`.
fn render(fields: &Value) -> BTreeMap<&'static str, BTreeSet<String>> {
    let mut spec = plain();
    spec["backup"]["continuous"] = json!({});
    for (section, fields) in fields.as_object().unwrap() {
        for (name, value) in fields.as_object().unwrap() {
            spec[section][name] = value.clone();
        }
    }

    let mut cluster = cluster(spec);
    let settings = settings();
    cluster.status.version = Some("0.9.0".into());
    cluster.status.protocol_version = Some(2);

    let builder = builder(&cluster, &settings);
    let backup = cluster.spec.backup.as_ref().unwrap();
    let expiry = expiry::max_age_days(&cluster)
        .map_or_else(Vec::new, |days| expiry::setting(&cluster, days, &[]).unwrap());
    let continuous = cluster.continuous().unwrap();
    let hashes = (Hash::ZERO, Hash::ZERO);
    let archiver = deployments::archiver(&builder, continuous, hashes, &expiry, None);
    let source = Source { pod: String::new(), address: ([0; 4], 0).into(), key: String::new() };
    let objects = objects_of(&cluster);
    let config = objects.values().find_map(|object| object["data"]["node.toml"].as_str());

    BTreeMap::from([
        ("archive", inputs(archiver[0].object.as_ref().unwrap())),
        ("create", inputs(&json!(builder.upload(0, &source)))),
        ("verify", inputs(&json!(builder.verify(0, "id", "cc", Some(&backup.retention))))),
        ("restore", inputs(&json!(builder.restore(&[], &[])))),
        ("node", config.unwrap().lines().map(str::to_owned).collect()),
    ])
}

#[test]
fn fields_become_the_settings_with_which_the_real_programs_are_tested() {
    let cases: Value = serde_json::from_str(include_str!("deletion.json")).unwrap();
    let defaults = render(&json!({}));

    for (name, case) in cases.as_object().unwrap() {
        for (program, rendered) in render(&case["spec"]) {
            let listed = case[program].as_array().into_iter().flatten();
            let listed = BTreeSet::from_iter(listed.map(|text| text.as_str().unwrap().to_owned()));
            assert!(listed.is_subset(&rendered), "{name}: {program} gets {rendered:?}");

            let added = &rendered - &defaults[program];
            assert!(added.is_subset(&listed), "{name}: {program} gets {added:?}");
        }
    }
}
