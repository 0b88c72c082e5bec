//! Downloads the next object of a scan while the current one is searched.

use super::{Archive, catalog::Span};
use crate::{BackupError, content::Content};
use cretoai_types::Hash;
use std::{cell::Cell, sync::atomic::Ordering};
use tokio::{runtime::Handle, task::JoinHandle};

/// A download that ends with its request.
struct Download {
    span: Hash,
    task: JoinHandle<Result<Content, BackupError>>,
}

impl Drop for Download {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A request fetches at most one object ahead, and only after it has needed two neighbours in a
/// row. A search for a rare word thus downloads nothing that it does not read.
#[derive(Default)]
pub(super) struct Prefetch {
    previous_position: Cell<Option<usize>>,
    ahead: Cell<Option<Download>>,
}

impl Prefetch {
    /// Returns the content of the span at a position. Blocks. `next` returns the span at the following
    /// position, if the request may need it.
    pub(super) fn download<'s>(
        &self,
        archive: &Archive,
        runtime: &Handle,
        (position, span): (usize, &Span),
        next: impl FnOnce(usize) -> Option<&'s Span>,
    ) -> Result<Content, BackupError> {
        let started = self.ahead.take().filter(|download| download.span == span.id());
        let previous = self.previous_position.replace(Some(position));
        if let Some(previous) = previous.filter(|previous| previous.abs_diff(position) == 1)
            && let Some(next) = (2 * position).checked_sub(previous).and_then(next).cloned()
        {
            archive.downloads.fetch_add(1, Ordering::Relaxed);
            let (span, task) = (next.id(), runtime.spawn(async move { next.download().await }));
            self.ahead.set(Some(Download { span, task }));
        }
        if let Some(mut download) = started
            && let Ok(content) = runtime.block_on(&mut download.task)
        {
            return content;
        }
        archive.downloads.fetch_add(1, Ordering::Relaxed);
        runtime.block_on(span.download())
    }
}
