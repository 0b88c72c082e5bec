//! Stores large vertices in append-only files outside RocksDB, which would write each of them
//! twice: to its WAL, and later to a blob file.
//!
//! | where | what |
//! |---|---|
//! | file `000001.vertices` and so on | vertices one after the other, compressed if that helps |
//! | row of such a vertex in `vertices` | its [`Extent`] |
//! | `metadata`, [`FILE_KEY`] and the number of a file | its [`Contents`] |
//!
//! Invariant: a row points only to bytes that are durable. A vertex is appended in its turn, and
//! its rows *wait* in memory for the next turn that needs them. That turn syncs the file, and
//! writes the rows in its own batch.
//!
//! A crash therefore leaves nothing to repair. It loses the vertices that waited, as a power loss
//! may, and no vote of this node names them. Readers see a vertex only after its turn, because this
//! node's own vertices must be durable before any peer gets them.

use super::{
    Tail,
    keys::{Place, place, slot_of},
};
use crate::{
    error::{StorageError, undamaged},
    recovery::files::{VERTEX_FILE, is_lost, length_of, link, numbered},
    schema::{EXTENT_SIZE, METADATA, VERTICES, WITH_VERTEX_FILES},
    sync::lock,
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{CheckedVertex, Height, NodeId, Sequence, Tip, decode, encode};
use lz4::block::{self, CompressionMode};
use rocksdb::{Direction, IteratorMode, ReadOptions, WriteBatch};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    ops::RangeInclusive,
    os::unix::fs::FileExt,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// The key prefix of the files' [`Contents`]. These keys sort after all lanes, and are too short to
/// be mistaken for a slot that a client names.
const FILE_KEY: &[u8] = &[u8::MAX];

/// The size of the sample that shows whether a vertex is compressible.
const SAMPLE: usize = 2 << 10;
/// LZ4 trades size for speed here, because it runs on the engine's thread.
const ACCELERATION: i32 = 8;

/// The location of a vertex in the vertex files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub(crate) struct Extent {
    number: u64,
    offset: u64,
    length: u32,
    /// The CRC-32 of these bytes.
    checksum: u32,
    /// Whether the bytes are an LZ4 block that is prefixed with the length of the vertex.
    is_compressed: bool,
}

impl Extent {
    pub(crate) const fn length(self) -> u32 {
        self.length
    }

    /// Decodes the extent in a row of `vertices`. Returns `None` if the row is the vertex itself.
    pub(crate) fn of(row: &[u8]) -> Option<Self> {
        (row.len() == EXTENT_SIZE).then(|| decode(row).ok()).flatten()
    }
}

/// The durable part of a file.
#[derive(Clone, Debug, Default, BorshSerialize, BorshDeserialize)]
pub(crate) struct Contents {
    pub(crate) bytes: u64,
    /// The newest record when the file's last vertex was appended.
    sequence: Sequence,
    /// The lowest and the highest height of each lane.
    lanes: BTreeMap<NodeId, (Height, Height)>,
}

/// Vertices that have no rows yet.
pub(crate) type Waiting = BTreeMap<Place, (Arc<CheckedVertex>, Extent)>;

/// The files of one store.
pub(crate) struct VertexFiles {
    /// The file that is being appended to. The lock is held through each turn.
    pub(crate) newest: Mutex<Newest>,
    /// The number of that file. All files with a lower number have all their rows.
    number: AtomicU64,
    /// The vertices of earlier turns whose rows wait. None of them is this node's own.
    pub(crate) waiting: Mutex<Waiting>,
    /// The total length of all files.
    bytes: AtomicU64,
    /// The length at which a file is full.
    pub(crate) full: u64,
}

/// The file to which the next vertex is appended. Each start begins a new one, so that what a crash
/// left is never overwritten.
#[derive(Default)]
pub(crate) struct Newest {
    /// `None` until the first vertex is appended.
    file: Option<File>,
    pub(crate) contents: Contents,
    /// The newest record when the first vertex was appended.
    first: Sequence,
    /// The bytes of the vertices that wait, before compression.
    pub(crate) waiting: usize,
    /// Whether any row points into the file.
    is_named: bool,
}

