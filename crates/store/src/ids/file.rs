//! Reads and writes id files. A file has sorted entries in pages of 4 KiB, followed by the
//! *fences*: the last hash of each page, as a u64.
//!
//! A page is a u16 count and its entries, padded with zeros. An entry is three varints: its hash
//! minus the one before it in the page, its sequence minus the file's first, and its index. Each
//! page and the final list end with a CRC-32 that also covers the file's salt and their position.

use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_archive::varint;
use cretoai_types::{Hash, Sequence};
use std::{
    fs::File,
    io::{self, ErrorKind, Write},
    os::unix::fs::FileExt,
};

pub(crate) const EXTENSION: &str = ".ids";
pub(crate) const PAGE: usize = 4_096;
const CHECKSUM: usize = 4;
const COUNT: usize = 2;
const MAX_ENTRY: usize = 6 + 10 + 5;

/// Returns the first 40 bits of an id. Among a billion payloads, one lookup in a thousand has a
/// false hit.
pub(crate) const fn short_hash(id: &Hash) -> u64 {
    let [a, b, c, d, e, ..] = id.0;
    u64::from_be_bytes([0, 0, 0, a, b, c, d, e])
}

/// An executed payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Entry {
    pub(crate) hash: u64,
    pub(crate) sequence: Sequence,
    /// The payload's position among all payloads of the record.
    pub(crate) index: u32,
}

/// The catalog row of an id file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub(crate) struct IdFileInfo {
    pub(crate) first: Sequence,
    pub(crate) last: Sequence,
    pub(crate) entries: u64,
    pages: u64,
    /// Random, so that no other file with the same name passes the checksums.
    salt: u64,
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

impl IdFileInfo {
    /// Describes a file that is not written yet.
    pub(crate) fn new(first: Sequence, last: Sequence) -> Self {
        Self { first, last, entries: 0, pages: 0, salt: rand::random() }
    }

    pub(crate) fn name(&self) -> String {
        format!("{:012}-{:012}{EXTENSION}", self.first.0, self.last.0)
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.pages * (PAGE as u64 + 8) + CHECKSUM as u64
    }

    /// Estimates the bytes that the records before `sequence` take.
    pub(crate) fn bytes_before(&self, sequence: Sequence) -> u64 {
        let records = self.last.next().0 - self.first.0;
        self.bytes().saturating_mul(sequence.0.saturating_sub(self.first.0).min(records)) / records
    }

    fn checksum(&self, page: u64, content: &[u8]) -> [u8; CHECKSUM] {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.salt.wrapping_add(page).to_le_bytes());
        hasher.update(content);
        hasher.finalize().to_le_bytes()
    }

    /// Reads `length` bytes from the start of `page`, and verifies the checksum that follows them.
    fn read(&self, file: &File, page: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length + CHECKSUM];
        file.read_exact_at(&mut bytes, page * PAGE as u64)?;
        if bytes[length..] != self.checksum(page, &bytes[..length]) {
            return Err(invalid("it fails a checksum"));
        }
        bytes.truncate(length);
        Ok(bytes)
    }

    /// Reads the last hash of each page.
    pub(crate) fn fences(&self, file: &File) -> io::Result<Vec<u64>> {
        let bytes = self.read(file, self.pages, self.pages as usize * 8)?;
        Ok(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect())
    }

    /// Reads the entries of a page whose hash is in `lowest..=highest`.
    fn page(&self, file: &File, page: u64, lowest: u64, highest: u64) -> io::Result<Vec<Entry>> {
        let bytes = self.read(file, page, PAGE - CHECKSUM)?;
        let parse = || {
            let (count, mut rest) = bytes.split_first_chunk::<COUNT>()?;
            let mut entries = Vec::new();
            let mut hash = 0_u64;
            for _ in 0..u16::from_le_bytes(*count) {
                hash = hash.checked_add(varint::take(&mut rest)?)?;
                let offset = varint::take(&mut rest)?;
                let index = varint::take(&mut rest)?;
                if hash > highest {
                    break;
                } else if hash >= lowest {
                    let sequence = Sequence(self.first.0.checked_add(offset)?);
                    entries.push(Entry { hash, sequence, index: index.try_into().ok()? });
                }
            }
            Some(entries)
        };
        parse().ok_or_else(|| invalid("a page is malformed"))
    }

    /// Reads the entries with a hash. They may span pages.
    pub(crate) fn find(&self, file: &File, fences: &[u64], hash: u64) -> io::Result<Vec<Entry>> {
        let first = fences.partition_point(|last| *last < hash);
        let end = fences.len().min(fences.partition_point(|last| *last <= hash) + 1);
        let pages = (first..end).map(|page| self.page(file, page as u64, hash, hash));
        Ok(pages.collect::<io::Result<Vec<_>>>()?.concat())
    }

    /// Reads all entries in order, and checks that [`Self::find`] leads to them.
    pub(crate) fn scan(self, file: File) -> io::Result<Scanner> {
        let fences = self.fences(&file)?;
        Ok(Scanner { info: self, file, fences, next_page: 0, entries: Vec::new().into_iter() })
    }
}

/// A sequential reader of an id file.
pub(crate) struct Scanner {
    info: IdFileInfo,
    file: File,
    fences: Vec<u64>,
    next_page: usize,
    entries: std::vec::IntoIter<Entry>,
}

