//! Downloads and replays the next whole objects of a page while the current one is searched.

use crate::{
    Archive,
    catalog::{Catalog, Span},
    object::Replayed,
};
use cretoai_bucket::BackupError;
use cretoai_types::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, atomic::Ordering};
use tokio::{runtime::Handle, task::JoinHandle};

/// The most objects that a reader holds ahead of all its requests together.
pub(crate) const MAX_AHEAD: usize = 2;

/// A download that is cancelled when it is dropped.
struct Download {
    span: Hash,
    /// The request that has started the download. It has no strong count once that has ended.
    owner: Weak<()>,
    task: JoinHandle<Result<Replayed, BackupError>>,
}

impl Drop for Download {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The downloads that are not used yet. A page that runs out of time leaves some, and the next page
/// starts with those objects.
#[derive(Default)]
pub(crate) struct Downloads(Mutex<Vec<Download>>);

impl Downloads {
    fn lock(&self) -> MutexGuard<'_, Vec<Download>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The downloads of one request.
pub(crate) struct Prefetch<'a> {
    archive: &'a Archive,
    catalog: &'a Catalog,
    runtime: &'a Handle,
    alive: Arc<()>,
    /// The download of the object that the request needs next. It no longer counts towards
    /// [`MAX_AHEAD`], so that a later one can start.
    claimed: std::cell::Cell<Option<Download>>,
}

impl<'a> Prefetch<'a> {
    pub(crate) fn new(archive: &'a Archive, catalog: &'a Catalog, runtime: &'a Handle) -> Self {
        Self { archive, catalog, runtime, alive: Arc::default(), claimed: None.into() }
    }

    /// Takes over the download of a span's object, if one has been started.
    pub(crate) fn claim(&self, span: &Span) {
        let id = span.id();
        let mut ahead = self.archive.ahead.lock();
        if let Some(position) = ahead.iter().position(|download| download.span == id) {
            self.claimed.set(Some(ahead.remove(position)));
        }
    }

    /// Starts the download of a span's object, unless running requests hold [`MAX_AHEAD`]
    /// downloads.
    pub(crate) fn start(&self, span: &Span) {
        let id = span.id();
        let owner = Arc::downgrade(&self.alive);
        let mut ahead = self.archive.ahead.lock();

        if let Some(started) = ahead.iter_mut().find(|download| download.span == id) {
            started.owner = owner;
            return;
        }

        // Only the download of a request that has ended may be replaced.
        if ahead.len() >= MAX_AHEAD {
            let abandoned = ahead.iter().rposition(|download| download.owner.strong_count() == 0);
            let Some(position) = abandoned else { return };
            ahead.remove(position);
        }

        self.archive.downloads.fetch_add(1, Ordering::Relaxed);
        let download = Replayed::download(Arc::clone(&self.catalog.eras), span.clone());
        let task = self.runtime.spawn(async { Ok(download.await?.0) });
        ahead.push(Download { span: id, owner, task });
    }

    /// Blocks until a span's object is downloaded and replayed, and returns it.
    pub(crate) fn replayed(&self, span: &Span) -> Result<Replayed, BackupError> {
        self.claim(span);
        match self.claimed.take() {
            // An error may be old, for example from an outage that has ended.
            Some(mut started) if started.span == span.id() => {
                if let Ok(Ok(object)) = self.runtime.block_on(&mut started.task) {
                    return Ok(object);
                }
            }
            other => self.claimed.set(other),
        }

        self.archive.downloads.fetch_add(1, Ordering::Relaxed);
        let content = self.runtime.block_on(span.download())?;
        Replayed::new(&self.catalog.eras, span, &content)
    }
}
