//! Reads and writes the CretoCluster whose chain is replaced.

use super::volumes::{Volume, survey};
use crate::{
    access::{Scope, limited},
    error::Error,
    orders::{
        establish::request,
        restore::{Restore, recovery},
        status_of,
    },
    recovery_file::failed,
    seen::{self, Seen},
    status::condition,
};
use cretoai_crds::{
    Bootstrap, CretoCluster, Recovery,
    conditions::kind,
    replacement::{ANNOTATION, Replacement},
};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{
    ResourceExt,
    api::{ListParams, Patch},
};
use serde_json::{Value, json};
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The annotation with the UIDs of the claims that were verified or given up, with commas.
pub(super) const SURVEYED: &str = "cretoai.io/replace-claims";
/// A chain that has just started may report no quorum for a moment.
const STARTUP: Duration = Duration::from_secs(120);
/// The operator's status writes change the resource version, too.
const PATCH_ATTEMPTS: usize = 10;

/// One run of the command.
pub(super) struct Run<'a> {
    pub(super) scope: &'a Scope,
    pub(super) wanted: &'a Restore,
    /// The name and the UID of the CretoCluster.
    pub(super) name: &'a str,
    pub(super) uid: Option<String>,
}

impl Run<'_> {
    /// The file in which the keys are saved.
    pub(super) fn recovery_file(&self) -> PathBuf {
        let given = self.wanted.recovery_file.clone();
        given.unwrap_or_else(|| format!("{}.recovery.age", self.name).into())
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
             CretoCluster, suspend it, and run this again"
        )))
    }

    /// Reads the CretoCluster, which must still have the `expected` annotation.
    pub(super) async fn cluster(&self, expected: &Replacement) -> Result<CretoCluster, Error> {
        let cluster = self.scope.cluster(self.name).await?;
        self.check_unchanged(&cluster, expected).map(|()| cluster)
    }

    /// Lists all claims of the namespace, because one that was put back by hand has no labels.
    pub(super) async fn claims(&self) -> Result<Vec<PersistentVolumeClaim>, Error> {
        let (api, all) = (self.scope.api(), ListParams::default());
        Ok(limited("listing volume claims", api.list(&all)).await?.items)
    }

    /// Asks the nodes what their volumes hold.
    pub(super) async fn survey(&self) -> Result<(Seen, Vec<Volume>), Error> {
        let claims = self.claims().await?;
        let seen = seen::look(self.scope, self.name).await?;
        survey(&seen, &claims, &self.wanted.lost).map(|volumes| (seen, volumes))
    }

    async fn patch(&self, patch: Value) -> Result<(), Error> {
        let (api, parameters) =
            (self.scope.api::<CretoCluster>(), self.wanted.trial.restore_patch());
        let what = format!("patching CretoCluster {}", self.name);
        limited(&what, api.patch(self.name, &parameters, &Patch::Merge(patch))).await.map(drop)
    }

    /// Sets or removes the annotation.
    pub(super) async fn annotate(&self, value: Option<&Replacement>) -> Result<(), Error> {
        let annotations = json!({ ANNOTATION: value.map(ToString::to_string), SURVEYED: null });
        self.patch(json!({ "metadata": { "uid": self.uid, "annotations": annotations } })).await
    }

    /// The request to restore all that the cluster's own bucket has of the replaced chain.
    pub(super) fn recovery(
        &self,
        cluster: &CretoCluster,
        replaced: &Replacement,
    ) -> Result<Recovery, Error> {
        let backup = cluster.spec.backup.as_ref();
        let backup = backup.ok_or_else(|| Error::NoDestination(self.name.into()))?;
        let latest = recovery(self.wanted, None, Some(&backup.destination))?;
        // Without a time, the restore's Job refuses to leave out a later chain.
        Ok(Recovery { chain_id: Some(replaced.chain_id.clone()), requested_at: None, ..latest })
    }

    /// Applies the patch that `change` makes of the live resource, if that still has the `expected`
    /// annotation. Without the annotation, clients may have written.
    async fn patch_unchanged(
        &self,
        expected: &Replacement,
        change: impl Fn(&CretoCluster) -> Result<Option<Value>, Error>,
    ) -> Result<(), Error> {
        let mut attempts = 0;
        loop {
            let live = self.cluster(expected).await?;
            let Some(mut patch) = change(&live)? else { return Ok(()) };
            patch["metadata"]["resourceVersion"] = json!(live.resource_version());
            attempts += 1;
            match self.patch(patch).await {
                Err(error) if error.is_conflict() && attempts < PATCH_ATTEMPTS => {}
                result => return result,
            }
        }
    }

    /// Moves the annotation on from `fenced` to `verified`, which allows deleting these volumes.
    pub(super) async fn record_verification(
        &self,
        fenced: &Replacement,
        verified: &Replacement,
        volumes: &[Volume],
    ) -> Result<(), Error> {
        let uids = Vec::from_iter(volumes.iter().filter_map(|volume| volume.uid.as_deref()));
        let annotations = json!({ ANNOTATION: verified.to_string(), SURVEYED: uids.join(",") });
        let patch = json!({ "metadata": { "annotations": annotations } });
        self.patch_unchanged(fenced, |_| Ok(Some(patch.clone()))).await
    }

    /// Requests the restore. The API server accepts that only once the status has no chain.
    pub(super) async fn request_restore(&self, replaced: &Replacement) -> Result<(), Error> {
        let change = |live: &CretoCluster| {
            let requested = live.spec.bootstrap.as_ref().map(|it| &it.recovery.chain_id);
            // The user may have corrected a request that failed.
            if requested == Some(&Some(replaced.chain_id.clone())) {
                return Ok(None);
            }
            let mut new = live.clone();
            new.spec.bootstrap = Some(Bootstrap { recovery: self.recovery(live, replaced)? });
            Ok(Some(request(live, &new, Some(&replaced.chain_id))))
        };
        self.patch_unchanged(replaced, change).await
    }

    /// Waits until a chain that continues the replaced one is ready.
    pub(super) async fn wait_until_restored(&self, replaced: &Replacement) -> Result<(), Error> {
        let (started, mut shown, mut has_warned) = (Instant::now(), String::new(), false);
        let watch = status_of(self.scope, self.name);
        loop {
            let status = self.cluster(replaced).await?.status.unwrap_or_default();
            let origin = status.restored.as_ref().map(|restored| &restored.chain_id);
            if status.bootstrapped && origin != Some(&replaced.chain_id) {
                return Err(failed(format!(
                    "the running chain does not continue chain {}; if that replacement is \
                     obsolete, remove the annotation {ANNOTATION}",
                    replaced.chain_id
                )));
            }
            if condition(&status, kind::READY).is_some_and(|ready| ready.status == "True") {
                return Ok(());
            }
            let progressing = condition(&status, kind::PROGRESSING);
            if let Some(found) = progressing.filter(|found| found.message != shown) {
                shown.clone_from(&found.message);
                eprintln!("{shown}");
            }
            let quorum = condition(&status, kind::QUORUM);
            if quorum.is_some_and(|quorum| quorum.reason == "QuorumLost")
                && status.bootstrapped
                && started.elapsed() > STARTUP
                && !std::mem::replace(&mut has_warned, true)
            {
                eprintln!(
                    "the new chain has no quorum; if it does not return, remove the annotation \
                     {ANNOTATION}, and run this again to replace that chain too"
                );
            }
            if started.elapsed() > self.wanted.timeout.unsigned_abs() {
                return Err(failed(format!(
                    "the new chain is not ready yet; see `{watch}`, and run this again to resubmit \
                     the last events"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