impl VertexFiles {
    /// Lists the files in `directory`, which must be readable because RocksDB has opened it.
    pub(crate) fn of(directory: &Path, full: u64) -> Self {
        let files = numbered(directory, VERTEX_FILE).unwrap_or_default();
        let number = files.last_key_value().map_or(1, |(last, _)| last.saturating_add(1));
        Self {
            newest: Mutex::default(),
            number: AtomicU64::new(number),
            waiting: Mutex::default(),
            bytes: AtomicU64::new(length_of(&files)),
            full,
        }
    }

    pub(crate) fn number(&self) -> u64 {
        self.number.load(Ordering::Acquire)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Closes the newest file. All of its rows must be written.
    pub(crate) fn close(&self, newest: &mut Newest) {
        *newest = Newest::default();
        self.number.fetch_add(1, Ordering::Release);
    }

    /// Returns a vertex whose rows still wait. Call this before reading the database: the rows are
    /// written before the vertex leaves this map.
    pub(crate) fn waiting(&self, author: NodeId, tip: Tip) -> Option<Arc<CheckedVertex>> {
        lock(&self.waiting).get(&place(author, tip)).map(|(vertex, _)| Arc::clone(vertex))
    }

    /// Returns the waiting vertices of a lane at these heights.
    pub(crate) fn waiting_at(&self, author: NodeId, heights: RangeInclusive<Height>) -> Vec<Tip> {
        let waiting = lock(&self.waiting);
        let of_lane = waiting.values().filter(|(vertex, _)| vertex.header().author == author);
        of_lane
            .map(|(vertex, _)| vertex.tip())
            .filter(|tip| heights.contains(&tip.height))
            .collect()
    }
}

fn name(number: u64) -> String {
    format!("{number:06}{VERTEX_FILE}")
}

fn key(number: u64) -> Vec<u8> {
    [FILE_KEY, &number.to_be_bytes()].concat()
}

/// Compresses a vertex, if a sample from its middle shrinks by an eighth. Payloads that are
/// encrypted or already compressed thus cost hardly any time.
fn compressed(vertex: &[u8]) -> Option<Vec<u8>> {
    let sample = vertex.get(vertex.len() / 2..)?.get(..SAMPLE)?;
    if block::compress(sample, None, false).ok()?.len() >= SAMPLE - SAMPLE / 8 {
        return None;
    }
    let compressed = block::compress(vertex, Some(CompressionMode::FAST(ACCELERATION)), true);
    compressed.ok().filter(|compressed| compressed.len() < vertex.len())
}

impl Tail {
    /// Reads the encoded vertex in `extent`. Returns `None` if its file does not exist.
    pub(super) fn read_extent(&self, extent: Extent) -> Result<Option<Vec<u8>>, StorageError> {
        let Extent { number, offset, .. } = extent;
        let damaged = |what| self.db.damaged(format!("{} at byte {offset}: {what}", name(number)));

        let mut bytes = vec![0; extent.length as usize];
        let read = File::open(self.db.path.join(name(number)))
            .and_then(|file| file.read_exact_at(&mut bytes, offset));
        match read {
            Ok(()) if crc32fast::hash(&bytes) != extent.checksum => {
                Err(damaged("the checksum of a vertex does not match".to_owned()))
            }
            Ok(()) if extent.is_compressed => block::decompress(&bytes, None)
                .map(Some)
                .map_err(|error| damaged(error.to_string())),
            Ok(()) => Ok(Some(bytes)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) if is_lost(&error) => Err(damaged(error.to_string())),
            Err(error) => Err(self.db.io_failed(error)),
        }
    }

    /// Returns the error for an extent whose file is missing.
    pub(super) fn lacks_file(&self, extent: Extent) -> StorageError {
        self.db.damaged(format!("{} is missing", name(extent.number)))
    }

