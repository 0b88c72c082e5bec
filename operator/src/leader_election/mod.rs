//! Leader election with a Kubernetes Lease, so that at most one operator reconciles.
//!
//! A leader steps down by its own monotonic clock before another may acquire the lease. A candidate
//! treats a lease as expired once it has itself seen it unchanged for the lease's duration. The
//! timestamps in the lease decide nothing, because the clock that wrote them may be wrong.

use crate::{clock::Clock, names::MANAGER};
use k8s_openapi::{
    api::coordination::v1::{Lease, LeaseSpec},
    apimachinery::pkg::apis::meta::v1::MicroTime,
};
use kube::{
    Api,
    api::{ObjectMeta, Patch, PatchParams, PostParams},
};
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tracing::{info, warn};

/// The longest that an unchanged lease is honoured, whatever duration its holder wrote into it.
pub(crate) const MAX_LEASE_DURATION: Duration = Duration::from_secs(60);

/// The durations of leader election.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTimings {
    /// Others may acquire the lease after it has not changed for this long.
    pub duration: Duration,
    /// The leader steps down this long after it sent its last successful renewal.
    pub stop_after: Duration,
    /// The interval at which the leader renews the lease, and candidates poll it.
    pub renew_every: Duration,
    /// The timeout of one request.
    pub request: Duration,
}

impl LeaseTimings {
    /// The timings of the shortest lease.
    pub const OPERATOR: Self = Self {
        duration: Duration::from_secs(15),
        stop_after: Duration::from_secs(10),
        renew_every: Duration::from_secs(3),
        request: Duration::from_secs(3),
    };

    /// Scales the timings to a lease of this duration.
    #[must_use]
    pub fn for_duration(duration: Duration) -> Self {
        Self { duration, stop_after: duration * 2 / 3, request: duration / 5, ..Self::OPERATOR }
    }
}

/// The reason why a leader stepped down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeadershipLost {
    /// Another operator holds the lease.
    #[error("another operator holds the lease")]
    HeldByOther,
    /// The API server did not confirm a renewal in time.
    #[error("the API server confirmed no renewal of the lease in time")]
    Unconfirmed,
}

/// The result of one attempt to renew the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Renewal {
    Renewed,
    HeldByOther,
    /// Another write came between the read of the lease and its renewal.
    Conflict,
}

/// The content of a lease, and when this process first saw that content.
#[derive(Clone, Debug)]
struct ObservedLease {
    spec: LeaseSpec,
    since: Instant,
}

/// An operator process that takes part in the election.
#[derive(Clone, Debug)]
pub struct Candidate {
    leases: Api<Lease>,
    identity: String,
    timings: LeaseTimings,
    /// Supplies the timestamps in the lease, for its readers. Expiry uses the monotonic clock.
    clock: Clock,
}

impl Candidate {
    /// Creates a candidate that competes for the operator's lease under the name `identity`.
    #[must_use]
    pub const fn new(
        leases: Api<Lease>,
        identity: String,
        timings: LeaseTimings,
        clock: Clock,
    ) -> Self {
        Self { leases, identity, timings, clock }
    }

    /// Waits until the lease is acquired, and returns the instant from which its duration counts.
    /// Returns `None` if `stop` completes first.
    pub async fn acquire_unless(&self, stop: impl Future<Output = ()>) -> Option<Instant> {
        tokio::select! {
            since = self.acquire() => Some(since),
            () = stop => {
                // The lease may carry our name anyway: from before a restart of the container, or
                // from a request whose response was lost.
                self.release().await;
                None
            }
        }
    }

    /// Retries until the lease is acquired, and returns when the successful attempt began.
    ///
    /// Other candidates start to count no earlier than the write arrives. By counting from before
    /// it was sent, the leader steps down first, however long the request took.
    async fn acquire(&self) -> Instant {
        let mut seen = None;
        loop {
            let sent_at = Instant::now();
            match timeout(self.timings.request, self.attempt(&mut seen)).await {
                Ok(Ok(true)) => return sent_at,
                Ok(Ok(false)) => {}
                Ok(Err(error)) => warn!(%error, "cannot use the lease {MANAGER}; retrying"),
                Err(_) => warn!("the API server did not respond to a lease request; retrying"),
            }
            sleep(self.timings.renew_every).await;
        }
    }

    /// Renews the lease, which was acquired at `since`, and returns once leadership is lost.
    pub async fn keep(&self, since: Instant) -> LeadershipLost {
        let mut renewed = since;
        loop {
            let end = renewed + self.timings.stop_after;
            sleep_until(end.min(Instant::now() + self.timings.renew_every)).await;

            let sent_at = Instant::now();
            match timeout_at(end.min(sent_at + self.timings.request), self.renew()).await {
                Ok(Ok(Renewal::Renewed)) => renewed = sent_at,
                Ok(Ok(Renewal::HeldByOther)) => return LeadershipLost::HeldByOther,
                // The next attempt shows who holds the lease.
                Ok(Ok(Renewal::Conflict)) => {}
                Ok(Err(error)) => warn!(%error, "the lease was not renewed; retrying"),
                Err(_) => warn!("the API server did not respond to a lease request; retrying"),
            }

            if Instant::now() >= renewed + self.timings.stop_after {
                return LeadershipLost::Unconfirmed;
            }
        }
    }

