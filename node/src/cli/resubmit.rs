//! `cretoai-node resubmit`, for a restored chain that runs without an operator.

use super::{chain::ChainArguments, erase::OnChain};
use clap::Args;
use cretoai_import::command::{ResubmitArguments, resubmit};

/// Arguments of `resubmit`.
#[derive(Debug, Args)]
pub struct Resubmit {
    #[command(flatten)]
    arguments: ResubmitArguments,
    #[command(flatten)]
    chain: ChainArguments,
}

pub(super) fn run(Resubmit { arguments, chain }: Resubmit) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(resubmit(&OnChain::of_validators((), chain), &arguments))
}
