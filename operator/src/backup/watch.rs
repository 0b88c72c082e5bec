//! The hook in the pass over a CretoCluster: keeps the objects of its schedule as they should be,
//! and puts into its status what is known of its backups.
//!
//! The rule: backups never hold a pass up. What the API server refuses for good is told in the
//! condition of the backups. Any other failure is logged and tried again, and the status keeps what
//! it said.

pub(super) use super::objects::{image, of_cluster};
use super::{
    admin_record, archiver, first,
    health::{Due, Health, judge, newest_verified},
    keyring, missed,
    objects::{keep, read},
    schedule, watermark,
};
use crate::{
    cluster::{
        apply::{Notice, StepError, api_error},
        status::{condition, set},
        validate::{Cluster, never_comes},
    },
    context::Context,
    resources::Kind,
};
use cretoai_crds::{CretoBackup, CretoClusterStatus};
use futures::future::{join, join_all};
use k8s_openapi::jiff::Timestamp;
use kube::{Client, api::DynamicObject, core::Status};
use std::time::{Duration, Instant};
use tracing::warn;

/// Looks at the backups of `cluster`, if it is time, and completes its new status. Returns what
/// people should read about.
pub async fn look(
    context: &Context,
    cluster: &Cluster,
    status: &mut CretoClusterStatus,
) -> Vec<Notice> {
    let mut notices = Vec::new();
    archiver::reconcile(context, cluster, status, &mut notices).await;
    let board = &context.backups;
    let due = board.of(&cluster.uid, |seen| {
        // Without backups and a restore there is nothing that could change by itself.
        let (spec, health) = (&cluster.spec, seen.health.as_ref());
        let has_backups = spec.backup.is_some() || health.is_some_and(|it| it.last.is_some());
        let is_watched =
            has_backups || spec.bootstrap.is_some() || seen.failed || cluster.requires_archived();
        let is_watched =
            is_watched || admin_record::is_enabled(cluster) || !seen.recorded.is_empty();
        let pace = if is_watched { context.settings.timing.check_backups } else { Duration::MAX };
        let due = seen.looked.is_none_or(|looked| looked.elapsed() >= pace)
            || seen.generation != cluster.generation
            || seen.first_due != first::is_due(cluster);
        seen.first_due = first::is_due(cluster);
        if due {
            seen.cluster = [cluster.names.namespace.clone(), cluster.names.cluster.clone()];
            (seen.looked, seen.generation) = (Some(Instant::now()), cluster.generation);
        }
        due
    });
    if due {
        let looked = refresh(context, cluster, &mut notices).await;
        let is_done = looked.as_ref().is_ok_and(|health| !health.is_ill());
        board.of(&cluster.uid, |seen| seen.failed = !is_done);
        match looked {
            Ok(health) => board.of(&cluster.uid, |seen| seen.health = Some(health)),
            Err(error) => {
                let (namespace, name) = (&cluster.names.namespace, &cluster.names.cluster);
                warn!(namespace, cluster = name, %error, "cannot reconcile backups; retrying");
                let expire =
                    |health: Health| health.unobserved(&error.to_string(), Timestamp::now());
                board.of(&cluster.uid, |seen| seen.health = seen.health.take().map(expire));
            }
        }
    }
    let Some(health) = board.of(&cluster.uid, |seen| seen.health.clone()) else { return notices };
    let condition = health.condition(&status.conditions, cluster.generation, Timestamp::now());
    status.conditions.retain(|condition| condition.type_ != condition::BACKUP);
    status.conditions.extend(condition);
    status.last_backup = health.last;
    let pruning = board.of(&cluster.uid, |seen| seen.pruning.clone());
    set(status, condition::PRUNING, pruning);
    notices
}

