//! Tells what a failover would restore from a replica of the bucket. It writes nothing.
//!
//! 1. The restore's own preflight decides, so a standby warns whenever a restore would.
//! 2. The reported sequence is the last one up to which no record is missing.
//! 3. Objects arrive late and in any order. Missing records are therefore no problem while a
//!    restore to the reported sequence works, and the replica has known of them for less than
//!    [`MAX_LAG`].
//! 4. Without the backup key, the names in the manifests and of the increments take the place of
//!    the preflight, and the report says so. Old records that a backup has just taken over from an
//!    ancestor then count as being on their way too.
//! 5. The trash of a replica may grow for ever. If it is long, or if the key is missing, it is
//!    consulted only after a check without it has found a problem.
//!
//! For example, a replica is complete up to record 90, and gets the increment with 96 to 99 at
//! 10:00. The standby reports 90. If 91 to 95 are still missing at 10:15, that is a problem.

mod listed;

pub use listed::Ledger;

use crate::{
    BackupError,
    commands::{
        restore::{Form, Intent, Outcome, Request, Warning, run_preflight},
        rollback::Family,
    },
    format::point::Point,
    replay::forks::LATEST,
    repository::Repository,
};
use cretoai_types::Hash;
use jiff::{SignedDuration, Timestamp};
use std::cmp::Reverse;

/// The time for which a missing object counts as still being replicated. S3's Replication Time
/// Control and Google's turbo replication aim at this.
pub const MAX_LAG: SignedDuration = SignedDuration::from_mins(15);
/// The bytes that the nodes of the assumed failover get. The older records are checked too.
const NEWEST_BYTES: u64 = 256 << 20;
/// The codes of the warnings that recall an earlier decision or restore, and that nobody can clear.
const REMINDER_CODES: [&str; 3] = ["abandoned_chain", "tail_inherited", "tail_of_ancestor"];
/// The codes of the warnings about where the assumed failover starts and ends. The standby has
/// chosen both itself, and a hole that nobody has accepted is reported as `missing_records`.
const BOUNDARY_CODES: [&str; 3] = ["late_start", "omitted_records", "start_after_hidden"];

/// The result of a standby check: what a failover would restore.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Report {
    /// The chain that the failover would restore.
    pub chain_id: Hash,
    /// The last sequence up to which no record is missing.
    pub sequence: u64,
    /// The time at which that record was archived, if the replica tells.
    pub archived_at: Option<Timestamp>,
    /// Whether records are missing that may still be replicated.
    pub is_lagging: bool,
    /// Whether the key ring lacks the key of the backups.
    pub lacks_key: bool,
    /// The warnings and the refusal of the restore.
    pub warnings: Vec<Warning>,
    /// Describes what was not checked.
    pub unchecked: Option<String>,
}

impl Report {
    /// Yields the warnings that need a person.
    pub fn problems(&self) -> impl Iterator<Item = &Warning> {
        self.warnings.iter().filter(|warning| !REMINDER_CODES.contains(&warning.code))
    }
}

/// The chains of one cluster in a bucket.
pub struct Replica {
    cluster: String,
    ledgers: Vec<Ledger>,
    family: Family,
}

impl Replica {
    /// Reads those of these directories that have backups of `cluster`.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn read(directories: Vec<Repository>, cluster: &str) -> Result<Self, BackupError> {
        let mut ledgers = Vec::new();
        let mut family = Family::default();
        for directory in directories {
            ledgers.extend(Ledger::read(directory.with_local_marks().narrowed(), cluster).await?);
        }

        if ledgers.len() > 1 {
            let chains = ledgers.iter().map(|ledger| (ledger.chain_id, ledger.directory.clone()));
            match Family::read(&Vec::from_iter(chains)).await {
                Ok(read) => family = read,
                // The preflight reads the chains again, and reports the failure.
                Err(error) => tracing::warn!(%error, "cannot tell which chains are continued"),
            }
        }

