//! Applies the rules of [`cretoai_trash`] that depend on what an object holds.
//!
//! Writes and removals need only a name, and go through [`crate::dir`]. A delete for good, and the
//! evidence for a watermark, also need to know the records in an object and where else they are.

mod contents;
mod decoder;
mod discard;
mod empty;
mod kept;
mod reads;
#[cfg(feature = "mutants")]
mod sabotage;
mod take_back;

pub(crate) use contents::{Held, read_contents};
pub(crate) use decoder::ChainDecoder;
pub use discard::discard;
pub(crate) use empty::{ANCESTORS_EXPIRE, ancestor_stores, has_any_hold};
pub use empty::{Emptied, empty_trash};
pub use kept::KeptEntry;
pub(crate) use reads::{confirm_read, get_for_watermark, save_reads};
#[cfg(feature = "mutants")]
pub use sabotage::{lose_object, request_purge, request_removal, request_write};
pub(crate) use take_back::copy_back;
pub use take_back::{count_needed_in_trash, take_back, take_back_since};
