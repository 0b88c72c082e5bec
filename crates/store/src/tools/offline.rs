//! The store of a stopped node, read without any change.
//!
//! The rule: nothing in its folder is written. RocksDB replays the log in memory, and a node that
//! starts meanwhile waits for the lock that this process holds. If a power loss tore the store,
//! RocksDB reads a temporary view of it as the next start will recover it.

use crate::metrics::StoreMetrics;
use crate::{
    CONSENSUS, Extent, FAMILIES, Finalized, PAYLOADS, Storage, StorageError, StorageOptions,
    VERTICES, db_options, families,
    recovery::files::{self, hold},
    recovery::power_loss::{Recovery, TornTail},
};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{
    ChainState, CheckedVertex, CompactVertex, Domain, Genesis, Hash, Outcome, Sequence, Tip,
    merkle_root, outcomes_root,
};
use rocksdb::{Cache, DB, IteratorMode, Options, ReadOptions};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, OpenOptions},
    io,
    ops::Deref,
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::TempDir;

/// The store of a stopped node, for reading.
pub struct Stopped {
    storage: Storage,
    /// The options of an opening that skips nothing.
    strict: Options,
    /// The directory that RocksDB reads: the database, or its recovered view.
    opened: PathBuf,
    recovery: Recovery,
    /// RocksDB's own lock, if there is one.
    _lock: Option<File>,
    /// The directory for RocksDB's own log and for the view.
    _log: TempDir,
}

impl Deref for Stopped {
    type Target = Storage;

    fn deref(&self) -> &Storage {
        &self.storage
    }
}

impl Stopped {
    /// The torn writes that the next start truncates. They are not damage.
    #[must_use]
    pub fn torn_tails(&self) -> &[TornTail] {
        &self.recovery.tails
    }

    /// Does what [`Storage::verify`] does, and checks the log and the lengths of files as well.
    ///
    /// # Errors
    /// As [`Storage::verify`].
    pub fn verify(
        &self,
        genesis: &Genesis,
        told: impl FnMut(u64, u64),
    ) -> Result<Verified, StorageError> {
        let mut verified = self.storage.verify(genesis, told)?;
        let checks = [self.check_files(), self.check_signed()];
        for error in checks.into_iter().filter_map(Result::err) {
            verified.faults.truncate(MAX_FAULTS - 1);
            verified.faults.insert(0, error.brief());
            verified.needs_repair = true;
        }
        Ok(verified)
    }

    /// Checks that no record of the log was skipped, because the newest votes may be in it. Damaged
    /// tables of other column families do not matter here.
    pub(crate) fn check_signed(&self) -> Result<(), StorageError> {
        let lost = |why: &str| {
            self.damaged(format!("the newest signatures of this node may be lost ({why})"))
        };
        if let Some(corruption) = &self.recovery.corrupt_wal {
            return Err(lost(corruption));
        }
        let opened = DB::open_cf_for_read_only(&self.strict, &self.opened, [CONSENSUS], false);
        opened.map_err(|source| lost(source.as_ref()))?;
        self.check_lost_wal()
    }
}

/// The size of a column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FamilySize {
    /// Its name.
    pub name: &'static str,
    /// Its rows, by RocksDB's estimate.
    pub rows: u64,
    /// Bytes of its tables.
    pub bytes: u64,
}

/// The result of [`Storage::verify`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// Decisions that were checked.
    pub decisions: u64,
    /// Payloads in them.
    pub payloads: u64,
    /// Rows that were read.
    pub rows: u64,
    /// Bytes in them and in segments.
    pub bytes: u64,
    /// The faults, in the order of the chain, at most [`MAX_FAULTS`].
    pub faults: Vec<String>,
    /// Whether a fault lies in the database itself. A running node rebuilds id files by itself, and
    /// fetches segments from the other validators.
    pub needs_repair: bool,
}

/// The most faults in the list. One damaged table may bring thousands.
pub const MAX_FAULTS: usize = 20;

impl Verified {
    fn fault(&mut self, fault: String) {
        self.needs_repair = true;
        self.list(fault);
    }

    /// Notes an error, with a prefix that says where it was met.
    fn error(&mut self, prefix: &str, error: &StorageError) {
        let heals = matches!(error, StorageError::IdGap { .. } | StorageError::Segment { .. });
        self.needs_repair |= !heals || planted!(VerifyAlwaysAsksForRepair);
        self.list(format!("{prefix}{}", error.brief()));
    }

    fn list(&mut self, fault: String) {
        if self.faults.len() < MAX_FAULTS {
            self.faults.push(fault);
        }
    }
}

