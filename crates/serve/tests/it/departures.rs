//! A handler learns whether a client that has closed its direction can still get the response.

use crate::support::{Served, connect, serve_by};
use bytes::Bytes;
use cretoai_serve::{Arriving, Departure, Limits, with_connection_state};
use http_body_util::Full;
use hyper::{Request, Response};
use std::{sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::{Notify, mpsc},
    time::timeout,
};

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n";
const TIMEOUT: Duration = Duration::from_secs(20);

/// A service that responds once its client has left or it is notified, and reports which it was.
async fn watching() -> (Served, Arc<Notify>, mpsc::UnboundedReceiver<bool>) {
    let (respond, (report, reports)) = (Arc::new(Notify::new()), mpsc::unbounded_channel());
    let shared = Arc::clone(&respond);
    let service = move |_: Request<Arriving>| {
        let (respond, report) = (Arc::clone(&shared), report.clone());
        async move {
            let departure = Departure::watch();
            tokio::select! {
                () = departure.left() => {}
                () = respond.notified() => {}
            }
            report.send(departure.has_left()).unwrap();
            Response::new(Full::new(Bytes::from_static(b"done")))
        }
    };
    (serve_by(Limits::new(8), service).await, respond, reports)
}

#[tokio::test]
async fn client_that_closes_its_socket_has_left_and_its_handler_goes_on() {
    let (served, _respond, mut reports) = watching().await;
    connect(1, served.at, None).await.write_all(REQUEST).await.unwrap();
    assert_eq!(timeout(TIMEOUT, reports.recv()).await, Ok(Some(true)));
}

#[tokio::test]
async fn client_that_only_stops_sending_gets_its_whole_response() {
    let (served, respond, mut reports) = watching().await;
    let mut stream = connect(1, served.at, None).await;
    stream.write_all(REQUEST).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut response =
        String::from(timeout(TIMEOUT, stream.read_u8()).await.unwrap().unwrap() as char);
    respond.notify_one();
    timeout(TIMEOUT, stream.read_to_string(&mut response)).await.unwrap().unwrap();
    assert!(response.starts_with("HTTP/1.1 200 ") && response.ends_with("done"), "{response}");
    assert_eq!(reports.recv().await, Some(false));
}

#[tokio::test]
async fn each_connection_has_its_own_state() {
    let service = |_: Request<Arriving>| async {
        let count = with_connection_state(|count: &mut u8| {
            *count += 1;
            *count
        });
        Response::new(Full::new(format!("<{}>", count.unwrap()).into()))
    };
    let served = serve_by(Limits::new(8), service).await;
    for _ in 0..2 {
        let (mut stream, mut responses) = (connect(1, served.at, None).await, String::new());
        stream.write_all(&REQUEST.repeat(2)).await.unwrap();
        stream.shutdown().await.unwrap();
        timeout(TIMEOUT, stream.read_to_string(&mut responses)).await.unwrap().unwrap();
        assert!(responses.contains("<1>") && responses.ends_with("<2>"), "{responses}");
    }
}
