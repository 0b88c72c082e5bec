//! One block: a header, the compressed frames, and optionally a checkpoint certificate.

use super::{
    BlockEncoder, BlockInfo, CERTIFICATE_MAGIC, Decoded, HEADER_MAGIC, PREFIX, SegmentError,
    body::{self, BlockVersion, compress, compress_predicted, decompress, split_off_end},
    checked, damaged,
    envelopes::Check,
    narrow, parse_prefix,
    payloads::{SplitFrame, StoredPayload},
    predictor::{Direction, transform},
    skippable, with_checksum,
};
use crate::{Frame, MAX_FRAME};
use borsh::{BorshDeserialize, BorshSerialize};
use bytes::Bytes;
use cretoai_types::{CheckpointCertificate, Sequence, decode, encode};

const MAX_HEADER: usize = 16 << 10;
/// A record frame and its first vertex share a block, whatever their size.
const MAX_FRAMES: usize = 2 * MAX_FRAME + 64;
const MAX_BODY: usize = MAX_FRAMES + (64 << 10);
/// The largest block, in bytes.
pub const MAX_BLOCK: usize = PREFIX + MAX_HEADER + MAX_BODY + MAX_FRAME;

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
    version: BlockVersion,
    pub(super) info: BlockInfo,
    /// The length of the frames, with their envelopes restored.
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
        if let Some(&version) = content.first()
            && decode::<BlockVersion>(&[version]).is_err()
        {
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

    fn decompress(&self, body: &[u8], offset: u64) -> Result<Bytes, SegmentError> {
        self.body.check(body, "body", offset)?;
        decompress(self.version, body, self.frame_bytes as usize, offset)
    }

    /// Decodes the body, and checks that this header describes it.
    pub(super) fn frames(
        &self,
        body: &[u8],
        offset: u64,
    ) -> Result<Vec<SplitFrame<StoredPayload>>, SegmentError> {
        self.body.check(body, "body", offset)?;
        let mut frames = body::parse(self.version, body, self.frame_bytes as usize, offset)?;
        if self.is_whole() {
            transform(Direction::Decode, self.info.domain, &mut frames);
        }
        let described = self.describe(&frames).map_err(|error| damaged(offset, error))?;
        if described.as_ref() != Some(&self.info) {
            return Err(damaged(offset, "the block's header does not describe its frames"));
        }
        Ok(frames)
    }

    /// The header that these frames should have.
    fn describe(
        &self,
        frames: &[SplitFrame<StoredPayload>],
    ) -> Result<Option<BlockInfo>, SegmentError> {
        let claimed = &self.info;
        let mut block: Option<BlockInfo> = None;
        for group in frames.chunk_by(|_, next| !matches!(next.frame, Frame::Record(_))) {
            let (mut info, vertices) = match group {
                [SplitFrame { frame: Frame::Record(record), .. }, vertices @ ..] => {
                    (BlockInfo::of_record(claimed.domain, record)?, vertices)
                }
                _ if claimed.starts_record() => return Ok(None),
                _ => {
                    let (skipped, empty) = (claimed.skipped, claimed.continuation());
                    let remaining = claimed.remaining.saturating_add(claimed.vertices);
                    (BlockInfo { skipped, remaining, ..empty }, group)
                }
            };
            for vertex in vertices {
                info.add_vertex(&vertex.frame)?;
                info.payloads += vertex.payloads.len() as u64;
            }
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
    /// Encodes the frames that `info` describes, in a version up to `newest`.
    pub(super) fn encode(
        newest: BlockVersion,
        check: Check,
        mut info: BlockInfo,
        mut frames: Vec<Frame>,
        certificate: Option<&CheckpointCertificate>,
    ) -> Result<Self, SegmentError> {
        if certificate.is_some_and(|it| !info.ends_record() || !certifies(it, &info)) {
            return Err(info.out_of_order());
        }
        info.certified = certificate.is_some();
        if info.starts_record() && info.ends_record() {
            let mut split: Vec<_> = frames.into_iter().map(SplitFrame::new).collect();
            transform(Direction::Encode, info.domain, &mut split);
            frames = split.into_iter().map(SplitFrame::join).collect();
        }
        let plain = Bytes::from(Frame::concat(&frames)?);
        let predicted =
            if newest == BlockVersion::V2 { compress_predicted(&plain, check)? } else { None };
        let (version, body) = match predicted {
            Some(body) => (BlockVersion::V2, body),
            None => (BlockVersion::V1, compress(&plain)?),
        };
        let certificate = certificate.map(|it| skippable(CERTIFICATE_MAGIC, &encode(it)));
        let certificate = certificate.transpose()?.unwrap_or_default();
        let header = Header {
            version,
            info,
            frame_bytes: narrow(plain.len())?,
            body: Part::of(&body)?,
            certificate: Part::of(&certificate)?,
        };
        Self::assemble(header, &body, &certificate)
    }

    fn assemble(header: Header, body: &[u8], certificate: &[u8]) -> Result<Self, SegmentError> {
        let encoded = with_checksum(encode(&header));
        if !header.is_valid() || encoded.len() > MAX_HEADER {
            let reason = format!("record {} exceeds the limits of a block", header.info.first);
            return Err(SegmentError::Invalid(reason));
        }
        let bytes = [skippable(HEADER_MAGIC, &encoded)?.as_slice(), body, certificate].concat();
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

    /// The version of the body.
    #[must_use]
    pub const fn version(&self) -> BlockVersion {
        self.header.version
    }

    /// The block as an encoder for `version` writes it. Its frames stay the same, byte for byte.
    ///
    /// # Errors
    /// The body cannot be decompressed.
    pub fn transcode(self, version: BlockVersion) -> Result<Self, SegmentError> {
        if version == self.version() {
            return Ok(self);
        }
        let (body, certificate) = self.parts();
        let plain = self.header.decompress(body, self.offset)?;
        let body = match version {
            BlockVersion::V1 => Some(compress(&plain)?),
            BlockVersion::V2 => compress_predicted(&plain, Check::ByEncoder)?,
        };
        let Some(body) = body else { return Ok(self) };
        let header = Header { version, body: Part::of(&body)?, ..self.header.clone() };
        Self::assemble(header, &body, certificate)
    }

    /// Transcodes the block if its version is above `newest`.
    ///
    /// # Errors
    /// As for [`Self::transcode`].
    pub fn downgrade(self, newest: BlockVersion) -> Result<Self, SegmentError> {
        if self.version() > newest { self.transcode(newest) } else { Ok(self) }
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

    /// The length of the decoded frames. Decoding fails if the header understates it.
    #[must_use]
    pub const fn decompressed_len(&self) -> usize {
        self.header.frame_bytes as usize
    }

    /// All frames, with the certificate last.
    ///
    /// # Errors
    /// The block cannot be decoded, or its header does not describe its frames.
    pub fn frames(&self) -> Result<Vec<Frame>, SegmentError> {
        let split = self.header.frames(self.parts().0, self.offset)?;
        let mut frames: Vec<_> = split.into_iter().map(SplitFrame::into_frame).collect();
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
        Self::encode(
            self.version(),
            Check::ByEncoder,
            info.clone(),
            self.frames()?,
            Some(certificate),
        )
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
        let mut encoder = BlockEncoder::new(self.version());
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
