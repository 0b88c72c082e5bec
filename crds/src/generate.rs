//! Generates the CustomResourceDefinitions and the other files that `crdgen` writes.
//!
//! kube-rs derives the schemas. This module then adds the bounds and rules that the derive cannot
//! express, and keeps each definition small enough for `kubectl apply`.

use crate::{CretoBackup, CretoCluster};
use anyhow::{Context, Result, ensure};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt;
use serde_json::{Value, json};

/// The most bytes of a definition as compact JSON. `kubectl apply` keeps that form in an annotation,
/// and all annotations together may have 256 KiB.
const MAX_JSON_BYTES: usize = 240 * 1024;

/// Kubernetes' own pattern of quantities.
const QUANTITY: &str = concat!(
    r"^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))",
    r"(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$"
);

/// Keeps Argo CD and Flux from deleting a definition, which would delete every ledger.
const NEVER_PRUNE: [(&str, &str); 2] = [
    ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
    ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
];

const HEADER: &str = "# Generated from crds/src by `make crds`. Do not edit.\n";

/// Returns the CustomResourceDefinition of CretoCluster.
///
/// Kubernetes' own types in it (affinity, tolerations) come without their descriptions, which
/// `kubectl explain pod.spec` shows: with them the definition would be five times as large.
///
/// # Errors
/// If a type has no JSON form, which the tests exclude.
pub fn crd() -> Result<CustomResourceDefinition> {
    let mut crd =
        serde_json::to_value(CretoCluster::crd()).context("CretoCluster has no JSON form")?;
    let spec = crd
        .pointer_mut("/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties")
        .context("the CRD has no spec")?;
    for kubernetes_type in [
        "/affinity",
        "/topologySpreadConstraints",
        "/podTemplate/properties/tolerations",
        "/placement/properties/gateway/properties/tolerations",
        "/placement/properties/archiver/properties/tolerations",
        "/placement/properties/history/properties/tolerations",
        "/placement/properties/jobs/properties/tolerations",
    ] {
        let schema = spec
            .pointer_mut(kubernetes_type)
            .with_context(|| format!("the CRD lacks {kubernetes_type}"))?;
        // Only the children lose their descriptions, so the field keeps the one from our spec.
        for key in ["properties", "items"] {
            if let Some(children) = schema.get_mut(key) {
                drop_descriptions(children);
            }
        }
    }

    let schema = crd
        .pointer_mut("/spec/versions/0/schema/openAPIV3Schema")
        .context("the CRD has no schema")?;
    tighten_schema(schema);

    // These CEL rules refuse an edit that leaves out a field which protects the ledger, such as
    // `spec.backup`. They go at the root, because a field's own rules do not run once it is absent.
    let rules =
        schema["x-kubernetes-validations"].as_array_mut().context("the CRD has no rules")?;
    rules.extend(crate::safeguards::omission_rules().iter().map(|rule| json!(rule)));
    set_default_status(&mut crd)?;
    serde_json::from_value(crd).context("the CRD does not read back")
}

/// Returns the CustomResourceDefinition of CretoBackup.
///
/// # Errors
/// If a type has no JSON form, which the tests exclude.
pub fn backup_crd() -> Result<CustomResourceDefinition> {
    let mut crd =
        serde_json::to_value(CretoBackup::crd()).context("CretoBackup has no JSON form")?;
    tighten_schema(&mut crd);
    set_default_status(&mut crd)?;
    serde_json::from_value(crd).context("the CRD does not read back")
}

/// Defaults the status to `observedGeneration: -1` until the operator writes one. Flux and other
/// tools that wait by kstatus treat a resource without a status as ready.
fn set_default_status(crd: &mut Value) -> Result<()> {
    let status = crd
        .pointer_mut("/spec/versions/0/schema/openAPIV3Schema/properties/status")
        .and_then(Value::as_object_mut)
        .context("the CRD has no status")?;
    status.insert("default".into(), json!({ "observedGeneration": -1 }));
    Ok(())
}

