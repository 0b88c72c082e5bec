//! Tests of startup, clients and watches against mock API servers.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use super::{
    clients::{REQUEST_TIMEOUT, REQUESTS},
    watches::{CachedCluster, PAGE, changes, spec_changes},
    *,
};
use clap::Parser;
use futures::StreamExt;
use http::{Request, Response};
use k8s_openapi::api::core::v1::Pod;
use kube::client::Body;
use kube::runtime::{reflector, watcher};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Responds to each request as the API server does to an eviction that a budget forbids.
async fn refuse(listener: TcpListener, requests: watch::Sender<usize>) {
    loop {
        let (mut connection, _) = listener.accept().await.unwrap();
        let _ended = connection.read(&mut [0; 4096]).await.unwrap();
        requests.send_modify(|count| *count += 1);
        let response = "HTTP/1.1 429 Too Many Requests\r\nContent-Length: 2\r\nConnection: \
                      close\r\n\r\n{}";
        connection.write_all(response.as_bytes()).await.unwrap();
    }
}

fn clients(listener: &TcpListener, limit: Duration) -> Clients {
    let url = format!("http://{}", listener.local_addr().unwrap());
    Clients::of(&kube::Config::new(url.parse().unwrap()), limit).unwrap()
}

#[tokio::test]
async fn a_refused_request_is_told_and_not_repeated() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let clients = clients(&listener, REQUEST_TIMEOUT);
    let (count, requests) = watch::channel(0);
    let server = tokio::spawn(refuse(listener, count));
    let pods = Api::<Pod>::default_namespaced(clients.requests);

    assert!(pods.evict("prod-0", &kube::api::EvictParams::default()).await.is_err());
    assert_eq!(*requests.borrow(), 1);
    server.abort();
}

#[test]
fn each_namespace_is_watched_once() {
    let parse = |more: &[&str]| {
        let always = ["operator", "--node-image", "none"];
        Arguments::parse_from(always.iter().chain(more))
    };
    assert_eq!(parse(&[]).scopes(), [None]);
    assert_eq!(parse(&["--namespace", "b,a, b"]).scopes(), [Some("a"), Some("b")]);
    // In manifests without Helm, an empty variable often stands for all namespaces.
    assert_eq!(parse(&["--namespace", ""]).scopes(), [None]);
}

#[test]
fn pods_listen_on_the_family_of_their_addresses() {
    let listen_ip = |pod_ip: &str| {
        let arguments = ["operator", "--node-image", "none", "--pod-ip", pod_ip];
        Arguments::parse_from(arguments).listen_ip().to_string()
    };
    assert_eq!((listen_ip("10.0.0.7"), listen_ip("fd00::7")), ("0.0.0.0".into(), "::".into()));
}

/// The API server refuses an operator that has no role in a namespace.
#[tokio::test]
async fn a_namespace_that_cannot_be_listed_costs_only_itself() {
    let (service, mut handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let client = Client::new(service, "default");
    let clusters =
        ["gone", "tenant"].map(|name| Api::<CretoCluster>::namespaced(client.clone(), name));
    let server = tokio::spawn(async move {
        for _ in 0..3 {
            let (request, send) = handle.next_request().await.unwrap();
            let (status, response) = if request.uri().path().contains("/tenant/") {
                let list = json!({
                    "apiVersion": "v1", "kind": "List", "metadata": { "remainingItemCount": 2 },
                    "items": [{ "metadata": { "name": "prod" } }],
                });
                (200, list)
            } else {
                let forbidden = json!({
                    "apiVersion": "v1", "kind": "Status", "status": "Failure", "code": 403,
                    "reason": "Forbidden", "message": "no role",
                });
                (403, forbidden)
            };
            let response = Body::from(serde_json::to_vec(&response).unwrap());
            send.send_response(Response::builder().status(status).body(response).unwrap());
        }
    });

    assert_eq!(count(&clusters).await, Some(3));
    assert_eq!(count(&clusters[..1]).await, None);
    server.await.unwrap();
}

#[tokio::test]
async fn the_backups_of_a_cluster_that_is_gone_are_not_counted() {
    let (service, mut requests) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let client = Client::new(service, "default");
    let metrics = Metrics::new().unwrap();
    metrics.backups_unhealthy.set(1);
    let arguments = Arguments::parse_from(["operator", "--node-image", "none"]);
    let health = Health::new(metrics.clone());
    let context = context(&arguments, &client, metrics.clone(), health);
    let clusters = [Api::<CretoCluster>::default_namespaced(client)];

    tokio::select! {
        () = count_periodically(&clusters, &context) => {}
        _ = requests.next_request() => {}
    }

    assert_eq!(metrics.backups_unhealthy.get(), 0);
}

#[tokio::test]
async fn a_port_that_is_taken_ends_the_start() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listen = listener.local_addr().unwrap().to_string();
    let arguments = ["operator", "--node-image", "none", "--listen", &listen];

    let error = run(Arguments::parse_from(arguments)).await.unwrap_err();
    assert!(error.to_string().contains(&listen), "{error}");
}

