//! The manifest of a backup: small, readable, and written last.
//!
//! The ID of a backup ends with the hash of its manifest, and the manifest names all objects by
//! their hashes. An ID therefore names one content for ever, even if somebody else writes to the
//! bucket.

use super::{key::KeyId, order::OrderName};
use cretoai_archive::{Lineage, Replay};
use cretoai_types::{Hash, PROTOCOL_3, Sequence};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The version of a backup with only frames, from the first record on. Every release reads it.
pub const VERSION: u32 = 1;
/// The version of a backup with segment blocks, a snapshot or a later start.
pub const VERSION_2: u32 = 2;
/// The version for a chain at protocol 3. Its older segments are listed in [`Page`]s.
pub const VERSION_3: u32 = 3;
/// The largest unpacked size of one object, in bytes. Objects are unpacked in memory.
pub(crate) const MAX_OBJECT: u64 = 1 << 30;
/// The most segments in the pages of one manifest: 256 TiB in objects of full size.
pub(crate) const MAX_PAGED: usize = 1 << 24;
/// The number of hexadecimal digits of the hash in an ID: 128 bits.
const DIGITS: usize = 32;
/// The format of the time in an ID.
const TIME: &str = "%Y%m%dt%H%M%S%3fz";
/// The format of the time in the IDs of earlier releases, which lacks the milliseconds.
const SECONDS: &str = "%Y%m%dt%H%M%Sz";

/// The suffix of the cluster name in merged backups, so that retention counts them separately.
pub const MERGED: &str = " (continuous)";

/// The stored description of a backup. A program works on its [view](crate::format::view).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Manifest {
    /// The version of the format, from [`VERSION`] to [`VERSION_3`].
    pub version: u32,
    /// The chain that was backed up.
    #[serde(with = "text")]
    pub chain_id: Hash,
    /// The cluster, for people, and for the retention of one that shares the bucket with others.
    pub cluster: String,
    /// The node that it was read from, for people. A suffix may announce a [tail](super::tail).
    pub node: String,
    /// The time at which the node's archive was opened. The backup has what was final before.
    pub made_at: Timestamp,
    /// The last sequence.
    pub sequence: u64,
    /// The chain hash after that sequence.
    #[serde(with = "text")]
    pub chain_hash: Hash,
    /// The certificates, from the genesis to the last sequence.
    pub lineage: Object,
    /// The certified state at a checkpoint, if the node had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Object>,
    /// The position before the first record, if the chain's earlier records are missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<Position>,
    /// The erasure orders that the bucket had for its lineage, so that their loss shows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub erasures: Vec<OrderName>,
    /// The pages that list the oldest segments of a stored manifest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pages: Vec<Page>,
    /// The records. A stored manifest has only those after its pages; an exported one has all.
    pub segments: Vec<Segment>,
}

impl Manifest {
    /// Returns the manifest as it is stored: in JSON, without the segments that its pages list.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        // All its keys are text, so serializing cannot fail.
        if self.pages.is_empty() {
            return serde_json::to_vec_pretty(self).unwrap_or_default();
        }

