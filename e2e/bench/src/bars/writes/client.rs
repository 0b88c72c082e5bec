//! An open-loop HTTP/1.1 client that takes little of the CPUs that it shares with the servers.
//!
//! It builds its requests and opens its connections beforehand. A request never waits for a
//! connection, because the pool would then set the rate: if none is idle, it counts as unsent.

use crate::PAYLOAD;
use anyhow::{Context, Result, ensure};
use cretoai_control::api::encode_base64;
use futures::{StreamExt, TryStreamExt, stream, stream::FuturesUnordered};
use rand::RngCore;
use std::{collections::VecDeque, net::SocketAddr, ops::Range, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, MissedTickBehavior, interval},
};
use tokio_rustls::TlsConnector;

/// The name in the gateway's certificate.
pub(super) const HOST: &str = "localhost";
/// The payloads repeat after this many, which is too far apart for compression.
const DISTINCT_PAYLOADS: u32 = 16_000;
/// Servers respond within seven seconds.
const RESPONSE_SECONDS: u32 = 8;

/// What one request carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Payload,
    PayloadBatch,
    Event,
    EventBatch,
}

fn random(size: usize) -> Vec<u8> {
    let mut bytes = vec![0; size];
    rand::rng().fill_bytes(&mut bytes);
    bytes
}

impl Form {
    const fn payloads(self) -> u32 {
        match self {
            Self::Payload | Self::Event => 1,
            Self::PayloadBatch | Self::EventBatch => 256,
        }
    }

