//! Cuts the events of a file into batches, and computes the fingerprint by which a later run
//! recognizes them under any name and compression.

use crate::source::{Ending, Reader};
use anyhow::Result;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Journals refer to events by number, and each of their batches lies within one chunk. So these
/// limits must not change.
const CHUNK_EVENTS: usize = 1_000;
const CHUNK_BYTES: usize = 1 << 20;
/// BLAKE3 uses its vector instructions only on inputs of several KiB, so events are collected.
const HASHED_BYTES: usize = 16 << 10;

/// Consecutive events of a file.
#[derive(Default)]
pub(super) struct Chunk {
    /// The number of the first, from 0.
    first: u64,
    data: Vec<u8>,
    ends: Vec<usize>,
    /// The digest of all events of the file up to the last of these.
    pub(super) digest: u128,
}

impl Chunk {
    pub(super) const fn numbers(&self) -> Range<u64> {
        self.first..self.first + self.ends.len() as u64
    }

    pub(super) fn event(&self, number: u64) -> Option<&[u8]> {
        let at = usize::try_from(number.checked_sub(self.first)?).ok()?;
        let end = *self.ends.get(at)?;
        Some(&self.data[at.checked_sub(1).map_or(0, |before| self.ends[before])..end])
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    pub(super) count: u64,
    pub(super) digest: u128,
    /// Short digests of the first 1, 2, 4, 8 and so on events.
    pub(super) marks: Vec<u64>,
}

impl Fingerprint {
    /// The number of events with which two files are known to begin alike. It is a power of two, so
    /// they may agree for almost twice as long.
    pub(super) fn agreement(&self, other: &Self) -> u64 {
        let pairs = self.marks.iter().zip(&other.marks);
        (1_u64 << pairs.take_while(|(own, other)| own == other).count().min(63)) / 2
    }

    /// Whether two files agree as far as that can be told, which is half of the shorter or more.
    pub(super) fn begins_like(&self, other: &Self) -> bool {
        self.marks.iter().zip(&other.marks).next_back().is_some_and(|(own, other)| own == other)
    }
}

/// The digest of the events so far.
#[derive(Default)]
pub(super) struct Running {
    hasher: blake3::Hasher,
    /// The bytes that the hasher has not got yet.
    buffer: Vec<u8>,
    pub(super) count: u64,
    pub(super) marks: Vec<u64>,
}

impl Running {
    fn add(&mut self, event: &[u8]) {
        self.buffer.extend_from_slice(&(event.len() as u64).to_le_bytes());
        self.buffer.extend_from_slice(event);
        if self.buffer.len() >= HASHED_BYTES {
            let whole = self.buffer.len() / HASHED_BYTES * HASHED_BYTES;
            self.hasher.update(&self.buffer[..whole]);
            self.buffer.drain(..whole);
        }
        self.count += 1;
        if self.count.is_power_of_two() {
            self.marks.push(self.digest() as u64);
        }
    }

    pub(super) fn digest(&self) -> u128 {
        let hash = self.hasher.clone().update(&self.buffer).finalize();
        u128::from_le_bytes(hash.as_bytes().as_chunks().0[0])
    }
}

/// Reads a file. `observe` sees each event with the digest that includes it.
pub(super) fn chunks(
    reader: Reader<'_>,
    mut observe: impl FnMut(&[u8], &Running),
    mut take: impl FnMut(Chunk) -> Result<()>,
) -> Result<(Fingerprint, Ending)> {
    let (mut running, mut chunk) = (Running::default(), Chunk::default());
    let ending = reader.read(&mut |event| {
        let is_full =
            chunk.ends.len() == CHUNK_EVENTS || chunk.data.len() + event.len() > CHUNK_BYTES;
        if is_full && !chunk.ends.is_empty() {
            let data = Vec::with_capacity(chunk.data.capacity().min(CHUNK_BYTES));
            let next = Chunk { first: running.count, data, ..Chunk::default() };
            take(Chunk { digest: running.digest(), ..std::mem::replace(&mut chunk, next) })?;
        }
        chunk.data.extend_from_slice(event);
        chunk.ends.push(chunk.data.len());
        running.add(event);
        observe(event, &running);
        Ok(())
    })?;
    let digest = running.digest();
    if !chunk.ends.is_empty() {
        take(Chunk { digest, ..chunk })?;
    }
    Ok((Fingerprint { count: running.count, digest, marks: running.marks }, ending))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_digest_is_the_one_that_journals_have_stored() {
        let (mut running, mut plain) = (Running::default(), blake3::Hasher::new());
        for size in [1, HASHED_BYTES - 17, 5, 3 * HASHED_BYTES, 0] {
            let event: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
            running.add(&event);
            plain.update(&(size as u64).to_le_bytes()).update(&event);
            assert_eq!(running.digest().to_le_bytes(), plain.finalize().as_bytes()[..16]);
        }
    }
}
