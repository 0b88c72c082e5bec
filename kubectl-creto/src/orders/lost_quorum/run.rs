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
        let annotations = json!({ ANNOTATION: value.map(ToString::to_string) });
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

    /// Requests the restore, and in the same patch moves the annotation on to `verified`. The patch
    /// fails unless the annotation is still `current`, because without it clients may have written.
    pub(super) async fn request_restore(
        &self,
        current: &Replacement,
        verified: &Replacement,
    ) -> Result<(), Error> {
        let mut attempts = 0;
        loop {
            let live = self.cluster(current).await?;
            let mut new = live.clone();
            new.spec.bootstrap = Some(Bootstrap { recovery: self.recovery(&live, verified)? });
            let requested = live.spec.bootstrap.as_ref().map(|it| &it.recovery.chain_id);
            // The user may have corrected a request that failed.
            if current == verified && requested == Some(&Some(verified.chain_id.clone())) {
                return Ok(());
            }
            let mut patch = request(&live, &new, Some(&verified.chain_id));
            patch["metadata"]["annotations"][ANNOTATION] = json!(verified.to_string());
            patch["metadata"]["resourceVersion"] = json!(live.resource_version());
            attempts += 1;
            match self.patch(patch).await {
                Err(error) if error.is_conflict() && attempts < PATCH_ATTEMPTS => {}
                result => return result,
            }
        }
    }

    /// Waits until a chain that continues the replaced one is ready.
    pub(super) async fn wait_until_restored(&self, replaced: &Replacement) -> Result<(), Error> {
        let (started, mut shown) = (Instant::now(), String::new());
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
