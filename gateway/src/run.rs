//! The order in which a gateway starts and stops.
//!
//! It stops as a node does. At once it is not ready. It serves on for a grace until clients are
//! sent elsewhere. Then it ends streams with the sequence to go on from, answers clients that wait
//! for an outcome, and closes its ports.

use crate::{
    auth::{
        access_record::{AccessRecord, AccessRecordMode},
        cors::Cors,
        entry_queue::EntryQueue,
        middleware::{Guard, guard},
        oidc::Keys,
        redaction::Redaction,
        refused_writes::RefusedWrites,
        rejection::LogThrottle,
        tokens::Tokens,
    },
    fence::Fence,
    history::{HistoryClient, TieredBackend},
    kept::Kept,
    metrics::Metrics,
    named_queries::{self, NamedQueries, Source},
    probes::{self, Probes, Protection},
    quorum::{
        backend::{QuorumBackend, Settings},
        epochs::{EpochSync, PinSource, Store},
        follower::Chain,
        members::{Addresses, NamedAddress},
    },
    rate_limit::Rates,
    senders, tls,
    upstream_runtime::UpstreamRuntime,
};
use anyhow::{Context, Result, bail, ensure};
use axum::{body::Body, http::Extensions};
use clap::Parser;
use cretoai_client::{Credentials, Server};
use cretoai_control::keys::{MlDsa87, SecretKey};
use cretoai_http_api::{Backends, Description, Hosts, Layered, ReadBackend, api_router};
use cretoai_intake::IntakeArguments;
use cretoai_serve::{Arriving, Limits, Listener, Watch};
use cretoai_types::{EpochPin, Hash, SignedGenesis, Topic};
use hyper::Request;
use rustls::sign::CertifiedKey;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};

/// Connections at a time: of clients, of Prometheus and probes.
const CLIENTS: usize = 4_096;
const PROBES: usize = 128;
/// The concurrent requests of one address. All clients may be behind one load balancer, so this
/// leaves room for the light ones once the relay refuses the heavy ones.
const ADDRESS_SHARE: usize = crate::quorum::relay::MAX_REQUESTS + 200;
/// Half of that room is kept from HTTP/2 connections with many streams.
const ADDRESS_RESERVE: usize = 100;
/// How long requests at work may go on when the ports close.
const DRAIN: Duration = Duration::from_secs(10);
/// Lingering uses up a payload's validity, and the 10 s that an OpenTelemetry exporter waits.
const MAX_LINGER: Duration = Duration::from_secs(2);
/// How often Prometheus is told of the certificate, which may have been renewed.
const SHOW: Duration = Duration::from_secs(10);

/// The gateway of a Creto ledger. It submits payloads to the nodes, and returns only results that
/// enough nodes agree on or that it has verified.
#[derive(Clone, Debug, Parser)]
#[command(name = "cretoai-api", version)]
#[command(after_help = "Examples:
  cretoai-api --genesis genesis --key gateway.key --node-address https://{name}.example.com:8080 \\
      --tokens tokens.toml --tls-certificate tls.crt --tls-key tls.key")]
