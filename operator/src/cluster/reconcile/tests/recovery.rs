//! Tests recovery: a manifest that is applied after a disaster, a lost Node, and deleted Secrets.
//!
//! A Job searches the bucket for earlier ledgers, so that an empty chain does not start unnoticed
//! in place of one that should be restored.

use super::*;
use cretoai_crds::{
    recovery_file::{ANNOTATION, Digests, References, digests},
    safeguards::resolve,
};

pub(super) const JOB: &str = "/apis/batch/v1/namespaces/apps/jobs/prod-ledgers";
pub(super) const SECRETS: &str = "/api/v1/namespaces/apps/secrets";

/// A fake API server with one CretoCluster, and an operator for it.
pub(super) struct Setup {
    pub(super) server: Shared,
    pub(super) resource: Arc<CretoCluster>,
    pub(super) context: Arc<Context>,
}

impl Setup {
    /// Returns a cluster with generated credentials, whose nodes of this version are attested.
    pub(super) async fn new(wait_for_restore: Option<bool>, version: &'static str) -> Self {
        let destination = json!({ "s3": { "bucket": "chains" } });
        let backup = json!({
            "destination": destination, "generateKey": true, "waitForRestore": wait_for_restore,
            "continuous": {},
        });
        let clients = json!([{ "name": "shipper", "roles": ["submit"] }]);
        let api = json!({ "tls": { "generate": true }, "clients": clients });
        let resource = resource(json!({ "replicas": 4, "api": api, "backup": backup }));

        let server = Shared::default();
        server.lock().unwrap().objects.insert(CLUSTER.into(), json!(resource));
        let context = context(&server, &Nodes { version, ..Nodes::new() });
        let setup = Self { server, resource: Arc::new(resource), context };

        setup.reconcile().await;
        start_pods(&setup.server);
        setup.reconcile().await;
        setup
    }

    /// Runs three full reconciles, each of which checks the credentials again.
    pub(super) async fn reconcile(&self) {
        for _ in 0..3 {
            self.context.changes.record("apps", "prod");
            self.context.checks.of("uid-1", |last| last.credentials_at = None);
            reconcile(Arc::clone(&self.resource), Arc::clone(&self.context)).await.unwrap();
        }
    }

    pub(super) fn get(&self, path: &str) -> Option<Value> {
        self.server.lock().unwrap().objects.get(path).cloned()
    }

    pub(super) fn put(&self, path: &str, object: Value) {
        self.server.lock().unwrap().objects.insert(path.into(), object);
    }

    pub(super) fn edit(&self, path: &str, patch: &Value) {
        merge(self.server.lock().unwrap().objects.get_mut(path).unwrap(), patch);
    }

    fn delete_secret(&self, name: &str) {
        self.server.lock().unwrap().objects.remove(&format!("{SECRETS}/{name}")).unwrap();
    }

    pub(super) fn secret(&self, name: &str) -> Option<Value> {
        self.get(&format!("{SECRETS}/{name}")).map(|secret| secret["data"].clone())
    }

    /// Annotates the CretoCluster as `kubectl creto recovery-file` does.
    pub(super) fn save_recovery_file(&self) {
        let annotations = json!({ ANNOTATION: json!(self.digests()).to_string() });
        self.edit(CLUSTER, &json!({ "metadata": { "annotations": annotations } }));
    }

    fn digests(&self) -> Digests {
        let spec = resolve(&serde_json::from_value(self.get(CLUSTER).unwrap()).unwrap()).portable;
        let names = References::of_bucket("prod", &spec).secrets;
        let secrets = names.iter().filter_map(|name| self.get(&format!("{SECRETS}/{name}")));
        let secrets = Vec::from_iter(secrets.map(|secret| serde_json::from_value(secret).unwrap()));
        digests("prod", &spec, &secrets, &[])
    }

    /// Returns the status, reason and message of a condition.
    pub(super) fn condition(&self, kind: &str) -> [String; 3] {
        let status = self.get(CLUSTER).unwrap()["status"].clone();
        let status: CretoClusterStatus = serde_json::from_value(status).unwrap();
        let found = status::find(&status.conditions, kind).unwrap().clone();
        [found.status, found.reason, found.message]
    }

    /// Ends the search for earlier ledgers with this exit code and termination message.
    pub(super) async fn finish_search(&self, code: i32, message: &str) {
        self.end_search(code, message);
        self.reconcile().await;
    }

