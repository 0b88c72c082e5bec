//! The status that a node reports.

use super::{freshness::Freshness, progress::Progress};
use crate::process::version::VERSION;
use cretoai_consensus::{
    Status,
    engine::{self, Admission, Engine, Sizes},
};
use cretoai_control::api::{
    MemberStatus, NodeStatus, PeerStatus, QuorumStatus, RecentRecord, Role,
};
use cretoai_http_api::unix_ms;
use cretoai_types::{Epoch, Hash, NodeId, PublicKey, Quorum, Sequence, Validators, View, believed};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Instant,
};

/// How many of the newest records' chain hashes a status carries.
pub(super) const RECENT: u64 = 64;

/// The time after its last Status for which a member counts as participating.
const HEARD_WITHIN_MS: u64 = 1_000;

/// The offset from the median of the others' clocks that raises an alarm. At twice as much,
/// proposals wait.
const CLOCK_ALARM_MS: u64 = 500;

/// The offset below which the alarm ends.
const CLOCK_GOOD_MS: u64 = 400;

/// The offset at which payloads that clients submit here would be early or expired.
const CLOCK_UNUSABLE_MS: u64 = 5_000;

/// How far behind the others a ready node may be.
const CAUGHT_UP: u64 = 64;

/// How many finality times the 99th percentile is taken of.
const MEASURED: usize = 1024;

/// The part of the status that stays the same while the node runs.
pub(super) struct NodeFacts {
    pub(super) name: String,
    pub(super) key: PublicKey,
    pub(super) chain_id: Hash,
}

/// The newest status of a member.
#[derive(Clone, Copy)]
struct Heard {
    executed: Sequence,
    /// Whether it may sign: a stale or checking member decides nothing.
    signs: bool,
    at: Instant,
    /// This node's clock less the member's, at the arrival of its Status.
    clock_offset_ms: i64,
}

impl Heard {
    /// Whether it came lately enough for the member to count as participating.
    fn is_recent(&self) -> bool {
        millis(&self.at) <= HEARD_WITHIN_MS
    }
}

/// A member's conduct, as the chain knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MemberRecord {
    pub(super) id: NodeId,
    pub(super) reputation: u32,
    pub(super) banned: bool,
}

/// The engine's state after its newest turn.
#[derive(Clone)]
pub(super) struct Snapshot {
    pub(super) validators: Arc<Validators>,
    /// This node's id among them.
    pub(super) own: Option<NodeId>,
    pub(super) role: engine::Role,
    pub(super) view: View,
    pub(super) active: bool,
    pub(super) want: View,
    pub(super) leader: NodeId,
    pub(super) sequence: Sequence,
    pub(super) chain_hash: Hash,
    pub(super) time_ms: u64,
    pub(super) stable: Sequence,
    pub(super) member_records: Vec<MemberRecord>,
    pub(super) recent: VecDeque<(Sequence, Hash)>,
    pub(super) sizes: Sizes,
    pub(super) admission: Admission,
    /// The members whose disks are full.
    full: Vec<NodeId>,
    peers: BTreeMap<NodeId, Heard>,
    freshness: Freshness,
    /// [`Self::clock_offset_ms`] after the newest turn or Status. Every submission needs it.
    ahead_ms: i64,
    clock_is_off: bool,
    finality_ms: VecDeque<f64>,
    /// The first record that others keep, if this node lacks older ones and too few tell it.
    left_behind: Option<Sequence>,
    /// The first record that w members keep, if this node lacks older ones and may not delete its
    /// own for a snapshot.
    join_blocked: Option<Sequence>,
    pub(super) progress: Progress,
}

/// The conduct of every member after the newest decision.
fn member_records(engine: &Engine) -> Vec<MemberRecord> {
    let (state, validators) = (engine.state(), engine.validators());
    let banned: Vec<NodeId> = state.banned(validators).collect();
    validators
        .ids()
        .map(|id| MemberRecord {
            id,
            reputation: state.reputation(id),
            banned: banned.contains(&id),
        })
        .collect()
}

