//! Validates a CretoCluster and fills in its defaults: the first stage of a reconcile.
//!
//! The result is a [`Cluster`], on which all later stages rely. The CRD's schema and rules already
//! reject bad input. It is checked again here, because the CRD may be older or newer than this
//! operator, which must never act on a value that it does not understand.
//!
//! # Validators
//!
//! The validators are the nodes that vote. `spec.replicas` of them are pods of this cluster, and
//! `spec.members` adds others in one of two ways: `external` lists machines outside of Kubernetes,
//! and `chain` names a shared chain, of which several owners each run a part. `spec.owners()` is
//! `spec.members` in the second case only. The admin key signs each change of the validators. The
//! chain is the ledger that they keep, and it is *bootstrapped* once its genesis, the signed list
//! of its first validators, exists. Despite its name, `spec.bootstrap` asks for a restore from a
//! backup. `spec.api` is the gateway, the HTTP server between clients and validators.
//!
//! # The generated backup key
//!
//! Unless the user supplies a key for backups, the operator generates one into a Secret. Backups
//! would be unreadable if that Secret were lost with its namespace, so the key is *pending*, and
//! unused, until the user has saved it in a recovery file, an encrypted copy of the cluster's keys
//! that is kept outside of Kubernetes. Meanwhile:
//!
//! - A new ledger refuses writes ([`Cluster::holds_writes`]). One that has accepted writes goes on.
//! - A ledger without backups uploads nothing ([`Cluster::holds_uploads`]). One with unencrypted
//!   backups continues them.
//! - No records and no backups are deleted ([`Cluster::has_unsaved_key`]).
//!
//! A restore must not wait for a person, so it uses its key at once. That key is unsaved without
//! being pending, and only the last rule applies.
//!
//! # Hibernation
//!
//! `spec.hibernate` stops all pods and keeps the volumes:
//!
//! 1. Clients are refused.
//! 2. The cluster *drains*: it waits until the archiver, the pod that uploads new records to the
//!    backup bucket, has uploaded the last one.
//! 3. The pods stop. The reason of the condition Hibernated is then `Hibernating`, or
//!    `HibernatingWithoutEnd` if the validators have not confirmed the last record.
//! 4. All pods are gone, and the reason is `Hibernated`.

pub(crate) mod placement;
mod validation;

use crate::{names::Names, timing::Timing, version};
use cretoai_crds::{
    ApiClient, Continuous, CretoClusterSpec, CretoClusterStatus,
    conditions::{
        KEY_NOT_SAVED,
        kind::{CREDENTIALS, EARLIER_LEDGER, RECOVERY_FILE},
    },
    recovery_file::Digests,
    replacement::Replacement,
    safeguards::Safeguards,
};
use cretoai_types::{FaultModel, GenesisMember, PublicKey, Quorum};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use std::net::{IpAddr, SocketAddr};

pub use crate::schedule::{cron as schedule, never_fires};
pub use validation::SpecError;
pub(crate) use validation::key_of;

/// Settings of the operator itself, from its installation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Image of the node for clusters that name none.
    pub node_image: String,
    /// Image of the gateway for clusters that name none.
    pub gateway_image: String,
    /// The operator's own namespace: the only one whose operator pods may reach port 9000.
    pub operator_namespace: String,
    /// Whether the platform chooses users and groups of the pods, as OpenShift does.
    pub platform_users: bool,
    /// The address at which the pods listen: `0.0.0.0`, or `::` in a cluster that prefers IPv6. A
    /// socket at `::` accepts IPv4 as well.
    pub listen_ip: IpAddr,
    /// The waits and polling intervals.
    pub timing: Timing,
}

