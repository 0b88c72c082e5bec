//! The running node: the engine on its own thread, between the store, the transport and the
//! clients.
//!
//! | thread | task |
//! |---|---|
//! | `creto-engine` | takes events, runs the engine's turns, writes, then sends and answers |
//! | `creto-serve` | answers peers' fetches from the store, within a rate |
//! | `creto-watch`, `creto-disk` | watch the engine's progress and the free space |
//! | `creto-seal`, `creto-prune` | seal certified records into segments; apply retention |
//! | `creto-history` | fetches older history and the records of damaged segments from peers |
//! | `creto-scrub` | reads segments back to find damage |
//! | `creto-log` | writes the log |
//! | `creto-net` | the members' network: reads, decodes and verifies their messages |
//! | tokio | the ports of clients, operator and Prometheus |
//!
//! The rule of the engine is kept in one place, `engine_thread`: a turn's writes are durable
//! before its messages leave, and a write that fails ends the process.

mod backfill;
mod ballast;
#[cfg(any(test, feature = "byzantine"))]
mod byzantine;
mod engine_thread;
mod event;
pub(crate) mod fair_queue;
mod fetch_server;
mod freshness;
mod genesis_store;
mod growth;
pub mod handle;
mod health;
mod history;
mod node;
pub(crate) mod outbox;
mod pending;
mod processors;
mod progress;
mod reconfig;
mod scrub;
mod signatures;
mod space;
mod status;
mod traces;

