//! Clients that multiplex concurrent calls themselves: the Rust client, and gRPC to etcd.

use super::{Due, Route, Tally, Window};
use anyhow::{Result, ensure};
use bytes::Bytes;
use cretoai_client::{Client, Credentials, Naming, Submission};
use http_body_util::{BodyExt, Full};
use hyper::{Request, client::conn::http2, header::CONTENT_TYPE};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use tokio::{net::TcpStream, sync::mpsc, task::JoinSet};

const VALID: Duration = Duration::from_secs(30);

/// A client of one server.
#[derive(Clone)]
pub(super) enum Caller {
    Creto(Client),
    Etcd(http2::SendRequest<Full<Bytes>>, SocketAddr),
}

impl Caller {
    /// The client of a route, or `None` if the route uses plain HTTP/1.1 requests.
    pub(super) async fn connect(route: Route, address: SocketAddr) -> Result<Option<Self>> {
        Ok(match route {
            Route::Payloads | Route::Intake => None,
            Route::Submit => {
                let servers = [format!("http://{address}")];
                Some(Self::Creto(Client::new(&servers, &Credentials::default())?))
            }
            Route::Etcd => {
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                let (requests, connection) =
                    http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
                tokio::spawn(connection);
                Some(Self::Etcd(requests, address))
            }
        })
    }

    /// Makes one call for each payload, as soon as it is due.
    pub(super) async fn serve(
        self,
        mut queue: mpsc::UnboundedReceiver<Due>,
        tally: Arc<Mutex<Tally>>,
        window: Window,
    ) {
        let mut calls = JoinSet::new();
        while let Some(due) = queue.recv().await {
            while calls.try_join_next().is_some() {}
            for (at, data) in due.at.into_iter().zip(due.data) {
                let (caller, tally) = (self.clone(), Arc::clone(&tally));
                calls.spawn(async move {
                    let result =
                        caller.call(at.saturating_duration_since(window.start), data).await;
                    let mut tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
                    match result {
                        Ok(()) => tally.finalize(window, at, Instant::now()),
                        Err(error) => tally.fail(|| format!("{error:#}")),
                    }
                });
            }
        }
        while calls.join_next().await.is_some() {}
    }

    /// Returns once the payload is final. Its due time serves as its key in etcd.
    async fn call(self, due: Duration, data: Bytes) -> Result<()> {
        match self {
            Self::Creto(client) => {
                let submission = Submission { data, topic: None, naming: Naming::valid_for(VALID) };
                let status = client.submit(&submission, true, VALID).await?;
                ensure!(status.is_final(), "payload {} is {:?}", status.id, status.status);
            }
            Self::Etcd(mut requests, address) => {
                let key = format!("{:012x}", due.as_nanos());
                let request = Request::post(format!("http://{address}/etcdserverpb.KV/Put"))
                    .header(CONTENT_TYPE, "application/grpc")
                    .body(Full::new(put_request(key.as_bytes(), &data)))?;
                requests.ready().await?;
                let (head, body) = requests.send_request(request).await?.into_parts();
                let body = body.collect().await?;
                let trailers = body.trailers().unwrap_or(&head.headers);
                let is_ok = trailers.get("grpc-status").is_some_and(|status| status == "0");
                ensure!(is_ok, "etcd at {address} responded with {trailers:?}");
            }
        }
        Ok(())
    }
}

/// A gRPC frame with the message `PutRequest { key = 1, value = 2 }`.
pub fn put_request(key: &[u8], value: &[u8]) -> Bytes {
    let mut message = Vec::with_capacity(key.len() + value.len() + 8);
    for (tag, field) in [(0x0a, key), (0x12, value)] {
        message.push(tag);
        let mut length = field.len();
        while length >= 0x80 {
            message.push(length as u8 | 0x80);
            length >>= 7;
        }
        message.push(length as u8);
        message.extend(field);
    }
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat().into()
}
