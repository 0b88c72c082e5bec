//! The objects of a cluster with `spec.backup`: pure functions from the validated cluster.
//!
//! The rule: the CronJob's pod may create CretoBackups in its namespace, and nothing else.

use super::{BACKUP, PROGRAM, jobs::resources, labels};
use crate::{
    cluster::validate::{self, Cluster, Settings},
    names::{CLUSTER, CONTROL_PORT},
    resources::{
        Key, Kind,
        parts::{
            container_security, field, metadata, owner, pod_metadata, pod_security, pods, policy,
            pull_secrets, selecting, way_in,
        },
    },
};
use cretoai_crds::Backup;
use cronexpr::MakeTimestamp;
use k8s_openapi::{
    api::{
        batch::v1::{CronJob, CronJobSpec, JobSpec, JobTemplateSpec},
        core::v1::{Container, PodSpec, PodTemplateSpec, ServiceAccount},
        networking::v1::NetworkPolicy,
        rbac::v1::{PolicyRule, Role, RoleBinding, RoleRef, Subject},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
    jiff::{SignedDuration, Timestamp},
};
use kube::api::DynamicObject;
use serde::Serialize;
use serde_json::{Value, json};

/// How long a Job may take to ask for a backup. One whose pod never begins, because its image was
/// misspelt when it was made, would otherwise stay, and no other Job begins beside it.
const LIMIT_SECONDS: i64 = 1800;

/// The UTC offsets of all time zones, in quarter hours. The zone in which a CronJob runs is not
/// always known to the operator.
const OFFSETS: std::ops::RangeInclusive<i64> = -48..=56;

/// An object as it should be.
pub struct Wanted {
    /// Its kind and name.
    pub key: Key,
    /// All fields that are ours; nothing, if there should be no such object.
    pub object: Option<Value>,
}

/// The name of the CronJob and of what belongs to it.
#[must_use]
pub fn name(cluster: &Cluster) -> String {
    format!("{}-backup", cluster.names.cluster)
}

/// `object`, or its absence, under `name`.
pub(super) fn wanted(kind: Kind, name: &str, object: Option<impl Serialize>) -> Wanted {
    let object = object.map(|object| json!(object));
    Wanted { key: Key { kind, name: name.into() }, object }
}

/// The objects for the backups of `cluster`, with `image` as that of its nodes.
#[must_use]
pub fn objects(cluster: &Cluster, settings: &Settings, image: &str) -> Vec<Wanted> {
    let backup = cluster.spec.backup.as_ref();
    let schedule = backup.and_then(|backup| Some((backup, backup.schedule.as_deref()?)));
    let (name, names) = (name(cluster), &cluster.names);
    let metadata = || metadata(names, &name, labels(names), owner(cluster));
    let scheduled = schedule.is_some();
    // A restore speaks to port 9000, too.
    let speaks = backup.is_some() || cluster.spec.bootstrap.is_some();
    let account = || ServiceAccount {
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
        wanted(Kind::ServiceAccount, &name, scheduled.then(account)),
        wanted(Kind::Role, &name, scheduled.then(role)),
        wanted(Kind::RoleBinding, &name, scheduled.then(binding)),
        wanted(Kind::NetworkPolicy, &name, speaks.then(|| way_to_archives(cluster, metadata()))),
        wanted(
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

/// The time by which the first scheduled backup after the `verified` one is due, in any time zone.
/// Without a verified backup it counts from the CronJob's creation. Later runs of the schedule
/// never postpone it.
#[must_use]
pub fn due(cron_job: &DynamicObject, verified: Option<Timestamp>) -> Option<Timestamp> {
    let text = |pointer: &str| cron_job.data.pointer(pointer)?.as_str();
    let since = verified.or(cron_job.metadata.creation_timestamp.as_ref().map(|time| time.0))?;
    let started = text("/status/lastScheduleTime").and_then(|time| time.parse::<Timestamp>().ok());
    let next = || -> Option<Timestamp> {
        let schedule = text("/spec/schedule")?.trim();
        if let Some(interval) = schedule.strip_prefix("@every ") {
            return since.checked_add(interval.parse::<SignedDuration>().ok()?).ok();
        }
        let schedule = validate::schedule(schedule).ok()?;
        let in_zone = |quarters: i64| {
            let offset = quarters * 15 * 60;
            let local = MakeTimestamp::from_second(since.as_second() + offset).ok()?;
            Some(schedule.find_next(local).ok()?.timestamp().as_second() - offset)
        };
        Timestamp::from_second(OFFSETS.filter_map(in_zone).max()?).ok()
    };
    started.filter(|started| *started > since).into_iter().chain(next()).min()
}

/// Lets readers of the archive reach port 9000, as another policy does for the operator.
fn way_to_archives(cluster: &Cluster, metadata: ObjectMeta) -> NetworkPolicy {
    let readers = [("app.kubernetes.io/name", BACKUP), (CLUSTER, cluster.names.cluster.as_str())];
    let readers = readers.map(|(key, value)| (key.to_string(), value.to_string()));
    let way = way_in(Some(pods(selecting(readers.into()))), CONTROL_PORT, "TCP");
    policy(metadata, cluster.names.selector(), vec![way])
}

fn cron_job(
    cluster: &Cluster,
    settings: &Settings,
    image: &str,
    backup: &Backup,
    schedule: &str,
) -> CronJobSpec {
    let template = &cluster.spec.pod_template;
    let cluster_name = cluster.names.cluster.as_str();
    let container = Container {
        name: "request".into(),
        image: Some(image.into()),
        image_pull_policy: Some(cluster.spec.image_pull_policy.as_str().into()),
        command: Some(vec![PROGRAM.into()]),
        // The name of a scheduled Job is new for each run, and the same for each try of it. A person
        // may take the same name again, so the program also gets the Job's uid.
        args: Some(
            ["request", "--cluster", cluster_name, "--name", "$(JOB)"].map(String::from).into(),
        ),
        env: Some(vec![
            field("JOB", "metadata.labels['batch.kubernetes.io/job-name']"),
            field("JOB_UID", "metadata.labels['batch.kubernetes.io/controller-uid']"),
        ]),
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        resources: Some(resources(cluster, "10m", "32Mi")),
        security_context: Some(container_security()),
        ..Container::default()
    };
    let pod = PodSpec {
        restart_policy: Some("OnFailure".into()),
        service_account_name: Some(name(cluster)),
        automount_service_account_token: Some(true),
        enable_service_links: Some(false),
        security_context: Some(pod_security(settings)),
        image_pull_secrets: Some(pull_secrets(cluster)),
        node_selector: Some(template.node_selector.clone()),
        tolerations: Some(template.tolerations.clone()),
        containers: vec![container],
        ..PodSpec::default()
    };
    let job = JobSpec {
        backoff_limit: Some(6),
        active_deadline_seconds: Some(LIMIT_SECONDS),
        template: PodTemplateSpec {
            metadata: Some(pod_metadata(cluster, labels(&cluster.names))),
            spec: Some(pod),
        },
        ..JobSpec::default()
    };
    CronJobSpec {
        schedule: crate::schedule::for_cron_job(schedule),
        time_zone: Some(backup.time_zone.clone().unwrap_or_else(|| "Etc/UTC".into())),
        suspend: Some(backup.suspend || cluster.spec.paused || cluster.spec.hibernate),
        concurrency_policy: Some("Forbid".into()),
        // A backup that could not be asked for within an hour is the next one's business.
        starting_deadline_seconds: Some(3600),
        successful_jobs_history_limit: Some(1),
        failed_jobs_history_limit: Some(1),
        job_template: JobTemplateSpec { metadata: None, spec: Some(job) },
    }
}
