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
//! reconfiguration. `spec.owners()` is `spec.members` if there are several owners. With one owner,
//! `spec.members` lists its machines outside of Kubernetes.
//!
//! Further terms:
//!
//! - A quorum is the number of validators that a decision needs. The disruption budget allows a
//!   restart only if the chain can do without that validator.
//! - A sequence is a record's number, and the chain hash covers all records up to it.
//! - A `Report::Status` is the response of a validator that proved its key. A `Report::JoiningNode`
//!   is that of a node whose key is no validator's.
//! - A `MembershipChange` is the roster crate's choice among the pods. It becomes a
//!   `Reconfiguration`, the planned step, whose `Change` is what the chain executes. A field named
//!   `order` holds the change to submit now.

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
/// Changes take turns. The priority is: the admin key, pods, external machines, Byzantine
/// validators, owners, key rotation, and the protocol version. Nothing is submitted if the quorum
/// is lost for good.
pub(super) fn steps(
    view: &ClusterView,
    genesis: &Arc<SignedGenesis>,
    budget: &Budget<'_>,
) -> (Vec<Step>, Membership) {
    let participation = budget.participation;
    let now_ms = budget.now_ms;
    let Some(epoch) = view.epoch.as_deref() else { return Default::default() };

    // The steps up to the learners' are planned in every reconcile, whichever change has its turn.
    let mut steps = record_membership(view, epoch);
    let is_epoch_recorded = steps.is_empty();
    steps.extend(rejoin::steps(view, &validators(view, epoch)));

    let joining_nodes = joining_nodes(view);
    let learners = joining_nodes
        .iter()
        .filter(|(ordinal, (_, node))| may_copy_chain(view, participation, **ordinal, node))
        .map(|(_, joining_node)| joining_node);
    steps.extend(learner_steps(view, epoch, genesis, learners, now_ms));

    let (pod_changes, is_first_validator) = pod_changes(view, epoch, budget, &joining_nodes);
    let candidates = candidates(view, participation, now_ms);
    let mut membership = Membership {
        progress: progress(view, epoch, &candidates, &pod_changes),
        blocked: pod_changes.order.is_none()
            && pod_changes.waits.iter().any(|(_, reason)| reason.blocks()),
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

    let key_restart =
        restart_for_new_key(view, epoch.validators.epoch.0, participation, replaces_lost(view));
    let mut planner = Planner { view, epoch, budget, is_epoch_recorded, steps, membership };
    if let Some(reconfiguration) = admin_key_change(view, epoch) {
        let is_submitting = planner.change_admin_key(reconfiguration);
        planner.restart_unless_submitting(key_restart, is_submitting);
        return (planner.steps, planner.membership);
    }

    // A chain that cannot commit may need the restarted node's vote, so the restart goes first.
    let restart_goes_first = key_restart.is_some() && !can_commit(participation, epoch);
    let is_submitting = match pod_changes.order {
        Some(change) if is_epoch_recorded && !restart_goes_first => {
            planner.change_pod(change, &joining_nodes, is_first_validator)
        }
        _ => false,
    };
    planner.restart_unless_submitting(key_restart, is_submitting);
    planner.plan_after_pods(&pod_changes);

    let (step, request) = signatures::handle_signature_request(view, epoch, now_ms);
    planner.steps.extend(step);
    planner.membership.signature_request = request;
    (planner.steps, planner.membership)
}

/// Returns true if a validator that lost its volume is replaced without a person.
fn replaces_lost(view: &ClusterView) -> bool {
    view.cluster.spec.remediation.lost_volume == LostVolume::Replace
}

/// Returns true if a validator that provably violated the protocol, and is therefore `suspected`,
/// is replaced without a person.
fn replaces_suspects(view: &ClusterView) -> bool {
    view.cluster.spec.remediation.byzantine == Byzantine::Replace
}

/// Returns true if the joining node at `ordinal` may copy the chain as a learner.
///
/// If `spec.remediation` leaves a lost volume to a person, the validator's new volume stays empty.
fn may_copy_chain(
    view: &ClusterView,
    participation: &Participation,
    ordinal: usize,
    node: &JoiningNode,
) -> bool {
    // A volume whose key was a validator's is not new: its node was offline, and has to learn that
    // its epoch ended.
    let has_old_volume = view.is_key_used(&node.key);
    let is_addition_or_suspect =
        participation.at(ordinal).is_none_or(|member| replaces_suspects(view) && member.suspected);
    replaces_lost(view) || has_old_volume || is_addition_or_suspect
}

/// Returns the validator that joined at the start of `epoch`, if one did. Those of the genesis
/// (epoch 0) do not count.
fn last_joined(epoch: &ProvenEpoch) -> Option<NodeId> {
    let number = epoch.validators.epoch;
    if number.0 == 0 {
        return None;
    }
    epoch.validators.members.iter().find(|member| member.since == number).map(|member| member.id)
}

/// Returns the changes that this cluster's pods need, and whether they come from
/// [`first_validator`]. Their `order` is the change to submit now, and `waits` has those that
/// cannot be submitted yet.
fn pod_changes(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    budget: &Budget<'_>,
    joining_nodes: &BTreeMap<usize, (Contact, &JoiningNode)>,
) -> (PendingChanges, bool) {
    // The chain never accepts a key twice.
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

    // `signing` is the change for which this owner is already collecting the others' signatures.
    let signing = signatures::signing(view, epoch, budget.now_ms);
    let first = first_validator(view, epoch, joining_nodes, replaces_lost(view), signing);
    let is_first_validator = first.is_some();
    let mut changes = first.unwrap_or_else(|| {
        let desired = DesiredMembership {
            count: view.cluster.replicas,
            epoch: epoch.validators.epoch.0,
            joined: last_joined(epoch),
            joining_nodes: &join_candidates.collect(),
            replaces: replaces_lost(view),
            replaces_suspects: replaces_suspects(view),
            signing,
            // With `spec.members`, validators that are no pods here are not surplus. They belong to
            // other owners, or are machines that `external` adds and removes.
            is_shared: view.cluster.spec.members.is_some(),
            expels: owners::expelled(view, epoch),
        };
        membership::pending_changes(budget.participation, &desired)
    });

    // `pod_count` ends before the first pod that would get somebody else's volume. The additions
    // from there on are dropped, so that they hold up no other change.
    let pod_count = view.pod_count();
    changes.waits.retain(
        |(pending, _)| !matches!(pending, MembershipChange::Add(ordinal) if *ordinal >= pod_count),
    );
    (changes, is_first_validator)
}

/// The inputs and the growing result, which the kinds of change share.
///
/// The progress message is also a lock: a change that is due sets it, whether it is submitted or
/// waits, and the kinds of lower priority are then skipped. See [`Self::is_idle`].
struct Planner<'a> {
    view: &'a ClusterView,
    epoch: &'a ProvenEpoch,
    budget: &'a Budget<'a>,
    /// Whether [`record_membership`] has nothing to write. Changes wait for that, so that the
    /// volume of a validator that left is marked before the next one leaves.
    is_epoch_recorded: bool,
    steps: Vec<Step>,
    membership: Membership,
}

