//! Decides which change of the validators is submitted next, and what the other changes wait for.
//!
//! A validator, or member, is a node that votes, and a decision needs a quorum of them. An epoch is
//! a period with fixed validators. A node that joins goes through these stages:
//!
//! 1. It is attested: it proves which pod it runs in and which key it holds.
//! 2. It follows the chain without a vote, until it is near the head, the newest agreed record.
//! 3. The change is submitted to the chain, and the node votes from the next epoch on.
//! 4. It backfills: it copies the older records from its peers.
//!
//! A chain may have several owners, each of whom runs some of the validators. They sign each change
//! before it is submitted. Our own validators are pods of a StatefulSet, and so have an ordinal.
//! Records are numbered by their sequence. The rules:
//!
//! - One change is made at a time. Each ends an epoch.
//! - No change is submitted unless a quorum of the validators *after* it participates now.
//!   Otherwise the chain would stop for good, because only the chain itself can change its
//!   validators.
//! - A node joins only once it follows the chain, and once the one that joined before it
//!   participates.
//! - A validator that lost its volume, or whose volume is an older copy, is replaced before others
//!   join or leave. Its old key never counts again.
//! - No validator leaves while another one backfills, because it may hold the last copy.
//! - While several owners are signing a change, no other change supersedes it.
//! - Validators leave from the highest ordinal down. If the removal of the highest would stop the
//!   chain, another surplus one goes first.
//! - In a chain of several owners, nobody removes the validators of another owner, unless that
//!   owner is to leave the chain. In a chain of one owner, validators that this owner does not run
//!   leave.
//!
//! A member is suspected if the chain holds proof that it broke the protocol. `planted!(..)` is
//! false outside of mutation tests, so read it as `false`.

use crate::{
    participation::{MAX_LAG, Member, Participation, described},
    planted,
    report::History,
};
use cretoai_types::{FaultModel, NodeId, PublicKey, Quorum, owner_of};
use std::collections::BTreeMap;

/// A node of ours whose key is no validator's. Its key and pod were verified (attested) in this
/// poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinCandidate {
    /// The key with which it would join.
    pub key: PublicKey,
    /// The epoch that it follows, once it has the genesis.
    pub epoch: Option<u64>,
    /// The newest sequence that it executed.
    pub sequence: u64,
}

/// The validators that there should be.
#[derive(Clone, Debug)]
pub struct DesiredMembership<'a> {
    /// The number of validators. They run in the pods with the lowest ordinals.
    pub count: usize,
    /// The epoch whose validators were polled.
    pub epoch: u64,
    /// The validator that joined at the start of that epoch, if one did.
    pub joined: Option<NodeId>,
    /// Attested pods that are no validators, by ordinal.
    pub joining_nodes: &'a BTreeMap<usize, JoinCandidate>,
    /// Whether a validator that lost its volume is replaced without a person.
    pub replaces: bool,
    /// Whether a validator that broke the protocol is replaced without a person.
    pub replaces_suspects: bool,
    /// The change that several owners are signing.
    pub signing: Option<MembershipChange>,
    /// Whether validators that are no pods belong to the chain: those of other owners, or those on
    /// machines outside of Kubernetes.
    pub is_shared: bool,
    /// The other owner who is to leave the chain.
    pub expels: Option<&'a str>,
}

/// One change of the validators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// The pod of this ordinal becomes a validator.
    Add(usize),
    /// The pod of this ordinal, which has a new key, replaces its former validator with this id.
    Replace(NodeId, usize),
    /// The validator with this id leaves.
    Remove(NodeId),
}

/// Why a change is not submitted now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WaitReason {
    /// The chain is divided: the validators report conflicting records at this sequence, so nothing
    /// about it is believed.
    #[error(
        "validators report conflicting chain hashes at sequence {0}; compare the nodes' \
        records first"
    )]
    Divided(u64),
    /// Too few validators confirm that this epoch, the newest that the operator knows, is current.
    #[error("too few validators report epoch {0} yet")]
    Epoch(u64),
    /// The node is not attested yet.
    #[error("its node is not attested yet")]
    NotAttested,
    /// The node is still copying the chain.
    #[error("its node is syncing the chain ({at} of {head} sequences)")]
    Behind {
        /// The newest sequence that it executed.
        at: u64,
        /// The newest sequence that is agreed on.
        head: u64,
    },
    /// The validator that joined last does not participate yet.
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
    NeedsManualReplacement,
    /// The chain would stop.
    #[error(
        "{needed} of {size} validators would then have to participate, but only {up} are up; bring \
         these back first: {missing}"
    )]
    TooFew {
        /// How many validators there would be.
        size: usize,
        /// How many of them would have to participate.
        needed: usize,
        /// How many of them participate now.
        up: usize,
        /// The others, each with the reason.
        missing: String,
    },
}

