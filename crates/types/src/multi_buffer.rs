//! Multi-buffer BLAKE3: hashes short messages side by side, one in each SIMD lane.
//!
//! The `blake3` crate fills its lanes with the chunks of one message, so a message of one chunk gets
//! a fraction of its speed. This module passes chunks of different messages to the same kernels.
//! They are outside that crate's stable API, so whoever enables this module pins its version.

use crate::Hash;
use blake3::{
    BLOCK_LEN, CHUNK_LEN, Hasher, IncrementCounter, OUT_LEN,
    hazmat::{
        ChainingValue, ContextKey, HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root,
    },
    platform::{Platform, le_bytes_from_words_32, words_from_le_bytes_32},
};
use borsh::BorshSerialize;

// The flags in table 3 of the BLAKE3 specification.
const CHUNK_START: u8 = 1 << 0;
const CHUNK_END: u8 = 1 << 1;
const ROOT: u8 = 1 << 3;
const DERIVE_KEY_MATERIAL: u8 = 1 << 6;

/// A longer message fills enough lanes by itself.
const MAX_MESSAGE: usize = 4 * CHUNK_LEN;
/// The lanes of the narrowest kernel.
pub(crate) const MIN_MESSAGES: usize = 4;
/// A batch stays in the CPU's cache between its encoding and its hashing.
const BATCH_MESSAGES: usize = 64;
const BATCH_BYTES: usize = 128 << 10;

/// What the chunks in one call of a kernel must have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    /// The position in the message.
    counter: u8,
    full_blocks: u8,
    has_partial_block: bool,
    /// The flags of the last block.
    end_flags: u8,
}

struct Chunk<'a> {
    shape: Shape,
    bytes: &'a [u8],
    /// The position among the chunks of all messages.
    position: usize,
}

/// The hash of each value's encoding.
pub(crate) fn hash_values(
    key: &ContextKey,
    values: impl ExactSizeIterator<Item: BorshSerialize>,
) -> Vec<Hash> {
    let count = values.len();
    let (mut hashes, mut bytes, mut ranges) = (Vec::with_capacity(count), Vec::new(), Vec::new());
    for value in values {
        let start = bytes.len();
        if value.serialize(&mut bytes).is_err() {
            unreachable!("no bounded object has a length beyond u32");
        }
        ranges.push(start..bytes.len());
        if ranges.len() == BATCH_MESSAGES
            || bytes.len() >= BATCH_BYTES
            || hashes.len() + ranges.len() == count
        {
            let messages: Vec<_> = ranges.drain(..).map(|range| &bytes[range]).collect();
            hashes.extend(hash_all(key, &messages));
            bytes.clear();
        }
    }
    hashes
}

/// The hash of each message, in the mode for deriving keys.
fn hash_all(key: &ContextKey, messages: &[&[u8]]) -> Vec<Hash> {
    let is_short = |message: &[u8]| (1..=MAX_MESSAGE).contains(&message.len());
    let mut chunks = Vec::with_capacity(messages.len());
    for message in messages.iter().filter(|message| is_short(message)) {
        for (counter, bytes) in (0..).zip(message.chunks(CHUNK_LEN)) {
            let shape = Shape {
                counter,
                full_blocks: (bytes.len() / BLOCK_LEN) as u8,
                has_partial_block: !bytes.len().is_multiple_of(BLOCK_LEN),
                end_flags: if message.len() <= CHUNK_LEN { CHUNK_END | ROOT } else { CHUNK_END },
            };
            chunks.push(Chunk { shape, bytes, position: chunks.len() });
        }
    }
    let values = chaining_values(key, chunks);
    let (mode, mut end) = (Mode::DeriveKeyMaterial(key), 0);
    let root = |message: &&[u8]| {
        if !is_short(message) {
            return Hasher::new_from_context_key(key).update(message).finalize().into();
        }
        let start = end;
        end += message.len().div_ceil(CHUNK_LEN);
        match &values[start..end] {
            [root] => *root,
            values => {
                let [left, right] = children(values, mode);
                merge_subtrees_root(&left, &right, mode).into()
            }
        }
    };
    messages.iter().map(root).map(Hash).collect()
}

/// The two subtrees of the tree over two or more chunks.
fn children(values: &[ChainingValue], mode: Mode<'_>) -> [ChainingValue; 2] {
    let (left, right) = values.split_at(values.len().next_power_of_two() / 2);
    [left, right].map(|subtree| match subtree {
        [value] => *value,
        _ => {
            let [left, right] = children(subtree, mode);
            merge_subtrees_non_root(&left, &right, mode)
        }
    })
}