pub struct Arguments {
    /// The signed genesis of the chain.
    #[arg(long, env = "CRETO_GENESIS", value_name = "FILE", help_heading = "Chain and nodes")]
    pub genesis: PathBuf,
    /// Serve only an epoch chain that has these validators in this epoch, so that the keys of
    /// earlier epochs cannot pass off another history. `cretoai verify` prints the value.
    #[arg(long, env = "CRETO_PIN", value_name = "EPOCH:HASH", help_heading = "Chain and nodes")]
    pub pin: Option<EpochPin>,
    /// A file with the value of --pin. It is reloaded when it changes. An empty file means no pin.
    #[arg(long, env = "CRETO_PIN_FILE", value_name = "FILE", conflicts_with = "pin")]
    #[arg(help_heading = "Chain and nodes")]
    pub pin_file: Option<PathBuf>,
    /// A directory, one for each gateway, that keeps the proved epochs and the counts of named
    /// queries across restarts.
    #[arg(long, env = "CRETO_STATE_DIR", value_name = "DIR", help_heading = "Chain and nodes")]
    pub state_dir: Option<PathBuf>,
    /// The address of every node, with {name} in place of the validator's name.
    #[arg(long, env = "CRETO_NODE_ADDRESS", value_name = "ADDRESS")]
    #[arg(help_heading = "Chain and nodes")]
    pub node_address: Option<String>,
    /// The address of one node, as NAME=ADDRESS. It takes precedence over --node-address.
    #[arg(long = "node", env = "CRETO_NODES", value_name = "NAME=ADDRESS", value_delimiter = ',')]
    #[arg(help_heading = "Chain and nodes")]
    pub nodes: Vec<NamedAddress>,
    /// The gateway's key: a file with its 32-byte seed. It enables mutual TLS with the nodes, which
    /// have to prove their validator keys. Node addresses then begin with https.
    #[arg(long, env = "CRETO_KEY", value_name = "FILE", help_heading = "Chain and nodes")]
    pub key: Option<PathBuf>,
    /// The address for clients. Unless it is a loopback address, the gateway needs --tokens or
    /// --anonymous, and --tls-certificate or --plain-http.
    #[arg(long, env = "CRETO_LISTEN", default_value = "0.0.0.0:8080")]
    pub listen: SocketAddr,
    /// Another host name under which clients may reach a gateway that listens at a loopback
    /// address, such as that of a proxy on the same machine.
    #[arg(
        long = "allowed-host",
        env = "CRETO_ALLOWED_HOSTS",
        value_name = "NAME",
        value_delimiter = ','
    )]
    #[arg(help_heading = "Authentication and TLS")]
    pub allowed_hosts: Vec<String>,
    /// An origin whose web pages may call the API (CORS), such as `https://app.example.com`, or *
    /// for every origin. Repeat it or separate origins by commas. CORS is off by default.
    #[arg(
        long = "cors-origin",
        env = "CRETO_CORS_ORIGINS",
        value_name = "ORIGIN",
        value_delimiter = ','
    )]
    #[arg(help_heading = "Authentication and TLS")]
    pub cors_origins: Vec<String>,
    /// The address of /metrics, /health and /ready.
    #[arg(long, env = "CRETO_METRICS_LISTEN", default_value = "0.0.0.0:9090")]
    pub metrics_listen: SocketAddr,
    /// The tokens file (TOML): bearer tokens, OIDC issuers and client certificates, with their
    /// roles.
    #[arg(
        long,
        env = "CRETO_TOKENS",
        value_name = "FILE",
        help_heading = "Authentication and TLS"
    )]
    pub tokens: Option<PathBuf>,
    /// Admit callers without a token, who may then read and write all topics but those of the
    /// access record. Beside --tokens, a caller that sends a token still needs a valid one.
    #[arg(long, env = "CRETO_ANONYMOUS", help_heading = "Authentication and TLS")]
    pub anonymous: bool,
    /// A second tokens file, with bearer tokens only.
    #[arg(long, env = "CRETO_EXTRA_TOKENS", value_name = "FILE", requires = "tokens")]
    #[arg(help_heading = "Authentication and TLS")]
    pub extra_tokens: Option<PathBuf>,
    /// The certificate with its chain, PEM. The client port then accepts only TLS.
    #[arg(long, env = "CRETO_TLS_CERTIFICATE", value_name = "FILE", requires = "tls_key")]
    #[arg(help_heading = "Authentication and TLS")]
    pub tls_certificate: Option<PathBuf>,
    /// The key of the certificate, PEM.
    #[arg(long, env = "CRETO_TLS_KEY", value_name = "FILE", requires = "tls_certificate")]
    #[arg(help_heading = "Authentication and TLS")]
    pub tls_key: Option<PathBuf>,
    /// Serve other machines without a certificate, for example behind a proxy that ends TLS.
    #[arg(long, env = "CRETO_PLAIN_HTTP", help_heading = "Authentication and TLS")]
    pub plain_http: bool,
    /// The command that saves the ledger's generated backup key. While the operator sets it, all
    /// writes of clients are refused.
    #[arg(long, env = "CRETO_UNSAVED_KEY", value_name = "COMMAND", hide = true)]
    pub unsaved_key: Option<String>,
    /// The rate limit for each token or client address, in events per second; 0 turns it off. A
    /// batch counts as its events, and any other request as one.
    #[arg(long, env = "CRETO_REQUESTS_PER_SECOND", default_value_t = 0)]
    #[arg(help_heading = "Limits and timeouts")]
    pub requests_per_second: u32,
    /// The prefix length of the IPv6 networks that count as one client address in all limits. Use
    /// 128 where many clients share a /64, as pods do.
    #[arg(long, env = "CRETO_IPV6_PREFIX", default_value_t = Limits::IPV6_PREFIX)]
    #[arg(value_name = "BITS", value_parser = clap::value_parser!(u8).range(1..=128))]
    #[arg(help_heading = "Limits and timeouts")]
    pub ipv6_prefix: u8,
    /// How many milliseconds an idle client connection stays open. It must exceed the idle timeout
    /// of a load balancer in front, which is 600 s on Google Cloud.
    #[arg(long, env = "CRETO_IDLE_TIMEOUT_MS", default_value_t = 75_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(1_000..=86_400_000))]
    #[arg(help_heading = "Limits and timeouts")]
    pub idle_timeout_ms: u64,
    /// How many milliseconds a submission waits for its outcome, unless the request sets another
    /// time.
    #[arg(long, env = "CRETO_WAIT_MS", default_value_t = 5_000)]
    #[arg(help_heading = "Limits and timeouts")]
    pub wait_ms: u64,
    /// How many milliseconds a stopping gateway keeps serving. It reports that it is not ready
    /// during that time.
    #[arg(long, env = "CRETO_STOP_GRACE_MS", default_value_t = 5_000)]
    #[arg(help_heading = "Limits and timeouts")]
    pub stop_grace_ms: u64,
    /// The URL of the archiver's --listen address. The gateway relays its witnessed anchors.
    #[arg(long, env = "CRETO_ANCHOR_LOG", value_name = "URL")]
    #[arg(help_heading = "Archiver and history reader")]
    pub anchor_log: Option<String>,
    /// The URL of the archiver's --listen address. The gateway refuses writes with 503 while the
    /// archiver finds a restored chain of the same cluster, under the same backup key.
    #[arg(long, env = "CRETO_FENCE", value_name = "URL")]
    #[arg(help_heading = "Archiver and history reader")]
    pub fence: Option<String>,
    /// A restored chain that is known to continue this one, so that --fence starts closed.
    #[arg(long = "successor", env = "CRETO_SUCCESSORS", value_name = "ID")]
    #[arg(value_delimiter = ',', requires = "fence", help_heading = "Archiver and history reader")]
    pub successors: Vec<Hash>,
    /// A restored chain that --fence ignores, because it was given up.
    #[arg(long = "abandoned-chain", env = "CRETO_ABANDONED_CHAINS", value_name = "ID")]
    #[arg(value_delimiter = ',', requires = "fence", help_heading = "Archiver and history reader")]
    pub abandoned_chains: Vec<Hash>,
    /// The https URL of `cretoai-backup serve`, which serves the records that nodes have pruned.
    #[arg(long, env = "CRETO_HISTORY", value_name = "URL", requires = "history_key")]
    #[arg(help_heading = "Archiver and history reader")]
    pub history: Option<String>,
    /// The file with the 32 random bytes that the gateway shares with that server.
    #[arg(long, env = "CRETO_HISTORY_KEY", value_name = "FILE", requires = "history")]
    #[arg(help_heading = "Archiver and history reader")]
    pub history_key: Option<PathBuf>,
    /// The name of this gateway in its responses.
    #[arg(long, env = "POD_NAME", default_value = "gateway")]
    pub name: String,
    /// Log every API request with its caller, URI and status.
    #[arg(long, env = "CRETO_ACCESS_LOG")]
    pub access_log: bool,
    /// Store reads and refusals in the topic creto.access, and changes of principals in
    /// creto.admin. It is off by default.
    #[arg(long, env = "CRETO_ACCESS_RECORD", value_name = "MODE")]
    pub access_record: Option<AccessRecordMode>,
    /// The interval at which token, certificate and pin files are checked for changes.
    #[arg(long, env = "CRETO_RELOAD_INTERVAL_MS", value_name = "MS", default_value_t = 5000,
        value_parser = clap::value_parser!(u64).range(10..=3_600_000))]
    pub reload_interval_ms: u64,
    /// A file (TOML) of named queries, whose matches become Prometheus metrics. It is reloaded when
    /// it changes.
    #[arg(long, env = "CRETO_QUERIES", value_name = "FILE")]
    pub queries: Option<PathBuf>,
    /// The content of such a file.
    #[arg(long, env = "CRETO_QUERIES_TOML", value_name = "TOML", conflicts_with = "queries")]
    pub queries_toml: Option<String>,
    /// The rules of intake topics.
    #[command(flatten, next_help_heading = "Intake")]
    pub intake: IntakeArguments,
    /// Let small intake requests for a topic wait up to this long, at most 2s, so that they share
    /// one decision, such as audit=1s. Repeat for more topics.
    #[arg(long, env = "CRETO_INTAKE_LINGER", value_delimiter = '\n', help_heading = "Intake")]
    #[arg(value_name = "TOPIC=DURATION", value_parser = topic_linger)]
    pub intake_linger: Vec<(Topic, Duration)>,
    /// Store clear text in this topic although its newest entry is a digest. Without it, such
    /// writes get 503, because a rule may have been lost. Repeat for more topics.
    #[arg(
        long,
        env = "CRETO_INTAKE_CLEAR_TOPICS",
        value_delimiter = '\n',
        help_heading = "Intake"
    )]
    #[arg(value_name = "TOPIC", value_parser = |name: &str| Topic::new(name))]
    pub intake_clear_topic: Vec<Topic>,
}

