//! Which change of the validators is ordered next, and what the others wait for.
//!
//! - One change at a time. Each ends an epoch.
//! - No change is ordered unless a quorum of the validators *after* it takes part now: otherwise
//!   the chain would stop for good, because only the chain itself can change its validators.
//! - A node joins only once it follows the chain, and one at a time: the next node joins when the
//!   one before takes part.
//! - A validator that lost its volume, or whose volume is an older copy, is replaced before others
//!   join or leave. Its old key never counts again.
//! - No validator leaves while another one backfills, because it may hold the last copy.
//! - While several owners are signing a change, no other change takes its place.
//! - Validators leave from the highest ordinal down. If that one's leaving would stop the chain,
//!   another surplus one goes first.
//! - In a chain of several owners, nobody removes the validators of another owner, unless that owner
//!   is to leave the chain. In a chain of one owner, validators that this owner does not run leave.

use crate::{
    account::History,
    planted,
    roll::{MAX_LAG, Member, RollCall, described},
};
use cretoai_types::{FaultModel, NodeId, PublicKey, Quorum, owner_of};
use std::collections::BTreeMap;

/// A pod of ours whose key is no validator's: it was attested in this look.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newcomer {
    /// The key with which it would join.
    pub key: PublicKey,
    /// The epoch that it follows, once it has the genesis.
    pub epoch: Option<u64>,
    /// The newest sequence that it executed.
    pub sequence: u64,
}

/// The validators that there should be.
#[derive(Clone, Debug)]
pub struct Wanted<'a> {
    /// How many validators: those of the pods with the lowest ordinals.
    pub count: usize,
    /// The epoch whose validators the roll calls.
    pub epoch: u64,
    /// The validator with whose joining that epoch began, if it began so.
    pub joined: Option<NodeId>,
    /// Attested pods that are no validators, by ordinal.
    pub newcomers: &'a BTreeMap<usize, Newcomer>,
    /// Whether a validator that lost its volume is replaced without a person.
    pub replaces: bool,
    /// Whether a validator that broke the protocol is replaced without a person.
    pub replaces_suspects: bool,
    /// The change that several owners are signing.
    pub signing: Option<Task>,
    /// Whether validators that are no pods belong to the chain: those of other owners, or those on
    /// machines outside of Kubernetes.
    pub is_shared: bool,
    /// The other owner who is to leave the chain.
    pub expels: Option<&'a str>,
}

/// One change of the validators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// The pod of this ordinal becomes a validator.
    Add(usize),
    /// The pod of this ordinal takes the place of the validator with this id, whose pod it is.
    Replace(NodeId, usize),
    /// The validator with this id leaves.
    Remove(NodeId),
}

/// Why a change is not ordered now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// Nothing is known about a divided chain.
    #[error(
        "validators report conflicting chain hashes at sequence {0}; compare the nodes' \
        records first"
    )]
    Divided(u64),
    /// Too few validators report the epoch that is proven.
    #[error("too few validators report epoch {0} yet")]
    Epoch(u64),
    /// The node is not attested yet.
    #[error("its node is not attested yet")]
    NotAttested,
    /// The node copies the chain.
    #[error("its node is syncing the chain ({at} of {head} sequences)")]
    Behind {
        /// The newest sequence that it executed.
        at: u64,
        /// The newest sequence that is agreed on.
        head: u64,
    },
    /// The validator that joined last has not taken part yet.
    #[error("{0}, which joined last, is not participating yet")]
    Joining(String),
    /// A validator that stays has not copied all older records yet.
    #[error("{0} is still copying older records ({1}%)")]
    Backfilling(String, u8),
    /// A backfill gave up records that only the leaving validator has.
    #[error(
        "only {0} has the oldest records; replace a validator that misses them, which copies them \
        again, or give them up with `kubectl creto replace --force {0}`"
    )]
    OnlyCopy(String),
    /// A person decides about lost volumes.
    #[error(
        "its volume is new or an older copy; restore the original volume, or set \
        spec.remediation.lostVolume to Replace"
    )]
    ByHand,
    /// The chain would stop.
    #[error(
        "{needed} of {size} validators would then have to participate, but only {up} are up; bring \
         these back first: {missing}"
    )]
    TooFew {
        /// How many validators there would be.
        size: usize,
        /// How many of them would have to take part.
        needed: usize,
        /// How many of them take part now.
        up: usize,
        /// The others, each with the reason.
        missing: String,
    },
}