impl Planner<'_> {
    /// Returns true if no change has set the progress message, so that the next kind has its turn.
    fn is_idle(&self) -> bool {
        self.membership.progress.is_empty()
    }

    /// Returns true if a change may be submitted. A reconfiguration changes the quorum, so none is
    /// added to a plan that already restarts a pod.
    fn may_submit(&self) -> bool {
        let restarts_pod = self.steps.iter().any(|step| matches!(step, Step::ReplacePod { .. }));
        self.is_epoch_recorded && !restarts_pod
    }

    /// Plans the restart from [`restart_for_new_key`], unless a reconfiguration is submitted now.
    /// One that has failed before does not hold the restart up.
    fn restart_unless_submitting(&mut self, restart: Option<Step>, is_submitting: bool) {
        if !is_submitting || self.view.reconfiguration_failed {
            self.steps.extend(restart);
        }
    }

    /// Reports the replacement of the admin key. Returns true if it is submitted now.
    fn change_admin_key(&mut self, reconfiguration: Reconfiguration) -> bool {
        self.membership.progress.clone_from(&reconfiguration.description);
        self.membership.blocked = false;
        if !can_commit(self.budget.participation, self.epoch) {
            self.membership.progress.push_str(", once the chain decides");
            return false;
        }

        if self.is_epoch_recorded {
            self.steps.push(Step::Reconfigure(Box::new(reconfiguration)));
        }
        self.is_epoch_recorded
    }

    /// Submits the change of a pod, or collects the other owners' signatures for it. Returns false
    /// while signatures are missing.
    fn change_pod(
        &mut self,
        change: MembershipChange,
        joining_nodes: &BTreeMap<usize, (Contact, &JoiningNode)>,
        is_first_validator: bool,
    ) -> bool {
        let Self { view, epoch, budget, .. } = *self;
        let reconfiguration = build_reconfiguration(view, epoch, joining_nodes, change);
        let (step, signature_wait) = reconfiguration.map_or((None, None), |reconfiguration| {
            signatures::next_step(view, epoch, reconfiguration, budget.now_ms)
        });
        let has_signatures = signature_wait.is_none();
        self.membership.wait(signature_wait);

        // The other owners sign for a first validator while its node still copies the chain. Only
        // the submission waits until the node has caught up.
        if is_first_validator
            && matches!(step, Some(Step::Reconfigure(_)))
            && let Some(syncing) = sync_wait(joining_nodes, epoch, budget.known_head, change)
        {
            self.membership.progress = format!("{}; {syncing}", self.membership.progress);
        } else {
            self.steps.extend(step);
        }
        has_signatures
    }

    /// Plans the kinds of change that rank below the pods.
    ///
    /// A pod that is to join may wait for weeks, for a host or a quota. In a chain of one owner,
    /// the other kinds overtake it: its message is set aside, which releases the lock, and is put
    /// in front of theirs afterwards.
    fn plan_after_pods(&mut self, pod_changes: &PendingChanges) {
        let has_pod_change = pod_changes.order.is_some();
        let only_additions_wait =
            pod_changes.waits.iter().all(|(change, _)| matches!(change, MembershipChange::Add(_)));
        let has_one_owner = self.view.cluster.spec.owners().is_none();
        let can_overtake = !has_pod_change && only_additions_wait && has_one_owner;
        let pods_blocked = self.membership.blocked;
        let pod_progress = if can_overtake {
            std::mem::take(&mut self.membership.progress)
        } else {
            String::new()
        };

        self.plan_by_priority(has_pod_change);

        if self.is_idle() {
            self.membership.progress = pod_progress;
        } else if !pod_progress.is_empty() {
            self.membership.progress = format!("{pod_progress}; {}", self.membership.progress);
            // Two changes are reported, and the status is blocked only if both are.
            self.membership.blocked &= pods_blocked;
        }
    }

    /// Gives each kind of change below the pods its turn, until one sets the progress message.
    fn plan_by_priority(&mut self, has_pod_change: bool) {
        let Self { view, epoch, budget, .. } = *self;
        let machine_wait = self.change_machine(has_pod_change);

        if self.is_idle()
            && let Some(replacement) = byzantine::replacement(view, epoch, budget)
        {
            self.membership.progress = replacement.progress;
            self.membership.blocked = replacement.blocked;
            if self.may_submit() {
                self.steps.extend(replacement.step);
            }
        }

        // If other owners are already signing the rotation of one key, it is completed first.
        let mut due_keys = rotation::due(view, budget);
        let being_signed =
            signatures::rotating(view, epoch, budget.now_ms).filter(|id| due_keys.contains(id));
        if let Some(id) = being_signed {
            due_keys = vec![id];
        }

        // The validators of an expelled owner are removed as pod changes, so they are gone by now.
        // A mistake in the spec is reported last, so that it blocks no key rotation.
        let owner_change = owners::desired(view, epoch);
        let spec_error = owner_change.as_ref().err().cloned();
        if self.is_idle() && being_signed.is_none() && spec_error.is_none() {
            self.change_owners_or_protocol(owner_change);
        }

        if self.is_idle() && !due_keys.is_empty() {
            self.rotate_key(&due_keys);
        }

        if self.is_idle() {
            let upgrade = protocol::desired(view, epoch, can_commit(budget.participation, epoch));
            self.change_owners_or_protocol(upgrade);
        }

        // A machine may be away for weeks, so its wait is reported late, and holds up nothing.
        if self.is_idle() && !machine_wait.is_empty() {
            self.membership.progress = machine_wait;
            self.membership.blocked = true;
        }
        if self.is_idle()
            && let Some(fault) = spec_error
                .or_else(|| volumes::foreign(view))
                .or_else(|| rotation::fault(view, epoch))
        {
            self.membership.progress = fault;
            self.membership.blocked = true;
        }
    }

    /// Plans the next change of a machine outside of Kubernetes. Returns why one waits, or an empty
    /// string.
    ///
    /// A pod change that can be submitted comes first. One that waits does not, because a machine
    /// may have to leave before it can go on. So this replaces the pods' progress message.
    fn change_machine(&mut self, has_pod_change: bool) -> String {
        let Self { view, epoch, budget, .. } = *self;
        let recipients = validators(view, epoch);
        let next =
            external::next(view, epoch, budget.participation, &recipients, last_joined(epoch));
        self.membership.candidates.extend(next.candidates);

        if !has_pod_change
            && can_commit(budget.participation, epoch)
            && let Some(reconfiguration) = next.order
        {
            self.membership.progress = reconfiguration.description.clone();
            self.membership.blocked = false;
            if self.may_submit() {
                self.steps.push(Step::Reconfigure(Box::new(reconfiguration)));
            }
        }
        next.waits
    }

    /// Reports the rotation of the `due` keys, and submits the next one if it may go ahead.
    fn rotate_key(&mut self, due: &[NodeId]) {
        let next = rotate(self.view, self.epoch, self.budget, due);
        self.membership.progress = next.progress;
        self.membership.blocked = next.blocked;
        if self.may_submit()
            && let Some(reconfiguration) = next.reconfiguration
        {
            self.submit_once_signed(reconfiguration);
        }
    }

    /// Reports a change of the owners or of the protocol version, and submits it if it may go
    /// ahead. `desired` has its description, or as an error the reason why it is blocked.
    fn change_owners_or_protocol(
        &mut self,
        desired: Result<Option<(String, ReconfigurationKind)>, String>,
    ) {
        let (description, change) = match desired {
            Ok(Some(desired)) => desired,
            Ok(None) => return,
            Err(reason) => {
                self.membership.progress = reason;
                self.membership.blocked = true;
                return;
            }
        };

        self.membership.progress.clone_from(&description);
        if !can_commit(self.budget.participation, self.epoch) {
            self.membership.progress.push_str(", once the chain decides");
        } else if self.may_submit() {
            let reconfiguration = Reconfiguration {
                epoch: self.epoch.validators.epoch,
                description,
                change,
                validators: validators(self.view, self.epoch),
                signed: None,
            };
            self.submit_once_signed(reconfiguration);
        }
    }

    /// Submits a reconfiguration, or first collects the signatures of the other owners.
    fn submit_once_signed(&mut self, reconfiguration: Reconfiguration) {
        let (step, signature_wait) =
            signatures::next_step(self.view, self.epoch, reconfiguration, self.budget.now_ms);
        self.membership.wait(signature_wait);
        self.steps.extend(step);
    }
}

