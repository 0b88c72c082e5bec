//! The thread that fetches history from peers: older records for a backfill, and the records of
//! damaged segments. The node votes and serves clients meanwhile.

use crate::{
    config::trusted_checkpoint::{OtherHistory, TrustedCheckpoint},
    metrics::Metrics,
    process::safety::{or_stop, stop_for_safety},
    storage::{Backfill, CertificateGap, Healing, History, Storage, StorageError},
    transport::Transport,
};
use anyhow::{anyhow, ensure};
use cretoai_archive::SegmentInfo;
use cretoai_types::Genesis;
use rand::seq::SliceRandom;
use std::{
    collections::{HashMap, VecDeque},
    io,
    net::SocketAddr,
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::sync::oneshot;

/// The backoff after no peer could help. It is long in the end, since all may lack the records.
pub(super) const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(600);
/// How long one peer is used at most, so that a slow one cannot keep the others from being asked.
pub(super) const PEER_TIME: Duration = Duration::from_secs(300);
/// How often the thread looks for work.
pub(super) const POLL: Duration = Duration::from_millis(500);

pub(super) struct HistoryThread {
    thread: JoinHandle<()>,
    stop: oneshot::Sender<()>,
}

impl HistoryThread {
    pub(super) fn spawn(
        fetcher: Fetcher,
        genesis: Genesis,
        backfill: Option<Backfill>,
    ) -> io::Result<Self> {
        // Its own runtime: a timer of the caller's would panic if that one shut down first.
        let runtime = cretoai_serve::threads::runtime().worker_threads(1).build()?;
        let (stop, stopped) = oneshot::channel();
        // The thread exists so that its futures may block on the store.
        let run = move || {
            let backfill = fetcher.backfill_all(&genesis, backfill);
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = stopped => {}
                    _ = async { tokio::join!(backfill, fetcher.heal_all()) } => {}
                }
            });
        };
        let thread = cretoai_serve::threads::named("creto-history");
        Ok(Self { thread: thread.spawn(move || or_stop("creto-history", run))?, stop })
    }

    /// Waits for the current step. Returns false if the thread panicked.
    pub(super) fn stop(self) -> bool {
        drop(self.stop);
        self.thread.join().is_ok()
    }
}

/// Compares the stored history with a trusted checkpoint. Returns the checkpoint if its record is
/// in a damaged segment, which only a running node can heal.
pub(super) fn check_trusted(
    storage: &History,
    trusted: Option<TrustedCheckpoint>,
) -> anyhow::Result<Option<TrustedCheckpoint>> {
    let Some(trusted) = trusted else { return Ok(None) };
    let stored = match storage.record_at(trusted.sequence) {
        Err(StorageError::Segment { .. }) => return Ok(Some(trusted)),
        stored => stored?,
    };
    stored.map(|stored| trusted.check(trusted.sequence, stored.chain_hash)).transpose()?;
    Ok(None)
}

pub(super) struct Fetcher {
    pub(super) storage: Arc<Storage>,
    pub(super) transport: Arc<Transport>,
    pub(super) metrics: Arc<Metrics>,
    /// The bytes that must stay free on the disk.
    pub(super) reserve: u64,
    /// The trusted checkpoint, if the start could not read its record.
    pub(super) unchecked: Option<TrustedCheckpoint>,
}

impl Fetcher {
    fn peers(&self) -> Vec<SocketAddr> {
        let mut peers = self.transport.member_addresses();
        peers.shuffle(&mut rand::rng());
        peers
    }

    /// Sends a request, and passes the response to `step`. `free` is the space
    /// that the disk must have left.
    pub(super) async fn exchange<T>(
        &self,
        peer: SocketAddr,
        request: &[u8],
        free: u64,
        step: impl FnOnce(&[u8]) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        ensure!(
            self.storage.database().free_bytes()? >= free,
            "less than {} MiB are free",
            free >> 20
        );
        let response = self.transport.fetch_history(peer, request).await?;
        step(&response)
    }

