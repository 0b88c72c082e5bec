//! Skips the reconcile of an idle cluster: the operator polls its nodes, and reads nothing from the
//! API server.
//!
//! A full reconcile reads some twenty objects. For hundreds of healthy clusters, every few seconds,
//! that would be most of the API server's work, and reconciles that change something would wait.
//!
//! Nothing is decided here. A reconcile is skipped only if the previous one found nothing to do, no
//! watch has reported a change since that one began, and all nodes respond as they did then. A
//! periodic resync finds what no watch reports.
//!
//! The nodes are the pods that replicate the ledger, and validators are the nodes that vote. The
//! reconcile function uses this module as follows:
//!
//! 1. A full reconcile without work stores an `IdlePeriod`, with a digest of the nodes' statuses.
//! 2. Each later reconcile calls `is_current`, and then `are_unchanged`. It ends there if both
//!    hold.
//! 3. Otherwise it runs in full, and replaces or clears the period.

use super::ClusterRef;
use crate::{
    cluster::{observe::Observation, view::Report},
    nodes::NodeClient,
    spec::control_address,
};
use cretoai_control::api::NodeStatus;
use cretoai_roster::participation::CONNECTED_WITHIN_MS;
use cretoai_types::Hash;
use futures::future::join_all;
use std::{
    fmt,
    hash::{BuildHasher, RandomState},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// A full reconcile follows after this time, with a jitter of up to the same time, so that clusters
/// that were created together are not reconciled together for ever.
const RESYNC_PERIOD: Duration = Duration::from_secs(60);
/// The number of counters that all clusters share.
const COUNTER_COUNT: usize = 4096;

/// Counts the watch events of each cluster, by a hash of its name. The table has a fixed size, so
/// nothing has to be removed when a cluster is deleted. Clusters that share a counter cost each
/// other a reconcile, and nothing else.
#[derive(Debug)]
pub struct ChangeCounters {
    counts: Box<[AtomicU64]>,
    hasher: RandomState,
}

impl Default for ChangeCounters {
    fn default() -> Self {
        let counts = (0..COUNTER_COUNT).map(|_| AtomicU64::default()).collect();
        Self { counts, hasher: RandomState::new() }
    }
}

impl ChangeCounters {
    fn counter(&self, namespace: &str, name: &str) -> Option<&AtomicU64> {
        let hash = self.hasher.hash_one((namespace, name));
        self.counts.get(usize::try_from(hash % COUNTER_COUNT as u64).ok()?)
    }

    /// Counts a change that concerns a cluster.
    pub fn record(&self, namespace: &str, name: &str) {
        if let Some(count) = self.counter(namespace, name) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the number of changes that may have concerned a cluster.
    pub(super) fn count(&self, cluster_ref: &ClusterRef) -> u64 {
        self.counter(&cluster_ref.namespace, &cluster_ref.name)
            .map_or(0, |count| count.load(Ordering::Relaxed))
    }
}

/// The nodes of a cluster, and a digest of the statuses that they reported in a full reconcile.
pub(super) struct PolledNodes {
    nodes: Arc<dyn NodeClient>,
    addresses: Vec<SocketAddr>,
    digest: Hash,
}

impl PolledNodes {
    /// Returns the nodes that a reconcile has observed, if every pod is a validator that responded.
    pub(super) fn of(observation: &Observation) -> Option<Self> {
        // A node that backfills is fetching old records. Its progress is not part of the digest, so
        // skipped reconciles would not notice that it has finished.
        if observation.view.histories.values().any(|history| history.backfill_percent.is_some()) {
            return None;
        }

        let mut addresses = Vec::new();
        let mut statuses = Vec::new();
        for (ordinal, pod) in &observation.view.pods {
            let Some(Report::Status(status)) = observation.view.reports.get(ordinal) else {
                return None;
            };
            addresses.push(control_address(pod.ip?));
            statuses.push(status.as_ref().clone());
        }
        Some(Self { nodes: observation.nodes.clone()?, addresses, digest: digest(statuses)? })
    }

    /// Polls the nodes again. Returns true if all of them report the same status as before.
    pub(super) async fn are_unchanged(&self) -> bool {
        let polls = self.addresses.iter().map(|address| async {
            let (key, status) = self.nodes.identify(*address).await.ok()?;
            // A status counts only if it names the key that the node has proven to hold.
            let has_claimed_key = key.fingerprint().to_string() == status.key_fingerprint;
            if has_claimed_key { Some(status) } else { None }
        });
        let statuses: Option<Vec<NodeStatus>> = join_all(polls).await.into_iter().collect();
        statuses.and_then(digest) == Some(self.digest)
    }
}

/// Hashes the statuses, leaving out what moves even on an idle chain: the clocks, and the time
/// since the last message of each connected peer.
fn digest(mut statuses: Vec<NodeStatus>) -> Option<Hash> {
    for status in &mut statuses {
        status.clock_ms = None;
        for peer in &mut status.peers {
            // The time is kept only for a peer that has been silent for so long that it counts as
            // disconnected.
            peer.last_seen_ms =
                peer.last_seen_ms.filter(|elapsed_ms| *elapsed_ms > CONNECTED_WITHIN_MS);
        }
    }
    Some(Hash::of_bytes(&serde_json::to_vec(&statuses).ok()?))
}

/// The time after a full reconcile that found nothing to do.
pub(super) struct IdlePeriod {
    pub(super) polled_nodes: PolledNodes,
    /// The resource version of the CretoCluster that the reconcile read.
    version: Option<String>,
    /// The number of changes when the reconcile began.
    changes: u64,
    /// When the next full reconcile is due.
    ends: Instant,
}

impl fmt::Debug for IdlePeriod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdlePeriod").field("ends", &self.ends).finish_non_exhaustive()
    }
}