/// A validated CretoCluster, with its defaults and its last status.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// The names of the cluster's objects.
    pub names: Names,
    /// The UID of the CretoCluster.
    pub uid: String,
    /// The generation of the spec.
    pub generation: i64,
    /// The spec in effect, with its defaults. Here an absent gateway, certificate, key or archiver
    /// means that there is none.
    pub spec: CretoClusterSpec,
    /// The user's spec without defaults, in a form that means the same in another CretoCluster. A
    /// recovery file and the bucket store it for a restore. It names even a pending backup key.
    pub portable_spec: CretoClusterSpec,
    /// The protections that are in force under this spec, such as the encryption of backups. The
    /// status records them, and the next spec is compared with that record.
    pub safeguards: Safeguards,
    /// The Secret in which the operator generates the backup key, if it does.
    pub generated_key: Option<String>,
    /// Whether the generated backup key is not used yet, because no recovery file has it.
    pub key_is_pending: bool,
    /// The number of validators that are pods of this cluster.
    pub replicas: usize,
    /// Validators on machines outside of Kubernetes, each with a verified proof that it holds its
    /// key.
    pub external: Vec<GenesisMember>,
    /// The public admin key, if an external signing service holds the key instead of a Secret.
    pub signer_key: Option<PublicKey>,
    /// Whether a person accepts, for this generation of the spec, that the chain pauses while a
    /// node restarts.
    pub accepts_disruption: bool,
    /// The protocol version that the user has pinned with an annotation. A running chain is raised
    /// to it.
    pub protocol: Option<u32>,
    /// The digests of the last recovery file's content, if one was saved. They come from an
    /// annotation, and show whether that file is still current.
    pub recovery_file: Option<Digests>,
    /// The request, in an annotation, to replace a chain that has lost its quorum (too few
    /// validators are left to decide) with one restored from the bucket. It may concern an earlier
    /// chain.
    pub replacement: Option<Replacement>,
    /// Why removing a field from the user's manifest would not remove it from the spec, with the
    /// fix. This is about the field managers of server-side apply, not the owners of a chain.
    pub ownership_fault: Option<String>,
    /// Why `spec` has an earlier affinity instead of the one that the resource names.
    pub placement_fault: Option<String>,
    /// The status that the last reconcile wrote.
    pub status: CretoClusterStatus,
}

impl Cluster {
    /// Returns true if the chain is being replaced, so that it must acknowledge no more writes.
    #[must_use]
    pub fn is_being_replaced(&self) -> bool {
        let replaced = self.replacement.as_ref().map(|replacement| &replacement.chain_id);
        replaced.is_some() && replaced == self.status.chain_id.as_ref()
    }

    /// Returns true if the spec asks for hibernation. A new cluster is bootstrapped first.
    const fn wants_hibernation(&self) -> bool {
        self.spec.hibernate && self.status.bootstrapped
    }

    /// Returns true if hibernation or the replacement of the chain keeps clients out.
    #[must_use]
    pub fn refuses_clients(&self) -> bool {
        self.wants_hibernation() || self.is_being_replaced()
    }

    /// Returns true if hibernation waits for the last record to be archived.
    ///
    /// Only a cluster with an archiver, which uploads each new record, waits. A chain with
    /// `spec.members` goes on without this cluster, so it has no last record to wait for.
    #[must_use]
    pub fn drains(&self) -> bool {
        let archives = self.spec.backup.as_ref().is_some_and(|backup| backup.continuous.is_some());
        let is_drained = matches!(
            self.hibernation_reason(),
            Some("Hibernating" | "HibernatingWithoutEnd" | "Hibernated")
        );
        let runs_all_validators = self.spec.members.is_none();
        self.wants_hibernation() && archives && runs_all_validators && !is_drained
    }

    /// Returns the reason of the condition Hibernated, which records the progress of hibernation.
    #[must_use]
    pub fn hibernation_reason(&self) -> Option<&str> {
        self.condition("Hibernated").map(|condition| condition.reason.as_str())
    }

    /// Returns true if all pods are to be stopped.
    #[must_use]
    pub fn hibernates(&self) -> bool {
        self.wants_hibernation() && !self.drains()
    }

