//! Validators that join, leave or take the place of lost ones.
//!
//! The rules of which change comes next stand in [`cretoai_roster::membership`]. What stands here
//! turns them into steps: a new pod gets the genesis as a learner, the validators let it copy the
//! chain, and one order at a time makes it a validator. The pod of a validator that left is taken
//! away by the StatefulSet once the others have proven that they go on without it; its volume is
//! marked before, and its key never votes again. A node that starts on such a volume, or on an
//! older copy, makes itself a fresh key.
//!
//! One of several owners may have no validator left, or none yet. Its new node then copies the
//! chain from the other owners' validators, and hands in the order by which it becomes one.

use super::{
    byzantine, external, owners, protocol, rejoin, rotation, signatures,
    step::{Reconfiguration, ReconfigurationKind, Removal, Step},
    volumes,
};
use crate::{
    cluster::{
        members::{Candidate, MemberState, Participation, candidates},
        view::{AdminKey, ClusterView, GenesisConfigMap, JoiningNode, Report},
    },
    nodes::Contact,
    spec::control_address,
};
use cretoai_crds::{Byzantine, LostVolume};
use cretoai_roster::{
    budget::Budget,
    epoch::ProvenEpoch,
    membership::{self, DesiredMembership, MembershipChange, PendingChanges, WaitReason},
};
use cretoai_types::{Change, Member, NodeId, SignedGenesis};
use std::{collections::BTreeMap, sync::Arc};

/// Nodes that copy the chain at a time: the validators serve no more guests.
const LEARNERS: usize = 4;

/// Changes among the validators.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Membership {
    /// The present change in one sentence; empty if there is none.
    pub progress: String,
    /// Whether only a person, or the return of absent validators, lets it go on.
    pub blocked: bool,
    /// Whether so many validators lost their keys that the chain can never decide a change again.
    pub lost: bool,
    /// Pods and machines outside of Kubernetes that are to become validators and are none yet.
    pub candidates: Vec<Candidate>,
    /// The request of another owner for this owner's signature, if there is one.
    pub signature_request: Option<String>,
    /// The way to a higher protocol version, if all validators speak one.
    pub protocol: Option<String>,
}

impl Membership {
    /// Notes that the present change waits for signatures of other owners.
    fn wait(&mut self, for_owners: Option<String>) {
        if let Some(why) = for_owners {
            self.progress = format!("{}; {why}", self.progress);
            self.blocked = true;
        }
    }
}

