//! Tests a minimal manifest with all its defaults, and the safeguards that keep a running ledger
//! from losing a protection because a later spec omits it.
//!
//! A new ledger accepts no writes until its backup key is saved with `kubectl creto recovery-file`.

use super::{
    production::Production,
    recovery::{SECRETS, Setup},
    *,
};
use cretoai_control::api::decode_base64;
use cretoai_crds::{client_list::ClientList, stored_settings::StoredSettings};

const GATEWAY: &str = "/apis/apps/v1/namespaces/apps/deployments/prod-api";
const ARCHIVER: &str = "/apis/apps/v1/namespaces/apps/deployments/prod-archiver";
const CRON_JOB: &str = "/apis/batch/v1/namespaces/apps/cronjobs/prod-backup";
const BACKUP_KEY: (&str, &str) = ("prod-backup-key", "CRETO_BACKUP_KEY");

fn short_spec() -> Value {
    json!({ "replicas": 4, "backup": { "destination": { "s3": { "bucket": "chains" } } } })
}

/// Returns a ledger that was installed with `spec`. Its recovery file is not saved.
async fn installed(spec: Value) -> Production {
    let mut ledger = Production::with_spec(spec);
    ledger.bootstrap().await;
    ledger.setup.finish_rollout();
    ledger.reconcile(1).await;
    ledger
}

/// Returns a ledger that was installed with `spec`, and accepts writes.
async fn running(spec: Value) -> Production {
    let mut ledger = installed(spec).await;
    ledger.setup.save_recovery_file();
    ledger.reconcile(3).await;
    ledger.setup.finish_rollout();
    ledger.reconcile(1).await;
    ledger
}

impl Setup {
    /// Reports all pods of the gateway as ready, and as made from its newest template.
    fn finish_rollout(&self) {
        let status = json!({ "replicas": 2, "readyReplicas": 2, "updatedReplicas": 2 });
        if self.get(GATEWAY).is_some() {
            self.edit(GATEWAY, &json!({ "status": status }));
        }
    }

    fn has_variable(&self, path: &str, name: &str) -> bool {
        self.get(path).unwrap().to_string().contains(&format!("\"name\":\"{name}\""))
    }

    /// Deletes the CretoCluster with what it owns, and creates one with `spec`.
    fn create_again(&self, spec: Value) {
        let objects = &mut self.server.lock().unwrap().objects;
        objects.retain(|path, _| !path.contains("/deployments/"));
        objects.insert(CLUSTER.into(), json!(resource(spec)));
    }
}

#[tokio::test]
async fn new_ledger_refuses_writes_and_uploads_nothing_until_its_key_is_saved() {
    let mut ledger = installed(short_spec()).await;
    let setup = &ledger.setup;

    assert_eq!(setup.condition(condition::QUORUM)[0], "True");
    let [status, reason, message] = setup.condition(condition::READY);
    assert_eq!([status, reason], ["False", "KeyNotSaved"]);
    assert!(message.contains("`kubectl creto recovery-file prod -n apps`"), "{message}");
    assert_eq!(setup.condition(condition::BACKUP)[..2], ["False", "KeyNotSaved"]);
    assert!(setup.has_variable(GATEWAY, "CRETO_UNSAVED_KEY"));
    assert_eq!(setup.get(ARCHIVER), None);
    assert_eq!(setup.get(CRON_JOB).unwrap()["spec"]["suspend"], true);

    setup.save_recovery_file();
    ledger.reconcile(2).await;
    let setup = &ledger.setup;
    assert!(!setup.has_variable(GATEWAY, "CRETO_UNSAVED_KEY"));
    assert_eq!(setup.condition(condition::READY)[0], "False", "the old pods still refuse");
    setup.finish_rollout();
    ledger.reconcile(1).await;

    let setup = &ledger.setup;
    assert_eq!(setup.condition(condition::READY)[0], "True");
    for variable in ["CRETO_TOKENS", "CRETO_TLS_KEY", "CRETO_ACCESS_RECORD", "CRETO_FENCE"] {
        assert!(setup.has_variable(GATEWAY, variable), "{variable}");
    }
    assert!(!setup.has_variable(GATEWAY, "CRETO_ANONYMOUS"));
    assert!(setup.has_variable(ARCHIVER, BACKUP_KEY.1));
    assert!(!setup.has_variable(ARCHIVER, "CRETO_BACKUP_ALLOW_PLAINTEXT"));
    let schedule = &setup.get(CRON_JOB).unwrap()["spec"];
    assert_eq!((&schedule["schedule"], &schedule["suspend"]), (&json!("0 2 * * *"), &json!(false)));
}