    /// Returns true if `spec.backup.waitForRestore` or `standby` applies. Neither does on a shared
    /// chain, which one owner alone cannot restore.
    ///
    /// With the first, no new chain is created while the bucket may hold a ledger to restore. With
    /// the second, none is created at all. Both end once `spec.bootstrap` asks for the restore.
    #[must_use]
    pub fn waits_for_restore(&self) -> bool {
        let mut backup = self.spec.backup.iter();
        let is_requested =
            backup.any(|backup| backup.wait_for_restore == Some(true) || backup.standby.is_some());
        is_requested && self.spec.bootstrap.is_none() && self.spec.owners().is_none()
    }

    /// Returns true if the cluster is still a standby: it has no chain, and waits for a restore.
    #[must_use]
    pub fn is_standby(&self) -> bool {
        self.spec.backup.iter().any(|backup| backup.standby.is_some())
            && self.waits_for_restore()
            && !self.status.bootstrapped
    }

    /// Returns true if the gateway, the HTTP server between clients and validators, is to refuse
    /// writes once a chain that was restored from this one has taken over.
    #[must_use]
    pub fn fences(&self) -> bool {
        self.spec.api.is_some()
            && self.continuous().is_some_and(|continuous| continuous.fence == Some(true))
    }

    /// Returns the condition of this type, as the last reconcile wrote it.
    #[must_use]
    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        self.status.conditions.iter().find(|condition| condition.type_ == kind)
    }

    /// Returns true if the operator maintains the Secret that lists the gateway's clients.
    ///
    /// With backups, that Secret also carries the cluster's settings into the bucket. After
    /// authentication is turned off, the condition about credentials is still in the last status,
    /// which gives one more reconcile in which to revoke the clients.
    #[must_use]
    pub fn has_client_list(&self) -> bool {
        self.authenticates() || self.spec.backup.is_some() || self.condition(CREDENTIALS).is_some()
    }

    /// Returns `spec.backup.continuous`, the settings of the archiver.
    #[must_use]
    pub fn continuous(&self) -> Option<&Continuous> {
        self.spec.backup.as_ref()?.continuous.as_ref()
    }

    /// Returns the clients in `spec.api.clients`.
    pub fn clients(&self) -> impl Iterator<Item = &ApiClient> {
        self.spec.api.iter().flat_map(|api| api.clients.iter().flatten())
    }

    /// Returns the Secrets with the keys of the backup destination, and of the one to restore from.
    #[must_use]
    pub fn encryption_secrets(&self) -> Vec<String> {
        // Unlike `spec`, the portable spec names the key even while it is pending.
        let backup = self.portable_spec.backup.iter().map(|backup| &backup.destination);
        let source =
            self.spec.bootstrap.iter().flat_map(|bootstrap| &bootstrap.recovery.destination);
        backup
            .chain(source)
            .filter_map(|destination| destination.encryption_secret.clone())
            .collect()
    }

    /// Returns the condition EarlierLedger, if it concerns this generation of the spec. It says
    /// whether the destination, the bucket for backups, already has a ledger of this cluster.
    #[must_use]
    pub fn earlier_ledger(&self) -> Option<&Condition> {
        self.status.conditions.iter().find(|condition| {
            condition.type_ == EARLIER_LEDGER
                && condition.observed_generation == Some(self.generation)
        })
    }

    /// Returns true if the destination may hold a ledger to restore. Neither a genesis nor
    /// credentials are generated meanwhile.
    #[must_use]
    pub fn awaits_destination(&self) -> bool {
        // Only a search that has found nothing rules a ledger out.
        let may_hold = self.earlier_ledger().is_none_or(|condition| condition.status != "False");
        self.is_standby() || (self.waits_for_restore() && !self.status.bootstrapped && may_hold)
    }

    /// Returns true if clients can have credentials.
    #[must_use]
    pub fn authenticates(&self) -> bool {
        self.spec.api.iter().any(|api| api.authenticates())
    }

    /// Returns true if a new ledger refuses writes until its generated backup key is saved.
    #[must_use]
    pub const fn holds_writes(&self) -> bool {
        !self.safeguards.accepts_writes
    }

    /// Returns true if no client may reach a node directly, from the node's first start on.
    ///
    /// Only the gateway checks tokens and holds writes back, so a direct client would bypass both.
    #[must_use]
    pub fn closes_nodes(&self) -> bool {
        self.authenticates() || self.holds_writes()
    }

    /// Returns true if nothing is uploaded: the backup key is pending, and the ledger has no
    /// unencrypted backups that could continue meanwhile.
    #[must_use]
    pub const fn holds_uploads(&self) -> bool {
        self.key_is_pending && self.safeguards.backups.is_none()
    }

    /// Returns true if a generated backup key may exist only in this namespace.
    #[must_use]
    pub fn has_unsaved_key(&self) -> bool {
        // Without the condition, no reconcile has checked yet, and the key counts as unsaved.
        let condition = self.condition(RECOVERY_FILE);
        self.generated_key.is_some() && condition.is_none_or(|found| found.reason == KEY_NOT_SAVED)
    }

    /// Returns the command that saves the first recovery file.
    #[must_use]
    pub fn save_command(&self) -> String {
        format!("kubectl creto recovery-file {} -n {}", self.names.cluster, self.names.namespace)
    }

    /// Returns true if the nodes have a retention limit: an age or a size beyond which they delete
    /// their oldest records.
    #[must_use]
    pub fn limits_records(&self) -> bool {
        self.spec.limits_records()
    }

    /// Returns `spec.storage.records.requireArchived`, which defaults to true. With it, the nodes
    /// delete only records that a verified backup holds.
    #[must_use]
    pub fn requires_archived(&self) -> bool {
        let records = self.spec.storage.records.as_ref();
        records.and_then(|records| records.require_archived).unwrap_or(true)
    }

    /// Returns true if the nodes have reported a supported release, and no other image is being
    /// rolled out.
    #[must_use]
    pub fn runs_supported_image(&self) -> bool {
        let has_version = self.status.version.is_some();
        has_version
            && !self.is_changing_image()
            && version::too_old_nodes_message(&self.status).is_none()
    }

    /// Returns true if the spec names another image than all nodes ran last.
    #[must_use]
    pub fn is_changing_image(&self) -> bool {
        self.spec.image.is_some() && self.spec.image != self.status.image
    }

    /// Returns true if a history reader is to run, which serves old records from the bucket to the
    /// gateway. It uses the image that all nodes ran last, so that image has to be known.
    #[must_use]
    pub fn serves_history(&self) -> bool {
        self.continuous().is_some_and(|continuous| continuous.history.is_some())
            && self.spec.api.is_some()
            && version::of_nodes(&self.status).is_some()
    }

    /// Returns the name of the Secret that has the admin key, unless a signer holds the key.
    #[must_use]
    pub fn admin_secret(&self) -> String {
        let admin = self.spec.keys.admin.as_ref();
        let named = admin.and_then(|admin| admin.secret_name.clone());
        named.unwrap_or_else(|| self.names.admin_key())
    }

    /// Returns true if the user supplies the admin key. The operator then neither creates nor
    /// deletes it.
    #[must_use]
    pub fn brings_admin_key(&self) -> bool {
        self.signer_key.is_some() || self.admin_secret() != self.names.admin_key()
    }

    /// Returns the name of the chain. For a shared chain, it is the one that the owners agreed on.
    #[must_use]
    pub fn chain(&self) -> String {
        let members = self.spec.members.as_ref();
        members.and_then(|members| members.chain.clone()).unwrap_or_else(|| self.names.chain())
    }

    /// Returns how many of the spec's validators a decision needs, and how many may fail.
    #[must_use]
    pub const fn quorum(&self) -> Quorum {
        Quorum::new(self.replicas + self.external.len(), FaultModel::Byzantine)
    }
}

/// Returns the address of a pod's control port.
#[must_use]
pub const fn control_address(ip: IpAddr) -> SocketAddr {
    SocketAddr::new(ip, crate::names::CONTROL_PORT)
}
