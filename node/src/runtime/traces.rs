//! Traces of payloads, for a collector that speaks OTLP over HTTP.
//!
//! The rule: nodes tell each other nothing about traces. A payload's id names its trace and the
//! trace's first span, and decides whether the payload is traced at all. So all nodes report the
//! same payloads, each to the same trace.

use crate::{config::Config, process::version::VERSION, sync::lock};
use bytes::Bytes;
use cretoai_consensus::engine::{Turn, Write};
use cretoai_types::{Hash, Outcome};
use http_body_util::Full;
use hyper::{Request, Uri, header::CONTENT_TYPE};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    sync::Mutex,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::sync::mpsc;

/// The most spans that wait for the collector. Further spans are dropped.
const MAX_SPANS: usize = 4_096;
/// The most traced payloads that are stored and not ordered.
const MAX_STORED: usize = 16_384;
/// The time between two reports to the collector.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the collector may take to answer.
const ANSWER: Duration = Duration::from_secs(5);

/// The kinds of spans, as OTLP numbers them.
const INTERNAL: u8 = 1;
const SERVER: u8 = 2;

/// The traces of one node.
pub(super) struct Traces {
    one_in: u64,
    /// When this node stored a traced payload that it has not ordered.
    stored: Mutex<HashMap<Hash, SystemTime>>,
    spans: mpsc::Sender<Value>,
}

impl Traces {
    /// Reports traces until this value is dropped, if the configuration names a collector.
    pub(super) fn start(config: &Config, chain_id: Hash) -> Option<Self> {
        let section = config.traces.as_ref()?;
        let resource = json!({ "attributes": [
            text("service.name", "cretoai-node"),
            text("service.version", VERSION),
            text("service.instance.id", &config.node.id),
            text("creto.chain_id", &chain_id.to_string()),
        ] });
        let (spans, waiting) = mpsc::channel(MAX_SPANS);
        tokio::spawn(report(waiting, section.endpoint.clone(), resource));
        Some(Self { one_in: section.one_in, stored: Mutex::default(), spans })
    }

    /// Notes the payloads that a turn stored, and reports those that it ordered.
    pub(super) fn turned(&self, turn: &Turn) {
        let now = SystemTime::now();
        let mut stored = lock(&self.stored);
        for write in &turn.writes {
            let Write::Vertex(vertex) = write else { continue };
            for (id, _) in vertex.payloads().filter(|(id, _)| is_traced(id, self.one_in)) {
                if stored.len() >= MAX_STORED {
                    // Payloads of an epoch that ended without them are never ordered.
                    stored.clear();
                }
                stored.entry(id).or_insert(now);
            }
        }
        for execution in &turn.executions {
            let proposal = &execution.record.proposal;
            for (id, _) in execution.vertices.iter().flat_map(|(vertex, _)| vertex.payloads()) {
                let Some(since) = stored.remove(&id) else { continue };
                let (trace, first) = names(&id);
                self.add(json!({
                    "name": "order",
                    "kind": INTERNAL,
                    "traceId": trace,
                    "parentSpanId": first,
                    "spanId": format!("{:016x}", rand::random::<u64>()),
                    "startTimeUnixNano": nanoseconds(since),
                    "endTimeUnixNano": nanoseconds(now),
                    "attributes": [
                        number("creto.sequence", proposal.sequence.0),
                        number("creto.view", proposal.origin_view.0),
                    ],
                }));
            }
        }
    }

    /// Reports a payload that a client gave to this node: the first span of its trace. Returns the
    /// trace, if the payload has one.
    pub(super) fn answered(&self, id: &Hash, took: Duration, outcome: Outcome) -> Option<String> {
        if !is_traced(id, self.one_in) {
            return None;
        }
        let now = SystemTime::now();
        let (trace, first) = names(id);
        self.add(json!({
            "name": "payload",
            "kind": SERVER,
            "traceId": trace,
            "spanId": first,
            "startTimeUnixNano": nanoseconds(now.checked_sub(took).unwrap_or(now)),
            "endTimeUnixNano": nanoseconds(now),
            "attributes": [
                text("creto.payload", &id.to_string()),
                text("creto.outcome", &format!("{outcome:?}")),
            ],
        }));
        Some(trace)
    }

    fn add(&self, span: Value) {
        if self.spans.try_send(span).is_err() {
            tracing::debug!("the OTLP export queue is full; dropped a span");
        }
    }
}

/// The trace of a payload, and its first span.
fn names(id: &Hash) -> (String, String) {
    let mut digits = id.to_string();
    let mut rest = digits.split_off(32);
    rest.truncate(16);
    (digits, rest)
}

/// Whether a payload is among the one in `one_in` that are traced. The samplers of OpenTelemetry
/// that go by a trace's id choose the same ones.
fn is_traced(Hash(id): &Hash, one_in: u64) -> bool {
    let [_, _, _, _, _, _, _, _, a, b, c, d, e, f, g, h, ..] = *id;
    u64::from_be_bytes([a, b, c, d, e, f, g, h]) >> 1 < (1 << 63) / one_in
}

fn text(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}

/// OTLP writes numbers of 64 bits as text.
fn number(key: &str, value: u64) -> Value {
    json!({ "key": key, "value": { "intValue": value.to_string() } })
}

fn nanoseconds(time: SystemTime) -> String {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().to_string()
}

async fn report(mut waiting: mpsc::Receiver<Value>, collector: Uri, resource: Value) {
    let client: Client<_, Full<Bytes>> = Client::builder(TokioExecutor::new()).build_http();
    let address = format!("{collector}v1/traces");
    let mut spans = Vec::new();
    let mut is_well = true;
    while waiting.recv_many(&mut spans, MAX_SPANS).await > 0 {
        let scope = json!({ "scope": { "name": "cretoai-node" }, "spans": spans });
        let body = json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [scope] }] });
        spans.clear();
        let told = async {
            let request = Request::post(&address)
                .header(CONTENT_TYPE, "application/json")
                .body(Full::from(body.to_string()))?;
            let status = tokio::time::timeout(ANSWER, client.request(request)).await??.status();
            anyhow::ensure!(status.is_success(), "it responded with {status}");
            anyhow::Ok(())
        };
        let told = told.await;
        match &told {
            Ok(()) if !is_well => tracing::info!("OTLP export recovered"),
            // One line for each outage.
            Err(error) if is_well => {
                tracing::warn!(address, %error, "OTLP export failed");
            }
            _ => {}
        }
        is_well = told.is_ok();
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_of_the_payloads_is_traced() {
        let ids: Vec<_> = (0..10_000_u32).map(|n| Hash::of_bytes(&n.to_le_bytes())).collect();
        let traced = |one_in| ids.iter().filter(|id| is_traced(id, one_in)).count();
        assert_eq!(traced(1), ids.len());
        assert!((50..200).contains(&traced(100)), "{}", traced(100));
    }
}
