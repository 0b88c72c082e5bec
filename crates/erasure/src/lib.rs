//! Signed orders that hide entries, and the masks that follow from them. No I/O.
//!
//! An order is an ordinary payload in [`TOPIC`]. It changes no id, hash or receipt, and deletes
//! nothing. Each server finds the valid orders in its records and builds [`Masks`] from them.
//!
//! Invariants:
//! - Whether an order is valid depends only on the chain, so all servers agree.
//! - An order follows its targets. Pruning removes the oldest records first and a backfill copies
//!   the newest first, so an up-to-date node that holds a target also holds its orders.
//! - Masks depend on the set of orders, and neither on repeats nor on their arrival order.

mod masks;
mod order;
mod positions;
mod replay;
mod standing;
mod target;
#[cfg(test)]
mod tests;

pub use masks::{Mask, Masks};
pub use order::{
    CLOCK_SKEW_MS, InvalidOrder, Order, OrderContext, OrderList, REASONS, Reason, RecordedOrder,
    SignedOrder, Verb,
};
pub use positions::Positions;
pub use replay::HideOrder;
pub use standing::{Standing, Undo};
pub use target::{MAX_SPANS, MAX_TOPICS, Position, Span, Target};

/// The topic of orders.
pub const TOPIC: &str = "creto.erasure";
/// The topics that record administrative actions. No order may name them.
pub const PROTECTED_TOPICS: [&str; 4] = [TOPIC, "creto.admin", "creto.expiry", "creto.loss"];
/// The path at which servers return an [`OrderList`], and a control port accepts a [`SignedOrder`].
pub const PATH: &str = "/v1/erasures";
/// The header in which a history reader sends the number of its orders, unless it has none.
pub const COUNT_HEADER: &str = "x-creto-erasures";
