//! The operator's process.

use anyhow::{Context, Result, anyhow};
use clap::Parser;
use cretoai_operator::run::{Arguments, run};
use cretoai_serve::logging;
use std::process::ExitCode;

#[tokio::main]
async fn main() -> ExitCode {
    logging::ended(start(Arguments::parse()).await)
}

async fn start(arguments: Arguments) -> Result<()> {
    logging::init().context("starting the logging thread")?;
    rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .map_err(|_| anyhow!("another TLS provider was installed before ours"))?;
    run(arguments).await
}
