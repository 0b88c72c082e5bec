//! Compresses the frames of a block.

use super::{
    SegmentError, damaged,
    envelopes::{self, Check},
    packed,
    payloads::{self, SplitFrame, StoredPayload},
};
use borsh::{BorshDeserialize, BorshSerialize};
use bytes::Bytes;
use cretoai_types::PROTOCOL_3;

/// The encoding of a block's body.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, BorshSerialize, BorshDeserialize,
)]
#[borsh(use_discriminant = true)]
pub enum BlockVersion {
    /// Payloads are stored as they are.
    #[default]
    V1 = 1,
    /// The envelopes of entries are predicted. A block without any keeps version 1.
    V2 = 2,
}

impl BlockVersion {
    /// The newest version that all nodes and backup readers of a protocol version can decode.
    #[must_use]
    pub const fn of_protocol(protocol: u32) -> Self {
        if protocol >= PROTOCOL_3 { Self::V2 } else { Self::V1 }
    }
}

/// A body of this size comes from a busy chain, where sealing competes with clients.
const LARGE_BODY: usize = 64 << 10;
/// The number and size of the samples that tell whether such a body compresses.
const SAMPLES: usize = 8;
const SAMPLE_BYTES: usize = 512;
/// A zstd level that finds only long repetitions, at almost the speed of a copy.
const SKIMMING: i32 = -64;

/// The zstd level for a body. On a large one, level 1 is several times faster than the default, and
/// entries get no larger. Encrypted or compressed payloads are not worth even that.
fn level(body: &[u8]) -> i32 {
    if body.len() < LARGE_BODY {
        return 3;
    }
    let parts = body.chunks_exact(body.len() / SAMPLES);
    // The ends of a body are a record and outcomes, which compress whatever the payloads are.
    let halves = parts.map(|part| part.split_at(part.len() / 2).0);
    let samples: Vec<&[u8]> = halves.map(|half| split_off_end(half, SAMPLE_BYTES).1).collect();
    let (sample, mut output) = (samples.concat(), [0; 2 * SAMPLES * SAMPLE_BYTES]);
    let length = zstd_safe::compress(output.as_mut_slice(), &sample, 1).unwrap_or_default();
    if length < sample.len() - sample.len() / 16 { 1 } else { SKIMMING }
}

/// Encodes a body of version 1, or one section of version 2.
pub(super) fn compress(plain: &[u8]) -> Result<Vec<u8>, SegmentError> {
    let mut body = vec![0; zstd_safe::compress_bound(plain.len())];
    let length = zstd_safe::compress(body.as_mut_slice(), plain, level(plain))
        .map_err(|code| SegmentError::Invalid(zstd_safe::get_error_name(code).to_owned()))?;
    body.truncate(length);
    Ok(body)
}

/// Encodes a body of version 2, unless the frames have no predictable envelope. The result may
/// replace the only copy of the frames, so it must pass a check.
pub(super) fn compress_predicted(
    plain: &Bytes,
    check: Check,
) -> Result<Option<Vec<u8>>, SegmentError> {
    let Some(sections) = envelopes::pack(plain, check) else { return Ok(None) };
    let frames = sections.iter().map(|section| compress(section));
    let body = frames.collect::<Result<Vec<_>, _>>()?.concat();
    if check == Check::ByEncoder
        && !decompress(BlockVersion::V2, &body, plain.len(), 0).is_ok_and(|read| read == *plain)
    {
        return Err(SegmentError::Invalid("a new block does not decode to its frames".to_owned()));
    }
    Ok(Some(body))
}

/// The decompressed size that the zstd frames of a body declare.
fn declared_size(mut body: &[u8]) -> Option<usize> {
    let mut total = 0_usize;
    while !body.is_empty() {
        let size = zstd_safe::get_frame_content_size(body).ok()??;
        total = total.checked_add(size.try_into().ok()?)?;
        body = body.get(zstd_safe::find_frame_compressed_size(body).ok()?..)?;
    }
    Some(total)
}

/// Undoes the compression of a body, whose frames have `length` bytes. In version 2 the result is
/// the sections, which are shorter.
fn inflate(body: &[u8], length: usize, offset: u64) -> Result<Bytes, SegmentError> {
    #[cfg(feature = "counters")]
    crate::counters::DECOMPRESSIONS.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    // The sections take half of `length`, and shrinking a buffer of that size would copy them.
    let mut bytes = vec![0; declared_size(body).map_or(length, |size| size.min(length))];
    let written = zstd_safe::decompress(bytes.as_mut_slice(), body)
        .map_err(|code| damaged(offset, zstd_safe::get_error_name(code)))?;
    bytes.truncate(written);
    bytes.shrink_to_fit();
    Ok(bytes.into())
}

fn restore(
    version: BlockVersion,
    inflated: Bytes,
    length: usize,
    offset: u64,
) -> Result<Bytes, SegmentError> {
    let plain = match version {
        BlockVersion::V1 => (inflated.len() == length).then_some(inflated),
        BlockVersion::V2 => envelopes::unpack(&inflated, length).map(Bytes::from),
    };
    plain.ok_or_else(|| damaged(offset, "the block's body is malformed"))
}

/// Restores exactly `length` bytes of frames from the body of the block at `offset`.
pub(super) fn decompress(
    version: BlockVersion,
    body: &[u8],
    length: usize,
    offset: u64,
) -> Result<Bytes, SegmentError> {
    restore(version, inflate(body, length, offset)?, length, offset)
}

/// Returns the frames that [`decompress`] restores, but leaves their envelopes packed.
pub(super) fn parse(
    version: BlockVersion,
    body: &[u8],
    length: usize,
    offset: u64,
) -> Result<Vec<SplitFrame<StoredPayload>>, SegmentError> {
    let inflated = inflate(body, length, offset)?;
    if version == BlockVersion::V2
        && let Some(frames) = packed::parse(&inflated, length)
    {
        return Ok(frames);
    }
    payloads::parse(&restore(version, inflated, length, offset)?, |_, _| {})
        .ok_or_else(|| damaged(offset, "the block has a malformed frame"))
}

pub(super) fn split_off_end(bytes: &[u8], length: usize) -> (&[u8], &[u8]) {
    bytes.split_at(bytes.len().saturating_sub(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_body_that_is_random_throughout_is_skimmed() {
        let mut random = vec![0; 2 * LARGE_BODY];
        blake3::Hasher::new().finalize_xof().fill(&mut random);
        let hexadecimal: Vec<u8> = random.iter().map(|byte| b'a' + byte % 16).collect();
        let mixed = [random.clone(), b"text".repeat(LARGE_BODY / 8)].concat();
        let with_outcomes = [random.clone(), vec![0; SAMPLE_BYTES]].concat();
        assert_eq!(level(&with_outcomes), SKIMMING);
        let small = random.iter().copied().take(LARGE_BODY - 1).collect();
        assert_eq!([random, hexadecimal, mixed, small].map(|it| level(&it)), [SKIMMING, 1, 1, 3]);
    }
}
