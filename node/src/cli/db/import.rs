//! `db import`: submits the executed payloads of an export to another chain.
//!
//! Each payload executes once and in order: the next is sent only after the previous one has
//! executed. A [`Journal`] lets a later run continue.

use super::{Progress, export::Line, print};
use anyhow::{Context, bail, ensure};
use clap::Args;
use cretoai_client::{
    Client, Credentials, Error, Naming, Submission,
    api::{NodeStatus, OutcomeWord},
};
use cretoai_control::api::decode_base64;
use cretoai_erasure::TOPIC;
use cretoai_import::journal::{Journal, Origin, VALIDITY};
use cretoai_types::{Hash, Payload, Topic};
use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
};

/// Arguments of `db import`.
#[derive(Debug, Args)]
pub(super) struct ImportArguments {
    /// A file that `db export` wrote.
    file: PathBuf,
    /// The URL of a node or gateway of the new chain.
    #[arg(long, env = "CRETO_SERVER", value_name = "URL", value_delimiter = ',', required = true)]
    server: Vec<String>,
    /// A bearer token for the gateway.
    #[arg(long, env = "CRETO_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Sends the token to another host over plain HTTP, as within a service mesh that encrypts.
    #[arg(long, env = "CRETO_ALLOW_HTTP", value_parser = cretoai_args::switch::parse)]
    allow_http: bool,
    /// The file that maps each old ID, position and time to the new ID. An interrupted import
    /// resumes from it [default: FILE.imported].
    #[arg(long, value_name = "FILE")]
    journal: Option<PathBuf>,
}

