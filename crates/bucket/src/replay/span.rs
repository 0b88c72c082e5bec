//! Describes a range of records by the object that holds it, and downloads and replays that range.

use crate::{
    BackupError,
    format::{
        content::{Content, Fault},
        increment::IncrementName,
        key::{BackupKey, KeyId},
        manifest::{Object, Page, Position, Segment},
        view::{ManifestView, Part},
    },
    repository::Repository,
};
use cretoai_archive::{ArchiveError, Era, Replay, Taken};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Hash, Sequence, encode};
use object_store::path::Path;
use serde::Serialize;
use std::{fmt, sync::Arc};

/// The reason why a range of records cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "cause", content = "key", rename_all = "camelCase")]
pub enum Cause {
    /// No backup and no increment names an object with these records.
    NoBackup,
    /// The bucket does not list their object.
    Missing,
    /// Their object failed a read: it is damaged, keeps failing, or is in an archive storage class.
    Unreadable,
    /// The key ring lacks the key of their object.
    Encrypted(KeyId),
}

/// The location of some records in a chain's directory.
#[derive(Clone)]
pub enum Location {
    /// An object of a backup.
    Object(Object),
    /// An increment.
    Increment(Box<IncrementName>),
    /// The objects of an intact page that is not loaded, and the key that encrypts them.
    Page(Box<Page>, Option<KeyId>),
    /// No manifest and no increment names an object for the records.
    Nowhere,
}

/// Consecutive records in one location, which may hold other records too.
#[derive(Clone)]
pub struct Span {
    /// The directory that has the records, which may be that of an ancestor chain.
    pub source: Arc<Repository>,
    /// The object that holds the records.
    pub place: Location,
    /// The first sequence.
    pub first: u64,
    /// The last sequence.
    pub last: u64,
    /// The chain hash before the first record, if that has one and it is known.
    pub previous: Option<Hash>,
    /// The chain hash after the last record.
    pub chain_hash: Hash,
    /// Whether the records are segment blocks instead of frames.
    pub blocks: bool,
    /// The number of payloads, if the span is a whole part of a manifest.
    pub payloads: Option<u64>,
    /// The reason why the records cannot be read, if they cannot.
    pub fault: Option<Cause>,
    /// Whether an administrator has accepted the loss of a span with a fault.
    pub is_accepted: bool,
    /// In a reader's catalog, the digest of its hidden positions if it has any.
    pub masked: Option<Box<Hash>>,
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last, .. } = *self;
        match (self.object(), self.page()) {
            (Some(object), _) => write!(f, "object {} (records {first} to {last})", object.name()),
            (_, Some(page)) => write!(f, "page {} (records {first} to {last})", page.hash),
            _ => write!(f, "the backup of records {first} to {last}"),
        }
    }
}

impl Span {
    /// Returns a span of which only the place and the sequences are known.
    pub fn new(source: &Arc<Repository>, place: Location, first: u64, last: u64) -> Self {
        Self {
            source: Arc::clone(source),
            fault: matches!(place, Location::Nowhere).then_some(Cause::NoBackup),
            place,
            first,
            last,
            previous: None,
            chain_hash: Hash::ZERO,
            blocks: true,
            payloads: None,
            is_accepted: false,
            masked: None,
        }
    }

    /// Returns one span for each part of a manifest.
    pub(crate) fn of_manifest(
        source: &Arc<Repository>,
        manifest: &ManifestView,
    ) -> impl DoubleEndedIterator<Item = Self> {
        let parts = manifest.parts.iter().enumerate();
        parts.map(|(index, part)| Self::after(source, manifest.before(index), part))
    }

    /// Returns the span of a manifest's `part`, which starts after the position `before`.
    fn after(source: &Arc<Repository>, before: Option<Position>, part: &Part) -> Self {
        let (before, previous, payloads) =
            before.map_or((0, None, 0), |end| (end.sequence, Some(end.chain_hash), end.payloads));

        let place = match *part {
            Part::Object(segment) => Location::Object(segment.object),
            Part::Page(page, key) => Location::Page(Box::new(page), key),
            Part::Gap(_) => Location::Nowhere,
        };
        Self {
            previous,
            chain_hash: part.end().chain_hash,
            blocks: part.has_blocks(),
            payloads: part.end().payloads.checked_sub(payloads),
            ..Self::new(source, place, before.saturating_add(1), part.last())
        }
    }

    /// Returns the spans that a page's span stands for, given the `segments` of that page.
    pub fn parts(&self, segments: &[Segment]) -> impl Iterator<Item = Self> {
        let counts = segments.last().zip(self.payloads);
        let payloads = counts.map_or(u64::MAX, |(last, count)| last.payloads - count);
        let mut before = self.previous.map(|chain_hash| Position {
            sequence: self.first - 1,
            chain_hash,
            payloads,
        });

        segments.iter().map(move |segment| {
            Self::after(&self.source, before.replace(segment.end()), &Part::Object(*segment))
        })
    }

