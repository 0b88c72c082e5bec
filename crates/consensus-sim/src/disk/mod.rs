//! A node's disk and the store on it. A write is visible at once and survives a killed process. A
//! power loss keeps only the writes before the last fsync and any prefix of the batches after it. A
//! batch is whole or absent, except for vertices that nothing later needs yet. Restart and fetches
//! answer as the node's RocksDB store does.

mod compaction;

use cretoai_consensus::{
    MAX_FETCHED_BYTES, MAX_FETCHED_VERTICES, MAX_RECORDS, Message, NewView, VERTEX_BYTES,
    ViewChange,
    engine::{Certified, Execution, Mark, Recovered, Remembered, Write},
    response,
};
use cretoai_types::{ChainState, Opening};
use cretoai_types::{
    CheckedVertex, Checkpoint, CheckpointCertificate, Epoch, EpochStep, Genesis, Hash, Height,
    MAX_FRAME, NodeId, Outcome, Phase, Prepared, Proof, Proposal, REMEMBERED_MS, Sequence,
    Snapshot, Tip, Validators, Vote, encode, pack_outcomes,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
};

/// A fault of a disk that the checks must notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Reports writes as durable before they are.
    IgnoresFsync,
    /// Gives no prepared certificate back after a restart.
    ForgetsPrepared,
    /// Gives no view back after a restart.
    ForgetsView,
    /// Gives no executed payload back after a restart: the window of ids that guards against a
    /// second execution is empty.
    ForgetsRecentPayloads,
    /// Gives no undecided vertex back after a restart.
    ForgetsVertices,
}

impl DiskFault {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::IgnoresFsync,
        Self::ForgetsPrepared,
        Self::ForgetsView,
        Self::ForgetsRecentPayloads,
        Self::ForgetsVertices,
    ];
}

#[derive(Clone, Debug)]
struct Opened {
    validators: Arc<Validators>,
    state: ChainState,
}

#[derive(Clone, Debug, Default)]
struct Content {
    vertices: BTreeMap<(NodeId, Height), Vec<Arc<CheckedVertex>>>,
    proposed: Option<(Proposal, Vote)>,
    prepare: Option<Vote>,
    commit: Option<Vote>,
    prepared: Option<Prepared>,
    view_change: Option<Arc<ViewChange>>,
    new_view: Option<Arc<NewView>>,
    checkpoint: Option<Checkpoint>,
    stable: Option<Arc<CheckpointCertificate>>,
    executions: BTreeMap<Sequence, Arc<Execution>>,
    /// The sequences whose commit certificate is kept.
    committed: BTreeSet<Sequence>,
    /// Commit certificates that came after their decision was written.
    learnt: BTreeMap<Sequence, Proof>,
    checkpoints: BTreeMap<Sequence, Arc<CheckpointCertificate>>,
    /// The certificates that ended the epochs.
    ends: BTreeMap<Epoch, Arc<CheckpointCertificate>>,
    opened: BTreeMap<Epoch, Opened>,
    /// The validators of epochs that were proven before the node was in them.
    proven: BTreeMap<Epoch, Arc<Validators>>,
    /// The snapshot at which the node began. No older record is here.
    joined: Option<Arc<Snapshot>>,
    /// The height up to which vertices of a lane were deleted with their records.
    pruned: BTreeMap<NodeId, Height>,
    /// The newest record whose vertices were compacted.
    compacted: Sequence,
    mark: Mark,
    stale: bool,
}

