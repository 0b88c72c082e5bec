//! Plans the writes to the Secrets that the operator generates. All component planners of a
//! reconcile read and write Secrets through [`Secrets`].
//!
//! Invariant: nothing is derived from a value before it is stored. [`Secrets::put`] fails until the
//! snapshot has the value, so a crash cannot lose a key that is in use.
//!
//! The snapshot holds the objects that the reconcile has read. The failure is the normal way to
//! wait: the component stops at it, the caller performs the planned `writes` and updates the
//! snapshot, and the components are planned again. Then the same call succeeds.
//!
//! A Secret that others depend on has a copy, `NAME-copy`, from which it is rebuilt after its
//! deletion. The copy is deleted with the CretoCluster.
//!
//! The original has no owner reference, and outlives it. A recovery file, the export of the keys
//! that a person saves, is compared with a Secret by a digest that the Secret's UID salts. The
//! annotation `ORIGINAL_UID` carries that UID through the copy to a rebuilt Secret, so that the
//! saved file still counts as current.

use super::metadata::inherited;
use crate::{
    cluster::{
        notice::Notice,
        snapshot::{Snapshot, text},
    },
    names::{CLUSTER, MANAGER, copy_of},
    resources::{Kind, metadata},
    spec::Cluster,
};
use anyhow::{Result, bail, ensure};
use cretoai_crds::recovery_file::{ORIGINAL_UID, original_uid};
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{ResourceExt, api::ObjectMeta};

/// A write to a Secret. It creates one that the snapshot lacks, and otherwise patches that version.
pub(crate) enum SecretWrite {
    Put(Secret),
    /// Writes the Secret with a newly generated CA.
    GenerateCa(Secret),
    /// Writes the Secret with a new certificate for `hosts`, signed with `ca_key`.
    Issue {
        secret: Secret,
        ca_key: String,
        hosts: Vec<String>,
    },
    Delete,
}

/// The Secrets in the snapshot, and the writes and Events that are planned for them.
pub(super) struct Secrets<'a> {
    cluster: &'a Cluster,
    snapshot: &'a Snapshot,
    pub(super) writes: Vec<(String, SecretWrite)>,
    pub(super) notices: Vec<Notice>,
}

impl<'a> Secrets<'a> {
    pub(super) const fn new(cluster: &'a Cluster, snapshot: &'a Snapshot) -> Self {
        Self { cluster, snapshot, writes: Vec::new(), notices: Vec::new() }
    }