/// Returns the reconfiguration that replaces the admin key, if the spec asks for that.
///
/// The spec then already names the new key, which the chain does not know yet. The change precedes
/// all others, because the operator cannot sign them with an unknown key.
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

/// Returns true if the chain can commit, and no newer epoch has begun.
///
/// No pod is replaced while a reconfiguration is pending, so one that the chain cannot execute
/// would block the repair of the chain.
fn can_commit(participation: &Participation, epoch: &ProvenEpoch) -> bool {
    // `divided_at` is a sequence at which the validators report conflicting chain hashes.
    let is_divided = participation.agreement.divided_at.is_some();
    // The term is the epoch and the leader on which enough nodes agree to include an honest one.
    // `quorum.q` is the number of votes that a decision needs.
    let term = participation.agreement.term.as_ref();
    let is_current_epoch = term.is_some_and(|term| term.epoch == epoch.validators.epoch.0);
    let voters = participation.members.iter().filter(|member| member.votes()).count();
    !is_divided && is_current_epoch && voters >= participation.quorum.q
}

/// Returns a message if so many validators lost their keys that the others are no quorum. No
/// reconfiguration can then ever give them new keys.
fn quorum_loss(view: &ClusterView, participation: &Participation) -> Option<String> {
    // A key is lost if the pod presents a new one, or if its volume was restored from an older copy
    // (`Stale`), with which a node never votes again.
    let is_lost = |ordinal: usize, state: MemberState| match view.reports.get(&ordinal) {
        Some(Report::JoiningNode(joining_node)) => !view.is_key_used(&joining_node.key),
        _ => state == MemberState::Stale,
    };
    let lost = participation
        .ours()
        .filter(|member| member.ordinal.is_some_and(|ordinal| is_lost(ordinal, member.state)));
    let lost: Vec<&str> = lost.map(|member| member.name.as_str()).collect();

    // The loss is certain only in the newest epoch: in a later one, these validators may have new
    // keys, and the chain more validators. One of several owners learns of a later epoch only from
    // its own validators, so they have to confirm this one.
    let needs_stable_checkpoint = false;
    let is_epoch_confirmed =
        view.cluster.spec.owners().is_none() || view.confirms_epoch(needs_stable_checkpoint);
    let is_certain = is_epoch_confirmed && !view.lacks_epochs();

    // An earlier backup lacks what became final since. Only a single owner can replace a chain.
    // `resubmit` writes the final records after the old chain's last checkpoint into the restored
    // one.
    let spec = &view.cluster.spec;
    let remedy = if spec.members.is_none() && spec.backup.is_some() {
        "run `kubectl creto restore --lost-quorum`"
    } else if lost.len() < participation.members.len() {
        "make a backup of what the others have, and run `kubectl creto restore` and `resubmit`"
    } else {
        "restore a backup (`kubectl creto restore`)"
    };

    let too_few_remain = participation.members.len() < participation.quorum.q + lost.len();
    (is_certain && too_few_remain).then(|| {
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
    // The owner is new if no validator has the name of one of its pods. Only then is a pod added.
    // Otherwise a pod can only replace the validator of its name.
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

    // The change that is being signed is kept only while the spec still asks for its pod.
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

/// Returns the nodes that are not validators, at ordinals where the spec asks for one. Each is
/// attested: it has proved which pod it runs in and which key it holds.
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

/// Returns the contacts of the validators that responded in this reconcile. In contrast,
/// [`ClusterView::validators`] returns the ordinals of all validators, silent ones included.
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
        // A node without a chain id has no genesis yet.
        if joining_node.status.chain_id.is_none() {
            steps.push(Step::PushGenesis {
                to: contact.clone(),
                genesis: Arc::clone(genesis),
                learner: true,
            });
        }
        learners.push(contact.key.clone());
    }

    // The remote learners are the joining nodes of other owners, and machines outside of
    // Kubernetes.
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
    let needs_stable_checkpoint = false;
    // Epoch 0 has the validators of the genesis, so there is nothing to record.
    if epoch.validators.epoch.0 == 0 || !view.confirms_epoch(needs_stable_checkpoint) {
        return Vec::new();
    }

    let members = view.validators();
    let mut steps = Vec::new();
    if let GenesisConfigMap::Present { genesis, validators, .. } = &view.genesis {
        // `validators` is the record on the ConfigMap. If there is none, the members of the genesis
        // count.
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
/// On start the node loads the next key that a rotation has prepared, or else generates one. It
/// does not vote, so removing it costs no disruption budget, even if its validator is to leave.
/// Such a node either presents a key that the chain has already used, or runs on an older copy of
/// its volume (`Stale`). The latter restarts only if `spec.remediation` `replaces` lost volumes.
fn restart_for_new_key(
    view: &ClusterView,
    epoch: u64,
    participation: &Participation,
    replaces: bool,
) -> Option<Step> {
    // No pod is replaced while the validators report conflicting chain hashes.
    if participation.agreement.divided_at.is_some() {
        return None;
    }

    let is_key_used = |report: &Report| match report {
        Report::JoiningNode(joining_node) => {
            // The node must have reached the current epoch, and so have learned that its key is
            // out.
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
    if recipients.is_empty()
        && let ReconfigurationKind::Joins(_, node) = &change
    {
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
    // Only an earlier epoch is proven, so `pending_changes` may list pods that have joined since.
    // The count in the status is reported instead.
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
