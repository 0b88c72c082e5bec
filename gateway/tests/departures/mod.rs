//! Reads whose client leaves before the response.

use crate::world::{Manner, World, gateway, server};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use cretoai_client::api::NodeStatus;
use cretoai_test_support::poll::until_true;
use futures::{future::pending, stream};
use std::{
    io,
    sync::mpsc::{self, RecvTimeoutError},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::mpsc::unbounded_channel,
    task::spawn_blocking,
    time::timeout,
};

/// This only keeps a failing test from hanging.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a response that never ends, and a channel that closes when the node drops it.
fn endless_response() -> (Response, mpsc::Receiver<()>) {
    let (running, dropped) = mpsc::channel();
    let body = stream::once(async move {
        let _running = running;
        pending::<io::Result<Bytes>>().await
    });
    (Response::new(Body::from_stream(body)), dropped)
}

#[tokio::test]
async fn count_ends_its_scans_at_the_nodes_after_its_client_leaves() {
    let world = World::new([Manner::Honest; 4]).await;
    (0..3).for_each(|number| world.decide(number));
    let (_, gateway) = gateway(&world, &[]).await;
    crate::follows(&gateway, 4).await;
    let api = server(gateway.clients);
    until_true("the records", async || {
        let response = api.get("/v1/status", TIMEOUT).await.unwrap();
        response.json::<NodeStatus>().is_ok_and(|status| status.sequence == 3)
    })
    .await;
    let (sender, mut scans) = unbounded_channel();
    world.serve_scans(move |_, _| {
        let (response, dropped) = endless_response();
        sender.send(dropped).unwrap_or_default();
        response
    });

    let mut client = TcpStream::connect(gateway.clients).await.unwrap();
    let request = format!("GET /v1/counts HTTP/1.1\r\nHost: {}\r\n\r\n", gateway.clients);
    client.write_all(request.as_bytes()).await.unwrap();
    let mut started = vec![timeout(TIMEOUT, scans.recv()).await.unwrap().unwrap()];
    // The gateway sees the same end as that of a closed socket, but the test can still read.
    client.shutdown().await.unwrap();
    let mut response = String::new();
    timeout(TIMEOUT, client.read_to_string(&mut response)).await.unwrap().unwrap();
    assert_eq!(response, "", "the gateway went on until it had a response");

    // The gateway's own timeout would also end the scans. It cannot expire here, because a paused
    // clock does not advance while a blocking task runs.
    tokio::time::pause();
    started.extend(std::iter::from_fn(|| scans.try_recv().ok()));
    let wait = spawn_blocking(move || {
        for dropped in started {
            assert_eq!(dropped.recv_timeout(TIMEOUT), Err(RecvTimeoutError::Disconnected));
        }
    });
    wait.await.unwrap();
}
