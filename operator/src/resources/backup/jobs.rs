//! Renders the Jobs that upload, verify and restore backups, and that search a bucket for ledgers.
//!
//! The chain is a cluster's ledger, whose records are numbered by their sequence and stored by the
//! nodes. Its chain hash is a running hash over all records. The destination is the bucket.
//!
//! Each attempt at a CretoBackup has an upload Job, which reads the chain's records (its archive)
//! from one node, and then a verification Job, which reads the backup back from the bucket. That
//! Job then applies the retention policy, which removes old backups unless a user has put a hold on
//! them.
//!
//! A Job gets the credentials of the bucket and the key that encrypts backups, but no key that
//! controls the cluster. An upload also gets a key that was generated for it, with which one node
//! lets it read the archive. The operator *opens* that node's archive for the key before it creates
//! the Job. A key is stored as its seed, the random bytes from which it is derived.

use super::{
    PROGRAM,
    environment::{CA_DIRECTORY, attach_write_probe, standby_variables, variables},
    image, labels,
};
use crate::{
    job::{CONTAINER, REVISION},
    names::SEED_KEY,
    resources::{
        metadata,
        parts::{self, filled, owned_by, read_only, secret_volume, variable},
        pod::{self, Workload},
    },
    spec::{Cluster, Settings},
};
use cretoai_crds::{
    Destination, Retention,
    client_list::{LIST_KEY, list_secret},
    quantity::thousandths,
};
use cretoai_types::Hash;
use k8s_openapi::{
    ByteString,
    api::{
        batch::v1::{
            Job, JobSpec, PodFailurePolicy, PodFailurePolicyOnPodConditionsPattern,
            PodFailurePolicyRule,
        },
        core::v1::{
            ConfigMapVolumeSource, Container, EnvVar, PodSpec, PodTemplateSpec,
            ResourceRequirements, Secret, Volume,
        },
    },
    apimachinery::pkg::{
        api::resource::Quantity,
        apis::meta::v1::{ObjectMeta, OwnerReference},
    },
    jiff::Timestamp,
};
use kube::ResourceExt;
use serde_json::json;
use std::{collections::BTreeMap, net::SocketAddr};

/// Label on the Jobs of a backup: the name of its CretoBackup.
pub const OF: &str = "cretoai.io/backup";
/// Annotation on an upload: the pod that it reads from.
pub const NODE: &str = "cretoai.io/node";
/// Annotation on an upload: the sequence number that its backup has to reach.
pub const MIN_SEQUENCE: &str = "cretoai.io/reaches";
/// Annotation on the Jobs of a backup: the destination, as in the spec.
pub const LOCATION: &str = "cretoai.io/place";
/// Annotation on an upload: what the live validators reported when the archive was opened. The
/// backup is compared with it, in case the node serves another history than the others have.
pub const WITNESS: &str = "cretoai.io/witness";
/// Annotation on a verification: the result of its upload, whose Job and pod may be deleted before
/// the verification ends. A verification also has that Job's [`NODE`] and [`WITNESS`].
pub const UPLOADED: &str = "cretoai.io/uploaded";
/// Annotation on the Job of a restore: the backup, the point in it, and its destination.
pub const RESTORES: &str = "cretoai.io/restores";
/// Annotation on the Job that searches for earlier ledgers: its image and arguments.
pub const SEARCHES: &str = "cretoai.io/searches";
/// The argument by which a verification removes old backups at its end.
pub(crate) const PRUNE: &str = "--prune";
/// The maximum length of a label value. The pods of a Job carry its name in a label.
const MAX_NAME_LENGTH: usize = 63;
/// The `backoffLimit` of an upload and of a search.
const NO_RETRIES: i32 = 0;
/// The `backoffLimit` of a verification.
const VERIFY_RETRIES: i32 = 2;
/// The `backoffLimit` of a restore.
const RESTORE_RETRIES: i32 = 3;
/// How long a finished Job is kept for inspection.
const TTL_SECONDS: i32 = 24 * 3600;
/// The default of `spec.backup.rereadWithinDays`.
pub(crate) const REREAD_DAYS: i32 = 7;
/// The default of `spec.backup.rereadLimitMb`.
pub(crate) const REREAD_LIMIT_MB: i32 = 65_536;
/// The variable with the time at which an archive was opened.
const OPENED_AT: &str = "CRETO_ARCHIVE_OPENED";
/// The variable with the backups that CretoBackups list.
const LISTED: &str = "CRETO_BACKUPS_LISTED";
/// The maximum number of IDs in [`LISTED`].
const MAX_LISTED: usize = 100;
/// The file to which the program writes its result, and from which the kubelet reads it.
const RESULT: &str = "/dev/termination-log";

