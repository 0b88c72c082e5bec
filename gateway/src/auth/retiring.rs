//! Tracks the use of tokens that are being replaced, so that a caller can be warned before they
//! end.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// A token counts as in use for this long after a request.
const IN_USE: Duration = Duration::from_secs(300);

/// The `previous_sha256` tokens by hash, each with its caller and its last use.
#[derive(Debug, Default)]
pub(crate) struct Retiring(HashMap<Vec<u8>, (String, Mutex<Option<Instant>>)>);

impl Retiring {
    pub(super) fn add(&mut self, hash: Vec<u8>, caller: &str) {
        self.0.insert(hash, (caller.to_owned(), Mutex::default()));
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Records a request with this token. `now` is called only for a retiring one.
    pub(super) fn record_use(&self, hash: &[u8], now: impl FnOnce() -> Instant) {
        if let Some((_, last_use)) = self.0.get(hash) {
            *last_use.lock().unwrap_or_else(PoisonError::into_inner) = Some(now());
        }
    }

    /// Each caller that has a retiring token, and whether one is in use.
    pub(crate) fn usage(&self, now: Instant) -> BTreeMap<&str, bool> {
        let mut usage = BTreeMap::new();
        for (caller, last_use) in self.0.values() {
            let last_use = *last_use.lock().unwrap_or_else(PoisonError::into_inner);
            *usage.entry(caller.as_str()).or_default() |=
                last_use.is_some_and(|time| now.duration_since(time) < IN_USE);
        }
        usage
    }
}