impl Snapshot {
    pub(super) fn of(engine: &Engine, key: &PublicKey) -> Self {
        let validators = Arc::clone(engine.validators());
        Self {
            own: validators.by_key(key).map(|member| member.id),
            role: engine.role(),
            view: engine.view(),
            active: engine.is_active(),
            want: engine.want(),
            leader: engine.leader(),
            sequence: engine.executed(),
            chain_hash: engine.chain_hash(),
            time_ms: engine.time_ms(),
            stable: engine.stable(),
            member_records: member_records(engine),
            recent: VecDeque::new(),
            sizes: engine.sizes(),
            admission: engine.admission(),
            full: Vec::new(),
            peers: BTreeMap::new(),
            freshness: Freshness::default(),
            ahead_ms: 0,
            clock_is_off: false,
            finality_ms: VecDeque::new(),
            left_behind: engine.left_behind(),
            join_blocked: None,
            progress: Progress::default(),
            validators,
        }
    }

    /// Takes over the changes of a turn. Returns whether the members' records on the chain changed.
    pub(super) fn take(&mut self, engine: &Engine, key: &PublicKey) -> bool {
        let mut judged = false;
        if self.sequence != engine.executed() || self.validators.epoch != engine.epoch() {
            let member_records = member_records(engine);
            judged = member_records != self.member_records;
            self.member_records = member_records;
        }
        if self.validators.epoch != engine.epoch() {
            self.validators = Arc::clone(engine.validators());
            self.own = self.validators.by_key(key).map(|member| member.id);
            let validators = &self.validators;
            self.peers.retain(|id, _| validators.position(*id).is_some());
        }
        if engine.is_active() && !self.active {
            tracing::info!(
                view = engine.view().0,
                executed = engine.executed().0,
                "the view is active"
            );
        }
        self.progress.observe(engine);
        self.role = engine.role();
        self.view = engine.view();
        self.active = engine.is_active();
        self.want = engine.want();
        self.leader = engine.leader();
        self.sequence = engine.executed();
        self.freshness.advance(self.sequence);
        self.chain_hash = engine.chain_hash();
        self.time_ms = engine.time_ms();
        self.stable = engine.stable();
        self.sizes = engine.sizes();
        self.admission = engine.admission();
        self.full = engine.full_members().collect();
        self.left_behind = engine.left_behind();
        let was_blocked = std::mem::replace(&mut self.join_blocked, engine.join_blocked());
        if was_blocked.is_none()
            && let Some(reason) = self.blocked_join()
        {
            tracing::warn!("{reason}");
        }
        judged
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.validators.epoch
    }

    pub(super) fn executed(&mut self, sequence: Sequence, chain_hash: Hash) {
        self.recent.push_back((sequence, chain_hash));
        while self.recent.len() as u64 > RECENT {
            self.recent.pop_front();
        }
    }

    pub(super) fn measured(&mut self, finality_ms: f64) {
        self.finality_ms.push_back(finality_ms);
        if self.finality_ms.len() > MEASURED {
            self.finality_ms.pop_front();
        }
    }

    /// Notes a member's heartbeat.
    pub(super) fn heard(&mut self, from: NodeId, status: &Status) {
        if self.validators.position(from).is_some() {
            let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
            let clock_offset_ms = signed(unix_ms()).saturating_sub(signed(status.clock_ms));
            self.peers.insert(
                from,
                Heard {
                    executed: status.executed,
                    signs: status.signs,
                    at: Instant::now(),
                    clock_offset_ms,
                },
            );
            self.ahead_ms = self.clock_offset_ms().unwrap_or(0);
            self.observe_quorum();
        }
    }

    /// Returns [`Self::clock_offset_ms`], and logs an alarm when it becomes large.
    pub(super) fn watch_clock(&mut self) -> Option<i64> {
        let offset_ms = self.clock_offset_ms()?;
        self.ahead_ms = offset_ms;
        let bound = if self.clock_is_off { CLOCK_GOOD_MS } else { CLOCK_ALARM_MS };
        let is_off = offset_ms.unsigned_abs() > bound;
        if is_off != self.clock_is_off {
            self.clock_is_off = is_off;
            if is_off {
                tracing::warn!(
                    offset_ms,
                    "this machine's clock differs from the other validators' clocks; synchronise \
                     it with NTP"
                );
            } else {
                tracing::info!(
                    offset_ms,
                    "this machine's clock agrees with the other validators' clocks again"
                );
            }
        }
        Some(offset_ms)
    }

