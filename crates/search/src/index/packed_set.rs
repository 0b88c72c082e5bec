//! A sorted set of hashes in the Elias-Fano encoding.
//!
//! The low bits of each number are bit-packed. The others rise slowly, so they are stored in unary:
//! the number at position `n` sets the bit `high + n`. A million random numbers of 28 bits then take
//! about 10 bits each.

use crate::encoding::{damaged, pack, unpack};
use borsh::{BorshDeserialize, BorshSerialize};
use std::io;

/// A set of 32-bit numbers that takes little memory.
#[derive(BorshSerialize, BorshDeserialize)]
pub struct PackedSet {
    low_bits: u8,
    lows: Vec<u8>,
    highs: Vec<u8>,
}

impl PackedSet {
    /// Packs numbers that are in ascending order.
    pub(crate) fn new(sorted: &[u32]) -> Self {
        let largest = sorted.last().copied().unwrap_or(0);
        let low_bits = (largest / (sorted.len() as u32).max(1)).max(1).ilog2();
        let lows: Vec<u32> = sorted.iter().map(|number| number & ((1 << low_bits) - 1)).collect();
        let mut highs = vec![0; ((largest >> low_bits) as usize + sorted.len()).div_ceil(8)];
        for (position, number) in sorted.iter().enumerate() {
            let bit = (number >> low_bits) as usize + position;
            highs[bit / 8] |= 1 << (bit % 8);
        }
        Self { low_bits: low_bits as u8, lows: pack(&lows), highs }
    }

    /// Returns how many numbers it has.
    #[must_use]
    pub fn count(&self) -> usize {
        self.highs.iter().map(|byte| byte.count_ones() as usize).sum()
    }

    /// Returns its numbers in ascending order.
    ///
    /// # Errors
    /// The set was read from malformed bytes.
    pub fn numbers(&self) -> io::Result<Vec<u32>> {
        let mut numbers = unpack(&self.lows, self.count(), usize::MAX)?;
        let mut position = 0;
        for (offset, mut byte) in self.highs.iter().copied().enumerate() {
            while byte != 0 {
                let high = (8 * offset + byte.trailing_zeros() as usize - position) as u32;
                numbers[position] |= high.checked_shl(self.low_bits.into()).ok_or_else(damaged)?;
                (byte, position) = (byte & (byte - 1), position + 1);
            }
        }
        Ok(numbers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_of_any_density_are_read_back() {
        let spread = |count: u32, shift: u32| {
            let numbers = (0..count).map(|number| number.wrapping_mul(0x9e37_79b9) >> shift);
            Vec::from_iter(std::collections::BTreeSet::from_iter(numbers))
        };
        let edges = [vec![], vec![0], vec![u32::MAX], vec![0, u32::MAX], (0..99).collect()];
        for sorted in edges.into_iter().chain([spread(7, 0), spread(5_000, 4), spread(5_000, 20)]) {
            let set = PackedSet::new(&sorted);
            assert_eq!((set.count(), set.numbers().ok()), (sorted.len(), Some(sorted)));
        }
    }
}
