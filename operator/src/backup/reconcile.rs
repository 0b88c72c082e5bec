//! One pass over one CretoBackup: look at its Jobs, decide, do one thing, say so.

use super::{
    access::{control_key, create, made_key, nodes, open},
    health,
    jobs::{self, Frame, NODE, OF, PLACE, REACHES, Source, UPLOADED, WITNESS},
    phase::{COMPLETED, FAILED, PENDING, RUNNING, VERIFYING, set_conditions},
    progress::{self, Created, MOST_TRIES, Next, Run, Upload},
    runs::{end, hindrance, is_gone, prunes, remove, run},
    watch,
    witness::Witness,
};
use crate::{
    cluster::{
        observe::observe,
        status::{condition, has},
        validate::Cluster,
    },
    context::{Context, ReconcileError, contained},
    names::{CLUSTER, Names},
    subresource::apply_status,
};
use cretoai_control::{archive::ArchiveClient, keys::SecretKey};
use cretoai_crds::{
    BackupSummary, CretoBackup, CretoBackupStatus, CretoCluster, Destination, HOLD_ANNOTATION,
};
use k8s_openapi::{
    api::{batch::v1::Job, core::v1::Pod},
    apimachinery::pkg::apis::meta::v1::Time,
    jiff::{SignedDuration, Timestamp},
};
use kube::{
    Api, Resource, ResourceExt,
    api::{DeleteParams, ListParams, Preconditions},
    core::DeserializeGuard,
    runtime::{
        controller::Action,
        events::{Event, EventType, Recorder},
    },
};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tracing::{info, warn};

/// How long a backup may be blocked, or wait for another one.
const PATIENCE: SignedDuration = SignedDuration::from_hours(6);
/// Failed CretoBackups that stay to be looked at.
const FAILED_KEPT: usize = 3;

/// One pass.
///
/// # Errors
/// If the API server does not answer.
pub async fn reconcile(
    cached: Arc<DeserializeGuard<CretoBackup>>,
    context: Arc<Context>,
) -> Result<Action, ReconcileError> {
    contained(look(&cached, &context)).await
}

async fn look(
    cached: &DeserializeGuard<CretoBackup>,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let namespace = cached.meta().namespace.clone().unwrap_or_default();
    let backups: Api<DeserializeGuard<CretoBackup>> =
        Api::namespaced(context.client.clone(), &namespace);
    let found = backups.get_opt(&cached.name_any()).await?;
    let Some(DeserializeGuard(Ok(backup))) = found else { return Ok(Action::await_change()) };
    let before = backup.status.clone().unwrap_or_default();
    let ended = matches!(before.phase.as_deref(), Some(COMPLETED | FAILED));
    if ended || backup.metadata.deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let pass = Pass { context, namespace, backup: &backup };
    let clusters = pass.api::<DeserializeGuard<CretoCluster>>();
    let cluster = clusters.get_opt(&backup.spec.cluster).await?;
    let cluster_uid = cluster.as_ref().and_then(ResourceExt::uid);
    let mut status = before.clone();
    status.message = None;
    let mut since = backup.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let ended = match pass.advance(cluster, &mut status, &mut since).await {
        // Other backups wait for this one, so it says why it does not begin, and gives up one day.
        Err(ReconcileError::Api(kube::Error::Api(refusal)))
            if watch::is_lasting(&refusal) && status.phase.as_deref() != Some(COMPLETED) =>
        {
            Ended::Waits(format!("the API server refuses: {}", refusal.message))
        }
        ended => ended?,
    };
    let is_blocked = matches!(ended, Ended::Waits(_) | Ended::Blocked(_));
    let blocked_since = before.blocked_since.clone().unwrap_or_else(|| Time(Timestamp::now()));
    let waits = match ended {
        Ended::Goes => None,
        Ended::Blocked(why) => {
            status.message = Some(why);
            None
        }
        Ended::Waits(why) | Ended::Queued(why) => Some(why),
        Ended::Fails(why) => {
            (status.phase, status.message) = (Some(FAILED.into()), Some(why));
            None
        }
    };
    if let Some(why) = waits {
        let waited = since.map(|since| Timestamp::now().duration_since(since));
        if waited.is_some_and(|waited| waited > PATIENCE) {
            status.phase = Some(FAILED.into());
            status.message = Some(format!("waited {} hours: {why}", PATIENCE.as_hours()));
        } else {
            status.phase.get_or_insert_with(|| PENDING.into());
            status.message = Some(why);
        }
    }
    let has_failed = status.phase.as_deref() == Some(FAILED);
    status.blocked_since = (is_blocked && !has_failed).then_some(blocked_since);
    set_conditions(&mut status, backup.metadata.generation, Timestamp::now());
    if status != before {
        pass.write(&before, &status).await?;
        // The status of the cluster tells of it. Its next pass reads what was just written, and
        // does so once for each piece of news.
        if let Some(uid) = cluster_uid {
            context.backups.news(&uid);
            context.news.tell(&pass.namespace, &backup.spec.cluster);
        }
    }
    if has_failed && let Err(error) = pass.forget(&[]).await {
        warn!(%error, "older failed CretoBackups stay until another one ends");
    }
    if status.phase.as_deref().is_some_and(|phase| phase == COMPLETED || phase == FAILED) {
        return Ok(Action::await_change());
    }
    Ok(Action::requeue(context.settings.timing.reconcile_backup))
}

