//! Everything that `restore --lost-quorum` reads or changes outside of its process. The real
//! implementation is in `kubernetes`, and the tests have one in memory.
//!
//! That command replaces a chain (the log of records) whose validators are too few to decide. It
//! backs up the survivors, proves that the bucket has their records, deletes the chain, and
//! restores a new one from the bucket. The new chain continues a checkpoint, a state that a quorum
//! has signed. The records after that are the tail, whose events are resubmitted to the new chain.
//! The recovery file is an encrypted copy of the cluster's spec and Secrets.

use crate::{error::Error, snapshot::Snapshot};
use age::secrecy::SecretString;
use cretoai_crds::{CretoCluster, Restored};
use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{ConfigMap, PersistentVolumeClaim, Pod},
    },
    jiff::Timestamp,
};
use serde_json::Value;
use std::{ops::RangeInclusive, time::Duration};

/// Stands for the first record to verify if no volume has any record.
pub(super) const NO_RECORDS: u64 = u64::MAX;

/// The Kubernetes objects that make up a chain. The genesis is the document that started it.
#[derive(Default)]
pub(super) struct Objects {
    pub(super) stateful_set: Option<StatefulSet>,
    pub(super) pods: Vec<Pod>,
    pub(super) claims: Vec<PersistentVolumeClaim>,
    pub(super) genesis: Option<ConfigMap>,
}

/// The result of verifying a chain's records in the bucket.
pub(super) struct Proof {
    /// The chain to restore.
    pub(super) chain_id: String,
    /// The records that were verified. The restored ledger ends with the last of them.
    pub(super) records: RangeInclusive<u64>,
    /// The time of the last verified record.
    pub(super) time: Option<Timestamp>,
    /// The first record of a tail, the records after the last checkpoint, if that stays in the
    /// bucket and is not resubmitted. That happens if the admins may have ordered some of its
    /// events to be hidden.
    pub(super) withheld_from: Option<u64>,
    /// The warnings about the restore that the user has to confirm.
    pub(super) questions: Vec<String>,
}

/// The API server, the nodes, the bucket, the user and the clock.
pub(super) trait Environment {
    /// A connection to the cluster's bucket.
    type Bucket;

    /// Reads the CretoCluster.
    async fn cluster(&self) -> Result<CretoCluster, Error>;
    /// Reads the CretoCluster and its pods, and polls the nodes. Also returns all claims of the
    /// namespace, because one that was put back by hand has no labels.
    async fn observe(&self) -> Result<(Snapshot, Vec<PersistentVolumeClaim>), Error>;
    /// Reads the objects of the chain, with all claims of the namespace.
    async fn objects(&self) -> Result<Objects, Error>;
    /// Applies a merge patch to the CretoCluster.
    async fn patch(&self, patch: Value) -> Result<(), Error>;

    /// Fails unless the user agrees.
    fn confirm(&self, question: &str) -> Result<(), Error>;
    /// Asks for the passphrase of the new recovery file.
    fn passphrase(&self) -> Result<SecretString, Error>;

    /// Saves the keys in the recovery file, and connects to the bucket with them.
    async fn open_bucket(
        &self,
        cluster: &CretoCluster,
        passphrase: &SecretString,
    ) -> Result<Self::Bucket, Error>;
    /// Deletes any pod through which the bucket was read.
    async fn close_bucket(&self);
    /// Requests a backup of the surviving validators, and waits for the result.
    async fn back_up(&self) -> Result<(), Error>;
    /// Verifies the records of `chain_id` from `first` on. `origin` names the chain from which
    /// `chain_id` was itself restored, and the record at which that happened. If it is given, and
    /// the bucket has nothing to restore of `chain_id`, the origin is verified up to that record
    /// instead. `first` is [`NO_RECORDS`] if no volume has a record.
    async fn prove(
        &self,
        bucket: &Self::Bucket,
        cluster: &CretoCluster,
        chain_id: &str,
        origin: Option<&Restored>,
        first: u64,
    ) -> Result<Proof, Error>;

    /// Prepares the objects that outlive the chain for the next one: the admin key stays usable,
    /// and the gateway's pods, which still have the old genesis, are deleted.
    async fn prepare_restore(&self) -> Result<(), Error>;
    /// Deletes these objects, in the order of their fields.
    async fn delete(&self, objects: &Objects) -> Result<(), Error>;
    /// Writes the pending tails into the running chain.
    async fn resubmit(&self) -> Result<(), Error>;

    /// Returns the time since the command started.
    fn elapsed(&self) -> Duration;
    async fn sleep(&self, duration: Duration);
}
