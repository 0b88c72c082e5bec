//! Tests an admin key that the user supplies, in a Secret or behind an HTTP signer.
//!
//! The admin key signs the genesis that starts the chain, and every reconfiguration ("order" in the
//! test names) of its validators or admins.

use super::{nodes::Nodes, *};
use crate::testing::key;
use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::HeaderMap,
    response::{IntoResponse, Response as Reply},
    routing::post,
};
use cretoai_control::api::encode_base64;
use cretoai_types::AdminPolicy;
use tokio::net::TcpListener;

/// Each byte of the admin key's seed.
const SEED: u8 = 70;
const TOKEN: &str = "known-to-the-signer-alone";

/// The behaviour of a signer.
#[derive(Clone, Copy, Debug)]
enum Behavior {
    Signs,
    SignsInBase64,
    HasAnotherKey,
    NeverResponds,
    Refuses,
    SendsTooMuch,
}

type Signer = Arc<Mutex<Behavior>>;

/// Responds as a signing service in front of a KMS would.
async fn reply(State(signer): State<Signer>, headers: HeaderMap, message: Bytes) -> Reply {
    assert_eq!(headers["authorization"], format!("Bearer {TOKEN}"));
    let behavior = *signer.lock().unwrap();
    let signed_by = |seed: u8| key(seed).sign(&message).as_bytes().to_vec();
    match behavior {
        Behavior::Signs => signed_by(SEED).into_response(),
        Behavior::SignsInBase64 => encode_base64(&signed_by(SEED)).into_response(),
        Behavior::HasAnotherKey => signed_by(SEED + 1).into_response(),
        Behavior::NeverResponds => std::future::pending().await,
        // Some servers repeat the request, and the token with it.
        Behavior::Refuses => (StatusCode::FORBIDDEN, format!("{headers:?}")).into_response(),
        Behavior::SendsTooMuch => vec![7_u8; 1 << 20].into_response(),
    }
}

/// Starts a signer, and returns what `spec.keys.admin` says about it.
async fn start(signer: &Signer) -> Value {
    let router = Router::new().route("/keys/prod", post(reply)).with_state(Arc::clone(signer));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/keys/prod", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    let public_key = encode_base64(key(SEED).public_key().as_bytes());
    json!({ "signer": { "url": url, "publicKey": public_key, "tokenSecret": "kms" } })
}

/// A cluster whose admin key the user supplies.
struct UserKeyCluster {
    server: Shared,
    nodes: Nodes,
    resource: Arc<CretoCluster>,
    context: Arc<Context>,
}

impl UserKeyCluster {
    fn begin(admin: Value) -> Self {
        let (server, resource) = begin();
        server.lock().unwrap().objects.get_mut(CLUSTER).unwrap()["spec"]["keys"]["admin"] = admin;
        let nodes = Nodes::new();
        let context = context(&server, &nodes);
        let cluster = Self { server, nodes, resource: Arc::new(resource), context };
        cluster.make_secret("kms", "CRETO_SIGNER_TOKEN", TOKEN.as_bytes());
        cluster
    }

