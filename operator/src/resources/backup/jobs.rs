//! The Jobs of a backup: pure functions.
//!
//! The rule: a Job gets the credentials of the bucket, the key that encrypts backups, and nothing
//! of the cluster. The one that uploads also gets a key that was made for it, by which one node
//! lets it read its archive.

use super::{
    PROGRAM,
    environment::{CA_DIRECTORY, attach_write_probe, standby_variables, variables},
    image, labels,
};
use crate::{
    job::{CONTAINER, REVISION},
    names::SEED_KEY,
    quantity::thousandths,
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
/// Annotation on a Job that uploads: the pod that it reads from.
pub const NODE: &str = "cretoai.io/node";
/// Annotation on a Job that uploads: the sequence up to which its backup has to go at the least.
pub const REACHES: &str = "cretoai.io/reaches";
/// Annotation on the Jobs of a backup: its place, as in the spec.
pub const LOCATION: &str = "cretoai.io/place";
/// Annotation on a Job that uploads: what the live validators reported when the archive was opened.
pub const WITNESS: &str = "cretoai.io/witness";
/// Annotation on a verification: the result of its upload, whose Job and pod may go before it ends.
/// It has that Job's [`NODE`] and [`WITNESS`], too.
pub const UPLOADED: &str = "cretoai.io/uploaded";
/// Annotation on the Job of a restore: the backup, the point in it, and its place.
pub const RESTORES: &str = "cretoai.io/restores";
/// Annotation on the Job that searches for earlier ledgers: its image and arguments.
pub const SEARCHES: &str = "cretoai.io/searches";
/// The argument by which a verification removes old backups at its end.
pub(crate) const PRUNE: &str = "--prune";
/// The most characters of a label. The pods of a Job carry its name as one.
const MAX_NAME_LENGTH: usize = 63;
/// How long the Jobs stay for people to look at.
const TTL_SECONDS: i32 = 24 * 3600;
/// The default of `spec.backup.rereadWithinDays`.
pub(crate) const REREAD_DAYS: i32 = 7;
/// The default of `spec.backup.rereadLimitMb`.
pub(crate) const REREAD_LIMIT_MB: i32 = 65_536;
/// The variable with the time at which an archive was opened. The programs of earlier releases
/// refuse an argument that they do not know.
const OPENED_AT: &str = "CRETO_ARCHIVE_OPENED";
/// The variable with the backups that CretoBackups list.
const LISTED: &str = "CRETO_BACKUPS_LISTED";
/// The most IDs in it.
const MAX_LISTED: usize = 100;
/// Where the result goes. The kubelet reads it there.
const RESULT: &str = "/dev/termination-log";

/// Builds the workloads that access a backup destination.
pub struct JobBuilder<'a> {
    /// The cluster.
    pub cluster: &'a Cluster,
    /// The operator's own settings.
    pub settings: &'a Settings,
    /// Where the backups are.
    pub destination: &'a Destination,
    /// The image of the cluster's nodes.
    pub image: &'a str,
    /// The chain of the backup.
    pub chain_id: &'a str,
    /// The name of the CretoBackup, or of the restored cluster.
    pub name: &'a str,
    /// The owner reference to it.
    pub owner: OwnerReference,
}

/// The node that an upload reads from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// Its pod.
    pub pod: String,
    /// Its port 9000.
    pub address: SocketAddr,
    /// The fingerprint of its key.
    pub key: String,
}

/// `name` with `end`. If that is too long, a hash takes the place of the last part of `name`: a
/// CretoBackup may have a name of 253 characters, and that of a schedule has up to 56.
fn fitted(name: &str, end: &str) -> String {
    if name.len() + end.len() <= MAX_NAME_LENGTH {
        return format!("{name}{end}");
    }
    let hash: String = Hash::of_bytes(name.as_bytes()).to_string().chars().take(8).collect();
    let room = MAX_NAME_LENGTH.saturating_sub(end.len() + hash.len() + 1);
    let start: String = name.chars().take(room).collect();
    format!("{}-{hash}{end}", start.trim_end_matches(['-', '.']))
}

/// The value of the label [`OF`].
#[must_use]
pub fn label(backup: &str) -> String {
    fitted(backup, "")
}

/// The name of the Job that makes try `number`, from 0, and of its Secret.
#[must_use]
pub fn upload_name(backup: &str, number: usize) -> String {
    fitted(backup, &format!("-upload-{number}"))
}

/// The name of the Job that verifies the backup of try `number`.
#[must_use]
pub fn verify_name(backup: &str, number: usize) -> String {
    fitted(backup, &format!("-verify-{number}"))
}

/// The name of the Job that restores a cluster, and of its Secret.
#[must_use]
pub fn restore_name(cluster: &str) -> String {
    format!("{cluster}-restore")
}

/// The owner reference to a CretoBackup.
#[must_use]
pub fn owner(name: &str, uid: &str) -> OwnerReference {
    owned_by("CretoBackup", name, uid)
}

