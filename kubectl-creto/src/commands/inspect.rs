//! Checks a restore against the bucket before anything is created. The restore's Job repeats the
//! same check, the preflight, in the cluster. A timeline is the index of a backup's records.
//!
//! A restore starts a new chain from a checkpoint of a backup. A checkpoint is a state of the old
//! chain that a quorum of its validators has signed. The decided records after the last checkpoint
//! are the tail, whose events have to be resubmitted to the new chain.
//!
//! `Recovery` is the restore request as the CretoCluster's spec has it, and `Request` is the same
//! in the form that the preflight takes. A later chain is one that an earlier restore has already
//! derived from this one, so that restoring this one again would drop its records.

use super::bucket_access::bucket::Reader;
use crate::times::from_kubernetes;
use cretoai_bucket::{
    BackupError,
    commands::restore::{Approval, Preflight, Request, Warning, open_view, run_preflight},
    format::point::Point,
    listing::Paging,
    replay::{
        forks::LATEST,
        timeline::{Retained, TimelineView},
    },
    repository::Repository,
};
use cretoai_crds::{CretoClusterSpec, Recovery};
use cretoai_types::Hash;
use jiff::SignedDuration;

/// The result of checking a restore against the bucket.
pub(super) struct Inspection {
    /// The bytes that each volume needs.
    pub(super) bytes: u64,
    /// The warnings that the user has to confirm.
    pub(super) questions: Vec<String>,
    /// Whether the Job may find a later chain. The Job drops that chain's records only if the
    /// request's `requested_at` is after that chain's backups, so the caller has to set that time.
    pub(super) has_later_chain: bool,
    /// Whether the nodes get a tail.
    pub(super) has_tail: bool,
    /// The records that the Job would deliver, if they could be read.
    pub(super) contents: Option<Box<Preflight>>,
}

fn parse_hash(text: Option<&String>) -> Option<Hash> {
    text?.parse().ok()
}

/// Returns the request that the Job of a cluster with this `spec` will make. `base` supplies what
/// the spec lacks, such as the intent (which losses the user accepts) and the time to wait for
/// missing objects.
fn request(
    recovery: &Recovery,
    spec: &CretoClusterSpec,
    base: Request,
) -> Result<Request, BackupError> {
    let retention = spec.storage.records.as_ref();
    let bytes = |mib: i32| u64::from(mib.unsigned_abs()) << 20;
    let max_age = retention
        .and_then(|limits| limits.max_age_hours)
        .map(|hours| SignedDuration::from_hours(hours.into()));

    let sequence = recovery.sequence.map(|sequence| Point::Sequence(sequence.unsigned_abs()));
    let time = recovery.time.as_ref().map(|time| from_kubernetes(time.0)).transpose()?;
    let end = recovery.end.as_deref().map(str::parse).transpose();

    // The user can declare other chains in the bucket as unrelated, so that they are not read, or
    // as abandoned, so that they do not stop the restore.
    let variables = spec.backup.iter().flat_map(|backup| &backup.env);
    let lists = variables
        .filter(|variable| variable.name == "CRETO_UNRELATED_CHAINS")
        .flat_map(|variable| &variable.value);
    let unrelated = lists.flat_map(|list| list.split(',')).filter_map(|id| id.parse().ok());
    let abandoned = spec.backup.iter().flat_map(|backup| &backup.abandoned_chains);

    Ok(Request {
        id: recovery.id.clone().unwrap_or_else(|| LATEST.into()),
        chain_hash: parse_hash(recovery.chain_hash.as_ref()),
        point: sequence.or(time.map(Point::Time)),
        retained: Retained {
            max_age,
            max_size: retention.and_then(|limits| limits.max_size_mb).map(bytes),
        },
        newest: recovery.newest_mb.map(bytes),
        end: end.map_err(|reason: &str| BackupError::Settings(reason.into()))?,
        starts_after_hidden: recovery.start_after_hidden == Some(true),
        unrelated: unrelated.collect(),
        abandoned: abandoned.filter_map(|id| id.parse().ok()).collect(),
        ..base
    })
}

