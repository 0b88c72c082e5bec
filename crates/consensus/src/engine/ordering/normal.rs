//! The normal case: PRE-PREPARE, PREPARE, COMMIT, one sequence at a time.

use super::round::{Proposed, Round, VoteCheck};
use crate::{
    engine::{
        Engine, MAX_ADVANCE, MAX_UNACKNOWLEDGED, Now, OwnKey, Recipient, ViolationKind, Write,
        lanes::lane::Lane, mutants, signing_state::SigningState, state::EarlyVote,
    },
    message::Message,
};
use cretoai_types::{
    Ballot, Certificate, Evidence, Hash, Height, LastPrepare, NodeId, Phase, Prepared, Proposal,
    Sequence, Tip, View, Vote,
    mutants::{mutant, rule},
};
use std::time::Duration;

/// The most that a leader may have to upload, to all followers together, for the part of another
/// member's lane that it names ahead. At 20 Mbit/s this takes 52 ms, a fifth of T0.
const MAX_AHEAD_BYTES: usize = 128 << 10;
/// The same for a lane under penalty, which can make every decision wait for that much: the weak
/// quorum that holds it may be just the leader and the author.
const MAX_PENALIZED_BYTES: usize = 16 << 10;

/// A lane that keeps a proposal waiting for this long gets the longest penalty.
const LONG_WAIT: Duration = Duration::from_millis(250);
/// The longest time for which a cut takes only the acknowledged vertices of a lane.
const LONGEST_PENALTY: Duration = Duration::from_secs(10);

/// For how long a cut takes only the acknowledged vertices of a lane that kept a proposal waiting.
/// It grows with the square of the wait, because short stalls of honest disks are frequent, and look
/// the same.
fn penalty(waited: Duration) -> Duration {
    let waited = if mutant!(StallResented) { LONG_WAIT } else { waited.min(LONG_WAIT) };
    let share = waited.div_duration_f64(LONG_WAIT);
    LONGEST_PENALTY.mul_f64(share * share)
}

/// Whether a proposal may be voted for.
enum Verdict {
    Vote,
    /// The vote has to wait: data is missing, the proposal's time does not match the clocks, or
    /// the view begins after a sequence that this node has not executed.
    Wait,
    Refuse,
}

impl Engine {
    /// Whether this node votes for the next sequence. It must be allowed to sign, its view must
    /// have begun, it must be able to prove its newest executed sequence, the epoch must go on, and
    /// the stable checkpoint must be near.
    pub(super) fn may_vote(&self) -> bool {
        let state = &self.chain.state;
        let window = self.epoch.validators.parameters.window;
        self.may_sign()
            && self.has_caught_up_with_view()
            && self.epoch.proven.sequence == state.sequence
            && rule!(PreparedPastReconfig, state.successor.is_none())
            && state.sequence.next().0 <= self.stable_or_opening().0.saturating_add(window)
    }

    // ---- PRE-PREPARE

    /// As the leader, proposes the next sequence, if the pace allows it and some lane advances, or
    /// the choice of NEW-VIEW, once all its data is here. Returns whether it did.
    pub(in crate::engine) fn propose(&mut self, now: Now) -> bool {
        if self.proposal_due(now).is_none_or(|due| due > now.at) {
            return false;
        }
        let proposal = match self.chosen() {
            Some(chosen) => chosen.clone(),
            None => Proposal {
                sequence: self.chain.state.sequence.next(),
                prev: self.chain.state.chain_hash,
                time_ms: self.proposal_time(now),
                origin_view: self.view.number,
                cut: self.proposable_cut(now),
            },
        };
        let Some(vote) =
            self.sign(Phase::PrePrepare, proposal.sequence, proposal.digest(&self.domain()))
        else {
            return false;
        };
        self.view.round.proposed = Some(Proposed {
            digest: vote.ballot.digest,
            proposal: proposal.clone(),
            vote: vote.clone(),
            arrived: now,
        });
        self.pin(&proposal);
        self.cast(now, vote.clone(), Some((proposal.clone(), vote.clone())));
        self.send(Recipient::All, Message::PrePrepare { proposal, vote });
        self.process.last_proposed = Some(now.at);
        self.charge_budget(now);
        true
    }

