//! Plans the components around a chain, such as its certificates, client tokens and backups.
//!
//! A reconcile runs this after it has planned the chain itself. It is a pure function of the spec
//! and a [`Snapshot`] of the live objects. Not every reconcile checks every component:
//! `snapshot.due` says which groups have their turn.
//!
//! Secrets come first. A component that needs one written plans that write and stops with an error.
//! The caller writes the Secrets, updates the snapshot and plans again, before it applies the rest.
//!
//! Invariant: a component that fails blocks neither the chain nor the other components.

pub(crate) mod admin_record;
mod archive;
pub(crate) mod certificate;
pub(crate) mod clients;
pub(crate) mod expiry;
mod keyring;
pub(crate) mod ledger_search;
pub(crate) mod metadata;
pub(crate) mod schedule;
pub(crate) mod secrets;
mod standby;
mod stored_settings;
pub(crate) mod watermark;

use crate::{
    cluster::{
        Finding,
        notice::Notice,
        snapshot::{RecordedSettings, Snapshot},
    },
    failure::Failure,
    resources::{self, DesiredObject, Key, Kind, Owner, backup::Desired},
    spec::{Cluster, Settings},
    version,
};
use anyhow::{Result, anyhow};
pub(crate) use clients::TokenFiles;
use cretoai_control::archiver::Watermark;
use cretoai_crds::{CretoBackup, CretoClusterStatus, StandbyStatus};
use cretoai_types::Hash;
use k8s_openapi::api::batch::v1::Job;
use secrets::{SecretWrite, Secrets};
use serde_json::{Map, Value};

/// The unit in which writes fail and are reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Component {
    /// The Job that searches the bucket for an earlier ledger of this cluster.
    LedgerSearch,
    /// The TLS certificate of the gateway, which is the proxy for clients.
    Certificate,
    /// The clients' tokens.
    Clients,
    /// The backup key, and the Secret that keeps all earlier ones.
    KeyRing,
    /// The nodes' permission for the archiver's key to read their records.
    ArchiverKey,
    /// The Deployment that streams the chain's records to a bucket.
    Archiver,
    /// The history reader, a Deployment that serves old records from that bucket.
    History,
    /// The CronJob for backups.
    Schedule,
    /// The events that record changes of the settings in the ledger's topic `creto.admin`.
    AdminRecord,
    /// The range of records that a verified backup holds, and that the nodes may therefore prune.
    Watermark,
    /// `spec.inheritedMetadata` on objects that are never applied again.
    Metadata,
    /// Deletions that no condition depends on.
    Cleanup,
}

/// A write to the API server or to the validators, the nodes that vote. Each is safe to repeat.
pub(crate) enum Write {
    Apply {
        desired: DesiredObject,
        live: Option<Value>,
    },
    Delete {
        key: Key,
        uid: String,
    },
    /// A merge patch.
    Patch(Key, Value),
    CreateJob(Box<Job>),
    DeleteJob(Box<Job>),
    CreateBackup(Box<CretoBackup>),
    /// Tells the validators the fingerprint of the key that may read their records, or that none
    /// may. They forget it when they restart.
    AuthorizeArchiver(Option<Hash>),
    SetWatermark(Option<Watermark>),
    LogAdminEvents(Vec<Map<String, Value>>),
}

/// A failure that a retry will not fix.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct PermanentError(pub(crate) String);

/// The errors of the components, in the order in which they arose.
pub(crate) type Errors = Vec<(Component, anyhow::Error)>;

/// The result of planning. Nothing changes it afterwards.
#[derive(Default)]
pub(crate) struct Plan {
    /// The writes to Secrets. If there are any, the rest is provisional, and is planned again after
    /// them.
    pub(crate) secrets: Vec<(String, SecretWrite)>,
    pub(crate) writes: Vec<(Component, Write)>,
    pub(crate) notices: Vec<Notice>,
    pub(crate) assessment: Assessment,
}

/// What planning has found out about the components.
#[derive(Default)]
pub(crate) struct Assessment {
    pub(crate) errors: Errors,
    pub(crate) token_files: TokenFiles,
    /// The IDs of the backup keys that a new Job gets.
    pub(crate) key_ids: Vec<String>,
    /// The ID of the key that encrypts, if its Secret was read.
    pub(crate) key_in_use: Option<String>,
    /// The digest of the Secrets that an up-to-date archiver has read.
    pub(crate) archiver_inputs: Option<String>,
    /// The digest of the Secrets that an up-to-date history reader has read.
    pub(crate) history_inputs: Option<String>,
    /// Why records do not expire as the spec asks.
    pub(crate) expiry_note: Option<String>,
    /// The result of the ledger search, if its Job has one.
    pub(crate) search_result: Option<Finding>,
    /// What the search of a standby has found, if its Job has succeeded. A standby is a cluster
    /// without a chain, which watches a replicated bucket until a restore.
    pub(crate) replica: Option<StandbyStatus>,
    /// The settings that the topic `creto.admin` holds once [`Write::LogAdminEvents`] has
    /// succeeded.
    pub(crate) recorded: Option<RecordedSettings>,
}