    /// Syncs the newest file, and adds the rows that waited for that to `batch`. Returns the
    /// duration of the fsync.
    pub(crate) fn put_waiting(
        &self,
        batch: &mut WriteBatch,
        newest: &mut Newest,
        waiting: &Waiting,
    ) -> Result<Duration, StorageError> {
        let began = Instant::now();
        newest.file.as_ref().map_or(Ok(()), File::sync_data).map_err(|e| self.db.io_failed(e))?;
        let sync_duration = began.elapsed();

        for (vertex, extent) in waiting.values() {
            self.put_rows(batch, vertex, &encode(extent))?;
        }

        let contents_key = key(self.vertex_files.number());
        self.db.put(batch, METADATA, &contents_key, &encode(&newest.contents))?;
        if !newest.is_named {
            // In an older format, an extent would be a damaged vertex.
            self.db.raise_format(WITH_VERTEX_FILES)?;
        }

        newest.waiting = 0;
        newest.is_named = true;
        Ok(sync_duration)
    }

    /// Appends a vertex to the newest file, without an fsync.
    pub(crate) fn append(
        &self,
        newest: &mut Newest,
        vertex: &CheckedVertex,
        encoded: Vec<u8>,
        last_written: Sequence,
    ) -> io::Result<Extent> {
        newest.contents.sequence = last_written;
        let file = match &mut newest.file {
            Some(file) => file,
            none => {
                let file = File::create_new(self.db.path.join(name(self.vertex_files.number())))?;
                File::open(&self.db.path)?.sync_all()?;
                newest.first = newest.contents.sequence;
                none.insert(file)
            }
        };

        let compressed = compressed(&encoded);
        let bytes = compressed.as_ref().unwrap_or(&encoded);
        file.write_all(bytes)?;
        let extent = Extent {
            number: self.vertex_files.number(),
            offset: newest.contents.bytes,
            length: u32::try_from(bytes.len()).map_err(io::Error::other)?,
            checksum: crc32fast::hash(bytes),
            is_compressed: compressed.is_some(),
        };

        let author = vertex.header().author;
        let tip = vertex.tip();
        let lane = newest.contents.lanes.entry(author).or_insert((tip.height, tip.height));
        *lane = (lane.0.min(tip.height), lane.1.max(tip.height));
        newest.contents.bytes += u64::from(extent.length);
        newest.waiting += encoded.len();
        self.vertex_files.bytes.fetch_add(extent.length.into(), Ordering::Relaxed);
        Ok(extent)
    }

    /// Iterates over the files that rows may point into, oldest first.
    fn contents(
        &self,
    ) -> Result<impl Iterator<Item = Result<(u64, Contents), StorageError>>, StorageError> {
        let from = IteratorMode::From(FILE_KEY, Direction::Forward);
        Ok(self.db.rocks.iterator_cf(&self.db.family(METADATA)?, from).map(|row| {
            let (key, value) = row.map_err(|e| self.db.failed(e))?;
            let number = key.last_chunk().copied().map(u64::from_be_bytes).unwrap_or_default();
            Ok((number, decode(&value).map_err(|e| self.db.unreadable(&e))?))
        }))
    }

    /// Checks that no file is missing or shorter than what was durable in it.
    pub(crate) fn check_vertex_files(&self) -> Result<(), StorageError> {
        for row in self.contents()? {
            let (number, Contents { bytes, .. }) = row?;
            let name = name(number);
            if !fs::metadata(self.db.path.join(&name)).is_ok_and(|file| file.len() >= bytes) {
                let what = format!("{name} is missing or not {bytes} bytes long");
                return Err(self.db.damaged(what));
            }
        }
        Ok(())
    }

    /// Deletes the files without a [`Contents`] row. A crash leaves them before their first row is
    /// written, or after their last is deleted. Call it after [`Self::check_vertex_files`].
    pub(crate) fn open_vertex_files(&self) -> Result<(), StorageError> {
        let mut unreferenced =
            numbered(&self.db.path, VERTEX_FILE).map_err(|e| self.db.io_failed(e))?;
        for row in self.contents()? {
            unreferenced.remove(&row?.0);
        }
        unreferenced.into_keys().try_for_each(|number| self.remove_vertex_file(number))
    }