    /// Releases the lease if we hold it, so that the next leader need not wait for it to expire.
    pub async fn release(&self) {
        let release = async {
            let Some(lease) = self.leases.get_opt(MANAGER).await? else { return Ok(false) };
            let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref());
            if holder != Some(self.identity.as_str()) {
                return Ok(false);
            }
            self.write(&lease, json!({ "holderIdentity": "" })).await
        };

        match timeout(self.timings.request, release).await {
            Ok(Ok(true)) => info!("released the lease"),
            Ok(Ok(false)) => {}
            Ok(Err(error)) => warn!(%error, "the lease was not released; it will expire"),
            Err(_) => warn!("the lease was not released in time; it will expire"),
        }
    }

    /// Returns true if a lease with this content may be acquired.
    ///
    /// That is the case if it has no holder, is ours, or has not changed for the longer of our
    /// duration and its own. The call also updates `seen`: content that differs from it is stored
    /// there with the time `now`, which restarts the wait.
    fn free(&self, spec: &LeaseSpec, seen: &mut Option<ObservedLease>, now: Instant) -> bool {
        let holder = spec.holder_identity.as_deref().unwrap_or_default();
        if holder.is_empty() || holder == self.identity {
            return true;
        }

        let since = match seen {
            Some(seen) if seen.spec == *spec => seen.since,
            _ => {
                *seen = Some(ObservedLease { spec: spec.clone(), since: now });
                return false;
            }
        };

        let written = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let their_duration =
            Duration::from_secs(written.unwrap_or_default()).min(MAX_LEASE_DURATION);
        now.saturating_duration_since(since) >= self.timings.duration.max(their_duration)
    }

    /// Makes one attempt to acquire the lease, and returns true if it succeeded.
    async fn attempt(&self, seen: &mut Option<ObservedLease>) -> Result<bool, kube::Error> {
        let Some(lease) = self.leases.get_opt(MANAGER).await? else {
            // Somebody deleted the lease. Its holder may go on acting until it would have expired.
            // So the content that was last seen has to expire as if the lease still existed.
            let last = seen.as_ref().map(|seen| seen.spec.clone());
            if last.is_some_and(|last| !self.free(&last, seen, Instant::now())) {
                return Ok(false);
            }
            return self.create().await;
        };

        let spec = lease.spec.clone().unwrap_or_default();
        if !self.free(&spec, seen, Instant::now()) {
            return Ok(false);
        }

        let now = MicroTime(self.clock.now());
        let acquired = json!({
            "holderIdentity": self.identity,
            "leaseDurationSeconds": self.timings.duration.as_secs().max(1),
            "acquireTime": now,
            "renewTime": now,
            "leaseTransitions": spec.lease_transitions.unwrap_or_default().saturating_add(1),
        });
        self.write(&lease, acquired).await
    }

    /// Creates the lease with us as its holder. Returns false if it already exists.
    async fn create(&self) -> Result<bool, kube::Error> {
        let now = MicroTime(self.clock.now());
        let lease = Lease {
            metadata: ObjectMeta { name: Some(MANAGER.into()), ..ObjectMeta::default() },
            spec: Some(LeaseSpec {
                holder_identity: Some(self.identity.clone()),
                lease_duration_seconds: i32::try_from(self.timings.duration.as_secs().max(1)).ok(),
                acquire_time: Some(now.clone()),
                renew_time: Some(now),
                ..LeaseSpec::default()
            }),
        };

        let parameters =
            PostParams { field_manager: Some(MANAGER.into()), ..PostParams::default() };
        match self.leases.create(&parameters, &lease).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Renews the lease. It is created again if somebody has deleted it.
    async fn renew(&self) -> Result<Renewal, kube::Error> {
        let Some(lease) = self.leases.get_opt(MANAGER).await? else {
            // No other operator may acquire a deleted lease before it would have expired.
            let is_created = self.create().await?;
            return Ok(if is_created { Renewal::Renewed } else { Renewal::Conflict });
        };

        let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref());
        if holder != Some(self.identity.as_str()) {
            return Ok(Renewal::HeldByOther);
        }

        let renewed = json!({ "renewTime": MicroTime(self.clock.now()) });
        let is_written = self.write(&lease, renewed).await?;
        Ok(if is_written { Renewal::Renewed } else { Renewal::Conflict })
    }

    /// Patches the spec of `lease`. Returns false if the lease has changed since it was read.
    async fn write(&self, lease: &Lease, spec: serde_json::Value) -> Result<bool, kube::Error> {
        let body = json!({
            "metadata": { "resourceVersion": lease.metadata.resource_version },
            "spec": spec,
        });
        let parameters =
            PatchParams { field_manager: Some(MANAGER.into()), ..PatchParams::default() };
        match self.leases.patch(MANAGER, &parameters, &Patch::Merge(&body)).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.is_conflict() => Ok(false),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests;