    /// When this node will propose, if it leads and nothing is proposed yet.
    pub(in crate::engine) fn proposal_due(&self, now: Now) -> Option<Duration> {
        let idle = self.leads()
            && self.view.round.proposed.is_none()
            && !self.epoch.catch_up.has_records()
            && self.may_vote();
        if !idle {
            return None;
        }
        let ready = match self.chosen() {
            Some(chosen) => self.holds_all(&chosen.cut) && self.time_has_come(now, chosen),
            None => self.some_lane_advances(now) && self.can_date_proposal(now),
        };
        ready.then(|| self.next_proposal(now))
    }

    fn holds_all(&self, cut: &[Tip]) -> bool {
        cut.iter().zip(&self.epoch.lanes).all(|(tip, lane)| lane.holds(*tip))
    }

    fn some_lane_advances(&self, now: Now) -> bool {
        let banned = self.banned_lanes();
        (0..).zip(&self.epoch.lanes).any(|(position, lane)| {
            !banned.contains(&position)
                && self.proposable_tip(now, position, lane) != lane.decided()
        })
    }

    /// Whether a vertex that a quorum holds is undecided. Every member sees such work, whichever
    /// one the client chose, and a Byzantine author cannot feign it.
    #[must_use]
    pub fn awaits_decision(&self) -> bool {
        let (banned, q) = (self.banned_lanes(), self.quorum().q);
        self.epoch.lanes.iter().enumerate().any(|(position, lane)| {
            lane.undecided() > 0
                && !banned.contains(&position)
                && self.acknowledged_by(position, lane, q).height > lane.decided().height
        })
    }

    /// The positions whose lanes no longer advance.
    pub(in crate::engine) fn banned_lanes(&self) -> Vec<usize> {
        let banned = self.chain.state.banned(&self.epoch.validators);
        banned.filter_map(|id| self.position(id)).collect()
    }

    /// The cut that this node would propose, within the bound on its size.
    fn proposable_cut(&self, now: Now) -> Vec<Tip> {
        let banned = self.banned_lanes();
        let tip = |(position, lane): (usize, &Lane)| {
            if banned.contains(&position) {
                lane.decided()
            } else {
                self.proposable_tip(now, position, lane)
            }
        };
        self.epoch.lanes.iter().enumerate().map(tip).collect()
    }

    /// The tip that a cut takes of a lane: the tip that a quorum acknowledged, and a little beyond
    /// it. For a lane that keeps nobody waiting, the cut goes up to the tip that this node holds,
    /// because the others will have it by the time that they vote. For any other lane, it goes up
    /// to the tip that a weak quorum has held for a while.
    fn proposable_tip(&self, now: Now, position: usize, lane: &Lane) -> Tip {
        let certain = self.acknowledged_by(position, lane, self.quorum().q).height;
        let is_prompt = self.is_prompt(now, position);
        // Members with full disks may refuse what they have not acknowledged yet.
        let beyond = if self.is_ledger_full() {
            certain
        } else if is_prompt {
            lane.tip().height
        } else {
            let held = self.view.election.weakly_held(position);
            held.filter(|held| now.at.saturating_sub(held.since) >= self.timing.timeout / 4)
                .map_or(certain, |held| held.height)
        };
        let most = certain.0.saturating_add(mutants::unacknowledged(MAX_UNACKNOWLEDGED));
        let budget =
            if rule!(PenaltyKeepsBytes, is_prompt) { MAX_AHEAD_BYTES } else { MAX_PENALIZED_BYTES };
        let most = most.min(self.highest_to_serve(position, lane, certain, budget).0);
        let highest = beyond.0.min(most).max(certain.0);
        lane.highest_that_fits(Height(highest.min(lane.decided().height.0 + MAX_ADVANCE)))
    }

