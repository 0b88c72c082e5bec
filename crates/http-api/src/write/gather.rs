//! Joins the batches that several gateways have held back for the same moment.
//!
//! A *gateway* is a proxy that sends its clients' writes to a node as batches of *payloads*. The
//! nodes order payloads by *decisions*, rounds of consensus that each cost traffic and disk space.
//!
//! An idle node starts a decision as soon as it gets its first payloads. A batch that came a
//! millisecond later would need a decision of its own, so such batches wait here, and reach the
//! ledger together. A gateway requests that wait, and names its length, in a header of its batch.
//!
//! The joined batches are submitted through the backend of the first request, so the node charges
//! all of them to that request's caller. Gateways keep such batches small.

use crate::{
    backend::traits::{Submitted, WriteBackend},
    http::error::ApiError,
};
use cretoai_types::Payload;
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{sync::oneshot, time::sleep};

/// The longest wait that a gateway can request.
const MAX_DELAY: Duration = Duration::from_millis(50);

/// For each payload of a batch, whether the node has accepted it.
type Results = Vec<Result<Submitted, ApiError>>;
/// The payloads of one request, and the channel on which it waits for their results.
type Batch = (Vec<Payload>, oneshot::Sender<Results>);

/// The batches that wait for others.
#[derive(Clone, Default)]
pub(crate) struct Gathering(Arc<Mutex<Vec<Batch>>>);

impl Gathering {
    /// Submits a batch with all others that arrive within the first one's `delay`.
    pub(crate) async fn submit(
        &self,
        live: &Arc<dyn WriteBackend>,
        payloads: Vec<Payload>,
        delay: Duration,
    ) -> Result<Results, ApiError> {
        let (reply, results) = oneshot::channel();
        {
            let mut batches = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            batches.push((payloads, reply));

            // The first batch starts the timer for all that join it. A task of its own submits
            // them, because the first request may be cancelled.
            let is_first = batches.len() == 1;
            if is_first {
                tokio::spawn(self.clone().flush(Arc::clone(live), delay.min(MAX_DELAY)));
            }
        }
        results.await.map_err(|_| ApiError::internal("a gathered batch got no result"))
    }

    /// Waits for `delay`, submits all gathered batches in one call, and sends each its own results.
    async fn flush(self, live: Arc<dyn WriteBackend>, delay: Duration) {
        sleep(delay).await;
        let batches = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));

        let mut all = Vec::new();
        let mut replies = Vec::new();
        for (payloads, reply) in batches {
            replies.push((payloads.len(), reply));
            all.extend(payloads);
        }

        // Gateways learn outcomes by following the ledger, so nobody waits for them here.
        let wait = Duration::ZERO;
        let mut results = live.submit_all(all, wait).await.into_iter();
        for (count, reply) in replies {
            // The gateway may have left.
            drop(reply.send(results.by_ref().take(count).collect()));
        }
    }
}
