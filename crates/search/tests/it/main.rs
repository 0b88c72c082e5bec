//! The integration tests, in one binary so that the crate is linked once.

#![allow(clippy::unwrap_used)]

mod index;
mod kql;
mod language;
mod profiles;
