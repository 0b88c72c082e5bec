//! One block: a header, a zstd frame with the frames, and optionally a checkpoint certificate.

use super::{
    BlockEncoder, BlockInfo, CERTIFICATE_MAGIC, Decoded, HEADER_MAGIC, PREFIX, SegmentError,
    checked, damaged, narrow, parse_prefix,
    predictor::{Direction, transform},
    skippable, with_checksum,
};
use crate::{Frame, Frames, MAX_FRAME};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{CheckpointCertificate, Sequence, decode, encode};

const VERSION: u8 = 1;
const MAX_HEADER: usize = 16 << 10;
/// A record frame and its first vertex share a block, whatever their size.
const MAX_FRAMES: usize = 2 * MAX_FRAME + 64;
const MAX_BODY: usize = MAX_FRAMES + (64 << 10);
/// The largest block, in bytes.
pub const MAX_BLOCK: usize = PREFIX + MAX_HEADER + MAX_BODY + MAX_FRAME;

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

/// The length and CRC-32 of a part of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
struct Part {
    length: u32,
    checksum: u32,
}

impl Part {
    fn of(bytes: &[u8]) -> Result<Self, SegmentError> {
        Ok(Self { length: narrow(bytes.len())?, checksum: crc32fast::hash(bytes) })
    }

    fn check(self, bytes: &[u8], name: &str, offset: u64) -> Result<(), SegmentError> {
        if Self::of(bytes)? == self {
            return Ok(());
        }
        Err(damaged(offset, format!("the block's {name} fails its checksum")))
    }
}

/// The content of a block's first skippable frame.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub(super) struct Header {
    version: u8,
    pub(super) info: BlockInfo,
    /// The length of the decompressed body.
    frame_bytes: u32,
    body: Part,
    certificate: Part,
}

impl Header {
    /// The length of the header that follows this prefix.
    pub(super) fn length(prefix: [u8; PREFIX], offset: u64) -> Result<usize, SegmentError> {
        match parse_prefix(prefix) {
            (HEADER_MAGIC, length) if length <= MAX_HEADER => Ok(length),
            _ => Err(damaged(offset, "no block starts here")),
        }
    }

    pub(super) fn parse(bytes: &[u8], offset: u64) -> Result<Self, SegmentError> {
        let content = checked(bytes)
            .ok_or_else(|| damaged(offset, "the block's header fails its checksum"))?;
        if let Some(version) = content.first().filter(|version| **version != VERSION) {
            let reason = format!("block format {version} is not supported; use a newer release");
            return Err(SegmentError::Invalid(reason));
        }
        let header: Self = decode(content).map_err(|error| damaged(offset, error))?;
        if !header.is_valid() {
            return Err(damaged(offset, "the block's header is inconsistent"));
        }
        Ok(header)
    }

    fn is_valid(&self) -> bool {
        let info = &self.info;
        let is_one_record = (info.first, info.first_time_ms) == (info.last, info.last_time_ms);
        self.frame_bytes as usize <= MAX_FRAMES
            && self.body_bytes() <= MAX_BODY
            && self.certificate_bytes() <= MAX_FRAME
            && info.certified == (self.certificate_bytes() > 0)
            && (info.ends_record() || !info.certified)
            && Sequence(0) < info.first
            && info.first <= info.last
            && info.last < Sequence(u64::MAX)
            && (self.is_whole() || (is_one_record && info.vertices > 0))
    }

    const fn is_whole(&self) -> bool {
        self.info.starts_record() && self.info.ends_record()
    }

    pub(super) const fn body_bytes(&self) -> usize {
        self.body.length as usize
    }

    pub(super) const fn certificate_bytes(&self) -> usize {
        self.certificate.length as usize
    }

    /// Decodes the body, and checks that this header describes it.
    pub(super) fn frames(&self, body: &[u8], offset: u64) -> Result<Vec<Frame>, SegmentError> {
        self.body.check(body, "body", offset)?;
        let mut bytes = vec![0; self.frame_bytes as usize];
        let length = zstd_safe::decompress(bytes.as_mut_slice(), body)
            .map_err(|code| damaged(offset, zstd_safe::get_error_name(code)))?;
        let frames = Frames::of(&bytes).collect::<Result<Vec<_>, _>>();
        let mut frames = frames.map_err(|error| damaged(offset, error))?;
        if self.is_whole() {
            transform(Direction::Decode, self.info.domain, &mut frames);
        }
        let described = self.describe(&frames).map_err(|error| damaged(offset, error))?;
        if length != bytes.len() || described.as_ref() != Some(&self.info) {
            return Err(damaged(offset, "the block's header does not describe its frames"));
        }
        Ok(frames)
    }

