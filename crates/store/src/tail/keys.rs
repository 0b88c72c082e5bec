//! The keys of vertices sort by author, height and id, so each lane is one range.

use cretoai_types::{Hash, Height, NodeId, Tip};

/// The key of a vertex: its author, height and id.
pub(crate) type Place = [u8; 44];

/// Returns the key of a vertex.
pub(crate) fn place(author: NodeId, tip: Tip) -> Place {
    let mut key = [0; 44];
    let (slot, id) = key.split_at_mut(12);
    slot.copy_from_slice(&slot_of(author, tip.height));
    id.copy_from_slice(&tip.id.0);
    key
}

/// Returns the key prefix of a *slot*: all vertices with one author and height.
pub(crate) fn slot_of(author: NodeId, height: Height) -> [u8; 12] {
    let mut key = [0; 12];
    let (lane, rest) = key.split_at_mut(4);
    lane.copy_from_slice(&author.0.to_be_bytes());
    rest.copy_from_slice(&height.0.to_be_bytes());
    key
}

/// Decodes the height and id in a vertex key. Returns `None` for any key that is not of `author`'s
/// lane.
pub(crate) fn read_place(author: NodeId, key: &[u8]) -> Option<Tip> {
    let rest = key.strip_prefix(author.0.to_be_bytes().as_slice())?;
    let (height, id) = rest.split_first_chunk()?;
    Some(Tip { height: Height(u64::from_be_bytes(*height)), id: Hash(id.try_into().ok()?) })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;

    #[test]
    fn places_are_ordered_by_lane_and_height() {
        let tip = |height, id| Tip { height: Height(height), id: Hash([id; 32]) };
        let places = [
            (NodeId(1), tip(1, 9)),
            (NodeId(1), tip(255, 1)),
            (NodeId(1), tip(256, 0)),
            (NodeId(2), tip(0, 0)),
            (NodeId(256), tip(3, 3)),
        ];
        let keys = places.map(|(author, tip)| place(author, tip));
        assert!(keys.is_sorted());

        for ((author, tip), key) in places.into_iter().zip(keys) {
            assert_eq!(read_place(author, &key), Some(tip));
            assert_eq!(read_place(NodeId(author.0 + 1), &key), None);
        }
    }
}