/// Builds the workloads that access a backup destination.
pub struct JobBuilder<'a> {
    /// The validated cluster.
    pub cluster: &'a Cluster,
    /// The operator's own settings.
    pub settings: &'a Settings,
    /// The bucket with the backups.
    pub destination: &'a Destination,
    /// The image of the cluster's nodes.
    pub image: &'a str,
    /// The ID of the backup's chain.
    pub chain_id: &'a str,
    /// The name of the CretoBackup, or of the restored cluster.
    pub name: &'a str,
    /// The owner reference to the resource that [`Self::name`] names.
    pub owner: OwnerReference,
}

/// A node that an upload reads from, or that a restore writes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The name of the node's pod.
    pub pod: String,
    /// The address of the node's control port.
    pub address: SocketAddr,
    /// The fingerprint of the node's key.
    pub key: String,
}

/// Appends `suffix` to `name`. If the result is too long for a label, a hash replaces the end of
/// `name`: a CretoBackup may have a name of 253 characters, and a scheduled one has up to 56.
fn bounded_name(name: &str, suffix: &str) -> String {
    if name.len() + suffix.len() <= MAX_NAME_LENGTH {
        return format!("{name}{suffix}");
    }

    let hash: String = Hash::of_bytes(name.as_bytes()).to_string().chars().take(8).collect();
    let prefix_len = MAX_NAME_LENGTH.saturating_sub(suffix.len() + hash.len() + 1);
    let prefix: String = name.chars().take(prefix_len).collect();
    format!("{}-{hash}{suffix}", prefix.trim_end_matches(['-', '.']))
}

/// Returns the value of the label [`OF`].
#[must_use]
pub fn label(backup: &str) -> String {
    bounded_name(backup, "")
}

/// Returns the name of the upload Job of attempt `number`, counted from 0, and of its Secret.
#[must_use]
pub fn upload_name(backup: &str, number: usize) -> String {
    bounded_name(backup, &format!("-upload-{number}"))
}

/// Returns the name of the Job that verifies the backup of attempt `number`.
#[must_use]
pub fn verify_name(backup: &str, number: usize) -> String {
    bounded_name(backup, &format!("-verify-{number}"))
}

/// Returns the name of the Job that restores a cluster, and of its Secret.
#[must_use]
pub fn restore_name(cluster: &str) -> String {
    format!("{cluster}-restore")
}

/// Returns the owner reference to a CretoBackup.
#[must_use]
pub fn owner(name: &str, uid: &str) -> OwnerReference {
    owned_by("CretoBackup", name, uid)
}

/// Passes an upload the time at which its archive was opened.
///
/// Its pod may start minutes later, or hours later if a drain evicted the first one, and the
/// archive lacks what became final meanwhile.
pub fn set_opened_at(upload: &mut Job, at: Timestamp) {
    set_env(upload, OPENED_AT, &at.to_string());
}

/// Passes a verification the backups that CretoBackups list as verified, oldest first.
///
/// The newest is the base, whose records the verification need not replay. It trusts only that one,
/// whatever the bucket says. Its result names the listed backups that are gone, because an earlier
/// pod may have removed them and been lost before it reported that.
pub fn set_listed(verification: &mut Job, ids: &[String]) {
    set_env(verification, "CRETO_BACKUP_BASE", ids.last().map_or("none", String::as_str));
    if !ids.is_empty() {
        set_env(verification, LISTED, &ids.get(..MAX_LISTED).unwrap_or(ids).join(","));
    }
}

/// The variable with the IDs of the backups that are exempt from retention.
pub(crate) const HELD: &str = "CRETO_BACKUPS_HELD";

/// Passes a verification the chain hash that the live validators confirmed, if they did, and the
/// backups that are exempt from retention.
///
/// A backup that ends at the confirmed hash overrules backups in the bucket that conflict with it.
pub fn set_retention_inputs(verification: &mut Job, confirmed: Option<&str>, held: &[String]) {
    if let Some(hash) = confirmed {
        set_env(verification, "CRETO_BACKUP_CONFIRMED", hash);
    }
    if !held.is_empty() {
        set_env(verification, HELD, &held.join(","));
    }
}

