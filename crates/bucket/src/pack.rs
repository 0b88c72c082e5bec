//! Compression of objects: one zstd frame each.

/// Fast, and within a few percent of the slower levels for signed data.
const LEVEL: i32 = 3;

/// Compresses.
pub(crate) fn pack(data: &[u8]) -> Result<Vec<u8>, String> {
    let mut packed = vec![0; zstd_safe::compress_bound(data.len())];
    let length = zstd_safe::compress(packed.as_mut_slice(), data, LEVEL)
        .map_err(zstd_safe::get_error_name)?;
    packed.truncate(length);
    Ok(packed)
}

/// The most bytes to which so many are packed.
pub(crate) fn most_packed(length: usize) -> u64 {
    zstd_safe::compress_bound(length) as u64
}

/// Returns the length that a frame's header states, unless it exceeds `limit`.
pub(crate) fn stated_length(packed: &[u8], limit: usize) -> Result<usize, String> {
    match zstd_safe::get_frame_content_size(packed) {
        Ok(Some(length)) if length <= limit as u64 => Ok(length as usize),
        _ => Err("its header states no valid length".to_owned()),
    }
}

/// Unpacks what has `length` bytes, and takes no more memory than that.
pub(crate) fn unpack(packed: &[u8], length: usize) -> Result<Vec<u8>, String> {
    let mut data = vec![0; length];
    let found =
        zstd_safe::decompress(data.as_mut_slice(), packed).map_err(zstd_safe::get_error_name)?;
    if found != length {
        return Err(format!("it has {found} bytes, and {length} were written"));
    }
    Ok(data)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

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
