//! Plans the next membership change of the validators (the nodes that vote) that run on machines
//! outside of Kubernetes, as listed in `spec.members.external`: one joins, gets another key, or
//! leaves.
//!
//! The operator contacts none of these machines. The validators let a new one copy the chain as a
//! learner, and forward the reconfiguration that adds it to its node, which has to consent.
//!
//! Invariants: a change is submitted only if a quorum of the resulting validators participates now.
//! The next machine joins only once the previous one participates, because whatever keeps one from
//! voting, such as a firewall, may affect them all.
//!
//! A reconfiguration is the signed change that the chain executes, and it starts a new epoch. A
//! learner copies the chain without a vote. A quorum is the number of validators that a decision
//! needs. The chain accepts each key only once, so a key that has left never returns.

use super::step::{Reconfiguration, ReconfigurationKind};
use crate::{
    cluster::{
        members::{Candidate, MemberState, Participation},
        view::{ClusterView, Report},
    },
    nodes::Contact,
};
use cretoai_roster::{
    epoch::ProvenEpoch,
    membership::{WaitReason, backfilling, too_few},
};
use cretoai_types::{Change, GenesisMember, Member, NodeId, PublicKey};

/// The next change, and the machines that are not validators yet.
#[derive(Default)]
pub(super) struct Next {
    /// The reconfiguration, if it can be submitted now.
    pub(super) order: Option<Reconfiguration>,
    /// Why the first waiting change waits, or empty if none does. Only a person, or the return of
    /// absent validators, ends the wait.
    pub(super) waits: String,
    /// The machines that are to join under a new name.
    pub(super) candidates: Vec<Candidate>,
}

/// A change that the spec asks for.
struct DesiredChange {
    change: Change,
    /// A human-readable description of the effect.
    description: String,
    /// The reason why it waits, if it does.
    waits: Option<String>,
    /// The validators to submit it to, starting with those that can forward it to the machine.
    recipients: Vec<Contact>,
}

/// Returns the listed machines whose keys belong to no validator.
fn non_validators<'a>(
    view: &'a ClusterView,
    epoch: &ProvenEpoch,
) -> impl Iterator<Item = &'a GenesisMember> {
    view.cluster
        .external
        .iter()
        .filter(move |machine| epoch.validators.by_key(&machine.key).is_none())
}

/// Returns the keys of the machines that may copy the chain.
pub(super) fn learners(view: &ClusterView, epoch: &ProvenEpoch) -> impl Iterator<Item = PublicKey> {
    non_validators(view, epoch)
        .filter(move |machine| !view.is_key_used(&machine.key))
        .map(|machine| machine.key.clone())
}

/// Returns true if `validator` reports that the machine's node is connected to copy the chain.
fn is_connected_to(view: &ClusterView, validator: &Contact, machine: &GenesisMember) -> bool {
    let ordinal = view.cluster.names.ordinal(&validator.pod);
    let report = ordinal.and_then(|ordinal| view.reports.get(&ordinal));
    let key = machine.key.fingerprint().to_string();
    // `guests` has the key fingerprints of the connected nodes that are no validators.
    matches!(report, Some(Report::Status(status)) if status.guests.contains(&key))
}

/// Returns the change that adds the machine, or replaces the key that the chain has for its name.
fn joins(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    mut recipients: Vec<Contact>,
    machine: &GenesisMember,
) -> DesiredChange {
    let GenesisMember { name, key, .. } = machine;
    let mut members = epoch.validators.members.iter();
    let (change, description) = match members.find(|member| member.name == *name) {
        Some(member) => (
            Change::Replace { id: member.id, key: key.clone() },
            format!("{name} gets another key, and its old one never votes again"),
        ),
        None => (
            Change::Add { name: name.clone(), key: key.clone() },
            format!("{name} becomes a validator"),
        ),
    };

    // Connected validators sort first, because only they can forward the change to the machine.
    recipients.sort_by_key(|validator| !is_connected_to(view, validator, machine));
    let is_connected =
        recipients.first().is_some_and(|validator| is_connected_to(view, validator, machine));
    let waits = if view.is_key_used(key) {
        Some(
            "its key was a validator's before and never votes again; restart its node, which then \
             generates a new key, and put that into spec.members.external",
        )
    } else if is_connected {
        None
    } else {
        Some(
            "no local node is connected to it; start it with `cretoai-node run --learner` and the \
             genesis of this chain",
        )
    };
    DesiredChange { change, description, waits: waits.map(str::to_string), recipients }
}