use crate::{
    config::Config,
    frames::FrameDecoder,
    guest::is_guest,
    identity::Identity,
    metrics::Metrics,
    process::safety::stop_for_safety,
    storage::{Backfill, Storage, run_nicer},
    transport::{Heard, Inbound, KnownEpochs, Seeker, Transport},
};
use anyhow::Context;
use ballast::Ballast;
use cretoai_consensus::{
    Message,
    engine::{self, Engine},
};
use cretoai_control::keys::{MlDsa87, SecretKey, make_folder};
use cretoai_store::Flag;
use cretoai_types::{Member, PROTOCOL, SignedGenesis, Validators, Verifier};
use engine_thread::EngineThread;
pub use engine_thread::POINTS;
use event::{Event, Events};
use fetch_server::Requests;
use genesis_store::Store;
use handle::Runtime;
use health::{Vitals, Watch};
use history::{Fetcher, HistoryThread};
use node::{Node, Threads};
use outbox::Outbox;
use reconfig::Orders;
use scrub::ScrubThread;
use signatures::{Believing, Readers, Unheard};
pub(crate) use status::NOT_WAITING;
use std::{
    sync::{Arc, Weak},
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// An empty node starts from a snapshot if that spares it more records than this.
const INITIAL_REPLAY: u64 = 256;

/// The runtime of a real node.
pub struct NodeRuntime;

impl Runtime for NodeRuntime {
    type Store = Store;
    type Node = Node;

    fn open(
        config: &Config,
        identity: &mut Identity,
        metrics: Arc<Metrics>,
    ) -> anyhow::Result<Arc<Store>> {
        let path = &config.storage.path;
        make_folder(path).with_context(|| format!("making {}", path.display()))?;
        Ballast::new(config).release_if_needed().context("releasing the ballast file")?;
        let storage = Storage::open(path, config.storage_options(), Arc::clone(&metrics))?;
        // A backup can ask for this before the first pruning.
        storage.archive_guard().set_require_archived(config.storage.require_archived);
        identity.renew_if_spent(&storage)?;
        let key = identity.key.public_key().fingerprint();
        storage.signer().check_owner(key)?;
        let genesis = storage.chain().genesis()?;
        let reserve = config.storage.reserve_mb << 20;
        Ok(Arc::new(Store::new(storage, genesis, key, metrics, reserve)))
    }

    async fn start(
        running: watch::Receiver<Config>,
        key: &SecretKey,
        genesis: SignedGenesis,
        store: Arc<Store>,
        metrics: Arc<Metrics>,
    ) -> anyhow::Result<Arc<Node>> {
        let config = &running.borrow().clone();
        let genesis = genesis.genesis;
        let storage = store.storage();
        let recovered = tokio::task::spawn_blocking({
            let (storage, genesis, key) =
                (Arc::clone(&storage), genesis.clone(), key.public_key().clone());
            move || storage.log().recover(&genesis, &key)
        })
        .await??;
        let validators = Arc::clone(&recovered.validators);
        // The file may be as old as the genesis, or made for the validators of now.
        if config.check_quorum(genesis.quorum(), genesis.fault_model).is_err() {
            config.check_quorum(validators.quorum(), validators.fault_model)?;
        }
        anyhow::ensure!(validators.protocol <= PROTOCOL, not_spoken(&validators));
        if let Some(member) = validators.by_key(key.public_key()) {
            anyhow::ensure!(member.name == config.node.id, anothers_volume(member, config));
        }
        tracing::info!(
            chain_id = %genesis.chain_id(),
            epoch = validators.epoch.0,
            sequence = recovered.state.sequence.0,
            chain_hash = %recovered.state.chain_hash,
            undecided = recovered.undecided.len(),
            stale = recovered.stale,
            "recovered"
        );
        let unchecked = history::check_trusted(&storage, config.consensus.trusted_checkpoint)?;
        if let Some(trusted) = unchecked {
            tracing::warn!(
                %trusted,
                "the trusted checkpoint is in a damaged segment, and is checked once that is healed"
            );
        }
        for counted in storage.evidence().page(0, usize::MAX)?.0 {
            metrics.evidence(counted.offence.accused, counted.offence.kind.label());
        }

        metrics.show_members(&validators.members);

        let events = Arc::new(Events::default());
        let requests = Arc::new(Requests::default());
        let readers = Arc::new(Readers::new(genesis.chain_id(), Arc::clone(&validators), MlDsa87));
        let decoder = Arc::new(FrameDecoder::default());
        let inbound = {
            let decoder = Arc::clone(&decoder);
            let (events, requests) = (Arc::clone(&events), Arc::clone(&requests));
            let (readers, metrics) = (Arc::clone(&readers), Arc::clone(&metrics));
            move |inbound| dispatch(inbound, &decoder, &readers, &events, &requests, &metrics)
        };
        let peers = config.network.bootstrap_peers.clone();
        let transport = Transport::start(
            config.quic_address(),
            key,
            &validators.members,
            peers,
            Arc::clone(&metrics),
            inbound,
        )?;
        if let Some(previous) = &recovered.previous {
            transport.admit(previous.members.iter().map(|member| member.key.clone()));
        }
        let ends = {
            let (storage, genesis) = (Arc::clone(&storage), genesis.clone());
            move |first, bytes| {
                storage.chain().epoch_ends(&genesis, first, bytes).unwrap_or_else(|error| {
                    tracing::debug!(
                        %error,
                        "cannot serve a peer's request for epoch-change certificates"
                    );
                    Vec::new()
                })
            }
        };
        let chain_id = genesis.chain_id();
        let known = KnownEpochs {
            chain_id,
            name: config.node.id.clone(),
            validators: Arc::clone(&validators),
            ends: Box::new(ends),
        };
        transport.follow_epochs(key, known)?;
        let history = Arc::clone(&storage);
        let respond = move |request: &[u8]| {
            let serve = || history.peer_server().serve_history(request);
            let served = run_nicer("creto-serve-old", Backfill::NICE, serve);
            served.unwrap_or_else(|_| serve()).unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot serve a peer's history request");
                Vec::new()
            })
        };
        transport.serve_history(key, Box::new(respond))?;
        let backfill = Backfill::resume(&storage, &genesis)?;
        transport.take_turns();
        transport
            .find(&Seeker {
                discovery: &config.network.discovery,
                chain_id: genesis.chain_id(),
                key: Arc::new(SecretKey::from_seed(key.seed())?),
                nat: &config.network.nat,
            })
            .context("starting peer discovery (network.discovery)")?;
        transport.remember(&config.node.data_dir);
        let outbox: Arc<dyn Outbox> = transport.clone();
        #[cfg(any(test, feature = "byzantine"))]
        let outbox = byzantine::before(outbox, key, genesis.chain_id(), &validators)?;
        let vitals = Arc::new(Vitals::new(config.storage.reserve_mb << 20));
        let orders = Arc::new(Orders::new(&genesis, key, &storage, &events));
        let serving = fetch_server::spawn(
            Arc::clone(&requests),
            Arc::clone(&storage),
            Arc::clone(&orders),
            Arc::downgrade(&outbox),
        )?;

        let verifier = Arc::new(Believing::new(MlDsa87));
        let mut engine = Engine::new(
            engine::Config {
                chain_id: genesis.chain_id(),
                signers: vec![Arc::new(SecretKey::from_seed(key.seed())?)],
                verifier: Arc::clone(&verifier) as Arc<dyn Verifier>,
                timing: engine::Timing {
                    decision_interval: Duration::from_secs(1)
                        .div_f64(config.consensus.max_decisions_per_second as f64),
                    ..engine::Timing::default()
                },
                limits: engine::Limits {
                    replayed: config.storage.max_replay,
                    // A snapshot may be too new to be compared with a trusted checkpoint.
                    initial_replay: config
                        .consensus
                        .trusted_checkpoint
                        .is_none()
                        .then_some(INITIAL_REPLAY),
                    ..engine::Limits::default()
                },
                seed: rand::random(),
            },
            recovered,
        );
        engine.catch_up_before_signing(storage.orphans().lost_records()?.unwrap_or_default());
        if engine.executed() == genesis.opening() {
            storage.database().set_flag(
                Flag::InitialSync,
                engine.role() == cretoai_consensus::engine::Role::Learner,
            )?;
            storage.database().set_flag(Flag::NeverBackedUp, genesis.origin.is_none())?;
        }
        let recent = storage.recent_chain_hashes(engine.executed(), status::RECENT)?;
        let watch = Watch::start(
            &vitals,
            Arc::clone(&storage),
            &metrics,
            running.clone(),
            Ballast::new(config),
            |reason| stop_for_safety(reason),
        )?;
        let node = Node::new(
            running.clone(),
            key,
            genesis.clone(),
            store,
            Arc::clone(&metrics),
            Arc::clone(&transport),
            Arc::clone(&events),
            orders,
            &engine,
            recent,
            Arc::clone(&vitals),
        );
        tokio::spawn(follow(Arc::downgrade(&node), config.clone(), running.clone()));
        tokio::spawn(Node::measure_volume(Arc::downgrade(&node)));
        let fetcher = Fetcher {
            storage: Arc::clone(&storage),
            transport: Arc::clone(&transport),
            metrics,
            reserve: config.storage.reserve_mb << 20,
            unchecked,
        };
        let history = HistoryThread::spawn(fetcher, genesis, backfill)?;
        let scrub = ScrubThread::spawn(Arc::clone(&storage), &config.storage)?;
        let thread = EngineThread {
            engine,
            verifier,
            readers,
            decoder,
            events,
            storage,
            transport,
            outbox,
            node: Arc::clone(&node),
            vitals,
            trusted: config.consensus.trusted_checkpoint,
            config: running,
            began: Instant::now(),
        };
        node.runs_on(Threads { engine: thread.spawn()?, serving, requests, watch, history, scrub });
        Ok(node)
    }

    async fn leave(node: Arc<Node>, grace: Duration) {
        node.leave(grace).await;
    }

    async fn stop(node: Arc<Node>) {
        node.stop().await;
    }
}

