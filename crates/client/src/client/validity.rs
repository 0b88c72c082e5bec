//! Sets `Valid-Until` by the validators' clock.
//!
//! A server names that time when it refuses the header. `Date` is no substitute: the clock of a
//! gateway or proxy may be wrong too. A validity is part of a payload's id, so it is corrected only
//! if no server can have accepted it.

use super::{ANSWER, Client, WAIT};
use crate::{
    OCTETS,
    api::PayloadStatus,
    server::{Answer, Error, request},
    submission::{IDEMPOTENCY_KEY, Naming, Submission, VALID_UNTIL, unix_ms},
};
use bytes::Bytes;
use hyper::{Method, Request, header::CONTENT_TYPE};
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

/// A server refuses a `Valid-Until` that is further ahead.
const MAX_AHEAD_MS: u64 = 45_000;
/// How far the servers of a chain may disagree about its time.
const TOLERANCE_MS: u64 = 2_000;

/// A naming by this host's clock, and how it is sent. All calls for one payload share this.
#[derive(Debug)]
pub(super) struct Stamp {
    pub(super) local: Naming,
    created: Instant,
    /// The clock offset of the first call.
    offset_ms: OnceLock<i64>,
    /// The offset that replaced it after a refusal.
    corrected_ms: OnceLock<i64>,
    /// The attempts that may have reached a server.
    arrivals: Arc<AtomicUsize>,
}

impl Stamp {
    pub(super) fn new(local: Naming) -> Self {
        Self {
            local,
            created: Instant::now(),
            offset_ms: OnceLock::new(),
            corrected_ms: OnceLock::new(),
            arrivals: Arc::default(),
        }
    }

    /// Whether no server can have accepted `sent`, which one has just refused at `now_ms`.
    fn is_unaccepted(&self, sent: Naming, now_ms: u64) -> bool {
        let passed = now_ms.saturating_sub(sent.valid_until_ms).saturating_sub(TOLERANCE_MS);
        self.arrivals.load(Ordering::SeqCst) == 1
            || sent.valid_until_ms.saturating_sub(now_ms) > MAX_AHEAD_MS + TOLERANCE_MS
            || Duration::from_millis(passed) > self.created.elapsed()
    }
}

const fn shifted(naming: Naming, offset_ms: i64) -> Naming {
    Naming { valid_until_ms: naming.valid_until_ms.saturating_add_signed(offset_ms), ..naming }
}

fn refuses_validity(response: &Answer) -> bool {
    matches!(response.status.as_u16(), 400 | 410)
        && response.problem().is_some_and(|problem| problem.field.as_deref() == Some("Valid-Until"))
}

/// The validators' time in a refusal.
fn named_time(response: &Answer) -> Option<u64> {
    let sentence = response.problem()?.sentence();
    let (_, rest) = sentence.split_once("clocks it is ")?;
    rest.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
}

impl Client {
    /// As [`Self::submit`], for the first submission of a payload with [`Naming::valid_for`]. It
    /// moves the validity to the server's clock, so a wrong clock on this host does no harm.
    ///
    /// Afterwards `submission` has the naming that was sent. Retry with [`Self::submit`].
    ///
    /// # Errors
    /// As [`Self::submit`].
    pub async fn submit_new(
        &self,
        submission: &mut Submission,
        wait: bool,
        limit: Duration,
    ) -> Result<PayloadStatus, Error> {
        let wait = if wait { WAIT } else { Duration::ZERO };
        let stamp = Stamp::new(submission.naming);
        let client = self.counting(&stamp);
        loop {
            submission.naming = self.naming(&stamp);
            let request = submission.request(wait)?;
            let response = client.call(&request, limit, Some((&*submission, wait))).await?;
            if !self.correct(&stamp, submission.naming, &request, &response).await {
                return response.json();
            }
        }
    }

    /// A new random naming, for a validity by the server's clock as far as a refusal has named it.
    #[must_use]
    pub fn new_naming(&self, validity: Duration) -> Naming {
        shifted(Naming::valid_for(validity), self.clock_offset_ms.load(Ordering::Relaxed))
    }

    /// As [`Self::post`], with `Idempotency-Key` and `Valid-Until`, so that the same call stores
    /// nothing twice. A refusal that names the server's time corrects [`Self::new_naming`].
    ///
    /// # Errors
    /// No server responds.
    pub async fn post_named(
        &self,
        path: &str,
        content_type: &str,
        body: Bytes,
        naming: Naming,
    ) -> Result<Answer, Error> {
        let (key, until) = (hex::encode(naming.key), naming.valid_until_ms.to_string());
        let headers =
            [(CONTENT_TYPE, content_type), (IDEMPOTENCY_KEY, &key), (VALID_UNTIL, &until)];
        let request = request(Method::POST, path, &headers, body)?;
        // The check of an expired request looks up each of its events.
        let limit = 4 * self.patience + super::sending(&request);
        let response = Self { again: limit, ..self.clone() }.call(&request, limit, None).await?;
        if let Some(now_ms) = named_time(&response).filter(|_| refuses_validity(&response)) {
            let offset_ms = now_ms.wrapping_sub(unix_ms()).cast_signed();
            self.clock_offset_ms.store(offset_ms, Ordering::Relaxed);
        }
        Ok(response)
    }

    /// From now until a payload can no longer execute, by the server's clock.
    pub(super) fn time_left(&self, naming: Naming) -> Duration {
        shifted(naming, self.clock_offset_ms.load(Ordering::Relaxed).saturating_neg()).time_left()
    }

    /// The naming to send.
    pub(super) fn naming(&self, stamp: &Stamp) -> Naming {
        let first = stamp.offset_ms.get_or_init(|| self.clock_offset_ms.load(Ordering::Relaxed));
        shifted(stamp.local, *stamp.corrected_ms.get().unwrap_or(first))
    }

    /// This client, with its attempts counted in `stamp`.
    pub(super) fn counting(&self, stamp: &Stamp) -> Self {
        Self { arrivals: Some(Arc::clone(&stamp.arrivals)), ..self.clone() }
    }

    /// Sets the clock if `response` refuses the validity. Returns whether the stamp now has another
    /// naming than `sent`, which happens at most once.
    pub(super) async fn correct(
        &self,
        stamp: &Stamp,
        sent: Naming,
        refused: &Request<Bytes>,
        response: &Answer,
    ) -> bool {
        if !refuses_validity(response) {
            return false;
        }
        let now_ms = match named_time(response) {
            None => Box::pin(self.ask_time(refused)).await,
            named => named,
        };
        let Some(now_ms) = now_ms else { return false };
        let offset_ms = now_ms.wrapping_sub(unix_ms()).cast_signed();
        self.clock_offset_ms.store(offset_ms, Ordering::Relaxed);
        let error_ms = shifted(stamp.local, offset_ms).valid_until_ms.abs_diff(sent.valid_until_ms);
        if error_ms > TOLERANCE_MS && stamp.is_unaccepted(sent, now_ms) {
            stamp.corrected_ms.get_or_init(|| offset_ms);
        }
        self.naming(stamp) != sent
    }

    /// Asks for the time with a request that can store nothing. The route is that of the refused
    /// request, because the token may permit no other.
    async fn ask_time(&self, refused: &Request<Bytes>) -> Option<u64> {
        let headers = [(CONTENT_TYPE, OCTETS), (VALID_UNTIL, "0")];
        let probe =
            request(Method::POST, &refused.uri().to_string(), &headers, Bytes::new()).ok()?;
        named_time(&self.call(&probe, ANSWER, None).await.ok()?)
    }
}