#[tokio::test]
async fn the_api_server_has_no_more_requests_at_once_than_allowed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let clients = clients(&listener, REQUEST_TIMEOUT);
    let pods = Api::<Pod>::default_namespaced(clients.requests);

    let responses = join_all((0..2 * REQUESTS).map(|_| pods.get("prod-0")));
    let accept_all = async {
        let mut pending = Vec::new();
        while pending.len() < REQUESTS {
            pending.push(listener.accept().await.unwrap());
        }
        tokio::time::timeout(Duration::from_millis(100), listener.accept()).await.is_err()
    };
    let others_wait = tokio::select! {
        _ = responses => false,
        others_wait = accept_all => others_wait,
    };

    assert!(others_wait);
}

#[tokio::test]
async fn every_watch_begins_with_a_short_page() {
    let (service, mut requests) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let client = Client::new(service, "default");
    let metrics = Metrics::new().unwrap();
    let arguments = Arguments::parse_from(["operator", "--node-image", "none"]);
    let health = Health::new(metrics.clone());
    let context = context(&arguments, &client, metrics, health);

    let listed = async {
        let mut pending = Vec::new();
        while pending.len() < 12 {
            let (request, send) = requests.next_request().await.unwrap();
            let uri = request.uri().to_string();
            assert!(uri.contains(&format!("limit={PAGE}")), "{uri}");
            pending.push(send);
        }
    };
    let all_began = tokio::select! {
        () = control(None, &client, Arc::clone(&context), std::future::pending()) => false,
        () = run_backup_controller(None, &client, context, std::future::pending()) => false,
        () = listed => true,
    };

    assert!(all_began);
}

#[tokio::test]
async fn the_writers_of_fields_are_not_kept() {
    let cluster = json!({ "metadata": {
        "name": "prod", "resourceVersion": "7", "managedFields": [{ "manager": "kubectl" }],
    }});
    let cluster: CachedCluster = serde_json::from_value(cluster).unwrap();
    let (store, writer) = reflector::store();
    let events =
        [watcher::Event::Init, watcher::Event::InitApply(cluster), watcher::Event::InitDone];

    let triggers = changes(futures::stream::iter(events.map(Ok)), writer).count().await;
    assert_eq!(triggers, 1);
    let cached = store.state().remove(0);
    assert_eq!(cached.metadata.resource_version.as_deref(), Some("7"));
    assert_eq!(cached.metadata.managed_fields, None);
}

#[tokio::test]
async fn the_status_of_a_backup_calls_for_no_pass() {
    let backup = |uid: &str, generation: i64, phase: &str| {
        let backup = json!({
            "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup",
            "metadata": { "name": "tonight", "uid": uid, "generation": generation },
            "spec": { "cluster": "prod" }, "status": { "phase": phase },
        });
        Ok(watcher::Event::Apply(serde_json::from_value(backup).unwrap()))
    };
    let events = [
        backup("1", 1, "Pending"),
        backup("1", 1, "Running"),
        backup("1", 2, "Running"),
        // It was deleted and recreated.
        backup("2", 1, "Pending"),
    ];

    let (_store, writer) = reflector::store();
    let triggers = spec_changes(futures::stream::iter(events), writer).count().await;
    assert_eq!(triggers, 3);
}

#[tokio::test]
async fn a_request_that_nobody_answers_ends() {
    // The kernel accepts connections to this listener, and nobody reads them.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let clients = clients(&listener, Duration::from_millis(50));
    let pods = Api::<Pod>::default_namespaced(clients.requests);

    let response = tokio::time::timeout(Duration::from_secs(5), pods.get("prod-0")).await;
    assert!(response.expect("it waits for ever").is_err());
}

#[test]
fn timing_is_shortened_only_on_request() {
    use crate::timing::Timing;
    let timing = |line: &str| <Arguments as clap::Parser>::parse_from(line.split(' ')).timing();
    assert_eq!(timing("operator --node-image=node"), Timing::PRODUCTION);
    assert_eq!(timing("operator --node-image=node --test-timing"), Timing::TEST);
}
