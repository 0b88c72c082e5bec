//! One run of `restore --lost-quorum`, and the annotations of the CretoCluster in which it records
//! its progress, so that an interrupted run can be resumed.
//!
//! The command replaces a chain (the log of records) that has too few validators left, with one
//! that is restored from the bucket. The main annotation, a [`Replacement`], makes the operator
//! fence the chain, which then refuses clients. If somebody removes it, clients may write again, so
//! the run stops.
//!
//! That annotation has two stages:
//!
//! 1. Fenced: it names only the chain, and nothing has been deleted.
//! 2. Verified: it also has the last record that the bucket was verified to have, and the volumes
//!    may be deleted. The same patch sets the other annotations, which describe the verification.

use super::{
    environment::Environment,
    loss::{LOSS, Losses},
};
use crate::{commands::restore::Restore, error::Error, recovery_file::failed};
use cretoai_crds::{
    CretoCluster,
    replacement::{ANNOTATION, Replacement},
};
use kube::ResourceExt;
use serde_json::{Value, json};
use std::time::Duration;

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The annotation with the comma-separated UIDs of the claims that were verified or given up.
pub(super) const INSPECTED_CLAIMS: &str = "cretoai.io/replace-claims";
/// The annotation with the chain to restore, if that is not the one that is replaced. A chain that
/// was itself restored, and has no backup yet, is replaced by restoring its predecessor again.
pub(super) const SOURCE: &str = "cretoai.io/replace-source";
/// How often a conflicting patch is tried. The operator's status writes cause conflicts too.
const PATCH_ATTEMPTS: usize = 10;

/// The result of verifying the bucket, which allows deleting the volumes.
pub(super) struct Verification {
    /// The chain to restore.
    pub(super) source: String,
    /// The last record that the bucket has.
    pub(super) last: u64,
    /// The UIDs of the volume claims that were verified, or that the user has given up.
    pub(super) claims: Vec<String>,
    /// The description of the lost records that the user has accepted, if there are any.
    pub(super) loss: Option<String>,
}

/// One run of the command.
pub(super) struct Run<'a, E> {
    pub(super) environment: &'a E,
    pub(super) args: &'a Restore,
    /// The name and the UID of the CretoCluster.
    pub(super) name: &'a str,
    pub(super) uid: Option<String>,
    /// The flags with which a suggested kubectl command selects the same namespace.
    pub(super) flags: String,
}

/// Returns the patch that sets or removes the main annotation, and removes those that describe a
/// verification.
pub(super) fn annotation_patch(value: Option<&Replacement>) -> Value {
    let value = value.map(ToString::to_string);
    let annotations =
        json!({ ANNOTATION: value, INSPECTED_CLAIMS: null, SOURCE: null, LOSS: null });
    json!({ "metadata": { "annotations": annotations } })
}

/// Returns the UIDs of the claims that the recorded verification covers.
pub(super) fn inspected_claims(cluster: &CretoCluster) -> Vec<&str> {
    let uids =
        cluster.annotations().get(INSPECTED_CLAIMS).into_iter().flat_map(|uids| uids.split(','));
    uids.filter(|uid| !uid.is_empty()).collect()
}

impl<E: Environment> Run<'_, E> {
    pub(super) fn status_command(&self) -> String {
        format!("kubectl creto status {}{}", self.name, self.flags)
    }

    /// Fails if somebody has removed the annotation, or recreated the CretoCluster.
    pub(super) fn check_unchanged(
        &self,
        cluster: &CretoCluster,
        expected: &Replacement,
    ) -> Result<(), Error> {
        if cluster.uid() == self.uid && Replacement::of(cluster).as_ref() == Some(expected) {
            return Ok(());
        }
        Err(failed(format!(
            "somebody else has changed the annotation {ANNOTATION}; if a sync replaces the whole \
             CretoCluster, suspend it; `{}` names the next step",
            self.status_command()
        )))
    }

    /// Reads the CretoCluster, which must still have the `expected` annotation.
    pub(super) async fn cluster(&self, expected: &Replacement) -> Result<CretoCluster, Error> {
        let cluster = self.environment.cluster().await?;
        self.check_unchanged(&cluster, expected).map(|()| cluster)
    }

    /// Applies a patch, unless the CretoCluster has been recreated.
    pub(super) async fn patch(&self, mut patch: Value) -> Result<(), Error> {
        patch["metadata"]["uid"] = json!(self.uid);
        self.environment.patch(patch).await
    }

    /// Applies the patch that `change` makes of the live resource, if that still has the `expected`
    /// annotation. Without the annotation, clients may have written.
    pub(super) async fn patch_unchanged(
        &self,
        expected: &Replacement,
        change: impl Fn(&CretoCluster) -> Result<Value, Error>,
    ) -> Result<(), Error> {
        let mut attempts = 0;
        loop {
            let live = self.cluster(expected).await?;
            let mut patch = change(&live)?;
            patch["metadata"]["resourceVersion"] = json!(live.resource_version());

            attempts += 1;
            match self.patch(patch).await {
                Err(error) if error.is_conflict() && attempts < PATCH_ATTEMPTS => {}
                result => return result,
            }
        }
    }

    /// Records the verification in the annotations, and returns the new value of the main one.
    pub(super) async fn record_verification(
        &self,
        fenced: &Replacement,
        Verification { source, last, claims, loss }: Verification,
    ) -> Result<Replacement, Error> {
        let verified = Replacement { verified: Some(last), ..fenced.clone() };
        let change = |live: &CretoCluster| {
            let annotations = json!({
                ANNOTATION: verified.to_string(),
                INSPECTED_CLAIMS: claims.join(","),
                SOURCE: (source != fenced.chain_id).then_some(&source),
                LOSS: Losses::recorded(live)?.with(&fenced.chain_id, loss.clone()).annotation()?,
            });
            Ok(json!({ "metadata": { "annotations": annotations } }))
        };

        self.patch_unchanged(fenced, change).await?;
        Ok(verified)
    }
}
