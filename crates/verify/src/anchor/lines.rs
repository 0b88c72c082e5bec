//! Reads a text file line by line, in bounded memory unless it is UTF-16.

use crate::Error;
use cretoai_args::encoding::decode_text_lossy;
use std::io::{self, BufRead, Read};

const MAX_LINE: usize = 16 << 10;
/// Only headers and blank lines are shorter. Their limit ties the work to the size of a file.
const SHORT_LINE: usize = 64;
const MAX_SHORT_LINES: usize = 1_000;
const MAX_UTF16: usize = 256 << 20;

/// A line without its trailing white space.
#[derive(Default)]
pub(super) struct Line {
    pub(super) number: usize,
    pub(super) text: String,
    /// Whether it lacks its line break.
    pub(super) is_torn: bool,
}

impl Line {
    pub(super) fn damaged(&self) -> Error {
        if self.is_torn {
            return Error::Anchors("it is cut short; copy or download it again".into());
        }
        damaged(self.number)
    }
}

pub(super) fn damaged(line: usize) -> Error {
    Error::Anchors(format!("line {line} is damaged, or an anchor before it was removed"))
}

fn unreadable(error: io::Error) -> Error {
    Error::Anchors(format!("it cannot be read: {error}"))
}

pub(super) struct Lines<'a> {
    reader: Box<dyn BufRead + 'a>,
    number: usize,
    short_lines: usize,
}

impl<'a> Lines<'a> {
    pub(super) fn new(mut reader: impl BufRead + 'a) -> Result<Self, Error> {
        if reader.fill_buf().map_err(unreadable)?.first().is_none_or(|byte| *byte < 0xfe) {
            return Ok(Self { reader: Box::new(reader), number: 0, short_lines: 0 });
        }
        let mut bytes = Vec::new();
        if reader.take(MAX_UTF16 as u64 + 1).read_to_end(&mut bytes).map_err(unreadable)?
            > MAX_UTF16
        {
            return Err(Error::Anchors("it is too large for UTF-16; save it as UTF-8".into()));
        }
        let text = decode_text_lossy(&bytes).into_owned();
        Ok(Self { reader: Box::new(io::Cursor::new(text)), number: 0, short_lines: 0 })
    }

    /// The number of the line that was last asked for.
    pub(super) const fn number(&self) -> usize {
        self.number
    }

    /// The next line. Blank lines may only end the file.
    pub(super) fn next(&mut self) -> Result<Option<Line>, Error> {
        let (mut bytes, first) = (Vec::new(), self.number + 1);
        loop {
            bytes.clear();
            self.number += 1;
            let mut limited = self.reader.by_ref().take(MAX_LINE as u64);
            let size = limited.read_until(b'\n', &mut bytes).map_err(unreadable)?;
            let trimmed = bytes.trim_ascii_end();
            self.short_lines += usize::from(size > 0 && trimmed.len() < SHORT_LINE);
            if self.short_lines > MAX_SHORT_LINES {
                let why = format!("it has more than {MAX_SHORT_LINES} blank or short lines");
                return Err(Error::Anchors(why));
            }
            let text = match self.number {
                _ if size == 0 => return Ok(None),
                1 => decode_text_lossy(trimmed),
                _ if size == MAX_LINE => return Err(damaged(first)),
                _ if trimmed.is_empty() => continue,
                number if number > first => return Err(damaged(first)),
                _ => String::from_utf8_lossy(trimmed),
            };
            let is_torn = !bytes.ends_with(b"\n");
            return Ok(Some(Line { number: self.number, text: text.into_owned(), is_torn }));
        }
    }
}