        let continued = family.ancestors();
        for ledger in &mut ledgers {
            ledger.is_continued = continued.contains(&ledger.chain_id);
        }
        // An old chain that has returned may have the newest backup.
        ledgers
            .sort_by_key(|ledger| (ledger.is_continued, Reverse(ledger.newest), ledger.chain_id));
        Ok(Self { cluster: cluster.to_owned(), ledgers, family })
    }

    /// Returns the chains, newest first. Those that are known to be continued come last.
    #[must_use]
    pub fn ledgers(&self) -> &[Ledger] {
        &self.ledgers
    }

    /// Reports what a failover would restore now. Returns `None` if the cluster has no chain here.
    /// `request` names the abandoned and the unrelated chains.
    ///
    /// # Errors
    /// The bucket has failed.
    pub async fn assess(&self, request: Request) -> Result<Option<Report>, BackupError> {
        let Some((ledger, fork_warning)) = self.choose().await? else { return Ok(None) };
        let mut report = Report { chain_id: ledger.chain_id, ..Report::default() };
        report.warnings.extend(fork_warning);

        // Rule 5: the first check ignores the trash, and is enough if it finds no new problem.
        let mut live = report.clone();
        let mut is_live_enough = false;
        if ledger.lacks_key() || self.has_long_trash().await {
            let view = ledger.with_directory(ledger.directory.ignoring_trash());
            if ledger.lacks_key() {
                check_names(&view, &mut live).await?;
            } else {
                Box::pin(check_restore(&view, request.clone(), &mut live)).await?;
            }
            is_live_enough = live.problems().count() == report.problems().count();
        }

        if is_live_enough {
            report = live;
        } else if ledger.lacks_key() {
            // A backup that the narrowed view omits may name another copy of the missing record.
            let directory = ledger.directory.widened_for(live.sequence.saturating_add(1));
            let view = Ledger::read(directory.with_trashed_objects().await?, &self.cluster).await?;
            check_names(view.as_ref().unwrap_or(ledger), &mut report).await?;
        } else {
            Box::pin(check_restore(ledger, request, &mut report)).await?;
        }

        report.archived_at = ledger.archived_at(report.sequence).await?;
        Ok(Some(report))
    }

    async fn has_long_trash(&self) -> bool {
        for ledger in &self.ledgers {
            if ledger.directory.dir().has_long_trash().await {
                return true;
            }
        }
        false
    }

    /// Returns the chain that a restore would take, with a warning if another one competes with it.
    async fn choose(&self) -> Result<Option<(&Ledger, Option<Warning>)>, BackupError> {
        let mut candidates =
            Vec::from_iter(self.ledgers.iter().filter(|ledger| ledger.has_backup()));
        let newest = match candidates[..] {
            [] => return Ok(self.ledgers.first().map(|first| (first, None))),
            [only] => return Ok(Some((only, None))),
            [newest, ..] => newest,
        };

        let fork = |description: String| {
            let fix = "list the chains that are given up in spec.backup.abandonedChains (--except)";
            Warning::new("fork", format!("{description}; {fix}"))
        };

        let Some(root) = self.family.root(newest.chain_id) else {
            // Without the geneses, a successor is only known to start later than its ancestors.
            let mut last = (Timestamp::MIN, newest);
            for ledger in candidates.iter().copied() {
                let started_at = ledger.started_at().await?;
                if started_at > last.0 {
                    last = (started_at, ledger);
                }
            }

            let (started_at, chosen) = last;
            candidates.retain(|other| other.chain_id != chosen.chain_id);
            let rival = candidates.iter().find(|other| other.newest > Some((started_at, u64::MAX)));
            let warning = rival.map(|rival| {
                fork(format!(
                    "chain {} has a backup from after the start of chain {}, so the ledger may \
                     have forked",
                    rival.chain_id, chosen.chain_id
                ))
            });
            return Ok(Some((chosen, warning)));
        };

        if root == newest.chain_id {
            let description = format!(
                "chain {root} has started empty beside the ledger of chain {}; the recovery file \
                 decides which one is restored, and only the former was checked",
                candidates[1].chain_id
            );
            return Ok(Some((newest, Some(fork(description)))));
        }

        candidates.retain(|ledger| self.family.root(ledger.chain_id) == Some(root));
        let chain_ids = Vec::from_iter(candidates.iter().map(|ledger| ledger.chain_id));
        let Some(descent) = self.family.descend(&chain_ids).await? else {
            return Ok(Some((newest, None)));
        };
        let chosen = candidates.into_iter().find(|ledger| ledger.chain_id == descent.newest);
        Ok(Some((chosen.unwrap_or(newest), descent.fork.map(|rivals| fork(rivals.to_string())))))
    }
}

