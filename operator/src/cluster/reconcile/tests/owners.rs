//! Tests the operator of one of a chain's four owners, each of which runs its own validators.
//!
//! The owners exchange files through the ceremony ConfigMap: an offer with each owner's keys,
//! signatures for the genesis that starts the chain, and reconfigurations (`.order`) with their
//! approvals. The operator signs another owner's document only once a person names it in
//! `spec.members`.

use super::{nodes::Nodes, *};
use crate::testing::{key, offer};
use cretoai_control::{
    api::{decode_base64, encode_base64},
    keys::MlDsa87,
};
use cretoai_crds::PROTOCOL_VERSION;
use cretoai_types::{
    AdminPolicy, AdminSignatures, Approval, Change, Epoch, GENESIS_PROTOCOL, Genesis, Hash, NodeId,
    Offer, PROTOCOL, Reconfig, SignedGenesis, SignedReconfig, Verifier, decode, encode,
};

const CEREMONY: &str = "/api/v1/namespaces/apps/configmaps/prod-ceremony";

/// Sets how many validators this owner has, and `spec.members`.
fn set_members(server: &Shared, replicas: u32, members: Value) {
    let mut server = server.lock().unwrap();
    let object = server.objects.get_mut(CLUSTER).unwrap();
    object["spec"]["replicas"] = json!(replicas);
    object["spec"]["members"] = members;
}

/// Reads a file that the owners exchange.
fn read(server: &Shared, name: &str) -> Option<Vec<u8>> {
    let server = server.lock().unwrap();
    let text = server.objects.get(CEREMONY)?["data"][name].as_str()?.to_string();
    decode_base64(&text)
}

/// Writes a file that the owners exchange.
fn write(server: &Shared, name: &str, bytes: &[u8]) {
    let mut server = server.lock().unwrap();
    server.objects.get_mut(CEREMONY).unwrap()["data"][name] = json!(encode_base64(bytes));
}

/// An owner whose ceremony ConfigMap has its own offer, and those of three other owners.
struct Founders {
    server: Shared,
    nodes: Nodes,
    resource: Arc<CretoCluster>,
    context: Arc<Context>,
    offers: Vec<Offer>,
}

impl Founders {
    async fn new() -> Self {
        let (server, resource) = begin();
        set_members(&server, 1, json!({ "chain": "trade" }));
        let resource = Arc::new(resource);
        let mut nodes = Nodes::new();
        // The nodes of the others sign for the next epoch, too.
        nodes.keys.extend([201, 211, 221].map(key));
        let context = context(&server, &nodes);
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
        start_pod(&server, 0);
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();

        let mut offers = vec![decode(&read(&server, "prod.offer").expect("an offer")).unwrap()];
        for (owner, seed) in [("bob", 200), ("carol", 210), ("dave", 220)] {
            let offer = offer(owner, seed, 1);
            write(&server, &format!("{owner}.offer"), &encode(&offer));
            offers.push(offer);
        }
        Self { server, nodes, resource, context, offers }
    }
}

#[tokio::test]
async fn an_operator_signs_the_genesis_of_four_owners() {
    let Founders { server, nodes, resource, context, offers } = Founders::new().await;
    let file = |name: &str| read(&server, name);
    let put = |name: &str, bytes: &[u8]| write(&server, name, bytes);
    let reconcile_once = || async {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    };

    let genesis = Genesis::of_owners(&offers, &MlDsa87).unwrap();
    let id = genesis.chain_id().to_string();
    reconcile_once().await;
    assert!(file("prod.signature").is_none(), "nobody approved the chain");

    set_members(&server, 1, json!({ "chain": "trade", "sign": id }));
    reconcile_once().await;
    let ours: AdminSignatures = decode(&file("prod.signature").expect("a signature")).unwrap();
    assert_eq!(ours.len(), 1);
    assert!(file("bob.offer").is_some() && file("prod.offer").is_some(), "the files stay");
    assert!(!server.lock().unwrap().objects.contains_key(GENESIS), "one of four is too few");

    for (owner, seed) in [("bob", 200), ("carol", 210)] {
        let signature = genesis.admins.sign(&genesis.signing_message(), &[&key(seed)]);
        put(&format!("{owner}.signature"), &encode(&signature));
    }
    reconcile_once().await;
    assert!(server.lock().unwrap().objects.contains_key(GENESIS));
    let received = nodes.genesis.lock().unwrap().clone().expect("the node has it");
    assert_eq!((&received.genesis, genesis.protocol), (&genesis, PROTOCOL));
}