/// The steps towards the validators that the spec asks for.
pub(super) fn steps(
    view: &ClusterView,
    genesis: &Arc<SignedGenesis>,
    budget: &Budget<'_>,
) -> (Vec<Step>, Membership) {
    let (participation, now_ms) = (budget.participation, budget.now_ms);
    let Some(epoch) = view.epoch.as_deref() else { return Default::default() };
    let mut steps = marks(view, epoch);
    let marked = steps.is_empty();
    steps.extend(rejoin::steps(view, &validators(view, epoch)));
    let joining_nodes = joining_nodes(view);
    let remediation = &view.cluster.spec.remediation;
    let replaces = remediation.lost_volume == LostVolume::Replace;
    let replaces_suspects = remediation.byzantine == Byzantine::Replace;
    // Where a person decides, a new volume stays as it is. One whose key was a validator's is not
    // new: its node was away, and has to learn that its epoch ended.
    let taught = joining_nodes.iter().filter(|(ordinal, (_, joining_node))| {
        let member = participation.at(**ordinal);
        replaces
            || view.is_key_used(&joining_node.key)
            || member.is_none_or(|member| replaces_suspects && member.suspected)
    });
    steps.extend(teach(view, epoch, genesis, taught.map(|(_, joining_node)| joining_node), now_ms));
    let number = epoch.validators.epoch;
    let fresh =
        joining_nodes.iter().filter(|(_, (_, joining_node))| !view.is_key_used(&joining_node.key));
    let facts = fresh.map(|(ordinal, (_, joining_node))| {
        let status = &joining_node.status;
        let facts = membership::JoinCandidate {
            key: joining_node.key.clone(),
            epoch: status.chain_id.as_ref().map(|_| status.epoch),
            sequence: status.sequence,
        };
        (*ordinal, facts)
    });
    let opened_for = epoch.validators.members.iter().find(|member| member.since == number);
    let joined = opened_for.filter(|_| number.0 > 0).map(|member| member.id);
    let signing = signatures::signing(view, epoch, now_ms);
    let first = first_validator(view, epoch, &joining_nodes, replaces, signing);
    let is_first = first.is_some();
    let mut pending_changes = first.unwrap_or_else(|| {
        let desired = DesiredMembership {
            count: view.cluster.replicas,
            epoch: number.0,
            joined,
            joining_nodes: &facts.collect(),
            replaces,
            replaces_suspects,
            signing,
            // Machines outside of Kubernetes join and leave by `external`.
            is_shared: view.cluster.spec.members.is_some(),
            expels: owners::expelled(view, epoch),
        };
        membership::pending_changes(participation, &desired)
    });
    // A volume of somebody else holds up only the pods that would get it, and no other change.
    let pod_count = view.pod_count();
    pending_changes
        .waits
        .retain(|(task, _)| !matches!(task, MembershipChange::Add(at) if *at >= pod_count));
    let candidates = candidates(view, participation, now_ms);
    let mut membership = Membership {
        progress: progress(view, epoch, &candidates, &pending_changes),
        blocked: pending_changes.order.is_none()
            && pending_changes.waits.iter().any(|(_, why)| why.blocks()),
        lost: false,
        candidates,
        signature_request: None,
        protocol: protocol::offer(view, epoch),
    };
    if let Some(why) = loss(view, participation) {
        (membership.progress, membership.blocked, membership.lost) = (why, true, true);
        return (steps, membership);
    }
    // Its vote may be what the chain needs to decide. Then it comes before any order.
    let renewal = renewal(view, number.0, participation, replaces);
    let lives = decides(participation, epoch);
    if let Some(order) = new_admin(view, epoch) {
        membership.progress.clone_from(&order.description);
        membership.blocked = false;
        if !lives {
            membership.progress.push_str(", once the chain decides");
        }
        let ordered = lives && marked;
        steps.extend(ordered.then(|| Step::Reconfigure(Box::new(order))));
        steps.extend(renewal.filter(|_| !ordered || view.reconfiguration_failed));
        return (steps, membership);
    }
    // The volume of one that left is marked before the next one leaves.
    let mut ordered = false;
    if let Some(task) = pending_changes.order.filter(|_| marked && (lives || renewal.is_none())) {
        let order = order(view, epoch, &joining_nodes, task);
        let (step, waits) =
            order.map_or((None, None), |it| signatures::next_step(view, epoch, it, now_ms));
        ordered = waits.is_none();
        membership.wait(waits);
        // The others sign while the new node still copies the chain.
        let copies = behind(&joining_nodes, epoch, budget.known_head, task).filter(|_| is_first);
        if matches!(step, Some(Step::Reconfigure(_)))
            && let Some(copies) = copies
        {
            membership.progress = format!("{}; {copies}", membership.progress);
        } else {
            steps.extend(step);
        }
    }
    steps.extend(renewal.filter(|_| !ordered || view.reconfiguration_failed));
    let quiet = |steps: &[Step]| !steps.iter().any(|it| matches!(it, Step::ReplacePod { .. }));
    // A pod that is to join may wait for weeks, for a host or a quota, and holds up nothing else.
    let joins =
        pending_changes.waits.iter().all(|(task, _)| matches!(task, MembershipChange::Add(_)));
    let is_patient =
        pending_changes.order.is_none() && joins && view.cluster.spec.owners().is_none();
    let pods_blocked = membership.blocked;
    let pods = if is_patient { std::mem::take(&mut membership.progress) } else { String::new() };
    let outside = external::next(view, epoch, participation, &validators(view, epoch), joined);
    membership.candidates.extend(outside.candidates);
    // Pods come first. If these wait, perhaps a machine has to leave before they can go on.
    let is_next = pending_changes.order.is_none() && lives;
    if let Some(order) = outside.order.filter(|_| is_next) {
        (membership.progress, membership.blocked) = (order.description.clone(), false);
        if marked && quiet(&steps) {
            steps.push(Step::Reconfigure(Box::new(order)));
        }
    }
    if membership.progress.is_empty()
        && let Some(found) = byzantine::replacement(view, epoch, budget)
    {
        (membership.progress, membership.blocked) = (found.progress, found.blocked);
        steps.extend(found.step.filter(|_| marked && quiet(&steps)));
    }
    // Rotate keys only while no other change is under way. If other owners are already signing the
    // rotation of one key, continue with that one.
    let mut due = rotation::due(view, budget);
    let rotating = signatures::rotating(view, epoch, now_ms).filter(|id| due.contains(id));
    if let Some(id) = rotating {
        due = vec![id];
    }
    // An owner who is to leave has no validator any more by now.
    // A mistake in the spec is reported last, so that it blocks no key rotation.
    let desired = owners::desired(view, epoch);
    let mistake = desired.as_ref().err().cloned();
    if membership.progress.is_empty() && rotating.is_none() && mistake.is_none() {
        let may_order = marked && quiet(&steps);
        steps.extend(change(view, epoch, budget, may_order, desired, &mut membership));
    }
    if membership.progress.is_empty() && !due.is_empty() {
        let next = rotate(view, epoch, budget, &due);
        (membership.progress, membership.blocked) = (next.progress, next.blocked);
        let order = next.order.filter(|_| marked && quiet(&steps));
        let (step, waits) =
            order.map_or((None, None), |it| signatures::next_step(view, epoch, it, now_ms));
        membership.wait(waits);
        steps.extend(step);
    }
    if membership.progress.is_empty() {
        let (may_order, desired) = (marked && quiet(&steps), protocol::desired(view, epoch, lives));
        steps.extend(change(view, epoch, budget, may_order, desired, &mut membership));
        membership.blocked &= !protocol::waits_only_for_pods(view, epoch);
    }
    // A machine may be away for weeks, and holds up nothing else.
    if membership.progress.is_empty() && !outside.waits.is_empty() {
        (membership.progress, membership.blocked) = (outside.waits, true);
    }
    if membership.progress.is_empty()
        && let Some(fault) =
            mistake.or_else(|| volumes::foreign(view)).or_else(|| rotation::fault(view, epoch))
    {
        (membership.progress, membership.blocked) = (fault, true);
    }
    if membership.progress.is_empty() {
        membership.progress = pods;
    } else if !pods.is_empty() {
        membership.progress = format!("{pods}; {}", membership.progress);
        membership.blocked &= pods_blocked;
    }
    let (step, asked) = signatures::handle_signature_request(view, epoch, now_ms);
    steps.extend(step);
    membership.signature_request = asked;
    (steps, membership)
}

