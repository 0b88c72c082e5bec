//! The rules that hold after every step, whatever the network, the disks and up to f attackers do.
//! The checks keep their own history, across crashes, and never rely on an engine's own view.
//!
//! | part | subject |
//! |---|---|
//! | this one | the chain: the sequences that honest nodes execute |
//! | `signed` | the messages that honest nodes write and send |
//! | `unsigned` | vertices without a signature, and the other messages of protocol 2 |

mod signed;
mod unsigned;

use crate::crypto::SimVerifier;
use cretoai_consensus::engine::{Execution, MAX_LEARNT_RECORDS, Sizes, Violation};
use cretoai_types::{
    ChainState, Domain, Epoch, FaultModel, Genesis, Hash, Height, NodeId, Opening, Outcome,
    PROTOCOL_2, Phase, Proof, Sequence, Tip, VALIDITY_WINDOW_MS, Validators, View,
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

/// A broken rule: its name first, as mutants are recognised by it.
pub type Broken = String;

macro_rules! rule {
    ($holds:expr, $($text:tt)*) => {
        if !$holds {
            return Err(format!($($text)*));
        }
    };
}
use rule;

/// Stated here once more, so that the checks do not rely on the rule that they check.
fn has_fast_path(validators: &Validators) -> bool {
    validators.protocol >= PROTOCOL_2
        && validators.fault_model == FaultModel::Byzantine
        && validators.members.len() > 1
        && validators.parameters.window <= 1_024
}

/// One step of the chain as the first honest node executed it.
struct Step {
    execution: Arc<Execution>,
    by: NodeId,
}

/// The members that voted for one digest in one view of an epoch.
type Commits = HashMap<(Epoch, Sequence, Hash), BTreeMap<View, BTreeSet<NodeId>>>;

/// The history against which everything is checked.
pub struct Checks {
    chain_id: Hash,
    epochs: BTreeMap<Epoch, Arc<Validators>>,
    openings: BTreeMap<Epoch, Opening>,
    attackers: BTreeSet<NodeId>,
    /// Nodes whose volume was restored from an older copy, and the first epoch in which they have a
    /// new key.
    suspects: BTreeMap<NodeId, Option<Epoch>>,
    /// The sequence before the chain's first decision.
    before: Sequence,
    chain: Vec<Step>,
    tips: BTreeMap<NodeId, Tip>,
    time_ms: u64,
    chain_hash: Hash,
    /// The sequence in which each payload took effect.
    executed: HashMap<Hash, Sequence>,
    /// The number of payloads of each lane that took effect, by the second until which they are
    /// valid.
    alive: BTreeMap<(NodeId, u64), u64>,
    commits: Commits,
    prepares: Commits,
    signed: signed::Signed,
}

impl Checks {
    /// At the beginning of a chain.
    #[must_use]
    pub fn new(genesis: &Genesis, attackers: BTreeSet<NodeId>) -> Self {
        let (chain_id, validators) = (genesis.chain_id(), genesis.validators());
        Self {
            chain_id,
            chain_hash: chain_id,
            tips: validators.ids().map(|id| (id, Tip::default())).collect(),
            epochs: BTreeMap::from([(Epoch(0), Arc::new(validators))]),
            openings: BTreeMap::from([(
                Epoch(0),
                Opening { sequence: genesis.opening(), chain_hash: chain_id },
            )]),
            before: genesis.opening(),
            attackers,
            suspects: BTreeMap::new(),
            chain: Vec::new(),
            time_ms: genesis.created_ms,
            executed: HashMap::new(),
            alive: BTreeMap::new(),
            commits: Commits::new(),
            prepares: Commits::new(),
            signed: signed::Signed::default(),
        }
    }

    /// The newest sequence that an honest node executed.
    #[must_use]
    pub fn length(&self) -> Sequence {
        Sequence(self.before.0 + self.chain.len() as u64)
    }

    /// The chain hash after it.
    #[must_use]
    pub const fn chain_hash(&self) -> Hash {
        self.chain_hash
    }

    /// The chain hash after a sequence.
    #[must_use]
    pub fn chain_hash_at(&self, sequence: Sequence) -> Option<Hash> {
        if sequence == self.before {
            return Some(self.chain_id);
        }
        Some(self.chain.get(self.index(sequence)?)?.execution.chain_hash)
    }

    fn index(&self, sequence: Sequence) -> Option<usize> {
        usize::try_from(sequence.0.checked_sub(self.before.0 + 1)?).ok()
    }

    /// The newest decision's time, Unix milliseconds.
    #[must_use]
    pub const fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// The validators that decide the next sequence.
    #[must_use]
    pub fn validators(&self) -> Option<&Arc<Validators>> {
        self.epochs.values().next_back()
    }

    /// The epoch that decides the next sequence.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epochs.keys().next_back().copied().unwrap_or_default()
    }

    /// The sum over all epochs of the highest view that gave a record.
    #[must_use]
    pub fn views(&self) -> u64 {
        let mut highest: BTreeMap<Epoch, u64> = BTreeMap::new();
        for step in &self.chain {
            let view = highest.entry(step.execution.epoch).or_default();
            *view = (*view).max(step.execution.record.proposal.origin_view.0);
        }
        highest.values().sum()
    }

    /// A volume was restored from an older copy: until its key is replaced the node may contradict
    /// itself.
    pub fn suspect(&mut self, node: NodeId, until: Option<Epoch>) {
        self.suspects.insert(node, until);
    }

    /// The validators of every epoch so far.
    #[must_use]
    pub const fn epochs(&self) -> &BTreeMap<Epoch, Arc<Validators>> {
        &self.epochs
    }

    /// Whether the rules hold for a node in an epoch.
    #[must_use]
    pub fn is_honest(&self, node: NodeId, epoch: Epoch) -> bool {
        let suspect =
            self.suspects.get(&node).is_some_and(|until| until.is_none_or(|until| epoch < until));
        !suspect && !self.attackers.contains(&node)
    }

    fn liars(&self, validators: &Validators) -> usize {
        validators.ids().filter(|id| !self.is_honest(*id, validators.epoch)).count()
    }

    /// Checks a decision that an honest node executed: it is equal on all nodes, and right by
    /// itself.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn executed(&mut self, node: NodeId, execution: &Arc<Execution>) -> Result<(), Broken> {
        let sequence = execution.record.proposal.sequence;
        self.is_proven(execution)?;
        let Some(index) = self.index(sequence) else {
            return Err(format!("origin: sequence {sequence} was executed before the chain began"));
        };
        if let Some(Step { execution: first, by }) = self.chain.get(index) {
            let same = (first.epoch, &first.record, first.chain_hash)
                == (execution.epoch, &execution.record, execution.chain_hash);
            rule!(
                same,
                "agreement: nodes {by} and {node} executed different records for sequence \
                 {sequence}"
            );
            let outcomes = |e: &Execution| {
                e.vertices.iter().map(|(_, outcomes)| outcomes.clone()).collect::<Vec<_>>()
            };
            rule!(
                outcomes(first) == outcomes(execution),
                "outcomes: nodes {by} and {node} disagree at sequence {sequence}"
            );
            rule!(
                first.state == execution.state,
                "state: nodes {by} and {node} disagree at sequence {sequence}"
            );
            rule!(
                first.successor == execution.successor,
                "epochs: nodes {by} and {node} disagree at sequence {sequence}"
            );
            return Ok(());
        }
        rule!(
            index == self.chain.len(),
            "order: node {node} executed {sequence} after {}",
            self.length()
        );
        self.extend(node, execution)
    }

    /// A proof of it proves it.
    fn is_proven(&self, execution: &Execution) -> Result<(), Broken> {
        let sequence = execution.record.proposal.sequence;
        let Some(validators) = self.epochs.get(&execution.epoch) else {
            return Err(format!(
                "epochs: sequence {sequence} was decided by epoch {}, which nothing opened",
                execution.epoch
            ));
        };
        let Some(proof) = &execution.proof else { return Ok(()) };
        let digest = execution
            .record
            .proposal
            .digest(&Domain { chain_id: self.chain_id, epoch: execution.epoch });
        let about = match proof {
            Proof::Commit(certificate) => {
                let is_fast = has_fast_path(validators)
                    && certificate.votes.len() == validators.members.len();
                (certificate.sequence, certificate.digest) == (sequence, digest)
                    && (certificate.phase == Phase::Commit || is_fast)
            }
            Proof::Checkpoint(certificate) => {
                (certificate.state.sequence, certificate.state.chain_hash)
                    == (sequence, execution.chain_hash)
            }
        };
        let valid = proof.verify(self.chain_id, validators, &SimVerifier);
        rule!(
            about && valid.is_ok(),
            "certificate: that of sequence {sequence} proves nothing: {valid:?}"
        );
        Ok(())
    }

    fn extend(&mut self, node: NodeId, execution: &Arc<Execution>) -> Result<(), Broken> {
        let proposal = &execution.record.proposal;
        let epoch = execution.epoch;
        let domain = Domain { chain_id: self.chain_id, epoch };
        let (sequence, digest) = (proposal.sequence, proposal.digest(&domain));
        rule!(
            epoch == self.epoch(),
            "epochs: sequence {sequence} was decided by epoch {epoch}, which had ended"
        );
        rule!(
            proposal.prev == self.chain_hash,
            "chain: sequence {sequence} does not continue the chain"
        );
        rule!(
            execution.chain_hash == execution.record.chain_hash(&domain),
            "chain: wrong chain hash at {sequence}"
        );
        rule!(proposal.time_ms >= self.time_ms, "time: sequence {sequence} goes back in time");
        self.is_committed(sequence, digest)?;
        let ids: Vec<Hash> = execution.vertices.iter().map(|(v, _)| v.id()).collect();
        rule!(
            ids == execution.record.vertices,
            "record: other vertices than executed at {sequence}"
        );
        self.lanes_grow(execution)?;
        self.payloads_execute_once(execution)?;
        for (offence, _) in &execution.evidence {
            let honest = self.is_honest(offence.accused, offence.epoch);
            rule!(
                !honest,
                "accusation: evidence against honest node {} counts at {sequence}: {:?}",
                offence.accused,
                offence.kind
            );
        }
        self.chain_hash = execution.chain_hash;
        self.time_ms = proposal.time_ms;
        if let Some(next) = &execution.successor {
            rule!(next.epoch == epoch.next(), "epochs: epoch {} follows {epoch}", next.epoch);
            self.tips = next
                .ids()
                .map(|id| (id, self.tips.get(&id).copied().unwrap_or_default()))
                .collect();
            self.openings
                .insert(next.epoch, Opening { sequence, chain_hash: execution.chain_hash });
            self.epochs.insert(next.epoch, Arc::clone(next));
        }
        self.chain.push(Step { execution: Arc::clone(execution), by: node });
        Ok(())
    }

    /// Whether in some view a quorum committed the digest or all prepared it, as far as honest
    /// members show it.
    fn is_committed(&self, sequence: Sequence, digest: Hash) -> Result<(), Broken> {
        let Some(validators) = self.validators() else { return Ok(()) };
        let most = |votes: &Commits| {
            let by_view = votes.get(&(validators.epoch, sequence, digest));
            by_view.into_iter().flatten().map(|(_, nodes)| nodes.len()).max().unwrap_or(0)
        };
        let (committed, prepared) = (most(&self.commits), most(&self.prepares));
        let (quorum, liars) = (validators.quorum(), self.liars(validators));
        rule!(
            committed + liars >= quorum.q
                || (has_fast_path(validators) && prepared + liars >= quorum.n),
            "quorum: only {committed} honest nodes committed sequence {sequence}, and {prepared} \
             prepared it"
        );
        Ok(())
    }

    fn payloads_execute_once(&mut self, execution: &Execution) -> Result<(), Broken> {
        let Record { sequence, time_ms } = Record::of(execution);
        for (vertex, outcomes) in &execution.vertices {
            rule!(
                vertex.payloads().count() == outcomes.len(),
                "outcomes: not one for each payload at {sequence}"
            );
            for ((id, payload), outcome) in vertex.payloads().zip(outcomes) {
                rule!(
                    id == payload.id(self.chain_id),
                    "outcomes: payload at sequence {sequence} is known by an id that is not its own"
                );
                let expected =
                    self.outcome(vertex.header().author, id, payload.valid_until_ms, time_ms);
                rule!(
                    expected == *outcome,
                    "outcomes: payload {id} at sequence {sequence} is {outcome:?} and should be \
                     {expected:?}"
                );
                if *outcome == Outcome::Executed {
                    self.executed.insert(id, sequence);
                    *self
                        .alive
                        .entry((vertex.header().author, payload.valid_until_ms / 1000))
                        .or_default() += 1;
                }
            }
        }
        Ok(())
    }

    fn outcome(&self, author: NodeId, id: Hash, valid_until_ms: u64, time_ms: u64) -> Outcome {
        let crowd: u64 = self
            .alive
            .range((author, time_ms / 1000)..=(author, u64::MAX))
            .map(|(_, count)| count)
            .sum();
        if time_ms > valid_until_ms {
            Outcome::Expired
        } else if let Some(executed_at) = self.executed.get(&id) {
            Outcome::Duplicate { executed_at: *executed_at }
        } else if valid_until_ms > time_ms + VALIDITY_WINDOW_MS {
            Outcome::Early
        } else if self.validators().is_some_and(|validators| crowd >= validators.payload_share()) {
            Outcome::Crowded
        } else {
            Outcome::Executed
        }
    }

    /// Each lane continues from its decided tip to the cut, vertex by vertex, all of this epoch.
    fn lanes_grow(&mut self, execution: &Execution) -> Result<(), Broken> {
        let sequence = execution.record.proposal.sequence;
        cut_is_bounded(execution)?;
        for (vertex, _) in &execution.vertices {
            let header = vertex.header();
            let Some(tip) = self.tips.get_mut(&header.author) else {
                return Err(format!(
                    "lanes: a vertex of {}, who is no validator, at sequence {sequence}",
                    header.author
                ));
            };
            let extends = header.height == tip.height.next()
                && header.parent == tip.id
                && header.epoch == execution.epoch;
            rule!(
                extends,
                "lanes: vertex {} of lane {} at sequence {sequence} does not extend {tip:?}",
                header.height,
                header.author
            );
            *tip = vertex.tip();
        }
        let cut = self.tips.values().copied();
        rule!(
            cut.eq(execution.record.proposal.cut.iter().copied()),
            "lanes: the vertices of sequence {sequence} do not end at its cut"
        );
        Ok(())
    }

    /// A node that goes on from a snapshot has the state that all had there.
    fn is_of_the_chain(&self, node: NodeId, state: &ChainState) -> Result<(), Broken> {
        let step = self.index(state.sequence).and_then(|index| self.chain.get(index));
        rule!(
            step.is_some_and(|step| step.execution.state == *state),
            "snapshot: node {node} goes on from a state of {} that nobody executed",
            state.sequence
        );
        Ok(())
    }

    /// No honest node is ever accused.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn accused(&self, by: NodeId, epoch: Epoch, violation: Violation) -> Result<(), Broken> {
        let Violation { node, kind } = violation;
        rule!(
            !self.is_honest(node, epoch),
            "accusation: honest node {node} is accused of {kind:?} by {by}"
        );
        Ok(())
    }

    /// No engine exceeds its bounds.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn bounds(
        &self,
        node: NodeId,
        sizes: Sizes,
        validators: &Validators,
    ) -> Result<(), Broken> {
        let limits = crate::machine::LIMITS;
        let members = validators.members.len();
        let remembered = validators.parameters.recent_payloads as usize;
        let learnt =
            if self.is_raised() { MAX_LEARNT_RECORDS } else { 2 * cretoai_consensus::MAX_RECORDS };
        let beside = 64 + 4 * 64 + 2 * 64;
        let held = sizes.pool_bytes <= 2 * limits.pool_bytes
            && sizes.undecided_vertices <= (limits.lane + 64) * members
            && sizes.other_vertices <= beside * members
            // The payloads of the last minute count double, because lanes that are gone may have
            // used up their shares, too.
            && sizes.recent_payloads <= 2 * remembered
            && sizes.waiting_items <= 64
            && sizes.learnt_records <= learnt
            && sizes.votes <= 4 * members;
        rule!(held, "bounds: node {node} of {members} holds {sizes:?}");
        Ok(())
    }
}

