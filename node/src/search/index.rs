//! The parts of the index: a file for each summary, and two builders in memory.
//!
//! Parts never overlap. A file is not synced: its blocks have checksums, and a gap is rebuilt.
//!
//! Parts hold nothing of hidden entries. A file's name has the digest of the masks in its range, so
//! one that was built with other masks is rebuilt too.

use super::source::Source;
use cretoai_erasure::Masks;
use cretoai_search::{Builder, Extent, Part, ReadAt, Summary};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Opened for each read, because a long chain has more summaries than a process may keep open.
pub(super) struct SummaryFile(PathBuf);

impl ReadAt for SummaryFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        File::open(&self.0)?.read_exact_at(buffer, offset)
    }
}

/// Whether a summary is lost, and not just unavailable for a lack of descriptors or memory.
pub(super) fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    const EIO: i32 = 5;
    matches!(error.kind(), InvalidData | NotFound | UnexpectedEof)
        || error.raw_os_error() == Some(EIO)
}

fn file_name(Extent { start, end, .. }: &Extent, masks: &Masks) -> String {
    match masks.digest(*start..=end.saturating_sub(1)) {
        Some(digest) => format!("{start:020}-{digest}.summary"),
        None => format!("{start:020}.summary"),
    }
}

/// Stores a builder's summary, unless it has no records.
pub(super) fn store(
    directory: &Path,
    builder: &Builder,
    masks: &Masks,
) -> io::Result<Option<Summary<SummaryFile>>> {
    if builder.weight() == 0 {
        return Ok(None);
    }
    let path = directory.join(file_name(builder.extent(), masks));
    fs::create_dir_all(directory)?;
    fs::write(&path, builder.encode())?;
    Summary::open(SummaryFile(path)).map(Some)
}

/// The builder of new records, and the one that fills a gap backwards.
pub(super) const TAIL: usize = 0;
pub(super) const BACKFILL: usize = 1;

/// The replacement of the summary that starts at `start`.
pub(super) struct Refresh {
    pub(super) start: u64,
    pub(super) builder: Builder,
}

pub(super) struct Index {
    /// By their first sequence.
    pub(super) summaries: BTreeMap<u64, Summary<SummaryFile>>,
    pub(super) builders: [Builder; 2],
    pub(super) refresh: Option<Refresh>,
    /// The masks with which all parts were built.
    pub(super) masks: Arc<Masks>,
    /// The first record whose part an order has dropped. Its replacement needs no more disk space.
    pub(super) dropped: u64,
}

impl Index {
    /// Keeps the summaries of this history, and deletes all other files.
    pub(super) fn open(
        directory: &Path,
        source: &impl Source,
        (first, newest): (u64, u64),
        masks: Arc<Masks>,
    ) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let mut paths = Vec::new();
        for file in fs::read_dir(directory)? {
            paths.extend(Some(file?.path()).filter(|path| path.is_file()));
        }
        paths.sort();
        let next = (newest + 1).max(first);
        let (mut summaries, mut limit) = (BTreeMap::new(), next);
        let is_ours = |(sequence, hash)| {
            source.read(sequence, Some(&[]), &mut drop).is_ok_and(|it| it == Some(hash))
        };
        for path in paths.into_iter().rev() {
            match Summary::open(SummaryFile(path.clone())) {
                // A chain hash also vouches for all earlier records.
                Ok(summary)
                    if summary.extent().end <= limit
                        && path.ends_with(file_name(summary.extent(), &masks))
                        && (!summaries.is_empty() || summary.extent().tip.is_some_and(is_ours)) =>
                {
                    limit = summary.extent().start;
                    summaries.insert(limit, summary);
                }
                Err(error) if !is_damage(&error) => return Err(error),
                _ => fs::remove_file(path)?,
            }
        }
        // Recent records first: they are what most searches and all streams want.
        let builders = [next; 2].map(|start| Builder::new(start, rand::random()));
        Ok(Self { summaries, builders, refresh: None, masks, dropped: u64::MAX })
    }

    /// Drops the parts that newer masks change.
    pub(super) fn apply(&mut self, masks: Arc<Masks>) -> io::Result<()> {
        let old = Arc::clone(&self.masks);
        let is_stale = |extent: &Extent| file_name(extent, &old) != file_name(extent, &masks);
        for builder in self.builders.iter_mut().filter(|builder| is_stale(builder.extent())) {
            self.dropped = self.dropped.min(builder.extent().start);
            *builder = Builder::new(builder.extent().end, rand::random());
        }
        self.refresh = None;
        let stale = self.summaries.iter().filter(|(_, summary)| is_stale(summary.extent()));
        for start in Vec::from_iter(stale.map(|(start, _)| *start)) {
            self.dropped = self.dropped.min(start);
            self.remove(start)?;
        }
        self.masks = masks;
        Ok(())
    }

    /// The part that covers a record.
    pub(super) fn part(&self, sequence: u64) -> Option<&dyn Part> {
        let summary = self.summaries.range(..=sequence).next_back().map(|(_, it)| it as &dyn Part);
        let mut parts = self.builders.iter().map(|it| it as &dyn Part).chain(summary);
        parts.find(|part| (part.extent().start..part.extent().end).contains(&sequence))
    }

    /// The start of the parts that reach up to a sequence without a gap.
    pub(super) fn covered_before(&self, mut sequence: u64) -> u64 {
        while let Some(part) = sequence.checked_sub(1).and_then(|before| self.part(before)) {
            sequence = part.extent().start;
        }
        sequence
    }

    pub(super) fn remove(&mut self, start: u64) -> io::Result<()> {
        match self.summaries.remove(&start).map(|summary| fs::remove_file(summary.storage.0)) {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}
