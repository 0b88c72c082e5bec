//! `cretoai extract`: writes a file that proves all payloads of one topic in one period.
//!
//! No response is trusted. The file gets its name only after it has passed the offline verifier.

mod anchors;
pub(crate) mod bundle;
mod orders;
mod pipe;
pub(crate) mod population;
pub(crate) mod rows;
pub(crate) mod spool;
pub(crate) mod verify;

use crate::{
    epochs::{Form, dates, lineage},
    evidence::{self, parse_duration},
    files::{self, note_saved},
    print,
    prover::Prover,
    remembered,
};
use anyhow::{Context, Result, bail, ensure};
use cretoai_args::text::printable;
use cretoai_client::{Client, Error, ExtractDownload, Query};
use cretoai_control::{clock::unix_ms, files::create_private};
pub(crate) use cretoai_search::rfc3339 as date;
use cretoai_types::{EpochPin, Hash, Topic, quoted};
use cretoai_verify::{
    Restored, TrustFile,
    anchor::MONITOR_HEADER,
    audit::Audit,
    extract::{Header, parse_time, preamble},
    follow_restores, verify_genesis,
};
use spool::Spool;
use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const UNPROVED_RECORDS: &str =
    "the newest records are final, but have no proof while the chain lacks a quorum";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The topic.
    #[arg(long)]
    topic: Topic,
    /// The start of the period, inclusive: a date, a time (UTC unless it names a zone), or an age
    /// such as 24h. The default is the start of the chain.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    since: Option<u64>,
    /// The end of the period, exclusive: for all of March, give April 1. The default is now or, if
    /// the ledger takes no writes, an open end after its newest payload.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    until: Option<u64>,
    /// How far the records reach past --until, without their data. It should exceed the auditor's
    /// maximum delay by the interval of monitor and witnesses. The default is 21m if the
    /// chain has witnesses or a monitor has polled the server, and otherwise none.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    margin: Option<Duration>,
    /// The file to write; - is standard output. The default is TOPIC.extract. `verify` also reads
    /// the files that are saved beside it: FILE.timed and, after a restore, FILE.genesis.
    #[arg(long)]
    file: Option<PathBuf>,
    /// A trusted epoch and the hash of its validators, which the server must prove.
    #[arg(long, value_name = "EPOCH:HASH")]
    pin: Option<EpochPin>,
    #[command(flatten)]
    form: Form,
    #[command(flatten, next_help_heading = "Witnessed anchors")]
    witnessed: anchors::Source,
}

/// The name of the genesis that is saved beside the extract of a restored chain.
fn genesis_path(extract: &Path) -> PathBuf {
    extract.with_added_extension("genesis")
}

/// Saves the genesis of a restored chain beside its extract, for an auditor who has an older one.
async fn save_genesis(client: &Client, extract: &Path, chain_id: Hash) -> Result<()> {
    let bytes = client.get(&format!("/v1/genesis?chain={chain_id}")).await?.success()?.body;
    let genesis = verify_genesis(&bytes).context("the server's genesis")?.genesis;
    ensure!(genesis.chain_id() == chain_id, "the server sent another genesis");

    let path = genesis_path(extract);
    files::write(&path, &bytes)?;
    note_saved(&path, "which an auditor with the genesis from before the restore needs");
    Ok(())
}

fn default_file(topic: &Topic) -> PathBuf {
    let name = topic.as_str().replace(|c: char| !c.is_alphanumeric() && !"-.".contains(c), "_");
    format!("{}.extract", name.trim_start_matches(['.', '-'])).into()
}

