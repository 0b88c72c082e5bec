//! Derives the condition Admitted: the first request that the API server rejects permanently, such
//! as a pod that exceeds a quota or violates an admission policy.
//!
//! The condition is present only while it is False. A reconcile has two parts, and each may set it:
//!
//! 1. The chain's part covers the validators (the ledger's nodes) and the gateway in front of them.
//!    It reports the result of `of_chain`.
//! 2. The components' part covers the rest, such as backups and certificates. It reports the first
//!    of its `Rejections`, unless the chain's part has set the condition.

use super::{
    archiving::{archive::replica_failure, backups},
    condition,
    outcome::Outcome,
    set, since,
};
use crate::{
    cluster::{
        apply::ApplyResult,
        plan::{Assessment, components::Component},
        snapshot::Snapshot,
    },
    failure::Failure,
    job::Run,
    spec::Cluster,
};
use cretoai_crds::{CretoClusterStatus, conditions::Rejection};
use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Condition, jiff::Timestamp};

/// Sets the condition for `rejection`, or removes it. `before` are the conditions of the last
/// reconcile.
pub(super) fn report(
    status: &mut CretoClusterStatus,
    before: &[Condition],
    rejection: Option<Rejection>,
    now: Timestamp,
) {
    // The chain's part of a reconcile removes the condition, and a component may set it again. So
    // the transition time comes from `before`.
    let start = since(before, condition::ADMITTED, "False", now).0;
    let finding =
        rejection.map(|rejection| ("False", rejection.reason.as_str(), rejection.message));
    set(status, condition::ADMITTED, finding, start);
}

/// Returns the rejection of the validators' pods, unless it concerns an earlier template or the
/// cluster should have no pods.
pub(super) fn of_pods(assessment: &Assessment) -> Option<Rejection> {
    // A terminal error keeps the operator from applying the spec. A pending StatefulSet has not
    // seen the newest template. Hibernation stops all pods on purpose.
    let is_current = assessment.terminal_error().is_none()
        && !assessment.stateful_set_pending
        && assessment.hibernation.is_none();
    if !is_current {
        return None;
    }
    assessment.pods_refused.as_ref()?.rejection()
}

/// Returns the first rejection that concerns the validators or the gateway.
///
/// It looks at the operator's own writes, the validators' pods, the requests that create or restore
/// the chain, and the gateway's pods, in that order.
pub(super) fn of_chain(assessment: &Assessment, applied: &ApplyResult) -> Option<Rejection> {
    let mut step_failures = applied.errors.iter().map(|error| Failure::from(error.as_ref()));
    step_failures
        .find_map(|failure| failure.rejection())
        .or_else(|| of_pods(assessment))
        .or_else(|| assessment.bootstrap_rejection.clone())
        .or_else(|| assessment.unready.as_ref()?.rejection.clone())
}

/// The rejection that each check of the components has found. A check does not run in every
/// reconcile, so its result is kept until it is due again.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rejections {
    search: Option<Rejection>,
    credentials: Option<Rejection>,
    backups: Option<Rejection>,
    archive: Option<Rejection>,
    metadata: Option<Rejection>,
}

impl Rejections {
    /// Replaces the results of the checks that were due in this reconcile.
    pub(super) fn update(&mut self, cluster: &Cluster, snapshot: &Snapshot, outcome: &Outcome<'_>) {
        let rejection_of = |components: &[Component]| {
            let mut failures = components.iter().flat_map(|component| outcome.errors(*component));
            failures.find_map(|error| Failure::of_error(error).rejection())
        };

        // A Job searches the bucket for an earlier ledger of this cluster. There is none to examine
        // if it was not read in this reconcile, the read failed, or it does not exist.
        self.search = rejection_of(&[Component::LedgerSearch]).or_else(|| {
            let job = snapshot.search.as_ref()?.as_ref().ok()?.as_ref()?;
            // What kept the Job's pod from starting matters only until the Job has ended.
            if job.run == Run::Active { job.blocker.as_ref()?.rejection() } else { None }
        });

        if snapshot.due.credentials {
            self.credentials = rejection_of(&[Component::Certificate, Component::Clients]);
        }

        // These are the CronJob that requests backups, the Secret with all backup keys, and the
        // objects of each unfinished CretoBackup.
        if snapshot.due.backups {
            self.backups = rejection_of(&[Component::Schedule, Component::KeyRing])
                .or_else(|| snapshot.backups().ok()?.iter().find_map(backups::rejection));
        }

        // The archiver uploads new records to the bucket, and the history reader serves old ones
        // from it. Both are Deployments, which exist only with `spec.backup.continuous`.
        if cluster.continuous().is_none() {
            self.archive = None;
        } else if snapshot.due.archive {
            let mut deployments = [cluster.names.archiver(), cluster.names.history()].into_iter();
            self.archive = rejection_of(&[Component::Archiver, Component::History]).or_else(|| {
                deployments.find_map(|name| {
                    let failure = replica_failure(snapshot, name.clone())?;
                    failure.context(format!("Deployment {name}")).rejection()
                })
            });
        }

        if snapshot.due.metadata {
            self.metadata = rejection_of(&[Component::Metadata]);
        }
    }

    /// Returns the rejection to report, if any check has found one.
    pub(super) fn first(&self) -> Option<&Rejection> {
        let all = [&self.search, &self.credentials, &self.backups, &self.archive, &self.metadata];
        all.into_iter().flatten().next()
    }
}
