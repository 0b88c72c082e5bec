//! The write routes in terms of the relay: which response each of its verdicts becomes.

use super::{
    backend::{QuorumBackend, queue_full},
    follower::Chain,
    relay::{Entries, Linger, Observer, Refusal, Ticket, Verdict, Verdicts, Write},
};
use crate::clear_text::ClearText;
use cretoai_http_api::{ApiError, Demand, Permit, Progress, Submission, Submitted};
use cretoai_types::{Hash, Outcome, Payload, Topic};
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// How long admitted entries may wait to be sent. They are then still valid for half their time.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

fn describe(refusal: &Refusal) -> String {
    format!("no node accepts payloads now; last error: {}", refusal.detail)
}

/// The status is one that shippers retry, so that they keep their events. A person has to restart
/// the nodes, so the delay is longer than our clients wait, and they report the error at once.
fn entries_refused() -> ApiError {
    let detail = "these nodes refuse a gateway's entries, as those of `cretoai-node dev` do";
    ApiError::new(axum::http::StatusCode::SERVICE_UNAVAILABLE, "entries_refused", detail)
        .fix("start them with `cretoai-node run`, or send the events to a node")
        .retry_after_ms(120_000)
}

/// Returns a refusal as a 503. The intake reports every refusal so, because shippers retry that.
fn unavailable(refusal: &Refusal) -> ApiError {
    if refusal.is_own_intake { entries_refused() } else { ApiError::not_ready(&describe(refusal)) }
}

fn progress(verdict: Verdict) -> Result<Progress, ApiError> {
    match verdict {
        Verdict::Ordered(place) => Ok(Progress::Ordered(place)),
        Verdict::Pending => Ok(Progress::Pending),
        Verdict::Unknown => Ok(Progress::Abandoned),
        Verdict::NotSent => Err(queue_full()),
        Verdict::Refused(refusal) => Err(match refusal.status {
            429 => ApiError::full(&describe(&refusal), 1_000),
            507 => ApiError::no_space(describe(&refusal)),
            _ => unavailable(&refusal),
        }),
    }
}

impl Observer for Submission {
    fn sent(&self, now: Instant) {
        self.mark_sent(now);
    }

    fn decided(self: Box<Self>, verdicts: Verdicts) {
        let executed = |(id, verdict)| match verdict {
            Verdict::Ordered(place) => {
                matches!(place.outcome, Outcome::Executed | Outcome::Duplicate { .. }).then_some(id)
            }
            _ => None,
        };
        let refusal = verdicts.iter().find_map(|(_, verdict)| match verdict {
            Verdict::Refused(refusal) => Some(unavailable(refusal)),
            _ => None,
        });
        refusal.into_iter().for_each(|refusal| self.fail(refusal));
        self.settle(verdicts.into_iter().map(executed).collect());
    }
}

/// The permit of an intake request that the relay has admitted.
pub(super) struct RelayPermit {
    ticket: Ticket,
    chain: Arc<Chain>,
    clear_text: Arc<ClearText>,
    client: Option<IpAddr>,
    is_idempotent: bool,
}

impl Permit for RelayPermit {
    fn submit(&self, payloads: Vec<Payload>, linger: Duration) -> Submission {
        let submission = Submission::default();
        let Some(valid_until_ms) = payloads.first().map(|first| first.valid_until_ms) else {
            submission.settle(Vec::new());
            return submission;
        };
        let (now, time_ms) = (Instant::now(), self.chain.clock.time_ms());
        let entries = Some(Entries {
            ticket: self.ticket.id,
            valid_until_ms,
            expires_at: now + Duration::from_millis(valid_until_ms.saturating_sub(time_ms)),
            linger: Linger::aligned(now, time_ms, linger),
            is_idempotent: self.is_idempotent,
        });
        let ids = Payload::ids(&payloads, self.chain.id);
        self.clear_text.note(&payloads, &ids, self.chain.sequence());
        let write = Write { client: self.client, payloads, ids, wait: QUEUE_TIMEOUT, entries };
        self.ticket.relay.enqueue(write, Box::new(submission.clone()));
        submission
    }
}