impl Obstacle {
    /// Whether only a person, or the return of absent validators, takes it away.
    #[must_use]
    pub const fn blocks(&self) -> bool {
        matches!(self, Self::Divided(_) | Self::OnlyCopy(_) | Self::ByHand | Self::TooFew { .. })
    }
}

/// The changes among the validators that are due.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outlook {
    /// The change to order now.
    pub order: Option<Task>,
    /// The other changes that are wanted, each with what it waits for.
    pub waits: Vec<(Task, Obstacle)>,
}

/// Compares the validators with what there is to be.
#[must_use]
pub fn outlook(roll: &RollCall, wanted: &Wanted<'_>) -> Outlook {
    let mut outlook = Outlook::default();
    let tasks = tasks(roll, wanted);
    let signing = wanted.signing.filter(|task| tasks.contains(task));
    for task in tasks {
        let is_next = outlook.order.is_none() && signing.is_none_or(|signing| signing == task);
        match hindrance(roll, wanted, task) {
            None if is_next => outlook.order = Some(task),
            // It has its turn in the next epoch.
            None => {}
            Some(obstacle) => outlook.waits.push((task, obstacle)),
        }
    }
    outlook
}

/// The changes that are wanted, the most urgent first.
fn tasks(roll: &RollCall, wanted: &Wanted<'_>) -> Vec<Task> {
    let stays = |ordinal: usize| ordinal < wanted.count;
    let replaced = roll.members.iter().filter_map(|member| {
        let ordinal = member.ordinal.filter(|ordinal| stays(*ordinal))?;
        wanted.newcomers.contains_key(&ordinal).then_some(Task::Replace(member.id, ordinal))
    });
    let missing = (0..wanted.count).filter(|ordinal| roll.at(*ordinal).is_none()).map(Task::Add);
    let is_surplus = |member: &&Member| match member.ordinal {
        Some(ordinal) => !stays(ordinal),
        None => !wanted.is_shared || wanted.expels == Some(owner_of(&member.name)),
    };
    let mut surplus: Vec<&Member> = roll.members.iter().filter(is_surplus).collect();
    surplus.sort_by_key(|member| std::cmp::Reverse(member.ordinal));
    replaced
        .chain(missing)
        .chain(surplus.into_iter().map(|member| Task::Remove(member.id)))
        .collect()
}

/// Why a change is not ordered now.
fn hindrance(roll: &RollCall, wanted: &Wanted<'_>, task: Task) -> Option<Obstacle> {
    if let Some(sequence) = roll.agreement.divided_at {
        return Some(Obstacle::Divided(sequence));
    }
    if roll.agreement.term.as_ref().is_none_or(|term| term.epoch != wanted.epoch) {
        return Some(Obstacle::Epoch(wanted.epoch));
    }
    let joins = match task {
        Task::Add(ordinal) | Task::Replace(_, ordinal) => Some(ordinal),
        Task::Remove(_) => None,
    };
    if let Some(ordinal) = joins {
        let Some(newcomer) = wanted.newcomers.get(&ordinal) else {
            return Some(Obstacle::NotAttested);
        };
        if let Task::Replace(id, _) = task {
            let suspected = roll.member(id).is_some_and(|member| member.suspected);
            let is_allowed = wanted.replaces || (wanted.replaces_suspects && suspected);
            if !is_allowed {
                return Some(Obstacle::ByHand);
            }
        }
        let head = roll.agreement.head.as_ref().map_or(0, |head| head.sequence);
        let follows = newcomer.epoch == Some(wanted.epoch)
            && newcomer.sequence.saturating_add(MAX_LAG) >= head;
        if !follows && !planted!(BehindJoins) {
            return Some(Obstacle::Behind { at: newcomer.sequence, head });
        }
    }
    if let Task::Add(_) = task
        && let Some(last) = wanted.joined.and_then(|id| roll.member(id))
        && !last.votes()
        && !planted!(JoiningIgnored)
    {
        return Some(Obstacle::Joining(last.name.clone()));
    }
    let (goes, joins) = match task {
        Task::Add(_) => (None, 1),
        Task::Replace(id, _) => (Some(id), 1),
        Task::Remove(id) => (Some(id), 0),
    };
    // The volume of a validator that is replaced is gone already.
    too_few(roll, goes, joins).or_else(|| backfilling(roll, goes.filter(|_| joins == 0)?))
}

