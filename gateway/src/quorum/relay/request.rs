//! What the scheduler is given to write, and what it keeps of each write.

use super::{
    admission::TicketId,
    delivery::{Delivery, Kind, Verdict},
    linger::Linger,
    queue::{Client, weight},
};
use cretoai_types::{Hash, Payload};
use std::{sync::Arc, time::Duration};
use tokio::{sync::oneshot, time::Instant};

/// The time that a submission has to find a node, both after its wait and after its first attempt.
pub(super) const ACCEPT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type BatchId = u64;
/// The id of each payload of a request, with its verdict.
pub(crate) type Verdicts = Vec<(Hash, Verdict)>;

/// The payloads of one request. There is at least one.
pub(crate) struct Write {
    pub(crate) client: Client,
    pub(crate) payloads: Vec<Payload>,
    pub(crate) ids: Vec<Hash>,
    /// How long the client waits for the outcomes of raw payloads, or entries may wait to be sent.
    pub(crate) wait: Duration,
    /// Present if the payloads are entries.
    pub(crate) entries: Option<Entries>,
}

/// The terms of one window of entries. Once it is sent, the relay follows it until each payload has
/// executed, was refused by all nodes, or has expired by the chain's time.
#[derive(Clone, Copy)]
pub(crate) struct Entries {
    pub(crate) ticket: TicketId,
    /// The end of the payloads' validity, as a Unix time and on the relay's clock.
    pub(crate) valid_until_ms: u64,
    pub(crate) expires_at: Instant,
    pub(crate) linger: Option<Linger>,
    /// Named entries end with their request instead. They may have executed before this write, and
    /// a node reports an expired repeat without a record, so the relay would wait for ever.
    pub(crate) is_idempotent: bool,
}

impl Write {
    pub(super) const fn kind(&self) -> Kind {
        if self.entries.is_some() { Kind::Entries } else { Kind::Payloads }
    }
}

/// Learns what becomes of a write. The scheduler calls it under its lock.
pub(crate) trait Observer: Send {
    fn sent(&self, _now: Instant) {}

    fn decided(self: Box<Self>, verdicts: Verdicts);
}

impl Observer for oneshot::Sender<Verdicts> {
    fn decided(self: Box<Self>, verdicts: Verdicts) {
        // The client may have left.
        drop(self.send(verdicts));
    }
}

pub(super) struct Request {
    pub(super) write: Arc<Write>,
    pub(super) weight: usize,
    pub(super) deliveries: Vec<Delivery>,
    /// The number of deliveries without a verdict.
    pub(super) undecided: usize,
    /// From this time on, a node's acceptance is a sufficient result. It never is for entries.
    pub(super) wait_until: Option<Instant>,
    /// Followed entries have none.
    pub(super) deadline: Option<Instant>,
    pub(super) batch: Option<BatchId>,
    /// Whether the validity of sent entries is over by the clock. They are not sent again, and take
    /// no room in the window, but a proposal that waits for a quorum may still execute them.
    pub(super) is_expired: bool,
    /// `None` once it has the verdicts.
    pub(super) observer: Option<Box<dyn Observer>>,
}

impl Request {
    pub(super) fn new(now: Instant, write: Write, observer: Box<dyn Observer>) -> Self {
        let (wait_until, deadline) = match write.entries {
            None => (Some(now + write.wait), now + write.wait + ACCEPT_TIMEOUT),
            Some(Entries { linger, .. }) => {
                (None, linger.map_or(now, |own| own.until) + write.wait)
            }
        };
        Self {
            weight: write.payloads.iter().map(weight).sum(),
            deliveries: write.ids.iter().map(|_| Delivery::default()).collect(),
            undecided: write.ids.len(),
            wait_until,
            deadline: Some(deadline),
            batch: None,
            is_expired: false,
            observer: Some(observer),
            write: Arc::new(write),
        }
    }

    pub(super) fn is_wait_over(&self, now: Instant) -> bool {
        self.wait_until.is_some_and(|end| now >= end)
    }

    pub(super) fn is_past_deadline(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|end| now >= end)
    }

    /// The terms of entries that have been sent, and are followed to their outcome.
    pub(super) fn followed_entries(&self) -> Option<Entries> {
        self.write.entries.filter(|entries| self.batch.is_some() && !entries.is_idempotent)
    }
}
