//! The file beside a journal that has a keyed digest of each imported event.
//!
//! After a header with the key, it is a sequence of blocks that are only ever appended. A block
//! covers consecutive events of one source. A digest occurs as often as the topic has its event, so
//! an event that was left out as a repeat is covered without one.
//!
//! Invariant: a block is durable after its batch is in the journal, and before that batch is sent.
//! A source whose blocks end early, as after a kill or an import with 0.6, gets the missing ones
//! when its file is next read.

use super::journal::{State, digests_path};
use anyhow::{Context, Result, anyhow, ensure};
use cretoai_control::{clock::unix_ms, files::open_private};
use std::{
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom, Write},
    ops::Range,
    path::{Path, PathBuf},
};

const MAGIC: &[u8; 16] = b"creto digests 1\n";
/// The magic, the key, the time of creation, and a checksum.
const HEADER_BYTES: usize = 16 + 32 + 8 + 16;
/// Five numbers and the digest of a file. The digests of the events and a checksum follow.
const BLOCK_HEAD_BYTES: usize = 5 * 8 + 16;
/// The most events that a block covers.
pub(super) const BLOCK_EVENTS: usize = 1_000;
const MAX_BLOCK_BYTES: usize = BLOCK_HEAD_BYTES + 16 * BLOCK_EVENTS + 16;

/// A random key, so that the author of an event cannot choose its digest.
#[derive(Clone, Copy)]
pub(super) struct Key([u8; 32]);

impl Key {
    pub(super) fn digest(&self, bytes: &[u8]) -> u128 {
        u128::from_le_bytes(blake3::keyed_hash(&self.0, bytes).as_bytes().as_chunks().0[0])
    }

    fn with_checksum(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        bytes.extend_from_slice(&self.digest(&bytes).to_le_bytes());
        bytes
    }

    fn without_checksum<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let (content, checksum) = bytes.split_last_chunk()?;
        (self.digest(content) == u128::from_le_bytes(*checksum)).then_some(content)
    }
}

/// Identifies an import whose entry has no SHA-256.
pub(super) fn size_id(bytes: u64, events: u64) -> String {
    format!("{bytes} bytes, {events} events")
}

pub(super) struct Block<'a> {
    pub(super) source: usize,
    /// The `began_ms` of that source. It tells it from the source of another journal.
    pub(super) began_ms: u64,
    /// The numbers of the events that it covers.
    pub(super) numbers: Range<u64>,
    /// In the last block of a file, the digest of that file's SHA-256, and in a block without
    /// events that of another id of an import. Otherwise it is 0.
    pub(super) file: u128,
    pub(super) digests: &'a [[u8; 16]],
}

pub(super) struct DigestFile {
    path: Option<PathBuf>,
    pub(super) key: Key,
    /// When the journal began to keep digests, in Unix milliseconds.
    pub(super) created_ms: u64,
    /// For each source, how many of its first events were covered when the file was opened.
    pub(super) covered: Vec<u64>,
    /// The number of bytes that are known to be intact. It is 0 if the file is still to be made.
    length: u64,
    writer: Option<File>,
}

fn damaged(path: &Path) -> String {
    format!(
        "{} is damaged; restore it, or remove it and import the earlier files again, which stores \
         nothing and rebuilds it",
        path.display()
    )
}

fn parse_header(bytes: &[u8]) -> Option<(Key, u64)> {
    let (key, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    Key(*key).without_checksum(bytes)?;
    Some((Key(*key), u64::from_le_bytes(*rest.first_chunk()?)))
}

/// Reads a block into `bytes`. Returns `None` if no intact one follows.
fn read_block<'a>(
    reader: &mut impl Read,
    key: &Key,
    bytes: &'a mut Vec<u8>,
) -> io::Result<Option<Block<'a>>> {
    bytes.clear();
    reader.take(BLOCK_HEAD_BYTES as u64).read_to_end(bytes)?;
    let Some(numbers) = bytes.as_chunks().0.first_chunk::<5>() else { return Ok(None) };
    let [source, began_ms, start, end, count] = numbers.map(u64::from_le_bytes);
    reader.take(16 * count.min(BLOCK_EVENTS as u64) + 16).read_to_end(bytes)?;
    let digests = key.without_checksum(bytes).and_then(|content| content.get(5 * 8..));
    Ok(digests.and_then(|all| all.as_chunks().0.split_first()).map(|(file, digests)| {
        let (source, file) = (source as usize, u128::from_le_bytes(*file));
        Block { source, began_ms, numbers: start..end, file, digests }
    }))
}