        let paged_end = self.pages.last().map_or(0, |page| page.last);
        let first_unpaged = self.segments.partition_point(|segment| segment.last <= paged_end);
        let stored = self.with_segments(self.segments[first_unpaged..].to_vec());
        serde_json::to_vec_pretty(&stored).unwrap_or_default()
    }

    /// Returns the ID of the backup with this manifest: its time in milliseconds, so that IDs are
    /// in the order of their backups, and the first digits of the manifest's hash.
    #[must_use]
    pub fn id(&self) -> String {
        let digits: String = digits_of(&self.encode());
        format!("{}-{digits}", self.made_at.strftime(TIME))
    }

    /// Decodes and validates the manifest of the backup `id`.
    ///
    /// # Errors
    /// A message, if the bytes do not match the ID or are not a valid manifest.
    pub fn read(id: &str, bytes: &[u8]) -> Result<Self, String> {
        let time = Self::check_id(id, bytes)?;
        let manifest: Self = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if !(VERSION..=VERSION_3).contains(&manifest.version) {
            return Err(format!(
                "it has version {}, and this program reads up to {VERSION_3}; use the program of \
                 the release that made it",
                manifest.version
            ));
        }

        // Under an ID with another time, an older backup would count as the newest.
        if [TIME, SECONDS].iter().all(|form| manifest.made_at.strftime(form).to_string() != time) {
            return Err(format!("it was made at {}, and its id says {time:?}", manifest.made_at));
        }

        if Page::count_segments(&manifest.pages) > MAX_PAGED
            || !manifest.pages.is_sorted_by(|one, next| one.last < next.last)
        {
            return Err(format!("its pages are out of order, or name over {MAX_PAGED} objects"));
        }
        if manifest
            .pages
            .last()
            .is_some_and(|page| manifest.segments.iter().any(|segment| segment.last <= page.last))
        {
            return Err("its segments overlap its pages".to_owned());
        }

        if let Some(object) = manifest.objects().find(|object| object.bytes > MAX_OBJECT) {
            return Err(format!("it names an object of {} bytes; none is so large", object.bytes));
        }
        Ok(manifest)
    }

    /// Returns a copy with other segments.
    pub(crate) fn with_segments(&self, segments: Vec<Segment>) -> Self {
        let Self { cluster, node, erasures, pages, .. } = self;
        Self {
            cluster: cluster.clone(),
            node: node.clone(),
            erasures: erasures.clone(),
            pages: pages.clone(),
            segments,
            ..*self
        }
    }

    /// Returns the least version for a new backup with these certificates. Until its chain or an
    /// ancestor has been raised, release 0.4 may have to read it.
    pub(crate) fn least_version(lineage: &Lineage) -> u32 {
        let protocols = lineage.0.iter().map(|chain| {
            let initial = chain.genesis.genesis.protocol;
            chain.epochs.last().map_or(initial, |end| end.validators.protocol)
        });
        if protocols.max() >= Some(PROTOCOL_3) { VERSION_3 } else { VERSION }
    }

    /// Yields the certificates, the snapshot and the objects of its segments, but not its pages.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        let records = self.segments.iter().map(|segment| &segment.object);
        std::iter::once(&self.lineage).chain(&self.snapshot).chain(records)
    }

    /// Returns true if `name` may be an ID. A later format may have other lengths, and its backups
    /// must still keep their objects, so this checks only the characters and that a time comes
    /// first.
    pub(crate) fn is_id(name: &str) -> bool {
        name.starts_with(|first: char| first.is_ascii_digit())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    }

    /// Checks that `id` names these bytes, and returns the time in it.
    pub(crate) fn check_id<'a>(id: &'a str, bytes: &[u8]) -> Result<&'a str, String> {
        let (time, digits) = id.rsplit_once('-').unwrap_or_default();
        if digits != digits_of(bytes) {
            return Err("its content does not match the backup's id".to_owned());
        }
        Ok(time)
    }
}

/// The facts of a backup that a list shows. Its manifest may have megabytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The cluster that made the backup.
    pub cluster: String,
    /// The time at which the node's archive was opened for this backup.
    pub made_at: Timestamp,
    /// The first sequence.
    pub first: u64,
    /// The last sequence.
    pub sequence: u64,
    /// The chain hash after that sequence.
    pub chain_hash: Hash,
    /// The number of payloads.
    pub payloads: u64,
    /// The bytes that it takes in the bucket, shared with others or not.
    pub stored: u64,
    /// The key that encrypts it, if one does.
    pub key: Option<KeyId>,
    /// The certificates.
    pub lineage: Object,
}

/// An object of the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Object {
    /// The BLAKE3 hash of the content.
    #[serde(with = "text")]
    pub hash: Hash,
    /// The bytes of the content.
    pub bytes: u64,
    /// The bytes in the bucket.
    pub stored: u64,
    /// The key that encrypts it, if one does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyId>,
}

impl Object {
    /// Returns the object's name in the bucket. The same content has another name under another
    /// key.
    #[must_use]
    pub fn name(&self) -> String {
        match self.key {
            None => self.hash.to_string(),
            Some(key) => format!("{}.{key}", self.hash),
        }
    }

    /// Parses a [`Self::name`]. The sizes are unknown, and are set to 0.
    #[must_use]
    pub fn parse_name(name: &str) -> Option<Self> {
        let (hash, key) =
            name.split_once('.').map_or((name, None), |(hash, key)| (hash, Some(key)));
        let key = key.map(|id| KeyId::try_from(id.to_owned())).transpose().ok()?;
        Some(Self { hash: hash.parse().ok()?, bytes: 0, stored: 0, key })
    }
}

/// Consecutive records that one object holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Segment {
    /// The object that holds the records.
    #[serde(flatten)]
    pub object: Object,
    /// The last sequence in it.
    pub last: u64,
    /// The chain hash after that sequence.
    #[serde(with = "text")]
    pub chain_hash: Hash,
    /// A running count of payloads up to there.
    pub payloads: u64,
    /// Whether the object holds segment blocks instead of frames.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks: bool,
}

impl Segment {
    /// Returns the position after the segment's last record.
    #[must_use]
    pub const fn end(&self) -> Position {
        Position { sequence: self.last, chain_hash: self.chain_hash, payloads: self.payloads }
    }
}

/// A position between two records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Position {
    /// The sequence before it.
    pub sequence: u64,
    /// The chain hash after that sequence.
    #[serde(with = "text")]
    pub chain_hash: Hash,
    /// The running count of payloads.
    pub payloads: u64,
}

