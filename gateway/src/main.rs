//! The binary `cretoai-api`.

use anyhow::{Context, Result};
use clap::Parser;
use cretoai_gateway::{Arguments, run_until};
use cretoai_serve::{logging, raise_file_limit, threads};
use std::{process::ExitCode, thread, time::Duration};
use tokio::signal::unix::{SignalKind, signal};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    give_memory_back();
    let arguments = Arguments::parse();
    match threads::runtime().build().context("starting the runtime") {
        Ok(runtime) => logging::ended(runtime.block_on(run(arguments))),
        Err(error) => logging::ended(Err(error)),
    }
}

/// Has the allocator return free memory to the system. By itself it returns only whole huge pages,
/// and only while the process allocates.
fn give_memory_back() {
    mimalloc::option_set(mimalloc::sys::mi_option_allow_thp, 1);
    thread::spawn(|| {
        loop {
            thread::sleep(Duration::from_secs(2));
            mimalloc::collect(false);
        }
    });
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
