//! `cretoai search --follow` and `cretoai tail --entries`: print entries as they become final.

use super::{PAGE, cursor_file::CursorFile, explain, printer::Printer};
use crate::{is_broken_pipe, print};
use anyhow::{Context, Result, bail};
use cretoai_client::{Client, Entries, Error, Query};
use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::Path,
    time::Duration,
};

const BACKOFF: Duration = Duration::from_millis(200);

struct Feed {
    entries: Entries,
    printer: Printer,
    cursor_file: Option<CursorFile>,
    /// Standard output, if it is a regular file and the position is kept.
    output: Option<File>,
}

/// Opens standard output once more, if it is a regular file.
fn output_file() -> Option<File> {
    let path = Path::new("/dev/stdout");
    path.is_file().then(|| File::open(path).ok()).flatten()
}

/// Whether a kill or a full disk has left half a line at the end of the output.
fn ends_within_line(output: &mut File) -> io::Result<bool> {
    let mut last = [0];
    output.seek(SeekFrom::End(-1))?;
    output.read_exact(&mut last)?;
    Ok(last != *b"\n")
}

/// Waits while standard output is a pipe with unread lines, because those are lost with its reader.
#[cfg(unix)]
async fn wait_until_pipe_is_read() -> io::Result<()> {
    use rustix::{
        fs::{FileType, fstat},
        io::ioctl_fionread,
    };
    use std::os::fd::AsFd;
    use tokio::{io::Interest, net::unix::pipe::Sender};
    const POLL: Duration = Duration::from_millis(2);

    if FileType::from_raw_mode(fstat(io::stdout())?.st_mode) != FileType::Fifo {
        return Ok(());
    }

    // The pipe stays in blocking mode, because this handle only watches it.
    let pipe = Sender::from_owned_fd_unchecked(io::stdout().as_fd().try_clone_to_owned()?)?;
    let mut is_closed = false;
    while ioctl_fionread(&pipe)? > 0 {
        if is_closed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        is_closed = tokio::time::timeout(POLL, pipe.ready(Interest::ERROR)).await.is_ok();
    }
    Ok(())
}

impl Feed {
    /// Writes the pending lines, and then the position after them.
    async fn checkpoint(&mut self) -> Result<()> {
        self.printer.flush()?;

        let position = self.entries.position();
        let printed = self.printer.printed();
        let Some(file) = self.cursor_file.as_mut().filter(|file| file.is_due(position, printed))
        else {
            return Ok(());
        };
        // After a power failure, the position must not be ahead of the lines.
        if let Some(output) = &self.output {
            output.sync_data().context("writing to standard output")?;
        }
        #[cfg(unix)]
        wait_until_pipe_is_read().await?;
        file.save(position, printed)
    }

    /// Prints batch after batch. One page of the search is one batch.
    async fn pump(&mut self) -> Result<()> {
        while self.printer.wants_more() {
            self.entries.advance().await?;
            self.printer.warn(&self.entries)?;
            // This also saves the very first position, before anything is printed.
            self.checkpoint().await?;

            while self.printer.wants_more() && self.entries.is_ready() {
                let Some(entry) = self.entries.next().await? else { break };
                // `next` fetches another page if the rest of this one was hidden or discarded.
                self.printer.warn(&self.entries)?;
                self.printer.write(entry, self.entries.details())?;
            }
            self.printer.report_unevaluated(&self.entries);
            self.checkpoint().await?;
        }
        Ok(())
    }
}

/// Whether the server no longer has the records at the feed's position.
fn is_gone(error: &Error) -> bool {
    matches!(error, Error::Refused { code, .. } if code == "pruned" || code == "records_expired")
}

/// Follows a query until the printer has had enough. A position in `cursor_file` takes the place of
/// the query's own start.
pub(super) async fn run(
    client: &Client,
    mut query: Query,
    mut printer: Printer,
    cursor_file: Option<&Path>,
) -> Result<()> {
    let cursor_file = cursor_file.map(CursorFile::open).transpose()?;
    let mut output = cursor_file.as_ref().and_then(|_| output_file());
    if let Some(position) = cursor_file.as_ref().and_then(CursorFile::position) {
        query = query.resuming_at(position);
        // A file that a rotation has just created needs its own header.
        let length = output.as_ref().map(File::metadata).transpose()?.map(|file| file.len());
        if length != Some(0) {
            printer.omit_header();
        }
        // The repeated batch must start on a line of its own. An empty file has no last byte.
        if output.as_mut().is_some_and(|output| ends_within_line(output).unwrap_or(false)) {
            print(b"\n")?;
        }
    }

    let page_size = printer.left().clamp(1, PAGE);
    let entries = client.follow_entries(query.clone().with("limit", page_size)).await?;
    let mut feed = Feed { entries, printer, cursor_file, output };
    loop {
        let Err(error) = feed.pump().await else { return Ok(()) };
        match error.downcast::<Error>() {
            Ok(error) if client.may_pass(&error) => tokio::time::sleep(BACKOFF).await,
            Ok(error) if feed.cursor_file.is_some() && is_gone(&error) => {
                bail!(
                    "{error}; or, to accept the gap, delete the cursor file and start with --since"
                )
            }
            Ok(error) => return Err(explain(error, &query)),
            // A supervisor has to start the feed again.
            Err(error) if feed.cursor_file.is_some() && is_broken_pipe(&error) => {
                bail!("the reader of the output has gone; the position is kept");
            }
            Err(error) => return Err(error),
        }
    }
}
