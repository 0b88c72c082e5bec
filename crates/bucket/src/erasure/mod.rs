//! The erasure orders of a ledger in a bucket. An order hides entries from readers, or shows them
//! again.
//!
//! Invariant: an order has two objects of its own before an increment or a verified backup has its
//! record, and nothing deletes them. Manifests repeat their names. While a named order can be
//! neither read nor derived from its record, no content is served.

mod finder;
mod masks;

pub(crate) use finder::OrderFinder;
pub use masks::Orders;
