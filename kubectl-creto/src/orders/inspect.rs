//! Checks a restore against the bucket before anything is created, as its Job will again.

use super::bucket::Reader;
use cretoai_bucket::{
    BackupError,
    history::LATEST,
    point::Point,
    repository::{Paging, Repository},
    restore::{Preflight, Request, open_view, preflight},
    rollback::Relatives,
    timeline::{Retained, TimelineView},
};
use cretoai_crds::{CretoClusterSpec, Recovery};
use cretoai_types::Hash;
use k8s_openapi::jiff::SignedDuration;
use std::{cell::Cell, time::Duration};

/// What the bucket has for a restore.
pub(super) struct Inspection {
    /// The bytes that each volume needs.
    pub(super) bytes: u64,
    /// Names the records that the bucket lacks.
    pub(super) missing: Option<String>,
}

/// How to treat a bucket that lacks something.
#[derive(Clone, Copy)]
pub(super) struct Patience {
    /// How long to wait for it.
    pub(super) wait: Duration,
    /// Whether the bucket is a replica, so that a failed check is not left to the Job.
    pub(super) is_replica: bool,
}

fn hash(text: Option<&String>) -> Option<Hash> {
    text?.parse().ok()
}

/// The request that the Job of a cluster with this `spec` will make.
fn request(
    recovery: &Recovery,
    spec: &CretoClusterSpec,
    wait: Duration,
) -> Result<Request, BackupError> {
    let (kept, bytes) =
        (spec.storage.records.as_ref(), |mib: i32| u64::from(mib.unsigned_abs()) << 20);
    let max_age =
        kept.and_then(|it| it.max_age_hours).map(|it| SignedDuration::from_hours(it.into()));
    let sequence = recovery.sequence.map(|sequence| Point::Sequence(sequence.unsigned_abs()));
    let end = recovery.end.as_deref().map(str::parse).transpose();
    Ok(Request {
        id: recovery.id.clone().unwrap_or_else(|| LATEST.into()),
        chain_hash: hash(recovery.chain_hash.as_ref()),
        point: sequence.or(recovery.time.as_ref().map(|time| Point::Time(time.0))),
        retained: Retained { max_age, max_size: kept.and_then(|it| it.max_size_mb).map(bytes) },
        newest: recovery.newest_mb.map(bytes),
        end: end.map_err(|why: &str| BackupError::Settings(why.into()))?,
        wait,
        starts_after_hidden: recovery.start_after_hidden == Some(true),
    })
}

/// The other chains, as the Job of a cluster with this `spec` will see them.
fn relatives(repository: &Repository, chain: Hash, spec: &CretoClusterSpec) -> Relatives {
    let variables = spec.backup.iter().flat_map(|backup| &backup.env);
    let lists = variables.filter(|it| it.name == "CRETO_UNRELATED_CHAINS").flat_map(|it| &it.value);
    let unrelated = lists.flat_map(|list| list.split(',')).filter_map(|id| id.parse().ok());
    let abandoned = spec.backup.iter().flat_map(|backup| &backup.abandoned_chains);
    Relatives::new(repository, chain, &Vec::from_iter(unrelated))
        .with_abandoned(&Vec::from_iter(abandoned.filter_map(|id| id.parse().ok())))
}

