//! Compares a file with all else that its reader holds, and says what remains unproved.
//!
//! An extract proves that it is complete within the history that a quorum signed. Only earlier
//! files and [anchors](crate::anchor) show that the quorum signed no other.

mod bundle;
mod coverage;
mod evidence;
mod gap;
mod history;
mod observation;
mod orders;
mod report;
mod sightings;
mod tally;
mod test_events;
mod wording;

pub use bundle::BundleWriter;
pub use evidence::{Comparison, Evidence, Scan};
pub use gap::{Gap, GapKind};
pub use history::{History, Point};
pub use orders::{OrderCheck, OrderProof, ProvedOrders};
pub use report::Audit;
pub use sightings::CLOCK_SKEW_MS;
pub use test_events::TestEvent;
