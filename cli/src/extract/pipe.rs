//! Passes the pages of a download to a thread that reads them as one file.

use bytes::{Buf, Bytes};
use std::io::{self, Read};
use tokio::sync::mpsc;

/// The pages by which the download may be ahead of its reader.
const CAPACITY: usize = 4;

/// The reading end. It blocks, and ends when the sender is dropped.
pub(super) struct Pipe {
    current: Bytes,
    pages: mpsc::Receiver<Bytes>,
}

impl Pipe {
    pub(super) fn starting_with(current: Bytes) -> (mpsc::Sender<Bytes>, Self) {
        let (sender, pages) = mpsc::channel(CAPACITY);
        (sender, Self { current, pages })
    }
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(page) = self.pages.blocking_recv() else { return Ok(0) };
            self.current = page;
        }
        let length = buffer.len().min(self.current.len());
        self.current.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