impl WaitReason {
    /// Returns true if only a person, or the return of absent validators, can end the wait.
    #[must_use]
    pub const fn blocks(&self) -> bool {
        matches!(
            self,
            Self::Divided(_)
                | Self::OnlyCopy(_)
                | Self::NeedsManualReplacement
                | Self::TooFew { .. }
        )
    }
}

/// The changes among the validators that are due.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingChanges {
    /// The change to submit now.
    pub order: Option<MembershipChange>,
    /// The changes that cannot be submitted yet, each with what it waits for.
    pub waits: Vec<(MembershipChange, WaitReason)>,
}

/// Compares the validators with the desired ones, and picks the most urgent change that is safe
/// now.
#[must_use]
pub fn pending_changes(
    participation: &Participation,
    desired: &DesiredMembership<'_>,
) -> PendingChanges {
    let mut pending_changes = PendingChanges::default();
    let changes = desired_changes(participation, desired);
    // A change that is being signed holds the others back only while it is still desired.
    let signing = desired.signing.filter(|change| changes.contains(change));

    for change in changes {
        let is_next =
            pending_changes.order.is_none() && signing.is_none_or(|signing| signing == change);
        match reason_to_wait(participation, desired, change) {
            None if is_next => pending_changes.order = Some(change),
            // The change is safe, but another one goes first. It has its turn in a later epoch.
            None => {}
            Some(wait_reason) => pending_changes.waits.push((change, wait_reason)),
        }
    }
    pending_changes
}

/// Returns the changes that lead to the desired validators, the most urgent first.
fn desired_changes(
    participation: &Participation,
    desired: &DesiredMembership<'_>,
) -> Vec<MembershipChange> {
    let stays = |ordinal: usize| ordinal < desired.count;
    let replaced = participation.members.iter().filter_map(|member| {
        let ordinal = member.ordinal.filter(|ordinal| stays(*ordinal))?;
        // A joining node in a validator's own pod means that the pod has another key now.
        let has_new_key = desired.joining_nodes.contains_key(&ordinal);
        if has_new_key { Some(MembershipChange::Replace(member.id, ordinal)) } else { None }
    });

    let missing = (0..desired.count)
        .filter(|ordinal| participation.at(*ordinal).is_none())
        .map(MembershipChange::Add);

    // A member without an ordinal is no pod of ours. Its name tells which owner runs it.
    let is_surplus = |member: &&Member| match member.ordinal {
        Some(ordinal) => !stays(ordinal),
        None => !desired.is_shared || desired.expels == Some(owner_of(&member.name)),
    };
    let mut surplus: Vec<&Member> = participation.members.iter().filter(is_surplus).collect();
    surplus.sort_by_key(|member| std::cmp::Reverse(member.ordinal));

    replaced
        .chain(missing)
        .chain(surplus.into_iter().map(|member| MembershipChange::Remove(member.id)))
        .collect()
}

/// Returns why a change must wait, or `None` if it is safe now.
fn reason_to_wait(
    participation: &Participation,
    desired: &DesiredMembership<'_>,
    change: MembershipChange,
) -> Option<WaitReason> {
    if let Some(sequence) = participation.agreement.divided_at {
        return Some(WaitReason::Divided(sequence));
    }
    // The term is the epoch and leader that enough nodes agree on. If its epoch is another one, the
    // polled validators may not be the current ones.
    if participation.agreement.term.as_ref().is_none_or(|term| term.epoch != desired.epoch) {
        return Some(WaitReason::Epoch(desired.epoch));
    }

    let joining_ordinal = match change {
        MembershipChange::Add(ordinal) | MembershipChange::Replace(_, ordinal) => Some(ordinal),
        MembershipChange::Remove(_) => None,
    };
    if let Some(ordinal) = joining_ordinal
        && let Some(reason) = joining_node_waits(participation, desired, change, ordinal)
    {
        return Some(reason);
    }

    // Nodes are added one by one: the validator that joined last has to vote first.
    if let MembershipChange::Add(_) = change
        && let Some(last) = desired.joined.and_then(|id| participation.member(id))
        && !last.votes()
        && !planted!(JoiningIgnored)
    {
        return Some(WaitReason::Joining(last.name.clone()));
    }

    let (leaving_id, joins) = match change {
        MembershipChange::Add(_) => (None, 1),
        MembershipChange::Replace(id, _) => (Some(id), 1),
        MembershipChange::Remove(id) => (Some(id), 0),
    };
    if let Some(reason) = too_few(participation, leaving_id, joins) {
        return Some(reason);
    }

    // Only a removal can lose records. The volume of a validator that is replaced is gone already.
    match change {
        MembershipChange::Remove(id) => backfilling(participation, id),
        MembershipChange::Add(_) | MembershipChange::Replace(..) => None,
    }
}

