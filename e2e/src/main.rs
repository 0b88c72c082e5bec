//! Shows that CretoAI works on real parts: the demo and the scenarios on a real Kubernetes, and the
//! benchmark on real processes.
//!
//! The rule: nothing is simulated. Where a check is weaker than it sounds, the line that reports it
//! says so.

mod api;
mod bench;
mod demo;
mod figures;
mod fleet;
mod install;
mod k8s;
mod load;
mod process;
mod progress;
mod s3;
mod scenarios;
mod settings;
mod stranger;

use clap::{Parser, Subcommand};
use std::process::ExitCode;
use tokio::runtime::Builder;

/// The load shares the processors with the nodes.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The demo, the end-to-end scenarios and the benchmark of CretoAI.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Installs the operator, makes a cluster of four nodes, submits payloads, removes a pod;
    /// leaves it running.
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
    /// Four node processes on loopback under an open load.
    Bench(Box<bench::Arguments>),
    /// The open-loop client of the benchmark, in a separate process.
    #[command(hide = true)]
    Load(load::ProcessArguments),
    /// Tries to get into a node without being a member. It runs as a pod in the scenarios.
    #[command(hide = true)]
    Stranger(stranger::Arguments),
}

fn main() -> ExitCode {
    // kube and this crate may bring more than one provider; the process has to name one.
    if rustls::crypto::aws_lc_rs::default_provider().install_default().is_err() {
        eprintln!("error: another cryptography provider was installed first");
        return ExitCode::FAILURE;
    }
    let command = Arguments::parse().command;
    // The load shares the processors with the nodes. Several threads would spend more of their time,
    // because they wake each other for every answer.
    let mut runtime = match command {
        Command::Load(_) => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    let runtime = runtime.enable_all().build();
    let result = runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(run(command)));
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
        Command::Bench(arguments) => bench::run(&arguments).await.map(|()| true),
        Command::Load(arguments) => load::run(&arguments).await.map(|()| true),
        Command::Stranger(arguments) => stranger::run(&arguments).await.map(|()| true),
    }
}
