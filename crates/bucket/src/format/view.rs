//! A manifest as a program holds it in memory.
//!
//! A stored manifest names most objects of a large backup through pages. A million objects take
//! hundreds of megabytes, so routine work leaves the pages that it does not need unloaded.
//!
//! 1. The parts of a view are consecutive, oldest first. Each is an object, a page or a gap.
//! 2. A page has the end and the size of its objects, so a view can be compared, extended and
//!    published without them. Only a read of its records needs to load it.
//! 3. Loading a page shifts the indexes of the later parts.
//!
//! ```text
//! stored manifest    pages: [1 .. 900][901 .. 1800]        segments: [1801 .. 1850]
//! its view           Page(1 .. 900)  Page(901 .. 1800)               Object(1801 .. 1850)
//! after a load       Page(1 .. 900)  Object(901 .. 902) ... Object   Object(1801 .. 1850)
//! ```

use super::{
    key::KeyId,
    manifest::{Manifest, Object, Page, Position, Segment, Summary, VERSION, VERSION_2, VERSION_3},
    order::OrderName,
};
use cretoai_types::Hash;
use jiff::Timestamp;
use std::ops::Range;

/// The bytes that a node's indexes need for each payload, at least.
const INDEX_BYTES: u64 = 56;
/// The bytes of a vertex's signature, which a node drops when it writes segments.
const SIGNATURE_BYTES: u64 = 4627;

/// The records of a backup, with the other fields of its [`Manifest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestView {
    pub(crate) version: u32,
    /// The chain that was backed up.
    pub chain_id: Hash,
    /// The cluster that made the backup.
    pub cluster: String,
    pub(crate) node: String,
    /// The time at which the node's archive was opened for this backup.
    pub made_at: Timestamp,
    /// The last sequence.
    pub sequence: u64,
    /// The chain hash after that sequence.
    pub chain_hash: Hash,
    pub(crate) lineage: Object,
    pub(crate) snapshot: Option<Object>,
    pub(crate) start: Option<Position>,
    pub(crate) erasures: Vec<OrderName>,
    /// The pages that the stored manifest names, whether or not they are loaded.
    pub(crate) pages: Vec<Page>,
    /// The records, in consecutive parts, oldest first.
    pub parts: Vec<Part>,
}

impl ManifestView {
    /// Returns the view of a stored manifest, with none of its pages loaded.
    pub(crate) fn of_stored(manifest: &Manifest) -> Self {
        let pages = manifest.pages.iter().map(|page| Part::Page(*page, manifest.lineage.key));
        let objects = manifest.segments.iter().copied().map(Part::Object);
        Self::new(manifest, pages.chain(objects).collect())
    }

    /// Returns a view of these parts, with the other fields of `manifest`.
    pub(crate) fn new(manifest: &Manifest, parts: Vec<Part>) -> Self {
        let Manifest {
            version,
            chain_id,
            made_at,
            sequence,
            chain_hash,
            lineage,
            snapshot,
            start,
            ..
        } = *manifest;
        Self {
            version,
            chain_id,
            cluster: manifest.cluster.clone(),
            node: manifest.node.clone(),
            made_at,
            sequence,
            chain_hash,
            lineage,
            snapshot,
            start,
            erasures: manifest.erasures.clone(),
            pages: manifest.pages.clone(),
            parts,
        }
    }

    /// Returns a manifest with these segments, and the other fields of this view.
    pub(crate) fn to_manifest(&self, segments: Vec<Segment>) -> Manifest {
        let Self {
            version, chain_id, made_at, sequence, chain_hash, lineage, snapshot, start, ..
        } = *self;
        Manifest {
            version,
            chain_id,
            cluster: self.cluster.clone(),
            node: self.node.clone(),
            made_at,
            sequence,
            chain_hash,
            lineage,
            snapshot,
            start,
            erasures: self.erasures.clone(),
            pages: self.pages.clone(),
            segments,
        }
    }

    /// Returns the manifest as it is stored.
    pub(crate) fn to_stored(&self) -> Manifest {
        self.to_manifest(self.unpaged().copied().collect())
    }

    /// Returns a copy with other parts.
    pub(crate) fn with_parts(&self, parts: Vec<Part>) -> Self {
        Self::new(&self.to_manifest(Vec::new()), parts)
    }

    /// Returns the facts that a list shows.
    #[must_use]
    pub fn summary(&self) -> Summary {
        Summary {
            cluster: self.cluster.clone(),
            made_at: self.made_at,
            first: self.first(),
            sequence: self.sequence,
            chain_hash: self.chain_hash,
            payloads: self.payloads(),
            stored: self.stored(),
            key: self.lineage.key,
            lineage: self.lineage,
        }
    }

