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

mod keys;
mod learners;
mod pods;
mod record;

use self::{
    keys::{admin_key_change, restart_for_new_key, rotate},
    learners::{joining_nodes, learner_steps, may_copy_chain, sync_wait},
    pods::{build_reconfiguration, pod_changes, progress},
    record::record_membership,
};
use super::{
    byzantine, external, owners, protocol, rejoin, rotation, signatures,
    step::{Reconfiguration, ReconfigurationKind, Step},
    volumes,
};
use crate::{
    cluster::{
        members::{Candidate, MemberState, Participation, candidates},
        view::{ClusterView, JoiningNode, Report},
    },
    nodes::Contact,
    spec::control_address,
};
use cretoai_crds::{Byzantine, LostVolume};
use cretoai_roster::{
    budget::Budget,
    epoch::ProvenEpoch,
    membership::{MembershipChange, PendingChanges},
};
use cretoai_types::{NodeId, SignedGenesis};
use std::{collections::BTreeMap, sync::Arc};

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

/// Returns the validator that joined at the start of `epoch`, if one did. Those of the genesis
/// (epoch 0) do not count.
fn last_joined(epoch: &ProvenEpoch) -> Option<NodeId> {
    let number = epoch.validators.epoch;
    if number.0 == 0 {
        return None;
    }
    epoch.validators.members.iter().find(|member| member.since == number).map(|member| member.id)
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
