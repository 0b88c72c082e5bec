//! Compares a file with all else that its reader holds, and says what remains unproved.
//!
//! An extract proves that it is complete within the history that a quorum signed. Only earlier
//! files and [anchors](crate::anchor) show that the quorum signed no other.

mod coverage;
mod evidence;
mod history;
mod report;
mod tally;

pub use coverage::{Gap, GapKind};
pub use evidence::{Comparison, Evidence, Scan};
pub use history::{History, Point};
pub use report::Audit;