    /// The header that these frames should have.
    fn describe(&self, frames: &[Frame]) -> Result<Option<BlockInfo>, SegmentError> {
        let claimed = &self.info;
        let mut block: Option<BlockInfo> = None;
        for group in frames.chunk_by(|_, next| !matches!(next, Frame::Record(_))) {
            let (mut info, vertices) = match group {
                [Frame::Record(record), vertices @ ..] => {
                    (BlockInfo::of_record(claimed.domain, record)?, vertices)
                }
                _ if claimed.starts_record() => return Ok(None),
                _ => {
                    let (skipped, empty) = (claimed.skipped, claimed.continuation());
                    let remaining = claimed.remaining.saturating_add(claimed.vertices);
                    (BlockInfo { skipped, remaining, ..empty }, group)
                }
            };
            vertices.iter().try_for_each(|frame| info.add_vertex(frame))?;
            match &mut block {
                Some(block) if self.is_whole() && block.ends_record() && info.ends_record() => {
                    block.check_followed_by(&info)?;
                    block.add_records(&info);
                }
                Some(_) => return Ok(None),
                None => block = Some(info),
            }
        }
        Ok(block.map(|block| BlockInfo { certified: claimed.certified, ..block }))
    }

    /// Decodes the bytes after the body.
    pub(super) fn certificate(
        &self,
        bytes: &[u8],
        offset: u64,
    ) -> Result<Option<CheckpointCertificate>, SegmentError> {
        self.certificate.check(bytes, "certificate", offset)?;
        if !self.info.certified {
            return Ok(None);
        }
        let (_, content) = bytes
            .split_first_chunk::<PREFIX>()
            .filter(|(prefix, rest)| parse_prefix(**prefix) == (CERTIFICATE_MAGIC, rest.len()))
            .ok_or_else(|| damaged(offset, "the block's certificate is malformed"))?;
        let certificate = decode(content).map_err(|error| damaged(offset, error))?;
        if !certifies(&certificate, &self.info) {
            return Err(damaged(offset, "the block's certificate is for another record"));
        }
        Ok(Some(certificate))
    }
}

fn certifies(certificate: &CheckpointCertificate, info: &BlockInfo) -> bool {
    (certificate.state.sequence, certificate.state.chain_hash) == (info.last, info.chain_hash)
}

/// An encoded block whose checksums match. It can be copied into any segment that it continues.
#[derive(Clone, Debug)]
pub struct Block {
    header: Header,
    bytes: Vec<u8>,
    /// Where it was read, for error messages.
    offset: u64,
}

impl Block {
    /// Encodes the frames that `info` describes.
    pub(super) fn encode(
        mut info: BlockInfo,
        mut frames: Vec<Frame>,
        certificate: Option<&CheckpointCertificate>,
    ) -> Result<Self, SegmentError> {
        if certificate.is_some_and(|it| !info.ends_record() || !certifies(it, &info)) {
            return Err(info.out_of_order());
        }
        info.certified = certificate.is_some();
        if info.starts_record() && info.ends_record() {
            transform(Direction::Encode, info.domain, &mut frames);
        }
        let plain = Frame::concat(&frames)?;
        let mut body = vec![0; zstd_safe::compress_bound(plain.len())];
        let length = zstd_safe::compress(body.as_mut_slice(), &plain, level(&plain))
            .map_err(|code| SegmentError::Invalid(zstd_safe::get_error_name(code).to_owned()))?;
        body.truncate(length);
        let certificate = certificate.map(|it| skippable(CERTIFICATE_MAGIC, &encode(it)));
        let certificate = certificate.transpose()?.unwrap_or_default();
        let header = Header {
            version: VERSION,
            info,
            frame_bytes: narrow(plain.len())?,
            body: Part::of(&body)?,
            certificate: Part::of(&certificate)?,
        };
        let encoded = with_checksum(encode(&header));
        if !header.is_valid() || encoded.len() > MAX_HEADER {
            let reason = format!("record {} exceeds the limits of a block", header.info.first);
            return Err(SegmentError::Invalid(reason));
        }
        let bytes = [skippable(HEADER_MAGIC, &encoded)?, body, certificate].concat();
        Ok(Self { header, bytes, offset: 0 })
    }