/// The inputs and the growing plan, which the components' planners share.
struct Planner<'a> {
    cluster: &'a Cluster,
    settings: &'a Settings,
    snapshot: &'a Snapshot,
    secrets: Secrets<'a>,
    plan: Plan,
}

/// Plans the checks that are due. `chain` is the status of the chain in this reconcile.
pub(crate) fn plan(
    cluster: &Cluster,
    settings: &Settings,
    chain: &CretoClusterStatus,
    snapshot: &Snapshot,
) -> Plan {
    let secrets = Secrets::new(cluster, snapshot);
    let due = &snapshot.due;
    let mut planner = Planner { cluster, settings, snapshot, secrets, plan: Plan::default() };

    if due.metadata {
        planner.run(Component::Metadata, metadata::plan);
    }
    if due.ledger_search {
        planner.run(Component::LedgerSearch, |planner| {
            match version::too_old_nodes_message(chain) {
                Some(message) => Err(PermanentError(message).into()),
                None => ledger_search::plan(planner, chain),
            }
        });
    }
    // No credentials are generated while the bucket may hold a ledger to restore, because a restore
    // brings its own.
    if due.credentials && !cluster.awaits_destination() {
        planner.run(Component::Certificate, certificate::plan);
        planner.run(Component::Clients, clients::plan);
    }
    // The archiver, the history reader and the watermark use the result of the key ring.
    if due.credentials || due.archive || due.backups {
        planner.run(Component::KeyRing, keyring::plan);
    }
    if due.archive {
        planner.run(Component::Archiver, archive::plan_archiver);
        planner.run(Component::History, archive::plan_history);
    }
    if due.backups {
        planner.run(Component::Schedule, schedule::plan);
        planner.run(Component::AdminRecord, admin_record::plan);
        planner.run(Component::Watermark, watermark::plan);
    }

    Plan { secrets: planner.secrets.writes, notices: planner.secrets.notices, ..planner.plan }
}

impl Assessment {
    /// Returns the first error of a component.
    pub(crate) fn failure(&self, component: Component) -> Option<Failure> {
        let (_, error) = self.errors.iter().find(|(failed, _)| *failed == component)?;
        Some(Failure::of_error(error))
    }
}

impl Planner<'_> {
    /// Plans one component, and records its error instead of returning it.
    fn run(&mut self, component: Component, plan: impl FnOnce(&mut Self) -> Result<()>) {
        if let Err(error) = plan(self) {
            self.plan.assessment.errors.push((component, error));
        }
    }

    fn write(&mut self, component: Component, write: Write) {
        self.plan.writes.push((component, write));
    }

    /// Plans the write that brings an object into its desired state, unless it has another owner.
    ///
    /// An `object` of `None` means that it should not exist.
    fn converge(&mut self, component: Component, Desired { key, object }: Desired) -> Result<()> {
        let live = self.snapshot.object(&key)?;
        // A paused cluster changes no object, except that the pause has to suspend the CronJob.
        if self.cluster.spec.paused && key.kind != Kind::CronJob {
            return Ok(());
        }

        match (object, live.map(|live| resources::owner_of(live, self.cluster))) {
            (Some(_), Some(Owner::Foreign)) => {
                let problem =
                    "exists but does not belong to this CretoCluster; delete or rename it";
                return Err(anyhow!(PermanentError(format!("{key} {problem}"))));
            }
            (Some(object), None | Some(Owner::Ours)) => {
                // `seal` annotates the object with the hash of its content.
                let desired = resources::seal(key.kind, object);
                if !live.is_some_and(|live| resources::is_up_to_date(&desired, live)) {
                    self.write(component, Write::Apply { desired, live: live.cloned() });
                }
            }
            (None, Some(Owner::Ours)) => {
                if let Some(uid) = live.and_then(|live| live["metadata"]["uid"].as_str()) {
                    self.write(component, Write::Delete { key, uid: uid.into() });
                }
            }
            // The object is terminating, or is not wanted and is absent or someone else's.
            _ => {}
        }
        Ok(())
    }
}