/// `accepts_stale` is whether the extract may end before the newest final records.
pub(crate) async fn run(
    client: &Client,
    options: &Options,
    accepts_stale: bool,
    home: Option<&Path>,
    json: bool,
) -> Result<()> {
    let file = options.file.clone().unwrap_or_else(|| default_file(&options.topic));
    let target = Target { file: &file, wants_anchors: true, accepts_stale };
    let Saved { audit, anchors, is_restored } = save(client, options, target, home).await?;
    let summary = &audit.scan.summary;
    if let Some(text) = anchors {
        let path = file.with_added_extension("anchors");
        let is_monitored =
            fs::read(&path).is_ok_and(|it| it.starts_with(MONITOR_HEADER.as_bytes()));
        ensure!(!is_monitored, "not replacing {}, which is a monitor's file", path.display());
        files::write(&path, text.as_bytes())?;
        note_saved(&path, "which `cretoai verify --policy` needs");
    }
    if !spool::is_stdout(&file) && file.is_file() {
        let receipt = summary.report.verified.receipt();
        let beside = async {
            // Those of an earlier extract could be of another chain, or miss a retired key.
            remove_stale(&TrustFile::timed_path(&file))?;
            remove_stale(&genesis_path(&file))?;
            if is_restored {
                save_genesis(client, &file, receipt.chain_id).await?;
            }
            if !options.form.short {
                dates::save_beside(client, &file, receipt, home).await?;
            }
            anyhow::Ok(())
        };
        let name = file.display();
        beside.await.with_context(|| format!("saved {name}, but not the files beside it"))?;
    }
    remembered::note(home, &file, summary.report.verified.pin(), &audit.scan.points());
    let text = if json {
        let mut statement = verify::statement(&audit);
        statement["file"] = file.display().to_string().into();
        format!("{statement}\n")
    } else {
        format!("{}\n{summary}", printable(&file.to_string_lossy()))
    };
    report(&text, Some(&file))
}

fn remove_stale(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("replacing {}", path.display())),
    }
}

/// Where an extract goes, and what its user accepts.
#[derive(Clone, Copy)]
struct Target<'a> {
    file: &'a Path,
    wants_anchors: bool,
    accepts_stale: bool,
}

struct Saved {
    audit: Audit,
    /// The witnessed anchors, if they are wanted and the chain has any.
    anchors: Option<String>,
    /// Whether a restored chain has signed the extract.
    is_restored: bool,
}

