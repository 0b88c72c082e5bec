//! The commands for the whole ledger in a bucket: `check`, `repair`, `rebuild`, `accept-loss`,
//! `copy`, `forget-order`, `adopt` and `anchors`.

use super::{encryption::Encryption, source::Source, witnesses::optional_anchor_key};
use crate::Place;
use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use cretoai_backup::{
    anchors,
    jobs::{self, Audit, Report},
    repair::{Options, repair},
};
use cretoai_bucket::{
    commands::repair::{
        marks::ignore_stale_marks_in_lineage,
        rebuild::rebuild,
        replicas::{CopyFault, Rewrite},
    },
    inventory::{Inventory, forget_order},
    repository::{Repository, with_later_removals},
};
use cretoai_control::archiver::ArchiveIdentity;
use cretoai_verify::extract::parse_time;
use serde_json::{Value, json};
use std::{
    io::{BufWriter, Write},
    ops::RangeInclusive,
    path::{Path, PathBuf},
};
use tempfile::NamedTempFile;

#[derive(Subcommand)]
pub enum Command {
    /// Check that the bucket holds the whole ledger, across restores. Exits with 1 and names the
    /// ranges if it does not.
    #[command(after_help = "Examples:
  cretoai-backup check --bucket chains --chain-id $ID")]
    Check {
        #[command(flatten)]
        place: Place,
        /// Only list the objects. The default downloads and replays all of them, reads both copies
        /// of what is stored twice, and rewrites a damaged one.
        #[arg(long)]
        quick: bool,
        /// Change no mark and rewrite no copy. Use this on a replica.
        #[arg(long)]
        read_only: bool,
    },
    /// Check the archive, do everything that repairs it and loses nothing, and name the decisions
    /// that are left. Exits with 1 if anything is left.
    #[command(after_help = "Examples:
  cretoai-backup repair --bucket chains --chain-id $ID")]
    Repair {
        #[command(flatten)]
        place: Place,
        /// The name of the cluster, as for `rebuild`. It is needed if no manifest can be read.
        #[arg(long)]
        cluster: Option<String>,
        /// Show the plan, and do not follow it. Like `check`, this still marks unreadable objects.
        #[arg(long)]
        dry_run: bool,
    },
    /// Write a new manifest for the objects of a backup that has lost its own, and verify it.
    Rebuild {
        #[command(flatten)]
        place: Place,
        /// The name of the cluster, as for `create`. In Kubernetes it is NAMESPACE/NAME. The default
        /// is that of the newest manifest.
        #[arg(long)]
        cluster: Option<String>,
    },
    /// Give up the records of a hole, so that the status turns healthy. Deletes nothing.
    #[command(after_help = "Examples:
  cretoai-backup accept-loss 351-512 --bucket chains --chain-id $ID")]
    AcceptLoss {
        #[command(flatten)]
        place: Place,
        /// The first and the last sequence of the hole, as `check` prints them.
        #[arg(value_name = "FIRST-LAST", value_parser = sequences)]
        records: RangeInclusive<u64>,
    },
    /// Give up a lost erasure order. The bucket's readers then serve what only that order hid.
    ForgetOrder {
        #[command(flatten)]
        place: Place,
        /// The sequence of the order's record, as `check` prints it.
        sequence: u64,
    },
    /// Copy the ledger and its anchor logs from an earlier destination into this one. Repeat the
    /// command to continue after an interruption.
    ///
    /// The source uses this destination's credentials, unless variables such as
    /// CRETO_FROM_AWS_ACCESS_KEY_ID and CRETO_FROM_AWS_SECRET_ACCESS_KEY give it its own.
    #[command(after_help = "Examples:
  cretoai-backup copy --from-bucket old-chains --bucket chains --chain-id $ID")]
    Copy {
        #[command(flatten)]
        place: Place,
        #[command(flatten)]
        encryption: Encryption,
        #[command(flatten)]
        source: Source,
    },
    /// Let the nodes prune against this archive, although it has not received the history of the
    /// one that they have pruned against so far. Deletes nothing.
    Adopt {
        #[command(flatten)]
        place: Place,
        /// The IDs of that archive, as the message "pruning waits" names them.
        #[arg(value_name = "ID", required = true, value_parser = archive_id)]
        ids: Vec<String>,
    },
    /// Write the witnessed anchors of a period, from the bucket alone. Needs CRETO_ANCHOR_KEY.
    #[command(after_help = "Examples:
  cretoai-backup anchors --bucket chains --chain-id $ID --since 2026-01-01 --file q1.extract.anchors")]
    Anchors {
        #[command(flatten)]
        place: Place,
        /// The start of the period, such as 2026-01-01.
        #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
        since: Option<u64>,
        /// The end of the period. The default is the end of the log.
        #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
        until: Option<u64>,
        /// The file to write. It must not exist.
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
    },
}

pub fn sequences(text: &str) -> Result<RangeInclusive<u64>, &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = first.trim().parse().ok().zip(last.trim().parse().ok());
    let range = range.map(|(first, last)| first..=last).filter(|range| !range.is_empty());
    range.ok_or("name the first and the last sequence, such as 351-512")
}

fn archive_id(text: &str) -> Result<String, &'static str> {
    let id = text.trim().to_ascii_lowercase();
    ArchiveIdentity::is_id(&id).then_some(id).ok_or("an archive's ID has 16 hexadecimal digits")
}