    pub(super) fn edit_spec(&self, patch: &Value) {
        let generation = self.get(CLUSTER).unwrap()["metadata"]["generation"].as_i64().unwrap() + 1;
        self.edit(CLUSTER, &json!({ "metadata": { "generation": generation }, "spec": patch }));
    }

    /// Marks the search Job as finished, without a reconcile.
    pub(super) fn end_search(&self, code: i32, message: &str) {
        let kind = if code == 0 { "Complete" } else { "Failed" };
        self.edit(
            JOB,
            &json!({ "status": { "conditions": [{ "type": kind, "status": "True" }] } }),
        );

        let container = json!({
            "name": "backup", "image": "", "imageID": "", "ready": false, "restartCount": 0,
            "state": { "terminated": { "exitCode": code, "message": message } },
        });
        let labels = json!({ "batch.kubernetes.io/job-name": "prod-ledgers" });
        let pod = json!({
            "metadata": { "name": "search", "labels": labels },
            "status": { "phase": "Succeeded", "containerStatuses": [container] },
        });
        self.put("/api/v1/namespaces/apps/pods/search", pod);
    }
}

/// Returns the result of a search that has found these chains.
pub(super) fn found(chains: &[&str]) -> String {
    let ledger = |id: &&str| json!({ "chainId": id, "sequence": 9, "madeAt": "yesterday" });
    json!({ "ledgers": chains.iter().map(ledger).collect::<Vec<_>>(), "omitted": 0 }).to_string()
}

#[tokio::test]
async fn bootstrap_waits_beside_an_earlier_ledger_until_that_is_abandoned() {
    let setup = Setup::new(Some(true), "0.9.0").await;
    let old = "5a".repeat(32);
    setup.finish_search(0, &found(&[&old])).await;

    assert_eq!(setup.get(GENESIS), None);
    for kind in [condition::STALLED, condition::DEGRADED] {
        let [status, reason, message] = setup.condition(kind);
        assert_eq!([status, reason], ["True", "WaitingForRestore"]);
        assert!(message.contains(&old) && message.contains("restore --recovery-file"), "{message}");
    }
    for name in ["prod-backup-key", "prod-api-seed", "prod-api-ca"] {
        assert_eq!(setup.secret(name), None, "{name} would stand in the way of the saved one");
    }

    let spec = json!({ "backup": { "abandonedChains": [old] } });
    setup.edit(CLUSTER, &json!({ "metadata": { "generation": 2 }, "spec": spec }));
    setup.reconcile().await;
    assert!(setup.get(JOB).unwrap().to_string().contains(&format!("--except={old}")));
    assert_eq!(setup.get(GENESIS), None);

    setup.finish_search(0, &found(&[])).await;
    assert!(setup.get(GENESIS).is_some() && setup.secret("prod-backup-key").is_some());
    assert_eq!((&*setup.condition(condition::EARLIER_LEDGER)[0], setup.get(JOB)), ("False", None));
}

#[tokio::test]
async fn unreadable_bucket_delays_the_bootstrap_only_if_the_spec_asks_for_that() {
    for (waits, code, message) in [(true, 1, "403"), (true, 0, ""), (false, 1, "403")] {
        let setup = Setup::new(Some(waits), "0.9.0").await;
        setup.finish_search(code, message).await;
        assert_eq!(setup.get(GENESIS).is_none(), waits);
        assert_eq!(setup.condition(condition::EARLIER_LEDGER)[..2], ["Unknown", "CheckFailed"]);
    }
}

#[tokio::test]
async fn image_that_is_too_old_gets_no_job_and_no_genesis() {
    for waits in [true, false] {
        let setup = Setup::new(Some(waits), "0.8.0").await;
        assert_eq!((setup.get(JOB), setup.get(GENESIS)), (None, None));
        assert_eq!(setup.condition(condition::STALLED)[..2], ["True", "ImageTooOld"]);
    }
}

#[tokio::test]
async fn ledger_that_does_not_wait_starts_beside_an_earlier_one_and_is_degraded() {
    let setup = Setup::new(Some(false), "0.9.0").await;
    let old = "5a".repeat(32);
    assert!(setup.get(GENESIS).is_some());

    setup.finish_search(0, &found(&[&old])).await;
    let [status, _, message] = setup.condition(condition::EARLIER_LEDGER);
    assert!(status == "True" && message.contains(&old), "{message}");
    assert_eq!(setup.condition(condition::DEGRADED)[0], "True");
    assert!(events(&setup.server).iter().any(|event| event.starts_with("LedgerFound")));
}

