//! `cretoai verify`: checks a receipt, a proof file or an extract offline.

use crate::{
    extract,
    known_epochs::{self, Source},
    print, signed_points,
};
use anyhow::{Context, Result, ensure};
use cretoai_client::api::{OutcomeWord, executed_at};
use cretoai_types::Topic;
use cretoai_verify::{Match, Report, Restored, read_genesis};
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The receipt, proof file or extract.
    receipt: PathBuf,
    /// The chain's genesis, or the YAML or JSON of its ConfigMap.
    #[arg(long, value_name = "FILE")]
    genesis: PathBuf,
    #[command(flatten)]
    checks: cretoai_verify::Options,
    #[command(flatten)]
    export: extract::verify::Export,
}

pub(crate) fn run(options: &Options, home: Option<&Path>, json: bool) -> Result<()> {
    let Options { receipt, genesis, checks, export } = options;
    if let Some(reader) = extract::verify::open(receipt) {
        return export.run((receipt.as_path(), reader), genesis, checks, home, json);
    }
    let mut report = checks.verify(receipt, &read_genesis(genesis)?)?;
    ensure!(export.entries.is_none(), "--entries needs an extract, not a receipt or proof file");
    report.verified = known_epochs::check(home, report.verified, checks.pin, Source::File)
        .with_context(|| format!("{} proves nothing", receipt.display()))?;
    // Without a pin the file may be forged, and its point would lock out every correct server.
    if checks.pin.is_some() {
        signed_points::note(home, &report.verified);
    }
    let text = if json { format!("{}\n", statement(&report)) } else { report.to_string() };
    print(text.as_bytes())
}

/// The report as JSON, with the field names of the JavaScript client.
fn statement(Report { verified, restored }: &Report) -> serde_json::Value {
    let receipt = verified.receipt();
    let leaf = &receipt.leaf;
    json!({
        "chainId": receipt.chain_id.to_string(),
        "sequence": receipt.sequence.0,
        "index": leaf.index,
        "payload": leaf.payload.to_string(),
        "topic": leaf.topic.as_ref().map(Topic::as_str),
        "outcome": OutcomeWord::from(leaf.outcome),
        "executedAt": executed_at(leaf.outcome),
        "isFinal": receipt.is_final(),
        "epoch": receipt.epoch().0,
        "pin": verified.pin().to_string(),
        "signers": receipt.signers(),
        "validators": verified.validators(),
        "isEpochClosed": verified.is_epoch_closed(),
        "timeMs": verified.time_ms(),
        "dataMatch": verified.data().map(|how| match how {
            Match::Bytes => "bytes",
            Match::Digest => "digest",
        }),
        "keptBy": match restored {
            Some(Restored::Kept { chain }) => Some(chain.to_string()),
            _ => None,
        },
    })
}