/// Fills `report` from the names in the manifests and the listings alone, which needs no backup
/// key. That is rule 4 of the module.
async fn check_names(ledger: &Ledger, report: &mut Report) -> Result<(), BackupError> {
    let mut listed = ledger.listed_records().await?;
    if listed.complete_to < listed.last
        && let Some(first) = ledger.previous_start(listed.complete_to).await?
    {
        listed = ledger.listed_records_from(first).await?;
        report.is_lagging = true;
    }

    let older = match listed.first {
        1 => String::new(),
        first => format!("the records before {first}, "),
    };
    report.unchecked = Some(format!(
        "without the backup key, only the names of objects were checked, and not {older}contents, \
         erasure orders, tails, which chain continues which, or a fork that only increments show"
    ));
    report.sequence = listed.complete_to;
    report.lacks_key = true;

    if listed.complete_to < listed.last {
        report.is_lagging =
            listed.complete_to >= listed.first && ledger.may_be_lag(report.sequence).await?;
        let message = format!(
            "the bucket is complete only up to sequence {} of {}",
            listed.complete_to, listed.last
        );
        let warning = Warning::new("missing_records", message);
        report.warnings.extend((!report.is_lagging).then_some(warning));
    }
    Ok(())
}

async fn preflight(ledger: &Ledger, request: &Request) -> Result<Outcome, BackupError> {
    Box::pin(run_preflight(async || Ok(ledger.directory.clone()), request, |_| ())).await
}

/// Fills `report` from the restore's own preflight, by rules 1 to 3 of the module.
///
/// If `latest` lacks records, it tries the point before the first hole, and earlier ones until a
/// restore would work. If that hole may be replication lag, the warnings are those of that restore.
async fn check_restore(
    ledger: &Ledger,
    request: Request,
    report: &mut Report,
) -> Result<(), BackupError> {
    let intent = Intent { form: Form::RecoveryFile, is_replica: true, ..Intent::default() };
    let request = Request { id: LATEST.into(), newest: Some(NEWEST_BYTES), intent, ..request };
    let latest = preflight(ledger, &request).await?;

    // Unless all is there, this is the sequence before the first record that a restore would miss.
    let mut before_hole = match &latest.contents {
        Ok(contents) => contents.missing.first().map(|hole| hole.start() - 1),
        Err(BackupError::Gap { sequence, .. } | BackupError::Unreadable { sequence, .. }) => {
            Some(*sequence)
        }
        Err(_) => Some(ledger.listed_records().await?.complete_to),
    };
    if let (Ok(contents), None) = (&latest.contents, before_hole) {
        report.sequence = *contents.records.end();
    }

    while let Some(sequence) = before_hole.take().filter(|sequence| *sequence > 0) {
        // An erasure order may have arrived before its record.
        let point = Some(Point::Sequence(sequence));
        let request = Request { point, starts_after_hidden: true, ..request.clone() };
        let earlier = preflight(ledger, &request).await?;
        before_hole = match &earlier.contents {
            Ok(contents) if contents.missing.is_empty() => {
                report.sequence = if crate::guard!(StandbyStopsAtHole) {
                    *contents.records.end()
                } else {
                    contents.timeline.manifest.sequence
                };
                if ledger.may_be_lag(sequence).await? {
                    report.is_lagging = true;
                    return add_warnings(ledger, earlier, report).await;
                }
                None
            }
            Ok(contents) => contents.missing.first().map(|hole| hole.start() - 1),
            Err(BackupError::Gap { sequence, .. } | BackupError::Unreadable { sequence, .. }) => {
                Some(*sequence)
            }
            Err(_) => None,
        }
        .filter(|next| *next < sequence);
    }

    add_warnings(ledger, latest, report).await
}

/// Adds the warnings and the refusal of a restore to `report`, except for those that the standby's
/// own choice of start and end causes.
async fn add_warnings(
    ledger: &Ledger,
    outcome: Outcome,
    report: &mut Report,
) -> Result<(), BackupError> {
    let (approval, contents) = match outcome.approved() {
        Ok(approved) => approved,
        Err(error) if error.is_outage() => return Err(error),
        Err(error) => {
            report.warnings.push(Warning::new("refused", error.to_string()));
            return Ok(());
        }
    };

    for warning in approval.warnings {
        if warning.code == "unverified_records" {
            // A backup writes its objects first, and is verified last.
            report.is_lagging = report.is_lagging || ledger.is_receiving_backup().await?;
            report.warnings.extend((!report.is_lagging).then_some(warning));
        } else if !BOUNDARY_CODES.contains(&warning.code) {
            report.warnings.push(warning);
        }
    }

    report.warnings.extend(contents.tail_warnings("kubectl creto resubmit"));
    report.unchecked = contents.uncompared_note();
    Ok(())
}
