//! Clients that go on until they are stopped, and their observations: which payloads became final,
//! when, and through which pod.

use super::lab::Known;
use crate::{api::submit_to_any, k8s::Cluster, load::random_payload};
use anyhow::Result;
use cretoai_client::api::PayloadStatus;
use cretoai_types::Hash;
use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::task::JoinHandle;

/// How long a client waits for finality before it gives a payload up.
const PATIENCE: Duration = Duration::from_secs(15);
/// A pause between a client's payloads that keeps the chain busy without saturating a small host.
pub const MODERATE_PAUSE: Duration = Duration::from_millis(250);
/// The largest payload.
const LONGEST: usize = 4096;

/// A client reads one payload in so many back.
const READ_BACK: usize = 8;

/// The way of a client to the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Way {
    /// Through the Service, on a new connection each time and by the rule of retrying that all
    /// clients share, as short-lived clients do.
    Service(SocketAddr),
    /// To the pod of this name, wherever it is now, on one connection for as long as it lasts.
    Pod(String),
}

/// A payload that a node called final.
#[derive(Clone, Debug)]
pub struct Final {
    /// The payload.
    pub known: Known,
    /// When the client sent it.
    pub sent: Instant,
    /// When the client learnt of it.
    pub at: Instant,
    /// The way that the payload went.
    pub way: Way,
}

/// A final payload, read back from the pod that called it final.
#[derive(Clone, Debug)]
pub struct Read {
    /// The payload's id.
    pub id: String,
    /// The pod.
    pub pod: String,
    /// When the client asked.
    pub sent: Instant,
    /// When the answer came.
    pub at: Instant,
    /// Sequence and index of the payload, if the pod has it.
    pub place: Option<(u64, u32)>,
}

/// A payload that a node accepted without calling it final in time.
#[derive(Clone, Debug)]
pub struct Pending {
    /// Its id.
    pub id: String,
    /// Hash of its bytes.
    pub content: Hash,
    /// The way that the payload went.
    pub way: Way,
}

/// The clients' observations.
#[derive(Debug, Default)]
pub struct Seen {
    /// The final payloads, in the order in which clients learnt of them.
    pub finals: Vec<Final>,
    /// One final payload in `READ_BACK`, read again.
    pub reads: Vec<Read>,
    /// The payloads that a pod accepted and that are not final.
    pub pending: Vec<Pending>,
    /// Attempts at a pod that gave no answer or a refusal, and payloads that did not become final
    /// through the Service.
    pub failed: u64,
    /// The first of these.
    pub first_error: Option<String>,
}

impl Seen {
    /// The longest time from `from` to `to` in which no client that `counts` learnt of a final
    /// payload.
    pub fn longest_pause(
        &self,
        from: Instant,
        to: Instant,
        counts: impl Fn(&Way) -> bool,
    ) -> Duration {
        let counted = self.finals.iter().filter(|told| counts(&told.way));
        longest_gap(counted.map(|told| told.at), from, to)
    }

    /// How many of those that `counts` became final from `from` to `to`.
    pub fn count(&self, from: Instant, to: Instant, counts: impl Fn(&Way) -> bool) -> usize {
        self.finals
            .iter()
            .filter(|told| counts(&told.way) && told.at > from && told.at < to)
            .count()
    }

    /// The final payloads.
    pub fn known(&self) -> Vec<Known> {
        self.finals.iter().map(|told| told.known.clone()).collect()
    }

    /// The first error, or a word for none.
    pub fn error(&self) -> &str {
        self.first_error.as_deref().unwrap_or("none")
    }
}

/// The longest time from `from` to `to` without any of these times, which are in order.
pub fn longest_gap(times: impl Iterator<Item = Instant>, from: Instant, to: Instant) -> Duration {
    let mut last = from;
    let mut longest = Duration::ZERO;
    for at in times.filter(|at| *at > from && *at < to).chain([to]) {
        longest = longest.max(at.saturating_duration_since(last));
        last = at;
    }
    longest
}

/// Clients at work.
pub struct Traffic {
    seen: Arc<Mutex<Seen>>,
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Result<()>>>,
}

impl Traffic {
    /// Sends `each` clients every one of the `ways`; a client rests for `rest` between payloads.
    pub fn begin(cluster: &Cluster, ways: &[Way], each: usize, rest: Duration) -> Self {
        let (seen, stop) = (Arc::<Mutex<Seen>>::default(), Arc::<AtomicBool>::default());
        let ways = ways.iter().flat_map(|way| std::iter::repeat_n(way, each));
        let clients = ways
            .map(|way| {
                tokio::spawn(go_on(
                    cluster.clone(),
                    way.clone(),
                    rest,
                    Arc::clone(&seen),
                    Arc::clone(&stop),
                ))
            })
            .collect();
        Self { seen, stop, clients }
    }

    /// The observations so far. The clients wait while the guard is held.
    pub fn seen(&self) -> MutexGuard<'_, Seen> {
        locked(&self.seen)
    }

    /// Stops the clients, and returns their observations.
    ///
    /// # Errors
    /// An answer had no sense.
    pub async fn end(mut self) -> Result<Seen> {
        self.stop.store(true, Ordering::Relaxed);
        for client in std::mem::take(&mut self.clients) {
            client.await??;
        }
        Ok(std::mem::take(&mut *self.seen()))
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn locked(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn go_on(
    cluster: Cluster,
    way: Way,
    rest: Duration,
    seen: Arc<Mutex<Seen>>,
    stop: Arc<AtomicBool>,
) -> Result<()> {
    let mut kept = None;
    let mut told = 0;
    while !stop.load(Ordering::Relaxed) {
        let data = random_payload(LONGEST);
        let sent = Instant::now();
        let answer = async {
            let pod = match &way {
                Way::Service(address) => return submit_to_any(*address, &data, PATIENCE).await,
                Way::Pod(pod) => pod,
            };
            let client = match kept.take() {
                Some(client) => client,
                None => cluster.node(pod).await?.with_limit(PATIENCE + Duration::from_secs(5)),
            };
            let client = kept.insert(client);
            anyhow::Ok(client.post(data.clone(), PATIENCE).await?.json::<PayloadStatus>()?)
        };
        match answer.await {
            Ok(receipt) if receipt.is_final() => {
                let known = Known::new(&receipt, &data)?;
                let (id, at) = (known.id.clone(), Instant::now());
                locked(&seen).finals.push(Final { known, sent, at, way: way.clone() });
                told += 1;
                if let Way::Pod(pod) = &way
                    && told % READ_BACK == 0
                {
                    let sent = Instant::now();
                    // A pod that has gone meanwhile gives no answer, which says nothing.
                    if let Some(client) = &mut kept
                        && let Ok(stored) = client.read(&id).await
                    {
                        let place =
                            stored.map(|stored| (stored.place.sequence, stored.place.index));
                        let (pod, at) = (pod.clone(), Instant::now());
                        locked(&seen).reads.push(Read { id, pod, sent, at, place });
                    }
                }
                tokio::time::sleep(rest).await;
            }
            Ok(receipt) => {
                let pending =
                    Pending { id: receipt.id, content: Hash::of_bytes(&data), way: way.clone() };
                locked(&seen).pending.push(pending);
            }
            Err(error) => {
                kept = None;
                {
                    let mut seen = locked(&seen);
                    seen.failed += 1;
                    seen.first_error.get_or_insert_with(|| format!("{error:#}"));
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
    Ok(())
}