fn chaining_values(key: &ContextKey, mut chunks: Vec<Chunk<'_>>) -> Vec<ChainingValue> {
    let (platform, mut values) = (Platform::detect(), vec![[0; OUT_LEN]; chunks.len()]);
    chunks.sort_unstable_by_key(|chunk| chunk.shape);
    for group in chunks.chunk_by(|a, b| a.shape == b.shape) {
        // The kernels take the length as a constant.
        macro_rules! dispatch {
            ($($blocks:literal)*) => {
                match group[0].shape.full_blocks {
                    $($blocks => full_blocks::<{ $blocks * BLOCK_LEN }>(platform, key, group),)*
                    _ => vec![*key; group.len()],
                }
            };
        }
        for (chunk, value) in group.iter().zip(dispatch!(1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16)) {
            values[chunk.position] = partial_block(platform, value, chunk);
        }
    }
    values
}

/// Compresses the first `BYTES` of chunks of one shape.
fn full_blocks<const BYTES: usize>(
    platform: Platform,
    key: &ContextKey,
    chunks: &[Chunk<'_>],
) -> Vec<ChainingValue> {
    let shape = chunks[0].shape;
    let inputs: Vec<&[u8; BYTES]> = chunks.iter().map(|it| &it.bytes.as_chunks().0[0]).collect();
    let mut values = vec![[0; OUT_LEN]; chunks.len()];
    platform.hash_many(
        &inputs,
        &words_from_le_bytes_32(key),
        shape.counter.into(),
        IncrementCounter::No,
        DERIVE_KEY_MATERIAL,
        CHUNK_START,
        if shape.has_partial_block { 0 } else { shape.end_flags },
        values.as_flattened_mut(),
    );
    values
}

/// Compresses what is left of a chunk after its full blocks.
fn partial_block(platform: Platform, value: ChainingValue, chunk: &Chunk<'_>) -> ChainingValue {
    let (shape, (_, rest)) = (chunk.shape, chunk.bytes.as_chunks::<BLOCK_LEN>());
    if rest.is_empty() {
        return value;
    }
    let (mut words, mut block) = (words_from_le_bytes_32(&value), [0; BLOCK_LEN]);
    block[..rest.len()].copy_from_slice(rest);
    let start = if shape.full_blocks == 0 { CHUNK_START } else { 0 };
    let flags = DERIVE_KEY_MATERIAL | start | shape.end_flags;
    platform.compress_in_place(&mut words, &block, rest.len() as u8, shape.counter.into(), flags);
    le_bytes_from_words_32(&words)
}

#[cfg(test)]
mod tests {
    use super::*;
    use blake3::hazmat::hash_derive_key_context;

    fn assert_equals_blake3(lengths: impl Iterator<Item = usize>) {
        let mut random = Hasher::new().finalize_xof();
        let mut messages: Vec<_> = lengths.map(|length| vec![0; length]).collect();
        messages.iter_mut().for_each(|message| random.fill(message));
        let messages: Vec<_> = messages.iter().map(Vec::as_slice).collect();
        let expected = messages.iter().map(|message| Hash(blake3::derive_key("tag", message)));
        let hashes = hash_all(&hash_derive_key_context("tag"), &messages);
        assert_eq!(hashes, expected.collect::<Vec<_>>());
    }

    #[test]
    fn messages_of_every_length_in_mixed_order_get_their_blake3_hash() {
        const PRIME: usize = 5_003;
        const { assert!(PRIME > MAX_MESSAGE) };
        assert_equals_blake3((0..PRIME).map(|n| n * 1_237 % PRIME));
    }

    #[test]
    fn values_are_hashed_in_order_across_batches() {
        let lengths = (0..3 * BATCH_MESSAGES).chain([BATCH_BYTES, 7]);
        let values: Vec<_> = lengths.map(|length| vec![7_u8; length]).collect();
        let expected = values.iter().map(|it| crate::TaggedHasher::new("tag").with(it).finish());
        let hashes = hash_values(&hash_derive_key_context("tag"), values.iter());
        assert_eq!(hashes, expected.collect::<Vec<_>>());
    }

    #[test]
    fn any_number_of_lanes_may_be_filled() {
        for count in 0..=33 {
            for length in [1, BLOCK_LEN, 630, CHUNK_LEN, CHUNK_LEN + 1, MAX_MESSAGE] {
                assert_equals_blake3(std::iter::repeat_n(length, count));
            }
        }
    }
}