/// Downloads and verifies an extract into a file.
async fn save(
    client: &Client,
    options: &Options,
    Target { file, wants_anchors, accepts_stale }: Target<'_>,
    home: Option<&Path>,
) -> Result<Saved> {
    if let (Some(since), Some(until)) = (options.since, options.until) {
        ensure!(since < until, "--until is exclusive, so it must be later than --since");
    }
    let mut spool = Spool::new(file)?;
    let prover = Prover::new(client, home, options.pin, &options.form).await?;
    let mut download = client.start_extract(options.topic.as_str(), query(options)).await?;
    let mut page = first_page(&mut download, options).await?;
    if download.has_unproved_records() {
        ensure!(accepts_stale, "{UNPROVED_RECORDS}; repeat later, or leave them out with --stale");
        eprintln!("cretoai: warning: {UNPROVED_RECORDS}, so the extract leaves them out");
    }
    let anchors = if spool.is_stream || !wants_anchors {
        None
    } else {
        fetch_anchors(client, options, &mut download, &mut page).await?
    };
    let Header { scope, receipt } = Header::read("the server's extract".as_ref(), &page[..])?;
    let restored = prover.genesis.origin.as_ref().map_or(0, |it| it.time_ms.saturating_add(1));
    ensure!(
        scope.topic == options.topic
            && options.since.map_or(scope.since_ms <= restored, |since| scope.since_ms == since)
            && options.until.is_none_or(|until| scope.until_ms == Some(until)),
        "the server sent an extract of another topic or period"
    );
    let mut checks = cretoai_verify::Options::default().allowing_erased();
    let mut chains = lineage(client, &prover.genesis, receipt.chain_id).await?;
    let genesis = chains.pop().context("the server has no genesis")?;
    let is_restored = genesis.origin.is_some();
    if chains.is_empty() {
        prover.verify(&receipt).await.context("the server's receipt proves nothing")?;
        (checks.pin, checks.trust) = (options.pin, Some(prover.trust().await));
    } else {
        let is_kept = matches!(follow_restores(&receipt, &chains), Some(Restored::Kept { .. }));
        ensure!(is_kept, "the server's extract is not part of its restored chain");
        ensure!(options.pin.is_none(), "the period ends before a restore, so --pin cannot apply");
    }
    if scope.until_ms.is_none() {
        download.leave_open();
    }
    spool.write_all(&page)?;
    let announces_erased = page.starts_with(&preamble(true));
    let ((pages, pipe), path) = (pipe::Pipe::starting_with(page.into()), file.to_owned());
    let evidence = evidence::of_home(home);
    let verifier = tokio::task::spawn_blocking(move || {
        let scan = evidence.scan(&checks, (&path, pipe), &genesis, |_| Ok(()));
        (evidence, checks, genesis, scan)
    });
    copy_records(&mut download, &mut spool, pages).await?;
    let (evidence, checks, genesis, scan) = verifier.await?;
    let mut scan = scan?;
    // An order can arrive after the header. The report has the file's hash, so it is made again.
    let has_erased = scan.summary.erased().count > 0;
    if has_erased != announces_erased {
        spool.replace_start(&preamble(has_erased))?;
        scan = evidence.scan(&checks, (file, spool.read()?), &genesis, |_| Ok(()))?;
    }
    let (verified, time_ms) = (scan.summary.report.verified, scan.summary.last_time_ms);
    scan.summary.report.verified = remembered::check_dates(home, verified, Some(time_ms))?;
    let audit = match evidence.audit(&checks, file, scan) {
        // Both files are evidence, and the earlier one may have this name.
        Err(error) if !spool.is_stream => {
            let kept = file.with_added_extension("conflict");
            io::copy(&mut spool.read()?, &mut create_private(&kept)?)?;
            bail!("{error}; the server's extract is in {}", kept.display());
        }
        audit => audit?,
    };
    let summary = &audit.scan.summary;
    spool.commit()?;
    warn_of_contents(&audit);
    // Dates are for the reader of the file to check, with a trust file of their own.
    let undated = evidence.time_warnings(&summary.report.verified, 0);
    for warning in audit.warnings().iter().filter(|it| !undated.contains(it)) {
        eprintln!("cretoai: warning: {warning}");
    }
    if !chains.is_empty() && options.witnessed.is_for_bundle() {
        eprintln!(
            "cretoai: the period ends before a restore, so the auditor's directory must have the \
             genesis of chain {} or of an earlier one",
            receipt.chain_id
        );
    } else if !chains.is_empty() {
        eprintln!(
            "cretoai: warning: the extract ends before a restore; verify it with that chain's \
             genesis (GET /v1/genesis?chain={}), and the newer ones as --restored",
            receipt.chain_id
        );
    }
    Ok(Saved { audit, anchors, is_restored })
}

/// Tells the owner what the auditor will notice.
fn warn_of_contents(audit: &Audit) {
    let others = audit.scan.other_topics().map(Topic::as_str).filter(|name| *name != "creto.close");
    let others: Vec<_> = others.map(quoted).collect();
    if !others.is_empty() {
        let others = others.join(", ");
        eprintln!(
            "cretoai: the extract reveals names, volume and timing of other topics: {others}"
        );
    }
    if let erased @ 1.. = audit.scan.summary.erased().count {
        eprintln!(
            "cretoai: warning: hidden entries: {erased}; `verify` reports their content as missing \
             and exits with 3, and only a bundle proves that the admins have hidden it"
        );
    }
}

