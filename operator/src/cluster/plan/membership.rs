//! Plans the membership changes of a bootstrapped chain: validators (the nodes that vote) join,
//! leave, get new keys, or replace lost ones.
//!
//! [`cretoai_roster::membership`] decides which change comes next, and this module turns that into
//! steps. A new pod gets the genesis (the chain's first document) and copies the chain as a
//! learner, which does not vote. A reconfiguration, signed with the admin key, then makes it a
//! validator. Each one starts a new epoch, so only one is submitted at a time.
//!
//! The StatefulSet removes the pod of a validator that left once the others have proven that they
//! continue without it. Its volume is marked as retired first, and its key never votes again. A
//! node that starts on such a volume, or on an older copy, generates a new key.
//!
//! If several owners share the chain, this one may have no validator left, or none yet. Its new
//! node then copies the chain from the other owners' validators, and submits its own
//! reconfiguration.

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

/// How many nodes may copy the chain at a time. The validators serve no more than that.
const MAX_LEARNERS: usize = 4;

/// The progress of membership changes, for the status.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Membership {
    /// The current change in one sentence, or empty if there is none.
    pub progress: String,
    /// Whether the change waits for a person, or for the return of absent validators.
    pub blocked: bool,
    /// Whether so many validators lost their keys that the chain can never decide a change again.
    pub lost: bool,
    /// Pods and machines outside of Kubernetes that are to become validators and are none yet.
    pub candidates: Vec<Candidate>,
    /// The request of another owner for this owner's signature, if there is one.
    pub signature_request: Option<String>,
    /// How to raise the protocol version, if all validators support a higher one.
    pub protocol: Option<String>,
}

impl Membership {
    /// Marks the current change as blocked, if it waits for signatures of other owners.
    fn wait(&mut self, signature_wait: Option<String>) {
        if let Some(reason) = signature_wait {
            self.progress = format!("{}; {reason}", self.progress);
            self.blocked = true;
        }
    }
}

