//! Keeps one intact summary in the bucket for each object, and merged filters over them.

use crate::{
    block_table::BlockTable,
    catalog::{Catalog, Span},
    filter::{self, Filter},
    index,
    object::Replayed,
    summary::{self, SEALED_PAGE},
};
use cretoai_bucket::{
    BackupError,
    dir::age,
    format::{Directory, key::BackupKey},
    inventory::Hole,
    repository::Repository,
};
use cretoai_search::PackedSet;
use cretoai_types::{Hash, MAX_FOLLOWING};
use futures::{StreamExt, stream};
use object_store::ObjectMeta;
use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    ops::Range,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{task::spawn_blocking, time::Instant};
use tracing::{info, warn};

/// The size of the sample of summaries that each call reads again, to find damaged ones.
const SCRUB_SAMPLE: usize = 32;
/// A run of spans is merged again once this many of them have no filter.
const MIN_UNMERGED: usize = 16;
const CONCURRENT_READS: usize = 4;
/// How long a filter of other spans stays, because the reader of another owner may use it.
const FOREIGN_FILTER_TTL_SECONDS: i64 = 24 * 3600;
/// The time between two passes over all summaries of a large archive.
const FULL_PASS_INTERVAL: Duration = Duration::from_hours(24);

/// Writes the missing summaries, newest first, rewrites damaged ones, merges their filters, and
/// removes what belongs to deleted objects. Returns how many summaries it wrote.
///
/// It skips unreadable objects, which verification and the reader report.
///
/// # Errors
/// The bucket failed, or has no verified backup.
pub async fn summarize(repository: &Repository) -> Result<usize, BackupError> {
    Summarizer::default().run(repository).await
}

/// Runs [`summarize`] repeatedly. In a large archive it lists all summaries once a day, and
/// otherwise handles only the new objects and a sample of the others.
#[derive(Default)]
pub struct Summarizer {
    last: Option<Pass>,
}

/// The state of the archive at the last pass, from which the next one may continue.
struct Pass {
    /// The start of the last full pass.
    listed_at: Instant,
    first: u64,
    holes: Vec<Hole>,
    masks: Option<Hash>,
    /// The newest span that the next merge does not replace.
    settled: Span,
    /// The first sequence of the newest filter, which may still grow.
    open_from: u64,
}

impl Pass {
    /// Returns true if `catalog` differs from this pass's only by new and expired records.
    async fn is_continued_by(&self, catalog: &Catalog) -> Result<bool, BackupError> {
        let Self { first, settled, .. } = self;
        let Some(position) = catalog.spans.overlapping(settled.first, settled.first).await?.next()
        else {
            return Ok(false);
        };

        Ok(summary::name(catalog.spans.get(position).await?) == summary::name(settled)
            && catalog.range.first >= *first
            && catalog.holes == self.holes
            && catalog.masks.digest(0..=u64::MAX) == self.masks)
    }
}

impl Summarizer {
    /// Brings the summaries up to date, and returns how many it wrote.
    ///
    /// # Errors
    /// Those of [`summarize`].
    pub async fn run(&mut self, repository: &Repository) -> Result<usize, BackupError> {
        let catalog = Arc::new(Catalog::open_in(repository).await?);
        let last = match &self.last {
            Some(last)
                if catalog.spans.is_sparse()
                    && last.listed_at.elapsed() < FULL_PASS_INTERVAL
                    && last.is_continued_by(&catalog).await? =>
            {
                Some(last)
            }
            _ => None,
        };

        let (listed_at, from) =
            last.map_or((Instant::now(), 0), |last| (last.listed_at, last.open_from));
        let positions = catalog.spans.overlapping(from, u64::MAX).await?;
        let spans = Arc::new(catalog.spans.cloned(positions).await?);

        let sample = RandomState::new().hash_one(()) as usize;
        let written = AtomicUsize::new(0);
        let is_full = last.is_none();
        let confirmed = Mutex::default();
        let job = Job { repository, catalog, spans, is_full, sample, written, confirmed };

        let has_summary = match last {
            Some(last) => job.write_after(last.settled.last).await?,
            None => job.write_missing().await?,
        };
        let open_from = job.merge_filters(&has_summary).await?.unwrap_or(from);

        self.last = job.spans.iter().nth_back(1).map(|settled| Pass {
            listed_at,
            first: job.catalog.range.first,
            holes: job.catalog.holes.clone(),
            masks: job.catalog.masks.digest(0..=u64::MAX),
            settled: settled.clone(),
            open_from,
        });
        Ok(job.written.into_inner())
    }
}