/// The order that exchanges the admin key, if the spec asks for that. It comes before all others,
/// because the operator cannot sign for the chain with a key that the chain does not know.
fn new_admin(view: &ClusterView, epoch: &ProvenEpoch) -> Option<Reconfiguration> {
    let AdminKey::Present { key, .. } = &view.admin_key else { return None };
    let exchanged = epoch.validators.admins.holds(key);
    (view.cluster.spec.keys.replaces_admin() && !exchanged).then(|| Reconfiguration {
        epoch: epoch.validators.epoch,
        change: ReconfigurationKind::NewAdmin(key.clone()),
        validators: validators(view, epoch),
        description: format!("{} becomes the admin key", key.fingerprint()),
        signed: None,
    })
}

/// Notes a change of the owners or of the protocol version, and returns its next step.
fn change(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    budget: &Budget<'_>,
    may_order: bool,
    desired: Result<Option<(String, ReconfigurationKind)>, String>,
    membership: &mut Membership,
) -> Option<Step> {
    let (told, change) = match desired {
        Ok(desired) => desired?,
        Err(waits) => {
            (membership.progress, membership.blocked) = (waits, true);
            return None;
        }
    };
    membership.progress.clone_from(&told);
    if !decides(budget.participation, epoch) {
        membership.progress.push_str(", once the chain decides");
        return None;
    }
    if !may_order {
        return None;
    }
    let order = Reconfiguration {
        epoch: epoch.validators.epoch,
        description: told,
        change,
        validators: validators(view, epoch),
        signed: None,
    };
    let (step, waits) = signatures::next_step(view, epoch, order, budget.now_ms);
    membership.wait(waits);
    step
}