impl QuorumBackend {
    /// Relays the payloads of one request, and returns a result for each. An error refuses all.
    pub(super) async fn submit_payloads(
        &self,
        payloads: Vec<Payload>,
        wait: Duration,
    ) -> Result<impl Iterator<Item = Result<Submitted, ApiError>>, ApiError> {
        if self.chain.is_stopped() {
            return Err(ApiError::not_ready("this gateway is stopping"));
        }
        let ids = match &payloads[..] {
            [single] => vec![single.id(self.chain.id)],
            all => Payload::ids(all, self.chain.id),
        };
        let verdicts = if self.relay.admits(self.client) {
            self.clear_text.note(&payloads, &ids, self.chain.sequence());
            let write = Write { client: self.client, payloads, ids, wait, entries: None };
            self.relay.write(write).await?
        } else {
            self.relay.refuse(ids)
        };
        Ok(verdicts
            .into_iter()
            .map(|(id, verdict)| Ok(Submitted { id, progress: progress(verdict)? })))
    }

    /// Submits the payloads of a batch, except those whose topic must get no clear text.
    pub(super) async fn submit_batch(
        &self,
        mut payloads: Vec<Payload>,
        wait: Duration,
    ) -> Vec<Result<Submitted, ApiError>> {
        let refused = self.refused_topics(&payloads).await;
        let refusal_of = |payload: &Payload| refused.get(payload.topic.as_ref()?);
        let refusals: Vec<Option<&ApiError>> = payloads.iter().map(refusal_of).collect();
        payloads.retain(|payload| refusal_of(payload).is_none());

        let count = payloads.len();
        let mut submitted = Vec::with_capacity(count);
        if count > 0 {
            match self.submit_payloads(payloads, wait).await {
                Ok(results) => submitted.extend(results),
                Err(refusal) => submitted.resize(count, Err(refusal)),
            }
        }

        let mut submitted = submitted.into_iter();
        let result = |refusal: Option<&ApiError>| match refusal {
            Some(refusal) => Some(Err(refusal.clone())),
            None => submitted.next(),
        };
        refusals.into_iter().map_while(result).collect()
    }

    /// Returns the refusal for each topic of these payloads that must get no clear text.
    async fn refused_topics(&self, payloads: &[Payload]) -> BTreeMap<Topic, ApiError> {
        let topics: BTreeSet<&Topic> =
            payloads.iter().filter_map(|payload| payload.topic.as_ref()).collect();
        let checks: Vec<_> = topics.iter().map(|topic| self.admit_clear_text(topic)).collect();
        let results = topics.into_iter().zip(join_all(checks).await);
        results.filter_map(|(topic, result)| Some((topic.clone(), result.err()?))).collect()
    }

    pub(super) async fn admit_clear_text(&self, topic: &Topic) -> Result<(), ApiError> {
        self.clear_text.admit(self, topic, self.chain.confirmed()).await
    }

    /// Waits until the relay admits an intake request.
    pub(super) async fn permit(&self, demand: Demand) -> Result<RelayPermit, ApiError> {
        if let Some(topic) = &demand.topic {
            self.admit_clear_text(topic).await?;
        }

        let (is_idempotent, account) = (demand.is_idempotent, self.account.clone());
        let ticket = self.relay.admit(demand, account, self.chain.has_quorum()).await?;
        let (chain, clear_text) = (Arc::clone(&self.chain), Arc::clone(&self.clear_text));
        Ok(RelayPermit { ticket, chain, clear_text, client: self.client, is_idempotent })
    }

    /// Submits one window of the gateway's own entries, if it is admitted within `timeout`.
    pub(crate) async fn submit_own(
        &self,
        payloads: Vec<Payload>,
        timeout: Duration,
    ) -> Result<Submission, ApiError> {
        let bytes = payloads.iter().map(|payload| payload.data.len()).sum();
        let demand = Demand {
            sender: "creto.gateway".into(),
            topic: None,
            fingerprint: Hash::ZERO,
            entries: payloads.len(),
            bytes,
            memory: bytes,
            is_resumed: false,
            is_idempotent: false,
            timeout,
        };
        Ok(self.permit(demand).await?.submit(payloads, Duration::ZERO))
    }
}
