//! Positions of the chains that a restored one continues.

use super::{Api, Backend};
use axum::{body::Body, http::Request};
use cretoai_control::keys::SecretKey;
use cretoai_http_api::Found;
use cretoai_types::{
    AdminPolicy, CheckpointCertificate, CheckpointState, Epoch, Genesis, GenesisMember, Hash,
    NodeId, Origin, Sequence, SignedGenesis,
};
use serde_json::json;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// A server whose ledger was restored up to record 10, and later up to record 20. Also returns the
/// IDs of its three chains, oldest first.
fn restored_twice() -> (Api, [String; 3]) {
    let key = SecretKey::from_seed(&[1; 32]).unwrap();
    let proof = key.sign(&Genesis::possession_message("test", "a"));
    let member = GenesisMember { name: "a".into(), key: key.public_key().clone(), proof };
    let admins = AdminPolicy::one(key.public_key().clone());
    let mut genesis = Genesis::new("test", admins, vec![member], 1_000);
    let mut chains = vec![SignedGenesis::sign(genesis.clone(), &[&key])];
    for last_kept in [10, 20] {
        let (chain_id, sequence) = (genesis.chain_id(), Sequence(last_kept));
        let state = CheckpointState {
            epoch: Epoch(0),
            sequence,
            chain_hash: Hash::ZERO,
            tips: Vec::new(),
            root: Hash::ZERO,
            successor: None,
        };
        let signatures = vec![(NodeId(0), key.sign(&state.signing_message(chain_id)))];
        let checkpoint = CheckpointCertificate { state, signatures };
        genesis.origin = Some(Origin { chain_id, checkpoint, time_ms: 1_000 });
        chains.push(SignedGenesis::sign(genesis.clone(), &[&key]));
    }
    let ids = [0, 1, 2].map(|nth| chains[nth].genesis.chain_id().to_string());
    let (newest, found) = (Some(Sequence(30)), Some(Found::default()));
    (Api(Arc::new(Backend { chains, newest, found, ..Backend::default() })), ids)
}

#[tokio::test]
async fn position_beyond_the_restore_point_is_refused_with_the_place_to_resume() {
    let (api, [first, second, own]) = restored_twice();
    for (position, chain, resume) in [
        ("from=21", &second, None),
        ("from=22", &second, Some(21)),
        ("cursor=20-7", &second, None),
        ("cursor=21-0", &second, Some(21)),
        ("cursor=5-0&from=22", &second, Some(21)),
        ("sort=eventTime&cursor=u5-0", &second, Some(21)),
        ("from=11", &first, None),
        ("from=12", &first, Some(11)),
        ("from=25", &first, Some(11)),
        ("from=25", &own, None),
    ] {
        let reply = api.get(&format!("/v1/entries?{position}&chain={chain}")).await;
        match resume {
            Some(from) => {
                assert_eq!((reply.status, &reply.json["code"]), (409, &json!("chain_restored")));
                assert_eq!(
                    reply.json["resume"],
                    json!({ "chain": own, "from": from }),
                    "{position}"
                );
            }
            None => assert_eq!(reply.status, 200, "{position}: {}", reply.text),
        }
    }
    let unnamed = api.get("/v1/entries?from=25").await;
    assert_eq!((unnamed.status, unnamed.headers["x-creto-chain"].to_str().unwrap()), (200, &*own));
    assert_eq!(unnamed.json["chain"], own);
    assert_eq!(api.get("/v1/status").await.headers["x-creto-chain"], own);
    api.get(&format!("/v1/entries?chain={}", Hash::ZERO)).await.assert_error(409, "other_chain");
    api.get("/v1/entries?chain=short").await.assert_error(400, "bad_parameter");
    api.get(&format!("/v1/entries?chain={own}&chain={own}")).await.assert_error(400, "chain");
}

#[tokio::test(start_paused = true)]
async fn every_route_that_takes_a_position_checks_its_chain() {
    let (api, [_, old, own]) = restored_twice();
    // These count epochs, evidence and the entries of the anchor log, and not records.
    let others = ["/v1/anchors", "/v1/chains/{chain}/epochs", "/v1/epochs", "/v1/evidence"];
    let (document, mut checked) = (api.get("/openapi.json").await.json, 0);
    for (path, methods) in document["paths"].as_object().unwrap() {
        let parameters = methods["get"]["parameters"].as_array().into_iter().flatten();
        let names = Vec::from_iter(parameters.filter_map(|parameter| parameter["name"].as_str()));
        for name in names.iter().filter(|_| !others.contains(&path.as_str())) {
            let uri = format!("{}?chain={old}", path.replace("{topic}", "audit"));
            let request = match *name {
                "from" => Request::get(uri + "&from=25"),
                "cursor" => Request::get(uri + "&cursor=25-0"),
                "Last-Event-ID" => Request::get(uri).header(*name, "25"),
                _ => continue,
            };
            assert!(names.contains(&"chain"), "{path} does not document the parameter");
            let reply = api.send(request.body(Body::empty()).unwrap()).await;
            assert_eq!(reply.json["resume"]["from"], 21, "{name} of {path}: {}", reply.text);
            let uri = format!("{}?chain={own}", path.replace("{topic}", "audit"));
            // A stream that is served never ends, so only a refusal is read.
            let request = api.send(Request::get(uri).body(Body::empty()).unwrap());
            if let Ok(reply) = timeout(Duration::from_secs(1), request).await {
                assert_ne!(reply.json["code"], "bad_query", "{path}: {}", reply.text);
            }
            checked += 1;
        }
    }
    assert!(checked >= 16, "{checked}");
}
