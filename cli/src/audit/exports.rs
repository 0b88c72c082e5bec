//! The files that `audit check` writes: each topic's entries, and the workpapers.

use super::{directory::Directory, staging::Unwritten, workpapers::Workpapers};
use crate::extract::{
    population::{Population, Sample},
    rows::{Format, Rows, warn_of_fragments},
    spool::Spool,
};
use anyhow::{Context, Result, anyhow, ensure};
use clap::{ValueEnum, builder::NonEmptyStringValueParser};
use cretoai_control::files::create_private_directory;
use cretoai_intake::profile::Profile;
use cretoai_verify::{FileError, audit::Audit, extract::ExtractRow};
use serde_json::json;
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

#[derive(clap::Args)]
#[group(id = "exports")]
pub(super) struct Flags {
    /// Writes the evidence report and each topic's events into this new directory, for any verdict.
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Adds a random sample of so many rows of each topic to the report.
    #[arg(long, value_name = "N", requires_all = ["report", "seed"])]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=10_000))]
    sample: Option<u16>,
    /// Any text, which decides the sample. Choose it after you have received the bundle.
    #[arg(long, requires = "sample", value_parser = NonEmptyStringValueParser::new())]
    seed: Option<String>,
    /// Draws no file entries, which describe imported files, into the sample.
    #[arg(long, requires = "sample")]
    sample_events_only: bool,
    /// Writes the entries of each topic whose extract verifies into this directory.
    #[arg(long, value_name = "DIR")]
    entries: Option<PathBuf>,
    /// The format of the events in --report and --entries.
    #[arg(long, value_enum, default_value = "csv-excel")]
    format: Format,
    /// Adds the derived columns, which --report always has, to --entries.
    #[arg(long)]
    fields: bool,
    /// A YAML file of source profiles for the derived columns. Repeat it for several.
    #[arg(long, value_name = "FILE")]
    profile: Vec<PathBuf>,
}

impl Flags {
    fn sample(&self) -> Option<Sample> {
        let events_only = self.sample_events_only;
        Some(Sample { size: self.sample?.into(), seed: self.seed.clone()?, events_only })
    }

    /// The profiles of a topic, for rows that do not know its name.
    fn profiles(&self, topic: &str) -> Result<Vec<Arc<Profile>>> {
        let mut profiles = Profile::from_files(&self.profile).map_err(|why| anyhow!(why))?;
        profiles.retain(|profile| {
            profile.topics.is_empty() || profile.topics.iter().any(|name| name == topic)
        });
        profiles.iter_mut().flat_map(Arc::get_mut).for_each(|profile| profile.topics.clear());
        Ok(profiles)
    }
}

/// Marks a failure as the output's, so that no report blames it on the bundle.
fn unwritten(error: anyhow::Error) -> FileError {
    FileError::Write(io::Error::other(format!("{error:#}")))
}

pub(super) struct Exports<'a> {
    flags: &'a Flags,
    workpapers: Option<Workpapers>,
}

impl<'a> Exports<'a> {
    pub(super) fn new(flags: &'a Flags, own: &Directory, bundle: &Path) -> Result<Self> {
        Profile::from_files(&flags.profile).map_err(|why| anyhow!(why))?;
        let Some(target) = &flags.report else { return Ok(Self { flags, workpapers: None }) };
        ensure!(flags.format != Format::Jsonl, "--report needs a --format of CSV");
        if let Some(entries) = &flags.entries {
            let is_inside = std::path::absolute(entries)?.starts_with(std::path::absolute(target)?);
            ensure!(!is_inside, "--entries must be outside the directory of --report");
        }
        let format = flags.format.to_possible_value().map(|value| value.get_name().to_owned());
        let method = json!({"format": format, "sample": flags.sample(), "hasDerivedFields": true});
        let workpapers = Workpapers::new(target, own, bundle, &flags.profile, &method)?;
        Ok(Self { flags, workpapers: Some(workpapers) })
    }

    fn open(&self, stem: &str, topic: &str) -> Result<Vec<Rows<Spool>>> {
        let (flags, mut files) = (self.flags, Vec::new());
        if let Some(directory) = &flags.entries {
            create_private_directory(directory)
                .with_context(|| format!("making {}", directory.display()))?;
            let extension = if flags.format == Format::Jsonl { "jsonl" } else { "csv" };
            let spool = Spool::new(&directory.join(format!("{stem}.{extension}")))?;
            let rules = (flags.fields || !flags.profile.is_empty()).then(Vec::new);
            files.push(Rows::new(spool, flags.format, rules)?);
        }
        if let Some(workpapers) = &self.workpapers {
            let spool = Spool::new(&workpapers.path(&format!("{stem}.csv")))?;
            let population = Some(Population::new(flags.sample()));
            files.push(Rows::with_population(spool, flags.format, Some(Vec::new()), population)?);
        }
        files.into_iter().map(|rows| Ok(rows.selecting(flags.profiles(topic)?, None))).collect()
    }

    fn commit(&mut self, stem: &str, mut rows: Rows<Spool>, audit: &Audit) -> Result<()> {
        let (fragments, warning) = (rows.finish()?, rows.warning());
        let (spool, population) = rows.into_inner();
        spool.commit()?;
        if let Some((workpapers, population)) = self.workpapers.as_mut().zip(population) {
            return workpapers.add(stem, audit, &population);
        }
        if let Some(warning) = warning {
            eprintln!("cretoai: warning: {stem}.csv: {warning}");
        }
        warn_of_fragments(fragments);
        Ok(())
    }

    /// Runs a topic's audit, and keeps its files if it succeeds.
    pub(super) fn with_topic(
        &mut self,
        nth: usize,
        topic: &str,
        audit: impl FnOnce(&mut dyn FnMut(ExtractRow) -> io::Result<()>) -> Result<Audit>,
    ) -> Result<Audit> {
        // The number keeps similar topics apart.
        let name = topic.replace(|c: char| !c.is_ascii_alphanumeric() && !"-.".contains(c), "_");
        let stem = format!("{nth}-{name}");
        let mut files = self.open(&stem, topic).map_err(unwritten)?;
        let audit =
            audit(&mut |row| files.iter_mut().try_for_each(|rows| rows.add_row(row.clone())))?;
        for rows in files {
            self.commit(&stem, rows, &audit).map_err(unwritten)?;
        }
        Ok(audit)
    }

    pub(super) fn finish(self, verdict: &str, error: Option<&str>, notes: &[String]) -> Result<()> {
        let finished = self.workpapers.map(|workpapers| workpapers.finish(verdict, error, notes));
        finished.unwrap_or(Ok(())).context(Unwritten)
    }
}
