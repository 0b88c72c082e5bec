//! The binary `cretoai-api`.

use anyhow::{Context, Result};
use clap::Parser;
use cretoai_gateway::{Arguments, run_until};
use cretoai_serve::{logging, raise_file_limit};
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> ExitCode {
    // Free parts of huge pages go back to the system as well, as in the node.
    mimalloc::option_set(mimalloc::sys::mi_option_allow_thp, 1);
    logging::ended(run(Arguments::parse()).await)
}

async fn run(arguments: Arguments) -> Result<()> {
    logging::init().context("starting the thread of the log")?;
    raise_file_limit()?;
    let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listening for SIGINT")?;
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    run_until(arguments, |_| {}, stop).await
}
