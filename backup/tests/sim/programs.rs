//! Starts the product's programs as an administrator or the operator would.

use crate::{
    checker::{Status, unreported_end},
    node::{Client, EmptyNode},
    operator::Backup,
    scenario::Simulation,
    scheduler::{Process, Trigger},
    store::Store,
    violation::{Actor, Cause, Invariant},
    world::Shared,
};
use anyhow::Result;
use cretoai_backup::{
    archiver::Archiver,
    jobs::{self, Report, Verification},
    reader::Reader,
    repair::{Decision, Options, repair},
};
use cretoai_bucket::{
    BackupError,
    commands::{
        create::Subject,
        delete::delete_backup,
        prune::{self, Retention, Tracked},
        repair::rebuild::rebuild,
        restore::{Request, run_preflight},
    },
    format::{key::BackupKey, point::Point},
    inventory::forget_order,
    replay::{
        forks::{LATEST, resolve},
        reread::Reread,
        timeline::Retained,
    },
    repository::Repository,
};
use cretoai_http_api::ReadBackend;
use cretoai_trash::Settings as ExpirySettings;
use cretoai_types::{Hash, Sequence};
use std::{
    cell::RefCell, collections::BTreeSet, ops::RangeInclusive, rc::Rc, sync::Arc, time::Duration,
};

pub const CLUSTER: &str = "prod";
const MAX_LAG: Duration = Duration::from_secs(60);
const EXPIRY_DELAY: Duration = Duration::from_hours(6);

/// The result of a job. It is empty while the job runs, and after a kill.
pub type Outcome<T> = Rc<RefCell<Option<Result<T>>>>;

/// The circumstances of one start of a program.
#[derive(Clone, Debug)]
pub struct Launch {
    /// The key ring. The last key encrypts.
    pub keys: Vec<u8>,
    pub trigger: Option<Trigger>,
}

pub struct RunningArchiver {
    pub process: Process,
    pub archiver: Rc<Archiver>,
    pub keys: Vec<u8>,
}

pub struct RunningReader {
    pub process: Process,
    reader: Arc<Reader>,
}

/// The request of the operator's Job. The administrator accepts a start after hidden entries.
pub fn latest() -> Request {
    let cluster = Some(CLUSTER.into());
    Request { id: LATEST.into(), cluster, starts_after_hidden: true, ..Request::default() }
}

pub fn backup_key(number: u8) -> BackupKey {
    BackupKey::read(&Hash([number; 32]).to_string()).unwrap()
}

pub fn repository(process: &Process, bucket: usize, keys: &[u8]) -> Repository {
    let keys = keys.iter().rev().copied().map(backup_key);
    let (mut keys, chain_id) = (keys, process.shared.lock().ledger.chain_id);
    let store = Arc::new(Store { process: process.clone(), bucket });
    let scheme = if process.shared.lock().has_directories { "file:///" } else { "" };
    let name = format!("{scheme}{bucket}");
    let repository = Repository::new(store, &name, "", chain_id, keys.next())
        .with_old_keys(keys.collect())
        .with_clock(Arc::new(process.shared.clone()));
    if process.shared.lock().is_scaled_down { repository.scaled_down() } else { repository }
}

impl Simulation {
    /// A start with the right keys and without a disruption.
    pub fn normal(&self) -> Launch {
        Launch { keys: self.keys.clone(), trigger: None }
    }

    fn register(&self, actor: Actor, command: &str, launch: &Launch) -> (Process, Repository) {
        let process = self.scheduler.register(actor, launch.trigger);
        process.log(format_args!("starts: {command}, with keys {:?}", launch.keys));
        self.shared.lock().programs[process.id].has_all_keys = launch.keys == self.keys;
        let destination = self.shared.lock().destination;
        let repository = repository(&process, destination, &launch.keys);
        (process, repository)
    }