/// Whether the chain can decide and no newer epoch has begun. While an order waits, no pod is
/// replaced, so an order that the chain cannot execute would block the repair of the chain.
fn decides(participation: &Participation, epoch: &ProvenEpoch) -> bool {
    let term = participation.agreement.term.as_ref();
    participation.agreement.divided_at.is_none()
        && term.is_some_and(|term| term.epoch == epoch.validators.epoch.0)
        && participation.members.iter().filter(|member| member.votes()).count()
            >= participation.quorum.q
}

/// The reason why no order can ever give new keys to the validators that lost theirs, if the others
/// are no quorum.
fn loss(view: &ClusterView, participation: &Participation) -> Option<String> {
    let is_lost = |ordinal: usize, state: MemberState| match view.reports.get(&ordinal) {
        Some(Report::JoiningNode(joining_node)) => !view.is_key_used(&joining_node.key),
        _ => state == MemberState::Stale,
    };
    let lost =
        participation.ours().filter(|one| one.ordinal.is_some_and(|at| is_lost(at, one.state)));
    let lost: Vec<&str> = lost.map(|member| member.name.as_str()).collect();
    // In a later epoch they may have other keys, and the chain more validators. One of several
    // owners hears of it from its own validators alone.
    let is_known = view.cluster.spec.owners().is_none() || view.confirms_epoch(false);
    let is_known = is_known && !view.lacks_epochs();
    // An earlier backup lacks what became final since. Only a single owner can replace a chain.
    let spec = &view.cluster.spec;
    let way_out = if spec.members.is_none() && spec.backup.is_some() {
        "run `kubectl creto restore --lost-quorum`"
    } else if lost.len() < participation.members.len() {
        "make a backup of what the others have, and run `kubectl creto restore` and `resubmit`"
    } else {
        "restore a backup (`kubectl creto restore`)"
    };
    (is_known && participation.members.len() < participation.quorum.q + lost.len()).then(|| {
        format!(
            "the volumes of {} are new or older copies, so that their keys are lost, and without a \
             quorum nobody can replace these: restore the original volumes, or {way_out}",
            lost.join(", ")
        )
    })
}

/// The change by which one of several owners gets a validator while it has none: the owner is new,
/// or all of its validators lost their keys. Nobody here knows how the chain is. The owners who
/// sign the order do, and the chain carries it out only while the others are a quorum. They may
/// sign one for days, and no other takes its place while its node is away.
fn first_validator(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    joining_nodes: &BTreeMap<usize, (Contact, &JoiningNode)>,
    replaces: bool,
    signing: Option<MembershipChange>,
) -> Option<PendingChanges> {
    if view.cluster.spec.owners().is_none() || !validators(view, epoch).is_empty() {
        return None;
    }
    let members = &epoch.validators.members;
    let is_new = members.iter().all(|one| view.cluster.names.ordinal(&one.name).is_none());
    let fresh =
        joining_nodes.iter().filter(|(_, (_, joining_node))| !view.is_key_used(&joining_node.key));
    let tasks = fresh.filter_map(|(ordinal, (contact, _))| {
        let lost = members.iter().find(|member| member.name == contact.pod);
        let replaced = lost.map(|lost| MembershipChange::Replace(lost.id, *ordinal));
        replaced.or_else(|| is_new.then_some(MembershipChange::Add(*ordinal)))
    });
    let tasks: Vec<MembershipChange> = tasks.collect();
    let next = *tasks.first()?;
    let signing = signing.filter(|task| match task {
        MembershipChange::Replace(_, ordinal) => *ordinal < view.cluster.replicas,
        MembershipChange::Add(ordinal) => is_new && *ordinal < view.cluster.replicas,
        MembershipChange::Remove(_) => false,
    });
    let task = signing.unwrap_or(next);
    let wait_reason = if !tasks.contains(&task) {
        WaitReason::NotAttested
    } else if replaces || is_new {
        return Some(PendingChanges { order: Some(task), waits: Vec::new() });
    } else {
        WaitReason::NeedsManualReplacement
    };
    Some(PendingChanges { order: None, waits: vec![(task, wait_reason)] })
}