/// Plans the steps towards the validators that the spec asks for, and reports their progress.
///
/// The first change that is due sets the progress message, and later ones wait. The priority is:
/// the admin key, pods, external machines, Byzantine validators, owners, key rotation, and the
/// protocol version.
pub(super) fn steps(
    view: &ClusterView,
    genesis: &Arc<SignedGenesis>,
    budget: &Budget<'_>,
) -> (Vec<Step>, Membership) {
    let participation = budget.participation;
    let now_ms = budget.now_ms;
    let Some(epoch) = view.epoch.as_deref() else { return Default::default() };

    let mut steps = record_membership(view, epoch);
    let is_recorded = steps.is_empty();
    steps.extend(rejoin::steps(view, &validators(view, epoch)));

    let joining_nodes = joining_nodes(view);
    let remediation = &view.cluster.spec.remediation;
    let replaces = remediation.lost_volume == LostVolume::Replace;
    let replaces_suspects = remediation.byzantine == Byzantine::Replace;
    // If the policy leaves a lost volume to a person, the new volume stays empty. A volume whose
    // key was a validator's is not new: its node was offline, and has to learn that its epoch
    // ended.
    let learners = joining_nodes.iter().filter(|(ordinal, (_, joining_node))| {
        let member = participation.at(**ordinal);
        replaces
            || view.is_key_used(&joining_node.key)
            || member.is_none_or(|member| replaces_suspects && member.suspected)
    });
    let learners = learners.map(|(_, joining_node)| joining_node);
    steps.extend(learner_steps(view, epoch, genesis, learners, now_ms));

    let epoch_number = epoch.validators.epoch;
    let fresh =
        joining_nodes.iter().filter(|(_, (_, joining_node))| !view.is_key_used(&joining_node.key));
    let join_candidates = fresh.map(|(ordinal, (_, joining_node))| {
        let status = &joining_node.status;
        let candidate = membership::JoinCandidate {
            key: joining_node.key.clone(),
            epoch: status.chain_id.as_ref().map(|_| status.epoch),
            sequence: status.sequence,
        };
        (*ordinal, candidate)
    });

    let newest_member = epoch.validators.members.iter().find(|member| member.since == epoch_number);
    let joined = newest_member.filter(|_| epoch_number.0 > 0).map(|member| member.id);
    let signing = signatures::signing(view, epoch, now_ms);
    let first = first_validator(view, epoch, &joining_nodes, replaces, signing);
    let is_first = first.is_some();
    let mut pending_changes = first.unwrap_or_else(|| {
        let desired = DesiredMembership {
            count: view.cluster.replicas,
            epoch: epoch_number.0,
            joined,
            joining_nodes: &join_candidates.collect(),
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
    pending_changes.waits.retain(
        |(pending, _)| !matches!(pending, MembershipChange::Add(ordinal) if *ordinal >= pod_count),
    );

    let candidates = candidates(view, participation, now_ms);
    let mut membership = Membership {
        progress: progress(view, epoch, &candidates, &pending_changes),
        blocked: pending_changes.order.is_none()
            && pending_changes.waits.iter().any(|(_, reason)| reason.blocks()),
        lost: false,
        candidates,
        signature_request: None,
        protocol: protocol::offer(view, epoch),
    };

    if let Some(reason) = quorum_loss(view, participation) {
        membership.progress = reason;
        membership.blocked = true;
        membership.lost = true;
        return (steps, membership);
    }

    // The chain may need this node's vote to commit. Its restart then precedes any reconfiguration.
    let renewal = key_renewal(view, epoch_number.0, participation, replaces);
    let is_live = can_commit(participation, epoch);
    if let Some(reconfiguration) = admin_key_change(view, epoch) {
        membership.progress.clone_from(&reconfiguration.description);
        membership.blocked = false;
        if !is_live {
            membership.progress.push_str(", once the chain decides");
        }
        let is_submitting = is_live && is_recorded;
        steps.extend(is_submitting.then(|| Step::Reconfigure(Box::new(reconfiguration))));
        steps.extend(renewal.filter(|_| !is_submitting || view.reconfiguration_failed));
        return (steps, membership);
    }

    // The volume of one that left is marked before the next one leaves.
    let mut is_submitting = false;
    if let Some(pending) =
        pending_changes.order.filter(|_| is_recorded && (is_live || renewal.is_none()))
    {
        let reconfiguration = build_reconfiguration(view, epoch, &joining_nodes, pending);
        let (step, waits) = reconfiguration.map_or((None, None), |reconfiguration| {
            signatures::next_step(view, epoch, reconfiguration, now_ms)
        });
        is_submitting = waits.is_none();
        membership.wait(waits);

        // The others sign while the new node still copies the chain.
        let syncing =
            sync_wait(&joining_nodes, epoch, budget.known_head, pending).filter(|_| is_first);
        if matches!(step, Some(Step::Reconfigure(_)))
            && let Some(syncing) = syncing
        {
            membership.progress = format!("{}; {syncing}", membership.progress);
        } else {
            steps.extend(step);
        }
    }
    steps.extend(renewal.filter(|_| !is_submitting || view.reconfiguration_failed));

    let replaces_no_pod =
        |steps: &[Step]| !steps.iter().any(|step| matches!(step, Step::ReplacePod { .. }));
    // A pod that is to join may wait for weeks, for a host or a quota, and holds up nothing else.
    let only_additions_wait = pending_changes
        .waits
        .iter()
        .all(|(pending, _)| matches!(pending, MembershipChange::Add(_)));
    let can_overtake = pending_changes.order.is_none()
        && only_additions_wait
        && view.cluster.spec.owners().is_none();
    let pods_blocked = membership.blocked;
    let pod_progress =
        if can_overtake { std::mem::take(&mut membership.progress) } else { String::new() };

    let external_next =
        external::next(view, epoch, participation, &validators(view, epoch), joined);
    membership.candidates.extend(external_next.candidates);
    // Pods come first. If these wait, perhaps a machine has to leave before they can go on.
    let is_next = pending_changes.order.is_none() && is_live;
    if let Some(reconfiguration) = external_next.order.filter(|_| is_next) {
        membership.progress = reconfiguration.description.clone();
        membership.blocked = false;
        if is_recorded && replaces_no_pod(&steps) {
            steps.push(Step::Reconfigure(Box::new(reconfiguration)));
        }
    }

    if membership.progress.is_empty()
        && let Some(replacement) = byzantine::replacement(view, epoch, budget)
    {
        membership.progress = replacement.progress;
        membership.blocked = replacement.blocked;
        steps.extend(replacement.step.filter(|_| is_recorded && replaces_no_pod(&steps)));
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
    let spec_error = desired.as_ref().err().cloned();
    if membership.progress.is_empty() && rotating.is_none() && spec_error.is_none() {
        let may_submit = is_recorded && replaces_no_pod(&steps);
        steps.extend(plan_change(view, epoch, budget, may_submit, desired, &mut membership));
    }

    if membership.progress.is_empty() && !due.is_empty() {
        let next = rotate(view, epoch, budget, &due);
        membership.progress = next.progress;
        membership.blocked = next.blocked;
        let reconfiguration =
            next.reconfiguration.filter(|_| is_recorded && replaces_no_pod(&steps));
        let (step, waits) = reconfiguration.map_or((None, None), |reconfiguration| {
            signatures::next_step(view, epoch, reconfiguration, now_ms)
        });
        membership.wait(waits);
        steps.extend(step);
    }

    if membership.progress.is_empty() {
        let may_submit = is_recorded && replaces_no_pod(&steps);
        let desired = protocol::desired(view, epoch, is_live);
        steps.extend(plan_change(view, epoch, budget, may_submit, desired, &mut membership));
        membership.blocked &= !protocol::waits_only_for_pods(view, epoch);
    }

    // A machine may be away for weeks, and holds up nothing else.
    if membership.progress.is_empty() && !external_next.waits.is_empty() {
        membership.progress = external_next.waits;
        membership.blocked = true;
    }
    if membership.progress.is_empty()
        && let Some(fault) =
            spec_error.or_else(|| volumes::foreign(view)).or_else(|| rotation::fault(view, epoch))
    {
        membership.progress = fault;
        membership.blocked = true;
    }

    if membership.progress.is_empty() {
        membership.progress = pod_progress;
    } else if !pod_progress.is_empty() {
        membership.progress = format!("{pod_progress}; {}", membership.progress);
        membership.blocked &= pods_blocked;
    }

    let (step, request) = signatures::handle_signature_request(view, epoch, now_ms);
    steps.extend(step);
    membership.signature_request = request;
    (steps, membership)
}

/// Returns the reconfiguration that replaces the admin key, if the spec asks for that.
///
/// It precedes all others, because the operator cannot sign with a key that the chain does not
/// know.
fn admin_key_change(view: &ClusterView, epoch: &ProvenEpoch) -> Option<Reconfiguration> {
    let AdminKey::Present { key, .. } = &view.admin_key else { return None };
    let is_replaced = epoch.validators.admins.holds(key);
    (view.cluster.spec.keys.replaces_admin() && !is_replaced).then(|| Reconfiguration {
        epoch: epoch.validators.epoch,
        change: ReconfigurationKind::NewAdmin(key.clone()),
        validators: validators(view, epoch),
        description: format!("{} becomes the admin key", key.fingerprint()),
        signed: None,
    })
}

/// Reports a change of the owners or of the protocol version in `membership`, and returns its next
/// step.
fn plan_change(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    budget: &Budget<'_>,
    may_submit: bool,
    desired: Result<Option<(String, ReconfigurationKind)>, String>,
    membership: &mut Membership,
) -> Option<Step> {
    let (description, change) = match desired {
        Ok(desired) => desired?,
        Err(waits) => {
            membership.progress = waits;
            membership.blocked = true;
            return None;
        }
    };

    membership.progress.clone_from(&description);
    if !can_commit(budget.participation, epoch) {
        membership.progress.push_str(", once the chain decides");
        return None;
    }
    if !may_submit {
        return None;
    }

    let reconfiguration = Reconfiguration {
        epoch: epoch.validators.epoch,
        description,
        change,
        validators: validators(view, epoch),
        signed: None,
    };
    let (step, waits) = signatures::next_step(view, epoch, reconfiguration, budget.now_ms);
    membership.wait(waits);
    step
}

/// Returns true if the chain can commit, and no newer epoch has begun.
///
/// No pod is replaced while a reconfiguration is pending, so one that the chain cannot execute
/// would block the repair of the chain.
fn can_commit(participation: &Participation, epoch: &ProvenEpoch) -> bool {
    let term = participation.agreement.term.as_ref();
    participation.agreement.divided_at.is_none()
        && term.is_some_and(|term| term.epoch == epoch.validators.epoch.0)
        && participation.members.iter().filter(|member| member.votes()).count()
            >= participation.quorum.q
}

/// Returns a message if so many validators lost their keys that the others are no quorum. No
/// reconfiguration can then ever give them new keys.
fn quorum_loss(view: &ClusterView, participation: &Participation) -> Option<String> {
    let is_lost = |ordinal: usize, state: MemberState| match view.reports.get(&ordinal) {
        Some(Report::JoiningNode(joining_node)) => !view.is_key_used(&joining_node.key),
        _ => state == MemberState::Stale,
    };
    let lost = participation
        .ours()
        .filter(|member| member.ordinal.is_some_and(|ordinal| is_lost(ordinal, member.state)));
    let lost: Vec<&str> = lost.map(|member| member.name.as_str()).collect();

    // In a later epoch they may have other keys, and the chain more validators. One of several
    // owners hears of it from its own validators alone.
    let is_known = view.cluster.spec.owners().is_none() || view.confirms_epoch(false);
    let is_known = is_known && !view.lacks_epochs();

    // An earlier backup lacks what became final since. Only a single owner can replace a chain.
    let spec = &view.cluster.spec;
    let remedy = if spec.members.is_none() && spec.backup.is_some() {
        "run `kubectl creto restore --lost-quorum`"
    } else if lost.len() < participation.members.len() {
        "make a backup of what the others have, and run `kubectl creto restore` and `resubmit`"
    } else {
        "restore a backup (`kubectl creto restore`)"
    };

    (is_known && participation.members.len() < participation.quorum.q + lost.len()).then(|| {
        format!(
            "the volumes of {} are new or older copies, so that their keys are lost, and without a \
             quorum nobody can replace these: restore the original volumes, or {remedy}",
            lost.join(", ")
        )
    })
}

/// Returns the change that gives one of several owners a validator while it has none, because the
/// owner is new or all of its validators lost their keys.
///
/// This operator cannot see the health of the chain. The owners who sign the reconfiguration can,
/// and the chain executes it only while the other validators are a quorum. Signing may take days,
/// so the change in `signing` is kept even while its node is down.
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
    let is_new = members.iter().all(|member| view.cluster.names.ordinal(&member.name).is_none());
    let fresh =
        joining_nodes.iter().filter(|(_, (_, joining_node))| !view.is_key_used(&joining_node.key));
    let possible = fresh.filter_map(|(ordinal, (contact, _))| {
        let lost = members.iter().find(|member| member.name == contact.pod);
        let replaced = lost.map(|lost| MembershipChange::Replace(lost.id, *ordinal));
        replaced.or_else(|| is_new.then_some(MembershipChange::Add(*ordinal)))
    });
    let possible: Vec<MembershipChange> = possible.collect();
    let next = *possible.first()?;

    let signing = signing.filter(|pending| match pending {
        MembershipChange::Replace(_, ordinal) => *ordinal < view.cluster.replicas,
        MembershipChange::Add(ordinal) => is_new && *ordinal < view.cluster.replicas,
        MembershipChange::Remove(_) => false,
    });
    let pending = signing.unwrap_or(next);

    let wait_reason = if !possible.contains(&pending) {
        WaitReason::NotAttested
    } else if replaces || is_new {
        return Some(PendingChanges { order: Some(pending), waits: Vec::new() });
    } else {
        WaitReason::NeedsManualReplacement
    };
    Some(PendingChanges { order: None, waits: vec![(pending, wait_reason)] })
}

/// Returns a wait reason if the joining node has not reached the epoch and the sequence (`head`)
/// that this owner last knew.
fn sync_wait(
    joining_nodes: &BTreeMap<usize, (Contact, &JoiningNode)>,
    epoch: &ProvenEpoch,
    head: u64,
    pending: MembershipChange,
) -> Option<WaitReason> {
    let (MembershipChange::Add(ordinal) | MembershipChange::Replace(_, ordinal)) = pending else {
        return None;
    };

    let status = &joining_nodes.get(&ordinal)?.1.status;
    let follows = status.chain_id.is_some()
        && status.epoch == epoch.validators.epoch.0
        && status.sequence >= head;
    (!follows).then_some(WaitReason::Behind { at: status.sequence, head })
}

/// The progress of a key rotation.
struct RotationProgress {
    /// The reconfiguration that gives the next validator a new key, if it may have one now.
    reconfiguration: Option<Reconfiguration>,
    /// The sentence for the status.
    progress: String,
    /// Whether the rotation waits for a person.
    blocked: bool,
}

/// Chooses the next validator that gets a new key.
fn rotate(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    budget: &Budget<'_>,
    due: &[NodeId],
) -> RotationProgress {
    let remaining =
        format!("{} of {} keys are to be rotated", due.len(), budget.participation.ours().count());
    let waiting = |progress, blocked| RotationProgress { reconfiguration: None, progress, blocked };
    let id = match rotation::next(view, budget, due) {
        Ok(Some(id)) => id,
        Ok(None) => {
            let members = due.iter().filter_map(|id| budget.participation.member(*id));
            let names: Vec<&str> = members.map(|member| member.name.as_str()).collect();
            return waiting(format!("{remaining}; missing: {}", names.join(", ")), false);
        }
        Err(denial) => return waiting(format!("{remaining}; {denial}"), denial.blocks()),
    };

    let key = epoch.validators.member(id).map(|member| &member.key);
    let validators = validators(view, epoch);
    let contact = validators.iter().find(|contact| Some(&contact.key) == key).cloned();
    let reconfiguration = contact.map(|contact| Reconfiguration {
        epoch: epoch.validators.epoch,
        description: format!("{} gets its next key", contact.pod),
        change: ReconfigurationKind::NewKey(id, contact),
        validators,
        signed: None,
    });
    let suffix = reconfiguration
        .as_ref()
        .map(|reconfiguration| format!("; {}", reconfiguration.description))
        .unwrap_or_default();
    RotationProgress { reconfiguration, progress: format!("{remaining}{suffix}"), blocked: false }
}

/// Returns the attested nodes that are not validators, at ordinals where the spec asks for one.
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

/// Returns the contacts of the validators that responded in this reconcile.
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

/// Gives joining nodes the genesis, and lets them and remote learners copy the chain.
///
/// The validators forget a learner after a while, so they are told again in every reconcile.
fn learner_steps<'a>(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    genesis: &Arc<SignedGenesis>,
    joining_nodes: impl Iterator<Item = &'a (Contact, &'a JoiningNode)>,
    now_ms: u64,
) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut learners = Vec::new();
    for (contact, joining_node) in joining_nodes.take(MAX_LEARNERS) {
        if joining_node.status.chain_id.is_none() {
            steps.push(Step::PushGenesis {
                to: contact.clone(),
                genesis: Arc::clone(genesis),
                learner: true,
            });
        }
        learners.push(contact.key.clone());
    }

    learners.extend(signatures::learners(view, epoch, now_ms).into_iter().take(MAX_LEARNERS));
    learners.extend(external::learners(view, epoch).take(MAX_LEARNERS));
    let members = validators(view, epoch);
    if !learners.is_empty() && !members.is_empty() {
        steps.push(Step::AdmitLearners { members, learners });
    }
    steps
}

