//! Which `hide` orders still stand, and what undoing one of them may show.
//!
//! Servers apply the latest order to each position, so a `show` order publishes whatever it names.
//! An undo must therefore leave out the positions of all other standing orders. For example, order
//! 3 hides a password, and order 7 hides the whole hour around it. The undo of order 7 shows that
//! hour without the password, and the password is served only after order 3 is undone as well.

use crate::{
    masks::Masks,
    positions::Positions,
    replay::{HideOrder, replay},
};

/// What undoing some orders would do.
#[derive(Clone, Debug)]
pub struct Undo<'a> {
    /// Each order to undo, with its positions that no other standing order has. If there are none,
    /// no `show` order can record its undo.
    pub reversed: Vec<(&'a HideOrder<'a>, Positions)>,
    /// The other standing orders that overlap those, with the positions that they keep hidden.
    pub kept: Vec<(&'a HideOrder<'a>, Positions)>,
}

/// The `hide` orders of a chain.
#[derive(Clone, Debug)]
pub struct Standing<'a> {
    hides: Vec<HideOrder<'a>>,
    hidden: Positions,
}

impl<'a> Standing<'a> {
    /// Replays the orders of `masks`.
    #[must_use]
    pub fn new(masks: &'a Masks) -> Self {
        Self { hides: replay(masks.orders()), hidden: masks.hidden() }
    }

    /// Returns all `hide` orders, oldest first.
    #[must_use]
    pub fn hides(&self) -> &[HideOrder<'a>] {
        &self.hides
    }

    /// Returns the positions that are hidden now.
    #[must_use]
    pub const fn hidden(&self) -> &Positions {
        &self.hidden
    }

    /// Returns the positions that are served although this order stands.
    #[must_use]
    pub fn exposed(&self, hide: &HideOrder<'_>) -> Positions {
        if hide.is_standing { hide.positions.without(&self.hidden) } else { Positions::default() }
    }

    /// Plans the undo of the orders that `is_named` selects. Standing orders with exactly the same
    /// positions and reason are repeats of those, and are undone with them.
    pub fn undo(&self, is_named: impl Fn(&HideOrder<'_>) -> bool) -> Undo<'_> {
        let named: Vec<_> = self.hides.iter().filter(|hide| is_named(hide)).collect();
        let (reversed, others): (Vec<_>, Vec<_>) = self.hides.iter().partition(|hide| {
            let is_repeated = |it: &&HideOrder<'_>| {
                it.positions == hide.positions
                    && it.recorded.order.reason == hide.recorded.order.reason
            };
            is_named(hide) || (hide.is_standing && named.iter().any(is_repeated))
        });
        let all = Positions::union(reversed.iter().map(|hide| &hide.positions));
        let others = others.into_iter().filter(|other| other.is_standing);
        let mut kept: Vec<_> = others.map(|it| (it, it.positions.intersection(&all))).collect();
        kept.retain(|(_, positions)| !positions.is_empty());
        let held = Positions::union(kept.iter().map(|(_, positions)| positions));
        let reversed = reversed.into_iter().map(|hide| (hide, hide.positions.without(&held)));
        Undo { reversed: reversed.collect(), kept }
    }
}
