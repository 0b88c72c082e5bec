//! Keeps one intact summary in the bucket for each object, and merged filters over them.

use super::{
    catalog::{Catalog, Span},
    filter::{self, Filter},
    index,
    object::Replayed,
    summary::{self, DIRECTORY, SEALED_PAGE},
};
use crate::{
    BackupError,
    key::{BackupKey, KeyId},
    repository::{Repository, age},
};
use futures::{StreamExt, stream};
use object_store::ObjectMeta;
use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

/// The size of the sample of summaries that each call reads again, to find damaged ones.
const SCRUBBED: usize = 32;
/// A run of spans is merged again once so many of them have no filter.
const MIN_UNMERGED: usize = 16;
const CONCURRENT_READS: usize = 8;
/// How long a filter of other spans stays, because the reader of another owner may use it.
const FOREIGN_SECONDS: i64 = 24 * 3600;

/// Writes the missing summaries, newest first, rewrites damaged ones, merges their filters, and
/// removes what belongs to deleted objects. Returns how many summaries it wrote. It skips unreadable
/// objects, which verification and the reader report.
///
/// # Errors
/// The bucket failed, or has no verified backup.
pub async fn summarize(repository: &Repository) -> Result<usize, BackupError> {
    let listed = repository.list(DIRECTORY).await?.into_iter();
    let mut unused: BTreeMap<_, _> = listed.map(|(name, found)| (name, found.size)).collect();
    let catalog = Arc::new(Catalog::open(repository).await?);
    let sample = RandomState::new().hash_one(()) as usize;
    let job = Job { repository, catalog, sample, written: AtomicUsize::new(0) };
    let count = job.catalog.spans.len();
    let mut has_summary = vec![false; count];
    for (position, span) in job.catalog.spans.iter().enumerate().rev() {
        let is_due = (position + count - sample % count) % count < SCRUBBED;
        has_summary[position] = match unused.remove(&summary::name(span)) {
            None => job.reencrypt(span, &unused).await? || job.write(span).await?,
            // The header alone fills a page.
            Some(size) if is_due || size < SEALED_PAGE as u64 => job.terms(span).await?.is_some(),
            Some(_) => true,
        };
    }
    if !unused.is_empty() {
        // Another owner's reader may use an object that this catalog lacks.
        let objects = repository.objects().await?;
        unused.retain(|name, _| {
            name.split_once('-').is_some_and(|(_, object)| !objects.contains_key(object))
        });
    }
    remove(repository, DIRECTORY, unused.into_keys().collect()).await;
    job.merge_filters(&has_summary).await?;
    Ok(job.written.into_inner())
}

async fn remove(repository: &Repository, directory: &str, unused: Vec<String>) {
    for name in unused {
        // A retention policy would refuse the others too.
        if let Err(error) = repository.remove(&repository.path_in(directory, &name)).await {
            warn!(%error, "unused {directory} were not removed");
            break;
        }
        info!(directory, name, "removed, because nothing uses it");
    }
}

/// One call of [`summarize`].
struct Job<'a> {
    repository: &'a Repository,
    catalog: Arc<Catalog>,
    /// A random number that selects what is scrubbed.
    sample: usize,
    written: AtomicUsize,
}

