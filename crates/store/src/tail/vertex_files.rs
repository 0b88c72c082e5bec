//! Large vertices, in files of the node's own. RocksDB would write each of them twice: to its log,
//! and later to a file beside the tables.
//!
//! | where | what |
//! |---|---|
//! | file `000001.vertices` and so on | vertices one after the other, compressed if that helps |
//! | row of such a vertex in `vertices` | its [`Extent`] |
//! | `metadata`, [`FILE_KEY`] and the number of a file | its [`Contents`] |
//!
//! The rule: a row names only bytes that are durable. A vertex is appended in its turn, and its
//! rows wait in memory for the next turn that needs them. That turn syncs the file, and writes the
//! rows in its own batch. So a crash leaves nothing to repair. It takes back the vertices that
//! waited, as a power loss may, and no vote of this node names them. Readers see a vertex
//! only after its turn, because this node's own must be durable before anybody gets it.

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

/// The beginning of the keys of their contents. These lie behind all lanes, and are too short to be
/// taken for a slot that a client names.
const FILE_KEY: &[u8] = &[u8::MAX];

/// The bytes of a vertex that tell whether it can be compressed.
const SAMPLE: usize = 2 << 10;
/// LZ4 trades size for speed here, because it runs on the engine's thread.
const ACCELERATION: i32 = 8;

/// The place of a vertex in the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub(crate) struct Extent {
    number: u64,
    offset: u64,
    length: u32,
    /// The CRC-32 of these bytes.
    checksum: u32,
    /// Whether they are the length of the vertex and a block of LZ4.
    is_compressed: bool,
}

impl Extent {
    pub(crate) const fn length(self) -> u32 {
        self.length
    }

    /// The extent in a row of `vertices`, unless the row is the vertex itself.
    pub(crate) fn of(row: &[u8]) -> Option<Self> {
        (row.len() == EXTENT_SIZE).then(|| decode(row).ok()).flatten()
    }
}

/// The durable part of a file.
#[derive(Clone, Debug, Default, BorshSerialize, BorshDeserialize)]
pub(crate) struct Contents {
    pub(crate) bytes: u64,
    /// The newest record when its last vertex came.
    sequence: Sequence,
    /// The lowest and the highest height of each lane.
    lanes: BTreeMap<NodeId, (Height, Height)>,
}

/// Vertices that have no rows yet.
pub(crate) type Waiting = BTreeMap<Place, (Arc<CheckedVertex>, Extent)>;

/// The files of one store.
pub(crate) struct VertexFiles {
    /// Held through each turn.
    pub(crate) newest: Mutex<Newest>,
    /// The number of that file. All files below it have their last rows.
    number: AtomicU64,
    /// Those of earlier turns, and so none of this node's own.
    pub(crate) waiting: Mutex<Waiting>,
    /// The length of all files together.
    bytes: AtomicU64,
    /// The length at which a file is full.
    pub(crate) full: u64,
}

/// The file that takes the next vertex. Each start begins a new one, so nothing is ever written
/// over what a crash left.
#[derive(Default)]
pub(crate) struct Newest {
    /// Nothing before its first vertex.
    file: Option<File>,
    pub(crate) contents: Contents,
    /// The newest record when its first vertex came.
    first: Sequence,
    /// The bytes of the vertices that wait, before compression.
    pub(crate) waiting: usize,
    /// Whether a row names it.
    is_named: bool,
}

impl VertexFiles {
    /// The files in a directory. If it cannot be listed, RocksDB has not opened it either.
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

    /// Ends the newest file, all of whose rows are written.
    pub(crate) fn close(&self, newest: &mut Newest) {
        *newest = Newest::default();
        self.number.fetch_add(1, Ordering::Release);
    }

    /// A vertex that has no rows yet. Ask this before the database, because rows are written before
    /// their vertex leaves here.
    pub(crate) fn waiting(&self, author: NodeId, tip: Tip) -> Option<Arc<CheckedVertex>> {
        lock(&self.waiting).get(&place(author, tip)).map(|(vertex, _)| Arc::clone(vertex))
    }

