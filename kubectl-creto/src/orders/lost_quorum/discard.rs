//! Deletes the pods, the volumes and the genesis of a chain whose records the bucket has.

use super::{
    run::{POLL_INTERVAL, Run, SURVEYED},
    volumes::{check_surveyed, members, pod_of},
};
use crate::{
    access::limited,
    error::Error,
    orders::{accidental::delete, existing::is_generated},
    recovery_file::failed,
    seen::CLUSTER,
};
use cretoai_crds::replacement::Replacement;
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ConfigMap, Pod, Secret},
};
use kube::{
    ResourceExt,
    api::{ListParams, Patch},
};
use serde_json::json;
use std::time::{Duration, Instant};

/// The annotation that names the CretoCluster for which a key was generated.
const CLUSTER_UID: &str = "cretoai.io/cluster-uid";
const TIMEOUT: Duration = Duration::from_secs(600);

impl Run<'_> {
    /// Deletes the chain, and waits until the operator has cleared its status.
    pub(super) async fn discard(&self, replacement: &Replacement) -> Result<(), Error> {
        let (scope, name, trial) = (self.scope, self.name, self.wanted.trial);
        self.keep_admin_key().await?;
        let (sets, maps, pods) =
            (scope.api::<StatefulSet>(), scope.api::<ConfigMap>(), scope.api::<Pod>());
        let nodes = format!("{CLUSTER}={name},app.kubernetes.io/name=cretoai-node");
        let (nodes, started) = (ListParams::default().labels(&nodes), Instant::now());
        loop {
            let set = limited("reading the StatefulSet", sets.get_opt(name)).await?;
            let genesis = format!("{name}-genesis");
            let genesis = limited("reading the genesis", maps.get_opt(&genesis)).await?;
            let listed = limited("listing pods", pods.list(&nodes)).await?;
            let (claims, now) = (self.claims().await?, scope.now().await?);
            // The operator clears the status before it creates any object of the new chain. If the
            // status still names the old chain now, all that was read above is of that chain.
            let cluster = self.cluster(replacement).await?;
            let chain_id = cluster.status.as_ref().and_then(|status| status.chain_id.as_ref());
            if chain_id != Some(&replacement.chain_id) {
                return Ok(());
            }
            let members = members(&cluster);
            let surveyed = cluster.annotations().get(SURVEYED).map_or("", String::as_str);
            let mut own = Vec::new();
            for claim in &claims {
                let Some(pod) = pod_of(claim, name, &members) else { continue };
                check_surveyed(claim, &pod, surveyed, &self.wanted.lost)?;
                own.push(claim);
            }
            if let Some(set) = &set {
                delete(scope, trial, set).await?;
            }
            for pod in &listed {
                match &pod.metadata.deletion_timestamp {
                    None => delete(scope, trial, pod).await?,
                    // No kubelet confirms the end of a pod on a lost Node.
                    Some(due) if due.0 < now => self.force_delete(pod).await?,
                    Some(_) => {}
                }
            }
            for claim in own {
                delete(scope, trial, claim).await?;
            }
            if let Some(genesis) = &genesis {
                delete(scope, trial, genesis).await?;
            }
            if started.elapsed() > TIMEOUT {
                return Err(failed(format!(
                    "the old chain is not gone yet; see whether the operator runs, and whether a \
                     finalizer keeps one of `kubectl get pod,pvc -l {CLUSTER}={name}{}`, then run \
                     this again",
                    scope.flags()
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn force_delete(&self, pod: &Pod) -> Result<(), Error> {
        let (api, name) = (self.scope.api::<Pod>(), pod.name_any());
        let parameters = self.wanted.trial.delete(pod.uid()).grace_period(0);
        let request = async {
            match api.delete(&name, &parameters).await {
                Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
                result => result.map(drop),
            }
        };
        limited(&format!("deleting Pod {name}"), request).await
    }

    /// Lets the new chain have the generated admin key. If the old chain was adopted, the key names
    /// an earlier CretoCluster, and the operator would refuse it as a leftover.
    async fn keep_admin_key(&self) -> Result<(), Error> {
        let (api, name) = (self.scope.api::<Secret>(), format!("{}-admin-key", self.name));
        let key = limited("reading the admin key", api.get_opt(&name)).await?.filter(is_generated);
        if key.is_some_and(|key| key.annotations().get(CLUSTER_UID) != self.uid.as_ref()) {
            let patch =
                Patch::Merge(json!({ "metadata": { "annotations": { CLUSTER_UID: self.uid } } }));
            let parameters = self.wanted.trial.restore_patch();
            limited("annotating the admin key", api.patch(&name, &parameters, &patch)).await?;
        }
        Ok(())
    }
}
