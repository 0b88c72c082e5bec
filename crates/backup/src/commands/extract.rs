//! `cretoai-backup extract`.

use crate::Place;
use anyhow::{Result, ensure};
use clap::Args;
use cretoai_backup::{extract::extract, history::LATEST, timeline::Timeline};
use cretoai_types::Topic;
use cretoai_verify::extract::{Scope, parse_time};
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    place: Place,
    /// The topic.
    #[arg(long)]
    topic: Topic,
    /// The start of the period, such as 2026-01-01 or 2026-01-01T08:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// The end of the period, exclusive. The default is the end of the backup.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    /// The file to write. It is not encrypted, even if the backup is.
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
    /// The backup ID, or `latest` for all that the bucket has.
    #[arg(default_value = LATEST)]
    id: String,
}

pub async fn run(arguments: Arguments) -> Result<Value> {
    let Arguments { place, topic, since, until, file, id } = arguments;
    let scope = Scope { topic, since_ms: since.unwrap_or_default(), until_ms: until };
    ensure!(until.is_none_or(|until| until > scope.since_ms), "--until must be after --since");
    let repository = place.open()?;
    let timeline = Timeline::open(&repository, &id).await?;
    let extracted = extract(&repository, &timeline, scope, &file).await?;
    Ok(json!({
        "id": timeline.id,
        "file": file,
        "chainId": extracted.chain_id.to_string(),
        "summary": extracted.summary,
    }))
}
