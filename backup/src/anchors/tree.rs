//! The subtrees that make up RFC 6962 proofs.

use cretoai_types::Hash;
use cretoai_verify::anchor::CompactRange;
use std::ops::Range;

/// The root over leaves, or over subtrees of one size of which the last may be smaller.
pub(super) fn root(nodes: impl IntoIterator<Item = Hash>) -> Hash {
    let mut tree = CompactRange::default();
    nodes.into_iter().for_each(|node| tree.push(node));
    tree.root()
}

/// The complete subtrees of a tree, largest first.
pub(super) fn peaks(size: usize) -> Vec<Range<usize>> {
    let bits = (0..usize::BITS).rev().filter(|bit| (size >> bit) & 1 == 1);
    bits.map(|bit| ((size >> bit) - 1) << bit..(size >> bit) << bit).collect()
}

/// The subtrees whose roots prove that a tree extends its first `old` leaves.
pub(super) fn consistency(old: usize, size: usize) -> Vec<Range<usize>> {
    let (mut path, mut node) = (Vec::new(), 0..size);
    while 0 < old && old < node.end {
        let middle = node.start + node.len().next_power_of_two() / 2;
        let (left, right) = (node.start..middle, middle..node.end);
        let (next, sibling) = if old <= middle { (left, right) } else { (right, left) };
        path.push(sibling);
        node = next;
    }
    path.extend((node.start > 0).then_some(node));
    path.reverse();
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proofs_are_those_of_the_example_in_rfc_6962() {
        assert_eq!(consistency(3, 7), [2..3, 3..4, 0..2, 4..7]);
        assert_eq!(consistency(6, 7), [4..6, 6..7, 0..4]);
        assert!(consistency(0, 7).is_empty() && consistency(7, 7).is_empty());
        assert_eq!(peaks(11), [0..8, 8..10, 10..11]);
    }
}