/// Returns the change that removes `member`.
fn leaves(recipients: Vec<Contact>, member: &Member) -> DesiredChange {
    let description = format!("{} leaves the validators", member.name);
    DesiredChange { change: Change::Remove { id: member.id }, description, waits: None, recipients }
}

/// Returns why `change` is not safe yet. `joined` is the validator that joined last.
fn unmet_rule(
    participation: &Participation,
    change: &Change,
    joined: Option<NodeId>,
) -> Option<String> {
    // Which validator leaves, and how many join. The last arm is for `Add`.
    let (removed, added) = match change {
        Change::Replace { id, .. } => (Some(*id), 1),
        Change::Remove { id } => (Some(*id), 0),
        _ => (None, 1),
    };

    // A machine joins only once the previous one votes, unless it is that very one, joining again.
    if added > 0
        && removed != joined
        && let Some(previous) = joined.and_then(|id| participation.member(id))
        && !previous.votes()
    {
        return Some(WaitReason::Joining(previous.name.clone()).to_string());
    }

    // A quorum has to participate after the change.
    if let Some(wait_reason) = too_few(participation, removed, added) {
        return Some(wait_reason.to_string());
    }

    // A validator that leaves may hold records that another one has not copied yet.
    let Change::Remove { id } = change else { return None };
    backfilling(participation, *id).map(|wait_reason| wait_reason.to_string())
}

/// Returns the next change that `spec.members.external` asks for.
///
/// `recipients` are the validators that respond. `joined` is the validator whose joining started
/// the current epoch, the period since the last reconfiguration.
pub(super) fn next(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    participation: &Participation,
    recipients: &[Contact],
    joined: Option<NodeId>,
) -> Next {
    let cluster = &view.cluster;
    let mut next = Next::default();

    // The list applies only to a chain of one owner. Without `spec.members`, the planning of the
    // pods removes validators that are not pods. And if only an earlier epoch is known
    // (`lacks_epochs`), a machine may have become a validator since.
    let has_list = cluster.spec.members.is_some() && cluster.spec.owners().is_none();
    if !has_list || view.lacks_epochs() {
        return next;
    }

    let is_listed = |name: &str| cluster.external.iter().any(|machine| machine.name == name);
    let members = epoch.validators.members.iter();
    let surplus = members
        .filter(|member| cluster.names.ordinal(&member.name).is_none() && !is_listed(&member.name))
        .map(|member| leaves(recipients.to_vec(), member));
    // While it builds the changes, this also lists each new machine as a candidate for the status.
    let joining = non_validators(view, epoch).map(|machine| {
        let desired = joins(view, epoch, recipients.to_vec(), machine);
        if matches!(desired.change, Change::Add { .. }) {
            let is_connected = desired.waits.is_none();
            let syncing = || Some("its node is syncing the chain".to_string());
            next.candidates.push(Candidate {
                name: machine.name.clone(),
                state: if is_connected { MemberState::Learner } else { MemberState::Unreachable },
                message: desired.waits.clone().or_else(syncing),
                fingerprint: Some(machine.key.fingerprint().to_string()),
                sequence: None,
                version: None,
            });
        }
        desired
    });
    let desired: Vec<DesiredChange> = joining.chain(surplus).collect();

    // The first change that need not wait is chosen, so joins go before removals.
    for DesiredChange { change, description, waits, recipients } in desired {
        if let Some(reason) = waits.or_else(|| unmet_rule(participation, &change, joined)) {
            if next.waits.is_empty() {
                next.waits = format!("before {description}: {reason}");
            }
            continue;
        }

        next.order = Some(Reconfiguration {
            epoch: epoch.validators.epoch,
            change: ReconfigurationKind::Change(change),
            validators: recipients,
            description,
            signed: None,
        });
        break;
    }
    next
}
