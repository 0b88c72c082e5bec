//! Threads and Tokio runtimes with a stack size that suits the build.
//!
//! Unoptimised code copies futures, keys and signatures between stack frames, and overflows the
//! default of 2 MiB. Every thread that polls futures or runs the engine therefore starts here.

use std::thread;
use tokio::runtime;

/// An optimised build keeps the default.
const STACK_SIZE: Option<usize> = if cfg!(debug_assertions) { Some(16 << 20) } else { None };

/// Returns the builder of a named thread.
pub fn named(name: &str) -> thread::Builder {
    let builder = thread::Builder::new().name(name.to_owned());
    match STACK_SIZE {
        Some(size) => builder.stack_size(size),
        None => builder,
    }
}

/// Returns the builder of a multi-threaded runtime with I/O and timers.
#[must_use]
pub fn runtime() -> runtime::Builder {
    let mut builder = runtime::Builder::new_multi_thread();
    builder.enable_all();
    if let Some(size) = STACK_SIZE {
        builder.thread_stack_size(size);
    }
    builder
}