#[tokio::test]
async fn lost_node_is_named_with_its_fix_until_it_returns() {
    let (server, _, resource, context) = settled().await;
    let setup = Setup { server, resource, context };
    let pod = "/api/v1/namespaces/apps/pods/prod-2";
    let node = "/api/v1/nodes/host-2";
    let ready = |status: &str| json!({ "conditions": [{ "type": "Ready", "status": status }] });
    let spec = json!({ "nodeName": "host-2", "containers": [] });

    setup.edit(pod, &json!({ "spec": spec, "status": ready("False") }));
    setup.put(node, json!({ "metadata": { "name": "host-2" }, "status": ready("Unknown") }));
    setup.reconcile().await;

    let [status, reason, message] = setup.condition(condition::DEGRADED);
    assert_eq!([status, reason], ["True", "HostLost"]);
    assert!(message.contains("kubectl taint node host-2") && message.contains("prod-2"));
    assert_ne!(setup.condition(condition::PROGRESSING)[1], "RollingOut");
    assert_eq!(setup.get(CLUSTER).unwrap()["status"]["lostNodes"], json!(["host-2"]));

    setup.edit(node, &json!({ "status": ready("True") }));
    setup.reconcile().await;
    assert!(!setup.get(CLUSTER).unwrap()["status"].to_string().contains("HostLost"));
}

#[tokio::test]
async fn deleted_secrets_are_rebuilt_with_the_same_content() {
    let setup = Setup::new(Some(false), "0.9.0").await;
    let check_archiver = async |generation: i64| {
        setup.edit(CLUSTER, &json!({ "metadata": { "generation": generation } }));
        setup.reconcile().await;
    };

    setup.save_recovery_file();
    check_archiver(2).await;
    let names = ["prod-api-seed", "prod-api-ca", "prod-api-clients", "prod-archiver"];
    let before = names.map(|name| setup.secret(name).unwrap());
    let saved = setup.digests();

    names.iter().for_each(|name| setup.delete_secret(name));
    check_archiver(3).await;

    assert_eq!(setup.digests(), saved, "the recovery file is outdated");
    for (name, before) in names.into_iter().zip(before) {
        let content = |data: Value| {
            if name == "prod-api-clients" { data["clients.toml"].clone() } else { data }
        };
        assert_eq!(content(setup.secret(name).unwrap()), content(before), "{name}");
    }
    let rebuilt =
        events(&setup.server).into_iter().filter(|event| event.starts_with("SecretRebuilt"));
    assert_eq!(rebuilt.count(), names.len());
}

#[tokio::test]
async fn deleted_key_ring_is_rebuilt_with_the_earlier_keys() {
    let setup = Setup::new(Some(false), "0.9.0").await;
    let with_one_key = setup.secret("prod-backup-keyring").unwrap();

    setup.delete_secret("prod-backup-key");
    setup.reconcile().await;
    let with_two_keys = setup.secret("prod-backup-keyring").unwrap();
    assert_ne!(with_two_keys, with_one_key);

    setup.delete_secret("prod-backup-keyring");
    setup.reconcile().await;
    assert_eq!(setup.secret("prod-backup-keyring").unwrap(), with_two_keys);
}

#[tokio::test]
async fn client_list_that_is_lost_with_its_copy_keeps_published_tokens_valid() {
    let setup = Setup::new(Some(false), "0.9.0").await;
    let labels =
        setup.get(&format!("{SECRETS}/prod-api-seed")).unwrap()["metadata"]["labels"].clone();
    // The token is "secret".
    let secret = json!({ "metadata": { "labels": labels }, "data": { "token": "c2VjcmV0" } });
    setup.put(&format!("{SECRETS}/prod-client-shipper"), secret);

    setup.delete_secret("prod-api-clients");
    setup.delete_secret("prod-api-clients-copy");
    setup.reconcile().await;

    let list = setup.secret("prod-api-clients").unwrap()["list"].clone();
    let list = cretoai_control::api::decode_base64(list.as_str().unwrap()).unwrap();
    let retiring =
        r#""retiring":["2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b"]"#;
    assert!(String::from_utf8(list).unwrap().contains(retiring));
    assert!(events(&setup.server).iter().any(|event| event.starts_with("SecretLost")));
}