async fn refresh(
    context: &Context,
    cluster: &Cluster,
    notices: &mut Vec<Notice>,
) -> Result<Health, StepError> {
    let client = &context.client;
    let image = image(context, cluster);
    let (mut cron_job, mut refusals, mut is_taken) = (None, Vec::new(), false);
    let objects = schedule::objects(cluster, &context.settings, &image);
    let found = objects.iter().map(|wanted| read(client, cluster, &wanted.key));
    let (found, backups) = join(join_all(found), of_cluster(client, &cluster.names)).await;
    for (mut wanted, found) in objects.into_iter().zip(found) {
        // The pods of the CronJob would have the rights of somebody else's account or role, and
        // whoever writes the CretoCluster names their image.
        if is_taken && matches!(wanted.key.kind, Kind::RoleBinding | Kind::CronJob) {
            wanted.object = None;
        }
        let kept = match found {
            Ok(live) => keep(client, cluster, &wanted, live, notices).await,
            Err(error) => Err(error),
        };
        match kept {
            Ok(Some(live)) if wanted.key.kind == Kind::CronJob && wanted.object.is_some() => {
                cron_job = Some(live);
            }
            Ok(_) => {}
            Err(error) if wanted.object.is_some() && is_refusal(&error) => {
                // A NetworkPolicy gives no rights.
                is_taken |=
                    matches!(&error, StepError::Taken(key) if key.kind != Kind::NetworkPolicy);
                refusals.push(error.to_string());
            }
            Err(error) => return Err(error),
        }
    }
    let backups = backups.map_err(api_error("listing CretoBackups"))?;
    let secrets = crate::secrets::Secrets::new(client, cluster);
    let keys = keyring::update(&secrets, cluster).await.unwrap_or_else(|error| {
        refusals.push(format!("{error:#}"));
        Vec::new()
    });
    notices.extend(secrets.into_notices());
    if let Err(error) = first::request(client, cluster, &backups).await {
        refusals.push(format!("creating the first backup: {error}"));
    }
    admin_record::update(context, cluster, &backups).await;
    let pruning = watermark::publish(context, cluster, &backups, &keys).await;
    context.backups.of(&cluster.uid, |seen| seen.pruning = pruning);
    let spec = cluster.spec.backup.as_ref();
    let asked = spec.filter(|spec| !spec.suspend).and_then(|spec| spec.schedule.as_deref());
    // The API server takes such a schedule.
    if let Some(text) = asked.filter(|text| never_comes(text)) {
        refusals.push(format!("the time of spec.backup.schedule {text:?} never comes; correct it"));
    }
    let health = assess(client, cluster, cron_job.as_ref(), &backups, Timestamp::now()).await;
    let mut health = if refusals.is_empty() { health } else { health.without(&refusals) };
    if let Some((_, _, message)) = &mut health.finding {
        notices.extend(keyring::check_image(cluster, keys.len(), message));
    }
    Ok(health)
}

/// Judges the backups, and looks for the cause if a scheduled one is missing.
pub(super) async fn assess(
    client: &Client,
    cluster: &Cluster,
    cron_job: Option<&DynamicObject>,
    backups: &[CretoBackup],
    now: Timestamp,
) -> Health {
    let (spec, chain_id) = (cluster.spec.backup.as_ref(), cluster.status.chain_id.as_deref());
    let since = newest_verified(spec, chain_id, backups).map(|backup| backup.time.0);
    let mut due = None;
    // Hibernation excuses only a backup that fell due after the pods had stopped.
    let hibernated = cluster.status.conditions.iter().find(|it| it.type_ == condition::HIBERNATED);
    let is_excused = |at: Timestamp| {
        cluster.spec.hibernate
            && hibernated.is_none_or(|it| it.status == "True" && it.last_transition_time.0 <= at)
    };
    let next = cron_job.and_then(|job| Some((job, schedule::due(job, since)?)));
    if let Some((cron_job, at)) = next.filter(|(_, at)| !is_excused(*at)) {
        let cause =
            if now > at { missed::cause(client, cluster, cron_job, since).await } else { None };
        due = Some(Due { at, cause });
    }
    judge(spec, chain_id, backups, due.as_ref(), now)
}

/// Whether the API server would refuse the same request again: a quota is used up, an admission
/// policy forbids the object, or a field of it is not valid.
pub(super) fn is_lasting(refusal: &Status) -> bool {
    refusal.is_forbidden() || refusal.is_invalid() || refusal.code == 400
}

/// Whether only a person can help, such as with a schedule that is none.
fn is_refusal(error: &StepError) -> bool {
    match error {
        StepError::Taken(_) => true,
        StepError::Api { source, .. } => {
            matches!(source.as_ref(), kube::Error::Api(refusal) if is_lasting(refusal))
        }
        _ => false,
    }
}
