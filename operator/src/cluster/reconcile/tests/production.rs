//! Kills the operator after each of its writes while `production.yaml` is installed and changed.
//!
//! No crash may lose or change a token or key that clients, pods or backups already depend on.

use super::{
    recovery::{JOB, SECRETS, Setup, found},
    *,
};
use aws_lc_rs::digest::{SHA256, digest};
use cretoai_control::{
    api::{decode_base64, encode_base64},
    gateway::{CONFIG_PATH, LoadedConfig},
};
use cretoai_crds::{client_list::ClientList, safeguards::default_clients};
use cretoai_types::Hash;

const MANIFEST: &str = include_str!("../../../../../config/samples/production.yaml");
const SHIPPER: (&str, &str) = ("prod-client-shipper", "token");
const BACKUP_KEY: (&str, &str) = ("prod-backup-key", "CRETO_BACKUP_KEY");
/// The Secrets and keys that clients, pods or backups depend on.
const PUBLISHED: [(&str, &str); 11] = [
    SHIPPER,
    BACKUP_KEY,
    ("prod-client-auditor", "token"),
    ("prod-api-ca", "ca.key"),
    ("prod-api-ca", "ca.crt"),
    ("prod-api-seed", "seed"),
    ("prod-archiver", "seed"),
    ("prod-history", "seed"),
    ("prod-admin-key", "seed"),
    ("prod-control-key", "seed"),
    ("prod-gateway-key", "seed"),
];

/// A cluster with production defaults, whose Secrets are checked after every reconcile.
pub(super) struct Production {
    pub(super) setup: Setup,
    pub(super) nodes: Nodes,
    /// Every value that each of [`PUBLISHED`] has had.
    values: BTreeMap<(&'static str, &'static str), Vec<String>>,
    /// The values that the user has asked to rotate, and which may change once.
    pub(super) rotated: Vec<(&'static str, &'static str)>,
    /// The last content of the key ring, which holds all backup keys and may only grow.
    ring: String,
    /// The rules that the gateway reports.
    rules: Value,
    /// The number of writes from one kill to the next, if there are several.
    period: Option<usize>,
}

impl Production {
    pub(super) fn new() -> Self {
        let mut manifest: Value = serde_saphyr::from_str(MANIFEST).unwrap();
        // The imitated cluster has four pods.
        manifest["spec"]["replicas"] = json!(4);
        Self::with_spec(manifest["spec"].take())
    }

    pub(super) fn with_spec(spec: Value) -> Self {
        let server = Shared::default();
        let resource = Arc::new(resource(spec));
        server.lock().unwrap().has_defaults = true;
        server.lock().unwrap().objects.insert(CLUSTER.into(), json!(*resource));

        let crash_injector = Arc::clone(&server.lock().unwrap().crash_injector);
        let nodes = Nodes { version: "0.9.0", crash_injector, ..Nodes::new() };
        let setup = Setup { context: context(&server, &nodes), server, resource };
        Self {
            setup,
            nodes,
            values: BTreeMap::new(),
            rotated: Vec::new(),
            ring: String::new(),
            rules: json!({ "accessRecord": "bestEffort" }),
            period: None,
        }
    }

    /// Returns the value of a key in a Secret, in hex if it is not UTF-8.
    pub(super) fn text(&self, (secret, key): (&str, &str)) -> Option<String> {
        let bytes = decode_base64(self.setup.secret(secret)?[key].as_str()?)?;
        Some(String::from_utf8(bytes).unwrap_or_else(|error| hex::encode(error.as_bytes())))
    }

    /// Asserts that no published value has vanished or changed, that every token is admitted, and
    /// that the key ring has lost no key.
    fn check_invariants(&mut self) {
        let tokens = self.text(("prod-api-clients", "clients.toml")).unwrap_or_default();
        for key in PUBLISHED {
            let value = self.text(key);
            let values = self.values.entry(key).or_default();
            assert!(value.is_some() || values.is_empty(), "{key:?} vanished");
            values.extend(value);
            values.dedup();
            assert!(
                values.len() <= 1 + usize::from(self.rotated.contains(&key)),
                "{key:?} changed"
            );
            for token in values.iter().filter(|_| key.1 == "token") {
                let hash = hex::encode(digest(&SHA256, token.as_bytes()));
                assert!(tokens.contains(&hash), "{key:?} is not admitted");
            }
        }

        let ring = self.text(("prod-backup-keyring", "CRETO_BACKUP_OLD_KEYS")).unwrap_or_default();
        assert!(ring.starts_with(&self.ring), "the key ring lost a key");
        self.ring = ring;
    }

    /// Does the work of the gateway and of the search Job.
    fn run_pods(&self) {
        let file = self.text(("prod-api-clients", "clients.toml"));
        let tokens = Vec::from_iter(file.map(|file| Hash::of_bytes(file.as_bytes()).to_string()));
        let mut report =
            json!(LoadedConfig { tokens, protocol: Some(4), ..LoadedConfig::default() });
        report["rules"] = self.rules.clone();
        self.nodes.pod_reports.lock().unwrap().insert(CONFIG_PATH, report);

        let labels =
            crate::resources::gateway_managed_selector(&crate::names::Names::new("apps", "prod"));
        let running = json!([{ "name": "api", "state": { "running": {} } }]);
        let gateway = json!({
            "metadata": { "name": "gateway", "labels": labels },
            "status": { "podIP": "127.0.0.1", "containerStatuses": running },
        });
        self.setup.put("/api/v1/namespaces/apps/pods/gateway", gateway);

        if self.setup.get(JOB).is_some() {
            self.setup.end_search(0, &found(&[]));
        }
    }

