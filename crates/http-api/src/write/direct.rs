//! Submits entries to a backend without a queue, such as a node, and follows them to their outcome.
//!
//! An *entry* is a log event as a *payload*, the ledger's unit of storage. A request submits them
//! in groups, called *windows*. A payload either *executes* (is stored) within its validity, or
//! never does. A background task finds out which, even after the request has timed out, and
//! *settles* the [`Submission`] with the result. The shipper's retry then stores only the rest.
//!
//! The task takes these steps:
//!
//! 1. It submits the window, and waits up to 5 s. Usually all payloads execute, and it is done.
//! 2. Otherwise it gives the request its error. The next two steps run only if a retry needs the
//!    outcome.
//! 3. If the wait merely timed out, it submits the payloads again while they are valid, and then
//!    waits until none can execute any more.
//! 4. It looks up each payload whose outcome it has not seen.

use crate::{
    backend::{
        permit::Permit,
        submission::{Submission, TIMEOUT, not_final},
        traits::{ReadBackend, WriteBackend, resubmit},
    },
    http::error::ApiError,
    write::commit::chain_id,
};
use cretoai_serve::Charge;
use cretoai_types::{Hash, Payload};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After this many failed lookups a payload counts as not stored, because its retry must end some
/// time.
const LOOKUP_ATTEMPTS: usize = 8;

/// The permit that every request gets from a backend without a queue. A *permit* is the object
/// through which an admitted request submits its windows.
#[derive(Clone)]
pub(crate) struct DirectPermit {
    pub(crate) ledger: Arc<dyn ReadBackend>,
    pub(crate) live: Arc<dyn WriteBackend>,
    /// The memory of one window, which stays charged while its payloads outlive their request.
    pub(crate) charge: Arc<Charge>,
    /// Whether a retry needs the outcome. With an idempotency key it does not, because it submits
    /// the same ids again.
    pub(crate) is_remembered: bool,
}

impl Permit for DirectPermit {
    fn submit(&self, payloads: Vec<Payload>, _linger: Duration) -> Submission {
        // `_linger` is how long the payloads may wait for others. Without a queue they go at once.
        let submission = Submission::default();
        submission.mark_sent(Instant::now());
        tokio::spawn(self.clone().follow(payloads, submission.clone()));
        submission
    }
}

impl DirectPermit {
    /// Commits a window. If that fails, it reports the error to the request at once, and settles
    /// the submission when it knows which payloads executed all the same.
    async fn follow(self, payloads: Vec<Payload>, submission: Submission) {
        let error = match self.live.commit(&payloads, TIMEOUT).await {
            Ok(ids) => return submission.settle(ids.into_iter().map(Some).collect()),
            Err(error) => error,
        };

        // `not_final` means that the commit timed out. Any other error is a rejection.
        let is_pending = error.code() == not_final().code();
        submission.fail(error);

        let mut executed = vec![None; payloads.len()];
        if self.is_remembered
            && let Err(error) = self.resolve(payloads, is_pending, &mut executed, &submission).await
        {
            tracing::warn!(code = error.code(), "the outcome of submitted entries stays unknown");
        }
        submission.settle(executed);
    }

    /// Submits pending payloads again while they are valid, and then looks the remaining ones up.
    /// After a rejection they are only looked up, because some may have executed before it. The ids
    /// of those that executed go into `executed`.
    async fn resolve(
        self,
        payloads: Vec<Payload>,
        is_pending: bool,
        executed: &mut [Option<Hash>],
        submission: &Submission,
    ) -> Result<(), ApiError> {
        let Self { ledger, live, charge, .. } = self;
        // All payloads of a window have the same validity.
        let valid_until_ms = payloads.first().map_or(0, |first| first.valid_until_ms);

        // A submission is *orphaned* once its request has ended and no write is kept for a retry.
        // Nobody can read the result then, so the work stops.
        let is_awaited = || is_pending && !submission.is_orphaned();

        while is_awaited() && live.time_ms()? < valid_until_ms {
            // `resubmit` enters each executed id into `executed`, and succeeds once all are there.
            // After an error, the next round tries again.
            if resubmit(&*live, &payloads, executed, POLL_INTERVAL).await.is_ok() {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }

        let ids = Payload::ids(&payloads, chain_id(&*ledger)?);
        drop((payloads, charge));

        // Waits until no payload can execute any more. The server's clock cannot tell that, because
        // a round of consensus that began in time may end later. The ledger's own time decides it
        // for all payloads of one validity, so a dummy stands in for them, and their memory is
        // freed.
        let expired = Payload { key: [0; 16], valid_until_ms, topic: None, data: vec![0] };
        while is_awaited() && !live.is_too_late(expired.clone()).await? {
            sleep(POLL_INTERVAL).await;
        }

        for (id, slot) in ids.into_iter().zip(executed) {
            if slot.is_none() && !submission.is_orphaned() {
                let is_stored = has_executed(&*ledger, id, valid_until_ms).await?;
                *slot = if is_stored { Some(id) } else { None };
            }
        }
        Ok(())
    }
}

/// Returns true if the payload has executed. Tries the lookup up to [`LOOKUP_ATTEMPTS`] times.
async fn has_executed(
    ledger: &dyn ReadBackend,
    id: Hash,
    valid_until_ms: u64,
) -> Result<bool, ApiError> {
    let mut attempts = 1;
    loop {
        match ledger.lookup(id, Some(valid_until_ms)).await {
            Ok(located) => {
                return Ok(located.found().is_some_and(|lookup| lookup.execution().is_some()));
            }
            Err(error) if attempts == LOOKUP_ATTEMPTS => return Err(error),
            Err(_) => attempts += 1,
        }
        sleep(POLL_INTERVAL).await;
    }
}