    /// The highest vertex above `certain` that this node could serve to all followers within
    /// `budget` bytes, should the author have sent it to no one else.
    fn highest_to_serve(
        &self,
        position: usize,
        lane: &Lane,
        certain: Height,
        budget: usize,
    ) -> Height {
        if Some(position) == self.own_position() || mutant!(AheadBytesUnbounded) {
            return lane.tip().height;
        }
        // A leader that lags in a lane cannot verify the acknowledgements above its tip, so
        // `certain` stands still. The others have such vertices already, and they cost nothing.
        let acknowledged = self.others().filter_map(|peer| peer.acknowledged.get(position));
        let mut heights: Vec<Height> = acknowledged.map(|tip| tip.height).collect();
        heights.sort_unstable_by(|a, b| b.cmp(a));
        let spread = self.quorum().q.checked_sub(2).and_then(|others| heights.get(others));
        let free = spread.map_or(certain, |spread| certain.max(lane.tip().height.min(*spread)));
        let followers = self.epoch.lanes.len().saturating_sub(2);
        let mut bytes = 0;
        let fitting = lane.above(free).take_while(|vertex| {
            bytes += vertex.body_bytes() * followers;
            bytes <= budget
        });
        fitting.last().map_or(free, |vertex| vertex.header().height)
    }

    /// Whether no proposal of this node waited lately for this lane.
    fn is_prompt(&self, now: Now, position: usize) -> bool {
        self.peers.members.get(position).is_none_or(|peer| peer.prompt_from <= now.at)
    }

    /// Whether this node, as the leader, names vertices of a member's lane that no quorum has
    /// acknowledged yet.
    #[must_use]
    pub fn names_ahead(&self, now: Now, author: NodeId) -> bool {
        self.position(author).is_some_and(|position| self.is_prompt(now, position))
    }

    /// As the leader, notes the members whose lanes the running proposal waits for.
    pub(in crate::engine) fn watch_proposal(&mut self, now: Now) {
        let waited = now.at.saturating_sub(self.process.last_proposed.unwrap_or(now.at));
        let waits = waited >= self.timing.retry / 2;
        let Some(proposed) = self.view.round.proposed.as_ref().filter(|_| waits && self.leads())
        else {
            return;
        };
        let q = self.quorum().q;
        let is_late = |(position, (tip, lane)): &(usize, (&Tip, &Lane))| {
            tip.height > self.acknowledged_by(*position, lane, q).height
        };
        let named = proposed.proposal.cut.iter().zip(&self.epoch.lanes).enumerate();
        let late: Vec<usize> = named.filter(is_late).map(|(position, _)| position).collect();
        for position in late {
            if let Some(peer) = self.peers.members.get_mut(position) {
                peer.prompt_from = peer.prompt_from.max(now.at + penalty(waited));
            }
        }
    }

