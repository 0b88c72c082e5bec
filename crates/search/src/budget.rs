//! What a profile may spend on one event, and the end of work that nobody waits for.
//!
//! Invariant: whether a budget suffices depends only on the profiles and the event, so all servers
//! agree on it. A step is about the work of reading one byte.

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// Patterns see only the start of a text, which bounds their cost.
pub(crate) const MAX_TEXT_BYTES: usize = 16 << 10;
const BASE_STEPS: u64 = 1 << 20;
/// Further steps for each byte that patterns see, and for each byte of the event.
const TEXT_BYTE_STEPS: u64 = 4_096;
const EVENT_BYTE_STEPS: u64 = 128;
/// A search with a pattern cannot be interrupted.
const MAX_SEARCH_STEPS: usize = 64 << 20;
const BASE_BYTES: usize = 1 << 20;
/// A profile may copy an event once, and its start of this size four times.
const COPIED_BYTES: usize = 2 << 20;

/// Tells a search that its caller has left. Its result is then incomplete, and says so.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Option<Arc<AtomicBool>>);

impl Cancellation {
    /// Whether the caller has left.
    #[inline]
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.0.as_ref().is_some_and(|flag| flag.load(Relaxed))
    }
}

impl From<Arc<AtomicBool>> for Cancellation {
    fn from(flag: Arc<AtomicBool>) -> Self {
        Self(Some(flag))
    }
}

/// It is no part of what a search asks for.
impl PartialEq for Cancellation {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Cancellation {}

/// Work is charged before it is done. After one refusal every charge is refused, and whatever was
/// computed must be discarded.
pub(crate) struct Budget<'a> {
    steps: Cell<u64>,
    bytes: Cell<usize>,
    search_steps: usize,
    is_exceeded: Cell<bool>,
    cancellation: &'a Cancellation,
}

impl<'a> Budget<'a> {
    /// The budget of a server's and a caller's profiles for an event of this size.
    pub(crate) fn for_event(size: usize, cancellation: &'a Cancellation) -> Self {
        let text_steps = TEXT_BYTE_STEPS * size.min(MAX_TEXT_BYTES) as u64;
        Self {
            steps: Cell::new(BASE_STEPS + text_steps + EVENT_BYTE_STEPS * size as u64),
            bytes: Cell::new(BASE_BYTES + size + 3 * size.min(COPIED_BYTES)),
            search_steps: MAX_SEARCH_STEPS,
            ..Self::unlimited(cancellation)
        }
    }

    /// For a bounded number of passes over an event: those of the shipped profiles, and of the terms
    /// of a query. An index knows their results, so only a cancellation may end them.
    pub(crate) const fn unlimited(cancellation: &'a Cancellation) -> Self {
        Self {
            steps: Cell::new(u64::MAX),
            bytes: Cell::new(usize::MAX),
            search_steps: usize::MAX,
            is_exceeded: Cell::new(false),
            cancellation,
        }
    }

    /// Whether work may be skipped without a charge, because no result depends on what is left.
    pub(crate) const fn is_unlimited(&self) -> bool {
        self.search_steps == usize::MAX
    }

    /// The remaining steps and bytes.
    #[cfg(test)]
    pub(crate) const fn left(&self) -> (u64, usize) {
        (self.steps.get(), self.bytes.get())
    }

    pub(crate) const fn is_exceeded(&self) -> bool {
        self.is_exceeded.get()
    }

    /// Exceeds the budget unless a limit holds. Returns whether work may go on.
    #[inline]
    pub(crate) fn require(&self, holds: bool) -> bool {
        if !holds || self.cancellation.is_set() {
            self.is_exceeded.set(true);
        }
        !self.is_exceeded()
    }

    #[inline]
    pub(crate) fn spend(&self, steps: usize) -> bool {
        let left = self.steps.get().checked_sub(steps as u64);
        self.steps.set(left.unwrap_or(0));
        self.require(left.is_some())
    }

    /// Charges one search with a pattern.
    pub(crate) fn search(&self, steps: usize) -> bool {
        self.require(steps <= self.search_steps) && self.spend(steps)
    }

    /// Charges a new text. Freed memory is not given back.
    #[inline]
    pub(crate) fn allocate(&self, bytes: usize) -> bool {
        let bytes = bytes.saturating_add(size_of::<String>());
        let left = self.bytes.get().checked_sub(bytes);
        self.bytes.set(left.unwrap_or(0));
        self.require(left.is_some()) && self.spend(bytes)
    }
}

/// About the bytes that a value takes in a table or in a response, where it may be escaped.
#[must_use]
pub fn footprint(value: &str) -> usize {
    64 + value.len() + 5 * value.bytes().filter(|byte| *byte < b' ').count()
}
