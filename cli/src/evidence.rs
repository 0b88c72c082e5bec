//! The flags of `verify` that name what the reader knows from elsewhere.

use crate::{read, remembered, verify::failure::Refusal};
use anyhow::{Context, Result, ensure};
pub(crate) use cretoai_args::duration::parse as parse_duration;
use cretoai_control::clock::unix_ms;
use cretoai_types::Topic;
use cretoai_verify::{
    Fault,
    anchor::{Anchors, Policy},
    audit::Evidence,
    extract::parse_time,
};
use std::{
    fmt,
    fs::File,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

/// Nothing is false, but something is unproved. The exit code is 3.
#[derive(Debug)]
pub(crate) struct Incomplete(pub(crate) &'static str);

impl fmt::Display for Incomplete {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

#[derive(clap::Args)]
#[group(id = "evidence")]
pub(crate) struct Flags {
    /// Earlier receipts, proof files or extracts that the file must not contradict.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub(crate) with: Vec<PathBuf>,
    /// Anchors that you kept with `cretoai monitor`, or witnessed ones. Exits with 3 if one file
    /// leaves a gap.
    #[arg(long, value_name = "FILE")]
    pub(crate) anchors: Vec<PathBuf>,
    /// A C2SP policy that names the log and its witnesses. The default anchors are EXTRACT.anchors.
    #[arg(long, value_name = "FILE")]
    pub(crate) policy: Option<PathBuf>,
    /// The longest time that a record may go unanchored.
    #[arg(long, default_value = "15m", value_name = "DURATION", value_parser = parse_duration)]
    max_delay: Duration,
    /// Accepts an extract without anchors, although its owner could have rewritten it.
    #[arg(long)]
    pub(crate) unanchored: bool,
    /// Exits with 3 on a warning about a receipt or proof file, as is always done for an extract.
    #[arg(long)]
    pub(crate) strict: bool,
    /// The agreed topic, which the extract must have.
    #[arg(long)]
    pub(crate) topic: Option<Topic>,
    /// The start that its period must have.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    pub(crate) since: Option<u64>,
    /// The end that its period must have.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    pub(crate) until: Option<u64>,
}

/// What earlier runs verified.
pub(crate) fn of_home(home: Option<&Path>) -> Evidence {
    let mut evidence = Evidence::new(unix_ms());
    if let Some(home) = home {
        remembered::load(home, &mut evidence);
    }
    evidence
}

pub(crate) fn read_policy(path: &Path) -> Result<Policy> {
    Ok(Policy::decode(&read(path, 1 << 20)?).map_err(|error| error.of(path))?)
}

/// Reads a file of anchors; `-` is standard input.
fn read_anchors(path: &Path, policy: Option<&Policy>) -> Result<Anchors> {
    let anchors = if path == Path::new("-") {
        Anchors::read(io::stdin(), policy)
    } else {
        let file = File::open(path).with_context(|| format!("reading {}", path.display()))?;
        Anchors::read(file, policy)
    };
    Ok(anchors.map_err(|error| error.of(path))?)
}

impl Flags {
    pub(crate) fn load(&self, file: &Path, home: Option<&Path>) -> Result<Evidence> {
        let mut evidence = of_home(home);
        evidence.files.clone_from(&self.with);
        evidence.allows_unanchored = self.unanchored;
        evidence.max_delay_ms = self.max_delay.as_millis().try_into()?;
        let policy = self.policy.as_deref().map(read_policy).transpose()?;
        let load = |path: &PathBuf| {
            anyhow::Ok((path.display().to_string(), read_anchors(path, policy.as_ref())?))
        };
        evidence.anchors = self.anchors.iter().map(load).collect::<Result<_>>()?;
        if policy.is_some() && !evidence.anchors.iter().any(|(_, it)| it.is_witnessed()) {
            let missing = || Refusal(Fault::Input, "a policy needs witnessed anchors".to_owned());
            let beside = load(&file.with_added_extension("anchors")).with_context(missing)?;
            ensure!(beside.1.is_witnessed(), missing());
            evidence.anchors.push(beside);
        }
        Ok(evidence)
    }
}