#[tokio::test]
async fn an_operator_signs_the_orders_of_an_older_chain_of_four_owners() {
    let Founders { server, nodes, resource, context, offers } = Founders::new().await;
    let spec = |replicas: u32, sign: Option<&str>| {
        set_members(&server, replicas, json!({ "chain": "trade", "sign": sign }));
    };
    let file = |name: &str| read(&server, name);
    let put = |name: &str, bytes: &[u8]| write(&server, name, bytes);
    let reconcile_once = || async {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    };

    let newest = Genesis::of_owners(&offers, &MlDsa87).unwrap();
    let genesis = Genesis { protocol: GENESIS_PROTOCOL, ..newest };
    let signed = SignedGenesis::sign(genesis.clone(), &[&key(200), &key(210), &key(220)]);
    put("bob.genesis", &signed.encode());
    spec(1, Some(&genesis.chain_id().to_string()));
    reconcile_once().await;
    reconcile_once().await;

    // Bob requests a reconfiguration, and a person approves it.
    let chain = genesis.chain_id();
    let policy = &genesis.admins;
    let valid_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap() + 600_000;
    let reconfig = Reconfig::new(Epoch(0), valid_ms, Change::Remove { id: NodeId(0) });
    let message = reconfig.signing_message(chain);
    put("bob.order", &encode(&SignedReconfig::new(reconfig, chain, policy, &[&key(200)])));
    reconcile_once().await;
    assert!(file("prod.approval").is_none(), "nobody approved the order");
    spec(1, Some(&Hash::of_bytes(&message).to_string()));
    reconcile_once().await;
    let ours: Approval = decode(&file("prod.approval").expect("a signature")).unwrap();
    let [(position, signature)] = &ours.admins[..] else { panic!("{ours:?}") };
    assert!(MlDsa87.verify(&policy.keys[usize::from(*position)], &message, signature));
    assert!(ours.consents.is_empty(), "a node that leaves need not agree");

    // Bob asks for a higher protocol version. Enough owners have signed, and every validator has to
    // agree.
    *nodes.newer.lock().unwrap() = 1;
    let protocol = GENESIS_PROTOCOL + 1;
    let reconfig = Reconfig::new(Epoch(0), valid_ms, Change::Upgrade { protocol });
    let message = reconfig.signing_message(chain);
    let consent = reconfig.consent_message(chain, None);
    let admins = [200, 210, 220].map(key);
    let signed =
        SignedReconfig::new(reconfig, chain, policy, &[&admins[0], &admins[1], &admins[2]]);
    put("bob.order", &encode(&signed));
    spec(1, Some(&Hash::of_bytes(&message).to_string()));
    reconcile_once().await;
    let ours: Approval = decode(&file("prod.approval").expect("a signature")).unwrap();
    let ([_], [agreed]) = (&ours.admins[..], &ours.consents[..]) else { panic!("{ours:?}") };
    assert!(MlDsa87.verify(nodes.keys[0].public_key(), &consent, agreed));

    // This owner asks for the same.
    let annotations = json!({ PROTOCOL_VERSION: protocol.to_string() });
    server.lock().unwrap().objects.get_mut(CLUSTER).unwrap()["metadata"]["annotations"] =
        annotations;
    reconcile_once().await;
    let request: SignedReconfig = decode(&file("prod.order").expect("an order")).unwrap();
    let message = request.reconfig.signing_message(chain);
    for (owner, seed) in [("bob", 200), ("carol", 210), ("dave", 220)] {
        assert_eq!(nodes.protocol(), GENESIS_PROTOCOL, "{owner}'s validator has not agreed");
        let admins = policy.sign(&message, &[&key(seed)]);
        let consents = vec![key(seed + 1).sign(&consent)];
        put(&format!("{owner}.approval"), &encode(&Approval { admins, consents }));
        reconcile_once().await;
    }
    assert_eq!(nodes.protocol(), protocol);
    reconcile_once().await;

    // This owner admits a fifth one.
    let erin = offer("erin", 230, 1);
    put("erin.offer", &encode(&erin));
    let id = erin.admin.fingerprint().to_string();
    set_members(&server, 1, json!({ "chain": "trade", "admits": id }));
    reconcile_once().await;
    let request: SignedReconfig = decode(&file("prod.order").expect("an order")).unwrap();
    let Change::RotateAdmins(next) = &request.reconfig.change else { panic!("{request:?}") };
    let message = request.reconfig.signing_message(chain);
    for (owner, seed) in [("bob", 200), ("carol", 210)] {
        let approval = Approval { admins: policy.sign(&message, &[&key(seed)]), consents: vec![] };
        put(&format!("{owner}.approval"), &encode(&approval));
    }
    let message = request.reconfig.consent_message(chain, None);
    let approval = Approval { admins: vec![], consents: vec![key(230).sign(&message)] };
    put("erin.approval", &encode(&approval));
    assert_eq!(nodes.admins(), *policy);
    reconcile_once().await;
    let policy = nodes.admins();
    assert_eq!((&policy, policy.required, policy.keys.len()), (next, 4, 5));

    // This owner wants another validator.
    spec(2, None);
    reconcile_once().await;
    start_pod(&server, 1);
    for _ in 0..3 {
        reconcile_once().await;
    }
    let request: SignedReconfig = decode(&file("prod.order").expect("an order")).unwrap();
    assert!(matches!(&request.reconfig.change, Change::Add { name, .. } if name == "prod-1"));
    let message = request.reconfig.signing_message(chain);
    let error = policy.verify(&message, &request.admins, &MlDsa87).unwrap_err();
    assert_eq!((error.valid, error.required), (1, 4));
    assert_eq!(server.lock().unwrap().objects[CLUSTER]["status"]["epoch"], 2);
}

