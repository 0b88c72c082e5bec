//! The node's side of backup and restore: exporting its chain, and importing one.

pub mod export;
pub mod import;
pub mod increment;
mod response;
pub mod tail;
