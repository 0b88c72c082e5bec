//! Judges the product's actions and statuses against the truth. It calls none of the product's code.

mod evidence;
mod hidden;
mod last_copy;
mod status;
mod trash;

pub use hidden::IssuedOrder;
pub use last_copy::Checked;
pub use status::{Status, unreported_end};