/// The action after a pass that failed.
pub fn on_error(
    backup: Arc<DeserializeGuard<CretoBackup>>,
    error: &ReconcileError,
    context: Arc<Context>,
) -> Action {
    warn!(backup = backup.name_any(), %error, "reconcile failed");
    Action::requeue(context.settings.timing.reconcile_backup)
}

/// How a pass ended.
enum Ended {
    /// The status is up to date.
    Goes,
    /// Something has to come first.
    Waits(String),
    /// Another backup runs first.
    Queued(String),
    /// The backup has started and cannot proceed.
    Blocked(String),
    /// There will be no backup.
    Fails(String),
}

/// Nothing is done for any backup of the cluster now. The Job of one that has begun goes on
/// meanwhile, so that only one that has not begun gives up one day.
fn halts(status: &CretoBackupStatus, why: String) -> Ended {
    if status.phase.as_deref().is_none_or(|phase| phase == PENDING) {
        return Ended::Waits(why);
    }
    Ended::Blocked(why)
}

/// What the Jobs of a backup show.
struct Attempts {
    uploads: Vec<Upload>,
    /// The active Job and what keeps its pod from running, if anything does.
    blocked: Option<(Job, String)>,
    /// The evidence for the newest upload, and its destination.
    witness: Witness,
    destination: Destination,
}

struct Pass<'a> {
    context: &'a Context,
    namespace: String,
    backup: &'a CretoBackup,
}

