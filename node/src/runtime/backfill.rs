//! Drives a [`Backfill`]: chooses its peers, and decides when nothing more can be copied.
//!
//! Records are given up only if every other validator says that it lacks them. A silent one may
//! hold their last copy. Only a proven Byzantine one is waited for no longer than
//! [`STALL_TIMEOUT`], because its replacement waits for the backfill.

use super::history::{Fetcher, MIN_BACKOFF, PEER_TIME, POLL};
use crate::storage::{Backfill, CertificateGap, PeerLacksRecords};
use anyhow::{anyhow, ensure};
use cretoai_types::{Genesis, NodeId};
use rand::seq::SliceRandom;
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};
use tokio::time::sleep;

const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The pause after a step that needs no peer. The thread can stop or heal a segment in it.
const LOCAL_STEP_PAUSE: Duration = Duration::from_millis(5);
/// How long a backfill yields to the replay of the records after its snapshot.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// A backfill without progress for this long is stalled. A peer restarts in less.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

impl Fetcher {
    /// Completes the backfill that the start found, and one after each snapshot.
    pub(super) async fn backfill_all(&self, genesis: &Genesis, mut pending: Option<Backfill>) {
        let (mut backoff, mut progressed) = (MIN_BACKOFF, Instant::now());
        loop {
            let is_stalled = progressed.elapsed() >= STALL_TIMEOUT;
            let result = self.advance(genesis, &mut pending, is_stalled).await;
            self.storage
                .archive_guard()
                .set_backfill_stalled(result.is_err() && (is_stalled || !self.has_space()));
            if let Err(error) = result {
                tracing::warn!(%error, ?backoff, "cannot copy older records; retrying");
                sleep(backoff).await;
                backoff = MAX_BACKOFF.min(backoff * 2);
            } else {
                (backoff, progressed) = (MIN_BACKOFF, Instant::now());
            }
        }
    }

    async fn advance(
        &self,
        genesis: &Genesis,
        pending: &mut Option<Backfill>,
        is_stalled: bool,
    ) -> anyhow::Result<()> {
        if let Some(backfill) = pending {
            backfill.skip_obsolete(&self.storage)?;
        }
        match pending {
            Some(backfill) if backfill.is_done() => {
                tracing::info!(first = self.storage.chain().first()?.0, "backfill ended");
                *pending = None;
            }
            Some(backfill) if backfill.request().is_some() => {
                self.ask_peers(genesis, backfill, is_stalled).await?
            }
            Some(backfill) => {
                backfill.step(&self.storage, &[])?;
                sleep(LOCAL_STEP_PAUSE).await;
            }
            None if self.storage.backfill().backfill_status().is_some() => {
                self.wait_for_catch_up(genesis).await?;
                tracing::info!("copying the records before the snapshot from the other validators");
                *pending = Backfill::resume(&self.storage, genesis)?;
            }
            None => sleep(POLL).await,
        }
        Ok(())
    }

