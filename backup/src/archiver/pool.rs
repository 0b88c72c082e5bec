//! Requests the newest checkpoint of each node, and remembers the nodes that have failed.

use super::{
    context::ROUNDS,
    live::{LiveSource, MAX_TIMEOUT, Nodes, head},
};
use cretoai_bucket::BackupError;
use cretoai_types::Hash;
use futures::future::join_all;
use std::{
    cmp::Reverse,
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// The shortest timeout for a node's response.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A node that has responded, with the newest checkpoint that it claims to have.
pub(super) struct Head {
    pub(super) name: String,
    pub(super) node: Arc<dyn LiveSource>,
    pub(super) sequence: u64,
    pub(super) chain_hash: Option<Hash>,
}

/// The responses of all nodes.
pub(super) struct Heads {
    /// The nodes that have responded, highest checkpoint first. Those that have failed come last.
    pub(super) responded: Vec<Head>,
    /// The number of all nodes.
    pub(super) count: usize,
    /// The error of one node that has not responded.
    pub(super) error: Option<BackupError>,
}

#[derive(Default)]
struct PoolState {
    /// The oldest record that a node claims to have.
    first_record: Option<u64>,
    /// The same among the nodes that do not lag behind most others.
    first_current_record: Option<u64>,
    /// The nodes that have failed since they last delivered records. They are tried last.
    failed: BTreeSet<String>,
}

/// The nodes of the chain.
pub(super) struct NodePool {
    pub(super) nodes: Box<dyn Nodes>,
    /// The timeout for one response.
    pub(super) timeout: Duration,
    state: Mutex<PoolState>,
}

impl NodePool {
    pub(super) fn new(nodes: Box<dyn Nodes>, max_lag: Duration) -> Self {
        let timeout = (max_lag / (2 * ROUNDS)).clamp(MIN_TIMEOUT, MAX_TIMEOUT);
        Self { nodes, timeout, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the oldest record that a node claimed to have in the last [`Self::heads`].
    pub(super) fn first_record(&self) -> Option<u64> {
        self.state().first_record
    }

    /// Like [`Self::first_record`], but without the nodes that lag, which a merge passes over.
    pub(super) fn first_current_record(&self) -> Option<u64> {
        self.state().first_current_record
    }

    /// Returns whether the node has failed since it last delivered records.
    pub(super) fn has_failed(&self, name: &str) -> bool {
        self.state().failed.contains(name)
    }

    pub(super) fn note_failure(&self, name: &str) {
        self.state().failed.insert(name.to_owned());
    }

    pub(super) fn note_delivery(&self, name: &str) {
        self.state().failed.remove(name);
    }

    /// Requests the newest checkpoint from all nodes at once. Their claims are not verified.
    pub(super) async fn heads(&self, epoch: u64) -> Heads {
        let nodes = self.nodes.resolve().await;
        let count = nodes.len();
        let requests = nodes.into_iter().map(|(name, node)| async move {
            let (first, sequence, chain_hash) = head(&name, &*node, epoch, self.timeout).await?;
            Ok((first, Head { name, node, sequence, chain_hash }))
        });
        let (responses, errors): (Vec<_>, Vec<_>) =
            join_all(requests).await.into_iter().partition(Result::is_ok);
        let (firsts, mut responded): (Vec<u64>, Vec<Head>) =
            responses.into_iter().flatten().unzip();

        let mut claims: Vec<u64> = responded.iter().map(|head| head.sequence).collect();
        claims.sort_unstable();
        let median = claims.get(claims.len() / 2).copied().unwrap_or_default();
        let current = firsts.iter().zip(&responded).filter(|(_, head)| head.sequence >= median);

        let mut state = self.state();
        state.first_current_record = current.map(|(first, _)| *first).min();
        state.first_record = firsts.into_iter().min();
        state.failed.retain(|name| responded.iter().any(|head| head.name == *name));
        responded.sort_by_key(|head| (state.failed.contains(&head.name), Reverse(head.sequence)));
        Heads { responded, count, error: errors.into_iter().find_map(Result::err) }
    }
}

/// Returns the error for a task that has `reached` too few of `count` nodes.
pub(super) fn too_few(reached: usize, count: usize, error: Option<BackupError>) -> BackupError {
    if count == 0 {
        let reason = "no validator has an address; check that the validators run, and --node";
        return BackupError::Settings(reason.to_owned());
    }

    let reason = error.map_or_else(|| "no address resolves".to_owned(), |error| error.to_string());
    BackupError::Settings(format!("only {reached} of {count} nodes could be read: {reason}"))
}
