//! Reads the valid prefix of RocksDB's MANIFEST, to learn which files a database needs.
//!
//! The tags are those of `db/version_edit.h` in RocksDB.

use crate::{recovery::log_format, schema::FAMILIES};
use std::collections::{BTreeMap, BTreeSet};

/// The state after the last complete edit, or atomic group of edits, in the valid prefix.
#[derive(Debug, Default)]
pub(crate) struct Manifest {
    /// The length of the file up to that edit.
    pub(crate) valid: usize,
    /// The newest sequence number in any table.
    pub(crate) last_sequence: u64,
    /// The synced length of each closed WAL.
    pub(crate) synced_wals: BTreeMap<u64, u64>,
    tables: BTreeSet<u64>,
    /// For each column family, the oldest WAL that may hold rows which its tables lack.
    families: BTreeMap<u64, u64>,
    min_wal: u64,
    /// The next file number at the first edit. The WAL that was open then has a lower number.
    first_next_file: Option<u64>,
    /// The WAL number that the recovery at the last start gave to every column family.
    recovered_wal: u64,
    /// Whether the file begins with a snapshot of an existing database.
    has_snapshot: bool,
}

#[derive(Default)]
struct Edit {
    family: u64,
    drops_family: bool,
    adds_family: bool,
    wal: Option<u64>,
    min_wal: u64,
    /// Absent in the snapshot with which a MANIFEST begins.
    next_file: Option<u64>,
    last_sequence: Option<u64>,
    deleted: Vec<u64>,
    added: Vec<u64>,
    synced_wals: Vec<(u64, u64)>,
    /// The number of edits that follow in its atomic group.
    remaining: u64,
}

impl Manifest {
    /// Replays the edits in the valid prefix. Returns `None` if an intact edit has an unknown
    /// encoding.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let mut manifest = Self::default();
        let mut group = Vec::<Edit>::new();
        for record in log_format::records(bytes).take_while(|record| record.in_prefix) {
            let edit = Edit::decode(Input(&record.data))?;
            if manifest.is_repeated(&edit) {
                break;
            }

            let is_last = edit.remaining == 0;
            group.push(edit);
            if is_last {
                group.drain(..).for_each(|edit| manifest.apply(edit));
                manifest.valid = record.end;
            }
        }
        Some(manifest)
    }

    /// Returns true if the database has every column family of this release, beside the default
    /// one.
    pub(crate) fn has_all_families(&self) -> bool {
        self.families.len() > FAMILIES.len()
    }

    /// Returns true if an edit adds a column family or table that exists, or lowers the last
    /// sequence number.
    ///
    /// RocksDB never writes such an edit, so it is a misplaced copy of an earlier page whose
    /// checksum is still valid. RocksDB would accept the lower number, and hide all newer rows.
    fn is_repeated(&self, edit: &Edit) -> bool {
        let is_live = |table: &u64| self.tables.contains(table) && !edit.deleted.contains(table);
        (edit.adds_family && self.families.contains_key(&edit.family))
            || edit.added.iter().any(is_live)
            || edit.last_sequence.is_some_and(|sequence| sequence < self.last_sequence)
    }

    fn apply(&mut self, edit: Edit) {
        self.last_sequence = self.last_sequence.max(edit.last_sequence.unwrap_or_default());
        self.min_wal = self.min_wal.max(edit.min_wal);
        self.first_next_file = self.first_next_file.or(edit.next_file);
        self.has_snapshot |= edit.adds_family && edit.next_file.is_none();
        self.synced_wals.extend(edit.synced_wals);

        for table in &edit.deleted {
            self.tables.remove(table);
        }

        self.tables.extend(edit.added);
        if edit.drops_family {
            self.families.remove(&edit.family);
        } else if edit.adds_family || edit.wal.is_some() {
            let wal = self.families.entry(edit.family).or_default();
            *wal = edit.wal.unwrap_or_default().max(*wal);
            // The default family holds no rows, so only a recovery advances it.
            if edit.family == 0 && edit.next_file.is_some() {
                self.recovered_wal = *wal;
            }
        }
    }

    /// Returns the oldest WAL that RocksDB replays.
    pub(crate) fn first_wal(&self) -> u64 {
        self.min_wal.max(self.families.values().copied().min().unwrap_or_default())
    }

    /// Checks that discarding everything after this state loses nothing.
    ///
    /// RocksDB deletes the WALs and tables that an edit makes obsolete only once the edit is
    /// synced. So if a file of this state is gone, a later edit was synced. `wals` has the length
    /// of each.
    pub(crate) fn check_complete(
        &self,
        tables: &BTreeSet<u64>,
        wals: &BTreeMap<u64, u64>,
    ) -> Result<(), String> {
        // The snapshot and the edits of the recovery are synced before CURRENT names the file.
        let recovered = self.families.values().all(|wal| *wal >= self.recovered_wal);
        let Some(next_file) = self.first_next_file.filter(|_| recovered) else {
            return Err("its initial records are incomplete".to_owned());
        };

        if let Some(table) = self.tables.difference(tables).next() {
            return Err(format!("the records before it need {table:06}.sst, which is missing"));
        }

        // Column families are created before the first write.
        if !self.has_all_families() && wals.values().any(|length| *length > 0) {
            return Err("the records before it lack a column family".to_owned());
        }

        let first = self.first_wal();
        // A flush names the next WAL exactly. A start names a number below the WAL that it creates.
        let has_started = self.recovered_wal > 0 || !self.has_snapshot;
        let has_wal = wals
            .range(first..)
            .next()
            .is_some_and(|(number, _)| *number == first || (has_started && *number < next_file));
        if has_wal || (self.families.len() == 1 && tables.is_empty()) {
            Ok(())
        } else {
            Err("the records before it need a WAL that is missing".to_owned())
        }
    }
}