/// Whether `own` has older records than all `others`, one of which failed to backfill.
#[must_use]
pub fn is_only_copy(own: History, others: &[History]) -> bool {
    let Some(oldest) = own.first else { return false };
    others.iter().any(|it| it.is_truncated)
        && others.iter().all(|it| it.first.is_none_or(|first| first > oldest))
}

/// Whether another validator may still need the records of the one that `goes`.
///
/// A backfill waits for absent validators, and a Byzantine one can stall it. Those may therefore
/// go, provided that a validator with all their records stays.
#[must_use]
pub fn backfilling(roll: &RollCall, goes: NodeId) -> Option<Obstacle> {
    let stay = || roll.ours().filter(|member| member.id != goes && !member.suspected);
    let leaving = roll.member(goes)?;
    let Some((member, percent)) = stay().find_map(|it| Some((it, it.history.backfill_percent?)))
    else {
        let others: Vec<_> = stay().map(|it| it.history).collect();
        // A Byzantine validator could claim the last copy forever.
        let must_stay = leaving.serves_history()
            && !leaving.suspected
            && is_only_copy(leaving.history, &others);
        return must_stay.then(|| Obstacle::OnlyCopy(leaving.name.clone()));
    };
    // The records of a validator that runs elsewhere are not known, and it keeps its volume.
    let oldest = if leaving.is_ours() { leaving.history.first.unwrap_or(1) } else { u64::MAX };
    let has_copy = stay().filter(|it| it.serves_history()).any(|it| {
        it.history.backfill_percent.is_none()
            && it.history.first.is_some_and(|first| first <= oldest)
    });
    let is_unreliable = leaving.suspected || !leaving.serves_history();
    let may_go = is_unreliable && (has_copy || planted!(LastCopyLeaves));
    (!may_go && !planted!(BackfillIgnored))
        .then(|| Obstacle::Backfilling(member.name.clone(), percent))
}

/// Whether too few of the validators take part now once this one is gone, and so many have joined
/// that follow the chain.
#[must_use]
pub fn too_few(roll: &RollCall, goes: Option<NodeId>, joins: usize) -> Option<Obstacle> {
    let stay = || roll.members.iter().filter(|member| Some(member.id) != goes);
    let counts =
        |member: &&Member| (member.votes() && !member.suspected) || planted!(AbsentCountsAfter);
    let size = stay().count() + joins;
    let needed = if planted!(OldQuorumSuffices) {
        roll.quorum.q.min(size)
    } else {
        Quorum::of_protocol(size, FaultModel::Byzantine, roll.protocol).q
    };
    let up = stay().filter(counts).count() + joins;
    if up >= needed {
        return None;
    }
    let missing = stay().filter(|member| !counts(member)).map(|member| {
        if member.suspected { format!("{} (suspected)", member.name) } else { described(member) }
    });
    Some(Obstacle::TooFew { size, needed, up, missing: missing.collect::<Vec<_>>().join(", ") })
}