    /// This node's clock less the median clock of all members heard lately, this node included.
    fn clock_offset_ms(&self) -> Option<i64> {
        let lately = self.peers.values().filter(|heard| heard.is_recent());
        let mut offsets: Vec<i64> = lately.map(|heard| heard.clock_offset_ms).chain([0]).collect();
        offsets.sort_unstable();
        // With an even number, the one of the middle two that is nearer to this clock counts.
        let middle = [offsets.get((offsets.len() - 1) / 2), offsets.get(offsets.len() / 2)];
        middle.into_iter().flatten().copied().min_by_key(|offset| offset.unsigned_abs())
    }

    /// The time by which a decision now would judge payloads. It does not depend on this machine's
    /// clock.
    pub(super) fn judged_by_ms(&self) -> u64 {
        unix_ms().saturating_add_signed(self.ahead_ms.saturating_neg()).max(self.time_ms)
    }

    fn finality_p99_ms(&self) -> Option<f64> {
        let mut sorted: Vec<f64> = self.finality_ms.iter().copied().collect();
        sorted.sort_by(f64::total_cmp);
        sorted.get((sorted.len() * 99).div_ceil(100).saturating_sub(1)).copied()
    }

    /// Members heard of lately; this node, if it is one, among them.
    pub(super) fn participating(&self) -> usize {
        let heard = self.peers.values().filter(|heard| heard.is_recent()).count();
        heard + usize::from(self.own.is_some())
    }

    /// Whether the node votes, or has executed what a correct member reported.
    pub(super) fn has_caught_up(&self) -> bool {
        let Quorum { q, w, .. } = self.validators.quorum();
        let known = believed(self.peers.values().map(|heard| heard.executed.0), w);
        let is_voting = self.own.is_some() && self.role == engine::Role::Validator;
        is_voting || (self.peers.len() >= q && known <= Some(self.sequence.0))
    }

    fn is_banned(&self, id: NodeId) -> bool {
        self.member_records.iter().any(|record| record.id == id && record.banned)
    }

    /// Whether this node puts payloads into its lane, at once or after the check of its signatures.
    pub(super) fn may_seal(&self) -> bool {
        let may_sign = !matches!(self.role, engine::Role::Learner | engine::Role::Stale);
        may_sign && self.own.is_none_or(|own| !self.is_banned(own))
    }

    /// The reason why the ledger refuses payloads for lack of disk space, if it does.
    pub(super) fn shortage(&self) -> Option<String> {
        (self.admission != Admission::All).then(|| {
            let full = self.full.iter().filter_map(|id| self.validators.member(*id));
            format!(
                "a decision needs {} validators with disk space, and less than storage.reserve_mb \
                 is free on {}: enlarge their volumes",
                self.validators.quorum().q,
                Vec::from_iter(full.map(|member| member.name.as_str())).join(", ")
            )
        })
    }

    /// Whether a member can vote: it was heard lately, and may sign. A ban takes no votes away.
    fn votes(&self, id: NodeId) -> bool {
        if Some(id) == self.own {
            matches!(self.role, engine::Role::Validator)
        } else {
            self.peers.get(&id).is_some_and(|heard| heard.signs && heard.is_recent())
        }
    }

    /// How many members can vote.
    pub(super) fn voters(&self) -> usize {
        self.validators.ids().filter(|id| self.votes(*id)).count()
    }

    /// The reason why the node is not ready, or nothing.
    ///
    /// What too few members tell is part of a reason and never one by itself: a liar could
    /// otherwise make every node look unready.
    pub(super) fn hindrance(&self, node: &NodeFacts) -> Option<String> {
        let Quorum { n, q, .. } = self.validators.quorum();
        if self.join_blocked.is_some() && self.role != engine::Role::Stale {
            return self.blocked_join();
        }
        if self.role == engine::Role::Checking
            && let Some(lost) = self.progress.lost_records()
        {
            return Some(lost);
        }
        match self.role {
            engine::Role::Learner => {
                let (epoch, key) = (self.epoch(), node.key.fingerprint());
                let fix = "that is normal while it joins or its key is rotated; it follows the \
                           chain and votes once a reconfiguration names this key";
                return Some(format!(
                    "key {key} is not among the {n} validators of epoch {epoch}: {fix}{}",
                    self.lacking()
                ));
            }
            engine::Role::Stale => {
                let fix = "replace this validator by one with a new key";
                return Some(format!(
                    "this volume is an older copy: it lacks signatures of this node's key, so the \
                     key never votes again; {fix}"
                ));
            }
            engine::Role::Checking if n > 1 => {
                let (needed, silent, lacking) = (q - 1, self.silent(), self.lacking());
                return Some(format!(
                    "checking its newest signatures with the other validators; {needed} responses \
                     are needed{silent}{lacking}"
                ));
            }
            engine::Role::Checking | engine::Role::Validator => {}
        }
        if self.own.is_some_and(|own| self.is_banned(own)) {
            return Some(format!(
                "validator {} is banned by evidence in the chain, and its vertices no longer \
                 count; replace it by one with a new key",
                node.name
            ));
        }
        let off_ms = self.clock_offset_ms().unwrap_or(0);
        if off_ms.unsigned_abs() > CLOCK_UNUSABLE_MS {
            return Some(format!(
                "this machine's clock is {off_ms} ms off the other validators' clocks, and at most \
                 {CLOCK_UNUSABLE_MS} ms are usable: payloads would count as early or expired; set \
                 it by NTP"
            ));
        }
        if let Some(leap) = self.progress.clock_leap() {
            return Some(leap);
        }
        let voters = self.voters();
        if voters < q && n > 1 {
            return Some(format!(
                "{voters} of {n} validators can vote and a decision needs {q}; {}{}",
                self.missing(),
                self.lacking()
            ));
        }
        let behind = self.decisions_behind()?;
        Some(format!("catching up: {behind} decisions behind the others"))
    }