    pub(super) fn get(&self, name: &str) -> Result<Option<&'a Secret>> {
        self.snapshot.secret(name)
    }

    /// Returns a random value for `purpose`. It comes from the snapshot, so planning stays pure.
    pub(super) fn random(&self, purpose: &str) -> String {
        self.snapshot.random(purpose).to_string()
    }

    /// Returns true if the operator generated `secret` for a cluster of this name.
    pub(super) fn owns(&self, secret: &Secret) -> bool {
        let label = |key: &str| secret.labels().get(key).map(String::as_str);
        label("app.kubernetes.io/managed-by") == Some(MANAGER)
            && label(CLUSTER) == Some(&self.cluster.names.cluster)
    }

    /// Returns the Secret if it exists, and fails if it belongs to someone else.
    pub(super) fn get_owned(&self, name: &str) -> Result<Option<&'a Secret>> {
        let secret = self.get(name)?;
        ensure!(
            secret.is_none_or(|secret| self.owns(secret)),
            "Secret {name} exists but does not belong to this CretoCluster; delete or rename it"
        );
        Ok(secret)
    }

    /// Returns true if this very CretoCluster owns `secret`. One that an earlier CretoCluster of
    /// the same name left behind is no valid copy.
    fn is_copy(&self, secret: &Secret) -> bool {
        secret.owner_references().iter().any(|owner| owner.uid == self.cluster.uid)
    }

    fn copy(&self, name: &str) -> Result<Option<&'a Secret>> {
        Ok(self.get(&copy_of(name))?.filter(|copy| self.is_copy(copy)))
    }

    /// Returns the Secret, or else its copy, from which the caller has to rebuild it.
    pub(super) fn get_or_copy(&mut self, name: &str) -> Result<Option<&'a Secret>> {
        if let Some(live) = self.get_owned(name)? {
            return Ok(Some(live));
        }

        let copy = self.copy(name)?;
        if copy.is_some() {
            let note = format!(
                "Secret {name} was deleted, and is rebuilt from {name}-copy; to replace its \
                 content, set spec.paused while you delete both"
            );
            self.announce("SecretRebuilt", note);
        }
        Ok(copy)
    }

    fn announce(&mut self, reason: &'static str, note: String) {
        // A paused operator writes nothing, and would repeat the Event in every reconcile.
        if !self.cluster.spec.paused {
            self.notices.push(Notice {
                reason,
                action: "Create",
                note,
                warning: true,
                related: None,
            });
        }
    }

    /// Records an Event about a Secret that cannot be rebuilt.
    pub(super) fn announce_loss(&mut self, name: &str, effect: &str) {
        self.announce("SecretLost", format!("Secret {name} and its copy are gone, so {effect}"));
    }

    /// Updates the copy of a Secret, whose content the caller has found valid.
    ///
    /// Errors are ignored, because no other work may wait for a copy, least of all the revocation
    /// of a client's token.
    pub(super) fn update_copy(&mut self, name: &str) {
        let (Ok(Some(live)), Ok(copy)) = (self.get(name), self.get(&copy_of(name))) else { return };
        let name = copy_of(name);
        let uid = original_uid(live);
        let is_current =
            |copy: &Secret| copy.data == live.data && copy.annotations().get(ORIGINAL_UID) == uid;
        let metadata = match copy {
            Some(copy) if is_current(copy) || !self.is_copy(copy) => return,
            // An existing copy is patched, and keeps its metadata.
            Some(_) => ObjectMeta::default(),
            None => metadata::owned(self.cluster, &name, self.cluster.names.labels()),
        };

        let mut copy = Secret { metadata, data: live.data.clone(), ..Secret::default() };
        copy.annotations_mut().extend(uid.map(|uid| (ORIGINAL_UID.into(), uid.clone())));
        drop(self.write(&name, SecretWrite::Put(copy)));
    }

    /// Returns the new Secret, or the patch, that sets `data`. A new one outlives the CretoCluster.
    pub(super) fn with_data(&self, name: &str, data: &[(&str, &str)]) -> Result<Secret> {
        let data = data.iter().map(|&(key, value)| (key.into(), ByteString(value.into())));
        let mut secret = Secret { data: Some(data.collect()), ..Secret::default() };
        if self.get_owned(name)?.is_none() {
            secret.metadata = metadata::retained(self.cluster, name);
            inherited(self.cluster, Kind::Secret, name).add_to(&mut secret.metadata);
            // Only some Secrets have a copy, and the snapshot reports one that it has not read as
            // an error. That error is ignored.
            let uid = self
                .copy(name)
                .ok()
                .flatten()
                .and_then(|copy| copy.annotations().get(ORIGINAL_UID));
            secret.annotations_mut().extend(uid.map(|uid| (ORIGINAL_UID.into(), uid.clone())));
        }
        Ok(secret)
    }

    /// Succeeds if the Secret has `data`, and otherwise plans to write it.
    pub(super) fn put(&mut self, name: &str, data: &[(&str, &str)]) -> Result<()> {
        let live = self.get_owned(name)?;
        if live.is_some() && data.iter().all(|(key, value)| text(live, key) == *value) {
            return Ok(());
        }
        self.write(name, SecretWrite::Put(self.with_data(name, data)?))
    }

    /// Succeeds if the cluster has no such Secret, and otherwise plans to delete it.
    pub(super) fn delete(&mut self, name: &str) -> Result<()> {
        if self.get(name)?.is_some_and(|live| self.owns(live)) {
            self.write(name, SecretWrite::Delete)?;
        }
        Ok(())
    }

    /// Plans a write, and fails because it is not done. A paused cluster skips it.
    pub(super) fn write(&mut self, name: &str, write: SecretWrite) -> Result<()> {
        if self.cluster.spec.paused {
            return Ok(());
        }
        // This reconcile has already failed to write the Secret, so it reports that and does not
        // retry.
        if let Some(failure) = self.snapshot.unwritable.get(name) {
            bail!(failure.clone());
        }

        self.writes.push((name.into(), write));
        bail!("Secret {name} is not written yet; retrying")
    }
}
