//! Plans the replacement of a validator (a node that votes) that provably violated the consensus
//! protocol, if `spec.remediation.byzantine` is `Replace`. It is one of a reconcile's membership
//! changes.
//!
//! In this very reconcile, `w` validators of the newest epoch (the current validator set) must
//! report that the chain holds proof against the key that the node presents. `w` is so many that
//! they include an honest one. A quorum is the larger number that a decision needs. If our pods
//! alone are no quorum, because other validators run elsewhere, one pod's report suffices.
//!
//! One validator is replaced at a time, and only while a quorum remains without it. Its pod and its
//! volume are deleted together, so it returns as after the loss of a volume: with a new key, and as
//! a non-voting learner until a reconfiguration makes it the validator again.

use super::step::{Removal, Step};
use crate::cluster::view::{ClusterView, Report};
use cretoai_crds::Byzantine;
use cretoai_roster::{
    budget::{Allowance, Budget, Denial},
    epoch::ProvenEpoch,
    membership::{WaitReason, backfilling},
    participation::Member,
};

/// Why a validator that broke the protocol is not replaced now.
#[derive(Debug, thiserror::Error)]
enum ReplacementWait {
    /// The disruption budget does not allow the removal.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// The validator's volume may hold records that another validator has not copied yet.
    #[error(transparent)]
    History(WaitReason),
    /// Another validator is still returning, and two pods are never down at once.
    #[error("waiting until {0} has participated for long enough")]
    Returning(String),
    /// The node does not participate now, and may start to at any moment.
    #[error("its node is not participating now; retrying")]
    Absent,
    /// The other keys are no quorum, so no reconfiguration could install the new key.
    #[error(
        "the other validators are not a quorum by themselves, so the chain would stop permanently; \
         add validators first (spec.replicas), or replace its volume by hand"
    )]
    NoQuorum,
}

impl ReplacementWait {
    /// Returns true if only a person, or the return of absent validators, ends the wait.
    const fn blocks(&self) -> bool {
        match self {
            Self::Denied(denial) => denial.blocks(),
            Self::NoQuorum => true,
            Self::Returning(_) | Self::Absent | Self::History(_) => false,
        }
    }
}

/// A replacement that is due, and its progress for the status.
pub(super) struct Replacement {
    /// The step, if it may be done now.
    pub(super) step: Option<Step>,
    /// The sentence for the status.
    pub(super) progress: String,
    /// Whether it waits for a person, or for the return of absent validators.
    pub(super) blocked: bool,
}

/// Returns the first replacement that may proceed, or else the first one that waits.
pub(super) fn replacement(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    budget: &Budget<'_>,
) -> Option<Replacement> {
    if view.cluster.spec.remediation.byzantine != Byzantine::Replace {
        return None;
    }

    let mut first_waiting = None;
    let w = budget.participation.quorum.w;
    for member in
        budget.participation.members.iter().filter(|member| is_proven(view, epoch, member, w))
    {
        const PROOF: &str = "because the chain holds proof that it violated the protocol";
        match check_removable(budget, member) {
            Ok(()) => {
                return Some(Replacement {
                    step: step(view, member),
                    progress: format!("{} is replaced, {PROOF}", member.name),
                    blocked: false,
                });
            }
            Err(reason) => {
                let blocked = reason.blocks();
                let progress = format!("{} is to be replaced, {PROOF}; {reason}", member.name);
                first_waiting.get_or_insert(Replacement { step: None, progress, blocked });
            }
        }
    }
    first_waiting
}

/// Returns true if `w` nodes report proof against the very key that the member's node presents.
fn is_proven(view: &ClusterView, epoch: &ProvenEpoch, member: &Member, w: usize) -> bool {
    let own_report = member.ordinal.and_then(|ordinal| view.reports.get(&ordinal));
    let accuses = |report: &&Report| match report {
        Report::Status(status) => {
            status.epoch == epoch.validators.epoch.0 && status.suspected.contains(&member.name)
        }
        _ => false,
    };
    // A `Status` comes only from a node that has proved the key which the chain names for it. A pod
    // that was replaced already has another key, so it is not replaced again.
    matches!(own_report, Some(Report::Status(_)))
        && view.reports.values().filter(accuses).count() >= w
}

/// Checks that the chain keeps its quorum and its records without `member`.
fn check_removable(budget: &Budget<'_>, member: &Member) -> Result<(), ReplacementWait> {
    let mut others = budget.participation.members.iter().filter(|other| other.id != member.id);
    if let Some(other) = others.find(|other| budget.is_returning(other)) {
        return Err(ReplacementWait::Returning(other.name.clone()));
    }
    if let Some(wait_reason) = backfilling(budget.participation, member.id) {
        return Err(ReplacementWait::History(wait_reason));
    }

    // The disruption budget judges a restart, but this removal destroys the key. So of its
    // permissions only a remaining quorum suffices. `Free` means that the node casts no vote now,
    // and the budget has then not checked the quorum. `Pauses` and `Accepted` mean that the chain
    // stops until the validator is back, which without its key it never would be.
    match budget.allows(member.id)? {
        Allowance::QuorumStays => Ok(()),
        Allowance::Free => Err(ReplacementWait::Absent),
        Allowance::Pauses | Allowance::Accepted => Err(ReplacementWait::NoQuorum),
    }
}

/// Returns the step that deletes the member's pod and volume, unless the pod is already
/// terminating.
fn step(view: &ClusterView, member: &Member) -> Option<Step> {
    let ordinal = member.ordinal?;
    let pod = view.pods.get(&ordinal).filter(|pod| !pod.terminating)?;
    let volume = view.volumes.get(&ordinal)?;
    Some(Step::ReplacePod {
        ordinal,
        pod: pod.name.clone(),
        uid: pod.uid.clone(),
        how: if pod.ready { Removal::Evict } else { Removal::Delete },
        reason: "the chain holds proof that it violated the protocol; its volume is replaced, too",
        volume: Some((volume.name.clone(), volume.uid.clone())),
    })
}
