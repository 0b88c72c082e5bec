//! The rules for the signatures of honest nodes: never two that contradict each other, none below
//! the view that the node entered, none before it is durable, and none while the node is no
//! validator.

use super::{Broken, Checks, Slot, has_fast_path, rule};
use crate::{crypto::SimVerifier, disk::Disk};
use cretoai_consensus::{
    Heartbeat, Message, NewView, ViewChange,
    engine::{Role, Write},
};
use cretoai_types::{
    Ballot, Checkpoint, Domain, Epoch, Hash, NodeId, Phase, Proof, Proposal, Record, Sequence, Tip,
    View, Vote,
};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// The messages of honest nodes so far.
#[derive(Default)]
pub(super) struct Signed {
    /// (epoch, voter, COMMIT or not, view, sequence) to digest.
    votes: HashMap<(Epoch, NodeId, bool, View, Sequence), Hash>,
    /// The newest COMMIT: sequence and view.
    committed: BTreeMap<(Epoch, NodeId), (Sequence, View)>,
    /// The newest PREPARE or PRE-PREPARE.
    prepared: BTreeMap<(Epoch, NodeId), (Sequence, View)>,
    /// The view that each entered.
    entered: BTreeMap<(Epoch, NodeId), View>,
    view_changes: HashMap<(Epoch, NodeId, View), ViewChange>,
    new_views: HashMap<(Epoch, View), NewView>,
    checkpoints: HashMap<(Epoch, NodeId, Sequence), Hash>,
    /// The vertex of each slot.
    slots: HashMap<Slot, Hash>,
    /// The tip of each lane that a node acknowledged last since it started.
    acknowledged: HashMap<(NodeId, Epoch, NodeId), Tip>,
    /// The proposals of honest leaders.
    proposed: HashSet<Hash>,
    /// Tips that a proposal or a certificate names.
    named: HashMap<(Epoch, NodeId), BTreeSet<Tip>>,
}

