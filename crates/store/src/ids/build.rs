//! Writes id files from segments, and merges them. One step serves new segments, those of an older
//! store, and gaps, so it resumes wherever a restart interrupted it.

use super::{
    IdIndex,
    catalog::{IdFile, containing},
    file::{Entry, IdFileInfo, Writer, short_hash},
    replayed::ReplayCache,
};
use crate::{
    chain::Chain,
    db::{Database, background},
    error::StorageError,
    sealed::{
        Segments, catalog::OpenSegment, files::SegmentWriter, settings::Sealing, tiering::choose,
    },
    sync::lock,
};
use cretoai_archive::{BlockVersion, SegmentError};
use cretoai_types::{Outcome, Sequence};
use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};
use tempfile::TempPath;

/// A step ends with the record that reaches this many entries, which are sorted in memory.
const STEP_ENTRIES: usize = 1 << 19;
/// Merging grows a file up to this size, about 30 million entries. That bounds a merge, and the
/// gap that one damaged file leaves.
const FILE_BYTES: u64 = 256 << 20;

/// The executed payloads of a run of sealed records.
struct Scanned {
    entries: Vec<Entry>,
    last: Sequence,
    /// Whether a block would be smaller in version 2.
    has_old_block: bool,
}

/// Computes the entries of the records from `first` on, up to `last` or [`STEP_ENTRIES`].
fn scan(segment: &OpenSegment, first: Sequence, last: Sequence) -> Result<Scanned, SegmentError> {
    let mut scanned = Scanned { entries: Vec::new(), last, has_old_block: false };
    let mut index = 0;
    for block in segment.blocks(first, last) {
        let block = block?;
        let decoded = block.decode()?;
        for stored in &decoded.vertices {
            if stored.position == 0 {
                index = 0;
            }
            let ids = stored.to_vertex().payload_ids(&decoded.info.domain);
            for (id, outcome) in ids.iter().zip(&stored.outcomes) {
                let entry = Entry { hash: short_hash(id), sequence: stored.sequence, index };
                scanned.entries.extend((*outcome == Outcome::Executed).then_some(entry));
                index += 1;
            }
        }

        let mut payloads = decoded.vertices.iter().flat_map(|stored| &stored.payloads);
        scanned.has_old_block = scanned.has_old_block
            || (block.version() == BlockVersion::V1
                && payloads.any(|payload| payload.topic().is_some())
                && block.transcode(BlockVersion::V2)?.version() == BlockVersion::V2);
        if decoded.info.ends_record() && scanned.entries.len() >= STEP_ENTRIES {
            scanned.last = decoded.info.last;
            break;
        }
    }
    Ok(scanned)
}

/// Writes id files for sealed records, and merges them.
pub(crate) struct IdFileBuilder {
    db: Arc<Database>,
    chain: Arc<Chain>,
    segments: Arc<Segments>,
    segment_writer: Arc<SegmentWriter>,
    ids: Arc<IdIndex>,
    pub(crate) replayed_ids: ReplayCache,
}

