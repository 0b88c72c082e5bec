//! Prints the operator's objects for a CretoCluster, which `harness/production.py` runs as processes.

use anyhow::{Context, Result};
use cretoai_control::keys::SecretKey;
use cretoai_types::SignedGenesis;
use std::path::PathBuf;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The signed genesis of the chain.
    #[arg(long)]
    genesis: PathBuf,
    /// A file with the 32-byte seed of the gateway's key.
    #[arg(long)]
    gateway_key: PathBuf,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let resource = serde_json::from_reader(std::io::stdin()).context("the CretoCluster")?;
    let genesis = SignedGenesis::decode(&std::fs::read(&arguments.genesis).context("--genesis")?)?;
    let seed = std::fs::read(&arguments.gateway_key).context("--gateway-key")?;
    let seed = seed.as_slice().try_into().context("--gateway-key")?;
    let gateway_key = SecretKey::from_seed(seed)?.public_key().fingerprint();
    let objects = cretoai_operator::render::objects(resource, genesis, gateway_key)?;
    println!("{}", serde_json::json!(objects));
    Ok(())
}
