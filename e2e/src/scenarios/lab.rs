//! The state that the scenarios share: a run's own namespaces, its operator, the cluster of four,
//! and the payloads that are known to be final.

use super::prometheus::Prometheus;
use crate::{
    api::Place,
    install::Installation,
    k8s::{Cluster, kubectl, restricted_namespace, until},
    settings::Settings,
};
use anyhow::{Context, Result};
use bytes::Bytes;
use cretoai_client::api::PayloadStatus;
use cretoai_types::Hash;
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Namespace;
use kube::{
    Api, Client, Config, ResourceExt,
    api::{DeleteParams, ListParams},
};
use serde_json::{Value, json};
use std::time::Duration;

/// A payload that a node called final.
#[derive(Clone, Debug)]
pub struct Known {
    /// Its id.
    pub id: String,
    /// Its place, from the first node that reported it.
    pub place: Place,
    /// Hash of its bytes.
    pub content: Hash,
}

impl Known {
    /// The place that `receipt` gives to `data`.
    ///
    /// # Errors
    /// The receipt lacks its place.
    pub fn new(receipt: &PayloadStatus, data: &Bytes) -> Result<Self> {
        let place = || {
            Some(Place {
                sequence: receipt.sequence?,
                index: receipt.index?,
                chain_hash: receipt.chain_hash.clone()?,
            })
        };
        let place = place().with_context(|| {
            format!("the receipt of {} lacks sequence, index or chainHash", receipt.id)
        })?;
        Ok(Self { id: receipt.id.clone(), place, content: Hash::of_bytes(data) })
    }
}

/// The `spec.api` of a cluster whose nodes serve anybody, so that a scenario can ask each of them.
fn no_gateway() -> Value {
    json!({ "disabled": true })
}

/// The spec of a small cluster without a gateway, with the fields of `more` in place of its own.
pub fn small_spec(more: &Value) -> Value {
    let mut spec = json!({
        "replicas": 3,
        "api": no_gateway(),
        "storage": { "size": "1Gi", "retentionPolicy": "Delete" },
        "resources": { "requests": { "cpu": "50m", "memory": "64Mi" } },
        "tuning": { "cacheSizeMb": 16, "writeBufferMb": 8 },
    });
    if let (Some(spec), Some(more)) = (spec.as_object_mut(), more.as_object()) {
        spec.extend(more.clone());
    }
    spec
}

/// The state of a run.
pub struct Lab {
    /// The settings from the scripts.
    pub settings: Settings,
    /// The API server.
    pub client: Client,
    /// The run's operator.
    pub installation: Installation,
    /// The cluster of four.
    pub cluster: Cluster,
    /// Payloads that must never be lost.
    pub known: Vec<Known>,
    /// The Prometheus of this run, once a scenario started it.
    pub prometheus: Option<Prometheus>,
}

impl Lab {
    /// A run with new names. Makes nothing yet.
    ///
    /// # Errors
    /// There is no way to the API server.
    pub async fn new(settings: Settings) -> Result<Self> {
        let mut config = Config::infer()
            .await
            .context("cannot find the API server; is KUBECONFIG set? make e2e sets it")?;
        // An eviction that a disruption budget refuses is an answer, not a fault that passes.
        config.default_retry = false;
        let client = Client::try_from(config).context("the kubeconfig is not usable")?;
        let namespace = format!("creto-e2e-{:06x}", rand::random::<u32>() & 0xff_ffff);
        Ok(Self::in_namespace(settings, client, &namespace))
    }

    fn in_namespace(settings: Settings, client: Client, namespace: &str) -> Self {
        let installation = Installation {
            release: "creto".into(),
            namespace: format!("{namespace}-system"),
            watches: Some(namespace.into()),
        };
        let cluster = Cluster::new(&client, namespace, "prod");
        Self { settings, client, installation, cluster, known: Vec::new(), prometheus: None }
    }

    /// Names the namespaces and the operator of a separate part of this run. Creates nothing.
    pub fn fork(&self, suffix: &str) -> Self {
        let namespace = format!("{}-{suffix}", self.cluster.namespace);
        Self::in_namespace(self.settings.clone(), self.client.clone(), &namespace)
    }

    /// Creates the namespaces and installs the operator of a fork.
    ///
    /// # Errors
    /// The API server or Helm fails.
    pub async fn install_operator(&self) -> Result<()> {
        restricted_namespace(&self.client, &self.cluster.namespace).await?;
        restricted_namespace(&self.client, &self.installation.namespace).await?;
        self.installation.operator(&self.settings).await
    }

    /// Creates the cluster of four from the sample `cretocluster.yaml`, without a gateway.
    ///
    /// # Errors
    /// The API server refuses it.
    pub async fn apply_sample(&self) -> Result<()> {
        let sample = self.settings.samples.join("cretocluster.yaml");
        let sample = sample.to_string_lossy();
        let patch = json!({ "spec": { "api": no_gateway() } }).to_string();
        let edit = ["patch", "--local", "-f", &sample, "--type=merge", "-p", &patch, "-ojson"];

        let resource = serde_json::from_str(&kubectl(&self.settings, &edit).await?)?;
        self.cluster.apply_resource(&resource).await.map(drop)
    }

    /// Lists the existing namespaces of this run and its forks.
    ///
    /// # Errors
    /// The API server does not respond.
    pub async fn namespaces(&self) -> Result<Vec<String>> {
        let all = Api::<Namespace>::all(self.client.clone()).list(&ListParams::default()).await?;
        let names = all.iter().map(ResourceExt::name_any);
        Ok(names.filter(|name| name.starts_with(&self.cluster.namespace)).collect())
    }

    /// Gives the cluster time, after a failure, to be whole again, so that the next scenario shows
    /// only its own result.
    pub async fn mend(&self) {
        if let Err(error) = self.cluster.whole(Duration::from_secs(60)).await {
            println!("the cluster is not whole after that: {error:#}");
        }
    }

    /// Uninstalls the operators of this run and its forks, and starts to delete their namespaces.
    ///
    /// # Errors
    /// The API server or Helm fails.
    pub async fn start_clean_up(&self) -> Result<()> {
        let api = &Api::<Namespace>::all(self.client.clone());
        let removals = self.namespaces().await?.into_iter().map(|namespace| async move {
            let found = api.get_opt(&namespace).await?;
            if found.is_some_and(|found| found.metadata.deletion_timestamp.is_none()) {
                let operator = Installation { namespace, ..self.installation.clone() };
                operator.uninstall(&self.settings).await?;
                api.delete(&operator.namespace, &DeleteParams::background()).await?;
            }
            anyhow::Ok(())
        });
        try_join_all(removals).await.map(drop)
    }

    /// Removes everything that the run made, except the definitions. Returns whether it is gone.
    pub async fn clean_up(&self) -> bool {
        let steps = async {
            self.start_clean_up().await?;
            until(Duration::from_secs(150), "the namespaces to be gone", || async {
                let left = self.namespaces().await?;
                Ok(if left.is_empty() { Ok(()) } else { Err(left.join(", ")) })
            })
            .await
        };
        let result = steps.await;
        result.inspect_err(|error| println!("not all of the run was removed: {error:#}")).is_ok()
    }
}
