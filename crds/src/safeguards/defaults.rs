//! Turns the spec that a user wrote into the one that is in effect. The operator and the plugin
//! call [`resolve`] before they act on a spec.
//!
//! Safeguards are the protections that the status records as in force, such as encrypted backups.
//! They keep a later spec from giving one up by leaving a field out. A spec has three forms:
//!
//! 1. The written spec, in which an absent field means the default.
//! 2. The portable spec, which also states what only the safeguards remember.
//! 3. The effective spec, which has all defaults filled in. There an absent field means off.
//!
//! The gateway is the ledger's HTTP API, and its access record stores each read in the ledger. The
//! fence makes a gateway refuse writes once a restored chain continues this one. A recovery file is
//! the copy of the keys that a person saves outside of Kubernetes.

use super::{
    BackupEncryption, Omission, Safeguards, backup_key::name_generated_key, omissions, upgrade,
};
use crate::{AccessRecord, ApiClient, Backup, CretoCluster, CretoClusterSpec, Gateway, History};
use kube::ResourceExt;

/// The topic that the default clients write and read.
pub const DEFAULT_TOPIC: &str = "audit";
/// The topic (named stream of entries) in which the gateway records reads and refusals.
const ACCESS_RECORD_TOPIC: &str = "creto.access";
const DEFAULT_SCHEDULE: &str = "0 2 * * *";
/// The only entry of a client's `topics` that grants all topics.
const ALL_TOPICS: &str = "*";

/// A spec with its defaults, and what follows from the protections that were in force.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolved {
    /// The spec in effect. Here `None` means off: no `api` is no gateway, and no `tls` is plain
    /// HTTP. Never store it in a resource, where `None` means the default.
    pub effective: CretoClusterSpec,
    /// The user's spec, in a form that means the same in another resource: it states the settings
    /// that only the safeguards keep, and names the Secret of a generated key.
    pub portable: CretoClusterSpec,
    /// The Secret in which the operator generates the backup key, if it does.
    pub generated_key: Option<String>,
    /// Whether that key is not used yet, because no recovery file has it.
    pub key_is_pending: bool,
    /// The protecting fields that the spec has left out. Nobody may act on it while there are any.
    pub omissions: Vec<Omission>,
    /// The protections that are in force under this spec.
    pub safeguards: Safeguards,
}

/// Resolves the spec of `cluster` against the safeguards in its status.
#[must_use]
pub fn resolve(cluster: &CretoCluster) -> Resolved {
    let mut safeguards = in_force(cluster);
    let omissions = omissions::find(&cluster.spec, &safeguards);
    // This mark says that the cluster adopts a chain whose safeguards were never recorded. Only
    // `find` needs it, because the safeguards that are returned become the missing record.
    safeguards.is_unrecorded = false;

    // An undecided setting is one that an upgrade has left off, against today's default. It is
    // forgotten once the spec states it, so leaving it out again gives the default.
    safeguards.undecided.retain(|setting| setting.is_unstated(&cluster.spec));
    let mut portable = with_kept_settings(&cluster.spec, &safeguards);
    let generated_key =
        portable.backup.as_mut().and_then(|backup| name_generated_key(backup, &cluster.name_any()));

    // A generated key is pending until a recovery file has it. The operator records that moment by
    // setting `safeguards.backups` to `Encrypted`. A restore must not wait for a person.
    let is_key_in_use = safeguards.backups == Some(BackupEncryption::Encrypted);
    let key_is_pending = generated_key.is_some() && !is_key_in_use && !is_restoring(cluster);
    if !key_is_pending {
        safeguards.backups = portable.backup.as_ref().map(encryption);
    }

    // A new ledger refuses writes while its key is pending, but an open one never closes again. If
    // several owners (organizations) share the chain, it never refuses, because the others' nodes
    // accept writes anyway.
    let has_several_owners = portable.owners().is_some();
    if !key_is_pending || has_several_owners {
        safeguards.accepts_writes = true;
    }

    // Record what this spec puts in force, so that the next spec can be compared with it.
    let effective = with_defaults(portable.clone());
    let access_record = effective.api.as_ref().and_then(|api| api.access_record);
    safeguards.requires_access_record = access_record == Some(AccessRecord::Required);
    omissions::record(&cluster.spec, &effective, &mut safeguards);
    Resolved { effective, portable, generated_key, key_is_pending, omissions, safeguards }
}

/// Returns `spec` with the settings that only `safeguards` keep written into it: those that an
/// upgrade left off, and a required record of accesses.
fn with_kept_settings(spec: &CretoClusterSpec, safeguards: &Safeguards) -> CretoClusterSpec {
    let mut spec = spec.clone();
    for setting in &safeguards.undecided {
        setting.opt_out(&mut spec);
    }
    if safeguards.requires_access_record {
        spec.api.get_or_insert_default().access_record.get_or_insert(AccessRecord::Required);
    }
    spec
}