    pub(in crate::engine) fn receive_proposal(
        &mut self,
        now: Now,
        from: NodeId,
        proposal: Proposal,
        vote: Vote,
    ) {
        let ballot = vote.ballot;
        self.return_to_view_of(&ballot);
        if ballot.epoch != self.epoch.validators.epoch || self.epoch.successor.is_some() {
            return;
        }
        if ballot.view > self.view.number {
            return self.keep_for_later(from, ballot.view, Message::PrePrepare { proposal, vote });
        }
        if ballot.view < self.view.number {
            return;
        }
        let leads = ballot.phase == Phase::PrePrepare && ballot.voter == self.leader();
        let belongs =
            ballot.sequence == proposal.sequence && proposal.cut.len() == self.epoch.lanes.len();
        if !leads || !belongs || ballot.digest != proposal.digest(&self.domain()) {
            return self.violation(from, ViolationKind::Malformed);
        }
        if from == ballot.voter {
            self.note_vote(now, &ballot);
        }
        let quorum = self.quorum().q;
        let Some(round) = self.round_of(proposal.sequence) else { return };
        if round.proposed.as_ref().is_some_and(|p| p.digest == ballot.digest) {
            return;
        }
        // Another member may have passed the proposal on.
        if [from, ballot.voter].iter().any(|member| round.is_muted(*member, Phase::PrePrepare)) {
            return;
        }
        let check = round.check(Phase::PrePrepare, ballot.voter, ballot.digest, quorum);
        if !self.verifies(&vote) {
            if let Some(round) = self.round_of(proposal.sequence) {
                round.mute(from, Phase::PrePrepare);
            }
            return self.violation(from, ViolationKind::InvalidSignature);
        }
        if check == VoteCheck::Conflicts {
            if let Some(round) = self.round_of(proposal.sequence) {
                round.conflicted(ballot.voter, Phase::PrePrepare);
            }
            return self.contradicted(&vote);
        }
        if let Some(round) = self.round_of(proposal.sequence) {
            round.add(&vote);
            round.proposed.get_or_insert(Proposed {
                digest: ballot.digest,
                proposal,
                vote,
                arrived: now,
            });
        }
    }

    /// A member voted otherwise before.
    fn contradicted(&mut self, vote: &Vote) {
        let Ballot { phase, voter, sequence, .. } = vote.ballot;
        if voter == self.leader() && phase != Phase::Commit {
            self.view.election.leader_equivocated();
        }
        let leader = self.leader();
        let own = Ballot { digest: Hash::ZERO, ..vote.ballot };
        let first = self.round_of(sequence).and_then(|round| {
            let held = round
                .votes_of(voter, leader)
                .find(|(held, ..)| (*held == Phase::Commit) == (phase == Phase::Commit));
            held.map(|(phase, digest, signature)| Vote {
                ballot: Ballot { phase, digest, ..own },
                signature,
            })
        });
        if let Some(first) = first {
            self.accuse(Evidence::Votes(first, vote.clone()));
        }
    }

    // ---- PREPARE

    /// Votes for the leader's proposal, if it keeps every rule. Returns whether it did.
    pub(in crate::engine) fn prepare(&mut self, now: Now) -> bool {
        let Some(proposed) = &self.view.round.proposed else { return false };
        if self.leads()
            || self.view.round.prepared().is_some()
            || self.view.round.refused
            || !self.may_vote()
        {
            return false;
        }
        match self.judge(now, proposed) {
            Verdict::Wait => false,
            Verdict::Refuse => {
                // Keep the slot: accepting a second proposal would be an equivocation. The view
                // will time out.
                self.view.round.refused = true;
                false
            }
            Verdict::Vote => {
                let Proposed { proposal, digest, vote, .. } = proposed.clone();
                let Some(prepare) = self.sign(Phase::Prepare, proposal.sequence, digest) else {
                    return false;
                };
                self.pin(&proposal);
                self.cast(now, prepare.clone(), Some((proposal, vote)));
                self.send(Recipient::All, Message::Vote(prepare));
                true
            }
        }
    }

