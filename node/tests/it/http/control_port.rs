//! Port 9000: attestation, the genesis, and orders of the admin.

use super::*;
use crate::transport::impersonating;
use cretoai_control::api::CONTROL_ALPN;
use cretoai_test_support::poll::until_true;
use std::io::{Read, Write};

fn genesis(admin: &SecretKey, members: &[(&str, &SecretKey)], created_ms: u64) -> SignedGenesis {
    let members = members
        .iter()
        .map(|(name, key)| GenesisMember {
            name: (*name).into(),
            key: key.public_key().clone(),
            proof: key.sign(&Genesis::possession_message("chain", name)),
        })
        .collect();
    let admins = AdminPolicy::one(admin.public_key().clone());
    SignedGenesis::sign(Genesis::new("chain", admins, members, created_ms), &[admin])
}

#[tokio::test]
async fn a_node_is_attested_and_takes_one_genesis_and_never_another() {
    let ports = ports(None).await;
    // The admins of the chain are other people than the operator of the node.
    let (node, admin, other) = (key(0), key(202), key(201));
    let client = ControlClient::new(&key(200)).unwrap();
    let (public, attestation) = client.attest(ports.control, &[4; 32], "chain").await.unwrap();
    let agreed = Genesis::possession_message("chain", "prod-0");
    assert!(MlDsa87.verify(&public, &agreed, &attestation.possession_signature().unwrap()));
    assert_eq!(public, *node.public_key());
    assert_eq!(
        (attestation.pod_name.as_str(), attestation.pod_uid.as_str(), attestation.chain_id),
        ("prod-0", "uid-0", None)
    );
    let status = client.status(ports.control, &public).await.unwrap();
    assert_eq!((status.role, status.ready), (Role::Waiting, false));
    let unborn = post(ports.clients, "/v1/payloads", OCTETS, b"x").await;
    assert_eq!(unborn.error().0, 503);
    assert!(unborn.header("retry-after").is_some());
    assert_eq!(get(ports.probes, "/ready", "").await.status, 503);
    assert_eq!(get(ports.probes, "/health", "").await.status, 200);

    let refuse = async |genesis: &SignedGenesis, status: u16, code: &str, words: &str| match client
        .put_genesis(ports.control, &public, genesis)
        .await
    {
        Err(ControlError::Refused { status: got, code: got_code, message, .. }) => {
            assert_eq!((got.as_u16(), got_code.as_str()), (status, code), "{message}");
            assert!(message.contains(words), "{message}: no {words}");
        }
        other => panic!("{code}: {other:?}"),
    };
    refuse(&genesis(&admin, &[("prod-0", &other)], 1), 409, "not_a_member", "prod-0").await;
    refuse(&genesis(&admin, &[("prod-1", &node)], 1), 409, "not_a_member", "prod-0").await;
    refuse(
        &genesis(&admin, &[("prod-0", &node), ("prod-1", &other)], 1),
        400,
        "bad_genesis",
        "validators",
    )
    .await;
    let mut forged = genesis(&admin, &[("prod-0", &node)], 1);
    forged.genesis.created_ms = 2;
    refuse(&forged, 400, "bad_genesis", "0 of 1").await;
    assert_eq!(ports.server.chain_id(), None);
    let none = client.genesis(ports.control).await.unwrap_err();
    assert!(none.to_string().contains("no genesis yet"), "{none}");

    let right = genesis(&admin, &[("prod-0", &node)], 1);
    client.put_genesis(ports.control, &public, &right).await.unwrap();
    client.put_genesis(ports.control, &public, &right).await.unwrap();
    assert_eq!(client.genesis(ports.control).await.unwrap(), right);
    tokio::time::timeout(Duration::from_secs(1), ports.server.genesis_arrived()).await.unwrap();
    let another = genesis(&admin, &[("prod-0", &node)], 2);
    refuse(&another, 409, "other_chain", &right.genesis.chain_id().to_string()).await;
    refuse(&another, 409, "other_chain", &another.genesis.chain_id().to_string()).await;
    let held = client.attest(ports.control, &[5; 32], "chain").await.unwrap().1.chain_id;
    assert_eq!(held, Some(right.genesis.chain_id().to_string()));
}