#[tokio::test]
async fn an_operator_takes_the_genesis_of_a_living_chain_and_agrees_to_be_admitted() {
    let (server, resource) = begin();
    set_members(&server, 1, json!({ "chain": "trade" }));
    let nodes = Nodes::new();
    let resource = Arc::new(resource);
    let context = context(&server, &nodes);
    let reconcile_once = || async {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    };

    reconcile_once().await;
    start_pod(&server, 0);
    reconcile_once().await;
    let ours: Offer = decode(&read(&server, "prod.offer").expect("an offer")).unwrap();

    let founders = [("bob", 200), ("carol", 210), ("dave", 220)];
    let offers = founders.map(|(owner, seed)| offer(owner, seed, 1));
    let genesis = Genesis::of_owners(&offers, &MlDsa87).unwrap();
    let chain = genesis.chain_id();
    let policy = genesis.admins.clone();
    let signed = SignedGenesis::sign(genesis, &[&key(200), &key(210), &key(220)]);
    write(&server, "bob.genesis", &signed.encode());
    reconcile_once().await;
    assert!(!server.lock().unwrap().objects.contains_key(GENESIS), "nobody approved the chain");

    set_members(&server, 1, json!({ "chain": "trade", "sign": chain.to_string() }));
    for _ in 0..2 {
        reconcile_once().await;
    }
    assert!(server.lock().unwrap().objects.contains_key(GENESIS));
    assert_eq!(nodes.genesis.lock().unwrap().as_ref(), Some(&signed));
    let request: SignedReconfig = decode(&read(&server, "prod.order").expect("an order")).unwrap();
    let message = request.reconfig.signing_message(chain);
    assert!(MlDsa87.verify(&ours.admin, &message, &request.admins[0].1));

    let keys = [policy.keys.clone(), vec![ours.admin.clone()]].concat();
    let change = Change::RotateAdmins(AdminPolicy::of_owners(keys));
    let valid_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap() + 600_000;
    let reconfig = Reconfig::new(Epoch(7), valid_ms, change);
    let message = reconfig.consent_message(chain, None);
    let reconfig = SignedReconfig::new(reconfig, chain, &policy, &[&key(200)]);
    write(&server, "bob.order", &encode(&reconfig));
    reconcile_once().await;
    let agreed: Approval = decode(&read(&server, "prod.approval").expect("a consent")).unwrap();
    let ([], [agreed]) = (&agreed.admins[..], &agreed.consents[..]) else { panic!("{agreed:?}") };
    assert!(MlDsa87.verify(&ours.admin, &message, agreed), "in an epoch not known here");
}
