//! The write routes in terms of the relay: which response each of its verdicts becomes.

use super::{
    backend::{QuorumBackend, queue_full},
    relay::{Kind, Refusal, Verdict, Write},
};
use cretoai_http_api::{ApiError, Progress, Submitted, not_final};
use cretoai_types::{Hash, Outcome, Payload};
use std::time::Duration;

fn describe(refusal: &Refusal) -> String {
    format!("no node accepts payloads now; last error: {}", refusal.detail)
}

fn progress(verdict: Verdict) -> Result<Progress, ApiError> {
    match verdict {
        Verdict::Ordered(place) => Ok(Progress::Ordered(place)),
        Verdict::Pending => Ok(Progress::Pending),
        Verdict::Unknown => Ok(Progress::GivenUp),
        Verdict::NotSent => Err(queue_full()),
        Verdict::Refused(refusal) => Err(match refusal.status {
            429 => ApiError::full(&describe(&refusal), 1_000),
            507 => ApiError::no_space(describe(&refusal)),
            _ => ApiError::not_ready(&describe(&refusal)),
        }),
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
            let write = Write { client: self.client, kind: Kind::Payloads, payloads, ids, wait };
            self.relay.write(write).await?
        } else {
            self.relay.refuse(ids)
        };
        Ok(verdicts
            .into_iter()
            .map(|(id, verdict)| Ok(Submitted { id, progress: progress(verdict)? })))
    }

    /// Relays entries, and returns their ids once `w` nodes report that all of them executed.
    pub(super) async fn commit_entries(
        &self,
        payloads: &[Payload],
        wait: Duration,
    ) -> Result<Vec<Hash>, ApiError> {
        let (ids, payloads) = (Payload::ids(payloads, self.chain.id), payloads.to_vec());
        let write = Write { client: self.client, kind: Kind::Entries, payloads, ids, wait };
        let executed = |(id, verdict)| match verdict {
            Verdict::Ordered(place)
                if matches!(place.outcome, Outcome::Executed | Outcome::Duplicate { .. }) =>
            {
                Ok(id)
            }
            Verdict::Refused(refusal) => Err(ApiError::not_ready(&describe(&refusal))),
            _ => Err(not_final()),
        };
        self.relay.write(write).await?.into_iter().map(executed).collect()
    }
}