impl Content {
    fn apply(&mut self, write: &Write) {
        match write {
            Write::Vertex(vertex) => {
                let slot = self
                    .vertices
                    .entry((vertex.header().author, vertex.header().height))
                    .or_default();
                if slot.iter().all(|known| known.id() != vertex.id()) {
                    slot.push(Arc::clone(vertex));
                }
            }
            Write::Vote { vote, proposed } => {
                if proposed.is_some() {
                    self.proposed.clone_from(proposed);
                }
                let slot = if vote.ballot.phase == Phase::Commit {
                    &mut self.commit
                } else {
                    &mut self.prepare
                };
                *slot = Some(vote.clone());
            }
            Write::Prepared(prepared) => self.prepared = Some(prepared.clone()),
            Write::ViewChange(change) => self.view_change = Some(Arc::clone(change)),
            Write::NewView(new_view) => self.new_view = Some(Arc::clone(new_view)),
            Write::Checkpoint(checkpoint) => self.checkpoint = Some(checkpoint.clone()),
            Write::Stable(certificate) => self.close(certificate),
            Write::Execution(execution) => {
                let sequence = execution.record.proposal.sequence;
                self.executions.insert(sequence, Arc::clone(execution));
                match &execution.proof {
                    Some(Proof::Commit(_)) => {
                        self.committed.insert(sequence);
                    }
                    Some(Proof::Checkpoint(certificate)) => {
                        self.checkpoints.insert(sequence, Arc::new(certificate.clone()));
                    }
                    None => {}
                }
            }
            Write::Proof(sequence, Proof::Checkpoint(certificate)) => {
                self.checkpoints.insert(*sequence, Arc::new(certificate.clone()));
            }
            Write::Proof(sequence, proof) => {
                self.learnt.insert(*sequence, proof.clone());
            }
            Write::RangeProof(proof) => {
                self.apply(&Write::Proof(proof.sequence(), proof.clone()));
            }
            Write::Epoch { certificate, validators, state } => {
                self.ends.insert(certificate.state.epoch, Arc::clone(certificate));
                self.checkpoints.insert(certificate.state.sequence, Arc::clone(certificate));
                self.opened.insert(
                    validators.epoch,
                    Opened { validators: Arc::clone(validators), state: (**state).clone() },
                );
                self.forget_epoch();
            }
            Write::EpochEnd(step) => {
                let EpochStep { certificate, validators } = step.as_ref().clone();
                self.ends.insert(certificate.state.epoch, Arc::new(certificate));
                self.proven.insert(validators.epoch, Arc::new(validators));
            }
            Write::Snapshot(snapshot) => self.join(snapshot),
            Write::Mark(mark) => self.mark = *mark,
            Write::Stale => self.stale = true,
        }
    }

    /// Erases what was signed in the epoch before.
    fn forget_epoch(&mut self) {
        (self.proposed, self.prepare, self.commit, self.prepared) = (None, None, None, None);
        (self.view_change, self.new_view) = (None, None);
    }

    fn join(&mut self, snapshot: &Arc<Snapshot>) {
        let Snapshot { certificate, state } = snapshot.as_ref();
        let newest = self.opened.last_key_value().map_or(Epoch(0), |(epoch, _)| *epoch);
        if state.epoch > newest {
            let validators = Arc::clone(&self.proven[&state.epoch]);
            self.opened.insert(state.epoch, Opened { validators, state: state.clone() });
            self.forget_epoch();
        }
        self.executions = self.executions.split_off(&state.sequence.next());
        self.joined = Some(Arc::clone(snapshot));
        let below = self.below();
        self.vertices
            .retain(|(author, height), _| below.get(author).is_none_or(|tip| *height > tip.height));
        self.close(&Arc::new(certificate.clone()));
    }

    /// The tips at which the lanes began here.
    fn below(&self) -> BTreeMap<NodeId, Tip> {
        let state = self.joined.iter().map(|joined| &joined.state);
        state.flat_map(|s| s.conduct.iter().map(|c| c.id).zip(s.tips.iter().copied())).collect()
    }

    /// Whether a lane is here up to a tip, or was, or began above it.
    fn holds(&self, author: NodeId, tip: Tip) -> bool {
        tip == Tip::default()
            || self.pruned.get(&author).is_some_and(|pruned| tip.height <= *pruned)
            || vertex(self, author, tip).is_some()
            || self.below().get(&author).is_some_and(|below| tip.height <= below.height)
    }

    fn executed(&self) -> Sequence {
        let newest = self.newest().map(|newest| newest.record.proposal.sequence);
        let joined = self.joined.as_ref().map(|joined| joined.state.sequence);
        newest.max(joined).unwrap_or_default()
    }

