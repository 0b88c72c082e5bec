//! `cretoai verify`: checks a receipt offline.

use crate::{LARGEST_FILE, print, read, signed_points};
use anyhow::{Context, Result};
use cretoai_client::api::{OutcomeWord, executed_at};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Receipt, SignedGenesis, Topic};
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The receipt.
    receipt: PathBuf,
    /// The genesis of the chain that the file must belong to.
    #[arg(long)]
    genesis: PathBuf,
}

pub(crate) fn run(options: &Options, home: Option<&Path>, json: bool) -> Result<()> {
    let verified = verify(&options.receipt, &options.genesis)?;
    signed_points::note(home, &verified);
    let text = if json {
        statement(&verified)
    } else {
        format!("{verified}\na quorum of the chain's validators signed it")
    };
    print(format!("{text}\n").as_bytes())
}

/// The statement of a verified receipt, as JSON, with the names that the clients in other languages
/// have.
fn statement(receipt: &Receipt) -> String {
    let leaf = &receipt.leaf;
    let statement = json!({
        "chainId": receipt.chain_id.to_string(),
        "sequence": receipt.sequence.0,
        "index": leaf.index,
        "payload": leaf.payload.to_string(),
        "topic": leaf.topic.as_ref().map(Topic::as_str),
        "outcome": OutcomeWord::from(leaf.outcome),
        "executedAt": executed_at(leaf.outcome),
    });
    statement.to_string()
}

fn verify(receipt: &Path, genesis: &Path) -> Result<Receipt> {
    let signed = SignedGenesis::decode(&read(genesis, LARGEST_FILE)?)
        .with_context(|| format!("{} is not a genesis", genesis.display()))?;
    signed
        .verify(&MlDsa87)
        .with_context(|| format!("the genesis {} does not verify", genesis.display()))?;
    let proves_nothing = || format!("{} proves nothing", receipt.display());
    let decoded = Receipt::decode(&read(receipt, LARGEST_FILE)?).with_context(proves_nothing)?;
    decoded.verify(&signed.genesis, &MlDsa87).with_context(proves_nothing)?;
    Ok(decoded)
}
