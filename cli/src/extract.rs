//! `cretoai extract`: writes a file that proves all payloads of one topic in one period.
//!
//! No response is trusted. The file gets its name only after it has passed the offline verifier.

mod anchors;
mod rows;
mod spool;
pub(crate) mod verify;

use crate::{
    epochs::{Form, lineage},
    evidence::{self, parse_duration},
    files, print,
    prover::Prover,
    remembered,
};
use anyhow::{Context, Result, bail, ensure};
use cretoai_client::{Answer, Client, encoded};
use cretoai_control::clock::unix_ms;
use cretoai_types::{EpochPin, Topic};
use cretoai_verify::{
    Restored,
    anchor::MONITOR_HEADER,
    extract::{Cursor, Header, Page, parse_time},
    follow_restores,
};
use jiff::Timestamp;
use spool::Spool;
use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The topic.
    #[arg(long)]
    topic: Topic,
    /// The start of the period, inclusive: a date, a time (UTC unless it names a zone), or an age
    /// such as 24h. The default is the start of the chain.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    since: Option<u64>,
    /// The end of the period, exclusive: for all of March, give April 1. By default the extract is
    /// open-ended, and stops at the newest payload.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    until: Option<u64>,
    /// How far the records reach past --until, without their data. An anchor must fall into this
    /// time, so it should exceed the interval of monitor and witnesses. The default is 6m if the
    /// chain has witnesses or a monitor has polled the server, and otherwise none.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    margin: Option<Duration>,
    /// The file to write; - is standard output. The default is TOPIC.extract.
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

pub(crate) fn date(time_ms: u64) -> String {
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
    let prover = Prover::new(client, home, options.pin, &options.form).await?;
    let mut page = first_page(client, options).await?;
    let anchors =
        if spool.is_stream { None } else { fetch_anchors(client, options, &mut page).await? };
    let Header { scope, receipt } = Header::read("the server's extract".as_ref(), &page.bytes[..])?;
    let restored = prover.genesis.origin.as_ref().map_or(0, |it| it.time_ms.saturating_add(1));
    ensure!(
        scope.topic == options.topic
            && options.since.map_or(scope.since_ms <= restored, |since| scope.since_ms == since)
            && scope.until_ms.is_none_or(|until| options.until == Some(until)),
        "the server sent an extract of another topic or period"
    );
    let mut checks = cretoai_verify::Options::default();
    let mut chains = lineage(client, &prover.genesis, receipt.chain_id).await?;
    let genesis = chains.pop().context("the server has no genesis")?;
    if chains.is_empty() {
        prover.verify(&receipt).await.context("the server's receipt proves nothing")?;
        (checks.pin, checks.trust) = (options.pin, Some(prover.trust().await));
    } else {
        let is_kept = matches!(follow_restores(&receipt, &chains), Some(Restored::Kept { .. }));
        ensure!(is_kept, "the server's extract is not part of its restored chain");
        ensure!(options.pin.is_none(), "the period ends before a restore, so --pin cannot apply");
    }
    loop {
        spool.write_all(&page.bytes)?;
        let Some(cursor) = page.next else { break };
        page = into_page(request(client, options, scope.until_ms, None, Some(cursor)).await?)?;
        let position = |cursor: Cursor| (cursor.sequence, cursor.frames);
        let advances = |next: Cursor| position(next) > position(cursor) && next.last == cursor.last;
        ensure!(page.next.is_none_or(advances), "the server's pages do not advance");
    }
    let evidence = evidence::of_home(home);
    let mut scan = evidence.scan(&checks, (&file, spool.read()?), &genesis, |_| Ok(()))?;
    let (verified, time_ms) = (scan.summary.report.verified, scan.summary.last_time_ms);
    scan.summary.report.verified = remembered::check_dates(home, verified, Some(time_ms))?;
    let audit = match evidence.audit(&checks, &file, scan) {
        // Both files are evidence, and the earlier one may have this name.
        Err(error) if !spool.is_stream => {
            let kept = file.with_added_extension("conflict");
            io::copy(&mut spool.read()?, &mut fs::File::create(&kept)?)?;
            bail!("{error}; the server's extract is in {}", kept.display());
        }
        audit => audit?,
    };
    let summary = &audit.scan.summary;
    spool.commit()?;
    if let Some(text) = anchors {
        let path = file.with_added_extension("anchors");
        let is_monitored =
            fs::read(&path).is_ok_and(|it| it.starts_with(MONITOR_HEADER.as_bytes()));
        ensure!(!is_monitored, "not replacing {}, which is a monitor's file", path.display());
        files::write(&path, text.as_bytes())?;
        eprintln!("cretoai: also saved {}, which `cretoai verify --policy` needs", path.display());
    }
    remembered::note(home, &file, summary.report.verified.pin(), &audit.scan.points());

    // Dates are for the reader of the file to check, with a trust file of their own.
    let undated = evidence.time_warnings(&summary.report.verified, 0);
    for warning in audit.warnings().iter().filter(|it| !undated.contains(it)) {
        eprintln!("cretoai: warning: {warning}");
    }
    if !chains.is_empty() {
        eprintln!(
            "cretoai: warning: the extract ends before a restore; verify it with that chain's \
             genesis (GET /v1/genesis?chain={}), and the newer ones as --restored",
            receipt.chain_id
        );
    }
    if let (Some(until), None) = (options.until, scope.until_ms) {
        eprintln!(
            "cretoai: warning: the server has not closed the period at {}, so the extract is \
             open-ended; repeat after that time",
            date(until)
        );
    }
    let text = if json {
        let mut statement = verify::statement(&audit);
        statement["file"] = file.display().to_string().into();
        format!("{statement}\n")
    } else {
        format!("{}\n{summary}", file.display())
    };
    report(&text, Some(&file))
}