    /// Notes a stable checkpoint. Votes and certificates up to it go, but its own certificate
    /// stays.
    fn close(&mut self, certificate: &Arc<CheckpointCertificate>) {
        let sequence = certificate.state.sequence;
        self.stable = Some(Arc::clone(certificate));
        self.checkpoints.insert(sequence, Arc::clone(certificate));
        self.committed = self.committed.split_off(&sequence.next());
        self.learnt = self.learnt.split_off(&sequence.next());
        if self.proposed.as_ref().is_some_and(|(proposal, _)| proposal.sequence <= sequence) {
            self.proposed = None;
        }
        for slot in [&mut self.prepare, &mut self.commit] {
            if slot.as_ref().is_some_and(|vote| vote.ballot.sequence <= sequence) {
                *slot = None;
            }
        }
        if self.prepared.as_ref().is_some_and(|prepared| prepared.certificate.sequence <= sequence)
        {
            self.prepared = None;
        }
    }

    fn proof(&self, sequence: Sequence) -> Option<Proof> {
        if let Some(certificate) = self.checkpoints.get(&sequence) {
            return Some(Proof::Checkpoint((**certificate).clone()));
        }
        let with_decision = || {
            self.committed
                .contains(&sequence)
                .then(|| self.executions.get(&sequence)?.proof.clone())
                .flatten()
        };
        self.learnt.get(&sequence).cloned().or_else(with_decision)
    }

    fn newest(&self) -> Option<&Arc<Execution>> {
        self.executions.values().next_back()
    }
}

/// One volume. A backup of the volume is a copy of this.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    visible: Content,
    durable: Content,
    /// Batches that no fsync covers, each with the only lane that its own fsync has to cover.
    pending: Vec<(Arc<Vec<Write>>, Option<NodeId>)>,
    /// Vertices of durable batches that are not durable themselves, the oldest first.
    loose: Vec<Arc<CheckedVertex>>,
    fault: Option<DiskFault>,
    /// Batches that became durable and that the checks have not seen yet.
    fresh: Vec<Arc<Vec<Write>>>,
    /// Vertices that a power loss undid.
    lost: BTreeSet<Hash>,
}

impl Disk {
    /// An empty one.
    #[must_use]
    pub fn new(fault: Option<DiskFault>) -> Self {
        Self { fault, ..Self::default() }
    }

    /// Writes a turn's batch: visible at once, durable after the next [`Self::sync`].
    pub fn write(&mut self, batch: Arc<Vec<Write>>, only_lane: Option<NodeId>) {
        batch.iter().for_each(|write| self.visible.apply(write));
        self.pending.push((batch, only_lane));
    }

    /// Makes all earlier writes durable, but for the vertices that the last turn could leave out.
    pub fn sync(&mut self) {
        if self.fault == Some(DiskFault::IgnoresFsync) {
            return;
        }
        let covers_all = self.pending.last().is_none_or(|(_, only_lane)| only_lane.is_none());
        self.sync_first(usize::MAX);
        if covers_all {
            self.keep_loose(usize::MAX);
        }
    }

    /// Makes all earlier writes durable.
    fn sync_all(&mut self) {
        self.pending.push(Default::default());
        self.sync();
    }

    fn sync_first(&mut self, batches: usize) {
        let later = self.pending.split_off(batches.min(self.pending.len()));
        for (batch, only_lane) in std::mem::replace(&mut self.pending, later) {
            for write in batch.iter() {
                let needs_loose = match write {
                    Write::Vertex(vertex) if Some(vertex.header().author) != only_lane => {
                        self.loose.push(Arc::clone(vertex));
                        continue;
                    }
                    Write::Execution(execution) => {
                        let is_loose = |id| self.loose.iter().any(|loose| loose.id() == id);
                        execution.record.vertices.iter().copied().any(is_loose)
                    }
                    _ => only_lane.is_none(),
                };
                if needs_loose {
                    self.keep_loose(usize::MAX);
                }
                self.durable.apply(write);
            }
            self.fresh.push(batch);
        }
    }

    /// Makes so many of the loose vertices durable.
    fn keep_loose(&mut self, count: usize) {
        for vertex in self.loose.drain(..count.min(self.loose.len())) {
            self.durable.apply(&Write::Vertex(vertex));
        }
    }