    /// Notes how far a weak quorum had come when this node last heard a quorum. Without a quorum it
    /// cannot tell whether the others are down or decide without it.
    fn observe_quorum(&mut self) {
        let Quorum { q, w, .. } = self.validators.quorum();
        let mut heard_at: Vec<Instant> = self.peers.values().map(|heard| heard.at).collect();
        heard_at.extend(self.own.map(|_| Instant::now()));
        heard_at.sort_unstable();
        let Some(quorum_heard_at) = heard_at.into_iter().nth_back(q - 1) else { return };

        let executed = self.peers.values().map(|heard| heard.executed.0);
        let reached = believed(executed.chain(self.own.map(|_| self.sequence.0)), w);
        self.freshness.observe(reached.map_or(self.sequence, Sequence), quorum_heard_at);
        self.freshness.advance(self.sequence);
    }

    /// Whether the node may lack a record that a weak quorum had two seconds ago.
    pub(super) fn may_be_behind(&self) -> bool {
        let is_alone = self.validators.quorum().n == 1 && self.own.is_some();
        !is_alone && self.freshness.is_behind(Instant::now())
    }

    /// The last time at which the node is known to have had all records, in Unix milliseconds.
    pub(super) fn current_at_ms(&self) -> Option<u64> {
        let lag = self.freshness.lag(Instant::now())?;
        Some(self.judged_by_ms().saturating_sub(u64::try_from(lag.as_millis()).ok()?))
    }

    /// How far a correct member is ahead, if that is more than the usual delay.
    fn decisions_behind(&self) -> Option<u64> {
        let w = self.validators.quorum().w;
        let known = believed(self.peers.values().map(|heard| heard.executed.0), w);
        Some(known?.saturating_sub(self.sequence.0)).filter(|behind| *behind > CAUGHT_UP)
    }

    /// Names the members that are silent while this node starts, and what to check. QUIC's first
    /// packets have 1,200 bytes and, over IPv6, headers of 48 bytes. They are never fragmented, so
    /// the network has to let packets of this size pass.
    fn silent(&self) -> String {
        let heard = |id: &NodeId| self.peers.get(id).is_some_and(Heard::is_recent);
        let members = self.validators.members.iter();
        let silent = members.filter(|member| Some(member.id) != self.own && !heard(&member.id));
        let silent: Vec<&str> = silent.map(|member| member.name.as_str()).collect();
        if silent.is_empty() {
            return String::new();
        }
        format!(
            "; silent: {}; if they run, let UDP pass between all nodes at network.quic_port (9001 \
             by default), in packets of 1248 bytes",
            silent.join(", ")
        )
    }

    /// Why this node does not join from a snapshot although it needs one, and how to allow it.
    fn blocked_join(&self) -> Option<String> {
        let (first, next) = (self.join_blocked?, self.sequence.next());
        Some(format!(
            "this node needs record {next}, but other validators have pruned the records before \
             {first}; it has no retention limit, so it keeps its own records and does not join \
             from a snapshot, which would delete them; unless another validator still has record \
             {next}, copy this node's volume if you need its records, then run `kubectl creto \
             rejoin`, or set storage.max_replay to 1 and restart it \
             (docs/how-to/retention.md, \"Rejoin from a snapshot\")"
        ))
    }

