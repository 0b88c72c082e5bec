//! A window on a text that is too large for memory.

use anyhow::Result;
use std::io::{BufRead, Read};

const READ_BYTES: usize = 64 << 10;
const BOM: &[u8] = b"\xef\xbb\xbf";

/// The unread start of a text.
pub(super) struct Window<'a> {
    text: &'a mut dyn BufRead,
    buffer: Vec<u8>,
    /// The offset in the buffer of the first unread byte.
    pub(super) at: usize,
    /// The number of the line on which `buffer` starts.
    first_line: u64,
    /// The number of bytes that it has taken from the text.
    pub(super) read_bytes: usize,
    /// Whether the text has ended within a value.
    pub(super) is_cut: bool,
}

fn line_feeds(bytes: &[u8]) -> u64 {
    memchr::memchr_iter(b'\n', bytes).count() as u64
}

impl<'a> Window<'a> {
    pub(super) fn new(text: &'a mut dyn BufRead) -> Self {
        Self { text, buffer: Vec::new(), at: 0, first_line: 1, read_bytes: 0, is_cut: false }
    }

    pub(super) fn rest(&self) -> &[u8] {
        &self.buffer[self.at..]
    }

    pub(super) fn line(&self) -> u64 {
        self.first_line + line_feeds(&self.buffer[..self.at])
    }

    /// Doubles the window. Returns false at the end of the text.
    pub(super) fn grow(&mut self) -> Result<bool> {
        self.first_line = self.line();
        self.buffer.drain(..std::mem::take(&mut self.at));
        let more = self.buffer.len().max(READ_BYTES) as u64;
        let added = (&mut *self.text).take(more).read_to_end(&mut self.buffer)?;
        self.read_bytes = self.read_bytes.saturating_add(added);
        Ok(added > 0)
    }

    /// The next byte after whitespace, and after the BOM of a concatenated file.
    pub(super) fn peek(&mut self) -> Result<Option<u8>> {
        loop {
            self.at = self.buffer.len() - self.rest().trim_ascii_start().len();
            if self.rest().starts_with(BOM) {
                self.at += BOM.len();
            } else if self.rest().len() >= BOM.len() || !self.grow()? {
                return Ok(self.rest().first().copied());
            }
        }
    }
}