/// Checks the backup in the bucket, and prints what the nodes will get.
pub(super) async fn inspect(
    reader: &Reader,
    recovery: &Recovery,
    spec: &CretoClusterSpec,
    Patience { wait, is_replica }: Patience,
) -> Result<Inspection, BackupError> {
    let unchecked =
        |why: String| BackupError::Bucket { action: "opening", object: "it".into(), why };
    let Some(chain) = hash(recovery.chain_id.as_ref()).filter(|_| recovery.id.is_some()) else {
        return Err(unchecked("the backup has no valid chain ID".into()));
    };
    reader.repository(chain).map_err(|error| unchecked(error.to_string()))?;
    let request = request(recovery, spec, wait)?;
    let is_strict = is_replica || request.needs_whole_history() || !wait.is_zero();
    let is_refused = Cell::new(false);
    let open_with_orders = async || {
        let repository = reader.repository(chain)?;
        let mut others = relatives(&repository, chain, spec);
        let Err(error) = Box::pin(others.apply_orders()).await else { return Ok(repository) };
        match Box::pin(others.find_unreadable()).await {
            // The Job would fail for ever. Any other error may be this machine's alone.
            Ok(Some(other)) => {
                is_refused.set(true);
                Err(unreadable_orders(other))
            }
            Err(error) if !is_strict => Err(error),
            _ => {
                eprintln!(
                    "warning: the erasure orders of later chains are left to the Job: {error}"
                );
                Ok(repository)
            }
        }
    };
    let on_wait = |lack: &str| eprintln!("waiting: {lack}");
    let found = match Box::pin(preflight(&open_with_orders, &request, on_wait)).await {
        Err(error) if is_strict || is_refused.get() => return Err(error),
        found => found,
    };
    let bytes = measure(reader, chain, &request, found.as_ref().ok()).await?;
    let found = match found {
        Ok(found) => found,
        Err(error) => {
            eprintln!("warning: the restore's Job may fail: {error}");
            return Ok(Inspection { bytes, missing: None });
        }
    };
    found.check(&request)?;
    let (first, last, missing) =
        (*found.records.start(), found.records.end(), found.missing_warning());
    eprintln!("the nodes get records {first} to {last}");
    for warning in missing.iter().chain(&request.only_copy_warning(first)) {
        eprintln!("warning: {warning}");
    }
    Ok(Inspection { bytes, missing })
}

fn unreadable_orders(chain: Hash) -> BackupError {
    BackupError::Settings(format!(
        "chain {chain} has the same name and erasure orders that no known key reads, so this \
         restore may publish what it has hidden. Use a recovery file that has its key. Or list \
         it in spec.backup.abandonedChains of a CretoCluster, and restore into that one with \
         --recovery-file (without --drill), or beside it with --like"
    ))
}

/// Returns the bytes that each volume needs. It opens the timeline only if `found` will not do.
async fn measure(
    reader: &Reader,
    chain: Hash,
    request: &Request,
    found: Option<&Preflight>,
) -> Result<u64, BackupError> {
    if let Some(Preflight { repository, timeline, .. }) = found {
        match measure_timeline(repository, timeline.clone(), request).await {
            // This timeline loads its pages on demand. If one is lost, `latest` is another backup.
            Err(error)
                if error.is_unreadable()
                    || matches!(
                        error,
                        BackupError::Unreadable { .. } | BackupError::Gap { .. }
                    ) => {}
            measured => return measured,
        }
    }
    let repository = reader.repository(chain)?;
    let timeline = open_view(&repository, &request.id, request.chain_hash, Paging::Eager).await?;
    measure_timeline(&repository, timeline, request).await
}

/// Prints the range of the backup. Returns the bytes that each volume needs for it.
async fn measure_timeline(
    repository: &Repository,
    mut timeline: TimelineView,
    request: &Request,
) -> Result<u64, BackupError> {
    if request.point.is_none() {
        timeline.check_complete()?;
    }
    let (sequence, time) = (timeline.manifest.sequence, timeline.manifest.made_at);
    let first = timeline.manifest.first();
    let is_later = request.point.is_some_and(|point| match point {
        Point::Sequence(wanted) => wanted > sequence,
        Point::Time(wanted) => wanted > time,
    });
    if is_later {
        let why = format!("it ends at sequence {sequence} and {time}; name an earlier point");
        return Err(BackupError::Settings(why));
    }
    // This also loads the page of the last record.
    timeline.retain(repository, request.limits(), sequence).await?;
    match timeline.end_time(repository).await {
        Ok(end) => eprintln!("the backup has records {first} to {sequence}, as of {end}"),
        // An earlier point or another copy may do. If not, the Job names the sequence to pass.
        Err(error)
            if error.is_unreadable() && (request.id == LATEST || request.point.is_some()) =>
        {
            eprintln!("warning: the backup has records {first} to {sequence}, but {error}");
        }
        Err(error) => return Err(error),
    }
    Ok(timeline.manifest.restore_size())
}
