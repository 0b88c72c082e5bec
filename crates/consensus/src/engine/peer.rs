//! The state that this node keeps of another member of the epoch.

use super::{
    clock::LeapDetector,
    lanes::{gap::Gap, rate_limit::Intake, relay::Relay},
    token_bucket::TokenBucket,
};
use crate::message::{Status, ViewChange};
use cretoai_types::{ExtendedHead, Height, Sequence, Signature, Tip, Vote, mutants::mutant};
use std::{sync::Arc, time::Duration};

/// The interval between resends doubles at most this often.
const MAX_DOUBLINGS: u32 = 3;
/// Doubling takes no interval beyond this.
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// The timing of one kind of repair, which is repeated while a peer makes no progress.
///
/// A channel loses nothing unless it breaks, so a late peer is most likely short of CPU or
/// bandwidth, and each copy makes it later. The interval therefore doubles with each resend, until
/// the peer progresses or reconnects: 100, 200, 400, and then always 800 ms.
#[derive(Debug, Default)]
pub(super) struct Standstill {
    /// The time since which the peer has reported the same.
    since: Duration,
    resent: Option<Duration>,
    /// The number of resends since the peer's last progress.
    resends: u32,
}

impl Standstill {
    pub(super) fn moved(&mut self, now: Duration) {
        self.since = now;
        self.resends = 0;
    }

    pub(super) fn forget(&mut self) {
        *self = Self::default();
    }

    pub(super) fn resent(&mut self, now: Duration) {
        self.resent = Some(now);
        self.resends = self.resends.saturating_add(1);
    }

    /// The time from the last resend to the next, if the first one waited for `patience`.
    pub(super) fn backoff(&self, patience: Duration) -> Duration {
        if mutant!(ResendsConstant) {
            return patience;
        }
        let doubled = patience.saturating_mul(1 << self.resends.min(MAX_DOUBLINGS));
        doubled.min(MAX_BACKOFF).max(patience)
    }

    /// Whether the standstill has lasted for `patience`, and the backoff has passed.
    pub(super) fn is_due(&self, now: Duration, patience: Duration) -> bool {
        now.saturating_sub(self.since) >= patience
            && self.resent.is_none_or(|at| now.saturating_sub(at) >= self.backoff(patience))
    }
}

/// The part of this node's lane that a peer may have lost with a channel, and that it was not sent
/// again yet.
#[derive(Debug, Default)]
pub(super) struct Lost {
    pub(super) above: Height,
    pub(super) up_to: Height,
}

impl Lost {
    /// All up to a height may be lost.
    pub(super) const fn up_to(height: Height) -> Self {
        Self { above: Height(0), up_to: height }
    }
}

/// A VIEW-CHANGE that this node may begin a view with.
#[derive(Debug)]
pub(super) struct HeldViewChange {
    pub(super) change: Arc<ViewChange>,
    /// Whether all that rides along verifies, once that was looked at.
    pub(super) is_valid: Option<bool>,
}

#[derive(Debug)]
pub(super) struct Peer {
    /// Its newest acknowledgement of every lane.
    pub(super) acknowledged: Vec<Tip>,
    /// The peer's newest acknowledgement of each lane whose vertex this node holds.
    pub(super) confirmed: Vec<Tip>,
    /// Its newest status of this epoch, and when it came.
    pub(super) status: Option<(Status, Duration)>,
    /// When it last reported a full disk.
    pub(super) reported_full: Option<Duration>,
    /// Follows the clock in its heartbeats.
    pub(super) clock: LeapDetector,
    /// The decision interval that it reports.
    pub(super) decision_interval: Duration,
    /// Whether it reports that the fast path fails it.
    pub(super) asks_for_commits: bool,
    /// The newest sequence for which it sent a PREPARE or PRE-PREPARE.
    pub(super) prepared: Sequence,
    /// Limits the fast certificates that its COMMITs are answered with.
    pub(super) certificates: TokenBucket,
    /// Its view, sequence and vote.
    pub(super) progress: Standstill,
    /// The repair of this node's own lane. It has its own timing, because a cluster that goes on
    /// deciding other lanes must not keep this one from being repaired.
    pub(super) lane: Standstill,
    pub(super) lost: Lost,
    /// Its stable checkpoint.
    pub(super) checkpoint: Standstill,
    /// The use that was made lately of the rates of its lane and of all else that it sends.
    pub(super) intake: Intake,
    pub(super) gap: Gap,
    pub(super) relay: Relay,
    /// The end of its penalty for the proposals of this node that waited for its lane.
    pub(super) prompt_from: Duration,
    /// The head of its VIEW-CHANGE of the highest view, verified.
    pub(super) signed_view: Option<(ExtendedHead, Signature)>,
    /// The peer's newest vote of an abandoned round.
    pub(super) newest_vote: Option<Vote>,
    /// When this node last told the peer what it had signed, or what ended its epoch.
    pub(super) told: Option<Duration>,
    /// The whole of it, while this node would lead that view.
    pub(super) view_change: Option<HeldViewChange>,
}

impl Peer {
    pub(super) fn new(lanes: usize) -> Self {
        Self {
            acknowledged: vec![Tip::default(); lanes],
            confirmed: vec![Tip::default(); lanes],
            status: None,
            reported_full: None,
            clock: LeapDetector::default(),
            decision_interval: Duration::ZERO,
            asks_for_commits: false,
            prepared: Sequence(0),
            certificates: TokenBucket::default(),
            progress: Standstill::default(),
            lane: Standstill::default(),
            lost: Lost::default(),
            checkpoint: Standstill::default(),
            intake: Intake::default(),
            gap: Gap::default(),
            relay: Relay::default(),
            prompt_from: Duration::ZERO,
            signed_view: None,
            newest_vote: None,
            told: None,
            view_change: None,
        }
    }
}
