//! The line of a large event in an export. A thread writes it only as fast as it is read.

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

struct Pieces(mpsc::Sender<Bytes>);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        let sent = self.0.blocking_send(Bytes::copy_from_slice(piece));
        sent.map(|()| piece.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Dropping it ends the thread.
pub(crate) struct LargeLine {
    pieces: mpsc::Receiver<Bytes>,
    writer: JoinHandle<io::Result<()>>,
}

impl LargeLine {
    /// `charge` is held as long as the event.
    pub(crate) fn start(
        table: Arc<Table>,
        described: Described,
        event: Option<Vec<u8>>,
        charge: Charge,
    ) -> Self {
        let (sender, pieces) = mpsc::channel(1);
        let writer = spawn_blocking(move || {
            let (Described { mut entry, details, .. }, _charge) = (described, charge);
            entry.data = event.as_deref().filter(|_| table.has_entry()).map(encode_base64);
            let (mut out, mut next) =
                (BufWriter::with_capacity(PIECE_BYTES, Pieces(sender)), Some(0));
            while let Some(column) = next {
                next = table.write_part(&mut out, &entry, &details, event.as_deref(), column)?;
                // This notices a reader that has left, however little a column writes.
                out.flush()?;
            }
            Ok(())
        });
        Self { pieces, writer }
    }

    /// The next piece, or `None` once after the last.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, ApiError> {
        if let Some(piece) = self.pieces.recv().await {
            return Ok(Some(piece));
        }
        let written = (&mut self.writer).await.map_err(io::Error::from).flatten();
        written.map(|()| None).map_err(|error| ApiError::internal(error.to_string()))
    }
}
