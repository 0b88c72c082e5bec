//! `cretoai-backup extract`.

use crate::Place;
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use cretoai_bucket::{
    commands::{expire::epoch_ends::timed_trust_file, extract::extract_view},
    listing::Paging,
    replay::{forks::LATEST, timeline::TimelineView},
    repository::Repository,
};
use cretoai_control::files::write_private;
use cretoai_types::{Epoch, Hash, Topic};
use cretoai_verify::{
    TrustFile,
    extract::{Header, Scope, parse_time},
};
use serde_json::{Value, json};
use std::{
    fs::File,
    io::BufReader,
    path::{Path, PathBuf},
};

const YEAR_2000_MS: u64 = 946_684_800_000;

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    place: Place,
    /// The topic.
    #[arg(long)]
    topic: Topic,
    /// The start of the period, such as 2026-01-01 or 2026-01-01T08:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    since: Option<u64>,
    /// The end of the period, exclusive. The default is the end of the backup.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    until: Option<u64>,
    /// How far the records reach past --until, so that they include an anchor.
    #[arg(long, value_name = "DURATION", default_value = "21m")]
    #[arg(value_parser = cretoai_args::duration::signed)]
    margin: jiff::SignedDuration,
    /// The file to write. It is not encrypted, even if the backup is. `cretoai verify` also reads
    /// FILE.timed and, after a restore, FILE.genesis, which are saved beside it.
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
    /// The backup ID, or `latest` for all that the bucket has.
    #[arg(default_value = LATEST)]
    id: String,
}

pub async fn run(arguments: Arguments) -> Result<Value> {
    let Arguments { place, topic, since, until, margin, file, id } = arguments;
    let scope = Scope { topic, since_ms: since.unwrap_or_default(), until_ms: until };
    ensure!(
        until.is_none_or(|until| until >= YEAR_2000_MS),
        "--until is before the year 2000; use a date such as 2026-03-01, or Unix milliseconds"
    );
    ensure!(until.is_none_or(|until| until > scope.since_ms), "--until must be after --since");
    let margin_ms = margin.unsigned_abs().as_millis().try_into()?;
    let repository = place.open_for_content().await?;
    let timeline = TimelineView::load_across_gaps(&repository, &id, Paging::Eager).await?;
    let extracted = extract_view(&repository, &timeline, (scope, margin_ms), &file).await?;
    let header = Header::read(&file, BufReader::new(File::open(&file)?))?;
    if until.is_some() && header.scope.until_ms.is_none() {
        std::fs::remove_file(&file)?;
        bail!(
            "the bucket has no payload from after the period, so nothing proves its end; choose \
             an earlier --until, or leave it out to extract all that the bucket has"
        );
    }
    let chain_id = extracted.chain_id;
    let unsaved = |what| format!("the extract is saved, but {what} could not be saved beside it");
    save_genesis(&timeline, chain_id, &file).with_context(|| unsaved("its genesis"))?;
    let dates = save_dates(&repository, &timeline, (chain_id, header.receipt.epoch()), &file).await;
    let dates = dates.with_context(|| unsaved("the dates of its epochs"))?;
    Ok(json!({
        "id": timeline.id,
        "file": file,
        "epochs": dates,
        "chainId": chain_id.to_string(),
        "summary": extracted.summary,
        "warning": repository.orders().unseen_warning(),
    }))
}

/// Saves the genesis of a restored chain, for an auditor who has an older one.
fn save_genesis(timeline: &TimelineView, chain_id: Hash, file: &Path) -> std::io::Result<()> {
    let mut geneses = timeline.lineage.0.iter().map(|chain| &chain.genesis);
    geneses
        .find(|signed| signed.genesis.origin.is_some() && signed.genesis.chain_id() == chain_id)
        .map_or(Ok(()), |signed| {
            write_private(&file.with_added_extension("genesis"), &signed.encode())
        })
}

/// Writes the timed trust file for the extract at `file`, and returns its path.
async fn save_dates(
    repository: &Repository,
    timeline: &TimelineView,
    (chain_id, epoch): (Hash, Epoch),
    file: &Path,
) -> Result<PathBuf> {
    let path = TrustFile::timed_path(file);
    // The file of an earlier extract would not know which keys have been retired since.
    if path.exists() {
        std::fs::remove_file(&path)?;
    }
    let trust = timed_trust_file(repository, timeline, chain_id, epoch).await?;
    if let Some(epoch) = trust.undated_ends().find(|ended| *ended == epoch || ended.next() == epoch)
    {
        tracing::warn!(
            "the bucket lacks the time at which epoch {epoch} ended, so the dates stay unchecked; \
             `cretoai epochs` can take it from the nodes, or from an earlier .timed file"
        );
    }
    write_private(&path, &trust.encode_timed())?;
    Ok(path)
}