impl Pass<'_> {
    fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = kube::core::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.context.client.clone(), &self.namespace)
    }

    /// Does the next step of a backup of `cluster`, if there is such a cluster. `since` is when the
    /// backup was created, and becomes the end of the last backup before it or of its own last Job:
    /// each may take longer than a backup may wait.
    async fn advance(
        &self,
        cluster: Option<DeserializeGuard<CretoCluster>>,
        status: &mut CretoBackupStatus,
        since: &mut Option<Timestamp>,
    ) -> Result<Ended, ReconcileError> {
        let name = &self.backup.spec.cluster;
        let Some(resource) = cluster else {
            return Ok(Ended::Fails(format!(
                "there is no CretoCluster {name} in this namespace; create another CretoBackup \
                 with the right spec.cluster"
            )));
        };
        let cluster = match resource.0.map(|resource| Cluster::new(&resource)) {
            Ok(Ok(cluster)) => cluster,
            Ok(Err(invalid)) => {
                return Ok(halts(status, format!("CretoCluster {name}: {invalid}")));
            }
            Err(_) => return Ok(halts(status, format!("CretoCluster {name} cannot be read"))),
        };
        let Some(target) = cluster.spec.backup.clone() else {
            return Ok(Ended::Fails(format!(
                "spec.backup of CretoCluster {name} is not set; name the bucket for backups there, \
                 and create another CretoBackup"
            )));
        };
        if cluster.spec.paused {
            return Ok(halts(status, format!("CretoCluster {name} is paused")));
        }
        let Some(chain_id) = cluster.status.chain_id.clone() else {
            return Ok(Ended::Waits(format!(
                "the chain of CretoCluster {name} is not bootstrapped yet"
            )));
        };
        if status.chain_id.as_ref().is_some_and(|before| *before != chain_id) {
            return Ok(Ended::Fails(format!(
                "CretoCluster {name} was made again meanwhile, with another chain; create another \
                 CretoBackup"
            )));
        }
        if let Some(other) = self.before_us(&cluster, since).await? {
            return Ok(Ended::Queued(format!("backup {other} of this cluster comes first")));
        }
        status.chain_id = Some(chain_id.clone());
        let image = watch::image(self.context, &cluster);
        let own_name = self.backup.name_any();
        let frame = Frame {
            cluster: &cluster,
            settings: &self.context.settings,
            destination: &target.destination,
            image: &image,
            chain_id: &chain_id,
            name: &own_name,
            owner: jobs::owner(&own_name, self.backup.metadata.uid.as_deref().unwrap_or_default()),
        };
        let Some(attempts) = self.runs(&frame, since).await? else {
            return Ok(halts(status, "earlier Jobs of this name are not gone yet".into()));
        };
        let Attempts { uploads, blocked, witness, destination } = attempts;
        status.failures = progress::failures(&uploads);
        match progress::next(&uploads) {
            Next::Upload { number } => return self.upload(&frame, number, &uploads, status).await,
            Next::Uploads { node } => {
                if blocked.is_none() {
                    status.message = self.read_so_far(&cluster, &node).await.ok().flatten();
                }
                (status.phase, status.node) = (Some(RUNNING.into()), Some(node));
            }
            Next::Verify { number, node, created } => {
                uploaded(status, node.clone(), &created, destination);
                let (id, chain_hash) = (&created.id, &created.chain_hash);
                let backups = watch::of_cluster(&self.context.client, &cluster.names).await?;
                let held = held(&backups);
                let may_prune =
                    self.against_pruning(&cluster, &witness, &created, &held).await?.is_none();
                let retention = may_prune.then_some(&target.retention);
                let mut job = frame.verify(number, id, chain_hash, retention);
                job.annotations_mut().extend([
                    (NODE.to_owned(), node),
                    (WITNESS.to_owned(), json!(witness).to_string()),
                    (UPLOADED.to_owned(), json!(created).to_string()),
                ]);
                jobs::tell_listed(&mut job, &listed(&backups, status));
                let is_confirmed = witness.verdict(&created) == Some(true);
                jobs::set_retention_inputs(&mut job, is_confirmed.then_some(chain_hash), &held);
                return Ok(self.begin(&job).await?);
            }
            Next::Verifies { node, created } => uploaded(status, node, &created, destination),
            Next::Complete { node, created, checked } => {
                uploaded(status, node, &created, destination);
                let held = held(&watch::of_cluster(&self.context.client, &cluster.names).await?);
                let kept = self.against_pruning(&cluster, &witness, &created, &held).await?;
                let kept =
                    kept.map(|why| format!("the backup is verified; outdated ones stay {why}"));
                status.phase = Some(COMPLETED.into());
                status.verified_at = Some(Time(Timestamp::now()));
                status.reread_overdue_bytes = checked.reread_overdue;
                status.missing_records.clone_from(&checked.missing_records);
                let notes = checked.missing_records.into_iter();
                let notes = notes.chain(checked.pruned.trouble().or(kept));
                let notes = notes.chain(health::reread_overdue(status)).chain(created.warnings);
                let notes = notes.reduce(|all, next| format!("{all}; {next}"));
                status.message = notes.as_deref().map(progress::shorten);
                self.forget(&checked.pruned.backups).await?;
            }
            Next::Fail(why) => return Ok(Ended::Fails(why)),
        }
        let Some((job, why)) = blocked.filter(|_| status.verified_at.is_none()) else {
            return Ok(Ended::Goes);
        };
        // Jobs have no deadline, and later backups wait for this one.
        let blocked_since = status.blocked_since.as_ref().map(|since| since.0);
        if blocked_since.is_some_and(|since| Timestamp::now().duration_since(since) > PATIENCE) {
            remove(&self.api(), &job).await?;
            return Ok(Ended::Fails(format!("blocked for {} hours: {why}", PATIENCE.as_hours())));
        }
        Ok(Ended::Blocked(why))
    }

    /// Why no backup may be pruned in favour of `created`, as the end of a sentence.
    async fn against_pruning(
        &self,
        cluster: &Cluster,
        witness: &Witness,
        created: &Created,
        held: &[String],
    ) -> Result<Option<String>, kube::Error> {
        Ok(if let Some(name) = self.restoring().await? {
            Some(format!("as long as CretoCluster {name} is being restored"))
        } else if cluster.has_unsaved_key() {
            Some("until `kubectl creto recovery-file` has saved the backup key".to_owned())
        } else if witness.verdict(created) != Some(true) {
            Some("because the live validators did not confirm its chain hash".to_owned())
        } else if !held.is_empty() && created.version.is_none() {
            Some(format!("because this node image ignores {HOLD_ANNOTATION}; upgrade it"))
        } else {
            None
        })
    }

    /// The backup of this cluster whose turn it is before this one. One at a time, so that no
    /// object is pruned that another backup counts on.
    async fn before_us(
        &self,
        cluster: &Cluster,
        since: &mut Option<Timestamp>,
    ) -> Result<Option<String>, kube::Error> {
        let turn = |backup: &CretoBackup| {
            (backup.metadata.creation_timestamp.as_ref().map(|time| time.0), backup.name_any())
        };
        let ours = turn(self.backup);
        // Nothing is done for one that is being deleted, and a finalizer may hold it for ever.
        let waits = |backup: &CretoBackup| {
            let phase = backup.status.as_ref().and_then(|status| status.phase.as_deref());
            let is_going = backup.metadata.deletion_timestamp.is_some();
            !is_going && !matches!(phase, Some(COMPLETED | FAILED))
        };
        let backups = watch::of_cluster(&self.context.client, &cluster.names).await?;
        let first = backups.iter().filter(|backup| waits(backup)).map(turn).min();
        let first = first.filter(|first| *first < ours);
        // The time of a backup begins anew with its turn, and no sooner: backups that are asked for
        // faster than they are made would pile up.
        if first.is_none() {
            let end = |backup: &CretoBackup| {
                backup.status.as_ref()?.verified_at.as_ref().map(|time| time.0)
            };
            *since = backups.iter().filter_map(end).max().max(*since);
        }
        Ok(first.map(|(_, name)| name))
    }

    /// A cluster of this namespace that is being restored, if there is one. It may need any backup.
    async fn restoring(&self) -> Result<Option<String>, kube::Error> {
        let clusters = self.api::<DeserializeGuard<CretoCluster>>();
        let clusters = clusters.list(&ListParams::default()).await?.items.into_iter();
        let mut readable = clusters.filter_map(|cluster| cluster.0.ok());
        let restoring = readable.find(|cluster| {
            cluster.spec.bootstrap.is_some()
                && cluster.metadata.deletion_timestamp.is_none()
                && cluster.status.as_ref().is_none_or(|status| !status.bootstrapped)
        });
        Ok(restoring.map(|cluster| cluster.name_any()))
    }

    /// The Jobs of this backup, as its tries in order, and what keeps the one that is at work from
    /// beginning. Nothing while a Job has to go first: one of an older CretoBackup of this name, one
    /// that verifies an upload whose own Job is gone, one that removed old backups and whose pod is
    /// gone before anybody heard which, one that would remove old backups during a restore, or one
    /// that does not begin and has outdated settings, such as a Secret that does not exist.
    async fn runs(
        &self,
        frame: &Frame<'_>,
        since: &mut Option<Timestamp>,
    ) -> Result<Option<Attempts>, kube::Error> {
        let name = self.backup.name_any();
        let ours = ListParams::default().labels(&format!("{OF}={}", jobs::label(&name)));
        let cluster = &self.backup.spec.cluster;
        let theirs = ListParams::default().labels(&format!("{CLUSTER}={cluster}"));
        let (job_api, pod_api) = (self.api::<Job>(), self.api::<Pod>());
        let (jobs, pods, nodes) =
            futures::try_join!(job_api.list(&ours), pod_api.list(&ours), pod_api.list(&theirs))?;
        let (kind, uid) = (CretoBackup::kind(&()), self.backup.metadata.uid.as_ref());
        let mut owners = jobs.items.iter().flat_map(|job| job.owner_references());
        if owners.any(|owner| owner.kind == kind && Some(&owner.uid) != uid) {
            return Ok(None);
        }
        let jobs: BTreeMap<String, Job> =
            jobs.items.into_iter().map(|job| (job.name_any(), job)).collect();
        let ends =
            jobs.values().filter_map(|job| end(job, "Complete").or_else(|| end(job, "Failed")));
        let ends = ends.filter_map(|end| Some(end.last_transition_time.as_ref()?.0));
        *since = ends.max().max(*since);
        let verify = |number| jobs.get(&jobs::verify_name(&name, number));
        let result = |number| verify(number)?.annotations().get(UPLOADED).cloned();
        // A verification that has the result of its upload stands in for it.
        let upload = |number| {
            let job = jobs.get(&jobs::upload_name(&name, number));
            job.or_else(|| result(number).and(verify(number)))
        };
        // The next upload of this number would be called verified because of it.
        let left = (0..MOST_TRIES).filter(|number| upload(*number).is_none()).find_map(verify);
        // The CretoBackups of what it removed would stay Completed.
        let is_unheard =
            |job: &&Job| prunes(job) && run(job, &pods.items) == Run::Succeeded(String::new());
        if let Some(job) = left.or_else(|| jobs.values().find(is_unheard)) {
            remove(&job_api, job).await?;
            return Ok(None);
        }
        let newest = (0..MOST_TRIES).rfind(|number| upload(*number).is_some());
        let tries = (0..newest.map_or(0, |newest| newest + 1)).map(|number| {
            let Some(job) = upload(number) else {
                // Kubernetes removes a Job a day after its end, and a person at any time.
                let run = Run::Failed("its Job was removed".into());
                return Upload { node: "unknown".into(), run, check: None, is_lost: false };
            };
            let node = job.annotations().get(NODE).cloned().unwrap_or_default();
            let check = verify(number).map(|job| run(job, &pods.items));
            let reaches = job.annotations().get(REACHES).and_then(|sequence| sequence.parse().ok());
            let run = result(number).map_or_else(|| run(job, &pods.items), Run::Succeeded);
            let run = progress::judged(run, reaches.unwrap_or_default());
            let run = annotation::<Witness>(job, WITNESS).unwrap_or_default().judge(run);
            let is_lost = matches!(run, Run::Failed(_)) && is_gone(&node, job, &nodes.items);
            Upload { node, run, check, is_lost }
        });
        let newest = newest.and_then(upload);
        let destination = newest.and_then(|job| annotation(job, PLACE));
        let attempts = Attempts {
            uploads: tries.collect(),
            blocked: None,
            witness: newest.and_then(|job| annotation(job, WITNESS)).unwrap_or_default(),
            destination: destination.unwrap_or_else(|| frame.destination.clone()),
        };
        let at_work = jobs.values().find(|job| run(job, &pods.items) == Run::Active);
        let Some(job) = at_work else { return Ok(Some(attempts)) };
        let why = hindrance(&self.context.client, &self.namespace, job, &pods.items).await;
        // It began before a restore or a hold that needs one of the old backups.
        let is_harmful = prunes(job)
            && (self.restoring().await?.is_some() || {
                let backups = watch::of_cluster(&self.context.client, &frame.cluster.names).await?;
                !jobs::knows_holds(job, &held(&backups))
            });
        if is_harmful || (why.is_some() && frame.is_outdated(job)) {
            remove(&job_api, job).await?;
            return Ok(None);
        }
        Ok(Some(Attempts { blocked: why.map(|why| (job.clone(), why)), ..attempts }))
    }

    /// How far the Job is with the archive of `node`, if that node says.
    async fn read_so_far(
        &self,
        cluster: &Cluster,
        node: &str,
    ) -> Result<Option<String>, ReconcileError> {
        let Context { client, connector, memories, .. } = self.context;
        let Ok(control) = control_key(client, cluster).await? else { return Ok(None) };
        let known = memories.epoch(&cluster.uid);
        let seen = observe(client, connector.as_ref(), cluster.clone(), &known).await?;
        let nodes = nodes(&seen);
        let Some((address, status)) = nodes.iter().find(|(_, status)| status.name == node) else {
            return Ok(None);
        };
        let Ok(key) = status.key_fingerprint.parse() else { return Ok(None) };
        let read = ArchiveClient::new(control, *address, key).progress().await.ok();
        let read = read.filter(|read| read.sequence > 0);
        Ok(read.map(|read| format!("has read {} of {} sequences", read.sequence, read.end)))
    }

    async fn upload(
        &self,
        frame: &Frame<'_>,
        number: usize,
        tried: &[Upload],
        status: &mut CretoBackupStatus,
    ) -> Result<Ended, ReconcileError> {
        let context = self.context;
        let cluster = frame.cluster.clone();
        let known = context.memories.epoch(&cluster.uid);
        let seen = observe(&context.client, context.connector.as_ref(), cluster, &known).await?;
        let control = match control_key(&context.client, frame.cluster).await? {
            Ok(control) => control,
            Err(why) => return Ok(Ended::Waits(why.to_string())),
        };
        // Each try has a key of its own.
        let secret = jobs::upload_name(frame.name, number);
        let Some(seed) = made_key(&context.client, frame, &secret).await? else {
            let why = format!("Secret {secret} is not of this backup; delete it, if it stays");
            return Ok(Ended::Waits(why));
        };
        let mut nodes = nodes(&seen);
        nodes.retain(|(_, status)| status.chain_id.as_deref() == Some(frame.chain_id));
        let before = &frame.cluster.status;
        let has_quorum = !has(&before.conditions, condition::QUORUM, "False");
        let sources = progress::sources(&nodes, has_quorum, |name| {
            frame
                .cluster
                .names
                .ordinal(name)
                .and_then(|at| seen.view.histories.get(&at))
                .is_some_and(|history| history.backfill_percent.is_some())
        });
        let (source, opened_at) = match open(&sources, tried, has_quorum, &control, &seed).await {
            Ok(opened) => opened,
            Err(why) => return Ok(Ended::Waits(why.to_string())),
        };
        let last = before.last_backup.as_ref().map_or(0, |backup| backup.sequence);
        let reaches = progress::checkpoint(&nodes, seen.view.quorum().w).max(last);
        let mut job = frame.upload(number, &source);
        job.annotations_mut().insert(REACHES.to_owned(), reaches.to_string());
        let witness = self.witness(frame, &source, control).await?;
        job.annotations_mut().insert(WITNESS.to_owned(), json!(witness).to_string());
        jobs::tell_opened(&mut job, opened_at);
        let begun = self.begin(&job).await?;
        if !matches!(begun, Ended::Goes) {
            return Ok(begun);
        }
        info!(backup = frame.name, node = source.pod, number, "uploads");
        status.phase = Some(RUNNING.into());
        status.started_at.get_or_insert_with(|| Time(Timestamp::now()));
        status.node = Some(source.pod);
        // The backup of an earlier try did not hold.
        (status.id, status.uploaded_at, status.place) = (None, None, None);
        status.destination = None;
        Ok(Ended::Goes)
    }

    /// Asks the validators about the end of the archive that `source` has just opened.
    async fn witness(
        &self,
        frame: &Frame<'_>,
        source: &Source,
        control: SecretKey,
    ) -> Result<Witness, kube::Error> {
        let Ok(key) = source.fingerprint() else { return Ok(Witness::default()) };
        let read = ArchiveClient::new(control, source.address, key).progress().await.ok();
        let Context { client, connector, memories, .. } = self.context;
        let known = memories.epoch(&frame.cluster.uid);
        let seen = observe(client, connector.as_ref(), frame.cluster.clone(), &known).await?;
        let nodes = nodes(&seen);
        let nodes = nodes.iter().map(|(_, status)| status);
        let nodes: Vec<_> =
            nodes.filter(|it| it.chain_id.as_deref() == Some(frame.chain_id)).collect();
        let sizes = (seen.view.quorum().w, seen.view.pods.len());
        Ok(Witness::new(&nodes, sizes, seen.view.epoch.as_deref(), read.map(|read| read.end)))
    }

    /// Creates a Job. None of this backup has its name, so one that has it is somebody else's.
    async fn begin(&self, job: &Job) -> Result<Ended, kube::Error> {
        if create(&self.context.client, job).await? {
            return Ok(Ended::Goes);
        }
        let why = format!("Job {} exists but is not of this backup; delete it", job.name_any());
        Ok(Ended::Waits(why))
    }

    /// Deletes the CretoBackups whose backups are in the bucket no more, and old failed ones.
    async fn forget(&self, removed: &[String]) -> Result<(), kube::Error> {
        let names = Names::new(self.namespace.clone(), self.backup.spec.cluster.clone());
        let mut backups = watch::of_cluster(&self.context.client, &names).await?;
        backups.sort_by_key(|backup| {
            std::cmp::Reverse(backup.metadata.creation_timestamp.as_ref().map(|time| time.0))
        });
        let mut failed = 0;
        for backup in &backups {
            let Some(status) = &backup.status else { continue };
            let gone = status.id.as_ref().is_some_and(|id| removed.contains(id));
            let is_failed = status.phase.as_deref() == Some(FAILED);
            failed += usize::from(is_failed);
            if gone || (is_failed && failed > FAILED_KEPT) {
                let listed = Preconditions { uid: backup.uid(), resource_version: None };
                let parameters = DeleteParams::background().preconditions(listed);
                self.api::<CretoBackup>().delete(&backup.name_any(), &parameters).await?;
            }
        }
        Ok(())
    }

    async fn write(
        &self,
        before: &CretoBackupStatus,
        after: &CretoBackupStatus,
    ) -> Result<(), ReconcileError> {
        let (client, read) = (&self.context.client, &self.backup.metadata);
        let written = apply_status::<CretoBackup>(client, read, after).await;
        let is_written = matches!(written, Ok(true));
        if let Err(error) = written.map_err(ReconcileError::of_status) {
            if matches!(error, ReconcileError::OldDefinitions(_)) {
                let (reason, note) = ("DefinitionsOutdated", error.to_string());
                // Each pass tells it, and this recorder counts that as one Event.
                self.publish(&self.context.recorder, EventType::Warning, reason, note).await;
            }
            return Err(error);
        }
        if is_written && before.phase != after.phase {
            self.tell(after).await;
        }
        Ok(())
    }

    /// An Event for the end of a backup.
    async fn tell(&self, status: &CretoBackupStatus) {
        let (type_, reason, note) = match status.phase.as_deref() {
            Some(COMPLETED) => {
                let sequence = status.sequence.unwrap_or_default();
                let note = format!("the backup up to sequence {sequence} is verified");
                (EventType::Normal, "BackupVerified", note)
            }
            Some(FAILED) => {
                (EventType::Warning, "BackupFailed", status.message.clone().unwrap_or_default())
            }
            _ => return,
        };
        let recorder = Recorder::new(self.context.client.clone(), self.context.reporter.clone());
        self.publish(&recorder, type_, reason, note).await;
    }

    async fn publish(&self, recorder: &Recorder, type_: EventType, reason: &str, note: String) {
        let event = Event {
            type_,
            reason: reason.into(),
            action: "Backup".into(),
            note: Some(note),
            secondary: None,
        };
        if let Err(error) = recorder.publish(&event, &self.backup.object_ref(&())).await {
            warn!(reason, %error, "the Event was not written");
        }
    }
}

