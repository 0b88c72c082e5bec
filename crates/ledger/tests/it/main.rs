//! Scans of seeded histories, compared with a model that shares no code with them.

#![allow(clippy::unwrap_used)]

mod blocks;
mod columns;
mod history;
mod model;
mod plans;
mod scans;