    /// What a person can do for a node that lacks records which nobody that it hears has.
    fn lacking(&self) -> String {
        let Some(first) = self.left_behind else { return String::new() };
        let (next, epoch) = (self.sequence.next(), self.epoch());
        format!(
            "; this node needs record {next}, and the reachable validators of epoch {epoch} keep \
             none before {first}; if the others have left permanently, run `kubectl creto \
             rejoin`, or set storage.max_replay to 1 and restart this node: it then gives up its \
             records for a certified snapshot"
        )
    }

    /// The members that do not vote, each with the reason.
    fn missing(&self) -> String {
        let others = self.validators.members.iter().filter(|member| Some(member.id) != self.own);
        let missing = others.filter(|member| !self.votes(member.id)).map(|member| {
            let heard = self.peers.get(&member.id);
            let why = match heard.filter(|heard| heard.is_recent()) {
                None => "silent",
                Some(_) => "stale, or still checking its own signatures",
            };
            format!("{} is {why}", member.name)
        });
        missing.collect::<Vec<_>>().join(", ")
    }

    fn members(&self) -> Vec<MemberStatus> {
        let members = self.validators.members.iter().zip(&self.member_records);
        members
            .map(|(member, record)| MemberStatus {
                name: member.name.clone(),
                node_id: member.id.0,
                key_fingerprint: member.key.fingerprint().to_string(),
                reputation: record.reputation,
                banned: record.banned,
            })
            .collect()
    }

    pub(super) fn status(&self, node: &NodeFacts, connected: &[(NodeId, bool)]) -> NodeStatus {
        let hindrance = self.hindrance(node);
        let connected = |id: NodeId| connected.iter().any(|(peer, both)| *peer == id && *both);
        let others = self.validators.members.iter().filter(|member| Some(member.id) != self.own);
        let quorum = self.validators.quorum();
        let members = self.members();
        NodeStatus {
            name: node.name.clone(),
            node_id: self.own.map(|id| id.0),
            key_fingerprint: node.key.fingerprint().to_string(),
            role: match self.role {
                engine::Role::Learner => Role::Learner,
                engine::Role::Checking => Role::Checking,
                engine::Role::Validator => Role::Validator,
                engine::Role::Stale => Role::Stale,
            },
            chain_id: Some(node.chain_id.to_string()),
            epoch: self.epoch().0,
            view: self.view.0,
            active: self.active,
            want: self.want.0,
            leader: self.validators.member(self.leader).map(|member| member.name.clone()),
            sequence: self.sequence.0,
            chain_hash: self.chain_hash.to_string(),
            time_ms: self.time_ms,
            clock_ms: Some(unix_ms()),
            stable: self.stable.0,
            first: 0,
            quorum: Some(QuorumStatus {
                members: quorum.n as u32,
                required: quorum.q as u32,
                fault_tolerance: quorum.f as u32,
            }),
            suspected: members
                .iter()
                .filter(|m| m.reputation < cretoai_types::FULL_REPUTATION)
                .map(|m| m.name.clone())
                .collect(),
            members,
            peers: others
                .map(|member| {
                    let heard = self.peers.get(&member.id);
                    PeerStatus {
                        name: member.name.clone(),
                        connected: connected(member.id),
                        sequence: heard.map_or(0, |heard| heard.executed.0),
                        last_seen_ms: heard.map(|heard| millis(&heard.at)),
                    }
                })
                .collect(),
            guests: Vec::new(),
            nat: None,
            recent: self
                .recent
                .iter()
                .map(|(s, hash)| RecentRecord { sequence: s.0, chain_hash: hash.to_string() })
                .collect(),
            finality_p99_ms: self.finality_p99_ms(),
            gateway: None,
            config: None,
            version: VERSION.to_owned(),
            protocol: (cretoai_types::PROTOCOL > 1).then_some(cretoai_types::PROTOCOL),
            storage_low: false,
            ready: hindrance.is_none(),
            waiting_for: hindrance
                .or_else(|| self.progress.warning())
                .unwrap_or_else(|| NOT_WAITING.to_owned()),
            waiting_ms: self.progress.stalled_ms(),
        }
    }
}

/// What a node waits for if it is ready and has no warning.
pub(crate) const NOT_WAITING: &str = "nothing: it is a caught-up validator with a quorum";