impl Position {
    /// Returns `replay`, set to continue from this position.
    pub(crate) fn resume(self, replay: Replay) -> Replay {
        replay.after(Sequence(self.sequence), self.chain_hash, self.payloads)
    }
}

/// An immutable list of consecutive segments, which backups share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Page {
    /// The BLAKE3 hash of the list in JSON.
    #[serde(with = "text")]
    pub hash: Hash,
    /// The bytes of that JSON.
    pub bytes: u64,
    /// The number of segments.
    pub segments: usize,
    /// The last sequence of the last one.
    pub last: u64,
    /// The chain hash after that sequence.
    #[serde(with = "text")]
    pub chain_hash: Hash,
    /// The running count of payloads up to there.
    pub payloads: u64,
    /// The bytes of their objects in the bucket.
    pub stored: u64,
    /// Whether any of them holds segment blocks.
    pub blocks: bool,
}

impl Page {
    /// Returns the object that holds the list itself.
    pub(crate) const fn object(&self) -> Object {
        Object { hash: self.hash, bytes: self.bytes, stored: self.stored, key: None }
    }

    /// Returns the number of segments in `pages`.
    pub(crate) fn count_segments(pages: &[Self]) -> usize {
        pages.iter().map(|page| page.segments).fold(0, usize::saturating_add)
    }
}

/// Returns true if a manifest with this cluster name was written by an archiver.
pub(crate) fn is_merged(cluster: &str) -> bool {
    cluster.ends_with(MERGED)
}

/// Returns the cluster that a manifest with this cluster name belongs to.
pub fn owner(cluster: &str) -> &str {
    cluster.strip_suffix(MERGED).unwrap_or(cluster)
}

/// Returns the short hash that stands for the [`owner`] in the names of objects.
pub(crate) fn owner_tag(cluster: &str) -> String {
    format!("{:.16}", Hash::of_bytes(owner(cluster).as_bytes()).to_string())
}

/// Returns the digits of a manifest's hash with which its ID ends.
fn digits_of(bytes: &[u8]) -> String {
    Hash::of_bytes(bytes).to_string().chars().take(DIGITS).collect()
}

/// Serializes a hash as text.
mod text {
    use cretoai_types::Hash;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(hash: &Hash, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(hash)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Hash, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn an_id_names_one_manifest() {
        let object = Object { hash: Hash([7; 32]), bytes: 5, stored: 3, key: None };
        let mut manifest = Manifest {
            version: VERSION,
            chain_id: Hash([1; 32]),
            cluster: "ns/prod".into(),
            node: "prod-2".into(),
            made_at: "2026-12-17T16:45:00.0079Z".parse().unwrap(),
            sequence: 9,
            chain_hash: Hash([2; 32]),
            lineage: object,
            snapshot: None,
            erasures: Vec::new(),
            pages: Vec::new(),
            start: None,
            segments: vec![Segment {
                object,
                last: 9,
                chain_hash: Hash([2; 32]),
                payloads: 4,
                blocks: false,
            }],
        };

        let id = manifest.id();
        assert!(id.starts_with("20261217t164500007z-") && id.len() == 20 + DIGITS, "{id}");
        assert_eq!(Manifest::read(&id, &manifest.encode()), Ok(manifest.clone()));
        assert_eq!((manifest.payloads(), manifest.to_view().stored()), (4, 6));
        assert_eq!(manifest.to_view().volume(0..1), (3, 4), "stored bytes, not unpacked ones");

        let mut raised = manifest.clone();
        raised.segments.push(Segment { last: 10, blocks: true, ..manifest.segments[0] });
        for (stored, kept) in [(50_000, 50_000 - 9 * 4627), (32_000, 2_000)] {
            raised.segments[0].object.stored = stored;
            assert_eq!(raised.to_view().volume(0..2), (kept + 3, 4), "without signatures");
        }

        let (_, digits) = id.split_once('-').unwrap();
        let under = |time: &str| Manifest::read(&format!("{time}-{digits}"), &manifest.encode());
        assert_eq!(under("20261217t164500z"), Ok(manifest.clone()), "of an earlier release");
        for time in ["20271217t164500007z", "20261217t164500007z\n", ""] {
            assert!(under(time).unwrap_err().contains("made at"), "{time:?}");
        }

        manifest.made_at += jiff::SignedDuration::from_millis(1);
        assert!(manifest.id() > id, "the next backup has the next id, even in the same second");

        // An older backup under the name of a newer one.
        manifest.sequence = 8;
        assert!(Manifest::read(&id, &manifest.encode()).unwrap_err().contains("id"));
        manifest.lineage.bytes = MAX_OBJECT + 1;
        assert!(Manifest::read(&manifest.id(), &manifest.encode()).unwrap_err().contains("large"));
        manifest.version = 4;
        assert!(
            Manifest::read(&manifest.id(), &manifest.encode()).unwrap_err().contains("version 4")
        );
    }
}
