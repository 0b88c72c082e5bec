//! The observed state of a cluster's components: all that it owns besides the chain, such as
//! credentials, the archiver, the history reader and the backup schedule. The observe stage fills
//! it, and the components' plan and status read it. The archiver copies the ledger to a bucket, and
//! the history reader serves old records from there.
//!
//! Components are checked at intervals, so a snapshot holds only what the due checks need. In a
//! type such as `Option<Read<Option<T>>>`, the outer `None` (or a missing entry of a map) means
//! that the read was not due, an error that it failed, and the inner `None` that the object does
//! not exist.
//!
//! Each read fails on its own, so that an unreadable CronJob delays no revocation. What was not
//! read is an error, never an absent object: a plan would replace an absent key.

use super::gateways::Gateways;
use crate::{
    failure::Failure,
    job::ObservedJob,
    resources::{Key, Kind, backup::jobs::Source},
};
use anyhow::{Context, Result};
use cretoai_control::archive::Restored;
use cretoai_crds::{CretoBackup, Destination};
use cretoai_types::Hash;
use k8s_openapi::{
    api::core::v1::{Pod, Secret},
    jiff::Timestamp,
};
use kube::{ResourceExt, api::ObjectMeta};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{collections::BTreeMap, net::IpAddr};

/// The result of a read, with its error as a condition shows it.
pub(crate) type Read<T> = Result<T, Failure>;
/// A cluster's settings, by the action that records a change of them in the topic `creto.admin`,
/// the ledger's own audit log of its administration.
pub(crate) type RecordedSettings = BTreeMap<&'static str, Value>;
/// The names of the cluster's pods on each lost Node, which is one that has stopped responding.
pub(crate) type LostHosts = BTreeMap<String, Vec<String>>;

/// The checks that are due in a reconcile, and what they know from earlier ones.
#[derive(Default)]
pub(crate) struct DueChecks {
    /// Whether to check the Nodes, the certificate, the tokens and the recovery file. That file is
    /// the copy of the cluster's keys that a person saves outside of Kubernetes.
    pub(crate) credentials: bool,
    /// Whether to check the archiver and the history reader.
    pub(crate) archive: bool,
    /// Whether to check the schedule, the pruning watermark and `creto.admin`. The watermark tells
    /// the nodes which records a verified backup holds, so that they may delete them.
    pub(crate) backups: bool,
    /// Whether to check the Job that searches the bucket for an earlier ledger of this cluster.
    pub(crate) ledger_search: bool,
    /// Whether to check that existing objects have the labels and annotations of
    /// `spec.inheritedMetadata`.
    pub(crate) metadata: bool,
    /// The buckets that hold archived records: the newest value of `status.archive.destinations`,
    /// which may not be written yet.
    pub(crate) destinations: Vec<Destination>,
    /// The settings that are recorded in `creto.admin`.
    pub(crate) recorded: RecordedSettings,
}