/// Returns true if a verification was given all of these held backups.
#[must_use]
pub fn knows_holds(verification: &Job, held: &[String]) -> bool {
    let pods = verification.spec.iter().filter_map(|spec| spec.template.spec.as_ref());
    let containers = pods.flat_map(|pod| &pod.containers);
    let mut variables = containers.flat_map(|container| container.env.iter().flatten());
    let held_variable = variables.find(|variable| variable.name == HELD);
    let given = held_variable.and_then(|variable| variable.value.as_deref());

    held.iter().all(|id| given.unwrap_or_default().split(',').any(|given_id| given_id == id))
}

/// Sets a variable for the program of a Job.
fn set_env(job: &mut Job, name: &str, value: &str) {
    extend_env(job, &[variable(name, value)]);
}

fn extend_env(job: &mut Job, variables: &[EnvVar]) {
    let pod = job.spec.iter_mut().filter_map(|spec| spec.template.spec.as_mut());
    for container in pod.flat_map(|pod| &mut pod.containers) {
        container.env.get_or_insert_default().extend_from_slice(variables);
    }
}

/// The variable with `spec.backup.abandonedChains`: the IDs of other chains of this cluster that
/// the user has given up, so that they neither stop a restore nor supersede this chain.
pub(crate) const ABANDONED_CHAINS: &str = "CRETO_ABANDONED_CHAINS";

/// Returns the value of [`ABANDONED_CHAINS`], or `None` if the list is empty.
pub(crate) fn abandoned_chains(cluster: &Cluster) -> Option<String> {
    let chains = &cluster.spec.backup.as_ref()?.abandoned_chains;
    (!chains.is_empty()).then(|| chains.join(","))
}

/// Returns `spec.backup.resources` if it is set, or else these requests with the limits of a node.
pub(crate) fn resources(cluster: &Cluster, cpu: &str, memory: &str) -> ResourceRequirements {
    if let Some(own) = cluster.spec.backup.as_ref().and_then(|backup| backup.resources.as_ref()) {
        let requests = filled(&own.requests);
        let limits = filled(&own.limits);
        return ResourceRequirements { requests, limits, claims: None };
    }

    let limits = &cluster.spec.resources.limits;
    // The API server rejects a request above its limit, so such a request is left out. Kubernetes
    // then requests the limit.
    let fits = |(name, request): &(&str, &str)| {
        limits.get(*name).is_none_or(|limit| thousandths(&limit.0) >= thousandths(request))
    };
    let requests = [("cpu", cpu), ("memory", memory)].into_iter().filter(fits);
    let requests = requests.map(|(name, value)| (name.to_string(), Quantity(value.into())));
    ResourceRequirements {
        requests: Some(requests.collect()),
        limits: filled(limits),
        claims: None,
    }
}

/// Returns a policy under which an evicted pod is replaced without counting as a failure.
fn failure_policy() -> PodFailurePolicy {
    let evicted = PodFailurePolicyOnPodConditionsPattern {
        status: "True".into(),
        type_: "DisruptionTarget".into(),
    };
    PodFailurePolicy {
        rules: vec![PodFailurePolicyRule {
            action: "Ignore".into(),
            on_exit_codes: None,
            on_pod_conditions: Some(vec![evicted]),
        }],
    }
}

impl<'a> JobBuilder<'a> {
    /// Creates the builder for workloads that the CretoCluster owns.
    pub(crate) fn new(
        cluster: &'a Cluster,
        settings: &'a Settings,
        destination: &'a Destination,
        chain_id: &'a str,
    ) -> Self {
        let image = image(cluster, settings);
        let name = &cluster.names.cluster;
        Self { cluster, settings, destination, image, chain_id, name, owner: parts::owner(cluster) }
    }

    /// Returns the seed in a Secret from [`Self::key`], unless the Secret has another owner.
    pub(crate) fn seed(&self, secret: &Secret) -> Option<[u8; 32]> {
        let mut owners = secret.metadata.owner_references.iter().flatten();
        if !owners.any(|owner| owner.uid == self.owner.uid) {
            return None;
        }
        secret.data.as_ref()?.get(SEED_KEY)?.0.as_slice().try_into().ok()
    }

    fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = labels(&self.cluster.names);
        labels.insert(OF.into(), label(self.name));
        labels
    }

    fn metadata(&self, name: &str) -> ObjectMeta {
        ObjectMeta {
            owner_references: Some(vec![self.owner.clone()]),
            ..metadata::owned(self.cluster, name, self.labels())
        }
    }

    /// Renders the Secret with the seed of the key that is generated for one Job.
    #[must_use]
    pub fn key(&self, name: &str, seed: &[u8; 32]) -> Secret {
        Secret {
            metadata: self.metadata(name),
            type_: Some("cretoai.io/archive-key".into()),
            immutable: Some(true),
            data: Some([(SEED_KEY.to_string(), ByteString(seed.to_vec()))].into()),
            ..Secret::default()
        }
    }

    /// Renders the Job of attempt `number` that reads the archive of `source` and uploads it.
    #[must_use]
    pub fn upload(&self, number: usize, source: &Source) -> Job {
        self.with_revision(self.upload_job(number, source))
    }

    fn upload_job(&self, number: usize, source: &Source) -> Job {
        let name = upload_name(self.name, number);
        let cluster = format!("{}/{}", self.cluster.names.namespace, self.cluster.names.cluster);
        let arguments = vec![
            "create".to_owned(),
            format!("--node={}", source.address),
            format!("--node-key={}", source.key),
            format!("--node-name={}", source.pod),
            format!("--cluster={cluster}"),
            format!("--reader=/etc/key/{SEED_KEY}"),
        ];

        // After a failure, the operator starts the next attempt, which may read another node.
        let mut job = self.job(&name, arguments, NO_RETRIES, Some(&name));
        // The nodes delete old records, but only those that a backup holds. So if the first backup
        // in this bucket starts late, another bucket must have the earlier records, and the program
        // reports them as missing.
        if self.cluster.limits_records() && self.cluster.requires_archived() {
            set_env(&mut job, "CRETO_BACKUP_REQUIRE_ARCHIVED", "true");
        }
        let annotations = job.metadata.annotations.get_or_insert_default();
        annotations.insert(NODE.into(), source.pod.clone());
        job
    }

    /// Returns the value of [`LOCATION`], which distinguishes one destination from another.
    #[must_use]
    pub fn location(&self) -> String {
        json!(self.destination).to_string()
    }

    /// Returns the value of [`REVISION`], which changes whenever the spec changes a Job.
    ///
    /// It is a hash of whole Jobs, with placeholders for what does not follow from the spec. What
    /// only a search or a restore has is in [`SEARCHES`] and [`RESTORES`].
    pub(crate) fn revision(&self) -> String {
        let source = Source { pod: String::new(), address: ([0; 4], 0).into(), key: String::new() };
        let retention = self.cluster.spec.backup.as_ref().map(|backup| &backup.retention);
        let jobs = [self.upload_job(0, &source), self.verify_job(0, "", "", retention)];
        crate::resources::short_hash(&json!(jobs.map(|job| job.spec)).to_string())
    }

    fn with_revision(&self, mut job: Job) -> Job {
        job.annotations_mut().insert(REVISION.into(), self.revision());
        job
    }

    /// Returns the value of [`RESTORES`], which differs for another backup, point or destination.
    #[must_use]
    pub fn restores(&self, target: &[String]) -> String {
        let variables = self.restore_variables();
        let variables = variables.map(|(name, value)| format!(" {name}={value}"));
        format!("{} from {}{}", target.join(" "), self.location(), String::from_iter(variables))
    }

    /// Returns the settings of a restore that are passed as variables.
    ///
    /// The maximum age and size are the nodes' limits on old records. `newest_mb` restores only
    /// that much of the newest records. `start_after_hidden` permits a restore that leaves out an
    /// order to hide entries, by giving the nodes only the records after those entries.
    fn restore_variables(&self) -> impl Iterator<Item = (&'static str, String)> + use<> {
        let spec = &self.cluster.spec;
        let recovery = spec.bootstrap.as_ref().map(|bootstrap| &bootstrap.recovery);
        let requested = recovery.and_then(|recovery| recovery.requested_at.as_ref());
        let skips_hidden =
            recovery.is_some_and(|recovery| recovery.start_after_hidden == Some(true));
        let newest_mb = recovery.and_then(|recovery| recovery.newest_mb);
        let records = spec.storage.records.as_ref();
        let max_age_hours = records.and_then(|records| records.max_age_hours);
        let max_size_mb = records.and_then(|records| records.max_size_mb);

        let variables = [
            ("CRETO_RESTORE_REQUESTED_AT", requested.map(|time| time.0.to_string())),
            ("CRETO_RESTORE_MAX_AGE", max_age_hours.map(|hours| format!("{hours}h"))),
            ("CRETO_RESTORE_MAX_SIZE", max_size_mb.map(|mb| mb.to_string())),
            (ABANDONED_CHAINS, abandoned_chains(self.cluster)),
            ("CRETO_RESTORE_NEWEST", newest_mb.map(|mb| mb.to_string())),
            ("CRETO_RESTORE_START_AFTER_HIDDEN", skips_hidden.then(|| "true".to_owned())),
        ];
        variables.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    /// Renders the Job that restores a backup into `nodes`. `target` has the arguments that name
    /// the backup, and the point in it.
    #[must_use]
    pub fn restore(&self, target: &[String], nodes: &[Source]) -> Job {
        let mut arguments = vec!["restore".to_owned(), format!("--writer=/etc/key/{SEED_KEY}")];
        arguments.extend(nodes.iter().map(|node| format!("--node={}={}", node.address, node.key)));
        arguments.extend_from_slice(target);

        let name = restore_name(self.name);
        let mut job = self.job(&name, arguments, RESTORE_RETRIES, Some(&name));
        job.annotations_mut().insert(RESTORES.into(), self.restores(target));
        set_env(&mut job, "CRETO_RESTORE_CLUSTER", &self.cluster.names.chain());
        for (name, value) in self.restore_variables() {
            set_env(&mut job, name, &value);
        }

        // Test that the restored cluster can write its own backups. A drill, which is a trial
        // restore and has no `spec.backup`, has no destination to test.
        if let Some((spec, backup)) = job.spec.as_mut().zip(self.cluster.spec.backup.as_ref()) {
            attach_write_probe(&mut spec.template, &self.cluster.names, self.destination, backup);
        }
        self.with_revision(job)
    }

    /// Renders the Job that lists the cluster's chains in the destination, apart from `except`.
    ///
    /// The operator runs it to learn whether the bucket has an earlier ledger that could be
    /// restored.
    #[must_use]
    pub fn ledgers<'b>(&self, except: impl Iterator<Item = &'b String>) -> Job {
        let mut arguments =
            vec!["ledgers".to_owned(), format!("--cluster={}", self.cluster.names.chain())];
        arguments.extend(except.map(|chain| format!("--except={chain}")));
        let mut inputs = format!("{} {}", self.image, arguments.join(" "));

        let mut job = self.job(self.name, arguments, NO_RETRIES, None);
        match &self.cluster.spec.backup {
            // A standby, which waits for a restore, also checks the bucket with its keys.
            Some(backup) if self.cluster.is_standby() => {
                let keys = standby_variables(&self.cluster.names, backup);
                inputs += &format!(" {}", crate::resources::short_hash(&json!(keys).to_string()));
                extend_env(&mut job, &keys);
            }
            _ => set_env(&mut job, "CRETO_LEDGERS_LIST_ONLY", "true"),
        }
        job.metadata.annotations.get_or_insert_default().insert(SEARCHES.into(), inputs);
        self.with_revision(job)
    }

    /// Renders the Job that downloads and replays the backup `id` of attempt `number`.
    ///
    /// The Job then removes the backups that `retention` does not keep. With `None`, all stay.
    #[must_use]
    pub fn verify(
        &self,
        number: usize,
        id: &str,
        chain_hash: &str,
        retention: Option<&Retention>,
    ) -> Job {
        self.with_revision(self.verify_job(number, id, chain_hash, retention))
    }

    fn verify_job(
        &self,
        number: usize,
        id: &str,
        chain_hash: &str,
        retention: Option<&Retention>,
    ) -> Job {
        let mut arguments = vec!["verify".to_owned(), format!("--chain-hash={chain_hash}")];
        if let Some(retention) = retention {
            arguments.extend([PRUNE.to_owned(), format!("--keep={}", retention.count)]);
            arguments.extend(retention.max_hours().map(|hours| format!("--max-age={hours}h")));
        }
        arguments.push(id.to_owned());

        // A verification is safe to repeat, so the Job controller may retry it.
        let mut job = self.job(&verify_name(self.name, number), arguments, VERIFY_RETRIES, None);

        let backup = self.cluster.spec.backup.as_ref();
        // A verification also reads a share of the older objects again, so that all are checked
        // within `days`. `limit` is the most MiB that it reads for that.
        let limit = backup.and_then(|backup| backup.reread_limit_mb).unwrap_or(REREAD_LIMIT_MB);
        set_env(&mut job, "CRETO_BACKUP_REREAD_LIMIT", &limit.to_string());
        let days = backup.and_then(|backup| backup.reread_within_days);
        let hours = i64::from(days.unwrap_or(REREAD_DAYS)) * 24;
        set_env(&mut job, "CRETO_BACKUP_REREAD_WITHIN", &format!("{hours}h"));
        job
    }

    /// Renders a Job that runs the backup program. `key` names the Secret with the Job's own key.
    ///
    /// The Job has no deadline: the program times out each request, so it either progresses or
    /// fails.
    fn job(&self, name: &str, mut arguments: Vec<String>, retries: i32, key: Option<&str>) -> Job {
        arguments.push(format!("--result={RESULT}"));
        let mut metadata = self.metadata(name);
        metadata.annotations.get_or_insert_default().insert(LOCATION.into(), self.location());

        let template = self.pod(Workload::Job, self.labels(), arguments, key);
        Job {
            metadata,
            spec: Some(JobSpec {
                backoff_limit: Some(retries),
                pod_failure_policy: Some(failure_policy()),
                ttl_seconds_after_finished: Some(TTL_SECONDS),
                template,
                ..JobSpec::default()
            }),
            status: None,
        }
    }

    /// Renders a pod that runs the backup program with access to the destination.
    pub(crate) fn pod(
        &self,
        workload: Workload,
        mut labels: BTreeMap<String, String>,
        arguments: Vec<String>,
        key: Option<&str>,
    ) -> PodTemplateSpec {
        let destination = self.destination;
        let store = destination.store();
        let extra = self.cluster.spec.backup.as_ref().map_or(&[][..], |backup| &backup.env);

        let mut volumes = Vec::new();
        let mut mounts = Vec::new();
        if let Some(map) = store.ca_config_map {
            let map = ConfigMapVolumeSource { name: map.into(), ..Default::default() };
            let volume = Volume { name: "ca".into(), config_map: Some(map), ..Volume::default() };
            volumes.push(volume);
            mounts.push(read_only("ca", CA_DIRECTORY));
        }
        if let Some(secret) = key {
            volumes.push(secret_volume("key", secret));
            mounts.push(read_only("key", "/etc/key"));
        }

        let mut env = variables(&self.cluster.names, destination, self.chain_id, extra);
        if self.cluster.spec.backup.is_some() {
            // The client list, a Secret that names the clients of the gateway (the cluster's HTTP
            // server) and carries the cluster's settings, is backed up too. The pod starts even if
            // it is missing.
            let mut volume = secret_volume("clients", &list_secret(&self.cluster.names.cluster));
            volume.secret.iter_mut().for_each(|secret| secret.optional = Some(true));
            volumes.push(volume);
            mounts.push(read_only("clients", "/etc/clients"));
            env.push(variable("CRETO_BACKUP_CLIENT_LIST", format!("/etc/clients/{LIST_KEY}")));
        }

        let pod = PodSpec {
            restart_policy: Some("Never".into()),
            service_account_name: destination.service_account_name.clone(),
            volumes: Some(volumes),
            containers: vec![Container {
                name: CONTAINER.into(),
                image: Some(self.image.into()),
                command: Some(vec![PROGRAM.into()]),
                args: Some(arguments),
                env: Some(env),
                resources: Some(resources(self.cluster, "100m", "128Mi")),
                volume_mounts: Some(mounts),
                ..Container::default()
            }],
            ..PodSpec::default()
        };
        if destination.azure.is_some() && destination.service_account_name.is_some() {
            // Azure's webhook injects the token only into pods with this label.
            labels.insert("azure.workload.identity/use".into(), "true".into());
        }
        pod::template(self.cluster, self.settings, workload, labels, pod)
    }
}
