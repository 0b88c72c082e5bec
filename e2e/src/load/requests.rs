//! Plain HTTP/1.1 requests, one at a time on each connection.

use super::{Due, Route, Source, Tally, Window};
use crate::api::{Answer, OCTETS};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use cretoai_client::api::{BatchAnswer, BatchAnswers};
use cretoai_control::api::encode_base64;
use cretoai_entry::IntakeResult;
use futures::{StreamExt, stream::FuturesUnordered};
use http_body_util::{BodyExt, Full};
use hyper::{
    Request,
    client::conn::http1::{SendRequest, handshake},
    header::{CONTENT_TYPE, HOST},
};
use hyper_util::rt::TokioIo;
use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};
use tokio::{net::TcpStream, sync::mpsc};

/// A connection without a request.
type Connection = SendRequest<Full<Bytes>>;

/// A server that payloads go to.
///
/// The load shares the processors with the nodes. So it uses plain connections, without the retries
/// and the time limits that other clients have for each request.
pub(super) struct Target {
    address: SocketAddr,
    name: Arc<str>,
    /// Each request, without its payloads.
    head: Request<()>,
    route: Route,
    is_batched: bool,
    tally: Arc<Mutex<Tally>>,
    window: Window,
}

impl Target {
    pub(super) fn new(
        address: SocketAddr,
        route: Route,
        is_batched: bool,
        tally: Arc<Mutex<Tally>>,
        window: Window,
    ) -> Result<Self> {
        let name = address.to_string();
        let (path, content_type) = if route == Route::Intake {
            ("/v1/intake/bench", "application/x-ndjson")
        } else if is_batched {
            ("/v1/payloads:batch?wait=60000", "application/json")
        } else {
            ("/v1/payloads?wait=60000", OCTETS)
        };
        let head =
            Request::post(path).header(HOST, &name).header(CONTENT_TYPE, content_type).body(())?;
        Ok(Self { address, name: name.into(), head, route, is_batched, tally, window })
    }

    /// Submits what is due, over so many connections at most. As in the pools of usual clients, the
    /// connection that became idle last is used next, so the load opens no more than it needs.
    pub(super) async fn serve(self, mut queue: mpsc::UnboundedReceiver<Due>, connections: usize) {
        let mut idle: Vec<Connection> = Vec::new();
        let mut busy = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(due) = queue.recv(), if busy.len() < connections => {
                    busy.push(self.submit(idle.pop(), due));
                }
                Some(connection) = busy.next() => idle.extend(connection),
                else => return,
            }
        }
    }

    /// Keeps so many requests in flight until the measured time ends. A payload is due when it is
    /// sent.
    pub(super) async fn saturate(self, mut source: Source, batch: usize, connections: usize) {
        let mut next = |idle| {
            let data = (0..batch).map(|_| source.payload()).collect();
            let now = Instant::now();
            if self.window.holds(now) {
                self.tally.lock().unwrap_or_else(PoisonError::into_inner).due += batch as u64;
            }
            self.submit(idle, Due { at: vec![now; batch], data })
        };
        let mut busy: FuturesUnordered<_> = (0..connections).map(|_| next(None)).collect();
        while let Some(idle) = busy.next().await {
            if Instant::now() < self.window.to {
                busy.push(next(idle));
            }
        }
    }

    /// Submits payloads in one request, and notes what became of each. Returns the connection if it
    /// is still open.
    async fn submit(&self, idle: Option<Connection>, due: Due) -> Option<Connection> {
        let Due { at, data } = due;
        let mut connection = idle;
        let answer = self.post(&mut connection, data).await;
        let now = Instant::now();
        let mut tally = self.tally.lock().unwrap_or_else(PoisonError::into_inner);
        let noted = answer.and_then(|answer| {
            if self.route == Route::Intake {
                let IntakeResult { entries, .. } = answer.json()?;
                ensure!(entries == at.len() as u64, "{entries} of {} lines are stored", at.len());
                at.iter().for_each(|at| tally.finalize(self.window, *at, now));
                return Ok(());
            }
            for (at, answer) in at.iter().zip(self.answers(answer, at.len())?) {
                tally.note(self.window, *at, now, answer);
            }
            Ok(())
        });
        if let Err(error) = noted {
            tally.fail(|| format!("{}: {error:#}", self.name));
        }
        connection
    }

    /// The body of a request with these payloads.
    fn body(&self, mut payloads: Vec<Bytes>) -> Result<Bytes> {
        if self.route == Route::Intake {
            return Ok(payloads.join(&b'\n').into());
        }
        if !self.is_batched {
            return payloads.pop().context("a request without a payload");
        }
        // Base64 needs no escapes, and a serializer would look for some at each byte.
        let bytes: usize = payloads.iter().map(|data| data.len() / 3 * 4 + 16).sum();
        let mut body = String::with_capacity(bytes + 16);
        let mut before = r#"{"payloads":[{"data":""#;
        for data in &payloads {
            body.push_str(before);
            body.push_str(&encode_base64(data));
            before = r#""},{"data":""#;
        }
        Ok((body + r#""}]}"#).into())
    }

    /// The answer to each payload of a request with so many.
    fn answers(&self, answer: Answer, count: usize) -> Result<Vec<BatchAnswer>> {
        let status = answer.status.as_u16();
        let is_over_limit = || answer.problem().is_some_and(|it| it.code == "too_many_connections");
        if status == 429 || (status == 503 && is_over_limit()) {
            return Ok(vec![BatchAnswer { status: 429, payload: None, problem: None }; count]);
        }
        if self.is_batched {
            // The problem of a batch that has not executed whole has the same member.
            return match serde_json::from_slice(&answer.body) {
                Ok(BatchAnswers { answers }) => Ok(answers),
                Err(_) => Ok(answer.json::<BatchAnswers>()?.answers),
            };
        }
        Ok(vec![BatchAnswer { status, payload: Some(answer.json()?), problem: None }])
    }

    /// Sends payloads over this connection, or over a new one if it is closed, and reads the whole
    /// answer.
    async fn post(
        &self,
        connection: &mut Option<Connection>,
        payloads: Vec<Bytes>,
    ) -> Result<Answer> {
        let data = self.body(payloads)?;
        let mut open = match connection.take() {
            Some(idle) if !idle.is_closed() => idle,
            _ => self.connect().await?,
        };
        open.ready().await?;
        let request = self.head.clone().map(|()| Full::new(data));
        let (head, body) = open.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        *connection = Some(open);
        let server = Arc::clone(&self.name);
        Ok(Answer { server, status: head.status, headers: head.headers, body })
    }

    async fn connect(&self) -> Result<Connection> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let (requests, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(requests)
    }
}
