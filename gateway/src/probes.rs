//! Port 9090: metrics and probes in plain HTTP, and nothing else.

use crate::{
    auth::{access_record::AccessRecordMode, oidc::Keys, tokens::Tokens},
    clear_text::ClearText,
    fence::Fence,
    kept::Kept,
    metrics::Metrics,
    quorum::follower::Chain,
    tls,
};
use axum::{
    Json, Router,
    extract::State,
    http::{StatusCode, header},
    response::IntoResponse,
    routing::get,
};
use cretoai_control::gateway::{CONFIG_PATH, LoadedConfig};
use cretoai_http_api::ApiError;
use cretoai_intake::Rules;
use rustls::sign::CertifiedKey;
use serde::Serialize;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

const PATHS: &str = "GET /metrics, /config, /health and /ready";

/// The rules that protect content. The operator grants no new access to it before every gateway
/// reports them.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Protection {
    digest_topics: Vec<String>,
    access_record: Option<&'static str>,
}

impl Protection {
    pub(crate) fn new(rules: &Rules, access_record: Option<AccessRecordMode>) -> Self {
        let access_record = access_record.map(|mode| match mode {
            AccessRecordMode::Required => "required",
            AccessRecordMode::BestEffort => "bestEffort",
        });
        Self { digest_topics: rules.digest_topics().map(str::to_owned).collect(), access_record }
    }
}

/// The state that the probes look at.
pub(crate) struct Probes {
    pub(crate) chain: Arc<Chain>,
    pub(crate) metrics: Arc<Metrics>,
    /// The keys of OpenID providers, if there is a file that may name some.
    pub(crate) keys: Option<Arc<Keys>>,
    pub(crate) tokens: Option<Arc<Kept<Tokens>>>,
    pub(crate) certificate: Option<Arc<Kept<CertifiedKey>>>,
    pub(crate) fence: Option<Arc<Fence>>,
    pub(crate) protection: Protection,
    pub(crate) clear_text: Arc<ClearText>,
    /// Why a part of `--queries-toml` is ignored.
    pub(crate) query_error: Option<String>,
    /// Until then the gateway is not ready, so that a rollout keeps the pods that have one.
    pub(crate) had_valid_certificate: AtomicBool,
    /// Whether the gateway was told to stop.
    pub(crate) stopping: Arc<AtomicBool>,
}

impl Probes {
    /// Each caller that has a retiring token, and whether it still uses it.
    fn retiring(&self) -> impl Iterator<Item = (String, bool)> {
        self.tokens.iter().flat_map(|tokens| {
            let tokens = tokens.get();
            let usage = tokens.retiring.usage(std::time::Instant::now());
            usage.into_iter().map(|(name, used)| (name.to_owned(), used)).collect::<Vec<_>>()
        })
    }

    /// The reason why clients are to go elsewhere, or nothing.
    fn hindrance(&self) -> Option<String> {
        let stopping = self.stopping.load(Ordering::Relaxed);
        let asks = self.keys.as_ref().is_some_and(|keys| !keys.were_asked());
        let awaits_fence = self.fence.as_ref().is_some_and(|fence| fence.is_starting());
        let is_valid = self.certificate.as_ref().is_none_or(|it| tls::is_valid(&it.get()));
        let was_valid =
            self.had_valid_certificate.fetch_or(is_valid, Ordering::Relaxed) || is_valid;
        stopping
            .then(|| "is stopping".to_owned())
            .or_else(|| (!was_valid).then(|| "has no certificate that is valid now".to_owned()))
            .or_else(|| self.chain.hindrance())
            .or_else(|| asks.then(|| "is fetching the keys of its OIDC issuers".to_owned()))
            .or_else(|| awaits_fence.then(|| "is waiting for the archiver's report".to_owned()))
    }
}

pub(crate) fn router(probes: Arc<Probes>) -> Router {
    Router::new()
        // An answer proves that the process lives. Restarting it repairs no lost quorum.
        .route("/health", get(async || "alive\n"))
        .route("/ready", get(ready))
        .route("/metrics", get(metrics))
        .route(CONFIG_PATH, get(config))
        .fallback(async || ApiError::no_such_path(PATHS))
        .method_not_allowed_fallback(async || ApiError::wrong_method(PATHS))
        .with_state(probes)
}

async fn ready(State(probes): State<Arc<Probes>>) -> impl IntoResponse {
    match probes.hindrance() {
        None => (StatusCode::OK, "ready\n".to_owned()),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("this gateway {why}\n")),
    }
}

/// The response at [`CONFIG_PATH`].
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    #[serde(flatten)]
    loaded: LoadedConfig,
    fenced: bool,
    query_error: Option<String>,
    rules: Protection,
    clear_text_topics: Vec<String>,
    /// Whether a tokens file may have `expires_at`.
    supports_expiry: bool,
}

async fn config(State(probes): State<Arc<Probes>>) -> Json<Config> {
    let (tokens, tokens_error) = probes.tokens.as_ref().map(|it| it.loaded()).unwrap_or_default();
    let certificate = probes.certificate.as_ref();
    let loaded = LoadedConfig {
        tokens,
        tokens_error,
        supports_topic_prefixes: true,
        protocol: Some(cretoai_types::PROTOCOL),
        retiring_in_use: probes
            .retiring()
            .filter(|(_, used)| *used)
            .map(|(name, _)| name)
            .collect(),
        certificate: certificate.and_then(|it| tls::validity(&it.get())),
        certificate_error: certificate.and_then(|it| it.loaded().1),
    };
    let fenced = probes.fence.as_ref().is_some_and(|fence| fence.is_closed());
    Json(Config {
        loaded,
        fenced,
        query_error: probes.query_error.clone(),
        rules: probes.protection.clone(),
        clear_text_topics: probes.clear_text.topics(),
        supports_expiry: true,
    })
}

async fn metrics(State(probes): State<Arc<Probes>>) -> Result<impl IntoResponse, ApiError> {
    probes.metrics.ready.set(i64::from(probes.hindrance().is_none()));
    probes.metrics.current.set(i64::try_from(probes.chain.current_nodes()).unwrap_or(i64::MAX));
    probes.metrics.node_sequence.reset();
    for peer in probes.chain.peers() {
        let sequence = i64::try_from(peer.sequence).unwrap_or(i64::MAX);
        probes.metrics.node_sequence.with_label_values(&[peer.name]).set(sequence);
    }
    probes.metrics.retiring_token.reset();
    for (client, used) in probes.retiring() {
        probes.metrics.retiring_token.with_label_values(&[client]).set(used.into());
    }
    let text = probes.metrics.render();
    let text = text.map_err(|e| ApiError::internal(format!("the metrics: {e}")))?;
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text))
}
