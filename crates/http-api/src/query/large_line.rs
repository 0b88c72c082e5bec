//! Streams the line of one large event in an export (a download of search results as CSV or JSON
//! Lines).
//!
//! A blocking thread formats the line, and sends it in pieces through a channel of capacity 1. It
//! thus writes only as fast as the client reads, and the whole line is never in memory.

use crate::{http::error::ApiError, query::matches::Described};
use axum::body::Bytes;
use cretoai_control::api::encode_base64;
use cretoai_search::Table;
use cretoai_serve::Charge;
use std::{
    io::{self, BufWriter, Write},
    sync::Arc,
};
use tokio::{
    sync::mpsc,
    task::{JoinHandle, spawn_blocking},
};

const PIECE_BYTES: usize = 256 << 10;

/// A writer that sends its bytes into a channel, and blocks while that is full.
struct ChannelWriter(mpsc::Sender<Bytes>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        let sent = self.0.blocking_send(Bytes::copy_from_slice(piece));
        sent.map(|()| piece.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The receiving end of one line. Dropping it ends the thread.
pub(crate) struct LargeLine {
    pieces: mpsc::Receiver<Bytes>,
    writer: JoinHandle<io::Result<()>>,
}

impl LargeLine {
    /// Starts the thread that writes the line of `described` in the format of `table`.
    ///
    /// `described` is the event's metadata with the fields derived from it, and `event` is its
    /// bytes. A large event is stored in several parts, and `event` is `None` if one of them is
    /// lost.
    ///
    /// `charge` reserves the event's memory in the server's limit, and is held as long as the
    /// event.
    pub(crate) fn start(
        table: Arc<Table>,
        described: Described,
        event: Option<Vec<u8>>,
        charge: Charge,
    ) -> Self {
        let (sender, pieces) = mpsc::channel(1);
        let writer = spawn_blocking(move || {
            // Binding `charge` moves it into the thread, which releases it when it ends.
            let (Described { mut entry, details, .. }, _charge) = (described, charge);
            // Without named columns (`has_entry`), the line is the whole entry, with its event in
            // Base64.
            entry.data = event.as_deref().filter(|_| table.has_entry()).map(encode_base64);

            let mut out = BufWriter::with_capacity(PIECE_BYTES, ChannelWriter(sender));
            // `write_part` writes some columns, starting at `column`. It returns the next one, or
            // `None` when the line is complete.
            let mut next = Some(0);
            while let Some(column) = next {
                next = table.write_part(&mut out, &entry, &details, event.as_deref(), column)?;
                // This notices a reader that has left, however little a column writes.
                out.flush()?;
            }
            Ok(())
        });
        Self { pieces, writer }
    }

    /// Returns the next piece, or `None` after the last. It must not be called again after that.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, ApiError> {
        if let Some(piece) = self.pieces.recv().await {
            return Ok(Some(piece));
        }

        // The channel is closed, so the thread has finished or failed.
        let written = (&mut self.writer).await.map_err(io::Error::from).flatten();
        written.map(|()| None).map_err(|error| ApiError::internal(error.to_string()))
    }
}
