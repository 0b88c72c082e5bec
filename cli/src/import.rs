//! `cretoai import`: stores the events of log files, and resumes from a journal.
//!
//! Nothing can be deleted, so every file is read to its end before the first event is sent. A
//! journal names each batch before it leaves, and a later run continues from there.

mod census;
mod check;
mod digests;
mod journal;
mod known;
mod overlap;
mod plan;
mod preview;
mod progress;
mod repeats;
mod scan;
mod secrets;
mod send;
mod stored;
mod writers;

use crate::{
    print,
    search::output::printable,
    source::{Doubt, Flags, Settings, Tail, list},
};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use check::Check;
use clap::Args;
use cretoai_args::text::shell_path;
use cretoai_client::{Client, encoded, with_topic_parameter};
use cretoai_types::{Hash, Topic};
use digests::DigestFile;
use journal::{Journal, State};
use known::Known;
use serde_json::json;
use std::{
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    time::Duration,
};
use writers::Writers;

/// A dry run also serves without a server.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(2);
#[derive(Args)]
pub(crate) struct Options {
    /// Files or directories, plain or compressed with gzip or zstd; - is the standard input.
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// The topic of the entries.
    #[arg(long, required_unless_present = "dry_run")]
    topic: Option<Topic>,
    /// Shows what would be imported, and writes nothing.
    #[arg(long)]
    dry_run: bool,
    /// Does not ask before it writes. It asks only in a terminal.
    #[arg(long, short)]
    yes: bool,
    /// Imports despite this doubt. Repeat it for several.
    #[arg(long, value_enum, value_name = "DOUBT", value_delimiter = ',')]
    accept: Vec<Doubt>,
    /// Leaves out files that have exactly the events of another.
    #[arg(long)]
    skip_copies: bool,
    /// Leaves out the events that the topic or an earlier file has. Use it for exports that
    /// overlap, on a second machine, or after the loss of the journal.
    #[arg(long)]
    skip_stored: bool,
    /// Stores a last record without a line end even if its file seems to be in use.
    #[arg(long)]
    finished: bool,
    /// Always leaves a last record without a line end for the next import. Use it for logs that
    /// another host or user appends to.
    #[arg(long, conflicts_with = "finished")]
    live: bool,
    /// The file that remembers what is imported. The default is one for each chain and topic, under
    /// --home. Keep FILE.digests with it, and protect both like the logs.
    #[arg(long, value_name = "FILE")]
    journal: Option<PathBuf>,
    /// How many batches are in flight. With 1, the ledger has all events in the order of the files.
    #[arg(long, default_value_t = 4, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=32))]
    concurrency: u8,
    #[command(flatten, next_help_heading = "Reading")]
    flags: Flags,
}

/// The topic of a chain to which an import goes.
struct Destination {
    topic: String,
    /// Whether the topic may have hidden entries.
    may_have_hidden: bool,
    chain: Hash,
    /// The chain that it was restored from.
    origin: Option<Hash>,
}

/// The path and query of a topic's intake. A journal may hold a batch that derives no keys.
fn intake_route(topic: &str, derives_keys: bool) -> String {
    let suffix = if derives_keys { "/batch" } else { "" };
    with_topic_parameter(&format!("/v1/intake/{}{suffix}?listAbsent=true", encoded(topic)), topic)
}

impl Destination {
    /// Asks with a request that has no events, which also checks the token.
    async fn find(client: &Client, topic: &str) -> Result<Self> {
        let route = intake_route(topic, false);
        let response =
            client.post(&route, "application/json", Bytes::from("[]")).await?.success()?;
        let ids = response.header("x-creto-chain").unwrap_or_default();
        let mut ids = ids.split(' ').map(|id| id.parse().ok());
        let chain = ids.next().flatten().context("the response lacks the header x-creto-chain")?;
        let (may_have_hidden, origin) =
            (response.header("x-creto-hidden").is_some(), ids.next().flatten());
        Ok(Self { topic: topic.into(), may_have_hidden, chain, origin })
    }

    fn journal(&self, options: &Options, home: Option<&Path>) -> Result<PathBuf> {
        if let Some(path) = &options.journal {
            return Ok(path.clone());
        }
        let home = home.context("there is no home directory; pass --journal or --home")?;
        let name = format!("{}.journal", encoded(&self.topic));
        let of = |chain: Hash| home.join("imports").join(chain.to_string()).join(&name);
        let own = of(self.chain);
        if let Some(earlier) = self.origin.map(of).filter(|path| path.exists() && !own.exists()) {
            bail!(
                "this chain was restored, and may lack the end of earlier imports; if it has them \
                 all, pass --journal {}, and otherwise a new file and --skip-stored",
                shell_path(&earlier)
            );
        }
        Ok(own)
    }
}