    /// The batches that became durable since the last call.
    pub fn take_fresh(&mut self) -> Vec<Arc<Vec<Write>>> {
        std::mem::take(&mut self.fresh)
    }

    /// Erases everything that was signed, for a key that has signed nothing. The records stay.
    pub fn hand_over(&mut self) {
        self.sync_all();
        for content in [&mut self.visible, &mut self.durable] {
            content.forget_epoch();
            (content.checkpoint, content.mark, content.stale) = (None, Mark::default(), false);
        }
    }

    /// How many batches no fsync covers yet.
    #[must_use]
    pub const fn unsynced(&self) -> usize {
        self.pending.len()
    }

    /// The power fails: of the batches that no fsync covers, `kept` survive, and as many of the
    /// loose vertices.
    pub fn lose_power(&mut self, kept: usize) {
        self.sync_first(kept);
        self.keep_loose(kept);
        self.lost.extend(self.loose.drain(..).map(|vertex| vertex.id()));
        let writes = self.pending.drain(..).flat_map(|(batch, _)| batch.to_vec());
        self.lost.extend(writes.filter_map(|write| match write {
            Write::Vertex(vertex) => Some(vertex.id()),
            _ => None,
        }));
        self.visible = self.durable.clone();
    }

    /// The state that a restarted node reads. Opening the store makes the state durable.
    pub fn recover(&mut self, genesis: &Genesis, own: NodeId) -> Recovered {
        self.sync_all();
        let content = &self.visible;
        let mut recovered = Recovered::at_genesis(genesis);
        if let Some((epoch, opened)) = content.opened.last_key_value() {
            let before = Epoch(epoch.0 - 1);
            let genesis_validators = Arc::clone(&recovered.validators);
            recovered.previous = if before == Epoch(0) {
                Some(genesis_validators)
            } else {
                let opened = content.opened.get(&before).map(|opened| &opened.validators);
                opened.or(content.proven.get(&before)).cloned()
            };
            recovered.validators = Arc::clone(&opened.validators);
            recovered.state = opened.state.clone();
            recovered.opened_by = content.ends.get(&before).cloned();
            if let Some(end) = &recovered.opened_by {
                let (sequence, chain_hash) = (end.state.sequence, end.state.chain_hash);
                recovered.opening = Opening { sequence, chain_hash };
            }
        }
        let epoch = recovered.validators.epoch;
        if let Some(joined) = &content.joined {
            recovered.joined_ms = Some(joined.state.time_ms);
            if joined.state.epoch == epoch {
                recovered.state = joined.state.clone();
            }
        }
        let of_epoch =
            || content.executions.values().rev().take_while(|execution| execution.epoch == epoch);
        if let Some(newest) = of_epoch().next() {
            recovered.state = newest.state.clone();
            recovered.successor.clone_from(&newest.successor);
        }
        recovered.certified = of_epoch().find_map(|execution| {
            let sequence = execution.record.proposal.sequence;
            let proof = content.proof(sequence)?;
            Some(Certified { sequence, chain_hash: execution.chain_hash, proof })
        });
        recovered.view_change =
            content.view_change.clone().filter(|_| self.fault != Some(DiskFault::ForgetsView));
        recovered.new_view =
            content.new_view.clone().filter(|_| self.fault != Some(DiskFault::ForgetsView));
        recovered.prepared =
            content.prepared.clone().filter(|_| self.fault != Some(DiskFault::ForgetsPrepared));
        recovered.proposal.clone_from(&content.proposed);
        recovered.votes =
            [&content.prepare, &content.commit].into_iter().flatten().cloned().collect();
        recovered.has_records = !content.executions.is_empty();
        recovered.mark = content.mark;
        recovered.stale = content.stale;
        recovered.checkpoint.clone_from(&content.checkpoint);
        recovered.stable.clone_from(&content.stable);
        if self.fault != Some(DiskFault::ForgetsVertices) {
            recovered.undecided = Self::undecided(content, &recovered);
            recovered.left_behind = Self::left_behind(content, own, epoch);
        }
        if self.fault != Some(DiskFault::ForgetsRecentPayloads) {
            recovered.recent = Self::recent(content, recovered.state.time_ms);
        }
        recovered
    }

