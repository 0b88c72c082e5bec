//! `cretoai-backup export-tail`.

use crate::Place;
use anyhow::{Context, Result, ensure};
use clap::Args;
use cretoai_bucket::{commands::restore::Request, replay::forks::LATEST};
use serde_json::{Value, json};
use std::{io::Write, path::PathBuf};

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    place: Place,
    /// The file to make.
    file: PathBuf,
    /// The backup that was restored.
    #[arg(long, value_name = "ID", default_value = LATEST)]
    backup: String,
    /// Export it although an erasure order may hide some of its entries.
    #[arg(long)]
    include_hidden: bool,
}

pub async fn run(Arguments { place, file, backup, include_hidden }: Arguments) -> Result<Value> {
    let request = Request { id: backup, starts_after_hidden: true, ..Request::default() };
    let (_, found) = super::restore::preflight(&place, &request).await?;
    let absent = || format!("the bucket has no tail after record {}", found.records.end());
    let tail = found.tail.as_ref().with_context(absent)?;
    let warning = tail.records.unproved_warning();
    let encoded = tail.encoded.as_ref().with_context(|| warning.clone().unwrap_or_else(absent))?;
    ensure!(
        include_hidden || !(tail.has_orders || found.may_hide_tail),
        "the tail may have hidden entries, and whoever has the file could read them; pass \
         --include-hidden"
    );
    let write = || -> std::io::Result<()> {
        let directory = std::path::absolute(&file)?.with_file_name(".");
        let mut temporary = tempfile::NamedTempFile::new_in(directory)?;
        temporary.write_all(encoded)?;
        temporary.persist_noclobber(&file)?.sync_all()
    };
    write().with_context(|| format!("writing {}", file.display()))?;
    Ok(json!({ "file": file, "tail": tail.records, "warning": warning }))
}