/// What a new node lacks of the chain, as far as this owner knew it.
fn behind(
    joining_nodes: &BTreeMap<usize, (Contact, &JoiningNode)>,
    epoch: &ProvenEpoch,
    head: u64,
    task: MembershipChange,
) -> Option<WaitReason> {
    let (MembershipChange::Add(ordinal) | MembershipChange::Replace(_, ordinal)) = task else {
        return None;
    };
    let status = &joining_nodes.get(&ordinal)?.1.status;
    let follows = status.chain_id.is_some()
        && status.epoch == epoch.validators.epoch.0
        && status.sequence >= head;
    (!follows).then_some(WaitReason::Behind { at: status.sequence, head })
}

/// How far the rotation of keys is.
struct NextKey {
    /// The order that gives the next validator a new key, if it can have one now.
    order: Option<Reconfiguration>,
    /// The sentence for the status.
    progress: String,
    /// Whether the rotation waits for a person.
    blocked: bool,
}

/// Chooses the next validator that gets a new key.
fn rotate(view: &ClusterView, epoch: &ProvenEpoch, budget: &Budget<'_>, due: &[NodeId]) -> NextKey {
    let left =
        format!("{} of {} keys are to be rotated", due.len(), budget.participation.ours().count());
    let waits = |progress, blocked| NextKey { order: None, progress, blocked };
    let id = match rotation::next(view, budget, due) {
        Ok(Some(id)) => id,
        Ok(None) => {
            let members = due.iter().filter_map(|id| budget.participation.member(*id));
            let names: Vec<&str> = members.map(|member| member.name.as_str()).collect();
            return waits(format!("{left}; missing: {}", names.join(", ")), false);
        }
        Err(denial) => return waits(format!("{left}; {denial}"), denial.blocks()),
    };
    let key = epoch.validators.member(id).map(|member| &member.key);
    let validators = validators(view, epoch);
    let contact = validators.iter().find(|contact| Some(&contact.key) == key).cloned();
    let order = contact.map(|contact| Reconfiguration {
        epoch: epoch.validators.epoch,
        description: format!("{} gets its next key", contact.pod),
        change: ReconfigurationKind::NewKey(id, contact),
        validators,
        signed: None,
    });
    let told = order.as_ref().map(|order| format!("; {}", order.description)).unwrap_or_default();
    NextKey { order, progress: format!("{left}{told}"), blocked: false }
}

/// Attested nodes that are no validators, where the spec asks for one.
fn joining_nodes(view: &ClusterView) -> BTreeMap<usize, (Contact, &JoiningNode)> {
    let desired = view.reports.iter().filter(|(ordinal, _)| **ordinal < view.cluster.replicas);
    desired
        .filter_map(|(ordinal, report)| {
            let Report::JoiningNode(joining_node) = report else { return None };
            let pod = view.pods.get(ordinal).filter(|pod| !pod.terminating)?;
            let contact = Contact {
                pod: pod.name.clone(),
                address: control_address(pod.ip?),
                key: joining_node.key.clone(),
            };
            Some((*ordinal, (contact, joining_node.as_ref())))
        })
        .collect()
}

