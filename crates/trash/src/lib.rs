//! The only code that deletes or overwrites what archived records depend on.
//!
//! Much code decides which objects an archive no longer needs, and any of it may be wrong. This
//! crate makes such a mistake harmless. A caller only names an object, and passes no evidence.
//!
//! 1. [`remove`] moves an object to the trash, and [`take_back`] undoes that.
//! 2. [`write()`] never replaces an object that reads intact.
//! 3. A [`Purge`] deletes for good, once it has read everything in an object elsewhere, or both a
//!    stored cutoff and the present [`Settings`] give it up.
//! 4. A [`Reader`] confirms a watermark only for records that it has read in the bucket.
//! 5. [`discard()`] deletes the only copy of a record only if a person names that record.
//! 6. It reads the [`holds()`] of a directory itself, and refuses a key in no known directory.
//! 7. An entry stays for at least [`MIN_DELAY`], unless a person has ordered [`EmptyNow`].
//!
//! The crate assumes that a request reaches the bucket within the delay of the trash, or never.
//! A *key* is `DIRECTORY/NAME` within the directory of one chain.

mod delay;
mod discard;
mod holds;
mod moves;
mod purge;
mod reader;
mod settings;
mod store;
#[cfg(test)]
mod tests;
mod verdict;

pub use delay::{EmptyNow, MIN_DELAY, delay_of};
pub use discard::{Consent, discard};
pub use holds::{holds, release_annotated_hold, release_hold};
pub use moves::{Written, remove, take_back, write};
pub use purge::Purge;
pub use reader::Reader;
pub use settings::Settings;
pub use store::{
    ANNOTATED, Decoder, Error, Expiry, Fact, HELD, Integrity, Listed, Read, Records, Store,
    Subject, TRASH, original,
};
pub use verdict::{Reason, Verdict};