#[tokio::test]
async fn unencrypted_ledger_goes_on_as_it_is_until_its_generated_key_is_saved() {
    let mut spec = short_spec();
    spec["backup"]["generateKey"] = json!(false);
    let mut ledger = installed(spec).await;

    ledger.setup.edit_spec(&json!({ "backup": { "generateKey": null } }));
    ledger.reconcile(3).await;
    assert!(ledger.text(BACKUP_KEY).is_some());
    assert!(!ledger.setup.has_variable(GATEWAY, "CRETO_UNSAVED_KEY"));
    assert!(!ledger.setup.has_variable(ARCHIVER, BACKUP_KEY.1));

    ledger.setup.save_recovery_file();
    ledger.reconcile(3).await;
    assert!(ledger.setup.has_variable(ARCHIVER, BACKUP_KEY.1));
}

#[tokio::test]
async fn key_that_replaces_a_deleted_one_is_used_only_once_it_is_saved() {
    let mut ledger = running(short_spec()).await;
    let in_use = ledger.text(BACKUP_KEY);

    let path = format!("{SECRETS}/{}", BACKUP_KEY.0);
    ledger.setup.server.lock().unwrap().objects.remove(&path);
    ledger.rotated.push(BACKUP_KEY);
    ledger.reconcile(3).await;

    let next = ledger.text((BACKUP_KEY.0, "CRETO_BACKUP_NEXT_KEY"));
    assert_eq!(ledger.text(BACKUP_KEY), in_use);
    assert!(next.is_some() && next != in_use);
    assert_eq!(ledger.setup.condition(condition::RECOVERY_FILE)[1], "KeyNotSaved");

    ledger.setup.save_recovery_file();
    ledger.reconcile(3).await;
    assert_eq!(ledger.text(BACKUP_KEY), next);
    assert_eq!(ledger.setup.condition(condition::RECOVERY_FILE)[1], "Saved");
}

#[tokio::test]
async fn resource_that_is_created_again_cannot_leave_out_what_protected_its_volumes() {
    let mut secured = short_spec();
    secured["api"] = json!({
        "clients": [{ "name": "shipper", "roles": ["submit"], "topics": ["patients"] }],
        "intake": {
            "topics": [{ "name": "patients", "digestOnly": true }],
            "saltSecretRef": { "name": "intake", "key": "salt" },
        },
    });
    let mut ledger = running(secured.clone()).await;

    ledger.setup.create_again(short_spec());
    ledger.reconcile(2).await;
    let [status, reason, message] = ledger.setup.condition(condition::DEGRADED);
    assert_eq!([status, reason], ["True", "InvalidSpec"]);
    assert!(message.contains("spec.api.clients") && message.contains("patients"), "{message}");
    assert_eq!(ledger.setup.get(GATEWAY), None);

    ledger.setup.create_again(secured);
    ledger.reconcile(3).await;
    assert!(ledger.setup.has_variable(GATEWAY, "CRETO_INTAKE_DIGEST_TOPICS"));
    assert!(!ledger.setup.has_variable(GATEWAY, "CRETO_UNSAVED_KEY"), "a running ledger waits");
}

