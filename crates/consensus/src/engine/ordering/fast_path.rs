//! The fast path: the PREPAREs of all n members decide, without a round of COMMITs.
//!
//! q PREPAREs always arrive before n, so COMMIT waits a moment for the rest. Safety depends on
//! nothing here: a node may send its COMMIT at any time, or never.
//!
//! The rule: waiting loses little more time than it saves, whatever a member does. A node for which
//! it does not pay says so in its heartbeat, and all members then COMMIT at once.

use crate::{
    engine::{Engine, LONGEST_PACE, Now, Recipient, ViolationKind, peer::Peer},
    message::Message,
};
use cretoai_types::{
    Ballot, Certificate, NodeId, Phase, Sequence,
    mutants::{mutant, rule},
};
use std::time::Duration;

/// How much longer than a round of COMMITs a node waits. On busy processors the last PREPARE is
/// often several milliseconds late, and a timeout costs certificates and a slow decision.
const JITTER: Duration = LONGEST_PACE;
/// A node asks for COMMITs once its debt exceeds so many whole waits, until half of it is repaid.
const MAX_DEBT: u32 = 4;
/// Each measured round changes the average by this part of the difference.
const WEIGHT: u32 = 4;
/// Each decision without a measurement takes this part off the average, so none lasts for ever.
const DECAY: u32 = 1_024;

#[derive(Debug, Default)]
pub(in crate::engine) struct FastPath {
    /// The moving average of the time from q PREPAREs to the decision when COMMIT does not wait.
    commit_round: Duration,
    /// The time that waiting lost, less what it saved and less an allowance for each decision.
    debt: Duration,
    is_repaying: bool,
    /// Whether this node asks all members to COMMIT.
    pub(in crate::engine) asks_for_commits: bool,
    /// The newest sequence that this node decided without sending a COMMIT.
    uncommitted: Sequence,
}

impl Engine {
    /// Whether the running decision probably needs no COMMIT of this node.
    pub(super) fn expects_fast_decision(&self) -> bool {
        let takes_part = |peer: &Peer| {
            let status = peer.status.as_ref().map(|(status, _)| status);
            status.is_some_and(|status| status.signs && status.view == self.view.number)
                && rule!(SlowPathIgnored, !peer.asks_for_commits)
        };
        self.epoch.validators.has_fast_path()
            && !self.process.fast_path.asks_for_commits
            && !self.view.round.has_commits()
            && self.others().all(takes_part)
    }

    /// The time that a fast decision saves: at least one message delay.
    fn commit_round(&self) -> Duration {
        self.process.fast_path.commit_round.max(self.process.budget.round_trip / 2)
    }

    fn longest_wait(&self) -> Duration {
        self.commit_round() + JITTER
    }

    /// When this node stops waiting for the last PREPAREs, if it waits for them.
    pub(in crate::engine) fn commit_due(&self) -> Option<Duration> {
        let since = self.view.round.quorum_at?;
        (self.expects_fast_decision() && self.may_vote() && !mutant!(CommitUndelayed))
            .then(|| since + self.longest_wait())
    }

    /// The fast certificate of the running decision, made of the votes here or sent by a peer.
    pub(super) fn fast_certificate(&self) -> Option<Certificate> {
        let round = &self.view.round;
        let digest = round.proposed.as_ref()?.digest;
        let received = || round.certified.clone().filter(|it| it.digest == digest);
        let members = self.epoch.validators.has_fast_path().then(|| self.prepares_needed())?;
        self.certificate(Phase::Prepare, digest, members).or_else(received)
    }

    /// The number of equal PREPAREs that this node can use before it votes COMMIT.
    pub(super) fn prepares_needed(&self) -> usize {
        let quorum = self.quorum();
        let needs_all = self.epoch.validators.has_fast_path() && !mutant!(FastByQuorum);
        if needs_all { quorum.n } else { quorum.q }
    }