    /// Completes `count` reconciles. Each has a new operator, so that every check is due.
    pub(super) async fn reconcile(&mut self, mut count: usize) {
        while count > 0 {
            let context = context(&self.setup.server, &self.nodes);
            tokio::select! {
                result = reconcile(Arc::clone(&self.setup.resource), context) => {
                    result.unwrap();
                    count -= 1;
                }
                () = self.nodes.crash_injector.crashed.notified() => {
                    let mut fatal = self.nodes.crash_injector.fatal.lock().unwrap();
                    *fatal = fatal.zip(self.period).map(|(last, period)| last + period);
                }
            }
            self.check_invariants();
            self.run_pods();
        }
    }

    pub(super) async fn bootstrap(&mut self) {
        self.reconcile(1).await;
        start_pods(&self.setup.server);
        self.reconcile(5).await;
    }

    /// Bootstraps the chain and saves its recovery file, after which it accepts writes.
    pub(super) async fn install(&mut self) {
        self.bootstrap().await;
        self.setup.save_recovery_file();
        self.reconcile(4).await;
    }

    /// Installs the cluster, then rotates a token and the backup key, and changes the bucket.
    /// Returns the paths of all objects at the end.
    async fn install_and_change(&mut self) -> Vec<String> {
        self.install().await;

        self.rotated = vec![SHIPPER, BACKUP_KEY];
        let mut spec = self.setup.get(CLUSTER).unwrap()["spec"].take();
        spec["api"]["clients"] = json!(default_clients());
        spec["api"]["clients"][0]["tokenGeneration"] = json!(1);
        spec["backup"]["destination"]["s3"]["bucket"] = json!("second");
        self.setup.edit_spec(&spec);
        let key = json!({ "data": { BACKUP_KEY.1: encode_base64(&[b'7'; 64]) } });
        self.setup.edit(&format!("{SECRETS}/{}", BACKUP_KEY.0), &key);
        self.reconcile(4).await;

        for (key, values) in &self.values {
            assert_eq!(values.len(), 1 + usize::from(self.rotated.contains(key)), "{key:?}");
        }
        assert_eq!(self.ring, self.values[&BACKUP_KEY].join("\n"));
        let archiver = self.setup.get("/apis/apps/v1/namespaces/apps/deployments/prod-archiver");
        assert!(archiver.unwrap().to_string().contains("s3.example.com/second"));

        let server = self.setup.server.lock().unwrap();
        // The name of the first backup ends with the chain ID, which is random.
        let paths = server.objects.keys().filter(|path| !path.contains("/events/"));
        paths.filter_map(|path| path.split("-first-").next()).map(str::to_owned).collect()
    }
}

#[tokio::test]
async fn no_kill_changes_a_published_token_or_key() {
    kill_after_each_write(Some(16)).await;
}

#[tokio::test]
#[ignore = "takes two minutes; `make suite NAME=platform` runs it"]
async fn no_single_kill_changes_a_published_token_or_key() {
    kill_after_each_write(None).await;
}

/// With a `period`, that many runs share the kills. Otherwise each kill has a run of its own.
async fn kill_after_each_write(period: Option<usize>) {
    let mut undisturbed = Production::new();
    let expected = undisturbed.install_and_change().await;
    let writes = *undisturbed.nodes.crash_injector.writes.lock().unwrap();
    assert!(writes > 90, "{writes}");

    for fatal in 1..=period.unwrap_or(writes) {
        println!("killed after write {fatal} of {writes}");
        let mut run = Production { period, ..Production::new() };
        *run.nodes.crash_injector.fatal.lock().unwrap() = Some(fatal);
        assert_eq!(run.install_and_change().await, expected);
    }
}

#[tokio::test]
async fn client_of_a_new_digest_topic_waits_for_the_rule_and_no_other_does() {
    let mut production = Production::new();
    production.install().await;

    let mut api = production.setup.get(CLUSTER).unwrap()["spec"]["api"].take();
    api["intake"] = json!({
        "topics": [{ "name": "patients", "digestOnly": true }],
        "saltSecretRef": { "name": "intake", "key": "salt" },
    });
    api["clients"] = json!(default_clients());
    for (name, topic) in [("clinic", "patients"), ("shop", "orders")] {
        let client = json!({ "name": name, "roles": ["submit"], "topics": [topic] });
        api["clients"].as_array_mut().unwrap().push(client);
    }
    production.setup.edit_spec(&json!({ "api": api }));

    for (topics, is_granted, reason) in
        [(json!([]), false, "WaitingForRule"), (json!(["patients"]), true, "Applied")]
    {
        production.rules["digestTopics"] = topics;
        production.reconcile(4).await;
        let tokens = production.text(("prod-api-clients", "clients.toml")).unwrap();
        let has_secret = |name| production.text((name, "token")).is_some();
        assert!(tokens.contains("orders") && has_secret("prod-client-shop"), "{tokens}");
        assert_eq!(
            [tokens.contains("patients"), has_secret("prod-client-clinic")],
            [is_granted; 2]
        );
        assert_eq!(production.setup.condition(condition::CREDENTIALS)[1], reason);
        // A restore takes its tokens from this list.
        let list = ClientList::decode(&production.text(("prod-api-clients", "list")).unwrap());
        let clinic = list.unwrap().clients.into_iter().find(|client| client.spec.name == "clinic");
        assert_eq!(json!(clinic.unwrap().spec.topics), json!(["patients"]));
    }
}
