//! Replays the orders of a chain, to tell which `hide` orders have been undone.
//!
//! A `show` order does not name the order that it reverses. It counts towards the undo of each
//! standing order that contains all of its positions. That order is undone once only positions of
//! other standing orders are left. A standing order whose positions are served has been exposed.

use crate::{
    order::{RecordedOrder, Verb},
    positions::Positions,
};

/// A `hide` order, and what has become of it.
#[derive(Clone, Debug)]
pub struct HideOrder<'a> {
    /// The order.
    pub recorded: &'a RecordedOrder,
    /// The positions of its targets.
    pub positions: Positions,
    /// The `show` orders that count towards its undo.
    pub undos: Vec<&'a RecordedOrder>,
    /// Whether its undo is absent or incomplete.
    pub is_standing: bool,
    /// The positions that those orders have not shown.
    remaining: Positions,
}

fn count_show<'a>(hides: &mut [HideOrder<'a>], show: &'a RecordedOrder) {
    let shown = Positions::of(&show.order.targets);
    let (own, others): (Vec<_>, Vec<_>) =
        hides.iter_mut().filter(|hide| hide.is_standing).partition(|hide| {
            hide.recorded.order.time_ms < show.order.time_ms && shown.is_subset(&hide.positions)
        });
    for hide in own {
        hide.undos.push(show);
        hide.remaining = hide.remaining.without(&shown);
        let mut left = hide.remaining.clone();
        for other in &others {
            left = left.without(&other.positions);
        }
        hide.is_standing = !left.is_empty();
    }
}

/// Returns the `hide` orders, oldest first.
pub(crate) fn replay(orders: &[RecordedOrder]) -> Vec<HideOrder<'_>> {
    // An order that a restore discarded can have a higher sequence than a later one.
    let mut orders: Vec<_> = orders.iter().collect();
    orders.sort_by_key(|recorded| (recorded.recorded_ms, recorded.sequence));
    let mut hides = Vec::new();
    for recorded in orders {
        if recorded.order.verb == Verb::Show {
            count_show(&mut hides, recorded);
            continue;
        }
        let positions = Positions::of(&recorded.order.targets);
        let (remaining, undos) = (positions.clone(), Vec::new());
        hides.push(HideOrder { recorded, positions, undos, is_standing: true, remaining });
    }
    hides
}
