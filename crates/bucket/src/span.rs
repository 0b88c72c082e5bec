//! A range of records, and the object that holds it.

use crate::{
    BackupError,
    content::{Content, Fault},
    increment::IncrementName,
    key::{BackupKey, KeyId},
    manifest::{Manifest, Object, Page, Position, Segment},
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

/// The records that are read from one object. The object may hold more.
#[derive(Clone)]
pub(crate) struct Span {
    /// The directory of the object, which may be that of an ancestor chain.
    pub(crate) source: Arc<Repository>,
    pub(crate) increment: Option<Box<IncrementName>>,
    /// Set if the span stands for all objects of an intact page, as in a sparse manifest.
    pub(crate) page: Option<Box<Page>>,
    pub(crate) first: u64,
    /// The chain hash before the first record, if that has one and it is known.
    pub(crate) previous: Option<Hash>,
    pub(crate) segment: Segment,
    /// The number of payloads, if the span is a whole segment of a manifest.
    pub(crate) payloads: Option<u64>,
    pub(crate) fault: Option<Cause>,
    /// Whether an administrator has accepted the loss of a span with a fault.
    pub(crate) is_accepted: bool,
    /// In a reader's catalog, the digest of its hidden positions if it has any.
    pub(crate) masked: Option<Box<Hash>>,
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, Segment { object, last, .. }) = (self.first, self.segment);
        if !self.has_object() {
            return write!(f, "the backup of records {first} to {last}");
        }
        let kind = if self.page.is_some() { "page" } else { "object" };
        write!(f, "{kind} {} (records {first} to {last})", object.name())
    }
}

impl Span {
    /// Returns a span of which only the object and the sequences are known.
    pub(crate) fn new(source: &Arc<Repository>, object: Object, first: u64, last: u64) -> Self {
        Self {
            source: Arc::clone(source),
            increment: None,
            page: None,
            first,
            previous: None,
            segment: Segment { object, last, chain_hash: Hash::ZERO, payloads: 0, blocks: true },
            payloads: None,
            fault: None,
            is_accepted: false,
            masked: None,
        }
    }

    /// Returns one span for each segment of a manifest.
    pub(crate) fn of_manifest(
        source: &Arc<Repository>,
        manifest: &Manifest,
    ) -> impl DoubleEndedIterator<Item = Self> {
        manifest.segments.iter().enumerate().map(|(index, segment)| Self {
            page: manifest.page_behind(segment).map(Box::new),
            ..Self::after(source, manifest.before(index), segment)
        })
    }

    fn after(source: &Arc<Repository>, before: Option<Position>, segment: &Segment) -> Self {
        let (before, previous, payloads) =
            before.map_or((0, None, 0), |at| (at.sequence, Some(at.chain_hash), at.payloads));
        Self {
            previous,
            segment: *segment,
            payloads: segment.payloads.checked_sub(payloads),
            ..Self::new(source, segment.object, before.saturating_add(1), segment.last)
        }
    }

    /// Returns the spans that a page's span stands for, given the `segments` of that page.
    pub(crate) fn parts(&self, segments: &[Segment]) -> impl Iterator<Item = Self> {
        let payloads = self.payloads.map_or(u64::MAX, |count| self.segment.payloads - count);
        let mut before = self.previous.map(|chain_hash| Position {
            sequence: self.first - 1,
            chain_hash,
            payloads,
        });
        segments
            .iter()
            .map(move |segment| Self::after(&self.source, before.replace(segment.end()), segment))
    }

    /// Returns the spans of single objects that this one stands for.
    pub(crate) async fn load(&self) -> Result<Vec<Self>, BackupError> {
        let Some(page) = self.page.as_deref() else { return Ok(vec![self.clone()]) };
        Ok(self.parts(&Box::pin(self.source.page(*page)).await?).collect())
    }

    /// Returns the number of objects that it stands for.
    pub(crate) fn objects(&self) -> usize {
        self.page.as_ref().map_or(1, |page| page.segments)
    }

    /// Whether a manifest or an increment names an object for these records.
    pub(crate) fn has_object(&self) -> bool {
        self.fault != Some(Cause::NoBackup)
    }

    /// Identifies the content, its place in one history, and what is hidden of it.
    pub(crate) fn id(&self) -> Hash {
        let Segment { object, last, chain_hash, .. } = self.segment;
        // The names of stored summaries depend on this encoding.
        let previous = self.previous.unwrap_or(Hash::ZERO);
        let id = Hash::of_bytes(&encode(&(object.hash, self.first, last, previous, chain_hash)));
        self.masked.as_deref().map_or(id, |digest| Hash::of_bytes(&encode(&(id, digest))))
    }

    /// The key of its summary. Manifests are not authenticated, so calling an object unencrypted
    /// must not make an unencrypted summary acceptable.
    pub(crate) fn key(&self) -> Result<Option<&BackupKey>, BackupError> {
        let object = self.segment.object;
        self.source.key_of(&Object { key: object.key.or(self.source.key_id()), ..object })
    }

    /// Returns the path of the object.
    pub(crate) fn path(&self) -> Path {
        match &self.increment {
            Some(name) => self.source.increment_path(&name.to_string()),
            None => self.source.object(&self.segment.object.name()),
        }
    }

    /// Downloads the whole object, and checks its hash.
    pub(crate) async fn download(&self) -> Result<Content, BackupError> {
        Ok(match &self.increment {
            _ if !self.has_object() => return Err(BackupError::Missing(self.to_string())),
            _ if self.page.is_some() => {
                return Err(BackupError::Settings(format!("{self} is not loaded")));
            }
            Some(name) => Content::of_blocks(self.source.increment(name).await?.1.blocks.into()),
            None => Content::of(&self.segment, self.source.get(&self.segment.object).await?),
        })
    }

    /// Checks that the span's part of `content` leads from its first chain hash to its last.
    /// Returns that part, and the replay at its end.
    pub(crate) fn replay(
        &self,
        eras: &[Era],
        content: &Content,
        visit: impl FnMut(Taken),
    ) -> Result<(Content, Replay), Fault> {
        let last = Sequence(self.segment.last);
        let content = content.clip(self.first..=last.0)?;
        let eras = eras_from(eras, self.first).iter().take_while(|era| era.opening < last);
        let mut replay = Replay::of_eras(eras.cloned().collect(), Arc::new(MlDsa87));
        if let Some(previous) = self.previous {
            replay = replay.after(Sequence(self.first - 1), previous, 0);
        }
        content.replay(&mut replay, visit)?;
        if (replay.sequence(), replay.chain_hash()) != (last, self.segment.chain_hash) {
            return Err(ArchiveError::OtherHistory(last).into());
        }
        Ok((content, replay))
    }

    /// Returns the error that names this span as the place of a fault.
    pub(crate) fn error(&self, fault: Fault) -> BackupError {
        match fault {
            Fault::Damaged(why) => BackupError::Damaged { object: self.to_string(), why },
            Fault::Refused(why) => BackupError::Refused { object: self.to_string(), why },
        }
    }
}

/// Returns the eras from the one that decided `sequence` on.
pub(crate) fn eras_from(eras: &[Era], sequence: u64) -> &[Era] {
    &eras[eras.partition_point(|era| era.end.0 < sequence)..]
}
