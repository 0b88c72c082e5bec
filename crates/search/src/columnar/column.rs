//! One column, while it grows and after it is read.
//!
//! Its block has the number of cells, each cell after its length, a byte that names the encoding
//! of the codes, and the codes. They are bit-packed or run-length encoded, whichever is shorter.
//! The code 0 stands for a row without a value, and is not in the stored dictionary.
//!
//! If a column has integers, the byte [`INTEGERS`] follows its cells. Then come the number and the
//! codes of the cells that are a [`Notation`], the size of the integers, and for each row with such
//! a code the difference to the previous integer of that notation.

use super::{
    cell::Cell,
    integer::{Notation, put_difference, take_difference},
};
use crate::encoding::{
    below, bit_width, compress, damaged, decompress, pack, put_varint, take, unpack, unpack_range,
    varint,
};
use cretoai_types::encode;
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
const INTEGERS: u8 = 2;
/// A notation has a few bytes, and the exponent of a short text.
const MAX_NOTATION_BYTES: usize = 64;
/// A dictionary takes numbers and addresses until it has this many cells or bytes. A code is
/// smaller than an integer only while most values repeat.
const MAX_NUMERIC_CELLS: usize = 1_024;
const MAX_NUMERIC_BYTES: usize = 32 << 10;

#[derive(Default)]
pub(super) struct ColumnWriter {
    codes: HashMap<Box<[u8]>, u32, RandomState>,
    dictionary_bytes: usize,
    /// The number of those cells that are a number or an address.
    numeric_cells: usize,
    /// The code and the last integer of each notation.
    notations: HashMap<Notation, (u32, u128), RandomState>,
    integers: Vec<u8>,
    /// The memory in which a notation writes a cell back.
    buffer: Vec<u8>,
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
        let code = self.codes.get(cell).copied().unwrap_or_else(|| self.add(cell));
        if row > self.rows || code != self.open_run.0 {
            put_run(std::mem::replace(&mut self.open_run, (code, 0)), &mut self.runs);
            put_run((0, row - self.rows), &mut self.runs);
        }
        self.open_run.1 += 1;
        self.rows = row + 1;
        self.rows_with_value += 1;
    }

    /// Stores a cell that the dictionary lacks, and returns the code of its row.
    fn add(&mut self, cell: &[u8]) -> u32 {
        let next_code = self.cells() as u32 + 1;
        let is_full =
            self.cells() >= MAX_NUMERIC_CELLS || self.dictionary_bytes >= MAX_NUMERIC_BYTES;

        match Notation::split(Cell(cell), &mut self.buffer) {
            Some((notation, integer)) if is_full => {
                let (code, previous) = self.notations.entry(notation).or_insert((next_code, 0));
                put_difference(integer, previous, &mut self.integers);
                *code
            }
            split => {
                self.codes.insert(cell.into(), next_code);
                self.dictionary_bytes += cell.len();
                self.numeric_cells += usize::from(split.is_some());
                next_code
            }
        }
    }

    fn cells(&self) -> usize {
        self.codes.len() + self.notations.len()
    }

    pub(super) const fn has_integers(&self) -> bool {
        !self.integers.is_empty()
    }

    /// Whether it has integers, or at least half of its cells are numbers or addresses.
    pub(super) fn is_numeric(&self) -> bool {
        self.has_integers() || 2 * self.numeric_cells >= self.codes.len()
    }

    pub(super) fn has_cell(&self, cell: &[u8]) -> bool {
        self.codes.contains_key(cell)
    }

    pub(super) const fn dictionary_bytes(&self) -> usize {
        self.dictionary_bytes
    }

    pub(super) fn is_repetitive(&self) -> bool {
        let cells = self.cells();
        let is_small = cells < SAMPLE_CELLS && self.dictionary_bytes < SAMPLE_BYTES;
        self.dictionary_bytes <= MAX_DICTIONARY_BYTES
            && cells <= MAX_CELLS
            && (is_small || 10 * cells <= 9 * self.rows_with_value)
    }

    pub(super) fn memory(&self) -> usize {
        self.dictionary_bytes + CELL_OVERHEAD * self.cells() + self.runs.len() + self.integers.len()
    }

    /// Returns its compressed block, for a topic with this many rows.
    pub(super) fn encode(&self, rows: usize) -> Vec<u8> {
        let (mut cells, mut block) = (vec![Cow::Borrowed(&[][..]); self.cells()], Vec::new());
        for (cell, code) in &self.codes {
            cells[*code as usize - 1] = Cow::Borrowed(cell);
        }
        for (notation, (code, _)) in &self.notations {
            cells[*code as usize - 1] = encode(notation).into();
        }
        put_varint(cells.len() as u64, &mut block);
        for cell in &cells {
            put_varint(cell.len() as u64, &mut block);
            block.extend_from_slice(cell);
        }

        if self.has_integers() {
            let mut codes = Vec::from_iter(self.notations.values().map(|(code, _)| *code));
            codes.sort_unstable();
            block.push(INTEGERS);
            put_varint(codes.len() as u64, &mut block);
            codes.into_iter().for_each(|code| put_varint(code.into(), &mut block));
            put_varint(self.integers.len() as u64, &mut block);
            block.extend_from_slice(&self.integers);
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
    /// By code, the notation that its cell is. The list is empty in a column without integers.
    notations: Vec<Option<Notation>>,
    /// By row, its integer if its code is that of a notation.
    integers: Vec<u128>,
}

/// Reads the codes of the notations, and returns the notation of each code that has one.
fn take_notations(
    rest: &mut &[u8],
    block: &[u8],
    cells: &[Range<usize>],
) -> io::Result<Vec<Option<Notation>>> {
    let mut notations = vec![None; cells.len()];
    for _ in 0..varint(rest)? {
        let code = varint(rest)? as usize;
        let cell = cells.get(code).filter(|cell| cell.len() <= MAX_NOTATION_BYTES);
        let cell = cell.ok_or_else(damaged)?;
        notations[code] = Some(borsh::from_slice(&block[cell.clone()])?);
    }
    Ok(notations)
}

/// Returns the integer of each row, or 0 if it has none.
fn expand_integers(
    mut differences: &[u8],
    codes: &[u32],
    notations: &[Option<Notation>],
) -> io::Result<Vec<u128>> {
    let (mut integers, mut previous) = (vec![0; codes.len()], vec![0; notations.len()]);
    for (integer, &code) in integers.iter_mut().zip(codes) {
        if notations[code as usize].is_some() {
            *integer = take_difference(&mut differences, &mut previous[code as usize])?;
        }
    }
    if differences.is_empty() { Ok(integers) } else { Err(damaged()) }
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

        let (mut notations, mut differences) = (Vec::new(), None);
        if let [INTEGERS, after @ ..] = rest {
            rest = after;
            notations = take_notations(&mut rest, &block, &cells)?;
            let length = varint(&mut rest)? as usize;
            differences = Some(take(&mut rest, length)?);
        }

        let codes = match rest {
            [RUNS, runs @ ..] => Codes::Expanded(below(expand(runs, rows)?, cells.len())?),
            [PACKED, packed @ ..] if differences.is_some() => {
                Codes::Expanded(unpack(packed, rows, cells.len())?)
            }
            [PACKED, packed @ ..] => Codes::Packed { offset: block.len() - packed.len(), rows },
            _ => return Err(damaged()),
        };
        let integers = match (&codes, differences) {
            (Codes::Expanded(codes), Some(bytes)) => expand_integers(bytes, codes, &notations)?,
            _ => Vec::new(),
        };
        Ok(Self { block, cells, codes, notations, integers })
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

    /// Whether the rows with a code have an integer each, instead of the cell of that code.
    pub(crate) fn is_notation(&self, code: u32) -> bool {
        matches!(self.notations.get(code as usize), Some(Some(_)))
    }

    pub(crate) const fn has_integers(&self) -> bool {
        !self.integers.is_empty()
    }

    /// Returns the integer of a row whose code is that of a notation.
    pub(crate) fn integer(&self, row: usize) -> u128 {
        self.integers[row]
    }

    /// Returns the bytes of the cell for an integer and the code of its notation, unless these are
    /// malformed.
    pub(crate) fn cell_of_integer(&self, code: u32, integer: u128) -> Option<Vec<u8>> {
        const USUAL_BYTES: usize = 24;
        let mut cell = Vec::with_capacity(USUAL_BYTES);
        self.notations.get(code as usize)?.as_ref()?.write(integer, &mut cell).ok()?;
        Some(cell)
    }

    pub(crate) fn cell(&self, code: u32) -> Cell<'_> {
        Cell(&self.block[self.cells[code as usize].clone()])
    }
}