    fn judge(&self, now: Now, proposed: &Proposed) -> Verdict {
        let (proposal, state) = (&proposed.proposal, &self.chain.state);
        let is_next = proposal.prev == state.chain_hash;
        if !is_next || !rule!(TimeGoesBack, proposal.time_ms >= state.time_ms) {
            return Verdict::Refuse;
        }
        // If NEW-VIEW chose a digest, only that digest is allowed, however old it is.
        // Otherwise the proposal must be fresh from this view's leader.
        let chosen = self.chosen();
        let is_fresh = chosen.is_none();
        let is_expected = match chosen {
            Some(chosen) => proposal == chosen,
            None => proposal.origin_view == self.view.number,
        };
        if !is_expected {
            return Verdict::Refuse;
        }
        let banned = self.banned_lanes();
        let mut advances = false;
        let mut holds_all = true;
        for (position, (tip, lane)) in proposal.cut.iter().zip(&self.epoch.lanes).enumerate() {
            let decided = lane.decided();
            if *tip == decided {
                continue;
            }
            let is_above = tip.height > decided.height;
            let is_near = tip.height.0 <= decided.height.0 + MAX_ADVANCE;
            if !rule!(TipNotDescending, is_above && is_near)
                || banned.contains(&position)
                || lane.is_too_heavy(*tip)
            {
                return Verdict::Refuse;
            }
            advances = true;
            holds_all &= rule!(DataNotHeld | TipNotDescending, lane.holds(*tip));
        }
        if !advances {
            return Verdict::Refuse;
        }
        // Chain time may not stand still, or no payload would be valid any more. A late time is not
        // refused, because the local clock may yet be corrected.
        let is_timely = !is_fresh || rule!(TimeStandsStill, proposed.was_timely(now));
        if holds_all && is_timely && self.time_has_come(now, proposal) {
            Verdict::Vote
        } else {
            Verdict::Wait
        }
    }

    pub(in crate::engine) fn receive_vote(&mut self, now: Now, from: NodeId, vote: &Vote) {
        let Ballot { epoch, phase, view, sequence, digest, voter } = vote.ballot;
        if epoch == self.epoch.validators.epoch && view > self.view.number {
            return self.keep_for_later(from, view, Message::Vote(vote.clone()));
        }
        let of_this_epoch = rule!(OldEpochVotes, epoch == self.epoch.validators.epoch);
        if !of_this_epoch || view != self.view.number {
            return;
        }
        // A vote must come from its voter. Votes are relayed in certificates only.
        if voter != from
            || phase == Phase::PrePrepare
            || (phase == Phase::Prepare && voter == self.leader())
        {
            return self.violation(from, ViolationKind::Malformed);
        }
        self.note_vote(now, &vote.ballot);
        let (q, all) = (self.quorum().q, self.prepares_needed());
        let Some(round) = self.round_of(sequence) else { return };
        let needed = if phase == Phase::Commit || round.committed() { q } else { all };
        let check = round.check(phase, voter, digest, needed);
        if check == VoteCheck::Needless {
            return;
        }
        if !rule!(UnverifiedVote, self.verifies(vote)) {
            if let Some(round) = self.round_of(sequence) {
                round.mute(voter, phase);
            }
            return self.violation(from, ViolationKind::InvalidSignature);
        }
        if check == VoteCheck::Conflicts {
            if let Some(round) = self.round_of(sequence) {
                round.conflicted(voter, phase);
            }
            return self.contradicted(vote);
        }
        if let Some(round) = self.round_of(sequence) {
            round.add(vote);
        }
    }

    // ---- COMMIT

    /// Once a quorum has prepared the same digest as this node in this view, keeps the certificate
    /// and votes COMMIT, unless it waits for a fast decision. Returns whether it did.
    pub(in crate::engine) fn commit(&mut self, now: Now) -> bool {
        if self.view.round.committed() || !self.may_vote() {
            return false;
        }
        let round = &self.view.round;
        let Some(proposed) = &round.proposed else { return false };
        let digest = proposed.digest;
        if !rule!(CommitUnprepared, round.prepared() == Some(digest)) {
            return false;
        }
        let Some(certificate) = self.certificate(Phase::Prepare, digest, self.quorum().q) else {
            return false;
        };
        let sequence = certificate.sequence;
        let prepared = Prepared { certificate, proposal: proposed.proposal.clone() };
        self.view.round.quorum_at.get_or_insert(now.at);
        if self.commit_due().is_some_and(|due| due > now.at) {
            return false;
        }
        let Some(commit) = self.sign(Phase::Commit, sequence, digest) else {
            self.view.round.quorum_at = None;
            return false;
        };
        self.view.round.committed_at = Some(now.at);
        self.persist(Write::Prepared(prepared.clone()));
        self.epoch.prepared = Some(prepared);
        self.cast(now, commit.clone(), None);
        self.send(Recipient::All, Message::Vote(commit));
        true
    }