impl Checks {
    /// Notes a write of an honest node that became durable. The node stands by it, even if the
    /// message was never sent.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn durable(&mut self, node: NodeId, write: &Write, disk: &Disk) -> Result<(), Broken> {
        match write {
            Write::Vote { vote, proposed } => {
                self.voted(node, vote.ballot)?;
                let named = proposed.iter().flat_map(|(proposal, _)| &proposal.cut);
                let authors = self
                    .epochs
                    .get(&vote.ballot.epoch)
                    .map(|v| v.ids().collect::<Vec<_>>())
                    .unwrap_or_default();
                for (author, tip) in authors.into_iter().zip(named) {
                    let held = disk.holds_tip(author, *tip);
                    rule!(
                        held,
                        "data: node {node} voted for a cut whose lane {author} it does not hold up \
                         to {}",
                        tip.height
                    );
                }
            }
            Write::Vertex(vertex) if vertex.header().author == node => {
                self.sealed((vertex.header().epoch, node, vertex.header().height), vertex.id())?;
            }
            Write::Prepared(prepared) => {
                let certificate = &prepared.certificate;
                let valid = self
                    .epochs
                    .get(&certificate.epoch)
                    .map(|set| certificate.verify(self.chain_id, set, &SimVerifier));
                rule!(
                    valid == Some(Ok(())),
                    "certificate: node {node} keeps a prepared certificate that proves nothing: \
                     {valid:?}"
                );
            }
            Write::NewView(new_view) => self.new_view_is_right(node, new_view)?,
            Write::Snapshot(snapshot) => self.is_of_the_chain(node, &snapshot.state)?,
            Write::Stable(certificate) | Write::Epoch { certificate, .. } => {
                let state = &certificate.state;
                let valid = self
                    .epochs
                    .get(&state.epoch)
                    .map(|set| certificate.verify(self.chain_id, set, &SimVerifier));
                rule!(
                    valid == Some(Ok(())),
                    "certificate: node {node} holds {} for stable, which proves nothing: {valid:?}",
                    state.sequence
                );
                let executed = disk.newest() >= state.sequence;
                rule!(
                    executed,
                    "checkpoint: node {node} closed {} before it had executed it",
                    state.sequence
                );
                let right =
                    self.chain_hash_at(state.sequence).is_none_or(|hash| hash == state.chain_hash);
                rule!(
                    right,
                    "certificate: node {node} closed {} on a chain that is not executed",
                    state.sequence
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// Notes the views that became durable, after the messages that depend on them were sent.
    pub fn entered(&mut self, node: NodeId, write: &Write) {
        if let Write::ViewChange(change) = write {
            self.enter(node, change.head.epoch, change.head.view);
        }
    }

    fn enter(&mut self, node: NodeId, epoch: Epoch, view: View) {
        let entered = self.signed.entered.entry((epoch, node)).or_default();
        *entered = (*entered).max(view);
    }

    /// Only validators sign.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn may_sign(
        &self,
        node: NodeId,
        before: Role,
        after: Role,
        writes: &[Write],
    ) -> Result<(), Broken> {
        if before == Role::Validator || after == Role::Validator {
            return Ok(());
        }
        // Within one turn the check of a member may end, and then the epoch that it was a member
        // of.
        let ends = |write: &Write| matches!(write, Write::Epoch { .. } | Write::Snapshot(_));
        let ends = writes.iter().position(ends);
        let of_member = ends.filter(|_| before == Role::Checking).unwrap_or(0);
        for write in writes.iter().skip(of_member) {
            let signs = match write {
                Write::Vote { vote, .. } => vote.ballot.voter == node,
                Write::Vertex(vertex) => vertex.header().author == node && self.slot_is_new(vertex),
                Write::ViewChange(_) | Write::Checkpoint(_) => true,
                _ => false,
            };
            rule!(!signs, "standing: node {node} signs and is {after:?}");
        }
        Ok(())
    }

    /// Whether a vertex is newly signed. Vertices of its own lane that a node fetches back are not,
    /// and vertices that it sealed while its volume was in doubt were not noted.
    fn slot_is_new(&self, vertex: &cretoai_types::CheckedVertex) -> bool {
        let header = vertex.header();
        if !self.is_honest(header.author, header.epoch) {
            return false;
        }
        self.signed.slots.get(&(header.epoch, header.author, header.height)) != Some(&vertex.id())
    }

    /// Checks a message of an honest node: it contradicts none of the node's earlier messages, and
    /// the node's disk holds everything that it depends on.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn sent(&mut self, node: NodeId, message: &Message, disk: &Disk) -> Result<(), Broken> {
        match message {
            Message::PrePrepare { vote, .. } | Message::Vote(vote) if vote.ballot.voter == node => {
                self.sent_vote(node, vote, disk)?
            }
            // The report of a full disk acknowledges nothing.
            Message::Acknowledge { epoch: Epoch(u64::MAX), tips } if tips.is_empty() => {}
            Message::Acknowledge { epoch, tips } => {
                self.acknowledged(node, *epoch, tips.iter().copied().enumerate(), disk)?
            }
            Message::AcknowledgeChanges { epoch, tips } => {
                let tips = tips.iter().map(|(position, tip)| (usize::from(*position), *tip));
                self.acknowledged(node, *epoch, tips, disk)?
            }
            Message::Status(status) | Message::Heartbeat(Heartbeat { status, .. }) => {
                let lanes = if let Message::Heartbeat(it) = message { it.lanes } else { u32::MAX };
                let positions =
                    (0..u32::BITS as usize).filter(|position| lanes >> position & 1 == 1);
                let tips = positions.zip(status.acknowledged.iter().copied());
                self.acknowledged(node, status.epoch, tips, disk)?;
                let known = status.executed == self.before
                    || disk.chain_hash(status.executed) == Some(status.chain_hash);
                rule!(
                    known,
                    "status: node {node} reports sequence {} that is not on its disk",
                    status.executed
                );
            }
            Message::Vertex(vertex) if vertex.header.author == node => {
                let (epoch, height) = (vertex.header.epoch, vertex.header.height);
                let id = vertex.header.id(&Domain { chain_id: self.chain_id, epoch });
                self.sealed((epoch, node, height), id)?;
                rule!(
                    disk.holds_tip(node, Tip { height, id }),
                    "durability: node {node} sent vertex {height} before it was durable"
                );
                let mark = disk.mark();
                rule!(
                    (mark.epoch, mark.height) >= (epoch, height),
                    "durability: node {node} sent vertex {height} without a mark"
                );
            }
            Message::ViewChange(change) if change.head.node == node => {
                self.sent_view_change(node, change, disk)?
            }
            Message::NewView(new_view) => self.sent_new_view(node, new_view, disk)?,
            Message::Checkpoint(checkpoint) => self.sent_checkpoint(node, checkpoint, disk)?,
            Message::Records { epoch, records, proof } => {
                self.sent_range(node, *epoch, records, proof)?
            }
            Message::Ranges { epoch, ranges } => {
                for range in ranges {
                    self.sent_range(node, *epoch, &range.records, &range.proof)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn sent_range(
        &self,
        node: NodeId,
        epoch: Epoch,
        records: &[Record],
        proof: &Proof,
    ) -> Result<(), Broken> {
        let valid =
            self.epochs.get(&epoch).map(|set| proof.verify(self.chain_id, set, &SimVerifier));
        let about = records.last().map(|last| last.proposal.sequence) == Some(proof.sequence());
        rule!(
            about && valid == Some(Ok(())),
            "certificate: node {node} gives a proof of records that proves nothing: {valid:?}"
        );
        Ok(())
    }

    fn sent_vote(&mut self, node: NodeId, vote: &Vote, disk: &Disk) -> Result<(), Broken> {
        let ballot = vote.ballot;
        self.voted(node, ballot)?;
        rule!(
            disk.holds_vote(vote),
            "durability: node {node} sent {ballot:?} before it was durable"
        );
        let mark = disk.mark();
        let marked = (mark.epoch, mark.vote)
            >= (ballot.epoch, Some((ballot.view, ballot.sequence, ballot.phase)));
        rule!(marked, "durability: node {node} sent {ballot:?} without a mark");
        if ballot.phase == Phase::Commit {
            rule!(
                disk.holds_prepared_of(vote),
                "durability: node {node} sent {ballot:?} before its certificate was durable"
            );
        }
        self.follows_choice(node, &ballot, disk)?;
        let signed_by = self
            .epochs
            .get(&ballot.epoch)
            .is_some_and(|set| vote.verifies(self.chain_id, set, &SimVerifier));
        rule!(
            signed_by,
            "standing: node {node} signed {ballot:?} with a key that is no validator's"
        );
        Ok(())
    }

    /// A vote must be for the proposal that the NEW-VIEW chose.
    fn follows_choice(&self, node: NodeId, ballot: &Ballot, disk: &Disk) -> Result<(), Broken> {
        let of_view = |new_view: &&std::sync::Arc<NewView>| {
            (new_view.epoch, new_view.view) == (ballot.epoch, ballot.view)
        };
        let Some(choice) = disk.new_view().filter(of_view).and_then(|new_view| new_view.choice())
        else {
            return Ok(());
        };
        let chosen = choice.prepared.filter(|_| choice.executed.next() == ballot.sequence);
        let follows = chosen.is_none_or(|(_, digest)| digest == ballot.digest);
        rule!(
            follows,
            "views: node {node} voted in view {} for another digest than NEW-VIEW chose",
            ballot.view
        );
        Ok(())
    }

    fn voted(&mut self, node: NodeId, ballot: Ballot) -> Result<(), Broken> {
        let Ballot { epoch, phase, view, sequence, digest, .. } = ballot;
        let commit = phase == Phase::Commit;
        let signed = &mut self.signed;
        let is_new = !signed.votes.contains_key(&(epoch, node, commit, view, sequence));
        let known = *signed.votes.entry((epoch, node, commit, view, sequence)).or_insert(digest);
        rule!(
            known == digest,
            "votes: honest node {node} voted {known:?} and {digest:?} in {phase:?} of sequence \
             {sequence} in view {view}"
        );
        if is_new {
            let entered = signed.entered.get(&(epoch, node)).copied().unwrap_or_default();
            rule!(
                view >= entered,
                "views: node {node} voted in view {view} after it entered {entered}"
            );
            let end = self.openings.get(&epoch.next()).map(|opening| opening.sequence);
            rule!(
                end.is_none_or(|end| sequence <= end),
                "epochs: node {node} voted for {sequence} in epoch {epoch}, which ended at {end:?}"
            );
        }
        if commit {
            let prepared = self.signed.votes.get(&(epoch, node, false, view, sequence));
            rule!(
                prepared == Some(&digest),
                "votes: node {node} committed {digest:?} in sequence {sequence} and prepared \
                 {prepared:?}"
            );
            self.commits
                .entry((epoch, sequence, digest))
                .or_default()
                .entry(view)
                .or_default()
                .insert(node);
            let newest = self.signed.committed.entry((epoch, node)).or_default();
            *newest = (*newest).max((sequence, view));
        } else {
            let by_view = self.prepares.entry((epoch, sequence, digest)).or_default();
            by_view.entry(view).or_default().insert(node);
            let newest = self.signed.prepared.entry((epoch, node)).or_default();
            *newest = (*newest).max((sequence, view));
        }
        Ok(())
    }

    fn sealed(&mut self, slot: Slot, id: Hash) -> Result<(), Broken> {
        let known = *self.signed.slots.entry(slot).or_insert(id);
        rule!(known == id, "fork: honest node {} made two vertices of height {}", slot.1, slot.2);
        Ok(())
    }

    fn acknowledged(
        &mut self,
        node: NodeId,
        epoch: Epoch,
        tips: impl Iterator<Item = (usize, Tip)>,
        disk: &Disk,
    ) -> Result<(), Broken> {
        let Some(validators) = self.epochs.get(&epoch) else {
            return Err(format!("epochs: node {node} is in epoch {epoch}, which nothing opened"));
        };
        for (position, tip) in tips {
            let (author, tip) = (validators.members[position].id, &tip);
            let held = disk.has_written_tip(author, *tip);
            rule!(
                held,
                "durability: node {node} acknowledged lane {author} up to {} before it was written",
                tip.height
            );
            let last = self.signed.acknowledged.insert((node, epoch, author), *tip).unwrap_or(*tip);
            if !disk.descends(author, *tip, last) {
                // Only a named branch may replace the branch that was held first.
                let beside = |named: &Tip| {
                    !disk.descends(author, last, *named) && !disk.descends(author, *named, last)
                };
                let is_named = self
                    .signed
                    .named
                    .get(&(epoch, author))
                    .is_some_and(|named| named.iter().any(beside));
                rule!(
                    is_named,
                    "fork: node {node} acknowledged {last:?} of lane {author}, and then {tip:?}"
                );
            }
        }
        Ok(())
    }

    /// Notes the start of a process. It may hold another branch first of a lane that forked.
    pub fn started(&mut self, node: NodeId) {
        self.signed.acknowledged.retain(|(who, ..), _| *who != node);
    }

    /// Notes the tips that a message names.
    pub fn names(&mut self, message: &Message) {
        let (epoch, proposals): (Epoch, Vec<&Proposal>) = match message {
            Message::PrePrepare { proposal, vote } => (vote.ballot.epoch, vec![proposal]),
            Message::NewView(new_view) => {
                let chosen = new_view.choice().and_then(|choice| new_view.proposal(choice));
                let certified = new_view.prepared.iter().map(|prepared| &prepared.proposal);
                (new_view.epoch, certified.chain(chosen).collect())
            }
            Message::ViewChange(change) => (
                change.head.epoch,
                change.prepared.iter().map(|prepared| &prepared.proposal).collect(),
            ),
            Message::Records { epoch, records, .. } => {
                (*epoch, records.iter().map(|record| &record.proposal).collect())
            }
            Message::Ranges { epoch, ranges } => {
                let records = ranges.iter().flat_map(|range| &range.records);
                (*epoch, records.map(|record| &record.proposal).collect())
            }
            _ => return,
        };
        let Some(validators) = self.epochs.get(&epoch) else { return };
        for proposal in proposals {
            for (author, tip) in validators.ids().zip(&proposal.cut) {
                self.signed.named.entry((epoch, author)).or_default().insert(*tip);
            }
        }
    }

    /// Enough nodes hold the data of an honest leader's fresh proposal: one of them is honest and
    /// stays. They hold all of it, or all but the part that a proposal may name ahead of its
    /// acknowledgements. The check is made at once, because a proposal that is sent again is not
    /// made again.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn is_backed(
        &mut self,
        node: NodeId,
        proposal: &Proposal,
        ballot: &Ballot,
        certain: impl Fn(NodeId, Tip) -> Tip,
        holders: impl Fn(NodeId, Tip) -> usize,
    ) -> Result<(), Broken> {
        let Some(validators) =
            self.epochs.get(&ballot.epoch).filter(|_| proposal.origin_view == ballot.view)
        else {
            return Ok(());
        };
        if !self.signed.proposed.insert(ballot.digest) {
            return Ok(());
        }
        let (w, liars) = (validators.quorum().w, self.liars(validators));
        for (author, tip) in validators.ids().zip(&proposal.cut) {
            let decided = self.tips.get(&author).copied().unwrap_or_default();
            let certain = certain(author, *tip);
            let advances = certain.height > decided.height;
            let backed = !advances || holders(author, certain) + liars >= w;
            rule!(
                backed,
                "backing: leader {node} proposed lane {author} up to {}, which fewer than {w} hold",
                tip.height
            );
        }
        Ok(())
    }

    fn sent_view_change(
        &mut self,
        node: NodeId,
        change: &ViewChange,
        disk: &Disk,
    ) -> Result<(), Broken> {
        let head = &change.head;
        let (epoch, view) = (head.epoch, head.view);
        let durable = disk
            .view_change()
            .is_some_and(|known| (known.head.epoch, known.head.view) >= (epoch, view))
            || disk.epoch() > epoch;
        rule!(durable, "durability: node {node} sent VIEW-CHANGE {view} before it was durable");
        let mark = disk.mark();
        rule!(
            (mark.epoch, mark.view) >= (epoch, view),
            "durability: node {node} sent VIEW-CHANGE {view} without a mark"
        );
        let known =
            self.signed.view_changes.entry((epoch, node, view)).or_insert_with(|| change.clone());
        rule!(known == change, "views: honest node {node} sent two VIEW-CHANGEs for view {view}");
        if let Some((sequence, committed)) = self.signed.committed.get(&(epoch, node)) {
            let shown = head.executed >= *sequence
                || (head.executed.next() == *sequence
                    && head.prepared.is_some_and(|(view, _)| view >= *committed))
                || *committed >= view;
            rule!(
                shown,
                "views: VIEW-CHANGE {view} of honest node {node} conceals its COMMIT of {sequence} \
                 in view {committed}"
            );
        }
        let (Some(set), Some(opening)) = (self.epochs.get(&epoch), self.openings.get(&epoch))
        else {
            return Ok(());
        };
        let prepared = self.signed.prepared.get(&(epoch, node)).filter(|_| has_fast_path(set));
        if let Some((sequence, voted)) = prepared.filter(|(_, voted)| *voted < view) {
            let reported = head.voted.last().map(|last| (last.proposal.sequence, last.view));
            rule!(
                head.executed >= *sequence || reported == Some((*sequence, *voted)),
                "views: VIEW-CHANGE {view} of honest node {node} conceals its PREPARE of \
                 {sequence} in view {voted}"
            );
        }
        rule!(
            change.verify(self.chain_id, set, *opening, &SimVerifier),
            "certificate: VIEW-CHANGE {view} of honest node {node} proves nothing"
        );
        self.enter(node, epoch, view);
        Ok(())
    }

    /// A NEW-VIEW that an honest node acts on is right, even if a hostile leader made it.
    fn new_view_is_right(&self, node: NodeId, new_view: &NewView) -> Result<(), Broken> {
        let (Some(set), Some(opening)) =
            (self.epochs.get(&new_view.epoch), self.openings.get(&new_view.epoch))
        else {
            return Ok(());
        };
        let choice = new_view.verify(self.chain_id, set, *opening, &SimVerifier);
        rule!(
            choice.is_some(),
            "views: node {node} acts on a NEW-VIEW of {} that is wrong",
            new_view.view
        );
        Ok(())
    }

    fn sent_new_view(
        &mut self,
        node: NodeId,
        new_view: &NewView,
        disk: &Disk,
    ) -> Result<(), Broken> {
        let (epoch, view) = (new_view.epoch, new_view.view);
        let durable =
            disk.new_view().is_some_and(|known| (known.epoch, known.view) >= (epoch, view))
                || disk.epoch() > epoch;
        rule!(durable, "durability: node {node} sent NEW-VIEW {view} before it was durable");
        self.new_view_is_right(node, new_view)?;
        if self.epochs.get(&epoch).map(|set| set.leader(view)) == Some(node) {
            let entered = self.signed.entered.get(&(epoch, node)).copied().unwrap_or_default();
            rule!(
                view >= entered,
                "views: node {node} began view {view} after it entered {entered}"
            );
            let known =
                self.signed.new_views.entry((epoch, view)).or_insert_with(|| new_view.clone());
            rule!(known == new_view, "views: honest leader {node} began view {view} twice");
        }
        Ok(())
    }

    fn sent_checkpoint(
        &mut self,
        node: NodeId,
        checkpoint: &Checkpoint,
        disk: &Disk,
    ) -> Result<(), Broken> {
        let state = &checkpoint.state;
        let durable = disk.checkpoint().is_some_and(|known| known.state.sequence >= state.sequence);
        rule!(
            durable,
            "durability: node {node} sent checkpoint {} before it was durable",
            state.sequence
        );
        let mark = disk.mark();
        rule!(
            (mark.epoch, mark.checkpoint) >= (state.epoch, state.sequence),
            "durability: node {node} sent checkpoint {} without a mark",
            state.sequence
        );
        let known = *self
            .signed
            .checkpoints
            .entry((state.epoch, node, state.sequence))
            .or_insert(state.root);
        rule!(
            known == state.root,
            "state: honest node {node} signed two states of {}",
            state.sequence
        );
        let right = self.chain_hash_at(state.sequence).is_none_or(|hash| hash == state.chain_hash);
        rule!(
            right,
            "state: honest node {node} signed a chain hash of {} that is not the chain's",
            state.sequence
        );
        Ok(())
    }
}