impl DigestFile {
    /// Verifies a journal's digests, or chooses a key for new ones. It writes nothing.
    pub(super) fn open(journal: Option<&Path>, state: &State) -> Result<Self> {
        let (path, mut header) = (journal.map(digests_path), Vec::new());
        let mut covered = vec![0; state.sources.len()];
        if let Some(path) = &path {
            let read = File::open(path)
                .and_then(|file| file.take(HEADER_BYTES as u64 + 1).read_to_end(&mut header));
            if !read.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
                read.with_context(|| format!("reading {}", path.display()))?;
            }
            // A header without a block may be torn, and holds nothing.
            if header.len() > HEADER_BYTES {
                let (key, created_ms) =
                    parse_header(&header[..HEADER_BYTES]).with_context(|| damaged(path))?;
                // The digests of a journal that was deleted go with it.
                if !state.sources.is_empty() {
                    let (path, length) = (Some(path.clone()), HEADER_BYTES as u64);
                    let file =
                        Self { path, key, created_ms, covered: Vec::new(), length, writer: None };
                    let length =
                        file.scan(state, |block| covered[block.source] = block.numbers.end)?;
                    return Ok(Self { covered, length, ..file });
                }
            }
        }
        let mut key = [0; 32];
        aws_lc_rs::rand::fill(&mut key).map_err(|_| anyhow!("the system has no random numbers"))?;
        Ok(Self { path, key: Key(key), created_ms: unix_ms(), covered, length: 0, writer: None })
    }

    /// Visits each block of the journal's sources, in constant memory. Returns the number of bytes
    /// that are intact.
    pub(super) fn scan(&self, state: &State, mut visit: impl FnMut(Block<'_>)) -> Result<u64> {
        let mut length = HEADER_BYTES as u64;
        let Some(path) = self.path.as_ref().filter(|_| self.length > 0) else { return Ok(0) };
        let mut read = || -> io::Result<u64> {
            let mut file = File::open(path)?;
            let size = file.metadata()?.len();
            file.seek(SeekFrom::Start(length))?;
            let (mut reader, mut bytes) = (BufReader::new(file), Vec::new());
            while let Some(block) = read_block(&mut reader, &self.key, &mut bytes)? {
                let source = state.sources.get(block.source);
                if source.is_some_and(|source| source.began_ms == block.began_ms) {
                    visit(block);
                }
                length += bytes.len() as u64;
            }
            Ok(size.saturating_sub(length))
        };
        let left = read().with_context(|| format!("reading {}", path.display()))?;
        // Each block is synced, so a crash tears only the last.
        ensure!(left <= MAX_BLOCK_BYTES as u64, damaged(path));
        Ok(length)
    }

    fn open_writer(&self, path: &Path) -> io::Result<File> {
        // The digests confirm guesses of the events, so other users may not read them.
        let mut file =
            open_private(path, File::options().write(true).create(true).truncate(false))?;
        file.set_len(self.length)?;
        file.seek(SeekFrom::End(0))?;
        if self.length == 0 {
            let header = [&MAGIC[..], &self.key.0, &self.created_ms.to_le_bytes()].concat();
            file.write_all(&self.key.with_checksum(header))?;
            file.sync_data()?;
            crate::files::sync_parent(path)?;
        }
        Ok(file)
    }

    /// Adds a block durably. The caller must hold the journal's lock.
    pub(super) fn append(&mut self, block: &Block<'_>) -> Result<()> {
        let Block { source, began_ms, ref numbers, file, digests } = *block;
        let head = [source as u64, began_ms, numbers.start, numbers.end, digests.len() as u64];
        let head = head.map(u64::to_le_bytes);
        let bytes = [head.as_flattened(), &file.to_le_bytes(), digests.as_flattened()].concat();
        let path = self.path.clone().context("the import has no journal")?;
        let writing = || format!("writing {}", path.display());
        let writer = self.writer.take().map_or_else(|| self.open_writer(&path), Ok);
        let writer = self.writer.insert(writer.with_context(writing)?);
        writer.write_all(&self.key.with_checksum(bytes)).with_context(writing)?;
        writer.sync_data().with_context(writing)
    }
}
