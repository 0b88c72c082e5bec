//! Clusters at rest: their nodes are asked, and nothing is read.
//!
//! A whole pass reads some twenty objects. For hundreds of clusters that are well, every few
//! seconds, that would be most of the API server's work, and the passes that change something would
//! wait.
//!
//! The rule that it keeps: nothing is decided here. A pass is left out only if the one before found
//! nothing to do, no watch told of a change since that one began, and all nodes answer as they did
//! then. Now and then a whole pass looks all the same, for what no watch tells.

use super::Place;
use crate::{
    cluster::{observe::Observation, validate::control_address, view::Report},
    nodes::NodeClient,
};
use cretoai_control::api::NodeStatus;
use cretoai_roster::roll::HEARD_WITHIN_MS;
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

/// A whole pass looks again after this time, or up to twice as late by chance, so that clusters
/// that were made together are not looked at together for ever.
const LONGEST: Duration = Duration::from_secs(60);
/// So many counts there are for the news of all clusters.
const COUNTS: usize = 4096;

/// Counts what watches tell, by a hash of the cluster that it is about. Clusters that share a count
/// cost each other a look, and nothing else.
#[derive(Debug)]
pub struct News {
    counts: Box<[AtomicU64]>,
    hasher: RandomState,
}

impl Default for News {
    fn default() -> Self {
        let counts = (0..COUNTS).map(|_| AtomicU64::default()).collect();
        Self { counts, hasher: RandomState::new() }
    }
}

impl News {
    fn of(&self, namespace: &str, name: &str) -> Option<&AtomicU64> {
        let hash = self.hasher.hash_one((namespace, name));
        self.counts.get(usize::try_from(hash % COUNTS as u64).ok()?)
    }

    /// There is news of a cluster.
    pub fn tell(&self, namespace: &str, name: &str) {
        if let Some(count) = self.of(namespace, name) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// How much news of a cluster there was.
    pub(super) fn count(&self, place: &Place) -> u64 {
        self.of(&place.namespace, &place.name).map_or(0, |count| count.load(Ordering::Relaxed))
    }
}

/// The nodes of a cluster, and their answers to a whole pass.
pub(super) struct Answers {
    nodes: Arc<dyn NodeClient>,
    addresses: Vec<SocketAddr>,
    digest: Hash,
}

impl Answers {
    /// Those of a pass, if all pods are validators that answered.
    pub(super) fn of(seen: &Observation) -> Option<Self> {
        // The digest does not show the end of a backfill.
        if seen.view.histories.values().any(|it| it.backfill_percent.is_some()) {
            return None;
        }
        let (mut addresses, mut answers) = (Vec::new(), Vec::new());
        for (ordinal, pod) in &seen.view.pods {
            let Some(Report::Status(status)) = seen.view.reports.get(ordinal) else { return None };
            addresses.push(control_address(pod.ip?));
            answers.push(status.as_ref().clone());
        }
        Some(Self { nodes: seen.nodes.clone()?, addresses, digest: digest(answers)? })
    }

    /// Whether the nodes answer as they did.
    pub(super) async fn stay(&self) -> bool {
        let asked = self.addresses.iter().map(|address| async {
            let (key, status) = self.nodes.identify(*address).await.ok()?;
            (key.fingerprint().to_string() == status.key_fingerprint).then_some(status)
        });
        let answers: Option<Vec<NodeStatus>> = join_all(asked).await.into_iter().collect();
        answers.and_then(digest) == Some(self.digest)
    }
}

/// A hash of answers, without what moves although nothing happens.
fn digest(mut answers: Vec<NodeStatus>) -> Option<Hash> {
    for answer in &mut answers {
        answer.clock_ms = None;
        for peer in &mut answer.peers {
            peer.last_seen_ms = peer.last_seen_ms.filter(|ago| *ago > HEARD_WITHIN_MS);
        }
    }
    Some(Hash::of_bytes(&serde_json::to_vec(&answers).ok()?))
}

/// A cluster at which a whole pass found nothing to do.
pub(super) struct Rest {
    pub(super) answers: Answers,
    /// The version of the CretoCluster that the pass read.
    version: Option<String>,
    /// The count of news when the pass began.
    news: u64,
    /// When a whole pass looks again.
    ends: Instant,
}

impl fmt::Debug for Rest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rest").field("ends", &self.ends).finish_non_exhaustive()
    }
}

impl Rest {
    /// The rest that begins with the end of a pass.
    pub(super) fn begin(answers: Answers, version: Option<String>, news: u64) -> Self {
        let ends = Instant::now() + LONGEST + LONGEST.mul_f64(rand::random());
        Self { answers, version, news, ends }
    }

    /// Whether nothing is known that could end it. A cluster without a version may be any.
    pub(super) fn holds(&self, version: Option<&str>, news: u64) -> bool {
        version.is_some()
            && self.version.as_deref() == version
            && self.news == news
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
        let answers = || vec![report("prod-0", 5, "h"), report("prod-1", 5, "h")];
        let with = |change: fn(&mut NodeStatus)| {
            let mut answers = answers();
            change(&mut answers[1]);
            digest(answers).unwrap()
        };
        let before = digest(answers()).unwrap();
        assert_eq!(with(|node| node.peers[0].last_seen_ms = Some(900)), before);
        assert_eq!(with(|node| node.clock_ms = Some(1)), before);
        assert_ne!(with(|node| node.peers[0].last_seen_ms = Some(1_100)), before);
        assert_ne!(with(|node| node.peers[0].connected = false), before);
        assert_ne!(with(|node| node.sequence = 6), before);
        assert_ne!(with(|node| node.ready = false), before);
    }

    #[test]
    fn news_of_a_cluster_is_counted_and_hardly_any_of_others() {
        let news = News::default();
        let place = |name: &str| Place {
            namespace: "apps".into(),
            name: name.into(),
            uid: String::new(),
            resource_version: None,
        };
        news.tell("apps", "prod");
        assert_eq!(news.count(&place("prod")), 1);
        let shared = (0..100).filter(|one| news.count(&place(&format!("other-{one}"))) > 0).count();
        assert!(shared < 10, "{shared}");
    }
}
