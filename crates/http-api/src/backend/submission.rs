//! Tracks a group of submitted payloads to their outcome, even if their HTTP request has ended.
//!
//! A *payload* here holds one log event, or a part of one. It has *executed* once the ledger has
//! stored it for good, which makes its event *final*. The intake (the routes for log shippers)
//! submits one group, a *window*, at a time. The backend *settles* the [`Submission`] by reporting
//! which payloads executed, so that a retry can store only the rest.
//!
//! A submission passes these stages:
//!
//! 1. It is queued in the backend, and its timeout does not run yet.
//! 2. `mark_sent` says that the payloads are on their way to the ledger, and starts the timeout.
//! 3. `fail` may give the waiting request an error. Some payloads can still execute after that.
//! 4. `settle` reports the result, which may be long after the request has ended.

use crate::http::error::ApiError;
use axum::http::StatusCode;
use cretoai_types::Hash;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    sync::SetOnce,
    time::{Instant, sleep_until},
};

/// How long a request waits to be admitted, and then for each window after it was sent.
/// OpenTelemetry exporters, which have the shortest timeout among shippers, wait 10 s.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the 503 for events that did not execute in time.
#[must_use]
pub fn not_final() -> ApiError {
    let detail = format!("the events did not become final within {} s", TIMEOUT.as_secs());
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_final", detail)
        .fix("send the same request again after Retry-After; another server may store a copy")
        .retry_after_ms(1_000)
}

/// What became of the payloads of a [`Submission`].
#[derive(Debug)]
pub struct Settlement {
    /// The id of each payload that is known to have executed, in the order of the submission.
    pub ids: Vec<Option<Hash>>,
    /// When the submission was settled.
    pub(crate) at: Instant,
}

#[derive(Debug, Default)]
struct State {
    sent_at: OnceLock<Instant>,
    failure: SetOnce<ApiError>,
    settlement: SetOnce<Settlement>,
}

/// A handle that a backend and the intake share. The backend must settle it in the end, and must
/// do so within a bounded time unless it has sent the payloads.
#[derive(Clone, Debug, Default)]
pub struct Submission(Arc<State>);

impl Submission {
    /// Records that the payloads were sent, which starts the timeout of [`Self::executed`].
    pub fn mark_sent(&self, now: Instant) {
        self.0.sent_at.get_or_init(|| now);
    }

    /// Gives a waiting request its error. Only the first one counts, so the result of `set` is
    /// dropped.
    pub fn fail(&self, error: ApiError) {
        drop(self.0.failure.set(error));
    }

    /// Reports which payloads have executed, once the backend can learn no more about the others.
    pub fn settle(&self, ids: Vec<Option<Hash>>) {
        drop(self.0.settlement.set(Settlement { ids, at: Instant::now() }));
    }

    /// Returns the settlement, if there is one yet.
    #[must_use]
    pub fn settlement(&self) -> Option<&Settlement> {
        self.0.settlement.get()
    }

    /// Waits for the settlement, which takes as long as an outage does.
    pub async fn settled(&self) -> &Settlement {
        self.0.settlement.wait().await
    }

    /// Returns the ids of the payloads once all of them have executed.
    ///
    /// # Errors
    /// A payload has failed, or has not executed within `timeout` after it was sent.
    pub async fn executed(&self, timeout: Duration) -> Result<Vec<Hash>, ApiError> {
        loop {
            let sent_at = self.0.sent_at.get().copied();
            tokio::select! {
                biased;
                error = self.0.failure.wait() => return Err(error.clone()),
                Settlement { ids, .. } = self.settled() => {
                    // If an id is missing, the request fails, with the backend's error if it has
                    // one.
                    let error = || self.0.failure.get().cloned().unwrap_or_else(not_final);
                    return ids.iter().copied().collect::<Option<_>>().ok_or_else(error);
                }
                () = sleep_until(sent_at.unwrap_or_else(Instant::now) + timeout) => {
                    // Payloads that were still queued when this round began have not used up their
                    // timeout. The loop then starts again, and reads `sent_at` anew.
                    if sent_at.is_some() {
                        return Err(not_final());
                    }
                }
            }
        }
    }

    /// Returns true if this is the last handle, so that nobody can read the settlement.
    pub(crate) fn is_orphaned(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}
