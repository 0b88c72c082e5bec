//! The integration tests, in one binary so that the crate is linked once.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod api;
mod audit;
mod calls;
mod check;
mod day_two;
mod figures;
mod fleet;
mod load;
mod process;
mod prometheus;
mod scenarios;
mod settings;
mod soak;
mod traffic;
mod uptime;
