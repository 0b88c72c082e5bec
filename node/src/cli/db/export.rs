//! The decided payloads as JSON, one decision a line. Hidden payloads have no content.

use super::Node;
use crate::storage::{Decision, Format1Store};
use anyhow::{Context, bail};
use clap::Args;
use cretoai_client::api::{OutcomeWord, Place};
use cretoai_control::api::encode_base64;
use cretoai_erasure::{Masks, TOPIC};
use cretoai_ledger::is_hidden;
use cretoai_store::Flag;
use cretoai_types::{Outcome, Sequence};
use serde::{Deserialize, Serialize};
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
    /// Also write the content of hidden payloads. `db import` leaves them out all the same.
    #[arg(long)]
    include_hidden: bool,
    /// The file to make [default: standard output].
    file: Option<PathBuf>,
}

/// A line of an export.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Line {
    pub(super) sequence: u64,
    epoch: u64,
    chain_hash: String,
    pub(super) time_ms: u64,
    pub(super) payloads: Vec<Exported>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Exported {
    pub(super) index: u32,
    pub(super) id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) topic: Option<String>,
    pub(super) outcome: OutcomeWord,
    #[serde(skip_serializing_if = "Option::is_none")]
    executed_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    idempotency_key: Option<String>,
    valid_until: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) data: Option<String>,
    /// Whether an order hides it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) erased: bool,
    /// Marks a payload of `creto.erasure`. An export that has one without this mark is from a
    /// release that ignored orders.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) order: bool,
}

/// A store that can be exported.
pub(super) trait Source {
    /// The oldest and the newest sequence.
    fn sequences(&self) -> anyhow::Result<(u64, u64)>;
    fn decision(&self, sequence: Sequence) -> anyhow::Result<Decision>;
    /// The masks of all its orders, also of those outside the exported sequences.
    fn masks(&self) -> anyhow::Result<Masks>;
    /// Whether it may have entries without the orders that hide them.
    fn may_lack_orders(&self) -> anyhow::Result<bool> {
        Ok(false)
    }
}

impl Source for Node {
    fn may_lack_orders(&self) -> anyhow::Result<bool> {
        Ok(self.stopped.database().flag(Flag::InitialSync)?)
    }

    fn masks(&self) -> anyhow::Result<Masks> {
        self.stopped.erasure().read_masks(&self.genesis).context("reading the erasure orders")
    }

    fn sequences(&self) -> anyhow::Result<(u64, u64)> {
        Ok((self.stopped.chain().first()?.0, self.stopped.chain().state(&self.genesis)?.sequence.0))
    }

    fn decision(&self, sequence: Sequence) -> anyhow::Result<Decision> {
        let (finalized, vertices) =
            self.stopped.verifier().check_decision(self.genesis.chain_id(), sequence, None)?;
        let payloads = vertices.iter().zip(&finalized.outcomes);
        let payloads = payloads.flat_map(|(vertex, outcomes)| vertex.payloads().zip(outcomes));
        Ok(Decision {
            epoch: finalized.epoch,
            chain_hash: finalized.chain_hash,
            time_ms: finalized.record.proposal.time_ms,
            payloads: payloads.map(|((id, data), outcome)| (id, data.clone(), *outcome)).collect(),
        })
    }
}

impl Source for Format1Store {
    /// This format is older than orders.
    fn masks(&self) -> anyhow::Result<Masks> {
        Ok(Masks::default())
    }

    fn sequences(&self) -> anyhow::Result<(u64, u64)> {
        Ok((1, self.newest()?.0))
    }

    fn decision(&self, sequence: Sequence) -> anyhow::Result<Decision> {
        Ok(Self::decision(self, sequence)?)
    }
}

pub(super) fn run(node: &impl Source, arguments: &ExportArguments) -> anyhow::Result<()> {
    let (oldest, newest) = node.sequences()?;
    let (first, last) = (arguments.from.unwrap_or(oldest), arguments.to.unwrap_or(newest));
    // From the sequence after the newest one, there is nothing to export yet.
    if first < oldest || last > newest || first > last.saturating_add(1) {
        bail!(
            "--from {first} --to {last} is refused: this database has the sequences {oldest} to \
             {newest}"
        );
    }
    if !arguments.include_hidden && node.may_lack_orders()? {
        bail!(
            "this node has never caught up, so it may have entries without the orders that hide \
             them; export another node, or pass --include-hidden"
        );
    }
    let masks = node.masks()?;
    if masks.last_hidden(first..=last).is_some() {
        let fate = if arguments.include_hidden { "includes" } else { "leaves out" };
        eprintln!("the export {fate} the content of hidden payloads, and marks them as erased");
    }
    let lines = (first..=last).map(Sequence).map(|sequence| -> anyhow::Result<Line> {
        Ok(line(sequence, node.decision(sequence)?, &masks, arguments.include_hidden))
    });
    let Some(path) = &arguments.file else {
        let written = write(lines, io::stdout());
        // A reader that closed the pipe has read enough.
        let is_closed = |error: &io::Error| error.kind() == ErrorKind::BrokenPipe;
        return match written {
            Err(error) if error.downcast_ref().is_some_and(is_closed) => Ok(()),
            written => written,
        };
    };
    let file =
        cretoai_control::files::open_private(path, OpenOptions::new().write(true).create_new(true));
    let file = file.with_context(|| format!("making {}", path.display()))?;
    let written = write(lines, &file).and_then(|()| file.sync_all().context("syncing the file"));
    // A file that stays would look whole, and the next export would refuse to replace it.
    written.map_err(|error| match fs::remove_file(path) {
        Ok(()) => error,
        Err(left) => error.context(format!("{} is not whole; remove it ({left})", path.display())),
    })
}

fn write(lines: impl Iterator<Item = anyhow::Result<Line>>, out: impl Write) -> anyhow::Result<()> {
    let mut out = BufWriter::new(out);
    for line in lines {
        serde_json::to_writer(&mut out, &line?).map_err(io::Error::from).context("writing")?;
        out.write_all(b"\n").context("writing")?;
    }
    out.flush().context("writing")
}

fn line(sequence: Sequence, decision: Decision, masks: &Masks, includes_hidden: bool) -> Line {
    let (chain_hash, time_ms) = (decision.chain_hash, decision.time_ms);
    let payloads = (0..).zip(decision.payloads).map(|(index, (id, payload, outcome))| {
        let place = Place { sequence, index, chain_hash, time_ms, outcome };
        let erased = is_hidden(masks, &place, &payload);
        // The key would confirm a guess of the content.
        let has_content = !erased || includes_hidden;
        Exported {
            index,
            id: id.to_string(),
            order: payload.topic.as_ref().is_some_and(|topic| topic.as_str() == TOPIC),
            topic: payload.topic.map(String::from),
            outcome: outcome.into(),
            executed_at: match outcome {
                Outcome::Duplicate { executed_at } => Some(executed_at.0),
                _ => None,
            },
            idempotency_key: has_content.then(|| hex::encode(payload.key)),
            valid_until: payload.valid_until_ms,
            data: has_content.then(|| encode_base64(&payload.data)),
            erased,
        }
    });
    Line {
        sequence: sequence.0,
        epoch: decision.epoch.0,
        chain_hash: decision.chain_hash.to_string(),
        time_ms: decision.time_ms,
        payloads: payloads.collect(),
    }
}