    async fn wait_for_catch_up(&self, genesis: &Genesis) -> anyhow::Result<()> {
        let began = Instant::now();
        while let Some(base) = self.storage.chain().base()?
            && !base.can_judge(self.storage.chain().state(genesis)?.time_ms, 0)
            && began.elapsed() < CATCH_UP_TIMEOUT
        {
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Twice the reserve stays free, so that old records never make the node reject new payloads.
    fn has_space(&self) -> bool {
        self.storage.database().free_bytes().is_ok_and(|free| free / 2 >= self.reserve)
    }

    /// Asks the peers in random order, Byzantine ones last, until one brings progress.
    async fn ask_peers(
        &self,
        genesis: &Genesis,
        backfill: &mut Backfill,
        is_stalled: bool,
    ) -> anyhow::Result<()> {
        let (state, mut peers) =
            (self.storage.chain().state(genesis)?, self.transport.history_peers());
        if !peers.is_empty() && peers.iter().all(|peer| peer.address.is_none()) {
            // The node's status reports that it is not connected.
            sleep(POLL).await;
            return Ok(());
        }
        let is_byzantine =
            |id: NodeId| state.conduct.iter().any(|it| it.id == id && !it.offences.is_empty());
        peers.shuffle(&mut rand::rng());
        peers.sort_by_key(|peer| is_byzantine(peer.id));
        let (request, mut round) = (backfill.request(), Round { is_stalled, ..Round::default() });
        for peer in peers {
            let result = match peer.address {
                Some(address) => self.backfill_from(address, backfill).await,
                None => Err(NotConnected.into()),
            };
            backfill.reset();
            if backfill.request() != request {
                return Ok(());
            }
            let error = result.err().unwrap_or_else(|| anyhow!("it is too slow"));
            ensure!(!error.is::<NoSpace>(), error);
            round.add(&peer.name, is_byzantine(peer.id), &error);
        }
        ensure!(
            self.storage.chain().state(genesis)?.epoch == state.epoch,
            "the validators have changed"
        );
        if round.allows_gaps() {
            backfill.allow_gaps();
        }
        let gives_up = round.awaited.is_empty() || (backfill.is_optional() && round.has_refusal);
        ensure!(gives_up, "waiting for {}", round.awaited.join(", "));
        tracing::warn!(
            first = self.storage.chain().first()?.0,
            "no validator has the older history"
        );
        Ok(backfill.skip_missing(&self.storage)?)
    }

    async fn backfill_from(&self, peer: SocketAddr, backfill: &mut Backfill) -> anyhow::Result<()> {
        let began = Instant::now();
        while let Some(request) = backfill.request().filter(|_| began.elapsed() < PEER_TIME) {
            ensure!(!backfill.is_copying() || self.has_space(), NoSpace);
            let first = self.storage.chain().pruned();
            self.exchange(peer, &request, 0, |it| backfill.step(&self.storage, it)).await?;
            if self.storage.chain().pruned() != first {
                self.storage.archive_guard().set_backfill_stalled(false);
            }
        }
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
#[error("it is not connected")]
struct NotConnected;

#[derive(Debug, thiserror::Error)]
#[error("less than twice storage.reserve_mb is free; grow the volume, or lower the retention")]
struct NoSpace;

/// Why the peers did not serve one request.
#[derive(Default)]
struct Round {
    is_stalled: bool,
    /// The peers that may still serve it, each with its error.
    awaited: Vec<String>,
    has_gaps: bool,
    has_absent: bool,
    /// Whether a peer has said that it lacks what was asked for.
    has_refusal: bool,
}

impl Round {
    fn add(&mut self, name: &str, is_byzantine: bool, error: &anyhow::Error) {
        self.has_gaps |= error.is::<CertificateGap>();
        self.has_refusal |= error.is::<PeerLacksRecords>();
        // A gap is accepted in the next round, so it is no way to stall.
        let is_ignored = is_byzantine && self.is_stalled && !error.is::<CertificateGap>();
        if error.is::<PeerLacksRecords>() || is_ignored {
            return;
        }
        self.has_absent |= error.is::<NotConnected>();
        self.awaited.push(format!("{name} ({error})"));
    }

    /// Whether records with too few certificates are the best that the peers offer.
    const fn allows_gaps(&self) -> bool {
        self.has_gaps && !self.has_absent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_byzantine_peer_is_given_up_and_only_after_the_timeout() {
        for (is_byzantine, is_stalled, waits) in
            [(false, true, true), (true, false, true), (true, true, false)]
        {
            for error in [NotConnected.into(), anyhow!("a forged block")] {
                let mut round = Round { is_stalled, has_gaps: true, ..Round::default() };
                round.add("pruned", false, &PeerLacksRecords.into());
                round.add("other", is_byzantine, &error);
                assert_eq!(round.awaited.len(), usize::from(waits), "{error}");
                assert_eq!(round.allows_gaps(), !waits || !error.is::<NotConnected>());
            }
        }
    }
}