/// Returns true if the cluster is to get its chain from a restore, and has none yet. That includes
/// a standby, which waits to be restored in a failover.
fn is_restoring(cluster: &CretoCluster) -> bool {
    let is_standby = cluster.spec.backup.as_ref().is_some_and(|backup| backup.standby.is_some());
    let has_chain = cluster.status.as_ref().is_some_and(|status| status.bootstrapped);
    (is_standby || cluster.spec.bootstrap.is_some()) && !has_chain
}

impl CretoClusterSpec {
    /// Returns [`Resolved::effective`] for a new cluster with this name and spec.
    #[must_use]
    pub fn effective(&self, name: &str) -> Self {
        resolve(&CretoCluster::new(name, self.clone())).effective
    }
}

/// Returns the recorded safeguards. A running ledger without a record has just been upgraded from
/// an operator that kept none, so they are inferred from its spec and status.
fn in_force(cluster: &CretoCluster) -> Safeguards {
    let Some(status) = &cluster.status else {
        return Safeguards::default();
    };
    match &status.safeguards {
        Some(recorded) => recorded.clone(),
        None if status.bootstrapped => upgrade::safeguards(cluster, status),
        None => Safeguards::default(),
    }
}

const fn encryption(backup: &Backup) -> BackupEncryption {
    match backup.destination.encryption_secret {
        Some(_) => BackupEncryption::Encrypted,
        None => BackupEncryption::Unencrypted,
    }
}

/// Applies the defaults. In the result, `None` means off.
fn with_defaults(mut spec: CretoClusterSpec) -> CretoClusterSpec {
    // A gateway (the pods that serve clients) compares the responses of more nodes than one of
    // several owners runs, so such a chain gets none by default.
    if spec.api.is_none() && spec.owners().is_none() {
        spec.api = Some(Gateway::default());
    }
    spec.api = spec.api.take().filter(|api| api.disabled != Some(true)).map(gateway_with_defaults);

    // The gateway can serve the records that the nodes have pruned only through a history reader,
    // a pod that reads them from the bucket.
    let needs_history = spec.limits_records() && spec.api.is_some();
    if let Some(backup) = &mut spec.backup {
        apply_backup_defaults(backup, needs_history);
    }
    spec
}

/// Applies the defaults of a gateway: three clients, TLS, and a best-effort record of accesses.
fn gateway_with_defaults(mut api: Gateway) -> Gateway {
    if !api.authenticates() && !api.admits_anonymous() {
        api.clients = Some(default_clients());
    }

    // In the effective spec, a client without `topics` has all topics.
    for client in api.clients.iter_mut().flatten() {
        if client.topics.as_ref().is_some_and(|topics| topics == &[ALL_TOPICS]) {
            client.topics = None;
            client.topic_prefixes = None;
        }
    }

    // TLS is off only with `generate: false` and no Secret.
    let tls = api.tls.take().unwrap_or_default();
    let has_certificate = tls.secret_name.is_some() || tls.generate != Some(false);
    api.tls = if has_certificate { Some(tls) } else { None };

    api.access_record = match api.access_record {
        None => Some(AccessRecord::BestEffort),
        Some(AccessRecord::Off) => None,
        stated => stated,
    };
    api
}

/// Applies the defaults of backups: a schedule, and `continuous` archiving between the backups.
fn apply_backup_defaults(backup: &mut Backup, needs_history: bool) {
    if !backup.suspend {
        backup.schedule.get_or_insert_with(|| DEFAULT_SCHEDULE.to_owned());
    }
    backup.wait_for_restore.get_or_insert(true);

    let mut continuous = backup.continuous.take().unwrap_or_default();
    if continuous.disabled == Some(true) {
        // `take` has left `None`, which means off.
        return;
    }

    // Only the backup key can authenticate the restored chain that closes the fence, so the fence
    // is on by default only if there is a key.
    continuous.fence.get_or_insert(backup.destination.encryption_secret.is_some());
    if needs_history {
        continuous.history.get_or_insert_with(History::default);
    }
    backup.continuous = Some(continuous);
}

/// Returns the clients of a gateway whose spec names no callers: one for a log shipper that writes
/// events, one for an auditor who reads them, and one for a monitor that collects the chain's
/// hashes.
#[must_use]
pub fn default_clients() -> Vec<ApiClient> {
    let owned = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
    let client = |name: &str, roles: &[&str], topics: Option<&[&str]>| ApiClient {
        name: name.to_owned(),
        roles: owned(roles),
        topics: topics.map(owned),
        ..ApiClient::default()
    };
    vec![
        client("shipper", &["submit"], Some(&[DEFAULT_TOPIC])),
        client("auditor", &["read", "extract"], Some(&[DEFAULT_TOPIC, ACCESS_RECORD_TOPIC])),
        client("monitor", &["monitor"], None),
    ]
}