/// Tells an upload when its archive was opened. Its pod may begin minutes later, or hours later in
/// place of one that a drain evicted, and the archive lacks what became final meanwhile.
pub fn set_opened_at(upload: &mut Job, at: Timestamp) {
    set_env(upload, OPENED_AT, &at.to_string());
}

/// Tells a verification which backups CretoBackups list as verified, oldest first. It trusts only
/// the newest, whatever the bucket says. Its result names those that are gone: an earlier pod may
/// have removed them, and was lost before it said so.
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
pub fn set_retention_inputs(verification: &mut Job, confirmed: Option<&str>, held: &[String]) {
    if let Some(hash) = confirmed {
        set_env(verification, "CRETO_BACKUP_CONFIRMED", hash);
    }
    if !held.is_empty() {
        set_env(verification, HELD, &held.join(","));
    }
}

/// Whether a verification was given all of these held backups.
#[must_use]
pub fn knows_holds(verification: &Job, held: &[String]) -> bool {
    let pod = verification.spec.iter().filter_map(|spec| spec.template.spec.as_ref());
    let mut variables = pod.flat_map(|pod| &pod.containers).flat_map(|it| it.env.iter().flatten());
    let given = variables.find(|it| it.name == HELD).and_then(|it| it.value.as_deref());
    held.iter().all(|id| given.unwrap_or_default().split(',').any(|one| one == id))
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

/// The variable with `spec.backup.abandonedChains`.
pub(crate) const ABANDONED_CHAINS: &str = "CRETO_ABANDONED_CHAINS";

/// The value of [`ABANDONED_CHAINS`], unless the list is empty.
pub(crate) fn abandoned_chains(cluster: &Cluster) -> Option<String> {
    let chains = &cluster.spec.backup.as_ref()?.abandoned_chains;
    (!chains.is_empty()).then(|| chains.join(","))
}

/// `spec.backup.resources`, or else these requests with the limits of a node.
pub(crate) fn resources(cluster: &Cluster, cpu: &str, memory: &str) -> ResourceRequirements {
    if let Some(own) = cluster.spec.backup.as_ref().and_then(|backup| backup.resources.as_ref()) {
        let (requests, limits) = (filled(&own.requests), filled(&own.limits));
        return ResourceRequirements { requests, limits, claims: None };
    }
    let limits = &cluster.spec.resources.limits;
    // The API server refuses a request above its limit. Without one, the limit is requested.
    let fits = |(name, asked): &(&str, &str)| {
        limits.get(*name).is_none_or(|limit| thousandths(&limit.0) >= thousandths(asked))
    };
    let requests = [("cpu", cpu), ("memory", memory)].into_iter().filter(fits);
    let requests = requests.map(|(name, value)| (name.to_string(), Quantity(value.into())));
    ResourceRequirements {
        requests: Some(requests.collect()),
        limits: filled(limits),
        claims: None,
    }
}

/// A pod that a drain evicts is replaced, and costs no try.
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
    /// The builder for workloads that the CretoCluster owns.
    pub(crate) fn new(
        cluster: &'a Cluster,
        settings: &'a Settings,
        destination: &'a Destination,
        chain_id: &'a str,
    ) -> Self {
        let (image, name) = (image(cluster, settings), &cluster.names.cluster);
        Self { cluster, settings, destination, image, chain_id, name, owner: parts::owner(cluster) }
    }

    /// The seed in a Secret from [`Self::key`], unless it has another owner.
    pub(crate) fn seed(&self, secret: &Secret) -> Option<[u8; 32]> {
        secret
            .metadata
            .owner_references
            .iter()
            .flatten()
            .find(|owner| owner.uid == self.owner.uid)?;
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

    /// The Secret with the seed of the key that is made for one Job.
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

    /// The Job that reads the archive of `source` and uploads it.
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
        let mut job = self.job(&name, arguments, 0, Some(&name));
        if self.cluster.limits_records() && self.cluster.requires_archived() {
            set_env(&mut job, "CRETO_BACKUP_REQUIRE_ARCHIVED", "true");
        }
        let annotations = job.metadata.annotations.get_or_insert_default();
        annotations.insert(NODE.into(), source.pod.clone());
        job
    }

    /// Tells a place of backups from another one.
    #[must_use]
    pub fn location(&self) -> String {
        json!(self.destination).to_string()
    }

    /// The value of [`REVISION`]: a hash of whole Jobs, with placeholders for what does not follow
    /// from the spec. What only a search or a restore has is in [`SEARCHES`] and [`RESTORES`].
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

    /// Tells a restore from one of another backup, up to another point, or from another place.
    #[must_use]
    pub fn restores(&self, what: &[String]) -> String {
        let variables = self.restore_variables();
        let variables = variables.map(|(name, value)| format!(" {name}={value}"));
        format!("{} from {}{}", what.join(" "), self.location(), String::from_iter(variables))
    }

    /// The settings of a restore that older images ignore.
    fn restore_variables(&self) -> impl Iterator<Item = (&'static str, String)> + use<> {
        let spec = &self.cluster.spec;
        let recovery = spec.bootstrap.as_ref().map(|bootstrap| &bootstrap.recovery);
        let requested = recovery.and_then(|it| it.requested_at.as_ref());
        let skips_hidden = recovery.is_some_and(|it| it.start_after_hidden == Some(true));
        let kept = spec.storage.records.as_ref();
        let variables = [
            ("CRETO_RESTORE_REQUESTED_AT", requested.map(|time| time.0.to_string())),
            (
                "CRETO_RESTORE_MAX_AGE",
                kept.and_then(|it| it.max_age_hours).map(|h| format!("{h}h")),
            ),
            ("CRETO_RESTORE_MAX_SIZE", kept.and_then(|it| it.max_size_mb).map(|mb| mb.to_string())),
            (ABANDONED_CHAINS, abandoned_chains(self.cluster)),
            ("CRETO_RESTORE_NEWEST", recovery.and_then(|it| it.newest_mb).map(|mb| mb.to_string())),
            ("CRETO_RESTORE_START_AFTER_HIDDEN", skips_hidden.then(|| "true".to_owned())),
        ];
        variables.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    /// The Job that brings a backup into `nodes`. `what` are the arguments that name the backup,
    /// and the point in it.
    #[must_use]
    pub fn restore(&self, what: &[String], nodes: &[Source]) -> Job {
        let mut arguments = vec!["restore".to_owned(), format!("--writer=/etc/key/{SEED_KEY}")];
        arguments.extend(nodes.iter().map(|node| format!("--node={}={}", node.address, node.key)));
        arguments.extend_from_slice(what);
        let name = restore_name(self.name);
        let mut job = self.job(&name, arguments, 3, Some(&name));
        job.annotations_mut().insert(RESTORES.into(), self.restores(what));
        set_env(&mut job, "CRETO_RESTORE_CLUSTER", &self.cluster.names.chain());
        for (name, value) in self.restore_variables() {
            set_env(&mut job, name, &value);
        }
        // A drill has no destination.
        if let Some((spec, backup)) = job.spec.as_mut().zip(self.cluster.spec.backup.as_ref()) {
            attach_write_probe(&mut spec.template, &self.cluster.names, self.destination, backup);
        }
        self.with_revision(job)
    }

    /// The Job that lists the cluster's chains in the destination, without those in `except`.
    #[must_use]
    pub fn ledgers<'b>(&self, except: impl Iterator<Item = &'b String>) -> Job {
        let mut arguments =
            vec!["ledgers".to_owned(), format!("--cluster={}", self.cluster.names.chain())];
        arguments.extend(except.map(|chain| format!("--except={chain}")));
        let mut inputs = format!("{} {}", self.image, arguments.join(" "));
        let mut job = self.job(self.name, arguments, 0, None);
        match self.cluster.spec.backup.as_ref().filter(|_| self.cluster.is_standby()) {
            Some(backup) => {
                let keys = standby_variables(&self.cluster.names, backup);
                inputs += &format!(" {}", crate::resources::short_hash(&json!(keys).to_string()));
                extend_env(&mut job, &keys);
            }
            None => set_env(&mut job, "CRETO_LEDGERS_LIST_ONLY", "true"),
        }
        job.metadata.annotations.get_or_insert_default().insert(SEARCHES.into(), inputs);
        self.with_revision(job)
    }

    /// The Job that downloads the backup `id` of try `number` again, replays it, and removes those
    /// that `retention` does not keep. Without it, all stay.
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
        // It changes nothing that another try would not do, so it is tried again by itself.
        let mut job = self.job(&verify_name(self.name, number), arguments, 2, None);
        let backup = self.cluster.spec.backup.as_ref();
        let limit = backup.and_then(|backup| backup.reread_limit_mb).unwrap_or(REREAD_LIMIT_MB);
        set_env(&mut job, "CRETO_BACKUP_REREAD_LIMIT", &limit.to_string());
        let days = backup.and_then(|backup| backup.reread_within_days);
        let hours = i64::from(days.unwrap_or(REREAD_DAYS)) * 24;
        set_env(&mut job, "CRETO_BACKUP_REREAD_WITHIN", &format!("{hours}h"));
        job
    }

    /// A Job of the program for backups. `key` names the Secret with the key that was made for it.
    /// It has no deadline: the program times out each request, so it either progresses or fails.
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

    /// A pod that runs the program for backups with access to the destination.
    pub(crate) fn pod(
        &self,
        workload: Workload,
        mut labels: BTreeMap<String, String>,
        arguments: Vec<String>,
        key: Option<&str>,
    ) -> PodTemplateSpec {
        let (destination, store) = (self.destination, self.destination.store());
        let extra = self.cluster.spec.backup.as_ref().map_or(&[][..], |backup| &backup.env);
        let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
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