#[tokio::test]
async fn a_node_that_does_not_wait_for_a_genesis_sends_no_datagrams() {
    let ports = ports(Some(Arc::default())).await;
    let (client, node) = (ControlClient::new(&key(200)).unwrap(), key(0));
    let ask = async |count: usize| {
        let peers = vec![ports.control; count];
        match client.datagrams(ports.control, node.public_key(), &peers).await {
            Err(ControlError::Refused { status, code, .. }) => (status.as_u16(), code),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(ask(31).await, (409, "not_waiting".to_string()));
    assert_eq!(ask(32).await, (400, "bad_peers".to_string()));
}

#[tokio::test]
async fn the_admin_makes_a_learner_a_validator_step_by_step() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let (node, admin) = (key(0), key(200));
    let client = ControlClient::new(&admin).unwrap();
    let public = node.public_key();
    let refused = |result: Result<(), ControlError>, status: u16, code: &str| match result {
        Err(ControlError::Refused { status: got, code: got_code, .. }) => {
            assert_eq!((got.as_u16(), got_code.as_str()), (status, code))
        }
        other => panic!("{code}: {other:?}"),
    };
    client.admit_learners(ports.control, public, &[key(5).public_key().clone()]).await.unwrap();
    assert_eq!(*ledger.learners.lock().unwrap(), [key(5).public_key().clone()]);
    let many = vec![key(5).public_key().clone(); 32];
    refused(client.admit_learners(ports.control, public, &many).await, 400, "bad_key");

    // A genesis that does not name the node makes it a learner only if the caller asks for that.
    let signed = genesis(&admin, &[("prod-9", &key(9))], 1);
    refused(client.put_genesis(ports.control, public, &signed).await, 409, "not_a_member");
    client.put_genesis_to_learner(ports.control, public, &signed).await.unwrap();

    let change = Change::Replace { id: NodeId(0), key: public.clone() };
    let chain_id = ports.server.chain_id().unwrap();
    let consent =
        async |epoch, change: &Change| client.consent(ports.control, public, epoch, change).await;
    let (ready, signature) = consent(Epoch(0), &change).await.unwrap();
    assert_eq!(ready, Some(READY));
    let reconfig = Reconfig::new(Epoch(0), 5, change.clone());
    assert!(MlDsa87.verify(public, &reconfig.consent_message(chain_id, ready), &signature));
    refused(consent(Epoch(1), &change).await.map(drop), 409, "not_ready_for_it");
    let of_another = Change::Replace { id: NodeId(0), key: key(8).public_key().clone() };
    refused(consent(Epoch(0), &of_another).await.map(drop), 409, "not_ready_for_it");
    // The node agrees to a protocol version that it speaks, and to no higher one.
    let spoken = Change::Upgrade { protocol: PROTOCOL };
    let (none, agreed) = consent(Epoch(0), &spoken).await.unwrap();
    let message = Reconfig::new(Epoch(0), 5, spoken).consent_message(chain_id, None);
    assert!(none.is_none() && MlDsa87.verify(public, &message, &agreed));
    let unknown = Change::Upgrade { protocol: PROTOCOL + 1 };
    refused(consent(Epoch(0), &unknown).await.map(drop), 409, "not_ready_for_it");

    let policy = AdminPolicy::one(admin.public_key().clone());
    let mut order = SignedReconfig {
        ready,
        consents: vec![signature],
        ..SignedReconfig::new(reconfig, chain_id, &policy, &[&admin])
    };
    client.reconfigure(ports.control, public, &order).await.unwrap();
    order.reconfig.epoch = Epoch(7);
    refused(client.reconfigure(ports.control, public, &order).await, 409, "void");
}

#[tokio::test]
async fn the_control_port_admits_only_the_control_key_and_counts_the_others() {
    let ports = ports(None).await;
    let refused = |reason: &str| {
        ports.server.metrics.refused_connections.with_label_values(&["9000", reason]).get()
    };
    let stranger = ControlClient::new(&key(77))
        .unwrap()
        .attest(ports.control, &[0; 32], "")
        .await
        .unwrap_err();
    assert!(matches!(stranger, ControlError::Handshake { .. }), "{stranger}");
    assert_eq!(refused("unknown_key"), 1);
    // Plain HTTP on the TLS port.
    let plain = get(ports.control, "/v1/status", "").await;
    assert_ne!(plain.status, 200);
    assert_eq!(refused("handshake"), 1);

    let thief = impersonating(key(200).public_key(), CONTROL_ALPN);
    let mut thief = rustls::StreamOwned::new(
        rustls::ClientConnection::new(Arc::new(thief), ports.control.ip().into()).unwrap(),
        std::net::TcpStream::connect(ports.control).unwrap(),
    );
    let request = move || {
        thief.write_all(b"GET /v1/status HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
        thief.read_exact(&mut [0])
    };
    tokio::task::spawn_blocking(request).await.unwrap().unwrap_err();
    until_true("the thief is counted", async || refused("bad_signature") == 1).await;
}