impl IdFileBuilder {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        segments: &Arc<Segments>,
        segment_writer: &Arc<SegmentWriter>,
        ids: &Arc<IdIndex>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            segments: Arc::clone(segments),
            segment_writer: Arc::clone(segment_writer),
            ids: Arc::clone(ids),
            replayed_ids: ReplayCache::default(),
        }
    }

    /// Indexes the next sealed records, and does the merges that are due. With `is_eager`, any two
    /// small files are merged once all records are indexed. Does nothing before protocol 3. Returns
    /// whether there may be more to do.
    pub(crate) fn index_sealed(
        &self,
        sealing: &Sealing,
        is_eager: bool,
    ) -> Result<bool, StorageError> {
        if self.chain.block_version()? == BlockVersion::V1 {
            return Ok(false);
        }

        let step = || {
            let has_indexed = self.index_next(sealing)?;
            while self.merge_id_files(sealing, is_eager && !has_indexed)? {}
            Ok(has_indexed)
        };

        match step() {
            // The damage is noted, so the next step rebuilds the file or skips the segment.
            Err(StorageError::IdGap { .. } | StorageError::Segment { .. }) => Ok(true),
            result => result,
        }
    }

    /// Returns the next range to index: retained records of one intact segment that lie in one gap,
    /// or else in no id file.
    pub(crate) fn unindexed(&self) -> Result<Option<(Sequence, Sequence)>, StorageError> {
        let files = self.ids.catalog.files();
        let retained = self.chain.first()?;
        let gaps = files.iter().filter(|file| file.is_gap());
        let gaps = gaps.map(|gap| (gap.info.first, gap.info.last));
        let starts = [retained].into_iter().chain(files.iter().map(|file| file.info.last.next()));
        let ends = files.iter().map(|file| file.info.first.0 - 1).chain([u64::MAX]).map(Sequence);

        let catalog = self.segments.catalog();
        Ok(gaps.chain(starts.zip(ends)).find_map(|(first, last)| {
            let first = first.max(retained);
            let segment =
                catalog.since(first).find(|info| !catalog.damaged.contains(&info.last))?;
            let first = first.max(segment.first);
            let last = last.min(segment.last);
            (first <= last).then_some((first, last))
        }))
    }

    /// Writes the id file of the next unindexed range. Returns false if there is none, or the disk
    /// lacks space.
    fn index_next(&self, sealing: &Sealing) -> Result<bool, StorageError> {
        let Some((first, last)) = self.unindexed()? else { return Ok(false) };
        // Retention may have pruned it meanwhile.
        let Some(segment) = self.segments.segment(first)? else { return Ok(false) };

        let gap = containing(&self.ids.catalog.files(), first).cloned();
        let free = self.db.free_bytes().map_err(|e| self.db.io_failed(e))?;
        if gap.is_none() && free < segment.info().bytes.saturating_add(sealing.reserve / 2) {
            return Ok(false);
        }

        let replayed = self.replayed_ids.take(first, last);
        let sorted = || {
            let mut scanned = match replayed {
                Some((entries, last)) => Scanned { entries, last, has_old_block: false },
                None => scan(&segment, first, last)?,
            };
            scanned.entries.sort_unstable();
            Ok(scanned)
        };

        let Scanned { entries, last, has_old_block } = background::run(sorted)
            .map_err(|e| self.db.io_failed(e))?
            .map_err(|error| self.segments.segment_failed(segment.info(), error))?;

        // Indexed records are not visited again, so their segment is converted first. After a crash
        // in that, the new file has the row of the old one.
        if gap.is_none() && (has_old_block || !self.segments.is_registered(segment.info())) {
            self.segment_writer.rewrite_segment(&segment, segment.info().first)?;
        }

        let mut entries = entries.into_iter();
        let (info, path) = self.stage_id_file(first, last, || Ok(entries.next()))?;
        self.install_id_file(info, path, gap.as_slice())?;
        lock(&self.ids.id_sweep).redundant_rows += info.entries;
        Ok(true)
    }

    /// Returns the files to merge, or the oldest alone once a quarter of it is pruned. With
    /// `is_eager`, any pruned record suffices.
    fn mergeable(&self, retained: Sequence, is_eager: bool) -> Vec<Arc<IdFile>> {
        let files = self.ids.catalog.files();
        let mut run = Vec::new();
        let mut next = Sequence(0);
        for file in files.iter().filter(|file| file.info.last >= retained && !file.is_gap()) {
            let is_trimmed = file.info.bytes_before(retained) > file.info.bytes() / 4;
            if is_trimmed || (is_eager && file.info.first < retained) {
                return vec![Arc::clone(file)];
            }
            if std::mem::replace(&mut next, file.info.last.next()) != file.info.first {
                run.push(None);
            }
            run.push(Some(file));
        }

        let sizes: Vec<_> = run.iter().map(|file| file.map(|file| file.info.bytes())).collect();
        let chosen = choose(&sizes, FILE_BYTES, is_eager).unwrap_or_default();
        run.drain(chosen).flatten().cloned().collect()
    }

    /// Does one k-way merge of id files, which drops the entries of pruned records. Returns false
    /// if none is due, or the disk lacks space.
    fn merge_id_files(&self, sealing: &Sealing, is_eager: bool) -> Result<bool, StorageError> {
        let retained = self.chain.first()?;
        let sources = self.mergeable(retained, is_eager);
        let Some((oldest, newest)) = sources.first().zip(sources.last()) else { return Ok(false) };

        let bytes = sources.iter().map(|file| file.info.bytes()).sum();
        let free = self.db.free_bytes().map_err(|e| self.db.io_failed(e))?;
        if free < sealing.reserve.saturating_add(bytes) {
            return Ok(false);
        }

        let open =
            |file: &Arc<IdFile>| self.ids.read_id_file(file, |opened| file.info.scan(opened));
        let mut scanners = sources.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        let mut advance = |source: usize| -> Result<_, StorageError> {
            let entry = scanners[source].next_entry();
            let entry = entry.map_err(|error| self.ids.id_file_failed(&sources[source], error))?;
            Ok(entry.map(|entry| Reverse((entry, source))))
        };

        let heads = (0..sources.len()).filter_map(|source| advance(source).transpose());
        let mut heads = heads.collect::<Result<BinaryHeap<_>, _>>()?;
        let next = || {
            while let Some(Reverse((entry, source))) = heads.pop() {
                heads.extend(advance(source)?);
                if entry.sequence >= retained {
                    return Ok(Some(entry));
                }
            }
            Ok(None)
        };

        let first = oldest.info.first.max(retained);
        let (info, path) = self.stage_id_file(first, newest.info.last, next)?;
        self.install_id_file(info, path, &sources).map(|()| true)
    }

    /// Writes sorted entries to a temporary file, syncs it, and verifies it by reading it back.
    fn stage_id_file(
        &self,
        first: Sequence,
        last: Sequence,
        mut next: impl FnMut() -> Result<Option<Entry>, StorageError> + Send,
    ) -> Result<(IdFileInfo, TempPath), StorageError> {
        let failed = |error| self.db.io_failed(error);
        let write = || {
            let (output, path) = self.segment_writer.create_temporary().map_err(failed)?;
            let mut writer = Writer::new(output, first, last);
            let mut written = DefaultHasher::new();
            let mut read = DefaultHasher::new();
            while let Some(entry) = next()? {
                entry.hash(&mut written);
                writer.push(entry).map_err(failed)?;
            }

            let (output, info) = writer.finish().map_err(failed)?;
            let output = output.into_inner().map_err(|error| failed(error.into_error()))?;
            let mut scanner = output.finish().and_then(|file| info.scan(file)).map_err(failed)?;
            while let Some(entry) = scanner.next_entry().map_err(failed)? {
                entry.hash(&mut read);
            }

            if read.finish() != written.finish() {
                let what = format!("{} does not read back as it was written", info.name());
                return Err(StorageError::Seal { path: self.db.path.clone(), what });
            }
            Ok((info, path))
        };
        background::run(write).map_err(failed)?
    }

    /// Registers a file in place of `old`. Their retained records outside it become gaps.
    fn install_id_file(
        &self,
        info: IdFileInfo,
        path: TempPath,
        old: &[Arc<IdFile>],
    ) -> Result<(), StorageError> {
        let pruning = self.chain.lock_pruning();
        let retained = self.chain.first()?;
        if info.last < retained || !old.iter().all(|file| self.ids.catalog.has(file)) {
            // Retention or a snapshot deleted these records or files meanwhile.
            return Ok(());
        }

        let mut new = vec![IdFile::new(info)];
        if let Some(oldest) = old.first().filter(|old| old.info.first.max(retained) < info.first) {
            new.push(IdFile::gap(oldest.info.first, Sequence(info.first.0 - 1)));
        }
        if let Some(newest) = old.last().filter(|old| old.info.last > info.last) {
            new.push(IdFile::gap(info.last.next(), newest.info.last));
        }

        self.segment_writer.persist(path, &info.name())?;
        self.ids.replace_id_files(old, &new, &pruning)
    }
}
