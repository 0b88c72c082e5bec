//! `cretoai verify`: checks a receipt, a proof file or an extract offline.

pub(crate) mod failure;

use crate::{
    evidence::{self, Incomplete},
    extract,
    monitor::describe,
    print, remembered, signed_points,
};
use anyhow::{Result, ensure};
use cretoai_client::api::{OutcomeWord, executed_at};
use cretoai_types::{Genesis, Topic};
use cretoai_verify::{
    Error, Fault, FileError, Match, Proof, Report, Restored, TrustFile,
    anchor::{RECORD_MAGIC, RecordProof},
    audit::History,
    read_file, read_genesis,
};
use failure::Refusal;
use serde_json::json;
use std::path::{Path, PathBuf};

const ZIP_MAGIC: &[u8] = b"PK\x03\x04";
const A_BUNDLE: &str = "it is a ZIP file; unpack it first, or give a bundle to `audit check`";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The receipt, proof file or extract, or a monitor's record proof.
    #[arg(value_name = "FILE")]
    receipt: PathBuf,
    /// The chain's genesis, or the YAML or JSON of its ConfigMap. For an extract, it may be that of
    /// a chain before a restore.
    #[arg(long, value_name = "FILE")]
    genesis: PathBuf,
    #[command(flatten)]
    checks: cretoai_verify::Options,
    #[command(flatten, next_help_heading = "Anchors and earlier files")]
    evidence: evidence::Flags,
    #[command(flatten, next_help_heading = "Entries of an extract")]
    export: extract::verify::Export,
}

pub(crate) fn run(options: &Options, home: Option<&Path>, json: bool) -> Result<()> {
    let entries = options.export.entries.as_deref();
    verify(options, home, json).inspect_err(|error| {
        if let Some(fault) = failure::fault_of(error, &options.receipt) {
            failure::announce(fault);
        }
        report_conflict(error, json, entries);
    })
}

/// With `-o json`, a conflict is a verdict on standard output too.
pub(crate) fn report_conflict(error: &anyhow::Error, json: bool, entries: Option<&Path>) {
    if let Some(FileError::Invalid { error: Error::Conflict(why), .. }) = error.downcast_ref()
        && json
    {
        let text = format!("{}\n", json!({"verdict": "conflict", "error": why}));
        // The failure counts even if nobody reads the output.
        drop(extract::report(&text, entries));
    }
}

fn verify(options: &Options, home: Option<&Path>, json: bool) -> Result<()> {
    let Options { receipt, genesis, checks, evidence: flags, export } = options;
    if let Some(reader) = extract::verify::open(receipt) {
        return export.run((receipt.as_path(), reader), genesis, checks, flags, home, json);
    }
    let genesis = read_genesis(genesis)?;
    let has_scope = flags.topic.is_some() || flags.since.or(flags.until).is_some();
    ensure!(!has_scope, "--topic, --since and --until need an extract");
    let has_anchors = !flags.anchors.is_empty() || flags.policy.is_some();
    let content = if receipt.is_file() { read_file(receipt)? } else { Vec::new() };
    ensure!(!content.starts_with(ZIP_MAGIC), Refusal(Fault::Input, A_BUNDLE.to_owned()));
    if content.starts_with(RECORD_MAGIC) {
        let has_flags = has_anchors
            || flags.strict
            || !flags.with.is_empty()
            || export.entries.is_some()
            || checks.data.is_some()
            || checks.epochs.is_some()
            || !checks.restored.is_empty();
        ensure!(!has_flags, "a record proof is verified with --genesis and --pin alone");
        return verify_record(options, &genesis, json);
    }
    let mut report = checks.verify(receipt, &genesis)?;
    ensure!(export.entries.is_none(), "--entries needs an extract, not a receipt or proof file");
    ensure!(!has_anchors, "anchors need an extract; verify one, and add this file with --with");
    let verified = &report.verified;
    let checked = remembered::check_epochs(home, verified, checks.pin, verified.time_ms());
    let evidence = flags.load(receipt, home)?;
    // Only the proof file has the record's time, which exposes a fork that ends before it.
    let beside =
        Some(Proof::path_beside(receipt)).filter(|it| verified.time_ms().is_none() && it.is_file());
    let dated = beside.and_then(|path| checks.verify(&path, &genesis).ok()).map(|it| it.verified);
    let dated = dated.filter(|it| it.receipt() == verified.receipt());
    let history = History::of_receipt(dated.as_ref().unwrap_or(verified), &genesis);
    let (checked, mut remarks) = match (checked, evidence.compare(checks, receipt, &history)) {
        (Ok(checked), remarks) => (checked, remarks?),
        (Err(error), remarks) => return Err(remembered::refusal(receipt, error, remarks.err())),
    };
    remembered::note_epochs(home, std::mem::replace(&mut report.verified, checked), checks.pin)?;
    let verified = &report.verified;
    if let Some(time_ms) = verified.time_ms() {
        remarks.warnings.extend(evidence.time_warnings(verified, time_ms));
    }
    remembered::note(home, receipt, verified.pin(), history.points().next().as_slice());
    // Without a pin the file may be forged, and its point would lock out every correct server.
    if checks.pin.is_some() {
        signed_points::note(home, verified);
    }
    let mut statement = statement(&report);
    if !remarks.warnings.is_empty() {
        statement["warnings"] = remarks.warnings.clone().into();
    }
    let text = if json { format!("{statement}\n") } else { format!("{report}{remarks}") };
    let printed = print(text.as_bytes());
    ensure!(!flags.strict || remarks.warnings.is_empty(), Incomplete("--strict allows no gap"));
    printed
}

fn verify_record(options: &Options, genesis: &Genesis, json: bool) -> Result<()> {
    let (path, pin) = (&options.receipt, options.checks.pin);
    let anchor = RecordProof::decode(&read_file(path)?).and_then(|proof| {
        let trust = TrustFile::from_steps(proof.epochs.clone(), genesis, pin)?;
        pin.map_or(Ok(()), |pin| trust.chain().check_pin(pin))?;
        proof.verify(&trust)
    });
    let text = describe(anchor.map_err(|error| error.of(path))?, "a quorum signed", json);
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