pub(super) fn run(arguments: &ImportArguments) -> anyhow::Result<()> {
    let file = &arguments.file;
    // A first pass finds a bad line before anything is submitted.
    let (mut total, mut topics) = (0, BTreeSet::new());
    let hidden = for_each_payload(file, |old, payload| {
        ensure!(
            !cretoai_entry::is_reserved(&payload.data),
            "record {} of {} has an event of the intake, and `db import` takes only raw payloads; \
             nothing was written. Back the old chain up with `cretoai-backup create`, which needs \
             no quorum, restore it, and run `cretoai-node resubmit`",
            old.sequence,
            file.display()
        );
        total += 1;
        topics.insert(payload.topic.map(String::from));
        Ok(())
    })?;
    if hidden > 0 {
        eprintln!("leaving out {hidden} hidden payloads, and the erasure orders");
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let token = arguments.token.clone().filter(|token| !token.is_empty());
    let credentials = Credentials { token, ..Credentials::default() };
    let options = cretoai_client::Options::new(credentials).allow_http(arguments.allow_http);
    let client =
        Client::with_options(&arguments.server, &options).map_err(|error| match error {
            cretoai_client::Error::Cleartext(_) => anyhow::anyhow!("{error}, or pass --allow-http"),
            error => error.into(),
        })?;
    let status: NodeStatus = runtime.block_on(client.get("/v1/status"))?.json()?;
    let chain_id = status.chain_id.and_then(|id| id.parse().ok());
    let chain_id: Hash = chain_id.context("the server has no chain yet")?;
    for topic in topics {
        runtime.block_on(check_topic(&client, topic))?;
    }

    let path = arguments.journal.clone().unwrap_or_else(|| file.with_added_extension("imported"));
    let mut journal = Journal::open(&path, chain_id)?;
    let (mut done, mut progress) = (0, Progress::new("imported"));
    let submit_all = async |payloads: &[Payload]| {
        for (executed, payload) in payloads.iter().enumerate() {
            match submit(&client, payload).await {
                Err(error) if can_never_execute(&error, payload) => return Ok(executed),
                submitted => submitted?,
            }
        }
        Ok(payloads.len())
    };
    for_each_payload(file, |old, payload| {
        done += 1;
        progress.tell(done, total, "payloads");
        runtime.block_on(journal.import(vec![(old, payload)], &submit_all)).map(drop)
    })
    .context("the import is incomplete; the same command resumes it")?;
    print(&format!(
        "chain {chain_id} has all {total} payloads, in their order; {} maps the old IDs to the \
         new\n",
        path.display()
    ))
}

/// Fails if the server refuses this caller's raw payloads in `topic`.
///
/// No route lists the reserved topics. A server checks the topic of a submission before its data
/// and its validity, so this sends one that has the form of an entry and has expired. No release
/// stores that, and the code of the refusal tells whether the topic has passed.
async fn check_topic(client: &Client, topic: Option<String>) -> anyhow::Result<()> {
    let data = br#"{"type":"ai.creto.entry.v1"}"#.to_vec().into();
    let probe = Submission { data, topic, naming: Naming { key: [0; 16], valid_until_ms: 1 } };
    let Err(error) = client.submit(&probe, false, VALIDITY).await else { return Ok(()) };
    let advice = match &error {
        Error::Refused { code, .. } if code == "reserved_topic" => {
            "the server reserves a topic of the file, so nothing was written; lift its intake rule \
             during the import, or restore a backup of the old chain with `cretoai-backup restore`"
        }
        Error::Refused { status, .. } if [401, 403].contains(&status.as_u16()) => {
            "nothing was written; pass a --token that may submit to every topic of the file"
        }
        Error::Refused { .. } if !error.is_passing() => return Ok(()),
        _ => "the topics of the file could not be checked, so nothing was written",
    };
    Err(error).context(advice)
}

async fn submit(client: &Client, payload: &Payload) -> anyhow::Result<()> {
    let submission = Submission {
        data: payload.data.clone().into(),
        topic: payload.topic.clone().map(String::from),
        naming: Naming::of(payload),
    };
    let status = client.submit(&submission, true, VALIDITY).await?;
    match status.outcome {
        Some(OutcomeWord::Executed | OutcomeWord::Duplicate) => Ok(()),
        _ => bail!("payload {} is not final; check that the chain has a quorum", status.id),
    }
}

/// Whether the server has established that a submission expired without executing. A server whose
/// clock is behind also says `bad_header` of one that is still valid.
fn can_never_execute(error: &anyhow::Error, payload: &Payload) -> bool {
    let is_expired = |code: &str| ["expired", "bad_header"].contains(&code);
    matches!(error.downcast_ref(), Some(Error::Refused { code, .. }) if is_expired(code))
        && Naming::of(payload).time_left().is_zero()
}

/// Visits the payloads of an export that executed. Duplicates and expired copies never took effect.
///
/// An order names positions of the old chain, so it cannot be repeated in the new one. The payloads
/// that it hides are left out instead, and their number is returned.
fn for_each_payload(
    file: &Path,
    mut visit: impl FnMut(Origin, Payload) -> anyhow::Result<()>,
) -> anyhow::Result<u64> {
    let reading = || format!("reading {}", file.display());
    let mut reader = BufReader::new(File::open(file).with_context(reading)?);
    let start = reader.fill_buf().with_context(reading)?;
    ensure!(
        !start.iter().take(4).any(|byte| *byte == 0),
        "{} is UTF-16 or binary; give `db export` a file name instead of redirecting its output",
        file.display()
    );
    let (mut previous, mut hidden) = (None, 0);
    for (number, text) in (1_u64..).zip(reader.lines()) {
        let at = || format!("line {number} of {} is not what `db export` writes", file.display());
        let text = text.with_context(at)?;
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.is_empty() {
            continue;
        }
        let Line { sequence, time_ms, payloads, .. } =
            serde_json::from_str(text).with_context(at)?;
        if let Some(previous) = previous.replace(sequence)
            && sequence.checked_sub(1) != Some(previous)
        {
            bail!("{}: sequence {sequence} follows {previous}", at());
        }
        for exported in payloads.into_iter().filter(|p| p.outcome == OutcomeWord::Executed) {
            ensure!(
                exported.order || exported.topic.as_deref() != Some(TOPIC),
                "{} has an erasure order, but does not mark the payloads that it hides; export the \
                 store again with this release",
                file.display()
            );
            hidden += u64::from(exported.erased);
            if exported.erased || exported.order {
                continue;
            }
            let data = exported.data.as_deref().and_then(decode_base64);
            let data = data.context("data is absent, or is not Base64");
            let topic = exported.topic.map(Topic::new).transpose().with_context(at)?;
            let payload =
                Payload { key: [0; 16], valid_until_ms: 0, topic, data: data.with_context(at)? };
            ensure!(payload.has_valid_size(), "{}: a payload is empty or too large", at());
            visit(Origin { id: exported.id, sequence, index: exported.index, time_ms }, payload)?;
        }
    }
    Ok(hidden)
}