/// Checks the backup in the bucket, and prints what the nodes will get. `resubmit` is the command
/// that resubmits a tail.
pub(super) async fn inspect(
    reader: &Reader,
    recovery: &Recovery,
    spec: &CretoClusterSpec,
    base: Request,
    resubmit: &str,
) -> Result<Inspection, BackupError> {
    // These failures count as an outage of the bucket, and not as a refusal of the restore. A
    // caller can then go on, and leave the check to the Job.
    let unchecked = |reason: String| BackupError::outage("opening", "it".into(), reason);
    let (Some(chain), Some(_)) = (parse_hash(recovery.chain_id.as_ref()), &recovery.id) else {
        return Err(unchecked("the backup has no valid chain ID".into()));
    };
    reader.repository(chain).map_err(|error| unchecked(error.to_string()))?;

    let request = request(recovery, spec, base)?;
    // Contents that cannot be read are normally a warning, and the Job tries again. They are an
    // error if the bucket is a replica of another region's, with --newest or --end, which depend on
    // the whole history, and after --wait.
    let is_strict =
        request.intent.is_replica || request.needs_whole_history() || !request.wait.is_zero();
    let on_wait = |missing: &str| eprintln!("waiting: {missing}");
    let outcome =
        Box::pin(run_preflight(async || reader.repository(chain), &request, on_wait)).await?;
    // `decision` is the approval or the refusal. `contents` describes the records to deliver, and
    // can fail by itself.
    let Approval { mut warnings, abandoned, has_later_chain, .. } = outcome.decision?;
    let preflight = match outcome.contents {
        Err(error) if is_strict => return Err(error),
        preflight => preflight,
    };
    let bytes = measure(reader, chain, &request, preflight.as_ref().ok()).await?;

    match &preflight {
        Ok(preflight) => {
            let first = *preflight.records.start();
            let last = preflight.records.end();
            eprintln!("the nodes get records {first} to {last}");
            preflight.uncompared_note().iter().for_each(|note| eprintln!("note: {note}"));
            warnings.extend(
                request.only_copy_warning(first).map(|message| Warning::new("only_copy", message)),
            );
            warnings.extend(preflight.tail_warnings(resubmit));
        }
        Err(error) => eprintln!("warning: the restore's Job may fail: {error}"),
    }
    abandoned.iter().for_each(|abandoned| eprintln!("warning: {abandoned}"));

    let questions = print_or_collect(warnings);
    let contents = preflight.ok().map(Box::new);
    let has_tail = contents.as_ref().is_some_and(|preflight| preflight.has_tail());
    Ok(Inspection { bytes, questions, has_later_chain, has_tail, contents })
}

/// Prints the `warnings` that need no confirmation, and returns the others as questions.
fn print_or_collect(warnings: impl IntoIterator<Item = Warning>) -> Vec<String> {
    let mut questions = Vec::new();
    for Warning { code, message, needs_confirmation, .. } in warnings {
        let advice = match code {
            "missing_records" => {
                " The replica may be lagging. Pass --wait to give it time, or --sequence to stop \
                 before the hole."
            }
            "unreadable_chain" => " Clients that it has revoked return. A newer file may read it.",
            _ => "",
        };
        if needs_confirmation {
            questions.push(format!("Warning: {message}.{advice}"));
        } else {
            eprintln!("warning: {message} [{code}]");
        }
    }
    questions
}

/// Returns the bytes that each volume needs. It opens the backup's timeline again only if that of
/// `preflight` is missing or cannot be read.
async fn measure(
    reader: &Reader,
    chain: Hash,
    request: &Request,
    preflight: Option<&Preflight>,
) -> Result<u64, BackupError> {
    if let Some(Preflight { repository, timeline, .. }) = preflight {
        match measure_timeline(repository, timeline.clone(), request).await {
            // This timeline loads its pages, the parts of the index, on demand. If one is lost,
            // `latest` stands for another backup, which the code below finds by loading all pages
            // at once.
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
    // A point is the sequence or time of --sequence or --time. Without one, the restore goes to the
    // end of the archive, so no record may be missing on the way.
    if request.point.is_none() {
        timeline.check_complete()?;
    }

    let sequence = timeline.manifest.sequence;
    let time = timeline.manifest.made_at;
    let first = timeline.manifest.first();
    let is_later = request.point.is_some_and(|point| match point {
        Point::Sequence(requested) => requested > sequence,
        Point::Time(requested) => requested > time,
    });
    if is_later {
        let reason = format!("it ends at sequence {sequence} and {time}; name an earlier point");
        return Err(BackupError::Settings(reason));
    }

    // This cuts the timeline down to the records that the nodes will keep. It also loads the page
    // of the last record.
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
