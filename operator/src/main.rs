//! The operator's entry point: sets up the runtime, logging and TLS, and calls [`run`].

use anyhow::{Context, Result, anyhow};
use clap::Parser;
use cretoai_operator::run::{Arguments, run};
use cretoai_serve::{logging, threads};
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match threads::runtime().build().context("starting the runtime") {
        Ok(runtime) => logging::ended(runtime.block_on(start(arguments))),
        Err(error) => logging::ended(Err(error)),
    }
}

async fn start(arguments: Arguments) -> Result<()> {
    logging::init().context("starting the logging thread")?;
    rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .map_err(|_| anyhow!("another TLS provider was installed before ours"))?;
    run(arguments).await
}
