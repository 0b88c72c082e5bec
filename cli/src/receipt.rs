//! `cretoai receipt`: saves the receipt of a payload, and a proof file beside it.
//!
//! The receipt file holds the server's bytes, whose long form every released verifier reads.
//! Nothing is written before they are known to be the receipt of the requested payload.

use crate::{
    epochs::{Form, lineage},
    files::{self, note_saved},
    print,
    prover::{Prover, build_proof, fetch_receipt},
    remembered,
};
use anyhow::{Context, Result, ensure};
use cretoai_args::text::printable;
use cretoai_client::{Client, Error};
use cretoai_types::{EpochPin, Genesis, Receipt};
use cretoai_verify::{Proof, Verified, read_file};
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The payload's id.
    id: String,
    /// The receipt file to write. The default is ID.receipt.
    #[arg(long)]
    file: Option<PathBuf>,
    /// The proof file to write. The default is the receipt's name with the extension .proof.
    #[arg(long, value_name = "FILE")]
    proof: Option<PathBuf>,
    /// A trusted epoch and the hash of its validators, which the server must prove.
    #[arg(long, value_name = "EPOCH:HASH")]
    pin: Option<EpochPin>,
    #[command(flatten)]
    form: Form,
}

pub(crate) async fn run(
    client: &Client,
    options: &Options,
    home: Option<&Path>,
    json: bool,
) -> Result<()> {
    let Options { id, file, proof, pin, form } = options;
    ensure!(
        id.parse::<cretoai_entry::Cursor>().is_err(),
        "{id} is a position, not an id; `cretoai search` prints ids with --table or -o json"
    );
    let file = file.clone().unwrap_or_else(|| format!("{id}.receipt").into());
    ensure!(proof.as_ref() != Some(&file), "--proof and --file must name different files");
    let is_taken = |path: &PathBuf| *path == file || Some(path) == proof.as_ref();
    ensure!(!form.epochs.as_ref().is_some_and(is_taken), "--epochs must name a file of its own");
    let receipt = fetch_receipt(client, id, form.short).await?;
    let verified = check(client, &receipt, home, *pin, form).await?;
    files::write(&file, &receipt.encode())?;
    let is_stream = file.starts_with("/dev") || file.starts_with("/proc");
    let saved = match proof {
        Some(path) => Some((path.clone(), save_proof(client, receipt, path).await?)),
        None if is_stream && !file.starts_with("/dev/shm") => None,
        None => {
            let path = Proof::path_beside(&file);
            let is_final = receipt.is_final();
            match save_proof(client, receipt, &path).await {
                Ok(time_ms) => Some((path, time_ms)),
                Err(error) if !is_final || is_unavailable(&error) => {
                    eprintln!("cretoai: warning: {}", printable(&format!("{error:#}")));
                    None
                }
                Err(error) => return Err(error),
            }
        }
    };
    let (saved, time_ms) = saved.unzip();
    if let Some(verified) = &verified {
        remembered::note_receipt(home, &file, verified, time_ms.flatten());
    }
    let (name, proof) = (file.display().to_string(), saved.map(|path| path.display().to_string()));
    // Scripts read the receipt's name from standard output, so the proof's is not added there.
    if let Some(proof) = proof.as_ref().filter(|_| !json) {
        note_saved(Path::new(proof), "which `cretoai verify --data` needs");
    }
    let text =
        if json { json!({ "file": name, "proof": proof }).to_string() } else { printable(&name) };
    print(format!("{text}\n").as_bytes())
}

/// Whether the server may not show the payload, or no longer has it. The receipt is valid anyway.
fn is_unavailable(error: &anyhow::Error) -> bool {
    let Some(Error::Refused { status, .. }) = error.downcast_ref() else { return false };
    matches!(status.as_u16(), 403 | 404 | 410)
}

/// Verifies the receipt. It is returned only if it is of the server's current chain.
async fn check(
    client: &Client,
    receipt: &Receipt,
    home: Option<&Path>,
    pin: Option<EpochPin>,
    form: &Form,
) -> Result<Option<Verified>> {
    let unchecked = "the receipt cannot be verified, so it was not saved";
    let prover = Prover::new(client, home, pin, form).await.context(unchecked)?;
    if prover.genesis.chain_id() == receipt.chain_id {
        return prover
            .verify(receipt)
            .await
            .map(Some)
            .context("the server's receipt proves nothing");
    }

    let mut chains = lineage(client, &prover.genesis, receipt.chain_id).await.context(unchecked)?;
    let genesis = chains.pop().context("the server has no genesis")?;
    check_older(receipt, &genesis, pin)?;
    Ok(None)
}

/// Checks a receipt from before a restore, and says how others can.
fn check_older(receipt: &Receipt, genesis: &Genesis, pin: Option<EpochPin>) -> Result<()> {
    ensure!(pin.is_none(), "the payload is from before a restore, so --pin cannot apply");
    Verified::new(&receipt.encode(), genesis).context("the server's receipt proves nothing")?;
    eprintln!(
        "cretoai: warning: the payload is from before a restore; verify it with that chain's \
         genesis (GET /v1/genesis?chain={}), and the newer ones as --restored",
        receipt.chain_id
    );
    Ok(())
}

/// Returns the time of the receipt's record, if the proof file has it.
async fn save_proof(client: &Client, receipt: Receipt, path: &Path) -> Result<Option<u64>> {
    let not_saved = || format!("saved the receipt, but not {}", path.display());
    ensure!(receipt.is_final(), "{}: this copy of the payload did not execute", not_saved());
    let (proof, data) = build_proof(client, receipt).await.with_context(not_saved)?;
    if path.metadata().is_ok_and(|old| old.is_file() && old.len() > 0) {
        // Only a proof file is replaced.
        let old = Proof::decode(&read_file(path)?);
        old.with_context(|| format!("{}, which already exists", not_saved()))?;
    }
    files::write(path, &proof.encode())?;
    let envelope = path.with_extension("envelope");
    if cretoai_entry::read(&data).is_some() && path.is_file() && envelope != path {
        files::write(&envelope, &data)?;
        note_saved(&envelope, "which ties the proof to the event");
    }
    Ok(proof.proposal.map(|it| it.time_ms))
}