/// The validators that answer.
pub(crate) fn validators(view: &ClusterView, epoch: &ProvenEpoch) -> Vec<Contact> {
    let members = epoch.validators.members.iter();
    members
        .filter_map(|member| {
            let ordinal = view.cluster.names.ordinal(&member.name)?;
            let Some(Report::Status(_)) = view.reports.get(&ordinal) else { return None };
            let address = control_address(view.pods.get(&ordinal)?.ip?);
            Some(Contact { pod: member.name.clone(), address, key: member.key.clone() })
        })
        .collect()
}

/// Gives new nodes the genesis, and lets them and those that run elsewhere copy the chain. The
/// validators forget after a while whom they let in, so they are told in every pass.
fn teach<'a>(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    genesis: &Arc<SignedGenesis>,
    joining_nodes: impl Iterator<Item = &'a (Contact, &'a JoiningNode)>,
    now_ms: u64,
) -> Vec<Step> {
    let (mut steps, mut learners) = (Vec::new(), Vec::new());
    for (contact, joining_node) in joining_nodes.take(LEARNERS) {
        if joining_node.status.chain_id.is_none() {
            steps.push(Step::PushGenesis {
                to: contact.clone(),
                genesis: Arc::clone(genesis),
                learner: true,
            });
        }
        learners.push(contact.key.clone());
    }
    learners.extend(signatures::learners(view, epoch, now_ms).into_iter().take(LEARNERS));
    learners.extend(external::learners(view, epoch).take(LEARNERS));
    let members = validators(view, epoch);
    if !learners.is_empty() && !members.is_empty() {
        steps.push(Step::AdmitLearners { members, learners });
    }
    steps
}

/// Notes which pods are validators, and marks the volumes of those that left. Only what `w`
/// validators confirm is noted.
fn marks(view: &ClusterView, epoch: &ProvenEpoch) -> Vec<Step> {
    if epoch.validators.epoch.0 == 0 || !view.confirms_epoch(false) {
        return Vec::new();
    }
    let members = view.validators();
    let mut steps = Vec::new();
    if let GenesisConfigMap::Present { genesis, validators, .. } = &view.genesis {
        // Without a note the members of the genesis count.
        let first = genesis.genesis.members.iter();
        let first = first.filter_map(|member| view.cluster.names.ordinal(&member.name));
        if validators.clone().unwrap_or_else(|| first.collect()) != members {
            steps.push(Step::NoteValidators(members.clone()));
        }
    }
    let left = epoch.left.iter().filter_map(|name| view.cluster.names.ordinal(name));
    let retired = left.filter_map(|ordinal| view.volumes.get(&ordinal)).filter(|one| !one.retired);
    let number = epoch.validators.epoch.0;
    steps.extend(
        retired.map(|one| Step::MarkVolume { claim: one.name.clone(), retired: Some(number) }),
    );
    let joined = members.iter().filter_map(|ordinal| view.volumes.get(ordinal));
    steps.extend(
        joined
            .filter(|one| one.retired)
            .map(|one| Step::MarkVolume { claim: one.name.clone(), retired: None }),
    );
    steps
}

/// The restart of the next node whose key can never vote again. The node takes its next key when it
/// starts, or else a fresh one. It is free to be taken away, also if its validator is to leave.
fn renewal(
    view: &ClusterView,
    epoch: u64,
    participation: &Participation,
    replaces: bool,
) -> Option<Step> {
    if participation.agreement.divided_at.is_some() {
        return None;
    }
    let is_key_used = |report: &Report| match report {
        Report::JoiningNode(joining_node) => {
            joining_node.status.epoch == epoch && view.is_key_used(&joining_node.key)
        }
        _ => false,
    };
    let spent = view.reports.iter().filter(|(_, report)| is_key_used(report)).map(|(at, _)| *at);
    let stale =
        participation.members.iter().filter(|one| replaces && one.state == MemberState::Stale);
    let mut ordinals = spent.chain(stale.filter_map(|one| one.ordinal));
    let stays = |at: usize| Some((at, view.pods.get(&at).filter(|pod| !pod.terminating)?));
    let (ordinal, pod) = ordinals.find_map(stays)?;
    Some(Step::ReplacePod {
        ordinal,
        pod: pod.name.clone(),
        uid: pod.uid.clone(),
        how: Removal::Delete,
        why: "its key can never vote again, and it starts with a fresh one",
        volume: None,
    })
}

