//! The Secrets that the operator maintains for a cluster.
//!
//! They are read by name. A write requires the cluster's labels and the version that was read.
//! A generated Secret that others depend on has a copy, `NAME-copy`, from which it is rebuilt after
//! its deletion. The copy is deleted with the CretoCluster.

use crate::{
    cluster::{apply::Notice, validate::Cluster},
    names::{CLUSTER, MANAGER, retained_annotations},
    resources::parts::{metadata, owner},
};
use anyhow::{Context, Result, ensure};
use cretoai_crds::recovery_file::{ORIGINAL_UID, original_uid};
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{
    Api, Client, ResourceExt,
    api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions},
};
use serde_json::json;
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

/// The text under `key`, which is empty if the Secret or the key is missing.
pub(crate) fn text(secret: Option<&Secret>, key: &str) -> String {
    let value = secret.and_then(|secret| secret.data.as_ref()?.get(key));
    value.map(|value| String::from_utf8_lossy(&value.0).into_owned()).unwrap_or_default()
}

/// The Secrets of one cluster's namespace.
pub(crate) struct Secrets<'a> {
    api: Api<Secret>,
    cluster: &'a Cluster,
    notices: Mutex<Vec<Notice>>,
    /// The original UID of each Secret that is being rebuilt.
    originals: Mutex<BTreeMap<String, String>>,
}

impl<'a> Secrets<'a> {
    pub(crate) fn new(client: &Client, cluster: &'a Cluster) -> Self {
        let api = Api::namespaced(client.clone(), &cluster.names.namespace);
        Self { api, cluster, notices: Mutex::default(), originals: Mutex::default() }
    }

    /// The Events about Secrets that were rebuilt or lost.
    pub(crate) fn into_notices(self) -> Vec<Notice> {
        self.notices.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    fn announce(&self, reason: &'static str, note: String) {
        // A paused operator writes nothing, and would repeat the Event in every pass.
        if !self.cluster.spec.paused {
            tracing::warn!(cluster = self.cluster.names.cluster, "{note}");
            let notice = Notice { reason, action: "Create", note, warning: true, related: None };
            self.notices.lock().unwrap_or_else(PoisonError::into_inner).push(notice);
        }
    }

    /// Records an Event about a Secret that cannot be rebuilt.
    pub(crate) fn announce_loss(&self, name: &str, effect: &str) {
        self.announce("SecretLost", format!("Secret {name} and its copy are gone, so {effect}"));
    }

    fn is_copy(&self, secret: &Secret) -> bool {
        secret.owner_references().iter().any(|owner| owner.uid == self.cluster.uid)
    }

    /// `live`, or else the copy of the Secret `name`, from which the caller has to rebuild it.
    pub(crate) async fn or_copy(
        &self,
        name: &str,
        live: Option<&Secret>,
    ) -> Result<Option<Secret>> {
        if live.is_some() {
            return Ok(live.cloned());
        }
        let copy = self.get(&format!("{name}-copy")).await?.filter(|copy| self.is_copy(copy));
        if let Some(copy) = &copy {
            let uid =
                copy.annotations().get(ORIGINAL_UID).map(|uid| (name.to_owned(), uid.clone()));
            self.originals.lock().unwrap_or_else(PoisonError::into_inner).extend(uid);
            let note = format!(
                "Secret {name} was deleted, and is rebuilt from {name}-copy; to replace its \
                 content, set spec.paused while you delete both"
            );
            self.announce("SecretRebuilt", note);
        }
        Ok(copy)
    }

    /// Brings the copy of a valid Secret up to date. A failure must not delay a revocation, so it
    /// is only logged.
    pub(crate) async fn keep_copy(&self, live: Option<&Secret>) {
        let Some(live) = live.filter(|_| !self.cluster.spec.paused) else { return };
        let (name, names) = (format!("{}-copy", live.name_any()), &self.cluster.names);
        let uid = original_uid(live);
        let is_current =
            |copy: &Secret| copy.data == live.data && copy.annotations().get(ORIGINAL_UID) == uid;
        let written = async {
            match self.api.get_opt(&name).await? {
                Some(copy) if is_current(&copy) || !self.is_copy(&copy) => Ok(copy),
                Some(_) => {
                    let metadata = json!({ "annotations": { ORIGINAL_UID: uid } });
                    let patch = Patch::Merge(json!({ "metadata": metadata, "data": live.data }));
                    self.api.patch(&name, &PatchParams::default(), &patch).await
                }
                None => {
                    let metadata = metadata(names, &name, names.labels(), owner(self.cluster));
                    let mut copy =
                        Secret { metadata, data: live.data.clone(), ..Secret::default() };
                    copy.annotations_mut()
                        .extend(uid.map(|uid| (ORIGINAL_UID.into(), uid.clone())));
                    self.api.create(&PostParams::default(), &copy).await
                }
            }
        };
        if let Err(error) = written.await {
            tracing::warn!(secret = name, %error, "cannot write the copy of a Secret");
        }
    }

    pub(crate) async fn get(&self, name: &str) -> Result<Option<Secret>> {
        self.api.get_opt(name).await.with_context(|| format!("reading Secret {name}"))
    }

    /// Whether the operator generated `secret` for a cluster of this name.
    pub(crate) fn owns(&self, secret: &Secret) -> bool {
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
            let mut secret = Secret { metadata, data: Some(data), ..Secret::default() };
            let uid = self.originals.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
            secret.annotations_mut().extend(uid.map(|uid| (ORIGINAL_UID.into(), uid)));
            self.api.create(&PostParams::default(), &secret).await
        };
        written.map(drop).with_context(|| format!("writing Secret {name}"))
    }
}
