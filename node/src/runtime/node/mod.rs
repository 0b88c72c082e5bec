//! The state of a running node, shared by the engine's thread and the HTTP handlers.

mod masks;
mod publisher;
mod queries;
mod record_cache;
mod shutdown;
mod volume;

use super::{
    event::Events,
    fetch_server::Requests,
    genesis_store::Store,
    health::{Vitals, Watch},
    history::HistoryThread,
    pending::Pending,
    reconfig::Orders,
    scrub::ScrubThread,
    status::{NodeFacts, Snapshot},
    traces::Traces,
};
use crate::{config::Config, metrics::Metrics, sync::lock, transport::Transport};
use cretoai_consensus::engine::Engine;
use cretoai_control::{keys::SecretKey, report::StorageStatus};
use cretoai_types::{Genesis, Hash, Sequence};
use record_cache::RecordCache;
use std::{
    sync::{Arc, Mutex, OnceLock, atomic::AtomicBool},
    thread::JoinHandle,
};
use tokio::sync::watch;

/// The threads beside tokio. They are joined before the process ends, because a thread that works
/// on the database while the process exits crashes it.
pub(super) struct Threads {
    pub(super) engine: JoinHandle<()>,
    pub(super) serving: JoinHandle<()>,
    pub(super) requests: Arc<Requests>,
    pub(super) watch: Watch,
    pub(super) history: HistoryThread,
    pub(super) scrub: Option<ScrubThread>,
}

/// A running node.
pub struct Node {
    facts: NodeFacts,
    genesis: Genesis,
    store: Arc<Store>,
    metrics: Arc<Metrics>,
    running: watch::Receiver<Config>,
    transport: Arc<Transport>,
    events: Arc<Events>,
    orders: Arc<Orders>,
    vitals: Arc<Vitals>,
    traces: Mutex<Option<Traces>>,
    threads: OnceLock<Mutex<Option<Threads>>>,
    pending: Mutex<Pending>,
    records: Mutex<RecordCache>,
    snapshot: Mutex<Snapshot>,
    /// Whether the initial sync is known to be over.
    is_synced: AtomicBool,
    /// The newest measurement of the volume.
    volume: Mutex<Option<StorageStatus>>,
    /// The newest executed sequence, durable; nothing once the node stops.
    newest: watch::Sender<Option<Sequence>>,
}

impl Node {
    #[allow(clippy::too_many_arguments, reason = "the parts of a node, each once")]
    pub(super) fn new(
        running: watch::Receiver<Config>,
        key: &SecretKey,
        genesis: Genesis,
        store: Arc<Store>,
        metrics: Arc<Metrics>,
        transport: Arc<Transport>,
        events: Arc<Events>,
        orders: Arc<Orders>,
        engine: &Engine,
        recent: Vec<(Sequence, Hash)>,
        vitals: Arc<Vitals>,
    ) -> Arc<Self> {
        let (config, chain_id) = (running.borrow().clone(), genesis.chain_id());
        let key = key.public_key().clone();
        let mut snapshot = Snapshot::of(engine, &key);
        snapshot.recent = recent.into();
        metrics.show_reputation(
            snapshot.member_records.iter().map(|record| (record.id, record.reputation)),
        );
        Arc::new(Self {
            facts: NodeFacts { name: config.node.id.clone(), key, chain_id },
            genesis,
            store,
            metrics,
            running,
            transport,
            events,
            orders,
            vitals,
            traces: Mutex::new(Traces::start(&config, chain_id)),
            threads: OnceLock::new(),
            pending: Mutex::default(),
            records: Mutex::default(),
            snapshot: Mutex::new(snapshot),
            is_synced: AtomicBool::new(false),
            volume: Mutex::default(),
            newest: watch::Sender::new(Some(engine.state().sequence)),
        })
    }

    pub(super) fn runs_on(&self, threads: Threads) {
        self.threads.get_or_init(|| Mutex::new(Some(threads)));
    }

    /// Applies the settings that the node does not read from `running` each time it needs them.
    pub(super) fn take_up(&self, before: &Config, now: &Config) {
        if now.traces != before.traces {
            *lock(&self.traces) = Traces::start(now, self.facts.chain_id);
        }
        self.transport.dial(now.network.bootstrap_peers.iter().cloned());
    }
}