    pub fn job<T: 'static>(
        &mut self,
        (actor, command): (Actor, &str),
        launch: &Launch,
        work: impl AsyncFnOnce(&Process, Repository) -> Result<T> + 'static,
    ) -> Outcome<T> {
        let ((process, repository), outcome) =
            (self.register(actor, command, launch), Outcome::default());
        let (own, slot) = (process.clone(), Rc::clone(&outcome));
        self.scheduler.spawn(&process, async move {
            let result = work(&own, repository).await;
            match &result {
                Ok(_) => own.log("ends"),
                Err(error) => {
                    own.log(format_args!("fails: {}", error.to_string().lines().next().unwrap()))
                }
            }
            slot.replace(Some(result));
        });
        outcome
    }

    /// Waits for a job that nothing disrupts.
    pub async fn finish<T>(&mut self, outcome: Outcome<T>) -> Result<T> {
        while outcome.borrow().is_none() {
            self.scheduler.settle().await;
        }
        outcome.take().unwrap()
    }

    /// `create`, and then `verify --prune`, with `--node` unless an operator sends the watermark.
    pub fn back_up(&mut self, node: usize, launch: &Launch) -> Outcome<()> {
        let config = self.config;
        self.job(
            (Actor::Backup, &format!("back up node {node}")),
            launch,
            async move |process, repository| {
                let (chain_id, opened_at) =
                    (process.shared.with(|world| world.ledger.chain_id), repository.now());
                let subject = Subject {
                    chain_id,
                    cluster: CLUSTER.into(),
                    node: node.to_string(),
                    opened_at,
                };
                let prune = Some((
                    Retention { count: Some(config.keep), max_age: None },
                    Tracked::default(),
                ));
                let options =
                    Verification { reread: config.reread, prune, ..Verification::default() };
                let verified = async {
                    let source = Client::open(process, node);
                    let created =
                        jobs::create(&source, &repository, subject, config.requires_archived)
                            .await?;
                    let connect = || Ok((!config.has_operator).then(|| process.clone()));
                    let result = jobs::verify(&repository, &created.id, options, connect).await?;
                    process.log(format_args!(
                        "missing: {}, pruned: {}",
                        result["missingRecords"], result["pruned"]
                    ));
                    anyhow::Ok((created, serde_json::from_value(result["archive"].clone())?))
                };
                let verified = verified.await;
                process.shared.lock().operator =
                    verified.as_ref().ok().map(|it| Backup::new(it.clone(), process.id));
                verified.map(drop)
            },
        )
    }

    pub fn verify_latest(&mut self, reread: Reread, launch: &Launch) -> Outcome<()> {
        self.job((Actor::Backup, "verify latest"), launch, async move |_, repository| {
            let id = resolve(&repository, LATEST).await?;
            let options = Verification { reread, ..Verification::default() };
            jobs::verify(&repository, &id, options, || Ok(None::<Process>)).await.map(drop)
        })
    }

    pub fn prune(&mut self, keep: usize, launch: &Launch) -> Outcome<()> {
        self.job(
            (Actor::Prune, &format!("prune --keep {keep}")),
            launch,
            async move |process, repository| {
                let retention = Retention { count: Some(keep), max_age: None };
                let max_age_days = process.shared.with(|world| world.max_age_days());
                let expiry = ExpirySettings {
                    max_age_days,
                    expires_ancestors: true,
                    ..ExpirySettings::default()
                };
                let request = prune::Request {
                    retention,
                    verified: None,
                    tracked: Tracked::default(),
                    expiry,
                };
                let pruned = prune::run(&repository, request, repository.now()).await.pruned;
                process.log(format_args!("{pruned:?}"));
                Ok(())
            },
        )
    }

    pub fn check(&mut self, is_quick: bool, launch: &Launch) -> Outcome<Report> {
        let command = if is_quick { "check --quick" } else { "check" };
        let before = self.shared.with(|world| world.buckets[world.destination].clone());
        self.job((Actor::Check, command), launch, async move |process, repository| {
            let report = jobs::check(&repository, is_quick).await?;
            let (checked, problems) = (&report.checked, &report.problems);
            let holes = checked.holes.iter().map(|hole| (hole.first..=hole.last, hole.accepted));
            let status = Status {
                actor: Actor::Check,
                records: checked.first..=checked.sequence,
                holes: holes.collect(),
                has_other_problem: problems.len()
                    > usize::from(checked.holes.iter().any(|hole| !hole.accepted)),
                has_warning: report.warning.is_some(),
                has_read_all: !is_quick,
            };
            process
                .log(format_args!("{:?}, holes {:?}: {problems:?}", status.records, status.holes));
            let mut world = process.shared.lock();
            if world.programs[process.id].mount_point.is_none() {
                world.judge_status(&before, &status);
            } else if problems.is_empty()
                && checked.first > 1
                && !world.is_expired(checked.first - 1)
                && !world.is_on_a_node(1)
            {
                world.violate((Invariant::Named, Actor::Check, Cause::Unmounted), "it passes");
            }
            Ok(report)
        })
    }

    pub fn rebuild(&mut self) -> Outcome<()> {
        self.job((Actor::Repair, "rebuild"), &self.normal(), async |process, repository| {
            let chain_id = process.shared.lock().ledger.chain_id;
            rebuild(&repository, chain_id, Some(CLUSTER)).await?;
            Ok(())
        })
    }

    pub fn run_repair(&mut self) -> Outcome<Vec<Decision>> {
        self.job((Actor::Repair, "repair"), &self.normal(), async |process, repository| {
            let chain_id = process.shared.lock().ledger.chain_id;
            let repaired =
                repair(&repository, chain_id, Options::new(Some(CLUSTER), false)).await?;
            process.log(format_args!("{:?}, {:?}", repaired.steps, repaired.problems));
            let mut world = process.shared.lock();
            // Without nodes nothing heals by itself, so each problem needs a person's decision.
            if world.nodes.is_empty()
                && repaired.decisions.is_empty()
                && !repaired.problems.is_empty()
            {
                let kind = (Invariant::Heals, Actor::Repair, Cause::NoDecision);
                world.violate(kind, &repaired.problems[0]);
            }
            Ok(repaired.decisions)
        })
    }

    pub fn accept_loss(&mut self, records: RangeInclusive<u64>) -> Outcome<()> {
        let command = format!("accept-loss {records:?}");
        self.job((Actor::Repair, &command), &self.normal(), async |process, repository| {
            jobs::accept_loss(&repository, records.clone()).await?;
            let mut world = process.shared.lock();
            world.accepted.extend(records.clone());
            world.ever_accepted.extend(records);
            Ok(())
        })
    }

    pub fn forget_order(&mut self, sequence: u64) -> Outcome<()> {
        self.job(
            (Actor::Repair, "forget-order"),
            &self.normal(),
            async move |process, repository| {
                for name in forget_order(&repository, sequence).await? {
                    process.shared.lock().judge_forgotten(&name.chain_id.to_string(), sequence);
                }
                Ok(())
            },
        )
    }

    pub fn delete(&mut self, id: String) -> Outcome<()> {
        self.job((Actor::Repair, "delete"), &self.normal(), async move |_, repository| {
            Ok(delete_backup(&repository, &id).await?)
        })
    }

    pub fn adopt(&mut self, ids: BTreeSet<String>) -> Outcome<()> {
        self.job((Actor::Repair, "adopt"), &self.normal(), async |_, repository| {
            repository.identity().adopt(ids).await?;
            Ok(())
        })
    }

    /// Copies the earlier destination, which the administrator retires if that succeeds.
    pub fn copy(&mut self, earlier: usize, launch: &Launch) -> Outcome<()> {
        let keys = launch.keys.clone();
        self.job((Actor::Copy, "copy"), launch, async move |process, to| {
            let from = repository(process, earlier, &keys);
            while let Err(error) = jobs::copy(&from, &to).await {
                // Without nodes, the administrator gives up an unreadable object that a copy names.
                let (text, has_nodes) =
                    (error.to_string(), !process.shared.lock().nodes.is_empty());
                match text.split('`').find_map(|part| part.strip_prefix("cretoai-backup discard "))
                {
                    Some(path) if !has_nodes => {
                        process.shared.lock().damage(earlier, path, crate::bucket::Harm::Lost)
                    }
                    _ => return Err(error),
                }
            }
            process.shared.lock().retire(process.id);
            Ok(())
        })
    }

    /// Ends the hold of a backup in any bucket and chain.
    pub fn release_in(&mut self, bucket: usize, chain_id: Hash, id: String) -> Outcome<()> {
        let keys = self.keys.clone();
        self.job((Actor::Repair, "release"), &self.normal(), async move |process, _| {
            Ok(repository(process, bucket, &keys).of_chain(chain_id).markers().release(&id).await?)
        })
    }

    /// Restores `latest` into an empty node. Returns the records that it has then.
    pub async fn restore(
        &mut self,
        point: Option<u64>,
        max_size: Option<u64>,
    ) -> Result<RangeInclusive<u64>> {
        self.restore_to(point.map(|end| (end, Point::Sequence(end))), max_size, &self.normal())
            .await
    }

    /// As [`Self::restore`]. `target` is a checkpoint, and the point by which it is named.
    pub async fn restore_to(
        &mut self,
        target: Option<(u64, Point)>,
        max_size: Option<u64>,
        launch: &Launch,
    ) -> Result<RangeInclusive<u64>> {
        let (point, named) = target.unzip();
        let command = format!("restore latest, {named:?}, max size {max_size:?}");
        let outcome =
            self.job((Actor::Restore, &command), launch, async move |process, repository| {
                let node = EmptyNode { process: process.clone(), records: Arc::default() };
                let retained = Retained { max_age: None, max_size };
                let request = Request { point: named, retained, ..latest() };
                let open = async || Ok(repository.clone());
                let (_, found) = run_preflight(open, &request, |_| ()).await?.approved()?;
                let result = found.deliver(&[Box::new(node.clone())]).await?.restored;
                let (stated, held) =
                    (result.first.unwrap_or(1)..=result.sequence, node.records.lock().unwrap());
                process.log(format_args!("restored {stated:?}"));
                // A time is no promise that the bucket still has the last checkpoint before it.
                let is_gone = |end: u64| {
                    let world = process.shared.lock();
                    matches!(named, Some(Point::Time(_)))
                        && !world.buckets[world.destination].is_named(end)
                };
                let point =
                    point.map(|end| if is_gone(end) { end.min(*stated.end()) } else { end });
                judge_restore(
                    &process.shared,
                    &stated,
                    &(held.start..=held.end - 1),
                    point,
                    result.warning.is_some_and(|text| text.contains("existed")),
                );
                if max_size.is_none() {
                    judge_start(&process.shared, &stated);
                }
                Ok(stated)
            });
        let result = self.finish(outcome).await;
        if let (Some(end), Err(error)) = (point, &result)
            && matches!(error.downcast_ref(), Some(BackupError::EndHidden(last)) if *last == end)
        {
            self.shared.lock().judge_refused_restore(end);
        }
        result
    }

    /// Restores `latest`, or else up to the sequence that its refusal names.
    pub async fn restore_newest(&mut self) -> Result<RangeInclusive<u64>> {
        let result = self.restore(None, None).await;
        match result.as_ref().map_err(|error| error.downcast_ref()) {
            Err(Some(
                BackupError::Gap { sequence, .. } | BackupError::Unreadable { sequence, .. },
            )) => self.restore(Some(*sequence), None).await,
            _ => result,
        }
    }

    pub fn start_archiver(&mut self, launch: &Launch) {
        let (process, own) = self.register(Actor::Archiver, "archive", launch);
        let (chain_id, earlier) = self.shared.with(|world| (world.ledger.chain_id, world.earlier));
        let age = self.age_settings.unwrap_or_else(|| self.shared.lock().confirmed_age());
        let archiver = Archiver::new(own, process.clone(), (chain_id, CLUSTER), MAX_LAG);
        let archiver = Rc::new(archiver.with_age(age).with_ancestor_expiry(true));
        let source = earlier.map(|earlier| repository(&process, earlier, &launch.keys));
        let (running, Process { shared, id }) = (Rc::clone(&archiver), process.clone());
        self.scheduler.spawn(&process, async move {
            let reception = source.map(|source| running.receive_from(Ok(source), Duration::ZERO));
            let reception = async {
                if let Some(reception) = reception {
                    reception.await;
                    assert!(running.status().history_received);
                    shared.with(|world| (world.earlier == earlier).then(|| world.retire(id)));
                }
            };
            let expiry = running.run_expiry(EXPIRY_DELAY);
            tokio::join!(biased; running.run(), reception, expiry);
        });
        self.archivers.push(RunningArchiver { process, archiver, keys: launch.keys.clone() });
    }

    /// Stops the archivers and the reader, as a change of their settings does.
    pub fn stop_services(&mut self) {
        self.reader = None;
        for RunningArchiver { process, .. } in self.archivers.drain(..) {
            process.log("stops");
            self.shared.lock().kill(process.id);
        }
    }

    pub fn start_reader(&self, launch: &Launch) -> RunningReader {
        let (process, repository) = self.register(Actor::Reader, "serve", launch);
        RunningReader { process, reader: Reader::new(repository, self.config.reader_cache) }
    }

    /// Asks the reader for each checkpoint's record. Returns the ones that it serves.
    pub async fn read_history(&mut self) -> BTreeSet<u64> {
        let RunningReader { process, reader } =
            self.reader.take().unwrap_or_else(|| self.start_reader(&self.normal()));
        reader.refresh().await;
        let (backend, mut served) = (reader.backend(), BTreeSet::new());
        for sequence in self.shared.with(|world| world.ledger.checkpoints(1, world.ledger.end())) {
            let Ok(page) = backend.records(Sequence(sequence), 1, None).await else { continue };
            let Some(record) = page.records.first() else { continue };
            self.read_event(&backend, sequence).await;
            let mut world = self.shared.lock();
            if record.chain_hash != world.ledger.get(sequence).unwrap().chain_hash.to_string() {
                let kind = (Invariant::Contained, Actor::Reader, Cause::WrongRecords);
                world.violate(kind, format_args!("record {sequence}"));
            }
            served.insert(sequence);
        }
        process.log(format_args!("serves the checkpoints {served:?}"));
        self.shared.lock().note_met_damage(process.id);
        self.reader = Some(RunningReader { process, reader });
        served
    }
}