    async fn heal_all(&self) {
        // The time of the next attempt and the backoff, by the segment's last record.
        let mut retries = HashMap::new();
        let mut unchecked = self.unchecked;
        loop {
            match check_trusted(&self.storage, unchecked) {
                Ok(still) => unchecked = still,
                Err(error) if error.is::<OtherHistory>() => stop_for_safety(&error.to_string()),
                Err(error) => tracing::debug!(%error, "cannot check the trusted checkpoint"),
            }
            tokio::time::sleep(POLL).await;
            let damaged = self.storage.segments().damaged_segments();
            retries.retain(|last, _| damaged.iter().any(|segment| segment.last == *last));
            for segment in damaged {
                let (first, last) = (segment.first.0, segment.last.0);
                let (due, backoff) =
                    retries.entry(segment.last).or_insert((Instant::now(), MIN_BACKOFF));
                if Instant::now() < *due {
                    continue;
                }
                let healed = self.heal(&segment).await;
                *backoff = MAX_BACKOFF.min(*backoff * 2);
                *due = Instant::now() + *backoff;
                match healed {
                    Ok(()) => {
                        self.metrics.scrub.healed.inc();
                        tracing::info!(first, last, "replaced a damaged segment");
                    }
                    Err(error) => {
                        self.metrics.scrub.heal_failures.inc();
                        tracing::warn!(
                            first, last, %error, ?backoff,
                            "no peer supplied the records of a damaged segment; retrying"
                        );
                    }
                }
            }
        }
    }

    /// Returns the error of the last attempt. A Byzantine peer or a foreign local block spoils an
    /// attempt, so the order of the peers rotates, and in the end each is asked for everything.
    async fn heal(&self, segment: &SegmentInfo) -> anyhow::Result<()> {
        let mut peers = self.peers();
        let mut attempts = VecDeque::new();
        for _ in 0..peers.len().max(1) {
            attempts.push_back(Attempt {
                peers: peers.clone(),
                salvages: true,
                allows_gaps: false,
            });
            let shift = peers.len().min(1);
            peers.rotate_left(shift);
        }
        attempts.extend(peers.iter().map(|peer| Attempt {
            peers: vec![*peer],
            salvages: false,
            allows_gaps: false,
        }));
        let mut result = Ok(());
        while let Some(attempt) = attempts.pop_front() {
            result = self.heal_from(segment, &attempt).await;
            match &result {
                Ok(()) => break,
                // Sources that lack certificates are tried again after all others.
                Err(error) if error.is::<CertificateGap>() => {
                    attempts.push_back(Attempt { allows_gaps: true, ..attempt })
                }
                Err(_) => {}
            }
        }
        result
    }

    async fn heal_from(&self, segment: &SegmentInfo, attempt: &Attempt) -> anyhow::Result<()> {
        let (began, mut healing) = (Instant::now(), Healing::new(&self.storage, segment)?);
        if attempt.allows_gaps {
            healing.allow_gaps(&self.storage);
        }
        // The new file replaces the old one, so it may briefly use a part of the reserve.
        let available = self.storage.database().free_bytes()?;
        let free = self.reserve.min(available) / 2;
        if attempt.salvages {
            ensure!(available - free >= segment.bytes, "the disk has no room for a copy");
            if healing.salvage(&self.storage)? {
                return Ok(());
            }
        }
        'page: while began.elapsed() < PEER_TIME {
            let mut failure = anyhow!("no other validator is connected");
            for peer in &attempt.peers {
                let request = &healing.request();
                let step = |response: &[u8]| Ok(healing.step(&self.storage, response));
                match self.exchange(*peer, request, free, step).await {
                    Ok(Ok(true)) => return Ok(()),
                    Ok(Ok(false)) => continue 'page,
                    Ok(Err(error)) if !Healing::can_continue(&error) => return Err(error),
                    Ok(Err(error)) | Err(error) => failure = error,
                }
            }
            return Err(failure);
        }
        Err(anyhow!("the peers are too slow"))
    }
}

/// The sources of one attempt to heal a segment.
struct Attempt {
    /// For each missing part, the first of these that has it supplies it.
    peers: Vec<SocketAddr>,
    salvages: bool,
    allows_gaps: bool,
}