    /// Every branch of every lane at or above its decided tip, by height.
    fn undecided(content: &Content, recovered: &Recovered) -> Vec<Arc<CheckedVertex>> {
        let epoch = recovered.validators.epoch;
        let tips: BTreeMap<NodeId, Tip> =
            recovered.validators.ids().zip(recovered.state.tips.iter().copied()).collect();
        let above = |v: &&Arc<CheckedVertex>| {
            let header = v.header();
            header.epoch == epoch
                && tips
                    .get(&header.author)
                    .is_some_and(|tip| header.height > tip.height || v.tip() == *tip)
        };
        let mut vertices: Vec<_> =
            content.vertices.values().flatten().filter(above).cloned().collect();
        vertices.sort_by_key(|vertex| vertex.header().height);
        vertices
    }

    /// The vertices that a node sealed in older epochs and that no sequence decided, by height.
    fn left_behind(content: &Content, own: NodeId, epoch: Epoch) -> Vec<Arc<CheckedVertex>> {
        let slots = content.vertices.range((own, Height(0))..=(own, Height(u64::MAX)));
        let older: Vec<_> = slots
            .flat_map(|(_, slot)| slot)
            .filter(|vertex| vertex.header().epoch < epoch)
            .cloned()
            .collect();
        if older.is_empty() {
            return older;
        }
        let decided: BTreeSet<Hash> =
            content.executions.values().flat_map(|e| e.record.vertices.iter().copied()).collect();
        older.into_iter().filter(|vertex| !decided.contains(&vertex.id())).collect()
    }

    fn recent(content: &Content, time_ms: u64) -> Vec<Remembered> {
        let lately = |execution: &&Arc<Execution>| {
            execution.record.proposal.time_ms + REMEMBERED_MS >= time_ms
        };
        let executions = content.executions.values().rev().take_while(lately);
        let vertices = executions.flat_map(|execution| {
            execution.vertices.iter().map(move |(v, outcomes)| (execution, v, outcomes))
        });
        vertices
            .flat_map(|(execution, vertex, outcomes)| {
                let executed = vertex.payloads().zip(outcomes).filter(|((_, payload), outcome)| {
                    **outcome == Outcome::Executed
                        && payload.valid_until_ms / 1_000 >= time_ms / 1_000
                });
                executed.map(move |((id, payload), _)| Remembered {
                    author: vertex.header().author,
                    id,
                    valid_until_ms: payload.valid_until_ms,
                    sequence: execution.record.proposal.sequence,
                })
            })
            .collect()
    }

    // ---- questions of the checks

    /// Whether the node would know of a vote after a power loss: the vote itself, or the decision
    /// that made it needless, is durable.
    #[must_use]
    pub fn holds_vote(&self, vote: &Vote) -> bool {
        let content = &self.durable;
        let slot =
            if vote.ballot.phase == Phase::Commit { &content.commit } else { &content.prepare };
        let place = |vote: &Vote| (vote.ballot.epoch, vote.ballot.sequence, vote.ballot.view);
        let decided = content.executed() >= vote.ballot.sequence;
        decided
            || slot
                .as_ref()
                .is_some_and(|known| known.ballot == vote.ballot || place(known) > place(vote))
    }

    /// Whether the prepared certificate of a COMMIT is durable here, or its decision is.
    #[must_use]
    pub fn holds_prepared_of(&self, commit: &Vote) -> bool {
        let content = &self.durable;
        let place = (commit.ballot.view, commit.ballot.sequence, commit.ballot.digest);
        let decided = content.executed() >= commit.ballot.sequence;
        let of = |prepared: &Prepared| {
            (prepared.certificate.view, prepared.certificate.sequence, prepared.certificate.digest)
        };
        decided
            || content.prepared.as_ref().is_some_and(|prepared| {
                of(prepared) == place || prepared.certificate.view > commit.ballot.view
            })
    }

    /// Whether a lane is durable here up to a tip.
    #[must_use]
    pub fn holds_tip(&self, author: NodeId, tip: Tip) -> bool {
        self.durable.holds(author, tip)
    }

    /// Whether a lane is written here up to a tip, even if a power loss could undo it.
    #[must_use]
    pub fn has_written_tip(&self, author: NodeId, tip: Tip) -> bool {
        self.visible.holds(author, tip)
    }