    /// Returns the number of payloads.
    pub(crate) fn payloads(&self) -> u64 {
        let end = self.parts.last().map_or(0, |part| part.end().payloads);
        end.saturating_sub(self.start.map_or(0, |start| start.payloads))
    }

    /// Returns the first sequence.
    #[must_use]
    pub fn first(&self) -> u64 {
        self.sequence_before(0).saturating_add(1)
    }

    /// Returns the position before the part `index`. `None` is the start of the chain.
    pub(crate) fn before(&self, index: usize) -> Option<Position> {
        let previous = index.checked_sub(1).and_then(|index| self.parts.get(index));
        previous.map(Part::end).or(self.start)
    }

    /// Returns the last sequence before the part `index`.
    pub(crate) fn sequence_before(&self, index: usize) -> u64 {
        self.before(index).map_or(0, |position| position.sequence)
    }

    /// Returns the index of the part that holds `sequence`.
    #[must_use]
    pub fn index_of(&self, sequence: u64) -> usize {
        self.parts.partition_point(|part| part.last() < sequence)
    }

    /// Returns the number of parts that end at or before `sequence`.
    #[must_use]
    pub fn count_through(&self, sequence: u64) -> usize {
        self.parts.partition_point(|part| part.last() <= sequence)
    }

    /// Drops the first `count` parts.
    pub(crate) fn skip(&mut self, count: usize) {
        let count = count.min(self.parts.len());
        self.start = self.before(count);
        self.parts.drain(..count);
    }

    /// Puts segments that begin after `start` before its own, whose running count of payloads then
    /// continues theirs. Its pages must be loaded, because they state the old count.
    pub(crate) fn prepend(&mut self, start: Option<Position>, earlier: &[Segment]) {
        let old = self.start.map_or(0, |start| start.payloads);
        let new = earlier.last().map(Segment::end).or(start).map_or(0, |joint| joint.payloads);

        for part in &mut self.parts {
            if let Part::Object(Segment { payloads, .. }) | Part::Gap(Position { payloads, .. }) =
                part
            {
                *payloads = payloads.saturating_sub(old).saturating_add(new);
            }
        }

        self.parts.splice(..0, earlier.iter().copied().map(Part::Object));
        self.start = start;
    }

    /// Returns true if a node stores these records as segments when it restores them.
    pub(crate) fn has_blocks(&self) -> bool {
        self.parts.iter().any(Part::has_blocks)
    }

    /// Returns the bytes that a node needs at least for the records from the part `index` on.
    pub(crate) fn restore_size_from(&self, index: usize) -> u64 {
        let (bytes, payloads) = self.volume(index..self.parts.len());
        bytes.saturating_add(payloads.saturating_mul(INDEX_BYTES))
    }

    /// Returns the bytes that a node needs at least to restore the backup.
    #[must_use]
    pub fn restore_size(&self) -> u64 {
        self.restore_size_from(0)
    }

    /// Returns the bytes that a node stores at least for a range of parts, and their payloads.
    pub(crate) fn volume(&self, range: Range<usize>) -> (u64, u64) {
        let payloads = |index| self.before(index).map_or(0, |position| position.payloads);
        let count = payloads(range.end).saturating_sub(payloads(range.start));

        let is_sealed = self.has_blocks();
        let parts = self.parts.get(range.clone()).unwrap_or_default();
        let sizes = parts.iter().zip(range).map(|(part, index)| {
            let stored = part.stored();
            if part.has_blocks() || !is_sealed {
                return stored;
            }

            // The node turns these frames into segments, and drops their signatures.
            let records = part.last().saturating_sub(self.sequence_before(index));
            stored.saturating_sub(records.saturating_mul(SIGNATURE_BYTES)).max(stored / 16)
        });
        (sizes.fold(0, u64::saturating_add), count)
    }

    /// Raises the version to the lowest one that describes the content.
    pub(crate) fn set_version(&mut self) {
        let needs_version_2 = self.has_blocks() || self.start.is_some() || self.snapshot.is_some();
        self.version = self.version.max(if needs_version_2 { VERSION_2 } else { VERSION });
        if !self.erasures.is_empty() {
            self.version = VERSION_3;
        }
    }

    /// Returns the certificates and the snapshot, which are stored twice.
    pub(crate) fn certificates(&self) -> Vec<Object> {
        [self.lineage].into_iter().chain(self.snapshot).collect()
    }