impl Edit {
    fn decode(mut input: Input<'_>) -> Option<Self> {
        /// Tags with this bit are followed by one length-prefixed value.
        const IGNORABLE: u64 = 1 << 13;
        const WAL_ADDITION: u64 = IGNORABLE + 7;
        let mut edit = Self::default();
        while !input.0.is_empty() {
            match input.number()? {
                2 => edit.wal = Some(input.number()?),
                3 => edit.next_file = Some(input.number()?),
                4 => edit.last_sequence = Some(input.number()?),
                10 => edit.min_wal = input.number()?,
                200 => edit.family = input.number()?,
                202 => edit.drops_family = true,
                300 => edit.remaining = input.number()?,
                201 => {
                    input.skip(0, 1)?;
                    edit.adds_family = true;
                }
                6 => {
                    input.skip(1, 0)?;
                    edit.deleted.push(input.number()?);
                }
                // Level, number, size, key range, sequence range, custom fields.
                103 => {
                    input.skip(1, 0)?;
                    edit.added.push(input.number()?);
                    input.skip(1, 2)?;
                    input.skip(2, 0)?;
                    input.skip_fields(1)?;
                }
                // A new blob file, and garbage in one.
                tag @ (400 | 401) => {
                    input.skip(3, if tag == 400 { 2 } else { 0 })?;
                    input.skip_fields(0)?;
                }
                WAL_ADDITION => {
                    const SYNCED_SIZE: u64 = 2;
                    let mut wal = input.bytes()?;
                    let number = wal.number()?;
                    if wal.number()? == SYNCED_SIZE {
                        edit.synced_wals.push((number, wal.number()?));
                    }
                }
                // Comparator; compaction cursor; previous WAL and highest column family.
                1 => input.skip(0, 1)?,
                5 => input.skip(1, 1)?,
                9 | 203 => input.skip(1, 0)?,
                tag if tag & IGNORABLE != 0 => input.skip(0, 1)?,
                _ => return None,
            }
        }
        Some(edit)
    }
}

/// The undecoded rest of an edit.
struct Input<'a>(&'a [u8]);

impl Input<'_> {
    /// Reads a varint.
    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = *self.0.split_off_first()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    /// Reads a length-prefixed value.
    fn bytes(&mut self) -> Option<Self> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..length).map(Self)
    }

    /// Skips varints, then length-prefixed values.
    fn skip(&mut self, numbers: usize, values: usize) -> Option<()> {
        (0..numbers).try_for_each(|_| self.number().map(drop))?;
        (0..values).try_for_each(|_| self.bytes().map(drop))
    }

    /// Skips tagged values up to and including the tag `end`.
    fn skip_fields(&mut self, end: u64) -> Option<()> {
        while self.number()? != end {
            self.bytes()?;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        db::options::StorageOptions, metrics::StoreMetrics, schema::PAYLOADS, storage::Storage,
    };
    use std::{fs, sync::Arc};

    #[test]
    fn misplaced_copy_of_an_edit_with_an_older_sequence_number_ends_the_valid_prefix() {
        let directory = tempfile::tempdir().unwrap();
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(StoreMetrics::unregistered().unwrap());
        let storage = Storage::open(directory.path(), options, metrics).unwrap();

        for key in [b"a", b"b"] {
            storage.db.rocks.put_cf(&storage.db.family(PAYLOADS).unwrap(), key, key).unwrap();
            storage.db.flush().unwrap();
        }

        drop(storage);
        let current = fs::read_to_string(directory.path().join("CURRENT")).unwrap();
        let bytes = fs::read(directory.path().join(current.trim())).unwrap();
        let intact = Manifest::read(&bytes).unwrap();
        assert_eq!(intact.valid, bytes.len());
        let mut start = 0;
        let mut copies = 0;
        for record in log_format::records(&bytes) {
            let edit = Edit::decode(Input(&record.data)).unwrap();
            if edit.last_sequence.is_some_and(|sequence| sequence < intact.last_sequence) {
                let torn = [&bytes[..], &bytes[start..record.end]].concat();
                assert_eq!(Manifest::read(&torn).unwrap().valid, bytes.len());
                let is_plain = !edit.adds_family && edit.added.is_empty() && edit.remaining == 0;
                copies += usize::from(is_plain);
            }
            start = record.end;
        }
        assert!(copies > 0, "each copy also repeats a table or a column family");
    }
}