/// The ids of the verified backups, as CretoBackups of the same chain and place say.
fn listed(backups: &[CretoBackup], status: &CretoBackupStatus) -> Vec<String> {
    let others = backups.iter().filter_map(|backup| backup.status.as_ref());
    let here = others.filter(|other| {
        other.verified_at.is_some()
            && (&other.chain_id, &other.place) == (&status.chain_id, &status.place)
    });
    // An id begins with its time.
    let ids: BTreeSet<&String> = here.filter_map(|other| other.id.as_ref()).collect();
    ids.into_iter().cloned().collect()
}

/// The IDs of the backups that are exempt from retention.
fn held(backups: &[CretoBackup]) -> Vec<String> {
    backups
        .iter()
        .filter(|it| super::expiry::is_held(it))
        .filter_map(|backup| backup.status.as_ref()?.id.clone())
        .collect()
}

/// A Job's annotation that holds JSON.
fn annotation<T: serde::de::DeserializeOwned>(job: &Job, name: &str) -> Option<T> {
    serde_json::from_str(job.annotations().get(name)?).ok()
}

fn uploaded(status: &mut CretoBackupStatus, node: String, created: &Created, to: Destination) {
    let now = Timestamp::now();
    let end = status.uploaded_at.get_or_insert(Time(now)).0;
    let start = status.started_at.as_ref().map_or(end, |time| time.0);
    status.phase = Some(VERIFYING.into());
    status.node = Some(node);
    status.id = Some(created.id.clone());
    (status.place, status.destination) = (Some(to.place()), Some(to));
    status.sequence = Some(created.sequence);
    (status.first_sequence, status.key_id) = (created.first, created.key.clone());
    status.expired_sequence = created.expired;
    status.chain_hash = Some(created.chain_hash.clone());
    status.payloads = Some(created.payloads);
    status.size_bytes = Some(created.size);
    status.restore_bytes = created.restore_size;
    status.new_bytes = Some(created.new_data);
    status.summary = Some(BackupSummary {
        size: progress::bytes(created.size),
        new_data: progress::bytes(created.new_data),
        duration: progress::span(end.duration_since(start).as_secs()),
    });
}
