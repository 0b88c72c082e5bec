//! The thread that fetches the restored history for a node that joined after the restore. The node
//! votes and serves clients meanwhile.

use super::safety::or_stop;
use crate::{
    storage::{Backfill, Storage},
    transport::Transport,
};
use anyhow::ensure;
use rand::seq::SliceRandom;
use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::{runtime::Handle, sync::oneshot};

/// The backoff after no peer could help. It is long in the end, since all may lack the history.
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(600);
/// How long one peer is used at most, so that a slow one cannot keep the others from being asked.
const PEER_TIME: Duration = Duration::from_secs(300);

pub(super) struct BackfillThread {
    thread: JoinHandle<()>,
    stop: oneshot::Sender<()>,
}

impl BackfillThread {
    /// `reserve` is the number of bytes that must stay free on the disk.
    pub(super) fn spawn(
        backfill: Backfill,
        storage: Arc<Storage>,
        transport: Arc<Transport>,
        reserve: u64,
    ) -> io::Result<Self> {
        let (runtime, (stop, stopped)) = (Handle::current(), oneshot::channel());
        let fetcher = Fetcher { backfill, storage, transport, reserve };
        // The thread exists so that its futures may block on the store.
        let run = move || {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = stopped => {}
                    () = fetcher.run() => {}
                }
            });
        };
        let thread = std::thread::Builder::new().name("creto-backfill".into());
        Ok(Self { thread: thread.spawn(move || or_stop("creto-backfill", run))?, stop })
    }

    /// Waits for the current step. Returns false if the thread panicked.
    pub(super) fn stop(self) -> bool {
        drop(self.stop);
        self.thread.join().is_ok()
    }
}

struct Fetcher {
    backfill: Backfill,
    storage: Arc<Storage>,
    transport: Arc<Transport>,
    reserve: u64,
}

impl Fetcher {
    async fn run(mut self) {
        tracing::info!("copying the records from before the restore from the other validators");
        let mut backoff = MIN_BACKOFF;
        loop {
            let (before, mut failure) = (self.storage.pruned(), None);
            let mut peers = self.transport.member_addresses();
            peers.shuffle(&mut rand::rng());
            for peer in peers {
                self.backfill.reset();
                failure = self.copy_from(peer).await.err();
                if self.backfill.is_done() {
                    let first = self.storage.pruned().map_or(1, |first| first.0);
                    return tracing::info!(first, "finished copying the restored records");
                }
            }
            if self.storage.pruned() != before {
                backoff = MIN_BACKOFF;
            } else if let Some(error) = failure {
                backoff = MAX_BACKOFF.min(backoff * 2);
                tracing::warn!(%error, ?backoff, "cannot copy the restored records; retrying");
            }
            tokio::time::sleep(backoff).await;
        }
    }

    async fn copy_from(&mut self, peer: SocketAddr) -> anyhow::Result<()> {
        let began = Instant::now();
        while !self.backfill.is_done() && began.elapsed() < PEER_TIME {
            // Twice the reserve, so that old records never make the node reject new payloads.
            let free = self.storage.free_bytes()?;
            ensure!(free / 2 >= self.reserve, "less than twice storage.reserve_mb is free");
            let response = match self.backfill.request() {
                Some(request) => self.transport.fetch_history(peer, &request).await?,
                None => Vec::new(),
            };
            let step = Instant::now();
            self.backfill.step(&self.storage, &response)?;
            // Use at most half of a CPU.
            tokio::time::sleep(step.elapsed()).await;
        }
        Ok(())
    }
}