    /// Deletes the files whose last vertex was appended at or before the record `base`. The caller
    /// holds the pruning lock.
    pub(crate) fn free_vertex_files_up_to(&self, base: Sequence) -> Result<(), StorageError> {
        let mut newest = lock(&self.vertex_files.newest);
        // Deleted payloads would stay on the disk for as long as their file takes new ones.
        if newest.file.is_some() && newest.first < base && newest.waiting == 0 {
            self.vertex_files.close(&mut newest);
        }

        let open = self.vertex_files.number();
        drop(newest);

        let mut batch = WriteBatch::default();
        let mut empty = Vec::new();
        for row in self.contents()? {
            let Some((number, contents)) = undamaged(row.map(Some))? else { break };
            if number >= open || contents.sequence > base {
                break;
            }
            if undamaged(self.empty_vertex_file(number, &contents).map(Some))?.is_some() {
                batch.delete_cf(&self.db.family(METADATA)?, key(number));
                empty.push(number);
            }
        }

        if !empty.is_empty() {
            // After this sync, no crash can bring back a row that points into these files.
            self.db.commit(batch, true)?;
        }
        empty.into_iter().try_for_each(|number| self.remove_vertex_file(number))
    }

    /// Visits the keys and extents of the vertices in a file that still have their rows.
    fn visit_extents(
        &self,
        number: u64,
        contents: &Contents,
        mut visit: impl FnMut(&[u8], Extent) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let family = self.db.family(VERTICES)?;
        for (author, (lowest, highest)) in &contents.lanes {
            let mut options = ReadOptions::default();
            options.set_iterate_range(slot_of(*author, *lowest)..slot_of(*author, highest.next()));
            for row in self.db.rocks.iterator_cf_opt(&family, options, IteratorMode::Start) {
                let (place, row) = row.map_err(|e| self.db.failed(e))?;
                if let Some(extent) = Extent::of(&row).filter(|extent| extent.number == number) {
                    visit(&place, extent)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the size of the sealed and pruned vertices in the oldest file. After
    /// `Reclaimer::free_vertex_files`, no other file has any.
    pub(crate) fn dead_vertex_bytes(&self) -> Result<u64, StorageError> {
        let Some((number, contents)) = self.contents()?.next().transpose()? else { return Ok(0) };
        let mut dead = contents.bytes;
        self.visit_extents(number, &contents, |_, extent| {
            dead = dead.saturating_sub(extent.length.into());
            Ok(())
        })?;
        Ok(dead)
    }

    /// Moves the vertices that are left in an old file into their rows.
    ///
    /// They were undecided when its last vertex was appended, so they are few. An author could
    /// otherwise pin each file with a vertex that is decided late or never.
    fn empty_vertex_file(&self, number: u64, contents: &Contents) -> Result<(), StorageError> {
        let family = self.db.family(VERTICES)?;
        self.visit_extents(number, contents, |place, _| {
            // The lock keeps a turn from deleting the vertex between this read and this write.
            let unlogged = self.db.lock_writes();
            if let Some(vertex) = self.encoded(place)? {
                let mut batch = WriteBatch::default();
                batch.put_cf(&family, place, &*vertex);
                self.db.write_unsynced(batch, &unlogged)?;
            }
            Ok(())
        })
    }

    /// Hard-links all vertex files into `directory`, or copies them to another file system.
    pub(crate) fn link_vertex_files(&self, directory: &Path) -> io::Result<()> {
        for (number, path) in numbered(&self.db.path, VERTEX_FILE)? {
            link(&path, &directory.join(name(number)))?;
        }
        Ok(())
    }

    fn remove_vertex_file(&self, number: u64) -> Result<(), StorageError> {
        let path = self.db.path.join(name(number));
        let removed = fs::metadata(&path).and_then(|file| fs::remove_file(path).map(|()| file));
        let bytes = removed.map_err(|e| self.db.io_failed(e))?.len();
        let subtract = |total: u64| Some(total.saturating_sub(bytes));
        let total_bytes = &self.vertex_files.bytes;
        total_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract).unwrap_or(0);
        Ok(())
    }
}