    fn request(self, token: &str) -> Vec<u8> {
        let objects = |size: usize, separator: &str| {
            let object = |_| format!(r#"{{"data":"{}"}}"#, encode_base64(&random(size)));
            (0..self.payloads()).map(object).collect::<Vec<_>>().join(separator)
        };
        let (path, content_type, body) = match self {
            Self::Payload => ("payloads", "octet-stream", random(PAYLOAD)),
            Self::PayloadBatch => {
                let batch = format!(r#"{{"payloads":[{}]}}"#, objects(PAYLOAD, ","));
                ("payloads:batch", "json", batch.into())
            }
            // With its Base64 and its braces, a line is as long as a payload.
            Self::Event | Self::EventBatch => {
                ("intake/bench", "x-ndjson", objects((PAYLOAD - 12) * 3 / 4, "\n").into())
            }
        };
        let head = format!(
            "POST /v1/{path} HTTP/1.1\r\nhost: {HOST}\r\nauthorization: Bearer {token}\r\n\
             content-type: application/{content_type}\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        [head.into_bytes(), body].concat()
    }

    /// The number of payloads that a response calls final.
    fn finalized(self, status: &str, body: &str) -> u32 {
        match (status, self) {
            ("200", Self::PayloadBatch) => body.matches(r#""status":200"#).count() as u32,
            ("200", _) => self.payloads(),
            _ => 0,
        }
    }
}

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

struct Connection {
    socket: Box<dyn Socket>,
    response: Vec<u8>,
}

impl Connection {
    /// Sends a request, and returns how many of its payloads are final.
    async fn exchange(&mut self, form: Form, request: &[u8]) -> Result<u32> {
        self.socket.write_all(request).await?;
        self.socket.flush().await?;
        self.response.clear();
        loop {
            self.response.reserve(1 << 10);
            ensure!(self.socket.read_buf(&mut self.response).await? > 0, "the server hung up");
            // A read may end within a character.
            let Ok(text) = str::from_utf8(&self.response) else { continue };
            let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            if body.len() >= length.context("a response has no length")?.parse()? {
                return Ok(form.finalized(head.split(' ').nth(1).unwrap_or_default(), body));
            }
        }
    }
}

/// The settings of one client.
#[derive(Clone)]
pub(super) struct Load {
    pub(super) form: Form,
    /// Payloads per second.
    pub(super) rate: u32,
    pub(super) targets: Vec<SocketAddr>,
    pub(super) tls: Option<TlsConnector>,
    /// The requests use these in turn.
    pub(super) tokens: Vec<String>,
    /// This must exceed the servers' limit of concurrent requests, so that they refuse first.
    pub(super) max_connections: usize,
}

/// What became of the payloads that were due in the measured period.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) due: u32,
    pub(super) finalized: u32,
    pub(super) unsent: u32,
    /// The payloads that became final in that period, whenever they were due.
    pub(super) carried: u32,
    /// From when a request was due until its response, if that had a final payload. Sorted.
    pub(super) latencies_ms: Vec<f64>,
}

pub(super) struct Client {
    load: Load,
    requests: Vec<Vec<u8>>,
    /// The connections take turns, so that none is closed for being idle.
    idle: VecDeque<Connection>,
}

impl Load {
    async fn connect(&self, nth: usize) -> Result<Connection> {
        let tcp = TcpStream::connect(self.targets[nth % self.targets.len()]).await?;
        tcp.set_nodelay(true)?;
        let socket: Box<dyn Socket> = match &self.tls {
            Some(tls) => Box::new(tls.connect(HOST.try_into()?, tcp).await?),
            None => Box::new(tcp),
        };
        // A server soon closes a connection that has carried no request.
        let mut connection = Connection { socket, response: Vec::new() };
        let request = format!("GET /docs HTTP/1.1\r\nhost: {HOST}\r\n\r\n");
        connection.exchange(self.form, request.as_bytes()).await?;
        Ok(connection)
    }

    pub(super) async fn prepare(self) -> Result<Client> {
        let tokens = self.tokens.iter().cycle();
        let tokens = tokens.take((DISTINCT_PAYLOADS / self.form.payloads()) as usize);
        let requests = tokens.map(|token| self.form.request(token)).collect();
        let in_flight = (self.rate * RESPONSE_SECONDS).div_ceil(self.form.payloads()) as usize;
        let connections = stream::iter(0..in_flight.min(self.max_connections));
        let idle = connections.map(|nth| self.connect(nth)).buffered(4).try_collect().await?;
        Ok(Client { load: self, requests, idle })
    }
}

impl Client {
    /// Offers the load from `start` until the end of the `measured` period.
    pub(super) async fn run(self, start: Instant, measured: Range<Instant>) -> Tally {
        let Self { load, requests, mut idle } = self;
        let (load, requests, size) = (&load, &requests, load.form.payloads());
        let due_at = |nth: usize| start + Duration::from_secs(nth as u64) * size / load.rate;
        let send = |nth: usize, mut connection: Connection| async move {
            match connection.exchange(load.form, &requests[nth % requests.len()]).await {
                Ok(finalized) => (nth, finalized, Some(connection)),
                Err(_) => (nth, 0, Box::pin(load.connect(nth)).await.ok()),
            }
        };
        let (mut tally, mut open, mut next) = (Tally::default(), FuturesUnordered::new(), 0);
        let deadline = measured.end + Duration::from_secs(RESPONSE_SECONDS.into());
        let mut ticks = interval((due_at(1) - start).max(Duration::from_millis(1)));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while (due_at(next) < measured.end || !open.is_empty()) && Instant::now() < deadline {
            tokio::select! {
                biased;
                Some((nth, finalized, connection)) = open.next() => {
                    let (now, due) = (Instant::now(), due_at(nth));
                    idle.extend(connection);
                    tally.carried += if measured.contains(&now) { finalized } else { 0 };
                    if finalized > 0 && measured.contains(&due) {
                        tally.finalized += finalized;
                        tally.latencies_ms.push((now - due).as_secs_f64() * 1e3);
                    }
                }
                _ = ticks.tick() => {
                    let until = Instant::now().min(measured.end);
                    while due_at(next) < until {
                        let counted = if measured.contains(&due_at(next)) { size } else { 0 };
                        tally.due += counted;
                        match idle.pop_front() {
                            Some(connection) => open.push(send(next, connection)),
                            None => tally.unsent += counted,
                        }
                        next += 1;
                    }
                }
            }
        }
        tally.latencies_ms.sort_by(f64::total_cmp);
        tally
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_status_200_counts_as_final_also_within_a_batch() {
        let results = r#"{"answers":[{"status":200},{"status":202},{"status":429}]}"#;
        assert_eq!(Form::PayloadBatch.finalized("200", results), 1);
        assert_eq!(["200", "503"].map(|status| Form::EventBatch.finalized(status, "")), [256, 0]);
        assert_eq!(Form::Payload.finalized("202", ""), 0);
    }
}