impl Job<'_> {
    /// Writes the summary of a span. Returns false if that is impossible.
    async fn write(&self, span: &Span) -> Result<bool, BackupError> {
        if span.fault.is_some() {
            return Ok(false);
        }
        let sealed = match self.build(span).await {
            Ok(sealed) => sealed,
            Err(error @ BackupError::Bucket { .. }) => return Err(error),
            Err(error) => {
                warn!(%error, "cannot summarize an object");
                return Ok(false);
            }
        };
        self.put(span, sealed).await
    }

    /// Copies the `listed` summary that a span had under an earlier key, which spares a download of
    /// its object. Returns whether there was one.
    async fn reencrypt(
        &self,
        span: &Span,
        listed: &BTreeMap<String, u64>,
    ) -> Result<bool, BackupError> {
        let Ok(key) = span.key() else { return Ok(false) };
        for old_key in self.repository.old_keys() {
            let name = summary::earlier_name(span, old_key);
            if listed.contains_key(&name)
                && let Some(plain) =
                    summary::read(self.repository, span, (&name, Some(old_key))).await?
            {
                let sealed =
                    summary::seal(span.id(), key, &plain).map_err(BackupError::Settings)?;
                return self.put(span, sealed).await;
            }
        }
        Ok(false)
    }

    async fn put(&self, span: &Span, sealed: Vec<u8>) -> Result<bool, BackupError> {
        let path = self.repository.path_in(DIRECTORY, &summary::name(span));
        let is_written = self.repository.overwrite(&path, sealed).await?;
        self.written.fetch_add(is_written.into(), Ordering::Relaxed);
        Ok(is_written)
    }

    async fn build(&self, span: &Span) -> Result<Vec<u8>, BackupError> {
        let (content, catalog) = (span.download().await?, Arc::clone(&self.catalog));
        let span = span.clone();
        let sealed = spawn_blocking(move || {
            let plain = index::build(&catalog, &Replayed::new(&catalog, &span, &content)?);
            let plain = plain.map_err(|error| BackupError::Damaged {
                object: span.to_string(),
                why: error.to_string(),
            })?;
            summary::seal(span.id(), span.key()?, &plain).map_err(BackupError::Settings)
        });
        sealed.await.map_err(|error| BackupError::Settings(error.to_string()))?
    }

    /// Returns the term hashes of a span's summary, which it rewrites if it is damaged. Returns
    /// `None` if that is impossible.
    async fn terms(&self, span: &Span) -> Result<Option<Vec<u32>>, BackupError> {
        if let Some(terms) = summary::terms(self.repository, span).await? {
            return Ok(Some(terms));
        }
        warn!(name = summary::name(span), "rewriting a damaged summary");
        if self.write(span).await? { summary::terms(self.repository, span).await } else { Ok(None) }
    }

    /// Merges the runs of spans that have no full filter, and removes the outdated filters.
    async fn merge_filters(&self, has_summary: &[bool]) -> Result<(), BackupError> {
        let (repository, spans) = (self.repository, &self.catalog.spans);
        let mut unused = repository.list(filter::DIRECTORY).await?;
        let mut filters = Filter::listed(&unused, spans);
        if let Some(due) = self.sample.checked_rem(filters.len())
            && !filters[due].is_intact(repository, spans).await?
        {
            let damaged = filters.remove(due);
            warn!(name = damaged.name, "rewriting a damaged filter");
        }
        let filter_of = |position| Filter::covering(&filters, position).map(|at| &filters[at]);
        // A new filter could not replace one that has a span without a summary.
        let is_final = |filter: &Filter| {
            filter.is_full() || has_summary[filter.spans.clone()].contains(&false)
        };
        // Spans that may share a new filter have the same value, which is their key. The next merge
        // may replace the last object.
        let group = |position: usize| {
            let is_open = has_summary[position]
                && position + 1 < spans.len()
                && !filter_of(position).is_some_and(is_final);
            spans[position].key().ok().filter(|_| is_open).map(|key| key.map(BackupKey::id))
        };
        let (positions, mut merged) = (Vec::from_iter(0..spans.len()), Vec::new());
        let runs: Vec<&[usize]> =
            positions.chunk_by(|one, next| group(*one) == group(*next)).collect();
        for run in runs {
            let unmerged = run.iter().filter(|position| filter_of(**position).is_none()).count();
            if group(run[0]).is_some() && unmerged >= MIN_UNMERGED {
                merged.extend(self.merge(run[0]..run[0] + run.len()).await?);
            }
        }
        let kept = Filter::choose([merged, filters].concat());
        unused.retain(|(name, found)| {
            !kept.iter().any(|filter| filter.name == *name) && self.is_outdated(name, found)
        });
        let unused = unused.into_iter().map(|(name, _)| name).collect();
        remove(repository, filter::DIRECTORY, unused).await;
        Ok(())
    }

    /// Whether a filter that this catalog does not use may go.
    fn is_outdated(&self, name: &str, found: &ObjectMeta) -> bool {
        let key = name.split_once('.').and_then(|(_, key)| KeyId::try_from(key.to_owned()).ok());
        let first = name.split('-').next().and_then(|first| first.parse::<u64>().ok());
        self.repository.decrypts(key)
            && (first.is_some_and(|first| first < self.catalog.range.first)
                || Filter::parse(name, &self.catalog.spans).is_some()
                || age(found, self.repository.now()) >= FOREIGN_SECONDS)
    }

    /// Writes the filters of a run of spans, and returns them.
    async fn merge(&self, run: Range<usize>) -> Result<Vec<Filter>, BackupError> {
        let reads = run.clone().map(|position| self.terms(&self.catalog.spans[position]));
        let mut reads = stream::iter(Vec::from_iter(reads)).buffered(CONCURRENT_READS);
        let (mut filters, mut start, mut terms, mut count) = (Vec::new(), run.start, Vec::new(), 0);
        while let Some(own) = reads.next().await.transpose()? {
            let is_unreadable = own.is_none();
            count += own.as_ref().map_or(0, Vec::len);
            terms.extend(own);
            let end = start + terms.len();
            if is_unreadable || end == run.end || filter::is_full(terms.len(), count) {
                let terms = std::mem::take(&mut terms);
                if let Some(filter) = Filter::new(&self.catalog.spans, start..end, count) {
                    self.write_filter(filter.clone(), terms).await?;
                    filters.push(filter);
                }
                (start, count) = (end + usize::from(is_unreadable), 0);
            }
        }
        Ok(filters)
    }

    async fn write_filter(&self, filter: Filter, terms: Vec<Vec<u32>>) -> Result<(), BackupError> {
        let path = self.repository.path_in(filter::DIRECTORY, &filter.name);
        let catalog = Arc::clone(&self.catalog);
        let sealed = spawn_blocking(move || filter.build(&catalog.spans, terms)).await;
        let sealed = sealed.map_err(|error| BackupError::Settings(error.to_string()))??;
        self.repository.overwrite(&path, sealed).await.map(drop)
    }
}