    /// Checks the checksums of `bytes`, which begin with `header`.
    pub(super) fn new(header: Header, bytes: Vec<u8>, offset: u64) -> Result<Self, SegmentError> {
        let block = Self { header, bytes, offset };
        let (body, certificate) = block.parts();
        block.header.body.check(body, "body", offset)?;
        block.header.certificate.check(certificate, "certificate", offset)?;
        Ok(block)
    }

    fn parts(&self) -> (&[u8], &[u8]) {
        let (rest, certificate) = split_off_end(&self.bytes, self.header.certificate_bytes());
        (split_off_end(rest, self.header.body_bytes()).1, certificate)
    }

    /// The header. It is only a claim until [`Replay::take_block`](crate::Replay::take_block) has
    /// accepted the block.
    #[must_use]
    pub const fn info(&self) -> &BlockInfo {
        &self.header.info
    }

    /// The encoding.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Whether `bytes` start as a block does.
    #[must_use]
    pub fn has_magic(bytes: &[u8]) -> bool {
        bytes.starts_with(&HEADER_MAGIC.to_le_bytes())
    }

    /// The length of the decompressed body. Decoding fails if the header understates it.
    #[must_use]
    pub const fn decompressed_len(&self) -> usize {
        self.header.frame_bytes as usize
    }

    /// All frames, with the certificate last.
    ///
    /// # Errors
    /// The block cannot be decoded, or its header does not describe its frames.
    pub fn frames(&self) -> Result<Vec<Frame>, SegmentError> {
        let mut frames = self.header.frames(self.parts().0, self.offset)?;
        frames.extend(self.certificate()?.map(|it| Frame::Checkpoint(Box::new(it))));
        Ok(frames)
    }

    /// The certificate of the last record, if the block has one. Its signatures are not checked.
    ///
    /// # Errors
    /// The certificate cannot be decoded.
    pub fn certificate(&self) -> Result<Option<CheckpointCertificate>, SegmentError> {
        self.header.certificate(self.parts().1, self.offset)
    }

    /// The records and vertices, arranged for lookups.
    ///
    /// # Errors
    /// As for [`Self::frames`].
    pub fn decode(&self) -> Result<Decoded, SegmentError> {
        Ok(Decoded::new(self.info().clone(), self.header.frames(self.parts().0, self.offset)?))
    }

    /// Adds the certificate of the last record, if the block lacks it and `certificates` has it.
    ///
    /// # Errors
    /// The block cannot be decoded.
    pub fn certified_by<'c>(
        self,
        certificates: impl IntoIterator<Item = &'c CheckpointCertificate>,
    ) -> Result<Self, SegmentError> {
        let info = self.info();
        let found = certificates.into_iter().find(|it| certifies(it, info));
        let Some(certificate) = found.filter(|_| info.ends_record() && !info.certified) else {
            return Ok(self);
        };
        let frames = self.header.frames(self.parts().0, self.offset)?;
        Self::encode(info.clone(), frames, Some(certificate))
    }

    /// The block without the records outside `first..=last`. One without any is unchanged.
    ///
    /// # Errors
    /// The block cannot be decoded, or has no record in that range.
    pub fn clip(self, first: Sequence, last: Sequence) -> Result<Self, SegmentError> {
        let info = self.info();
        if first <= info.first && info.last <= last {
            return Ok(self);
        }
        let mut encoder = BlockEncoder::default();
        let (mut sequence, mut blocks) = (info.first, Vec::new());
        for frame in self.frames()? {
            if let Frame::Record(record) = &frame {
                sequence = record.proposal.sequence;
            }
            if (first..=last).contains(&sequence) {
                blocks.extend(encoder.push(info.domain, frame)?);
            }
        }
        blocks.extend(encoder.flush()?);
        let invalid = || SegmentError::Invalid(format!("no block holds records {first} to {last}"));
        <[Self; 1]>::try_from(blocks).map(|[block]| block).map_err(|_| invalid())
    }
}

fn split_off_end(bytes: &[u8], length: usize) -> (&[u8], &[u8]) {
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