/// A restore states what the node holds, and `latest` does not end before an archived record.
fn judge_restore(
    shared: &Shared,
    stated: &RangeInclusive<u64>,
    held: &RangeInclusive<u64>,
    point: Option<u64>,
    has_warning: bool,
) {
    let mut world = shared.lock();
    let (chain, end) = (world.ledger.chain_id.to_string(), *stated.end());
    world.judge_restored_events(held);
    let cause = match point {
        _ if stated != held => Some(Cause::WrongRecords),
        Some(point) => (point != end).then_some(Cause::WrongRecords),
        None => unreported_end(&world.buckets[world.destination], &chain, end, has_warning),
    };
    if let Some(cause) = cause {
        let detail = format!("it states {stated:?}, and the node has {held:?}");
        world.violate((Invariant::Contained, Actor::Restore, cause), detail);
    }
}

/// Without a retention, `latest` does not start just after a record that a verified backup of its
/// chain has intact.
fn judge_start(shared: &Shared, restored: &RangeInclusive<u64>) {
    let mut world = shared.lock();
    let (chain, before) = (world.ledger.chain_id.to_string(), restored.start() - 1);
    let bucket = &world.buckets[world.mount_point.unwrap_or(world.destination)];
    if before > world.last_withheld(*restored.end())
        && !world.is_expired(before)
        && bucket.is_backed_up(&chain, before)
    {
        let kind = (Invariant::Contained, Actor::Restore, Cause::StartIgnored);
        world.violate(kind, format_args!("record {before} is not restored"));
    }
}