    // ---- votes

    /// The certificate of so many votes for the next sequence in this view, if they are here.
    pub(super) fn certificate(
        &self,
        phase: Phase,
        digest: Hash,
        votes: usize,
    ) -> Option<Certificate> {
        let (epoch, sequence) = (self.epoch.validators.epoch, self.chain.state.sequence.next());
        self.view.round.certificate(
            epoch,
            phase,
            self.view.number,
            sequence,
            digest,
            self.leader(),
            votes,
        )
    }

    /// Keeps a vote of a later view, because this node may enter that view a moment later. The
    /// newest view counts, and within it the newest sequence.
    fn keep_for_later(&mut self, from: NodeId, view: View, message: Message) {
        let ballot = match &message {
            Message::PrePrepare { vote, .. } | Message::Vote(vote) => vote.ballot,
            _ => return,
        };
        let odd = !ballot.sequence.0.is_multiple_of(2);
        let place = EarlyVote { from, phase: ballot.phase, odd };
        if self.epoch.early.get(&place).is_none_or(|(known, _)| *known <= view) {
            self.epoch.early.insert(place, (view, message));
        }
    }

    /// Takes in the votes that came too early for this view.
    pub(in crate::engine) fn take_in_early(&mut self, now: Now) {
        let view = self.view.number;
        for (EarlyVote { from, .. }, (of, message)) in std::mem::take(&mut self.epoch.early) {
            match message {
                _ if of > view => self.keep_for_later(from, of, message),
                _ if of < view => {}
                Message::PrePrepare { proposal, vote } => {
                    self.receive_proposal(now, from, proposal, vote)
                }
                Message::Vote(vote) => self.receive_vote(now, from, &vote),
                _ => {}
            }
        }
    }

    /// Remembers each member's newest vote of an abandoned round, because that member may ask for
    /// it.
    pub(in crate::engine) fn remember_votes(&mut self, sequence: Sequence) {
        let ids: Vec<NodeId> =
            self.epoch.validators.ids().filter(|id| Some(*id) != self.own_id()).collect();
        for voter in ids {
            let newest = self.votes_in(&self.view.round, sequence, voter).last();
            if newest.is_none() {
                continue;
            }
            if let Some(peer) =
                self.position(voter).and_then(|position| self.peers.members.get_mut(position))
            {
                peer.newest_vote = newest;
            }
        }
    }

