//! The decided payloads as JSON, one decision a line.

use super::Node;
use anyhow::{Context, bail};
use clap::Args;
use cretoai_client::api::OutcomeWord;
use cretoai_control::api::encode_base64;
use cretoai_types::{Outcome, Sequence};
use serde::Serialize;
use std::{
    fs::{self, OpenOptions},
    io::{self, BufWriter, ErrorKind, Write},
    path::PathBuf,
};

/// Arguments of `db export`.
#[derive(Debug, Args)]
pub(super) struct ExportArguments {
    /// The first sequence [default: the oldest].
    #[arg(long, value_name = "SEQUENCE")]
    from: Option<u64>,
    /// The last sequence [default: the newest].
    #[arg(long, value_name = "SEQUENCE")]
    to: Option<u64>,
    /// The file to make [default: standard output].
    file: Option<PathBuf>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Decision {
    sequence: u64,
    epoch: u64,
    chain_hash: String,
    time_ms: u64,
    payloads: Vec<Decided>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Decided {
    index: u32,
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<String>,
    outcome: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    executed_at: Option<u64>,
    idempotency_key: String,
    valid_until: u64,
    data: String,
}

pub(super) fn run(node: &Node, arguments: &ExportArguments) -> anyhow::Result<()> {
    let newest = node.stopped.state(&node.genesis)?.sequence.0;
    let oldest = node.stopped.first()?.0;
    let (first, last) = (arguments.from.unwrap_or(oldest), arguments.to.unwrap_or(newest));
    // From the sequence after the newest one, there is nothing to export yet.
    if first < oldest || last > newest || first > last.saturating_add(1) {
        bail!(
            "--from {first} --to {last} is refused: this database has the sequences {oldest} to \
             {newest}"
        );
    }
    let sequences = (first..=last).map(Sequence);
    let Some(path) = &arguments.file else {
        let written = write(node, sequences, io::stdout());
        // A reader that closed the pipe has read enough.
        let is_closed = |error: &io::Error| error.kind() == ErrorKind::BrokenPipe;
        return match written {
            Err(error) if error.downcast_ref().is_some_and(is_closed) => Ok(()),
            written => written,
        };
    };
    let file = OpenOptions::new().write(true).create_new(true).open(path);
    let file = file.with_context(|| format!("making {}", path.display()))?;
    let written =
        write(node, sequences, &file).and_then(|()| file.sync_all().context("syncing the file"));
    // A file that stays would look whole, and the next export would refuse to replace it.
    written.map_err(|error| match fs::remove_file(path) {
        Ok(()) => error,
        Err(left) => error.context(format!("{} is not whole; remove it ({left})", path.display())),
    })
}

fn write(
    node: &Node,
    sequences: impl Iterator<Item = Sequence>,
    out: impl Write,
) -> anyhow::Result<()> {
    let mut out = BufWriter::new(out);
    for sequence in sequences {
        serde_json::to_writer(&mut out, &decision(node, sequence)?)
            .map_err(io::Error::from)
            .context("writing")?;
        out.write_all(b"\n").context("writing")?;
    }
    out.flush().context("writing")
}

fn decision(node: &Node, sequence: Sequence) -> anyhow::Result<Decision> {
    let (finalized, vertices) =
        node.stopped.check_decision(node.genesis.chain_id(), sequence, None)?;
    let payloads = vertices.iter().zip(&finalized.outcomes);
    let payloads = payloads.flat_map(|(vertex, outcomes)| vertex.payloads().zip(outcomes));
    let decided = (0..).zip(payloads).map(|(index, ((id, payload), outcome))| Decided {
        index,
        id: id.to_string(),
        topic: payload.topic.as_ref().map(|topic| topic.as_str().to_owned()),
        outcome: OutcomeWord::from(*outcome).as_str(),
        executed_at: match outcome {
            Outcome::Duplicate { executed_at } => Some(executed_at.0),
            _ => None,
        },
        idempotency_key: hex::encode(payload.key),
        valid_until: payload.valid_until_ms,
        data: encode_base64(&payload.data),
    });
    Ok(Decision {
        sequence: sequence.0,
        epoch: finalized.epoch.0,
        chain_hash: finalized.chain_hash.to_string(),
        time_ms: finalized.record.proposal.time_ms,
        payloads: decided.collect(),
    })
}
