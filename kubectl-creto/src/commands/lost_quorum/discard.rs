//! The destructive step of `restore --lost-quorum`: deletes the pods, the volumes and the genesis
//! ConfigMap of a chain, once the bucket is verified to have its records.
//!
//! That command replaces a chain (the log of records) that has too few validators left, with one
//! that is restored from the bucket. The genesis is the document that started the old chain. Before
//! this step, the command has recorded the UIDs of the claims that it verified, or that the user
//! gave up with `--lost`, in an annotation of the CretoCluster. Those are the inspected claims. A
//! `Replacement` is the annotation that names the old chain.

use super::{
    environment::Environment,
    run::{POLL_INTERVAL, Run, inspected_claims},
    volumes::{check_inspected, members, pod_of},
};
use crate::{error::Error, recovery_file::failed, snapshot::CLUSTER};
use cretoai_crds::{CretoCluster, replacement::Replacement};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use std::time::Duration;

/// How long the old chain's objects may take to disappear.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Returns true if the deletion of a verified claim has been requested, which nothing can undo.
pub(super) fn has_begun(cluster: &CretoCluster, claims: &[PersistentVolumeClaim]) -> bool {
    let kept = claims.iter().filter(|claim| claim.metadata.deletion_timestamp.is_none());
    let kept = Vec::from_iter(kept.filter_map(|claim| claim.metadata.uid.as_deref()));
    inspected_claims(cluster).iter().any(|uid| !kept.contains(uid))
}

impl<E: Environment> Run<'_, E> {
    /// Deletes the chain, and waits until the operator has cleared its status.
    pub(super) async fn discard(&self, replacement: &Replacement) -> Result<(), Error> {
        let environment = self.environment;
        let name = self.name;
        let deadline = environment.elapsed() + TIMEOUT;

        loop {
            let mut objects = environment.objects().await?;

            // The operator clears the status before it creates any object of the new chain. If the
            // status still names the old chain now, all that was read above is of that chain.
            let cluster = self.cluster(replacement).await?;
            let chain_id = cluster.status.as_ref().and_then(|status| status.chain_id.as_ref());
            if chain_id != Some(&replacement.chain_id) {
                return Ok(());
            }

            let members = members(&cluster);
            let inspected = inspected_claims(&cluster);
            // `objects` has all claims of the namespace, so keep only this cluster's. A bound claim
            // that was not inspected may hold further records, and stops the step.
            for claim in std::mem::take(&mut objects.claims) {
                let Some(pod) = pod_of(&claim, name, &members) else { continue };
                check_inspected(&claim, &pod, &inspected, &self.args.lost)?;
                objects.claims.push(claim);
            }
            environment.delete(&objects).await?;

            if environment.elapsed() > deadline {
                return Err(failed(format!(
                    "the old chain is not gone yet; see whether the operator runs, and whether a \
                     finalizer keeps one of `kubectl get pod,pvc -l {CLUSTER}={name}{}`, then run \
                     this again",
                    self.flags
                )));
            }
            environment.sleep(POLL_INTERVAL).await;
        }
    }
}
