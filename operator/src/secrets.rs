//! The Secrets that the operator maintains for a cluster.
//!
//! They are read by name. A write requires the cluster's labels and the version that was read.

use crate::{
    cluster::validate::Cluster,
    names::{CLUSTER, MANAGER, retained_annotations},
    resources::parts::{metadata, owner},
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{
    Api, Client, ResourceExt,
    api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions},
};
use serde_json::json;
use std::collections::BTreeMap;

/// The text under `key`, which is empty if the Secret or the key is missing.
pub(crate) fn text(secret: Option<&Secret>, key: &str) -> String {
    let value = secret.and_then(|secret| secret.data.as_ref()?.get(key));
    value.map(|value| String::from_utf8_lossy(&value.0).into_owned()).unwrap_or_default()
}

/// The Secrets of one cluster's namespace.
pub(crate) struct Secrets<'a> {
    api: Api<Secret>,
    cluster: &'a Cluster,
}

impl<'a> Secrets<'a> {
    pub(crate) fn new(client: &Client, cluster: &'a Cluster) -> Self {
        Self { api: Api::namespaced(client.clone(), &cluster.names.namespace), cluster }
    }

    pub(crate) async fn get(&self, name: &str) -> Result<Option<Secret>> {
        self.api.get_opt(name).await.with_context(|| format!("reading Secret {name}"))
    }

    fn owns(&self, secret: &Secret) -> bool {
        let label = |key: &str| secret.labels().get(key).map(String::as_str);
        label("app.kubernetes.io/managed-by") == Some(MANAGER)
            && label(CLUSTER) == Some(&self.cluster.names.cluster)
    }

    /// Like [`Self::get`], but fails if the Secret belongs to somebody else.
    pub(crate) async fn get_owned(&self, name: &str) -> Result<Option<Secret>> {
        let secret = self.get(name).await?;
        ensure!(
            secret.as_ref().is_none_or(|secret| self.owns(secret)),
            "Secret {name} exists but does not belong to this CretoCluster; delete or rename it"
        );
        Ok(secret)
    }

    /// Deletes a Secret, if it is the cluster's.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        let live = self.get(name).await?.filter(|it| self.owns(it) && !self.cluster.spec.paused);
        let Some(live) = live else { return Ok(()) };
        let preconditions = Preconditions { uid: live.uid(), resource_version: None };
        let deleted =
            self.api.delete(name, &DeleteParams::default().preconditions(preconditions)).await;
        deleted.map(drop).with_context(|| format!("deleting Secret {name}"))
    }

    /// Sets keys of a Secret that [`Self::get_owned`] returned as `live`. A new one outlives the
    /// CretoCluster.
    pub(crate) async fn put(
        &self,
        name: &str,
        live: Option<&Secret>,
        data: &[(&str, &str)],
    ) -> Result<()> {
        if self.cluster.spec.paused
            || (live.is_some() && data.iter().all(|(key, value)| text(live, key) == *value))
        {
            return Ok(());
        }
        let data: BTreeMap<String, ByteString> =
            data.iter().map(|&(key, value)| (key.into(), ByteString(value.into()))).collect();
        let written = if let Some(live) = live {
            let metadata = json!({ "resourceVersion": live.metadata.resource_version });
            let patch = Patch::Merge(json!({ "metadata": metadata, "data": data }));
            self.api.patch(name, &PatchParams::default(), &patch).await
        } else {
            let names = &self.cluster.names;
            let mut metadata = metadata(names, name, names.retained_labels(), owner(self.cluster));
            (metadata.owner_references, metadata.annotations) =
                (None, Some(retained_annotations()));
            let secret = Secret { metadata, data: Some(data), ..Secret::default() };
            self.api.create(&PostParams::default(), &secret).await
        };
        written.map(drop).with_context(|| format!("writing Secret {name}"))
    }
}
