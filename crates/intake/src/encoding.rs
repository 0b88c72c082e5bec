//! Bounded decompression.

use crate::{MAX_DECODED_BYTES, Rejection};
use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use std::io::Read;
use zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer};

/// A supported `Content-Encoding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// No compression.
    Identity,
    /// One or more gzip members.
    Gzip,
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
            "zstd" => Some(Self::Zstd),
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

fn unzstd(body: &[u8]) -> Result<Vec<u8>, Rejection> {
    let invalid = |why: &str| Rejection::Malformed(format!("the body is not valid zstd: {why}"));
    let failed = |code| invalid(zstd_safe::get_error_name(code));
    let mut context = DCtx::create();
    context.set_parameter(DParameter::WindowLogMax(MAX_DECODED_BYTES.ilog2())).map_err(failed)?;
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
