//! The thread that relays writes and follows the nodes' records.
//!
//! A runtime serves its tasks in turn. Under a flood, thousands of client connections are ready,
//! and each step of a batch would wait for all of them: the gateway would refuse requests quickly,
//! and finish none. So the work that completes writes has a runtime of its own.

use std::io;
use tokio::runtime::{Handle, Runtime};

/// Ends its tasks when it is dropped.
pub(crate) struct UpstreamRuntime {
    pub(crate) handle: Handle,
    runtime: Option<Runtime>,
}

impl UpstreamRuntime {
    pub(crate) fn start() -> io::Result<Self> {
        let mut builder = cretoai_serve::threads::runtime();
        let runtime = builder.worker_threads(1).thread_name("creto-upstream").build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }
}

impl Drop for UpstreamRuntime {
    fn drop(&mut self) {
        // A plain drop blocks, which panics within another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
