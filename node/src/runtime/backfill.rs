//! Drives a [`Backfill`]: chooses its peers, and decides when nothing more can be copied.
//!
//! Records are given up only if every other validator says that it lacks them. A silent one may
//! hold their last copy.

use super::history::{Fetcher, MIN_BACKOFF, PEER_TIME, POLL, throttled};
use crate::storage::{Backfill, CertificateGap, PeerLacksRecords};
use anyhow::anyhow;
use cretoai_types::Genesis;
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};
use tokio::time::sleep;

const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// How long a backfill yields to the replay of the records after its snapshot.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

impl Fetcher {
    /// Completes the backfill that the start found, and one after each snapshot.
    pub(super) async fn backfill_all(&self, genesis: &Genesis, mut pending: Option<Backfill>) {
        let mut backoff = MIN_BACKOFF;
        loop {
            if let Err(error) = self.advance(genesis, &mut pending).await {
                tracing::warn!(%error, ?backoff, "cannot copy older records; retrying");
                sleep(backoff).await;
                backoff = MAX_BACKOFF.min(backoff * 2);
            } else {
                backoff = MIN_BACKOFF;
            }
        }
    }

    async fn advance(
        &self,
        genesis: &Genesis,
        pending: &mut Option<Backfill>,
    ) -> anyhow::Result<()> {
        match pending {
            Some(backfill) if backfill.is_done() => {
                tracing::info!(first = self.storage.first()?.0, "backfill ended");
                *pending = None;
            }
            Some(backfill) if backfill.request().is_some() => self.ask_peers(backfill).await?,
            Some(backfill) => throttled(|| backfill.step(&self.storage, &[])).await?,
            None if self.storage.backfill_status().is_some() => {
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
        while let Some(base) = self.storage.base()?
            && !base.can_judge(self.storage.state(genesis)?.time_ms, 0)
            && began.elapsed() < CATCH_UP_TIMEOUT
        {
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Asks the peers in random order until one brings progress.
    async fn ask_peers(&self, backfill: &mut Backfill) -> anyhow::Result<()> {
        let (members, peers) = (self.transport.member_count(), self.peers());
        if peers.is_empty() && members > 0 {
            // The node's status reports that it is not connected.
            sleep(POLL).await;
            return Ok(());
        }
        let (request, mut lacking, mut failure) = (backfill.request(), 0, None);
        let (asks_all, mut has_gaps) = (peers.len() == members, false);
        for peer in peers {
            let result = self.backfill_from(peer, backfill).await;
            backfill.reset();
            match result {
                _ if backfill.request() != request => return Ok(()),
                Err(error) if error.is::<PeerLacksRecords>() => lacking += 1,
                Err(error) => {
                    has_gaps |= error.is::<CertificateGap>();
                    failure = Some(error);
                }
                Ok(()) => failure = Some(anyhow!("{peer} is too slow")),
            }
        }
        if lacking == members && members == self.transport.member_count() && failure.is_none() {
            tracing::warn!(first = self.storage.first()?.0, "no validator has the older history");
            return Ok(backfill.skip_missing(&self.storage)?);
        }
        if has_gaps && asks_all {
            backfill.allow_gaps();
        }
        Err(failure.unwrap_or_else(|| {
            anyhow!("{lacking} of {members} validators lack them, and the rest are not connected")
        }))
    }

    async fn backfill_from(&self, peer: SocketAddr, backfill: &mut Backfill) -> anyhow::Result<()> {
        let began = Instant::now();
        // Twice the reserve, so that old records never make the node reject new payloads.
        let free = self.reserve.saturating_mul(2);
        while let Some(request) = backfill.request().filter(|_| began.elapsed() < PEER_TIME) {
            self.exchange(peer, &request, free, |it| backfill.step(&self.storage, it)).await?;
        }
        Ok(())
    }
}