/// Hands each change of the configuration to the node, until one of them is dropped.
async fn follow(node: Weak<Node>, mut before: Config, mut running: watch::Receiver<Config>) {
    while running.changed().await.is_ok() {
        let Some(node) = node.upgrade() else { return };
        let now = running.borrow_and_update().clone();
        node.take_up(&before, &now);
        before = now;
    }
}

/// The reason why this release cannot follow an epoch.
fn not_spoken(validators: &Validators) -> String {
    format!(
        "epoch {} runs protocol version {}, and this release supports versions up to {PROTOCOL}; \
         run a newer release",
        validators.epoch, validators.protocol
    )
}

/// The reason why a node does not take part under the name of another one.
fn anothers_volume(member: &Member, config: &Config) -> String {
    format!(
        "this volume holds the key of validator {}, and this node is named {}; give the volume \
         back to {0}, and this node one of its own",
        member.name, config.node.id
    )
}

/// Hands a network event to its receiver. This runs on the reader of one peer's stream, so that
/// verifying a signature costs the time of the peer that sent it.
fn dispatch(
    inbound: Inbound,
    decoder: &FrameDecoder,
    readers: &Readers<MlDsa87>,
    events: &Events,
    requests: &Requests,
    metrics: &Metrics,
) -> Heard {
    let event = match inbound {
        Inbound::Connected(peer) => Event::Connected(peer),
        Inbound::RoundTrip(peer, time) => Event::RoundTrip(peer, time),
        Inbound::Disconnected(_) => return Heard::Fair,
        Inbound::Ended => stop_for_safety("the peer transport stopped"),
        // Unpacking costs far more than receiving, so its limits apply before it.
        Inbound::Frame { from, frame, .. } if !readers.may_unpack(from, &frame) => {
            metrics.violation(from, "flood");
            return Heard::Fair;
        }
        Inbound::Frame { from, frame, budget } => match decoder.decode(from, &frame) {
            Ok(None) => return Heard::Fair,
            Ok(Some(message)) if message.is_fetch() || matches!(message, Message::Order(_)) => {
                if let Err(reason) = requests.push(from, message) {
                    metrics.dropped_fetches.with_label_values(&[reason]).inc();
                }
                return Heard::Fair;
            }
            // A guest may fetch and hand in orders. All its other messages are ignored.
            Ok(_) if is_guest(from) => return Heard::Fair,
            Ok(Some(message)) => match readers.check(from, &message) {
                Ok(proven) => Event::Message { from, message, proven, _budget: budget },
                Err(Unheard::Forged) => {
                    metrics.violation(from, "invalid_signature");
                    return Heard::Forged;
                }
                Err(Unheard::Flood) => {
                    metrics.violation(from, "flood");
                    return Heard::Fair;
                }
            },
            Err(error) => {
                metrics.violation(from, "malformed");
                tracing::debug!(peer = from.0, %error, "malformed frame from a peer");
                return Heard::Fair;
            }
        },
    };
    if !events.push(event) {
        tracing::debug!("the engine has stopped");
    }
    Heard::Fair
}
