//! The parts of the index: a file for each summary, and two builders in memory.
//!
//! Parts never overlap. A file is not synced: its blocks have checksums, and a gap is rebuilt.
//!
//! A part holds nothing that was hidden when it was built, and a file's name has the digest of
//! those masks. A later order makes the part *stale*: it is replaced in the background, and
//! meanwhile serves the records that the order does not name.

use super::source::Source;
use cretoai_erasure::Masks;
use cretoai_search::{Builder, Extent, Part, ReadAt, SUMMARY_IDENTITY, Summary};
use std::{
    cell::LazyCell,
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

/// A start recognizes the files that lack at most this many of the newest orders.
const MAX_MISSED_ORDERS: usize = 8;

/// Opened for each read, because a long chain has more summaries than a process may keep open.
pub(super) struct SummaryFile {
    path: PathBuf,
    /// Checksums only prove that a file is intact. Another summary of the same records hashes its
    /// terms with another seed, so it would find nothing. These bytes tell the two apart.
    identity: Identity,
}

type Identity = [u8; SUMMARY_IDENTITY.end - SUMMARY_IDENTITY.start];

fn identity_of(file: &File) -> io::Result<Identity> {
    let mut identity = Identity::default();
    file.read_exact_at(&mut identity, SUMMARY_IDENTITY.start as u64).map(|()| identity)
}

fn open_summary(path: PathBuf) -> io::Result<Summary<SummaryFile>> {
    Summary::open(SummaryFile { identity: identity_of(&File::open(&path)?)?, path })?
        .with_cached_sources()
}

impl ReadAt for SummaryFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let file = File::open(&self.path)?;
        file.read_exact_at(buffer, offset)?;
        // A copy over the file writes its start first, so this comes after the read.
        if identity_of(&file)? != self.identity {
            let why = format!("{} was replaced by another file", self.path.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        Ok(())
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
    open_summary(path).map(Some)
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
    /// The masks with which all parts were built, except for the stale ones.
    pub(super) masks: Arc<Masks>,
    /// The masks of the summaries that later orders have changed, by their first sequence.
    pub(super) stale: BTreeMap<u64, Arc<Masks>>,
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
        let (orders, mut stale) = (masks.orders(), BTreeMap::new());
        let earlier = LazyCell::new(|| {
            let counts = (0..orders.len()).rev().take(MAX_MISSED_ORDERS);
            Vec::from_iter(counts.map(|count| Arc::new(Masks::from_iter(orders[..count].to_vec()))))
        });
        // `None` if the record is pruned or damaged.
        let is_ours = |extent: &Extent| {
            let (sequence, hash) = extent.tip?;
            Some(source.read(sequence, Some(&[]), &mut drop).ok()?? == hash)
        };
        for path in paths.into_iter().rev() {
            let summary = match open_summary(path.clone()) {
                Err(error) if !is_damage(&error) => return Err(error),
                opened => opened.ok(),
            };
            let usable = summary.and_then(|summary| {
                let extent = summary.extent();
                let fits = |masks: &&Arc<Masks>| path.ends_with(file_name(extent, masks));
                let own = Some(&masks).filter(fits).or_else(|| earlier.iter().find(fits))?;
                // The chain hash of a later summary vouches for records that cannot be read.
                let is_usable = extent.end <= limit && is_ours(extent).unwrap_or(limit < next);
                is_usable.then_some((summary, own))
            });
            let Some((summary, own)) = usable else {
                fs::remove_file(path)?;
                continue;
            };
            limit = summary.extent().start;
            summaries.insert(limit, summary);
            if !Arc::ptr_eq(own, &masks) {
                stale.insert(limit, Arc::clone(own));
            }
        }
        // Recent records first: they are what most searches and all streams want.
        let builders = [next; 2].map(|start| Builder::new(start, rand::random()));
        Ok(Self { summaries, builders, refresh: None, masks: Arc::clone(&masks), stale })
    }

    /// Takes newer masks, and notes the parts that they change. Such a builder is stored.
    pub(super) fn apply(&mut self, directory: &Path, masks: Arc<Masks>) -> io::Result<()> {
        let differs =
            |extent: &Extent, own: &Masks| file_name(extent, own) != file_name(extent, &masks);
        for builder in &mut self.builders {
            if differs(builder.extent(), &self.masks) {
                let summary = store(directory, builder, &self.masks)?;
                self.summaries.extend(summary.map(|summary| (summary.extent().start, summary)));
                *builder = Builder::new(builder.extent().end, rand::random());
            }
        }
        self.refresh.take_if(|refresh| differs(refresh.builder.extent(), &self.masks));
        for (start, summary) in &self.summaries {
            let own = self.stale.remove(start).unwrap_or_else(|| Arc::clone(&self.masks));
            if differs(summary.extent(), &own) {
                self.stale.insert(*start, own);
            }
        }
        self.masks = masks;
        Ok(())
    }

    /// The masks with which a part was built.
    pub(super) fn masks_of(&self, part: &dyn Part) -> &Arc<Masks> {
        self.stale.get(&part.extent().start).unwrap_or(&self.masks)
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
        self.stale.remove(&start);
        match self.summaries.remove(&start).map(|summary| fs::remove_file(summary.storage.path)) {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}