/// The most that one lane may add in a single decision: as many bytes as one answer to a fetch
/// brings, and a bounded amount of work for every node.
const MOST_OF_A_LANE: (usize, usize) = (4 << 20, 4_096);

fn cut_is_bounded(execution: &Execution) -> Result<(), Broken> {
    let sequence = execution.record.proposal.sequence;
    let mut lanes: BTreeMap<NodeId, (usize, usize)> = BTreeMap::new();
    for (vertex, outcomes) in &execution.vertices {
        let (bytes, payloads) = lanes.entry(vertex.header().author).or_default();
        *bytes += vertex.weight();
        *payloads += outcomes.len();
    }
    for (author, (bytes, payloads)) in lanes {
        rule!(
            bytes <= MOST_OF_A_LANE.0 && payloads <= MOST_OF_A_LANE.1,
            "cut: lane {author} adds {bytes} bytes and {payloads} payloads at sequence {sequence}"
        );
    }
    Ok(())
}

/// The two numbers of a record that most checks need.
struct Record {
    sequence: Sequence,
    time_ms: u64,
}

impl Record {
    const fn of(execution: &Execution) -> Self {
        let proposal = &execution.record.proposal;
        Self { sequence: proposal.sequence, time_ms: proposal.time_ms }
    }
}

/// A slot of a lane.
type Slot = (Epoch, NodeId, Height);
