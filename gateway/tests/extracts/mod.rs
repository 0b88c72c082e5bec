//! Extracts and the forms of receipts through a gateway.

use crate::{
    token,
    world::{Manner, World, gateway, server},
};
use cretoai_client::{Client, Credentials};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Epoch, Receipt};
use cretoai_verify::{
    TrustFile, Verified,
    extract::{Cursor, Header},
};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extract_needs_its_own_role_and_the_agreement_of_nodes() {
    let world = World::new([Manner::Lies, Manner::Honest, Manner::Honest, Manner::Honest]).await;
    (0..3).for_each(|number| world.decide(number));
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    let auditor = token("auditor", "roles = ['extract']\ntopics = ['audit']");
    let auditor = auditor + &token("monitor", "roles = ['monitor']");
    std::fs::write(&file, auditor + &token("reader", "roles = ['read']")).unwrap();
    let (_, gateway) = gateway(&world, &["--tokens", file.to_str().unwrap()]).await;
    let get = async |token: &str, path: &str| {
        let credentials = Credentials { token: Some(token.into()), authorities: None };
        let client = Client::new(&[format!("http://{}", gateway.clients)], &credentials).unwrap();
        client.get(&format!("/v1/{path}")).await.unwrap()
    };
    for (token, path, code) in [
        ("reader", "extracts/audit", "forbidden_role"),
        ("monitor", "extracts/audit", "forbidden_role"),
        ("monitor", "records", "forbidden_role"),
        ("monitor", "entries", "forbidden_role"),
        ("monitor", "anchors/9", "unknown_record"),
        ("auditor", "records", "forbidden_role"),
        ("auditor", "extracts/bills", "forbidden_topic"),
        ("auditor", "extracts/bills?cursor=1.0.3", "forbidden_topic"),
        ("auditor", "extracts/audit?cursor=1.0.4", "unknown_record"),
        ("auditor", "extracts/audit?cursor=4.0.3", "bad_parameter"),
        ("auditor", "extracts/audit?from=5", "bad_query"),
        ("auditor", "extracts/audit?since=2200-01-01T00:00:00Z", "period_not_reached"),
    ] {
        assert_eq!(get(token, path).await.problem().unwrap().code, code, "{path}");
    }
    for path in ["genesis", "epochs"] {
        assert_eq!(get("auditor", path).await.status, 200);
    }
    let first = get("auditor", "extracts/audit").await.success().unwrap();
    assert_eq!(first.header(Cursor::HEADER), Some("1.0.3"));
    assert_eq!(Header::read("x".as_ref(), &first.body[..]).unwrap().receipt.sequence.0, 3);
    for _ in 0..4 {
        assert_eq!(get("auditor", "extracts/audit?cursor=1.0.3").await.body, "audit");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chain_is_unknown_only_if_a_node_says_so() {
    for (manner, sends_own, status) in
        [(Manner::Honest, false, 404), (Manner::Full, false, 503), (Manner::Honest, true, 503)]
    {
        let world = World::restored([manner; 4], &[1]).await;
        (0..2).for_each(|number| world.decide(number));
        if sends_own {
            world.ignore_parameters();
        }
        let (_, gateway) = gateway(&world, &[]).await;
        let path = format!("/v1/genesis?chain={}", "7".repeat(64));
        let response = server(gateway.clients).get(&path, Duration::from_secs(60)).await.unwrap();
        assert_eq!(response.status, status, "{manner:?}, {sends_own}: {}", response.message());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_does_not_prove_that_the_end_of_an_epoch_is_gone() {
    for (others, status) in [(Manner::Honest, 410), (Manner::Full, 503)] {
        let world = World::new([Manner::Honest, others, others, others]).await;
        world.decide(0);
        world.pass_epochs(1);
        world.decide(1);
        let (_, gateway) = gateway(&world, &[]).await;
        let path = format!("/v1/chains/{}/epochs/0/end", world.genesis.genesis.chain_id());
        let response = server(gateway.clients).get(&path, Duration::from_secs(60)).await.unwrap();
        assert_eq!(response.status, status, "{others:?}: {}", response.message());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_receipt_after_48_epochs_is_small_and_expands_to_the_long_one() {
    let world = World::new([Manner::Honest; 4]).await;
    world.decide(0);
    world.pass_epochs(48);
    world.decide(1);
    let (client, _gateway) = gateway(&world, &[]).await;
    let id = world.records().pop().unwrap().payloads.remove(0).id;
    let get = async |query: &str| {
        client.get(&format!("/v1/receipts/{id}{query}")).await.unwrap().octets().unwrap()
    };
    let (short, genesis) = (get("?form=short").await, &world.genesis.genesis);
    let long = Receipt::decode(&get("").await).unwrap();
    long.verify(genesis, &MlDsa87).unwrap();
    assert!(short.len() <= 24_000 && long.epoch() == Epoch(48), "{} bytes", short.len());
    let trust = TrustFile::from_steps(long.epochs.clone(), genesis, None).unwrap();
    let verified = Verified::with_trust(&short, genesis, &trust).unwrap();
    assert_eq!(*verified.receipt(), Receipt { epochs: Vec::new(), ..long });
}
