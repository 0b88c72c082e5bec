//! Judges the product's actions and statuses against the truth. It calls none of the product's code.

mod last_copy;
mod status;

pub use last_copy::Checked;
pub use status::{Status, unreported_end};
