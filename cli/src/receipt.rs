//! `cretoai receipt`: saves the receipt of a payload, and a proof file beside it.
//!
//! The receipt file holds the server's bytes, whose long form every released verifier reads.
//! Nothing is written before they are known to be the receipt of the requested payload.

use crate::{
    epochs::{Form, lineage},
    files, print,
    prover::{Prover, build_proof, fetch_receipt},
    remembered,
};
use anyhow::{Context, Result, bail, ensure};
use cretoai_client::Client;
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
            let saved = save_proof(client, receipt, &path).await;
            Some(path).zip(saved.inspect_err(|error| eprintln!("cretoai: warning: {error:#}")).ok())
        }
    };
    let (saved, time_ms) = saved.unzip();
    if let Some(verified) = &verified {
        remembered::note_receipt(home, &file, verified, time_ms.flatten());
    }
    let (name, proof) = (file.display().to_string(), saved.map(|path| path.display().to_string()));
    // Scripts read the receipt's name from standard output, so the proof's is not added there.
    if let Some(proof) = proof.as_ref().filter(|_| !json) {
        eprintln!("cretoai: also saved {proof}, which `cretoai verify --data` needs");
    }
    let text = if json { json!({ "file": name, "proof": proof }).to_string() } else { name };
    print(format!("{text}\n").as_bytes())
}

/// Fails if the receipt is false. Without a pin, one that cannot be checked only causes a warning:
/// after a restore, a 0.1 server has receipts of the older chain, but not its genesis.
async fn check(
    client: &Client,
    receipt: &Receipt,
    home: Option<&Path>,
    pin: Option<EpochPin>,
    form: &Form,
) -> Result<Option<Verified>> {
    let why = match Prover::new(client, home, pin, form).await {
        Ok(prover) if prover.genesis.chain_id() == receipt.chain_id => {
            let verified = prover.verify(receipt).await;
            return verified.map(Some).context("the server's receipt proves nothing");
        }
        Ok(prover) if prover.genesis.origin.is_none() => {
            bail!("the server sent a receipt of another chain, {}", receipt.chain_id)
        }
        Ok(prover) => {
            let id = receipt.chain_id;
            match lineage(client, &prover.genesis, id).await.ok().and_then(|mut all| all.pop()) {
                Some(genesis) => return check_older(receipt, &genesis, pin).map(|()| None),
                None => format!("it needs the genesis of chain {id}, before the restore"),
            }
        }
        Err(error) if form.epochs.is_some() => return Err(error),
        Err(error) => format!("{error:#}"),
    };
    ensure!(pin.is_none(), "cannot check the receipt against --pin: {why}");
    eprintln!("cretoai: warning: the receipt was not verified: {why}");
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
        let old = Proof::decode(&read_file(path)?);
        let old = old.with_context(|| format!("{}, which already exists", not_saved()))?;
        let is_same = old.receipt.leaf.payload == proof.receipt.leaf.payload;
        if is_same && old.proposal.is_some() && proof.proposal.is_none() {
            let is_same_record = old.receipt.record == proof.receipt.record;
            return Ok(old.proposal.filter(|_| is_same_record).map(|it| it.time_ms));
        }
    }
    files::write(path, &proof.encode())?;
    let envelope = path.with_extension("envelope");
    if cretoai_entry::read(&data).is_some() && path.is_file() && envelope != path {
        files::write(&envelope, &data)?;
        eprintln!("cretoai: also saved {}, which ties the proof to the event", envelope.display());
    }
    Ok(proof.proposal.map(|it| it.time_ms))
}