/// Returns why the node in pod `ordinal` cannot join by `change` yet. It must be attested, and must
/// follow the chain closely. A replacement also needs the permission of the spec.
fn joining_node_waits(
    participation: &Participation,
    desired: &DesiredMembership<'_>,
    change: MembershipChange,
    ordinal: usize,
) -> Option<WaitReason> {
    let Some(joining_node) = desired.joining_nodes.get(&ordinal) else {
        return Some(WaitReason::NotAttested);
    };
    if let MembershipChange::Replace(id, _) = change {
        let suspected = participation.member(id).is_some_and(|member| member.suspected);
        let is_allowed = desired.replaces || (desired.replaces_suspects && suspected);
        if !is_allowed {
            return Some(WaitReason::NeedsManualReplacement);
        }
    }

    let head = participation.agreement.head.as_ref().map_or(0, |head| head.sequence);
    let follows = joining_node.epoch == Some(desired.epoch)
        && joining_node.sequence.saturating_add(MAX_LAG) >= head;
    if !follows && !planted!(BehindJoins) {
        return Some(WaitReason::Behind { at: joining_node.sequence, head });
    }
    None
}

/// Returns true if `own` has older records than all `others`, one of which failed to backfill.
#[must_use]
pub fn is_only_copy(own: History, others: &[History]) -> bool {
    // `first` is the sequence of a node's oldest record. `is_truncated` says that its backfill
    // ended because no peer supplied the records before that.
    let Some(oldest) = own.first else { return false };
    others.iter().any(|other| other.is_truncated)
        && others.iter().all(|other| other.first.is_none_or(|first| first > oldest))
}

/// Returns a reason to wait if another validator may still need the records of `leaving_id`.
///
/// As a rule, nobody leaves during a backfill. But an absent or Byzantine validator could stall the
/// backfill forever, so such a validator may leave if one with all its records stays.
#[must_use]
pub fn backfilling(participation: &Participation, leaving_id: NodeId) -> Option<WaitReason> {
    let staying =
        || participation.ours().filter(|member| member.id != leaving_id && !member.suspected);
    let leaving = participation.member(leaving_id)?;
    let Some((member, percent)) =
        staying().find_map(|member| Some((member, member.history.backfill_percent?)))
    else {
        // Nobody backfills, so the validator stays only if it has the last copy of some records.
        let others: Vec<_> = staying().map(|member| member.history).collect();
        // A suspected validator is not believed, because it could claim the last copy forever.
        let must_stay = leaving.serves_history()
            && !leaving.suspected
            && is_only_copy(leaving.history, &others);
        return must_stay.then(|| WaitReason::OnlyCopy(leaving.name.clone()));
    };

    // `oldest` is the sequence back to which a staying validator must have the records. If the
    // leaving one's oldest record is unknown, that is 1, the first of the chain. A validator that
    // runs elsewhere keeps its volume, so `u64::MAX` lets any finished copy suffice.
    let oldest = if leaving.is_ours() { leaving.history.first.unwrap_or(1) } else { u64::MAX };
    let has_copy = staying().filter(|member| member.serves_history()).any(|member| {
        member.history.backfill_percent.is_none()
            && member.history.first.is_some_and(|first| first <= oldest)
    });
    let is_unreliable = leaving.suspected || !leaving.serves_history();
    let may_go = is_unreliable && (has_copy || planted!(LastCopyLeaves));
    (!may_go && !planted!(BackfillIgnored))
        .then(|| WaitReason::Backfilling(member.name.clone(), percent))
}

/// Returns a reason to wait if too few validators would participate after a change, in which
/// `leaving_id` leaves and `joins` nodes join. Those are assumed to follow the chain already.
#[must_use]
pub fn too_few(
    participation: &Participation,
    leaving_id: Option<NodeId>,
    joins: usize,
) -> Option<WaitReason> {
    let staying = || participation.members.iter().filter(|member| Some(member.id) != leaving_id);
    let counts =
        |member: &&Member| (member.votes() && !member.suspected) || planted!(AbsentCountsAfter);

    let size = staying().count() + joins;
    // The quorum after the change follows from the new size and the chain's protocol version.
    let needed = if planted!(OldQuorumSuffices) {
        participation.quorum.q.min(size)
    } else {
        Quorum::of_protocol(size, FaultModel::Byzantine, participation.protocol).q
    };
    let up = staying().filter(counts).count() + joins;
    if up >= needed {
        return None;
    }

    let missing = staying().filter(|member| !counts(member)).map(|member| {
        if member.suspected { format!("{} (suspected)", member.name) } else { described(member) }
    });
    Some(WaitReason::TooFew { size, needed, up, missing: missing.collect::<Vec<_>>().join(", ") })
}