    /// Yields the segments, apart from those in pages that are not loaded.
    pub(crate) fn segments(&self) -> impl DoubleEndedIterator<Item = &Segment> {
        self.parts.iter().filter_map(Part::segment)
    }

    /// Yields the segments that the stored manifest names without a page.
    pub(crate) fn unpaged(&self) -> impl Iterator<Item = &Segment> {
        let first = self.pages.last().map_or(0, |page| self.count_through(page.last));
        self.parts[first..].iter().filter_map(Part::segment)
    }

    /// Yields the certificates, the snapshot, and the objects of [`Self::segments`].
    pub(crate) fn objects(&self) -> impl Iterator<Item = &Object> {
        let records = self.segments().map(|segment| &segment.object);
        std::iter::once(&self.lineage).chain(&self.snapshot).chain(records)
    }

    /// Returns true if this page is one of the parts, and so is not loaded.
    pub(crate) fn has_unloaded(&self, page: &Page) -> bool {
        self.parts.get(self.index_of(page.last)).and_then(Part::page) == Some(page)
    }

    /// Returns the number of segments in the pages of the stored manifest.
    pub(crate) fn paged_segments(&self) -> usize {
        Page::count_segments(&self.pages)
    }

    /// Returns the bytes that the backup takes in the bucket, shared with others or not.
    pub(crate) fn stored(&self) -> u64 {
        let certificates = self.certificates().into_iter().map(|object| object.stored);
        self.parts.iter().map(Part::stored).chain(certificates).fold(0, u64::saturating_add)
    }
}

/// Consecutive records of a [`ManifestView`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The records of one object, which in a timeline may be an increment.
    Object(Segment),
    /// The records of a page that is not loaded, whose objects have this key.
    Page(Page, Option<KeyId>),
    /// The records of lost increments, which end at this position.
    Gap(Position),
}

impl Part {
    /// Returns the position after its last record.
    #[must_use]
    pub const fn end(&self) -> Position {
        match *self {
            Self::Object(segment) => segment.end(),
            Self::Page(Page { last: sequence, chain_hash, payloads, .. }, _) => {
                Position { sequence, chain_hash, payloads }
            }
            Self::Gap(end) => end,
        }
    }

    /// Returns its last sequence.
    #[must_use]
    pub const fn last(&self) -> u64 {
        match self {
            Self::Object(Segment { last, .. })
            | Self::Page(Page { last, .. }, _)
            | Self::Gap(Position { sequence: last, .. }) => *last,
        }
    }

    pub(crate) const fn segment(&self) -> Option<&Segment> {
        if let Self::Object(segment) = self { Some(segment) } else { None }
    }

    pub(crate) const fn segment_mut(&mut self) -> Option<&mut Segment> {
        if let Self::Object(segment) = self { Some(segment) } else { None }
    }

    pub(crate) const fn page(&self) -> Option<&Page> {
        if let Self::Page(page, _) = self { Some(page) } else { None }
    }

    /// Returns the key of its objects.
    pub(crate) const fn key(&self) -> Option<KeyId> {
        match *self {
            Self::Object(segment) => segment.object.key,
            Self::Page(_, key) => key,
            Self::Gap(_) => None,
        }
    }

    /// Returns the bytes of its objects in the bucket.
    const fn stored(&self) -> u64 {
        match self {
            Self::Object(segment) => segment.object.stored,
            Self::Page(page, _) => page.stored,
            Self::Gap(_) => 0,
        }
    }

    /// Returns true if the part has segment blocks. Every increment does.
    pub(crate) const fn has_blocks(&self) -> bool {
        match self {
            Self::Object(Segment { blocks, .. }) | Self::Page(Page { blocks, .. }, _) => *blocks,
            Self::Gap(_) => true,
        }
    }
}

impl Manifest {
    /// Returns the view of a manifest that has all its segments.
    #[must_use]
    pub fn to_view(&self) -> ManifestView {
        ManifestView::new(self, self.segments.iter().copied().map(Part::Object).collect())
    }

    /// Returns the facts that a list shows.
    #[must_use]
    pub fn summary(&self) -> Summary {
        self.to_view().summary()
    }

    /// Returns the number of payloads.
    #[must_use]
    pub fn payloads(&self) -> u64 {
        self.to_view().payloads()
    }

    /// Returns the first sequence.
    #[must_use]
    pub fn first(&self) -> u64 {
        self.start.map_or(1, |start| start.sequence.saturating_add(1))
    }
}
