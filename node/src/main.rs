//! The binary `cretoai-node`.

use cretoai_node::process::termination;
use cretoai_serve::logging;
use std::{process::ExitCode, thread, time::Duration};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The kubelet makes this file with each container, and reads it after the end. The status of the
/// pod, and that of the CretoCluster, then tell why the node ended.
const TERMINATION_LOG: &str = "/dev/termination-log";

fn main() -> ExitCode {
    give_memory_back();
    // A container ends with its first process. People start others in it.
    if std::process::id() == 1 {
        termination::tell_in(TERMINATION_LOG.into());
    }
    let result = cretoai_node::cli::main();
    let is_incomplete = result.as_ref().is_err_and(cretoai_erasure_cli::is_incomplete);
    let ended = result.map_err(|error| described(&error));
    if let Err(reason) = &ended {
        termination::tell(reason);
    }
    let code = logging::ended(ended);
    if is_incomplete { ExitCode::from(3) } else { code }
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

/// The error and its causes, each printed once, because many errors repeat their cause in their own
/// sentence.
fn described(error: &anyhow::Error) -> String {
    error.chain().map(ToString::to_string).fold(String::new(), |told, cause| match told {
        told if told.is_empty() => cause,
        told if told.contains(&cause) => told,
        told => format!("{told}: {cause}"),
    })
}
