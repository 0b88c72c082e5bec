//! The pages in which `GET /v1/extracts/{topic}` returns an extract. Their concatenation is the
//! file.

use super::format::{Body, Content, RecordHead};
use cretoai_types::{DecodeError, OutcomeLeaf, Sequence, decode, decode_first};
use std::{fmt, str::FromStr};

/// The position of a page. A record can exceed a response, so a page may start within one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The record of the page's first frame.
    pub sequence: Sequence,
    /// The number of that record's frames in earlier pages.
    pub frames: u32,
    /// The last record of the extract.
    pub last: Sequence,
}

impl Cursor {
    /// The response header with the cursor of the next page.
    pub const HEADER: &str = "x-creto-cursor";
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.sequence, self.frames, self.last)
    }
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut numbers = text.splitn(3, '.').map(|number| number.parse::<u64>().ok());
        let mut parse = || {
            let (sequence, frames) = (Sequence(numbers.next()??), numbers.next()??);
            let (frames, last) = (frames.try_into().ok()?, Sequence(numbers.next()??));
            (Sequence(0) < sequence && sequence <= last).then_some(Self { sequence, frames, last })
        };
        parse().ok_or("not the cursor of a page of an extract")
    }
}

/// Whole frames of an extract. All correct nodes return the same page for a cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The frames.
    pub bytes: Vec<u8>,
    /// The next page, unless the file ends here.
    pub next: Option<Cursor>,
}

/// Decodes the pages that follow the header of an extract, without verifying them.
#[derive(Clone, Debug, Default)]
pub struct PageReader {
    /// The open record, and the number of its outcomes that are yet to come.
    open: Option<(RecordHead, u32)>,
}

impl PageReader {
    /// Passes each outcome of the next page to `each`, with its record and any content.
    ///
    /// # Errors
    /// A frame is malformed.
    pub fn read(
        &mut self,
        mut page: &[u8],
        mut each: impl FnMut(&RecordHead, OutcomeLeaf, Option<Content>),
    ) -> Result<(), DecodeError> {
        while !page.is_empty() {
            let frame: Vec<u8> = decode_first(&mut page)?;
            let Some((head, left @ 1..)) = &mut self.open else {
                let head: RecordHead = decode(&frame)?;
                let leaves = head.leaves;
                self.open = Some((head, leaves));
                continue;
            };
            *left -= 1;
            match decode::<(OutcomeLeaf, Body)>(&frame)? {
                (leaf, Body::Content(content)) => each(head, leaf, Some(content)),
                (leaf, _) => each(head, leaf, None),
            }
        }
        Ok(())
    }
}
