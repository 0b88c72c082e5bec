//! Compression of objects: one zstd frame each.
//!
//! Segment blocks are compressed already. An encrypted object of such blocks gets a raw frame
//! (RFC 8878, section 3.1.1), in which each byte of the content has a fixed offset, so that a
//! reader can fetch one block by a range. Every zstd decoder reads such a frame.

use std::ops::Range;

/// The compression level. It is fast, and within a few percent of the slower ones for signed data.
const LEVEL: i32 = 3;

/// The start of a raw frame: zstd's magic number, and descriptors of a content size of four bytes
/// and a window of 128 KiB. That size follows.
const RAW_MAGIC: [u8; 6] = [0x28, 0xb5, 0x2f, 0xfd, 0x80, 0x38];
const RAW_HEADER: u64 = RAW_MAGIC.len() as u64 + 4;
/// The content is cut into pieces of the largest size that zstd allows. Each has a header.
const PIECE: u64 = 128 << 10;
const PIECE_HEADER: u64 = 3;

/// Compresses data into one zstd frame.
pub(crate) fn pack(data: &[u8]) -> Result<Vec<u8>, String> {
    let mut packed = vec![0; zstd_safe::compress_bound(data.len())];
    let length = zstd_safe::compress(packed.as_mut_slice(), data, LEVEL)
        .map_err(zstd_safe::get_error_name)?;
    packed.truncate(length);
    Ok(packed)
}

/// Decompresses a frame that must have `length` bytes of content, and allocates no more than that.
pub(crate) fn unpack(packed: &[u8], length: usize) -> Result<Vec<u8>, String> {
    let mut data = vec![0; length];
    let actual =
        zstd_safe::decompress(data.as_mut_slice(), packed).map_err(zstd_safe::get_error_name)?;
    if actual != length {
        return Err(format!("it has {actual} bytes, and {length} were written"));
    }
    Ok(data)
}

/// Returns the largest size to which `length` bytes may be packed.
pub(crate) fn max_packed_size(length: usize) -> u64 {
    zstd_safe::compress_bound(length) as u64
}

/// Returns the length that a frame's header states, unless it exceeds `limit`.
pub(crate) fn stated_length(packed: &[u8], limit: usize) -> Result<usize, String> {
    match zstd_safe::get_frame_content_size(packed) {
        Ok(Some(length)) if length <= limit as u64 => Ok(length as usize),
        _ => Err("its header states no valid length".to_owned()),
    }
}

/// Puts data into a raw frame. Its capacity leaves room for encryption.
pub(crate) fn pack_raw(data: &[u8]) -> Result<Vec<u8>, String> {
    let size = u32::try_from(data.len()).ok().filter(|size| *size > 0);
    let size = size.ok_or("its size does not fit a raw frame")?;

    let capacity = raw_size(size.into()) + crate::format::key::ENCRYPTION_OVERHEAD;
    let mut frame = Vec::with_capacity(capacity as usize);
    frame.extend(RAW_MAGIC.into_iter().chain(size.to_le_bytes()));
    let mut pieces = data.chunks(PIECE as usize).peekable();
    while let Some(piece) = pieces.next() {
        // A header has the size from bit 3 on, the type 0 for raw, and a flag for the last piece.
        let header = (piece.len() as u32) << 3 | u32::from(pieces.peek().is_none());
        frame.extend_from_slice(&header.to_le_bytes()[..PIECE_HEADER as usize]);
        frame.extend_from_slice(piece);
    }
    Ok(frame)
}

/// Returns the size of the raw frame for `length` bytes of content.
pub const fn raw_size(length: u64) -> u64 {
    length.saturating_add(RAW_HEADER + PIECE_HEADER * length.div_ceil(PIECE))
}

/// Returns the ranges of a raw frame that hold a range of its content, in order.
pub fn raw_ranges(content: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    (content.start / PIECE..content.end.div_ceil(PIECE)).map(move |piece| {
        let headers = RAW_HEADER + PIECE_HEADER * (piece + 1);
        let start = content.start.max(piece * PIECE);
        let end = content.end.min((piece + 1) * PIECE);
        headers + start..headers + end
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn raw_frame_is_ordinary_zstd_and_has_its_content_at_known_places() {
        for length in [1, 999, PIECE - 1, PIECE, PIECE + 1, 3 * PIECE] {
            let data: Vec<u8> = (0..length).map(|offset| (offset % 251) as u8).collect();
            let frame = pack_raw(&data).unwrap();
            assert_eq!(frame.len() as u64, raw_size(length));
            assert!(raw_size(length) <= max_packed_size(data.len()), "it exceeds the read limit");
            assert_eq!(stated_length(&frame, usize::MAX), Ok(data.len()));
            assert_eq!(unpack(&frame, data.len()).unwrap(), data);
            for range in [0..length, length / 3..length / 2 + 1, length - 1..length] {
                let pieces =
                    raw_ranges(range.clone()).map(|at| &frame[at.start as usize..at.end as usize]);
                assert_eq!(
                    Vec::from_iter(pieces).concat(),
                    data[range.start as usize..range.end as usize]
                );
            }
        }
    }

    #[test]
    fn what_was_packed_is_unpacked_and_nothing_longer_or_shorter() {
        let data = b"the same again and again, ".repeat(100);
        let packed = pack(&data).unwrap();
        assert!(packed.len() < data.len() / 10);
        assert_eq!(unpack(&packed, data.len()).unwrap(), data);
        for wrong in [0, data.len() - 1, data.len() + 1] {
            assert!(unpack(&packed, wrong).is_err(), "{wrong}");
        }
        assert!(unpack(&packed[..packed.len() - 1], data.len()).is_err());
        assert!(unpack(&pack(&[]).unwrap(), 0).unwrap().is_empty());
    }
}