    /// Returns the spans of single objects that this one stands for.
    pub async fn load(&self) -> Result<Vec<Self>, BackupError> {
        let Some(page) = self.page() else { return Ok(vec![self.clone()]) };
        Ok(self.parts(&Box::pin(self.source.pages().get(*page)).await?).collect())
    }

    /// Returns the number of objects that it stands for.
    pub fn objects(&self) -> usize {
        self.page().map_or(1, |page| page.segments)
    }

    /// Returns the object or the increment that has its records, if a single one does.
    pub fn object(&self) -> Option<Object> {
        match &self.place {
            Location::Object(object) => Some(*object),
            Location::Increment(name) => Some(name.object),
            Location::Page(..) | Location::Nowhere => None,
        }
    }

    /// Returns the page, if this span stands for all objects of one.
    pub fn page(&self) -> Option<&Page> {
        if let Location::Page(page, _) = &self.place { Some(page) } else { None }
    }

    /// Returns the ID of the key that encrypts its records.
    pub(crate) fn key_id(&self) -> Option<KeyId> {
        if let Location::Page(_, key) = self.place { key } else { self.object()?.key }
    }

    /// Describes its records in `object` to a manifest, with this running count of payloads.
    pub(crate) const fn segment(&self, object: Object, payloads: u64) -> Segment {
        let Self { last, chain_hash, blocks, .. } = *self;
        Segment { object, last, chain_hash, payloads, blocks }
    }

    /// Returns a hash that identifies the content, its position in one history, and what is hidden
    /// of it.
    pub fn id(&self) -> Hash {
        let content = self.object().map(|object| object.hash).or(self.page().map(|page| page.hash));
        // The names of stored summaries depend on this encoding.
        let [content, previous] = [content, self.previous].map(|hash| hash.unwrap_or(Hash::ZERO));
        let id =
            Hash::of_bytes(&encode(&(content, self.first, self.last, previous, self.chain_hash)));
        self.masked.as_deref().map_or(id, |digest| Hash::of_bytes(&encode(&(id, digest))))
    }

    /// Returns the key of the span's search summary: that of its records, or else the current one.
    ///
    /// Manifests are not authenticated, so calling an object unencrypted must not make an
    /// unencrypted summary acceptable.
    pub fn key(&self) -> Result<Option<&BackupKey>, BackupError> {
        self.source.keys().key_with(self.key_id().or(self.source.keys().current_id()))
    }

    /// Returns the path of its object, its increment or its page.
    pub fn path(&self) -> Option<Path> {
        match &self.place {
            Location::Object(object) => Some(self.source.blobs().path(&object.name())),
            Location::Increment(name) => Some(self.source.increments().path(&name.to_string())),
            Location::Page(page, _) => self.source.pages().paths(page).into_iter().next(),
            Location::Nowhere => None,
        }
    }

    /// Downloads the whole object, and checks its hash.
    pub async fn download(&self) -> Result<Content, BackupError> {
        match &self.place {
            Location::Object(object) => {
                Ok(Content { bytes: self.source.blobs().get(object).await?, blocks: self.blocks })
            }
            Location::Increment(name) => {
                Ok(Content::of_blocks(self.source.increments().get(name).await?.1.blocks.into()))
            }
            Location::Page(..) => Err(BackupError::Settings(format!("{self} is not loaded"))),
            Location::Nowhere => Err(BackupError::Missing(self.to_string())),
        }
    }

    /// Checks that the span's part of `content` leads from its first chain hash to its last.
    /// Returns that part, and the replay at its end.
    pub fn replay(
        &self,
        eras: &[Era],
        content: &Content,
        visit: impl FnMut(Taken),
    ) -> Result<(Content, Replay), Fault> {
        let last = Sequence(self.last);
        let content = content.clip(self.first..=last.0)?;

        let eras = eras_from(eras, self.first).iter().take_while(|era| era.opening < last);
        let mut replay = Replay::of_eras(eras.cloned().collect(), Arc::new(MlDsa87));
        if let Some(previous) = self.previous {
            replay = replay.after(Sequence(self.first - 1), previous, 0);
        }

        content.replay(&mut replay, visit)?;
        if (replay.sequence(), replay.chain_hash()) != (last, self.chain_hash) {
            return Err(ArchiveError::OtherHistory(last).into());
        }
        Ok((content, replay))
    }

    /// Returns the error for a fault in this span.
    pub fn error(&self, fault: Fault) -> BackupError {
        let object = self.to_string();
        match fault {
            Fault::Damaged(reason) => BackupError::Damaged { object, why: reason },
            Fault::Refused(reason) => BackupError::Refused { object, why: reason },
        }
    }
}

/// Returns the eras from the one that decided `sequence` on.
pub fn eras_from(eras: &[Era], sequence: u64) -> &[Era] {
    &eras[eras.partition_point(|era| era.end.0 < sequence)..]
}