/// Removes the `unused` objects of a directory. It stops with a warning at the first failure.
async fn remove(repository: &Repository, directory: Directory, unused: Vec<String>) {
    for name in unused {
        let path = repository.dir().path_in(directory, &name);
        if let Err(error) = repository.dir().remove(&path).await {
            // A retention policy would refuse the others too.
            warn!(%error, "unused {directory} were not removed");
            break;
        }
        info!(%directory, name, "removed, because nothing uses it");
    }
}

/// One run of the [`Summarizer`].
struct Job<'a> {
    repository: &'a Repository,
    catalog: Arc<Catalog>,
    /// All spans of the catalog in a full pass, and otherwise the newest ones.
    spans: Arc<Vec<Span>>,
    is_full: bool,
    /// A random number that selects what is scrubbed.
    sample: usize,
    written: AtomicUsize,
    /// A sequence and a chain hash that lead to a certificate. Summaries are written newest first,
    /// so this is mostly the end of the next span.
    confirmed: Mutex<Option<(u64, Hash)>>,
}

impl Job<'_> {
    /// Compares the spans with a listing of the summaries. Returns whether each has one afterwards.
    async fn write_missing(&self) -> Result<Vec<bool>, BackupError> {
        let repository = self.repository;
        let count = self.spans.len();
        let listed = repository.dir().list(Directory::Summaries).await?.into_iter();
        let mut unused: BTreeMap<_, _> =
            listed.map(|(name, metadata)| (name, metadata.size)).collect();

        let mut has_summary = vec![false; count];
        for (position, span) in self.spans.iter().enumerate().rev() {
            let is_due = (position + count - self.sample % count) % count < SCRUB_SAMPLE;
            has_summary[position] = match unused.remove(&summary::name(span)) {
                None => self.reencrypt(span, &unused).await? || self.write(span).await?,
                // The header alone fills a page.
                Some(size) if is_due || size < SEALED_PAGE as u64 => {
                    self.terms(span).await?.is_some()
                }
                Some(_) => true,
            };
        }

        if !unused.is_empty() {
            // Another owner's reader may use an object that this catalog lacks.
            let objects = repository.blobs().list().await?;
            unused.retain(|name, _| {
                name.split_once('-').is_some_and(|(_, object)| !objects.contains_key(object))
            });
        }
        remove(repository, Directory::Summaries, unused.into_keys().collect()).await;
        Ok(has_summary)
    }

    /// Writes the missing summaries after `sequence`, which the last pass has reached, and checks a
    /// sample of all summaries. It needs no listing. Returns whether each span has a summary.
    async fn write_after(&self, sequence: u64) -> Result<Vec<bool>, BackupError> {
        let mut has_summary: Vec<_> = self.spans.iter().map(|span| span.fault.is_none()).collect();
        for (position, span) in self.spans.iter().enumerate().rev() {
            if span.first > sequence
                && has_summary[position]
                && summary::terms(self.repository, span).await?.is_none()
            {
                has_summary[position] = self.write(span).await?;
            }
        }

        // A random sample is read again, which rewrites the damaged ones.
        let all = &self.catalog.spans;
        let count = self.catalog.spans.len();
        for offset in 0..SCRUB_SAMPLE.min(count) {
            let span = all.get((self.sample % count + offset) % count).await?;
            if span.fault.is_none() {
                self.terms(span).await?;
            }
        }
        Ok(has_summary)
    }

    /// Writes the summary of a span. Returns false if that is impossible.
    async fn write(&self, span: &Span) -> Result<bool, BackupError> {
        if span.fault.is_some() {
            return Ok(false);
        }

        let sealed = match self.build(span).await {
            Ok(sealed) => sealed,
            Err(error) if error.is_outage() => return Err(error),
            Err(error) => {
                warn!(%error, "cannot summarize an object");
                return Ok(false);
            }
        };
        self.store(span, sealed).await
    }

    /// Copies the `listed` summary that a span had under an earlier key, which spares a download of
    /// its object. Returns whether there was one.
    async fn reencrypt(
        &self,
        span: &Span,
        listed: &BTreeMap<String, u64>,
    ) -> Result<bool, BackupError> {
        let Ok(key) = span.key() else { return Ok(false) };
        for old_key in self.repository.keys().old_keys() {
            let name = summary::earlier_name(span, old_key);
            if listed.contains_key(&name)
                && let Some(plain) =
                    summary::read(self.repository, span, (&name, Some(old_key))).await?
            {
                let sealed =
                    summary::seal(span.id(), key, &plain).map_err(BackupError::Settings)?;
                return self.store(span, sealed).await;
            }
        }
        Ok(false)
    }

    async fn store(&self, span: &Span, sealed: Vec<u8>) -> Result<bool, BackupError> {
        let path = self.repository.dir().path_in(Directory::Summaries, &summary::name(span));
        let is_written = self.repository.dir().overwrite(&path, sealed).await?;
        self.written.fetch_add(is_written.into(), Ordering::Relaxed);
        Ok(is_written)
    }

    /// Returns the last record of an object that a certificate covers, or 0. That certificate may
    /// be in a later object.
    async fn certified(&self, object: &Replayed) -> Result<u64, BackupError> {
        let span = &object.span;
        let catalog = &self.catalog;
        let confirmed = *self.confirmed.lock().unwrap_or_else(PoisonError::into_inner);
        let mut end = (span.last, span.chain_hash);
        let mut is_confirmed = object.certified == span.last;

        while !is_confirmed && confirmed != Some(end) {
            let position = catalog.spans.overlapping(end.0 + 1, end.0 + 1).await?.next();
            let Some(position) = position.filter(|_| end.0 - span.last <= MAX_FOLLOWING as u64)
            else {
                return Ok(object.certified);
            };
            let next = catalog.spans.get(position).await?;
            if (next.first, next.previous) != (end.0 + 1, Some(end.1)) || next.fault.is_some() {
                return Ok(object.certified);
            }

            match Replayed::download(Arc::clone(&catalog.eras), next.clone()).await {
                Ok((next, _)) => is_confirmed = next.certified > 0,
                Err(error) if error.is_outage() => return Err(error),
                Err(_) => return Ok(object.certified),
            }
            end = (next.last, next.chain_hash);
        }
        Ok(span.last)
    }

    /// Downloads and replays a span's object, and returns its sealed summary.
    async fn build(&self, span: &Span) -> Result<Vec<u8>, BackupError> {
        let catalog = Arc::clone(&self.catalog);
        let span = span.clone();
        let (object, content) = Replayed::download(Arc::clone(&catalog.eras), span.clone()).await?;

        let certified =
            if BlockTable::is_kept_for(&span) { self.certified(&object).await? } else { 0 };
        if certified > 0 {
            let start = span.previous.map(|chain_hash| (span.first - 1, chain_hash));
            *self.confirmed.lock().unwrap_or_else(PoisonError::into_inner) = start;
        }

        let sealed = spawn_blocking(move || {
            let table =
                (certified > 0).then(|| BlockTable::encode(&content, &(span.first..=certified)));
            let plain = index::build(&catalog, &object, &table.unwrap_or_default());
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
    async fn terms(&self, span: &Span) -> Result<Option<PackedSet>, BackupError> {
        if let Some(terms) = summary::terms(self.repository, span).await? {
            return Ok(Some(terms));
        }

        warn!(name = summary::name(span), "rewriting a damaged summary");
        if self.write(span).await? { summary::terms(self.repository, span).await } else { Ok(None) }
    }

    /// Merges the runs of spans that have no full filter, and removes the outdated filters. Returns
    /// the first sequence of the newest filter.
    async fn merge_filters(&self, has_summary: &[bool]) -> Result<Option<u64>, BackupError> {
        let repository = self.repository;
        let spans = &self.spans;
        let mut unused = repository.dir().list(Directory::Filters).await?;
        let mut filters = Filter::listed(&unused, spans);
        if let Some(due) = self.sample.checked_rem(filters.len())
            && !filters[due].is_intact(repository).await?
        {
            let damaged = filters.remove(due);
            warn!(name = damaged.name, "rewriting a damaged filter");
        }

        let filter_of =
            |position| Filter::covering(&filters, position).map(|index| &filters[index]);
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

        let positions = Vec::from_iter(0..spans.len());
        let mut merged = Vec::new();
        let runs: Vec<&[usize]> =
            positions.chunk_by(|one, next| group(*one) == group(*next)).collect();
        for run in runs {
            let unmerged = run.iter().filter(|position| filter_of(**position).is_none()).count();
            if group(run[0]).is_some() && unmerged >= MIN_UNMERGED {
                merged.extend(self.merge(run[0]..run[0] + run.len()).await?);
            }
        }

        let kept = Filter::choose([merged, filters].concat());
        unused.retain(|(name, metadata)| {
            !kept.iter().any(|filter| filter.name == *name) && self.is_outdated(name, metadata)
        });
        let unused = unused.into_iter().map(|(name, _)| name).collect();
        remove(repository, Directory::Filters, unused).await;
        Ok(kept.last().map(|filter| spans[filter.spans.start].first))
    }

    /// Returns true if a filter that this catalog does not use may be removed. That needs its key
    /// in the ring. The filter must also start before the catalog, or cover the catalog's own
    /// spans, or be too old for another owner to need it.
    fn is_outdated(&self, name: &str, metadata: &ObjectMeta) -> bool {
        let first = name.split('-').next().and_then(|first| first.parse::<u64>().ok());
        self.repository.keys().decrypts(filter::key_in(name))
            && (first.is_some_and(|first| first < self.catalog.range.first)
                || Filter::parse(name, &self.spans).is_some()
                || (self.is_full
                    && age(metadata, self.repository.now()) >= FOREIGN_FILTER_TTL_SECONDS))
    }

    /// Writes the filters of a run of spans, and returns them.
    async fn merge(&self, run: Range<usize>) -> Result<Vec<Filter>, BackupError> {
        let reads = run.clone().map(|position| self.terms(&self.spans[position]));
        let mut reads = stream::iter(Vec::from_iter(reads)).buffered(CONCURRENT_READS);

        let mut filters = Vec::new();
        let mut start = run.start;
        let mut terms = Vec::new();
        let mut count = 0;
        while let Some(span_terms) = reads.next().await.transpose()? {
            let is_unreadable = span_terms.is_none();
            count += span_terms.as_ref().map_or(0, PackedSet::count);
            terms.extend(span_terms);

            let end = start + terms.len();
            if is_unreadable || end == run.end || filter::is_full(terms.len(), count) {
                let terms = std::mem::take(&mut terms);
                if let Some(filter) = Filter::new(&self.spans, start..end, count) {
                    self.write_filter(filter.clone(), terms).await?;
                    filters.push(filter);
                }
                start = end + usize::from(is_unreadable);
                count = 0;
            }
        }
        Ok(filters)
    }

    async fn write_filter(&self, filter: Filter, terms: Vec<PackedSet>) -> Result<(), BackupError> {
        let path = self.repository.dir().path_in(Directory::Filters, &filter.name);
        let spans = Arc::clone(&self.spans);
        let sealed = spawn_blocking(move || filter.build(&spans, terms)).await;
        let sealed = sealed.map_err(|error| BackupError::Settings(error.to_string()))??;
        self.repository.dir().overwrite(&path, sealed).await.map(drop)
    }
}
