//! A check of `restore --recovery-file`: tells whether the restore would fence a chain that still
//! runs, that is, make it refuse writes.
//!
//! A chain is the log of records, and a restore starts a new one that continues the old one. The
//! old chain's gateways, which serve its clients, refuse writes once the bucket has such a
//! successor with the same namespace and name. After a disaster that is intended. After a rehearsal
//! in another Kubernetes cluster it is an outage.
//!
//! The bucket is all that both Kubernetes clusters can see. So this checks whether the old chain's
//! archiver, which uploads new records continuously, still adds any. An idle chain archives
//! nothing, and cannot be told from a lost one.

use crate::{access::Scope, error::Error, recovery_file::failed, times::to_kubernetes};
use cretoai_bucket::repository::Repository;
use cretoai_crds::CretoClusterSpec;
use k8s_openapi::jiff::SignedDuration;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time beyond `maxLagSeconds` for an upload, and for the difference between two clocks.
const MARGIN_SECONDS: i64 = 15;
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Returns the question to confirm, if the chain in `repository` has a fence and still archives.
/// `effective` is the spec that it runs with.
pub(super) async fn question(
    scope: &Scope,
    effective: &CretoClusterSpec,
    repository: &Repository,
) -> Result<Option<String>, Error> {
    // Only a gateway enforces the fence.
    if effective.api.is_none() {
        return Ok(None);
    }
    let archiver = effective.backup.as_ref().and_then(|backup| backup.continuous.as_ref());
    let Some(archiver) = archiver.filter(|archiver| archiver.fence == Some(true)) else {
        return Ok(None);
    };

    // These are the number and the time of the last archived record.
    let (sequence, time) = match repository.increments().last().await {
        Ok(Some(last)) => last,
        // The restore's own check has reported the damage, and a running chain would heal it.
        Err(error) if error.is_unreadable() => return Ok(None),
        Ok(None) => return Ok(None),
        Err(error) => return Err(failed(error)),
    };

    // A chain that has events uploads its next increment, a batch of records, within
    // `maxLagSeconds` of the last one. So the bucket is watched for the rest of that period, and
    // not at all if the period is over.
    let period = SignedDuration::from_secs(i64::from(archiver.max_lag_seconds) + MARGIN_SECONDS);
    let now = scope.now().await?;
    let age = now.duration_since(to_kubernetes(time).map_err(failed)?);
    let remaining = (period - age).clamp(SignedDuration::ZERO, period).unsigned_abs();
    if remaining.is_zero() {
        return Ok(None);
    }
    eprintln!(
        "the chain has archived records just now; watching for {} s whether it still runs, which \
         --yes skips",
        remaining.as_secs()
    );

    let newest = async || {
        let names = repository.increments().list_readable().await.map_err(failed)?;
        Ok(names.iter().map(|name| name.last).max())
    };
    let question = "The chain that you restore still archives records. Once the restored one has \
        a backup, the running one refuses all writes, and its newer events are not in the restored \
        ledger. For a rehearsal, pass --drill.";
    Ok(grows(sequence, remaining, newest).await?.then(|| question.to_owned()))
}

/// Returns true if `newest` reports a later sequence than `known` within `period`.
async fn grows(
    known: u64,
    period: Duration,
    newest: impl AsyncFn() -> Result<Option<u64>, Error>,
) -> Result<bool, Error> {
    let deadline = Instant::now() + period;
    while Instant::now() < deadline {
        sleep(POLL_INTERVAL.min(deadline - Instant::now())).await;
        if newest().await? > Some(known) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn chain_runs_only_if_an_increment_arrives_within_the_period() {
        for (arrival_seconds, runs) in [(0, true), (59, true), (61, false)] {
            let arrival = Instant::now() + Duration::from_secs(arrival_seconds);
            let newest = async || Ok(Some(if Instant::now() >= arrival { 10 } else { 9 }));
            assert_eq!(grows(9, Duration::from_secs(60), newest).await.unwrap(), runs);
        }
    }
}