impl Arguments {
    /// Fails if other machines would be served without tokens or without TLS, and no flag says so.
    fn check_exposure(&self) -> Result<()> {
        if self.listen.ip().to_canonical().is_loopback() {
            return Ok(());
        }

        let mut missing = Vec::new();
        if self.tokens.is_none() && !self.anonymous {
            missing.push("--tokens, or --anonymous to let every caller read and write");
        }
        if self.tls_certificate.is_none() && !self.plain_http {
            missing.push("--tls-certificate and --tls-key, or --plain-http to do without TLS");
        }
        ensure!(
            missing.is_empty(),
            "other machines can reach --listen {}, so the gateway needs {}",
            self.listen,
            missing.join("; and ")
        );
        Ok(())
    }
}

fn topic_linger(text: &str) -> Result<(Topic, Duration), String> {
    let (topic, linger) = text.rsplit_once('=').ok_or("use TOPIC=DURATION, such as audit=1s")?;
    let topic = Topic::new(topic).map_err(|error| error.to_string())?;
    match cretoai_args::duration::parse(linger) {
        Ok(linger) if linger <= MAX_LINGER => Ok((topic, linger)),
        _ => Err(format!("use a duration of at most {MAX_LINGER:?}, such as 500ms or 1s")),
    }
}

/// Counts the connections of a port.
struct Counted(Arc<Metrics>, &'static str);

impl Watch for Counted {
    fn open(&self, connections: usize) {
        self.0.show_connections(self.1, connections);
    }

    fn refused(&self, reason: &'static str) {
        self.0.refused(reason);
    }
}

async fn serve(
    listener: Listener,
    port: &'static str,
    router: Layered,
    hosts: Hosts,
    metrics: Arc<Metrics>,
    closing: watch::Receiver<bool>,
) {
    let service = move |request: Request<Arriving>| hosts.handle(&router, request.map(Body::new));
    listener.serve(service, Arc::new(Counted(metrics, port)), closing).await;
}

/// Keeps the keys of the providers that the newest file names.
async fn renew(keys: Arc<Keys>, tokens: Arc<Kept<Tokens>>, metrics: Arc<Metrics>) {
    loop {
        keys.renew(&tokens.get().providers, &metrics).await;
        keys.are_old().await;
    }
}

/// Tells Prometheus how long the newest certificate is valid.
async fn show(certificate: Arc<Kept<CertifiedKey>>, metrics: Arc<Metrics>) {
    loop {
        if let Some(times) = tls::validity(&certificate.get()) {
            metrics.shown(times);
        }
        tokio::time::sleep(SHOW).await;
    }
}

/// Waits for the end of a task that the gateway needs for as long as it runs. Without that task it
/// would look alive.
async fn lost(tasks: &mut JoinSet<()>) -> &'static str {
    match tasks.join_next().await {
        Some(Err(_)) => "a gateway task panicked; see the log above",
        _ => "a gateway task ended unexpectedly",
    }
}

