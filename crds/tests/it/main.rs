//! The integration tests, in one binary so that the crate is linked once.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod client_list;
mod conditions;
mod destinations;
mod ownership;
mod quantity;
mod recovery_file;
mod rejection;
mod rules;
