//! Validators on machines outside of Kubernetes (`spec.members.external`): which of them joins,
//! gets another key or leaves next.
//!
//! The operator speaks to none of these machines. The validators let a new one copy the chain, and
//! pass the order by which it joins on to its node, which has to agree.
//!
//! The rules: no change is ordered unless a quorum of the validators after it takes part now, and
//! the next machine joins only once the one before takes part. What keeps one from voting, such as
//! a firewall, may keep them all.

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

/// The next change, and the machines that are no validators yet.
#[derive(Default)]
pub(super) struct Next {
    /// The order of that change, if it can be given now.
    pub(super) order: Option<Reconfiguration>,
    /// The reason why the first of the others waits, in one sentence; empty if none waits. Only a
    /// person, or the return of absent validators, lets it go on.
    pub(super) waits: String,
    /// The machines that are to join under a new name.
    pub(super) candidates: Vec<Candidate>,
}

/// A change that the spec asks for.
struct DesiredChange {
    change: Change,
    /// Its effect, for people.
    description: String,
    /// The reason why it waits, if it does.
    waits: Option<String>,
    /// The validators that take its order, those first that can pass it on.
    takers: Vec<Contact>,
}

/// The machines whose keys are no validators'.
fn waiting<'a>(
    view: &'a ClusterView,
    epoch: &ProvenEpoch,
) -> impl Iterator<Item = &'a GenesisMember> {
    view.cluster.external.iter().filter(move |one| epoch.validators.by_key(&one.key).is_none())
}

/// The keys of the machines that may copy the chain.
pub(super) fn learners(view: &ClusterView, epoch: &ProvenEpoch) -> impl Iterator<Item = PublicKey> {
    waiting(view, epoch).filter(move |one| !view.is_key_used(&one.key)).map(|one| one.key.clone())
}

/// Whether the node of a machine is connected to a validator, to copy the chain.
fn hears(view: &ClusterView, validator: &Contact, machine: &GenesisMember) -> bool {
    let ordinal = view.cluster.names.ordinal(&validator.pod);
    let report = ordinal.and_then(|ordinal| view.reports.get(&ordinal));
    let key = machine.key.fingerprint().to_string();
    matches!(report, Some(Report::Status(status)) if status.guests.contains(&key))
}

/// The machine joins, or its new key takes the place of the one that the chain knows.
fn joins(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    mut takers: Vec<Contact>,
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
    takers.sort_by_key(|one| !hears(view, one, machine));
    let is_heard = takers.first().is_some_and(|one| hears(view, one, machine));
    let waits = if view.is_key_used(key) {
        Some(
            "its key was a validator's before and never votes again; restart its node, which then \
             generates a new key, and put that into spec.members.external",
        )
    } else if is_heard {
        None
    } else {
        Some(
            "no local node is connected to it; start it with `cretoai-node run --learner` and the \
             genesis of this chain",
        )
    };
    DesiredChange { change, description, waits: waits.map(str::to_string), takers }
}

/// The validator leaves.
fn leaves(takers: Vec<Contact>, member: &Member) -> DesiredChange {
    let description = format!("{} leaves the validators", member.name);
    DesiredChange { change: Change::Remove { id: member.id }, description, waits: None, takers }
}

/// The next change that `spec.members.external` asks for. `takers` are the validators that answer,
/// and `joined` is the one with whose joining the epoch began.
pub(super) fn next(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    participation: &Participation,
    takers: &[Contact],
    joined: Option<NodeId>,
) -> Next {
    let (cluster, mut next) = (&view.cluster, Next::default());
    // Without the list, the validators that are no pods leave as surplus ones. And a machine that
    // is no validator in an earlier epoch may be one by now.
    let is_listing = cluster.spec.members.is_some() && cluster.spec.owners().is_none();
    if !is_listing || view.lacks_epochs() {
        return next;
    }
    let is_listed = |name: &str| cluster.external.iter().any(|one| one.name == name);
    let members = epoch.validators.members.iter();
    let surplus = members
        .filter(|one| cluster.names.ordinal(&one.name).is_none() && !is_listed(&one.name))
        .map(|member| leaves(takers.to_vec(), member));
    let joining = waiting(view, epoch).map(|machine| {
        let desired = joins(view, epoch, takers.to_vec(), machine);
        if matches!(desired.change, Change::Add { .. }) {
            let is_heard = desired.waits.is_none();
            let copies = || Some("its node is syncing the chain".to_string());
            next.candidates.push(Candidate {
                name: machine.name.clone(),
                state: if is_heard { MemberState::Learner } else { MemberState::Unreachable },
                message: desired.waits.clone().or_else(copies),
                fingerprint: Some(machine.key.fingerprint().to_string()),
                sequence: None,
                version: None,
            });
        }
        desired
    });
    let desired: Vec<DesiredChange> = joining.chain(surplus).collect();
    for DesiredChange { change, description, waits, takers } in desired {
        let (goes, joins) = match &change {
            Change::Replace { id, .. } => (Some(*id), 1),
            Change::Remove { id } => (Some(*id), 0),
            _ => (None, 1),
        };
        // One that has to join again does not wait for itself.
        let last = joined.filter(|id| joins > 0 && goes != Some(*id));
        let last = last.and_then(|id| participation.member(id)).filter(|last| !last.votes());
        let joining = last.map(|last| WaitReason::Joining(last.name.clone()));
        let history = || backfilling(participation, goes.filter(|_| joins == 0)?);
        let lacks = || {
            joining
                .or_else(|| too_few(participation, goes, joins))
                .or_else(history)
                .map(|it| it.to_string())
        };
        if let Some(why) = waits.or_else(lacks) {
            if next.waits.is_empty() {
                next.waits = format!("before {description}: {why}");
            }
            continue;
        }
        next.order = Some(Reconfiguration {
            epoch: epoch.validators.epoch,
            change: ReconfigurationKind::Change(change),
            validators: takers,
            description,
            signed: None,
        });
        break;
    }
    next
}