    /// A member's votes in a round of this view.
    pub(in crate::engine) fn votes_in<'a>(
        &self,
        round: &'a Round,
        sequence: Sequence,
        voter: NodeId,
    ) -> impl Iterator<Item = Vote> + use<'a> {
        let (epoch, view) = (self.epoch.validators.epoch, self.view.number);
        round.votes_of(voter, self.leader()).map(move |(phase, digest, signature)| {
            let ballot = Ballot { epoch, phase, view, sequence, digest, voter };
            Vote { ballot, signature }
        })
    }

    /// Votes are kept for the next two sequences only.
    pub(in crate::engine) fn round_of(&mut self, sequence: Sequence) -> Option<&mut Round> {
        let next = self.chain.state.sequence.next();
        if sequence == next {
            Some(&mut self.view.round)
        } else if sequence == next.next() {
            Some(&mut self.view.next_round)
        } else {
            None
        }
    }

    fn sign(&self, phase: Phase, sequence: Sequence, digest: Hash) -> Option<Vote> {
        let OwnKey { id: voter, signer } = self.epoch.own.as_ref()?;
        let (epoch, view) = (self.epoch.validators.epoch, self.view.number);
        // The mark outlives the rest of the store: nothing is signed twice, whatever the store gave
        // back.
        let mark = &self.signing.mark;
        let is_new = mark.epoch != epoch || Some((view, sequence, phase)) > mark.vote;
        if !rule!(VotesLostOnRestart | StaleViewAccepted | ViewNotDurable, is_new) {
            return None;
        }
        let ballot = Ballot { epoch, phase, view, sequence, digest, voter: *voter };
        let signature = signer.sign(&ballot.signing_message(self.config.chain_id));
        Some(Vote { ballot, signature })
    }

    fn verifies(&self, vote: &Vote) -> bool {
        vote.verifies(self.config.chain_id, &self.epoch.validators, &*self.config.verifier)
    }

    /// Counts this node's vote, and has it written before the turn's messages leave.
    fn cast(&mut self, now: Now, vote: Vote, proposed: Option<(Proposal, Vote)>) {
        let Ballot { view, sequence, phase, digest, .. } = vote.ballot;
        self.signing.mark.vote = Some((view, sequence, phase));
        self.view.round.add(&vote);
        self.view.round.own.push(vote.clone());
        self.view.round_since = now.at;
        if let Some((proposal, _)) = &proposed {
            self.process.rhythm.voted(now.at);
            if phase == Phase::Prepare || !mutant!(PrePrepareUnreported) {
                self.epoch.last_prepare =
                    Some(LastPrepare { view, digest, proposal: proposal.clone() });
            }
        }
        let is_last = phase == Phase::Commit
            || (self.expects_fast_decision() && !mutant!(SealedAfterPrepare));
        self.epoch.sealing.with_vote |= is_last;
        self.epoch.sealing.deferred = self.later_than_vote(now).filter(|_| is_last);
        self.persist(Write::Vote { vote, proposed });
    }

    /// Restores the written votes after a restart. The node sends the same votes again, and never
    /// others.
    pub(in crate::engine) fn recall_votes(
        &mut self,
        proposed: Option<(Proposal, Vote)>,
        votes: Vec<Vote>,
    ) {
        let place =
            (self.epoch.validators.epoch, self.view.number, self.chain.state.sequence.next());
        let of = |vote: &Vote| (vote.ballot.epoch, vote.ballot.view, vote.ballot.sequence);
        self.recall_last_prepare(proposed.as_ref());
        if let Some((proposal, vote)) = proposed.filter(|(_, vote)| of(vote) == place) {
            self.pin(&proposal);
            self.view.round.add(&vote);
            self.view.round.proposed = Some(Proposed {
                digest: vote.ballot.digest,
                arrived: Now { at: Duration::ZERO, wall_ms: proposal.time_ms },
                proposal,
                vote,
            });
        }
        if let Some(proposal) =
            self.epoch.prepared.as_ref().map(|prepared| prepared.proposal.clone())
        {
            self.pin(&proposal);
        }
        for vote in votes.into_iter().filter(|vote| of(vote) == place) {
            self.view.round.add(&vote);
            self.view.round.own.push(vote);
        }
    }

    /// Restores the vote that the next VIEW-CHANGE reports, which may be of an earlier view.
    fn recall_last_prepare(&mut self, proposed: Option<&(Proposal, Vote)>) {
        let (validators, proven) = (&self.epoch.validators, self.epoch.proven.sequence);
        let Some((proposal, Vote { ballot, .. })) = proposed else { return };
        if !validators.has_fast_path()
            || ballot.epoch != validators.epoch
            || ballot.sequence <= proven
            || (ballot.view < self.view.number && mutant!(ReportLostOnRestart))
        {
            return;
        }
        if ballot.sequence > proven.next() {
            // The store lost the proof that this vote rests on, so a report would conceal the vote.
            self.signing.state = SigningState::Stale;
        }
        self.pin(proposal);
        self.epoch.last_prepare = Some(LastPrepare {
            view: ballot.view,
            digest: ballot.digest,
            proposal: proposal.clone(),
        });
    }

    /// Keeps the data that a proposal names until its sequence is decided, even if the view ends.
    fn pin(&mut self, proposal: &Proposal) {
        for (tip, lane) in proposal.cut.iter().zip(&mut self.epoch.lanes) {
            lane.pin(*tip);
        }
    }
}
