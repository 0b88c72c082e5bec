//! The integration tests, in one binary so that the crate is linked once.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod attacks;
mod clocks;
mod distances;
mod fast_path;
mod full_disks;
mod model;
mod protocol_2;
mod rules;
mod scenarios;
mod twins;
mod zones;
