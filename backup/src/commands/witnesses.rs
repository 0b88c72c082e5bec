//! The flags of `cretoai-backup archive` for the witnessed anchor log.

use anyhow::{Context, Result};
use cretoai_backup::anchors::Anchorer;
use cretoai_bucket::repository::Repository;
use cretoai_types::Hash;
use cretoai_verify::anchor::Witness;
use std::time::Duration;

const KEY: &str = "CRETO_ANCHOR_KEY";

#[derive(clap::Args)]
pub struct Witnesses {
    /// A C2SP witness that cosigns the chain's anchors; repeat it for more. The variable
    /// CRETO_ANCHOR_KEY must hold the log's key, 64 hexadecimal digits.
    #[arg(long = "witness", env = "CRETO_WITNESSES", value_name = "'KEY URL'")]
    #[arg(value_delimiter = '\n', help_heading = "Anchor log")]
    witnesses: Vec<String>,
    /// The time between anchors. It also caps --max-lag.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = interval)]
    #[arg(help_heading = "Anchor log")]
    pub anchor_interval: Duration,
    /// After a restore, continues the log that this chain writes, and fences its archiver.
    #[arg(long, env = "CRETO_TAKE_OVER_FROM", value_name = "CHAIN_ID", requires = "witnesses")]
    #[arg(help_heading = "Anchor log")]
    take_over_from: Option<Hash>,
    /// Raise it to start a new log after the old one or its key was lost. It cannot go back.
    #[arg(long, env = "CRETO_ORIGIN_NUMBER", value_name = "NUMBER", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1000), help_heading = "Anchor log")]
    origin_number: u32,
    /// The name of the log that this chain starts, such as ledger.example.com/west-1, which the
    /// witnesses can learn before a failover. Only a log of this name is taken over.
    #[arg(long, env = "CRETO_ANCHOR_ORIGIN", value_name = "NAME", value_parser = origin_name)]
    #[arg(requires = "witnesses", help_heading = "Anchor log")]
    origin: Option<String>,
}

pub fn origin_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "./_-".contains(letter);
    let is_valid = (1..=200).contains(&text.len()) && text.chars().all(is_allowed);
    is_valid.then(|| text.to_owned()).ok_or(
        "use up to 200 letters, digits and the characters ./_-, such as ledger.example.com/west-1",
    )
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    let interval =
        cretoai_args::duration::parse(text).ok().filter(|it| (1..=180).contains(&it.as_secs()));
    interval.ok_or("use a duration from 1s to 3m")
}

/// Reads the seed of the log's key from the environment.
pub fn anchor_key() -> Result<Hash> {
    let seed = std::env::var(KEY).ok().and_then(|key| key.trim().parse::<Hash>().ok());
    seed.with_context(|| format!("set {KEY} to the output of `openssl rand -hex 32`"))
}

/// As [`anchor_key`], if the variable is set. A replaced log is exported without a key.
pub fn optional_anchor_key() -> Result<Option<[u8; 32]>> {
    std::env::var_os(KEY).map(|_| Ok(anchor_key()?.0)).transpose()
}

impl Witnesses {
    pub fn anchorer(&self, repository: &Repository) -> Result<Option<Anchorer>> {
        let mut witnesses = Vec::new();
        for text in self.witnesses.iter().map(|it| it.trim()).filter(|it| !it.is_empty()) {
            let (key, url) =
                text.split_once(' ').context("--witness is a key, a space and a URL")?;
            let witness = Witness::new(key, Some(url.trim())).map_err(anyhow::Error::msg);
            witnesses.push(witness.with_context(|| format!("witness {}", witnesses.len() + 1))?);
        }
        if witnesses.is_empty() {
            return Ok(None);
        }
        let seed = anchor_key()?;
        let anchorer = Anchorer::new(repository.clone(), &seed.0, &witnesses, self.take_over_from)?;
        Ok(Some(
            anchorer.with_origin_number(self.origin_number).with_origin_name(self.origin.clone()),
        ))
    }
}
