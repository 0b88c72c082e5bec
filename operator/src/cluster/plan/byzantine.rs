//! Validators that broke the protocol, where the spec has them replaced.
//!
//! The rules: `w` validators of the newest epoch report in this very pass that the chain holds
//! proof against the key that the node shows; where the pods are no quorum, any of them suffices.
//! One validator is replaced at a time, and only while a quorum stays without it. Its pod and its
//! volume go together, so the pod comes back as after the loss of its volume: with a new key, as a
//! learner, until an order gives it the validator's place.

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
enum Waits {
    /// Another member has to stay, or to come back first.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// Its volume may hold records that another validator has not copied yet.
    #[error(transparent)]
    History(WaitReason),
    /// The pods of two members are never away at once.
    #[error("waiting until {0} has participated for long enough")]
    Returning(String),
    /// The node takes no part now, and may begin to at any moment.
    #[error("its node is not participating now; retrying")]
    Absent,
    /// Without a quorum of the old keys no order gives its place to a new one.
    #[error(
        "the other validators are not a quorum by themselves, so the chain would stop permanently; \
         add validators first (spec.replicas), or replace its volume by hand"
    )]
    NoQuorum,
}

impl Waits {
    const fn blocks(&self) -> bool {
        match self {
            Self::Denied(denial) => denial.blocks(),
            Self::NoQuorum => true,
            Self::Returning(_) | Self::Absent | Self::History(_) => false,
        }
    }
}

/// A replacement as the status tells it.
pub(super) struct Replacement {
    /// The step, if it may be done now.
    pub(super) step: Option<Step>,
    /// The sentence for the status.
    pub(super) progress: String,
    /// Whether only a person, or the return of absent validators, lets it go on.
    pub(super) blocked: bool,
}

/// The next validator that is replaced because it broke the protocol.
pub(super) fn replacement(
    view: &ClusterView,
    epoch: &ProvenEpoch,
    budget: &Budget<'_>,
) -> Option<Replacement> {
    if view.cluster.spec.remediation.byzantine != Byzantine::Replace {
        return None;
    }
    let mut waits = None;
    let w = budget.participation.quorum.w;
    for member in
        budget.participation.members.iter().filter(|member| is_proven(view, epoch, member, w))
    {
        const PROOF: &str = "because the chain holds proof that it violated the protocol";
        match may_go(budget, member) {
            Ok(()) => {
                return Some(Replacement {
                    step: step(view, member),
                    progress: format!("{} is replaced, {PROOF}", member.name),
                    blocked: false,
                });
            }
            Err(why) => {
                let blocked = why.blocks();
                let progress = format!("{} is to be replaced, {PROOF}; {why}", member.name);
                waits.get_or_insert(Replacement { step: None, progress, blocked });
            }
        }
    }
    waits
}

/// Whether `w` nodes report proof against the very key that the member's node shows.
fn is_proven(view: &ClusterView, epoch: &ProvenEpoch, member: &Member, w: usize) -> bool {
    let shown = member.ordinal.and_then(|ordinal| view.reports.get(&ordinal));
    let accuses = |report: &&Report| match report {
        Report::Status(status) => {
            status.epoch == epoch.validators.epoch.0 && status.suspected.contains(&member.name)
        }
        _ => false,
    };
    matches!(shown, Some(Report::Status(_))) && view.reports.values().filter(accuses).count() >= w
}

fn may_go(budget: &Budget<'_>, member: &Member) -> Result<(), Waits> {
    let mut others = budget.participation.members.iter().filter(|other| other.id != member.id);
    if let Some(other) = others.find(|other| budget.is_returning(other)) {
        return Err(Waits::Returning(other.name.clone()));
    }
    if let Some(wait_reason) = backfilling(budget.participation, member.id) {
        return Err(Waits::History(wait_reason));
    }
    match budget.allows(member.id)? {
        Allowance::QuorumStays => Ok(()),
        Allowance::Free => Err(Waits::Absent),
        Allowance::Pauses | Allowance::Accepted => Err(Waits::NoQuorum),
    }
}

fn step(view: &ClusterView, member: &Member) -> Option<Step> {
    let ordinal = member.ordinal?;
    let pod = view.pods.get(&ordinal).filter(|pod| !pod.terminating)?;
    let volume = view.volumes.get(&ordinal)?;
    Some(Step::ReplacePod {
        ordinal,
        pod: pod.name.clone(),
        uid: pod.uid.clone(),
        how: if pod.ready { Removal::Evict } else { Removal::Delete },
        why: "the chain holds proof that it violated the protocol; its volume is replaced, too",
        volume: Some((volume.name.clone(), volume.uid.clone())),
    })
}
