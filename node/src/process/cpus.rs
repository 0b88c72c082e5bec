//! The CPUs available to this process.

use std::thread::available_parallelism;

/// The number of threads of a tokio runtime: half of the CPUs, because the engine and the database
/// need the others. More threads would mostly wake each other for little work.
pub(crate) fn half_of_processors() -> usize {
    available_parallelism().map_or(1, usize::from).div_ceil(2)
}
