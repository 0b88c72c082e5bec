//! The rows of RFC 4180, with any separator and line end.
//!
//! The `csv` crate reads a quote that is never closed as one cell with the rest of the file. An
//! import has to refuse that.

use crate::source::{MAX_EVENT_BYTES, Tail, not_utf8, text::ends_within_a_character};
use anyhow::{Result, bail, ensure};
use std::io::{BufRead, Bytes, Read};

/// A control character takes six bytes in JSON.
pub(super) const MAX_ROW_BYTES: usize = MAX_EVENT_BYTES / 8;
/// Four times as many as Excel has.
const MAX_COLUMNS: usize = 65_536;

/// The limit that the row at a line exceeds.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum TooLarge {
    #[error("the row at line {0} exceeds 2 MiB; close its quote, or convert the file to JSON")]
    Bytes(u64),
    #[error("the row at line {0} has more than 65,536 columns; convert the file to JSON")]
    Columns(u64),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Start,
    Bare,
    Quoted,
    /// After a quote in a quoted cell: its end, or the first of two.
    Closed,
}

/// A row with at least one cell that is not empty.
pub(super) struct Row {
    /// The line on which it starts.
    pub(super) line: u64,
    /// Spaces around a cell are not part of it, unless they are in quotes.
    pub(super) cells: Vec<String>,
}

impl Row {
    pub(super) fn filled(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.is_empty()).count()
    }
}

pub(super) struct Rows<R> {
    bytes: Bytes<R>,
    separator: u8,
    line: u64,
    previous: u8,
    pub(super) tail: Tail,
    /// A last row without a line end is visibly cut if it has fewer cells.
    pub(super) min_cells: usize,
    /// Whether the last row was left out, and waits for a later import.
    pub(super) has_tail: bool,
}

impl<R: BufRead> Rows<R> {
    /// The rows from a line on. Earlier lines need not be CSV.
    pub(super) fn new(text: R, separator: u8, first_line: u64) -> Result<Self> {
        let mut rows = Self {
            bytes: Read::bytes(text),
            separator,
            line: 1,
            previous: 0,
            tail: Tail::Complete,
            min_cells: 0,
            has_tail: false,
        };
        while rows.line < first_line && rows.byte()?.is_some() {}
        Ok(rows)
    }

    fn byte(&mut self) -> Result<Option<u8>> {
        let Some(byte) = self.bytes.next().transpose()? else { return Ok(None) };
        self.line += u64::from(byte == b'\r' || (byte == b'\n' && self.previous != b'\r'));
        self.previous = byte;
        Ok(Some(byte))
    }

    /// Whether the row in which the text ends is left for a later import.
    fn waits(&self, row: &Row, cell: &[u8], state: State) -> bool {
        match (self.tail, state) {
            (Tail::Complete, _) => false,
            // A quote that has swallowed further lines may never be closed, so that is an error.
            (_, State::Quoted) => row.line == self.line,
            (Tail::WaitsIfCut, _) => {
                let is_blank = cell.is_empty() && row.filled() == 0;
                let is_short = row.cells.len() + 1 < self.min_cells;
                (is_short && !is_blank) || ends_within_a_character(cell)
            }
            (Tail::Waits, _) => true,
        }
    }

    pub(super) fn next(&mut self) -> Result<Option<Row>> {
        let mut row = Row { line: self.line, cells: Vec::new() };
        let (mut cell, mut state, mut size) = (Vec::new(), State::Start, 0);
        loop {
            let (byte, line) = (self.byte()?, row.line);
            size += 1;
            ensure!(size <= MAX_ROW_BYTES, TooLarge::Bytes(line));
            match (state, byte) {
                (_, None) if self.waits(&row, &cell, state) => {
                    self.has_tail = size > 1;
                    return Ok(None);
                }
                (State::Quoted, None) => bail!("a quote in the row at line {line} is never closed"),
                (State::Quoted, Some(b'"')) => state = State::Closed,
                (State::Quoted, Some(byte)) => cell.push(byte),
                (_, Some(byte)) if byte != self.separator && !matches!(byte, b'\r' | b'\n') => {
                    match (state, byte) {
                        (State::Start | State::Closed, b' ') => {}
                        (State::Start, b'"') => state = State::Quoted,
                        (State::Closed, b'"') => {
                            cell.push(b'"');
                            state = State::Quoted;
                        }
                        (State::Closed, _) => bail!(
                            "line {} has text after a closing quote; double the quotes in a cell, \
                             or pass another --separator",
                            self.line
                        ),
                        _ => {
                            cell.push(byte);
                            state = State::Bare;
                        }
                    }
                }
                _ => {
                    ensure!(row.cells.len() < MAX_COLUMNS, TooLarge::Columns(line));
                    let text = String::from_utf8(std::mem::take(&mut cell));
                    let text = text.map_err(|_| not_utf8(line))?;
                    let is_bare = std::mem::replace(&mut state, State::Start) == State::Bare;
                    row.cells.push(if is_bare { text.trim_end_matches(' ').into() } else { text });
                    if byte == Some(self.separator) {
                        continue;
                    }
                    if row.filled() > 0 {
                        return Ok(Some(row));
                    }
                    if byte.is_none() {
                        return Ok(None);
                    }
                    (row, size) = (Row { line: self.line, cells: Vec::new() }, 0);
                }
            }
        }
    }
}
