//! The encodings of numbers and blocks that the sections of a summary share.

use prost::encoding::{decode_varint, encode_varint};
use std::{io, ops::Range};

pub(crate) const MAX_BLOCK_BYTES: u32 = 256 << 20;
/// Packed numbers end with this many zeros, so that each can be loaded as part of a whole word.
const PADDING: usize = 8;
/// One word holds four numbers of this many bits, even if they start at the last bit of a byte.
const MAX_QUAD_WIDTH: usize = 14;

pub(crate) fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the summary is damaged, or of another version")
}

pub(crate) fn compress(content: &[u8]) -> Vec<u8> {
    lz4_flex::block::compress_prepend_size(content)
}

pub(crate) fn decompress(block: &[u8]) -> io::Result<Vec<u8>> {
    let fits = block.first_chunk().is_some_and(|size| u32::from_le_bytes(*size) <= MAX_BLOCK_BYTES);
    fits.then(|| lz4_flex::block::decompress_size_prepended(block).ok())
        .flatten()
        .ok_or_else(damaged)
}

#[inline]
pub(crate) fn varint(bytes: &mut &[u8]) -> io::Result<u64> {
    // Most numbers take one byte.
    if let [byte @ ..0x80, rest @ ..] = *bytes {
        *bytes = rest;
        return Ok((*byte).into());
    }
    decode_varint(bytes).map_err(|_| damaged())
}

#[inline]
pub(crate) fn put_varint(number: u64, output: &mut Vec<u8>) {
    if number < 0x80 { output.push(number as u8) } else { encode_varint(number, output) }
}

/// Appends the zigzag-coded difference to the previous number, and then replaces that number.
pub(crate) fn put_delta(number: u64, previous: &mut u64, output: &mut Vec<u8>) {
    let step = number.wrapping_sub(std::mem::replace(previous, number)).cast_signed();
    put_varint(((step << 1) ^ (step >> 63)).cast_unsigned(), output);
}

/// Reads a number that [`put_delta`] has written.
#[inline]
pub(crate) fn delta(bytes: &mut &[u8], previous: &mut u64) -> io::Result<u64> {
    let step = varint(bytes)?;
    *previous = previous.wrapping_add((step >> 1) ^ (step & 1).wrapping_neg());
    Ok(*previous)
}

#[inline]
pub(crate) fn take<'a>(bytes: &mut &'a [u8], length: usize) -> io::Result<&'a [u8]> {
    bytes.split_off(..length).ok_or_else(damaged)
}

/// Returns the bits that [`pack`] spends on each number, given the largest.
pub(crate) const fn bit_width(largest: u32) -> usize {
    (largest | 1).ilog2() as usize + 1
}

/// Bit-packs some numbers. Unlike varints, they can then be read without a branch for each.
pub(crate) fn pack(numbers: &[u32]) -> Vec<u8> {
    let width = bit_width(numbers.iter().copied().max().unwrap_or(0));
    let (mut packed, mut word, mut bits) = (vec![width as u8], 0_u64, 0);
    for &number in numbers {
        word |= u64::from(number) << bits;
        bits += width;
        if bits >= 32 {
            packed.extend((word as u32).to_le_bytes());
            (word, bits) = (word >> 32, bits - 32);
        }
    }
    packed.extend(&word.to_le_bytes()[..bits.div_ceil(8)]);
    packed.extend([0; PADDING]);
    packed
}

/// Reads `count` packed numbers, and checks that all are below `limit`.
pub(crate) fn unpack(packed: &[u8], count: usize, limit: usize) -> io::Result<Vec<u32>> {
    unpack_range(packed, count, 0..count, limit)
}

/// As [`unpack`], but reads only the numbers at some positions.
pub(crate) fn unpack_range(
    packed: &[u8],
    count: usize,
    positions: Range<usize>,
    limit: usize,
) -> io::Result<Vec<u32>> {
    let Some((&width @ 1..=32, packed)) = packed.split_first() else { return Err(damaged()) };
    let (width, mask) = (usize::from(width), u32::MAX >> (32 - width));
    if count.saturating_mul(width).div_ceil(8) + PADDING != packed.len() || positions.end > count {
        return Err(damaged());
    }
    let load = |position: usize| {
        let bit = position.wrapping_mul(width);
        let word = packed.get(bit / 8..bit / 8 + 8).and_then(<[u8]>::first_chunk);
        word.map_or(0, |word| u64::from_le_bytes(*word)) >> (bit % 8)
    };
    if width > MAX_QUAD_WIDTH {
        return below(positions.map(|position| load(position) as u32 & mask).collect(), limit);
    }
    let (start, length) = (positions.start, positions.len());
    let quad = |number: usize| {
        let first = load(start.wrapping_add(number.wrapping_mul(4)));
        let (second, third) = (first >> width, first >> width >> width);
        [first, second, third, third >> width].map(|word| word as u32 & mask)
    };
    let mut numbers = (0..length.div_ceil(4)).map(quad).collect::<Vec<_>>().into_flattened();
    numbers.truncate(length);
    below(numbers, limit)
}

/// Checks that all codes are positions in a dictionary with `limit` values.
pub(crate) fn below(codes: Vec<u32>, limit: usize) -> io::Result<Vec<u32>> {
    let limit = u32::try_from(limit).unwrap_or(u32::MAX);
    let exceeds = codes.iter().fold(false, |exceeds, code| exceeds | (*code >= limit));
    if exceeds { Err(damaged()) } else { Ok(codes) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_numbers_of_any_width_and_count_are_read_back() {
        for (width, count) in (1..=32).flat_map(|width| (0..40).map(move |count| (width, count))) {
            let number = |at: u32| at.wrapping_mul(0x9e37_79b9) >> (32 - width);
            let numbers: Vec<u32> = (0..count).map(number).collect();
            let (packed, count) = (pack(&numbers), numbers.len());
            assert!(unpack(&packed, count + 8, usize::MAX).is_err());
            assert_eq!(unpack(&packed, count, 0).is_ok(), count == 0);
            assert!(unpack_range(&packed, count, 0..count + 1, usize::MAX).is_err());
            for range in (0..count).map(|start| start..count.min(start + 9)) {
                let part = unpack_range(&packed, count, range.clone(), usize::MAX).ok();
                assert_eq!(part.as_deref(), Some(&numbers[range]));
            }
            assert_eq!(unpack(&packed, count, usize::MAX).ok(), Some(numbers));
        }
    }
}
