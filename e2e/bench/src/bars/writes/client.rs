//! An open-loop client that takes little of the CPUs that it shares with the servers.
//!
//! It builds its requests and opens its connections beforehand. A request never waits for a
//! connection, because the pool would then set the rate: if none is idle, it counts as unsent.

use super::connection::{Connection, Request};
use crate::PAYLOAD;
use anyhow::Result;
use cretoai_control::api::encode_base64;
use cretoai_serve::Limits;
use futures::{StreamExt, TryStreamExt, stream, stream::FuturesUnordered};
use rand::Rng;
use std::{collections::VecDeque, net::SocketAddr, ops::Range, time::Duration};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_rustls::TlsConnector;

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

    fn request(self, token: &str) -> Result<Request> {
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
        Request::post(&format!("/v1/{path}"), token, &format!("application/{content_type}"), &body)
    }

    /// The number of payloads that a response calls final.
    fn finalized(self, status: u16, body: &str) -> u32 {
        match (status, self) {
            (_, Self::PayloadBatch) => body.matches(r#""status":200"#).count() as u32,
            (200, _) => self.payloads(),
            _ => 0,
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
    /// They must carry more concurrent requests than the servers admit, so that those refuse first.
    pub(super) max_connections: usize,
    /// Whether each connection carries as many HTTP/2 streams as a server allows.
    pub(super) is_http2: bool,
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
    requests: Vec<Request>,
    /// The connections take turns, so that none is closed for being idle.
    idle: VecDeque<Connection>,
}

impl Load {
    async fn connect(&self, nth: usize) -> Result<Connection> {
        let (target, tls) = (self.targets[nth % self.targets.len()], self.tls.as_ref());
        if self.is_http2 {
            Connection::http2(target, tls).await
        } else {
            Connection::http1(target, tls).await
        }
    }

    pub(super) async fn prepare(self) -> Result<Client> {
        let tokens = self.tokens.iter().cycle();
        let tokens = tokens.take((DISTINCT_PAYLOADS / self.form.payloads()) as usize);
        let requests = tokens.map(|token| self.form.request(token)).collect::<Result<_>>()?;
        let in_flight = (self.rate * RESPONSE_SECONDS).div_ceil(self.form.payloads()) as usize;
        let connections = stream::iter(0..in_flight.min(self.max_connections));
        let mut idle: VecDeque<_> =
            connections.map(|nth| self.connect(nth)).buffered(4).try_collect().await?;
        let streams = (1..Limits::HTTP2_STREAMS).flat_map(|_| &idle).map_while(Connection::share);
        idle.extend(streams.collect::<Vec<_>>());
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
            match connection.exchange(&requests[nth % requests.len()]).await {
                Ok((status, body)) => (nth, load.form.finalized(status, body), Some(connection)),
                // A stream that is reset leaves its connection open.
                Err(_) if load.is_http2 => (nth, 0, Some(connection)),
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
        assert_eq!(Form::PayloadBatch.finalized(200, results), 1);
        assert_eq!([200, 503].map(|status| Form::EventBatch.finalized(status, "")), [256, 0]);
        assert_eq!(Form::Payload.finalized(202, ""), 0);
    }
}