impl Storage {
    /// Opens the database of a stopped node without changing it.
    ///
    /// # Errors
    /// When a node runs on it, when there is none, or when it is so damaged that RocksDB cannot
    /// open it.
    pub fn open_stopped(path: &Path, options: StorageOptions) -> Result<Stopped, StorageError> {
        let folder = |source| StorageError::Folder { path: path.to_owned(), source };
        let lock = OpenOptions::new().read(true).write(true).open(path.join("LOCK"));
        let lock = hold(path, lock)?;
        if files::look(path)? == files::Found::Nothing {
            return Err(folder(io::Error::new(io::ErrorKind::NotFound, "there is no database")));
        }
        let log = tempfile::tempdir().map_err(folder)?;
        let recovery = Recovery::plan(path)?;
        let mut opened = path.to_owned();
        if !recovery.is_empty() {
            opened = log.path().join("view");
            recovery.preview(path, &opened).map_err(folder)?;
        }
        let mut db_options = db_options(options);
        db_options.set_db_log_dir(log.path());
        // A damaged table is noticed when it is read, and does not hide the others. RocksDB then
        // also skips damaged records of the log, which `check_signed` notices.
        db_options.set_paranoid_checks(false);
        let cache = Cache::new_lru_cache(options.cache_bytes);
        let families = families(&cache, &opened);
        let db = DB::open_cf_descriptors_read_only(&db_options, &opened, families, false)
            .map_err(|source| StorageError::of(path, source))?;
        let metrics =
            StoreMetrics::unregistered().map_err(|error| folder(io::Error::other(error)))?;
        let storage = Self::of(db, path, Arc::new(metrics)).of_this_format()?;
        storage.segments.size_cache(options.cache_bytes);
        // `verify` reports the damaged rows.
        if storage.load_catalog().is_err() {
            storage.scan_segments()?;
        }
        db_options.set_paranoid_checks(true);
        Ok(Stopped { storage, strict: db_options, opened, recovery, _lock: lock, _log: log })
    }

    /// The sizes of the column families.
    #[must_use]
    pub fn family_sizes(&self) -> Vec<FamilySize> {
        let of = |name| {
            let family = self.family(name).ok();
            let number = |property: &str| {
                let value = family.as_ref().map(|f| self.db.property_int_value_cf(f, property));
                value.and_then(Result::ok).flatten().unwrap_or_default()
            };
            let rows = number("rocksdb.estimate-num-keys");
            let bytes =
                number("rocksdb.total-sst-files-size") + number("rocksdb.live-blob-file-size");
            let files = match name {
                VERTICES => self.vertex_files.bytes(),
                PAYLOADS => self.ids.bytes(),
                _ => 0,
            };
            FamilySize { name, rows, bytes: bytes + files }
        };
        FAMILIES.into_iter().map(of).collect()
    }

    /// Reads every row with its checksum, and computes the whole chain anew: records, vertices,
    /// payloads, outcomes and hashes, up to the state that a quorum's certificate proves. After
    /// each decision, `told` is called with the number of checked decisions and their total.
    ///
    /// # Errors
    /// When the state itself cannot be read. All other faults are in [`Verified::faults`].
    pub fn verify(
        &self,
        genesis: &Genesis,
        mut told: impl FnMut(u64, u64),
    ) -> Result<Verified, StorageError> {
        let mut verified = Verified::default();
        // The next start makes a family that an earlier release did not have.
        for name in FAMILIES.into_iter().filter(|name| self.db.cf_handle(name).is_some()) {
            if let Err(error) = self.read_all(name, &mut verified) {
                verified.fault(format!("rows of {name} cannot be read: {}", error.brief()));
            }
        }
        let mut damaged_segments = BTreeSet::new();
        for info in self.segments() {
            let segment = self.segment(info.last).transpose();
            let checked =
                segment.map(|it| it?.verify(|_| Ok(())).map_err(|e| self.segment_failed(&info, e)));
            match checked {
                Some(Err(error)) => {
                    verified.error("", &error);
                    damaged_segments.insert(info.first);
                }
                _ => verified.bytes += info.bytes,
            }
        }
        for error in self.check_id_files(self.first()?, Sequence(u64::MAX), |_| true) {
            verified.error("", &error);
        }
        let state = self.state(genesis)?;
        let beginnings = self.beginnings(genesis)?;
        let before = |sequence: Sequence, previous| beginnings.get(&sequence).copied().or(previous);
        let mut previous = None;
        for sequence in (self.first()?.0..=state.sequence.0).map(Sequence) {
            previous = before(sequence, previous);
            match self.check_decision(genesis.chain_id(), sequence, previous) {
                Ok((finalized, vertices)) => {
                    verified.payloads +=
                        vertices.iter().map(|v| v.vertex().payloads.len() as u64).sum::<u64>();
                    previous = Some(finalized.chain_hash);
                }
                // Listing each of its records would crowd out all other faults.
                Err(StorageError::Segment { first, .. }) if damaged_segments.contains(&first) => {
                    previous = None;
                }
                Err(error) => {
                    verified.error(&format!("sequence {sequence}: "), &error);
                    // The following records are judged by themselves.
                    previous = None;
                }
            }
            verified.decisions += 1;
            told(sequence.0, state.sequence.0);
        }
        let last = before(state.sequence.next(), previous);
        if last.is_some_and(|last| last != state.chain_hash) {
            verified.fault(format!("the state does not follow from sequence {}", state.sequence));
        }
        if let Err(error) = self.check_stable(genesis) {
            verified.error("the stable checkpoint: ", &error);
        }
        Ok(verified)
    }