    /// Accounts for the running decision, which `certificate` has just made.
    pub(super) fn settle_fast_path(&mut self, now: Now, certificate: &Certificate) {
        if !self.epoch.validators.has_fast_path() {
            return;
        }
        let (round, sequence) = (&self.view.round, certificate.sequence);
        let is_fast = certificate.phase == Phase::Prepare;
        let (saved, longest) = (self.commit_round(), self.longest_wait());
        // The bytes and processor time of a COMMIT round are worth a small part of the latency.
        let allowance = (saved + self.pace()) / 32 + self.slowed_by() / 6;
        let most = self.process.budget.round_trip + JITTER;
        let quorum_at = round.quorum_at.unwrap_or(now.at);
        let took = now.at.saturating_sub(quorum_at);
        let waited = round.committed_at.map(|at| at.saturating_sub(quorum_at));
        let is_absent = |peer: &Peer| peer.prepared.0.saturating_add(1) < sequence.0;
        let is_missed = waited.is_some_and(|it| it >= longest) || self.others().any(is_absent);

        let path = &mut self.process.fast_path;
        if waited == Some(Duration::ZERO) && round.certified.is_none() {
            // A fast decision cuts the round short, and shows only that it takes longer than that.
            if !is_fast || took > path.commit_round {
                path.commit_round = (path.commit_round * (WEIGHT - 1) + took.min(most)) / WEIGHT;
            }
            path.debt = path.debt.saturating_sub(allowance);
        } else {
            path.commit_round -= path.commit_round / DECAY;
            // One stall counts as one wait that timed out.
            path.debt = (path.debt + took.min(longest + saved)).saturating_sub(saved + allowance);
        }
        let limit = if path.is_repaying { MAX_DEBT / 2 } else { MAX_DEBT };
        path.is_repaying = path.debt > longest * limit && !mutant!(DebtIgnored);
        let asks = path.is_repaying || (is_missed && !mutant!(AbsentAwaited));
        self.process.status_due |= std::mem::replace(&mut path.asks_for_commits, asks) != asks;
        if is_fast && !round.committed() {
            path.uncommitted = sequence;
            self.turn.fast_decisions += 1;
        }
    }

    /// Notes a member's vote of this view, even a late one. The channel proves its sender, which is
    /// enough for timing. A COMMIT that this node's own will never join gets the certificate.
    pub(super) fn note_vote(&mut self, now: Now, ballot: &Ballot) {
        let is_stranded = ballot.phase == Phase::Commit
            && ballot.sequence == self.process.fast_path.uncommitted
            && !mutant!(CommitUnanswered);
        let certificate =
            self.certified_by_votes().filter(|it| is_stranded && it.sequence == ballot.sequence);
        let (certificate, interval) = (certificate.cloned(), self.timing.patience);
        let newest = self.chain.state.sequence.next().next();
        let position = self.position(ballot.voter);
        let Some(peer) = position.and_then(|at| self.peers.members.get_mut(at)) else { return };
        if ballot.phase != Phase::Commit {
            peer.prepared = peer.prepared.max(ballot.sequence.min(newest));
        }
        if let Some(certificate) = certificate
            && peer.certificates.next(interval) <= now.at
        {
            peer.certificates.take(now.at, interval);
            self.send(Recipient::One(ballot.voter), Message::FastCertificate(certificate));
        }
    }

    /// Takes the response to this node's COMMIT.
    pub(in crate::engine) fn receive_fast_certificate(
        &mut self,
        from: NodeId,
        certificate: Certificate,
    ) {
        let (validators, round) = (&self.epoch.validators, &mut self.view.round);
        let running = (validators.epoch, self.view.number, self.chain.state.sequence.next());
        if (certificate.epoch, certificate.view, certificate.sequence) != running
            || !round.committed()
            || round.certified.is_some()
            || round.is_muted(from, Phase::Prepare)
        {
            return;
        }
        let is_valid = certificate.phase == Phase::Prepare
            && certificate.decides(validators)
            && certificate.verify(self.config.chain_id, validators, &*self.config.verifier).is_ok();
        if rule!(FastCertificateUnverified, is_valid) {
            round.certified = Some(certificate);
        } else {
            round.mute(from, Phase::Prepare);
            self.violation(from, ViolationKind::InvalidSignature);
        }
    }
}
