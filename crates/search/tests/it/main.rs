//! The integration tests, in one binary so that the crate is linked once.

#![allow(clippy::panic, clippy::unwrap_used)]

mod flags;
mod index;
mod kql;
mod language;
mod ledger;
mod profiles;
mod unrecognized;
mod view;