/// Copies the pages after the header to the file and to the verifier, until that refuses one. It
/// shows the progress of a long download.
async fn copy_records(
    download: &mut ExtractDownload,
    spool: &mut Spool,
    verifier: tokio::sync::mpsc::Sender<bytes::Bytes>,
) -> Result<()> {
    let (total, mut bytes, mut shown) = (download.remaining_records(), 0, Instant::now());
    while let Some(page) = download.next_page().await? {
        bytes += page.len() as u128;
        // The file gets only what the verifier has taken.
        if verifier.send(page.clone()).await.is_err() {
            break;
        }
        spool.write_all(&page)?;
        if let Some((total, left)) = total.zip(download.remaining_records())
            && left < total
            && shown.elapsed() >= PROGRESS_INTERVAL
        {
            let done = total - left;
            let estimate = bytes * u128::from(total) / u128::from(done);
            let [so_far, estimate] = [bytes, estimate].map(|bytes| bytes.div_ceil(1_000_000));
            eprintln!("cretoai: {done} of {total} records, {so_far} MB of about {estimate} MB");
            shown = Instant::now();
        }
    }
    Ok(())
}

/// Prints a result, on standard error if the command's file went to standard output.
pub(crate) fn report(text: &str, file: Option<&Path>) -> Result<()> {
    if file.is_some_and(spool::is_stdout) {
        eprint!("{text}");
        return Ok(());
    }
    print(text.as_bytes())
}

fn query(options: &Options) -> Query {
    let parameters = [
        ("since", options.since.map(|since| since.to_string())),
        // The server's clock, because a slow local one would leave out the newest entries.
        ("until", Some(options.until.map_or_else(|| "now".to_owned(), |until| until.to_string()))),
        ("margin", options.margin.map(|margin| margin.as_millis().to_string())),
        ("form", options.form.short.then(|| "short".to_owned())),
    ];
    let given = parameters.into_iter().filter_map(|(name, value)| Some((name, value?)));
    given.fold(Query::new(), |query, (name, value)| query.with(name, value))
}

/// Gets the page with the header. It fails if the user has named an end that the server cannot prove.
async fn first_page(download: &mut ExtractDownload, options: &Options) -> Result<Vec<u8>> {
    let page = download.next_page().await;
    let is_open = match &page {
        Ok(Some(page)) => {
            Header::read("".as_ref(), &page[..]).is_ok_and(|header| header.scope.until_ms.is_none())
        }
        Err(Error::Refused { code, .. }) => code == "period_not_reached",
        _ => false,
    };
    if is_open {
        let cause = download.close_error().map_or_else(
            || "the server has no payload from after it".to_owned(),
            ToString::to_string,
        );
        match options.until {
            Some(until) if until > unix_ms() => {
                bail!("the period ends at {}; repeat after that time", date(until))
            }
            Some(until) => bail!("the period that ends at {} is not closed: {cause}", date(until)),
            None => eprintln!(
                "cretoai: warning: the period is not closed, so the extract is open-ended: {cause}"
            ),
        }
    }
    Ok(page?.context("the extract has no header")?.into())
}

/// Gets the witnessed anchors, and renews the first page so that it reaches the closing one.
async fn fetch_anchors(
    client: &Client,
    options: &Options,
    download: &mut ExtractDownload,
    page: &mut Vec<u8>,
) -> Result<Option<String>> {
    let scope = Header::read("the server's extract".as_ref(), &page[..])?.scope;
    let text = match options.witnessed.fetch(client, scope.since_ms, scope.until_ms).await {
        Err(error) if !options.witnessed.is_required() => {
            eprintln!("cretoai: warning: no witnessed anchors were saved: {error:#}");
            None
        }
        result => result.map_err(|error| options.witnessed.advise(error))?,
    };
    if let (Some(text), Some(until)) = (&text, scope.until_ms) {
        let closing = anchors::closing_time(text, until).map_or(0, |time| time - until + 1);
        let closing = Duration::from_millis(closing.min(anchors::RECENT_MS));
        let margin = options.margin.unwrap_or(anchors::DEFAULT_MARGIN).max(closing);
        download.restart_with_margin(margin);
        *page = first_page(download, options).await?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn default_file_stays_in_the_working_directory() {
        assert_eq!(default_file(&"../a/b c".parse().unwrap()), Path::new("_a_b_c.extract"));
    }
}