pub async fn run(command: Command) -> Result<Value> {
    Ok(match command {
        Command::Check { place, quick, read_only } => {
            check(place.open()?, quick, read_only).await?
        }
        Command::Repair { place, cluster, dry_run } => {
            run_repair(&place, Options::new(cluster.as_deref(), dry_run)).await?
        }
        Command::Rebuild { place, cluster } => {
            json!(rebuild(&place.open()?, place.chain_id, cluster.as_deref()).await?)
        }
        Command::AcceptLoss { place, records } => {
            json!(jobs::accept_loss(&place.open()?, records).await?)
        }
        Command::ForgetOrder { place, sequence } => {
            json!({ "forgotten": forget_order(&place.open()?, sequence).await? })
        }
        Command::Copy { place, encryption, source } => {
            let source = source.open(&place)?;
            let destination = place.open()?;
            encryption.check(&destination).await?;
            let copied = jobs::copy(&source, &destination).await?;
            anyhow::ensure!(
                copied.skipped_holds.is_empty(),
                "all else is copied, but the held backups {} need another key, so keep the source; \
                 add that key to CRETO_BACKUP_OLD_KEYS or release them, and copy again",
                copied.skipped_holds.join(", ")
            );
            json!(copied)
        }
        Command::Adopt { place, ids } => {
            let repository = place.open()?;
            // A mistyped destination has no backup, and fails here.
            let holes = Inventory::open(&repository).await?.holes();
            json!({ "ids": repository.identity().adopt(ids.into_iter().collect()).await?, "holes": holes })
        }
        Command::Anchors { place, since, until, file } => {
            export_anchors(&place.open()?, (since.unwrap_or(0), until), &file).await?
        }
    })
}

async fn check(repository: Repository, is_quick: bool, is_read_only: bool) -> Result<Value> {
    let repository = with_later_removals(&repository).await?;
    let (repository, rewrite) = if is_read_only {
        (repository.with_local_marks(), Rewrite::Nothing)
    } else {
        (repository, Rewrite::Existing)
    };
    // A full check reads the marked objects as part of its replay.
    if is_quick && let Err(error) = Box::pin(ignore_stale_marks_in_lineage(&repository)).await {
        tracing::warn!(%error, "cannot read the marked objects, so their marks count");
    }
    let copies = (!is_quick).then_some(rewrite);
    let Audit {
        report,
        bad_copies,
        failing_objects,
        archived_to,
        later_holes,
        tail,
        needed_keys,
        inventory,
        ..
    } = jobs::audit(&repository, is_quick, copies).await?;
    let Report { mut checked, anchor_logs, problems, warning } = report;
    checked.holes.extend(later_holes);
    let mut report = json!(checked);
    report["archivedTo"] = json!(archived_to);
    report["anchorLogs"] = json!(anchor_logs);
    report["neededKeys"] = json!(needed_keys);
    report["badCopies"] = json!(bad_copies);
    report["failingObjects"] = json!(failing_objects);
    if let Some(tail) = tail {
        report["tail"] = json!(tail);
    }
    if let Some(warning) = warning {
        report["warning"] = json!(warning);
    }
    inventory.old_key_notice().iter().for_each(|notice| tracing::warn!("{notice}"));
    ensure!(problems.is_empty(), "the ledger is incomplete: {}\n{report:#}", problems.join("; "));
    for copy in bad_copies.iter().filter(|copy| !copy.repaired) {
        let advice = format!("the copy {} is not intact; run `cretoai-backup repair`", copy.object);
        ensure!(copy.fault == CopyFault::Missing, "{advice}\n{report:#}");
        tracing::warn!("{advice}");
    }
    Ok(report)
}

pub async fn run_repair(place: &Place, options: Options<'_>) -> Result<Value> {
    let repaired = Box::pin(repair(&place.open()?, place.chain_id, options)).await?;
    let mut left = Vec::from_iter(
        repaired
            .steps
            .iter()
            .filter_map(|step| Some(format!("cannot {}: {}", step.message, step.error.as_ref()?))),
    );
    left.extend(repaired.problems.iter().cloned());
    left.extend(
        repaired
            .decisions
            .iter()
            .map(|decision| format!("{}:\n    {}", decision.message, decision.command)),
    );
    let result = json!(repaired);
    ensure!(
        left.is_empty(),
        "the archive is not repaired yet\n{result:#}\n- {}",
        left.join("\n- ")
    );
    Ok(result)
}

async fn export_anchors(
    repository: &Repository,
    (since, until): (u64, Option<u64>),
    file: &Path,
) -> Result<Value> {
    ensure!(until.is_none_or(|until| until > since), "--until must be after --since");
    ensure!(!file.exists(), "{} exists; choose another --file", file.display());
    let (seed, lineage) = (optional_anchor_key()?, Inventory::open(repository).await?.chain_ids());
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty());
    let part = NamedTempFile::new_in(directory.unwrap_or(Path::new(".")));
    let part = part.with_context(|| file.display().to_string())?;
    let mut output = BufWriter::new(part.as_file());
    let sink = |page: &str| output.write_all(page.as_bytes());
    let origins =
        anchors::export(repository, seed.as_ref(), &lineage, (since, until), sink).await?;
    ensure!(
        !origins.is_empty(),
        "neither this chain nor one that it continues has an anchor log under this prefix"
    );
    output.flush().and_then(|()| part.as_file().sync_all())?;
    drop(output);
    part.persist_noclobber(file).with_context(|| file.display().to_string())?;
    Ok(json!({ "file": file, "origins": origins }))
}
