//! Admits entries, and follows the sent ones until they execute or expire.

use super::{Attempt, Scheduler};
use crate::{
    quorum::relay::admission::{Decision, TicketId},
    rate_limit::IntakeAccount,
};
use cretoai_http_api::Demand;
use cretoai_types::NodeId;
use std::{sync::Arc, time::Duration};
use tokio::{sync::oneshot, time::Instant};

impl Scheduler {
    /// Asks to admit an intake request. With a receiver, [`Self::poll`] has new work.
    pub(in crate::quorum::relay) fn request_admission(
        &mut self,
        now: Instant,
        demand: Demand,
        account: Option<Arc<IntakeAccount>>,
        has_quorum: bool,
    ) -> (TicketId, Option<oneshot::Receiver<Decision>>) {
        self.outage.has_quorum = has_quorum;
        self.admission.request(now, demand, account, self.outage.is_ongoing(now))
    }

    /// Ends an intake request. The entries that it has submitted live on.
    pub(in crate::quorum::relay) fn close_ticket(&mut self, ticket: TicketId) {
        self.admission.close(ticket);
    }

    /// Notes that the gateway has skipped records. They may have ordered any of the sent entries,
    /// so those get a deadline after all.
    pub(in crate::quorum::relay) fn missed_records(&mut self, now: Instant) {
        for request in self.requests.values_mut().filter(|one| one.followed_entries().is_some()) {
            request.deadline.get_or_insert(now + request.write.wait);
        }
    }

    /// Ends the entries that no decision can execute any more, and finds out if others are overdue.
    pub(super) fn expire_entries(&mut self, now: Instant) {
        let (mut ended, mut oldest) = (Vec::new(), None);
        for (id, request) in &mut self.requests {
            let Some(entries) = request.followed_entries() else { continue };
            if self.chain_time_ms > entries.valid_until_ms {
                ended.push(*id);
                continue;
            }
            oldest = oldest.into_iter().chain(request.batch).min();
            if now >= entries.expires_at && !std::mem::replace(&mut request.is_expired, true) {
                self.queue.remove(request.write.client, *id, request.weight);
            }
        }
        self.outage.oldest_sent = oldest.and_then(|id| Some(self.batches.get(&id)?.sent_at));
        ended.into_iter().for_each(|id| self.finish(id));
    }

    /// Sends one expired entry to the next node in turn, so that the chain's time advances.
    pub(super) fn probe(&mut self, now: Instant, nodes: &[NodeId]) -> Option<Attempt> {
        let (id, request) = self.requests.iter().find(|(_, request)| request.is_expired)?;
        let index = request.deliveries.iter().position(|delivery| delivery.verdict.is_none())?;
        let node = nodes[self.outage.next_probe(now)?.checked_rem(nodes.len())?];
        self.links.has_room_for(node, None).then(|| self.links.open(node, None, now))?;
        Some(Attempt {
            node,
            client: None,
            is_retry: true,
            gather: Duration::ZERO,
            batch: None,
            started: now,
            slots: vec![((*id, index), Arc::clone(&request.write))],
        })
    }
}
