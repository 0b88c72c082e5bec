//! Shows that CretoAI works on real parts: the demo and the scenarios on a real Kubernetes. The
//! benchmarks and the tests share the public modules.
//!
//! The rule: nothing is simulated. Where a check is weaker than it sounds, the line that reports it
//! says so.

pub mod api;
mod demo;
pub mod figures;
pub mod fleet;
mod gateway_client;
mod install;
pub mod k8s;
pub mod load;
pub mod process;
pub mod progress;
mod readme;
mod render;
pub mod s3;
pub mod scenarios;
pub mod settings;
pub mod stranger;

use clap::{Parser, Subcommand};
use std::process::ExitCode;
use tokio::runtime::Builder;

/// The load shares the processors with the nodes.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The demo and the end-to-end scenarios of CretoAI.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Installs the operator, applies the README's manifest, writes events, takes a backup, kills
    /// a validator; leaves it running.
    Demo,
    /// Removes what the demo installed, with its data.
    DemoDown,
    /// Runs the scenarios on a real Kubernetes; ends with "N passed, N failed".
    Scenarios(scenarios::Arguments),
    /// Minutes of load on a real Kubernetes while pods are killed and cut off; ends with a table.
    Soak(scenarios::soak::Arguments),
    /// Everyday changes of a cluster under a steady load; ends with a table of writes.
    DayTwo(scenarios::day_two::Arguments),
    /// The operator with hundreds of clusters at rest.
    Fleet(fleet::Arguments),
    /// Reads a CretoCluster in JSON from standard input, and prints the objects of its workloads.
    Render(render::Arguments),
}

/// Runs the command line.
pub fn main() -> ExitCode {
    exit_with(Builder::new_multi_thread(), run(Arguments::parse().command))
}

/// Runs a command, which returns whether it succeeded, and prints its error.
pub fn exit_with(
    mut runtime: Builder,
    command: impl Future<Output = anyhow::Result<bool>>,
) -> ExitCode {
    // kube and this crate may bring more than one provider; the process has to name one.
    if rustls::crypto::aws_lc_rs::default_provider().install_default().is_err() {
        eprintln!("error: another cryptography provider was installed first");
        return ExitCode::FAILURE;
    }
    let runtime = runtime.enable_all().build();
    let result = runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(command));
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(command: Command) -> anyhow::Result<bool> {
    match command {
        Command::Demo => demo::up().await.map(|()| true),
        Command::DemoDown => demo::down().await.map(|()| true),
        Command::Scenarios(arguments) => scenarios::run(&arguments).await,
        Command::Soak(arguments) => scenarios::soak::run(&arguments).await,
        Command::DayTwo(arguments) => scenarios::day_two::run(&arguments).await,
        Command::Fleet(arguments) => fleet::run(&arguments).await.map(|()| true),
        Command::Render(arguments) => render::run(&arguments).map(|()| true),
    }
}
