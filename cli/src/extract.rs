//! `cretoai extract`: writes a file that proves all payloads of one topic in one period.
//!
//! No response is trusted. The file gets its name only after it has passed the offline verifier.

mod records;
mod rows;
mod spool;
pub(crate) mod verify;

use crate::{
    print,
    prover::{Prover, fetch_receipt},
};
use anyhow::{Context, Result, bail, ensure};
use cretoai_client::{
    Client,
    api::{NodeStatus, RecordPage, RecordView},
};
use cretoai_types::{EpochPin, Genesis, Topic};
use cretoai_verify::extract::{Scope, write_header};
use jiff::{Timestamp, civil::Date, tz::TimeZone};
use records::{Records, executed_id, fetch, fetch_record};
use spool::Spool;
use std::path::{Path, PathBuf};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The topic.
    #[arg(long)]
    topic: Topic,
    /// The start of the period, inclusive: RFC 3339, or a date for its midnight in UTC. The
    /// default is the start of the chain.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// The end of the period, exclusive: for all of March, give April 1. By default the extract is
    /// open-ended, and stops at the newest payload.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    /// The file to write; - is standard output. The default is TOPIC.extract.
    #[arg(long)]
    file: Option<PathBuf>,
    /// A trusted epoch and the hash of its validators, which the server must prove.
    #[arg(long, value_name = "EPOCH:HASH")]
    pin: Option<EpochPin>,
}

/// Unix milliseconds. Rounding up selects the same records as the exact time would, at both ends.
fn parse_time(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let time = if text.len() == "2026-03-01".len() {
        let midnight = text.parse::<Date>().and_then(|date| date.to_zoned(TimeZone::UTC));
        midnight.map(|midnight| midnight.timestamp())
    } else {
        text.parse::<Timestamp>()
    };
    let help =
        "use a date such as 2026-03-01, or a time with its offset such as 2026-03-01T08:00:00Z";
    let nanoseconds = time.map_err(|_| help)?.as_nanosecond();
    let nanoseconds = u128::try_from(nanoseconds).map_err(|_| "it is before 1970")?;
    u64::try_from(nanoseconds.div_ceil(1_000_000)).map_err(|error| error.to_string())
}

fn date(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| time_ms.to_string(), |time| format!("{time:.3}"))
}

fn default_file(topic: &Topic) -> PathBuf {
    let name = topic.as_str().replace(|c: char| !c.is_alphanumeric() && !"-.".contains(c), "_");
    format!("{}.extract", name.trim_start_matches(['.', '-'])).into()
}

pub(crate) async fn run(
    client: &Client,
    options: &Options,
    home: Option<&Path>,
    json: bool,
) -> Result<()> {
    if let (Some(since), Some(until)) = (options.since, options.until) {
        ensure!(since < until, "--until is exclusive, so it must be later than --since");
    }
    let file = options.file.clone().unwrap_or_else(|| default_file(&options.topic));
    let mut spool = Spool::new(&file)?;
    let prover = Prover::new(client, home, options.pin).await?;
    let genesis = &prover.genesis;
    let earliest = genesis.origin.as_ref().map_or(0, |origin| origin.time_ms.saturating_add(1));
    let since_ms = options.since.unwrap_or(earliest);
    ensure!(
        since_ms >= earliest && options.until.is_none_or(|until| until > earliest),
        "this chain was restored from a backup, and an extract cannot reach back across a \
         restore; the earliest --since is {}",
        date(earliest)
    );
    let start = first_since(client, genesis, since_ms).await?;
    let end = match options.until {
        Some(until) => Some(first_since(client, genesis, until).await?),
        None => None,
    };
    let newest = fetch::<NodeStatus>(client, "/v1/status").await?.sequence;
    let end = end.unwrap_or(newest.saturating_add(1));
    let (last, id) = last_record(client, start, end, newest).await?;
    let receipt = fetch_receipt(client, &id).await?;
    prover.verify(&receipt).await.context("the server's receipt proves nothing")?;
    let until_ms = options.until.filter(|until| *until <= last.time_ms);
    let scope = Scope { topic: options.topic.clone(), since_ms, until_ms };

    write_header(&mut spool, &scope, &receipt)?;
    let first = start.saturating_sub(1).max(genesis.opening().next().0);
    Records::new(client, genesis, &receipt, first).await?.write(&scope, &mut spool).await?;
    let mut checks = cretoai_verify::Options::default();
    checks.pin = options.pin;
    let summary = checks.verify_extract(&file, spool.read()?, genesis, |_| Ok(()))?;
    spool.commit()?;

    if let (Some(until), None) = (options.until, until_ms) {
        eprintln!(
            "cretoai: warning: the chain has no payload at or after {}, so the extract is \
             open-ended; to close the period, submit any payload after that time and repeat",
            date(until)
        );
    }
    let text = if json {
        let mut statement = verify::statement(&summary);
        statement["file"] = file.display().to_string().into();
        format!("{statement}\n")
    } else {
        format!("{}\n{summary}", file.display())
    };
    report(&text, Some(&file))
}

/// Prints a result, on standard error if the command's file went to standard output.
fn report(text: &str, file: Option<&Path>) -> Result<()> {
    if file.is_some_and(spool::is_stdout) {
        eprint!("{text}");
        return Ok(());
    }
    print(text.as_bytes())
}

/// The first sequence whose time is at least `time_ms`. It may not be decided yet.
async fn first_since(client: &Client, genesis: &Genesis, time_ms: u64) -> Result<u64> {
    if time_ms <= genesis.created_ms {
        return Ok(genesis.opening().next().0);
    }
    let page: RecordPage = fetch(client, &format!("/v1/records?time={time_ms}&limit=1")).await?;
    Ok(page.records.first().map_or(page.next, |record| record.sequence))
}

/// The record that ends the extract, and the id of a payload that has a receipt in it: the first
/// such record from `end` on or, on a quiet chain, the newest one from `start` on.
async fn last_record(
    client: &Client,
    start: u64,
    end: u64,
    newest: u64,
) -> Result<(RecordView, String)> {
    for sequence in (end..=newest).chain((start..end).rev()) {
        let record = fetch_record(client, sequence).await?;
        if let Some(id) = executed_id(&record).map(str::to_owned) {
            return Ok((record, id));
        }
    }
    bail!(
        "the server shows no payload in or after the period, so nothing proves it yet; submit any \
         payload after the period and repeat, with a token that may read all topics"
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn times_are_dates_or_rfc_3339_and_round_up() {
        let midnight = 1_772_323_200_000;
        assert_eq!(parse_time("2026-03-01"), Ok(midnight));
        assert_eq!(parse_time(" 2026-03-01 01:00:00+01:00\n"), Ok(midnight));
        assert_eq!(parse_time("2026-03-01T00:00:00.0001Z"), Ok(midnight + 1));
        for wrong in ["2026-03-01T08:00:00", "2026-02-30", "01.03.2026", "1969-12-31", ""] {
            assert!(parse_time(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn default_file_stays_in_the_working_directory() {
        assert_eq!(default_file(&"../a/b c".parse().unwrap()), Path::new("_a_b_c.extract"));
    }
}