    /// Whether a vertex was ever written here.
    #[must_use]
    pub fn ever_held_tip(&self, author: NodeId, tip: Tip) -> bool {
        self.has_written_tip(author, tip) || self.lost.contains(&tip.id)
    }

    /// The ancestor this many heights below a vertex, or the beginning of the lane.
    #[must_use]
    pub fn ancestor(&self, author: NodeId, tip: Tip, below: u64) -> Tip {
        let mut tip = tip;
        for _ in 0..below {
            let Some(vertex) = vertex(&self.visible, author, tip) else { break };
            tip = Tip { height: Height(tip.height.0 - 1), id: vertex.header().parent };
        }
        tip
    }

    /// Whether the written vertices show that `tip` is `ancestor` or descends from it.
    #[must_use]
    pub fn descends(&self, author: NodeId, tip: Tip, ancestor: Tip) -> bool {
        let mut tip = tip;
        while tip.height > ancestor.height {
            let Some(vertex) = vertex(&self.visible, author, tip) else {
                // The chain decided what lies below.
                return tip.height > Height(0) && self.visible.holds(author, tip);
            };
            tip = Tip { height: Height(tip.height.0 - 1), id: vertex.header().parent };
        }
        tip == ancestor
    }

    /// The durable VIEW-CHANGE.
    #[must_use]
    pub const fn view_change(&self) -> Option<&Arc<ViewChange>> {
        self.durable.view_change.as_ref()
    }

    /// The durable NEW-VIEW.
    #[must_use]
    pub const fn new_view(&self) -> Option<&Arc<NewView>> {
        self.durable.new_view.as_ref()
    }

    /// This node's newest durable checkpoint.
    #[must_use]
    pub const fn checkpoint(&self) -> Option<&Checkpoint> {
        self.durable.checkpoint.as_ref()
    }

    /// The durable mark.
    #[must_use]
    pub const fn mark(&self) -> &Mark {
        &self.durable.mark
    }

