//! The state that the scenarios share: a run's own namespaces, its operator, the cluster of four,
//! and the payloads that are known to be final.

use super::prometheus::Prometheus;
use crate::{
    api::Place,
    install::Installation,
    k8s::{Cluster, delete_namespace},
    settings::Settings,
};
use anyhow::{Context, Result};
use bytes::Bytes;
use cretoai_client::api::PayloadStatus;
use cretoai_types::Hash;
use kube::{Client, Config};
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
        let installation = Installation {
            release: "creto".into(),
            namespace: format!("{namespace}-system"),
            watches: Some(namespace.clone()),
        };
        let cluster = Cluster::new(&client, &namespace, "prod");
        Ok(Self { settings, client, installation, cluster, known: Vec::new(), prometheus: None })
    }

    /// The same run, for a scenario with its own chain.
    pub fn fork(&self) -> Self {
        Self {
            settings: self.settings.clone(),
            client: self.client.clone(),
            installation: self.installation.clone(),
            cluster: self.cluster.clone(),
            known: Vec::new(),
            prometheus: None,
        }
    }

    /// Gives the cluster time, after a failure, to be whole again, so that the next scenario shows
    /// only its own result.
    pub async fn mend(&self) {
        if let Err(error) = self.cluster.whole(Duration::from_secs(60)).await {
            println!("the cluster is not whole after that: {error:#}");
        }
    }

    /// Removes everything that the run made, except the definitions.
    pub async fn clean_up(&self) {
        let namespace = &self.cluster.namespace;
        let steps = async {
            delete_namespace(&self.client, namespace, Duration::from_secs(90)).await?;
            self.installation.uninstall(&self.settings).await?;
            delete_namespace(&self.client, &self.installation.namespace, Duration::from_secs(60))
                .await
        };
        if let Err(error) = steps.await {
            println!("not all of the run could be removed: {error:#}");
        }
    }
}