/// Records which pods are validators, and marks the volumes of those that left.
///
/// It records only an epoch that `w` validators confirm, which is enough to include an honest one.
fn record_membership(view: &ClusterView, epoch: &ProvenEpoch) -> Vec<Step> {
    if epoch.validators.epoch.0 == 0 || !view.confirms_epoch(false) {
        return Vec::new();
    }

    let members = view.validators();
    let mut steps = Vec::new();
    if let GenesisConfigMap::Present { genesis, validators, .. } = &view.genesis {
        // If nothing is recorded, the members of the genesis count.
        let founders = genesis.genesis.members.iter();
        let founders = founders.filter_map(|member| view.cluster.names.ordinal(&member.name));
        if validators.clone().unwrap_or_else(|| founders.collect()) != members {
            steps.push(Step::NoteValidators(members.clone()));
        }
    }

    let left = epoch.left.iter().filter_map(|name| view.cluster.names.ordinal(name));
    let retired =
        left.filter_map(|ordinal| view.volumes.get(&ordinal)).filter(|volume| !volume.retired);
    let epoch_number = epoch.validators.epoch.0;
    steps.extend(retired.map(|volume| Step::MarkVolume {
        claim: volume.name.clone(),
        retired: Some(epoch_number),
    }));

    let joined = members.iter().filter_map(|ordinal| view.volumes.get(ordinal));
    steps.extend(
        joined
            .filter(|volume| volume.retired)
            .map(|volume| Step::MarkVolume { claim: volume.name.clone(), retired: None }),
    );
    steps
}