fn millis(since: &Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use cretoai_control::keys::SecretKey;
    use cretoai_types::{AdminPolicy, FULL_REPUTATION, FaultModel, Member, PROTOCOL, Parameters};

    fn key(n: u8) -> PublicKey {
        SecretKey::from_seed(&[n; 32]).unwrap().public_key().clone()
    }

    fn member(id: u32) -> Member {
        Member { id: NodeId(id), name: format!("node-{id}"), key: key(id as u8), since: Epoch(0) }
    }

    /// Node 0 of four, all of which are heard and may sign.
    fn setting() -> (Snapshot, NodeFacts) {
        let validators = Validators {
            epoch: Epoch(0),
            members: (0..4).map(member).collect(),
            next_id: NodeId(4),
            admins: AdminPolicy::one(key(9)),
            fault_model: FaultModel::Byzantine,
            parameters: Parameters::default(),
            protocol: PROTOCOL,
            first: 0,
        };
        let record = |id| MemberRecord { id, reputation: FULL_REPUTATION, banned: false };
        let mut snapshot = Snapshot {
            own: Some(NodeId(0)),
            role: engine::Role::Validator,
            view: View(0),
            active: true,
            want: View(0),
            leader: NodeId(0),
            sequence: Sequence(5),
            chain_hash: Hash::ZERO,
            time_ms: 0,
            stable: Sequence(0),
            member_records: (0..4).map(NodeId).map(record).collect(),
            recent: VecDeque::new(),
            sizes: Sizes::default(),
            admission: Admission::All,
            full: Vec::new(),
            peers: BTreeMap::new(),
            freshness: Freshness::default(),
            ahead_ms: 0,
            clock_is_off: false,
            finality_ms: VecDeque::new(),
            left_behind: None,
            join_blocked: None,
            progress: Progress::default(),
            validators: Arc::new(validators),
        };
        for id in 1..4 {
            says(&mut snapshot, id, true, unix_ms());
        }
        (snapshot, NodeFacts { name: "node-0".into(), key: key(0), chain_id: Hash::ZERO })
    }

    fn says(snapshot: &mut Snapshot, id: u32, signs: bool, clock_ms: u64) {
        let status = Status {
            epoch: Epoch(0),
            view: View(0),
            active: true,
            want: View(0),
            signs,
            executed: Sequence(5),
            chain_hash: Hash::ZERO,
            stable: Sequence(0),
            voted: None,
            acknowledged: vec![],
            clock_ms,
        };
        snapshot.heard(NodeId(id), &status);
    }

    #[test]
    fn only_members_that_can_vote_make_a_quorum() {
        let (mut snapshot, facts) = setting();
        assert_eq!((snapshot.voters(), snapshot.hindrance(&facts)), (4, None));
        says(&mut snapshot, 1, false, unix_ms());
        assert_eq!((snapshot.voters(), snapshot.hindrance(&facts)), (3, None));
        says(&mut snapshot, 2, false, unix_ms());
        let told = snapshot.hindrance(&facts).unwrap();
        assert!(told.contains("2 of 4 validators can vote and a decision needs 3"), "{told}");
        assert!(told.contains("node-1 is stale") && told.contains("node-2 is stale"), "{told}");
        assert_eq!(snapshot.participating(), 4, "all of them are heard");
    }

    #[test]
    fn node_may_be_behind_until_it_has_heard_a_quorum() {
        let (mut snapshot, _) = setting();
        for (own, peers) in [(Some(NodeId(0)), 1..3), (None, 1..4)] {
            snapshot.own = own;
            snapshot.peers.clear();
            snapshot.freshness = Freshness::default();
            for peer in peers {
                assert!(snapshot.may_be_behind());
                says(&mut snapshot, peer, true, unix_ms());
            }
            assert!(!snapshot.may_be_behind());
        }
    }

    #[test]
    fn node_is_behind_if_a_weak_quorum_has_one_more_record() {
        for (peers_ahead, is_behind) in [(1, false), (2, true)] {
            let (mut snapshot, _) = setting();
            snapshot.freshness = Freshness::default();
            for heard in snapshot.peers.values_mut().take(peers_ahead) {
                heard.executed = snapshot.sequence.next();
            }
            says(&mut snapshot, 3, true, unix_ms());
            assert_eq!(snapshot.may_be_behind(), is_behind, "{peers_ahead} are ahead");
        }
    }

    #[test]
    fn heartbeats_of_a_minority_keep_no_node_current() {
        let (mut snapshot, _) = setting();
        snapshot.freshness = Freshness::default();
        let long_ago = Instant::now() - std::time::Duration::from_secs(3);
        snapshot.peers.values_mut().for_each(|heard| heard.at = long_ago);
        says(&mut snapshot, 1, true, unix_ms());
        assert!(snapshot.may_be_behind());

        snapshot.freshness = Freshness::default();
        says(&mut snapshot, 2, true, unix_ms());
        assert!(!snapshot.may_be_behind());
    }

    #[test]
    fn a_banned_validator_counts_where_a_decision_needs_its_vote() {
        let (mut snapshot, facts) = setting();
        snapshot.member_records[2].banned = true;
        snapshot.peers.remove(&NodeId(3));
        assert_eq!((snapshot.voters(), snapshot.hindrance(&facts)), (3, None));
    }

    #[test]
    fn a_node_that_begins_names_the_members_that_no_packet_comes_from() {
        let (mut snapshot, facts) = setting();
        snapshot.role = engine::Role::Checking;
        let told = snapshot.hindrance(&facts).unwrap();
        assert!(told.ends_with("2 responses are needed"), "{told}");
        snapshot.peers.remove(&NodeId(2));
        let told = snapshot.hindrance(&facts).unwrap();
        assert!(told.contains("silent: node-2;") && told.contains("UDP"), "{told}");
    }

    #[test]
    fn a_node_whose_records_nobody_has_says_what_to_do_unless_it_has_a_quorum() {
        let (mut snapshot, facts) = setting();
        snapshot.left_behind = Some(Sequence(100));
        assert_eq!(snapshot.hindrance(&facts), None, "a liar may say so");
        snapshot.peers.retain(|id, _| *id == NodeId(3));
        for role in [engine::Role::Validator, engine::Role::Checking, engine::Role::Learner] {
            snapshot.role = role;
            let told = snapshot.hindrance(&facts).unwrap();
            assert!(told.contains("needs record 6") && told.contains("none before 100"), "{told}");
            assert!(told.contains("storage.max_replay"), "{told}");
        }
    }

    #[test]
    fn payloads_are_judged_by_most_clocks_and_not_by_this_machine_s() {
        let (mut snapshot, _) = setting();
        let near = |snapshot: &Snapshot, ms: u64| snapshot.judged_by_ms().abs_diff(ms) < 5_000;
        assert!(near(&snapshot, unix_ms()));
        // One liar moves nothing.
        says(&mut snapshot, 1, true, unix_ms() + 900_000);
        assert!(near(&snapshot, unix_ms()));
        for ahead in [120_000_i64, -40_000] {
            let theirs = unix_ms().saturating_add_signed(ahead);
            (1..4).for_each(|id| says(&mut snapshot, id, true, theirs));
            assert!(near(&snapshot, theirs), "{ahead}");
        }
        // The next turn notices that nobody is heard any more.
        snapshot.peers.clear();
        snapshot.watch_clock();
        assert!(near(&snapshot, unix_ms()));
        snapshot.time_ms = unix_ms() + 60_000;
        assert!(near(&snapshot, unix_ms() + 60_000), "never before the chain");
    }

    #[test]
    fn a_banned_node_and_one_whose_clock_is_far_off_are_not_ready() {
        let (mut snapshot, facts) = setting();
        for id in 1..4 {
            says(&mut snapshot, id, true, unix_ms() - CLOCK_UNUSABLE_MS - 1_000);
        }
        let told = snapshot.hindrance(&facts).unwrap();
        assert!(told.contains("clock") && told.contains("NTP"), "{told}");
        let (mut snapshot, facts) = setting();
        snapshot.member_records[0].banned = true;
        assert!(snapshot.hindrance(&facts).unwrap().contains("is banned"));
    }

    #[test]
    fn a_node_whose_lane_does_not_advance_takes_no_payloads() {
        let (mut snapshot, _) = setting();
        assert!(snapshot.may_seal());
        for role in [engine::Role::Learner, engine::Role::Stale] {
            snapshot.role = role;
            assert!(!snapshot.may_seal());
        }
        let (mut snapshot, _) = setting();
        snapshot.member_records[0].banned = true;
        assert!(!snapshot.may_seal());
    }
}
