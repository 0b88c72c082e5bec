//! What this crate needs of a bucket and of the formats, and the names of its objects.

use crate::delay::EmptyNow;
use async_trait::async_trait;
use bytes::Bytes;
use std::{ops::RangeInclusive, time::Duration};

/// The directory of the trash. An entry is `trash/DIRECTORY.NAME.NONCE-DELAY`.
pub const TRASH: &str = "trash";
/// The directory of the holds that a command has set. A marker is `held/ID`.
pub const HELD: &str = "held";
/// The directory of the holds that are annotations in Kubernetes. A marker is `annotated/OWNER.ID`.
pub const ANNOTATED: &str = "annotated";

/// Consecutive records, by their first and last sequence.
pub type Records = RangeInclusive<u64>;

/// Returns the key that an entry of the trash had before its removal.
#[must_use]
pub fn original(entry: &str) -> Option<String> {
    let (name, _nonce) = entry.strip_prefix("trash/")?.rsplit_once('.')?;
    let (directory, name) = name.split_once('.')?;
    Some(format!("{directory}/{name}"))
}

pub(crate) fn directory(key: &str) -> &str {
    key.split_once('/').map_or(key, |(directory, _)| directory)
}

/// The protection that an object has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// Its name determines its content, and it leaves through the trash.
    Recoverable,
    /// The same, but it may also be deleted directly, so it never counts as the other copy.
    Increment,
    /// Its name determines its content, and it is never removed.
    Permanent,
    /// Its name says everything, and it is never removed unasked.
    Marker,
    /// Only this crate writes and deletes it.
    Internal,
    /// No record depends on it.
    Disposable,
    /// Its directory is none of these. The caller may have computed a wrong root, as in
    /// `CHAIN/objects/HASH`, so the object may hold records.
    Unknown,
}

impl Class {
    pub(crate) fn of(key: &str) -> Self {
        match directory(key) {
            // A copy writes these to find out whether it shares a directory with its source.
            "objects" | "continuous" if key.contains("/probe-") => Self::Disposable,
            "objects" | "replicas" | "pages" | "backups" | "catalog" | "tails" | "cutoffs" => {
                Self::Recoverable
            }
            "continuous" => Self::Increment,
            "erasures" | "losses" | "clients" => Self::Permanent,
            HELD | ANNOTATED | "inventory" | "identity" => Self::Marker,
            TRASH | "read" => Self::Internal,
            "verified" | "damaged" | "incomplete" | "superseded" | "deleted" | "unreadable"
            | "unfinished" | "verifying" | "rereads" | "scrub" | "expiry" | "summaries"
            | "filters" | "probes" | "anchors" => Self::Disposable,
            _ => Self::Unknown,
        }
    }
}

/// The reason why an object was left as it was.
#[derive(Debug, PartialEq, Eq)]
pub enum Error<E> {
    /// A request failed.
    Store(E),
    /// The object could not be read, or its copy could not be written.
    NotCopied(E),
    /// The object is damaged, so no whole copy can be made.
    Damaged,
    /// The copy differs from the object.
    BadCopy,
    /// The rules do not allow the request.
    Refused,
    /// The key lies in no directory of an archive.
    UnknownDirectory,
}

impl<E> From<E> for Error<E> {
    fn from(error: E) -> Self {
        Self::Store(error)
    }
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its key.
    pub key: String,
    /// The time of its last write by the bucket's clock, in Unix milliseconds.
    pub written_ms: u64,
}

/// The result of a read in a bucket that works.
pub enum Read<E> {
    /// The bytes as they are stored.
    Found(Bytes),
    /// The object does not exist.
    Missing,
    /// The object exists, but its reads keep failing, or it is in an archive storage class.
    Unreadable(E),
}

/// Whether stored bytes are what their key names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Integrity {
    /// They match the hash in the key.
    Intact,
    /// They do not.
    Damaged,
    /// The key ring cannot decrypt them, or the key has no hash.
    Unknown,
}

/// The directory of one chain. Reads and listings never fall back to the trash.
#[async_trait]
pub trait Store: Sync {
    /// A failed request.
    type Error: Send + Sync;

    /// Lists a directory.
    async fn list(&self, directory: &str) -> Result<Vec<Listed>, Self::Error>;
    /// Reads an object.
    async fn read(&self, key: &str) -> Result<Read<Self::Error>, Self::Error>;
    /// Writes an object durably unless it exists, and returns whether it did.
    async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, Self::Error>;
    /// Writes an object durably, in the place of any other.
    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), Self::Error>;
    /// Deletes an object if it exists.
    async fn delete(&self, key: &str) -> Result<(), Self::Error>;
    /// Checks bytes against the hash in their key.
    async fn integrity(&self, key: &str, bytes: &Bytes) -> Integrity;
    /// Returns the time of this program, in Unix milliseconds.
    fn now_ms(&self) -> u64;
    /// Returns a number that no other call in any process returns.
    fn nonce(&self) -> u64;
    /// Returns this program's delay of the trash.
    fn delay(&self) -> Duration;
    /// Returns a person's order to skip every delay, if this program has one.
    fn empty_now(&self) -> Option<EmptyNow>;
}

/// What a [`Fact`] is about. Two objects hold the same only if their subjects are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The record with this digest, which covers its payloads.
    Record([u8; 32]),
    /// The tail with this hash. No other object has its commit certificates.
    Tail([u8; 32]),
    /// The genesis or the end of an epoch with this digest.
    Certificate([u8; 32]),
    /// A checkpoint that proves the records.
    Checkpoint,
    /// The state after the records.
    Snapshot,
    /// The names of the records' objects.
    Manifest,
    /// The expiry of the records, for the cluster with this digest.
    Cutoff([u8; 32]),
}

/// Something in an object that must outlive the object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fact {
    /// What it is.
    pub subject: Subject,
    /// The records that it applies to.
    pub records: Records,
    /// The time by which it expires, or `None` if it never does.
    pub time_ms: Option<u64>,
}

/// The records that a stored cutoff has given up. A record must meet both limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    /// The last such sequence.
    pub sequence: u64,
    /// The time from which all records stay.
    pub before_ms: u64,
}

/// The formats of a [`Store`].
#[async_trait]
pub trait Decoder: Store {
    /// Returns all that an object or an entry holds, or `None` unless it is intact and understood.
    async fn facts(&self, key: &str, bytes: &Bytes) -> Result<Option<Vec<Fact>>, Self::Error>;
    /// Reads an object, and returns its content with the records in it, if it has any.
    async fn records(&self, key: &str) -> Result<(Bytes, Option<Records>), Self::Error>;
    /// Reads the cutoff of this directory. Without one, nothing has expired.
    async fn expiry(&self) -> Result<Expiry, Self::Error>;
    /// Returns what a chain that continues this one has given up of it.
    fn inherited_expiry(&self) -> Expiry;
    /// Suggests objects that may have `subject` at `sequence`. A wrong one only costs a read.
    async fn suggest(&self, subject: Subject, sequence: u64) -> Result<Vec<String>, Self::Error>;
    /// Returns the records of the backups that are marked as verified.
    async fn verified(&self) -> Result<Vec<Records>, Self::Error>;
}