fn confirm() -> Result<()> {
    eprint!("Entries cannot be deleted. Import these events? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(matches!(&*answer.trim().to_lowercase(), "y" | "yes"), "nothing was written");
    Ok(())
}

/// The destination of a dry run, if that can be known without waiting for a server.
async fn reachable(client: &Client, topic: Option<&str>) -> Option<Destination> {
    let found = tokio::time::timeout(DRY_RUN_TIMEOUT, Destination::find(client, topic?)).await;
    let warn = |error: &_| eprintln!("cretoai: the counts may ignore earlier imports: {error:#}");
    found.context("no server responds").flatten().inspect_err(warn).ok()
}

pub(crate) async fn run(
    client: &Client,
    options: &Options,
    home: Option<&Path>,
    json: bool,
) -> Result<()> {
    let topic = options.topic.as_ref().map(Topic::as_str);
    let settings = Settings::new(&options.flags, topic, &options.accept)?;
    let mut inputs = list(&options.paths, &options.flags.exclude)?;
    let mut target = None;
    if let Some(topic) = topic.filter(|_| !options.dry_run) {
        let destination = Destination::find(client, topic).await?;
        let journal = Journal::open(&destination.journal(options, home)?, &destination)?;
        target = Some((destination, journal));
    }
    let previewed = reachable(client, topic.filter(|_| options.dry_run)).await;
    let destination = target.as_ref().map(|(own, _)| own).or(previewed.as_ref());
    let path = destination.map(|own| own.journal(options, home)).transpose()?;
    let path = path.or_else(|| options.journal.clone());
    let state = match (&target, &path) {
        (Some((_, journal)), _) => journal.state.clone(),
        (None, Some(path)) => State::read(path)?,
        (None, None) => State::default(),
    };
    if let Some(path) = &path {
        let own = journal::paths(path);
        inputs.retain(|input| !own.contains(&input.path));
    }
    let writers = Writers::new();
    for input in &mut inputs {
        input.reading.tail = match (options.finished, options.live) {
            (true, _) => Tail::Complete,
            (_, true) => Tail::Waits,
            _ => writers.tail(input).with_context(|| format!("reading {}", input.name))?,
        };
    }
    let digests = DigestFile::open(path.as_deref(), &state)?;
    let mut files = plan::files(inputs, &state, &digests, &settings, options)?;
    let known = Known::read(&digests, &state, &mut files)?;
    let skips_stored = options.skip_stored;
    let is_restored = destination.is_some_and(|own| own.origin.is_some());
    let mut check = Check {
        state: &state,
        digests: &digests,
        known,
        settings: &settings,
        skips_stored,
        is_restored,
    };
    match destination {
        Some(destination) => check.run(client, destination, &mut files).await?,
        None => check.classify(&mut files, None, false).await.map(drop)?,
    }
    drop(check);
    drop(state);
    let (events, new) = preview::totals(&files);
    let mut summary = json!({ "files": files.len(), "events": events, "newEvents": new });
    if json {
        eprint!("{}", preview::text(&files));
    } else {
        // A reader that has left must not make an import that never ran look successful.
        print(preview::text(&files).as_bytes()).map_err(|error| anyhow::anyhow!("{error}"))?;
    }
    for warning in preview::warnings(&files) {
        eprintln!("cretoai: warning: {warning}");
    }
    let sum = |count: fn(&plan::File) -> u64| json!(files.iter().map(count).sum::<u64>());
    summary["repeatedEvents"] = sum(|file| file.repeats);
    summary["skippedEvents"] = sum(|file| file.stored.len() as u64);
    summary["hiddenEvents"] = sum(|file| file.hidden.len() as u64);
    let census = census::Census::sum(files.iter().map(|file| &file.census));
    summary["examinedEvents"] = census.examined.into();
    summary["missingFields"] = census.missing_fields();
    summary["suspectedSecrets"] = json!(census.secrets);
    if let Some(warning) = census.secrets.warning(census.examined).filter(|_| new > 0) {
        eprintln!("cretoai: warning: {warning}");
    }
    let waiting: Vec<_> =
        files.iter().filter(|file| file.has_tail).map(|file| &file.input.name).collect();
    for name in &waiting {
        eprintln!(
            "cretoai: warning: the end of {} may be incomplete, and waits for the next import; \
             pass --finished if nothing appends to the file",
            printable(name)
        );
    }
    summary["waiting"] = json!(waiting);
    let mut text = "Nothing was written.".to_owned();
    if let Some((destination, journal)) = target {
        if new > 0 && !options.yes && io::stdin().is_terminal() && io::stderr().is_terminal() {
            confirm()?;
        }
        let sending =
            send::run(client, &destination, journal, digests, files, settings, options.concurrency);
        let recorded =
            sending.await.context("the import stopped; the same command continues it")?;
        summary["fileEntries"] = recorded.into();
        text = match (new, recorded) {
            (0, 0) => "Nothing is new, so nothing was written.".to_owned(),
            _ => format!("{new} events and {recorded} entries that describe files are final."),
        };
    }
    summary["dryRun"] = options.dry_run.into();
    print(format!("{}\n", if json { summary.to_string() } else { text }).as_bytes())
}
