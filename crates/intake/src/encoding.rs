//! Bounded decompression.

use crate::{MAX_DECODED_BYTES, Rejection};
use bytes::Bytes;
use flate2::{Decompress, FlushDecompress, Status, read::MultiGzDecoder};
use std::io::Read;
use zstd_safe::{DCtx, InBuffer, OutBuffer};

/// A supported `Content-Encoding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// No compression.
    Identity,
    /// One or more gzip members.
    Gzip,
    /// A zlib stream, or raw DEFLATE as some clients send it.
    Deflate,
    /// One or more Zstandard frames.
    Zstd,
}

impl Encoding {
    /// The encoding that a header value names, if it is supported.
    #[must_use]
    pub fn parse(value: &str) -> Option<Self> {
        match value.trim().to_ascii_lowercase().as_str() {
            "" | "identity" => Some(Self::Identity),
            "gzip" | "x-gzip" => Some(Self::Gzip),
            "deflate" => Some(Self::Deflate),
            "zstd" => Some(Self::Zstd),
            _ => None,
        }
    }

    /// The compression whose magic number is at the start of `bytes`.
    #[must_use]
    pub const fn detect(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [0x1f, 0x8b, 8, 0..32, ..] => Some(Self::Gzip),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Some(Self::Zstd),
            _ => None,
        }
    }

    /// Decompresses a body.
    ///
    /// # Errors
    /// The body is corrupt, or expands beyond [`MAX_DECODED_BYTES`].
    pub fn decode(self, body: Bytes) -> Result<Bytes, Rejection> {
        let mut decoded = match self {
            Self::Identity => return Ok(body),
            _ if body.is_empty() => return Ok(body),
            Self::Gzip => gunzip(&body)?,
            Self::Deflate => match inflate(&body, true) {
                Err(Rejection::Malformed(_)) => inflate(&body, false)?,
                zlib => zlib?,
            },
            Self::Zstd => unzstd(&body)?,
        };
        decoded.shrink_to_fit();
        Ok(decoded.into())
    }
}

fn gunzip(body: &[u8]) -> Result<Vec<u8>, Rejection> {
    let mut decoded = Vec::new();
    MultiGzDecoder::new(body)
        .take(MAX_DECODED_BYTES as u64 + 1)
        .read_to_end(&mut decoded)
        .map_err(|e| Rejection::Malformed(format!("the body is not valid gzip: {e}")))?;
    if decoded.len() > MAX_DECODED_BYTES { Err(Rejection::TooLarge) } else { Ok(decoded) }
}

fn inflate(body: &[u8], has_header: bool) -> Result<Vec<u8>, Rejection> {
    let (mut stream, mut decoded) = (Decompress::new(has_header), Vec::new());
    loop {
        decoded.reserve_exact(decoded.len().clamp(4 << 10, 1 << 20));
        let rest = &body[stream.total_in() as usize..];
        match stream.decompress_vec(rest, &mut decoded, FlushDecompress::None) {
            _ if decoded.len() > MAX_DECODED_BYTES => return Err(Rejection::TooLarge),
            Ok(Status::Ok) => {}
            Ok(Status::StreamEnd) if stream.total_in() == body.len() as u64 => return Ok(decoded),
            _ => {
                return Err(Rejection::Malformed(
                    "the body is not one complete deflate stream".into(),
                ));
            }
        }
    }
}

/// Words an error of zstd's decoder, whose default limit for a window is 128 MiB.
#[must_use]
pub fn zstd_error(code: usize) -> String {
    match zstd_safe::get_error_name(code) {
        "Frame requires too much memory for decoding" => {
            "its window exceeds 128 MiB; decompress it, or compress it with at most --long=27"
                .into()
        }
        name => name.into(),
    }
}

fn unzstd(body: &[u8]) -> Result<Vec<u8>, Rejection> {
    let invalid = |why: &str| Rejection::Malformed(format!("the body is not valid zstd: {why}"));
    let failed = |code| invalid(&zstd_error(code));
    // Only as much of a window takes memory as the decoded bytes fill.
    let mut context = DCtx::create();
    let (mut input, mut chunk) = (InBuffer::around(body), vec![0; DCtx::out_size()]);
    let mut decoded = Vec::new();
    loop {
        let mut output = OutBuffer::around(chunk.as_mut_slice());
        let expected = context.decompress_stream(&mut output, &mut input).map_err(failed)?;
        let written = output.pos();
        if decoded.len() + written > MAX_DECODED_BYTES {
            return Err(Rejection::TooLarge);
        }
        decoded.extend_from_slice(&chunk[..written]);
        match (input.pos() == body.len(), expected) {
            (true, 0) => return Ok(decoded),
            (true, _) if written == 0 => return Err(invalid("it is truncated")),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use flate2::{Compression, write::GzEncoder};
    use std::io::Write;

    fn compress(encoding: Encoding, data: &[u8]) -> Vec<u8> {
        if encoding == Encoding::Gzip {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(data).unwrap();
            return encoder.finish().unwrap();
        }
        let mut frame = vec![0; zstd_safe::compress_bound(data.len())];
        let size = zstd_safe::compress(frame.as_mut_slice(), data, 1).unwrap();
        frame.truncate(size);
        frame
    }

    #[test]
    fn deflate_decodes_with_or_without_its_header_but_only_if_complete() {
        let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&[b'x'; 20_000]).unwrap();
        let zlib = Bytes::from(encoder.finish().unwrap());
        for body in [zlib.slice(2..zlib.len() - 4), zlib] {
            assert_eq!(Encoding::Deflate.decode(body.clone()).unwrap(), [b'x'; 20_000][..]);
            assert!(
                (1..body.len()).all(|end| Encoding::Deflate.decode(body.slice(..end)).is_err())
            );
            assert!(Encoding::Deflate.decode(body.repeat(2).into()).is_err());
        }
    }

    #[test]
    fn zstd_window_has_a_stated_limit() {
        // The frame has no content size, a window of 2^`log` bytes, and one raw block.
        let frame = |log: u8| vec![0x28, 0xb5, 0x2f, 0xfd, 0, (log - 10) << 3, 9, 0, 0, b'x'];
        assert_eq!(Encoding::Zstd.decode(frame(27).into()).unwrap(), "x");
        let refusal = Encoding::Zstd.decode(frame(28).into()).unwrap_err().to_string();
        assert!(refusal.contains("exceeds 128 MiB"), "{refusal}");
    }

    #[test]
    fn concatenated_frames_decode_and_truncated_or_oversized_bodies_are_rejected() {
        for encoding in [Encoding::Gzip, Encoding::Zstd] {
            let frame = compress(encoding, &vec![b'x'; 1 << 20]);
            let decode = |body: Vec<u8>| encoding.decode(body.into()).map(|body| body.len());
            assert_eq!(decode(frame.repeat(2)), Ok(2 << 20));
            assert_eq!(decode(frame.repeat(33)), Err(Rejection::TooLarge));
            let truncated = frame[..frame.len() - 3].to_vec();
            assert!(matches!(decode(truncated), Err(Rejection::Malformed(_))));
        }
    }
}
