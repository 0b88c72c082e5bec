//! Whether there is work, and how the silence of a peer counts.
//!
//! While something is pending, every member sends its heartbeat at a short interval, and a leader
//! that is silent for T is replaced. While nothing is pending, heartbeats are rare, which makes an
//! idle cluster cheap. The rule that keeps a lost leader as cheap as under load: a peer owes a sign
//! of life from the moment at which work appears, not from its last one.
//!
//! It owes none for work of which it cannot know. A liar could otherwise show work to one member
//! alone, and that member would take the rare heartbeats of an idle leader for silence.

use crate::{
    engine::{Engine, Now, signing_state::SigningState},
    message::Status,
};
use cretoai_types::mutants::mutant;
use std::time::Duration;

impl Engine {
    /// Notes when work begins, and when it has ended.
    pub(in crate::engine) fn notice_work(&mut self, now: Now) {
        let is_busy = self.has_work(now);
        if is_busy && !self.process.is_busy {
            self.view.election.look_again();
        }
        self.process.is_busy = is_busy;
        let is_owed = self.shows_work() || (is_busy && mutant!(UnseenWorkOwed));
        let since = self.process.owed_since.unwrap_or(now.at);
        self.process.owed_since = is_owed.then_some(since);
    }

    /// The interval of the heartbeat.
    pub(in crate::engine) fn heartbeat_interval(&self, now: Now) -> Duration {
        match (self.process.is_busy, self.throttled_to(now)) {
            (false, _) => self.timing.quiet,
            (true, None) => self.timing.status,
            // Each decision causes a heartbeat anyway.
            (true, Some(_)) => self.timing.status * 5 / 2,
        }
    }

    /// For how long a peer that was heard last at this time has owed a sign of life.
    pub(in crate::engine) fn silence(&self, now: Now, heard: Duration) -> Duration {
        let while_quiet = heard + self.timing.quiet;
        let owed = match self.process.owed_since {
            _ if mutant!(QuietIsSilent) => heard,
            Some(since) => heard.max(since).min(while_quiet),
            None => while_quiet,
        };
        now.at.saturating_sub(owed)
    }

    /// Whether there is anything to seal, decide, fetch, sign or repair, here or at a peer that was
    /// heard lately. A learner always has work, because no member sends it news.
    fn has_work(&self, now: Now) -> bool {
        let beside_lanes = || self.epoch.lanes.iter().any(|lane| lane.beside() > 0);
        let to_catch_up = self.epoch.catch_up.has_records()
            || self.epoch.successor.is_some()
            || self.epoch.proven.sequence < self.chain.state.sequence;
        let to_seal = !self.pool.payloads.is_empty() || !self.pool.items.is_empty();
        self.epoch.own.is_none()
            || self.shows_work()
            || to_catch_up
            || to_seal
            || (self.runs_protocol_2() && self.has_news())
            || beside_lanes()
            || self.differs_from_peers(now)
    }

    /// Whether there is work of which the others know, because this node's Status shows it, this
    /// node asked them, or the leader began it.
    fn shows_work(&self) -> bool {
        let in_lanes = self.epoch.lanes.iter().any(|lane| lane.undecided() > 0);
        let in_view = !self.view.active
            || self.view.round.proposed.is_some()
            || self.view.election.want != self.view.number;
        let to_sign = matches!(self.signing.state, SigningState::Checking(_))
            || self.epoch.sealing.even_empty
            || (!self.runs_protocol_2() && self.stable_or_opening() < self.chain.state.sequence);
        in_lanes || in_view || to_sign
    }

    /// Whether the last decision is unreported, or this node's checkpoint is not stable yet.
    /// Waiting for the pause before a checkpoint is no work.
    fn has_news(&self) -> bool {
        self.process.reported != self.chain.state.sequence
            || self.signing.mark.checkpoint > self.stable_or_opening()
    }

    fn differs_from_peers(&self, now: Now) -> bool {
        let heard = self.others().filter_map(|peer| peer.status.as_ref());
        let mut lately = heard
            .filter(|(_, came)| self.silence(now, *came) < self.timing.timeout)
            .map(|(status, _)| status);
        let tips = self.acknowledged_tips();
        let stands_here = |status: &Status| {
            status.active
                && (status.view, status.want) == (self.view.number, self.view.number)
                && status.executed == self.chain.state.sequence
                && status.stable == self.stable_or_opening()
                && status.acknowledged == tips
        };
        lately.any(|status| !stands_here(status))
    }
}
