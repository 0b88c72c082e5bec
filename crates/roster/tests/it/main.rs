//! The integration tests of `cretoai-roster`, in one binary so that the crate is linked once.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod budget;
mod histories;
mod membership;
mod owners;

/// The histories spend a third of their time in the C library's allocator, and less in this one.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