    fn make_secret(&self, name: &str, field: &str, value: &[u8]) {
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name },
            "data": { field: encode_base64(value) },
        });
        let path = format!("/api/v1/namespaces/apps/secrets/{name}");
        self.server.lock().unwrap().objects.insert(path, secret);
    }

    async fn reconcile_times(&self, count: usize) {
        for _ in 0..count {
            reconcile(Arc::clone(&self.resource), Arc::clone(&self.context)).await.unwrap();
        }
    }

    /// Sets the number of validators, and reconciles.
    async fn scale(&self, replicas: usize, generation: u64) {
        {
            let mut server = self.server.lock().unwrap();
            let object = server.objects.get_mut(CLUSTER).unwrap();
            object["spec"]["replicas"] = json!(replicas);
            object["metadata"]["generation"] = json!(generation);
        }
        self.reconcile_times(1).await;
    }

    /// Sets `spec.keys.admin`, and reconciles.
    async fn set_admin_key(&self, admin: Value, generation: u64) {
        {
            let mut server = self.server.lock().unwrap();
            let object = server.objects.get_mut(CLUSTER).unwrap();
            object["spec"]["keys"]["admin"] = admin;
            object["metadata"]["generation"] = json!(generation);
        }
        self.reconcile_times(1).await;
    }

    /// Returns true if there is an object at `path`.
    fn has(&self, path: &str) -> bool {
        self.server.lock().unwrap().objects.contains_key(path)
    }

    fn status(&self) -> String {
        self.server.lock().unwrap().objects[CLUSTER]["status"].to_string()
    }

    /// Asserts that the chain is bootstrapped, with the supplied key as its only admin key.
    fn assert_bootstrapped(&self) {
        let genesis = self.nodes.genesis.lock().unwrap();
        let admins = &genesis.as_ref().expect("a genesis").genesis.admins;
        assert_eq!(*admins, AdminPolicy::one(key(SEED).public_key().clone()));
        assert!(!self.has(SECRET), "the operator makes no admin key");
    }
}

#[tokio::test]
async fn a_signer_that_gives_no_signature_is_told_and_asked_again() {
    for (behavior, expected) in [
        (Behavior::SignsInBase64, "its response has 6172 bytes"),
        (Behavior::HasAnotherKey, "does not verify"),
        (Behavior::NeverResponds, " within "),
        (Behavior::Refuses, "it responded with 403 Forbidden"),
        (Behavior::SendsTooMuch, "length limit exceeded"),
    ] {
        let signer = Arc::new(Mutex::new(behavior));
        let mut cluster = UserKeyCluster::begin(start(&signer).await);

        cluster.reconcile_times(1).await;
        start_pods(&cluster.server);
        cluster.reconcile_times(2).await;

        let status = cluster.status();
        assert!(
            status.contains("/keys/prod") && status.contains(expected),
            "{behavior:?}: {status}"
        );
        assert!(!status.contains(TOKEN), "{status}");
        assert!(cluster.has(SET) && !cluster.has(GENESIS), "{behavior:?}");

        *signer.lock().unwrap() = Behavior::Signs;
        // A restarted operator has no backoff.
        cluster.context = context(&cluster.server, &cluster.nodes);
        cluster.reconcile_times(2).await;
        cluster.assert_bootstrapped();
    }
}

#[tokio::test]
async fn a_signer_signs_orders_and_pods_are_replaced_while_it_does_not() {
    let signer = Arc::new(Mutex::new(Behavior::Signs));
    let cluster = UserKeyCluster::begin(start(&signer).await);
    cluster.reconcile_times(1).await;
    start_pods(&cluster.server);
    cluster.reconcile_times(3).await;
    cluster.assert_bootstrapped();

    cluster.scale(5, 2).await;
    start_pod(&cluster.server, 4);
    cluster.reconcile_times(4).await;
    let status = cluster.status();
    assert!(status.contains("\"epoch\":1"), "the signer signs orders, too: {status}");

    *signer.lock().unwrap() = Behavior::Refuses;
    cluster.scale(4, 3).await;
    cluster.reconcile_times(3).await;
    let status = cluster.status();
    assert!(status.contains("403 Forbidden"), "{status}");
    let is_replaced =
        replaces_outdated_pod(&cluster.server, &cluster.resource, &cluster.context).await;
    assert!(is_replaced, "{}", cluster.status());
}

