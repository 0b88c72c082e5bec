//! The integration tests, in one binary so that the crate is linked once.

#![allow(clippy::panic, clippy::unwrap_used)]

mod batches;
mod flags;
mod index;
mod kql;
mod language;
mod ledger;
mod members;
mod profiles;
mod unrecognized;
mod view;