/// Returns the restart of the next node whose key can never vote again.
///
/// On start the node loads its next key, or else generates one. It does not vote, so removing it
/// costs no disruption budget, even if its validator is to leave.
fn key_renewal(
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
    let used =
        view.reports.iter().filter(|(_, report)| is_key_used(report)).map(|(ordinal, _)| *ordinal);
    let stale = participation
        .members
        .iter()
        .filter(|member| replaces && member.state == MemberState::Stale);
    let mut ordinals = used.chain(stale.filter_map(|member| member.ordinal));

    let live_pod =
        |ordinal: usize| Some((ordinal, view.pods.get(&ordinal).filter(|pod| !pod.terminating)?));
    let (ordinal, pod) = ordinals.find_map(live_pod)?;
    Some(Step::ReplacePod {
        ordinal,
        pod: pod.name.clone(),
        uid: pod.uid.clone(),
        how: Removal::Delete,
        reason: "its key can never vote again, and it starts with a fresh one",
        volume: None,
    })
}

/// Builds the reconfiguration for a change. Returns `None` if its joining node is missing.
fn build_reconfiguration(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    joining_nodes: &BTreeMap<usize, (Contact, &JoiningNode)>,
    pending: MembershipChange,
) -> Option<Reconfiguration> {
    let change = match pending {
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

    let mut recipients = validators(view, epoch);
    // An owner without a validator submits through the joining node.
    if let (true, ReconfigurationKind::Joins(_, node)) = (recipients.is_empty(), &change) {
        recipients.push(node.clone());
    }
    Some(Reconfiguration {
        epoch: epoch.validators.epoch,
        description: describe(view, epoch, pending),
        change,
        validators: recipients,
        signed: None,
    })
}

/// Describes the effect of a change for people.
fn describe(view: &ClusterView, epoch: &ProvenEpoch, pending: MembershipChange) -> String {
    let name =
        |id| epoch.validators.member(id).map_or("a validator", |member| member.name.as_str());
    match pending {
        MembershipChange::Add(ordinal) => {
            format!("{} becomes a validator", view.cluster.names.pod(ordinal))
        }
        MembershipChange::Replace(id, _) => {
            format!("{} gets a new key, and its old one never votes again", name(id))
        }
        MembershipChange::Remove(id) => format!("{} leaves the validators", name(id)),
    }
}

/// Returns the status message: the current change, or why the first pending change waits.
fn progress(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    candidates: &[Candidate],
    pending_changes: &PendingChanges,
) -> String {
    let desired = view.cluster.replicas;
    // A pod that is no validator in an earlier epoch may be one by now.
    if view.lacks_epochs() && view.cluster.spec.owners().is_none() {
        let known = view.cluster.status.replicas.and_then(|known| usize::try_from(known).ok());
        let message = known.filter(|known| *known != desired).map(|known| {
            format!(
                "scaling from {known} to {desired} validators; waiting for a node to prove the \
                 epoch"
            )
        });
        return message.unwrap_or_default();
    }

    let is_ours = |member: &&Member| view.cluster.names.ordinal(&member.name).is_some();
    let current = epoch.validators.members.iter().filter(is_ours).count();
    let prefix = if current == desired {
        String::new()
    } else {
        format!("scaling from {current} to {desired} validators; ")
    };
    if let Some(pending) = pending_changes.order {
        return format!("{prefix}{}", describe(view, epoch, pending));
    }

    // A wait reason that blocks is reported before one that passes by itself.
    let blocking = pending_changes.waits.iter().find(|(_, wait_reason)| wait_reason.blocks());
    let Some((pending, wait_reason)) = blocking.or(pending_changes.waits.first()) else {
        return String::new();
    };

    let reason = match (pending, wait_reason) {
        (MembershipChange::Add(ordinal), WaitReason::NotAttested) => {
            let name = view.cluster.names.pod(*ordinal);
            candidates
                .iter()
                .find(|candidate| candidate.name == name)
                .and_then(|candidate| candidate.message.clone())
        }
        _ => None,
    };
    let reason = reason.unwrap_or_else(|| wait_reason.to_string());
    format!("{prefix}before {}: {reason}", describe(view, epoch, *pending))
}