impl IdlePeriod {
    /// Returns the period that begins with the end of a reconcile.
    pub(super) fn begin(polled_nodes: PolledNodes, version: Option<String>, changes: u64) -> Self {
        let ends = Instant::now() + RESYNC_PERIOD + RESYNC_PERIOD.mul_f64(rand::random());
        Self { polled_nodes, version, changes, ends }
    }

    /// Returns true if the resource version and the change count are the same, and no resync is
    /// due. A missing version never matches.
    pub(super) fn is_current(&self, version: Option<&str>, changes: u64) -> bool {
        version.is_some()
            && self.version.as_deref() == version
            && self.changes == changes
            && Instant::now() < self.ends
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::testing::report;

    #[test]
    fn only_what_happens_changes_the_digest() {
        let polled_nodes = || vec![report("prod-0", 5, "h"), report("prod-1", 5, "h")];
        let with = |change: fn(&mut NodeStatus)| {
            let mut polled_nodes = polled_nodes();
            change(&mut polled_nodes[1]);
            digest(polled_nodes).unwrap()
        };

        let before = digest(polled_nodes()).unwrap();
        assert_eq!(with(|node| node.peers[0].last_seen_ms = Some(900)), before);
        assert_eq!(with(|node| node.clock_ms = Some(1)), before);
        assert_ne!(with(|node| node.peers[0].last_seen_ms = Some(1_100)), before);
        assert_ne!(with(|node| node.peers[0].connected = false), before);
        assert_ne!(with(|node| node.sequence = 6), before);
        assert_ne!(with(|node| node.ready = false), before);
    }

    #[test]
    fn changes_of_a_cluster_are_counted_and_hardly_any_of_others() {
        let changes = ChangeCounters::default();
        let cluster_ref = |name: &str| ClusterRef {
            namespace: "apps".into(),
            name: name.into(),
            uid: String::new(),
            resource_version: None,
        };

        changes.record("apps", "prod");
        assert_eq!(changes.count(&cluster_ref("prod")), 1);
        let shared = (0..100)
            .filter(|index| changes.count(&cluster_ref(&format!("other-{index}"))) > 0)
            .count();
        assert!(shared < 10, "{shared}");
    }
}
