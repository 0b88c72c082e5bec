//! Scans of seeded histories, compared with a model that shares no code with them.

#![allow(clippy::unwrap_used)]

mod blocks;
mod columns;
mod exports;
mod history;
mod model;
mod numbers;
mod plans;
mod scans;