    /// The newest epoch that was opened durably.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.durable.opened.last_key_value().map_or(Epoch(0), |(epoch, _)| *epoch)
    }

    /// The decisions above a sequence.
    #[must_use]
    pub fn executions_above(&self, sequence: Sequence) -> Vec<Arc<Execution>> {
        self.visible
            .executions
            .range(sequence.next()..)
            .map(|(_, execution)| Arc::clone(execution))
            .collect()
    }

    /// The chain hash of a decision, if it is here.
    #[must_use]
    pub fn chain_hash(&self, sequence: Sequence) -> Option<Hash> {
        let joined = self.visible.joined.as_ref().map(|joined| &joined.state);
        let joined = joined.filter(|state| state.sequence == sequence).map(|s| s.chain_hash);
        self.visible.executions.get(&sequence).map(|e| e.chain_hash).or(joined)
    }

    /// The newest decision here.
    #[must_use]
    pub fn newest(&self) -> Sequence {
        self.visible.executed()
    }

    /// The sequence of the snapshot at which the node began, if it began at one.
    #[must_use]
    pub fn joined(&self) -> Option<Sequence> {
        self.visible.joined.as_ref().map(|joined| joined.state.sequence)
    }

    // ---- questions of other nodes

    /// The node's answer to a fetch, in the order and within the bounds of the node's store.
    #[must_use]
    pub fn answer(&self, request: &Message) -> Vec<Message> {
        match request {
            Message::FetchRecords { epoch, from } => {
                self.raise(*epoch).into_iter().chain(self.records(*epoch, *from, false)).collect()
            }
            Message::FetchRanges { epoch, from } => {
                let read = |from| Ok::<_, Infallible>(self.records(*epoch, from, true));
                response::ranges(*from, read).into_iter().flatten().collect()
            }
            Message::FetchVertices { from, skip, to, bytes } => {
                response::vertices(self.ordered(*from, *to).skip(*skip as usize), *bytes)
            }
            Message::FetchLane { author, above, up_to } => self.lane(*author, *above, *up_to),
            Message::FetchBranch { author, tip, above } => self.branch(*author, *tip, *above),
            Message::FetchSnapshot { epoch, above } => {
                let begins = || vec![Message::Begins { first: self.first() }];
                self.snapshot(*epoch, *above, REMEMBERED_MS).unwrap_or_else(begins)
            }
            Message::FetchOutcomes { from } => self.outcomes(*from).into_iter().collect(),
            _ => Vec::new(),
        }
    }

    /// The vertices of a lane in ascending order, every vertex of a slot.
    fn lane(&self, author: NodeId, above: Height, up_to: Height) -> Vec<Message> {
        let last = up_to.0.min(above.0.saturating_add(MAX_FETCHED_VERTICES));
        let (mut answer, mut bytes) = (Vec::new(), 0);
        for height in (above.0.saturating_add(1)..=last).map(Height) {
            let Some(slot) = self.visible.vertices.get(&(author, height)) else { break };
            if bytes > MAX_FETCHED_BYTES {
                break;
            }
            // A store finds the vertices of a slot in the order of their ids.
            let mut slot: Vec<_> = slot.iter().collect();
            slot.sort_by_key(|vertex| vertex.id());
            for vertex in slot {
                if vertex.signature().is_none() {
                    answer.push(Message::COMPACTED);
                    return answer;
                }
                bytes += vertex.body_bytes() + VERTEX_BYTES;
                answer.push(Message::Fetched(Arc::new(vertex.vertex().clone())));
            }
        }
        answer
    }

    /// The vertices of a branch from the top down, each the parent of the one before it.
    fn branch(&self, author: NodeId, tip: Tip, above: Height) -> Vec<Message> {
        let (mut answer, mut bytes, mut tip) = (Vec::new(), 0, tip);
        while tip.height > above
            && answer.len() < MAX_FETCHED_VERTICES as usize
            && bytes <= MAX_FETCHED_BYTES
        {
            let slot = self.visible.vertices.get(&(author, tip.height));
            let Some(vertex) = slot.into_iter().flatten().find(|v| v.id() == tip.id) else { break };
            if vertex.signature().is_none() {
                answer.push(Message::COMPACTED);
                break;
            }
            bytes += vertex.body_bytes() + VERTEX_BYTES;
            tip = Tip { height: Height(tip.height.0 - 1), id: vertex.header().parent };
            answer.push(Message::Fetched(Arc::new(vertex.vertex().clone())));
        }
        answer
    }

    /// A record with its proof: the least that is an answer.
    #[must_use]
    pub fn single_record(&self, sequence: Sequence) -> Option<Message> {
        let execution = self.visible.executions.get(&sequence)?;
        let proof = self.visible.proof(sequence)?;
        let records = vec![execution.record.clone()];
        Some(Message::Records { epoch: execution.epoch, records, proof })
    }

    /// The newest checkpoint above a sequence that is more than `age_ms` older than the newest
    /// record, and the way to it. An honest node leaves out those that are younger than payloads
    /// which could come again.
    #[must_use]
    pub fn snapshot(&self, epoch: Epoch, above: Sequence, age_ms: u64) -> Option<Vec<Message>> {
        let time_ms = self.visible.newest()?.state.time_ms;
        let is_old = |snapshot: &Snapshot| snapshot.state.time_ms + age_ms < time_ms;
        Some(self.way_to(epoch, self.snapshots(above).rfind(is_old)?))
    }

    /// The oldest checkpoint above a sequence, and the way to it.
    #[must_use]
    pub fn oldest_snapshot(&self, epoch: Epoch, above: Sequence) -> Option<Vec<Message>> {
        Some(self.way_to(epoch, self.snapshots(above).next()?))
    }

    fn snapshots(&self, above: Sequence) -> impl DoubleEndedIterator<Item = Snapshot> {
        self.visible.checkpoints.range(above.next()..).filter_map(|(sequence, certificate)| {
            let state = self.visible.executions.get(sequence)?.state.clone();
            let certificate = certificate.as_ref().clone();
            state.successor.is_none().then_some(Snapshot { certificate, state })
        })
    }

    fn way_to(&self, epoch: Epoch, snapshot: Snapshot) -> Vec<Message> {
        // The validators whom the asker trusts may be of a later epoch. No snapshot is of use then.
        let mut way = self.way(epoch, snapshot.state.epoch);
        if epoch <= snapshot.state.epoch {
            way.push(Message::Snapshot(Box::new(snapshot)));
        }
        way
    }

    /// The ends of the epochs from one up to another.
    #[must_use]
    pub fn way(&self, from: Epoch, to: Epoch) -> Vec<Message> {
        let steps = (from.0..to.0).map_while(|ended| self.end_of(Epoch(ended)));
        steps.map(|step| Message::EpochEnd(Box::new(step))).collect()
    }

    fn end_of(&self, ended: Epoch) -> Option<EpochStep> {
        let content = &self.visible;
        let certificate = content.ends.get(&ended)?.as_ref().clone();
        let validators = self.validators(ended.next())?.as_ref().clone();
        Some(EpochStep { certificate, validators })
    }

    /// The validators of an epoch after the first.
    fn validators(&self, epoch: Epoch) -> Option<&Arc<Validators>> {
        let opened = self.visible.opened.get(&epoch).map(|opened| &opened.validators);
        opened.or(self.visible.proven.get(&epoch))
    }

    /// Deletes the records that nobody needs who begins at the newest snapshot.
    pub fn prune(&mut self) {
        let served = self.snapshot(Epoch(0), Sequence(0), REMEMBERED_MS).unwrap_or_default();
        let Some(Message::Snapshot(snapshot)) = served.last() else { return };
        for content in [&mut self.visible, &mut self.durable] {
            let kept = content.executions.split_off(&snapshot.state.sequence);
            let gone = std::mem::replace(&mut content.executions, kept);
            for (vertex, _) in gone.values().flat_map(|execution| &execution.vertices) {
                let header = vertex.header();
                content.vertices.remove(&(header.author, header.height));
                let pruned = content.pruned.entry(header.author).or_default();
                *pruned = (*pruned).max(header.height);
            }
        }
    }

    /// The first record that is here, or would be.
    fn first(&self) -> Sequence {
        let first = self.visible.executions.first_key_value().map(|(first, _)| *first);
        first.or(self.joined().map(Sequence::next)).unwrap_or_default()
    }

    fn outcomes(&self, from: Sequence) -> Option<Message> {
        let executions = (from.0..).map_while(|s| self.visible.executions.get(&Sequence(s)));
        let packed = executions.take(MAX_RECORDS).map(|execution| {
            let outcomes = execution.vertices.iter().flat_map(|(_, outcomes)| outcomes);
            pack_outcomes(execution.record.proposal.sequence, outcomes)
        });
        let records: Vec<_> = packed.collect();
        (!records.is_empty()).then_some(Message::Outcomes { from, records })
    }

    fn records(&self, epoch: Epoch, from: Sequence, to_checkpoint: bool) -> Option<Message> {
        let content = &self.visible;
        let first = self.first();
        if from < first {
            return Some(Message::Begins { first });
        }
        if let Some(end) = content.ends.get(&epoch).filter(|end| end.state.sequence < from) {
            return Some(Message::Stable(Arc::clone(end)));
        }
        let (mut records, mut bytes, mut answer) = (Vec::new(), 0, None);
        for (expected, (sequence, execution)) in
            (from.0..u64::MAX).zip(content.executions.range(from..)).take(MAX_RECORDS)
        {
            if sequence.0 != expected || execution.epoch != epoch {
                break;
            }
            bytes += encode(&execution.record).len();
            records.push(execution.record.clone());
            let Some(proof) = content.proof(*sequence) else { continue };
            if bytes + encode(&proof).len() + 64 > MAX_FRAME {
                break;
            }
            let is_last = to_checkpoint && matches!(proof, Proof::Checkpoint(_));
            answer = Some((records.len(), proof));
            if is_last {
                break;
            }
        }
        let (count, proof) = answer?;
        records.truncate(count);
        Some(Message::Records { epoch, records, proof })
    }
}

fn vertex(content: &Content, author: NodeId, tip: Tip) -> Option<&Arc<CheckedVertex>> {
    let slot = content.vertices.get(&(author, tip.height))?;
    slot.iter().find(|vertex| vertex.id() == tip.id)
}
