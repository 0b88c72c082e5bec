//! Tests the observe stage: the checks of a node's identity, the parsing of Kubernetes objects, and
//! the requests to a mock API server.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use super::{objects::failure, *};
use crate::{
    cluster::view::{GenesisConfigMap, Pod},
    names::{CLUSTER_UID, GENESIS_KEY, SEED_KEY, VALIDATORS},
    testing::{World, cluster, key},
};
use cretoai_control::api::Attestation;
use http::{Request, Response};
use k8s_openapi::{
    ByteString,
    api::{
        authentication::v1::{TokenReviewStatus, UserInfo},
        core::v1::Event as KubeEvent,
    },
};
use kube::{api::ObjectMeta, client::Body};
use serde_json::json;

fn pod() -> Pod {
    Pod { name: "prod-0".into(), uid: "pod-uid".into(), ..Pod::default() }
}

/// Returns a review that vouches for the token of [`pod`].
fn review() -> TokenReviewStatus {
    let extra = [("pod-name", "prod-0"), ("pod-uid", "pod-uid")];
    TokenReviewStatus {
        authenticated: Some(true),
        audiences: Some(vec!["creto.cretoai.io/uid-1".into()]),
        error: None,
        user: Some(UserInfo {
            username: Some("system:serviceaccount:apps:prod-node".into()),
            extra: Some(
                extra
                    .map(|(key, value)| {
                        (format!("authentication.kubernetes.io/{key}"), vec![value.to_string()])
                    })
                    .into(),
            ),
            ..UserInfo::default()
        }),
    }
}

fn check(review: &TokenReviewStatus) -> Result<(), PodIdentityError> {
    check_token(review, "creto.cretoai.io/uid-1", &cluster(json!({"replicas": 4})), &pod())
}

#[test]
fn only_a_token_of_this_very_pod_for_this_cluster_counts() {
    assert_eq!(check(&review()), Ok(()));

    type Corrupt = fn(&mut TokenReviewStatus);
    let bad: [(&str, Corrupt); 8] = [
        ("not authenticated", |review| review.authenticated = Some(false)),
        ("no audience", |review| review.audiences = None),
        ("another audience", |review| {
            review.audiences = Some(vec!["https://kubernetes.default.svc".into()])
        }),
        ("no user", |review| review.user = None),
        ("another user", |review| {
            review.user.as_mut().unwrap().username =
                Some("system:serviceaccount:apps:default".into())
        }),
        ("no pod", |review| review.user.as_mut().unwrap().extra = None),
        ("another pod", |review| {
            let extra = review.user.as_mut().unwrap().extra.as_mut().unwrap();
            extra.insert("authentication.kubernetes.io/pod-name".into(), vec!["prod-1".into()]);
        }),
        ("an earlier pod of the name", |review| {
            let extra = review.user.as_mut().unwrap().extra.as_mut().unwrap();
            extra.insert(
                "authentication.kubernetes.io/pod-uid".into(),
                vec!["old".into(), "pod-uid".into()],
            );
        }),
    ];

    for (what, corrupt) in bad {
        let mut review = review();
        corrupt(&mut review);
        assert!(check(&review).is_err(), "{what}");
    }
}

#[test]
fn what_a_node_says_of_itself_must_be_what_the_api_server_says() {
    let attestation = |name: &str, uid: &str, cluster: &str| Attestation {
        public_key: String::new(),
        pod_name: name.into(),
        pod_uid: uid.into(),
        cluster_uid: cluster.into(),
        proof: String::new(),
        possession: String::new(),
        token: String::new(),
        chain_id: None,
        preflight: None,
        version: String::new(),
    };
    let check = |name, uid, of| check_claims(&attestation(name, uid, of), "uid-1", &pod());

    assert_eq!(check("prod-0", "pod-uid", "uid-1"), Ok(()));
    for (name, uid, of) in [
        ("prod-1", "pod-uid", "uid-1"),
        ("prod-0", "other", "uid-1"),
        ("prod-0", "pod-uid", "uid-2"),
    ] {
        assert!(check(name, uid, of).is_err());
    }
}

