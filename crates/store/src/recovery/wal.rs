//! Distinguishes a torn tail of the WAL from corruption of synced batches.
//!
//! Every batch ends with a sync marker, and a turn's batch also begins with one. A marker holds the
//! newest sequence number that was synced before the batch was written. It is log data, so it costs
//! no fsync and no row, and any release replays it as a no-op. The valid prefix of the WAL ends at
//! the first invalid byte or missing batch. If a marker behind that point shows that a lost batch
//! was synced, the WAL is corrupt. Otherwise it is torn.
//!
//! Release 0.1 wrote no markers. There the proof is a batch with a signature, which is always
//! synced before the next batch is written.

use super::manifest::Manifest;
use crate::{recovery::log_format, schema::keys::MARK};
use rocksdb::WriteBatch;
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

/// The prefix of a sync marker. It derives from the random id of the database, so neither a
/// client's payload nor a stale page of another database can pass for a marker.
type Tag = [u8; 16];

fn tag(directory: &Path) -> Tag {
    // RocksDB restores a missing IDENTITY at the next start. Until then no marker is recognised.
    let identity = fs::read(directory.join("IDENTITY")).unwrap_or_default();
    let mut tag = Tag::default();
    blake3::Hasher::new().update(&identity).finalize_xof().fill(&mut tag);
    tag
}

/// Writes the sync markers of an open database.
pub(crate) struct SyncMarker {
    tag: Tag,
    synced: AtomicU64,
}

impl SyncMarker {
    pub(crate) fn of(directory: &Path) -> Self {
        Self { tag: tag(directory), synced: AtomicU64::new(0) }
    }

    pub(crate) fn append_to(&self, batch: &mut WriteBatch) {
        let synced = self.synced.load(Ordering::Relaxed).to_le_bytes();
        let checksum = crc32fast::hash(&synced).to_le_bytes();
        batch.put_log_data([self.tag.as_slice(), &synced, &checksum].concat());
    }

    /// Records that an fsync of the WAL up to this sequence number has returned.
    pub(crate) fn advance(&self, sequence: u64) {
        self.synced.store(sequence, Ordering::Relaxed);
    }
}

/// Returns the sequence numbers of the valid markers in `bytes`, also within damaged records.
fn markers(bytes: &[u8], tag: Tag) -> impl Iterator<Item = u64> {
    bytes.windows(size_of::<Tag>() + 12).filter_map(move |window| {
        let (synced, checksum) = window.strip_prefix(&tag)?.split_first_chunk()?;
        (checksum == crc32fast::hash(synced).to_le_bytes()).then(|| u64::from_le_bytes(*synced))
    })
}

/// The header of a batch.
struct Batch {
    sequence: u64,
    /// The sequence number of the batch after it.
    next: u64,
}

impl Batch {
    fn decode(data: &[u8]) -> Option<Self> {
        let (sequence, rest) = data.split_first_chunk()?;
        let sequence = u64::from_le_bytes(*sequence);
        let count = u32::from_le_bytes(*rest.first_chunk()?);
        Some(Self { sequence, next: sequence.checked_add(count.into())? })
    }
}

/// Returns true if a batch writes the row `mark`, which accompanies every signature of the node.
fn has_signature(batch: &[u8]) -> bool {
    const PUT: u8 = 5;
    batch.windows(3 + MARK.len()).any(|row| {
        matches!(row, [PUT, _family, length, key @ ..]
            if usize::from(*length) == MARK.len() && key == MARK)
    })
}

/// The result of [`scan`].
pub(crate) struct Scan {
    /// The length of the valid prefix in each WAL that RocksDB replays.
    pub(crate) valid: BTreeMap<u64, u64>,
    /// Whether the bytes behind the prefix prove that a lost batch was synced.
    pub(crate) lost_synced: bool,
}

/// Reads the WALs that RocksDB replays. `manifest_is_cut` says that edits after `manifest` are
/// lost.
pub(crate) fn scan(
    directory: &Path,
    wals: &BTreeMap<u64, PathBuf>,
    manifest: &Manifest,
    manifest_is_cut: bool,
) -> io::Result<Scan> {
    let tag = tag(directory);
    let flushed = manifest.last_sequence.saturating_add(1);
    let mut valid = BTreeMap::new();

    // The sequence number that continues the prefix. Any may begin it, unless something is lost.
    let mut expected = manifest_is_cut.then_some(flushed);
    let mut has_prefix = false;
    let mut is_broken = false;

    // The newest marker behind the prefix; the first signature there; whether a batch follows that.
    let mut newest_marker = None;
    let mut first_signed = None;
    let mut signed_is_synced = false;

    // Whether the prefix has a batch of a deleted WAL, from a reused block. Replaying it would put
    // old votes over newer ones.
    let mut has_stale = false;
    for (number, path) in wals.range(manifest.first_wal()..) {
        let log = fs::read(path)?;
        let mut length = 0;
        for record in log_format::records(&log) {
            let Some(batch) = Batch::decode(&record.data) else {
                is_broken = true;
                continue;
            };

            // Writes that bypass the WAL leave a gap, and are flushed before the next batch.
            let follows = expected.is_none_or(|expected| {
                batch.sequence == expected
                    || (batch.sequence <= flushed && (!has_prefix || batch.sequence > expected))
            });

            is_broken |= !(record.in_prefix && follows);
            if !is_broken {
                expected = Some(batch.next);
                has_prefix = true;
                length = record.end;
                has_stale |= batch.next < flushed && !manifest.synced_wals.contains_key(number);
            } else if batch.sequence >= expected.unwrap_or(flushed) {
                signed_is_synced |= first_signed.is_some_and(|signed| batch.sequence > signed);
                first_signed =
                    first_signed.or_else(|| has_signature(&record.data).then_some(batch.sequence));
            }
        }

        is_broken |= length < log.len();
        newest_marker =
            newest_marker.max(markers(log.get(length..).unwrap_or_default(), tag).max());
        // RocksDB never switches away from an empty WAL, so a later one must continue the tables.
        expected.get_or_insert(flushed);
        valid.insert(*number, length as u64);
    }

    let first_lost = expected.unwrap_or(flushed);
    let lost_synced = is_broken
        && (has_stale || newest_marker.map_or(signed_is_synced, |synced| synced >= first_lost));
    Ok(Scan { valid, lost_synced })
}