#[tokio::test]
async fn the_secret_that_the_user_names_holds_the_admin_key_and_is_never_written() {
    let cluster = UserKeyCluster::begin(json!({ "secretName": "ours" }));
    cluster.reconcile_times(1).await;
    let status = cluster.status();
    assert!(status.contains("AdminKeyMissing") && status.contains("Secret ours"), "{status}");

    cluster.make_secret("ours", "seed", &[SEED; 32]);
    cluster.reconcile_times(1).await;
    start_pods(&cluster.server);
    cluster.reconcile_times(3).await;
    cluster.assert_bootstrapped();
    let writes = cluster.server.lock().unwrap().writes();
    assert!(writes.iter().all(|(_, path)| !path.contains("/secrets/")), "{writes:?}");
}

#[tokio::test]
async fn a_living_chain_takes_the_next_admin_key_from_the_hand_of_the_one_before() {
    let cluster = UserKeyCluster::begin(json!({ "secretName": "ours" }));
    cluster.make_secret("ours", "seed", &[SEED; 32]);
    cluster.reconcile_times(1).await;
    start_pods(&cluster.server);
    cluster.reconcile_times(3).await;
    cluster.assert_bootstrapped();
    let policy = |seed| AdminPolicy::one(key(seed).public_key().clone());

    cluster.make_secret("next", "seed", &[SEED + 1; 32]);
    cluster.set_admin_key(json!({ "secretName": "next" }), 2).await;
    assert!(cluster.status().contains("AdminKeyWrong"), "{}", cluster.status());
    cluster.set_admin_key(json!({ "secretName": "next", "replaces": "next" }), 3).await;
    let status = cluster.status();
    assert!(status.contains("Secret next, which spec.keys.admin.replaces names"), "{status}");
    for (expected, seed) in [("present admin key", SEED), ("it has", SEED + 1)] {
        let fingerprint = key(seed).public_key().fingerprint();
        assert!(status.contains(&format!("{expected} {fingerprint}")), "{status}");
    }
    assert_eq!(cluster.nodes.admins(), policy(SEED));

    cluster.set_admin_key(json!({ "secretName": "next", "replaces": "ours" }), 4).await;
    assert_eq!(cluster.nodes.admins(), policy(SEED + 1), "{}", cluster.status());

    // From now on the new key signs, and the former one is not needed.
    let ours = "/api/v1/namespaces/apps/secrets/ours";
    assert!(cluster.server.lock().unwrap().objects.remove(ours).is_some());
    cluster.scale(5, 5).await;
    start_pod(&cluster.server, 4);
    cluster.reconcile_times(6).await;
    let status = cluster.status();
    assert!(status.contains("\"epoch\":2") && !status.contains("AdminKey"), "{status}");
}

#[tokio::test]
async fn a_key_behind_a_signer_signs_for_the_next_one() {
    let signer = Arc::new(Mutex::new(Behavior::Signs));
    let mut admin = start(&signer).await;
    let cluster = UserKeyCluster::begin(admin.clone());
    cluster.reconcile_times(1).await;
    start_pods(&cluster.server);
    cluster.reconcile_times(3).await;
    cluster.assert_bootstrapped();

    cluster.make_secret("next", "seed", &[SEED + 1; 32]);
    let next = |signer: &Value| json!({ "secretName": "next", "replacesSigner": signer });
    *signer.lock().unwrap() = Behavior::Refuses;
    cluster.set_admin_key(next(&admin["signer"]), 2).await;
    let status = cluster.status();
    assert!(status.contains("AdminKeyWrong") && status.contains("403 Forbidden"), "{status}");
    assert!(!status.contains(TOKEN), "{status}");

    *signer.lock().unwrap() = Behavior::Signs;
    let correct_signer = admin["signer"].clone();
    admin["signer"]["publicKey"] = json!(encode_base64(key(SEED + 2).public_key().as_bytes()));
    cluster.set_admin_key(next(&admin["signer"]), 3).await;
    let status = cluster.status();
    assert!(status.contains("its publicKey is another"), "{status}");

    cluster.set_admin_key(next(&correct_signer), 4).await;
    let expected = AdminPolicy::one(key(SEED + 1).public_key().clone());
    assert_eq!(cluster.nodes.admins(), expected, "{}", cluster.status());
}
