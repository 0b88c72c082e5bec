//! An LRU cache that is bounded in bytes.

use lru::LruCache;
use std::{
    hash::Hash,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// The memory of an entry beside its value.
const OVERHEAD: usize = 160;

struct State<K, V> {
    entries: LruCache<K, (V, usize)>,
    bytes: usize,
}

/// A cache that evicts the least recently used values once they exceed its capacity.
pub struct Cache<K, V> {
    state: Mutex<State<K, V>>,
    capacity: usize,
}

impl<K, V> std::fmt::Debug for Cache<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cache").field("capacity", &self.capacity).finish_non_exhaustive()
    }
}

impl<K: Hash + Eq, V: Clone> Cache<K, V> {
    /// Returns an empty cache for `capacity` bytes.
    pub fn new(capacity: usize) -> Self {
        Self { state: Mutex::new(State { entries: LruCache::unbounded(), bytes: 0 }), capacity }
    }

    fn state(&self) -> MutexGuard<'_, State<K, V>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a value, which then counts as the most recently used.
    pub fn get(&self, key: &K) -> Option<V> {
        self.state().entries.get(key).map(|(value, _)| value.clone())
    }

    /// The values that were used last.
    pub fn recent(&self, count: usize) -> Vec<V> {
        self.state().entries.iter().take(count).map(|(_, (value, _))| value.clone()).collect()
    }

    /// Adds a value that takes this many `bytes`.
    pub fn insert(&self, key: K, value: V, bytes: usize) {
        let (mut state, bytes) = (self.state(), bytes + OVERHEAD);
        let replaced = state.entries.put(key, (value, bytes)).map_or(0, |(_, bytes)| bytes);
        state.bytes = state.bytes + bytes - replaced;
        while state.bytes > self.capacity
            && let Some((_, (_, evicted))) = state.entries.pop_lru()
        {
            state.bytes -= evicted;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_the_least_recently_used_beyond_its_capacity() {
        let cache = Cache::new(2 * (1_000 + OVERHEAD));
        for key in [1, 2, 1, 3] {
            cache.insert(key, key, 1_000);
        }
        assert_eq!(cache.recent(9), [3, 1]);
    }
}
