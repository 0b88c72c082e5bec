//! A queue in which every source has its own line. The lines are served in turn: however much one
//! source sends, it delays another by one item only.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound,
};

/// The queue. It has no bound of its own.
pub(crate) struct Fair<K, T> {
    lines: BTreeMap<K, VecDeque<T>>,
    /// The source that was served last.
    last: Option<K>,
    length: usize,
}

impl<K, T> Default for Fair<K, T> {
    fn default() -> Self {
        Self { lines: BTreeMap::new(), last: None, length: 0 }
    }
}

impl<K: Ord + Copy, T> Fair<K, T> {
    pub(crate) fn push(&mut self, from: K, item: T) {
        self.lines.entry(from).or_default().push_back(item);
        self.length += 1;
    }

    /// The oldest item of the source whose turn it is.
    pub(crate) fn pop(&mut self) -> Option<(K, T)> {
        self.pop_wanted(|_| true)
    }

    /// Like [`Self::pop`], but drops the items before it that are no longer wanted. They do not
    /// count as the turn of their source.
    pub(crate) fn pop_wanted(&mut self, is_wanted: impl Fn(&T) -> bool) -> Option<(K, T)> {
        loop {
            let after = self.last.map_or(Bound::Unbounded, Bound::Excluded);
            let next = self.lines.range::<K, _>((after, Bound::Unbounded)).next();
            let from = *next.or_else(|| self.lines.first_key_value())?.0;
            let line = self.lines.get_mut(&from)?;
            let unwanted = line.iter().take_while(|item| !is_wanted(item)).count();
            line.drain(..unwanted);
            let item = line.pop_front();
            if line.is_empty() {
                self.lines.remove(&from);
            }
            self.last = Some(from);
            self.length -= unwanted;
            if let Some(item) = item {
                self.length -= 1;
                return Some((from, item));
            }
        }
    }

    /// Drops the items of one source.
    pub(crate) fn forget(&mut self, from: K) {
        self.length -= self.lines.remove(&from).map_or(0, |line| line.len());
    }

    /// How many items wait.
    pub(crate) const fn len(&self) -> usize {
        self.length
    }

    /// How many items of one source wait.
    pub(crate) fn of(&self, from: K) -> usize {
        self.lines.get(&from).map_or(0, VecDeque::len)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use cretoai_types::NodeId;

    #[test]
    fn a_flood_delays_another_source_by_one_item() {
        let mut fair = Fair::default();
        for n in 0..1_000 {
            fair.push(NodeId(1), n);
        }
        assert_eq!(fair.pop(), Some((NodeId(1), 0)));
        fair.push(NodeId(0), 7);
        fair.push(NodeId(2), 8);
        fair.push(NodeId(2), 9);
        let next: Vec<(u32, i32)> =
            (0..6).map_while(|_| fair.pop()).map(|(from, n)| (from.0, n)).collect();
        assert_eq!(next, [(2, 8), (0, 7), (1, 1), (2, 9), (1, 2), (1, 3)]);
        assert_eq!((fair.len(), fair.of(NodeId(1)), fair.of(NodeId(2))), (996, 996, 0));
        fair.push(NodeId(2), 1);
        fair.forget(NodeId(1));
        assert_eq!((fair.len(), fair.of(NodeId(1))), (1, 0));
        while fair.pop().is_some() {}
        assert_eq!((fair.len(), fair.pop()), (0, None));
    }
}