/// Prints a result, on standard error if the command's file went to standard output.
pub(crate) fn report(text: &str, file: Option<&Path>) -> Result<()> {
    if file.is_some_and(spool::is_stdout) {
        eprint!("{text}");
        return Ok(());
    }
    print(text.as_bytes())
}

/// Gets the first page. If the chain was quiet since the period ended, the server closes it first.
async fn first_page(client: &Client, options: &Options) -> Result<Page> {
    let mut response = request(client, options, options.until, options.margin, None).await?;
    let header = Header::read("".as_ref(), &response.body[..]);
    let is_open = header.is_ok_and(|header| header.scope.until_ms.is_none())
        || response.problem().is_some_and(|problem| problem.code == "period_not_reached");
    if let Some(until) = options.until.filter(|until| is_open && *until <= unix_ms()) {
        let path = format!("/v1/periods:close?until={until}");
        let closed = client.post(&path, "application/json", "".into()).await;
        match closed.and_then(Answer::success) {
            Ok(_) => {
                response = request(client, options, options.until, options.margin, None).await?
            }
            Err(error) => {
                eprintln!("cretoai: warning: to close the period, submit any payload: {error}")
            }
        }
    }
    into_page(response)
}

/// Gets the witnessed anchors, and renews the first page so that it reaches the closing one.
async fn fetch_anchors(
    client: &Client,
    options: &Options,
    page: &mut Page,
) -> Result<Option<String>> {
    let scope = Header::read("the server's extract".as_ref(), &page.bytes[..])?.scope;
    let text = match options.witnessed.fetch(client, scope.since_ms, scope.until_ms).await {
        Err(error) if options.witnessed.anchor_log.is_none() => {
            eprintln!("cretoai: warning: no witnessed anchors were saved: {error:#}");
            None
        }
        result => result?,
    };
    if let (Some(text), Some(until)) = (&text, scope.until_ms) {
        let closing = anchors::closing_time(text, until).map_or(0, |time| time - until + 1);
        let closing = Duration::from_millis(closing.min(anchors::RECENT_MS));
        let margin = options.margin.unwrap_or(anchors::DEFAULT_MARGIN).max(closing);
        *page = into_page(request(client, options, Some(until), Some(margin), None).await?)?;
    }
    Ok(text)
}

/// Gets a page, and waits for a server that lags behind the others.
async fn request(
    client: &Client,
    options: &Options,
    until: Option<u64>,
    margin: Option<Duration>,
    cursor: Option<Cursor>,
) -> Result<Answer> {
    let query = [
        options.since.map(|since| format!("since={since}")),
        until.map(|until| format!("until={until}")),
        until.and(margin).map(|margin| format!("margin={}", margin.as_millis())),
        options.form.short.then(|| "form=short".to_owned()),
        cursor.map(|cursor| format!("cursor={cursor}")),
    ];
    let query = query.into_iter().flatten().collect::<Vec<_>>().join("&");
    let path = format!("/v1/extracts/{}?{query}", encoded(options.topic.as_str()));
    Ok(client.get_when_known(&path, false).await?)
}

fn into_page(response: Answer) -> Result<Page> {
    let is_old = response.problem().is_some_and(|problem| problem.code == "no_such_path");
    ensure!(!is_old, "{} makes no extracts; upgrade it", response.server);
    let next = response.header(Cursor::HEADER).map(str::parse).transpose();
    let next = next.map_err(anyhow::Error::msg)?;
    Ok(Page { bytes: response.octets()?.into(), next })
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
