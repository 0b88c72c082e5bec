//! Renders the CronJob that requests scheduled backups, with its RBAC objects, and the
//! NetworkPolicy that lets backup pods reach the nodes.
//!
//! The CronJob's pod only creates a CretoBackup, which the backup controller then carries out. It
//! may create CretoBackups in its namespace, and nothing else.
//!
//! The nodes are the pods that keep the ledger. A backup reads it from their control port, and a
//! restore, which `spec.bootstrap` asks for, writes it there.

use super::{BACKUP, Desired, PROGRAM, desired, jobs::resources, labels};
use crate::{
    job::{REQUEST_CONTAINER, REVISION},
    names::{CLUSTER, CONTROL_PORT},
    resources::{
        Key, Kind, metadata,
        parts::{field, ingress_rule, pods, policy, selecting, variable},
        pod::{self, Workload},
    },
    spec::{self, Cluster, Settings},
};
use cretoai_crds::Backup;
use cronexpr::MakeTimestamp;
use k8s_openapi::{
    api::{
        batch::v1::{CronJob, CronJobSpec, JobSpec, JobTemplateSpec},
        core::v1::{Container, PodSpec, ServiceAccount},
        networking::v1::NetworkPolicy,
        rbac::v1::{PolicyRule, Role, RoleBinding, RoleRef, Subject},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
    jiff::{SignedDuration, Timestamp},
};
use serde_json::{Value, json};

/// How long a Job may take to request a backup. Without a deadline, a Job whose pod never starts,
/// as with a misspelt image, would block all later ones.
const DEADLINE_SECONDS: i64 = 1800;

/// The UTC offsets of all time zones, in quarter hours. The zone in which a CronJob runs is not
/// always known to the operator.
const OFFSETS: std::ops::RangeInclusive<i64> = -48..=56;

/// Returns the name of the CronJob and of the objects that belong to it.
#[must_use]
pub fn name(cluster: &Cluster) -> String {
    format!("{}-backup", cluster.names.cluster)
}

/// Returns the key of the CronJob.
pub(crate) fn key(cluster: &Cluster) -> Key {
    Key { kind: Kind::CronJob, name: name(cluster) }
}

/// Renders the desired state of these objects. `image` is the image of the cluster's nodes.
#[must_use]
pub fn objects(cluster: &Cluster, settings: &Settings, image: &str) -> Vec<Desired> {
    let backup = cluster.spec.backup.as_ref();
    let schedule = backup.and_then(|backup| Some((backup, backup.schedule.as_deref()?)));
    // A standby, which waits for a restore, gets no CronJob. It has nothing to back up, and `due`
    // counts from the creation of the CronJob, so its first backup would seem long overdue.
    let schedule = if cluster.is_standby() { None } else { schedule };

    let name = name(cluster);
    let names = &cluster.names;
    let metadata = || metadata::owned(cluster, &name, labels(names));
    let scheduled = schedule.is_some();
    // A restore connects to the nodes' control port, too.
    let needs_control_port = backup.is_some() || cluster.spec.bootstrap.is_some();

    let service_account = || ServiceAccount {
        metadata: metadata(),
        automount_service_account_token: Some(false),
        ..ServiceAccount::default()
    };
    let role = || Role {
        metadata: metadata(),
        rules: Some(vec![PolicyRule {
            api_groups: Some(vec!["cretoai.io".into()]),
            resources: Some(vec!["cretobackups".into()]),
            verbs: vec!["create".into()],
            ..PolicyRule::default()
        }]),
    };
    let binding = || RoleBinding {
        metadata: metadata(),
        role_ref: RoleRef {
            api_group: "rbac.authorization.k8s.io".into(),
            kind: "Role".into(),
            name: name.clone(),
        },
        subjects: Some(vec![Subject {
            kind: "ServiceAccount".into(),
            name: name.clone(),
            namespace: Some(names.namespace.clone()),
            api_group: None,
        }]),
    };

    vec![
        desired(Kind::ServiceAccount, &name, scheduled.then(service_account)),
        desired(Kind::Role, &name, scheduled.then(role)),
        desired(Kind::RoleBinding, &name, scheduled.then(binding)),
        desired(
            Kind::NetworkPolicy,
            &name,
            needs_control_port.then(|| control_port_policy(cluster, metadata())),
        ),
        desired(
            Kind::CronJob,
            &name,
            schedule.map(|(backup, schedule)| CronJob {
                metadata: metadata(),
                spec: Some(cron_job(cluster, settings, image, backup, schedule)),
                status: None,
            }),
        ),
    ]
}

/// Returns the time by which the first scheduled backup after the `verified` one is due, in any
/// time zone.
///
/// Without a verified backup, it counts from the CronJob's creation. Later runs of the schedule
/// never postpone it. The status reports a backup as overdue from this time, so a schedule whose
/// runs all fail must not look healthy.
#[must_use]
pub fn due(cron_job: &Value, verified: Option<Timestamp>) -> Option<Timestamp> {
    let text = |pointer: &str| cron_job.pointer(pointer)?.as_str();
    let since = verified.or_else(|| text("/metadata/creationTimestamp")?.parse().ok())?;
    let started = text("/status/lastScheduleTime").and_then(|time| time.parse::<Timestamp>().ok());

    let next = || -> Option<Timestamp> {
        let schedule = text("/spec/schedule")?.trim();
        if let Some(interval) = schedule.strip_prefix("@every ") {
            return since.checked_add(interval.parse::<SignedDuration>().ok()?).ok();
        }
        let schedule = spec::schedule(schedule).ok()?;
        // The parser works in UTC. So shift `since` to the zone's local time, find the next run,
        // and shift that back.
        let in_zone = |quarters: i64| {
            let offset = quarters * 15 * 60;
            let local = MakeTimestamp::from_second(since.as_second() + offset).ok()?;
            Some(schedule.find_next(local).ok()?.timestamp().as_second() - offset)
        };
        Timestamp::from_second(OFFSETS.filter_map(in_zone).max()?).ok()
    };

    // `next` is the latest that any time zone allows. A run that has started may be earlier.
    let started_since = started.filter(|started| *started > since);
    started_since.into_iter().chain(next()).min()
}

/// Lets the backup pods reach the nodes' control port, as another policy does for the operator.
fn control_port_policy(cluster: &Cluster, metadata: ObjectMeta) -> NetworkPolicy {
    let readers = [("app.kubernetes.io/name", BACKUP), (CLUSTER, cluster.names.cluster.as_str())];
    let readers = readers.map(|(key, value)| (key.to_string(), value.to_string()));
    let rule = ingress_rule(Some(pods(selecting(readers.into()))), CONTROL_PORT, "TCP");
    policy(metadata, cluster.names.selector(), vec![rule])
}

fn cron_job(
    cluster: &Cluster,
    settings: &Settings,
    image: &str,
    backup: &Backup,
    schedule: &str,
) -> CronJobSpec {
    let cluster_name = cluster.names.cluster.as_str();
    let mut container = Container {
        name: REQUEST_CONTAINER.into(),
        image: Some(image.into()),
        command: Some(vec![PROGRAM.into()]),
        // The CretoBackup is named after the Job. The name of a scheduled Job is new for each run,
        // and the same for each try of it, so a retry creates no second backup. A person may take
        // the same name again for a Job of their own, so the program also gets the Job's uid.
        args: Some(
            ["request", "--cluster", cluster_name, "--name", "$(JOB)"].map(String::from).into(),
        ),
        env: Some(vec![
            field("JOB", "metadata.labels['batch.kubernetes.io/job-name']"),
            field("JOB_UID", "metadata.labels['batch.kubernetes.io/controller-uid']"),
        ]),
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        resources: Some(resources(cluster, "10m", "32Mi")),
        ..Container::default()
    };

    // The program puts these labels and annotations on the CretoBackup that it creates.
    if !cluster.spec.inherited_metadata.is_empty() {
        let mut metadata = kube::api::ObjectMeta::default();
        cluster.spec.inherited_metadata.add_to(&mut metadata);
        let metadata = json!(metadata).to_string();
        // The kubelet expands `$(NAME)` and `$$`.
        container
            .env
            .get_or_insert_default()
            .push(variable("CRETO_BACKUP_METADATA", metadata.replace('$', "$$")));
    }

    let pod = PodSpec {
        restart_policy: Some("OnFailure".into()),
        service_account_name: Some(name(cluster)),
        automount_service_account_token: Some(true),
        containers: vec![container],
        ..PodSpec::default()
    };
    let job = JobSpec {
        backoff_limit: Some(6),
        active_deadline_seconds: Some(DEADLINE_SECONDS),
        template: pod::template(cluster, settings, Workload::Job, labels(&cluster.names), pod),
        ..JobSpec::default()
    };

    // By this hash the operator recognizes a Job that was created from an earlier spec.
    let revision = [(REVISION.into(), crate::resources::short_hash(&json!(job).to_string()))];
    let metadata = Some(metadata::template(cluster, labels(&cluster.names), revision.into()));
    CronJobSpec {
        schedule: crate::schedule::for_cron_job(schedule),
        time_zone: Some(backup.time_zone.clone().unwrap_or_else(|| "Etc/UTC".into())),
        suspend: Some(backup.suspend || cluster.spec.paused || cluster.spec.hibernate),
        concurrency_policy: Some("Forbid".into()),
        // A backup that could not be requested within an hour is left to the next run.
        starting_deadline_seconds: Some(3600),
        successful_jobs_history_limit: Some(1),
        failed_jobs_history_limit: Some(1),
        job_template: JobTemplateSpec { metadata, spec: Some(job) },
    }
}