fn order(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    joining_nodes: &BTreeMap<usize, (Contact, &JoiningNode)>,
    task: MembershipChange,
) -> Option<Reconfiguration> {
    let change = match task {
        MembershipChange::Add(ordinal) => {
            let (contact, _) = joining_nodes.get(&ordinal)?;
            let change = Change::Add { name: contact.pod.clone(), key: contact.key.clone() };
            ReconfigurationKind::Joins(change, contact.clone())
        }
        MembershipChange::Replace(id, ordinal) => {
            let (contact, _) = joining_nodes.get(&ordinal)?;
            ReconfigurationKind::Joins(
                Change::Replace { id, key: contact.key.clone() },
                contact.clone(),
            )
        }
        MembershipChange::Remove(id) => ReconfigurationKind::Change(Change::Remove { id }),
    };
    let mut takers = validators(view, epoch);
    // An owner without a validator has the new node hand the order in.
    if let (true, ReconfigurationKind::Joins(_, node)) = (takers.is_empty(), &change) {
        takers.push(node.clone());
    }
    Some(Reconfiguration {
        epoch: epoch.validators.epoch,
        description: describe(view, epoch, task),
        change,
        validators: takers,
        signed: None,
    })
}

/// The effect of a change, for people.
fn describe(view: &ClusterView, epoch: &ProvenEpoch, task: MembershipChange) -> String {
    let name =
        |id| epoch.validators.member(id).map_or("a validator", |member| member.name.as_str());
    match task {
        MembershipChange::Add(ordinal) => {
            format!("{} becomes a validator", view.cluster.names.pod(ordinal))
        }
        MembershipChange::Replace(id, _) => {
            format!("{} gets a new key, and its old one never votes again", name(id))
        }
        MembershipChange::Remove(id) => format!("{} leaves the validators", name(id)),
    }
}

/// The present change, or the reason why the first change waits. The others follow in their turn.
fn progress(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    candidates: &[Candidate],
    pending_changes: &PendingChanges,
) -> String {
    let asked = view.cluster.replicas;
    // A pod that is no validator in an earlier epoch may be one by now.
    if view.lacks_epochs() && view.cluster.spec.owners().is_none() {
        let known = view.cluster.status.replicas.and_then(|known| usize::try_from(known).ok());
        let told = known.filter(|known| *known != asked).map(|known| {
            format!(
                "scaling from {known} to {asked} validators; waiting for a node to prove the epoch"
            )
        });
        return told.unwrap_or_default();
    }
    let ours = |member: &&Member| view.cluster.names.ordinal(&member.name).is_some();
    let now = epoch.validators.members.iter().filter(ours).count();
    let count = if now == asked {
        String::new()
    } else {
        format!("scaling from {now} to {asked} validators; ")
    };
    if let Some(task) = pending_changes.order {
        return format!("{count}{}", describe(view, epoch, task));
    }
    // A wait reason that blocks is reported before one that passes by itself.
    let blocking = pending_changes.waits.iter().find(|(_, wait_reason)| wait_reason.blocks());
    let Some((task, wait_reason)) = blocking.or(pending_changes.waits.first()) else {
        return String::new();
    };
    let why = match (task, wait_reason) {
        (MembershipChange::Add(ordinal), WaitReason::NotAttested) => {
            let name = view.cluster.names.pod(*ordinal);
            candidates
                .iter()
                .find(|candidate| candidate.name == name)
                .and_then(|candidate| candidate.message.clone())
        }
        _ => None,
    };
    let why = why.unwrap_or_else(|| wait_reason.to_string());
    format!("{count}before {}: {why}", describe(view, epoch, *task))
}