/// All input of the components' plan and status.
pub(crate) struct Snapshot {
    pub(crate) due: DueChecks,
    pub(crate) now: Timestamp,
    /// Fresh random bytes from which the plan derives new keys and nonces, so that it needs no
    /// random source of its own.
    pub(crate) entropy: [u8; 32],
    pub(crate) secrets: BTreeMap<String, Read<Option<Secret>>>,
    /// The Secrets that this reconcile has failed to write, with the error.
    pub(crate) unwritable: BTreeMap<String, Failure>,
    pub(crate) objects: BTreeMap<Key, Read<Option<Value>>>,
    pub(crate) pods: Option<Read<Vec<Pod>>>,
    pub(crate) backups: Option<Read<Vec<CretoBackup>>>,
    /// The Job that searches the bucket for an earlier ledger.
    pub(crate) search: Option<Read<Option<ObservedJob>>>,
    /// The responses of archivers and readers, by pod and path.
    pub(crate) reports: BTreeMap<(String, &'static str), Read<Option<Value>>>,
    /// What the pods of the gateway, the ledger's HTTP API, report to have loaded.
    pub(crate) gateways: Gateways,
    /// The lost Nodes, or `None` if they were not checked or the check failed.
    pub(crate) lost_hosts: Option<LostHosts>,
    pub(crate) schedule: ScheduleRuns,
    /// The metadata of the objects that are created once and never applied again, such as keys and
    /// volume claims.
    pub(crate) unapplied: Option<Read<Vec<(Kind, ObjectMeta)>>>,
}

/// The state of the CronJob that schedules backups.
#[derive(Default)]
pub(crate) struct ScheduleRuns {
    /// The CronJob's Jobs, newest first.
    pub(crate) jobs: Vec<ObservedJob>,
    /// Why the CronJob cannot create another one.
    pub(crate) create_failure: Option<String>,
}

/// Returns the value of a read, or an error if the read failed or was not made.
pub(crate) fn require<T>(read: Option<&Read<T>>) -> Result<&T> {
    read.context("an object was not read; retrying")?
        .as_ref()
        .map_err(|failure| failure.clone().into())
}

impl Snapshot {
    pub(crate) fn secret(&self, name: &str) -> Result<Option<&Secret>> {
        require(self.secrets.get(name)).map(Option::as_ref)
    }

    pub(crate) fn object(&self, key: &Key) -> Result<Option<&Value>> {
        require(self.objects.get(key)).map(Option::as_ref)
    }

    pub(crate) fn backups(&self) -> Result<&Vec<CretoBackup>> {
        require(self.backups.as_ref())
    }

    /// Returns the pods that have all of `labels`.
    pub(crate) fn pods(&self, labels: &BTreeMap<String, String>) -> Result<Vec<&Pod>> {
        let matches =
            |pod: &&Pod| labels.iter().all(|(key, value)| pod.labels().get(key) == Some(value));
        Ok(require(self.pods.as_ref())?.iter().filter(matches).collect())
    }

    /// Parses the response of a running pod. Returns `None` if its image has no such route.
    pub(crate) fn report<T: DeserializeOwned>(
        &self,
        pod: &Pod,
        path: &'static str,
    ) -> Result<Option<T>> {
        let response = require(self.reports.get(&(pod.name_any(), path)))?;
        Ok(response.as_ref().map(T::deserialize).transpose()?)
    }

    /// Derives a secret random value. Each `purpose` gets an independent one.
    pub(crate) fn random(&self, purpose: &str) -> Hash {
        Hash::of_bytes(&[&self.entropy, purpose.as_bytes()].concat())
    }
}

/// Returns the text under `key`, which is empty if the Secret or the key is missing.
pub(crate) fn text(secret: Option<&Secret>, key: &str) -> String {
    let value = secret.and_then(|secret| secret.data.as_ref()?.get(key));
    value.map(|value| String::from_utf8_lossy(&value.0).into_owned()).unwrap_or_default()
}

/// Returns a pod's IP address, if its phase is Running.
pub(crate) fn running_ip(pod: &Pod) -> Option<IpAddr> {
    let status = pod.status.as_ref().filter(|status| status.phase.as_deref() == Some("Running"))?;
    status.pod_ip.as_ref()?.parse().ok()
}

/// All input of the plan for a restore, in which a Job writes a backup into the volumes of the
/// nodes before their chain starts.
pub(crate) struct RestoreSnapshot {
    pub(crate) now: Timestamp,
    /// The random bytes from which the Job's key is derived, if it has none yet.
    pub(crate) entropy: [u8; 32],
    /// The future validators, each with the fingerprint of its key.
    pub(crate) nodes: Vec<(Source, Hash)>,
    /// What each of them has restored, if it responds.
    pub(crate) responses: Vec<Option<Restored>>,
    pub(crate) job: Option<ObservedJob>,
    /// The Secret with the key by which the Job authenticates to the nodes.
    pub(crate) key: Option<Secret>,
}