/// Adds bounds to each int32 and a pattern to each quantity.
///
/// The API server ignores the format int32 and accepts any text as a quantity. It would thus store
/// what the operator cannot read, or what Kubernetes rejects only later.
fn tighten_schema(schema: &mut Value) {
    match schema {
        Value::Object(map) => {
            if map.get("format").and_then(Value::as_str) == Some("int32") {
                map.entry("minimum").or_insert_with(|| json!(i32::MIN));
                map.entry("maximum").or_insert_with(|| json!(i32::MAX));
            }
            // k8s-openapi inlines the schema of a quantity, so only its long description marks it.
            let is_quantity = map
                .get("description")
                .and_then(Value::as_str)
                .is_some_and(|text| text.starts_with("Quantity is a fixed-point"));
            if is_quantity {
                map.insert("description".into(), json!("A quantity, such as 500m or 1Gi."));
                map.insert("pattern".into(), json!(QUANTITY));
            }
            map.values_mut().for_each(tighten_schema);
        }
        Value::Array(values) => values.iter_mut().for_each(tighten_schema),
        _ => {}
    }
}

/// Removes the key `description` wherever it is text. A property of that name is an object, and
/// stays.
fn drop_descriptions(schema: &mut Value) {
    match schema {
        Value::Object(map) => {
            map.retain(|key, value| !(key == "description" && value.is_string()));
            map.values_mut().for_each(drop_descriptions);
        }
        Value::Array(values) => values.iter_mut().for_each(drop_descriptions),
        _ => {}
    }
}

/// Returns the generated files: path below the root of the repository, and content.
///
/// # Errors
/// If a definition is too large for `kubectl apply`, or Helm would take part of it for a template.
pub fn files() -> Result<Vec<(String, String)>> {
    let mut files = Vec::new();
    for mut crd in [crd()?, backup_crd()?] {
        let annotations = crd.metadata.annotations.get_or_insert_default();
        annotations.extend(NEVER_PRUNE.map(|(key, value)| (key.into(), value.into())));
        let name = format!("{}.yaml", crd.spec.names.plural);
        files.push((format!("crds/yaml/{name}"), to_yaml(&crd)?));
        // Two charts have the definition. The operator's chart installs it only on request.
        let yaml = chart_yaml(crd)?;
        let optional = ["{{- if (.Values.crds).install }}\n", &yaml, "{{- end }}\n"].concat();
        files.push((format!("charts/creto-crds/templates/{name}"), yaml));
        files.push((format!("charts/creto-operator/templates/crds/{name}"), optional));
    }

    files.push(("docs/reference/conditions.md".into(), crate::conditions::reference()));
    Ok(files)
}

/// Returns the chart's YAML, with an annotation by which `helm uninstall` keeps the definition.
fn chart_yaml(mut crd: CustomResourceDefinition) -> Result<String> {
    crd.metadata
        .annotations
        .get_or_insert_default()
        .insert("helm.sh/resource-policy".into(), "keep".into());
    let yaml = to_yaml(&crd)?;
    ensure!(
        !yaml.contains("{{"),
        "the generated YAML holds `{{{{`, which Helm would take for a template"
    );
    Ok(yaml)
}

/// Serializes `crd`, and checks that it parses back unchanged and fits the size limit.
fn to_yaml(crd: &CustomResourceDefinition) -> Result<String> {
    let value = serde_json::to_value(crd).context("the CRD has no JSON form")?;
    let yaml =
        format!("{HEADER}{}", serde_saphyr::to_string(&value).context("the CRD has no YAML form")?);

    let parsed: Value =
        serde_saphyr::from_str(&yaml).context("the generated YAML does not parse")?;
    ensure!(json!(parsed) == value, "the generated YAML reads back as something else");

    let bytes = value.to_string().len();
    ensure!(
        bytes <= MAX_JSON_BYTES,
        "the definition has {bytes} bytes of JSON, of at most {MAX_JSON_BYTES}"
    );
    Ok(yaml)
}