    fn read_all(&self, name: &'static str, found: &mut Verified) -> Result<(), StorageError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_readahead_size(1 << 20);
        let family = self.family(name)?;
        for row in self.db.iterator_cf_opt(&family, options, IteratorMode::Start) {
            let (key, value) = row.map_err(|e| self.failed(e))?;
            found.rows += 1;
            found.bytes += (key.len() + value.len()) as u64;
            if name == VERTICES && Extent::of(&value).is_some() {
                found.bytes += self.encoded(&key)?.map_or(0, |vertex| vertex.len() as u64);
            }
        }
        Ok(())
    }

    /// The chain hash before the first record that is kept, and before the first record of each
    /// later chain in this store.
    fn beginnings(&self, genesis: &Genesis) -> Result<BTreeMap<Sequence, Hash>, StorageError> {
        let (before, chain_hash, _) = self.beginning(genesis)?;
        let past = self.past()?.iter();
        let past = past.map(|(_, chain)| ChainState::at_genesis(&chain.genesis.genesis));
        let past = past.map(|opening| (opening.sequence.next(), opening.chain_hash));
        Ok(past.chain([(before.next(), chain_hash)]).collect())
    }

    /// Returns a decision with its vertices, if all hashes match and both indexes, by id and by
    /// topic, list its payloads. `previous` is the chain hash before it, if that is known.
    ///
    /// # Errors
    /// The missing or altered part.
    pub fn check_decision(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        previous: Option<Hash>,
    ) -> Result<(Finalized, Vec<CheckedVertex>), StorageError> {
        let (finalized, vertices) = self.sound_decision(chain_id, sequence, previous)?;
        let leaves = finalized.leaves(&vertices);
        for leaf in leaves.iter().filter(|leaf| leaf.outcome == Outcome::Executed) {
            if !self.is_indexed(&leaf.payload, sequence, leaf.index)? {
                return Err(
                    self.damaged(format!("payload {} is not found by its id", leaf.payload))
                );
            }
        }
        if !self.has_topics(sequence, &vertices)? {
            return Err(self.damaged("a topic of its payloads does not list it"));
        }
        Ok((finalized, vertices))
    }

    /// A decision with its vertices, if all hashes match.
    pub(crate) fn sound_decision(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        previous: Option<Hash>,
    ) -> Result<(Finalized, Vec<CheckedVertex>), StorageError> {
        let finalized = self.finalized(sequence)?;
        let finalized = finalized.ok_or_else(|| self.damaged("its record is missing"))?;
        let Finalized { epoch, record, chain_hash, outcomes, .. } = &finalized;
        let domain = self.domain_of(chain_id, sequence, *epoch)?;
        let follows = record.proposal.sequence == sequence
            && previous.is_none_or(|previous| previous == record.proposal.prev)
            && record.chain_hash(&domain) == *chain_hash;
        if !follows {
            return Err(self.damaged("its record does not follow from the one before"));
        }
        let mut vertices = Vec::with_capacity(record.vertices.len());
        for (author, tip) in finalized.places() {
            vertices.push(self.sound_vertex(
                &domain,
                self.compact_of(sequence, author, tip)?,
                tip,
            )?);
        }
        if vertices.len() != record.vertices.len() {
            return Err(self.damaged("the positions of its vertices are missing"));
        }
        let leaves = finalized.leaves(&vertices);
        if outcomes.len() != vertices.len() || outcomes_root(&leaves) != record.outcomes {
            return Err(self.damaged("the outcomes are not those of its record"));
        }
        Ok((finalized, vertices))
    }

    /// A vertex whose content matches its id.
    pub(crate) fn sound_vertex(
        &self,
        domain: &Domain,
        vertex: CompactVertex,
        tip: Tip,
    ) -> Result<CheckedVertex, StorageError> {
        let id = &tip.id;
        let vertex = CheckedVertex::trusted(vertex.into_vertex(), domain);
        if is_sound(&vertex, id) {
            Ok(vertex)
        } else {
            Err(self.damaged(format!("vertex {id} is altered")))
        }
    }

    fn check_stable(&self, genesis: &Genesis) -> Result<(), StorageError> {
        let Some(stable) = self.stable()? else { return Ok(()) };
        let state = &stable.state;
        let validators = self.validators(genesis, state.epoch)?;
        let validators = validators.ok_or_else(|| self.damaged("its validators are missing"))?;
        if let Err(error) = stable.verify(genesis.chain_id(), &validators, &MlDsa87) {
            return Err(self.damaged(error.to_string()));
        }
        match self.record_at(state.sequence)? {
            Some(finalized) if finalized.chain_hash != state.chain_hash => {
                Err(self.damaged("a quorum signed another chain"))
            }
            _ => Ok(()),
        }
    }
}

/// Whether a vertex is the one with this id, and its payloads are those that its header names.
fn is_sound(vertex: &CheckedVertex, id: &Hash) -> bool {
    let payloads: Vec<Hash> = vertex.payloads().map(|(id, _)| id).collect();
    vertex.id() == *id && merkle_root(&payloads) == vertex.header().payload_root
}