#[tokio::test]
async fn upgraded_ledger_stays_open_and_is_degraded_until_its_spec_decides() {
    let mut ledger = installed(json!({ "replicas": 4, "api": { "disabled": true } })).await;
    let as_before = json!({ "spec": { "api": null }, "status": { "safeguards": null } });
    ledger.setup.edit(CLUSTER, &as_before);
    ledger.reconcile(3).await;

    let [status, reason, message] = ledger.setup.condition(condition::DEGRADED);
    assert_eq!([status, reason], ["True", "Undecided"]);
    for line in ["spec.api.disabled: true", "spec.api.anonymous: false"] {
        assert!(message.contains(line), "{message}");
    }
    assert_eq!(ledger.setup.condition(condition::READY)[0], "True");
    assert_eq!(ledger.setup.get(GATEWAY), None);

    ledger.setup.edit_spec(&json!({ "api": { "disabled": true } }));
    ledger.reconcile(1).await;
    assert_eq!(ledger.setup.condition(condition::DEGRADED)[0], "False");
}

#[tokio::test]
async fn later_settings_reach_the_client_list_and_leave_the_recovery_file_current() {
    let mut ledger = running(short_spec()).await;
    let salt = json!({ "metadata": { "name": "intake" }, "data": { "salt": "c2FsdA==" } });
    ledger.setup.put(&format!("{SECRETS}/intake"), salt);
    let intake = json!({
        "topics": [{ "name": "patients", "digestOnly": true }],
        "saltSecretRef": { "name": "intake", "key": "salt" },
    });
    let archiver = ledger.setup.get(ARCHIVER).unwrap()["spec"].take();

    let later = json!({ "api": { "intake": intake }, "backup": { "retention": { "count": 30 } } });
    ledger.setup.edit_spec(&later);
    ledger.reconcile(2).await;

    assert_eq!(ledger.setup.condition(condition::RECOVERY_FILE)[1], "Saved");
    assert_ne!(
        ledger.setup.get(ARCHIVER).unwrap()["spec"],
        archiver,
        "it stores the list at start"
    );

    // The only other copy of a deleted Secret stays.
    let list = ledger.text(("prod-api-clients", "list")).unwrap();
    ledger.setup.server.lock().unwrap().objects.remove(&format!("{SECRETS}/intake"));
    ledger.reconcile(1).await;
    assert_eq!(ledger.text(("prod-api-clients", "list")).unwrap(), list);

    let seed = ledger.setup.secret("prod-api-seed").unwrap()["seed"].take();
    let seed = decode_base64(seed.as_str().unwrap()).unwrap();
    let encrypted = ClientList::verify(&list, &seed).unwrap().settings.unwrap();
    let settings = StoredSettings::decrypt(&encrypted, &seed).unwrap();
    assert_eq!(settings.spec.digest_topics(), ["patients"]);
    assert_eq!(settings.spec.backup.unwrap().retention.count, 30);
    assert_eq!(json!(settings.secrets[0].data), json!({ "salt": "c2FsdA==" }));
    for path in [ARCHIVER, GATEWAY] {
        assert!(!ledger.setup.get(path).unwrap().to_string().contains("prod-api-seed"), "{path}");
    }
}

#[tokio::test]
async fn retained_chain_without_a_record_is_adopted_only_by_a_spec_that_states_its_access() {
    let open = json!({ "replicas": 4, "api": { "disabled": true } });
    let mut ledger = installed(open.clone()).await;
    let unrecorded = json!({ "metadata": { "annotations": { crate::names::SAFEGUARDS: null } } });
    ledger.setup.edit(GENESIS, &unrecorded);

    ledger.setup.create_again(json!({ "replicas": 4 }));
    ledger.reconcile(1).await;
    let [_, reason, message] = ledger.setup.condition(condition::DEGRADED);
    assert!(reason == "InvalidSpec" && message.contains("spec.api.disabled: true"), "{message}");

    ledger.setup.create_again(open);
    ledger.reconcile(2).await;
    assert_eq!(ledger.setup.condition(condition::READY)[0], "True");
}