#[test]
fn a_key_is_read_or_the_reason_told() {
    let secret = |seed: Option<Vec<u8>>| Secret {
        data: seed.map(|seed| [(SEED_KEY.to_string(), ByteString(seed))].into()),
        ..Secret::default()
    };

    let (found, admin) = read_key(Some(&secret(Some(vec![7; 32]))), "uid-1");
    let expected = key(7).public_key().clone();
    assert_eq!(found, AdminKey::Present { key: expected, created_for: None, owned: false });
    assert!(admin.is_some());

    for bad in [None, Some(vec![7; 31])] {
        assert!(matches!(read_key(Some(&secret(bad)), "uid-1"), (AdminKey::Unreadable(_), None)));
    }
    assert!(matches!(read_key(None, "uid-1"), (AdminKey::Missing, None)));

    let mut terminating = secret(Some(vec![7; 32]));
    terminating.metadata.owner_references =
        Some(vec![crate::resources::parts::owned_by("CretoCluster", "prod", "uid-0")]);
    assert!(matches!(read_key(Some(&terminating), "uid-1"), (AdminKey::Terminating, None)));
    assert!(matches!(
        read_key(Some(&terminating), "uid-0"),
        (AdminKey::Present { owned: true, .. }, Some(_))
    ));
}

#[test]
fn only_a_genesis_that_its_admin_signed_is_read() {
    let world = World::alive(4);
    let genesis = world.genesis.as_ref().unwrap().0.as_ref().clone();
    let config_map = |bytes: Vec<u8>| ConfigMap {
        metadata: ObjectMeta {
            annotations: Some([(CLUSTER_UID.to_string(), "uid-1".to_string())].into()),
            ..ObjectMeta::default()
        },
        binary_data: Some([(GENESIS_KEY.to_string(), ByteString(bytes))].into()),
        ..ConfigMap::default()
    };

    let mut unnamed = config_map(genesis.encode());
    unnamed.metadata.annotations = None;
    assert!(matches!(read_genesis(Some(&unnamed), "u"), GenesisConfigMap::Unreadable(_)));
    assert!(matches!(
        read_genesis(Some(&config_map(genesis.encode())), "u"),
        GenesisConfigMap::Present { owned: false, created_for, .. } if created_for == "uid-1"
    ));

    let noted = |text: &str| {
        let mut noted = config_map(genesis.encode());
        let annotations = noted.metadata.annotations.get_or_insert_default();
        annotations.insert(VALIDATORS.to_string(), text.to_string());
        match read_genesis(Some(&noted), "u") {
            GenesisConfigMap::Present { validators, .. } => validators,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(noted("0,2,30"), Some([0, 2, 30].into()));
    assert_eq!(noted("0,2,4294967296"), None, "there would be as many pods");

    let mut forged = genesis.clone();
    forged.genesis.created_ms += 1;
    assert!(matches!(
        read_genesis(Some(&config_map(forged.encode())), "u"),
        GenesisConfigMap::Unreadable(_)
    ));

    let mut truncated = genesis.encode();
    truncated.pop();
    assert!(matches!(
        read_genesis(Some(&config_map(truncated)), "u"),
        GenesisConfigMap::Unreadable(_)
    ));
    assert!(matches!(
        read_genesis(Some(&ConfigMap::default()), "u"),
        GenesisConfigMap::Unreadable(_)
    ));
    assert_eq!(read_genesis(None, "u"), GenesisConfigMap::Missing);
}

#[tokio::test]
async fn a_claim_that_a_pod_would_get_is_seen_whatever_its_labels() {
    let (service, mut server) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let client = Client::new(service, "apps");
    let cluster = cluster(json!({"replicas": 4}));

    let observing = async { volumes(&client, &cluster, None, &[]).await.unwrap() };
    let serving = async {
        let (request, responder) = server.next_request().await.unwrap();
        assert!(!request.uri().to_string().contains("labelSelector"), "{}", request.uri());
        let names = ["data-prod-2", "data-prod-4", "data-production-0"];
        let claims = names.map(|name| json!({"metadata": {"name": name}}));
        let list = json!({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": claims});
        responder.send_response(Response::new(Body::from(list.to_string().into_bytes())));
    };

    let (found, ()) = futures::join!(observing, serving);
    let found: Vec<_> =
        found.into_iter().map(|(ordinal, claim)| (ordinal, claim.cluster_uid)).collect();
    assert_eq!(found, [(2, None)]);
}

#[tokio::test]
async fn what_others_have_in_the_namespace_is_read_page_by_page() {
    let (service, mut server) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let client = Client::new(service, "apps");
    let pod = json!({
        "metadata": {"name": "prod-0", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"containers": [], "nodeName": "host-0"},
        "status": {"phase": "Pending"},
    });
    let pods: [KubePod; 1] = [serde_json::from_value(pod).unwrap()];

    let observing = start_failures(&client, "apps", &pods, "2026-01-01T00:01:00Z".parse().unwrap());
    let serving = async {
        for (token, next, uid) in [("", "more", "of-another"), ("more", "", "u")] {
            let (request, responder) = server.next_request().await.unwrap();
            let uri = request.uri().to_string();
            assert!(uri.contains("limit="), "{uri}");
            assert_eq!(uri.contains("continue=more"), token == "more", "{uri}");
            let event = json!({
                "metadata": {"name": uid}, "involvedObject": {"kind": "Pod", "uid": uid},
                "type": "Warning", "message": format!("about {uid}"),
            });
            let metadata = json!({"continue": next});
            let list = json!({
                "apiVersion": "v1", "kind": "List", "metadata": metadata, "items": [event],
            });
            responder.send_response(Response::new(Body::from(list.to_string().into_bytes())));
        }
    };

    let (reasons, ()) = futures::join!(observing, serving);
    assert_eq!(reasons, [("prod-0".to_string(), "about u".to_string())].into());
}

#[test]
fn only_pods_of_the_live_stateful_set_count() {
    let cluster = cluster(json!({"replicas": 4}));
    let owned_pod = |name: &str, owner: &str| -> KubePod {
        serde_json::from_value(json!({
            "metadata": {"name": name, "uid": "u", "labels": {"controller-revision-hash": "r"},
                "ownerReferences": [{
                    "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "prod", "uid": owner,
                    "controller": true,
                }]},
            "status": {"phase": "Running", "podIP": "10.0.0.7",
                "conditions": [{"type": "Ready", "status": "True"}]},
        }))
        .unwrap()
    };

    let (ordinal, pod) = read_pod(&owned_pod("prod-2", "set"), &cluster, Some("set")).unwrap();
    assert_eq!(
        (ordinal, pod.ready, pod.revision.as_deref(), pod.ip),
        (2, true, Some("r"), Some([10, 0, 0, 7].into()))
    );
    assert!(read_pod(&owned_pod("prod-2", "older"), &cluster, Some("set")).is_none());
    assert!(read_pod(&owned_pod("prod-2", "set"), &cluster, None).is_none());
    assert!(read_pod(&owned_pod("prod-x", "set"), &cluster, Some("set")).is_none());

    // `kubectl delete statefulset prod --cascade=orphan` leaves the pods.
    let mut orphan = owned_pod("prod-2", "set");
    orphan.metadata.owner_references = None;
    assert!(read_pod(&orphan, &cluster, None).is_some());
}

#[test]
fn a_container_that_a_webhook_added_says_nothing_about_the_node() {
    let crashes = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    let runs = json!({"running": {}});
    let read = |proxy: &serde_json::Value, node: &serde_json::Value| {
        let statuses = [("mesh-proxy", 7, proxy), ("node", 1, node)].map(|(name, restarts, state)| {
            json!({
                "name": name, "image": "", "imageID": "", "ready": false, "restartCount": restarts,
                "state": state,
            })
        });
        let pod = json!({
            "metadata": {"name": "prod-0", "uid": "u"},
            "status": {"phase": "Running", "containerStatuses": statuses},
        });
        let pod = serde_json::from_value(pod).unwrap();
        let (_, pod) = read_pod(&pod, &cluster(json!({"replicas": 4})), None).unwrap();
        (pod.running, pod.restarts, pod.failure.is_some())
    };

    assert_eq!(read(&crashes, &runs), (true, 1, false), "it votes, and is not free to go");
    assert_eq!(read(&runs, &crashes), (false, 1, true));
}

#[test]
fn what_is_wrong_with_a_pod_is_told_in_a_sentence() {
    let pod = |status: serde_json::Value| -> KubePod {
        serde_json::from_value(json!({"metadata": {"name": "prod-0"}, "status": status})).unwrap()
    };
    let container = |state: serde_json::Value, last: serde_json::Value| {
        json!({"containerStatuses": [{
            "name": "node", "image": "", "imageID": "", "ready": false, "restartCount": 3,
            "state": state, "lastState": last,
        }]})
    };

    let waiting = pod(container(
        json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off"}}),
        json!({"terminated": {"exitCode": 137}}),
    ));
    let message = failure(&waiting).unwrap();
    assert!(
        message.contains("CrashLoopBackOff")
            && message.contains("137")
            && message.contains("kubectl logs prod-0"),
        "{message}"
    );

    let damaged = json!({"terminated": {"exitCode": 1, "message": "the store is damaged\n"}});
    let again = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    let message = failure(&pod(container(again, damaged.clone()))).unwrap();
    assert!(message.contains("exit code 1: the store is damaged; see `kubectl logs"), "{message}");
    let message = failure(&pod(container(damaged, json!({})))).unwrap();
    assert!(message.ends_with("exit code 1: the store is damaged)"), "{message}");

    let creating = json!({"waiting": {"reason": "ContainerCreating"}});
    let creating = pod(container(creating, json!({})));
    assert_eq!(failure(&creating), None);

    let pending = pod(json!({"conditions": [
        {"type": "PodScheduled", "status": "False", "message": "0/1 nodes are available"},
    ]}));
    assert!(failure(&pending).unwrap().contains("0/1 nodes"));

    let low = "The node was low on resource: ephemeral-storage";
    let evicted = pod(json!({"phase": "Failed", "reason": "Evicted", "message": low}));
    assert!(failure(&evicted).unwrap().contains(&format!("Evicted: {low}")));
}

#[test]
fn the_newest_event_tells_why_no_pod_is_created() {
    let event = |reason: &str, message: &str, time: &str| -> KubeEvent {
        serde_json::from_value(serde_json::json!({
            "metadata": {}, "involvedObject": {}, "reason": reason, "message": message,
            "lastTimestamp": time,
        }))
        .unwrap()
    };
    let quota = "create Pod prod-2 failed: exceeded quota: pods=3";
    let refused = event("FailedCreate", quota, "2026-01-01T00:00:02Z");
    let created = |time| event("SuccessfulCreate", "create Pod prod-1 successful", time);
    let claim = |time| event("SuccessfulCreate", "create Claim data-prod-2 successful", time);

    assert_eq!(newest_create_failure(&[]), None);
    let before = [created("2026-01-01T00:00:01Z"), refused.clone(), claim("2026-01-01T00:00:03Z")];
    assert_eq!(newest_create_failure(&before).as_deref(), Some(quota));

    let of_job = event("SuccessfulCreate", "Created pod: b-upload-0-x", "2026-01-01T00:00:03Z");
    let capital = event("SuccessfulCreate", "Create Pod prod-2 successful", "2026-01-01T00:00:03Z");
    for created in [created("2026-01-01T00:00:03Z"), of_job, capital] {
        assert_eq!(newest_create_failure(&[refused.clone(), created]), None, "the cause is gone");
    }
}

#[test]
fn only_the_writers_of_metadata_are_known() {
    let ours = json!({ "f:metadata": { "f:labels": { "f:team": {} } } });
    let mut fields = ours.clone();
    fields["f:spec"] = json!({ "f:replicas": {} });
    let object = json!({ "metadata": { "managedFields": [{ "fieldsV1": fields }] } });
    let mut object = serde_json::from_value(object).unwrap();

    keep_writers_of_metadata(&mut object);
    let kept = serde_json::to_value(object).unwrap();
    assert_eq!(kept["metadata"]["managedFields"][0]["fieldsV1"], ours);
}