impl Scanner {
    /// Moves to the next page. Returns false at the end.
    pub(crate) fn next_page(&mut self) -> io::Result<bool> {
        let Some(fence) = self.fences.get(self.next_page) else { return Ok(false) };
        let entries = self.info.page(&self.file, self.next_page as u64, 0, u64::MAX)?;
        if entries.last().is_none_or(|last| last.hash != *fence) {
            return Err(invalid("a page does not end with its listed hash"));
        }
        self.entries = entries.into_iter();
        self.next_page += 1;
        Ok(true)
    }

    pub(crate) fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        if self.entries.len() == 0 {
            self.next_page()?;
        }
        Ok(self.entries.next())
    }
}

/// Writes sorted entries as an id file.
pub(crate) struct Writer<W> {
    output: W,
    info: IdFileInfo,
    fences: Vec<u8>,
    /// The open page, its number of entries, and the last hash.
    page: Vec<u8>,
    count: u16,
    hash: u64,
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(output: W, first: Sequence, last: Sequence) -> Self {
        let info = IdFileInfo::new(first, last);
        Self { output, info, fences: Vec::new(), page: vec![0; COUNT], count: 0, hash: 0 }
    }

    pub(crate) fn push(&mut self, entry: Entry) -> io::Result<()> {
        if entry.hash < self.hash || !(self.info.first..=self.info.last).contains(&entry.sequence) {
            return Err(invalid("an entry is out of order or out of range"));
        }

        if self.page.len() + MAX_ENTRY + CHECKSUM > PAGE {
            self.end_page()?;
        }

        let previous_hash = if self.count == 0 { 0 } else { self.hash };
        varint::put(&mut self.page, entry.hash - previous_hash);
        varint::put(&mut self.page, entry.sequence.0 - self.info.first.0);
        varint::put(&mut self.page, entry.index.into());
        self.hash = entry.hash;
        self.count += 1;
        self.info.entries += 1;
        Ok(())
    }

    fn end_page(&mut self) -> io::Result<()> {
        self.page[..COUNT].copy_from_slice(&std::mem::take(&mut self.count).to_le_bytes());
        self.page.resize(PAGE - CHECKSUM, 0);
        self.page.extend(self.info.checksum(self.info.pages, &self.page));
        self.output.write_all(&self.page)?;
        self.page.truncate(COUNT);
        self.fences.extend(self.hash.to_le_bytes());
        self.info.pages += 1;
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<(W, IdFileInfo)> {
        if self.count > 0 {
            self.end_page()?;
        }
        self.fences.extend(self.info.checksum(self.info.pages, &self.fences));
        self.output.write_all(&self.fences)?;
        Ok((self.output, self.info))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    /// Writes entries with hashes below `hashes`, in records of 500 payloads.
    fn written(count: u32, hashes: u64) -> (Vec<Entry>, File, IdFileInfo) {
        let mut rng = StdRng::seed_from_u64(hashes);
        let entry = |n: u32| {
            let sequence = Sequence(7 + u64::from(n / 500));
            Entry { hash: rng.random_range(0..hashes), sequence, index: n % 500 }
        };

        let mut entries: Vec<_> = (0..count).map(entry).collect();
        entries.sort_unstable();
        let mut writer = Writer::new(tempfile::tempfile().unwrap(), Sequence(7), Sequence(999));
        entries.iter().for_each(|entry| writer.push(*entry).unwrap());
        let (file, info) = writer.finish().unwrap();
        (entries, file, info)
    }

    fn scan(info: IdFileInfo, file: &File) -> io::Result<Vec<Entry>> {
        let mut scanner = info.scan(file.try_clone()?)?;
        std::iter::from_fn(|| scanner.next_entry().transpose()).collect()
    }

    #[test]
    fn find_returns_all_entries_of_a_hash_also_across_pages() {
        for (count, hashes) in [(0, 1), (1, 1), (9_000, 3), (4_000, 500), (2_000, 1 << 40)] {
            let (entries, file, info) = written(count, hashes);
            assert_eq!(file.metadata().unwrap().len(), info.bytes());
            assert_eq!(scan(info, &file).unwrap(), entries);
            let fences = info.fences(&file).unwrap();
            for equal in entries.chunk_by(|one, next| one.hash == next.hash) {
                assert_eq!(info.find(&file, &fences, equal[0].hash).unwrap(), equal);
            }
            assert_eq!(info.find(&file, &fences, hashes).unwrap(), []);
        }
    }

    #[test]
    fn entry_takes_under_8_bytes() {
        assert!(written(100_000, 1 << 40).2.bytes() < 800_000);
    }

    #[test]
    fn changed_byte_misplaced_page_and_foreign_file_are_detected() {
        let (entries, file, info) = written(1_000, 1 << 40);
        let mut bytes = vec![0; info.bytes() as usize];
        file.read_exact_at(&mut bytes, 0).unwrap();
        for at in (0..bytes.len()).rev().step_by(7) {
            file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
            assert!(scan(info, &file).is_err(), "byte {at}");
            file.write_all_at(&[bytes[at]], at as u64).unwrap();
        }

        assert!(scan(info, &written(1_000, 1 << 40).1).is_err());
        file.write_all_at(&bytes[PAGE..2 * PAGE], 0).unwrap();
        assert!(info.find(&file, &info.fences(&file).unwrap(), entries[0].hash).is_err());
    }
}
