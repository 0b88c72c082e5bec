//! A reader for RocksDB's log format, which the WAL and the MANIFEST share.
//!
//! A log is a sequence of 32 KiB blocks. A record is one or more fragments, each within a block and
//! with its own checksum. Unlike RocksDB's reader, this one reports offsets and resynchronises
//! after invalid bytes, so the caller can see what survived behind them.

use crc::{CRC_32_ISCSI, Crc, Table};

const BLOCK: usize = 32 * 1024;
/// Checksum (4 bytes), length (2) and type (1).
const HEADER: usize = 7;
const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

static CRC32C: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);

/// A record whose fragments all have valid checksums.
pub(crate) struct Record {
    pub(crate) data: Vec<u8>,
    /// The offset after its last byte.
    pub(crate) end: usize,
    /// Whether every byte of the log before it is valid.
    pub(crate) in_prefix: bool,
}

/// Iterates over the intact records of a log, in order.
pub(crate) fn records(log: &[u8]) -> impl Iterator<Item = Record> {
    let mut offset = 0;
    let mut in_prefix = true;
    std::iter::from_fn(move || {
        let mut partial: Option<Vec<u8>> = None;
        while offset < log.len() {
            let block_remaining = BLOCK - offset % BLOCK;
            if block_remaining < HEADER {
                offset += block_remaining;
                continue;
            }

            let Some((kind, data)) =
                fragment(log.get(offset..log.len().min(offset + block_remaining))?)
            else {
                offset += 1;
                in_prefix = false;
                partial = None;
                continue;
            };

            offset += HEADER + data.len();
            let begins = matches!(kind, FULL | FIRST);
            in_prefix &= begins == partial.is_none();
            if begins {
                partial = Some(Vec::new());
            }

            if let Some(partial) = &mut partial {
                partial.extend_from_slice(data);
            }

            if let Some(data) = partial.take_if(|_| matches!(kind, FULL | LAST)) {
                return Some(Record { data, end: offset, in_prefix });
            }
        }
        None
    })
}

/// Returns the type and the data of the fragment at the start of `bytes`, if it is valid.
fn fragment(bytes: &[u8]) -> Option<(u8, &[u8])> {
    let &[a, b, c, d, low, high, kind @ (FULL | FIRST | MIDDLE | LAST)] = bytes.first_chunk()?
    else {
        return None;
    };
    let checked = bytes.get(HEADER - 1..HEADER + usize::from(u16::from_le_bytes([low, high])))?;
    let masked = CRC32C.checksum(checked).rotate_right(15).wrapping_add(0xa282_ead8);
    (masked == u32::from_le_bytes([a, b, c, d])).then_some((kind, checked.get(1..)?))
}