    /// All such vertices of a lane at these heights.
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

/// A vertex compressed, if a sample from its middle gets smaller by an eighth. Payloads that are
/// encrypted or compressed already then cost hardly any time.
fn compressed(vertex: &[u8]) -> Option<Vec<u8>> {
    let sample = vertex.get(vertex.len() / 2..)?.get(..SAMPLE)?;
    if block::compress(sample, None, false).ok()?.len() >= SAMPLE - SAMPLE / 8 {
        return None;
    }
    let compressed = block::compress(vertex, Some(CompressionMode::FAST(ACCELERATION)), true);
    compressed.ok().filter(|compressed| compressed.len() < vertex.len())
}

impl Tail {
    /// The encoding of the vertex in an extent. Nothing if its file is gone.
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

    /// The error for an extent without its file.
    pub(super) fn lacks_file(&self, extent: Extent) -> StorageError {
        self.db.damaged(format!("{} is missing", name(extent.number)))
    }

    /// Syncs the newest file, and writes the rows that waited for it. Returns the time of the
    /// fsync.
    pub(crate) fn put_waiting(
        &self,
        batch: &mut WriteBatch,
        newest: &mut Newest,
        waiting: &Waiting,
    ) -> Result<Duration, StorageError> {
        let began = Instant::now();
        newest.file.as_ref().map_or(Ok(()), File::sync_data).map_err(|e| self.db.io_failed(e))?;
        let synced = began.elapsed();
        for (vertex, extent) in waiting.values() {
            self.put_rows(batch, vertex, &encode(extent))?;
        }

        self.db.put(
            batch,
            METADATA,
            &key(self.vertex_files.number()),
            &encode(&newest.contents),
        )?;
        if !newest.is_named {
            // In an older format, an extent would be a damaged vertex.
            self.db.raise_format(WITH_VERTEX_FILES)?;
        }

        newest.waiting = 0;
        newest.is_named = true;
        Ok(synced)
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

    /// The files that rows may name, the oldest first.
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
                return Err(self
                    .db
                    .damaged(format!("{name} is missing or not {bytes} bytes long")));
            }
        }
        Ok(())
    }

    /// Makes a checked store ready for vertices. Deletes the files that a crash left before their
    /// first row or after their last record.
    pub(crate) fn open_vertex_files(&self) -> Result<(), StorageError> {
        let mut unnamed = numbered(&self.db.path, VERTEX_FILE).map_err(|e| self.db.io_failed(e))?;
        for row in self.contents()? {
            unnamed.remove(&row?.0);
        }
        unnamed.into_keys().try_for_each(|number| self.remove_vertex_file(number))
    }

    /// Deletes the files whose last vertex came at or before the record `base`. The caller holds
    /// the pruning lock.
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
            // No row that names them comes back after this.
            self.db.commit(batch, true)?;
        }
        empty.into_iter().try_for_each(|number| self.remove_vertex_file(number))
    }

    /// Visits the places and extents of the vertices in a file that still have their rows.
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

    /// The bytes of sealed and pruned vertices in the oldest file. After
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

    /// Moves the vertices that are left in an old file into their rows. They were undecided when
    /// its last vertex came, so they are few. An author could otherwise keep each file here with a
    /// vertex that is decided late or never.
    fn empty_vertex_file(&self, number: u64, contents: &Contents) -> Result<(), StorageError> {
        let family = self.db.family(VERTICES)?;
        self.visit_extents(number, contents, |place, _| {
            // A turn may delete it at any moment.
            let unlogged = self.db.lock_writes();
            if let Some(vertex) = self.encoded(place)? {
                let mut batch = WriteBatch::default();
                batch.put_cf(&family, place, &*vertex);
                self.db.write_unsynced(batch, &unlogged)?;
            }
            Ok(())
        })
    }

    /// Gives all files a second name in another directory, or a copy on another file system.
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
        let less = |all: u64| Some(all.saturating_sub(bytes));
        self.vertex_files.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, less).unwrap_or(0);
        Ok(())
    }
}
