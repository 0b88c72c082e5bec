//! Keys that find records instead of entries, for stores that have no other index.

use crate::Part;
use std::{io, ops::RangeInclusive};

pub(crate) fn hash(seed: &[u8; 32], key: &[u8]) -> u32 {
    let [a, b, c, d, ..] = *blake3::Hasher::new().update(seed).update(key).finalize().as_bytes();
    u32::from_le_bytes([a, b, c, d])
}

/// The records that may have a key from [`crate::IndexedRecord::add_key`], in ascending order.
///
/// # Errors
/// The part cannot be read.
pub fn records_with_key(
    part: &dyn Part,
    key: &[u8],
    records: &RangeInclusive<u64>,
) -> io::Result<Vec<u64>> {
    let postings = part.postings(hash(&part.extent().seed, key), records)?;
    let mut sequences: Vec<u64> = postings.iter().map(|at| at.sequence).collect();
    sequences.dedup();
    Ok(sequences)
}
