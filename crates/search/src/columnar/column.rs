//! One column, while it grows and after it is read.
//!
//! Its block has the number of cells, each cell after its length, a byte that names the encoding
//! of the codes, and the codes. They are bit-packed or run-length encoded, whichever is shorter.
//! The code 0 stands for a row without a value, and is not in the stored dictionary.

use super::cell::Cell;
use crate::encoding::{
    below, bit_width, compress, damaged, decompress, pack, put_varint, take, unpack_range, varint,
};
use foldhash::fast::RandomState;
use std::{borrow::Cow, collections::HashMap, io, ops::Range};

const MAX_CELLS: usize = 1 << 16;
const MAX_DICTIONARY_BYTES: usize = 2 << 20;
/// From this many cells or bytes on, at least a tenth of the values must be repetitions. A column
/// of ids or of timestamps thus stops costing time early.
const SAMPLE_CELLS: usize = 16_384;
const SAMPLE_BYTES: usize = 256 << 10;
/// The memory that a cell takes in a hash map, beside its bytes.
const CELL_OVERHEAD: usize = 48;
const RUNS: u8 = 0;
const PACKED: u8 = 1;

#[derive(Default)]
pub(super) struct ColumnWriter {
    codes: HashMap<Box<[u8]>, u32, RandomState>,
    dictionary_bytes: usize,
    /// The finished runs, and the code and the length of the one after them.
    runs: Vec<u8>,
    open_run: (u32, u32),
    rows: u32,
    pub(super) rows_with_value: usize,
}

/// The lowest bit before a code says whether a length follows.
fn put_run((code, length): (u32, u32), runs: &mut Vec<u8>) {
    if length > 0 {
        put_varint(u64::from(code) << 1 | u64::from(length > 1), runs);
    }
    if length > 1 {
        put_varint(length.into(), runs);
    }
}

/// Returns the codes of `rows` rows. Those after the last run have no value.
fn expand(mut runs: &[u8], rows: usize) -> io::Result<Vec<u32>> {
    let mut codes = vec![0; rows];
    let mut rest = &mut codes[..];
    while !runs.is_empty() {
        let head = varint(&mut runs)?;
        let length = if head & 1 == 1 { varint(&mut runs)? as usize } else { 1 };
        rest.split_off_mut(..length).ok_or_else(damaged)?.fill((head >> 1) as u32);
    }
    Ok(codes)
}

impl ColumnWriter {
    /// Sets the cell of a row, which must follow all earlier ones.
    pub(super) fn push(&mut self, row: u32, cell: &[u8]) {
        let code = self.codes.get(cell).copied().unwrap_or_else(|| {
            let code = self.codes.len() as u32 + 1;
            self.codes.insert(cell.into(), code);
            self.dictionary_bytes += cell.len();
            code
        });
        if row > self.rows || code != self.open_run.0 {
            put_run(std::mem::replace(&mut self.open_run, (code, 0)), &mut self.runs);
            put_run((0, row - self.rows), &mut self.runs);
        }
        self.open_run.1 += 1;
        self.rows = row + 1;
        self.rows_with_value += 1;
    }

    pub(super) fn has_cell(&self, cell: &[u8]) -> bool {
        self.codes.contains_key(cell)
    }

    pub(super) const fn dictionary_bytes(&self) -> usize {
        self.dictionary_bytes
    }

    pub(super) fn is_repetitive(&self) -> bool {
        let cells = self.codes.len();
        let is_small = cells < SAMPLE_CELLS && self.dictionary_bytes < SAMPLE_BYTES;
        self.dictionary_bytes <= MAX_DICTIONARY_BYTES
            && cells <= MAX_CELLS
            && (is_small || 10 * cells <= 9 * self.rows_with_value)
    }

    pub(super) fn memory(&self) -> usize {
        self.dictionary_bytes + CELL_OVERHEAD * self.codes.len() + self.runs.len()
    }

    /// Returns its compressed block, for a topic with this many rows.
    pub(super) fn encode(&self, rows: usize) -> Vec<u8> {
        let (mut cells, mut block) = (vec![&[][..]; self.codes.len()], Vec::new());
        for (cell, code) in &self.codes {
            cells[*code as usize - 1] = &**cell;
        }
        put_varint(cells.len() as u64, &mut block);
        for cell in &cells {
            put_varint(cell.len() as u64, &mut block);
            block.extend_from_slice(cell);
        }
        let mut runs = self.runs.clone();
        put_run(self.open_run, &mut runs);
        let is_packing_shorter = rows * bit_width(cells.len() as u32) / 8 < runs.len();
        let (encoding, codes) = match is_packing_shorter.then(|| expand(&runs, rows)) {
            Some(Ok(codes)) => (PACKED, pack(&codes)),
            _ => (RUNS, runs),
        };
        block.push(encoding);
        block.extend(codes);
        compress(&block)
    }
}

/// The code of each row of a topic.
enum Codes {
    Expanded(Vec<u32>),
    /// The codes from this offset in the block. A search for a rare value needs those of few rows.
    Packed {
        offset: usize,
        rows: usize,
    },
}

pub(crate) struct Column {
    block: Vec<u8>,
    cells: Vec<Range<usize>>,
    codes: Codes,
}

impl Column {
    pub(super) fn decode(compressed: &[u8], rows: usize) -> io::Result<Self> {
        let block = decompress(compressed)?;
        let (mut rest, mut cells) = (&block[..], vec![Range::default()]);
        for _ in 0..varint(&mut rest)? {
            let length = varint(&mut rest)? as usize;
            let start = block.len() - rest.len();
            cells.push(start..start + take(&mut rest, length)?.len());
        }
        let codes = match rest {
            [RUNS, runs @ ..] => Codes::Expanded(below(expand(runs, rows)?, cells.len())?),
            [PACKED, packed @ ..] => Codes::Packed { offset: block.len() - packed.len(), rows },
            _ => return Err(damaged()),
        };
        Ok(Self { block, cells, codes })
    }

    /// Returns the codes of some rows, unless they are malformed.
    pub(crate) fn codes(&self, wanted: Range<usize>) -> Option<Cow<'_, [u32]>> {
        match &self.codes {
            Codes::Expanded(codes) => codes.get(wanted).map(Cow::Borrowed),
            Codes::Packed { offset, rows } => {
                let packed = &self.block[*offset..];
                unpack_range(packed, *rows, wanted, self.cells.len()).ok().map(Cow::Owned)
            }
        }
    }

    /// The number of distinct codes, with 0.
    pub(crate) const fn cardinality(&self) -> usize {
        self.cells.len()
    }

    pub(crate) fn cell(&self, code: u32) -> Cell<'_> {
        Cell(&self.block[self.cells[code as usize].clone()])
    }
}