/// The addresses that a gateway listens on.
#[derive(Clone, Copy, Debug)]
pub struct Listening {
    /// The port of clients.
    pub clients: SocketAddr,
    /// The port of metrics and probes.
    pub metrics: SocketAddr,
}

fn own_key(file: &Path) -> Result<SecretKey> {
    let seed = std::fs::read(file).with_context(|| format!("reading {}", file.display()))?;
    let seed = seed.try_into().ok().with_context(|| {
        format!("{} is not a key; a key is a seed of 32 random bytes", file.display())
    })?;
    Ok(SecretKey::from_seed(&seed)?)
}

/// Runs a gateway until `stop` resolves. `listening` is called with the addresses once they are
/// bound.
///
/// # Errors
/// The gateway cannot start. The sentence names the argument that is wrong.
pub async fn run_until(
    arguments: Arguments,
    listening: impl FnOnce(Listening),
    stop: impl Future<Output = ()>,
) -> Result<()> {
    arguments.check_exposure()?;
    let cors = Cors::new(&arguments.cors_origins).context("--cors-origin")?;
    let rules = arguments.intake.rules().map_err(anyhow::Error::msg)?;
    let genesis = &arguments.genesis;
    let bytes =
        std::fs::read(genesis).with_context(|| format!("--genesis {}", genesis.display()))?;
    let signed = SignedGenesis::decode(&bytes)
        .with_context(|| format!("--genesis {} is not a genesis", genesis.display()))?;
    signed
        .verify(&MlDsa87)
        .with_context(|| format!("--genesis {} does not verify", genesis.display()))?;
    let metrics = Arc::new(Metrics::new().context("setting up metrics")?);
    let named = arguments.nodes.into_iter().map(|node| (node.name, node.address)).collect();
    let key = arguments.key.as_deref().map(own_key).transpose().context("--key")?;
    match &key {
        Some(key) => {
            tracing::info!(fingerprint = %key.public_key().fingerprint(), "loaded the key")
        }
        None if arguments.tokens.is_some() => tracing::warn!(
            "--tokens is set without --key: nodes reject intake entries that name a sender"
        ),
        None => {}
    }
    // Nodes accept an entry with a sender only from a gateway that proves its key.
    let sender = if key.is_some() { "creto.gateway" } else { cretoai_entry::ANONYMOUS };
    let addresses = Addresses { template: arguments.node_address, named, key };
    let (agreed, records) = mpsc::unbounded_channel();
    let chain = Chain::new(signed.genesis, addresses.clone(), Arc::clone(&metrics), agreed)?;

    let upstream = UpstreamRuntime::start().context("starting the thread of the relay")?;
    let mut tasks = JoinSet::new();
    let is_unpinned = arguments.pin.is_none() && arguments.pin_file.is_none();
    if is_unpinned && chain.genesis.validators().quorum().q == 1 {
        tracing::warn!(
            "no pin is set, and one founding key can sign another history; set --pin or \
             --pin-file once the validators have changed"
        );
    }
    let pin = match arguments.pin_file {
        Some(file) => {
            let pin = Kept::open("pin", vec![file], PinSource::parse).context("--pin-file")?;
            tasks
                .spawn(Arc::clone(&pin).follow(arguments.reload_interval_ms, Arc::clone(&metrics)));
            PinSource::File(pin)
        }
        None => PinSource::Fixed(arguments.pin),
    };
    let store = arguments.state_dir.as_ref().map(|directory| Store::new(directory, chain.id));
    let epochs = EpochSync::new(&chain.genesis, addresses, pin, store).context("--state-dir")?;
    let files = arguments.tokens.map(|file| [file].into_iter().chain(arguments.extra_tokens));
    let tokens = files.map(|files| Kept::open("tokens", files.collect(), Tokens::parse));
    let tokens = tokens.transpose().context("--tokens")?;
    let keys = Arc::<Keys>::default();
    if let Some(tokens) = &tokens {
        tasks.spawn(Arc::clone(tokens).follow(arguments.reload_interval_ms, Arc::clone(&metrics)));
        tasks.spawn(renew(Arc::clone(&keys), Arc::clone(tokens), Arc::clone(&metrics)));
    }
    let limits = Limits {
        share: ADDRESS_SHARE,
        reserve: ADDRESS_RESERVE,
        drain: DRAIN,
        first_byte: Limits::CLIENT_HANDSHAKE,
        handshake: Limits::CLIENT_HANDSHAKE,
        http2_streams: Limits::HTTP2_STREAMS,
        head: Duration::from_millis(arguments.idle_timeout_ms),
        ipv6_prefix: arguments.ipv6_prefix,
        ..Limits::new(CLIENTS)
    };
    let mut clients = Listener::bind(arguments.listen, "--listen", limits).await?;
    let certificate = arguments.tls_certificate.zip(arguments.tls_key).map(|(certificate, key)| {
        Kept::open_checked("certificate", vec![certificate, key], tls::parse, tls::admit)
    });
    let certificate = certificate.transpose().context("--tls-certificate")?;
    if let Some(certificate) = certificate.clone() {
        tasks.spawn(
            Arc::clone(&certificate).follow(arguments.reload_interval_ms, Arc::clone(&metrics)),
        );
        tasks.spawn(show(Arc::clone(&certificate), Arc::clone(&metrics)));
        clients = clients.with_tls(tls::config(certificate, tokens.clone())?);
    }
    let limits = Limits { keep_alive: false, ..Limits::new(PROBES) };
    let probes_port = Listener::bind(arguments.metrics_listen, "--metrics-listen", limits).await?;
    let bound = Listening { clients: clients.local_addr()?, metrics: probes_port.local_addr()? };

    let archiver = arguments.anchor_log.map(|url| Server::new(&url, &Credentials::default()));
    let anchor_log = archiver.transpose().context("--anchor-log")?;
    let redaction = Redaction { hides_names: rules.digest_topics().next().is_some() };
    let protection = Protection::new(&rules, arguments.access_record);
    let (name, linger) = (arguments.name.clone(), arguments.intake_linger.into_iter().collect());
    let clear_topics = arguments.intake_clear_topic.into_iter().collect();
    let settings = Settings { name, genesis: bytes, rules, clear_topics, linger, anchor_log };
    let backend = Arc::new(QuorumBackend::new(Arc::clone(&chain), Arc::clone(&metrics), settings));
    let clear_text = Arc::clone(&backend.clear_text);
    let relay = Arc::clone(&backend.relay).run(
        Arc::clone(&chain),
        records,
        Arc::clone(&clear_text),
        Arc::clone(&metrics),
    );
    tasks.spawn_on(relay, &upstream.handle);
    let access_record = arguments.access_record.map(|mode| {
        let queue = EntryQueue::new(backend.clone(), sender, arguments.name);
        let record = Arc::new(AccessRecord::new(mode, redaction, queue));
        let reload = Duration::from_millis(arguments.reload_interval_ms);
        tasks.spawn(Arc::clone(&record).run(tokens.clone(), reload));
        record
    });
    let rates = (arguments.requests_per_second > 0)
        .then(|| Arc::new(Rates::new(arguments.requests_per_second)));
    let description =
        Description { title: "CretoAI gateway", tokens: tokens.is_some(), rates: rates.is_some() };
    let asked = tokens.is_some().then(|| Arc::clone(&keys));
    let stopping = Arc::new(AtomicBool::new(false));
    let fence = arguments.fence.map(|url| {
        Fence::new(
            &url,
            chain.id,
            arguments.successors,
            arguments.abandoned_chains,
            arguments.state_dir.as_deref(),
        )
    });
    let fence = fence.transpose().context("--fence")?;
    if let Some(fence) = fence.clone() {
        let interval = Duration::from_millis(arguments.reload_interval_ms);
        tasks.spawn(fence.follow(interval, metrics.fenced.clone()));
    }
    let state = Arc::new(Guard {
        fence: fence.clone(),
        unsaved_key: arguments.unsaved_key.filter(|command| !command.is_empty()),
        tokens: tokens.clone(),
        anonymous: arguments.anonymous,
        keys,
        rates,
        cors,
        access_log: arguments.access_log,
        access_record: access_record.clone(),
        redaction,
        refused_writes: RefusedWrites::default(),
        log_throttle: LogThrottle::default(),
        metrics: Arc::clone(&metrics),
        stopping: Arc::clone(&stopping),
    });
    tasks.spawn(senders::watch(backend.clone(), Arc::clone(&metrics)));
    tasks.spawn(Arc::clone(&clear_text).watch(backend.clone()));
    let history = match arguments.history.zip(arguments.history_key) {
        Some((url, key)) => {
            let key = own_key(&key).context("--history-key")?;
            let history = HistoryClient::new(&url, &key, Arc::clone(&backend));
            let history = Arc::new(history.context("--history")?);
            tasks.spawn(Arc::clone(&history).follow(metrics.history_available.clone()));
            Some(history)
        }
        None => None,
    };
    let open = move |request: &Extensions| {
        let live = backend.for_client(
            request.get().copied(),
            request.get().cloned(),
            request.get().copied(),
        );
        let live = Arc::new(live);
        let reads: Arc<dyn ReadBackend> = match history.clone() {
            Some(history) => Arc::new(TieredBackend::new(Arc::clone(&live), history)),
            None => live.clone(),
        };
        Backends { reads, writes: live }
    };
    let inline = arguments.queries_toml.map(|text| Source::inline(&text, &metrics));
    let (mut queries, query_error) = inline.map_or((None, None), |(all, error)| (Some(all), error));
    if let Some(file) = arguments.queries {
        let file = Kept::open("queries", vec![file], named_queries::parse).context("--queries")?;
        tasks.spawn(Arc::clone(&file).follow(arguments.reload_interval_ms, Arc::clone(&metrics)));
        queries = Some(Source::file(file));
    }
    if let Some(queries) = queries.clone() {
        let (open, metrics) = (open.clone(), Arc::clone(&metrics));
        let open = move || open(&Extensions::new());
        tasks.spawn(named_queries::watch(queries.clone(), open.clone(), Arc::clone(&metrics)));
        let state_file = arguments.state_dir.map(|path| path.join(format!("{}.queries", chain.id)));
        let queries = NamedQueries::open(queries, state_file).context("--state-dir")?;
        tasks.spawn(queries.run(open, metrics));
    }
    let intake_metrics = Some(Arc::clone(&metrics.intake));
    let mut api = api_router(open, arguments.wait_ms, description, intake_metrics);
    if let Some(queries) = queries {
        api = api.within(move |api, request| api.handle(queries.attach(request)));
    }
    let api = api.within(move |api, request| guard(Arc::clone(&state), api, request));
    let probes = Arc::new(Probes {
        chain: Arc::clone(&chain),
        metrics: Arc::clone(&metrics),
        keys: asked,
        fence,
        protection,
        clear_text,
        query_error,
        had_valid_certificate: false.into(),
        certificate,
        tokens,
        stopping: Arc::clone(&stopping),
    });
    let (close, closing) = watch::channel(false);
    let mut ports = JoinSet::new();
    let hosts = |at: SocketAddr| Hosts::of(at.ip(), &arguments.allowed_hosts);
    let own = hosts(bound.clients);
    ports.spawn(serve(clients, "8080", api, own, Arc::clone(&metrics), closing.clone()));
    let (probes_router, own) = (probes::router(probes).into(), hosts(bound.metrics));
    ports.spawn(serve(probes_port, "9090", probes_router, own, metrics, closing));
    tasks.spawn_on(Arc::clone(&chain).follow(epochs), &upstream.handle);
    let Listening { clients, metrics } = &bound;
    tracing::info!(%clients, %metrics, chain = %chain.id, "listening");
    listening(bound);

    tokio::select! {
        () = stop => {}
        why = lost(&mut tasks) => bail!(why),
        why = lost(&mut ports) => bail!(why),
    }
    tracing::info!(grace_ms = arguments.stop_grace_ms, "stopping: not ready from now on");
    stopping.store(true, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_millis(arguments.stop_grace_ms)).await;
    if let Some(record) = &access_record {
        record.stop().await;
    }
    chain.stop();
    close.send_replace(true);
    while ports.join_next().await.is_some() {}
    tracing::info!("stopped");
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::panic, clippy::unwrap_used)]

    use super::*;

    #[test]
    fn other_machines_are_served_only_with_tokens_and_tls_or_their_opt_outs() {
        for (flags, expected) in [
            ("", vec!["--anonymous", "--plain-http"]),
            ("--listen=[::]:1", vec!["--anonymous", "--plain-http"]),
            ("--listen=192.0.2.1:1 --tokens=t", vec!["--plain-http"]),
            ("--anonymous", vec!["--plain-http"]),
            ("--tls-certificate=c --tls-key=k", vec!["--anonymous"]),
            ("--plain-http", vec!["--anonymous"]),
            ("--tokens=t --tls-certificate=c --tls-key=k", vec![]),
            ("--anonymous --plain-http", vec![]),
            ("--listen=127.0.9.1:1", vec![]),
            ("--listen=[::1]:1", vec![]),
        ] {
            let words = ["cretoai-api", "--genesis=g"].into_iter().chain(flags.split_whitespace());
            let checked = Arguments::try_parse_from(words).unwrap().check_exposure();
            let error = checked.err().map(|error| error.to_string()).unwrap_or_default();

            let mut named = vec!["--anonymous", "--plain-http"];
            named.retain(|flag| error.contains(flag));
            assert_eq!(named, expected, "{flags}: {error}");
        }
    }

    #[test]
    fn linger_needs_a_topic_and_a_duration_of_at_most_two_seconds() {
        let parsed =
            |text| topic_linger(text).map(|(topic, time)| format!("{topic} {time:?}")).ok();
        assert_eq!(parsed("a=b/c=2000ms").as_deref(), Some("a=b/c 2s"));
        for bad in ["audit", "=1s", "audit=", "audit=1000", "audit=2001ms", "audit=-1s"] {
            assert_eq!(parsed(bad), None, "{bad}");
        }
    }

    #[tokio::test]
    async fn a_part_that_panicked_is_noticed_while_the_others_go_on() {
        let mut tasks = JoinSet::new();
        tasks.spawn(std::future::pending());
        tasks.spawn(async { panic!("a fault") });
        assert!(lost(&mut tasks).await.contains("panicked"));
    }
}
