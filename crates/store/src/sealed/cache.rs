//! An LRU cache that is bounded by the total weight of its values.

use lru::LruCache;
use std::hash::Hash;

pub(super) struct Cache<K, V> {
    entries: LruCache<K, (V, usize)>,
    weight: usize,
    pub(super) capacity: usize,
}

impl<K: Hash + Eq, V: Clone> Cache<K, V> {
    pub(super) fn new(capacity: usize) -> Self {
        Self { entries: LruCache::unbounded(), weight: 0, capacity }
    }

    pub(super) fn get(&mut self, key: &K) -> Option<V> {
        self.entries.get(key).map(|(value, _)| value.clone())
    }

    /// Inserts an entry, and evicts others until it fits. It stays even if it alone exceeds the
    /// capacity.
    pub(super) fn insert(&mut self, key: K, value: V, weight: usize) {
        self.remove(&key);
        while self.weight + weight > self.capacity
            && let Some((_, (_, evicted))) = self.entries.pop_lru()
        {
            self.weight -= evicted;
        }
        self.weight += weight;
        self.entries.put(key, (value, weight));
    }

    pub(super) fn remove(&mut self, key: &K) {
        self.weight -= self.entries.pop(key).map_or(0, |(_, weight)| weight);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_cache_evicts_least_recently_used_entries() {
        let mut cache = Cache::new(10);
        (1..=3).for_each(|key| cache.insert(key, key, 3));
        cache.get(&1);
        cache.insert(4, 4, 4);
        assert_eq!([1, 2, 3, 4].map(|key| cache.get(&key)), [Some(1), None, Some(3), Some(4)]);
        cache.insert(5, 5, 11);
        assert_eq!([4, 5].map(|key| cache.get(&key)), [None, Some(5)]);
    }
}
