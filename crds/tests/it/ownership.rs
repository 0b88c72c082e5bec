//! Tests how a restore hands its server-side apply ownership of the spec to the user's manifest.

use cretoai_crds::{
    CretoCluster,
    ownership::{fault, is_restorer, manifest_manager, owns, release},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use serde_json::{Value, json};

const FORMER: &str = r#"/f:spec/f:api/f:clients/k:{"name":"former"}"#;

fn entry(manager: &str, operation: &str, spec: &Value) -> ManagedFieldsEntry {
    let fields = json!({ "f:spec": spec });
    let entry = json!({ "manager": manager, "operation": operation, "fieldsV1": fields });
    serde_json::from_value(entry).unwrap()
}

/// A cluster that 0.3 restored, after `former` was removed from its manifest.
fn restored() -> CretoCluster {
    let clients = json!([{ "name": "former", "roles": ["submit"] }]);
    let spec = json!({ "replicas": 4, "api": { "clients": clients } });
    let mut cluster = CretoCluster::new("prod", serde_json::from_value(spec).unwrap());
    let created = json!({
        ".": {}, "f:replicas": {}, "f:bootstrap": { ".": {} },
        "f:api": { "f:clients": { r#"k:{"name":"former"}"#: { ".": {} } } },
    });
    cluster.metadata.managed_fields = Some(vec![
        entry("unknown", "Update", &created),
        entry("argocd-controller", "Apply", &json!({ "f:replicas": {} })),
    ]);
    cluster
}

#[test]
fn manifest_inherits_the_spec_but_not_the_restore_request() {
    let mut cluster = restored();
    assert!(fault(&cluster).unwrap().contains("release-fields prod"));

    let entries = cluster.metadata.managed_fields.take().unwrap();
    let released = release(&entries, is_restorer, manifest_manager(&entries));

    let [plugin, manifest] = released.as_slice() else { panic!("{released:?}") };
    assert_eq!(*plugin, entry("unknown", "Update", &json!({ "f:bootstrap": { ".": {} } })));
    assert!(owns(manifest, FORMER) && !owns(manifest, "/f:spec/f:bootstrap"));
    assert_eq!(release(&released, is_restorer, Some(manifest)), released);

    cluster.metadata.managed_fields = Some(released);
    assert_eq!(fault(&cluster), None);
}

#[test]
fn saved_manager_inherits_before_its_first_apply() {
    let entries = restored().metadata.managed_fields.unwrap();
    let released = release(&entries[..1], is_restorer, Some(&entries[1]));
    assert_eq!(released[1].manager.as_deref(), Some("argocd-controller"));
    assert_eq!(released[1].operation.as_deref(), Some("Apply"));
    assert!(owns(&released[1], FORMER));
}

#[test]
fn manifest_inherits_no_default_of_an_object_that_it_leaves_empty() {
    let history = json!({ ".": {}, "f:replicas": {} });
    let created = json!({ ".": {}, "f:backup": { "f:history": history, "f:schedule": {} } });
    let saved = entry("flux", "Apply", &json!({ "f:backup": { "f:history": {} } }));
    let released = release(&[entry("unknown", "Update", &created)], is_restorer, Some(&saved));
    assert!(owns(&released[0], "/f:spec/f:backup/f:schedule"));
    assert!(owns(&released[0], "/f:spec/f:backup/f:history"));
    assert!(!owns(&released[0], "/f:spec/f:backup/f:history/f:replicas"));
}

#[test]
fn client_without_an_owner_is_named_under_server_side_apply_only() {
    let mut cluster = restored();
    let entries = cluster.metadata.managed_fields.as_mut().unwrap();
    *entries = release(entries, is_restorer, None);
    assert!(fault(&cluster).unwrap().contains("no manifest: former"));
    cluster.metadata.managed_fields.as_mut().unwrap()[1].operation = Some("Update".into());
    assert_eq!(fault(&cluster), None);
}
